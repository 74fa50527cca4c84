"""Claims, leases, heartbeats and fences of runs."""

from __future__ import annotations

import signal
from contextlib import closing

import psycopg
import pytest
from field_app import blocks, hangs, hangs_in_a_thread, held, mends, swallows
from rota import Client, Retry
from rota.sched.broker.topology import work_queue
from rota.sched.model.attempts import End
from rota.sched.store import open_store
from rota.sched.timing.schedule import Schedule

from tests.conftest import BOUND
from tests.field.broker import channel, ready
from tests.field.conftest import Field
from tests.field.relay import Relay

WAYS = ("transaction", "return", "raise")
LIVE = "select state = 'live' from rota.member where pid = %s order by id desc limit 1"


@pytest.mark.tier("long")
def test_lse_01_a_killed_worker_neither_loses_nor_repeats_an_effect(field):
    """Without REQUEUE (sched/store/postgres/upkeep/sweep_dead_nodes.py), the run never begins again."""
    field.start("scheduler")
    worker = field.start("worker")
    field.until_working()
    with Client.open(field.store) as client:
        client.submit(held.call(key="k", way="transaction"))
    field.until("the run to begin", lambda: field.executions("k") == 1)
    killed = field.value("select clock_timestamp()")
    worker.kill()
    field.start("worker")
    field.open("k-2")
    field.until("the run to end", lambda: field.value("select count(*) from rota.history") == 1)
    assert field.value("select count(*) from field_effect") == 1
    waited = (field.value("select begun_at from rota.history") - killed).total_seconds()
    assert waited < 100, "recovery must find it, not the reconciler, which needs two minutes"
    assert field.value("select attempt from rota.history") == 1
    assert field.value("select losses from rota.history") == 1


def test_lse_18_every_run_ends_after_crashes_of_the_store_and_of_workers(make_postgres, broker_url, tmp_path):
    """Without LOST (sched/store/postgres/upkeep/sweep_dead_nodes.py), the runs of the killed worker stay in state running for ever."""
    server = make_postgres()
    open_store(server.url).migrate()
    with closing(Field(server.url, broker_url, tmp_path)) as field:
        field.open("mended")
        field.start("scheduler")
        worker = field.start("worker")
        field.until_working()
        with Client.open(field.store) as client:
            client.submit_many([held.call(key=f"s{n}", way="transaction") for n in range(5)])
            client.submit_many([mends.call(key=f"k{n}") for n in range(295)])
        field.until("some to run", lambda: all(field.executions(f"s{n}") for n in range(5)))
        worker.kill()
        field.db.close()
        server.crash()
        server.start()
        field.start("worker")
        field.db = psycopg.connect(field.store, autocommit=True)
        for n in range(5):
            field.open(f"s{n}-2")
        field.until("all runs to end", lambda: field.value("select count(*) from rota.history") == 300)
        assert field.value("select count(*) from rota.run") == 0
        assert field.value("select count(*) from field_effect") == 300
        assert field.value("select count(distinct key) from field_effect") == 300


def test_lse_16_a_terminated_worker_keeps_its_lease_until_its_runs_have_ended(field):
    """If `_registration` (workers/service.py) stopped the heartbeats before the drain, the second worker would begin the run again
    when the lease ends.
    """
    field.env["ROTA_DRAIN_TIMEOUT"] = "120"
    field.start("scheduler")
    worker = field.start("worker")
    field.until_working()
    with Client.open(field.store) as client:
        client.submit(held.call(key="k", way="transaction"))
    field.until("the run to begin", lambda: field.executions("k") == 1)
    field.start("worker")
    worker.send_signal(signal.SIGTERM)
    field.until("the worker to drain", lambda: "draining: 1 running" in field.log_of(worker))
    since = field.value("select clock_timestamp()")
    later = "select beat_at > %s + interval '2 s' from rota.member where pid = %s"
    field.until("heartbeats while it drains", lambda: field.value(later, since, worker.pid))
    field.open("k-1")
    assert worker.wait(BOUND) == 0
    assert field.value("select count(*) from field_effect") == field.executions("k") == 1
    assert field.value("select losses from rota.history") == 0


