"""Counts the asyncio tasks that a handler has given up on, and those that a failed one has left (`left_threads.py`).

Only tasks that the run has started count. Rota cancels one only if the handler was waiting for it when it failed, and no
other run is. Any other task may be meant to go on, for example to send an alert.
"""

from __future__ import annotations

import asyncio
import gc
import subprocess
from collections.abc import Collection
from contextlib import suppress
from contextvars import Context
from functools import cache
from traceback import walk_tb
from typing import TYPE_CHECKING, Any
from weakref import WeakSet

from rota.sched.handlers.callables import is_of_app
from rota.sched.handlers.context import CURRENT
from rota.sched.handlers.exceptions import Suspend
from rota.workers.runtime.left_threads import (
    Started,
    around,
    count,
    count_threads,
    counted,
    current_attempt,
    still_works,
    wrap,
)
from rota.workers.runtime.started_threads import OF_APP, keep_task, note_starts

if TYPE_CHECKING:
    from collections.abc import Callable

_TO_CANCEL: WeakSet[asyncio.Task[Any]] = WeakSet()


def variables_of(task: Any) -> Any:
    """The context variables of a task."""
    if hasattr(task, "get_context"):  # since Python 3.12
        return task.get_context()
    return getattr(task, "_context", None) or next(
        (each for each in gc.get_referents(task) if type(each) is Context), {}
    )


def _is_own(value: Any, *, of_app: bool = True) -> bool:
    """Whether a value is an unfinished task of this run. A library's task may serve other runs, as by reading a connection."""
    if not issubclass(type(value), asyncio.Task) or value.done() or (run := CURRENT.get()) is None:
        return False
    code, variables = getattr(value.get_coro(), "cr_code", None), variables_of(value)
    running = getattr(value.get_coro(), "cr_running", False)
    fits = not of_app or value in OF_APP or bool(code and is_of_app(code))
    return variables.get(CURRENT) is run and not running and fits


def _give_up(task: asyncio.Task[Any], *, awaited: bool = True) -> None:
    _TO_CANCEL.add(task)
    count(task, awaited=awaited)


def count_left(error: BaseException | None) -> None:
    """Counts the tasks that a failed handler has left, and the tasks and programs for which it was waiting."""
    if error is None or isinstance(error, Suspend):
        return
    with suppress(RuntimeError):  # a sync handler has no loop
        for task in filter(_is_own, asyncio.all_tasks()):
            keep_task(task, Started(current_attempt()))
    for _depth in range(4):  # also its causes, such as the cancel that `asyncio.timeout` has converted
        for frame, _ in walk_tb(error.__traceback__):
            if frame.f_globals.get("__name__") in {"subprocess", "asyncio.subprocess"}:
                if isinstance(program := frame.f_locals.get("self"), subprocess.Popen | asyncio.subprocess.Process):
                    still_works(program)
            elif frame.f_code is _WAIT:
                for task in filter(_is_own, frame.f_locals.get("fs", ())):
                    _give_up(task)
        if (error := error.__cause__ or error.__context__) is None:
            return


_WAIT = asyncio.tasks.wait.__code__


def cancel_tasks(attempt: object) -> None:
    """Cancels the tasks that a failed handler was waiting for, as `asyncio.run` would. They may be waiting for the one that failed."""
    for task in counted(attempt):
        if isinstance(task, asyncio.Task) and task in _TO_CANCEL and task.get_loop() is asyncio.get_running_loop():
            waiting = {variables.get(CURRENT) for _, variables in getattr(task, "_callbacks", None) or ()}
            if waiting <= {None, CURRENT.get()}:
                task.cancel()


def _after_gather(_: object, gathering: Any) -> None:
    for child in getattr(gathering, "_children", ()):
        if _is_own(child, of_app=False):
            _give_up(child)


def _shield(shield: Callable[[Any], Any], arg: Any) -> Any:
    for task in filter(_is_own, _gathered(arg := asyncio.ensure_future(arg))) if CURRENT.get() else ():
        count(task, awaited=True)
    return shield(arg)


def _gathered(future: Any) -> list[Any]:
    """The tasks of a `gather` at all depths, or else the future itself."""
    return [task for child in getattr(future, "_children", ()) for task in _gathered(child)] or [future]


def _wait(wait: Callable[..., Any], fs: Any, **options: Any) -> Any:
    """With a timeout, the handler may give up on these tasks. The losers of a race may be meant to run for ever."""
    timed = options.get("timeout") is not None and options.get("return_when") != asyncio.FIRST_COMPLETED
    for task in filter(_is_own, fs) if timed and isinstance(fs, Collection) else ():
        count(task, awaited=True)
    return wait(fs, **options)


def _as_completed(as_completed: Callable[..., Any], fs: Any, **options: Any) -> Any:
    if CURRENT.get() and not (asyncio.isfuture(fs) or asyncio.iscoroutine(fs)):  # it refuses these
        given = dict.fromkeys(fs)
        fs = [asyncio.ensure_future(each) for each in given]
        for task in (task for task in fs if _is_own(task, of_app=task in given)):
            _give_up(task, awaited=options.get("timeout") is not None)
    return as_completed(fs, **options)


@cache
def count_work() -> None:
    """Makes this process count the threads and tasks of its attempts."""
    count_threads()
    note_starts()
    around(asyncio, "shield", _shield)
    around(asyncio, "wait", _wait)
    around(asyncio, "as_completed", _as_completed)
    with suppress(KeyError):
        wrap(vars(asyncio.tasks)["_GatheringFuture"], "set_exception", _after_gather)
