"""Requirements that only the Postgres store has."""

from __future__ import annotations

import psycopg
import pytest
from rota.sched.base.ids import RunKey
from rota.sched.model.attempts import End
from rota.sched.model.dead import ALIVE, ELSEWHERE, DeadFilter, Redrive
from rota.sched.store.postgres.fragments.notify import WAKE_CHANNEL
from rota.sched.store.transaction import Query, transaction
from rota.sched.timing.schedule import Once, Schedule

from tests.store.conftest import heard

pytestmark = pytest.mark.tier("core")


def test_a_broken_schedule_is_paused_and_blocks_no_other_job(cluster):
    scheduler = cluster.join()
    bad, good = cluster.job(when=Schedule(every=60)), cluster.job()
    cluster.submit(bad, good)
    cluster.sql('update rota.job set next_run_at = now(), schedule = \'{"cron": "nonsense"}\' where id = %s', bad.id)
    assert [d.job_id for d in cluster.claim(scheduler)] == [good.id]
    ((paused, reason),) = cluster.sql(
        "select paused, paused_reason from rota.job left join rota.pause on target = id::text"
    )
    assert paused
    assert "nonsense" in reason


def test_a_frozen_node_does_not_block_the_recovery_of_others(cluster, store_url):
    """The node is frozen between its begin and its commit, and still locks its own row."""
    scheduler, frozen, dead = cluster.join(), cluster.join("worker"), cluster.join("worker")
    cluster.testbed.silence(frozen)
    cluster.testbed.silence(dead)
    with psycopg.connect(store_url) as still:
        still.execute("select id from rota.member where id = %s for key share", [frozen])
        assert cluster.recover(scheduler).dead_nodes == [dead]
    assert cluster.recover(scheduler).dead_nodes == [frozen]


def test_a_node_is_not_declared_dead_during_a_begin(cluster):
    """The begin locks the node's row. Otherwise a dead node could own a run that no sweep finds."""
    scheduler, worker = cluster.join(), cluster.join("worker")
    cluster.submit()
    (d,) = cluster.claim(scheduler)
    cluster.testbed.silence(worker)
    engine = cluster.store.engine("test", 1)
    with engine.connect() as open_:
        begin = cluster.store.begin(worker, [(RunKey(d.job_id, d.scheduled_for), d.dispatch)])
        assert len(cluster.store.drive(open_, begin).begun) == 1
        assert cluster.recover(scheduler).dead_nodes == []
        open_.commit()
    engine.dispose()
    done = cluster.recover(scheduler)
    assert (done.dead_nodes, done.requeued) == ([worker], 1)


def test_a_locked_running_run_does_not_block_the_recovery_of_others(cluster, store_url):
    """The worker is frozen between its finish and its commit, and still locks the run's row."""
    scheduler, worker = cluster.join(), cluster.join("worker")
    cluster.submit(cluster.job(), cluster.job())
    held, other = cluster.begin(worker, *cluster.claim(scheduler))
    cluster.testbed.silence(worker)
    with psycopg.connect(store_url) as still:
        still.execute("delete from rota.run where job_id = %s", [held.key.job_id])
        done = cluster.recover(scheduler)
        assert (done.dead_nodes, done.requeued) == ([worker], 1)
        assert cluster.standing(other.key).state == "waiting"
        still.rollback()
    assert cluster.recover(scheduler).requeued == 1
    assert cluster.standing(held.key).state == "waiting"


def test_a_locked_waiting_run_does_not_block_the_adoption_of_others(cluster, store_url):
    old, new = cluster.join(), cluster.join()
    cluster.submit(cluster.job(), cluster.job())
    first, _ = cluster.claim(old)
    cluster.testbed.silence(old)
    with psycopg.connect(store_url) as still:
        still.execute("select from rota.run where job_id = %s for update", [first.job_id])
        assert cluster.recover(new).adopted == 1
    assert cluster.recover(new).adopted == 1


def statements(cluster, txn) -> int:
    """The number of statements in a transaction."""
    count, steps, rows = 0, txn.queries(), None
    connection = cluster.connection.driver_connection()
    try:
        while True:
            query = steps.send(rows)
            count += 1
            cursor = connection.execute(query.sql, query.params)
            rows = cursor.fetchall() if cursor.description else []
    except StopIteration:
        return count


