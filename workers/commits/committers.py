"""Forms the groups in which a worker commits the writes of its runs.

Several loops each commit one transaction after another. One loop commits groups of runs, and waits only briefly for
locks. The others commit single runs. If a run's statement fails or waits in a group, that run is committed alone, and
the rest of its group tries again. So the error of one run never fails the attempt of another. Runs without writes
bypass these loops.

Two groups can deadlock where single runs would not. So for a while after a conflict, each group of this worker first
waits for a database lock that only one group of all workers can hold.
"""

import asyncio
import json
import logging
import threading
import time
from collections import deque
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass

from rota.sched.node.lifecycle import Backoff, until_first
from rota.sched.store.user_writes import Patience
from rota.workers.attempts.pending_writes import MOST_BYTES, MOST_WRITES
from rota.workers.commits.connection_pools import WRITE_CONNECTIONS, Pools
from rota.workers.commits.group_commit import LOCK_SECONDS, WAIT_SECONDS, Failure, commit, lock_seconds
lazy from rota.sched.base.ids import RunKey
lazy from rota.sched.model.attempts import End, Standing
lazy from rota.workers.attempts.attempt import Attempt

type Entry = tuple[Attempt, End]
type Outcome = Mapping[RunKey, Standing] | Failure

log = logging.getLogger("rota.workers.write_lanes")  # users configure this name

LARGEST = 500
"""The most runs in a group."""
GROUP_SECONDS = 0.5
"""Groups shrink if they take longer than this, because they hold the locks of all their runs."""
IN_GROUP = Patience(lock=0.05, statement=1.0)
"""The time limits of a group.

Postgres checks for a deadlock after a second. A group gives up sooner, so a user's transaction never becomes the
victim.
"""
SHORTEST_LOCK = 0.01
"""The wait for a lock while many runs are blocked. It is short, because no other run commits in that loop meanwhile."""
SPARED, SPARED_BYTES = 2 * LARGEST, 10 * MOST_BYTES
"""Up to this many runs and bytes, runs that wait for their commit do not count against the worker's concurrency.

So further handlers can run, and fill the next group, while one group commits.
"""
GROUP_LOCK_SECONDS, SERIAL_SECONDS = 1.0, 10.0
"""The longest wait for the lock of all groups, and how long groups commit one at a time after a conflict."""
_WAITS = json.dumps({"fraction": 1, "note": "its writes wait for a lock of another transaction"})


