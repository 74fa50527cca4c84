"""Holds back the end of an attempt until its code has stopped.

A handler's code can outlive its outcome: a thread ignores a timeout, a cancel or a drain, or the handler stops waiting
for one. The outcome is the same for all jobs. But once the store has it, the run gives up its order key, its limits and
its successor. So the worker stores it only when the code has stopped, or no other run waits for this one.

Only the end of its process stops a thread. A stopping worker therefore replaces its process with a new program, this
module, which stores the last ends. If that fails, the worker's lease expires, and its runs count as lost.
"""

from __future__ import annotations

import asyncio
import json
import os
import pickle
import signal
import sys
import time
from contextlib import closing, suppress
from dataclasses import dataclass, field
from itertools import count, takewhile
from typing import TYPE_CHECKING, Any

from rota.sched.base.errors import RotaError
from rota.sched.base.storable import clean
from rota.sched.member.lifecycle import EXIT_SECONDS, until
from rota.sched.store import open_store
from rota.sched.store.common.limits.admission import keeps_others_out
from rota.workers.runtime.left_threads import name_of, working_for, works_for
from rota.workers.runtime.programs import kill, programs_of
from rota.workers.runtime.shared_files import new_file

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from rota.sched.model.attempts import End
    from rota.sched.store.protocol import AsyncLink, Store
    from rota.sched.store.transaction import Transaction
    from rota.workers.attempts.attempt import Attempt
    from rota.workers.commits.connection_pools import Pools


def report_of(attempt: Attempt, outcome: str, *, failed: bool) -> str:
    """The progress report of a run whose end waits for its code."""
    names = set(map(name_of, working_for(attempt, failed=failed)))
    where = f", in {', '.join(sorted(names)[:3])}" if names else ""
    note = f"its attempt has an outcome ({outcome[:200]}), but its code is still running{where[:200]}"
    return json.dumps({"fraction": 1, "note": clean(note), "works_on": True})


@dataclass(eq=False)
class HeldEnds:
    """The ends that wait for their code. Their runs take no slot in this worker.

    works: says whether any code of an attempt is running.
    pass_on: gets each end once the store may have it.
    """

    store: Store
    link: AsyncLink
    works: Callable[[Attempt], bool]
    pass_on: Callable[[Attempt, End, BaseException | None], None]
    ends: dict[Attempt, End] = field(default_factory=dict)
    _tasks: dict[Attempt, tuple[asyncio.Task[None], float]] = field(default_factory=dict)

    def put(self, attempt: Attempt, end: End, error: BaseException | None = None) -> None:
        if self.works(attempt):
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

        seconds = 0.05
        while not await until(stopped, seconds, 0.025):
            with suppress(RotaError):  # the heartbeat reports an outage
                if not await self.link.run(_others_wait(self.store, attempt)):
                    break
            if seconds < 1:
                outcome = ": ".join(filter(None, (self.ends[attempt].kind, self.ends[attempt].reason)))
                seconds, attempt.progress = 1.0, report_of(attempt, outcome, failed=attempt.phase != "returned")
        del self._tasks[attempt]
        self.pass_on(attempt, self.ends.pop(attempt), error)


def _others_wait(store: Store, attempt: Attempt) -> Transaction[bool]:
    """After the commit of `ctx.transaction()`, the store no longer shows the run's limits, so each of them counts."""
    run, failed = attempt.run, attempt.cancelled or attempt.had_failed_step
    only_sleeps = attempt.asleep and not (failed or works_for(attempt, failed=False))
    surely = (
        bool(attempt.policy.child and not only_sleeps)
        or run.order_key is not None
        or (run.limited and attempt.completed)
    )
    return keeps_others_out(store, run.key, surely=surely)


def outlast_here(attempt: Attempt, pools: Pools, *, failed: bool) -> None:
    """Waits as `HeldEnds` does, in a process that runs an attempt for a worker."""
    for tenths in takewhile(lambda _: works_for(attempt, failed=failed), count()):
        time.sleep(0.1)
        with suppress(RotaError):
            if tenths % 10 == 0 and not pools.run(_others_wait(pools.store, attempt)):
                return
        if tenths == 0:
            attempt.progress = report_of(attempt, "failed" if failed else "succeeded", failed=failed)


def leave_without_threads(url: str, member: int, figures: Mapping[str, Any], ends: list[End], code: int) -> None:
    """Replaces this process with one that stores the ends and leaves. Returns only if that is impossible."""
    with suppress(OSError):
        with os.fdopen(new_file(), "wb") as file:
            pickle.dump((url, member, figures, ends, code), file)
            file.seek(0)
            os.dup2(file.fileno(), 0)
        os.execv(sys.executable, [sys.executable, "-P", "-m", __name__])  # noqa: S606 - this module


def _leave(url: str, member: int, figures: Mapping[str, Any], ends: list[End], code: int) -> int:
    kill(programs_of(os.getpid()))
    store = open_store(url)
    with closing(store.link("worker finish")) as link:
        # The messages of these runs have returned to their queues, where they would wait for the end of the lease.
        refused = link.run(store.settle([end._replace(redispatch=True, waits=True) for end in ends]))
        stopped = [end for end in ends if end.key in refused and refused[end.key].fence == end.fence]
        link.run(store.settle([end.as_cancelled()._replace(waits=True) for end in stopped]))
        link.run(store.leave(member, figures))
    return code


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    signal.alarm(round(EXIT_SECONDS))
    sys.exit(_leave(*pickle.load(sys.stdin.buffer)))  # noqa: S301 - written by `leave_without_threads`
