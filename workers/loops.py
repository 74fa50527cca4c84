"""Runs an event loop in which handlers run.

If a task or callback raises SystemExit or KeyboardInterrupt, asyncio stops the whole loop. A handler must not be able to do that.
"""

from __future__ import annotations

import asyncio
import logging
import os
import traceback
from typing import TYPE_CHECKING, Any, TypeVar

from rota.sched.handlers.context import CURRENT
from rota.sched.member.lifecycle import Interrupted
from rota.workers.forks import end_fork

if TYPE_CHECKING:
    from collections.abc import Coroutine, Iterable
    from contextvars import Context as Variables
    from types import FrameType

    from rota.sched.handlers.context import Context

log = logging.getLogger(__name__)

T = TypeVar("T")


def run(coroutine: Coroutine[Any, Any, T]) -> T:
    """Like `asyncio.run`, but the loop outlives the exits of handlers."""
    with asyncio.Runner() as runner:
        return run_in(runner, coroutine)


def run_in(runner: asyncio.Runner, coroutine: Coroutine[Any, Any, T], variables: Variables | None = None) -> T:
    """Runs a coroutine to its end. An exit in a task or callback of a run ends only that task or callback.

    variables: the context variables of the coroutine. Default: a copy of the caller's.
    """
    loop, pid = runner.get_loop(), os.getpid()
    task = loop.create_task(coroutine, context=variables)
    while True:
        try:
            return loop.run_until_complete(task)
        except (SystemExit, KeyboardInterrupt) as error:
            if os.getpid() != pid:
                end_fork(error)
            ctx = run_of(frame for frame, _ in traceback.walk_tb(error.__traceback__))
            own = task.done() and not task.cancelled() and task.exception() is error
            if own or ctx is None or isinstance(error, Interrupted):
                raise
            log.warning("run %s: a task or callback of its handler raised %r", ctx.idempotency_key, error)
            del ctx


def run_of(frames: Iterable[FrameType]) -> Context | None:
    """Returns the run whose task or callback an event loop executes in these frames."""
    for frame in frames:
        if frame.f_code is asyncio.Handle._run.__code__:  # noqa: SLF001 - there is no other way
            return frame.f_locals["self"]._context.get(CURRENT)  # type: ignore[no-any-return]  # noqa: SLF001
    return None
