"""Builds the answers to commands, and the messages that carry answers and notices. It does no I/O."""

import json
import re
from collections.abc import Mapping
from typing import Any

from rota.sched.base.errors import Refused, RotaError
from rota.sched.base.ids import RunKey, new_job_id
from rota.sched.base.masks import mask_text
from rota.sched.base.sizes import MAX_BODY
from rota.sched.broker.messages import DIRECT_REPLY, Delivery, Outgoing
from rota.sched.broker.parked import sender
from rota.sched.broker.topology import OWN
from rota.sched.model.attempts import NEVER_CAME
from rota.sched.model.edits import Cancelled, Edited, PauseResult, Triggered
lazy from rota.sched.model.dead import DeadResult
lazy from rota.sched.model.job import JobRef
lazy from rota.sched.store.views import Row

SERVER_NAMED = "amq.gen-"
"""The prefix of queues that RabbitMQ names for a client."""
LISTED = 1000
"""The most runs in a list of an answer, to limit the size of the message."""
_TWINS = dict.fromkeys(("show", "explain", "runs", "dead"), "job.get") | {
    each: f"job.{each}" for each in ("cancel", "update", "pause", "trigger", "redrive", "discard")
}
_FIELDS = {"--members": '"members": true', "--still-wanted": '"still_wanted": true', "--in 0s": '"when": {"after": 0}'}
"""The AMQP commands and fields that do the work of the commands and options of `rota` which refusals advise."""


def answerable(reply_to: object, user: str) -> bool:
    """Whether Rota may send an answer to this queue.

    The queue has to belong to the sender. The schedulers may write to any queue, and a sender must not be able to
    borrow that permission.
    """
    if not isinstance(reply_to, str) or reply_to.startswith(OWN):
        return False
    return reply_to.startswith((DIRECT_REPLY, SERVER_NAMED)) or (bool(user) and reply_to.startswith(f"{user}."))


def stored(ref: JobRef) -> dict[str, Any]:
    """The answer to a submit. It has `cancelled` only if the key belongs to a cancelled job."""
    cancelled = {"cancelled": ref.cancelled} if ref.cancelled else {}
    ticks = {"next_ticks": [*ref.next_ticks]} if ref.next_ticks else {}
    return {"ok": True, "job_id": ref.id, "duplicate": ref.duplicate, **cancelled, **ticks}


def changed(done: Cancelled | Edited | PauseResult | Triggered) -> dict[str, Any]:
    result: dict[str, Any]
    match done:
        case Cancelled():
            result = done.to_json()
        case Edited():
            result = {"job_id": done.job_id, "version": done.version, "changed": done.changed, "next": done.next}
            result |= {"next_ticks": [*done.next_ticks]} if done.next_ticks else {}
        case PauseResult():
            result = {"job_id": done.id, "paused": done.paused, "changed": done.changed, "by": done.by}
            result |= {} if done.members is None else {"members": done.members}
            result |= {"continues": True} if done.continues else {}
        case Triggered():
            result = {"job_id": done.key.job_id, "run": str(done.key)}
    return {"ok": True, **result}


def redriven(done: DeadResult) -> dict[str, Any]:
    counts = {"children": len(done.children), "discarded_children": len(done.discarded), "duplicate": done.duplicate}
    spared = sum(done.kinds.get(key) == "spared" for key in done.left)
    return _taken(done) | {"redriven": len(done), "left_alone": spared} | {name: n for name, n in counts.items() if n}


def discarded(done: DeadResult) -> dict[str, Any]:
    children = {"discarded_children": len(done.discarded)} if done.discarded else {}
    return _taken(done) | {"discarded": len(done)} | children


def _taken(done: DeadResult) -> dict[str, Any]:
    left = [(key, why) for key, why in done.left.items() if done.kinds.get(key) != "spared"]
    return {
        "ok": True,
        "runs": [str(key) for key in done.runs[:LISTED]],
        "refused": [{"run": str(key), "reason": _for_amqp(why)} for key, why in left[:LISTED]],
        "more": done.more,
    }


def run_fields(run: Row) -> dict[str, Any]:
    """Describes a live, dead or ended run for `job.get` and for a notice. Only the last two have an `outcome`."""
    fields = {"run": str(RunKey(run["job_id"], run["scheduled_for"])), "state": run.get("state", "running")}
    fields["handler"] = run["handler"]
    if not (at := run.get("died_at") or run.get("ended_at")):
        return fields
    outcome, reason = run.get("outcome", "dead"), run["reason"] or (NEVER_CAME if run.get("late_result") else None)
    value = {"reason": mask_text(reason)} if reason else {"result": run.get("result")}
    return fields | {"state": outcome, "outcome": outcome, "ended_at": at} | value


def refused(error: RotaError) -> dict[str, Any]:
    return {"ok": False, "error": {"code": error.code, "message": _for_amqp(str(error))}}


def _for_amqp(refusal: str) -> str:
    """Rewrites the advice of a refusal for a sender who has no command line."""

    def twin(match: re.Match[str]) -> str:
        return " with ".join((_TWINS[match[1]], *(field for option, field in _FIELDS.items() if option in match[0])))

    return re.sub(f"`rota ({'|'.join(_TWINS)})[^`]*`", twin, refusal)


def reply(delivery: Delivery, answer: Mapping[str, Any], login: str = "") -> Outgoing | None:
    """Returns the message that answers a delivery. None if the sender wants no answer, or named a queue that it does not own."""
    request = delivery.properties
    if not request.reply_to or not answerable(request.reply_to, sender(request, login) or ""):
        return None
    return message("answer", request.reply_to, request.correlation_id, answer)


def message(kind: str, reply_to: str, correlation_id: str | None, fields: Mapping[str, Any]) -> Outgoing:
    """Returns an answer or a notice.

    The message is mandatory, so that a missing reply queue is noticed. A direct reply-to is not mandatory, because
    RabbitMQ 3.10 returns such a message even if it was delivered.
    """
    # Only half of a surrogate pair cannot be encoded, and Python's escape for it is also that of JSON.
    body = json.dumps(fields, ensure_ascii=False, separators=(",", ":")).encode(errors="backslashreplace")
    if len(body) > MAX_BODY and "result" in fields:
        error = Refused(
            f"the result does not fit a message of {MAX_BODY} bytes: let the handler return a reference to it"
        )
        rest = {name: value for name, value in fields.items() if name != "result"}
        return message(kind, reply_to, correlation_id, rest | refused(error))
    mandatory = not reply_to.startswith(DIRECT_REPLY)
    return Outgoing("", reply_to, body, new_job_id(), type=kind, correlation_id=correlation_id, mandatory=mandatory)
