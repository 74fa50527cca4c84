"""Takes each call of a step, a wait or children through its life (`Steps.visit`)."""

import asyncio
import sys
import time
from collections.abc import Callable
from typing import Any, Literal, NoReturn, cast

from rota.sched.base.errors import Refused, RotaError
from rota.sched.base.imported import imported
from rota.sched.base.stored_words import OUTSIDE
from rota.sched.handlers.exceptions import Cancel, NoRetry, Suspend
from rota.sched.model.steps import CHECKPOINTED, check_name, leaving_out
from rota.sched.store.transaction import SyncOrAsync, Transaction, run_awaited, run_now, transaction
from rota.workers.attempts.attempt import Attempt, Halt
from rota.workers.attempts.judge_attempt import describe, judge, verdict_in
from rota.workers.attempts.parts import FailedStep
from rota.workers.commits.transaction import ATTEMPT_LOCK, refuse_if_over
from rota.workers.concurrency.forks import running_loop
from rota.workers.concurrency.run_queue import QUEUE
from rota.workers.steps import log, stop_children
from rota.workers.steps.call import Call
from rota.workers.steps.step_failures import Failure, handled_error, is_passing
from rota.workers.steps.step_outcomes import Outcomes
from rota.workers.steps.step_parking import ACTED, Parking
from rota.workers.steps.step_state import IN_STEP, StepState
from rota.workers.steps.task_order import TaskOrder
from rota.workers.steps.thread_order import ThreadOrder
lazy from rota.workers.commits.connection_pools import Pools

_LATE = (
    "step {!r}, which comes after the job has replaced itself. A replaced job gets no retry or resume, so "
    "submit the successor in the last step, or after it"
)


