"""A year of ticks passes through the store and the scheduler's pipeline in seconds, because the test sets the store's clock.

An oracle walks through the year minute by minute and computes all ticks. Each tick must appear exactly once: as a run, or in a
row of history that explains why it was skipped. The test checks this for every misfire and overlap policy, over both changes to
and from summer time, outages, a pause, and a clock that is set back and forward.
"""

from __future__ import annotations

from contextlib import closing
from datetime import UTC, datetime, timedelta
from itertools import product
from typing import TYPE_CHECKING, Any, get_args

import pytest
from rota.sched.model.edits import Pause, Resume
from rota.sched.store.conformance import Cluster
from rota.sched.timing.schedule import Schedule
from rota.sched.timing.schedule_policies import MISFIRE, Overlap

from tests.clock import clock_of
from tests.store.conftest import PostgresTestbed
from tests.store.year import DAY, END, HOUR, MINUTE, SLOW, START, Year, accounts, elapsed, named

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable


def _day(month: int, day: int, hour: int = 0, minute: int = 0) -> datetime:
    return datetime(2027, month, day, hour, minute, tzinfo=UTC)


OUTAGES = (
    (_day(3, 13, 20), _day(3, 15, 20, 17)),  # over New York's gap
    (_day(6, 10, 12, 17), _day(6, 17, 12, 20)),  # a week
    (_day(11, 6, 20), _day(11, 8, 20, 17)),  # over New York's overlap
)
PAUSE = (_day(4, 20, 6), _day(4, 23, 18, 10))
BACK = (_day(8, 5, 12), timedelta(hours=-15))
"""When the clock is set back, so that ticks that have already run lie in the future."""
FORWARD = (_day(9, 9, 0, 5), timedelta(hours=10))
"""When the clock is set forward, so that the ticks in between are late."""
HELD = (_day(2, 9), _day(5, 11), _day(12, 14))
"""On these days, runs take longer than a day, so that the next tick becomes due before they end."""


def _half_past_two(wall: datetime) -> bool:
    return (wall.hour, wall.minute) == (2, 30)


def _two_hourly(wall: datetime) -> bool:
    return wall.minute == 0 and wall.hour % 2 == 0 and wall.month in {3, 10} and wall.day >= 27


KINDS: dict[str, tuple[dict[str, Any], Callable[[], list[datetime]]]] = {
    "paris": ({"cron": "30 2 * * *", "tz": "Europe/Paris"}, lambda: named("Europe/Paris", _half_past_two)),
    "new york": ({"cron": "30 2 * * *", "tz": "America/New_York"}, lambda: named("America/New_York", _half_past_two)),
    "two-hourly": (
        {"cron": "0 */2 27-31 3,10 *", "tz": "Europe/Paris"},
        lambda: elapsed("Europe/Paris", _two_hourly),
    ),
    "daily": (
        {"every": 86_400, "start": "2027-01-01T01:30:00Z"},
        lambda: [START + 1.5 * HOUR + n * DAY for n in range(366)],
    ),
}


def ticks_of(kind: str) -> list[datetime]:
    return [tick for tick in KINDS[kind][1]() if START < tick < END]


@pytest.fixture
def year(store_url):
    for clock in clock_of(store_url, START):
        with closing(PostgresTestbed(clock.url)) as testbed, closing(Cluster(testbed)) as cluster:
            yield Year(clock, cluster)


# The expected effects of the policies.


def late(expected: list[datetime], since: datetime, until: datetime) -> list[datetime]:
    """The ticks that no scheduler could claim in time."""
    return [tick for tick in expected if since < tick <= until]


def caught_up(missed: list[datetime], misfire: str) -> list[datetime]:
    """The missed ticks that run. With `skip` none does, because each stretch ends more than a minute after its last tick."""
    if not missed:
        return []
    return {"run_latest": missed[-1:], "run_earliest": missed[:1], "run_all": missed, "skip": []}[misfire]


