"""Stores Celery's messages as jobs.

A task's id is its job key, so that `revoke` and `rota show` find the job. Celery lets several
messages have the same id. If the job with that key is still alive, the next job gets the key `ID#2`, and so on.
"""

import hashlib
import itertools
import logging
import threading
import time
from collections import Counter, deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, suppress
from contextvars import ContextVar, copy_context
from dataclasses import dataclass, field, replace
from datetime import datetime
from functools import partial
from typing import Any

from rota.contrib.celery import messages
from rota.contrib.celery.priorities import priority_of
from rota.contrib.celery.routes import sending_app
from rota.contrib.celery.store_calls import patiently, without_waiting_for_rights
from rota.sched.base.errors import Conflict, NotFound, Superseded, Unreachable, UsageError
from rota.sched.base.sizes import highest_limit
from rota.sched.client import default
from rota.sched.handlers.context import CURRENT, current_run
from rota.sched.model.hosted_tasks import MOST_TWINS, name_of
from rota.sched.model.job import Call, JobRef
from rota.sched.model.order import Continuing
from rota.sched.model.retry_and_policy import given
from rota.sched.model.submission import Submission
from rota.sched.timing.schedule import Once, at
from rota.workers.hosted.reports import REVOKED
lazy from rota.sched.store.common.find_job import Ambiguous
lazy from rota.workers.execution.adapters import AdaptedRun

log = logging.getLogger("rota.celery")

_LOOK_FIRST = (
    "look for the task in `rota jobs` and `rota runs`. If you send it again, it may run twice, even with the same id"
)
UNLOCK = "celery.chord_unlock"
"""The task that polls for the end of a chord's header, if the result backend cannot count."""
_NESTING = "replaced_task_nesting"
OUTAGE_SECONDS = 900.0
"""The longest time that a task waits for the store, to send a message."""


@dataclass(frozen=True)
class Sent:
    """A message that is to become a job.

    nesting: the number of replacements (`Task.replace`) that have led to it. Celery also marks the rest of a replaced task's chain.
    """

    call: Call
    task_id: str
    eta: datetime | None
    timeout: float | None
    order_key: str | None = None
    release_on_dead: bool | None = None
    nesting: int = 0
    priority: int | None = None

    @classmethod
    def of(cls, celery: Any, message: Mapping[str, Any], queue: str) -> Sent:
        headers = message["headers"]
        task = celery.tasks.get(headers["task"]) if celery.finalized or celery.autofinalize else None
        arguments = messages.pack(message, () if task is None else messages.parameters(task))
        call = Call(name_of(headers["task"]), arguments, name_of(queue))
        timeout = (headers.get("timelimit") or [None])[0] or None
        # Celery passes on the options of a task's decorator only if it knows them.
        options, ordered, marks = message["properties"], task, headers
        if headers["task"] == UNLOCK:  # only its argument, the chord's body, has the mark of a replacement
            marks = _read(arguments, message["content-type"]).args[1].get("options") or {}
        if headers["task"] in {"celery.map", "celery.starmap"}:  # they call another task in their own process
            inner = _read(arguments, message["content-type"]).kwargs["task"]
            options, ordered = {**(inner.get("options") or {}), **options}, task and celery.tasks.get(inner["task"])
        order = {name: options.get(name, getattr(ordered, name, None)) for name in ("order_key", "release_on_dead")}
        eta, nesting = messages.instant(headers.get("eta")), marks.get(_NESTING) or 0
        priority = priority_of(celery, message["properties"].get("priority"))
        return cls(call, str(headers["id"]), eta, timeout, **order, nesting=nesting, priority=priority)

    @property
    def when(self) -> Once:
        return Once() if self.eta is None else at(self.eta)

    @property
    def options(self) -> dict[str, Any]:
        more = given({"order_key": self.order_key, "release_on_dead": self.release_on_dead, "priority": self.priority})
        return {"timeout": self.timeout, "meta": messages.checksum(self.call.args), **more}


def _read(arguments: Mapping[str, Any], content_type: str) -> messages.Message:
    return messages.unpack(arguments, messages.checksum(arguments), [content_type])


