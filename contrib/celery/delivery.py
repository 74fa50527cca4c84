"""Turns an attempt into the message that Celery's worker would have got from a broker."""

from collections.abc import Mapping
from datetime import UTC, datetime, timedelta
from typing import Any
from uuid import NAMESPACE_URL, uuid5

import kombu
from celery.app.task import Context as Request
from celery.utils.nodenames import default_nodename
from celery.utils.saferepr import saferepr
from celery.worker import state
from kombu import serialization
from rota.contrib.celery import cancels, commits, messages
from rota.contrib.celery_envelope import ENVELOPE
from rota.sched.client import default
from rota.sched.handlers.exceptions import NoRetry
from rota.sched.model.hosted_tasks import name_of
from rota.workers.attempts.attempt import NOT_REPEATED, Attempt
lazy from rota.contrib.celery.messages import Message


def message_of(task: Any, attempt: Attempt, *, started: bool, **around: Any) -> Any:
    """Builds the kombu message for an attempt. Raises NoRetry if the task must not run.

    started: the task's code has already started once in this attempt, under a worker that did not finish it.
    around: the channel and the delivery tag of the message.
    """
    run, conf, arguments = attempt.run, task.app.conf, attempt.arguments()
    if started and run.losses and not (attempt.handler.repeatable or commits.committed(attempt.writes.checkpoint)):
        raise NoRetry(f"its worker was lost, {NOT_REPEATED}")
    message = messages.unpack(arguments, attempt.policy.meta or {}, conf.accept_content)
    _check_key(task, attempt, arguments, message)
    headers, properties, route = fields_of(task.app, message, str(run.key), attempt.delivered.queue)
    headers["task"] = task.name
    headers["retries"] += run.attempt - 1
    if attempt.policy.timeout is not None:  # an operator may have changed the timeout
        headers["timelimit"] = [attempt.policy.timeout, (headers["timelimit"] or [None, None])[1]]
    _adjust_times(headers, message, attempt)
    if "id" not in message.headers and run.attempt > 1 and cancels.is_revoked(headers["id"]):
        # A revoke finds jobs by their job key, which is the task id. A schedule's run has no such key, so the
        # revoke could not cancel it.
        state.revoked.add(headers["id"])
    accepted = serialization.prepare_accept_content(conf.accept_content)
    if (whole := arguments.get(ENVELOPE, {}).get("body")) and whole["type"] in accepted:
        kind, encoding, body = whole["type"], whole["encoding"], messages.bytes_of(whole)
    else:
        headers.pop("compression", None)
        serializer = serialization.registry.type_to_name[messages.JSON if messages.JSON in accepted else min(accepted)]
        kind, encoding, body = serialization.dumps(message.body, serializer)
    return kombu.Message(
        body,
        content_type=kind,
        content_encoding=encoding,
        headers=headers,
        properties={**properties, "delivery_tag": around.get("delivery_tag")},
        delivery_info={**route, "redelivered": started or bool(run.losses) or run.cut_off},
        accept=accepted,
        **around,
    )


def request_of(celery: Any, task: Any, message: Message, run: str = "", queue: str = "") -> Request:
    """Builds Celery's request for a task outside a worker, with all the fields that result backends and hooks use."""
    headers, properties, route = fields_of(celery, message, run, queue)
    answer = {name: properties.get(name) for name in ("reply_to", "correlation_id")}
    route |= {"priority": properties.get("priority"), "redelivered": False}
    fields = {"properties": properties, "delivery_info": route, "hostname": default_nodename(None), **answer}
    named = {"task": task.name} if task else {}
    return Request({**headers, **message.embed, **fields, **named, "args": message.args, "kwargs": message.kwargs})


def fields_of(celery: Any, message: Message, run: str, queue: str) -> tuple[dict[str, Any], ...]:
    """Returns the headers, the properties and the route of a message.

    A job that Celery did not send, such as the run of a schedule, gets a task id that is derived from `run` (JOB@TIME).
    """
    headers, properties = {**dict.fromkeys(messages.OPTIONAL), **message.headers}, dict(message.properties)
    if "id" not in headers:
        usual = messages.usual({"id": (task_id := str(uuid5(NAMESPACE_URL, run)))})
        shown = {"argsrepr": saferepr(tuple(message.args)), "kwargsrepr": saferepr(message.kwargs)}
        headers, properties = {**usual[0], **shown, **headers, "id": task_id}, usual[1] | properties
    route = {"exchange": properties.pop("exchange", ""), "routing_key": properties.pop("routing_key", None)}
    # An operator has moved the job to another queue.
    if queue and not route["exchange"] and name_of(route["routing_key"] or "-") != queue:
        route["routing_key"] = next((name for name in celery.amqp.queues if name_of(name) == queue), queue)
    return headers, properties, route


def _adjust_times(headers: dict[str, Any], message: Message, attempt: Attempt) -> None:
    """Adjusts the headers `eta` and `expires`, so that Celery's worker agrees with Rota about when the task runs.

    Rota has decided that the task is due, so the worker must not wait for its eta. A task that a user has redriven runs
    even if it has expired.
    """
    now, key = datetime.now(UTC), attempt.run.key
    if (eta := messages.instant(headers["eta"])) and eta > now:
        headers["eta"] = now.isoformat()
    due = datetime.fromisoformat(key.scheduled_for)
    if message.lifetime is not None:
        headers["expires"] = (due + timedelta(seconds=message.lifetime)).isoformat()
    if (expires := messages.instant(headers["expires"])) and expires < now:
        runs = default.clients_of(None).blocking.get(key.job_id).runs
        if any(run["lineage"] and messages.instant(run["scheduled_for"]) == due for run in runs):
            headers["expires"] = None


def _check_key(task: Any, attempt: Attempt, arguments: Mapping[str, Any], message: Message) -> None:
    """Raises NoRetry if the task's limit counts by an argument that the job does not store under its name.

    This happens with a pickled or compressed body. The store cannot read the argument there, and so cannot apply the
    limit for its value.
    """
    key = getattr(attempt.handler.limit, "key", None)
    given = (*messages.parameters(task)[: len(message.args)], *message.kwargs) if key else ()
    if key in given and key not in arguments:
        raise NoRetry(
            f"the task's limit counts by {key}, but the job does not store that argument by name: "
            f"send the task again with {key}=..., as JSON and without compression"
        )
