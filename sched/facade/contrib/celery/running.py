"""Runs a task with Celery's own tracer, which brings its signals, hooks, canvas and results, and turns the outcome into the end of a run.

A retry that changes nothing but the time is the next attempt of the same run. Any other is a new job.
"""

from __future__ import annotations

import json
import signal
import threading
from contextlib import contextmanager, suppress
from datetime import UTC, datetime, timedelta
from functools import cached_property
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any
from uuid import NAMESPACE_URL, uuid5

from celery import signals, states
from celery.app.task import Context as Request
from celery.app.trace import build_tracer
from celery.exceptions import Reject, SoftTimeLimitExceeded
from celery.utils.nodenames import default_nodename
from celery.worker.request import Request as Received
from rota.contrib.celery import commits, ends, lifecycle, messages, sending
from rota.contrib.celery.sending import SENDER, Sender, Sent
from rota.sched.base.errors import RotaError, UsageError
from rota.sched.base.json_schema import check_json
from rota.sched.base.storable import clean
from rota.sched.client import default
from rota.sched.handlers.exceptions import Cancel, NoRetry, RetryAfter, Snooze
from rota.workers.attempts.handover import NOTHING

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping

    from rota.contrib.celery.messages import Message

_SIGNALS = (RotaError, NoRetry, Cancel, Snooze, RetryAfter)
"""The errors that would make Rota repeat or cancel a run, although Celery has reported its failure."""
_REQUEUED = "celery_requeued"
"""The key of the checkpoint that has the attempt which put its message back."""
_LONGEST_RESULT = 10_000
"""Rota's history keeps a result up to this many characters of JSON, for people. Programs read the result backend."""


class Runner:
    """Runs the jobs of one task. `key` is the argument by which its limit counts."""

    def __init__(self, task: Any, key: str | None) -> None:
        self._task, self._key = task, key
        self._hostname = default_nodename(None)

    @cached_property
    def _trace(self) -> Callable[..., Any]:
        trace: Callable[..., Any] = build_tracer(
            self._task.name, self._task, hostname=self._hostname, app=self._task.app
        )
        return trace

    def run(self, ctx: Any, arguments: Mapping[str, Any]) -> Any:
        task, message = self._task, self._read(arguments, ctx.meta)
        self._check_key(arguments, message)
        queue = ctx._attempt.delivered.queue  # noqa: SLF001 - no part of the public interface
        request = request_of(task, message, ctx.idempotency_key, queue)
        request |= {"hostname": self._hostname, "retries": request.get("retries", 0) + ctx.attempt - 1}
        sender = Sender(ctx, request["id"], queue)
        request["delivery_info"]["redelivered"] = sender.repeats or ctx.last_checkpoint == {_REQUEUED: ctx.attempt}
        if message.lifetime is not None:
            request["expires"] = (ctx.scheduled_for + timedelta(seconds=message.lifetime)).isoformat()
        if (expires := sending.instant(request.get("expires"))) and expires < datetime.now(UTC):
            if not _is_redriven(ctx):
                ends.revoked(task.app, Request(request), "expired")
                raise Cancel(ends.EXPIRED)
            request["expires"] = None
        if signals.task_received.receivers:
            self._announce(message, request)
        SENDER.set(sender)  # the variables are this run's own
        commits.commit_before_result(task.backend)
        try:
            with _soft_limit((request.get("timelimit") or [None, None])[1] or task.soft_time_limit):
                outcome = self._trace(request["id"], message.args, message.kwargs, request)
            state, value = (
                (outcome.info.state, outcome.info.retval) if outcome.info else (states.SUCCESS, outcome.retval)
            )
        except Reject as error:
            state, value, outcome = states.REJECTED, error, None
        SENDER.set(None)
        if state not in {states.SUCCESS, states.IGNORED} and sender.pending:
            ctx._attempt.pending = NOTHING  # noqa: SLF001 - its writes are void, but Celery sends what a failed task has sent
        again = self._same_run(sender, arguments, request) if state == states.RETRY else None
        if unsent := [*sender.later, *(each for each in sender.own if each is not again)]:
            commits.commit(ctx, unsent) if sender.pending else sending.submit(unsent)
        if again is not None:
            raise _again(task, again) from value.exc if isinstance(value.exc, BaseException) else None
        if state == states.SUCCESS:
            return None if task.ignore_result or outcome is None else _for_history(value, outcome.retstr)
        return self._unsuccessful(ctx, request, state, value)

    def _announce(self, message: Message, request: dict[str, Any]) -> None:
        """Sends `task_received`, whose request is that of Celery's worker, and not the task's own."""
        task, around = self._task, {name: request[name] for name in ("delivery_info", "properties")}
        delivered = SimpleNamespace(headers=request, body=message.body, payload=message.body, **around)
        received = Received(delivered, app=task.app, task=task, hostname=self._hostname, decoded=True)
        signals.task_received.send(sender=lifecycle.Worker.of(task.app), request=received)

    def _read(self, arguments: Mapping[str, Any], meta: Mapping[str, Any]) -> Message:
        return messages.unpack(arguments, meta, self._task.app.conf.accept_content)

    def _check_key(self, arguments: Mapping[str, Any], message: Message) -> None:
        given = (*sending.parameters(self._task)[: len(message.args)], *message.kwargs) if self._key else ()
        if self._key in given and self._key not in arguments:
            raise NoRetry(
                f"the task's limit counts by {self._key}, which the job does not show by that name: "
                f"send the task again with {self._key}=..., as JSON and without compression"
            )

    def _same_run(self, sender: Sender, arguments: Mapping[str, Any], request: Mapping[str, Any]) -> Sent | None:
        """The task's retry, if the next attempt of this run does what it asks for."""
        for sent in sender.own:
            with suppress(Exception):  # arguments of any class are compared
                old, new = self._read(arguments, sender.ctx.meta), self._read(sent.call.args, sent.options["meta"])
                here = (sent.call.queue, sent.call.handler) == (sender.queue, sender.ctx.handler)
                counted = new.headers["retries"] == request["retries"] + 1
                expires = sending.instant(new.headers.get("expires")) == sending.instant(request.get("expires"))
                if here and counted and expires and _essence(self._task, old) == _essence(self._task, new):
                    return sent
        return None

    def _unsuccessful(self, ctx: Any, request: dict[str, Any], state: str, value: Any) -> str:
        if state == states.IGNORED:
            return f"ignored: {value}" if str(value) else "ignored"
        if state == states.RETRY:
            return f"retried as another job, with the key {sending.key_of(request['id'])} or that key and #2"
        if state == states.REJECTED:
            if value.requeue and self._task.acks_late:
                if (last := ctx.last_checkpoint) is None or (isinstance(last, dict) and _REQUEUED in last):
                    ctx.checkpoint({_REQUEUED: ctx.attempt})  # but never in place of the task's own
                raise Snooze(1) from value
            ends.report(self._task.app, self._task, Request(request), value)
        error = (
            NoRetry(f"the task failed with {type(value).__name__}: {value}") if isinstance(value, _SIGNALS) else value
        )
        error.add_note(ends.REPORTED)
        raise error from (error.__cause__ if error is value else value)


