"""Applies a calendar to the local times that a schedule names (times.py). Pure.

A time that the calendar moves keeps its time of day. The method `nominal` returns the times before the move.
"""

from calendar import monthrange
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import date, datetime, time, timedelta
from itertools import islice, takewhile

from rota.sched.timing.cron import YEARS
from rota.sched.timing.times import LAST_SECOND, SECOND, Times
lazy from rota.sched.timing.calendars import Calendar
lazy from rota.sched.timing.schedule_policies import Roll

_DAY = timedelta(days=1)
FARTHEST = 366
"""The most days by which a time rolls."""


@dataclass(frozen=True, slots=True)
class Rolled:
    """Moves each time on a closed day to the next or the previous open day, or skips it. No time rolls onto a date in `without`."""

    times: Times
    calendar: Calendar
    roll: Roll
    without: frozenset[date]

    def following(self, after: datetime) -> datetime | None:
        day = after.date()
        while day.year <= after.year + YEARS:
            if not self._is_open(day):
                day += _DAY
                continue
            days = self._rolling_to(day)
            since = datetime.combine(days[0], after.time()) if day == after.date() else _before(days[0])
            found, beyond = self._first_times(days, since)
            if found:
                return datetime.combine(day, min(each.time() for each in found))
            if beyond is None:
                return None
            day = max(day + _DAY, self._earliest(beyond.date()))
        return None

    def nominal(self, moved: datetime) -> list[datetime]:
        """Returns the nominal times that meet in this time, in order.

        If an edit or a clock change has given a tick another time of day, the result has the first time of each day that rolls to it.
        """
        if not self._is_open(moved.date()):
            return []
        days = self._rolling_to(moved.date())
        found, _ = self._first_times(days, datetime.combine(days[0], moved.time()) - SECOND)
        return [each for each in found if each.time() == moved.time()] or self._first_times(days, _before(days[0]))[0]

    def _first_times(self, days: list[date], since: datetime) -> tuple[list[datetime], datetime | None]:
        """Returns the first time of each day that is later in the day than `since` is in the first, and a bound for later days."""
        found: list[datetime] = []
        coming: datetime | None = since
        for index, day in enumerate(days):
            after = since + index * _DAY
            if coming is not None and coming <= after:
                coming = self.times.following(after)
            if coming is not None and coming.date() == day:
                found.append(coming)
        return found, coming

    def _rolling_to(self, day: date) -> list[date]:
        """The days whose times run on this open day, in order."""
        if self.roll == "skip":
            return [day]
        return sorted([day, *self._closed(day, -_DAY if self.roll == "next" else _DAY)])

    def _earliest(self, day: date) -> date:
        """The earliest day on which the times of this day can run."""
        if self.roll != "previous":
            return day
        return day - len([*self._closed(day + _DAY, -_DAY)]) * _DAY

    def _closed(self, day: date, step: timedelta) -> Iterator[date]:
        """The closed days that directly follow or precede a day."""
        return takewhile(lambda each: not self._is_open(each), (day + n * step for n in range(1, FARTHEST + 1)))

    def _is_open(self, day: date) -> bool:
        return self.calendar.is_open(day) and day not in self.without


@dataclass(frozen=True, slots=True)
class BusinessDay:
    """The open day with this number in each month that has times, with the times of day of the first such day. -1 is the last."""

    times: Times
    calendar: Calendar
    number: int

    def following(self, after: datetime) -> datetime | None:
        first = self.times.following(_before(after.date().replace(day=1)))
        while first is not None and first.year <= after.year + YEARS:
            month = [first.date().replace(day=n + 1) for n in range(monthrange(first.year, first.month)[1])]
            days = filter(self.calendar.is_open, month if self.number > 0 else reversed(month))
            day = next(islice(days, abs(self.number) - 1, None), None)
            if day is not None and day >= after.date():
                found = first if day > after.date() else self.times.following(datetime.combine(first, after.time()))
                if found is not None and found.date() == first.date():
                    return datetime.combine(day, found.time())
            first = self.times.following(datetime.combine(month[-1], LAST_SECOND))
        return None


def _before(day: date) -> datetime:
    return datetime.combine(day, time()) - SECOND
