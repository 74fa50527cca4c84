"""Decides from the result or exception of a handler whether its run succeeds, is retried or is dead.

The verdict is an `End`, which the worker sends to the store. It can also ask for a pause of the handler's limit, while
a service that the handler calls is down.
"""

import asyncio
import json
from collections.abc import Sequence
from contextlib import suppress
from typing import Any, cast

from rota.sched.base.durations import duration_text, rough_text
from rota.sched.base.errors import Refused, Superseded, Unreachable, UsageError
from rota.sched.base.masks import mask_text
from rota.sched.base.shell import word
from rota.sched.base.storable import clean
from rota.sched.base.stored_words import OUTSIDE
from rota.sched.handlers.exceptions import Cancel, NoRetry, RetryAfter, Snooze, UnknownArgument
from rota.sched.model.attempts import ACTED_OUTSIDE, End, Fault, entry
from rota.sched.model.retry_and_policy import Retry, is_one_of
from rota.sched.model.run import pause_without_handler
from rota.workers.attempts import results
from rota.workers.attempts.log_buffer import masked
from rota.workers.attempts.tracebacks import traceback_of
lazy from rota.sched.model.steps import Step
lazy from rota.workers.attempts.attempt import Attempt
lazy from rota.workers.attempts.parts import FailedStep

OUTAGE = Retry(base=1.0, cap=60.0)
"""The backoff for handlers that fail because the store is unreachable or full. These failures cost no attempt."""
FORGIVEN = 20
"""A run's first errors, up to this number, cost no attempt if a service is at fault. Later ones count, so the run ends."""
DETAILS = "_rota_details"
"""The attribute of an exception for a dict of extra fields, which the store keeps with the error. `django.tasks` uses it."""
FOOTNOTE = "_rota_footnote"
"""The attribute of an exception for a last line of its stored traceback. `add_note` does not work on every exception."""
HOPELESS = "_rota_hopeless"
"""The attribute of an exception that says why no retry can help. Unlike with `NoRetry`, the handler can catch the usual class."""
LINGERED = (
    "the handler has not returned within 30 s after its transaction block, so nothing was committed. A block holds its locks until "
    "the handler or step returns: move the code after it into a job of its own, and submit that with ctx.follow"
)
UNDONE = "If it has undone earlier steps, finish any undoing that is missing, discard the run, and submit a new job with a new job key"
WITHOUT_RESULT = "; to go on without it, catch ResultLost and redrive, unless the handler has undone earlier steps"
_SUSPECT = 2
"""After this many errors, the run itself may be the cause of its next error, and not the service that it calls.

The worker passes this doubt on to the breaker (`Fault.again`).
"""
_SHORTEST_PAUSE = 0.001
"""The shortest pause of a limit that a `RetryAfter` can ask for.

0 is taken: in a `Fault`, it means that the breaker counts the error, and decides whether to pause.
"""
STILL_OPEN = (
    "the handler has returned while a ctx.transaction() was still open: "
    "leave the block first, also in generators, threads and tasks"
)
_MESSAGE_LIMIT, _TRACEBACK_LIMIT = 2000, 4000
"""The longest message and the longest traceback of an error that the store keeps, in characters."""


class TooEarly(Snooze):
    """A worker snoozes a run without calling its handler. `rota explain` shows `why`."""

    def __init__(self, seconds: float, why: str) -> None:
        super().__init__(seconds)
        self.why = why


def judge(  # noqa: PLR0913
    attempt: Attempt,
    value: Any,
    error: BaseException | None,
    random: float,
    elapsed: float = 0.0,
    *,
    step: FailedStep | None = None,
) -> End:
    """Returns the end of an attempt whose handler has returned `value` or raised `error`.

    random: a random number from [0, 1), for the backoff.
    elapsed: the duration of the attempt, in seconds.
    step: what the error has to do with the run's steps. Default: `attempt.step_facts.failed_step`.

    A handler that returns normally has succeeded, even if a user has requested a cancel.
    """
    end = _verdict(attempt, value, error, random, elapsed, step or attempt.step_facts.failed_step)
    if attempt.step_facts.acted_outside and end.error and end.kind != "snooze":
        return end._replace(error=json.dumps(json.loads(end.error) | {ACTED_OUTSIDE: True}, ensure_ascii=False))
    return end


