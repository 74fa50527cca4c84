"""Several schedulers. There is no leader that could be elected wrongly, because row locks and unique keys decide."""

from __future__ import annotations

import itertools
import random
import re
import signal
import time
from collections import Counter

import pytest
from app import effect
from rota import Client, after, every
from rota.sched.base.ids import RunKey
from rota.sched.model.attempts import End
from rota.sched.store.conformance.testbed import LEASE
from rota.sched.store.values import NewNode
from rota.sched.timing.schedule import Schedule

from tests.conftest import BOUND
from tests.field.conftest import at_once
from tests.integration.conftest import fleet_on

SAME = NewNode("scheduler", "one-host", 7, "0")


def test_sgl_01_a_scheduler_that_cannot_claim_leaves_the_work_to_others(store_url, broker_url, tmp_path, make_role):
    """Without `await tolerant(log, "cannot deregister", self._leave())` (sched/scheduler/service.py), it stays a live node after its
    claim has failed, and its share of the jobs is never claimed.
    """
    with fleet_on(store_url, broker_url, tmp_path) as fleet:
        fleet.start("scheduler")
        fleet.start("worker")
        fleet.until_working()
        fleet.env["ROTA_STORE"] = make_role("revoke delete on rota.job")
        bad = fleet.start("scheduler")
        fleet.until("the scheduler to join", lambda: "joined" in fleet.log_of(bad))
        with Client.open(fleet.store) as client:
            client.submit_many([effect.call(key=f"k{n}") for n in range(200)])
        fleet.until("the claim to fail", lambda: "permission denied" in fleet.log_of(bad))
        fleet.until("all effects", lambda: fleet.value("select count(*) from demo_effect") >= 200)
        assert fleet.value("select count(*) from demo_effect") == 200


def test_sgl_03_sgl_07_nodes_with_the_same_host_and_pid_are_distinct(cluster):
    """They differ in `id bigint generated always as identity` of `rota.member`
    (sched/store/postgres/migrations/0001_tenses.sql).
    """
    nodes = [cluster.run(cluster.store.join(SAME)) for _ in range(3)]
    assert len(set(nodes)) == 3
    cluster.submit(*(cluster.job() for _ in range(30)))
    claims = at_once(cluster, 3, lambda connection, n: connection.run(cluster.scheduling.claim(nodes[n], (), 100)))
    assert sum(len(c.dispatches) for c in claims) == len({d.job_id for c in claims for d in c.dispatches}) == 30


def test_sgl_04_lost_rows_of_duties_are_restored_and_no_job_is_claimed_twice(cluster):
    """Two nodes claim from every partition. Then the rows of the duties are deleted.

    Without `ROWS` (sched/store/postgres/upkeep/housekeeping.py), no node is declared dead any more.
    """
    one, other = cluster.join(), cluster.join()
    cluster.submit(*(cluster.job() for _ in range(50)))
    claims = [cluster.claim(node, limit=30) for node in (one, other)]
    assert len({d.job_id for c in claims for d in c}) == 50
    cluster.sql("delete from rota.duty")
    worker = cluster.join("worker")
    cluster.run_housekeeping()
    cluster.recover(one)  # the first sweep declares no node dead
    assert cluster.lose(one, worker).dead_nodes == [worker]


def test_sgl_06_a_scheduler_process_survives_a_long_suspension(store_url, broker_url, tmp_path):
    """It is suspended for longer than its lease, loses its connections to the store, and is declared dead.

    Without the loop around `_registration` (sched/scheduler/service.py), the process ends.
    """
    with fleet_on(store_url, broker_url, tmp_path) as fleet:
        fleet.env["ROTA_LEASE"] = "3"
        scheduler = fleet.start("scheduler")
        fleet.start("worker")
        fleet.until_working()
        with Client.open(fleet.store) as client:
            client.submit(effect.call(key="tick"), every(1, misfire="run_latest"), name="beat")
        fleet.until("a tick", lambda: fleet.effects("tick"))
        scheduler.send_signal(signal.SIGSTOP)
        fleet.until(
            "the lease to end",
            lambda: fleet.value(
                "select max(beat_at) < clock_timestamp() - interval '4 s' from rota.member where kind = 'scheduler'"
            ),
        )
        fleet.db.execute(
            "select pg_terminate_backend(pid) from pg_stat_activity where application_name = 'rota scheduler' and datname = current_database()"
        )
        fleet.db.execute("update rota.member set state = 'dead', ended_at = clock_timestamp() where kind = 'scheduler'")
        before = fleet.effects("tick")
        scheduler.send_signal(signal.SIGCONT)
        fleet.until("ticks again", lambda: fleet.effects("tick") >= before + 3)
        assert scheduler.poll() is None
        assert fleet.value("select count(*) from rota.history where outcome = 'skipped'")


