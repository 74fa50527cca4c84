"""Adapts the prefetch, which is the number of unacknowledged messages that a worker may have for each queue.

No other worker can run such a message. So a worker should take only the messages that it will start soon. But for short
runs, a small prefetch would limit throughput to the broker's latency. So the prefetch follows the rate at which runs
begin, and the size of bundles. Bundled runs that still have to wait return to their queue as single messages.

A worker is full if all its slots are busy and no run has begun or ended for a while. It then returns its waiting messages. From
then on it takes one message at a time, and only if no other worker can.

A worker with one slot keeps the order of its queues while no other worker serves them. So it returns no message, and
keeps its prefetch, because a change would return the messages that are on their way.

If the queues have weights, the worker also asks the broker which of them have a backlog. Such a queue keeps its share
of the starts even while none of its messages is in the worker (`weights.py`).
"""

import asyncio
import logging
import math
import time
from collections import Counter
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from rota.sched.base.errors import Unreachable
from rota.sched.broker.protocol import MOST_UNACKED, Consumer
from rota.sched.broker.topology import work_queue
from rota.sched.node.lifecycle import set_within
lazy from rota.sched.handlers.handler import Handler
lazy from rota.sched.node.heartbeat import Lease
lazy from rota.sched.node.settings import Settings
lazy from rota.workers.inbox.messages import WeightedQueue
lazy from rota.workers.pipeline import Pipeline

log = logging.getLogger(__name__)

WIDE = 1000
"""The largest prefetch, in runs. It is enough for two batches of the store."""
RESERVE = 100
"""A growing prefetch stays this far below MOST_UNACKED, to leave room for messages that are on their way.

MOST_UNACKED is the number of unacknowledged messages above which some providers close the connection.
"""
AHEAD_SECONDS = 0.4
"""A worker should have the messages that will begin within this time.

It changes its prefetch only if that is more than 4 times too large or too small for this aim.
"""
UNPACK_SECONDS = 1.0
"""The longest time that a bundled run waits for a slot."""


def wanted(now: int, least: int, rate: float, size: float = 1.0) -> int:
    """Returns the next prefetch of a queue, which is `least` messages or more.

    now: the current prefetch.
    rate: the number of runs that begin per second.
    size: the number of runs in a message.
    """
    good, widest = AHEAD_SECONDS * rate / size, WIDE / size
    fits = least <= now <= 2 * widest and min(good, 2 * widest) / 4 <= now <= good * 4
    return now if fits else max(least, round(min(widest, good)))


