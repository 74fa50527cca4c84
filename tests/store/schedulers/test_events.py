"""Triggers store each event together with its change."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest
from rota.sched.base.errors import StoreFault
from rota.sched.model.attempts import End
from rota.sched.model.dead import DeadFilter, Redrive
from rota.sched.model.edits import Pause, Resume, Update
from rota.sched.model.retry_and_policy import policy
from rota.sched.store.postgres.upkeep import events
from rota.sched.timing.schedule import Schedule

if TYPE_CHECKING:
    from tests.store.conftest import PostgresCluster

from tests.store.stores import on_every_store

pytestmark = pytest.mark.tier("core")

ERROR = json.dumps({"attempt": 1, "type": "TimeoutError", "message": "no answer"})
TRIGGERS = """
select count(*) from pg_trigger t join pg_class c on c.oid = t.tgrelid
where c.relname ~ '^(job|run|queue|history)'
  and t.tgname not in ('keep_waiting', 'move_ties', 'awaited', 'leave_line', 'on_cancel', 'notify', 'watched')
"""
"""Counts the triggers on the way of a run. It leaves out those for users' changes, cancels, jobs with ties, order keys or an AMQP user, and `wait`."""


def switch(cluster: PostgresCluster, *types: str, on: bool = True) -> None:
    cluster.run(cluster.store.events(dict.fromkeys(types or events.TRIGGERS, on)))


def waiting(cluster: PostgresCluster) -> list[str]:
    """The types and reasons of the events so far, which are then deleted."""
    rows = cluster.sql(
        "with gone as (delete from rota.event returning *) select type, reason from gone order by number"
    )
    return [f"{type_}: {reason}" if reason else type_ for type_, reason in rows]


def test_a_run_has_events_from_its_submit_to_its_end(cluster):
    switch(cluster)
    _, worker, dispatch, begun = cluster.started()
    cluster.run(cluster.store.settle([End(begun.key, begun.fence, "progress", result='{"fraction": 0.5}')]))
    cluster.run(cluster.store.settle([End(begun.key, begun.fence, "retry", error=ERROR)]))
    assert waiting(cluster) == ["job.submitted", "run.started", "run.failed: TimeoutError: no answer"]
    (again,) = cluster.begin(worker, dispatch)
    cluster.run(cluster.store.settle([End(begun.key, again.fence, "snooze")]))
    (again,) = cluster.begin(worker, dispatch)
    cluster.run(cluster.store.settle([End(begun.key, again.fence, "dead", "no")]))
    cluster.run(cluster.store.redrive(DeadFilter(keys=[begun.key]), Redrive("ann@here")))
    (dispatch,) = cluster.claim(cluster.join())
    (again,) = cluster.begin(worker, dispatch)
    cluster.run(cluster.store.settle([End(begun.key, again.fence, "succeeded")]))
    cluster.run(cluster.store.settle([End(begun.key, again.fence, "succeeded")]))  # the answer was lost
    expected = ["run.started", "run.started", "run.dead: no", "run.redriven: redriven by ann@here", "run.started"]
    assert waiting(cluster) == [*expected, "run.succeeded"]


def test_changes_of_jobs_and_queues_have_events(cluster):
    switch(cluster)
    job = cluster.job(when=Schedule(every=60.0), name="nightly")
    cluster.submit(job)
    cluster.change("nightly", Pause("ann@here", "wrong customer"))
    cluster.change("nightly", Pause("ann@here", "again"))
    cluster.change("nightly", Resume("ann@here"))
    cluster.change("nightly", Update("ann@here", args={"n": 2}))
    cluster.change("mail", Pause("ann@here", queue=True))
    cluster.change("mail", Resume("ann@here", queue=True))
    cluster.cancel(job.id)
    paused = ["job.submitted", "job.paused: paused by ann@here: wrong customer", "job.resumed", "job.updated"]
    assert waiting(cluster) == [
        *paused,
        "queue.paused: paused by ann@here",
        "queue.resumed",
        "job.cancelled: cancelled by me@here: over",
    ]


