"""The load of a day: the fires of each minute, the causes of spikes, and the effect of jitter."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from functools import cache

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from rota.sched.base.ids import new_job_id
from rota.sched.timing import forecast as timing
from rota.sched.timing.forecast import MINUTES, Planned, firing, load
from rota.sched.timing.schedule import cron, every, rrule
from rota.sched.timing.ticks import fires, next_tick

START = datetime(2027, 3, 28, tzinfo=UTC)
DAY = timedelta(days=1)
SCHEDULES = st.sampled_from(
    [
        cron("*/7 * * * *", tz="Europe/Paris"),
        cron("0 * * * *"),
        cron("30 2 * * *", tz="Europe/Paris"),
        cron("0 0 1 1 *"),
        every("7m"),
        every(20),
        cron("0 3 * * *", jitter="10m"),
    ]
)


def planned(*schedules):
    return [Planned(new_job_id(), each, next_tick(each, START - timedelta.resolution, START)) for each in schedules]


@cache
def fires_of_the_day(schedule):
    if schedule.every is not None:  # START is its first tick
        return len(range(0, 86_400, int(schedule.every)))
    first = fires(schedule, START - timedelta(microseconds=1), 250)
    assert first[-1].utc >= START + DAY
    return sum(fire.utc < START + DAY for fire in first)


@pytest.mark.tier("rest")
@given(st.lists(SCHEDULES, min_size=1, max_size=5))
@settings(max_examples=20, deadline=None)
def test_each_fire_of_the_day_is_counted_once(schedules):
    day = load(planned(*schedules), START, 0)
    assert sum(day.due) == sum(map(fires_of_the_day, schedules)) == sum(sum(each.values()) for each in day.causes)
    assert len(day.due) == MINUTES


@given(st.floats(0.1, 59.9), st.integers(1, 20_000), st.none() | st.integers(1, 1_000_000))
@settings(max_examples=50, deadline=None)
def test_very_frequent_ticks_are_counted_without_listing_them(seconds, minutes, most):
    schedule = every(round(seconds, 3), end=START + timedelta(minutes=minutes), max_runs=most, jitter=30)
    (due,) = {sum(load(planned(schedule), START, 0).due)}
    ticks = timedelta(minutes=min(minutes, MINUTES)) // timedelta(seconds=schedule.every) + 1
    assert due in {min(ticks, most or ticks), min(ticks - 1, most or ticks)}, "the last tick may be at the very end"


def test_a_spike_lists_its_causes_and_jitter_spreads_it():
    jobs = planned(*[cron("0 * * * *")] * 600, *[cron("0 0 * * *")] * 50, every("1h"))
    day = load(jobs, START, 600)
    assert (day.due[0], day.due[60], day.due[61]) == (651, 601, 0)
    assert day.causes[0].most_common() == [("0 * * * * UTC", 600), ("0 0 * * * UTC", 50), ("every 1h", 1)]
    assert sum(day.spread) == sum(day.due)
    assert max(day.spread) < 200
    assert sum(day.spread[:10]) == 651
    assert not day.sampled


def test_too_many_fires_are_sampled(monkeypatch):
    monkeypatch.setattr(timing, "MOST_JITTERS", 1_000)
    day = load(planned(*[cron("0 * * * *")] * 501), START, 600)
    assert day.sampled
    assert sum(day.due) == sum(day.spread) == 501 * 24


def test_a_schedule_that_does_not_fire_on_this_day_adds_no_load():
    day = load(planned(cron("0 0 1 1 *"), every("1h")), START, 300)
    assert sum(day.due) == sum(day.spread) == 24


def test_the_load_begins_at_the_cursor_that_an_edit_has_left():
    kept, skipped = START + timedelta(hours=17), START + timedelta(days=1, hours=9)
    found = load([Planned(new_job_id(), cron("0 9 * * *"), cursor) for cursor in (kept, skipped)], START, 0, days=2)
    assert {minute: fires for minute, fires in enumerate(found.due) if fires} == {17 * 60: 1, 33 * 60: 2}


def test_ticks_that_were_missed_add_no_load():
    assert sum(load([Planned(new_job_id(), every("1h"), START - 3 * DAY)], START, 0).due) == 24


@pytest.mark.parametrize(("most", "fires"), [(None, 2 * MINUTES * 6 - 3), (5_000, 5_000)])
def test_an_expression_with_seconds_is_counted_by_the_minute(most, fires):
    schedule = cron("*/10 * * * * *", start=START + timedelta(seconds=25), max_runs=most)
    assert load(planned(schedule), START, 0, days=2).due[:2] == [3, 6]
    assert sum(load(planned(schedule), START, 0, days=2).due) == fires


def test_a_month_takes_bounded_work_and_keeps_its_monthly_spike(monkeypatch):
    computed, ticks_from = [], timing.ticks_from
    monkeypatch.setattr(timing, "ticks_from", lambda *args: (computed.append(at) or at for at in ticks_from(*args)))
    monkeypatch.setattr(timing, "MOST_STEPS", 50_000)
    monkeypatch.setattr(timing, "MOST_JITTERS", 50_000)
    hourly = [every("1h", start=START + timedelta(seconds=6 * n)) for n in range(600)]
    payrolls = [cron("0 17 L * *", start=START - n * DAY) for n in range(500)]
    month = load(planned(*hourly, *payrolls), START, 600, days=31)
    payday = 3 * MINUTES + 17 * 60
    assert (month.sampled, sum(month.due)) == (True, 600 * 24 * 31 + 500)
    assert month.causes[payday]["0 17 L * * UTC"] == 500
    assert sorted(month.due)[-2] <= 20
    assert max(month.spread) < 120
    assert len(computed) < 55_000


@pytest.mark.parametrize(
    ("schedule", "expected"),
    [
        (cron(["0 9 * * *", "0 9,17 * * *"]), 2),
        (cron(["*/20 * * * * *", "*/30 * 0-11 * * *"]), 3 * MINUTES + MINUTES // 2),
        (cron("* * * * * *", calendar="US", roll="skip"), 0),  # START is a Sunday
        (every("1mo", start=START - 28 * DAY), 1),
        (rrule("FREQ=HOURLY;INTERVAL=2", start=START), 12),
        (rrule("FREQ=MINUTELY;BYSECOND=0,30", start=START), 2 * MINUTES),
    ],
    ids=["list", "list with seconds", "calendar", "months", "rule", "frequent rule"],
)
def test_the_load_counts_each_kind_of_schedule(schedule, expected):
    day = load(planned(schedule), START, 0)
    assert sum(day.due) == sum(each[schedule.text()] for each in day.causes) == expected


def test_the_schedules_of_a_minute_are_those_that_its_load_counts():
    jittered = [cron("0 3 * * *", jitter="10m")] * 40
    jobs = planned(*jittered, cron("0 * * * *"), every("7m"), every("1m", max_runs=182), cron("0 0 1 1 *"))
    day = load(jobs, START, 0)
    for minute in (0, 1, *range(179, 192), MINUTES - 1):
        at = START + timedelta(minutes=minute)
        assert len(firing(jobs, START, at)) == day.due[minute]
        assert {text: len(firing(jobs, START, at, text)) for text in day.causes[minute]} == day.causes[minute]
    assert firing(jobs, START, START + timedelta(hours=23)) == [jobs[40].job_id]
