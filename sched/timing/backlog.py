"""Counts and selects the due ticks of a schedule, with bounded work even after a very long outage. Pure."""

from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from itertools import islice, takewhile

from rota.sched.timing.ticks import next_tick, previous, ticks_after
lazy from rota.sched.timing.schedule import Schedule

COUNTED = 200
"""The largest number of ticks that are counted one by one. Ticks at a constant distance are counted by division."""


@dataclass(frozen=True, slots=True)
class Backlog:
    """The ticks of a schedule from `cursor` to `until`, both included. The cursor is itself a tick, so there is at least one."""

    schedule: Schedule
    cursor: datetime
    until: datetime

    def count(self) -> int | None:
        """Returns the number of ticks. None if they follow a local clock, and are more than `COUNTED`."""
        if step := self.schedule.step:
            second = next_tick(self.schedule, self.cursor, self.cursor)  # an edit may have left the cursor out of step
            return 1 if second is None or second > self.until else (self.until - second) // step + 2
        later = takewhile(lambda tick: tick <= self.until, ticks_after(self.schedule, self.cursor, self.cursor))
        found = 1 + sum(1 for _ in islice(later, COUNTED))
        return found if found <= COUNTED else None

    def latest(self, wanted: int) -> list[datetime]:
        """Returns the latest `wanted` ticks in order, or all if there are fewer."""
        found: list[datetime] = []
        at = self.until + timedelta.resolution
        while len(found) < wanted and at > self.cursor:
            # The stored cursor counts as a tick, even if newer time zone rules would no longer yield it.
            at = previous(lambda after: next_tick(self.schedule, after, self.cursor), at, self.cursor) or self.cursor
            found.append(at)
        return found[::-1]

    def last(self) -> datetime:
        """Returns the latest tick."""
        return self.latest(1)[0]

    def since(self, instant: datetime) -> Backlog:
        """The ticks at or after an instant. The instant must not be after the last tick."""
        first = next_tick(self.schedule, instant - timedelta.resolution, self.cursor) if instant > self.cursor else None
        return replace(self, cursor=first or self.cursor)

    def before(self, tick: datetime) -> Backlog:
        """The ticks before `tick`, which must not be the first."""
        return replace(self, until=tick - timedelta.resolution)

    def after(self, tick: datetime) -> Backlog | None:
        """The ticks after `tick`. None if there are none."""
        following = next_tick(self.schedule, tick, self.cursor)
        return None if following is None or following > self.until else replace(self, cursor=following)