@pytest.mark.tier("long")
def test_lse_10_deploys_leave_no_run_claimed_and_spend_no_attempt(field):
    """Workers with ten runs are replaced one after the other. Without `pipeline.release([attempt])` (workers/service.py), the
    runs stay with the old worker until recovery finds them, and count as losses.
    """
    field.env["ROTA_DRAIN_TIMEOUT"] = "6"
    field.start("scheduler")
    worker = field.start("worker")
    field.until_working()
    keys = [f"k{n}" for n in range(10)]
    with Client.open(field.store) as client:
        client.submit_many([held.call(key=key, way="transaction") for key in keys])
    for _ in range(2):
        field.until("the runs to begin", lambda: field.running_on(worker) == 10)  # noqa: B023 - called at once
        successor = field.start("worker")
        worker.send_signal(signal.SIGTERM)
        worker, deployed = successor, worker
        assert deployed.wait(BOUND) == 0
        assert field.running_on(deployed) == 0
    for key in keys:
        for number in (1, 2, 3):
            field.open(f"{key}-{number}")
    field.until("all to end", lambda: field.value("select count(*) from rota.history") == 10)
    assert field.value("select count(*) from field_effect") == 10
    assert field.value("select max(attempt) from rota.history") == 1
    assert field.value("select max(losses) from rota.history") == 0


@pytest.mark.tier("long")
def test_lse_12_a_zombie_that_wakes_up_cannot_commit_end_or_retry_a_run(field):
    """A worker with three runs is frozen past its lease, and wakes up while another worker is executing them. An idle worker is
    frozen as well, because only its first refused write is sure to be a heartbeat.

    Without `r.fence = x.xfence` in FINISH (sched/store/postgres/runs/begin_and_end.py), the zombie's transaction ends the other worker's
    run.
    """
    field.env["ROTA_BROKER"] += "?heartbeat=2"  # the broker soon redelivers the messages of a frozen node
    field.start("scheduler")
    zombie = field.start("worker")
    idle = field.start("worker", "--queue", "other")
    field.until_working()
    with Client.open(field.store) as client:
        for way in WAYS:
            client.submit(held.call(key=way, way=way))
    field.until("all to begin", lambda: all(field.executions(way) for way in WAYS))
    inserted = """select count(*) from pg_stat_activity
        where datname = current_database() and state = 'idle in transaction' and query ~ 'insert into field_effect'"""
    field.until("the transaction to be open", lambda: field.value(inserted))  # a frozen connect would time out instead
    for node in (zombie, idle):
        field.freeze(node)
    heir = field.start("worker")
    field.until("the other worker to execute them", lambda: all(field.executions(w) == 2 for w in WAYS))
    for way in WAYS:
        field.open(f"{way}-1")
    for node in (zombie, idle):
        node.send_signal(signal.SIGCONT)
        field.until("the node to join under a new id", lambda: field.value(LIVE, node.pid))  # noqa: B023 - called at once
    refused = "was taken from attempt 1"
    field.until("the zombie's commit to be refused", lambda: refused in field.log_of(zombie))
    counted = ("heartbeat", "transaction", "finish", "retry")
    field.until("all four to be counted", lambda: all(field.status()["superseded"][kind] for kind in counted))
    assert field.running_on(heir) == 3
    assert field.value("select count(*) from field_effect") == 0
    for way in WAYS[:2]:
        field.open(f"{way}-2")
    field.until("both to end", lambda: field.value("select count(*) from rota.history") == 2)
    assert field.value("select count(*) from field_effect") == 1
    (heirs,) = field.db.execute("select id from rota.member where pid = %s", [heir.pid]).fetchone()
    ends = "select outcome, attempt, losses, owner, errors->0->>'type' from rota.history"
    assert field.db.execute(ends).fetchall() == [("succeeded", 1, 1, heirs, "WorkerLost")] * 2
    assert field.value("select attempt from rota.run where jsonb_array_length(errors) = 1") == 1