def _verdict(  # noqa: C901, PLR0911, PLR0913, PLR0917 - one for each kind of end
    attempt: Attempt, value: Any, error: BaseException | None, random: float, elapsed: float, step: FailedStep | None
) -> End:
    if attempt.completed:
        return attempt.writes.stored_end or attempt.end("succeeded")
    if attempt.lingered:
        error = NoRetry(LINGERED).with_traceback(error.__traceback__ if error else None)
        return attempt.end("dead", LINGERED, error=describe(attempt.run.attempt, error))
    if attempt.halt:  # also if the handler has caught the exception
        return attempt.halt.end
    if error is None and not (attempt.writes.in_doubt or attempt.writes.block):
        try:
            return success(attempt, value)
        except NoRetry as refusal:
            attempt.error = error = refusal
    if error is None:
        error = unsure(attempt) if attempt.writes.in_doubt else Refused(STILL_OPEN)
    error = cast("BaseException", verdict_in(error))
    if isinstance(error, Superseded):
        # The store rejects this too, unless the error had another cause. The note then makes the next attempt read its steps.
        return attempt.end("release", error=entry(attempt.run.attempt, "Superseded", _text(error)))
    if isinstance(error, Cancel):
        return cancelled_by(attempt, error)
    if step and step.then and not (attempt.cancelled or isinstance(error, Unreachable)):
        blamed = step._replace(name=None, trace=None) if step.earlier else step
        note = describe(attempt.run.attempt, error, step=blamed)
        end = attempt.end("dead", _acted_on(attempt, error, step), error=note)
        return _forgiven(attempt, error, end, random)._replace(kind="dead")  # a breaker still counts the error
    if isinstance(error, Snooze):
        asked = f"its handler asked to run again {rough_text(error.seconds)} later"
        note = entry(attempt.run.attempt, "Snooze", error.why if isinstance(error, TooEarly) else asked)
        return attempt.end("snooze", error=_dropped(attempt) or note, seconds=error.seconds)
    if isinstance(error, RetryAfter) and error.limit == "key" and not getattr(attempt.handler.limit, "key", None):
        error = _without_key(attempt, error)
    return _forgiven(attempt, error, _failure(attempt, error, random, elapsed, step), random)


def verdict_in(error: BaseException | None) -> Any:
    """The part of a task group's error that says how the run goes on. Any other error stays as it is.

    A request to cancel or to run later counts only if no task has failed, because it would hide that failure.
    """
    if not isinstance(error, BaseExceptionGroup):
        return error
    leaves = _leaves(error)
    if final := next((each for each in leaves if isinstance(each, NoRetry)), None):
        for note in (f"Another task has raised {summary_of(each)}" for each in leaves[:20] if each is not final):
            if note not in getattr(final, "__notes__", ()):
                final.add_note(note)
        return final
    requests, failures = error.split((Cancel, Snooze, RetryAfter, Unreachable, UnknownArgument))
    if failures:
        return failures if requests else error
    return max(leaves, key=lambda each: (isinstance(each, Cancel), getattr(each, "seconds", 0)))


def _leaves(error: BaseException) -> list[BaseException]:
    inner = error.exceptions if isinstance(error, BaseExceptionGroup) else None
    return [leaf for each in inner for leaf in _leaves(each)] if inner else [error]


