"""Triggers store each event together with its change."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest
from rota.sched.base.errors import StoreFault
from rota.sched.model.attempts import End
from rota.sched.model.dead import DeadFilter, Redrive
from rota.sched.model.edits import Pause, Resume, Update
from rota.sched.model.policy import policy
from rota.sched.store.postgres.upkeep import events
from rota.sched.timing.schedule import Schedule

if TYPE_CHECKING:
    from tests.store.conftest import PostgresHouse

from tests.store.stores import on_every_store

pytestmark = pytest.mark.tier("core")

ERROR = json.dumps({"attempt": 1, "type": "TimeoutError", "message": "no answer"})
TRIGGERS = """
select count(*) from pg_trigger t join pg_class c on c.oid = t.tgrelid
where c.relname ~ '^(job|run|queue|history)'
  and t.tgname not in ('keep_waiting', 'move_ties', 'awaited', 'leave_line', 'on_cancel', 'notify', 'watched')
"""
"""Counts the triggers on the way of a run. It leaves out those for users' changes, cancels, jobs with ties, order keys or an AMQP user, and `wait`."""


def switch(house: PostgresHouse, *types: str, on: bool = True) -> None:
    house.run(house.store.events(dict.fromkeys(types or events.TRIGGERS, on)))


def waiting(house: PostgresHouse) -> list[str]:
    """The types and reasons of the events so far, which are then deleted."""
    rows = house.sql("with gone as (delete from rota.event returning *) select type, reason from gone order by number")
    return [f"{type_}: {reason}" if reason else type_ for type_, reason in rows]


def test_a_run_has_events_from_its_submit_to_its_end(house):
    switch(house)
    _, worker, dispatch, begun = house.started()
    house.run(house.store.settle([End(begun.key, begun.fence, "progress", result='{"fraction": 0.5}')]))
    house.run(house.store.settle([End(begun.key, begun.fence, "retry", error=ERROR)]))
    assert waiting(house) == ["job.submitted", "run.started", "run.failed: TimeoutError: no answer"]
    (again,) = house.begin(worker, dispatch)
    house.run(house.store.settle([End(begun.key, again.fence, "snooze")]))
    (again,) = house.begin(worker, dispatch)
    house.run(house.store.settle([End(begun.key, again.fence, "dead", "no")]))
    house.run(house.store.redrive(DeadFilter(keys=[begun.key]), Redrive("ann@here")))
    (dispatch,) = house.claim(house.join())
    (again,) = house.begin(worker, dispatch)
    house.run(house.store.settle([End(begun.key, again.fence, "succeeded")]))
    house.run(house.store.settle([End(begun.key, again.fence, "succeeded")]))  # the answer was lost
    expected = ["run.started", "run.started", "run.dead: no", "run.redriven: redriven by ann@here", "run.started"]
    assert waiting(house) == [*expected, "run.succeeded"]


def test_changes_of_jobs_and_queues_have_events(house):
    switch(house)
    job = house.job(when=Schedule(every=60.0), name="nightly")
    house.submit(job)
    house.change("nightly", Pause("ann@here", "wrong customer"))
    house.change("nightly", Pause("ann@here", "again"))
    house.change("nightly", Resume("ann@here"))
    house.change("nightly", Update("ann@here", args={"n": 2}))
    house.change("mail", Pause("ann@here", queue=True))
    house.change("mail", Resume("ann@here", queue=True))
    house.cancel(job.id)
    paused = ["job.submitted", "job.paused: paused by ann@here: wrong customer", "job.resumed", "job.updated"]
    assert waiting(house) == [
        *paused,
        "queue.paused: paused by ann@here",
        "queue.resumed",
        "job.cancelled: cancelled by me@here: over",
    ]


def test_runs_that_never_begin_have_events(house):
    switch(house)
    scheduler, worker = house.join(), house.join("worker")
    house.submit(house.job(policy=policy(expires=10)))
    dispatches = house.claim(scheduler)
    house.bed.pass_time(20)
    house.begins(worker, *dispatches)
    job = house.job()
    house.submit(job)
    house.claim(scheduler)
    house.cancel(job.id)
    house.submit(house.job(when=Schedule(every=60.0, misfire="skip")))
    house.bed.pass_time(300)
    house.claim(scheduler)
    found = [each.partition(":")[0] for each in waiting(house)]
    assert found[:4] == ["job.submitted", "run.expired", "job.submitted", "run.cancelled"]
    assert {*found[4:]} == {"job.submitted", "run.skipped"}


def test_what_is_rolled_back_has_no_event(house):
    switch(house)
    engine = house.store.engine("caller", 1)
    with engine.connect() as connection:
        house.store.run_on(connection, house.store.submit([house.job()], own_transaction=False))
        connection.rollback()
        kept = house.job()
        house.store.run_on(connection, house.store.submit([kept], own_transaction=False))
        connection.commit()
    engine.dispose()
    assert house.sql("select job_id::text from rota.event") == [(kept.id,)]


def test_events_that_are_off_cost_nothing(house):
    """Without a trigger, Postgres does nothing for an event. Only deaths have one, on a table that no other run reaches."""
    assert house.sql(TRIGGERS) == [(0,)]
    switch(house)
    switch(house)
    assert house.sql(TRIGGERS) != [(0,)]
    switch(house, on=False)
    assert house.sql(TRIGGERS) == [(0,)]
    *_, begun = house.started()
    house.run(house.store.settle([End(begun.key, begun.fence, "succeeded")]))
    assert waiting(house) == []


@on_every_store
def test_the_oldest_events_are_dropped_if_too_many_wait(place, monkeypatch):
    monkeypatch.setattr("rota.sched.store.values.MOST_EVENTS", 3)
    house, scheduler, worker = place.house, place.house.join(), place.house.join("worker")
    house.submit(*(house.job() for _ in range(5)))
    for begun in house.begin(worker, *house.claim(scheduler)):
        house.run(house.store.settle([End(begun.key, begun.fence, "dead", "broken")]))
    before = house.run(house.store.next_events(scheduler))
    assert any("the oldest 2 are dropped" in line for line in house.keep_house())
    assert house.run(house.store.next_events(scheduler)) == before[2:]


def test_a_new_day_of_history_has_the_triggers(house):
    switch(house, "run.succeeded")
    last = "select max(inhrelid::regclass::text) from pg_inherits where inhparent = 'rota.history'::regclass"
    ((day,),) = house.sql(last)
    house.sql(f"drop table {day}")
    house.keep_house()
    assert house.sql(last) == [(day,)]
    triggers = house.sql("select tgname::text from pg_trigger where tgrelid = %s::regclass order by 1", day)
    assert triggers == [("awaited",), ("leave_line",), ("notify",), ("on_cancel",), ("run.succeeded",)]


def test_a_switch_gives_up_if_a_transaction_uses_the_table_for_long(house, monkeypatch):
    monkeypatch.setattr(events, "SWITCH", events.SWITCH.replace("1..20", "1..1"))
    engine = house.store.engine("caller", 1)
    with engine.connect() as connection:
        house.store.run_on(connection, house.store.submit([house.job()], own_transaction=False))
        with pytest.raises(StoreFault, match=r"other transactions have used rota\.job for 15 s: try again"):
            switch(house, "job.submitted")
    engine.dispose()
    switch(house, "job.submitted")
