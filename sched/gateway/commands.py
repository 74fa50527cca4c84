"""Parses the commands that services publish to the exchange `rota.submit`. It does no I/O.

In a submit, `needs` lists the members of the new job. `on_conflict` says what happens if the job key belongs to
another job: `refuse` the submit, `keep` that job, or `replace` it.
"""

import hashlib
import json
import re
import uuid
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from functools import partial
from types import SimpleNamespace
from typing import Any, NamedTuple

from rota.sched.base.arguments import check_text
from rota.sched.base.durations import instant
from rota.sched.base.errors import NotFound, Refused, UsageError
from rota.sched.base.ids import RunKey, key_or_run, new_job_id, split_run
from rota.sched.base.sizes import body_limit
from rota.sched.base.tracing import following, from_headers
from rota.sched.broker.messages import DIRECT_REPLY, Delivery
from rota.sched.broker.parked import USER_HEADER, sender
from rota.sched.client.cancel import cancelling
from rota.sched.client.members import forbidden_below, pausing
from rota.sched.client.redrive import dead_filter, discarding, how_to_redrive, redriving
from rota.sched.gateway import schemas
from rota.sched.gateway.answers import SERVER_NAMED, answerable, changed, discarded, redriven
from rota.sched.gateway.notices import getting
from rota.sched.gateway.schemas import BODY_LIMIT
from rota.sched.handlers.signature import check_args
from rota.sched.model.access import Sender
from rota.sched.model.dead import DeadFilter, Redrive
from rota.sched.model.edits import (
    Cancel,
    Change,
    Pause,
    Resume,
    Trigger,
    Update,
)
from rota.sched.model.filters import RUN_FILTERS
from rota.sched.model.inheritance import CHECKSUM
from rota.sched.model.job import ORIGIN, Call, NewJob
from rota.sched.model.names import HandlerRow, check_on_late, unambiguous
from rota.sched.model.needs import check_size
from rota.sched.model.request import Options, Submission, new_job
from rota.sched.model.steps import NAME_LIMIT, NewSignal, check_name, new_signal
from rota.sched.store.common.find_job import find_job
from rota.sched.store.common.steps import send_signal
from rota.sched.store.transaction import Queries, transaction
from rota.sched.store.values import Recipient
from rota.sched.store.views import Filter
from rota.sched.timing.schedule import Once, when_from_json
lazy from rota.sched.client.plans import Plan
lazy from rota.sched.store.protocol import Store

REDRIVE_LIMIT = 1000
"""The default limit of runs that one command redrives or discards. Other commands wait meanwhile. The answer says whether more runs match."""


class SubmitCommand(NamedTuple):
    """A parsed `job.submit` command.

    scope: separates the job keys of different senders.
    user: the sender's RabbitMQ user, or "" if the message names none.
    job_id: an id derived from the message, because a key in the body cannot distinguish a redelivery from a new submit.
        Without on_conflict, only its end is derived (`ORIGIN`), because the same message may be new again once its key has expired.
    recipient: with `notify`, the sender's address. Its ids are still empty.
    repeats: see `NewJob`.
    """

    submission: Submission
    scope: str
    user: str
    trace: str | None = None
    job_id: str | None = None
    recipient: Recipient | None = None
    repeats: bool = False

    @property
    def handlers(self) -> set[str]:
        """The handlers of the job and of the new jobs in its `needs`, recursively, and their `on_late`."""
        found = [self.submission]
        for each in found:
            found.extend(member for member in each.needs or () if isinstance(member, Submission))
        return {name for each in found for name in (each.call.handler, each.on_late) if isinstance(name, str)}


Command = SubmitCommand | Callable[["Store"], "Plan[dict[str, Any]]"]
"""A parsed command: a submit, or else a function that returns the command's plan.

Submits are data, so that they can be stored in batches. A plan is a generator that yields store transactions, and
returns the answer.
"""


