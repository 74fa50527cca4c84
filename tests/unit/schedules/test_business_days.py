"""Schedules with a calendar, months or several expressions. NumPy's business days are the oracle."""

import json
import random
from collections import Counter
from datetime import UTC, date, datetime, time, timedelta
from itertools import takewhile
from zoneinfo import ZoneInfo

import holidays
import numpy as np
import pytest
from dateutil.relativedelta import relativedelta
from rota import Calendar, Schedule, UsageError, cron, every, rrule
from rota.sched.model.planning import Due, TickPlan
from rota.sched.timing.due_ticks import new_run
from rota.sched.timing.edit import TimingState, amend
from rota.sched.timing.recompute import corrected, zone_mark
from rota.sched.timing.schedule import as_given
from rota.sched.timing.ticks import fires, first_tick, next_tick, ticks_after

FIRST, LAST = date(2030, 1, 1), date(2039, 12, 31)
PLACES = [  # a code, a zone, its holidays, and its working days from Monday on
    ("DE-BE", "Europe/Berlin", lambda years: holidays.Germany(subdiv="BE", years=years), "1111100"),
    ("US", "America/New_York", lambda years: holidays.UnitedStates(years=years), "1111100"),
    ("IL", "Asia/Jerusalem", lambda years: holidays.Israel(years=years), "1111001"),
    ("NZ", "Pacific/Auckland", lambda years: holidays.NewZealand(years=years), "1111100"),
    ("NYSE", "America/Los_Angeles", lambda years: holidays.financial_holidays("NYSE", years=years), "1111100"),
]
DAYS = [date(2029, 1, 1) + timedelta(days=n) for n in range(12 * 365)]


def utc(text):
    return datetime.fromisoformat(text).replace(tzinfo=UTC)


def random_calendar(rng):
    """Returns a calendar or a code, its zone, and the same calendar for NumPy."""
    code, tz, named, weekmask = rng.choice(PLACES)
    more = [day + timedelta(days=n) for day in rng.sample(DAYS, rng.choice([0, 40])) for n in range(rng.randint(1, 12))]
    oracle = np.busdaycalendar(weekmask, [*named(range(2029, 2042)), *more])
    return Calendar("works", base=code, closed=more) if more else code, tz, oracle


def ten_years(schedule):
    begin = datetime.combine(FIRST, time(), ZoneInfo(schedule.tz)).astimezone(UTC) - timedelta.resolution
    ticks = ticks_after(schedule, begin, begin)
    return [*takewhile(lambda tick: tick.astimezone(ZoneInfo(schedule.tz)).date() <= LAST, ticks)]


def random_times(rng, tz, **policies):
    """Returns a schedule, and the local times that it names without its calendar."""
    at, day, step = time(rng.choice([0, 9, 23]), rng.randrange(60)), rng.randint(1, 31), rng.randint(1, 14)
    fields, start = f"{at.minute} {at.hour}", datetime.combine(date(2029, 1, day), at)
    bounds = {"start": start.replace(tzinfo=ZoneInfo(tz)), **policies}

    def on(chosen, at=at):
        return [datetime.combine(each, at) for each in DAYS if chosen(each)]

    return rng.choice([
        lambda: (cron(f"{fields} * * *", tz=tz, **policies), on(lambda _: True)),
        lambda: (cron(f"{fields} L * *", tz=tz, **policies), on(lambda d: (d + timedelta(days=1)).day == 1)),
        lambda: (cron(f"{fields} {day} * *", tz=tz, **policies), on(lambda d: d.day == day)),
        lambda: (
            cron([f"{fields} * * mon-fri", "30 12 * * sat"], tz=tz, **policies),
            on(lambda d: d.weekday() < 5) + on(lambda d: d.weekday() == 5, time(12, 30)),
        ),
        lambda: (every(f"{step}d", **bounds), [start + timedelta(days=n) for n in range(0, 4300, step)]),
        lambda: (every(f"{step}mo", **bounds), [start + relativedelta(months=n) for n in range(0, 140, step)]),
    ])()  # fmt: skip


