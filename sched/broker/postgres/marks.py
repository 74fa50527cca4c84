"""Tracks for each queue the time from which a read has to scan the index to find all waiting messages (`Mark`).

While any session keeps an old snapshot, Postgres cannot remove the index entries of deleted messages. A read from the
start of the index would have to skip all these entries, so most reads start at the mark. Times of messages are seconds
since 1970, by the store's clock.
"""

import math
import time
from dataclasses import dataclass

TRAIL = 0.25
"""A mark stays this many seconds behind the clock, because a publish commits some time after it has read the clock."""
DEEP_SECONDS, DEEP = 4.0, 20.0
"""Every DEEP_SECONDS, a read starts DEEP seconds before the mark, to find publishes that took longer to commit."""
WHOLE_SECONDS, WHOLE_SHARE = 60.0, 0.005
"""Every WHOLE_SECONDS, a read scans the whole queue, or less often if that would take over WHOLE_SHARE of the time."""


@dataclass(slots=True)
class Mark:
    _low: float = -math.inf
    _told: float = math.inf
    _clock: float = 0.0
    _began: float = 0.0
    _deep_at: float = 0.0
    _whole_at: float = 0.0

    def lower(self, at: float) -> None:
        """Makes the next read start early enough to find a message with the time `at`."""
        self._told = min(self._told, at)

    def start(self) -> float:
        """Begins a read. Returns the message time at which the scan has to start."""
        self._began, told, self._told = time.monotonic(), self._told, math.inf
        if self._began >= self._whole_at:
            return -math.inf
        return min(told, self._low - DEEP * (self._began >= self._deep_at)) - 0.001  # allows for rounding

    def advance(self, first: float | None, clock: float) -> None:
        """Moves the mark after a read, given the time of the `first` waiting message and the store's `clock`."""
        now = time.monotonic()
        if self._began >= self._deep_at:
            self._deep_at = now + DEEP_SECONDS
        if self._began >= self._whole_at:
            self._whole_at = now + max(WHOLE_SECONDS, (now - self._began) / WHOLE_SHARE)
        set_back, self._clock = clock < self._clock, clock
        self._low = -math.inf if set_back else min(clock - TRAIL, math.inf if first is None else first)
