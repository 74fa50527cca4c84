"""Finds the longest of the local month, week and day in which a schedule fires at most once. Pure.

An edit that keeps this `Period` also keeps the one run of each month, week or day (`edit.py`).
"""

import re
from collections.abc import Callable
from dataclasses import replace
from datetime import date, datetime, timedelta, timezone
from itertools import islice
from typing import NamedTuple

from rota.sched.timing.ticks import nominal_of, ticks_after
from rota.sched.timing.zones import zone
lazy from rota.sched.timing.schedule import Schedule

_SAMPLE = 24
"""The number of ticks from which the period of a cron expression or a rule is read."""


class Period(NamedTuple):
    """A kind of period. Its methods take ticks in local time (`local`), each in the zone of its own schedule.

    first_day: returns the first day of the period that has a date.
    longest: the length of the longest such period.
    reach: a tick that moves this far has probably crossed midnight or the weekend, and so has left its period.
    """

    name: str
    first_day: Callable[[date], date]
    longest: timedelta
    reach: timedelta

    def has_both(self, one: datetime, other: datetime) -> bool:
        return self.is_covered(one, by=other) and self.is_covered(other, by=one)

    def is_covered(self, tick: datetime, *, by: datetime) -> bool:
        """Whether a run at `by` makes the tick needless. After a change of the zone, the tick may lie in an earlier period."""
        return self.first_day(tick.date()) <= self.first_day(by.date()) and abs(tick - by) < self.reach


_PERIODS = (
    Period("month", lambda day: day.replace(day=1), timedelta(days=31), timedelta.max),
    Period("week", lambda day: day - timedelta(days=day.weekday()), timedelta(days=7), timedelta(days=3.5)),
    Period("day", lambda day: day, timedelta(days=1), timedelta(hours=12)),
)


def local(schedule: Schedule, tick: datetime) -> datetime:
    """A tick with the UTC offset of the schedule's zone. The offset is fixed, so that differences are elapsed time."""
    return tick.astimezone(timezone(tick.astimezone(zone(schedule.tz)).utcoffset() or timedelta(0)))


def nominal(schedule: Schedule, tick: datetime) -> datetime:
    """A tick in local time, on its date before the roll."""
    return datetime.combine(nominal_of(schedule, tick), tick.timetz()) if schedule.rolls else tick


def period_of(schedule: Schedule, now: datetime) -> Period | None:
    """None if the schedule fires several times a day."""
    if schedule.months is not None:
        return _PERIODS[0]
    if schedule.every is not None and schedule.business_day is None:
        return next((each for each in _PERIODS if schedule.every >= each.longest.total_seconds()), None)
    rule = schedule.rrule and re.sub(r";(COUNT|UNTIL)=\w+", "", schedule.rrule)
    calendar = None if schedule.roll else schedule.calendar
    endless = replace(schedule, end=None, dst_overlap="first", rrule=rule, calendar=calendar, roll=None)
    days = [local(schedule, tick).date() for tick in islice(ticks_after(endless, now, now), _SAMPLE)]
    return next((each for each in _PERIODS if len({*map(each.first_day, days)}) == len(days)), None)
