"""Runs the steps and the waits of an attempt (`sched/model/steps.py`).

One rule holds: what a handler has seen and acted on, it sees again at each resume. So each call of a step or wait takes
the same way (`Steps.visit`). It waits for its place in the replay, stores the errors that the handler has acted on,
and then replays its stored outcome, or gets a new one.
"""

from __future__ import annotations

import asyncio
import json
import math
import sys
import time
from contextlib import suppress
from contextvars import copy_context
from functools import partial
from typing import TYPE_CHECKING, Any, Literal, NoReturn

from rota.sched.base.arguments import quoted
from rota.sched.base.chance import CHANCE
from rota.sched.base.durations import seconds_between
from rota.sched.base.errors import RotaError, Superseded, Unreachable, UsageError
from rota.sched.base.imported import imported
from rota.sched.base.stored_words import OUTSIDE
from rota.sched.handlers.context import CURRENT
from rota.sched.handlers.exceptions import Cancel, NoRetry, RetryAfter, Snooze, Suspend
from rota.sched.handlers.steps import retry_of
from rota.sched.model.steps import Step, call_name, check_name, deal, in_turns
from rota.sched.store.common.children import ends_of_calls
from rota.sched.store.common.steps import first_signals, stored_steps
from rota.sched.store.transaction import run_awaited, run_now, transaction
from rota.workers.attempts.attempt import FailedStep, Halt
from rota.workers.attempts.judge_attempt import describe, judge, summary_of, unsure, verdict_in
from rota.workers.commits.transaction import TURN, refuse_if_over
from rota.workers.steps import log, step_outcomes
from rota.workers.steps.checks.added_errors import AddedErrors
from rota.workers.steps.checks.step_detours import Detours
from rota.workers.steps.checks.step_gaps import Gaps
from rota.workers.steps.checks.step_retries import Unsettled, begin_retry, fingerprint, is_only_holder
from rota.workers.steps.checks.step_shifts import Shifts
from rota.workers.steps.checks.step_threads import Threads
from rota.workers.steps.replay.lock_order import LockOrder
from rota.workers.steps.replay.loop_hooks import watch_running_loop
from rota.workers.steps.replay.shared_locks import SharedLocks
from rota.workers.steps.replay.step_order import Call, Order
from rota.workers.steps.step_failures import Failure, current_task, handled_here, reads_errors
from rota.workers.steps.step_functions import Function, StepAttempt, conversion_of
from rota.workers.steps.step_parking import ACTED, Parking
from rota.workers.steps.step_state import IN_STEP, StepState
from rota.workers.steps.tasks import branches
from rota.workers.steps.tasks.branches import BRANCHES, Branches

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from rota.sched.model.policy import Retry
    from rota.sched.store.transaction import Work
    from rota.workers.attempts.attempt import Attempt
    from rota.workers.commits.connection_pools import Pools

_SINGLY = 100
"""With more waits, a resume arranges them only once, because each further time costs a read for all of them."""
_REPLACED = (
    "run %s has come to the new step %r, and has left out its stored step %r. Unless a deploy has meant that, the handler "
    "has taken a second path: check both steps"
)
_UNHEARD = "run %s has cancelled step %r before it got that step's error, which therefore does not count: %s"
_LATE = (
    "step {!r}, which comes after the job has replaced itself. A replaced job gets no retry or resume, so "
    "submit the successor in the last step, or after it"
)


