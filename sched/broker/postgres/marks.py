"""Remembers where the waiting messages of a queue begin.

While any session keeps an old snapshot, Postgres cannot remove the index entries of deleted messages. A read from the start of the
index would pass all of them. Times of messages are seconds since 1970, by the store's clock.
"""

from __future__ import annotations

import math
import time
from dataclasses import dataclass

TRAIL = 0.25
"""A mark stays this far behind the clock, because a publish commits some time after it has read the clock."""
DEEP_SECONDS, DEEP = 4.0, 20.0
"""Every four seconds, a read starts 20 s before the mark, to find publishes that took longer."""
WHOLE_SECONDS, WHOLE_SHARE = 60.0, 0.005
"""Every minute, a read starts at the beginning. Slow reads do so less often."""


@dataclass(slots=True)
class Mark:
    _low: float = -math.inf
    _told: float = math.inf
    _clock: float = 0.0
    _began: float = 0.0
    _deep_at: float = 0.0
    _whole_at: float = 0.0

    def lower(self, at: float) -> None:
        """Makes the next read find a message of this time."""
        self._told = min(self._told, at)

    def start(self) -> float:
        """Begins a read. Returns the time of the earliest message that it has to find."""
        self._began, told, self._told = time.monotonic(), self._told, math.inf
        if self._began >= self._whole_at:
            return -math.inf
        return min(told, self._low - DEEP * (self._began >= self._deep_at)) - 0.001  # floats round

    def advance(self, first: float | None, clock: float) -> None:
        """Ends a read, which has seen the store's `clock`, and the time of the `first` waiting message."""
        now = time.monotonic()
        if self._began >= self._deep_at:
            self._deep_at = now + DEEP_SECONDS
        if self._began >= self._whole_at:
            self._whole_at = now + max(WHOLE_SECONDS, (now - self._began) / WHOLE_SHARE)
        set_back, self._clock = clock < self._clock, clock
        self._low = -math.inf if set_back else min(clock - TRAIL, math.inf if first is None else first)
