"""Many schedules at minute 0, and the effect of jitter. bench/pipeline.py measures how fast they are claimed and published."""

from __future__ import annotations

from collections import Counter
from datetime import UTC, datetime, timedelta

import pytest
from field_app import spans
from rota import Client, at
from rota.sched.broker.topology import work_queue
from rota.sched.timing.due_ticks import advance
from rota.sched.timing.forecast import Planned, load
from rota.sched.timing.schedule import cron, every
from rota.sched.timing.ticks import jitter_of, next_tick

from tests.clock import clock_of
from tests.field.broker import ready_runs

HOUR = datetime(2027, 1, 1, 9, tzinfo=UTC)


@pytest.fixture
def clock(store_url):
    for found in clock_of(store_url, HOUR):
        found.run()
        yield found


def test_lod_01_jitter_spreads_a_herd_is_reproducible_and_never_reaches_the_next_tick():
    """Without the bound by `following` in `jitter_of` (sched/timing/ticks.py), some ticks would be due after the next ones."""
    jobs = [f"01a22b2f-67dd-798b-aad5-{n:012x}" for n in range(10_000)]
    schedule = cron("0 * * * *", jitter="2h")
    following = next_tick(schedule, HOUR, HOUR)
    dues = [HOUR + jitter_of(schedule, job, HOUR, following) for job in jobs]
    assert dues == [HOUR + jitter_of(schedule, job, HOUR, following) for job in jobs]
    assert min(dues) >= HOUR
    assert max(dues) < following
    each_minute = Counter((due - HOUR) // timedelta(minutes=1) for due in dues)
    assert max(each_minute.values()) < 2 * 10_000 / 60
    planned = [Planned(job, cron("0 * * * *"), HOUR) for job in jobs]
    day = load(planned, HOUR, 1800)
    assert day.due[0] == 10_000
    assert max(day.spread) < 1_000


@pytest.mark.tier("long")
def test_lod_01_ten_thousand_schedules_for_the_same_instant_are_published_soon_and_once(field, clock):
    """Without `self.unconfirmed -= len(runs)` in `_settled` (sched/scheduler/dispatch.py), publishing stops at the confirm
    window.
    """
    field.env["ROTA_STORE"] = clock.url
    field.start("scheduler")
    field.until(
        "a scheduler",
        lambda: field.value("select count(*) from rota.member where kind = 'scheduler' and state = 'live'"),
    )
    minute = HOUR + timedelta(minutes=10)
    with Client.open(clock.url) as client:
        for _ in range(10):
            client.submit_many([(spans.call(key="k", seconds=0), every("1h", start=minute)) for _ in range(1000)])
    assert clock.now < minute, "all of them are stored in time"
    clock.set(minute)
    queue = work_queue(field.value("select min(queue) from rota.job"))
    field.until("all to be claimed", lambda: field.value("select count(*) from rota.run") == 10_000)
    field.until("all to be published", lambda: ready_runs(field.env["ROTA_BROKER"], queue) == 10_000)
    ((late, runs),) = field.db.execute("select max(claimed_at) - min(due_at), count(*) from rota.run").fetchall()
    assert runs == 10_000
    assert late < timedelta(seconds=100), "the reconciler, which needs two minutes, must find none"


def test_lod_01_a_change_of_the_jitter_or_the_expression_neither_drops_nor_doubles_a_tick():
    """`jitter_of` (sched/timing/ticks.py) depends on the job and the tick, but not on the time of the call."""
    old, new = cron("0 * * * *", jitter="10m"), cron("0,30 * * * *", jitter="20m")
    job = "01a22b2f-67dd-798b-aad5-ddfa2588df71"
    due = HOUR + jitter_of(old, job, HOUR, HOUR + timedelta(hours=1))
    step = advance(new, job, HOUR, due + timedelta(minutes=20), live=False)
    assert step.fire == (HOUR,)
    assert step.next == HOUR + timedelta(minutes=30)
    assert step.next <= step.due < HOUR + timedelta(minutes=50)


@pytest.mark.tier("long")
def test_lod_02_the_next_due_run_begins_as_soon_as_another_one_ends(field):
    """300 runs share ten slots. Without `self.wake.set()` in `free` (workers/attempts/slots.py), a worker notices free slots
    only once a second.
    """
    field.start("scheduler")
    field.start("worker", "--concurrency", "10")
    field.until_working()
    soon = field.value("select clock_timestamp() + interval '2 s'")
    with Client.open(field.store) as client:
        client.submit_many([(spans.call(key=str(n), seconds=0.1), at(soon)) for n in range(300)])
    field.until("all to end", lambda: field.value("select count(*) from rota.history") == 300)
    busy, gaps, until = timedelta(0), [], None
    for began, ended in field.db.execute("select began, ended from field_span order by began").fetchall():
        gaps.append(max(timedelta(0), began - (until or began)))
        busy += max(timedelta(0), ended - max(began, until or began))
        until = max(ended, until or ended)
    # The machine may have paused three times.
    assert sum(sorted(gaps)[:-3], timedelta(0)) < busy
