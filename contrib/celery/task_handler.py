"""The Rota handler of a Celery task. It calls Celery's tracer, and converts the task's outcome to that of the attempt.

The tracer is Celery's wrapper around a task, which also stores the result and sends the next steps of a chain.

A retry that changes nothing but the time becomes the next attempt of the same run. Any other retry becomes a new job.
"""

import json
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from contextvars import ContextVar
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial
from typing import Any

from billiard.einfo import ExceptionInfo
from celery import signals
from celery.app.task import Context as Request
from celery.app.trace import trace_task_ret
from celery.exceptions import Ignore, Reject, Retry
from celery.utils.imports import symbol_by_name
from rota.contrib.celery import cancels, commits, delivery, messages, report_outcomes, sending
from rota.contrib.celery.sending import SENDER, Sender, Sent
from rota.sched.base.errors import RotaError, Unreachable, UsageError
from rota.sched.base.json_schema import check_json
from rota.sched.base.least_size import least_size
from rota.sched.base.storable import clean
from rota.sched.client import default
from rota.sched.handlers.exceptions import Cancel, NoRetry, RetryAfter, Snooze
from rota.workers.execution.adapters import AdaptedRun
lazy from rota.contrib.celery.messages import Message
lazy from rota.workers.attempts.attempt import Attempt

REQUEUE_SECONDS = 1.0
_SIGNALS = (RotaError, NoRetry, Cancel, Snooze, RetryAfter)
"""The exceptions that would make Rota retry or cancel a run.

If a task fails with one, Celery has already reported the failure, so NoRetry replaces the exception.
"""
_LONGEST_RESULT = 10_000
"""The longest result that Rota's history keeps, in characters of JSON.

The history is for people. Programs read the result backend.
"""
_OF_TRACING = ("sentry-", "baggage", "headers", "traceparent", "tracestate", "x-datadog-", "newrelic")
"""The prefixes of headers that monitoring tools set on each message.

A change in them does not make a retry a new job.
"""


@dataclass
class Traced:
    """One call of the function that Celery runs in its pool.

    `args` begins with the task's name, its id and its request.

    outcome: the function's return value: whether the task failed, its error or result, and its duration.
    escaped: an exception that the function raised, such as SystemExit.
    """

    function: Callable[..., tuple[Any, ...]]
    args: Sequence[Any]
    outcome: tuple[Any, ...] | None = None
    escaped: BaseException | None = None


TRACED: ContextVar[Traced | None] = ContextVar("traced", default=None)


def run(task: Any, ctx: Any) -> Any:
    if (traced := TRACED.get()) is not None:
        return _run(task, ctx, traced)
    # A sandbox has no Celery worker, so the rest of this function does the worker's part.
    attempt, client, requeued = AdaptedRun(ctx).attempt, default.clients_of(None).blocking, []
    number = attempt.run.key, attempt.run.attempt
    started = bool(attempt.run.losses) or (attempt.run.returned and client.run(client.store.has_started(*number)))
    message = delivery.message_of(task, attempt, started=started)
    request = symbol_by_name(task.Request)(message, app=task.app, task=task, on_reject=lambda *w: requeued.append(w[2]))
    if request.revoked():
        raise Cancel(report_outcomes.DISCARDED)
    signals.task_received.send(sender=task, request=request)
    words = task.name, request.id, request.request_dict, request.body, request.content_type, request.content_encoding
    traced, request.acknowledged = Traced(partial(trace_task_ret, app=task.app), words), not task.acks_late
    try:
        return _run(task, ctx, traced)
    finally:
        if traced.outcome is not None:
            request.on_success(traced.outcome)
        if any(requeued):
            client.run(client.store.note_starts([number]))
            raise Snooze(REQUEUE_SECONDS)


def _run(task: Any, ctx: Any, traced: Traced) -> Any:
    adapted = AdaptedRun(ctx)
    sender = Sender(ctx, adapted.attempt, traced.args[2])
    if (done := commits.committed(sender.attempt.writes.checkpoint)) and (failure := done.get("failure")):  # from 0.6
        lost = NoRetry(
            "its process was lost after a commit that followed the task's exception: check its effects, and send it again"
        )
        raise report_outcomes.reported(lost) if failure["heard"] else lost
    attempt, before = sender.attempt, SENDER.set(sender)
    errors: list[Exception] = []

    def on_ignore() -> None:
        try:
            _continue_as_others(sender)
        except Exception as error:  # noqa: BLE001 - Celery would report it as the task's failure
            errors.append(error)

    sender.on_ignore = on_ignore
    adapted.join_blocks(sender.store_deferred)
    commits.watch(task.backend)
    try:
        if done:
            sender.resumes = bool(done["result"])
            traced.outcome = commits.resume(task, sender, _read(task, attempt.arguments(), ctx.meta), done)
        else:
            traced.outcome = traced.function(*traced.args)
    except Exception:  # noqa: BLE001 - only some of Celery's pools would pass it on
        traced.outcome = 1, ExceptionInfo(), 0.0
    except BaseException as error:
        traced.escaped = error
        if not _has_committed(sender):
            raise
        raise Snooze(REQUEUE_SECONDS) from error
    finally:
        SENDER.reset(before)
    if errors:
        raise errors[0]
    return _end(task, sender, traced.outcome)


