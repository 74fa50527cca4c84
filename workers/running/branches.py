"""Coordinates the tasks of an async handler, in which steps and waits can run side by side.

A *step* is a function whose result is stored. A *wait* is `ctx.asleep` or `ctx.await_for`, and can put the run to
sleep. A run that sleeps ends its attempt. When it resumes, the handler starts again, and stored steps return their
results without running. This module keeps that replay correct for a handler with several tasks (its "branches"):

- The run sleeps only when each task is in a wait, or awaits other tasks. Otherwise the sleep would cut off work, or
  hide an error.
- Steps return in the order in which the store has ended them. So a race has the same winner the first time and at each
  resume.
- A step that is running when the handler ends is still stored.
"""

from __future__ import annotations

import asyncio
import heapq
import time
from contextlib import contextmanager
from contextvars import ContextVar
from itertools import count
from typing import TYPE_CHECKING, Any
from weakref import WeakSet

from rota.sched.base.errors import Refused
from rota.sched.handlers.exceptions import NoRetry

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterator

    from rota.sched.model.steps import Step

BRANCHES: ContextVar[Branches | None] = ContextVar("branches", default=None)
"""The branches of the handler that is running. None inside a step, so Rota does not track the tasks that a step starts."""
LOOK_SECONDS = 0.005
PATIENCE = 30.0
"""The longest time for which a task that works outside any step may keep the run from sleeping. The run then dies."""
HOPS = 6
"""The number of event loop iterations within which the end of a task reaches the tasks that await it."""
_AWAITING_OTHERS = {"_wait", "_wait_for_one", "wait_for", "__aexit__", "_aexit", "acquire"}
"""The functions of asyncio in which a task waits for other tasks, and not for the outside world."""


class _Noting:
    """A task factory that reports each new task to the handler's `Branches`. It calls the factory that the loop had before."""

    def __init__(self, before: Any) -> None:
        self._before = before or (lambda loop, coroutine, **options: asyncio.Task(coroutine, loop=loop, **options))

    def __call__(self, loop: Any, coroutine: Any, **options: Any) -> Any:
        task = self._before(loop, coroutine, **options)
        if (branches := BRANCHES.get()) is not None and not _module(coroutine).startswith("rota.sched."):
            branches.note(task)
        return task


class Ending:
    """A step or a wait whose end is being stored.

    Several can be stored at once. They return to the handler in the order in which the store has ended them, as they
    will when the run resumes.

    others: the endings of this attempt that have begun and have not returned.
    begun: the request was sent, so the store may have ended the step.
    place: its position in that order. None if it has not been read from the store, or the step will not return.
    placed: set when it has its `place`, or is `gone`.
    gone: set when it has returned, or will not return.
    """

    def __init__(self, others: set[Ending]) -> None:
        self.others, self.begun = others, False
        self.place: tuple[bool, str, int] | None = None
        self.placed, self.gone = asyncio.Event(), asyncio.Event()

    def begin(self) -> None:
        """Call this before the request to the store. Any thread may call it."""
        self.begun = True
        self.others.add(self)

    async def take_turn(self, read: Callable[[], Awaitable[list[Step]]]) -> None:
        """Waits until all steps that the store has ended earlier have returned.

        A step that begins its commit after this call ends later than this one, so there is no need to wait for it.
        """
        if others := self.others - {self}:
            self.place = mine = _place(next(iter(await read()), None))
            self.placed.set()
            for other in others:
                await other.placed.wait()
                if other.place is not None and other.place < mine:
                    await other.gone.wait()
        for _ in range(HOPS):
            await asyncio.sleep(0)

    def leave(self) -> None:
        self.others.discard(self)
        self.placed.set()
        self.gone.set()


