"""Counts the attempts of a worker, and decides how many runs may begin.

The store assigns runs to this worker in batches, with one `Store.begin` for each batch. Their handlers may start later.
"""

import asyncio
import math
import time
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass

from rota.sched.base.sizes import FEW, LARGE
from rota.workers.concurrency.garbage import Threshold
lazy from rota.sched.base.ids import RunKey
lazy from rota.sched.node.heartbeat import Lease
lazy from rota.workers.attempts.attempt import Attempt

BATCH = 500
"""The largest number of runs in one statement."""


@dataclass(eq=False)
class Slots:
    """The slots of a worker. An attempt takes one from its begin until its outcome is stored.

    spared: returns the number of attempts that take no slot, for example because they only wait for their commit.
    wake: is set when a slot becomes free.
    ahead: whether short runs may begin in the store before their slots are free. If the worker is lost, the loss counts
        for these runs too, although their handlers have not started.
    """

    concurrency: int
    lease: Lease
    spared: Callable[[], int]
    wake: asyncio.Event
    ahead: bool = True

    def __post_init__(self) -> None:
        self.open = True
        """Whether runs may begin. A drain sets this to False."""
        self.paused = False
        """Whether no run may begin, because a run that may have crashed workers has to run alone (`suspects.py`)."""
        self.running: dict[tuple[RunKey, int], Attempt] = {}
        self.locked: set[Attempt] = set()
        """The attempts whose ends cannot be stored yet, because another transaction has locked their runs. They take no slot."""
        self.kept: set[Attempt] = set()
        """The attempts that are being handed back, while their runs are first in the inbox again. No run begins meanwhile."""
        self.stirred = asyncio.Event()
        """Set when a run begins, ends, or has to wait for a slot. It wakes the loop that adapts the prefetch."""
        self._moved = -math.inf
        """The time when a run last began or ended."""
        self._short: deque[float] = deque()
        """The times when short runs ended within the last 0.1 s. That many runs may begin before their slots are free."""
        self._paced: list[Attempt] = []
        """Attempts under a rate limit that have not started yet.

        While there are any, no run begins ahead of its slot. Otherwise runs would pile up, and then start faster than
        the rate.
        """
        self.small_batches = 0
        """The number of upcoming batches that are limited to FEW runs.

        The store begins runs with large arguments only in such a batch, to keep its response small.
        """
        self._large: list[Attempt] = []
        """Attempts with large arguments. None begins ahead of its slot, so at most `concurrency` of them wait or execute."""
        self._threshold = Threshold()

    def room(self) -> int:
        """The number of runs that may begin now."""
        if self.paused or self.kept or not (self.open and self.lease.valid):
            return 0
        now = time.monotonic()
        while self._short and self._short[0] < now - 0.1:
            self._short.popleft()
        self._threshold.follow(len(self._short))
        spared = len(self.locked) + self.spared()
        self._paced = [each for each in self._paced if not (each.execution.started or each.ownership == "released")]
        ahead = 0 if self._paced else len(self._short)
        return min(self._most(), max(0, self.concurrency + ahead + spared - len(self.running)))

    def _most(self) -> int:
        """The size limit of the next batch."""
        self._large = [each for each in self._large if not (each.over or each.ownership == "released")]
        if self._large and (left := self.concurrency - len(self._large)) < FEW:
            return max(0, left)
        return FEW if self.small_batches else BATCH

    def worth_beginning(self) -> int:
        """Returns `room()`, or 0 if the worker should wait until it can begin a larger batch.

        That wait costs no throughput while the runs that have already begun keep all slots busy.
        """
        room = self.room()
        return room if self._paced or room >= min(len(self._short) // 2, BATCH // 5, self._most()) else 0

    def full(self, seconds: float) -> bool:
        """Whether all slots are busy, and no run has begun or ended for this many seconds."""
        return self.lease.valid and not self.room() and time.monotonic() - self._moved >= seconds

    def fill(self, attempts: list[Attempt]) -> None:
        self.running.update({(each.run.key, each.run.fence): each for each in attempts})
        self._paced += [each for each in attempts if each.run.paced]
        if len(attempts) <= FEW:
            self._large += (large := [each for each in attempts if len(each.run.args) > LARGE])
            if self.small_batches:  # further large ones are likely to follow
                self.small_batches = max(self.small_batches - 1, len(large[:1]))
        self._stir(time.monotonic())

    def free(self, attempts: list[Attempt]) -> None:
        self.locked.difference_update(attempts)
        self.kept.difference_update(attempts)
        if freed := [each for each in attempts if self.running.pop((each.run.key, each.run.fence), None)]:
            now = time.monotonic()
            if self.ahead:
                self._short.extend([now for each in freed if now - each.began < 1.0 and each.ownership != "released"])
            self._stir(now)
            self.wake.set()

    def _stir(self, now: float) -> None:
        self._moved = now
        self.stirred.set()

    def close(self) -> None:
        self.open = False
        self._threshold.follow(0)