def request_of(task: Any, message: Message, run: str, queue: str) -> dict[str, Any]:
    """The fields of `task.request`. A job that Celery has not sent, such as a tick, gets an id that follows from its run."""
    headers, properties = message.headers, dict(message.properties)
    task_id = headers.get("id") or str(uuid5(NAMESPACE_URL, run))
    known = (name for name in task.app.amqp.queues if messages.name_of(name) == queue)
    route = {"exchange": properties.pop("exchange", ""), "routing_key": properties.pop("routing_key", None)}
    if (
        not route["exchange"] and messages.name_of(route["routing_key"] or "-") != queue
    ):  # an operator may have moved the job
        route["routing_key"] = next(known, queue)
    return {
        "root_id": task_id,
        **headers,
        **message.embed,
        "id": task_id,
        "task": task.name,
        "args": message.args,
        "kwargs": message.kwargs,
        "is_eager": False,
        "properties": properties,
        "reply_to": properties.get("reply_to"),
        "correlation_id": properties.get("correlation_id", task_id),
        "delivery_info": {**route, "priority": properties.get("priority"), "redelivered": False},
    }


def _is_redriven(ctx: Any) -> bool:
    runs = default.clients_of(None).blocking.get(ctx.job_id).runs
    return any(run["lineage"] and sending.instant(run["scheduled_for"]) == ctx.scheduled_for for run in runs)


def _essence(task: Any, message: Message) -> tuple[object, ...]:
    """All that a retry could change about a message, except its time and its queue."""
    hard, soft = message.headers.get("timelimit") or (None, None)
    own = Request(message.headers).headers or {}
    embed = {name: value for name, value in message.embed.items() if value}
    return list(message.args), message.kwargs, embed, own, hard or task.time_limit, soft or task.soft_time_limit


def _again(task: Any, sent: Sent) -> Exception:
    seconds = max(0.0, (sent.eta - datetime.now(UTC)).total_seconds()) if sent.eta else 0.0
    polls = task.name == "celery.chord_unlock" and task.max_retries is None  # it has not failed, and counts nothing
    return Snooze(seconds) if polls else RetryAfter(seconds)


@contextmanager
def _soft_limit(seconds: float | None) -> Iterator[None]:
    """Raises SoftTimeLimitExceeded in the task, by the same signal as Celery. As there, a task in a thread has no such limit."""
    if not seconds or threading.current_thread() is not threading.main_thread():
        yield
        return
    armed = True

    def strike(*_: object) -> None:
        if armed:
            raise SoftTimeLimitExceeded

    signal.signal(signal.SIGUSR1, strike)
    timer = threading.Timer(seconds, signal.pthread_kill, [threading.get_ident(), signal.SIGUSR1])
    timer.daemon = True
    timer.start()
    try:
        yield
    finally:
        armed = False
        timer.cancel()
        timer.join()  # or its signal could reach the next task


def _for_history(value: Any, text: str | None) -> Any:
    if value is None or type(value) in {bool, int, float, str, list, dict}:
        with suppress(UsageError, TypeError, ValueError, RecursionError):
            if len(json.dumps(value)) <= _LONGEST_RESULT:
                check_json(value, "result")
                return value
    return clean(text or "")