def read(delivery: Delivery, login: str = "") -> Command:
    """Parses the command in a delivery. Raises UsageError if it is invalid, and Refused if the sender may not send it.

    login: the schedulers' own AMQP user, who may resend the commands of others (`rota.sched.broker.parked.sender`).
    """
    kind = delivery.properties.type or ""
    reader = _READERS.get(kind)
    if reader is None:
        known = ", ".join(_READERS)
        raise UsageError(f"type property {kind!r} is not a command: set it to one of {known}, like the routing key")
    user = sender(delivery.properties, login)
    if user is None:
        raise Refused(
            f"header {USER_HEADER} is reserved for `rota parked replay`, which has to use the schedulers' AMQP user"
        )
    if not user and kind != "job.submit":
        raise Refused(f"{kind} needs the user_id property: set it to your RabbitMQ user, which RabbitMQ then verifies")
    reply_to = delivery.properties.reply_to
    if reply_to and not answerable(reply_to, user):
        own = f", or a queue whose name begins with {user + '.'!r}" if user else ""
        raise UsageError(
            f"reply_to {reply_to!r:.80}: use {DIRECT_REPLY}, a queue that RabbitMQ named ({SERVER_NAMED}*){own}"
        )
    body = _parse(delivery.body)
    schemas.check(kind, body)
    return reader(body, delivery, user)


def _parse(body: bytes) -> dict[str, Any]:
    if len(body) > BODY_LIMIT and len(body) > (limit := body_limit()):
        remedy = "pass a reference to large data, divide a long list of needs, or raise ROTA_MAX_ARGS of the schedulers"
        raise UsageError(f"the body has {len(body)} bytes, the limit is {limit}: {remedy}")
    try:
        value = json.loads(body.decode(), parse_constant=_no_constant)
    except (ValueError, RecursionError) as error:
        raise UsageError(f"the body is not UTF-8 JSON: {error}") from None
    if not isinstance(value, dict):
        raise UsageError(f"the body is a JSON {type(value).__name__}: send an object")
    return value


def _no_constant(name: str) -> None:
    raise ValueError(f"{name} is not valid JSON")


def _read_submit(body: dict[str, Any], delivery: Delivery, user: str) -> SubmitCommand:
    submission = _submission(body, user)
    job_id = None if body.get("on_conflict", "refuse") == "refuse" else _job_id(body, delivery, user)
    repeats = body.get("key") is None
    if not (job_id or repeats):
        if delivery.properties.message_id:
            digits = _digest(body, delivery, user)
            job_id = f"{new_job_id()[: ORIGIN.start]}{digits[:3]}-{digits[3:15]}"
        else:
            repeats = delivery.redelivered
    if body.get("key") is None and body.get("name") is None:  # a name makes the submit idempotent as well
        submission.key = delivery.properties.message_id
        if not submission.key:
            raise UsageError("no job key: set the message_id property, or key in the body")
    trace = from_headers(delivery.properties.headers or {})
    recipient = _recipient(submission, delivery, user) if body.get("notify") else None
    return SubmitCommand(submission, _scope(delivery, user), user, trace, job_id, recipient, repeats)


def _recipient(submission: Submission, delivery: Delivery, user: str) -> Recipient:
    reply_to, correlation_id = delivery.properties.reply_to, delivery.properties.correlation_id
    if not reply_to:
        raise UsageError("notify needs the reply_to property: set it to the queue that should get the notice")
    if not user:  # such senders share their keys, so one could ask for the result of another
        raise Refused("notify needs the user_id property: set it to your RabbitMQ user, which RabbitMQ then verifies")
    if not isinstance(submission.when, Once):
        raise UsageError("notify is for a job that runs once, but this is a schedule: ask for its runs with job.get")
    check_text(reply_to, "reply_to", 255)
    check_text(correlation_id or "", "correlation_id", 255)
    return Recipient("", "", reply_to, correlation_id, str(submission.key))


def _submission(body: dict[str, Any], user: str, depth: int = 0) -> Submission:
    """Parses a job and the jobs in its `needs`.

    Those need no keys, because the outer job's key already detects a duplicate message.
    """
    options: Any = {name: body[name] for name in Options.__optional_keys__ if name in body}
    if body.get("on_conflict") == "replace" and not user:
        raise Refused(
            "on_conflict=replace changes another job, so it needs the user_id property: set it to your RabbitMQ user"
        )
    if body.get("signal") is not None:
        options["signal"] = body["signal"]["name"], body["signal"].get("value")
    if "needs" in body:
        check_size(len(body["needs"]), depth)
        options["needs"] = [_member(n, item, user, depth) for n, item in enumerate(body["needs"])]
    return Submission(Call(body["handler"], body.get("args") or {}), when_from_json(body.get("when")), **options)


