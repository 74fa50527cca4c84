"""Ticks around the clock changes of all zones from 1990 to 2060, compared with a slow reference implementation.

CI checks a sample. Set ROTA_TIMING_CHANGES to a number for a larger one, or to `all`.
"""

from __future__ import annotations

import os
import random
from datetime import UTC, datetime, timedelta
from itertools import pairwise

import pytest
from rota.sched.base.errors import UsageError
from rota.sched.timing.cron import parse
from rota.sched.timing.schedule import Schedule
from rota.sched.timing.ticks import next_tick
from rota.sched.timing.zones import changes, zone, zone_names, zone_source

from tests.unit.schedules.slow_cron import DAY, SlowCron, Window

FIRST, LAST = (datetime(year, 1, 1, tzinfo=UTC) for year in (1990, 2061))
SECONDS = [int(each.timestamp()) for each in (FIRST, LAST)]
WANTED = os.environ.get("ROTA_TIMING_CHANGES", "32")
PARTS = 4
EXPRESSIONS = 2 if WANTED == "all" else 6
"""Expressions for each change."""
SEED = 1


def drawn_changes(part, rng):
    """The changes to check in this part of the zones, as (zone, instant). With `all`, a change that zones share comes once."""
    names = sorted(zone_names())[part::PARTS]
    if WANTED != "all":
        drawn = [(name, before.end) for name in rng.sample(names, 12) for before, _ in changes(name, FIRST, LAST)]
        return rng.sample(drawn, int(WANTED) // PARTS)
    found = {}
    for name in names:
        for before, after in changes(name, FIRST, LAST):
            found.setdefault((before.end, before.offset, after.offset), name)
    return [(name, at) for (at, _, _), name in found.items()]


def a_field(rng, low, high, *, extra=()):
    """A random field of a cron expression."""

    def number():
        return rng.randint(low, high)

    def one():
        first, last = sorted((number(), number()))
        return rng.choice([str(number()), str(number()), f"{first}-{last}", f"{first}-{last}/{rng.randint(1, 9)}"])

    return rng.choice(["*", f"*/{rng.randint(1, high)}", one(), f"{one()},{one()}", *extra])


def an_expression(rng):
    """A random expression. It often fires at night, when most clocks change."""
    hour = rng.choice([a_field(rng, 0, 23), f"{rng.randint(0, 3)}", "0-3", "0,1,2,3", "22-2"])
    minute = a_field(rng, 0, 59)
    day = rng.choice(["*", "*", "*", a_field(rng, 1, 28, extra=["L", "LW", "1W", "29W"])])
    weekday = rng.choice(["*", "*", "*", a_field(rng, 0, 6, extra=["0#1", "0L", "6#5,1"])])
    expression = f"{minute} {hour} {day} * {weekday}"
    try:
        parse(expression)
    except UsageError:  # */17 and 0L never match the same day
        return an_expression(rng)
    return expression


@pytest.mark.tier("rest")
@pytest.mark.parametrize("part", range(PARTS))
def test_ticks_around_clock_changes_equal_those_of_the_slow_implementation(part):
    rng = random.Random(f"{SEED} {part}")
    for tz, change in drawn_changes(part, rng):
        window = Window(tz, change)
        for _ in range(EXPRESSIONS):
            compare(rng, tz, change, window, an_expression(rng))


HARD = [
    ("Pacific/Apia", 2011),  # skips a whole day
    ("Pacific/Kwajalein", 1993),
    ("Australia/Lord_Howe", 2027),  # half an hour
    ("Antarctica/Troll", 2027),  # two hours
    ("America/Havana", 2025),  # midnight occurs twice
    ("America/Santiago", 2022),  # or not at all
    ("America/St_Johns", 2010),  # at a minute past midnight
    ("Africa/Casablanca", 2022),  # backwards for Ramadan
    ("America/Boa_Vista", 2000),  # two changes within a week
    ("Asia/Pyongyang", 2018),
]


@pytest.mark.tier("rest")
@pytest.mark.parametrize(("tz", "year"), HARD)
def test_ticks_around_unusual_clock_changes_equal_those_of_the_slow_implementation(tz, year):
    rng = random.Random(f"{SEED} {tz}")
    start = datetime(year, 1, 1, tzinfo=UTC)
    for before, _ in changes(tz, start, start + 366 * DAY):
        window = Window(tz, before.end)
        for expression in ["30 2 * * *", "0,30 0-3 * * *", "*/20 */2 * * *", an_expression(rng), an_expression(rng)]:
            compare(rng, tz, before.end, window, expression)


def compare(rng, tz, change, window, expression):
    gap, overlap = rng.choice(["run_after", "shift", "skip"]), rng.choice(["first", "last", "both", "skip"])
    schedule = Schedule(cron=expression, tz=tz, dst_gap=gap, dst_overlap=overlap)
    at = change - timedelta(seconds=rng.randint(0, 2 * 86_400))
    expected = [tick for tick in window.ticks(SlowCron(expression), gap, overlap) if at < tick < change + DAY]
    found = []
    while (tick := next_tick(schedule, at, at)) is not None and tick < change + DAY:
        assert tick > at
        found.append(tick)
        at = tick + rng.choice([timedelta(0), timedelta(microseconds=1)])
    assert found == expected, (schedule, at)


YEARS = [("America/Boa_Vista", 2000), ("Africa/Cairo", 2010), ("Africa/Casablanca", 2087), ("Europe/Dublin", 2037)]


@pytest.mark.parametrize(
    ("tz", "year"), YEARS + [(tz, 2043) for tz in sorted(zone_names())[:: 1 if WANTED == "all" else 40]]
)
def test_changes_equal_those_found_by_a_search_day_by_day(tz, year):
    """A `_STEP` of a week in sched/timing/zones.py would miss two changes within a week, as in Boa Vista."""
    start = datetime(year - 1, 12, 31, tzinfo=UTC)
    offsets = [(start + day * DAY).astimezone(zone(tz)).utcoffset() for day in range(370)]
    seen = [(a, b) for a, b in pairwise(offsets) if a != b]
    assert [(before.offset, after.offset) for before, after in changes(tz, start, start + 369 * DAY)] == seen


def test_the_source_of_the_time_zones_is_known():
    assert zone_source().package == "tzdata"
    assert zone_source().iana[:4].isdigit()


def instants_of(wall, tz, *, fixed):
    """The instants of a wall time under the default policies. The end of a gap is searched minute by minute."""
    rules = zone(tz)
    both = [wall.replace(tzinfo=rules, fold=fold).astimezone(UTC) for fold in (0, 1)]
    real = sorted({at for at in both if at.astimezone(rules).replace(tzinfo=None) == wall})
    if not fixed:
        return real
    if real:
        return real[:1]
    at = both[1]  # before the gap
    while at.astimezone(rules).utcoffset() == both[1].astimezone(rules).utcoffset():
        at += timedelta(minutes=1)
    return [at]


def slow_next(expression, tz, after):
    """The first tick after an instant, searched day by day."""
    cron, found = SlowCron(expression), []
    day = after.astimezone(zone(tz)).replace(tzinfo=None, hour=0, minute=0, second=0, microsecond=0, fold=0) - 2 * DAY
    end = None
    while end is None or day <= end:
        if cron.has_date(day):
            walls = (day.replace(hour=h, minute=m) for h in sorted(cron.hours) for m in sorted(cron.minutes))
            found += [at for wall in walls for at in instants_of(wall, tz, fixed=cron.fixed) if at > after]
        if found and end is None:
            end = day + 2 * DAY
        day += DAY
    return min(found)


@pytest.mark.tier("rest")
@pytest.mark.parametrize("part", range(PARTS))
def test_ticks_months_ahead_equal_those_of_the_slow_implementation(part):
    """From any instant, across any clock changes in between."""
    rng = random.Random(f"{SEED} ahead {part}")
    names = sorted(zone_names())
    for _ in range(5_000 if WANTED == "all" else 250):
        tz, after = rng.choice(names), datetime.fromtimestamp(rng.randint(*SECONDS), UTC)
        minute, hour = rng.choice(["0", "30", "0,45", "*/20"]), rng.choice(["0", "2", "1-3", "23", "*/6"])
        day, month = rng.choice(["1", "15", "L", "29", "1W"]), rng.choice(["*", "*/3", "3,10", str(rng.randint(1, 12))])
        expression = f"{minute} {hour} {day} {month} *"
        assert next_tick(Schedule(cron=expression, tz=tz), after, after) == slow_next(expression, tz, after)