def test_sgl_09_ticks_go_on_when_the_scheduler_that_claims_them_is_killed(fleet):
    """Without `state = 'live'` for schedulers in POLL (sched/store/postgres/runs/claim.py), the ticks of its share stop for
    ever.
    """
    for _ in range(2):
        fleet.start("scheduler")
    with Client.open(fleet.store) as client:
        ref = client.submit(effect.call(key="tick"), every(0.5), name="beat")
    fleet.until("three schedulers", lambda: len(fleet.status()["members"]) == 4)
    fleet.until("ticks", lambda: fleet.effects("tick"))
    live = "select pid from rota.member where kind = 'scheduler' and state = 'live' order by id"
    pids = [pid for (pid,) in fleet.db.execute(live)]
    pid = pids[int(ref.id[-2:], 16) % 64 % 3]
    next(node for node in fleet.nodes if node.pid == pid).kill()
    killed = fleet.value("select clock_timestamp()")
    later = "select count(*) from demo_effect where tick > %s + interval '2 s'"
    fleet.until("ticks again", lambda: fleet.value(later, killed) > 3)
    fleet.rota("cancel", "beat")
    late = "select extract(epoch from max(claimed_at - due_at)) from rota.history where outcome = 'succeeded'"
    assert fleet.value(late) < BOUND
    assert fleet.value("select count(*) - count(distinct tick) from demo_effect") == 0


def test_sgl_10_schedulers_that_claim_at_the_same_time_run_each_tick_once(cluster):
    """Four schedulers walk the same lanes. Without `for update skip locked` in CLAIM (sched/store/postgres/runs/claim.py), they
    record the same missed ticks several times.
    """
    jobs = [cluster.job(when=Schedule(every=60, misfire="run_latest")) for _ in range(1000)]
    cluster.submit(*jobs)
    cluster.testbed.pass_time(600)
    nodes = [cluster.join() for _ in range(4)]

    def claim(connection, n):
        found = []
        connection.run(cluster.scheduling.claim(nodes[n], (), 50))
        while fired := connection.run(cluster.scheduling.fire(nodes[n], 50)).dispatches:
            found += fired
        return found

    found = [d.job_id for dispatches in at_once(cluster, 4, claim) for d in dispatches]
    cluster.claim(nodes[0], limit=5000)
    assert Counter(found) == dict.fromkeys((job.id for job in jobs), 1)
    assert cluster.sql("select count(*), count(distinct job_id) from rota.history") == [(1000, 1000)]


def test_sgl_12_schedulers_that_poll_too_early_and_too_often_get_each_tick_once(cluster):
    """Two schedulers poll continuously for three seconds, and their runs end at once.

    Without `set scheduled_for = x.next` in ADVANCE (sched/store/postgres/schedules/fire_schedules.py), each poll gets the same tick again.
    """
    jobs = [cluster.job(when=Schedule(every=1, misfire="run_all")) for _ in range(50)]
    cluster.submit(*jobs)
    nodes = [(cluster.join(), cluster.join("worker")) for _ in range(2)]
    end, bound = time.monotonic() + 3.2, time.monotonic() + BOUND
    least = "select count(*) from (select from rota.history group by job_id having count(*) >= 2) x"

    def over():
        """Whether the time is over and each schedule has had two ticks. A machine that pauses may need longer."""
        now = time.monotonic()
        return now > end and (now > bound or cluster.sql(least) == [(50,)])

    def work(connection, n):
        (scheduler, worker), dice = nodes[n], random.Random(n)
        while not over():
            connection.run(cluster.scheduling.claim(scheduler, (), 100))
            dispatches = connection.run(cluster.scheduling.fire(scheduler, 100)).dispatches
            refs = [(RunKey(d.job_id, d.scheduled_for), d.dispatch) for d in dispatches]
            begun = connection.run(cluster.store.begin(worker, refs)).begun if refs else []
            connection.run(cluster.store.settle([End(b.key, b.fence, "succeeded") for b in begun]))
            time.sleep(dice.uniform(0, 0.02))

    at_once(cluster, 2, work)
    for job in jobs:
        ticks = [
            t for (t,) in cluster.sql("select scheduled_for from rota.history where job_id = %s order by 1", job.id)
        ]
        assert len(ticks) >= 2
        assert {(b - a).total_seconds() for a, b in itertools.pairwise(ticks)} == {1}


