"""Knows the tasks of an async handler (its *branches*), and guesses whether they only wait for steps and waits.

A run that sleeps ends its attempt, so it may sleep only if that cuts off no work. asyncio has no public way to ask what
a task waits for. So `Branches.look` knows a few ways of waiting for other tasks, and takes everything else for work. A
wrong guess therefore keeps a wait in the worker, and changes no result.

The run's tasks and timers are those whose context variables have its `Branches`.
"""

from __future__ import annotations

import asyncio
import gc
import inspect
from contextvars import Context, ContextVar
from functools import cached_property
from itertools import pairwise
from types import AsyncGeneratorType, CoroutineType, FunctionType, GeneratorType, MethodType
from typing import TYPE_CHECKING, Any, NamedTuple, TypeVar

from rota.sched.handlers.callables import is_of_app
from rota.sched.handlers.context import CURRENT
from rota.sched.handlers.exceptions import Suspend
from rota.sched.store.transaction import run_awaited
from rota.workers.runtime.left_tasks import variables_of
from rota.workers.steps.tasks.task_tree import Tree

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator
    from types import FrameType

    from rota.sched.store.transaction import Work

T = TypeVar("T")

BRANCHES: ContextVar[Branches | None] = ContextVar("branches", default=None)
"""The branches of the handler that is running. None inside a step, whose tasks and timers are its own affair."""
LOOK_SECONDS = 0.005
PATIENCE = 30.0
"""The time after which Rota warns of a task that keeps its run from sleeping, or from replaying its steps."""
_RUNNING = {CoroutineType: "cr_running", GeneratorType: "gi_running", AsyncGeneratorType: "ag_running"}
HOPS = 6
"""The number of event loop iterations within which the end of a task reaches the tasks that await it."""


class Look(NamedTuple):
    """The tasks of a run at one moment.

    working: a task that may be doing anything outside the steps.
    locked: a task waits for a lock or semaphore, which another run may hold.
    timed: a timeout is pending, which a sleep would lose.
    """

    tasks: frozenset[asyncio.Task[Any]]
    working: asyncio.Task[Any] | None
    locked: bool
    timed: bool


class Branches:
    """The main task of an attempt, and the tasks that its handler starts outside steps.

    ctx: given for a loop that a sync handler runs itself. Rota learns of that loop only at its first step, and so finds
        the earlier tasks and timers by the run's `ctx`. None of them is the main one.
    """

    ended = woken = False
    """Whether the handler has ended, and whether `wake` has cancelled its main task."""
    changed: asyncio.Future[None] | None = None
    """Done once the attempt has to end. The waits that stay in the worker watch it."""

    def __init__(self, ctx: object = None) -> None:
        self.main, self._ctx, self.loop = None if ctx else asyncio.current_task(), ctx, asyncio.get_running_loop()
        self.calls: set[asyncio.Task[Any] | None] = set()
        """The tasks that are inside a step or a wait."""
        BRANCHES.set(self)

    def _has(self, variables: Any) -> bool:
        return variables.get(BRANCHES, self._ctx and variables.get(CURRENT) is self._ctx and self) is self

    @cached_property
    def tree(self) -> Tree:
        return own_tree(self._ctx, self.loop) if self._ctx else Tree(self.loop)

    async def settle(self) -> None:
        """Yields until the run's tasks have reacted to the latest event, but not for ever."""
        ready = getattr(self.loop, "_ready", None)
        for _ in range(4 if ready is None else 30):
            await hops()
            if ready is not None and not any(self._has(each._context) for each in tuple(ready)):  # noqa: SLF001
                return

    async def look_from_outside(self) -> Look:
        """Looks in a task of its own, because a running task does not show what it is inside of."""

        async def look() -> Look:
            await self.settle()
            return self.look()

        return await self.loop.create_task(look(), context=Context())

    async def held_by_caller(self) -> list[Any]:
        """`held_by` for the current task, if it is not the main one."""
        task: Any = asyncio.current_task()

        async def held() -> list[object]:
            await asyncio.sleep(0)  # an eager task begins while its parent still runs
            return held_by(task)

        return await self.loop.create_task(held(), context=Context()) if task is not self.main else []

    def look(self) -> Look:
        found = (task for task in asyncio.all_tasks() if self._has(variables_of(task)))
        tasks = frozenset(
            task for task in (*found, *self.calls) if task and (task in self.calls or not _is_of_client(task))
        )
        outside = tasks - self.calls
        working = next((task for task in outside if is_working(task, tasks)), None)
        return Look(tasks, working, any(map(is_locked, outside)), not all(each.stands for each in self.tree.pending))

    def holders(self) -> Iterator[asyncio.Task[Any]]:
        """The other tasks, without those that wait for a lock or semaphore. Those inside steps come first."""
        yield from (task for task in self.calls if task and task is not asyncio.current_task())
        for task in self.look().tasks - self.calls:
            if _is_ready(task) or not any(_function(frame).startswith("acquire") for _, frame in _chain(task)):
                yield task

    def suspend(self, look: Look) -> None:
        """Raises Suspend in the tasks that collect others. They would take a suspended wait for one that has ended."""
        for task in look.tasks - self.calls:
            waits = any(_function(frame) == "_wait" for _, frame in _chain(task))
            if not _is_ready(task) and (waits or hasattr(task._fut_waiter, "_children")):  # type: ignore[attr-defined]  # noqa: SLF001
                task._fut_waiter.set_exception(Suspend())  # type: ignore[attr-defined]  # noqa: SLF001
            task.add_done_callback(lambda task: task.cancelled() or task.exception())

    def wake(self, *, failed: bool = False) -> None:
        """Ends the waits that stay in the worker. Cancels the main task if their exceptions do not reach it."""
        if failed and not self.ended:
            self.suspend(self.look())
        if self.changed and not self.changed.done():
            self.changed.set_result(None)
        awaited = getattr(self.main, "_fut_waiter", None)

        def cancel() -> None:
            if self.main and awaited and getattr(self.main, "_fut_waiter", None) is awaited and not self.calls:
                self.woken = self.main.cancel()

        if self.main:
            self.main.get_loop().call_later(0.2, cancel, context=Context())

    def close(self) -> None:
        """Notes that the handler has ended. Drops the reference to its task, or a cycle would keep the run's memory alive."""
        self.ended, self.main = True, None
        if self.changed:
            self.wake()

    async def finish(self) -> None:
        """Waits for the steps that are running, so that they are stored."""
        self.close()
        await hops()
        while self.calls:  # noqa: ASYNC110 - rare, and an event would cost each run
            await asyncio.sleep(LOOK_SECONDS)


