"""Stores the errors, cancellations and timers that a handler has acted on (`step_failures.py`), and replays them."""

from __future__ import annotations

import asyncio
import json
import time
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from rota.sched.base.errors import RotaError, Superseded, Unreachable
from rota.sched.base.stored_words import OUTSIDE
from rota.sched.handlers.exceptions import NoRetry, RetryAfter, Snooze, Suspend, UnknownArgument
from rota.sched.model.policy import Retry
from rota.sched.model.steps import SHOWN_BYTES, Step, timer_name
from rota.sched.store.common.steps import stored_steps
from rota.workers.attempts.attempt import FailedStep
from rota.workers.attempts.judge_attempt import describe, verdict_in
from rota.workers.commits.transaction import TURN
from rota.workers.steps import log
from rota.workers.steps.step_failures import Failure
from rota.workers.steps.stored_errors import Packer, is_stand_in, rebuilt

if TYPE_CHECKING:
    from rota.sched.store.transaction import Transaction, Work
    from rota.workers.steps.replay.step_order import Call
    from rota.workers.steps.step_state import StepState


_END = "the end of the handler"


def cancelled(steps: StepState, call: Call, error: BaseException) -> Work[None]:
    """Notes that a call was cancelled. A wait gives back the signal that it may just have taken."""
    steps.outrun.update(call.signals or ())
    if call.writes and call.settling:
        log.warning("run %s has cancelled step %r too late to stop its commit", steps.attempt.run.key, call.name)
    if call.signals and call.settling and not steps.attempt.lost:
        with suppress(RotaError, asyncio.CancelledError):
            taken = yield from steps.keep(call, stored_steps(steps.store, steps.attempt.run.key, call.name))
            if taken and taken[0].signal_name:
                yield from steps.keep(call, steps.keeping(cancelled=[call.name]))
    if call.outcome and call.outcome.call_of:
        steps.failures.add(_stored_failure(error, call.outcome))
        return
    if call.outcome and not call.settling:
        steps.cancelled_results.append(call.name)
    if call.children and not call.cancelled:  # the handler has only left it behind, so its children run on
        return
    only_replayed = call.ties and not call.number
    call.number = call.number or (call.stored.number if call.stored else steps.new_number(call))
    row = steps.row_of(call)._replace(error=None, turn=steps.seen)
    # A commit or a clean-up may have delayed the cancel (`Order._delay_cancel`).
    data = {"after": [steps.number, steps.changes]} | call.notes
    if only_replayed:  # each resume has to reach a cancelled call that names its task (`task_cancels.py`)
        row = row._replace(tasks=None)
    waits = call.signals is not None
    steps.failures.add(Failure(error, FailedStep(call.name), row, waits, call.task, data, call.children))


def fired(steps: StepState, label: str) -> Failure:
    with TURN:
        steps.number += 1
        row = Step(timer_name(steps.number), steps.number, "", None, label, turn=steps.seen, after_turn=steps.seen)
    steps.failures.add(failure := Failure(None, FailedStep(), row))
    return failure


def go_on(steps: StepState, call: Call) -> Work[bool]:
    """Stores the failures that the handler has acted on by making this call. Returns whether there were any."""
    if call.order and call.order.turns.line:
        yield from steps.await_cancelled(call, call.order.turns.line.copy)
    if not (steps.failures.pending and steps.failures.known_to(call.task)):
        return False
    yield from steps.locked(call, _store_failures(steps, call))
    return True


def _store_failures(steps: StepState, call: Call) -> Work[None]:
    if not (known := steps.failures.known_to(call.task)):
        return
    steps.refuse_if_late(call)
    for each in known:
        if is_passing(each.error) and not (each.step.last and isinstance(verdict_in(each.error), RetryAfter)):
            steps.refuse(each.error, each.step)  # type: ignore[arg-type]
            raise Suspend
    rows = [_packed(each, call.name) for each in known]
    waits = [str(each.step.name) for each in known if each.waits]

    def store() -> Work[None]:
        _, kept = yield from steps.ask(call, steps.keeping(rows, ends=True, cancelled=waits))
        steps.cancelled_calls.update({row.call_id: row.name for row in kept if row.is_cancelled and row.call_id})
        for each in known:
            each.step = each.step._replace(stored=True, then=call.name)
            steps.failures.unfinished.pop(str(each.step.name), None)
            if each.error is not None:
                steps.attempt.renewed = time.monotonic()
            if each.waits and steps.stored:
                steps.stored.pop(str(each.step.name), None)
        steps.failures.pending = [each for each in steps.failures.pending if not each.step.stored]
        steps.bytes += sum(len(row.result or "") for row in rows)

    yield from steps.to_the_end(call, store())
    if call.name in waits:
        call.stored = None


def last_request(steps: StepState) -> Transaction[Any] | None:
    """For a handler that has returned right after it has cancelled a call, the request that cancels the children.

    It stores all that has led to the cancel, because the run may yet be resumed.
    """
    attempt, known = steps.attempt, steps.failures.pending
    steps.expected.pop(_END, None)
    if attempt.halt or attempt.lost or attempt.cancelled or not any(each.children for each in known):
        return None
    waits = [str(each.step.name) for each in known if each.waits]
    return steps.keeping([_packed(each, _END) for each in known], ends=True, cancelled=waits)


def _stored_failure(error: BaseException, row: Step) -> Failure:
    data = json.loads(str(row.result))
    step = FailedStep(row.call_of, Retry() if data["retries"] else None, row.attempts or 0, last=data["last"])
    return Failure(error, step._replace(stored=True, then=data["then"], trace=data.get("trace")))


def stored_error(steps: StepState, call: Call, row: Step) -> BaseException:
    """Builds the stored error of a call again."""
    remedy = "read it in the step's function, and raise an error of your own that has the values you need"

    def refuse(part: str) -> BaseException:
        return steps.refuse(NoRetry(f"the handler uses `{part}` of step {call.name!r}, which was not stored: {remedy}"))

    try:
        error = rebuilt(json.loads(str(row.result))["error"], refuse)
    except UnknownArgument as lacking:
        raise UnknownArgument(f"the stored error of step {call.name!r} cannot be raised again: {lacking}") from None
    except Exception as cause:
        why = f"the stored error of step {call.name!r} cannot be raised again, because its class cannot be built"
        raise NoRetry(f"{why}: {remedy}. It was {row.error}") from cause
    steps.failures.add(failure := _stored_failure(error, row))
    if is_stand_in(error):
        steps.expected[str(failure.step.then)] = call.name
    return error


def _packed(failure: Failure, then: str) -> Step:
    """The row that stores a failure."""
    row, step, error = failure.row, failure.step, failure.error
    assert row is not None
    if error is None:
        fields = json.loads(str(row.result))
        named = isinstance(fields, dict) and then != OUTSIDE
        return row._replace(result=json.dumps(fields | {"then": then})) if named else row
    data = failure.data | {"then": then, "last": step.last, "retries": step.retry is not None}
    # The result is not masked. Padding hides it, because clients show no result above SHOWN_BYTES.
    return row._replace(result=json.dumps(data).ljust(SHOWN_BYTES + 1))


def packed(call: Call, error: BaseException) -> dict[str, Any]:
    """What a resume needs to raise the error of a call again."""
    return {
        "error": Packer().error(error),
        "trace": json.loads(describe(0, error))["traceback"],
        "absorbs": call.cancelled,
    } | call.notes


def is_passing(error: BaseException | None) -> bool:
    """Whether an error only says that the run has to go on later. A handler must not take another path for it."""
    return isinstance(verdict_in(error), Snooze | RetryAfter | Unreachable | Superseded)
