"""Decides when a scheduler looks at the jobs that wait for other jobs (`sched/store/common/needs/waiters.py`).

Workers do not report the end of a member, so a member costs them no more than any other job. Instead, a scheduler *watches* the
waiters of the jobs that it dispatches: it looks at once, and then with growing pauses. It keeps this list only in memory.

A scan finds what the watching misses. It reads one page of the open edges each second, and starts again after the last page.
"""

from __future__ import annotations

import asyncio
import heapq
import logging
import math
import time
from collections import Counter
from typing import TYPE_CHECKING

from rota.sched.member.lifecycle import set_within, until_first
from rota.sched.model.needs import ADDED
from rota.sched.store.common.needs import waiters as edges

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable, Sequence

    from rota.sched.model.attempts import Dispatch
    from rota.sched.model.needs import OpenEdge
    from rota.sched.store.common.needs.waiters import Place, Settled, Waiting
    from rota.sched.store.protocol import AsyncLink

log = logging.getLogger(__name__)

SCAN_SECONDS = 1.0
"""The pause between two steps of the scan. It is up to five seconds while the store is quiet."""
LOOKS, EDGES = 1000, 10_000
"""The pauses between looks grow, so that a scheduler looks at no more waiters a second, and at no more edges of one."""
AT_ONCE = 100
"""The most waiters of one look. They share a page of edges."""
BUSY = 5
"""With this many waiters or dispatches at a time, the scheduler rests for four times as long as a look took, unless a batch is large."""
LONGEST_REST = 0.05
"""The longest such rest, in seconds."""
LARGE, FULL = 100, 0.9
"""If this many members of a waiter have ended in one look, it is large. If this share has, the next look follows at once."""
LATEST = 100
"""Each step of a long scan also reads this many edges of the latest waiters, because their notification may not arrive."""


def pause_for(age: float, watched: int, open_edges: int) -> float:
    """The seconds between two looks at a waiter that has been watched for `age` seconds.

    They grow from a millisecond to 1/64 s within a tenth of a second, and to 1/8 s within a minute. Each is a power of two, so that
    the looks at many waiters fall together, and share a statement.
    """
    soon = min(age / 5, max(1 / 64, min(age / 400, 1 / 8)))
    return 2.0 ** round(math.log2(max(soon, 0.001, min(age, watched / LOOKS), open_edges / EDGES)))


