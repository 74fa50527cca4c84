"""Handles an event loop that is blocked by an `async def` handler, for example by `time.sleep` or a long computation.

Only the heartbeat thread still works in such a worker. It logs the handler, and if the loop stays blocked, it ends the process.
First it hands back the worker's runs, so that their attempts do not count. The run that blocked the loop also gets an error
entry, and the next worker therefore runs it in a separate process.
"""

import sys
import threading
import traceback
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from rota.sched.base.durations import rough_text
from rota.sched.base.errors import RotaError
from rota.sched.handlers.context import CURRENT
from rota.sched.model.attempts import entry
from rota.sched.node.heartbeat import Heartbeat, stack
from rota.workers.attempts.judge_attempt import describe
from rota.workers.concurrency.event_loop import variables_in
lazy from rota.workers.attempts.attempt import Attempt


class LoopBlocked(Exception):  # noqa: N818 - describes the event
    """The error of a run that blocked the event loop. The store looks for this name in the run's errors when the run begins."""


def blocker() -> Attempt | None:
    """Returns the attempt that the event loop of the main thread is executing. Call this from another thread."""
    frame = sys._current_frames().get(threading.main_thread().ident or 0)  # noqa: SLF001 - there is no other way
    variables = frame and variables_in(each for each, _ in traceback.walk_stack(frame))
    ctx: Any = variables.get(CURRENT) if variables else None
    return ctx and ctx._attempt  # type: ignore[no-any-return]  # noqa: SLF001 - a RunContext


class WorkerHeartbeat(Heartbeat):
    """The heartbeat of a worker. `running` has the attempts of the worker."""

    def __init__(self, *args: Any, running: Mapping[Any, Attempt], **options: Any) -> None:
        super().__init__(*args, **options)
        self._running = running

    def run(self) -> None:
        with suppress(RotaError):  # connects before handlers can take all connections
            self._connection.run(self._store.identity())
        super().run()

    def blocked_by(self) -> str:
        attempt = blocker()
        return super().blocked_by() if attempt is None else f"handler {attempt.handler.name} in run {attempt.run.key}"

    def hand_back(self, seconds: float) -> None:
        """Hands back the runs of this worker. Their attempts do not count.

        Other runs of the blocking handler would block the next worker as well, so they get the same error entry. If the
        blocking code belongs to no known run, the runs of async handlers are not handed back. One of them may be the
        cause, so they have to count as runs that have lost their worker, as after a crash.
        """
        cause, returns = blocker(), []
        for attempt in list(self._running.values()):
            if attempt.execution.started and not attempt.handler.repeatable:
                continue  # it has to count as lost, so that the next worker does not start it again
            number, why = attempt.run.attempt, "its worker exited because the event loop was blocked"
            error = entry(number, "WorkerStopped", why)
            if cause is not None and attempt.handler is cause.handler:
                error = describe(attempt.run.attempt, _blocked(cause, seconds), trace=stack())
            elif cause is None and attempt.handler.is_async and not attempt.isolated:
                continue
            returns.append(attempt.logged(attempt.end("release", error=error, waits=True)))
        self._connection.run(self._store.settle(returns))


def _blocked(cause: Attempt, seconds: float) -> LoopBlocked:
    return LoopBlocked(
        f"{cause.handler.name} blocked the event loop of its worker for {rough_text(seconds)} (run {cause.run.key}), and the worker exited; "
        "from now on, the run has a separate process. Use `def` instead of `async def`, or await long operations"
    )
