"""Gathers the attempts of a handler with `together`, and calls its function once for all of them.

Attempts first wait in a `SharedCall`, as others wait for a thread. Once the call has a slot, each attempt starts as a task of its own, with
its hooks and its timeout. That task adds its item to the call, and awaits its outcome. So all else treats it as an ordinary attempt.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Hashable, Iterable
from concurrent.futures import Future
from contextlib import nullcontext, suppress
from contextvars import copy_context
from dataclasses import dataclass
from types import TracebackType
from typing import Any

from rota.sched.handlers.context import CURRENT
from rota.sched.handlers.exceptions import RetryAfter
from rota.sched.model.attempts import TOGETHER
from rota.sched.model.inheritance import INHERITANCE
from rota.sched.node.lifecycle import set_within
from rota.workers.attempts.judge_attempt import DETAILS, verdict_in
from rota.workers.concurrency import lazy_results
from rota.workers.concurrency.left_work import count
from rota.workers.concurrency.run_queue import QUEUE
lazy from rota.sched.handlers.handler import Handler
lazy from rota.workers.attempts.attempt import Attempt

HOOK_SECONDS = 0.05
"""The function waits this long for attempts that are still in their hooks. Later ones get a further call."""


def kind_of(attempt: Attempt) -> Hashable:
    """A value that is equal for the attempts which may share a call.

    An attempt after a failure is alone, so that one bad item cannot keep failing the others. So is one that cannot start.
    A `RetryAfter` from a shared call is no such failure: the service has asked for fewer requests.
    """
    handler, run = attempt.handler, attempt.run
    if handler.items and (run.attempt == 1 or run.together) and not run.losses:
        with suppress(Exception):
            return handler, handler.items.kind_of(attempt.arguments(), run.tenant, has_hooks=bool(handler.hooks))
    return attempt


@dataclass(slots=True)
class _Item:
    """wants: its attempt has been neither cancelled nor timed out."""

    args: dict[str, Any]
    woken: asyncio.Future[None]
    wants: bool = True
    outcome: Any = None
    trace: TracebackType | None = None


class SharedCall:
    """attempts: those that have not ended."""

    def __init__(self, handler: Handler[..., Any], kind: Hashable) -> None:
        assert handler.items is not None
        self._handler, self._items, self.kind = handler, handler.items, kind
        self.attempts: dict[Attempt, None] = {}
        self._joined: dict[Attempt, _Item] = {}
        """The items for the next call of the function."""
        self._wanting = 0
        self._all_joined = asyncio.Event()
        self._task: asyncio.Task[None] | None = None

    @property
    def room(self) -> int:
        return (1 if self.kind in self.attempts else self._items.size) - len(self.attempts)

    def add(self, attempt: Attempt) -> None:
        self.attempts[attempt], attempt.execution.shared_call = None, self

    async def join(self, attempt: Attempt, args: dict[str, Any]) -> Any:
        """Adds an item, and returns its result or raises its error."""
        if self.kind is attempt:
            self._items.kind_of(attempt.arguments(), None, has_hooks=False)  # raises if the item lacks the key
        if not self._joined:
            self._start()
        loop, done = asyncio.get_running_loop(), self._done
        item = self._joined[attempt] = _Item(args, loop.create_future())
        self._wanting += 1
        if len(self._joined) >= len(self.attempts):
            self._all_joined.set()
        while not done.done():
            try:
                await item.woken
            except asyncio.CancelledError:
                self._wanting, item.wants, item.woken = self._wanting - item.wants, False, loop.create_future()
                if self._task and self._handler.is_async and not self._wanting:
                    self._task.cancel()
                # At a timeout it stays, as a thread does, until the worker gives it up.
                if attempt.cancelled or attempt.lost:
                    count(done, attempt)  # the next job of its order key still has to wait for the function
                    raise
        self._wanting -= item.wants
        if isinstance(item.outcome, BaseException):
            if self.kind is not attempt and isinstance(verdict := verdict_in(item.outcome), RetryAfter):
                vars(verdict)[DETAILS] = {TOGETHER: True}
            raise item.outcome.with_traceback(item.trace)
        return item.outcome

    def _start(self) -> None:
        """Starts the function's task, with the context variables that the hooks of the first attempt have set."""
        self._done, variables = Future[None](), copy_context()
        for variable in (CURRENT, QUEUE, INHERITANCE):
            variables.run(variable.set, None)
        self._task = asyncio.get_running_loop().create_task(self._run(self._done, self._task), context=variables)

    async def _run(self, done: Future[None], earlier: asyncio.Task[None] | None) -> None:
        items, name = self._joined.values(), self._items.name
        try:
            try:
                if earlier or not self._all_joined.is_set():
                    await (asyncio.wait([earlier]) if earlier else set_within(self._all_joined, HOOK_SECONDS))
            finally:
                self._joined = {}
            args = next(iter(items)).args | {name: [item.args[name] for item in items]}
            value = self._handler.function(**args) if self._handler.is_async else asyncio.to_thread(self._call, args)
            outcomes = self._items.outcomes(await lazy_results.awaited(value), len(items))
        except BaseException as error:  # noqa: BLE001 - a handler may raise anything
            outcomes = [error] * len(items)
        for item, outcome in zip(items, outcomes, strict=True):
            item.outcome, item.trace = outcome, outcome.__traceback__ if isinstance(outcome, BaseException) else None
            if not item.woken.done():
                item.woken.set_result(None)
        done.set_result(None)

    def _call(self, args: dict[str, Any]) -> Any:
        with (self._handler.thread_hook or nullcontext)():
            try:
                return self._handler.function(**args)
            except StopIteration as stop:  # a future cannot carry it, and would never end
                raise RuntimeError("the function has raised StopIteration") from stop


