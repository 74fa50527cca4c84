"""Gives an async handler its outcomes one at a time, and in the same order at each resume (rule 2).

Whenever the handler has finished reacting (`run_queue.py`), `_next` does one thing. It first replays the stored
outcomes. Only then do new calls begin, each in a task of its own. While a call stores its outcome, the handler gets
nothing else. So it cannot cancel a step that commits, and a wait that loses a race takes no signal.
"""

import asyncio
import math
from collections import deque
from collections.abc import Coroutine
from contextvars import Context, copy_context
from typing import Any

from rota.sched.handlers.exceptions import Suspend
from rota.sched.store.transaction import SyncOrAsync, run_awaited
from rota.workers.attempts.attempt import Halt
from rota.workers.concurrency.forks import running_loop
from rota.workers.concurrency.run_queue import QUEUE, RunQueue, Timer
from rota.workers.steps.task_replay import Replay
from rota.workers.steps.task_waits import Waits
lazy from rota.sched.model.steps import Step
lazy from rota.workers.steps.call import Call
lazy from rota.workers.steps.step_outcomes import Outcomes
lazy from rota.workers.steps.step_parking import Parking
lazy from rota.workers.steps.step_state import StepState

_AT_ONCE = 500
"""A run gets this many outcomes before other runs get the loop."""
_LOCK_SECONDS = 0.5
"""A step with an open transaction passes a commit that has taken this long."""
_GRACE_SECONDS = 1.0
"""A handler that has got the error of a halt has this long to end by itself."""