async def hops() -> None:
    for _ in range(HOPS):
        await asyncio.sleep(0)


async def in_branch(work: Work[T]) -> T:
    """Awaits `work` in a coroutine of this module, so that `_is_of_client` is false for a task that runs it."""
    return await run_awaited(work)


def own_tree(ctx: Any, loop: asyncio.AbstractEventLoop) -> Tree:
    """The tree of a loop that a sync handler runs itself."""
    attempt = ctx._whole  # noqa: SLF001 - it is no part of `Context`
    if not (tree := next((each for each in attempt.trees if each.loop is loop), None)):
        tree = Tree(loop, str(attempt.steps.seen if attempt.steps else 0))
        attempt.trees = (*(each for each in attempt.trees if not each.loop.is_closed()), tree)
    return tree


def _chain(task: asyncio.Task[Any]) -> Iterator[tuple[Any, FrameType | None]]:
    """The coroutines that a task awaits one inside the other, each with its frame.

    A running task has none. Python 3.11 can crash if one asks a running coroutine what it awaits.
    """
    part: Any = task.get_coro()
    while part is not None and not getattr(part, "cr_running", False):
        if type(part).__name__ in {"async_generator_asend", "async_generator_athrow"}:
            part = gc.get_referents(part)[0]
        yield part, getattr(part, "cr_frame", None) or getattr(part, "ag_frame", None)
        part = getattr(part, "cr_await", None) or getattr(part, "ag_await", None)


def held_by(task: asyncio.Task[Any]) -> list[Any]:
    """The objects of a suspended task's coroutines, including the exits of their open `with` blocks."""
    return gc.get_referents(*(part for part, _ in _chain(task)))


def entered(held: list[Any]) -> Iterator[Any]:
    """The objects of the open `async with` blocks among `held_by`. Since Python 3.14, each lies next to its unbound exit."""
    for method, following in pairwise([*held, None]):
        function, owner = (method.__func__, method.__self__) if type(method) is MethodType else (method, following)
        if type(function) is FunctionType and function.__name__ == "__aexit__":
            yield owner
            if type(owner).__name__ == "_AsyncGeneratorContextManager":
                yield from entered(gc.get_referents(vars(owner)["gen"]))


def handled_by(task: asyncio.Task[Any]) -> BaseException | None:
    """`sys.exception()` for a suspended task. A coroutine lists that error as the last of its objects."""
    last = [each for part, frame in _chain(task) if frame for each in gc.get_referents(part)[-1:]]
    return next((each for each in reversed(last) if isinstance(each, BaseException)), None)


def handled_above(task: asyncio.Task[Any]) -> BaseException | None:
    """The error that a running task is handling in a coroutine through which asyncio has just thrown another error.

    Until the task's next suspension, `sys.exception()` does not see those coroutines. Each lists the one that it awaits, and
    then its own error, as the last of its objects. While a coroutine runs itself, it does not list them.
    """
    part: Any = task.get_coro()
    found = None
    for _ in range(200):
        *_, below, last = None, None, *gc.get_referents(part)
        error, part = (last, below) if isinstance(last, BaseException | None) else (None, last)
        if type(part).__name__ in {"async_generator_asend", "async_generator_athrow", "coroutine_wrapper"}:
            part = gc.get_referents(part)[0]
        if not (type(part) in _RUNNING and getattr(part, _RUNNING[type(part)])):
            break
        found = found if error is None else error
    return found


def _module(frame: FrameType | None) -> str:
    return str(frame.f_globals.get("__name__")) if frame else ""