def _member(n: int, item: Any, user: str, depth: int) -> Submission | str:
    if isinstance(item, str):
        return item
    with _at_member(n):
        schemas.check("job.submit", item)
        if item.get("notify"):
            raise UsageError(
                "notify is only for the outermost job: submit this job first, and give its job key in needs"
            )
        return _submission(item, user, depth + 1)


@contextmanager
def _at_member(n: int) -> Iterator[None]:
    try:
        yield
    except (UsageError, Refused) as error:
        raise type(error)(f"needs, item {n}: {error}") from None


def _job_id(body: dict[str, Any], delivery: Delivery, user: str) -> str:
    """Derives the job id for on_conflict=keep or replace.

    Each copy of the message gives the same id, and no sender can choose it.
    """
    mode, message_id = body["on_conflict"], delivery.properties.message_id
    if not (message_id and (body.get("key") or body.get("name"))):
        raise UsageError(
            f"on_conflict={mode} needs a key or name in the body, and a message_id that is new for each submit: without "
            "that, a repeated message would take effect again"
        )
    digits = _digest(body, delivery, user)
    # Ids that begin with the time stay close together in the store's indexes.
    start = message_id[:13] if re.match("[0-9a-f]{8}-[0-9a-f]{4}-7", str(message_id)) else digits[-12:]
    return str(uuid.UUID(f"{start}7{digits[:3]}8{digits[3:18]}"))


def _digest(body: dict[str, Any], delivery: Delivery, user: str) -> str:
    """Returns a hash that only the copies of a message share."""
    message = json.dumps([_scope(delivery, user), str(delivery.properties.message_id), body], sort_keys=True)
    return hashlib.sha256(message.encode()).hexdigest()


def _scope(delivery: Delivery, user: str) -> str:
    """Returns the scope of a sender's keys, `USER/APP`. Slashes in the name of the user are escaped."""
    return f"{user.replace('%', '%25').replace('/', '%2F')}/{delivery.properties.app_id or ''}"


def _read_change(body: dict[str, Any], delivery: Delivery, user: str) -> Command:
    change, message_id = _CHANGES[delivery.properties.type or ""], delivery.properties.message_id
    if not message_id and (change is Trigger or body.get("run_now")):
        raise UsageError("no message_id: set that property, or a repeated message would run the job again")
    sender = _sender(delivery, user, "change")
    fields: dict[str, Any] = {
        "by": _by(delivery, user),
        "reason": body.get("reason"),
        "id": f"{_scope(delivery, user)}/{message_id}" if message_id else new_job_id(),
        "sender": sender,
    }
    if change is Cancel:
        cancel = Cancel(**fields, running=bool(body.get("running")), future_only=bool(body.get("future_only")))
        return partial(_on_target, body["id"], sender, _cancel_with_members if body.get("members") else _change, cancel)
    if change is Pause or change is Resume:
        return partial(_on_target, body["id"], sender, _pause, change(**fields, members=bool(body.get("members"))))
    if change is Update:
        when = None if body.get("when") is None else when_from_json(body["when"])
        fields |= {"when": when, "args": body.get("args"), "arg": body.get("arg"), "parts": body.get("set") or {}}
        fields |= {"version": body.get("version"), "run_now": bool(body.get("run_now"))}
        fields["dry_run"] = bool(body.get("dry_run"))
        fields["digest"] = _digest(body, delivery, user)[:8]
    return partial(_on_target, body["id"], sender, _change, change(**fields))


def _sender(delivery: Delivery, user: str, *needs: str) -> Sender:
    return Sender(user, needs, _scope(delivery, user))


@transaction(reads=True)
def _target(store: Store, text: str, sender: Sender) -> Queries[tuple[str, str | None]]:
    """Finds the job that a command names, and the tick if it names a run. A key may look like a run."""
    if key_or_run(text):
        with suppress(NotFound):
            return (yield from find_job(store, text, sender)), None
    job, tick = split_run(text)
    return (yield from find_job(store, job, sender)), tick


