"""Counts each handler's attempts and each queue's start delays over time, in a worker.

The worker stores the counts in its row of the table `member`. `rota.sched.model.trends` defines their packed form.
"""

import threading
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Sequence

from rota.sched.model.metrics import HOUR, bucket
from rota.sched.model.trends import DAY, DEAD, FAILED, SLOT, is_recent, pack_delays, pack_handlers

REST = 200
"""A worker reuses the packed counts for REST times as long as packing took. So packing takes at most 0.5% of a core."""


class Trends:
    """The counts of the last day. Thread-safe. `clock` returns Unix time."""

    def __init__(self, clock: Callable[[], float] = time.time) -> None:
        self._clock = clock
        self._lock = threading.Lock()
        self._slots: defaultdict[int, Counter[tuple[str, int]]] = defaultdict(Counter)
        self._totals: Counter[tuple[str, int]] = Counter()
        self._delays: defaultdict[str, dict[int, float]] = defaultdict(dict)
        self._packing = threading.Lock()
        self._packed: dict[str, str] = {}
        self._changed = False
        self._rested = 0.0

    def _minute(self) -> int:
        return int(self._clock() // 60)

    def ran(self, handlers: Iterable[str], seconds: Iterable[float]) -> None:
        """Counts a batch of attempts, given by their handlers and their durations."""
        self._add(zip(handlers, map(bucket, seconds), strict=True))

    def failed(self, handler: str, *, dead: bool) -> None:
        """Counts the failure of an attempt."""
        self._add([(handler, FAILED), (handler, DEAD)] if dead else [(handler, FAILED)])

    def _add(self, buckets: Iterable[tuple[str, int]]) -> None:
        counts = Counter(buckets)
        with self._lock:
            slot = self._slots[self._minute() // SLOT * SLOT]
            for key, n in counts.items():
                slot[key] += n
                self._totals[key] += n
            self._changed = True

    def started(self, queues: Sequence[str], delays: Sequence[float]) -> None:
        """Records how long after their due time a batch of runs have started, in seconds."""
        alone, minute = len(set(queues)) == 1, self._minute()
        longest = {queues[0]: max(delays)} if alone else dict(sorted(zip(queues, delays, strict=True)))
        with self._lock:
            for queue, delay in longest.items():
                self._delays[queue][minute] = max(delay, self._delays[queue].get(minute, 0.0))
                self._changed = True

    def totals(self) -> dict[str, Counter[int]]:
        """Returns each handler's histogram of durations since the process started, plus its FAILED and DEAD counts."""
        found: defaultdict[str, Counter[int]] = defaultdict(Counter)
        with self._lock:
            for (handler, number), n in self._totals.items():
                found[handler][number] = n
        return dict(found)

    def rejoin(self) -> None:
        """Resets the counts after the process has joined under a new node id. The old id's row keeps its counts."""
        with self._packing, self._lock:
            self._slots.clear()
            self._delays.clear()
            self._packed, self._rested = {}, 0.0

    def packed(self, *, final: bool = False) -> dict[str, str]:
        """Returns the counts for the node's row. They can lack the latest runs (see REST), unless they are `final`."""
        if self._packing.acquire(blocking=final):  # another thread may be packing
            try:
                if self._changed and (final or time.monotonic() >= self._rested):
                    self._pack()
            finally:
                self._packing.release()
        return self._packed

    def _pack(self) -> None:
        began, minute = time.thread_time(), self._minute()
        with self._lock:
            self._changed = False
            self._age(minute)
            slots = {slot: dict(counts) for slot, counts in self._slots.items()}
            delays = {queue: dict(minutes) for queue, minutes in self._delays.items()}
        self._packed = {"handlers": pack_handlers(slots, minute), "delays": pack_delays(delays)}
        self._rested = time.monotonic() + REST * (time.thread_time() - began)

    def _age(self, minute: int) -> None:
        """Drops data that is too old to be shown, and merges older counts to save space.

        Attempts are counted in periods of SLOT minutes. The periods before the last hour become whole hours.
        """
        for slot in list(self._slots):
            if slot < minute - DAY - HOUR:
                del self._slots[slot]
            elif slot % HOUR and not is_recent(slot, minute):
                self._slots[slot - slot % HOUR].update(self._slots.pop(slot))
        for queue, minutes in list(self._delays.items()):
            self._delays[queue] = {at: late for at, late in minutes.items() if at > minute - HOUR}
            if not self._delays[queue]:
                del self._delays[queue]
