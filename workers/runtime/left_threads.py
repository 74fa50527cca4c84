"""Knows which threads still work for an attempt, so that its end can wait for them (`workers/held_ends.py`).

Work counts if the handler has waited for it in vain. If the attempt has failed, the other calls that it has given to a
pool count, too. After a success they do not, because the handler has meant them to run in the background, perhaps for
ever. The other tasks of an `asyncio.gather` that has raised count as well.
"""

from __future__ import annotations

import asyncio
import sys
import threading
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from functools import cache, wraps
from multiprocessing.pool import ApplyResult
from typing import TYPE_CHECKING, Any

from rota.sched.handlers.context import CURRENT

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    Work = Future[Any] | asyncio.Future[Any] | threading.Thread | ApplyResult[Any]

_WORK: dict[Work, tuple[Any, bool]] = {}
"""Each unfinished call, task or thread, with its attempt, and whether that has waited for it."""
_DONE = Future.done


def works_for(attempt: object, *, failed: bool) -> bool:
    own = (work for work, (owner, awaited) in _WORK.copy().items() if owner is attempt and (awaited or failed))
    return any(map(_is_working, own))


def _is_working(work: Work) -> bool:
    if isinstance(work, asyncio.Future):
        return not work.done() and work.get_loop().is_running()
    if isinstance(work, ApplyResult):  # a pool that is terminated gives no results, but its threads work on
        workers = getattr(getattr(work, "_pool", None), "_pool", ())
        return not work.ready() and any(worker.is_alive() for worker in workers)
    return work.is_alive() if isinstance(work, threading.Thread) else not _DONE(work)


def count(work: Work, *, awaited: bool) -> None:
    if (attempt := getattr(CURRENT.get(), "_whole", None)) is not None and not attempt.over:
        _WORK[work] = attempt, awaited
        if isinstance(work, Future | asyncio.Future):
            work.add_done_callback(lambda done: _WORK.pop(done, None))
        else:
            for ended in [each for each in _WORK.copy() if not (asyncio.isfuture(each) or _is_working(each))]:
                _WORK.pop(ended, None)


def cancel_tasks(attempt: object) -> None:
    """Cancels the counted tasks of a handler that has failed, as `asyncio.run` would. They may be waiting for the one that failed."""
    for work, (owner, _) in _WORK.copy().items():
        if owner is attempt and isinstance(work, asyncio.Future) and work.get_loop() is asyncio.get_running_loop():
            work.cancel()


def _after_gather(_: object, gathering: Any) -> None:
    for child in getattr(gathering, "_children", ()):
        if not child.done():
            count(child, awaited=True)


def _after_poll(done: bool, future: Future[Any]) -> None:  # noqa: FBT001 - a result
    """A handler that has seen an unfinished call may go on without it."""
    if not done and future in _WORK:
        _gives_up()


def _awaited(*futures: Future[Any]) -> None:
    for future in futures:
        if (known := _WORK.get(future)) and not known[1]:
            _WORK[future] = known[0], True
            future.add_done_callback(lambda done: _WORK.pop(done, None))  # it may have ended just now


def _gives_up(**how: bool) -> bool:
    """Tells the caller's run that it stops waiting for a thread. Returns False if it has to wait again instead."""
    note = getattr(type(run := CURRENT.get()), "_gives_up", None)
    return note is None or note(run, **how)


def _wrap_timed(owner: Any, name: str, works: Callable[[Any], bool]) -> None:
    """Wraps a method that waits for a future or thread. `works` notes the wait, and says whether it was in vain."""

    @wraps(inner := getattr(owner, name))
    def outer(work: Any, timeout: float | None = None) -> Any:
        while True:
            try:
                result = inner(work, timeout)
            except TimeoutError:
                if not works(work) or _gives_up(may_wait=True):
                    raise
            else:
                if not works(work) or _gives_up(may_wait=True):
                    return result

    setattr(owner, name, outer)


def _future_works(future: Future[Any]) -> bool:
    _awaited(future)
    return not _DONE(future)


def _still_works(work: Work) -> bool:
    if works := _is_working(work):
        count(work, awaited=True)
    return works


def _after_cancel(_: object, future: Future[Any]) -> None:
    if _future_works(future) or future.cancelled():
        _gives_up()


def _before_wait(waiter: Any, futures: Iterable[Future[Any]]) -> None:
    """Follows the set-up of `wait` and `as_completed`."""
    _awaited(*futures)
    if waiter and CURRENT.get():
        inner = waiter.event.wait

        def wait(timeout: float | None = None) -> bool:
            while not (ended := inner(timeout)) and not _gives_up(may_wait=True):
                pass
            if ended and type(waiter).__name__ == "_FirstCompletedWaiter":
                _gives_up(race=True)
            return bool(ended)

        waiter.event.wait = wait


def _wrap(owner: Any, name: str, after: Callable[..., object]) -> None:
    """Makes a function also call `after`, with its result, or None if it has raised, and its first argument."""

    @wraps(inner := getattr(owner, name))
    def outer(first: Any, /, *args: Any, **kwargs: Any) -> Any:
        result = None
        try:
            return (result := inner(first, *args, **kwargs))
        finally:
            after(result, first)

    setattr(owner, name, outer)


@cache
def count_threads() -> None:
    """Lets `works_for` also know an app's own pools and threads, and those of anyio, which Starlette and FastAPI use."""
    _wrap(ThreadPoolExecutor, "submit", lambda future, _: count(future, awaited=False) if future else None)
    _wrap_timed(Future, "result", _future_works)
    _wrap_timed(Future, "exception", _future_works)
    _wrap(Future, "cancel", _after_cancel)
    _wrap(Future, "done", _after_poll)
    with suppress(KeyError):
        _wrap(vars(asyncio.tasks)["_GatheringFuture"], "set_exception", _after_gather)
    _wrap(sys.modules[Future.__module__], "_create_and_install_waiters", _before_wait)
    _wrap_timed(threading.Thread, "join", _still_works)
    _wrap_timed(ApplyResult, "wait", _still_works)
    with suppress(KeyError):
        run_sync = (to_thread := sys.modules["anyio.to_thread"]).run_sync

        def counted(function: Callable[..., Any], *args: Any) -> Any:
            count(running := Future[None](), awaited=True)
            try:
                return function(*args)
            finally:
                running.set_result(None)

        to_thread.run_sync = wraps(run_sync)(lambda *args, **options: run_sync(counted, *args, **options))  # type: ignore[attr-defined]