@pytest.mark.tier("rest")
@pytest.mark.parametrize("seed", range(45))
def test_rolled_ticks_agree_with_numpy(seed):
    rng, roll = random.Random(seed), ("previous", "next", "skip")[seed % 3]
    calendar, tz, oracle = random_calendar(rng)
    schedule, named = random_times(rng, tz, calendar=calendar, roll=roll)
    how = {"previous": "backward", "next": "forward", "skip": "nat"}[roll]
    days = np.busday_offset([each.date() for each in named], 0, how, busdaycal=oracle).tolist()
    expected = Counter(
        datetime.combine(day, each.time(), ZoneInfo(tz)).astimezone(UTC)
        for day, each in zip(days, named, strict=True)
        if day and FIRST <= day <= LAST
    )
    assert [(tick, new_run(schedule, tick, 0).missed + 1) for tick in ten_years(schedule)] == sorted(expected.items())


@pytest.mark.parametrize("seed", range(15))
def test_numbered_business_days_agree_with_numpy(seed):
    rng = random.Random(seed)
    (calendar, tz, oracle), number = random_calendar(rng), rng.choice([1, 3, 10, 21, -1, -2])
    policies = {"tz": tz, "calendar": calendar, "business_day": number}
    start = datetime(2029, 1, 31, 9, tzinfo=ZoneInfo(tz))
    schedule = rng.choice([cron("0 9 * * *", **policies), every("1mo", start=start, **policies)])
    months = np.arange("2030-01", "2040-01", dtype="datetime64[M]")
    begins = (months if number > 0 else months + np.timedelta64(1, "M")).astype("datetime64[D]")
    days = np.busday_offset(begins, number - (number > 0), "forward", busdaycal=oracle)
    expected = days[days.astype("datetime64[M]") == months].tolist()
    assert ten_years(schedule) == [datetime.combine(day, time(9), ZoneInfo(tz)) for day in expected]


def test_months_keep_their_day_and_their_local_time():
    schedule = every("1mo", start="2030-01-31 09:00 Europe/Paris")
    assert schedule.next_ticks(3, after=utc("2030-01-01")) == [
        *map(utc, ["2030-01-31 08", "2030-02-28 08", "2030-03-31 07"])
    ]
    assert Schedule.from_json(schedule.to_json()) == schedule
    assert (every("1y").months, every("3 months").months, every("1m").every) == (12, 3, 60)


def test_an_interval_without_a_start_keeps_its_phase_after_a_short_month_or_a_roll():
    monthly, now = every("1mo"), utc("2030-01-31 09:00")
    stored = Schedule.from_json(monthly.anchored(now).to_json())
    assert next_tick(stored, utc("2030-02-28 09:00"), utc("2030-02-28 09:00")) == utc("2030-03-31 09:00")
    assert as_given(stored) == monthly
    weekly = every("7d", calendar="DE", roll="next")
    assert weekly.next_ticks(2, after=utc("2030-04-15 09:00")) == [utc("2030-04-23 09:00"), utc("2030-04-29 09:00")]


def test_several_expressions_keep_their_own_rules_at_a_clock_change():
    schedule = cron(["30 2 * * *", "*/45 2 * * *"], tz="Europe/Berlin")
    times = [f"{tick:%H:%M}" for tick in schedule.next_ticks(5, after=utc("2030-10-26 23:00"))]
    assert times == ["00:00", "00:30", "00:45", "01:00", "01:45"]
    assert cron(["0 9 * * *"]) == cron("0 9 * * *")