@dataclass
class Sender:
    """The state of a running task that decides what happens to the messages it sends.

    `running.py` stores the deferred messages when the task ends. Those that follow a write share its fate.

    request: the fields of Celery's request.
    own: the deferred messages that have the task's own id: its retry, or its replacement.
    later: the messages that were deferred because the task had uncommitted writes, or because they replace it.
    result: the task's return value, in a tuple. None until the task has returned.
    resumes: the task's writes may have committed, so another attempt has to finish the run if this one fails.
    heard: the result backend has stored the task's failure.
    retry_refused: the task's retry has become a failure, because it came after a transaction block.
    on_ignore: stores the task's writes and deferred messages, if it raises Ignore.
    """

    ctx: Any
    attempt: Any
    request: dict[str, Any]
    own: list[Sent] = field(default_factory=list)
    later: list[Sent] = field(default_factory=list)
    sends: Counter[str] = field(default_factory=Counter)
    result: tuple[Any] | None = None
    resumes: bool = False
    heard: bool = False
    retry_refused: bool = False
    on_ignore: Callable[[], None] = lambda: None

    @property
    def task_id(self) -> str:
        return str(self.request["id"])

    @property
    def pending(self) -> bool:
        """Whether the task has called `ctx.write` or `ctx.follow`, and those writes wait for the task to end."""
        return bool(self.attempt.writes.pending) and self.attempt.writes.block is None

    @property
    def uncommitted(self) -> bool:
        """Whether the task has pending writes, or a block that waits for the task to end."""
        return self.pending or bool(self.attempt.writes.block and self.attempt.writes.block.ended)

    @property
    def repeats(self) -> bool:
        """Whether an earlier execution of the task may have sent the same messages."""
        # A worker that had only lost its connection takes back the loss, which `redelivered` reads.
        again = self.attempt.writes.checkpoint or self.attempt.run.returned
        return bool(self.request["delivery_info"]["redelivered"] or again)

    def is_continued_by(self, sent: Sent) -> bool:
        """Whether a message is the task's retry, or is part of its replacement."""
        replaces = self.result is None and sent.nesting > (self.request.get(_NESTING) or 0)
        return sent.task_id == self.task_id or replaces

    def store_deferred(self, block: ExitStack) -> None:
        """Stores the deferred messages, except those that continue the task. If their `block` rolls back, they are deferred again."""
        if deferred := [sent for sent in self.later if not self.is_continued_by(sent)]:
            submit(deferred, repeated=self.repeats)
            self.later = [sent for sent in self.later if self.is_continued_by(sent)]

        def defer_again(failed: object, *_: object) -> None:
            self.later[:0] = deferred if failed else []

        block.push(defer_again)

    def in_its_place(self, sent: Sent) -> Sent:
        """Lets the job that continues this task keep the task's position among the jobs of its order key.

        Jobs with the same order key run one at a time, in order. The continuing job is a retry with other arguments, or
        a replacement (`Task.replace`) with all its links.
        """
        run = self.attempt.run
        if run.order_key is None or sent.order_key not in (None, run.order_key):
            return sent
        if not (sent.task_id == self.task_id or sent.nesting) or sent.call.handler == name_of(UNLOCK):
            return sent
        return replace(sent, order_key=Continuing.of(run.order_key, run.key.job_id))


SENDER: ContextVar[Sender | None] = ContextVar("celery", default=None)
TAKES: ContextVar[Callable[[Sent], bool] | None] = ContextVar("takes", default=None)
"""While Celery's worker handles a dead process, this takes the task's retry, which then does not become a job."""
_THREAD = threading.local()


def origin(task_id: str) -> dict[str, str]:
    """Returns the message property `by`, which identifies a message that a task sends again after a redelivery.

    The value identifies the attempt, and the message's position in it. For the body of a chord it identifies the group
    instead, because any task of the group may send the body.
    """
    if (sender := SENDER.get()) is None:
        return {}
    sender.sends[task_id] += 1
    request, run = sender.request, sender.attempt.run
    of_chord = (request.get("chord") or {}).get("options", {}).get("task_id") == task_id
    place = str(request.get("group")) if of_chord else f"{run.key} {run.attempt} {sender.sends[task_id]}"
    return {"by": hashlib.sha256(place.encode()).hexdigest()[:12]}