def test_lse_03_recovery_is_taken_over_when_its_scheduler_dies_in_the_middle(cluster, store_url):
    """Without `skip locked` in TAKE_DUTY (sched/store/postgres/upkeep/sweep_dead_nodes.py), other schedulers wait for its lock."""
    scheduler, worker, _, begun = cluster.started()
    cluster.testbed.silence(worker)
    with closing(psycopg.connect(store_url)) as holder:
        holder.execute("update rota.duty set ran_at = clock_timestamp() where name = 'recovery'")
        assert cluster.recover(scheduler).dead_nodes == []
    while not (done := cluster.recover(scheduler)).dead_nodes:
        pass  # until the server notices that the holder is gone
    assert done.dead_nodes == [worker]
    assert cluster.standing(begun.key).state == "waiting"


def test_lse_04_thousands_of_runs_without_a_live_owner_are_found(cluster):
    """They began months ago, and their handlers and queues are unknown. Their owners died long ago, so without LOST
    (sched/store/postgres/upkeep/sweep_dead_nodes.py) they would stay in state running for ever.
    """
    scheduler = cluster.join()
    cluster.sql(
        """insert into rota.run (job_id, scheduled_for, part, state, dispatch, fence, owner, queue, handler, args, due_at,
          claimed_at, begun_at)
        select gen_random_uuid(), t, n % 64, 'running', n, n, 10000 + n % 7, 'odd-' || n % 42, 'unknown-' || n % 42, '{}',
          t, t, t
        from generate_series(1, 5500) n, (select now() - interval '91 days' as t) x"""
    )
    cluster.scan_all_runs()
    assert [cluster.recover(scheduler).requeued for _ in range(2)] == [5000, 500]
    assert cluster.run(cluster.store.status()).runs["running"] == 0


def test_lse_06_no_run_is_too_long_while_its_worker_is_alive(cluster):
    """The run takes a month. Without `w.id is null` in LOST (sched/store/postgres/upkeep/sweep_dead_nodes.py), recovery takes it from its
    worker.
    """
    scheduler, _, _, begun = cluster.started()
    for _ in range(2):
        cluster.testbed.pass_time(15 * 86400)
        assert cluster.recover(scheduler).requeued == 0
    assert cluster.run(cluster.store.settle([End(begun.key, begun.fence, "succeeded")])) == {}


def test_lse_09_a_run_whose_worker_was_lost_does_not_block_its_schedule(cluster):
    """With `overlap=skip`, a live run blocks later ticks. Without REQUEUE (sched/store/postgres/upkeep/sweep_dead_nodes.py), the lost run never
    ends, and every later tick is skipped.
    """
    scheduler, lost, worker = cluster.join(), cluster.join("worker"), cluster.join("worker")
    cluster.submit(cluster.job(when=Schedule(every=60, overlap="skip")))
    cluster.testbed.pass_time(61)
    cluster.begin(lost, *cluster.claim(scheduler))
    cluster.testbed.pass_time(60)
    assert cluster.claim(scheduler) == []
    cluster.recover(scheduler)  # the first sweep after a pause declares no node dead
    cluster.lose(scheduler, lost)
    (begun,) = cluster.begin(worker, *cluster.claim(scheduler))
    cluster.run(cluster.store.settle([End(begun.key, begun.fence, "succeeded")]))
    cluster.testbed.pass_time(60)
    assert len(cluster.claim(scheduler)) == 1


def cut_off(field, relay):
    """Starts a worker with a short lease. In the middle of a run, it loses its connection to the store, but not to the broker."""
    field.start("scheduler")
    usual = field.env.copy()
    field.env |= {"ROTA_STORE": relay.url, "ROTA_LEASE": "3"}
    worker = field.start("worker", "--concurrency", "1")
    field.env = usual
    field.until_working()
    with Client.open(field.store) as client:
        client.submit(held.call(key="k", way="transaction"))
        field.until("the run to begin", lambda: field.executions("k"))
    relay.hold()
    silent = "select beat_at < clock_timestamp() - interval '3 s' from rota.member where pid = %s"
    field.until("the lease to end", lambda: field.value(silent, worker.pid))
    field.until_dead(worker)
    return worker