def sleep(attempt: Attempt, waits: Sequence[Step], most: float, **notes: str | None) -> End:
    """The end of an attempt whose run sleeps until one of its waits ends, and at most `most` seconds unless that is 0."""
    signals = " or ".join(map(repr, waits[0].signals or ()))
    what = f"{'waits for the children of' if waits[0].call_id else 'sleeps in'} step {waits[0].name!r}"
    what = f"waits for signal {signals}" if signals else what
    more = {name: text for name, text in notes.items() if text}
    note = entry(attempt.run.attempt, "Sleep", f"its handler {what}"[:_MESSAGE_LIMIT], **more)
    names = json.dumps([each.step_name for each in waits])
    return attempt.end("snooze", error=note, seconds=most, redispatch=True, sleeps=names)


def wait_again(name: str) -> str:
    """The end of the message for a wait that has timed out."""
    return f": to wait again, {_from_step(name)}"


def call_again(name: str) -> str:
    """The end of the message for a child that has ended without a result."""
    return f"; to call new children, which repeat all that the former ones have done, {_from_step(name)}"


def _from_step(name: str) -> str:
    # A handler can refund an order, and then copy this advice into an error of its own.
    return f"redrive the run with --from-step={word(name)}, unless its handler has undone earlier steps"


def off_path(step: str, why: str, kind: type[Exception] = NoRetry, **details: object) -> Exception:
    """The error for a resume that has left its stored path at a step. A person has to decide, so `explain` offers no redrive."""
    vars(error := kind(why))[DETAILS] = {"then": step, **details}
    return error


def _acted_on(attempt: Attempt, error: BaseException, step: FailedStep) -> str:
    """The reason for the death of a run whose handler has acted on an error, and has then raised it."""
    summary, then = summary_of(error), OUTSIDE if step.then == OUTSIDE else f"step {step.then!r}"
    retries = (
        " To retry the step before its handler sees the error, use @step(retry=...), or give a child more attempts."
    )
    retries = retries if step.stored and not (step.retry or isinstance(error, NoRetry)) else ""
    if step.earlier:
        earlier = f"the error of step {step.name!r}" if step.name else step.earlier
        return (
            f"{summary}; code outside the steps has raised this while the handler was acting on {earlier}, beginning with "
            f"{then}.{retries} If you can mend the new error{'' if step.stored else ', and the first one comes again'}, "
            f"{'' if attempt.step_facts.acted_outside else 'a plain '}`{_redrive(attempt)}` continues after the last stored step, and repeats the code outside the steps. "
            f"If not, check what the handler has done. {UNDONE}{_or_repeat(attempt, step) if step.stored else ''}"
        )
    if step.name and not step.stored:
        return (
            f"step {step.name!r}: {summary}; its handler has acted on this error with {then}, so a retry could "
            f"take another path. Move that into a step. {UNDONE}"
        )
    if not step.stored:
        return (
            f"{summary}; its handler has gone on to {then} while it handled an error, so a retry could take another "
            f"path. Code that may succeed next time belongs in a step. Check what the handler has done. {UNDONE}"
        )
    for advice in (wait_again(str(step.name)), call_again(str(step.name)), WITHOUT_RESULT):
        summary = summary.removesuffix(advice)
    return (
        f"step {step.name!r}: {summary}; its handler has acted on this error, beginning with {then}, so each resume "
        f"raises it again.{retries} A redrive undoes nothing, so check what the handler has done since. "
        f"{UNDONE}{_or_repeat(attempt, step)}"
    )


def _or_repeat(attempt: Attempt, step: FailedStep) -> str:
    return (
        ". Otherwise, if all that the step, its children and the later steps have committed may happen again, use "
        f"`{_redrive(attempt)} --from-step={word(str(step.name))}`"
    )


def _redrive(attempt: Attempt) -> str:
    return f"rota redrive {attempt.run.key}{' --still-wanted' * attempt.step_facts.acted_outside}"


def unsure(attempt: Attempt) -> Unreachable:
    """The error for an attempt that goes on after the answer to the commit of a checkpoint was lost."""
    return Unreachable(
        f"run {attempt.run.key} does not know whether its latest checkpoint or step was committed: do not catch that error, "
        "so that the next attempt continues at the right place"
    )