def test_start_and_end_lose_no_rolled_tick_and_none_rolls_onto_an_excluded_date():
    bounds = {"start": "2030-08-31", "end": "2030-11-30", "calendar": "DE"}

    def days(**policies):
        return [
            f"{tick:%m-%d}" for tick in cron("0 17 L * *", **bounds, **policies).next_ticks(9, after=utc("2030-01-01"))
        ]

    assert days(roll="previous") == ["08-30", "09-30", "10-31", "11-29"]
    assert days(roll="next") == ["09-02", "09-30", "10-31", "12-02"]
    assert days(roll="previous", exclude=["2030-08-30", "2030-10-31"]) == ["08-29", "09-30", "11-29"]


def test_a_rolled_schedule_can_start_far_ahead():
    schedule = cron("0 9 1 * *", start="2090-01-01", calendar="DE", roll="next")
    assert schedule.next_ticks(1, after=utc("2030-01-01")) == [utc("2090-01-02 09:00")]


def test_an_interval_that_loses_its_calendar_returns_to_its_day():
    old = every("7d", calendar="DE", roll="next").anchored(utc("2030-04-15 09:00"))
    timing = TimingState(
        utc("2030-04-23 09:00"), utc("2030-04-23 09:00"), utc("2030-04-15 09:00"), paused=False, live=0
    )
    assert amend(old, every("7d"), "job", timing, utc("2030-04-16")).settled.next == utc("2030-04-22 09:00")


def test_a_preview_names_the_holiday():
    (moved,) = fires(cron("0 9 25 * *", calendar="US", roll="next"), utc("2030-12-01"), 1)
    assert (moved.nominal.day, moved.local.day, moved.note) == (25, 26, "moved from 2030-12-25 (Christmas Day)")
    (counted,) = fires(cron("0 9 * * *", calendar="US", business_day=2), utc("2029-12-31"), 1)
    assert counted.note == "business day 2 of the month in US, without 2030-01-01 (New Year's Day)"


@pytest.mark.parametrize(
    ("make", "message"),
    [
        (lambda: cron("0 9 * * *", calendar="US").next_ticks(1), "needs either roll or business_day"),
        (lambda: cron("0 9 * * *", calendar="US", roll="next", business_day=1), "needs either roll or business_day"),
        (lambda: cron("0 9 * * *", roll="next"), "roll needs a calendar"),
        (lambda: cron("0 9 * * *", calendar="US", roll="back"), "roll is 'back': use one of previous"),
        (lambda: cron("0 9 * * *", calendar="US", business_day=0), "business_day is 0"),
        (lambda: cron("0 9 L * *", calendar="US", business_day=-1), "business_day chooses the day"),
        (lambda: cron("0 9 * * *", calendar="DE-XX", roll="next"), "DE-XX"),
        (lambda: every("1h", calendar="US", roll="skip"), "calendar needs an interval of whole days"),
        (lambda: every("0mo"), "every is 0 months"),
        (lambda: rrule("FREQ=YEARLY;BYMONTH=2;BYMONTHDAY=30"), "never fires, because no time"),
        (lambda: cron([]), "cron has 0 expressions"),
        (lambda: cron("0 9 * * *", calendar="works", roll="skip").next_ticks(1), "only a store can know it"),
        (lambda: first_tick(cron("0 9 * * sun", calendar="US", roll="skip"), utc("2030-01-01")), "never fires"),
    ],
)
def test_bad_schedules_are_refused(make, message):
    with pytest.raises(UsageError, match=message):
        make()


def claim(schedule, cursor, mark, now):
    plan = TickPlan(now)
    plan.add(Due("job", cursor.isoformat(), json.dumps(schedule.to_json()), None, 0, mark, None, schedule.days), live=0)
    assert plan.broken == []
    return plan