class TaskOrder:
    """The `Order` of an async handler's tasks.

    open: the future that each call awaits. Its result is a value and an error.
    unbegun: the code of the new calls that have not begun, with their callers' context variables.
    running: the tasks of the calls that are at work, also after a cancel.
    ended: the handler has returned or raised an error.
    interrupted: Rota has cancelled the handler's task, because the attempt has to end.
    """

    ended = interrupted = _failed = _is_due = False
    _granted_at, _alarm_at, _ringing = 0.0, math.inf, 0
    _alarm: asyncio.TimerHandle | None = None
    _finished: asyncio.Future[None] | None = None

    def __init__(self, steps: StepState, parking: Parking, outcomes: Outcomes, queue: RunQueue) -> None:
        self.parking, self.outcomes = parking, outcomes
        self.steps, self.queue, self._loop, self._outside = steps, queue, queue.loop, _outside()
        self.open: dict[Call, asyncio.Future[tuple[Any, BaseException | None]]] = {}
        self.unbegun: dict[Call, tuple[SyncOrAsync[Any], Context]] = {}
        self._works: dict[Call, asyncio.Task[Any]] = {}
        self.running: dict[Call, asyncio.Task[Any]] = {}
        self._results: dict[Call, tuple[Any, BaseException | None]] = {}
        self._asking: deque[Call | Timer] = deque()
        self._blocks: deque[Call] = deque()
        """The calls and timers that wait to store or to ring, and the waiting calls that have a transaction open."""
        self._permits: dict[Call, asyncio.Future[None]] = {}
        """The future on which the task of a call waits until it may store its outcome, or while it is parked."""
        self._storing: list[Call] = []
        """The call that stores its outcome. A step with an open block may pass it, since it may hold its locks."""
        self._passing: Call | None = None
        self._own: set[asyncio.Task[Any]] = set()
        """Rota's own requests, and the ends of cancelled calls. No new call begins meanwhile."""
        self._replay, self._waits = Replay(self), Waits(self)
        queue.order = self
        for key in queue.rung:
            outcomes.note_timer(key)
        self.wake()

    # The side of the calls.

    def replay(self, call: Call) -> SyncOrAsync[None]:
        queue, cancels = self.queue, call.task.cancelling()
        rests = call.task is queue.main and queue.clock and not (queue.callbacks or self._works or cancels)
        if not (rests and self._replay.is_next(call)):  # or else nothing could come in between
            self._replay.add(call)
            yield from self._await(call)

    def perform[T](self, call: Call, code: SyncOrAsync[T]) -> SyncOrAsync[T]:
        self.unbegun[call] = code, _outside()
        if call.signals is not None:
            self._waits.open[call] = None
        return self._await(call)

    def _await(self, call: Call) -> SyncOrAsync[Any]:
        if self.queue.order is None:  # the handler was cancelled just now
            call.left = True
            raise asyncio.CancelledError
        self.open[call] = asyncio.Future(loop=self._loop)
        self.wake()
        try:
            value, error = yield self.open[call]
        finally:
            self._close(call)
        if error is not None:
            raise error
        return value

    def _close(self, call: Call) -> None:
        """Forgets a call. Cancels its work, unless the handler has got its outcome."""
        self.open.pop(call, None)
        self.unbegun.pop(call, None)
        self._waits.open.pop(call, None)
        self._waits.at_work.discard(call)
        self._replay.remove(call)
        if work := self._works.pop(call, None):
            call.cancelled, why = True, self.parking.reasons.get(call)
            if isinstance(why, Halt) and why.end.kind == "release":  # it has lost only because it could not begin
                self.steps.halt(why)
            self.parking.remove(call)
            self._results.pop(call, None)
            self._stop_storing(call)
            work.cancel()
            self.request(self._end_cancelled(call, work))

    async def _end_cancelled(self, call: Call, work: asyncio.Task[Any]) -> None:
        if permit := self._permits.pop(call, None):
            permit.cancel()
        await asyncio.wait([work])
        self.running.pop(call, None)
        await run_awaited(self.outcomes.take_back(call))

    def wait_to_store(self, call: Call, *, locks: bool = False) -> SyncOrAsync[None]:
        if call.goes_next:
            return
        if running_loop() is self._loop:
            yield self._ask_to_store(call, locks=locks)
        else:
            asyncio.run_coroutine_threadsafe(self._ask_to_store(call, locks=locks), self._loop).result()

    async def _ask_to_store(self, call: Call, *, locks: bool) -> None:
        (self._blocks if locks else self._asking).append(call)
        await self._wait_for_permit(call)

    def park(self, call: Call, why: Step | Halt, seconds: float) -> SyncOrAsync[None]:
        if not call.cancelled:
            self._stop_storing(call)
            self.parking.add(call, why, seconds)
            self._waits.at_work.discard(call)
        yield self._wait_for_permit(call)

    async def _wait_for_permit(self, call: Call) -> None:
        if call.cancelled:
            raise asyncio.CancelledError
        self._permits[call] = self._loop.create_future()
        self.wake()
        await self._permits[call]

    def is_cancelled(self, name: str) -> bool:
        """Whether the handler has just cancelled a call of this name, which has yet to notice."""
        return any(call.name == name and future.cancelled() for call, future in self.open.items())

    def ring(self, timer: Timer) -> None:
        self._asking.append(timer)
        self._ringing += 1
        self.wake()

    # One thing at a time.

    def wake(self, seconds: float = 0.0) -> None:
        """Calls `_next` soon, or after `seconds` unless that happens before."""
        if seconds:
            if (at := self._loop.time() + seconds) < self._alarm_at:
                if self._alarm:
                    self._alarm.cancel()
                self._alarm, self._alarm_at = self._loop.call_later(seconds, self._wake_up, context=self._outside), at
        elif not self._is_due:
            self._is_due = True
            self._loop.call_soon(self._advance, context=self._outside)

    def _wake_up(self) -> None:
        self._alarm_at = math.inf
        self.wake()

    def _advance(self) -> None:
        queue, rests = self.queue, False
        try:
            for _ in range(_AT_ONCE):
                if rests := not (queue.drain() and queue.order and self._next()):
                    break
                queue.rounds = 0
        except Exception as error:  # noqa: BLE001 - the attempt fails, instead of waiting for ever
            self.steps.refuse(error)
        finally:
            self._is_due = False
            if queue.callbacks or not rests:
                self.wake(0.001 * queue.spins)  # or the threads of its steps would hardly get the GIL

    def _next(self) -> bool:
        """Does one thing for a handler that has finished reacting. Returns False if it has to wait."""
        if self.steps.attempt.halt:
            return self._interrupt()
        if self._leave_rest() if self.ended else (not self._storing and self._replay.next()):
            return True
        if self._results and self._deliver():
            return True
        self.queue.arm_timers(self.steps.journal.ahead)
        waits = self._own or self._ringing  # a timeout that is due may cancel the new calls
        if self.unbegun and not waits and self._replay.allows_new() and self._begin(self._waits.may_begin()):
            return False  # they take note of what the handler has got, before it gets more
        if self._grant_next():
            return True
        if not self.ended:
            self._waits.watch(is_idle=not (self._storing or self._own or self.is_working()))
        return bool(self.steps.attempt.halt)

    @property
    def has_new_calls(self) -> bool:
        return bool(self.unbegun or self._works)

    def is_working(self) -> bool:
        """Whether a call has begun, and is not parked."""
        return len(self.steps.calls) - len(self.open) + len(self._works) > len(self.parking.reasons)

    def _begin(self, calls: list[Call]) -> bool:
        for call in calls:
            if call in self.unbegun:
                self._waits.note_work(call)
                code, variables = self.unbegun.pop(call)
                task = asyncio.Task(self._work(call, code), loop=self._loop, context=variables)
                self._works[call] = self.running[call] = task
            else:
                self.unpark(call)
        if calls:
            self._loop.call_soon(self.wake, context=self._outside)
        return bool(calls)

    async def _work(self, call: Call, code: SyncOrAsync[Any]) -> None:
        result: tuple[Any, BaseException | None]
        try:
            result = await run_awaited(code), None
        except BaseException as error:  # noqa: BLE001 - the caller gets it
            result = None, error
        del self.running[call]
        if not call.cancelled:
            self._results[call] = result
            self.wake()

    def unpark(self, call: Call) -> None:
        self.parking.remove(call)
        self._waits.note_work(call)
        self._permits.pop(call).set_result(None)

    def _grant_next(self) -> bool:
        """Lets the next call commit, or a timer ring. Returns True for a timer, even for a cancelled one."""
        while self._blocks and self._passing is None and self._may_pass():
            if (call := self._blocks.popleft()) in self._works:
                self._passing = call
                self._grant(call)
        while self._asking and not (self._storing or self._waits.is_looking):
            each = self._asking.popleft()
            if isinstance(each, Timer):
                self._ringing -= 1
                self._replay.ring(each)
                return True
            if each in self._works:
                self._grant(each)
        return False

    def _may_pass(self) -> bool:
        """Whether no commit is under way, or one that may be waiting for a lock. SQLite has only one."""
        rest = self._granted_at + _LOCK_SECONDS - self._loop.time()
        if waits := self._storing and rest > 0 and self.steps.store.dialect != "sqlite":
            self.wake(rest)
        return not waits

    def _grant(self, call: Call) -> None:
        free, self._granted_at = self.steps.journal.seen + 1, self._loop.time()
        if self._storing and free < self._storing[0].outcome_number:
            call.outcome_number, call.goes_next = free, True
            self._storing.insert(0, call)
        else:
            self.steps.number_outcome(call, room=0 if call is self._passing else len(self._works) - 1)
            self._storing.append(call)
        self._permits.pop(call).set_result(None)

    def _stop_storing(self, call: Call) -> None:
        if call in self._storing:
            self._storing.remove(call)
        if call is self._passing:
            self._passing = None

    def _deliver(self) -> bool:
        """Gives the handler the next outcome, or an error that is no outcome, such as a refusal."""
        call = next((each for each in self._results if each not in self._storing[1:]), None)
        if call is None:
            return False
        del self._works[call]
        self._stop_storing(call)
        self.give(call, call.outcome_number * call.goes_next, *self._results.pop(call))
        return True

    def give(self, call: Call, outcome_number: int, value: Any = None, error: BaseException | None = None) -> None:
        self.see(outcome_number)
        self.open[call].set_result((value, error))

    def see(self, outcome_number: int) -> None:
        if outcome_number > self.steps.journal.seen:
            self.steps.journal.seen = outcome_number
            self.queue.set_outcome_number(outcome_number)

    def request(self, coroutine: Coroutine[Any, Any, None]) -> None:
        """Runs work of Rota's own. Its error halts the attempt."""

        def done(task: asyncio.Task[None]) -> None:
            self._own.discard(task)
            if not task.cancelled() and isinstance(error := task.exception(), Exception):
                self.steps.refuse(error)
            self.wake()

        self._own.add(task := asyncio.Task(coroutine, loop=self._loop, context=self._outside.copy()))
        task.add_done_callback(done, context=self._outside)

    # The end of the attempt.

    def notice_halt(self) -> None:
        """Any thread may call this. If the handler's own code does, the handler gets the error of the halt."""
        self._failed |= QUEUE.get() is self.queue
        self._loop.call_soon_threadsafe(self.wake, context=self._outside)

    def _interrupt(self) -> bool:
        """Cancels the handler and its calls, once. Its other tasks and timers may serve other runs."""
        main = None if self.ended else self.queue.main
        own = next((call for call in self.open if call.task is main and not self.open[call].done()), None)
        if own:
            self.open[own].set_result((None, Suspend()))
        elif main and self._failed:
            self._loop.call_later(_GRACE_SECONDS, self._cancel, main, context=self._outside)
        elif main:
            self._cancel(main)
        self._leave([*self.open])
        self._release()
        return False

    def _cancel(self, main: asyncio.Task[Any]) -> None:
        self.interrupted = not self.ended and main.cancel()

    def _leave(self, calls: list[Call]) -> bool:
        for call in calls:
            call.left = True
            self.open[call].cancel()
            self._close(call)
        return bool(calls)

    def _leave_rest(self) -> bool:
        """Cancels the calls that an ended handler has left, but for the steps that run. After a return, new ones begin, too."""
        parked, begins = self.parking.reasons, not (self._failed or self.steps.journal.ahead)
        steps = {call for call in (*self._works, *(self.unbegun if begins else ())) if call.signals is None}
        if self._leave([call for call in self.open if call not in steps or call in parked]):
            return True
        if not self.open:
            self._release()
        return not self.open

    def _release(self) -> None:
        self.queue.close()
        for timer in self._asking:
            if isinstance(timer, Timer) and self.queue.timers.get(timer.key) is timer:
                timer.arm(0)
        if self._alarm:
            self._alarm.cancel()
        if self._finished and not self._finished.done():
            self._finished.set_result(None)

    async def finish(self, error: BaseException | None) -> None:
        """Follows the handler's end. Lets its running steps store their results, unless it was cancelled."""
        self.ended, self._failed = True, error is not None
        try:
            if (
                (self.open or self.queue.callbacks)
                and self.queue.order
                and not isinstance(error, asyncio.CancelledError)
            ):
                self._finished = asyncio.Future(loop=self._loop)
                self.wake()
                await self._finished
        finally:
            self._leave([*self.open])
            self._release()
        while self._own:
            await asyncio.wait(self._own)


def _outside() -> Context:
    """A copy of the current context variables whose callbacks the loop runs as usual."""
    variables = copy_context()
    variables.run(QUEUE.set, None)
    return variables
