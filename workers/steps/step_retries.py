"""Runs `ctx.step`: calls the function until it has a result, or until the handler has to see its error."""

import math
import time
from collections.abc import Callable
from functools import partial
from typing import Any

from rota.sched.base.arguments import quoted
from rota.sched.base.durations import seconds_between
from rota.sched.base.errors import RotaError, Superseded, Unreachable, UsageError
from rota.sched.base.random_generator import CHANCE
from rota.sched.handlers.exceptions import NoRetry, RetryAfter, Snooze, Suspend
from rota.sched.handlers.steps import retry_of
from rota.sched.store.common.steps import stored_steps
from rota.workers.attempts.attempt import Halt
from rota.workers.attempts.judge_attempt import judge, summary_of, unsure, verdict_in
from rota.workers.attempts.parts import FailedStep
from rota.workers.steps.step_functions import Function, StepAttempt, conversion_of
lazy from rota.sched.store.transaction import SyncOrAsync
lazy from rota.workers.steps.call import Call
lazy from rota.workers.steps.steps import Steps


def step(
    steps: Steps, call: Call, function: Callable[..., Any], args: tuple[Any, ...], kwargs: dict[str, Any]
) -> SyncOrAsync[Any]:
    def result(call: Call) -> SyncOrAsync[Any]:
        if not callable(function):
            raise UsageError(
                f"step {call.name!r} got {quoted(function)}: give the function, and its arguments after it"
            )
        whole = Function(function, args, kwargs, conversion_of(function))
        return whole.loaded(
            call.name, str(call.stored.result) if call.stored else (yield from _perform(steps, call, whole))
        )

    call.retry = retry_of(function)
    return steps.visit(call, result)


def _perform(steps: Steps, call: Call, function: Function) -> SyncOrAsync[str]:
    """Returns the result as JSON text."""
    attempt, unfinished = steps.attempt, steps.failures.unfinished
    if call.occurrence > 1 and (text := (yield from _stored(steps, call))):  # a cancel came during its commit
        return text
    if call.row:
        yield from _continue_attempts(steps, call)
    while True:
        if steps.parking.stopping:
            yield from call.order.park(call, steps.parking.hand_over(), math.inf)
        if attempt.output.stream:
            yield from attempt.output.stream.restart(call.name, steps.checkpoints.get(call.name), awaited=call.awaited)
        yield from steps.check_lease(call)
        own, unfinished[call.name] = StepAttempt(steps, call, steps.checkpoints.get(call.name)), None
        try:
            text = yield from own.perform(function)
        except BaseException as error:
            steps.checkpoints[call.name] = own.writes.checkpoint
            steps.errors.append(error)
            if call.is_being_cancelled or isinstance(error, Suspend | GeneratorExit):
                raise
            unfinished.pop(call.name, None)
            backoff = yield from _failed(steps, call, own, error)
        else:
            unfinished.pop(call.name, None)
            attempt.renewed = steps.stored_at = time.monotonic()
            steps.bytes += len(text)
            return text or (yield from _stored(steps, call))
        yield from call.order.park(call, backoff, backoff.end.seconds if backoff.end.fault is None else math.inf)
        steps.refuse_if_late()


def _stored(steps: Steps, call: Call) -> SyncOrAsync[str]:
    found = yield from steps.ask(call, stored_steps(steps.store, steps.attempt.run.key, call.name))
    return str(found[0].result) if found else ""


def _continue_attempts(steps: Steps, call: Call) -> SyncOrAsync[None]:
    """Takes over the failures of a call from earlier attempts of the run, and the rest of its backoff.

    In the first attempt after a redrive or a sleep, a step gets all its attempts again.
    """
    row = call.row
    if not (row and (steps.is_retry or row.until)):
        return
    call.attempts = row.attempts or 0
    if call.retry and call.attempts >= call.retry.attempts:  # those were its attempts before a redrive
        call.attempts = 0
    if row.until or (call.retry and call.retry.retry_for):
        now, _ = yield from steps.keep(call, steps.keeping())
        call.failed_at = time.monotonic() - seconds_between(row.begun_at, now) if call.attempts else math.inf
        if row.until and row.until > now:  # the run has slept in the step's backoff, and another wait has woken it
            yield from call.order.park(call, row, seconds_between(now, row.until))


def _failed(steps: Steps, call: Call, own: StepAttempt, error: BaseException) -> SyncOrAsync[Halt]:
    """Returns the backoff before the step's own retry. Otherwise raises the error, once the handler may get it."""
    attempt, cause = steps.attempt, verdict_in(error)
    attempt.writes.in_doubt |= own.writes.in_doubt
    if attempt.writes.in_doubt or isinstance(cause, Unreachable | Superseded):
        raise steps.refuse(cause if isinstance(cause, RotaError) else unsure(attempt), FailedStep(call.name))
    step = FailedStep(call.name, call.retry, call.attempts + 1)
    verdict = partial(judge, attempt, None, error, CHANCE.random(), time.monotonic() - attempt.began)
    row = steps.row_of(call)._replace(error=summary_of(error), attempts=call.attempts)
    if isinstance(error, Exception) and not isinstance(cause, Snooze):
        call.attempts += own.halt is not None or verdict(step=step).kind != "snooze"  # a breaker may forgive it
        now, (call.row,) = yield from steps.keep(call, steps.keeping([row._replace(attempts=call.attempts)]))
        row, step = call.row, step._replace(age=seconds_between(call.row.begun_at, now))
        call.failed_at = time.monotonic() - step.age
    if own.halt:
        raise error
    end = verdict(step=step)
    again = end.kind in {"retry", "snooze"}
    if call.retry and again and isinstance(error, Exception):
        return Halt(end, error)
    last = not again if call.retry or isinstance(cause, RetryAfter | NoRetry) else attempt.is_last
    raise (yield from steps.outcomes.fail(call, error, step._replace(last=last), row))
