"""Decides when a scheduler polls the jobs that wait for other jobs (`sched/store/common/needs/waiters.py`).

The store has an `Edge` from each such `waiter` to each member of its batch (`sched/model/needs.py`).

Workers do not report the end of a member, so a member costs them no more than any other job. Instead, a scheduler
watches the waiters of the jobs that it dispatches: it polls their open edges at once, and then with growing pauses. It
keeps the list of watched waiters only in memory.

A background scan finds the ended members that watching has missed. It reads one page of all open edges each second, and
starts again after the last page.
"""

import asyncio
import heapq
import logging
import math
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Sequence

from rota.sched.model.needs import ADDED, OpenEdge
from rota.sched.node.lifecycle import set_within, until_first
from rota.sched.store.common.needs import waiters as edges
lazy from rota.sched.model.attempts import Dispatch
lazy from rota.sched.store.common.needs.waiters import EdgeKey, Settled
lazy from rota.sched.store.protocol import AsyncStoreConnection, Store

log = logging.getLogger(__name__)

SCAN_SECONDS = 1.0
"""The pause between two steps of the scan. While the store is idle, the pause can last up to five seconds."""
LOOKS, EDGES = 1000, 10_000
"""Rate limits for polling: at most about LOOKS waiters a second in total, and EDGES edges a second for each waiter."""
AT_ONCE = 100
"""The most waiters in one poll. They share one page of edges."""
BUSY = 5
"""After a poll with at least this many waiters and dispatched jobs, the scheduler rests for four times its duration.

It does not rest while it watches a large batch.
"""
LONGEST_REST = 0.05
"""The longest rest after such a poll, in seconds."""
LARGE, FULL = 100, 0.9
"""A batch counts as large if one poll finds at least LARGE of its members ended.

If more than the share FULL of the edges that a poll could read have ended, the next poll follows at once.
"""
LATEST = 100
"""While a scan takes several steps, each step also reads this many edges of the newest waiters.

Otherwise a new waiter whose notification got lost would have to wait until the scan reaches it.
"""


def pause_for(age: float, watched: int, open_edges: int) -> float:
    """Returns the seconds between two polls of a waiter that has been watched for `age` seconds.

    The pause grows from a millisecond to 1/64 s within a tenth of a second, and to 1/8 s within a minute. It is longer
    if LOOKS or EDGES require that. It is always a power of two, so that the polls of many waiters coincide and share a
    statement.
    """
    soon = min(age / 5, max(1 / 64, min(age / 400, 1 / 8)))
    return 2.0 ** round(math.log2(max(soon, 0.001, min(age, watched / LOOKS), open_edges / EDGES)))


