"""Encodes the commands of `BrokerClient`, and decodes their answers, without I/O.

`gateway/commands.py` is the server side.
"""

import json
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from typing import Any, NamedTuple

from rota.sched.base.arguments import check_filled, check_flags, check_text
from rota.sched.base.errors import Conflict, NotFound, Refused, RotaError, StoreFault, UsageError
from rota.sched.base.ids import check_target, new_job_id
from rota.sched.base.sizes import body_limit
from rota.sched.base.stored_words import AMBIGUOUS
from rota.sched.model.edits import Cancel
from rota.sched.model.job import Call, JobRef, NewJob
from rota.sched.model.job_graph import check_once
from rota.sched.model.names import split_handler
from rota.sched.model.needs import check_size, listed
from rota.sched.model.request import Options, Submission, new_job
from rota.sched.model.retry_and_policy import OWN, given
from rota.sched.model.steps import new_signal
from rota.sched.timing.schedule import Once, When

_ERRORS = {each.code: each for each in (UsageError, Refused, NotFound, Conflict, StoreFault)}


class Request(NamedTuple):
    """A command to send. Each copy of it has the same `id`, by which a scheduler recognizes a duplicate.

    effect: the word for the command's effect in error messages, such as "stored" or "cancelled". Empty if it only reads.
    remedy: the advice in the error message if the outcome stays unknown.
    calls: the part of the body for each job, with its `Call`, so that `use_full_names` can change the handler's name.
    """

    id: str
    kind: str
    body: dict[str, Any]
    effect: str
    remedy: str
    trace: str | None = None
    calls: Sequence[tuple[dict[str, Any], Call]] = ()

    @property
    def encoded(self) -> bytes:
        return json.dumps(self.body, ensure_ascii=False, separators=(",", ":")).encode()


def submit(call: Call, when: When, options: Options) -> Request:
    """Returns a `job.submit` command.

    Raises UsageError for everything that `Client.submit` rejects, and for a job that a command cannot express.
    """
    writer = _Writer()
    job, body = writer.job(call, when, options)
    if job.on_conflict != "refuse" and not job.name:
        remedy = f"if you submit it again with on_conflict={job.on_conflict!r}, it may run twice"
    else:
        identity = f"name={job.name!r}" if job.name else f"key={job.key or job.id!r}"
        remedy = f"submit it again only with {identity}, so that it cannot be stored twice"
    request = Request(job.id, "job.submit", body, "stored", remedy, job.policy.trace, writer.calls)
    if "needs" in body and (size := len(request.encoded)) > (limit := body_limit()):
        raise UsageError(
            f"the job and its members have {size} bytes of JSON, the limit of a command is {limit}: submit several "
            "batches, and one job that needs their last steps"
        )
    return request


