"""Schedules change at any time: between ticks, exactly at a tick, and while a tick waits for its jitter. The tests set the clock.

A scheduler is always running. So every tick of the definition that was in force at its time must run exactly once, and no
other.
"""

from __future__ import annotations

import random
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from datetime import UTC, datetime, timedelta
from itertools import pairwise

import psycopg
import pytest
from rota.sched.base.errors import UsageError
from rota.sched.model.edits import Pause, Resume, Trigger, Update
from rota.sched.store.conformance import Cluster
from rota.sched.store.postgres.fragments.notify import WAKE_CHANNEL
from rota.sched.timing.schedule import Schedule, cron, every
from rota.sched.timing.ticks import next_tick

from tests.clock import clock_of
from tests.schedule import repeat
from tests.store.conftest import PostgresTestbed, heard
from tests.store.year import Year, accounts

BEGIN = datetime(2027, 3, 27, tzinfo=UTC)  # a day before summer time starts in Paris
JITTER = timedelta(hours=2)
SCHEDULES = [
    {"cron": "30 * * * *"},
    {"cron": "0,30 * * * *", "jitter": 1200},
    {"cron": "0 2,3,4 * * *", "tz": "Europe/Paris"},
    {"cron": "30 2 * * *", "tz": "Europe/Paris", "jitter": JITTER.total_seconds()},
    {"cron": "*/20 * * * *", "tz": "America/New_York"},
    {"every": 5400, "start": "2027-01-01T00:00:00Z"},
    {"every": 3600, "start": "2027-01-01T00:30:00Z", "jitter": 3600},
]


@pytest.fixture
def year(store_url):
    for clock in clock_of(store_url, BEGIN):
        with closing(PostgresTestbed(clock.url)) as testbed, closing(Cluster(testbed)) as cluster:
            yield Year(clock, cluster)


def ticks(schedule, since, until):
    """The ticks in (since, until]."""
    found, at = [], since
    while (at := next_tick(schedule, at, at)) <= until:
        found.append(at)
    return found


@pytest.mark.parametrize("seed", [0, 1, repeat(2), repeat(3)])
async def test_each_tick_runs_once_despite_changes_at_any_time(year, seed):
    """Without `_settle` in `amend` (sched/timing/edit.py) ticks that wait for their jitter or are due right now are lost.

    With `timing.cursor` instead of the first tick after now, the new schedule waits for the old one's next tick.
    """
    draw = random.Random(seed)
    await year.begin()
    schedule = Schedule(**SCHEDULES[seed])
    job_id = year.submit(schedule)
    expected, since, version = [], BEGIN, 1
    for _ in range(60):
        at = since + timedelta(seconds=draw.randint(0, 3 * 3600))
        ((due, nominal),) = year.clock.sql("select next_run_at, scheduled_for from rota.job")
        chosen = draw.choice([at, at, due, nominal, max(due - timedelta(seconds=30), since)])
        at = chosen.astimezone(UTC)
        await year.until(at - timedelta(microseconds=1))  # ticks at exactly `at` are not claimed yet
        year.clock.set(at)
        new = Schedule(**draw.choice(SCHEDULES), misfire=draw.choice(["run_latest", "run_all"]))
        done = year.cluster.change(job_id, Update("test", when=new, version=version))
        version = done.version
        expected += ticks(schedule, since, at)
        schedule, since = new, at
        if draw.random() < 0.5:
            await year.work()
    end = since + timedelta(hours=6)
    expected += ticks(schedule, since, end)
    await year.until(end + JITTER)
    ran = sorted(tick for (tick,) in year.clock.sql("select scheduled_for from rota.history") if tick <= end)
    assert ran == expected
    assert year.clock.sql("select count(*)::int from rota.history where outcome <> 'succeeded'") == [(0,)]
    early = "select count(*)::int from rota.history where begun_at < due_at or due_at < scheduled_for"
    assert year.clock.sql(early) == [(0,)]