def _function(frame: FrameType | None) -> str:
    """The name of a frame's function if it is one of asyncio or anyio."""
    return frame.f_code.co_name if frame and _module(frame).startswith(("asyncio.", "anyio.")) else ""


def _is_of_client(task: asyncio.Task[Any]) -> bool:
    """Whether a client of Rota has started a task. Such a task may outlive the run."""
    modules = (_module(frame) for _, frame in _chain(task))
    return next((each for each in modules if not each.startswith("sentry_sdk")), "").startswith("rota.sched.")


def _is_ready(task: Any) -> bool:
    return (awaited := getattr(task, "_fut_waiter", None)) is None or awaited.done()


def frames_of(task: asyncio.Task[Any]) -> list[FrameType]:
    return [frame for _, frame in _chain(task) if frame and frame.f_code.co_name != "wait"]


def waits_in(task: Any, kind: type) -> bool:
    """Whether a task waits in a method of one of asyncio's classes."""
    return any(isinstance(frame.f_locals.get("self"), kind) for _, frame in _chain(task) if frame and _function(frame))


def is_locked(task: Any) -> bool:
    return not _is_ready(task) and any(_function(frame).startswith("acquire") for frame in frames_of(task)[-1:])


def ends_failed_group(task: Any) -> bool:
    """Whether a task has finished the body of a task group in which a task has failed."""
    return any(
        _function(each) and getattr(each.f_locals.get("self"), "_aborting", False) for each in frames_of(task)[-1:]
    )


def is_idle(task: Any) -> bool:
    """Whether a task waits for an event, a queue or a plain future of the app. Libraries also use those to wait for a socket."""
    frames = [] if _is_ready(task) else [frame for _, frame in _chain(task) if frame]
    callers = (
        frame
        for frame in reversed(frames)
        if not _module(frame).startswith(("asyncio.", "anyio.streams.memory", "anyio.abc"))
    )
    caller = next((frame for frame in callers if _function(frame) != "wait"), None)  # anyio wraps the event
    waits = any(_module(frame) in {"asyncio.locks", "asyncio.queues"} for frame in frames[-1:])
    if frames and caller is frames[-1]:  # the future of a thread has a second callback
        waits = type(future := task._fut_waiter) is asyncio.Future and len(future._callbacks or ()) == 1  # noqa: SLF001
    return waits and (caller is None or is_of_app(caller.f_code))


def is_working(task: Any, tasks: Collection[object]) -> bool:
    """Whether a task may do anything but wait for a lock or for some of `tasks`."""
    if _is_of_client(task) or is_locked(task):
        return False
    return _is_ready(task) or not all(each in tasks for each in _awaited(task, tasks))


def awaited_tasks(task: Any, tasks: Collection[object]) -> set[asyncio.Task[Any]]:
    """A task, those of `tasks` that it awaits, and so on."""
    found, left = set(), [task] if task and not task.done() else []
    while left:
        found.add(task := left.pop())
        left += (
            [] if _is_ready(task) else [each for each in _awaited(task, tasks) if each in tasks and each not in found]
        )
    return found


def _awaited(task: Any, tasks: Collection[object]) -> Iterator[Any]:
    """The unfinished tasks and other futures for which a suspended task waits."""
    awaited, frames = [task._fut_waiter], frames_of(task)  # noqa: SLF001
    if len(frames) > 1 and (_function(frames[-2]), _function(frames[-1])) == ("_wait_for_one", "get"):
        frames = frames[:-1]
    names = frames[-1].f_locals if frames else {}
    match _function(frames[-1] if frames else None):
        case "_wait":
            awaited = list(names.get("fs", awaited))
        case "wait_for" | "_cancel_and_wait" if "waiter" in names:  # Python 3.11
            awaited = [names.get("fut")]
        case "_wait_for_one":
            awaited = list(
                getattr(names.get("self"), "_todo", None) or _to_complete(names.get("done"), tasks) or awaited
            )
        case "__aexit__" | "_aexit":
            awaited = list(getattr(names.get("self"), "_tasks", awaited))
    return (source for each in awaited for source in _sources(each))


def _to_complete(queue: object, tasks: Collection[Any]) -> Any:
    """The futures that an `as_completed` with this queue still waits for, before Python 3.13."""
    callbacks = (each for task in tasks for each, _ in task._callbacks or () if inspect.isfunction(each))  # noqa: SLF001
    closures = (inspect.getclosurevars(each).nonlocals for each in callbacks if each.__name__ == "_on_completion")
    return next((each.get("todo") for each in closures if each.get("done") is queue), None)


def _sources(future: Any) -> list[Any]:
    """The unfinished futures that a future gathers or shields, or else that future itself."""
    if asyncio.isfuture(future) and future.done():
        return []
    if children := getattr(future, "_children", None):
        return [source for each in children for source in _sources(each)]
    for callback, _ in getattr(future, "_callbacks", None) or ():
        if getattr(callback, "__qualname__", "") == "shield.<locals>._outer_done_callback":
            return _sources(inspect.getclosurevars(callback).nonlocals.get("inner"))
    return [future]