def send(*batch: Sent) -> None:
    """Stores the jobs for messages. Inside a task, some messages are deferred until the task ends (see `Sender`)."""
    if any(transaction()):
        sent_in_transactions().extend(sent.task_id for sent in batch)
    if (sender := SENDER.get()) is None:
        takes = TAKES.get()
        submit([sent for sent in batch if not (takes and takes(sent))])
        return
    batch = tuple(map(sender.in_its_place, batch))
    others = [sent for sent in batch if sent.task_id != sender.task_id]
    if sender.pending or any(map(sender.is_continued_by, others)):
        sender.later += others
    else:
        _submit_even_if_lost(others, sender)
    sender.own += [sent for sent in batch if sent.task_id == sender.task_id]


def _submit_even_if_lost(batch: Sequence[Sent], sender: Sender) -> None:
    """A task whose worker has lost its run still sends, as on RabbitMQ. Celery would take a refusal for a failure, and call errbacks."""
    try:
        submit(batch, repeated=sender.repeats)
    except Superseded:
        if sender.attempt.over or any(transaction()):
            raise
        (outside := copy_context()).run(CURRENT.set, None)
        outside.run(submit, batch, repeated=True)


def sent_in_transactions() -> deque[str]:
    """The ids of the latest tasks that this thread has sent inside transactions."""
    return vars(_THREAD).setdefault("sent", deque(maxlen=10_000))  # type: ignore[no-any-return]


def refuse_if_deferred(task_ids: Iterable[str], verb: str) -> None:
    """Raises UsageError if one of these tasks is stored only when the caller's transaction or task ends."""
    sender, sent = SENDER.get(), set(sent_in_transactions() if any(transaction()) else ())
    deferred = {each.task_id for each in sender.later} if sender else set()
    for task_id in task_ids if sent or deferred else ():
        if task_id in deferred or (task_id in sent and not _is_stored(task_id)):
            until = (
                "the sending task ends, which has called ctx.write"
                if task_id in deferred
                else "the transaction commits"
            )
            raise UsageError(
                f"cannot {verb} task {task_id}, because it is stored only when {until}: do that after the commit, for "
                "example in transaction.on_commit. In a view with ATOMIC_REQUESTS, use @transaction.non_atomic_requests"
            )


def _is_stored(task_id: str) -> bool:
    """Whether an earlier transaction has committed a task."""
    with suppress(UsageError):  # SQLite allows no second connection during a transaction
        return bool(used_keys(task_id))
    return False


def used_keys(task_id: str) -> list[str]:
    return list(patiently(lambda store: store.used_keys(list(keys_of(task_id)))))


def transaction() -> tuple[object, ...]:
    """Returns a value that identifies the transaction that a message would join now. It is only for comparison."""
    return default.depth(), _block()


def joined() -> Any:
    """Returns what runs the store's transactions for the caller: its open `ctx.transaction()` block, or else a client."""
    return _block() or default.clients_of(None).blocking


def _block() -> Any:
    """Returns the open `ctx.transaction()` block, if there is one."""
    return (attempt := _attempt()) and attempt.writes.block


def _attempt() -> Any:
    if (ctx := current_run()) is None:
        return None
    return AdaptedRun(ctx).attempt


def despite_outage[T](send_once: Callable[[], T]) -> T:
    """In a task, this repeats a send until the store is back, as Celery waits for RabbitMQ. Otherwise an outage would break a chain.

    It does not repeat a commit that may have succeeded.
    """
    deadline, pause = time.monotonic() + OUTAGE_SECONDS, 0.0
    while True:
        try:
            with without_waiting_for_rights():
                return send_once()
        except Unreachable as error:
            in_task = (attempt := _attempt()) and attempt.handler.hosted and not attempt.over
            if not in_task or attempt.writes.in_doubt or any(transaction()) or time.monotonic() > deadline:
                raise
            if not pause:
                log.warning("a task waits for the store, to send its messages or commit its writes: %s", error)
            time.sleep(pause := min(pause + 0.1, 1.0))