def test_runs_that_never_begin_have_events(cluster):
    switch(cluster)
    scheduler, worker = cluster.join(), cluster.join("worker")
    cluster.submit(cluster.job(policy=policy(expires=10)))
    dispatches = cluster.claim(scheduler)
    cluster.testbed.pass_time(20)
    cluster.begins(worker, *dispatches)
    job = cluster.job()
    cluster.submit(job)
    cluster.claim(scheduler)
    cluster.cancel(job.id)
    cluster.submit(cluster.job(when=Schedule(every=60.0, misfire="skip")))
    cluster.testbed.pass_time(300)
    cluster.claim(scheduler)
    found = [each.partition(":")[0] for each in waiting(cluster)]
    assert found[:4] == ["job.submitted", "run.expired", "job.submitted", "run.cancelled"]
    assert {*found[4:]} == {"job.submitted", "run.skipped"}


def test_what_is_rolled_back_has_no_event(cluster):
    switch(cluster)
    engine = cluster.store.engine("caller", 1)
    with engine.connect() as connection:
        cluster.store.run_on(connection, cluster.store.submit([cluster.job()], own_transaction=False))
        connection.rollback()
        kept = cluster.job()
        cluster.store.run_on(connection, cluster.store.submit([kept], own_transaction=False))
        connection.commit()
    engine.dispose()
    assert cluster.sql("select job_id::text from rota.event") == [(kept.id,)]


def test_events_that_are_off_cost_nothing(cluster):
    """Without a trigger, Postgres does nothing for an event. Only deaths have one, on a table that no other run reaches."""
    assert cluster.sql(TRIGGERS) == [(0,)]
    switch(cluster)
    switch(cluster)
    assert cluster.sql(TRIGGERS) != [(0,)]
    switch(cluster, on=False)
    assert cluster.sql(TRIGGERS) == [(0,)]
    *_, begun = cluster.started()
    cluster.run(cluster.store.settle([End(begun.key, begun.fence, "succeeded")]))
    assert waiting(cluster) == []


@on_every_store
def test_the_oldest_events_are_dropped_if_too_many_wait(user_store, monkeypatch):
    monkeypatch.setattr("rota.sched.store.values.MOST_EVENTS", 3)
    cluster, scheduler, worker = user_store.cluster, user_store.cluster.join(), user_store.cluster.join("worker")
    cluster.submit(*(cluster.job() for _ in range(5)))
    for begun in cluster.begin(worker, *cluster.claim(scheduler)):
        cluster.run(cluster.store.settle([End(begun.key, begun.fence, "dead", "broken")]))
    before = cluster.run(cluster.store.next_events(scheduler))
    assert any("the oldest 2 are dropped" in line for line in cluster.run_housekeeping())
    assert cluster.run(cluster.store.next_events(scheduler)) == before[2:]


def test_a_new_day_of_history_has_the_triggers(cluster):
    switch(cluster, "run.succeeded")
    last = "select max(inhrelid::regclass::text) from pg_inherits where inhparent = 'rota.history'::regclass"
    ((day,),) = cluster.sql(last)
    cluster.sql(f"drop table {day}")
    cluster.run_housekeeping()
    assert cluster.sql(last) == [(day,)]
    triggers = cluster.sql("select tgname::text from pg_trigger where tgrelid = %s::regclass order by 1", day)
    assert triggers == [("awaited",), ("leave_line",), ("notify",), ("on_cancel",), ("run.succeeded",)]


@pytest.mark.tier("rest")
def test_a_switch_gives_up_if_a_transaction_uses_the_table_for_long(cluster, monkeypatch):
    monkeypatch.setattr(events, "SWITCH", events.SWITCH.replace("1..20", "1..1"))
    engine = cluster.store.engine("caller", 1)
    with engine.connect() as connection:
        cluster.store.run_on(connection, cluster.store.submit([cluster.job()], own_transaction=False))
        with pytest.raises(StoreFault, match=r"other transactions have used rota\.job for 15 s: try again"):
            switch(cluster, "job.submitted")
    engine.dispose()
    switch(cluster, "job.submitted")
