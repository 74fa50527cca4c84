"""The local times that a schedule names, as naive datetimes in whole seconds. Pure.

This module knows neither zones nor clock changes: ticks.py applies them. Each class is a source of times, or narrows or moves the
times of another. Equal instances name the same times, so that caches can share their results.
"""

from calendar import monthrange
from dataclasses import dataclass
from datetime import date, datetime, time, timedelta
from typing import Protocol

from rota.sched.timing.cron import Cron, next_match

SECOND = timedelta(seconds=1)
LAST_SECOND = time(23, 59, 59)


class Times(Protocol):
    def following(self, after: datetime) -> datetime | None:
        """Returns the first time after `after`. None if there is none, or none within 40 years."""

    def __hash__(self) -> int: ...


@dataclass(frozen=True, slots=True)
class Expressions:
    """The times that any of these cron expressions names."""

    crons: tuple[Cron, ...]

    def following(self, after: datetime) -> datetime | None:
        if len(self.crons) == 1:
            return next_match(self.crons[0], after)
        return min(filter(None, (next_match(cron, after) for cron in self.crons)), default=None)


@dataclass(frozen=True, slots=True)
class Days:
    """Every `step` from `origin` on."""

    origin: datetime
    step: timedelta

    def following(self, after: datetime) -> datetime:
        return self.origin + max(0, (after - self.origin) // self.step + 1) * self.step


@dataclass(frozen=True, slots=True)
class Months:
    """Every `step` months from `origin` on. A month that lacks the day of `origin` has its last day instead."""

    origin: datetime
    step: int

    def following(self, after: datetime) -> datetime | None:
        count = max(0, ((after.year - self.origin.year) * 12 + after.month - self.origin.month) // self.step)
        found = self._after(count)
        return found if found is None or found > after else self._after(count + 1)

    def _after(self, steps: int) -> datetime | None:
        year, month = divmod(self.origin.year * 12 + self.origin.month - 1 + steps * self.step, 12)
        if year > date.max.year:
            return None
        return self.origin.replace(year, month + 1, min(self.origin.day, monthrange(year, month + 1)[1]))


@dataclass(frozen=True, slots=True)
class Without:
    """The times that are not on one of these dates."""

    times: Times
    dates: frozenset[date]

    def following(self, after: datetime) -> datetime | None:
        found = self.times.following(after)
        while found is not None and found.date() in self.dates:
            found = self.times.following(datetime.combine(found, LAST_SECOND))
        return found


@dataclass(frozen=True, slots=True)
class Between:
    """The times from `first` to `last`, both included. None means no bound."""

    times: Times
    first: datetime | None
    last: datetime | None

    def following(self, after: datetime) -> datetime | None:
        found = self.times.following(after if self.first is None else max(after, self.first - SECOND))
        return None if found is None or found > (self.last or found) else found