def _end(task: Any, sender: Sender, outcome: Sequence[Any]) -> Any:
    attempt, (failed, value, _) = sender.attempt, outcome
    error = report_outcomes.error_of(value) if failed else None
    if error is not None and sender.resumes and not isinstance(error, Ignore):
        raise Unreachable(f"the task may have committed, so the next attempt finishes the run: {error!r}") from error
    commits.discard(sender)
    retries = sender.own if isinstance(error, Retry) else []
    again = next((sent for sent in retries if is_next_attempt(task, attempt, sender.request, sent)), None)
    if isinstance(error, Retry) and again is None:
        _continue_as_others(sender)
    else:
        _send_rest(sender, [each for each in sender.own if each is not again], continues=False)
    if again is not None:
        raise retry_as_attempt(task, again) from getattr(error, "exc", None)
    if error is not None and not isinstance(error, Ignore | Retry):
        if sender.heard and isinstance(error, task.throws):
            raise Cancel(f"{report_outcomes.EXPECTED} {type(error).__name__}: {error}") from error
        final = (
            NoRetry(f"the task failed with {type(error).__name__}: {error}") if isinstance(error, _SIGNALS) else error
        )
        raise report_outcomes.reported(final) if sender.heard or isinstance(error, Reject) else final
    if isinstance(error, Retry):
        return f"retried as another job, with the job key {sending.key_of(sender.task_id)} or that key and #2"
    if error is not None:
        return f"ignored: {error}" if str(error) else "ignored"
    return None if task.ignore_result or sender.result is None else for_history(sender.result[0], value)


def _continue_as_others(sender: Sender) -> None:
    """Ends a task that has no result, because it has raised Ignore, or continues as other jobs. A cancelled task does not continue."""
    continues = sender.own or any(map(sender.is_continued_by, sender.later))
    if continues and (why := sending.despite_outage(partial(cancels.cancel_reason, sender.ctx.job_id))):
        commits.discard(sender)
        sender.later = [sent for sent in sender.later if not sender.is_continued_by(sent)]
        _send_rest(sender, [], continues=False)
        raise Cancel(why)
    _send_rest(sender, sender.own, continues=True)


def _has_committed(sender: Sender) -> bool:
    return bool(commits.committed(sender.attempt.writes.checkpoint))


def _send_rest(sender: Sender, own: Sequence[Sent], *, continues: bool) -> None:
    """Stores the deferred messages of a task that has ended. If it `continues` as other jobs, its run will count as succeeded."""
    job_id, own = sender.ctx.job_id, [*filter(sender.is_continued_by, sender.later), *own]
    rest = [*(sent for sent in sender.later if not sender.is_continued_by(sent)), *own]
    sender.later, sender.own = [], []
    pass_on = partial(cancels.pass_on_changes, job_id, own) if own else lambda: None
    # A pause or cancel has to reach the new jobs before they can start.
    if sender.uncommitted or (own and continues and sending.despite_outage(partial(cancels.is_stopped, job_id))):
        commits.commit(sender, rest, then=pass_on)
    elif rest:
        sending.submit(rest, repeated=sender.repeats)
    sending.despite_outage(pass_on)  # a pause or cancel may have come meanwhile


def _read(task: Any, arguments: Mapping[str, Any], meta: Mapping[str, Any]) -> Message:
    return messages.unpack(arguments, meta, task.app.conf.accept_content)


def is_next_attempt(task: Any, attempt: Attempt, request: Mapping[str, Any], sent: Sent) -> bool:
    """Whether the next attempt of a task's run can serve as this retry of it."""
    with suppress(Exception):  # comparing arguments of arbitrary classes may raise
        old = _read(task, attempt.arguments(), attempt.policy.meta or {})
        new = _read(task, sent.call.args, sent.options["meta"])
        here = (sent.call.queue, sent.call.handler) == (attempt.delivered.queue, attempt.handler.name)
        counted = new.headers["retries"] == request["retries"] + 1
        expires = messages.instant(new.headers.get("expires")) == messages.instant(request.get("expires"))
        own = new.properties.keys() - messages.OF_THE_WIRE - new.headers.keys()
        kept = all(old.properties.get(name) == new.properties[name] for name in own if new.properties[name])
        return here and counted and expires and kept and _essence(task, old) == _essence(task, new)
    return False


def _essence(task: Any, message: Message) -> tuple[object, ...]:
    """Returns everything that a retry could change about a message, except its time, its queue and its properties."""
    hard, soft = message.headers.get("timelimit") or (None, None)
    own = {k: v for k, v in (Request(message.headers).headers or {}).items() if not k.startswith(_OF_TRACING)}
    embed = {name: value for name, value in message.embed.items() if value}
    return list(message.args), message.kwargs, embed, own, hard or task.time_limit, soft or task.soft_time_limit


def retry_as_attempt(task: Any, sent: Sent) -> Exception:
    seconds = max(0.0, (sent.eta - datetime.now(UTC)).total_seconds()) if sent.eta else 0.0
    # A retry of chord_unlock only polls, so it should not count as a failed attempt.
    polls = task.name == sending.UNLOCK and task.max_retries is None
    return Snooze(seconds) if polls else RetryAfter(seconds)


def for_history(value: Any, text: str | None) -> Any:
    if value is None or type(value) in {bool, int, float, str, list, dict}:
        with suppress(UsageError, TypeError, ValueError, RecursionError):
            if least_size(value, _LONGEST_RESULT) <= _LONGEST_RESULT and len(json.dumps(value)) <= _LONGEST_RESULT:
                check_json(value, "result")
                return json.loads(json.dumps(value))
    return clean(text or "")