def test_lse_13_a_worker_cut_off_from_the_store_loses_its_runs_and_rejoins_under_a_new_id(field):
    """Without the fence in FINISH (sched/store/postgres/runs/begin_and_end.py), its transaction ends the other worker's run."""
    with Relay(field.store) as relay:
        worker = cut_off(field, relay)
        field.start("worker")
        relay.release()
        field.until("the worker to join under a new id", lambda: field.value(LIVE, worker.pid))
        field.until("the second execution", lambda: field.executions("k") == 2)
        field.open("k-1")
        field.until("the first commit to be refused", lambda: "was taken from attempt 1" in field.log_of(worker))
        field.open("k-2")
        field.until("the run to end", lambda: field.value("select count(*) from rota.history") == 1)
        assert field.value("select count(*) from field_effect") == 1


@pytest.mark.tier("long")
def test_lse_13_a_worker_that_cannot_renew_its_lease_returns_its_messages(field):
    """Another worker runs the jobs when the lease ends.

    Without `self.pipeline.messages.return_waiting()` (workers/prefetch.py), they wait until the first worker reaches the store again.
    """
    with Relay(field.store) as relay:
        field.open("mended")
        field.start("scheduler")
        usual = field.env.copy()
        field.env |= {"ROTA_STORE": relay.url, "ROTA_LEASE": "10"}
        cut = field.start("worker")
        field.env = usual
        field.until_working()
        field.until_connected()
        queue = work_queue("field")
        with channel(field.env["ROTA_BROKER"]) as opened:  # a worker needs the store before it consumes
            field.until(
                "the worker to consume", lambda: opened.queue_declare(queue, passive=True).method.consumer_count
            )
        relay.hold()
        with Client.open(field.store) as client:
            client.submit_many([mends.call(key=f"new-{n}") for n in range(6)])
        published = "select count(*) from rota.run where state = 'waiting'"
        field.until(
            "the worker to have the messages",
            lambda: (
                (field.value(published) == 6 and ready(field.env["ROTA_BROKER"], queue) == 0)
                or "the lease has expired" in field.log_of(cut)
            ),
        )
        field.start("worker")
        field.until("the effects", lambda: field.value("select count(*) from field_effect") == 6)


def test_lse_19_a_hanging_coroutine_ends_at_its_timeout(field):
    """The worker's heartbeats go on. Without `TimeLimit` (workers/execution/executor.py), the coroutine still loses its run in the
    end, but it hangs on and is reported for ever.
    """
    field.start("scheduler")
    field.start("worker")
    field.until_working()
    with Client.open(field.store) as client:
        client.submit(hangs.call(key="k"))
    field.until("the second attempt", lambda: field.value("select count(*) from rota.history") == 1)
    assert field.value("select errors->0->>'type' from rota.history") == "TimeoutError"
    since = field.value("select clock_timestamp()")
    beaten = "select count(*) from rota.member where kind = 'worker' and beat_at > %s + interval '1 s'"
    field.until("heartbeats without a warning", lambda: field.value(beaten, since) and not field.status()["degraded"])


@pytest.mark.tier("long")
def test_lse_19_a_hanging_thread_loses_its_run_at_its_timeout(field):
    """Without `pipeline.executor.give_up_overdue()` (workers/service.py), the thread keeps the run."""
    field.start("scheduler")
    field.start("worker")
    field.until_working()
    with Client.open(field.store) as client:
        client.submit(hangs_in_a_thread.call(key="k"))
    field.until("the second attempt", lambda: field.executions("k") >= 2)
    field.until("the run to end", lambda: field.value("select count(*) from rota.history") == 1)
    field.until("the stuck thread to be reported", lambda: field.status()["degraded"] == ["stuck_threads"])
    field.open("k-1")
    field.until("the thread to be free again", lambda: not field.status()["degraded"])


def test_a_draining_worker_still_obeys_timeouts_and_cancels(field):
    field.start("scheduler")
    worker = field.start("worker", "--drain-timeout", "1h")
    field.until_working()
    with Client.open(field.store) as client:
        late = client.submit(hangs_in_a_thread.call(key="late"), retry=Retry(attempts=1))
        cancelled = client.submit(swallows.call(key="cancelled"))
        field.until("both to begin", lambda: field.executions("late") and field.executions("cancelled"))
        worker.terminate()
        field.until("the drain", lambda: "draining" in field.log_of(worker))
        client.cancel(cancelled, running=True)
        states = ["dead", "cancelled"]
        field.until("both ends", lambda: [client.get(job).state for job in (late, cancelled)] == states)
    assert worker.wait(BOUND) == 0