def test_an_idle_sweep_is_a_single_statement(cluster):
    """Nodes that ended yesterday make no difference."""
    scheduler, worker = cluster.join(), cluster.join("worker")
    cluster.submit()
    cluster.begin(worker, *cluster.claim(scheduler))
    cluster.run(cluster.store.leave(cluster.join()))
    cluster.sql("update rota.member set ended_at = ended_at - interval '1 day' where state <> 'live'")
    cluster.sweep()
    assert statements(cluster, cluster.store.sweep(15, [], 120)) == 1
    cluster.testbed.pass_time(31)
    assert statements(cluster, cluster.store.sweep(15, [], 120)) > 1, "a periodic scan reads the runs"


def test_a_run_of_a_node_that_ended_long_ago_is_recovered(cluster):
    """Only a manual change can cause this state."""
    _, worker, _, begun = cluster.started()
    cluster.sweep()
    cluster.sql("update rota.member set state = 'left', ended_at = now() - interval '1 day' where id = %s", worker)
    assert cluster.sweep().requeued == 0
    cluster.testbed.pass_time(60)
    assert cluster.sweep().requeued == 1
    assert cluster.standing(begun.key).state == "waiting"


def test_the_store_ends_idle_transactions(cluster):
    @transaction()
    def timeout():
        return (yield Query("show idle_in_transaction_session_timeout"))

    assert cluster.run(timeout()) == [("10s",)]


def test_a_finish_creates_a_missing_day_of_history(cluster):
    *_, begun = cluster.started()
    for (name,) in cluster.sql(
        "select inhrelid::regclass::text from pg_inherits where inhparent = 'rota.history'::regclass"
    ):
        cluster.sql(f"drop table {name}")
    assert cluster.run(cluster.store.settle([End(begun.key, begun.fence, "succeeded")])) == {}
    assert len(cluster.outcomes(begun.key.job_id)) == 1


def test_paused_jobs_are_not_due(cluster):
    cluster.submit(*(cluster.job() for _ in range(3)))
    cluster.sql("update rota.job set paused = true where id = (select id from rota.job limit 1)")
    jobs = cluster.run(cluster.store.status()).jobs
    assert (jobs["scheduled"], jobs["paused"], jobs["due"]) == (3, 1, 2)


def test_large_totals_are_marked_as_estimates(cluster, monkeypatch):
    monkeypatch.setattr("rota.sched.store.postgres.reading.lists.COUNTED", 2)
    cluster.submit(*(cluster.job() for _ in range(5)))
    view = cluster.run(cluster.store.status())
    assert {"jobs.scheduled", "jobs.due"} <= set(view.estimated)
    assert view.jobs["estimated"] is True
    assert view.jobs["due"] >= 3


def test_the_estimate_of_paused_jobs_leaves_out_the_other_jobs(cluster, monkeypatch):
    monkeypatch.setattr("rota.sched.store.postgres.reading.lists.COUNTED", 2)
    cluster.submit(*(cluster.job() for _ in range(100)))
    cluster.sql("update rota.job set paused = true where id in (select id from rota.job limit 10)")
    cluster.sql("analyze rota.job")
    view = cluster.run(cluster.store.status())
    assert (view.jobs["scheduled"], view.jobs["paused"], "jobs.paused" in view.estimated) == (100, 10, True)


def test_only_an_earlier_job_wakes_a_sleeping_scheduler(cluster, store_url):
    scheduler = cluster.join()
    cluster.submit(cluster.job(when=Once(after=30)))
    cluster.claim(scheduler)
    with psycopg.connect(store_url, autocommit=True) as ear:
        ear.execute(f"listen {WAKE_CHANNEL}")
        cluster.submit(cluster.job(when=Once(after=40)))
        cluster.submit(cluster.job(when=Once(after=3)))
        ((lane, seconds, queue, _),) = map(str.split, heard(ear, cluster))
        assert (lane[:2], 0 < float(seconds) <= 3, queue) == ("@j", True, "mail")


def test_schedulers_are_notified_of_nodes_that_join_and_leave(cluster, store_url):
    """Schedulers then share the lanes again."""
    with psycopg.connect(store_url, autocommit=True) as ear:
        ear.execute(f"listen {WAKE_CHANNEL}")
        cluster.run(cluster.store.leave(cluster.join()))
        assert heard(ear, cluster) == ["", ""]


DEAD = """
insert into rota.dead (job_id, scheduled_for, died_at, reason, part, queue, handler, args, attempt, losses, due_at, claimed_at,
  policy)
select gen_random_uuid(), '2026-01-01T00:00:00Z', now() - make_interval(secs => %s - n), 'no', 1, 'mail', 'send', '{}', 3, 0,
  now(), now(), '{"expires": 60}'
from generate_series(1, %s) n
"""


