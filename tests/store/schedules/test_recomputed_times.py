"""Stored times are recomputed after new zone rules, and after the store's clock was set back."""

from __future__ import annotations

import asyncio
from contextlib import closing
from datetime import UTC, datetime, timedelta

import pytest
from rota import Client
from rota.sched.base.durations import seconds
from rota.sched.model.attempts import End
from rota.sched.store.conformance import Cluster
from rota.sched.store.postgres.upkeep import clock_changes
from rota.sched.timing.schedule import Once, cron, every
from rota.sched.timing.ticks import first_tick

from tests import zone_rules
from tests.clock import clock_of
from tests.store.conftest import PostgresTestbed
from tests.store.year import DAY, HOUR, MINUTE, Year

BEFORE = datetime(2027, 6, 9, 20, tzinfo=UTC)
"""In summer, Cairo is three hours ahead of UTC. Tripoli has the same standard time, but no summer time."""
CAIRO = "Africa/Cairo"


@pytest.fixture
def year(store_url):
    for clock in clock_of(store_url, BEFORE):
        with closing(PostgresTestbed(clock.url)) as testbed, closing(Cluster(testbed)) as cluster:
            yield Year(clock, cluster)


@pytest.fixture
def withdrawn(tmp_path, monkeypatch):
    """A function that abolishes Cairo's summer time, or restores it if called with False."""
    folder = zone_rules.release(tmp_path, "2099a", {CAIRO: "Africa/Tripoli"})

    def change(new=True):  # noqa: FBT002
        zone_rules.use(monkeypatch, folder if new else None)

    yield change
    change(False)


def recompute(cluster):
    """Recomputes all batches. Returns the number of jobs whose due time changed."""
    moved, after = 0, ""
    while after is not None:
        after, jobs = cluster.run(clock_changes.recompute(clock_changes.OUTDATED, after))
        moved += len(jobs)
    return moved


def test_new_zone_rules_recompute_stored_ticks(year, withdrawn):
    schedules = [
        cron(text, tz=CAIRO) for text in ("0 9 * * *", "0 8,9 * * *", "0 9 1 7 *", "0 */6 * * *", "*/5 * * * *")
    ]
    others = [cron("0 9 * * *", tz="Europe/Paris"), cron("0 9 * * *"), every("1h")]
    cluster = year.cluster
    jobs = {year.submit(schedule): schedule for schedule in [*schedules, *others]}
    before = {job: cluster.future(job)["scheduled_for"] for job in jobs}
    cluster.run_housekeeping()
    withdrawn()
    (line,) = cluster.run_housekeeping()
    assert line.startswith("zone rules 2099a: 4 jobs have a new due time: ")
    assert cluster.run_housekeeping() == []
    for job, schedule in jobs.items():
        stored = cluster.future(job)["scheduled_for"]
        if schedule in others:
            assert stored == before[job]
        else:
            assert datetime.fromisoformat(stored) == first_tick(schedule, year.clock.now), schedule.cron
    withdrawn(False)
    assert recompute(cluster) == 0, "older rules do not change ticks of newer ones"


@pytest.mark.parametrize("swept", [True, False])
@pytest.mark.parametrize("late", [9 * HOUR, 9.5 * HOUR, 10.5 * HOUR, 11 * HOUR], ids=str)
async def test_new_zone_rules_neither_lose_nor_repeat_a_tick(year, withdrawn, late, swept):
    """By the old rules, 8:00 and 9:00 are 5:00 and 6:00 UTC. By the new rules, they are an hour later."""
    await year.begin()
    job = year.submit(cron("0 8,9 * * *", tz=CAIRO))
    await year.until(BEFORE + late)
    withdrawn()
    if swept:
        recompute(year.cluster)
    await year.until(BEFORE + DAY)
    hours = {9 * HOUR: [6, 7], 9.5 * HOUR: [5, 7], 10.5 * HOUR: [5, 6], 11 * HOUR: [5, 6]}[late]
    assert [tick.hour for tick in year.ran(job)] == hours
    await year.until(BEFORE + 2 * DAY)
    assert [tick.hour for tick in year.ran(job)[2:]] == [6, 7]
    assert year.skips(job) == []


@pytest.mark.parametrize("start", [None, "2020-01-01 09:00 Africa/Cairo"])
async def test_new_zone_rules_do_not_repeat_the_tick_of_an_interval_in_local_time(year, withdrawn, start):
    await year.begin()
    job = year.submit(every("1d", tz=CAIRO, start=start))
    first = datetime.fromisoformat(year.cluster.future(job)["scheduled_for"])
    withdrawn()
    await year.until(first + DAY + 2 * HOUR)
    assert year.ran(job) == [first + HOUR, first + HOUR + DAY]