class Steps(StepState):
    """The steps of one attempt.

    successors: the jobs that steps have just submitted with on_conflict="replace". One of them may have replaced this job.
    to_await: the names and coroutines of the calls that the handler has to await.
    errors: the errors and cancels that the functions of steps have raised.
    """

    tasks: TaskOrder | None

    def __init__(self, attempt: Attempt, pools: Pools, deadline: float, thread: int) -> None:
        super().__init__(attempt, pools, deadline, thread)
        self.outcomes = Outcomes(self)
        self.parking = Parking(self, self.outcomes)
        self._threads = ThreadOrder(self, self.parking, self.outcomes)
        self.successors: set[str] = set()
        self.to_await: list[tuple[object, Any]] = []
        self.errors: list[BaseException] = []
        self._used: set[str] = set()
        self._is_further = False
        """Whether this attempt has made a call that had no outcome."""

    def visit[T](self, call: Call, result: Callable[[Call], SyncOrAsync[T]]) -> SyncOrAsync[T]:
        """Returns the `result` of a call, or raises its error."""
        try:
            self._enter(call)
            yield from self._find(call)
            self._note_block(call)
            if (outcome := call.outcome) is None:
                return (yield from call.order.perform(call, self._begin(call, result)))
            yield from call.order.replay(call)
            value = None if outcome.error is not None else (yield from result(call))
            if self.attempt.is_trial and not self._replays_besides(call):
                self._end_trial()
            if outcome.error is not None:
                self.outcomes.raise_stored(call, outcome)
        except BaseException as error:
            self._note_error(call, error)
            raise
        else:
            return cast("T", value)
        finally:
            self.calls.pop(call, None)
            self.changed_at = time.monotonic()

    def _enter(self, call: Call) -> None:
        """Chooses the order of a call. Raises an error if it cannot begin here."""
        queue = QUEUE.get() if call.awaited else None
        if queue and self.tasks and self.tasks.ended and queue is self.tasks.queue and not self.attempt.halt:
            call.left = True
            remedy = "let the handler await its tasks"
            raise Refused(f"step {call.name!r} cannot begin, because its handler has ended: {remedy}")
        check_name(call.name, "the name of a step")
        if queue and queue.attempt is self.attempt and queue.loop is running_loop():
            call.order = self.tasks = self.tasks or TaskOrder(self, self.parking, self.outcomes, queue)
            call.task = asyncio.current_task(queue.loop)
        else:
            call.order = self._threads
        with ATTEMPT_LOCK:
            self.refuse_if_late()
            if why := self._obstacle(call):
                raise NoRetry(f"step {call.name!r} cannot begin, because {why}")
            if call.signals is not None and call.task is None:
                self._threads.check_wait(call)
            self.calls[call], self.changed_at = None, time.monotonic()

    def _obstacle(self, call: Call) -> str | None:
        attempt, outer = self.attempt, IN_STEP.get()
        if outer is not None and outer.whole is attempt:
            return "it is inside another step: call it from the handler"
        if attempt.writes.block is not None:
            return "a ctx.transaction() is open until the handler returns: move it into a step's function, or below the last step"
        if attempt.writes.pending:
            why = "a ctx.write or ctx.follow outside the steps is pending, which each resume would record again"
            return f"{why}: move it into a step, or below the last one"
        if call.signals is None and "django.db" in sys.modules and (alias := _django_transaction()):
            why = f"a transaction of Django is open on {alias!r}, whose rollback would undo the step's writes"
            return f"{why}: remove it, and use rota.contrib.django.atomic() inside the step's function"
        return ACTED if attempt.step_facts.acted else None

    def _find(self, call: Call) -> SyncOrAsync[None]:
        """Reserves the name of a call, and finds its stored rows."""
        if not self.is_read:
            yield from self.read(call)
        journal = self.journal
        if call.task and call.handled is None and call.has_effect and call.name not in journal.rows:
            yield asyncio.sleep(0)  # after a future's error, Python hides the errors of outer blocks until a pause
            call.handled = handled_error()
        while call.name in self._used and call.task and self.tasks and self.tasks.is_cancelled(call.name):
            yield asyncio.sleep(0)
        with ATTEMPT_LOCK:
            if call.name in self._used:
                remedy = "make each name unique, for example with the id of its item"
                raise NoRetry(f"step {call.name!r} cannot begin, because the run has already used that name: {remedy}")
            self._used.add(call.name)
            (call.occurrence, call.stored, call.row), call.after_outcome = journal.meet(call.name), journal.seen
        if call.stored and (call.signals is None) == call.stored.has_wait:
            kind = "a wait or a call" if call.signals is None else "the result of a function"
            raise NoRetry(f"step {call.name!r} is stored as {kind}: give the new step another name")

    def _begin[T](self, call: Call, result: Callable[[Call], SyncOrAsync[T]]) -> SyncOrAsync[T]:
        """The work of a call that has no outcome yet. With it, the handler goes on after all that it has got."""
        self.refuse_if_late()
        if self.attempt.is_trial:
            self._end_trial()
        self._is_further = True
        self.new_number(call)
        if own := call.stored or call.row:  # the resume may have left out the calls before it
            call.after_outcome = max(call.after_outcome, own.after_outcome or 0)
            self.journal.seen = max(self.journal.seen, call.after_outcome)
        if self.attempt.writes.checkpoint is not None:  # it may be older than the first call
            yield from self._note_checkpoint(call, 0)
        if self.outcomes:
            yield from self.outcomes.go_on(call)
        if self.successors:
            yield from self._notice_hand_over(call)
        if self.cancelled_calls and not (call.stored or call.row):
            yield from stop_children.of_cancelled_calls(self, call)
        return (yield from result(call))

    def _replays_besides(self, call: Call) -> bool:
        others = (each.outcome for each in self.calls.copy() if each is not call)
        return bool(self.journal.missed) or any(row and not row.is_cancelled for row in others)

    def _end_trial(self) -> NoReturn:
        """Ends a trial that has met every stored call."""
        for call in self.calls.copy():
            if call.fits and (row := call.stored or call.row) and row.fingerprints:
                call.fits(row)
        self.halt(Halt(self.attempt.end("release")))
        raise Suspend

    def _note_error(self, call: Call, error: BaseException) -> None:
        """An error is the outcome of its call, or a cancel, or else ends the attempt."""
        if call.failure and call.failure.error is error:
            self.failures.add(call.failure)
            self._used.discard(call.name)
        elif isinstance(error, asyncio.CancelledError) and call.occurrence and not self.attempt.halt:
            self.outcomes.note_cancel(call, error)
            self._used.discard(call.name)
        elif isinstance(error, Exception) and not call.left:
            self.refuse(error)
        if call.awaited and self.attempt.halt and running_loop() and (task := asyncio.current_task()):
            task.add_done_callback(lambda task: task.cancelled() or task.exception())  # or asyncio logs it as unread

    # Calls and effects in `except` and `finally` blocks (rule 3).

    def _note_block(self, call: Call) -> None:
        """Notes that the handler acts on an error. If it lets that error leave, a retry could take another path."""
        error, failures = call.handled, self.failures
        if call.has_effect:
            failures.note_step(call.name)
        if error is None or not call.has_effect:
            return
        is_new = not (failures.of(error) or any(each.step.name for each in failures.behind(error)))
        if is_new and isinstance(error, Exception) and not isinstance(verdict_in(error), Cancel):
            if is_passing(error):
                self.refuse(error)
                raise Suspend
            failures.add(Failure(error, FailedStep(then=call.name)))

    def note_effect(self, *, stores: bool, by: Literal["itself", "block", "portion"]) -> None:
        """Notes that the handler changes the store outside the steps. It thereby goes on, as it does with a step.

        stores: the outcomes can be stored first.
        by: the change commits by itself, or is part of the open block, or is a new portion. A redrive continues after a portion.
        """
        failures, error = self.failures, handled_error()
        known = [each for each in failures.pending if isinstance(each.error, Exception)]
        self.attempt.step_facts.acted_outside |= bool(by == "itself" or known or error is not None or failures.missed)
        failures.note_step(OUTSIDE)
        failures.has_effect = True
        if error is not None and not (failures.is_of_step(error) or failures.behind(error)):
            failures.add(Failure(error, FailedStep()))
            failures.has_answered |= by != "block"
        if stores and self.outcomes:
            run_now(self.outcomes.go_on(Call(OUTSIDE)))
        for failure in (*known, *failures.behind(error)):
            failure.step = failure.step._replace(then=failure.step.then or OUTSIDE)

    def before_effect(self, what: str = OUTSIDE) -> None:
        """Refuses an effect outside the steps, or the handler's return, if the resume has not met every stored call."""
        if missed := self.journal.missed:
            raise self.stop(missed, Call(what, handled_error()))

    def before_checkpoint(self, *, awaited: bool = False) -> SyncOrAsync[None]:
        """Comes before the handler's checkpoint, after which a resume may leave out the calls so far."""
        yield from self.read(call := Call(OUTSIDE, awaited=awaited))
        with ATTEMPT_LOCK:
            owed = next(iter(self.journal.owed.values()), None)
        yield from self._note_checkpoint(call, owed.number - 1 if owed else self.number)

    def _note_checkpoint(self, call: Call, up_to: int) -> SyncOrAsync[None]:
        journal = self.journal
        if (up_to > journal.checkpointed or CHECKPOINTED not in journal.rows) and not self.attempt.is_trial:
            note = leaving_out(CHECKPOINTED, max(up_to, journal.checkpointed))
            yield from self.keep(call, self.keeping([note]))
            journal.rows[CHECKPOINTED], journal.checkpointed = note, max(up_to, journal.checkpointed)

    # Other methods of `ctx`.

    def patched(self, name: str) -> bool:
        """Whether the run comes to this place for the first time. The answer is stored, and stays the same."""
        check_name(name, "the name of a patch")
        if IN_STEP.get() is not None:
            raise self.refuse(NoRetry(f"ctx.patched({name!r}) is inside a step: call it from the handler"))
        self.read_now()
        journal = self.journal
        if name not in journal.patches:
            refuse_if_over(self.attempt, self.pools)
            # A step that was cut off has no row. The earlier code is safe in any run, so the doubt counts for it.
            has_passed = journal.has_gone_on or (self.attempt.run.cut_off and not self._is_further)
            journal.patches[name] = not has_passed
            note = self.note(journal.seen, patches={name: not has_passed})
            may_be_locked = self.calls or self.attempt.writes.block  # a step or block may hold SQLite's lock
            if may_be_locked or self.attempt.is_trial:
                self.outcomes.notes.append(note)
            else:
                self._now(self.keep(Call(name), self.keeping([note])))
        return journal.patches[name]

    def is_last_attempt(self, own: Any) -> bool | None:
        """Answers for a step with its own retries, and for a handler that is handling a step's error. Otherwise None."""
        if own.step is not None:
            retry, age = own.call.retry, time.monotonic() - own.call.failed_at
            return retry and (own.call.attempts + 1 >= retry.attempts or retry.over(age))  # type: ignore[no-any-return]
        step = self.failures.blame(sys.exception())
        return step.last if step and step.attempts else None

    # The begin and the end of the attempt.

    def read_now(self) -> None:
        self._now(self.read(Call(OUTSIDE)))

    def _now(self, code: SyncOrAsync[Any]) -> None:
        try:
            run_now(code)
        except RotaError as error:
            raise self.refuse(error) from None

    async def resume(self) -> None:
        """Comes before an async handler with stored rows, because these decide when its first timers ring."""
        queue = QUEUE.get()
        with QUEUE.set(None):
            try:
                await run_awaited(self.read(Call(OUTSIDE, awaited=True)))
            except RotaError as error:
                raise self.refuse(error) from None
        self.tasks = TaskOrder(self, self.parking, self.outcomes, queue) if queue else None

    def _notice_hand_over(self, call: Call) -> SyncOrAsync[None]:
        """Warns if the job has replaced itself, because a crash would now cancel the rest of its steps."""
        job, successors = self.attempt.run.key.job_id, self.successors
        if len(self.calls) == 1:
            self.successors = set()
        replaced = yield from self.ask(call, transaction(reads=True)(self.pools.store.replacements)([job]))
        if replaced.get(job) in successors and not self.after_hand_over:
            self.after_hand_over = call.name
            log.warning("run %s begins %s", self.attempt.run.key, _LATE.format(call.name))

    def last_request(self) -> Transaction[Any] | None:
        attempt = self.attempt
        return None if attempt.halt or attempt.lost or attempt.cancelled else self.outcomes.last_request()

    def end(self, error: BaseException | None) -> FailedStep | None:
        """Says what the handler's error has to do with its steps. Frees the results, which a cycle would keep alive."""
        attempt, step = self.attempt, self.failures.blame_last(error)
        attempt.step_facts.had_failed_step = bool(self.errors)
        self.journal.clear()
        self.to_await, self.errors = [], []
        if error is None and (late := self.failures.blame(Exception())) and late.then == OUTSIDE:
            step = late  # for an error of the pending writes
        if self.after_hand_over and judge(attempt, None, error, 0.5, step=step).kind in {"retry", "snooze", "release"}:
            lost = NoRetry(f"the run has ended in or after {_LATE.format(self.after_hand_over)}")
            lost.__cause__ = attempt.halt.error if attempt.halt else error
            attempt.halt = Halt(attempt.end("dead", str(lost), error=describe(attempt.run.attempt, lost)), lost)
        return step


def _django_transaction() -> str | None:
    """The alias of a database on which Django has a transaction open in this thread. That of a TestCase does not count."""
    db = imported("django.db")
    configured = getattr(imported("django.conf").settings, "configured", False)
    for each in db.connections.all(initialized_only=True) if configured else ():
        if not all(getattr(block, "_from_testcase", False) for block in each.atomic_blocks):
            return str(each.alias)
    return None