def _without_key(attempt: Attempt, error: RetryAfter) -> UsageError:
    limit = attempt.handler.limit
    cause = "its handler has no limit" if limit is None else f"limit {limit.name} has no key"
    refusal = UsageError(
        f"RetryAfter has limit='key', but {cause}: give the handler a Limit with key=, or use limit=True"
    )
    refusal.__cause__ = error.__cause__
    return refusal.with_traceback(error.__traceback__)


def has_failed(end: End, error: BaseException | None) -> bool:
    """Whether an attempt counts as a failure of its handler. An error does so even if it has cost the run no attempt."""
    forgiven = end.kind == "snooze" and not (end.sleeps or isinstance(verdict_in(error), Snooze | UnknownArgument))
    return forgiven or end.kind == "retry" or end.dies


def _left_to_others(attempt: Attempt, error: UnknownArgument) -> End:
    """Defers a run whose arguments this worker does not know, until no worker has accepted them for `unknown_after` seconds.

    The first pauses are short, because a deploy usually has newer workers already.
    """
    run, why = attempt.run, _text(error)
    first = age = run.schedule_lag + run.queue_lag
    with suppress(TypeError, ValueError):
        first = min(age, float(run.unknown_at or age))
    if age - first >= attempt.unknown_after:
        reason = f"{why}; no worker has accepted it for {duration_text(attempt.unknown_after)}"
        return attempt.end("dead", reason, error=describe(run.attempt, error))
    note = entry(run.attempt, "UnknownArgument", why, unknown_at=repr(first))
    pause = min(max(1.0, (age - first) / 4), pause_without_handler(attempt.unknown_after))
    return attempt.end("snooze", error=note, seconds=pause)


def _forgiven(attempt: Attempt, error: BaseException, end: End, random: float) -> End:
    """Adjusts the end of a failed attempt if a service that the handler calls is at fault, and not the run.

    That is the case for a `RetryAfter` with `limit`, and for an error that the limit's breaker counts.

    The end then asks for a pause of the handler's limit (`End.fault`). Up to `FORGIVEN` times, the attempt does not
    count.
    """
    limit = attempt.handler.limit
    if limit is None or end.kind == "cancelled" or isinstance(error, UnknownArgument):
        return end
    if isinstance(error, RetryAfter):
        if not error.limit:
            return end
        pause, per_key = max(error.seconds, _SHORTEST_PAUSE), error.limit == "key"
    elif limit.breaker is not None and is_one_of(error, limit.breaker.on, all):
        pause, per_key = 0.0, limit.breaker.per_key
    else:
        return end
    run = attempt.run
    if run.failures < FORGIVEN and not (end.dies and is_one_of(error, (NoRetry, attempt.handler.retry.never))):
        end = end._replace(kind="snooze", seconds=pause or OUTAGE.delay(run.failures + 1, random))
    key = attempt.key_in(limit) if per_key else None
    return end._replace(fault=Fault(pause, key, again=run.failures >= _SUSPECT))