def test_lse_19_a_coroutine_that_swallows_its_cancel_loses_its_run(field):
    """This applies to timeouts and cancels.

    Without `*(a for a in self._tasks if not a.isolated)` (workers/execution/executor.py), the coroutine keeps its run.
    """
    field.start("scheduler")
    field.start("worker")
    field.until_working()
    with Client.open(field.store) as client:
        client.submit(swallows.call(key="late"), timeout=0.5)
        cancelled = client.submit(swallows.call(key="cancelled")).id
        field.until("both to begin", lambda: field.executions("late") and field.executions("cancelled"))
        client.cancel(cancelled, running=True)
    field.until("both ends", lambda: field.value("select count(*) from rota.history") == 2)
    (cancelled, late) = field.db.execute("select outcome, attempt from rota.history order by outcome").fetchall()
    assert cancelled == ("cancelled", 1)
    assert (late[0], late[1] >= 2, field.executions("late") >= 2) == ("succeeded", True, True)
    field.until("the stuck coroutines to be reported", lambda: field.status()["degraded"] == ["stuck_coroutines"])
    field.open("late-1")
    field.open("cancelled-1")
    field.until("the coroutines to end", lambda: not field.status()["degraded"])


def test_lse_19_a_worker_exits_although_a_coroutine_swallows_its_cancel(field):
    """Without `end_at_once(code)` (workers/service.py), its process stays, and seems to be draining for ever."""
    field.env["ROTA_DRAIN_TIMEOUT"] = "6"
    field.start("scheduler")
    worker = field.start("worker")
    field.until_working()
    with Client.open(field.store) as client:
        client.submit(swallows.call(key="k"))
    field.until("the run to begin", lambda: field.executions("k"))
    worker.send_signal(signal.SIGTERM)
    assert worker.wait(BOUND) == 0
    assert field.db.execute("select state, losses, errors->0->>'type' from rota.run").fetchall() == [
        ("waiting", 0, "WorkerStopped")
    ]


@pytest.mark.tier("long")
def test_lse_19_a_coroutine_that_blocks_the_event_loop_costs_one_worker_and_no_other_run(field):
    """No timeout, cancel or signal can stop it. The next worker runs it in an isolated process.

    Without `self.hand_back(self._silent)` (sched/node/heartbeat.py), both runs lose their worker, and the next worker blocks,
    too.
    """
    field.start("scheduler")
    usual = field.env.copy()
    field.env["ROTA_LEASE"] = "3"  # its process ends after four leases
    worker = field.start("worker")
    field.env = usual
    field.until_working()
    with Client.open(field.store) as client:
        client.submit(held.call(key="neighbour", way="return"))
        field.until("the neighbour to begin", lambda: field.executions("neighbour"))
        run = client.submit(blocks.call(key="k")).id
    stuck = "select count(*) from rota.member where pid = %s and stats->'degraded' ? 'stuck_loop'"
    field.until("the blocked loop to be reported", lambda: field.value(stuck, worker.pid))
    assert f"blocked by handler blocks in run {run}@" in field.log_of(worker)
    assert "field_app.py" in field.log_of(worker)
    assert worker.wait(BOUND) == 1
    heir = field.start("worker")
    for key in ("k", "neighbour"):
        field.until("both to begin again", lambda key=key: field.executions(key) == 2)
    field.open("neighbour-2")
    field.until("the neighbour to end", lambda: field.value("select count(*) from rota.history") == 1)
    assert "attempt 1: LoopBlocked: blocks blocked the event loop of its worker for" in field.rota("show", run)
    field.open("k")
    field.until("the isolated run to end", lambda: field.value("select count(*) from rota.history") == 2)
    ends = field.db.execute("select outcome, attempt, losses from rota.history").fetchall()
    assert ends == [("succeeded", 1, 0)] * 2
    assert heir.poll() is None
