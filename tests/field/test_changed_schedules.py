"""Schedules that are registered repeatedly, changed from outside, or whose processes die between two ticks."""

from __future__ import annotations

import json
from datetime import UTC, datetime

import pytest
from field_app import ends_and_dies, mends
from rota import Client, cron, every
from rota.sched.model.attempts import End
from rota.sched.timing.schedule import Schedule

FAR = datetime(2099, 1, 1, tzinfo=UTC)
"""Later than any test."""


def test_chg_01_schedules_that_are_registered_repeatedly_stay_the_same_jobs(field):
    """They are registered fifty times, half of them after runs.

    Without `left join rota.job j on j.name = i.name` in KNOWN (sched/store/postgres/jobs/submit.py), a repeated registration
    returns an id that does not exist.
    """
    schedules = {
        "nightly": (mends.call(key="nightly"), cron("0 2 * * *", tz="Europe/Paris", start=FAR)),
        "yearly": (mends.call(key="yearly"), cron("0 0 1 1 *", jitter="1h", start=FAR)),
        "often": (mends.call(key="often"), every("1s")),
    }

    def register(client):
        refs = {name: client.submit(*job, name=name) for name, job in schedules.items()}
        return {name: ref.id for name, ref in refs.items()}

    def next_runs():
        rows = field.db.execute("select name, id::text, next_run_at from rota.job order by name").fetchall()
        assert len(rows) == 3
        return {name: (job, at) for name, job, at in rows if name != "often"}

    field.open("mended")
    with Client.open(field.store) as client:
        ids = register(client)
        before = next_runs()
        assert [register(client) for _ in range(25)] == [ids] * 25
        assert next_runs() == before
        field.start("scheduler")
        field.start("worker")
        field.until("some runs", lambda: field.value("select count(*) from field_effect") >= 2)
        assert [register(client) for _ in range(25)] == [ids] * 25
    assert next_runs() == before
    ended = "select count(*) - count(distinct (job_id, scheduled_for)) from rota.history"
    assert field.value(ended) == 0


@pytest.mark.tier("long")
def test_chg_03_a_schedule_goes_on_although_every_run_kills_its_worker(field):
    """The claim moves the schedule to its next tick. Runs play no part in that.

    Without `moved` of ADVANCE (sched/store/postgres/schedules/fire_schedules.py), ticks that have ended are fired again and again.
    """
    field.start("scheduler")
    with Client.open(field.store) as client:
        client.submit(ends_and_dies.call(key="k"), every("1s", misfire="run_all"), name="series")
    for _ in range(8):
        worker = field.start("worker", "--concurrency", "1")
        field.until("the worker to be killed", lambda worker=worker: worker.poll() is not None)
    field.rota("cancel", "series")
    assert field.value("select count(*) from field_effect") >= 8
    twice = "select count(*) - count(distinct scheduled_for) from rota.history where outcome = 'succeeded'"
    assert field.value(twice) == 0


def test_chg_03_a_schedule_goes_on_although_its_scheduler_dies_after_each_tick(cluster):
    """A hundred schedulers die between the end of a run and the claim of the next.

    Without `moved` of ADVANCE (sched/store/postgres/schedules/fire_schedules.py), it fails like the test above.
    """
    job = cluster.job(when=Schedule(every=3600, misfire="run_all"))  # longer than the test takes
    cluster.submit(job)
    worker, scheduler = cluster.join("worker"), cluster.join()
    ticks = []
    for _ in range(100):
        cluster.testbed.pass_time(3600.1)  # the testbed also moves ticks
        (dispatch,) = cluster.claim(scheduler)
        ticks.append(dispatch.scheduled_for)
        (begun,) = cluster.begin(worker, dispatch)
        assert cluster.run(cluster.store.settle([End(begun.key, begun.fence, "succeeded")])) == {}
        cluster.run(cluster.store.beat(worker, {}))
        scheduler, dead = cluster.join(), scheduler
        cluster.recover(scheduler)  # the first round after a pause declares no node dead
        assert cluster.lose(scheduler, dead).dead_nodes == [dead]
    assert len(set(ticks)) == 100
    assert cluster.stored() == 1


def test_chg_04_a_sleeping_scheduler_notices_schedules_that_are_changed_from_outside(field):
    """The command line adds, replaces and removes schedules while the next due tick is far away.

    A scheduler keeps no schedules in memory, only the list of queues. Without `me.queues, me.parts` in `_poll`
    (sched/scheduler/claims.py), a schedule never fires if its queue is newer than the scheduler.
    """
    field.open("mended")
    field.start("scheduler")
    field.until(
        "a scheduler",
        lambda: field.value("select count(*) from rota.member where kind = 'scheduler' and state = 'live'"),
    )
    field.start("worker", "--queue", "new")
    field.until_working()

    def schedule(key, period):
        args = json.dumps({"key": key})
        field.rota("submit", "mends", "--args", args, "--every", period, "--queue", "new", "--name", "changed")

    def runs(key):
        return field.value("select count(*) from field_effect where key = %s", key)

    def sleeps():
        return field.value("select count(*) from rota.member where wakes_at > clock_timestamp()")

    schedule("far", "90d")
    field.until("the scheduler to sleep", sleeps)
    field.rota("cancel", "changed")
    field.until("the scheduler to sleep", sleeps)
    schedule("added", "1s")
    field.until("the added schedule to run", lambda: runs("added") >= 2)
    field.rota("cancel", "changed")
    schedule("altered", "2s")
    field.until("the altered schedule to run", lambda: runs("altered") >= 1)
    field.rota("cancel", "changed")
    field.until("the remaining runs to end", lambda: not field.value("select count(*) from rota.run"))
    before = [runs(key) for key in ("far", "added", "altered")]
    field.until("the scheduler to sleep", sleeps)
    assert [runs(key) for key in ("far", "added", "altered")] == before
    assert before[0] == 0
