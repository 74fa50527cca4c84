"""Converts Celery's messages to the arguments of jobs, and back. It does no I/O.

A job stores its task's arguments by name, so that people can read them, and filters and limits can use them. Everything
else is in an envelope, the argument `_celery`:

    positional  the names of the arguments that were given by position
    orders      an empty list. 0.6 has listed the keys of each dict that was not sorted here, or has left it out if all were
    headers, properties, embed   as in Celery's protocol, without the values that nearly all messages have
    body        the serialized body, instead of named arguments and `embed`, if stored JSON cannot hold it exactly
    lifetime    for a schedule: the seconds after which one of its runs expires

An envelope can name other tasks and contain a pickle. So a worker trusts an envelope only if its checksum is in the
job's metadata (`meta`), where jobs submitted through AMQP or SQL cannot put it. Without the checksum, an envelope may
only describe a plain call of the job's own task.
"""

import base64
import hashlib
import json
import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import lru_cache
from typing import Any

from celery.app.task import Context
from kombu import compression, serialization
from kombu.utils import json as kombu_json
from rota.contrib.celery_envelope import ENVELOPE, as_sent
from rota.sched.base.errors import UsageError
from rota.sched.base.json_schema import check_json
from rota.sched.base.storable import clean
from rota.sched.handlers.callables import signature_of
from rota.sched.handlers.exceptions import NoRetry
from rota.sched.model.inheritance import CHECKSUM

JSON = "application/json"
_HARMLESS = {"positional", "orders", "headers", "properties", "lifetime"}
_OWN_HEADERS = {*vars(Context), "task"} - {"timelimit", "ignore_result", "shadow"}
"""The headers that only Celery sets."""
OPTIONAL = ("eta", "expires", "group", "group_index", "parent_id", "shadow", "stamped_headers")
"""The headers that are not stored if they are None, because None is their default in Celery's request."""
OF_THE_WIRE = {"sent", "by", "exchange", "routing_key", "reply_to", "correlation_id", "expiration", "delivery_mode"}
"""The properties that can differ between two messages for the same work.

Rota adds two of them: `sent` identifies one publish, and `by` identifies the run that sent the message, and the
message's position in that run.
"""
_SCALARS = frozenset({str, int, bool, type(None)})
_EMBEDDED = ("callbacks", "errbacks", "chain", "chord")
_canonical = json.JSONEncoder(sort_keys=True, separators=(",", ":")).encode


@dataclass
class Message:
    """A message as Celery has sent it. `embed` has the callbacks, errbacks, chain and chord."""

    args: Sequence[Any]
    kwargs: dict[str, Any]
    embed: dict[str, Any] = field(default_factory=dict)
    headers: dict[str, Any] = field(default_factory=dict)
    properties: dict[str, Any] = field(default_factory=dict)
    lifetime: float | None = None

    @property
    def body(self) -> tuple[Sequence[Any], dict[str, Any], dict[str, Any]]:
        return self.args, self.kwargs, dict.fromkeys(_EMBEDDED) | self.embed


class _Inexact(Exception):  # noqa: N818 - a signal
    """A value would not survive being stored as JSON."""


def in_protocol_2(sent: Mapping[str, Any]) -> Mapping[str, Any] | None:
    """Converts an outgoing message to Celery's protocol 2, if it uses protocol 1. Returns None if it is not a task."""
    headers = dict(sent["headers"])
    if {"task", "id"} <= headers.keys():
        return sent
    raw = compression.decompress(sent["body"], packed) if (packed := headers.pop("compression", None)) else sent["body"]
    fields = serialization.loads(raw, sent["content-type"], sent["content-encoding"], force=True)
    if not isinstance(fields, dict) or not {"task", "id", "args", "kwargs"} <= fields.keys():
        return None
    embed = {name: fields.pop(name, None) for name in _EMBEDDED}
    serializer = serialization.registry.type_to_name[sent["content-type"]]
    *_, body = serialization.dumps((fields.pop("args"), fields.pop("kwargs"), embed), serializer)
    return {**sent, "body": body, "headers": headers | fields}