async def test_the_newest_zone_rules_win_during_a_rolling_update(year, withdrawn):
    """A scheduler with the older rules claims 9:00 at its new time, but computes the next tick by its own rules."""
    await year.begin()
    schedule = cron("0 9 * * *", tz=CAIRO)
    job = year.submit(schedule)
    withdrawn()
    assert recompute(year.cluster) == 1
    withdrawn(False)
    await year.until(BEFORE + 12 * HOUR)
    assert recompute(year.cluster) == 0
    withdrawn()
    assert recompute(year.cluster) == 1
    assert datetime.fromisoformat(year.cluster.future(job)["scheduled_for"]) == first_tick(schedule, year.clock.now)
    await year.until(BEFORE + 2 * DAY)
    assert [tick.hour for tick in year.ran(job)] == [7, 7]


async def test_a_tick_that_new_rules_move_into_the_past_runs_late(year, withdrawn):
    """The upgrade is at 6:30 UTC. By the old rules the tick is at 7:00 UTC, and by the new rules at 6:00."""
    withdrawn()
    cluster = year.cluster
    await year.begin()
    job = year.submit(cron("0 9,10 * * *", tz=CAIRO))
    cluster.sql = year.clock.sql
    cluster.sql("update rota.job set zone_data = replace(zone_data, '2099a', '2000a')")
    await year.until(BEFORE + 10.5 * HOUR)
    withdrawn(False)
    assert recompute(cluster) == 1
    await year.until(BEFORE + DAY)
    assert [tick.hour for tick in year.ran(job)] == [6, 7]


def test_a_removed_zone_pauses_only_its_own_schedules(year, withdrawn):
    cluster = year.cluster
    gone, good = year.submit(cron("0 9 * * *", tz=CAIRO)), year.submit(cron("0 9 * * *", tz=CAIRO))
    year.clock.sql("""update rota.job set schedule = '{"cron": "0 9 * * *", "tz": "Mars/Base"}' where id = %s""", gone)
    withdrawn()
    assert recompute(cluster) == 1
    paused = "select paused, paused_reason from rota.job left join rota.pause on target = id::text where id = %s"
    assert year.clock.sql(paused, good) == [(False, None)]
    ((was_paused, reason),) = year.clock.sql(paused, gone)
    assert was_paused
    assert "'Mars/Base' does not exist" in reason
    with closing(Client(cluster.store, "ann")) as client:
        assert client.explain(gone)[0].text.startswith(f"Rota paused it: {reason}")


async def mend(cluster):
    """Runs a round of maintenance. Returns the seconds by which the clock was set back, or None."""
    back = "the store's clock was set back by "
    lines = await asyncio.to_thread(cluster.run_housekeeping)
    return next(
        (seconds(line.removeprefix(back).partition(":")[0], "") for line in lines if line.startswith(back)), None
    )


@pytest.mark.tier("long")
async def test_schedules_and_retries_do_not_wait_after_the_clock_was_a_day_ahead(year):
    """Without `follow_clock` (sched/store/postgres/upkeep/clock_changes.py) all of them wait for a day."""
    cluster, clock = year.cluster, year.clock
    await year.begin()
    often, regular, daily = year.submit(every(5)), year.submit(cron("*/20 * * * *")), year.submit(cron("0 2 * * *"))
    await year.until(BEFORE + MINUTE)
    assert await mend(cluster) is None
    clock.step(DAY)
    await year.until(clock.now + 25 * MINUTE)
    assert await mend(cluster) is None
    ahead = year.ran(regular)
    failing = year.submit(Once())
    (dispatch,) = [d for d in cluster.claim(year.scheduler) if d.job_id == failing]
    (begun,) = cluster.begin(year.worker, dispatch)
    error = '{"error": "x"}'
    cluster.run(cluster.store.settle([End(begun.key, begun.fence, "retry", seconds=10.0, error=error)]))
    at_once = year.submit(Once())

    clock.step(-DAY)
    now = clock.now
    assert await mend(cluster) == pytest.approx(86_400)
    assert await mend(cluster) is None
    due = dict(clock.sql("select id::text, next_run_at from rota.job"))
    assert now < due[often] <= now + timedelta(seconds=5.1)
    assert now < due[regular] <= now + 20 * MINUTE
    assert due[at_once] == now
    assert due[daily] > now + DAY, "its next tick ran while the clock was ahead"
    retry = "select ready_at, retry_at from rota.run where job_id = %s"
    assert clock.sql(retry, failing) == [(now + timedelta(seconds=10),) * 2]

    cluster.cancel(often)
    await year.until(now + DAY + 20 * MINUTE)
    ran = year.ran(regular)
    assert len(ran) == len(set(ran)), "a tick that ran while the clock was ahead does not run again at its time"
    assert set(ahead) < set(ran)
    assert len(ran) == 73