@dataclass
class _Writer:
    """Builds the body of a submit for a job and its members."""

    calls: list[tuple[dict[str, Any], Call]] = field(default_factory=list)
    seen: set[Submission] = field(default_factory=set)

    def job(self, call: Call, when: When, options: Options, depth: int = 0) -> tuple[NewJob, dict[str, Any]]:
        """Returns the job without its members, and the whole body."""
        local, own = call, options.copy()
        # Only the scheduler can resolve a full name, `app.handler`, and knows the handler's default queue. So validate
        # the job with the short name and a dummy queue.
        if isinstance(call, Call):
            if isinstance(call.handler, str) and "." in call.handler:
                local = replace(call, handler=split_handler(call.handler)[1])
            if call.queue is None and own.get("queue") is None:
                own["queue"] = "any"
        items = []
        if own.get("needs") is not None:
            items, own["needs"] = listed(own["needs"]), []
            check_size(len(self.calls), depth)
        job = new_job(local, when, **own)
        policy = job.policy.requested.to_json() | {"priority": options.get("priority")}  # a 0 overrides the handler's
        members = [self._member(n, item, depth) for n, item in enumerate(items)]
        fields = {
            "handler": call.handler,
            "args": json.loads(job.args),
            "when": when.to_json() or None,
            "queue": options.get("queue") or call.queue,
            "tenant": job.tenant,
            "key": job.key,
            "order_key": job.order_key,
            "release_on_dead": job.release_on_dead or None,
            "signal": job.signal and {"name": job.signal.name, "value": json.loads(job.signal.value)},
            "signal_key": (job.signal and job.signal.key) or None,
            "max_delay": job.max_delay,
            "name": job.name,
            "on_conflict": None if job.on_conflict == "refuse" else job.on_conflict,
            **{name: policy.get(name) for name in (*OWN, "meta")},
            **({"needs": members, "regardless": options.get("regardless")} if members else {}),
        }
        self.calls.append((body := given(fields), call))
        return job, body

    def _member(self, n: int, item: Any, depth: int) -> dict[str, Any] | str:
        try:
            if isinstance(item, JobRef | str):
                check_target(text := item if isinstance(item, str) else item.id)
                return text
            if not isinstance(item, Submission):
                item = Submission(*(item if isinstance(item, tuple) and len(item) == 2 else (item, Once())))
            self._note(item)
            job, body = self.job(item.call, item.when, item.options, depth + 1)
            check_once(job)
        except UsageError as error:
            raise UsageError(str(error) if depth > 2 else f"needs, item {n}: {error}") from None
        return body

    def _note(self, item: Submission) -> None:
        if item in self.seen:
            raise UsageError(
                f"the submission of {item.call.handler} is needed twice, which a command cannot express: submit it first, "
                "and give its reference in needs"
            )
        self.seen.add(item)


def use_full_names(request: Request, refusal: Refused) -> None:
    """Changes the handler names in a request to `app.handler` where the scheduler has refused them as ambiguous.

    Raises `refusal` if it has another reason. The client tries the short name first, because a service may declare the
    handler on an app whose name differs from that of the worker's app.
    """
    unclear = [
        (body, f"{call.app.name}.{call.handler}")
        for body, call in request.calls
        if call.app is not None and body["handler"] == call.handler
        if f"{call.handler!r} {AMBIGUOUS}" in str(refusal)
    ]
    if not unclear:
        raise refusal
    for body, name in unclear:
        body["handler"] = name


def get(target: str) -> Request:
    return Request(new_job_id(), "job.get", {"id": target}, "", "")


def cancel(
    target: str | JobRef, reason: str | None, *, running: bool, members: bool = False, future_only: bool = False
) -> Request:
    """Returns a `job.cancel`. Raises UsageError if it is invalid."""
    target = target.id if isinstance(target, JobRef) else target
    check_text(target, "target", 200)
    check_filled(target, "target")
    check_flags(members=members)
    change = Cancel("", reason, running=running, future_only=future_only)
    change.refuse_with_future_only(members=members)
    body = given({"id": target, "reason": change.reason, "running": change.running, "members": members or None})
    body |= {"future_only": True} if future_only else {}
    return Request(new_job_id(), "job.cancel", body, "cancelled", "you can safely cancel it again")


def signal(target: str | JobRef, name: str, value: Any, key: str | None) -> Request:
    """Returns a `job.signal`. Raises UsageError if it is invalid."""
    target = target.id if isinstance(target, JobRef) else target
    check_text(target, "target", 200)
    check_filled(target, "target")
    new = new_signal(name, value, key, "")
    body = {"id": target, "name": new.name, "value": json.loads(new.value), "key": new.key}
    remedy = f"send the signal again only with key={new.key!r}, so that it cannot be stored twice"
    return Request(new_job_id(), "job.signal", body, "signalled", remedy)


def accepted(body: bytes) -> dict[str, Any]:
    """Returns the fields of an answer. Raises the error of a refusal."""
    answer: dict[str, Any] = json.loads(body)
    if not answer["ok"]:
        raise _ERRORS.get(answer["error"]["code"], RotaError)(answer["error"]["message"])
    return answer
