"""Runs handlers.

Async handlers run as tasks of the event loop, isolated handlers in processes, and other sync handlers in threads. An
async handler takes a thread as well if its framework keeps state per thread, as Django does (`thread_hook`).

Waking a thread takes longer than a short handler runs. So the executor wakes only one thread, and this thread wakes the next if
there is more work. Short handlers then need only a few threads, while handlers that block soon occupy all of them. Results return
to the event loop in batches, with at most one pending call into the loop.
"""

import asyncio
import logging
import math
import queue
import threading
import time
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine, Iterable
from contextlib import suppress
from contextvars import copy_context
from dataclasses import dataclass
from types import TracebackType
from typing import Any

from rota.workers.concurrency.left_work import left_by, watch_generators
from rota.workers.concurrency.run_threads import RunThread
from rota.workers.concurrency.time_limit import TimeLimit
from rota.workers.execution.call_handler import WAITING, StartVariables
from rota.workers.execution.failure_log import in_run, release, where_task, where_thread
from rota.workers.execution.shared_calls import Gathering
lazy from rota.workers.attempts.attempt import Attempt
lazy from rota.workers.execution.context import RunContext
lazy from rota.workers.execution.isolated import Isolated

log = logging.getLogger("rota.workers.executor")

PATIENCE = 5.0
"""The time in seconds that a thread has to end after its timeout, and a coroutine after its cancel."""

Ended = tuple["Attempt", Any, BaseException | None]
"""An attempt, with the value that its handler has returned, or the exception that it has raised."""