class Branches:
    """The main task of an attempt, and the tasks that its handler starts outside steps after this object was created."""

    running = 0
    """The number of steps and waits that have begun and not ended."""
    ended = False
    _tasks: WeakSet[asyncio.Task[Any]] | None = None
    _turns: asyncio.Task[None] | None = None

    def __init__(self) -> None:
        loop = asyncio.get_running_loop()
        if type(factory := loop.get_task_factory()) is not _Noting:
            loop.set_task_factory(_Noting(factory))
        self._first = asyncio.current_task()
        self._waiting: set[object] = set()
        self._line: list[tuple[tuple[bool, str, int], int, asyncio.Future[None]]] = []
        self._arrivals = count()
        BRANCHES.set(self)

    def note(self, task: asyncio.Task[Any]) -> None:
        if self._tasks is None:
            self._tasks = WeakSet()
        self._tasks.add(task)

    @contextmanager
    def inside(self) -> Iterator[None]:
        """Surrounds a step or a wait."""
        before = BRANCHES.set(None)
        self.running += 1
        try:
            yield
        finally:
            self.running -= 1
            BRANCHES.reset(before)

    async def take_turn(self, name: str, stored: Step | None) -> None:
        """Waits until the steps that were stored earlier have returned. A new step comes after all stored ones."""
        if self._tasks:
            turn = asyncio.get_running_loop().create_future()
            heapq.heappush(self._line, (_place(stored), next(self._arrivals), turn))
            if self._turns is None or self._turns.done():
                self._turns = asyncio.create_task(self._give_turns())
            await turn
        if self.ended:
            raise Refused(f"step {name!r} cannot begin, because its handler has ended: let the handler await its tasks")

    async def _give_turns(self) -> None:
        replayed = True
        while self._line:
            for _ in range(HOPS if replayed else 0):
                await asyncio.sleep(0)
            (new, _, _), _, turn = heapq.heappop(self._line)
            replayed = not new
            if not turn.done():
                turn.set_result(None)

    async def until_idle(self, name: str, asleep: Callable[[], object]) -> None:
        """Waits until the run can sleep. Raises the unhandled exception of a task, because the sleep would hide it."""
        self._waiting.add(me := asyncio.current_task())
        try:
            calm, since = 0, time.monotonic()
            while calm < HOPS and not asleep():
                if self.ended:
                    raise asyncio.CancelledError
                if self.running > len(self._waiting):
                    since = time.monotonic()
                elif (working := self._working()) is None:
                    calm += 1
                    await asyncio.sleep(0)
                    continue
                elif time.monotonic() - since > PATIENCE:
                    raise NoRetry(
                        f"the run cannot sleep in step {name!r}, because {getattr(working.get_coro(), '__qualname__', working)} has "
                        f"worked outside the steps for {PATIENCE:g} s: move that work into a step, or end its task before the wait"
                    )
                calm = 0
                await asyncio.sleep(LOOK_SECONDS)
            for task in () if asleep() else self._tasks or ():
                if getattr(task, "_log_traceback", False):  # its exception was never retrieved
                    task.result()
            if me is not None:  # it will raise Suspend, which asyncio must not log as an unretrieved exception
                me.add_done_callback(lambda task: task.cancelled() or task.exception())
        finally:
            self._waiting.discard(me)

    def _working(self) -> asyncio.Task[Any] | None:
        tasks = (task for task in (self._first, *(self._tasks or ())) if task and task not in self._waiting)
        return next((task for task in tasks if not (task.done() or _awaits_others(task))), None)

    def close(self) -> None:
        """Notes that the handler has ended. Drops the references to its tasks, or a cycle would keep the run's memory alive."""
        self.ended, self._first, self._turns = True, None, None

    async def finish(self) -> None:
        """Waits for the steps that are running."""
        self.close()
        while self.running:  # noqa: ASYNC110 - rare, and an event would cost each run
            await asyncio.sleep(LOOK_SECONDS)


def _place(stored: Step | None) -> tuple[bool, str, int]:
    return (False, stored.ended_at, stored.number) if stored and stored.ended_at else (True, "", 0)


def _module(coroutine: Any) -> str:
    return str(frame.f_globals.get("__name__")) if (frame := getattr(coroutine, "cr_frame", None)) else ""


def _awaits_others(task: Any) -> bool:
    """Whether a task only waits for other tasks.

    This relies on private names of asyncio (`_AWAITING_OTHERS`). If those change, the task counts as working, and its
    run dies after PATIENCE seconds instead of sleeping.
    """
    if (awaited := getattr(task, "_fut_waiter", None)) is None or awaited.done():
        return False
    if isinstance(awaited, asyncio.Task) or type(awaited).__name__ == "_GatheringFuture":
        return True
    names, coroutine = [], task.get_coro()
    while hasattr(coroutine, "cr_await"):
        names.append(coroutine.__name__ if _module(coroutine).startswith("asyncio.") else "")
        coroutine = coroutine.cr_await
    return "_wait_for_one" in names or (bool(names) and names[-1] in _AWAITING_OTHERS)
