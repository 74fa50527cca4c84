"""Orders the commit of a task's `ctx.write` and the storing of its result, which no transaction joins.

The commit comes first, because a backend never takes back a success. It includes a job that stores the result a little later, in case the
process dies in between. The task cancels that job when it has stored the result itself.
"""

from __future__ import annotations

import base64
import logging
from contextlib import suppress
from functools import wraps
from typing import TYPE_CHECKING, Any

from celery import states
from celery.app.task import Context as Request
from kombu.exceptions import EncodeError
from kombu.utils.encoding import ensure_bytes
from rota.contrib.celery import messages, sending
from rota.sched.base.errors import NotFound, RotaError, UsageError
from rota.sched.client import default
from rota.sched.handlers.exceptions import NoRetry
from rota.sched.model.inheritance import ENVELOPE
from rota.sched.model.job import Call
from rota.sched.timing.schedule import after

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

log = logging.getLogger("rota.celery")

SUCCEEDED = "celery-succeeded"
"""The handler that stores the result of a task whose process has died after its commit."""
_WAIT = "2m"
_OF_REQUEST = ("id", "task", "group", "group_index", "chord", "parent_id", "root_id")
"""What a backend needs of a request to store a result and to count it for a chord."""


def commit(ctx: Any, batch: Sequence[sending.Sent]) -> None:
    """Commits a run's writes together with the jobs of messages, or nothing. Unlike `ctx.follow`, this has no limit."""
    with ctx.transaction():
        sending.submit(batch)


def commit_before_result(backend: Any) -> None:
    """Makes a backend commit a run's writes before it stores the success. Each thread has its own backend."""
    if "mark_as_done" in vars(backend) or not backend.persistent:
        return
    mark_as_done = backend.mark_as_done

    @wraps(mark_as_done)
    def committing(task_id: str, result: Any, request: Any = None, store_result: bool = True, **more: Any) -> None:  # noqa: FBT001, FBT002 - as in Celery
        sender, key = sending.SENDER.get(), None
        if sender is not None and sender.task_id == task_id and sender.pending:
            later, sender.later = sender.later, []  # they include the next steps, which a failed commit must not start
            if store_result and request and backend.app.conf.result_backend:
                key = _follow_with_result(sender, backend, result, request)
            commit(sender.ctx, later)
        mark_as_done(task_id, result, request, store_result, **more)
        if key is not None:
            with suppress(RotaError):  # the job will find the result
                default.clients_of(None).blocking.cancel(f"key:{key}", reason="the task has stored its result")

    backend.mark_as_done = committing


def _follow_with_result(sender: sending.Sender, backend: Any, result: Any, request: Any) -> str | None:
    """Returns the key of the job. Raises EncodeError for a result that the backend will refuse."""
    parts = [backend.encode(backend.prepare_value(result))]
    key = _key_of(sender.ctx.idempotency_key)
    try:
        parts.append(backend.encode({name: request.get(name) for name in _OF_REQUEST}))
        sealed = {ENVELOPE: [base64.b64encode(ensure_bytes(part)).decode() for part in parts]}
        call = Call(SUCCEEDED, {"task": request.get("task"), "sealed": sealed}, sender.queue)
        sender.ctx.follow(call, after(_WAIT), key=key, on_conflict="keep", meta=messages.checksum(sealed))
    except (EncodeError, UsageError) as error:
        log.warning("task %s loses its result if its process dies right after the commit: %s", sender.task_id, error)
        return None
    return key


def _key_of(run: str) -> str:
    return sending.key_of(f"{SUCCEEDED}:{run}")


def has_succeeded(run: str) -> bool:
    """Whether a run has committed its writes and its result, whatever happened to its process then."""
    with suppress(NotFound):
        return bool(default.clients_of(None).blocking.get(f"key:{_key_of(run)}"))
    return False


def store_result(celery: Any, task: str, sealed: Mapping[str, Any], meta: Mapping[str, Any]) -> None:
    """Does the work of the handler `SUCCEEDED`."""
    if not messages.checksum(sealed).items() <= meta.items():
        raise NoRetry("this result was not written by a task, or has been changed: discard the run")
    backend = celery.tasks.get(task, celery).backend
    result, request = (backend.decode(base64.b64decode(part)) for part in sealed[ENVELOPE])
    if backend.get_state(request["id"]) != states.SUCCESS:
        backend.mark_as_done(request["id"], result, Request(request))
