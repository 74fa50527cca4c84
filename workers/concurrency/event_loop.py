"""Runs the event loop in which handlers run, and keeps the loops of test sandboxes for reuse.

If a task or callback raises SystemExit or KeyboardInterrupt, asyncio stops the whole loop. A handler must not be able to do that.
"""

import asyncio
import atexit
import logging
import os
import traceback
from collections import defaultdict
from collections.abc import Coroutine, Iterable
from contextvars import Context as Variables
from contextvars import ContextVar, copy_context
from types import FrameType
from typing import Any
from weakref import WeakSet

from rota.sched.handlers.context import CURRENT
from rota.sched.node.lifecycle import Interrupted
from rota.workers.concurrency import forks
from rota.workers.concurrency.forks import end_fork
from rota.workers.concurrency.run_queue import with_routing
from rota.workers.concurrency.run_threads import Threads

log = logging.getLogger("rota.workers.event_loop")


_OF_WORKER = ContextVar("of_worker", default=False)
"""True in the main task of the loop and in all that it starts, but not in a callback that a plain thread schedules.

It helps to distinguish an exit that is meant for the worker from one that a handler's thread has caused.
"""
_OWN: WeakSet[asyncio.AbstractEventLoop] = WeakSet()


def is_own() -> bool:
    """Whether Rota runs the current event loop. A sync handler may run one of its own, in which Rota's connections do not work."""
    return asyncio.get_running_loop() in _OWN


def runner() -> asyncio.Runner:
    """A runner for handlers. Its loop becomes the current one of the thread that first uses it."""

    def current() -> asyncio.AbstractEventLoop:
        asyncio.set_event_loop(loop := new_loop())
        return loop

    return asyncio.Runner(loop_factory=current)


def new_loop() -> asyncio.AbstractEventLoop:
    """A loop that knows the callbacks of each run. It extends the class that the app has chosen, such as that of uvloop."""
    (usual := asyncio.new_event_loop()).close()
    kind: type = type(usual)
    return with_routing(kind)()  # type: ignore[no-any-return]


def run[T](coroutine: Coroutine[Any, Any, T]) -> T:
    """Like `asyncio.run`, but the loop survives a SystemExit or KeyboardInterrupt in a handler's task or callback."""
    with runner() as own:
        return run_in(own, coroutine)


def run_in[T](runner: asyncio.Runner, coroutine: Coroutine[Any, Any, T], variables: Variables | None = None) -> T:
    """Runs a coroutine to its end. An exit in a task or callback of a handler ends only that task or callback.

    variables: the context variables of the coroutine. Default: a copy of the caller's.
    """
    loop, pid = runner.get_loop(), os.getpid()
    variables = copy_context() if variables is None else variables
    variables.run(_OF_WORKER.set, True)
    _OWN.add(loop)
    task = loop.create_task(coroutine, context=variables)
    while True:
        try:
            return loop.run_until_complete(task)
        except (SystemExit, KeyboardInterrupt) as error:
            if os.getpid() != pid:
                end_fork(error)
            own = task.done() and not task.cancelled() and task.exception() is error
            if own or isinstance(error, Interrupted) or _meant_for_worker(error, loop):
                raise
            log.warning("a task or callback of a handler raised %r", error)


def _meant_for_worker(error: BaseException, loop: asyncio.AbstractEventLoop) -> bool:
    """Whether an exit comes from outside of all runs: from a signal handler, or from a task that a worker hook has started."""
    variables = variables_in(frame for frame, _ in traceback.walk_tb(error.__traceback__))
    if variables is None:
        return isinstance(loop, asyncio.BaseEventLoop)  # other loops, such as uvloop, never show their callback
    return variables.get(_OF_WORKER, False) and variables.get(CURRENT) is None


def variables_in(frames: Iterable[FrameType]) -> Variables | None:
    """Returns the context variables of the task or callback that an event loop executes in these frames."""
    for frame in frames:
        if frame.f_code is asyncio.Handle._run.__code__:  # noqa: SLF001 - there is no other way
            return frame.f_locals["self"].get_context()  # type: ignore[no-any-return]
    return None


# The event loop of a sandbox is kept for the next sandbox. A worker has one loop for its whole life, so apps keep
# engines and clients in their modules. Those work only in the loop in which they were first used.

_IDLE: defaultdict[int, list[asyncio.Runner]] = defaultdict(list)
"""The unused loops, by fork depth. A fork must not use its parent's loops, because it shares their sockets."""


def take() -> asyncio.Runner:
    """The loop that was used last, or a new one if each is in use."""
    return _IDLE[forks.depth].pop() if _IDLE[forks.depth] else asyncio.Runner(loop_factory=_sandbox_loop)


def give_back(runner: asyncio.Runner) -> None:
    if runner not in _IDLE[forks.depth]:
        _IDLE[forks.depth].append(runner)


def _sandbox_loop() -> asyncio.AbstractEventLoop:
    loop = new_loop()
    loop.set_default_executor(Threads())
    return loop


@atexit.register
def _close() -> None:
    """Closes the unused loops. It avoids `Runner.close`, which starts a thread, and Python refuses that at its exit."""
    for loop in (runner.get_loop() for runner in _IDLE[forks.depth]):
        if tasks := [task for task in asyncio.all_tasks(loop) if task.cancel()]:
            loop.run_until_complete(asyncio.wait(tasks, timeout=1))
        loop.close()