@dataclass(eq=False)
class Committers:
    """Commits the ends of attempts together with their `ctx.write` statements. Use it in the event loop.

    stored: is called with the ends of a committed transaction, and the state of each run whose end the store rejected.
    failed: is called with an attempt whose writes have not committed, and the error.
    """

    pools: Pools
    stored: Callable[[list[Entry], Mapping[RunKey, Standing]], None]
    failed: Callable[[Attempt, BaseException], None]

    def __post_init__(self) -> None:
        self.since: dict[Attempt, float | None] = {}
        """The attempts that wait for their commit, each with the time at which it began to retry, or None."""
        self._waiting: deque[Entry] = deque()
        self._filled = asyncio.Event()
        self._single: asyncio.Queue[Entry] = asyncio.Queue()
        self._size, self._sound = 16, 0
        """The usual size of groups, and a size that overrides it for the next group, or 0.

        After a failure, the next group has just the runs that came before the failed one, whose writes had worked.
        """
        self._serial_until = 0.0
        self._bytes = 0

    @property
    def spared(self) -> int:
        """The number of runs that wait for their commit and take no slot."""
        return min(SPARED, len(self.since)) if self._bytes < SPARED_BYTES else 0

    def put(self, attempt: Attempt, end: End) -> None:
        self.since[attempt] = None
        self._bytes += attempt.writes.pending.size
        self._waiting.append((attempt, end))
        self._filled.set()

    async def run(self) -> None:
        """Runs the loops until it is cancelled."""
        await until_first(self._groups(), *(self._singles() for _ in range(WRITE_CONNECTIONS - 1)))

    async def _groups(self) -> None:
        backoff, failure = Backoff(0.1, 2.0), None
        while True:
            await self._filled.wait()
            if not (group := self._take()):
                self._filled.clear()
                continue
            began = time.monotonic()
            lock = SHORTEST_LOCK if failure and failure.contended else IN_GROUP.lock
            for_groups = GROUP_LOCK_SECONDS if began < self._serial_until else None
            failure = await self._commit(group, IN_GROUP._replace(lock=lock, commit_lock=for_groups))
            if failure is None:
                backoff.reset()
                slow = time.monotonic() - began > GROUP_SECONDS
                self._size = max(1, len(group) // 2) if slow else min(LARGEST, max(self._size, 2 * len(group)))
            elif failure.away:
                if not failure.at_limit:  # the worker logs that once
                    log.warning("the writes of %s runs are waiting for the store: %s", len(group), failure.error)
                self._waiting.extendleft(reversed([each for each in group if self._may_wait(each[0], failure)]))
                await asyncio.sleep(backoff.pause())
            else:
                self._split(group, failure)

    def _take(self) -> list[Entry]:
        """Returns the next group. It has at most one attempt of each run, because the store reports its outcomes by run."""
        group: dict[RunKey, Entry] = {}
        most, self._sound, number, size = self._sound or self._size, 0, 0, 0
        while self._waiting and len(group) < most and number < 2 * MOST_WRITES and size < 2 * MOST_BYTES:
            attempt, end = entry = self._waiting.popleft()
            if end.key in group:
                self._single.put_nowait(entry)
            elif self._wanted(attempt):
                group[end.key] = entry
                number, size = number + len(attempt.writes.pending), size + attempt.writes.pending.size
        return list(group.values())

    def _split(self, group: list[Entry], failure: Failure) -> None:
        """Takes the run that has failed out of its group.

        If the failed run is unknown, as with a deferred constraint, this halves the size of groups until that run is
        alone.
        """
        if failure.contended:
            self._serial_until = time.monotonic() + SERIAL_SECONDS
        if failure.suspect is None and len(group) > 1:
            self._size = len(group) // 2
        else:
            self._sound = failure.suspect or 0
            self._single.put_nowait(group.pop(self._sound))
        self._waiting.extendleft(reversed(group))

    async def _singles(self) -> None:
        while True:
            attempt, _ = entry = await self._single.get()
            if not self._wanted(attempt):
                continue
            waited = time.monotonic() - (self.since[attempt] or time.monotonic())
            share = max(SHORTEST_LOCK, LOCK_SECONDS[1] / (1 + self._single.qsize()))
            failure = await self._commit([entry], Patience(min(share, lock_seconds(waited)), WAIT_SECONDS))
            if failure is not None and self._may_wait(attempt, failure):
                self._later(entry, lock_seconds(waited) / 4)

    def _later(self, entry: Entry, seconds: float) -> None:
        asyncio.get_running_loop().call_later(seconds, self._single.put_nowait, entry)

    async def _commit(self, group: list[Entry], patience: Patience) -> Failure | None:
        """Tries to commit a group. A run whose own row is locked tries again later, however long that takes."""
        outcome = await _in_thread(lambda: commit(self.pools, group, patience))
        if isinstance(outcome, Failure):
            for attempt, _ in group:
                attempt.end_sent = attempt.end_sent or outcome.away
            return outcome
        done = []
        for attempt, end in group:
            if end.key in outcome and outcome[end.key].locked:
                self._later((attempt, end), 0.2)
            elif self._wanted(attempt):
                self._remove(attempt)
                done.append((attempt, end))
        self.stored(done, outcome)
        return None

    def _remove(self, attempt: Attempt) -> None:
        del self.since[attempt]
        self._bytes -= attempt.writes.pending.size

    def _may_wait(self, attempt: Attempt, failure: Failure) -> bool:
        """Whether an attempt may try again. If not, it fails."""
        if not self._wanted(attempt):
            return False
        since = self.since[attempt] = self.since[attempt] or time.monotonic()
        now, timeout, started = time.monotonic(), attempt.timeout, attempt.execution.started or attempt.began
        stopped = attempt.cancelled or (timeout is not None and now > started + timeout)
        if failure.may_repeat(attempt, since) and not (failure.contended and stopped):
            attempt.progress = _WAITS if failure.contended else attempt.progress
            return True
        self._remove(attempt)
        self.failed(attempt, failure.error)
        return False

    def _wanted(self, attempt: Attempt) -> bool:
        """Returns False, and removes the attempt, if a drain has handed its run back.

        Handing the run back races with the commit. The store accepts only the first of the two.
        """
        if attempt.ownership == "released":
            attempt.end_sent = True
            self._remove(attempt)
        return attempt.ownership != "released"


async def _in_thread(call: Callable[[], Outcome]) -> Outcome:
    """Like `asyncio.to_thread`, but the worker can exit while a user's statement hangs."""
    loop = asyncio.get_running_loop()
    done: asyncio.Future[Outcome] = loop.create_future()

    def report(outcome: Outcome) -> None:
        if not done.cancelled():
            done.set_result(outcome)

    def run() -> None:
        outcome = call()
        with suppress(RuntimeError):  # the loop has closed
            loop.call_soon_threadsafe(report, outcome)

    threading.Thread(target=run, name="writes", daemon=True).start()
    return await done