def _failure(attempt: Attempt, error: BaseException, random: float, elapsed: float, step: FailedStep | None) -> End:
    run, entry = attempt.run, describe(attempt.run.attempt, error, step=step)
    if attempt.cancelled:
        by_us = isinstance(error, asyncio.CancelledError)
        return attempt.end("cancelled", "cancelled while it ran", error=_dropped(attempt) if by_us else entry)
    if isinstance(error, UnknownArgument):
        return _left_to_others(attempt, error)
    if isinstance(error, Unreachable):
        return attempt.end("snooze", error=entry, seconds=OUTAGE.delay(run.failures + 1, random))
    policy, number = attempt.policy.retrying(attempt.handler.retry), run.attempt
    age, since, owner = run.schedule_lag + run.queue_lag + elapsed, "the run was due", "its handler"
    if step and step.retry:
        policy, number, age, since, owner = step.retry, step.attempts, step.age, "its first failure", "it"
    seconds = error.seconds if isinstance(error, RetryAfter) else policy.delay(number, random)
    summary = summary_of(error)
    place = f"step {step.name!r}: " if step and step.name and f"step {step.name!r}" not in summary else ""
    if isinstance(error, NoRetry):
        final = _text(error) or "its handler raised NoRetry"
    elif number < policy.attempts and (why := _why_hopeless(error)):
        final = f"{summary}; {why}"
    elif not (policy.wants(error) or isinstance(error, RetryAfter)):  # a hosted task's framework may have retried it
        final = f"the task failed with {summary}" if attempt.handler.hosted else f"{owner} does not retry {summary}"
    elif number >= policy.attempts or (step and step.retry and step.last):
        failed = f"{number} attempts failed, the last" if number > 1 else "its only attempt failed"
        final = f"{failed} with {summary}"
    elif policy.over(age + seconds):
        window = f"another attempt would start more than {duration_text(float(policy.retry_for or 0))} after {since}"
        final = f"{window}; the last of {number} failed with {summary}"
    else:
        return attempt.end("retry", place + summary, error=entry, seconds=seconds)
    return attempt.end("dead", place + final, error=entry)


def _why_hopeless(error: BaseException) -> str | None:
    grouped = error.exceptions if isinstance(error, BaseExceptionGroup) else ()
    return vars(error).get(HOPELESS) or next(filter(None, map(_why_hopeless, grouped)), None)


def success(attempt: Attempt, value: Any) -> End:
    """Returns the end of a successful attempt, with the result that the handler set or returned. Raises NoRetry if that cannot be stored."""
    text = results.stored(attempt.handler.returns, value if attempt.output.result is None else attempt.output.result[0])
    return End(attempt.run.key, attempt.run.fence, "succeeded", None, text)


def cancelled_by(attempt: Attempt, error: Cancel) -> End:
    return attempt.end("cancelled", _text(error) or "cancelled by its handler", error=_dropped(attempt))


def _dropped(attempt: Attempt) -> str | None:
    """The entry that says which writes and jobs a requested cancel has discarded."""
    what = " and ".join(attempt.output.dropped)
    return entry(attempt.run.attempt, "Cancel", f"the cancel has discarded {what}") if what else None


def describe(
    attempt: int,
    error: BaseException,
    *,
    trace: str | None = None,
    step: FailedStep | None = None,
) -> str:
    """Returns an error as JSON text for the store, with limited length and without recognizable secrets.

    trace: the traceback, if the error itself was never raised.
    """
    footnote, trace = vars(error).get(FOOTNOTE, ""), trace or (step.trace if step else None)
    entry = {
        **({"step": step.name, "stored": step.stored} if step and step.name else {}),
        **({"then": step.then} if step and step.then else {}),
        **({"missed": step.missed} if step and step.missed else {}),
        **vars(error).get(DETAILS, {}),
        "attempt": attempt,
        "type": _name(error),
        "message": _text(error),
        "traceback": masked(trace or traceback_of(error), _TRACEBACK_LIMIT - len(footnote)) + footnote,
    }
    return json.dumps(entry, ensure_ascii=False)


def _name(error: BaseException) -> str:
    return type(error).__name__[:200]


def summary_of(error: BaseException) -> str:
    return f"{_name(error)}: {_text(error)}"


def _text(error: BaseException) -> str:
    """Returns the text of an error, with limited length. Works even if the error's `__str__` raises."""
    try:
        text = str(error)
        if isinstance(error, RetryAfter) and (cause := error.__cause__) is not None:  # its own text has only the delay
            text = f"{_name(cause)}: {cause}; {text}"
    except Exception as raised:  # noqa: BLE001 - a user's __str__
        return f"(its text raised {_name(raised)})"
    return clean(mask_text(text[: 4 * _MESSAGE_LIMIT]))[:_MESSAGE_LIMIT]
