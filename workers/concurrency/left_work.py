"""Knows the calls and tasks of each attempt, so that its end can wait for them (`workers/deferred_ends.py`).

Rota learns of a call from the executor that gets it, and of a task from its own event loop. It knows no other code.
"""

import asyncio
import logging
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable, Collection
from concurrent.futures import Future, ThreadPoolExecutor
from contextvars import Context, ContextVar, copy_context
from functools import cache, partial
from typing import Any

from rota.sched.base.durations import duration_text
from rota.sched.base.replacements import replace
from rota.sched.handlers.context import AS_CALLER, CURRENT
from rota.workers.concurrency.forks import running_loop

type Attempt = Any  # the package `attempts` imports this one
type Unfinished = Future[Any] | asyncio.Task[Any]

log = logging.getLogger("rota.workers.executor")

AFTER_SUCCESS, AFTER_FAILURE = 10.0, 60.0
"""The longest waits for an attempt's tasks, in seconds. A task may be meant to run for ever, as that of a connection pool is."""
_GOES_ON = (
    "run %s: its %s is still running after %s, and may now overlap with the next job. Await or cancel it in the handler. "
    "If it serves many runs, start it in a worker hook"
)
_POOL_CALL: ContextVar[PoolCall | None] = ContextVar("pool call", default=None)


class PoolCall:
    """A call that an attempt has given to a ThreadPoolExecutor.

    thread: the thread that runs it, or 0 before it begins.
    pool, room: the id of the pool, and its number of threads.
    """

    thread = 0

    def __init__(self, attempt: Attempt, pool: ThreadPoolExecutor) -> None:
        self.attempt: Attempt | None = attempt
        self.pool, self.room = id(pool), getattr(pool, "_max_workers", 0)
        self._variables = AS_CALLER.get()(copy_context)

    def run(self, function: Callable[[], Any]) -> Any:
        self.thread = threading.get_ident()
        try:
            with _POOL_CALL.set(self), AS_CALLER.set(self._as_caller):
                return function()
        finally:
            self.attempt, self._variables = None, Context()

    def _as_caller(self, function: Callable[..., Any], *args: Any) -> Any:
        lends = CURRENT.get() is None and self.attempt and not self.attempt.over
        return self._variables.copy().run(function, *args) if lends else function(*args)


def current_attempt(variables: Context | None = None) -> Attempt | None:
    """The attempt for which the caller works, or else the code that has these context variables."""
    if variables is None:
        return getattr(CURRENT.get(), "_whole", None) or getattr(_POOL_CALL.get(), "attempt", None)
    return getattr(variables.get(CURRENT), "_whole", None) or getattr(variables.get(_POOL_CALL), "attempt", None)


def count(work: Unfinished, attempt: Attempt | None, call: PoolCall | None = None) -> None:
    """Counts a call or task for an attempt, until it is done."""
    if attempt is not None:
        attempt.execution.unfinished[work] = call
        forget = partial(_forget, attempt.execution.unfinished)
        if isinstance(work, Future):
            work.add_done_callback(forget)
        else:
            work.add_done_callback(forget, context=Context())  # it is no callback of the handler


def _forget(known: dict[Unfinished, Any], work: Unfinished) -> None:
    known.pop(work, None)


def left_by(attempt: Attempt) -> list[Unfinished]:
    """The calls and tasks for which the end of an attempt still has to wait. The time for its tasks begins with the first question."""
    left = [work for work in attempt.execution.unfinished.copy() if not work.done()]
    calls: list[Unfinished] = [work for work in left if isinstance(work, Future)]
    asker = asyncio.current_task() if running_loop() else None
    tasks = [
        work for work in left if isinstance(work, asyncio.Task) and work is not asker and work.get_loop().is_running()
    ]
    if not tasks or attempt.only_sleeps:
        return calls
    failed = attempt.execution.phase in {"raised", "given_up"} and not attempt.asleep
    seconds = AFTER_FAILURE if failed else AFTER_SUCCESS
    attempt.execution.waits_since = attempt.execution.waits_since or time.monotonic()
    if time.monotonic() < attempt.execution.waits_since + seconds:
        return [*calls, *tasks]
    for task in tasks:
        _forget(attempt.execution.unfinished, task)
    log.warning(_GOES_ON, attempt.run.key, names_of(tasks), duration_text(seconds))
    return calls


def names_of(left: Collection[Unfinished]) -> str:
    names = {
        f"task {getattr(work.get_coro(), '__qualname__', '')!r}" if isinstance(work, asyncio.Task) else "call in a pool"
        for work in left
    }
    return ", ".join(sorted(names)[:3])


def pool_works(attempt: Attempt, parked: Collection[int]) -> bool:
    """Whether a pool runs a call of an attempt, or is about to. The threads that are `parked` do not count."""
    calls = [call for future, call in attempt.execution.unfinished.copy().items() if call and not future.done()]
    busy = Counter(call.pool for call in calls if call.thread)
    return any(call.thread not in parked if call.thread else busy[call.pool] < call.room for call in calls)


def watch_generators() -> None:
    """Keeps an attempt from ending in the moment between leaving an async generator and the task that closes it."""
    loop, close = asyncio.get_running_loop(), sys.get_asyncgen_hooks().finalizer

    def finalize(generator: Any) -> None:
        if close:
            close(generator)
        if running_loop() is loop and (attempt := current_attempt()):
            count(moment := Future[None](), attempt)
            loop.call_soon_threadsafe(moment.set_result, None)

    if getattr(close, "__module__", None) != __name__:
        sys.set_asyncgen_hooks(finalizer=finalize)


def _submit(submit: Callable[..., Future[Any]], pool: Any, function: Any, /, *args: Any, **more: Any) -> Future[Any]:
    attempt, call = current_attempt(), None
    if attempt is None or "Interpreter" in type(pool).__name__:  # that pool pickles its calls
        future = submit(pool, function, *args, **more)
    else:
        future = submit(pool, (call := PoolCall(attempt, pool)).run, partial(function, *args, **more))
    count(future, attempt, call)
    return future


@cache
def watch_pools() -> None:
    """Lets this process know the calls that its attempts give to a ThreadPoolExecutor."""
    replace("concurrent.futures.thread:ThreadPoolExecutor.submit", _submit)
