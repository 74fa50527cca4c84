"""Defers the end of an attempt until its code has stopped.

A handler's code can outlive its outcome: a thread ignores a timeout, a cancel or a drain, or the handler stops waiting
for one. The outcome is the same for all jobs. But once the store has it, the run gives up its order key, its limits and
its successor. So the worker stores it only when the code has stopped, or no other run waits for this one.

Only the end of its process stops a thread. A stopping worker therefore replaces its process with a new program, this
module, which stores the last ends. If that fails, the worker's lease expires, and its runs count as lost.
"""

import asyncio
import os
import pickle
import signal
import sys
import time
from collections.abc import Callable, Mapping
from contextlib import closing, suppress
from dataclasses import dataclass, field
from typing import Any

from rota.sched.base.errors import RotaError
from rota.sched.node.lifecycle import EXIT_SECONDS, until
from rota.sched.store import open_store
from rota.workers.commits.wait_for_leftovers import others_wait, report_of
from rota.workers.concurrency.programs import kill, stop_programs
from rota.workers.concurrency.shared_files import new_file
lazy from rota.sched.model.attempts import End
lazy from rota.sched.store.protocol import AsyncStoreConnection, Store
lazy from rota.workers.attempts.attempt import Attempt


@dataclass(eq=False)
class DeferredEnds:
    """The ends that wait for their code, or for the last values of their streams. Their runs take no slot in this worker.

    works: says whether any code of an attempt is running.
    pass_on: gets each end once the store may have it.
    """

    store: Store
    connection: AsyncStoreConnection
    works: Callable[[Attempt], bool]
    pass_on: Callable[[Attempt, End, BaseException | None], None]
    ends: dict[Attempt, End] = field(default_factory=dict)
    _tasks: dict[Attempt, tuple[asyncio.Task[None], float]] = field(default_factory=dict)

    def put(self, attempt: Attempt, end: End, error: BaseException | None = None) -> None:
        if attempt.output.stream or self.works(attempt):
            self.ends[attempt] = end
            self._tasks[attempt] = asyncio.create_task(self._outlast(attempt, error)), time.monotonic()
        else:
            self.pass_on(attempt, end, error)

    def longer_than(self, seconds: float) -> bool:
        """Whether an end has waited this long. Any thread may ask."""
        return any(since + seconds < time.monotonic() for _, since in self._tasks.copy().values())

    def take(self) -> dict[Attempt, End]:
        """Gives the ends to the caller instead."""
        for task, _ in self._tasks.values():
            task.cancel()
        ends, self.ends, self._tasks = self.ends, {}, {}
        return ends

    async def _outlast(self, attempt: Attempt, error: BaseException | None) -> None:
        def stopped() -> bool:
            return attempt.ownership == "dropped" or not self.works(attempt)

        if attempt.output.stream:
            await asyncio.wrap_future(attempt.output.stream.close(self.ends[attempt]))
        seconds = 0.05
        while not await until(stopped, seconds, 0.025):
            with suppress(RotaError):  # the heartbeat reports an outage
                if not await self.connection.run(others_wait(self.store, attempt)):
                    break
            if seconds < 1:
                seconds, end = 1.0, attempt.logged(self.ends[attempt])
                outcome = ": ".join(filter(None, (end.kind, end.reason)))
                attempt.progress = report_of(attempt, outcome, error=end.error)
        del self._tasks[attempt]
        self.pass_on(attempt, self.ends.pop(attempt), error)


def leave_without_threads(url: str, node: int, figures: Mapping[str, Any], ends: list[End], code: int) -> None:
    """Replaces this process with one that stores the ends and leaves. Returns only if that is impossible."""
    with suppress(OSError):
        with os.fdopen(new_file(), "wb") as file:
            pickle.dump((url, node, figures, ends, code), file)
            file.seek(0)
            os.dup2(file.fileno(), 0)
        os.execv(sys.executable, [sys.executable, "-P", "-m", __name__])  # noqa: S606 - this module


def _leave(url: str, node: int, figures: Mapping[str, Any], ends: list[End], code: int) -> int:
    kill(stop_programs(os.getpid()))
    store = open_store(url)
    with closing(store.connection("worker finish")) as connection:
        # The messages of these runs have returned to their queues, where they would wait for the end of the lease.
        refused = connection.run(store.settle([end._replace(redispatch=True, waits=True) for end in ends]))
        stopped = [end for end in ends if end.key in refused and refused[end.key].fence == end.fence]
        connection.run(store.settle([end.as_cancelled()._replace(waits=True) for end in stopped]))
        connection.run(store.leave(node, figures))
    return code


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    signal.alarm(round(EXIT_SECONDS))
    sys.exit(_leave(*pickle.load(sys.stdin.buffer)))  # noqa: S301 - written by `leave_without_threads`