class Waiters:
    """The duty of one scheduler. `settled` hears of each waiter that becomes due or is cancelled."""

    def __init__(self, store: Waiting, link: AsyncLink, settled: Callable[[Settled], None]) -> None:
        self._store, self._link, self._settled = store, link, settled
        self._any = True
        """Whether the store may have an open edge. Without one, dispatches cost nothing."""
        self._left: list[str] = []
        """Jobs that were dispatched or cancelled, and whose waiters are not known yet."""
        self._since: dict[str, float] = {}
        """The time of the first look at each watched waiter."""
        self._at: dict[str, float] = {}
        self._heap: list[tuple[float, str]] = []
        """The time of the next look at each. An entry of the heap that differs from `_at` is outdated."""
        self._large: set[str] = set()
        """The watched waiters whose members end by the hundred."""
        self._wake = asyncio.Event()
        self._running = False

    def dispatched(self, runs: Sequence[Dispatch]) -> None:
        if self._any and runs and self._running:
            self._left += [run.job_id for run in runs]
            self._wake.set()

    def watch(self, waiters: Iterable[str]) -> None:
        """Looks at these waiters soon."""
        now = time.monotonic()
        for waiter in waiters:
            self._any = True
            if self._at.get(waiter, math.inf) > now + SCAN_SECONDS / 4:
                self._plan(waiter, now, 0.0)
            self._wake.set()

    def _plan(self, waiter: str, now: float, seconds: float | None, open_edges: int = 0) -> None:
        """Plans a look for when a member can end, which is in `seconds`. None looks at once."""
        pause = pause_for(now - self._since.setdefault(waiter, now), len(self._since), open_edges)
        at = now if seconds is None else ((now + seconds) // pause + 1) * pause
        if at < self._at.get(waiter, math.inf):
            self._at[waiter] = at
            heapq.heappush(self._heap, (at, waiter))

    async def run(self, pause: Callable[[float], Awaitable[None]]) -> None:
        """Works until it is cancelled. `pause` sleeps between the steps of the scan."""
        self._running = True
        try:
            await until_first(self._follow(), self._scan(pause))
        finally:
            self._running = False

    async def _follow(self) -> None:
        while True:
            self._wake.clear()
            began = time.monotonic()
            try:
                looked = await self._look()
            except Exception as error:  # noqa: BLE001 - an edited row must not stop claims
                log.warning("needs: %s", error)
                self._left.clear()
                await asyncio.sleep(SCAN_SECONDS)
                continue
            if looked >= BUSY and not self._large:
                await asyncio.sleep(min(4 * (time.monotonic() - began), LONGEST_REST))
            if not self._heap:
                await self._wake.wait()
            elif (seconds := self._heap[0][0] - time.monotonic()) > 0:
                await set_within(self._wake, seconds)
            else:
                await asyncio.sleep(0)

    async def _look(self) -> int:
        """Looks at the waiters whose time has come. Returns the number of them and of the dispatched jobs."""
        left, self._left = self._left, []
        if left:
            self.watch(await self._link.run(edges.waiting_for(self._store, left)))
        due, now = list[str](), time.monotonic()
        while self._heap and self._heap[0][0] <= now and len(due) < AT_ONCE:
            at, waiter = heapq.heappop(self._heap)
            if self._at.get(waiter) == at:
                del self._at[waiter]
                due.append(waiter)
        try:
            for waiter in self._large.intersection(due):
                await self._advance(waiter)
            if small := [waiter for waiter in due if waiter not in self._at]:
                each = edges.PAGE // len(small)
                await self._act(await self._link.run(edges.poll(self._store, small, each)), each)
        finally:
            for waiter in due:
                if waiter not in self._at:
                    self._since.pop(waiter, None)
                    self._large.discard(waiter)
        return len(left) + len(due)

    async def _advance(self, waiter: str) -> None:
        """Settles a page of a large batch. Plans its next look, unless few of its members have ended."""
        self._large.remove(waiter)
        done = self._tell(await self._link.run(edges.advance(self._store, waiter)))
        if done.noted >= LARGE and not done.released:
            self._large.add(waiter)
            self._plan(waiter, time.monotonic(), None if done.noted > FULL * edges.PAGE else 0.0, edges.PAGE)

    def _tell(self, done: Settled) -> Settled:
        if done.released or done.cancelled:
            self._settled(done)
        if done.cancelled:
            self._left += done.cancelled
            self._wake.set()
        return done

    async def _act(self, found: Sequence[OpenEdge], each: int) -> bool:
        """Settles the members that have ended, and watches the waiters of those that can end. Returns whether any had ended.

        each: the most edges that were read of one waiter.
        """
        ended = [edge for edge in found if edge.ended]
        done = self._tell(await self._link.run(edges.settle(self._store, ended))) if ended else edges.Settled()
        if dead := edges.blocking(found):
            self._tell(await self._link.run(edges.unblock(self._store, dead)))
        soonest: dict[str, float] = {}
        for edge in found:
            if (seconds := 0.0 if edge.ended else edge.seconds) is not None:
                soonest[edge.waiter] = min(seconds, soonest.get(edge.waiter, math.inf))
        counts, now = Counter(edge.waiter for edge in ended), time.monotonic()
        read = Counter(edge.waiter for edge in found)
        for waiter in soonest.keys() - done.released:
            # More have probably ended. If the edges stay open, because their results are late, this must not spin.
            behind = counts[waiter] > FULL * each and waiter not in done.locked and done.noted
            self._plan(waiter, now, None if behind else soonest[waiter], read[waiter])
            if counts[waiter] >= LARGE and done.noted >= LARGE:
                self._large.add(waiter)
        return bool(done.noted)

    async def _scan(self, pause: Callable[[float], Awaitable[None]]) -> None:
        """The first pass has no pauses, because the hints of the former scheduler are lost. Neither has one that finds work."""
        after: Place | None = None
        first = True
        while True:
            began, worked = time.monotonic(), False
            try:
                if after is not None and not first:
                    await self._act(await self._link.run(edges.scan(self._store, None, LATEST)), LATEST)
                found = await self._link.run(edges.scan(self._store, after or edges.START))
                self._any = bool(found or after or self._since)
                after = edges.next_place(found)
                worked = await self._act([edge for edge in found if edge.waiter not in self._large], edges.PAGE)
                if after and after[0] in self._large:  # its looks move faster than the scan
                    after = after[0], ADDED, "ffffffff-ffff-ffff-ffff-ffffffffffff"
                first = first and after is not None
            except Exception as error:  # noqa: BLE001 - an edited row must not stop claims
                log.warning("needs: %s", error)
                first, after = True, None
            if self._heap:
                self._wake.set()
            if after is not None and (first or worked):
                await asyncio.sleep(2 * (time.monotonic() - began))
            else:
                await pause(SCAN_SECONDS)