class Waiters:
    """Watches and scans waiters for one scheduler. Calls `settled` whenever waiters become due or are cancelled."""

    def __init__(self, store: Store, connection: AsyncStoreConnection, settled: Callable[[Settled], None]) -> None:
        self._store, self._connection, self._settled = store, connection, settled
        self._any = True
        """Whether the store may have an open edge. If not, `dispatched` skips the search for waiters."""
        self._left: list[str] = []
        """Jobs that were dispatched or cancelled, and whose waiters have not been looked up yet."""
        self._since: dict[str, float] = {}
        """The time at which watching began, for each watched waiter."""
        self._at: dict[str, float] = {}
        self._heap: list[tuple[float, str]] = []
        """The time of each waiter's next poll. An entry of the heap that differs from `_at` is outdated."""
        self._large: set[str] = set()
        """The watched waiters with large batches (see LARGE)."""
        self._wake = asyncio.Event()
        self._running = False

    def dispatched(self, runs: Sequence[Dispatch]) -> None:
        if self._any and runs and self._running:
            self._left += [run.job_id for run in runs]
            self._wake.set()

    def watch(self, waiters: Iterable[str]) -> None:
        """Starts to watch these waiters, and polls them soon."""
        now = time.monotonic()
        for waiter in waiters:
            self._any = True
            if self._at.get(waiter, math.inf) > now + SCAN_SECONDS / 4:
                self._plan(waiter, now, 0.0)
            self._wake.set()

    def _plan(self, waiter: str, now: float, seconds: float | None, open_edges: int = 0) -> None:
        """Schedules a poll of a waiter for just after `seconds`, when a member can end at the earliest.

        With `seconds=None`, the poll is due at once.
        """
        pause = pause_for(now - self._since.setdefault(waiter, now), len(self._since), open_edges)
        at = now if seconds is None else ((now + seconds) // pause + 1) * pause
        if at < self._at.get(waiter, math.inf):
            self._at[waiter] = at
            heapq.heappush(self._heap, (at, waiter))

    async def run(self, pause: Callable[[float], Awaitable[None]]) -> None:
        """Watches and scans until it is cancelled. `pause` sleeps between the steps of the scan."""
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
            except Exception as error:  # noqa: BLE001 - a manually edited row must not stop claims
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
        """Polls the waiters that are due for it. Returns their number, plus the number of newly dispatched jobs."""
        left, self._left = self._left, []
        if left:
            self.watch(await self._connection.run(edges.waiting_for(self._store, left)))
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
                await self._act(await self._connection.run(edges.poll(self._store, small, each)), each)
        finally:
            for waiter in due:
                if waiter not in self._at:
                    self._since.pop(waiter, None)
                    self._large.discard(waiter)
        return len(left) + len(due)

    async def _advance(self, waiter: str) -> None:
        """Records the ended members in one page of a large batch. If there were many, schedules the next poll."""
        self._large.remove(waiter)
        done = self._tell(await self._connection.run(edges.advance(self._store, waiter)))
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
        """Records the outcomes of ended members, and watches the waiters whose members can end soon.

        Returns whether it has recorded any outcome.

        each: the most edges that were read for one waiter.
        """
        ended = [edge for edge in found if edge.ended]
        done = self._tell(await self._connection.run(edges.settle(self._store, ended))) if ended else edges.Settled()
        if dead := edges.blocking(found):
            self._tell(await self._connection.run(edges.unblock(self._store, dead)))
        soonest: dict[str, float] = {}
        for edge in found:
            if (seconds := 0.0 if edge.ended else edge.seconds) is not None:
                soonest[edge.waiter] = min(seconds, soonest.get(edge.waiter, math.inf))
        counts, now = Counter(edge.waiter for edge in ended), time.monotonic()
        read = Counter(edge.waiter for edge in found)
        for waiter in soonest.keys() - done.released:
            # If nearly all edges read had ended, more members have probably ended, so poll again at once. But only if
            # this poll closed some: edges stay open while their results are late, and the loop must not spin.
            behind = counts[waiter] > FULL * each and waiter not in done.locked and done.noted
            self._plan(waiter, now, None if behind else soonest[waiter], read[waiter])
            if counts[waiter] >= LARGE and done.noted >= LARGE:
                self._large.add(waiter)
        return bool(done.noted)

    async def _scan(self, pause: Callable[[float], Awaitable[None]]) -> None:
        """Scans all open edges in a loop, one page per step.

        The first scan takes only short pauses, because the watch list of the previous scheduler is lost. The pause is
        also short after a step that has found ended members.
        """
        after: EdgeKey | None = None
        first = True
        while True:
            began, worked = time.monotonic(), False
            try:
                if after is not None and not first:
                    await self._act(await self._connection.run(edges.scan(self._store, None, LATEST)), LATEST)
                found = await self._connection.run(edges.scan(self._store, after or edges.START))
                self._any = bool(found or after or self._since)
                after = edges.next_place(found)
                worked = await self._act([edge for edge in found if edge.waiter not in self._large], edges.PAGE)
                # Skip the rest of a large batch, because its own polls are faster than the scan.
                if after and after[0] in self._large:
                    after = after[0], ADDED, "ffffffff-ffff-ffff-ffff-ffffffffffff"
                first = first and after is not None
            except Exception as error:  # noqa: BLE001 - a manually edited row must not stop claims
                log.warning("needs: %s", error)
                first, after = True, None
            if self._heap:
                self._wake.set()
            if after is not None and (first or worked):
                await asyncio.sleep(2 * (time.monotonic() - began))
            else:
                await pause(SCAN_SECONDS)