@pytest.mark.tier("rest")
@pytest.mark.parametrize("swept", [True, False])
@pytest.mark.parametrize("policy", [{"roll": "previous"}, {"roll": "next"}, {"business_day": -1}, {"business_day": 2}])
def test_each_month_runs_once_while_its_calendar_keeps_changing(policy, swept):
    """Without the sweep, a claim alone has to notice each change."""
    rng, now, months = random.Random(130), utc("2030-01-01"), []
    schedule = cron("0 17 L * *" if "roll" in policy else "0 17 * * *", calendar=Calendar("works"), **policy)
    cursor = first_tick(schedule, now)
    mark = zone_mark(schedule, cursor)
    while len(months) < 60:
        now += timedelta(hours=rng.randint(1, 30))
        if cursor <= now:
            plan = claim(schedule, cursor, mark, now)
            months += [run.nominal.replace(day=1) for run in plan.fired]
            cursor, mark = plan.moved[0].next, plan.moved[0].zone_data
        near = [now.date() + timedelta(days=n) for n in range(-6, 7)]
        rng.shuffle(near)
        schedule = schedule.using(Calendar("works", closed=near[:4], open=near[4:6]))
        if swept:
            cursor, _, mark = corrected(schedule, "job", cursor, cursor, now, mark, back=False)
    assert months == [FIRST + relativedelta(months=n) for n in range(60)]


@pytest.mark.parametrize(
    ("expression", "roll", "now", "expected"),
    [
        ("0 17 L * *", "previous", "2030-05-20", "2030-05-30 17:00"),
        ("0 17 L * *", "previous", "2030-05-30 18:00", "2030-05-31 17:00"),  # the new time has passed
        ("0 17 * * *", "previous", "2030-05-30 18:00", "2030-06-03 17:00"),  # it meets a tick that has run
        ("0 17 L * *", "next", "2030-05-30 18:00", "2030-06-03 17:00"),
        ("0 17 L * *", "skip", "2030-05-30 18:00", "2030-07-31 17:00"),
    ],
)
def test_a_new_holiday_moves_the_coming_tick(expression, roll, now, expected):
    schedule, cursor = cron(expression, calendar=Calendar("works"), roll=roll), utc("2030-05-31 17:00")
    changed = schedule.using(Calendar("works", closed=["2030-05-31"]))
    moved, _, _ = corrected(changed, "job", cursor, cursor, utc(now), zone_mark(schedule, cursor), back=False)
    assert moved == utc(expected)


def test_the_newest_release_of_holidays_decides():
    schedule, now = cron("0 9 25 * *", calendar="US", roll="next"), utc("2030-12-01")
    holiday, right = utc("2030-12-25 09:00"), utc("2030-12-26 09:00")
    older, newer = (zone_mark(schedule, right).replace(schedule.days.release, each) for each in ("000.0001", "999"))
    assert corrected(schedule, "job", holiday, holiday, now, older, back=False) == (
        right,
        right,
        zone_mark(schedule, right),
    )
    assert corrected(schedule, "job", holiday, holiday, now, newer, back=False) == (holiday, holiday, newer)


@pytest.mark.parametrize(
    ("old", "new", "cursor", "now", "expected"),
    [
        # August has run on 2 September, which is not September's run.
        (("0 17 L * *", "next"), ("0 18 L * *", "next"), "2030-09-30 17:00", "2030-09-10", "2030-09-30 18:00"),
        # September has run on 30 August.
        (("0 17 1 * *", "previous"), ("0 17 1 * *", None), "2030-10-01 17:00", "2030-08-31", "2030-10-01 17:00"),
        (("0 17 L * *", None), ("0 17 L * *", "next"), "2030-09-30 17:00", "2030-09-01", "2030-09-30 17:00"),
        (("0 17 L * *", None), ("0 17 L * *", "previous"), "2030-08-31 17:00", "2030-08-31", "2030-08-31 17:00"),
    ],
)
def test_an_edit_counts_a_rolled_run_for_its_own_month(old, new, cursor, now, expected):
    old, new = (cron(text, calendar=roll and "DE", roll=roll) for text, roll in (old, new))
    timing = TimingState(utc(cursor), utc(cursor), utc("2030-01-01"), paused=False, live=0)
    assert amend(old, new, "job", timing, utc(now)).settled.next == utc(expected)