class Gathering:
    """The shared calls of a worker. A call takes a slot once it is full or its wait is over. Use it in the event loop.

    others: returns the number of attempts of other handlers that take a slot.
    start: starts an attempt as a task.
    """

    def __init__(self, slots: int, others: Callable[[], int], start: Callable[[Attempt], None]) -> None:
        self._slots, self._others, self._start = slots, others, start
        self._open: dict[Hashable, SharedCall] = {}
        """The calls that take further attempts."""
        self._timers: dict[SharedCall, asyncio.TimerHandle] = {}
        self._ready: deque[SharedCall] = deque()
        self._running: set[SharedCall] = set()
        self._latest: SharedCall | None = None
        self.waiting = self.started = 0
        """The numbers of attempts."""

    @property
    def calls(self) -> int:
        return len(self._running)

    @property
    def spared(self) -> int:
        """The number of attempts that take no slot, and of those that may begin to fill the latest call.

        The worker cannot know the handler of a run before its begin. So that second number only doubles while items keep coming.
        """
        call = self._latest
        filling = min(call.room, len(call.attempts)) if call and self._open.get(call.kind) is call else 0
        return self.waiting + self.started - len(self._ready) - len(self._running) + filling

    def add(self, attempts: Iterable[Attempt]) -> None:
        for attempt in attempts:
            items = attempt.handler.items
            assert items is not None
            if (call := self._open.get(kind := kind_of(attempt))) is None:
                call = self._open[kind] = SharedCall(attempt.handler, kind)
                # The way to this worker counts as waiting. But behind a backlog, the next items still need time to begin.
                wait = max(items.wait - attempt.run.schedule_lag - attempt.run.queue_lag, items.wait / 2)
                self._timers[call] = asyncio.get_running_loop().call_later(wait, self._end_wait, call)
            call.add(attempt)
            self._latest, self.waiting = call, self.waiting + 1
            if not call.room:
                del self._open[kind]
                self._end_wait(call)
            if self.waiting >= self._slots * items.size:  # as with many keys. The worker must not take a whole backlog
                for each in [*self._timers]:
                    self._end_wait(each)

    def _end_wait(self, call: SharedCall) -> None:
        if timer := self._timers.pop(call, None):
            timer.cancel()
            self._ready.append(call)
            self._start_ready()

    def _start_ready(self, freed: int = 0) -> None:
        """`freed` slots go to the calls, although runs that have begun ahead may be waiting for them."""
        room = self._slots - len(self._running)
        for _ in range(room and len(self._ready) and min(len(self._ready), room, max(room - self._others(), freed))):
            self._running.add(call := self._ready.popleft())
            if self._open.get(call.kind) is call:
                del self._open[call.kind]
            self.waiting, self.started = self.waiting - len(call.attempts), self.started + len(call.attempts)
            for attempt in call.attempts:
                self._start(attempt)

    def note_ends(self, attempts: Iterable[Attempt]) -> None:
        """Takes all attempts that have ended, also those of other handlers."""
        freed = 0
        for attempt in attempts:
            if (call := attempt.execution.shared_call) and call in self._running:
                del call.attempts[attempt]
                self.started -= 1
                if not call.attempts:
                    self._running.remove(call)
            freed += call is None or not call.attempts
        self._start_ready(freed)

    def take_out(self, attempt: Attempt) -> bool:
        """Removes an attempt that has not started. Returns whether it was one."""
        call: SharedCall | None = attempt.execution.shared_call
        if call is None or call in self._running or attempt not in call.attempts:
            return False
        del call.attempts[attempt]
        self.waiting -= 1
        if not call.attempts:
            timer.cancel() if (timer := self._timers.pop(call, None)) else self._ready.remove(call)
            if self._open.get(call.kind) is call:
                del self._open[call.kind]
        return True

    def unstarted(self) -> list[Attempt]:
        attempts = [attempt for call in (*self._ready, *self._timers) for attempt in call.attempts]
        return [attempt for attempt in attempts if self.take_out(attempt)]