def submit(batch: Sequence[Sent], *, repeated: bool = False) -> None:
    """Stores the jobs for messages. If kombu repeats a publish, the request is identical, so no second job is stored.

    repeated: the sending task is running for a second time, so it may have sent these messages before.
    """
    try:
        despite_outage(partial(_submit, batch, repeated=repeated))
    except Unreachable as error:
        if error.remedy:  # the client's advice relies on a job's key, but Celery runs a repeated id again
            error.args, error.remedy = (str(error).removesuffix(error.remedy) + _LOOK_FIRST,), _LOOK_FIRST
        raise


@highest_limit()
def _submit(batch: Sequence[Sent], *, repeated: bool) -> None:
    if len(batch) > 1:
        items = [Submission(sent.call, sent.when, key_of(sent.task_id), **sent.options) for sent in batch]
        # Fall back to single submits, which find a free key or raise their own error.
        with suppress(Conflict, UsageError):
            default.run_or_client(items[0].call).submit_many(items)
            return
    for sent in batch:
        _submit_alone(sent, repeated=repeated)


def _submit_alone(sent: Sent, *, repeated: bool) -> None:
    store = partial(default.run_or_client(sent.call).submit, sent.call, sent.when, **sent.options)
    with suppress(Conflict):
        store(key=key_of(sent.task_id))
        return
    rows, own = list(rows_of(sent.task_id)), messages.headers_of(sent.call.args, "properties")
    marks = {(name, own[name]) for name in (("sent", "by") if repeated else ("sent",)) if name in own}
    others = [messages.headers_of(row["args"], "properties") for row in rows if row["queue"] == sent.call.queue]
    if any(row["handler"] == REVOKED for row in rows):
        report_revoked(sent.call.args, "revoked")
        return
    stored = any(other.get(name) == value for other in others for name, value in marks)
    if not stored and all(_is_taken(store, key) for key in keys_of(sent.task_id)):
        store(key=key_of(f"{sent.task_id}#{own['sent']}"))


def _is_taken(store: Callable[..., JobRef], key: str) -> bool:
    """Stores a task's job under a key, unless that key is taken."""
    try:
        return store(key=key, on_conflict="keep").duplicate
    except Conflict:  # only one of the two sends has a tenant
        return True


def key_of(task_id: str) -> str:
    return task_id if len(task_id) <= 190 and task_id.strip() else hashlib.sha256(task_id.encode()).hexdigest()


def keys_of(task_id: str) -> Iterator[str]:
    return itertools.chain([key_of(task_id)], (f"{key_of(task_id)}#{n}" for n in range(2, MOST_TWINS + 1)))


def rows_of(task_id: str) -> Iterator[Mapping[str, Any]]:
    """The jobs and runs that have the keys of a task, up to the first key that is not in use."""
    store = default.clients_of(None).blocking.store
    with suppress(NotFound):  # no job has this key, or only an uncommitted job of the caller
        for key in keys_of(task_id):
            try:
                views = [joined().run(store.show(f"key:{key}"))]
            except Ambiguous as error:  # in Celery, all tenants share the ids of tasks
                views = [joined().run(store.show(job_id)) for job_id in error.jobs]
            for view in views:
                yield from filter(None, (view.job, *view.runs, *view.dead, *view.history))


@highest_limit()
def report_revoked(arguments: Mapping[str, Any], reason: str, key: str | None = None) -> JobRef:
    """Submits a job that marks a task as revoked.

    A worker has to do that, because only a worker has the task's signal receivers, and is sure to have the result
    backend.
    """
    call = Call(REVOKED, {"arguments": arguments, "reason": reason}, name_of(sending_app().conf.task_default_queue))
    return default.run_or_client(call).submit(call, key=key, meta=messages.checksum(arguments))
