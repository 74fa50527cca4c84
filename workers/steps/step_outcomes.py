"""Stores the errors, cancels and timers after which a handler goes on, and raises stored errors again (rule 3)."""

import asyncio
import json
import time
from collections.abc import Sequence
from contextlib import suppress
from typing import Any, NoReturn

from rota.sched.base.errors import RotaError
from rota.sched.handlers.exceptions import NoRetry, RetryAfter, Suspend, UnknownArgument
from rota.sched.model.retry_and_policy import Retry
from rota.sched.model.steps import SHOWN_BYTES, Step
from rota.sched.store.common.steps import stored_steps
from rota.workers.attempts.judge_attempt import describe, verdict_in
from rota.workers.attempts.parts import FailedStep
from rota.workers.steps import log
from rota.workers.steps.step_failures import Failure, is_passing
from rota.workers.steps.stored_errors import Packer, rebuilt
lazy from rota.sched.store.transaction import SyncOrAsync, Transaction
lazy from rota.workers.steps.call import Call
lazy from rota.workers.steps.step_state import StepState

_END = "the end of the handler"


class Outcomes:
    """The outcomes of one attempt that are not stored yet.

    fired: for each outcome number, a row and the keys of the timers that have rung after it.
    notes: the rows that have to be stored before anything new begins.
    """

    def __init__(self, steps: StepState) -> None:
        self._steps, self._failures = steps, steps.failures
        self._fired: list[tuple[Step, list[str]]] = []
        self.notes: list[Step] = []
        self._taken: list[Failure] = []
        self._taken_timers: list[Step] = []
        """Those after which the handler has gone on. They stay here until the store has them."""
        self._then = _END
        """The latest call with which it has gone on."""
        self._lock: asyncio.Lock | None = None

    def __bool__(self) -> bool:
        return bool(self._failures.pending or self._fired or self.notes or self._taken or self._taken_timers)

    def note_timer(self, key: str) -> None:
        outcome_number = self._steps.journal.seen
        if not (self._fired and self._fired[-1][0].outcome_number == outcome_number):
            self._fired.append((self._steps.note(outcome_number)._replace(outcome_number=outcome_number), []))
        self._fired[-1][1].append(key)

    def fail(self, call: Call, error: BaseException, step: FailedStep, row: Step) -> SyncOrAsync[BaseException]:
        """Gives the error of a call its outcome number, and returns it. `row` stores it if the handler goes on."""
        data = {"error": Packer().error(error), "trace": json.loads(describe(0, error))["traceback"]}
        yield from call.order.wait_to_store(call)
        call.failure = Failure(error, step, row._replace(outcome_number=call.outcome_number), data, task=call.task)
        return error

    def note_cancel(self, call: Call, error: BaseException) -> None:
        steps, outcome = self._steps, call.outcome
        if outcome and outcome.is_cancelled:
            self._failures.add(_stored_failure(error, outcome))
        elif not (call.left or (outcome and steps.journal.lose(outcome))):
            steps.new_number(call)
            row = steps.row_of(call)._replace(error=None, outcome_number=steps.journal.seen)
            data, waits = {"after": [steps.number, 0]}, call.signals is not None
            steps.journal.rows.pop(call.name, None)  # a wait begins anew if the handler calls it again
            self._failures.add(Failure(error, FailedStep(call.name), row, data, waits, call.children))

    def take_back(self, call: Call) -> SyncOrAsync[None]:
        """Frees the signal that a wait has taken, if the wait was cancelled before the handler got it."""
        steps = self._steps
        if call.goes_next and not (call.failure or call.left or steps.attempt.lost) and call.signals is None:
            log.warning("run %s has cancelled step %r too late to stop its commit", steps.attempt.run.key, call.name)
        if call.goes_next and call.signals and not steps.attempt.lost:
            with suppress(RotaError, asyncio.CancelledError):
                taken = yield from steps.keep(call, stored_steps(steps.store, steps.attempt.run.key, call.name))
                if taken and taken[0].signal_name:
                    yield from steps.keep(call, steps.keeping(cancelled=[call.name]))

    def go_on(self, call: Call) -> SyncOrAsync[None]:
        """Stores all that the handler has got so far, because it goes on with a call."""
        self._take()
        self._then = call.name
        for each in self._taken:
            if is_passing(each.error) and not (each.step.last and isinstance(verdict_in(each.error), RetryAfter)):
                self._steps.refuse(each.error, each.step)
                raise Suspend
        yield from self._steps.to_the_end(call, self._store_alone(call))

    def timers_to_commit(self) -> list[Step]:
        """The timers to store with a step that commits beside others. Without them, a resume might cancel that step.

        A timer that has cancelled a call stays pending, because a retry has to forget it. Errors that are on their way
        to the store come along, or a later timer could overtake them.
        """
        if len(self._steps.calls) < 2 or self._failures.pending or self._steps.attempt.halt:
            return []
        self._take()
        errors = [_packed(each, self._then) for each in self._taken if each.row and each.row.error]
        return [*errors, *self._taken_timers] if self._taken_timers else []

    def note_stored(self, rows: Sequence[Step]) -> None:
        names = {row.step_name for row in rows}
        self._taken_timers = [row for row in self._taken_timers if row.step_name not in names]
        self.notes = [row for row in self.notes if row.step_name not in names]

    def _take(self) -> None:
        pending, self._failures.pending, fired, self._fired = self._failures.pending, [], self._fired, []
        self._taken += pending
        self._taken_timers += (row._replace(result=json.dumps({"fired": keys})) for row, keys in fired)

    def _store_alone(self, call: Call) -> SyncOrAsync[None]:
        """Calls that begin together share one request."""
        if call.order is not self._steps.tasks or not call.awaited:
            return (yield from self._store(call))
        self._lock = self._lock or asyncio.Lock()
        yield self._lock.acquire()
        try:
            return (yield from self._store(call))
        finally:
            self._lock.release()

    def _store(self, call: Call) -> SyncOrAsync[None]:
        steps, failures, timers, notes = self._steps, [*self._taken], [*self._taken_timers], [*self.notes]
        if not (failures or timers or notes):
            return
        _, kept = yield from steps.ask(call, self._request(failures, timers, notes, call.name))
        steps.cancelled_calls.update({row.call_id: row.name for row in kept if row.is_cancelled and row.call_id})
        steps.bytes += sum(len(row.result or "") for row in kept)
        for each in failures:
            each.step = each.step._replace(stored=True, then=call.name)
            self._failures.unfinished.pop(str(each.step.name), None)
            steps.attempt.renewed = time.monotonic()
        self._taken = [each for each in self._taken if not each.step.stored]
        self.note_stored(kept)

    def _request(
        self, failures: Sequence[Failure], timers: Sequence[Step], notes: Sequence[Step], then: str
    ) -> Transaction[Any]:
        waits = [str(each.step.name) for each in failures if each.waits]
        return self._steps.keeping(notes, ends=[*(_packed(each, then) for each in failures), *timers], cancelled=waits)

    def last_request(self) -> Transaction[Any] | None:
        """For a handler that has returned right after it has cancelled a call, the request that cancels the children.

        It stores all that has led to the cancel, because the run may yet be resumed.
        """
        self._take()
        if not any(each.children for each in self._taken):
            return None
        return self._request(self._taken, self._taken_timers, self.notes, _END)

    def raise_stored(self, call: Call, row: Step) -> NoReturn:
        """Raises the stored error of a call again."""
        remedy = "read it in the step's function, and raise an error of your own that has the values you need"

        def refuse(part: str) -> BaseException:
            why = f"the handler uses `{part}` of step {call.name!r}, which was not stored: {remedy}"
            return self._steps.refuse(NoRetry(why))

        try:
            error = rebuilt(json.loads(str(row.result))["error"], refuse)
        except UnknownArgument as lacking:
            raise UnknownArgument(f"the stored error of step {call.name!r} cannot be raised again: {lacking}") from None
        except Exception as cause:
            why = f"the stored error of step {call.name!r} cannot be raised again, because its class cannot be built"
            raise NoRetry(f"{why}: {remedy}. It was {row.error}") from cause
        call.failure = _stored_failure(error, row)
        raise error


def _stored_failure(error: BaseException, row: Step) -> Failure:
    data = json.loads(str(row.result))
    step = FailedStep(row.call_of, Retry() if data["retries"] else None, row.attempts or 0, last=data["last"])
    return Failure(error, step._replace(stored=True, then=data["then"], trace=data.get("trace")))


def _packed(failure: Failure, then: str) -> Step:
    """The row that stores a failure."""
    assert failure.row is not None
    data = failure.data | {"then": then, "last": failure.step.last, "retries": failure.step.retry is not None}
    # The result is not masked. Padding hides it, because clients show no result above SHOWN_BYTES.
    return failure.row._replace(result=json.dumps(data).ljust(SHOWN_BYTES + 1))