def pack(sent: Mapping[str, Any], parameters: Sequence[str] = ()) -> dict[str, Any]:
    """Returns the arguments of the job for a message of kombu.

    parameters: the names of the task's positional parameters, if the sender knows them.
    """
    headers = {name: value for name, value in sent["headers"].items() if value is not None or name not in OPTIONAL}
    usual_headers, usual_properties = usual(headers)
    around = {"headers": _unusual(headers, usual_headers), "properties": _unusual(sent["properties"], usual_properties)}
    body, packed = sent["body"], headers.get("compression")
    if sent["content-type"] == JSON and not packed:
        try:
            return _by_name(json.loads(body), around, parameters)
        except _Inexact, UsageError, RecursionError:
            pass
    raw = body.encode(sent["content-encoding"], "surrogatepass") if isinstance(body, str) else body
    kind = {
        "type": sent["content-type"],
        "encoding": sent["content-encoding"],
        "base64": base64.b64encode(raw).decode(),
    }
    shown = {name: clean(str(headers.get(f"{name}repr", ""))) for name in ("args", "kwargs")}
    return {ENVELOPE: {"body": kind, "around": json.dumps(around), "shown": shown}}


def usual(headers: Mapping[str, Any]) -> tuple[dict[str, Any], dict[str, Any]]:
    """Returns the default headers and properties of a task's message.

    Stored jobs omit these values, so the defaults must never change.
    """
    if "id" not in headers:
        return {}, {}
    first = {"lang": "py", "retries": 0, "timelimit": [None, None], "replaced_task_nesting": 0, "stamps": {}}
    return {**first, "root_id": headers["id"]}, {"correlation_id": headers["id"], "delivery_mode": 2, "priority": 0}