STRETCHES = [*OUTAGES, PAUSE, (FORWARD[0], FORWARD[0] + FORWARD[1])]
"""Periods without claims."""


def overlapped(expected: list[datetime]) -> list[datetime]:
    """Ticks that become due during a long run."""
    found = []
    for day in HELD:
        first = [tick for tick in expected if day <= tick < day + DAY]
        found += [t for t in expected if first and first[0] < t < first[0] + SLOW]
    return found


EVENTS = sorted(
    [
        *((begin, "down", end) for begin, end in OUTAGES),
        (PAUSE[0], "pause", PAUSE[1]),
        (BACK[0], "step", BACK[1]),
        (FORWARD[0], "step", FORWARD[1]),
    ],
    key=lambda event: event[0],
)


async def live(year: Year, jobs: Iterable[str]) -> None:
    """Lets the year pass, with all its events."""
    year.hold = lambda now: any(day <= now < day + DAY for day in HELD)
    for at, what, argument in EVENTS:
        await year.until(at)
        if what == "step":
            year.clock.step(argument)
        elif what == "down":
            await year.until(argument, up=False)
        else:
            for job in jobs:
                year.cluster.change(job, Pause("test"))
            await year.until(argument)
            for job in jobs:
                year.cluster.change(job, Resume("test"))
    await year.until(END - MINUTE)


AT_ONCE = {
    "allow": slice(None),
    "skip": slice(0, 1),
    "wait": slice(None),
    "cancel_other": slice(-1, None),
}
"""The ticks that each overlap policy runs if several are caught up at once."""


def expected(ticks: list[datetime], misfire: str, overlap: str) -> tuple[set[datetime], set[datetime]]:
    """The ticks that the misfire policy skips, and the ticks that are skipped because a run is alive."""
    missed = [late(ticks, *stretch) for stretch in STRETCHES]
    run = {tick for stretch in missed for tick in caught_up(stretch, misfire)[AT_ONCE[overlap]]}
    during = set(overlapped(ticks))
    late_then = during if misfire == "skip" and overlap in {"wait", "cancel_other"} else set()
    return {tick for stretch in missed for tick in stretch} - run | late_then, during if overlap == "skip" else set()


@pytest.mark.tier("long")
async def test_every_tick_of_a_year_runs_or_is_skipped_with_a_reason(year):
    """Without `moved` of ADVANCE (sched/store/postgres/schedules/fire_schedules.py) ticks are repeated, and without `skipped` they are missing."""
    jobs: dict[str, tuple[str, str, str]] = {}
    for kind, misfire, overlap in product(KINDS, MISFIRE, get_args(Overlap)):
        schedule = Schedule(**KINDS[kind][0], misfire=misfire, overlap=overlap)
        jobs[year.submit(schedule)] = kind, misfire, overlap
    await year.begin()
    await live(year, jobs)
    await year.end()

    oracle = {kind: ticks_of(kind) for kind in KINDS}
    assert len(oracle["paris"]) == len(oracle["new york"]) == len(oracle["daily"]) == 365
    assert len(oracle["two-hourly"]) == 5 * 12 - 1 + 5 * 12 + 1  # March has no 2:00 that day, October has two
    found = accounts(year.clock, {job: oracle[kind] for job, (kind, *_) in jobs.items()})
    for job, (kind, misfire, overlap) in jobs.items():
        account, ticks, where = found[job], oracle[kind], (kind, misfire, overlap)
        assert sorted([*account.ran, *account.skipped]) == ticks, where
        missed, overlaps = expected(ticks, misfire, overlap)
        assert set(account.skipped) == missed | overlaps, where
        assert {account.skipped[tick] for tick in overlaps} <= {"overlap"}, where
        if misfire != "run_all":
            assert {account.skipped[tick] for tick in missed} <= {"misfire"}, where
        elif missed:
            assert {account.skipped[tick] for tick in missed} == {"overlap"}, where