def _on_target(
    text: str, sender: Sender, plan: Callable[..., Plan[Any]], change: Change[Any], store: Store
) -> Plan[Any]:
    job, tick = yield _target(store, text, sender)
    return (yield from plan(f"{job}@{tick}" if tick else job, change, store))


def _change(target: str, change: Change[Any], store: Store) -> Plan[dict[str, Any]]:
    return changed((yield store.change(target, change)))


def _pause(target: str, change: Any, store: Store) -> Plan[dict[str, Any]]:
    left = (yield from _forbidden(target, change, store)) if change.members and isinstance(change, Pause) else {}
    return changed((yield from pausing(store, target, change))) | left


def _cancel_with_members(target: str, change: Cancel, store: Store) -> Plan[dict[str, Any]]:
    done = yield from cancelling(store, target, change, {}, members=True)
    return changed(done) | (yield from _forbidden(target, change, store, done.children))


def _forbidden(target: str, change: Change[Any], store: Store, without: Sequence[str] = ()) -> Plan[dict[str, int]]:
    count = yield from forbidden_below(store, target, change.sender, without)
    return {"forbidden": count} if count else {}


def _by(delivery: Delivery, user: str) -> str:
    """Returns the sender's name for the job's record. RabbitMQ verifies the user, but not the application."""
    app = delivery.properties.app_id
    return f"{user} (says it is {app!r:.100})" if app else user


def _read_get(body: dict[str, Any], delivery: Delivery, user: str) -> Command:
    return partial(_get, body["id"], _sender(delivery, user, "change"))


def _get(text: str, sender: Sender, store: Store) -> Plan[dict[str, Any]]:
    return (yield from getting(store, *(yield _target(store, text, sender))))


def _selection(body: dict[str, Any], sender: Sender) -> Callable[[Store], Plan[DeadFilter]]:
    """Parses the fields that select dead runs. Returns the plan that finds the named ones."""
    filters = {name: body[name] for name in (*RUN_FILTERS, "limit", "max_redrives") if name in body}
    for name in filters.keys() & RUN_FILTERS.keys():
        if RUN_FILTERS[name].form == "time":
            filters[name] = instant(body[name], name)
    names = [*body.get("runs", ()), *([body["id"]] if "id" in body else ())]
    if names and (filters or body.get("all")):
        raise UsageError("id and runs cannot be combined with filters, limit or all: give one or the other")
    which = DeadFilter() if names else dead_filter([], everything=bool(body.get("all")), **filters)
    if not names and "limit" not in body:
        which = replace(which, limit=REDRIVE_LIMIT)

    def select(store: Store) -> Plan[DeadFilter]:
        keys = []
        for name in names:
            job, tick = split_run(name)
            if tick is None or key_or_run(name):  # the store itself finds the others, and lists those that it refuses
                job, tick = yield _target(store, name, sender)
            keys += [RunKey(job, tick)] if tick else (yield from _dead_runs(store, job))
        return replace(which, keys=keys, sender=sender)

    return select


def _dead_runs(store: Store, job: str) -> Plan[list[RunKey]]:
    rows = (yield store.find("dead", Filter(job=job, limit=REDRIVE_LIMIT + 1))).rows
    if not rows:
        raise NotFound(f"job {job} has no dead run: job.get returns its state")
    if len(rows) > REDRIVE_LIMIT:
        raise UsageError(f"job {job} has more than {REDRIVE_LIMIT} dead runs: select them with the filter job")
    return [RunKey(job, row["scheduled_for"]) for row in rows]


def _read_redrive(body: dict[str, Any], delivery: Delivery, user: str) -> Command:
    args, rate, step = (body.get(name) for name in ("args", "rate", "from_step"))
    # New arguments also require the right to submit.
    select = _selection(body, _sender(delivery, user, "redrive", *(() if args is None else ["submit"])))
    how = how_to_redrive(_by(delivery, user), args, rate, from_step=step, still_wanted=body.get("still_wanted", False))
    own = new_job_id()  # the scheduler itself repeats a request whose answer is lost
    how = replace(how, id=_digest(body, delivery, user) if delivery.properties.message_id else own)
    how = replace(how, delivery=None if delivery.redelivered else own[-8:])
    return partial(_redrive, select, how)