def _unusual(fields: Mapping[str, Any], implied: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the fields that differ from the defaults in `implied`, as JSON values."""
    kept = {name: value for name, value in fields.items() if name not in implied or value != implied[name]}
    for name, value in kept.items():
        try:
            kept[name] = value if type(value) in _SCALARS else json.loads(kombu_json.dumps(value))
        except (TypeError, ValueError) as error:
            raise UsageError(f"the option or header {name} of a task is not JSON ({error}): convert it") from None
    return kept


def _by_name(body: list[Any], around: dict[str, Any], parameters: Sequence[str]) -> dict[str, Any]:
    """Returns a job's named arguments with their envelope.

    Raises _Inexact or UsageError if JSON cannot hold them exactly.
    """
    args, kwargs, embed = body
    names = [parameters[n] if n < len(parameters) else f"arg{n}" for n in range(len(args))]
    named = {**dict(zip(names, args, strict=True)), **kwargs}
    if ENVELOPE in named or len(named) < len(args) + len(kwargs):
        raise _Inexact
    envelope = {
        **around,
        "positional": names,
        "embed": {name: each for name, each in embed.items() if each is not None},
    }
    _check_floats([args, kwargs, envelope["embed"], around["headers"]])
    named[ENVELOPE] = {name: value for name, value in envelope.items() if value} | {"orders": []}
    check_json(named, "args")
    return named


def _check_floats(value: Any) -> None:
    """Raises _Inexact if Postgres would store a float in another form."""
    if type(value) in {dict, list}:
        for each in value.values() if type(value) is dict else value:
            if type(each) not in _SCALARS:
                _check_floats(each)
    elif type(value) is float and (not abs(value) < 1e16 or (value == 0 and math.copysign(1, value) < 0)):
        raise _Inexact


def checksum(arguments: Mapping[str, Any]) -> dict[str, str]:
    """Returns the entry of a job's `meta` that marks its envelope as written by this transport."""
    return {CHECKSUM: hashlib.sha256(_canonical(arguments.get(ENVELOPE)).encode()).hexdigest()[:40]}


def headers_of(arguments: Mapping[str, Any], part: str = "headers") -> dict[str, Any]:
    """Returns the stored headers of a job, or its properties. Does not verify the checksum."""
    envelope = arguments.get(ENVELOPE) or {}
    headers: dict[str, Any] = (json.loads(envelope["around"]) if "around" in envelope else envelope).get(part, {})
    return headers


def unpack(arguments: Mapping[str, Any], meta: Mapping[str, Any], accept: Sequence[str]) -> Message:
    """Returns the message of a job. Raises NoRetry if it may not be read.

    accept: the app's `accept_content`.
    """
    named = dict(arguments)
    envelope = named.pop(ENVELOPE, None) or {}
    if not (checksum(arguments).items() <= meta.items() or _is_harmless(envelope)):
        raise NoRetry(
            f"the argument {ENVELOPE} was not written by Celery's transport, or has been changed: submit only the task's own arguments"
        )
    if "body" in envelope:
        if named:
            raise NoRetry(
                f"this job has its arguments in one serialized body, so {min(named)} cannot be set: send the task again"
            )
        around = kombu_json.loads(envelope["around"])
        args, kwargs, embed = _load(envelope["body"], around["headers"].get("compression"), accept)
        return _message(args, kwargs, embed or {}, **around)
    if missing := [name for name in envelope.get("positional", ()) if name not in named]:
        raise NoRetry(f"the job lacks the argument {missing[0]}: redrive it with that argument")
    args = [named.pop(name) for name in envelope.get("positional", ())]
    parts = [args, named, envelope.get("embed", {}), envelope.get("headers", {}), envelope.get("properties", {})]
    message = _message(*_decoded(as_sent(parts, envelope)))
    message.lifetime = envelope.get("lifetime")
    return message


def _message(args: Any, kwargs: Any, embed: Any, headers: dict[str, Any], properties: dict[str, Any]) -> Message:
    usual_headers, usual_properties = usual(headers)
    return Message(args, kwargs, embed, usual_headers | headers, usual_properties | properties)


def _is_harmless(envelope: object) -> bool:
    if not isinstance(envelope, dict) or not envelope.keys() <= _HARMLESS:
        return False
    return not _OWN_HEADERS & set(envelope.get("headers", ())) and "reply_to" not in envelope.get("properties", ())


def bytes_of(body: Mapping[str, str]) -> bytes:
    return base64.b64decode(body["base64"])


def _load(body: Mapping[str, str], packed: str | None, accept: Sequence[str]) -> Any:
    raw, allowed = bytes_of(body), {JSON, *serialization.prepare_accept_content(accept)}
    if body["type"] not in allowed:
        raise NoRetry(f"the app does not accept {body['type']}: add it to accept_content, and redrive the run")
    text = compression.decompress(raw, packed) if packed else raw
    return serialization.loads(text, body["type"], body["encoding"], accept=allowed)


def _decoded(value: Any) -> Any:
    """Returns a copy of a stored value, with kombu's types, such as dates, restored."""
    if type(value) is list:
        return [*map(_decoded, value)]
    if type(value) is not dict:
        return value
    return kombu_json.object_hook(
        {key: each if type(each) in _SCALARS else _decoded(each) for key, each in value.items()}
    )


@lru_cache(maxsize=4096)
def parameters(task: Any) -> tuple[str, ...]:
    """The names of the arguments that a task takes by position."""
    try:
        found = signature_of(task.run).parameters.values()
    except TypeError, ValueError:
        return ()
    return tuple(each.name for each in found if each.kind in {each.POSITIONAL_ONLY, each.POSITIONAL_OR_KEYWORD})


def instant(value: str | datetime | None) -> datetime | None:
    """Parses a time from a message. A naive time is UTC, as it is for Celery's worker."""
    found = datetime.fromisoformat(value) if isinstance(value, str) else value
    return found if found is None or found.tzinfo else found.replace(tzinfo=UTC)