@dataclass(eq=False)
class Executor:
    """Runs attempts.

    size: the number of threads. The number of tasks is not limited.
    context: creates the context of an attempt.
    isolated: runs attempts in processes.
    ended: is called in the event loop with each batch of ended attempts.
    """

    size: int
    context: Callable[[Attempt], RunContext]
    isolated: Isolated
    ended: Callable[[list[Ended]], None]

    def __post_init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        watch_generators()
        self._start_variables = StartVariables(copy_context(), self._wait)
        self._todo: deque[Attempt] = deque()
        self._calls: queue.SimpleQueue[bool] = queue.SimpleQueue()
        """Wakes idle threads. True makes one of them work, False makes one of them end."""
        self._calling = False
        """Whether a wake-up is pending."""
        self._called: dict[Attempt, int] = {}
        """The attempts that are running in threads, each with the id of its thread."""
        self._giving_up = threading.Lock()
        self._done: deque[Ended] = deque()
        self._delivering = False
        self._tasks: dict[Attempt, asyncio.Task[Any]] = {}
        self._cancelled_at: dict[Attempt, float] = {}
        self._expired_at: dict[Attempt, float] = {}
        """When the timeout has cancelled each coroutine. Behind a blocked loop, that is long after its deadline."""
        self.stuck: set[Attempt] = set()
        """The attempts that `give_up_overdue` has ended, but whose handlers are still running."""
        self.runs = 0
        """The number of attempts that were submitted to run in this process. Isolated attempts do not count."""
        self.gathering = Gathering(self.size, self._count_others, self._start_task)
        for _ in range(self.size):
            self._start_thread()

    def _start_thread(self) -> None:
        threading.Thread(target=self._pull, name="handler", daemon=True).start()

    def submit(self, attempts: Iterable[Attempt]) -> None:
        """Starts async attempts at once, and others as soon as a thread or process is free."""
        items = []
        for attempt in attempts:
            isolated = attempt.isolated
            self.runs += not isolated
            if attempt.handler.items and not isolated:
                items.append(attempt)
            elif isolated or attempt.in_loop:
                self._start_task(attempt)
            elif attempt.run.paced:
                self._todo.appendleft(attempt)
            else:
                self._todo.append(attempt)
        self._call_thread()
        self.gathering.add(items)

    def _start_task(self, attempt: Attempt) -> None:
        attempt.execution.variables = self._start_variables.copy()
        self._tasks[attempt] = self._loop.create_task(self._run_async(attempt), context=attempt.execution.variables)

    def _count_others(self) -> int:
        """The number of attempts that take a slot, apart from those in shared calls."""
        active = {*self._called.copy(), *self._todo.copy(), *self._tasks} - self.stuck
        return sum(attempt.execution.shared_call is None for attempt in active)

    def _pass_on(self, ended: list[Ended]) -> None:
        if self.gathering.waiting or self.gathering.started:
            self.gathering.note_ends(attempt for attempt, _, _ in ended)
        self.ended(ended)

    def _call_thread(self) -> None:
        if self._todo and not self._calling:
            self._calling = True
            self._calls.put(True)

    def unstarted(self) -> list[Attempt]:
        """Removes and returns the attempts that no thread has started yet."""
        return [*iter(self._next, None), *self.gathering.unstarted()]

    def waiting_since(self, before: float) -> list[Attempt]:
        """Removes and returns the attempts that began before this time, and still wait for a thread or a process."""
        found = [attempt for attempt in self.isolated.waiting if attempt.began < before]
        for attempt in found:
            self.abandon(attempt)
        for attempt in self._todo.copy():
            if attempt.began < before:
                with suppress(ValueError):  # a thread has just taken it
                    self._todo.remove(attempt)
                    found.append(attempt)
        return found

    def works(self, attempt: Attempt) -> bool:
        """Whether any code of an attempt is running: its thread, its task, its process, or a call or task that it has left."""
        task = self._tasks.get(attempt)
        return (
            attempt in self._called
            or (task is not None and not task.done())
            or bool(attempt.execution.unfinished and left_by(attempt))
        )

    def abandon(self, attempt: Attempt) -> None:
        """Cancels an async or isolated attempt whose result is no longer needed. Threads cannot be stopped."""
        task = self._tasks.get(attempt)
        if attempt.cancelled and self.gathering.take_out(attempt):
            self._report((attempt, None, asyncio.CancelledError()))
        elif task is not None:
            self._cancelled_at[attempt] = time.monotonic()
            task.cancel()

    def give_up_overdue(self) -> None:
        """Ends attempts whose thread or coroutine should have ended PATIENCE seconds ago, as if the handler had raised an error.

        The store rejects later writes of these handlers. A new thread replaces each stuck one.
        """
        now = time.monotonic()
        for attempt in [a for a in self._tasks if a.lingered and a not in self._cancelled_at]:
            self.abandon(attempt)
        for attempt in [*self._called.copy(), *(a for a in self._tasks if not a.isolated)]:
            error = None if attempt.execution.phase == "given_up" else self._overdue(attempt, now - PATIENCE)
            with self._giving_up:
                if error is None or not (attempt in self._called or attempt in self._tasks):
                    continue
                attempt.execution.phase = "given_up"
                attempt.execution.took = now - (attempt.execution.started or attempt.began)
                self.stuck.add(attempt)
            why = "run %s: giving up on its handler, which is still running after its timeout or cancel"
            in_run(attempt, log.error, why, attempt.run.key)
            if not attempt.in_loop:
                self._start_thread()
            self._pass_on([(attempt, None, error.with_traceback(self._where(attempt)))])

    def _overdue(self, attempt: Attempt, before: float) -> BaseException | None:
        """Returns the error of an attempt that should have ended `before`. None if it still has time."""
        deadline = (attempt.execution.started or math.inf) + (attempt.timeout or math.inf)
        if (self._expired_at.get(attempt, math.inf) if attempt in self._tasks else deadline) < before:
            return attempt.timed_out()
        return (
            asyncio.CancelledError() if self._cancelled_at.get(attempt, attempt.lingered or before) < before else None
        )

    def _where(self, attempt: Attempt) -> TracebackType | None:
        """Returns the place at which a handler is stuck."""
        if attempt in self._tasks:
            return where_task(self._tasks[attempt], attempt)
        return where_thread(self._called.get(attempt, 0), below=Executor._call.__code__)

    def close(self) -> None:
        """Ends the threads. A busy thread ends after its current attempt."""
        for _ in range(self.size):
            self._calls.put(False)

    @property
    def stuck_coroutines(self) -> int:
        """The number of async handlers that were given up, and are still running. The other `stuck` attempts hang in threads."""
        return sum(attempt.handler.is_async and attempt in self._tasks for attempt in self.stuck.copy())

    @property
    def busy(self) -> bool:
        """Whether a thread or coroutine is still running a handler, and so cannot be ended from outside."""
        return bool(self._called or self._coroutines())

    @property
    def ending(self) -> bool:
        """Whether any coroutine may still end, because it has not been given up."""
        return not all(attempt.execution.phase == "given_up" for attempt in self._coroutines())

    def _coroutines(self) -> list[Attempt]:
        return [a for a, task in self._tasks.items() if not (a.isolated or task.done())]

    def _pull(self) -> None:
        while self._calls.get():
            self._calling = False  # has to come first, so that an attempt that arrives later triggers another call
            while (attempt := self._next()) is not None:
                self._call_thread()
                self._report(self._call(attempt))
                if attempt.execution.phase == "given_up":  # another thread has replaced this one
                    return

    def _next(self) -> Attempt | None:
        try:
            return self._todo.popleft()
        except IndexError:
            return None

    def _call(self, attempt: Attempt) -> Ended:
        attempt.execution.started = time.monotonic()
        self._called[attempt] = threading.get_ident()
        try:
            if attempt.cancelled:
                return attempt, None, asyncio.CancelledError()
            attempt.execution.variables = self._start_variables.copy()
            return attempt, attempt.execution.variables.run(self.context(attempt).invoke), None
        except BaseException as error:  # noqa: BLE001 - a handler may raise anything, and the thread must survive it
            return attempt, None, error
        finally:
            with self._giving_up:
                del self._called[attempt]

    def _report(self, ended: Ended) -> None:
        """Passes an ended attempt to the event loop, unless it was given up before."""
        attempt = ended[0]
        if attempt.execution.phase == "given_up":
            self.stuck.discard(attempt)
            release(ended[2])
            return
        attempt.execution.took = time.monotonic() - (attempt.execution.started or attempt.began)
        self._done.append(ended)
        if not self._delivering:
            self._delivering = True
            with suppress(RuntimeError):  # the loop has closed, because the worker is exiting
                self._loop.call_soon_threadsafe(self._deliver, context=self._start_variables.copy())

    def _deliver(self) -> None:
        self._delivering = False
        self._pass_on([self._done.popleft() for _ in range(len(self._done))])

    async def _run_async(self, attempt: Attempt) -> None:
        attempt.execution.started = time.monotonic()
        self._report(await self._in_time(attempt, self._start))

    def _start(self, attempt: Attempt) -> Awaitable[Any]:
        return self.isolated.run(attempt) if attempt.isolated else self.context(attempt).invoke()

    def _wait(self, attempt: Attempt, coroutine: Coroutine[Any, Any, Any]) -> Any:
        """Runs the coroutine of a handler that has a thread. The thread waits for it, and serves its `sync_to_async` meanwhile."""
        thread = RunThread(served=True)

        async def run() -> Ended:
            task = asyncio.current_task()
            assert task is not None
            self._tasks[attempt] = task
            WAITING.set(thread)
            if attempt.cancelled or attempt.ownership != "owned":
                self.abandon(attempt)
            return await self._in_time(attempt, lambda _: coroutine)

        ended = asyncio.run_coroutine_threadsafe(run(), self._loop)
        ended.add_done_callback(lambda _: thread.close())
        thread.serve()
        _, value, error = ended.result()
        if error is not None:
            raise error
        return value

    async def _in_time(self, attempt: Attempt, start: Callable[[Attempt], Awaitable[Any]]) -> Ended:
        """Awaits the coroutine or the process of an attempt. Cancels a coroutine at the attempt's timeout."""
        limit = None
        try:
            if attempt.timeout is None or attempt.isolated:
                return attempt, await start(attempt), None
            left = (attempt.execution.started or attempt.began) + attempt.timeout - time.monotonic()
            async with TimeLimit(left, lambda: self._expired_at.setdefault(attempt, time.monotonic())) as limit:
                return attempt, await start(attempt), None
        except asyncio.CancelledError as error:
            return attempt, None, error
        except BaseException as error:  # noqa: BLE001 - as above
            if not (limit and limit.expired()):
                return attempt, None, error
            late, raised = attempt.timed_out(), error.__cause__ or error
            late.__cause__ = None if isinstance(raised, asyncio.CancelledError) else raised
            return attempt, None, late.with_traceback(raised.__traceback__)  # it shows where the handler was waiting
        finally:
            self._tasks.pop(attempt, None)
            self._cancelled_at.pop(attempt, None)
            self._expired_at.pop(attempt, None)