def _redrive(select: Callable[[Store], Plan[DeadFilter]], how: Redrive, store: Store) -> Plan[dict[str, Any]]:
    return redriven((yield from redriving(store, (yield from select(store)), how)))


def _read_discard(body: dict[str, Any], delivery: Delivery, user: str) -> Command:
    select = _selection(body, _sender(delivery, user, "redrive"))
    return partial(_discard, select, _by(delivery, user), body.get("reason"))


def _discard(
    select: Callable[[Store], Plan[DeadFilter]], by: str, reason: str | None, store: Store
) -> Plan[dict[str, Any]]:
    which = yield from select(store)
    return discarded((yield from discarding(store, which, by, reason, progress=None, dry_run=False)))


def _read_signal(body: dict[str, Any], delivery: Delivery, user: str) -> Command:
    key = check_name(body["key"], "key") if "key" in body else delivery.properties.message_id
    if not key:
        raise UsageError(
            "no signal key: set the message_id property, or key in the body, or a repeated message would signal twice"
        )
    check_text(key, "message_id", NAME_LIMIT)
    scoped = f"{_scope(delivery, user)}/{key}"
    if len(scoped) > NAME_LIMIT or scoped != scoped.strip():  # the store would refuse it
        scoped = hashlib.sha256(scoped.encode()).hexdigest()
    signal = new_signal(body["name"], body.get("value"), scoped, _by(delivery, user))
    return partial(_signal, body["id"], signal, _sender(delivery, user, "change"))


def _signal(text: str, signal: NewSignal, sender: Sender, store: Store) -> Plan[dict[str, Any]]:
    job, tick = yield _target(store, text, sender)
    sent = yield send_signal(store, job, tick, signal, sender)
    return {"ok": True, "job_id": sent.job_id, "duplicate": sent.duplicate}


_CHANGES: dict[str, type[Change[Any]]] = {
    "job.cancel": Cancel,
    "job.update": Update,
    "job.pause": Pause,
    "job.resume": Resume,
    "job.trigger": Trigger,
}
_READERS: dict[str, Callable[[dict[str, Any], Delivery, str], Command]] = {
    "job.submit": _read_submit,
    "job.get": _read_get,
    "job.redrive": _read_redrive,
    "job.discard": _read_discard,
    "job.signal": _read_signal,
    **dict.fromkeys(_CHANGES, _read_change),
}


def job_of(command: SubmitCommand, known: Mapping[str, HandlerRow]) -> NewJob:
    """Returns the job to store.

    Raises NotFound for an unknown handler, Refused if several apps have its name, and UsageError for invalid arguments.
    """
    call, options = _resolved(command.submission, known)
    with following(command.trace):
        job = new_job(call, command.submission.when, scope=command.scope, submitter=command.user, **options)
    return job._replace(id=command.job_id or job.id, repeats=command.repeats)


def _resolved(submission: Submission, known: Mapping[str, HandlerRow]) -> tuple[Call, Options]:
    """Resolves a submission against the handlers that workers have announced.

    Returns the call with its handler's name and queue, and the options with the jobs in `needs` resolved in the same
    way.
    """
    call = submission.call
    if CHECKSUM in (submission.options.get("meta") or {}):
        raise UsageError(f"meta has the key {CHECKSUM}, which only Rota sets: use another one")
    row = unambiguous(call.handler, known.get(call.handler))
    check_args(row.schema, call.args, row.name)
    check_on_late(submission.on_late, known)
    app: Any = SimpleNamespace(submit_hooks=(), _job_defaults={row.name: row.options})  # as far as `new_job` reads it
    call = Call(row.name, call.args, row.queue).of(app, None)
    if not submission.needs:
        return call, submission.options
    members = list(submission.needs)
    for n, member in enumerate(members):
        if isinstance(member, Submission):
            with _at_member(n):
                own, options = _resolved(member, known)
            members[n] = Submission(own, member.when, **options)
    return call, {**submission.options, "needs": members}