class Steps(StepState):
    """The steps of one attempt."""

    def __init__(self, attempt: Attempt, pools: Pools, deadline: float, thread: int) -> None:
        super().__init__(attempt, pools, deadline, thread)
        self._retried = attempt.run.attempt > 1
        """False in the first attempt after a redrive or a sleep, in which steps get all their attempts again."""
        self._checkpoints: dict[str, str | None] = {}
        self._replays = attempt.run.returned
        """True until the first call without a stored outcome."""
        self._order: Order | None = None
        self.threads, self.detours, self._shifts = Threads(self), Detours(self), Shifts(self)
        self.added_errors = AddedErrors(self)
        self._stored_turn = 0
        self._used: set[str] = set()
        self._unsettled: Unsettled | None = None
        self._gaps, self._lock_order = Gaps(self), LockOrder.of(attempt)
        self.errors: list[BaseException] = []
        """The errors and cancels that the functions of steps have raised in this attempt."""
        self.parking = Parking(self)

    def step(  # noqa: PLR0913 - the call of the function, and its circumstances
        self,
        name: str,
        function: Callable[..., Any],
        args: tuple[Any, ...],
        kwargs: dict[str, Any],
        handled: BaseException | None,
        *,
        awaited: bool,
    ) -> Work[Any]:
        """Runs a step and stores its result, or replays its outcome. `handled` is the exception that the caller is handling."""

        def outcome(call: Call) -> Work[Any]:
            if not callable(function):
                raise UsageError(f"step {name!r} got {quoted(function)}: give the function, and its arguments after it")
            yield from self.detours.begin_step(call, handled)
            whole = Function(function, args, kwargs, conversion_of(function))
            if call.stored and self._unsettled:
                self._unsettled.check_overtaken(call, whole)
            if self.stored and not (call.stored or call.row):
                yield from self._gaps.check(call)
            text = str(call.stored.result) if call.stored else (yield from self._perform(call, whole))
            return whole.loaded(name, text)

        return self.visit(name, None, outcome, awaited=awaited, retry=retry_of(function), handled=handled)

    def end(self, error: BaseException | None) -> FailedStep | None:
        """Says what the handler's error has to do with its steps. Frees the results, which a cycle would keep alive."""
        if error is None or isinstance(verdict_in(error), Cancel):
            self.attempt.halt = self.attempt.halt or self.added_errors.halt()
        returned = self.attempt.halt is None and error is None
        if returned and (
            strayed := self.threads.left_out()
            or self.strayed()
            or self.overtaken()
            or self.detours.left_out()
            or self.detours.ended_early()
            or self.doubts.left_out()
            or self._shifts.left_out(self._order)
        ):
            self.attempt.halt = Halt(judge(self.attempt, None, strayed, 0.5), strayed)
        if not self.added_errors.halt() and (replaced := self.doubts.replaced(returned=returned)):
            log.warning(_REPLACED, self.attempt.run.key, *replaced)
        elif self.stored and self._order:
            self._shifts.warn_of_odd_steps(returned=returned)
        self.attempt.had_failed_step = bool(self.errors)
        self.stored, self.to_await, self.errors = {}, [], []
        attempt, step = self.attempt, self.failures.blame_last(error, has_steps=self.detours.has_begun(error))
        if error is None and (late := self.failures.blame(Exception())) and late.then == OUTSIDE:
            step = late  # for an error of the pending writes
        if self.after_hand_over and judge(attempt, None, error, 0.5, step=step).kind in {"retry", "snooze", "release"}:
            lost = NoRetry(f"the run has ended in or after {_LATE.format(self.after_hand_over)}")
            lost.__cause__ = attempt.halt.error if attempt.halt else error
            attempt.halt = Halt(attempt.end("dead", str(lost), error=describe(attempt.run.attempt, lost)), lost)
        return step

    last_request = step_outcomes.last_request

    def is_last_attempt(self, own: Any) -> bool | None:
        """Answers for a step with its own retries, and for a handler that is handling a step's error. Otherwise None."""
        if own.step is not None:
            retry, age = own.call.retry, time.monotonic() - own.call.failed_at
            return retry and (own.call.attempts + 1 >= retry.attempts or retry.over(age))  # type: ignore[no-any-return]
        step = self.failures.blame(sys.exception())
        return step.last if step and step.attempts else None

    def before_effect(self, *, opens_block: bool = False) -> None:
        """Refuses an effect outside the steps if the resume has left its stored path."""
        self.added_errors.before_effect()
        self.detours.before_effect(opens_block=opens_block)

    def note_effect(self, *, stores: bool, by: Literal["itself", "block", "portion"]) -> None:
        """Notes that the handler changes the store outside the steps. It thereby acts on errors, as it does with a step.

        stores: the errors can be stored first.
        by: the change commits by itself, or is part of the open block, or is a new portion. A redrive continues after a portion.
        """
        self.added_errors.before_effect()
        call, handled = Call(OUTSIDE, current_task()), handled_here()
        if handled is None and by == "itself":
            self.detours.before_plain_effect()
        known = [each for each in self.failures.known_to(call.task) if isinstance(each.error, Exception)]
        self.attempt.acted_outside |= bool(by == "itself" or known or handled is not None or self.failures.missed)
        self.expected.pop(OUTSIDE, None)
        self.failures.note_step(OUTSIDE)
        self.failures.has_effect = True
        if stores and known:
            run_now(step_outcomes.go_on(self, call))
        if self.detours.is_outside(handled):
            self.read_now()
            run_now(self.detours.answer(call, handled, stores=stores, last=self.attempt.acted or by == "portion"))
            if not self.failures.behind(handled):
                self.failures.add(Failure(handled, FailedStep()))
                self.failures.has_answered |= by != "block"
        for failure in (*known, *self.failures.behind(handled)):
            failure.step = failure.step._replace(then=failure.step.then or OUTSIDE)

    # The way of each call.

    def visit(  # noqa: C901, PLR0912, PLR0913, PLR0915 - the one way
        self,
        name: str,
        signals: Sequence[str] | None,
        outcome: Callable[[Call], Work[Any]],
        *,
        awaited: bool,
        rename: Callable[[Call], str] | None = None,
        retry: Retry | None = None,
        handled: BaseException | None = None,
        children: bool = False,
    ) -> Work[Any]:
        """Replays the stored error of a call, or else returns its `outcome`. `rename` finds the former name of a wait."""
        call = Call(name, current_task(), signals, retry, children, awaited=awaited)
        tasks = (BRANCHES.get() or self._own_loop()) if awaited else None
        outside = BRANCHES.get() and BRANCHES.set(None)
        try:
            self._enter(call, tasks)
            try:
                yield from self._find(call, rename)
                self.threads.begin(call)
                if call.order and call.left_its_task:
                    yield from begin_retry(self, call, call.order, added=self._shifts.holdups.follows_rest(call))
                elif call.order:
                    yield call.order.begin(call)
                self.refuse_if_late(call)
                self.expected.pop(call.name, None)
                if not call.outcome and (strayed := self.strayed() or (self._replays and self.overtaken(handled))):
                    raise strayed
                self._replays &= bool(call.outcome)
                if self.stored:
                    yield from self.added_errors.check(call, handled)
                if self._unsettled:
                    yield from self._unsettled.check(self, call)
                yield from self.detours.check(call, handled)
                if self.stored and not (call.stored or call.row):
                    yield from self._check_doubts(call)
                if self.stored and call.order:
                    yield from self._shifts.check(call, call.order)
                if self.cancelled_results and self.failures.pending and (overtaken := self.overtaken()):
                    raise overtaken  # a stored cancel would hide that result for good
                if call.order and self._shifts.cancels.new:
                    yield from self.locked(call, self._shifts.store_cancels(call))
                if self._lock_order.new and call.signals is not None and not call.outcome:
                    yield from self.locked(call, self._store_arrivals(call))
                if self.successors:
                    yield from self._notice_hand_over(call)
                yield from step_outcomes.go_on(self, call)
                for call_id, cancelled in () if call.stored or call.row else self.cancelled_calls.copy().items():
                    yield from self.parking.stop(call, call_id, f"its call {cancelled!r} was cancelled")
                    self.cancelled_calls.pop(call_id, None)
                if call.row and call.row.ended_at:
                    if call.row.error is None:  # it waits until the handler cancels it again
                        yield from self.parking.park(call, None, math.inf, self.tasks_of(call))
                    stored = step_outcomes.stored_error(self, call, call.row)
                    yield from self.added_errors.note_error(call, stored)
                    yield from self._deliver(call)
                    raise stored
                value = yield from outcome(call)
                yield from self._deliver(call)
            except asyncio.CancelledError as error:
                if call.occurrence and not self.failures.of(error):
                    self._shifts.note_cancel(call)
                    yield from step_outcomes.cancelled(self, call, error)
                raise
        except BaseException as error:
            if self.failures.of(error):
                self._used.discard(call.name)
                if call.order and call.branch:
                    call.order.late.note_error(call.branch)
            elif isinstance(error, Exception) and not (tasks and tasks.ended):
                self.refuse(error)
            if call.task and (isinstance(error, Suspend) or self.attempt.halt) and not self.failures.of(error):
                # asyncio must not log it as never retrieved
                call.task.add_done_callback(lambda task: task.cancelled() or task.exception())
            raise
        finally:
            self._leave(call, tasks)
            if call.order:
                call.order.returned(call)
            if outside:
                with suppress(ValueError):  # the garbage collector closes a forgotten generator in any context
                    BRANCHES.reset(outside)
        return value

    def _check_doubts(self, call: Call) -> Work[None]:
        """Refuses a new call after a doubt, unless the handler's other tasks come back to their stored calls."""
        tasks, limit = self.tasks_of(call), time.monotonic() + branches.PATIENCE
        if tasks and call.inserted and self.doubts.has_cancels:
            look = yield tasks.look_from_outside()
            if prevented := self.doubts.prevented(call.name, locked=look.locked):
                raise prevented
        if call.inserted and self.cancelled_results and (overtaken := self.overtaken()):
            raise overtaken
        self.doubts.note_new(call.name, (self.stored or {}).get(call_name(call.name, call.occurrence - 1)))
        while self.doubts.left_out():
            busy = tasks and (yield tasks.look_from_outside()).working
            if (error := self.doubts.left_out()) and not (busy and time.monotonic() < limit):
                raise error
            yield asyncio.sleep(branches.LOOK_SECONDS)
            self.refuse_if_late(call)

    def _own_loop(self) -> Branches | None:
        """Returns the branches of an event loop that a sync handler runs. None while another of its loops is running."""
        if BRANCHES in copy_context() or IN_STEP.get() or current_task() is None or (ctx := CURRENT.get()) is None:
            return None
        self.read_now()  # a deadline that has passed would cancel a read that yields
        with TURN:
            if self.branches is None or not (self.branches.loop.is_running() or self.branches.calls):
                watch_running_loop()
                self.branches, self._order, self._lock = Branches(ctx), None, asyncio.Lock()
            BRANCHES.set(self.branches if self.branches.loop is asyncio.get_running_loop() else None)
        return BRANCHES.get()

    def _enter(self, call: Call, tasks: Branches | None) -> None:
        """Raises an error if a step cannot begin here."""
        attempt, outer, why = self.attempt, IN_STEP.get(), None
        check_name(call.name, "the name of a step")
        with TURN:
            refuse_if_over(attempt, self.pools)
            if outer is not None and outer.whole is attempt:
                why = "it is inside another step: call it from the handler"
            elif attempt.block is not None:
                why = "a ctx.transaction() is open until the handler returns: move it into a step's function, or below the last step"
            elif attempt.pending:
                why = "a ctx.write or ctx.follow outside the steps is pending, which each resume would record again"
                why += ": move it into a step, or below the last one"
            elif attempt.acted:
                why = ACTED
            elif call.signals is None and "django.db" in sys.modules and (alias := _django_transaction()):
                why = f"a transaction of Django is open on {alias!r}, whose rollback would undo the step's writes"
                why += ": remove it, and use rota.contrib.django.atomic() inside the step's function"
            if why:
                raise NoRetry(f"step {call.name!r} cannot begin, because {why}")
            self.calls.add(call)
            self.changes += 1
        if tasks:
            call.order = self._order or self._new_order(tasks)
            tasks.calls.add(call.task)
            self.parking.note(call.task)
            call.order.timers.note_race()

    def order_of_task(self) -> Order | None:
        tasks = BRANCHES.get() or self._own_loop()
        return (self._order or self._new_order(tasks)) if tasks else None

    def _new_order(self, tasks: Branches) -> Order:
        self.branches = tasks
        self._order = Order(
            tasks,
            self.calls,
            self.doubts,
            cancels=self._shifts.cancels,
            holdups=self._shifts.holdups,
            locks=SharedLocks(tasks, self.attempt.run.key, self.refuse, self._lock_order.tasks),
            lock_order=self._lock_order,
            fired=partial(step_outcomes.fired, self),
            arrange=self._arranged,
        )
        if self.stored is not None:
            rows = in_turns(self.stored.values())
            self._order.replay([row for row in rows if not self.seen or row.seen_at + row.is_timer > self.seen])
        return self._order

    def _store_arrivals(self, call: Call) -> Work[None]:
        if new := [*self._lock_order.new]:
            yield from self.note(call, new[0].turn, arrivals=new)
            del self._lock_order.new[: len(new)]

    def _leave(self, call: Call, tasks: Branches | None) -> None:
        with TURN:
            self.calls.discard(call)
            self.changes += 1
        self.give_up_turn(call)
        if tasks:
            tasks.calls.discard(call.task)

    def _find(self, call: Call, rename: Callable[[Call], str] | None) -> Work[None]:
        """Reserves the name of a call, and finds its stored rows."""
        if (stored := self.stored) is None:
            stored = yield from self.locked(call, self._read(call))
        if rename and call.name not in stored:
            call.name = rename(call)
        if call.order and call.name in self._used:

            def namesakes() -> list[Call]:
                return [each for each in self.calls.copy() if each.name == call.name]

            if all(each.signals for each in namesakes()):  # a cancelled step may first need its place in the replay
                call.order.expect(call)
            yield from self.await_cancelled(call, namesakes)
        with TURN:
            if call.name in self._used:
                remedy = "make each name unique, for example with the id of its item"
                raise NoRetry(f"step {call.name!r} cannot begin, because the run has already used that name: {remedy}")
            self._used.add(call.name)
            self.occurrences[call.name] += 1
        call.occurrence, call.after_turn = self.occurrences[call.name], self.seen
        if not stored:
            return
        call.place = self.seen if call.order else self.added_errors.place
        call.read(stored.get(call.name), stored.get(call_name(call.name, call.occurrence)))
        if call.stored and (call.signals is None) != (call.stored.until is None):
            kind = "a wait or a call" if call.signals is None else "the result of a function"
            raise NoRetry(f"step {call.name!r} is stored as {kind}: give the new step another name")

    def _notice_hand_over(self, call: Call) -> Work[None]:
        """Warns if the job has replaced itself, because a crash would now cancel the rest of its steps."""
        job, successors = self.attempt.run.key.job_id, self.successors
        if len(self.calls) == 1:
            self.successors = set()
        replaced = yield from self.ask(call, transaction(reads=True)(self.pools.store.replacements)([job]))
        if replaced.get(job) in successors and not self.after_hand_over:
            self.after_hand_over = call.name
            log.warning("run %s begins %s", self.attempt.run.key, _LATE.format(call.name))

    def read_now(self) -> None:
        try:
            run_now(self._read(Call(OUTSIDE, None)))
        except RotaError as error:
            raise self.refuse(error) from None

    async def read_first(self) -> None:
        outside = BRANCHES.set(None)
        try:
            await run_awaited(self._read(Call(OUTSIDE, None, awaited=True)))
        except RotaError as error:
            raise self.refuse(error) from None
        finally:
            BRANCHES.reset(outside)

    def _read(self, call: Call) -> Work[dict[str, Step]]:
        if self.stored is None:
            rows: list[Step] = yield from self.ask(call, stored_steps(self.store, self.attempt.run.key))
            self._count = sum(not step.is_timer and bool(step.ended_at or step.until) for step in rows)
            self.bytes = sum(len(step.result or "") for step in rows)
            self.number = max([self.number, *(step.number for step in rows)])
            self._turn = max([self._turn, *(step.seen_at for step in rows)])
            self._stored_turn = self._turn
            for step in sorted(rows, key=lambda step: step.number):
                if step.call_of and step.checkpoint:
                    self._checkpoints[step.call_of] = step.checkpoint
            self.cancelled_calls = {row.call_id: row.name for row in rows if row.is_cancelled and row.call_id}
            self._gaps.replay(rows)
            self.added_errors.replay(rows)
            self._lock_order.replay(rows)
            rows = self._shifts.replay(rows)
            self.threads.replay(rows)
            self.doubts.replay(rows)
            stored = {step.step_name: step for step in rows}
            self.detours.replay(stored)
            self.stored = stored
            self._unsettled = Unsettled.of(self.stored, self.number)
            if self._order:
                self._order.replay(in_turns(rows))
        return self.stored

    async def _arranged(self, calls: list[Call]) -> list[Call]:
        """Sorts waits that begin together by the time of their signal, last child or timeout, so that the earliest wins a race.

        If several signals have come, the list ends with the wait for the first. The handler may react to that signal by
        beginning or cancelling waits, so the rest is arranged afterwards.
        """
        sent: list[tuple[str, str]] = []
        ended: dict[str, str] = {}
        waits = [call for call in calls if call.signals is not None]
        urgent = {call for call in waits if len(waits) < len(calls) and self.outrun.intersection(call.signals or ())}
        with suppress(RotaError):  # the waits themselves report an outage
            if urgent or (len(waits) > 1 and any(call.signals for call in waits)):
                sent = await self.pools.arun(first_signals(self.store, self.attempt.run.key, len(waits)))
            if len(waits) > 1 and (ids := [call.row.call_id for call in waits if call.row and call.row.call_id]):
                ended = await self.pools.arun(ends_of_calls(self.store, ids))
        waits.sort(key=lambda call: call.stored.number if call.stored else math.inf)
        takers = [call for call in waits if not call.outcome]  # the others are stored as cancelled
        asked = ((call.signals or (), (call.stored and call.stored.until) or "~") for call in takers)
        dealt = dict(zip(takers, deal(asked, sent), strict=True))

        def due(call: Call) -> tuple[str, int]:
            if (signal := dealt.get(call)) is not None:
                return sent[signal][1], signal
            row = None if call.outcome else call.stored or call.row
            times = [row and row.until, row and ended.get(str(row.call_id))]
            return "" if call.signals is None else min(filter(None, times), default="~"), len(sent)

        calls, first = sorted(calls, key=due), len(calls) - len(waits)
        if any(dealt.get(call) is not None for call in urgent) and len(waits) <= _SINGLY:
            return [calls[first]]
        singly = len(sent) > 1 and len(waits) <= _SINGLY and dealt.get(calls[first]) is not None
        return calls[: first + 1] if singly else calls

    def _deliver(self, call: Call) -> Work[None]:
        """Waits until the handler may get the outcome of a call."""
        if call.settling and call.order:
            yield call.order.deliver(call)
            if call.signals and self.branches and self.branches.ended:  # nothing would read the signal
                raise asyncio.CancelledError
        elif call.settling and not call.task:
            self.threads.deliver(call)
        turn = call.turn or (call.outcome.seen_at if call.outcome else 0)
        self._shifts.holdups.note_outcome(call, turn)
        self.added_errors.note_outcome(call, turn)
        self.seen = max(self.seen, turn)

    # Steps with a function.

    def _perform(self, call: Call, function: Function) -> Work[str]:
        """Calls the function until it has a result, or until the handler has to see its error."""
        attempt = self.attempt
        request = stored_steps(self.store, attempt.run.key, call.name)
        if call.occurrence > 1 and (found := (yield from self.ask(call, request))):  # a cancel came during its commit
            self.seen = max(self.seen, found[0].seen_at)
            return str(found[0].result)
        unaware = any(isinstance(each.error, Exception) for each in self.failures.pending)
        notes: dict[str, Any] = {"arguments": fingerprint(function)} if unaware else {}
        yield from self._continue_attempts(call)
        while True:
            if self.parking.stopping:
                yield from self.parking.park(call, self.parking.hand_over(), math.inf, self.tasks_of(call))
            yield from self.check_lease(call)
            own = StepAttempt(self, call, self._checkpoints.get(call.name))
            self.failures.unfinished[call.name] = None
            try:
                text = yield from own.perform(function, awaited=call.awaited)
            except BaseException as error:
                self._checkpoints[call.name] = own.checkpoint
                self.errors.append(error)
                cancelled = call.cancelled and isinstance(error, asyncio.CancelledError)
                if cancelled or isinstance(error, Suspend | GeneratorExit):
                    raise
                self.failures.unfinished.pop(call.name, None)
                try:
                    backoff = yield from self._failed(call, own, error)
                except asyncio.CancelledError:
                    if isinstance(error, Exception):
                        log.warning(_UNHEARD, attempt.run.key, call.name, summary_of(error))
                    raise
            else:
                self.failures.unfinished.pop(call.name, None)
                attempt.renewed = self.stored_at = time.monotonic()
                self.bytes += len(text)
                if notes := notes | ({"absorbs": call.cancelled} if call.cancelled else {}):
                    row = self.row_of(call)._replace(result=json.dumps(notes | call.notes))
                    yield from self.keep(call, self.keeping([row]))
                return text or str((yield from self.ask(call, request))[0].result)
            self.give_up_turn(call)
            seconds = backoff.end.seconds if backoff.end.fault is None else math.inf
            yield from self.parking.park(call, backoff, seconds, self.tasks_of(call))
            self.refuse_if_late(call)

    def _continue_attempts(self, call: Call) -> Work[None]:
        """Takes over the failures of a call from earlier attempts of the run, and the rest of its backoff."""
        row = call.row if call.row and (self._retried or call.row.until) else None
        # A new step comes after the replay. But its task has chosen it without the new outcomes that have come since.
        call.after_turn = max(call.after_turn, min(self.seen, self._stored_turn)) if call.order else self.seen
        call.attempts = (row.attempts or 0) if row else 0
        if call.retry and call.attempts >= call.retry.attempts:  # those were its attempts before a redrive
            call.attempts = 0
        self.new_number(call)
        if self._lock_order.new:  # only now, or its row would say that it began after the timers that fire meanwhile
            yield from self.locked(call, self._store_arrivals(call))
        if row and (row.until or (call.retry and call.retry.retry_for)):
            now, _ = yield from self.keep(call, self.keeping())
            call.failed_at = time.monotonic() - seconds_between(row.begun_at, now) if call.attempts else math.inf
            if row.until and row.until > now:  # the run has slept in the step's backoff, and another wait has woken it
                yield from self.parking.park(call, row, seconds_between(now, row.until), self.tasks_of(call))

    def _failed(self, call: Call, own: StepAttempt, error: BaseException) -> Work[Halt]:
        """Returns the backoff before the step's own retry. Otherwise raises the error, once it is the handler's turn to see it."""
        attempt = self.attempt
        attempt.in_doubt |= own.in_doubt
        cause = verdict_in(error)
        if attempt.in_doubt or isinstance(cause, Unreachable | Superseded):
            raise self.refuse(cause if isinstance(cause, RotaError) else unsure(attempt), FailedStep(call.name))
        step = FailedStep(call.name, call.retry, call.attempts + 1)
        verdict = partial(judge, attempt, None, error, CHANCE.random(), time.monotonic() - attempt.began)
        row = self.row_of(call)._replace(error=summary_of(error), attempts=call.attempts)
        if isinstance(error, Exception) and not isinstance(cause, Snooze):
            call.attempts += own.halt is not None or verdict(step=step).kind != "snooze"  # a breaker may forgive it
            now, (call.row,) = yield from self.keep(call, self.keeping([row._replace(attempts=call.attempts)]))
            row, step = call.row, step._replace(age=seconds_between(call.row.begun_at, now))
            call.failed_at = time.monotonic() - step.age
        if own.halt:
            raise error
        end = verdict(step=step)
        again = end.kind in {"retry", "snooze"}
        if call.retry and again and isinstance(error, Exception):
            return Halt(end, error)
        last = not again if call.retry or isinstance(cause, RetryAfter | NoRetry) else attempt.is_last
        return (yield from self.raise_in_turn(call, error, step._replace(last=last), row))

    def raise_in_turn(self, call: Call, error: BaseException, step: FailedStep, row: Step) -> Work[NoReturn]:
        """Raises the error of a call once it is the handler's turn to see it. `row` stores it if the handler acts on it."""
        yield from self.added_errors.note_error(call, error)
        held = (yield tasks.held_by_caller()) if (tasks := self.tasks_of(call)) else []
        seen = tasks and (any(map(reads_errors, held)) or is_only_holder(tasks, held))
        with TURN:
            self.take_turn(call)
        yield from self._deliver(call)
        row, data = row._replace(turn=call.turn), step_outcomes.packed(call, error)
        failure = Failure(error, step, row, task=None if seen else call.task, data=data)
        self.failures.add(failure)
        for way in failure.ways:
            self.parking.note(way.task)
        raise error


def _django_transaction() -> str | None:
    """The alias of a database on which Django has a transaction open in this thread. That of a TestCase does not count."""
    db = imported("django.db")
    configured = getattr(imported("django.conf").settings, "configured", False)
    for each in db.connections.all(initialized_only=True) if configured else ():
        if not all(getattr(block, "_from_testcase", False) for block in each.atomic_blocks):
            return str(each.alias)
    return None