@pytest.mark.tier("long")
@pytest.mark.parametrize("overlap", ["skip", "wait", "cancel_other"])
async def test_changes_neither_lose_a_tick_nor_make_runs_overlap(year, overlap):
    """Without the gate of the job in `gates` (sched/store/postgres/fragments/gates.py) a tick that waits for its jitter overlaps a live run."""
    draw = random.Random(overlap)

    def hold(_):
        assert year.clock.sql("select count(*)::int from rota.run where state = 'running'") <= [(1,)]
        return draw.random() < 0.4

    year.hold, year.slow = hold, timedelta(minutes=100)
    await year.begin()
    schedule = Schedule(**SCHEDULES[1], overlap=overlap)
    job_id = year.submit(schedule)
    expected, since = [], BEGIN
    for _ in range(60):
        at = since + timedelta(seconds=draw.randint(60, 3 * 3600))
        await year.until(at - timedelta(microseconds=1))
        year.clock.set(at)
        new = Schedule(**draw.choice(SCHEDULES), overlap=overlap)
        year.cluster.change(job_id, Update("test", when=new))
        expected += ticks(schedule, since, at)
        schedule, since = new, at
    end = since + timedelta(hours=6)
    expected += ticks(schedule, since, end)
    await year.until(end)
    year.cluster.change(job_id, Update("test", when=cron("0 0 1 1 *", overlap=overlap)))
    await year.until(end + timedelta(days=40))
    await year.end()
    account = accounts(year.clock, {job_id: expected})[job_id]
    assert sorted([*account.ran, *account.skipped]) == expected
    assert len(account.ran) > 40


async def test_a_new_max_runs_counts_earlier_runs(year):
    await year.begin()
    job_id = year.submit(Schedule(every=3600, max_runs=5))

    def change(**words):
        return year.cluster.change(job_id, Update("test", parts=words))

    await year.until(BEGIN + timedelta(hours=3.5))
    assert len(year.ran(job_id)) == 3
    with pytest.raises(UsageError, match="max_runs is 3, but the schedule has already had 3 runs"):
        change(max_runs=3)
    year.clock.set(BEGIN + timedelta(hours=4))  # the fourth tick is due, and the change settles it
    change(max_runs=6, every=1800)
    assert year.clock.sql("select runs_left from rota.job") == [(2,)]
    change(misfire="run_all")
    assert year.clock.sql("select runs_left from rota.job") == [(2,)]
    await year.until(BEGIN + timedelta(hours=9))
    assert len(year.ran(job_id)) == 6
    assert year.clock.sql("select count(*)::int from rota.job") == [(0,)]


async def test_a_change_after_the_clock_was_set_back_repeats_no_tick(year):
    """Without `before` in `amend` (sched/timing/edit.py) the tick of 14:00 runs again."""
    await year.begin()
    job_id = year.submit(Schedule(cron="0 * * * *"))
    await year.until(BEGIN + timedelta(hours=3, minutes=1))
    year.clock.step(timedelta(hours=-2))
    year.cluster.change(job_id, Update("test", parts={"cron": "*/20 * * * *"}))
    await year.until(BEGIN + timedelta(hours=4, minutes=1))
    ran = [tick for (tick,) in year.clock.sql("select scheduled_for from rota.history order by 1")]
    assert ran == [BEGIN + timedelta(minutes=m) for m in (60, 120, 180, 200, 220, 240)]


def test_changes_wake_a_sleeping_scheduler_only_if_needed(cluster):
    """Without WAKE (sched/store/postgres/jobs/changes.py) only the next poll would find the jobs, seconds later."""
    scheduler = cluster.join()
    job = cluster.job(when=every("30d"))
    cluster.submit(job)
    cluster.claim(scheduler)
    with psycopg.connect(cluster.testbed.url, autocommit=True) as connection:
        connection.execute(f"listen {WAKE_CHANNEL}")

        def update(**words):
            run_now = words.pop("run_now", False)
            cluster.change(job.id, Update("me@here", parts=words, run_now=run_now))

        for do, woken in (
            (lambda: update(every="20d"), False),
            (lambda: update(misfire="skip"), False),
            (lambda: cluster.change(job.id, Pause("me@here")), False),
            (lambda: cluster.change(job.id, Resume("me@here")), False),
            (lambda: update(run_now=True), True),
            (lambda: cluster.change(job.id, Trigger("me@here")), True),
            (lambda: update(every=3), True),
            (lambda: cluster.change(job.id, Pause("me@here")), False),
            (lambda: cluster.change(job.id, Resume("me@here")), True),
            (lambda: cluster.change("mail", Pause("me@here", queue=True)), True),  # as each change of a limit
            (lambda: cluster.change("mail", Resume("me@here", queue=True)), True),
        ):
            do()
            assert heard(connection, cluster) == [""] * woken