def test_a_dead_run_that_is_alive_again_keeps_both_rows(cluster):
    scheduler = cluster.join()
    job = cluster.job()
    cluster.submit(job)
    (d,) = cluster.claim(scheduler)
    key = RunKey(d.job_id, d.scheduled_for)
    cluster.sql(DEAD, 1, 1)
    cluster.sql("update rota.dead set job_id = %s, scheduled_for = %s", *key)
    which = DeadFilter(keys=[key])
    done = cluster.run(cluster.store.redrive(which, Redrive("ann@here")))
    assert (done.runs, done.left) == ([], {key: ALIVE})
    assert cluster.sql("select dispatch from rota.run") == [(d.dispatch,)]
    assert cluster.run(cluster.store.discard(which, "discarded by ann@here")).runs == [key]
    assert cluster.standing(key).state == "waiting"
    assert cluster.sql("select count(*) from rota.dead") == [(0,)]


def test_a_tick_that_dies_twice_keeps_its_latest_death(cluster):
    *_, begun = cluster.started()
    cluster.sql(DEAD, 1, 1)
    cluster.sql("update rota.dead set job_id = %s, scheduled_for = %s", *begun.key)
    end = End(begun.key, begun.fence, "dead", "once more", None, '{"attempt": 1}')
    assert cluster.run(cluster.store.settle([end])) == {}
    assert cluster.sql("select reason, jsonb_array_length(errors), queue from rota.dead") == [("once more", 1, "mail")]


def test_a_redrive_works_in_batches_and_skips_locked_runs(cluster, store_url):
    cluster.submit()  # creates the queue
    cluster.sql(DEAD, 1200, 1200)
    with psycopg.connect(store_url) as other:
        other.execute("select from rota.dead order by died_at limit 10 for update")
        first = cluster.run(cluster.store.redrive(DeadFilter(), Redrive("ann@here")))
        assert (len(first.runs), list(first.left.values()), first.total) == (490, [ELSEWHERE] * 10, 1200)
        second = cluster.run(cluster.store.redrive(first.rest, Redrive("ann@here")))
        last = cluster.run(cluster.store.redrive(second.rest, Redrive("ann@here")))
    assert (len(second.runs), len(last.runs), last.rest) == (500, 200, None)
    assert cluster.sql("select count(*) from rota.dead") == [(10,)]


def test_expires_counts_from_the_time_when_a_redriven_run_is_ready(cluster):
    cluster.submit()
    cluster.sql(DEAD, 3, 3)
    cluster.run(cluster.store.redrive(DeadFilter(queue="mail"), Redrive("ann@here", per_second=0.1)))
    rows = cluster.sql(
        "select extract(epoch from expires_at - ready_at)::int, extract(epoch from ready_at - min(ready_at) over ())::int,"
        " policy from rota.run order by ready_at"
    )
    assert rows == [(60, n, {"expires": 60}) for n in (0, 10, 20)]


def test_the_status_shows_the_last_death_and_the_dead_runs_of_each_queue(cluster, monkeypatch):
    monkeypatch.setattr("rota.sched.store.postgres.reading.lists.COUNTED_DEAD", 3)
    cluster.submit(cluster.job(queue="other"), cluster.job())
    assert cluster.run(cluster.store.status()).last_death is None
    cluster.sql(DEAD, 10, 5)
    cluster.sql(
        "update rota.dead set queue = 'other', reason = 'the last' where died_at = (select max(died_at) from rota.dead)"
    )
    view = cluster.run(cluster.store.status())
    assert view.last_death is not None
    death = [view.last_death[name] for name in ("queue", "handler", "reason")]
    assert death == ["other", "send", "the last"]
    assert 5 <= view.last_death["age_s"] < 60
    assert {q["name"]: q["dead"] for q in view.queues} == {"mail": 3, "other": 1}
    assert (view.dead, view.estimated) == (5, ["queues.mail.dead"])


async def test_a_connection_that_was_lost_while_idle_is_replaced(cluster):
    """The server may have restarted, for example. No statement was running, so the outcome of none is unknown."""
    one, other = cluster.store.connection("one"), cluster.store.async_connection("other")
    one.run(cluster.store.identity())
    await other.run(cluster.store.identity())
    cluster.sql(
        "select pg_terminate_backend(pid) from pg_stat_activity where datname = current_database() and application_name in ('rota one', 'rota other')"
    )
    one.run(cluster.store.identity())
    await other.run(cluster.store.identity())
    one.close()
    await other.close()


def test_runs_of_a_deleted_worker_are_recovered(cluster):
    _, worker, _, _ = cluster.started()
    cluster.sql("delete from rota.member where id = %s", worker)
    cluster.testbed.pass_time(60)
    assert cluster.sweep().requeued == 1