@dataclass(eq=False)
class Prefetch:
    """Consumes queues for a pipeline, as long as the worker's lease is valid."""

    consumer: Consumer
    pipeline: Pipeline
    lease: Lease
    queues: Sequence[str]
    settings: Settings
    handlers: Iterable[Handler[..., Any]] = ()

    def __post_init__(self) -> None:
        self.least = self.settings.prefetch or max(16, 2 * self.settings.concurrency)
        self._sizes = dict.fromkeys(self.queues, 0)
        """For each queue, the most jobs that a handler takes in one call, or 0. Each slot needs that many messages."""
        for handler in self.handlers:
            if handler.items and handler.queue in self._sizes:
                self._sizes[handler.queue] = max(self._sizes[handler.queue], handler.items.size)
        slots = 0 if self.settings.prefetch else self.settings.concurrency
        self._least = {queue: self.least + min(WIDE, size * slots) for queue, size in self._sizes.items()}
        self._current: dict[str, int] = {}
        """The current prefetch of each consumed queue."""
        self.consuming = False
        """Whether it has started to consume all queues."""
        self._begun: Counter[str] = Counter()
        self._then = time.monotonic()
        self._alone, self._counted = True, 0.0

    async def run(self) -> None:
        """Adapts the prefetch until it is cancelled."""
        while True:
            alone = self.pipeline.in_order = await self._runs_in_order()
            full = self.pipeline.slots.full(0.5) and not alone
            if not self.lease.valid:
                await self._stop()
            elif self._current:
                await self._adapt(full=full, keeps=alone)
            else:
                await self._start()
            await asyncio.sleep(0.1)
            if full or not self.pipeline.waiting:
                settled = self.pipeline.idle and self._current == self._least
                await set_within(self.pipeline.slots.stirred, min(10.0 if settled else 2.0, max(0.0, self.lease.left)))
                self.pipeline.slots.stirred.clear()

    async def _runs_in_order(self) -> bool:
        """Whether this worker runs one job at a time, and no other serves its queues. Returning a message would then only reorder it."""
        if self.settings.concurrency > 1:
            return False
        if self.pipeline.running and time.monotonic() > self._counted + 1:
            with suppress(Unreachable):
                depths = await self.consumer.depths([work_queue(queue) for queue in self.queues])
                self._alone = all(depth is None or depth.consumers <= 1 for depth in depths)
            self._counted = time.monotonic()
        return self._alone

    async def _start(self) -> None:
        if self.pipeline.weighted is not None:
            await self._find_backlogs(self.queues)
        self._current = dict(self._least)
        consume, receive = self.consumer.consume, self.pipeline.receive
        await asyncio.gather(*(consume(work_queue(queue), least, receive) for queue, least in self._least.items()))
        self.consuming = True

    async def _resize(self, sizes: dict[str, int], priority: int = 0) -> None:
        """Changes all at once, like `_start`: the Postgres broker sends the state of every queue with each change that is awaited."""
        self._current |= sizes
        await asyncio.gather(
            *(self.consumer.resize(work_queue(queue), size, priority=priority) for queue, size in sizes.items())
        )

    async def _stop(self) -> None:
        """Stops consuming and returns all waiting messages, so that other workers can run them."""
        if self._current or self.pipeline.waiting:
            log.warning("the lease has expired: returning %s messages", self.pipeline.waiting)
            self._current.clear()
            self.consuming = False
            await self.consumer.cancel()
            self.pipeline.messages.return_waiting()

    async def _adapt(self, *, full: bool, keeps: bool = False) -> None:
        if self.pipeline.weighted is not None:
            await self._find_backlogs(self._competing(self.pipeline.weighted))
        if keeps:
            await self._reopen()
            return
        self.pipeline.messages.unpack(0.0 if full else UNPACK_SECONDS)
        now, begun = time.monotonic(), self.pipeline.begun.copy()
        waiting, promised = self.pipeline.waiting, sum(self._current.values())
        sizes, keep = dict[str, int](), dict[str, int]()
        for queue, current in self._current.items():
            rate = (begun[queue] - self._begun[queue]) / max(0.001, now - self._then)
            size = self.pipeline.bundle_size.get(queue, 1.0)
            least = self._least[queue]
            if rate and (current < least or (now - self._then < AHEAD_SECONDS and waiting > rate * UNPACK_SECONDS)):
                least = max(2, math.ceil(least / size))  # more bundles than this would have to be unpacked
            # A worker that is full of shared calls keeps the jobs for its next ones, which would otherwise begin with a single job.
            kept = self._sizes[queue] and min(WIDE, self._sizes[queue] * self.pipeline.executor.gathering.calls)
            next_ = max(1, kept) if full else self.settings.prefetch or wanted(current, least, rate, size)
            if next_ != current and not (full or self.settings.prefetch):
                # The messages that the worker already has do not count towards the new prefetch, but they do count
                # towards the broker's limit.
                next_ = max(least, min(next_, MOST_UNACKED - RESERVE - (self.consumer.unacked + promised - current)))
            if next_ != current:
                sizes[queue], promised = next_, promised + next_ - current
            keep[queue] = kept if full else next_
        await self._resize(sizes, -1 if full else 0)
        for queue, most in keep.items():
            self.pipeline.messages.return_waiting(queue, keep=most)
        if full:
            self.pipeline.return_unstarted()
        self._begun, self._then = begun, now

    async def _reopen(self) -> None:
        """Restores the prefetch of a worker that was full while it had company, once it has short runs again."""
        begun = self.pipeline.begun.copy()
        narrow = [queue for queue, current in self._current.items() if current < self._least[queue]]
        await self._resize({queue: self._least[queue] for queue in narrow if begun[queue] - self._begun[queue] > 1})
        self._begun, self._then = begun, time.monotonic()

    def _competing(self, weighted: WeightedQueue) -> list[str]:
        """Returns the queues to check for a backlog. Empty unless several queues are in use and this worker is busy."""
        active, weighted.delivering = weighted.delivering | weighted.backlogs, set()
        was_full = any(current < self.least for current in self._current.values())
        many_begun = (self.pipeline.begun - self._begun).total() >= self.least
        busy = weighted.backlogs or self.pipeline.waiting or was_full or many_begun
        return sorted(active) if busy and len(active) > 1 else []

    async def _find_backlogs(self, queues: Sequence[str]) -> None:
        """Asks the broker which of these queues have a backlog, and passes the answer to the pipeline."""
        backlogs: set[str] = set()
        # With a smaller prefetch, no queue can fill the slots, and waiting for one would waste them.
        if queues and self.least >= self.settings.concurrency:
            with suppress(Unreachable):
                depths = await self.consumer.depths([work_queue(queue) for queue in queues])
                backlogs = {queue for queue, depth in zip(queues, depths, strict=True) if depth and depth.messages}
        self.pipeline.expect(backlogs)