def test_correcting_a_broken_schedule_resumes_it(cluster):
    """Its old tick is recorded as skipped. A job that a user paused stays paused."""
    job, paused = cluster.job(when=every(3600)), cluster.job(when=every(3600))
    cluster.submit(job, paused)
    cluster.change(paused.id, Pause("me@here"))
    cluster.sql("""update rota.job set schedule = '{"cron": "0 2 * * *", "tz": "Mars/Base"}'""")
    cluster.testbed.pass_time(3601)
    scheduler = cluster.join()
    assert cluster.claim(scheduler) == []
    assert [cluster.shown(each.id).state for each in (job, paused)] == ["paused", "paused"]
    with pytest.raises(UsageError, match="cannot be computed: give a complete one"):
        cluster.change(job.id, Update("me@here", parts={"misfire": "skip"}))
    for each in (job, paused):
        cluster.change(each.id, Update("me@here", when=every(60)))
    assert [cluster.shown(each.id).state for each in (job, paused)] == ["scheduled", "paused"]
    (past,) = cluster.shown(job.id).history
    assert "its schedule could not be computed" in past["reason"]
    cluster.testbed.pass_time(61)
    assert [d.job_id for d in cluster.claim(scheduler)] == [job.id]


def test_concurrent_changes_and_claims_neither_lose_nor_repeat_a_tick(cluster):
    """Two schedulers claim while a third connection changes. Both schedules have a tick at each full second.

    Without `for update` in LOCK (sched/store/postgres/jobs/changes.py) a change also settles ticks that are being claimed.
    """
    start = datetime.now(UTC).replace(microsecond=0)
    schedules = [every(1, start=start, misfire="run_all"), every(0.5, start=start, misfire="run_all")]
    jobs = [cluster.job(when=schedules[0]) for _ in range(20)]
    cluster.submit(*jobs)
    nodes, end = [cluster.join(), cluster.join()], time.monotonic() + 4
    enough = threading.Event()

    def work(n):
        claimed = 0
        with closing(cluster.store.connection("claim")) as connection:
            while not enough.is_set():
                cluster.testbed.wake()
                claimed += len(connection.run(cluster.scheduling.claim(nodes[n], (), 100)).dispatches)
                claimed += len(connection.run(cluster.scheduling.fire(nodes[n], 100)).dispatches)
        return claimed

    def change():
        changed = 0
        with closing(cluster.store.connection("change")) as connection:
            while time.monotonic() < end or changed <= 40:
                for job in jobs:
                    update = Update("test", when=schedules[(changed // len(jobs) + 1) % 2])
                    changed += connection.run(cluster.store.change(job.id, update)).changed

    with ThreadPoolExecutor(3) as pool:
        working = [pool.submit(work, n) for n in range(2)]
        pool.submit(change).result()
        enough.set()
        claimed = sum(each.result() for each in working)
    claimed += len(cluster.claim(nodes[0], limit=5000))
    assert cluster.sql("select count(*)::int from rota.run") == [(claimed,)]
    for job in jobs:
        rows = cluster.sql("select scheduled_for from rota.run where job_id = %s order by 1", job.id)
        whole = [tick for (tick,) in rows if not tick.microsecond]
        assert len(whole) >= 3
        assert {b - a for a, b in pairwise(whole)} == {timedelta(seconds=1)}
