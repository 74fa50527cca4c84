"""Runs `ctx.sleep` and `ctx.wait_for`. A wait that cannot end yet is parked (`step_parking.py`)."""

import math
import time
from collections.abc import Sequence
from datetime import timedelta
from functools import partial
from typing import Any

from rota.sched.base.arguments import quoted
from rota.sched.base.durations import seconds, seconds_between
from rota.sched.base.errors import UsageError
from rota.sched.base.storable import loads
from rota.sched.handlers.exceptions import NoRetry, NoSignal
from rota.sched.model.steps import MOST_AWAITED, Step, Wait, check_name
from rota.sched.store.common.steps import decide
from rota.workers.attempts.judge_attempt import DETAILS, wait_again
from rota.workers.steps.call import Call
lazy from rota.sched.model.approvals import Asking, Request
lazy from rota.sched.model.retry_and_policy import Duration
lazy from rota.sched.store.transaction import SyncOrAsync
lazy from rota.workers.steps.steps import Steps


def sleep(steps: Steps, call: Call, duration: Duration) -> SyncOrAsync[None]:
    call.signals = []
    yield from steps.visit(call, partial(_wait, steps, duration, f"the duration of sleep {call.name!r}"))


def wait_for(  # noqa: PLR0913, PLR0917 - as `ctx.wait_for`
    steps: Steps,
    signal: str | Sequence[str],
    timeout: Duration | None,
    default: Any,
    name: str | None,
    handled: BaseException | None,
    *,
    awaited: bool,
    asking: Asking | None = None,
) -> SyncOrAsync[Any]:
    several = isinstance(signal, list | tuple)
    try:
        names = [check_name(each, "the name of a signal") for each in (signal if several else [signal])]
        if not 0 < len(names) <= MOST_AWAITED:
            raise UsageError(f"wait_for got {len(names)} signals: give 1 to {MOST_AWAITED}")  # noqa: TRY301
        if timeout is None and default is not ...:
            why = f"wait_for({quoted(signal)}) has a default, which it would never return: give a timeout, too"
            raise UsageError(why)  # noqa: TRY301
    except UsageError as error:
        raise steps.refuse(error) from None
    outcome = partial(_wait, steps, ... if timeout is None else timeout, "timeout", asking=asking)
    own = " or ".join(sorted(names)) if name is None else name
    step = yield from steps.visit(Call(own, handled, awaited, names), outcome)
    if step.signal_name is not None:
        if not several and step.signal_name != signal:
            why = f"wait {step.step_name!r} has got signal {step.signal_name!r}, but now waits only for {signal!r}"
            raise steps.refuse(NoRetry(f"{why}: keep both in a list while such runs can resume"))
        value = loads(str(step.result))
        return (step.signal_name, value) if several else value
    if default is ...:
        remedy = wait_again(step.step_name)
        missing = NoSignal(f"no signal {' or '.join(map(repr, names))} has come by {step.until}{remedy}")
        vars(missing)[DETAILS] = {"step": step.step_name}
        steps.failures.note_missed(step.step_name, missing)
        raise missing
    return default


def _wait(steps: Steps, length: Any, what: str, call: Call, asking: Asking | None = None) -> SyncOrAsync[Step]:
    """Returns a wait once it has ended. Raises Suspend if the run goes to sleep before."""
    if call.stored and call.stored.call_id:
        raise NoRetry(f"step {call.name!r} is stored as a call of children: give the wait another name")
    if call.stored and call.stored.ended_at:
        return call.stored
    duration, attempt, ends = None if length is ... else length_of(length, what), steps.attempt, math.inf
    wait = Wait(
        call.name, call.number, list(call.signals or ()), duration, steps.renews, after_outcome=call.after_outcome
    )
    if call.must_wait and (row := call.stored) and row.signals == wait.signals and _asks_the_same(row, asking):
        ends = deadline(row)
        yield from call.order.park(call, row, ends - time.monotonic())
    while True:
        yield from call.order.wait_to_store(call)
        wait = wait._replace(outcome_number=call.outcome_number, over=time.monotonic() >= ends)
        step: Step = yield from steps.keep(call, decide(steps.store, attempt.run.key, attempt.run.fence, wait, asking))
        if step.ended_at is not None:
            attempt.renewed, steps.bytes = time.monotonic(), steps.bytes + len(step.result or "")
            return step
        ends = min(ends, deadline(step))
        yield from call.order.park(call, step, ends - time.monotonic())


def _asks_the_same(row: Step, asking: Asking | None) -> bool:
    """Whether a stored wait has the open request of this resume, which a deploy may have changed."""
    if not (asking and row.checkpoint):
        return not asking
    request = Request.of(row.checkpoint).asking(asking.calls)
    return bool(request.unanswered) and request.checkpoint == row.checkpoint


def length_of(length: Any, what: str) -> float:
    """The seconds of a wait. A negative length counts as zero."""
    past = isinstance(length, timedelta) and length < timedelta() or type(length) in {int, float} and length < 0  # noqa: RUF021
    return 0.0 if past else seconds(length, what)


def deadline(wait: Step) -> float:
    """When a wait that stays in the worker has timed out at the latest, on the monotonic clock."""
    return time.monotonic() + seconds_between(wait.begun_at, wait.until) if wait.until else math.inf