@pytest.mark.tier("long")
def test_sgl_13_lse_15_pgc_07_wrong_clocks_of_hosts_do_not_matter(fleet_with_clocks):
    """One scheduler's clock is an hour ahead, another's ten minutes behind, a worker's five minutes ahead, and a client's five
    behind.

    With the host's clock instead of `select clock_timestamp()` in `submit` (sched/store/postgres/jobs/submit.py), schedules
    begin at wrong times.
    """
    fleet = fleet_with_clocks
    fleet.start("scheduler", clock=3600)
    fleet.start("scheduler", clock=-600)
    fleet.start("worker", clock=300)
    fleet.until_working()
    fleet.until(
        "both schedulers to join",
        lambda: fleet.value("select count(*) from rota.member where kind = 'scheduler' and state = 'live'") == 2,
    )
    fleet.env |= fleet.clock(-300)
    fleet.rota("submit", "effect", "--args", '{"key": "once-0"}', "--in", "2s")
    fleet.rota(
        "submit", "effect", "--args", '{"key": "beat-0"}', "--every", "1s", "--misfire", "run_all", "--name", "beat-0"
    )
    with Client.open(fleet.store) as client:
        for n in range(1, 8):  # spread over the partitions of both schedulers
            client.submit(effect.call(key=f"once-{n}"), after(2))
            client.submit(effect.call(key=f"beat-{n}"), every(1, misfire="run_all"), name=f"beat-{n}")
    fleet.until("ticks", lambda: all(fleet.effects(f"beat-{n}") >= 4 for n in range(8)))
    fleet.until("the one-off jobs", lambda: all(fleet.effects(f"once-{n}") == 1 for n in range(8)))
    with Client.open(fleet.store) as client:
        for n in range(8):
            client.cancel(f"beat-{n}")
    fleet.until("all to end", lambda: not fleet.value("select count(*) from rota.run"))
    lags = "select extract(epoch from min(begun_at - due_at)), extract(epoch from max(begun_at - due_at)) from rota.history"
    earliest, latest = fleet.db.execute(lags).fetchone()
    assert earliest >= 0
    assert latest < 240  # every wrong clock is off by at least five minutes
    for n in range(8):
        ticks = fleet.db.execute("select tick from demo_effect where key = %s order by tick", [f"beat-{n}"]).fetchall()
        assert {(b - a).total_seconds() for (a,), (b,) in itertools.pairwise(ticks)} == {1}
    assert fleet.value("select count(*) from rota.member where state = 'dead'") == 0
    assert (
        fleet.value("select count(*) from rota.history where losses > 0 or outcome not in ('succeeded', 'cancelled')")
        == 0
    )


def test_sgl_15_pgl_04_claims_of_the_same_jobs_cause_no_errors_and_no_waits(make_postgres, cluster_on):
    """Thirty schedulers walk the same lanes and sweep at the same time, on a server that logs errors and lock waits.

    Without `skip locked` in CLAIM or in TAKE_DUTY (sched/store/postgres/upkeep/sweep_dead_nodes.py), they queue up.
    """
    server = make_postgres(settings={"log_lock_waits": "on", "deadlock_timeout": "50ms"})
    cluster = cluster_on(server.url)
    cluster.submit(*(cluster.job(when=Schedule(every=60)) for _ in range(300)))
    nodes = [cluster.join() for _ in range(30)]

    def tick(connection, n):
        for _ in range(5):
            connection.run(cluster.store.sweep(LEASE, [], 0))
            connection.run(cluster.scheduling.claim(nodes[n], (), 20))

    for _ in range(2):
        cluster.testbed.pass_time(60)
        at_once(cluster, 30, tick)
    log = server.log.read_text(encoding="utf-8")
    assert "ERROR" not in log
    assert "advisory" not in log
    # Two kinds of waits are harmless. Sessions that extend a table's file wait for each other. And SKIP LOCKED waits for a
    # transaction that has locked a newer version of the row than the one it sees.
    waits = re.findall(
        r"still waiting for \w+ on (?!extension).*\n.*DETAIL.*\n(?!.*while locking updated version).*", log
    )
    assert not waits, "a session waited for more than 50 ms"


def test_sgl_16_a_tick_whose_history_was_deleted_is_not_claimed_again(cluster):
    """The schedule's cursor is past the tick. Without `scheduled_for = x.next` in ADVANCE (sched/store/postgres/schedules/fire_schedules.py), the
    tick is claimed again.
    """
    first, late, worker = cluster.join(), cluster.join(), cluster.join("worker")
    repeated = cluster.job(when=Schedule(every=60))
    once = cluster.job(key="k")
    cluster.submit(repeated, once)
    cluster.testbed.pass_time(61)
    begun = cluster.begin(worker, *cluster.claim(first))
    cluster.run(cluster.store.settle([End(b.key, b.fence, "succeeded") for b in begun]))
    cluster.sql("truncate rota.history")
    assert cluster.claim(late) == []
    (answer,) = cluster.submit(cluster.job(key="k"))
    assert (answer.id, answer.duplicate) == (once.id, True)
