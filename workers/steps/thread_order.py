"""The order of the calls of a sync handler, of threads, and of an event loop that a handler runs itself.

Rota cannot know when such code has reacted to an outcome. So each call returns as soon as it can, and only by its name.
"""

import asyncio
import threading
import time
from typing import Any

from rota.sched.handlers.exceptions import NoRetry, Suspend
from rota.sched.model.steps import Step
from rota.workers.commits.transaction import ATTEMPT_LOCK
from rota.workers.concurrency.forks import running_loop
from rota.workers.concurrency.left_work import pool_works
from rota.workers.steps import step_parking
from rota.workers.steps.journal import CANCELLED, Missed
lazy from rota.sched.store.transaction import SyncOrAsync
lazy from rota.workers.attempts.attempt import Halt
lazy from rota.workers.steps.call import Call
lazy from rota.workers.steps.step_outcomes import Outcomes
lazy from rota.workers.steps.step_parking import Parking
lazy from rota.workers.steps.step_state import StepState

_LOOK_SECONDS = 0.01


class ThreadOrder:
    """An `Order` that keeps none."""

    def __init__(self, steps: StepState, parking: Parking, outcomes: Outcomes) -> None:
        self._steps, self._parking, self._outcomes = steps, parking, outcomes
        self._parked: set[int] = set()
        """The threads of the parked calls."""

    def in_thread(self, call: Call) -> bool:
        """Whether the handler has left a call to another thread."""
        return not (threading.get_ident() == self._steps.thread or call.awaited or running_loop())

    def check_wait(self, call: Call) -> None:
        """Refuses a wait that would need to know what other threads or tasks are doing."""
        others = [
            each for each in self._steps.calls if each.signals is not None or (running_loop() and not call.awaited)
        ]
        if self.in_thread(call) or others:
            where = "beside another call" if others else "in a thread that the handler has started"
            raise NoRetry(
                f"the wait {call.name!r} cannot begin {where}: wait in the handler's own thread, one wait at a time. For several, "
                "make the handler `async def`, and await ctx.await_for, ctx.asleep or ctx.acall in its tasks"
            )

    def replay(self, call: Call) -> SyncOrAsync[None]:
        steps, row = self._steps, call.outcome
        assert row is not None
        if row.is_cancelled:
            if call.awaited:
                yield asyncio.sleep(3 * step_parking.STAY_SECONDS)
            raise steps.stop(Missed(call.name, CANCELLED))
        with ATTEMPT_LOCK:
            steps.journal.ahead.pop(row.step_name, None)
            steps.journal.seen = max(steps.journal.seen, row.seen_at)

    def perform[T](self, call: Call, code: SyncOrAsync[T]) -> SyncOrAsync[T]:
        steps, journal = self._steps, self._steps.journal
        while (missed := journal.missed) and not self._goes_by_name(call):
            may_work = self._may_work(call) or self.in_thread(call)
            if not (may_work and self._parking.stays(self._stay(call) * steps.patience)):
                raise steps.stop(missed, call, may_work=may_work)
            yield _pause(call)
        try:
            return (yield from code)
        except asyncio.CancelledError:
            if not call.failure:
                yield from self._outcomes.take_back(call)
            raise
        finally:
            if call.goes_next and call.outcome_number > journal.seen:
                journal.seen = call.outcome_number

    def _goes_by_name(self, call: Call) -> bool:
        """Whether a new call cannot wait for the stored ones, because it blocks a thread or loop that these may need.

        One that acts on an error waits all the same, because it might undo what the stored calls have done.
        """
        if call.handled is not None or self._steps.attempt.is_trial:
            return False
        if call.awaited or not running_loop():
            return self.in_thread(call)
        return bool(self._steps.attempt.execution.unfinished) if self._steps.tasks else len(asyncio.all_tasks()) > 1

    def wait_to_store(self, call: Call, *, locks: bool = False) -> SyncOrAsync[None]:  # noqa: ARG002 - no commit waits for another here
        with ATTEMPT_LOCK:
            self._steps.number_outcome(call)
        yield from ()

    def park(self, call: Call, why: Step | Halt, seconds: float) -> SyncOrAsync[None]:
        steps, parking, thread = self._steps, self._parking, threading.get_ident()
        polls = isinstance(why, Step) and call.signals is not None
        until = time.monotonic() + (min(seconds, parking.poll_seconds()) if polls else seconds)
        parking.add(call, why, seconds)
        self._parked.add(thread)
        try:
            while True:
                with ATTEMPT_LOCK:  # a sleep relies on its waits being open, so none may go on once it is decided
                    may_work, blocks_loop = self._may_work(call), not call.awaited and running_loop()
                    rests = len(parking.reasons) == len(steps.calls) or blocks_loop
                    rests = rests and not (may_work and parking.stays(self._stay(call)))
                    if rests and steps.attempt.halt is None and parking.is_ready():
                        parking.end(may_work=may_work)
                    if steps.attempt.halt:
                        raise Suspend
                    if not rests and time.monotonic() >= until:
                        parking.remove(call)
                        return
                steps.refuse_if_late()
                if rests:
                    yield from parking.prepare(call)
                else:
                    yield _pause(call)
        finally:
            self._parked.discard(thread)
            parking.remove(call)

    def _may_work(self, call: Call) -> bool:
        """Whether a thread of a pool, or another task of the handler's own loop, may be on its way to a step."""
        own_loop = call.awaited and len(asyncio.all_tasks()) > len(self._steps.calls)
        return own_loop or pool_works(self._steps.attempt, self._parked)

    def _stay(self, call: Call) -> float:
        return step_parking.MOMENT if call.awaited and self._steps.store.throwaway else step_parking.STAY_SECONDS


def _pause(call: Call) -> Any:
    return (asyncio.sleep if call.awaited else time.sleep)(_LOOK_SECONDS)