@pytest.mark.parametrize("sweeps", [0, 2])
async def test_a_clock_that_was_ahead_only_between_two_rounds_is_noticed(year, sweeps):
    cluster, clock = year.cluster, year.clock
    await year.begin()
    await mend(cluster)
    clock.step(HOUR)
    cluster.sweep()
    year.submit(Once())
    clock.step(-HOUR)
    for _ in range(sweeps):
        cluster.sweep()
    assert await mend(cluster) == pytest.approx(3600)
    assert clock.sql("select next_run_at from rota.job") == [(clock.now,)]


async def test_a_retry_is_corrected_although_it_lost_its_message_after_the_step(year):
    cluster, clock = year.cluster, year.clock
    *_, dispatch, begun = cluster.started()
    clock.step(HOUR)
    cluster.run(cluster.store.settle([End(begun.key, begun.fence, "retry", seconds=10.0, error="{}")]))
    await mend(cluster)
    clock.step(-HOUR)
    assert cluster.run(cluster.store.redispatch([(begun.key, dispatch.dispatch)])) == 1
    await mend(cluster)
    assert clock.sql("select ready_at from rota.run") == [(clock.now + timedelta(seconds=10),)]


async def test_setting_the_clock_back_repeats_no_tick(year):
    cluster = year.cluster
    await year.begin()
    job = year.submit(cron("*/10 * * * *"))
    await year.until(BEFORE + 2 * HOUR + MINUTE)
    assert await mend(cluster) is None
    ran, due = year.ran(job), year.clock.sql("select next_run_at from rota.job")
    year.clock.step(-HOUR)
    assert await mend(cluster) is not None
    assert year.clock.sql("select next_run_at from rota.job") == due
    await year.until(BEFORE + 2 * HOUR + 11 * MINUTE)
    assert year.ran(job) == [*ran, BEFORE + 2 * HOUR + 10 * MINUTE]


async def test_a_schedule_steps_over_the_missed_tick_that_ran_while_the_clock_was_ahead(year):
    await year.begin()
    job = year.submit(cron("*/10 * * * *", misfire="run_earliest"))
    year.clock.step(DAY + 5 * MINUTE)
    await year.until(year.clock.now + 6 * MINUTE)
    await mend(year.cluster)
    early = year.ran(job)
    year.clock.set(BEFORE + MINUTE)
    await mend(year.cluster)
    await year.until(BEFORE + 31 * MINUTE)
    assert sorted(year.ran(job)) == sorted([*early, BEFORE + 20 * MINUTE, BEFORE + 30 * MINUTE])


@pytest.mark.parametrize("updated", [False, True])
async def test_an_outage_catches_up_no_tick_that_ran_while_the_clock_was_ahead(year, updated):
    await year.begin()
    job = year.submit(cron("*/10 * * * *"))
    year.clock.step(105 * MINUTE)
    await year.until(BEFORE + 121 * MINUTE)
    await mend(year.cluster)
    year.clock.set(BEFORE + MINUTE)
    await mend(year.cluster)
    year.clock.set(BEFORE + 115 * MINUTE)
    if updated:  # an update settles the due ticks by itself
        with closing(Client(year.cluster.store, "ann")) as client:
            client.update(job, cron("0-59/10 * * * *"))
    await year.until(BEFORE + 131 * MINUTE)
    assert sorted(year.ran(job)) == [BEFORE + n * MINUTE for n in (100, 110, 120, 130)]


async def test_an_earlier_jump_of_the_clock_costs_no_tick_after_the_next_one(year):
    await year.begin()
    job = year.submit(cron("*/10 * * * *"))
    for begin in (BEFORE, BEFORE + 61 * MINUTE):
        year.clock.set(begin + 35 * MINUTE)
        await year.until(year.clock.now + 6 * MINUTE)
        await mend(year.cluster)
        year.clock.set(begin + MINUTE)
        await mend(year.cluster)
        await year.until(begin + 61 * MINUTE)
    assert sorted(year.ran(job)) == [BEFORE + n * 10 * MINUTE for n in range(1, 13)]


def test_a_member_that_died_while_the_clock_was_ahead_is_declared_dead(year):
    cluster = year.cluster
    worker = cluster.join("worker")
    year.clock.step(DAY)
    cluster.run(cluster.store.beat(worker, {}))
    cluster.sweep()
    year.clock.step(-DAY)
    assert cluster.sweep().dead_nodes == []
    dead = []
    for _ in range(4):  # a longer gap between sweeps would count as a stall of the store
        year.clock.step(timedelta(seconds=5))
        dead += cluster.sweep().dead_nodes
    assert dead == [worker]
