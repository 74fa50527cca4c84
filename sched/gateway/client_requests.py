"""Writes the commands of `BrokerClient` and reads their answers: the other side of `commands.py`. Pure."""

from __future__ import annotations

import json
from dataclasses import replace
from typing import TYPE_CHECKING, Any, NamedTuple

from rota.sched.base.arguments import check_filled, check_text
from rota.sched.base.errors import Conflict, NotFound, Refused, RotaError, StoreFault, UsageError
from rota.sched.base.ids import new_job_id
from rota.sched.model.edits import Cancel
from rota.sched.model.job import Call
from rota.sched.model.names import split_handler
from rota.sched.model.policy import OWN, given
from rota.sched.model.request import new_job

if TYPE_CHECKING:
    from rota.sched.model.request import Options
    from rota.sched.timing.schedule import When

_ERRORS = {each.code: each for each in (UsageError, Refused, NotFound, Conflict, StoreFault)}


class Request(NamedTuple):
    """A command. Each copy of it has the same `id`, by which a scheduler recognizes it.

    effect: completes "the job is ...".
    remedy: the advice if the outcome stays unknown.
    """

    id: str
    kind: str
    body: dict[str, Any]
    effect: str
    remedy: str
    trace: str | None = None


def submit(call: Call, when: When, options: Options) -> Request:
    """Returns a `job.submit`. Raises UsageError for everything that `Client.submit` rejects."""
    local, own = call, options.copy()
    if isinstance(call, Call):  # the scheduler looks up an app in the name, and the handler's own queue
        if isinstance(call.handler, str) and "." in call.handler:
            local = replace(call, handler=split_handler(call.handler)[1])
        if call.queue is None and own.get("queue") is None:
            own["queue"] = "any"
    job = new_job(local, when, **own)
    policy = job.policy.to_json()
    body = {
        "handler": call.handler,
        "args": json.loads(job.args),
        "when": when.to_json() or None,
        "queue": options.get("queue") or call.queue,
        "tenant": job.tenant,
        "key": job.key,
        "name": job.name,
        "on_conflict": None if job.on_conflict == "refuse" else job.on_conflict,
        **{name: policy.get(name) for name in (*OWN, "meta")},
    }
    if job.on_conflict != "refuse":
        remedy = f"if you submit it again with on_conflict={job.on_conflict!r}, it may run twice"
    else:
        identity = f"name={job.name!r}" if job.name else f"key={job.key or job.id!r}"
        remedy = f"submit it again only with {identity}, which never stores it twice"
    return Request(job.id, "job.submit", given(body), "stored", remedy, job.policy.trace)


def by_full_name(request: Request, call: Call, refusal: Refused) -> Request:
    """Returns the submit with the name of the call's app, if several apps have its handler. Raises any other refusal.

    The short name comes first, because a service may declare the handler on an app of its own.
    """
    if call.app is None or "is in more than one app" not in str(refusal):
        raise refusal
    return request._replace(body={**request.body, "handler": f"{call.app.name}.{call.handler}"})


def cancel(target: str, reason: str | None, *, running: bool) -> Request:
    """Returns a `job.cancel`. Raises UsageError if it is invalid."""
    check_text(target, "target", 200)
    check_filled(target, "target")
    change = Cancel("", reason, running=running)
    body = given({"id": target, "reason": change.reason, "running": change.running})
    return Request(new_job_id(), "job.cancel", body, "cancelled", "you can safely cancel it again")


def accepted(body: bytes) -> dict[str, Any]:
    """Returns the fields of an answer. Raises the error of a refusal."""
    answer: dict[str, Any] = json.loads(body)
    if not answer["ok"]:
        raise _ERRORS.get(answer["error"]["code"], RotaError)(answer["error"]["message"])
    return answer
