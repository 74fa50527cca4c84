"""Keeps a task's commit consistent with what Celery does afterwards: storing the result and continuing the chain.

No transaction covers all of these. So the commit of the task's writes does not complete the run, but stores a
checkpoint that contains the result. If the process dies after the commit, the next attempt finds the checkpoint and
skips the task's code. Celery's tracer, the function that wraps each task, then does the remaining work.
"""

import base64
import json
import logging
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import cache, partial, wraps
from typing import Any

from celery import current_task, states
from celery.app.task import Context as Request
from celery.app.trace import build_tracer
from celery.exceptions import Ignore
from celery.utils.saferepr import saferepr
from kombu.utils.encoding import ensure_bytes
from rota.contrib.celery import messages, sending, store_calls
from rota.contrib.celery_envelope import ENVELOPE
from rota.sched.base.errors import NotFound, ResultLost, RotaError, Unreachable
from rota.sched.base.replacements import replace
from rota.sched.client import default
from rota.sched.handlers.exceptions import NoRetry
from rota.workers.execution.adapters import AdaptedRun
from rota.workers.hosted.reports import SUCCEEDED
lazy from rota.sched.base.ids import RunKey

log = logging.getLogger("rota.celery")
IN_HOOK = "write in the task itself, or let the hook use a connection of its own"
_RETRY_AFTER_BLOCK = (
    "self.retry() comes after a transaction block, which commits only when the task returns, so nothing was committed: "
    "give the block checkpoint=..., or pass the error to self.retry(exc=...)"
)


def commit(
    sender: sending.Sender, batch: Sequence[sending.Sent], result: str = "", then: Callable[[], None] = lambda: None
) -> None:
    """Commits a task's block and pending writes, the jobs for `batch` and the requests of `then` in one transaction.

    result: the task's encoded result. Without one, the task has raised Ignore, or continues as another job.
    """
    run, text = (
        AdaptedRun(sender.ctx),
        json.dumps({ENVELOPE: {"result": result, "sent": bool(result), "ignored": not result}}),
    )

    def submit() -> None:
        sending.submit(batch, repeated=sender.repeats)
        then()

    once = partial(run.commit, text, submit)
    once() if run.attempt.writes.block else sending.despite_outage(once)  # an outage loses the writes of a block
    run.close(IN_HOOK)


def discard(sender: sending.Sender) -> None:
    """Discards the writes that a task has not committed, together with the tasks that it has sent since. Refuses further writes."""
    had_writes = sender.uncommitted
    AdaptedRun(sender.ctx).close(IN_HOOK)
    if had_writes:
        sender.later = [*filter(sender.is_continued_by, sender.later)]


def committed(text: str | None) -> dict[str, Any] | None:
    """Parses a checkpoint that `commit` has written.

    Returns None if there is none, or if the task has stored its own.
    """
    found = text and ENVELOPE in text and json.loads(text)
    return found.get(ENVELOPE) if isinstance(found, dict) else None


def has_committed(key: RunKey) -> bool:
    """Whether a task whose process has died had committed its writes.

    Queries the store, and returns False if that fails.
    """
    with suppress(RotaError):
        runs = store_calls.quickly(lambda store: store.show(key.job_id)).runs
        own = (run for run in runs if messages.instant(run["scheduled_for"]) == messages.instant(key.scheduled_for))
        return any(committed(json.dumps(run["checkpoint"])) for run in own)
    return False


def stored_result(task: Any, task_id: str) -> tuple[Any] | None:
    """The result of a task in a tuple, if the result backend has its success."""
    meta = task.backend.get_task_meta(task_id) if task.app.conf.result_backend else {}
    return (meta.get("result"),) if meta.get("status") == states.SUCCESS else None


def resume(task: Any, sender: sending.Sender, message: messages.Message, done: Mapping[str, Any]) -> tuple[Any, ...]:
    """Finishes a task whose writes have committed.

    Runs Celery's tracer with the saved result instead of the task's code. Returns the same tuple as Celery's pool
    function: whether the task failed, its error or result, and its duration.
    """
    request = sender.request
    if result := stored_result(task, request["id"]):
        sender.result = result
        return 0, saferepr(result[0], task.resultrepr_maxsize), 0.0
    log.warning(
        "task %s committed before its process died: storing its result and sending its next steps, without running it again",
        request["id"],
    )

    def run(*_: Any, **__: Any) -> Any:
        if done.get("ignored"):
            raise Ignore
        if not done["result"]:
            raise ResultLost("the task has committed its writes, but its large result was lost with its process")
        return task.backend.decode(base64.b64decode(done["result"]))

    twin = object.__new__(type(task))
    vars(twin).update(vars(task), run=run)
    request |= {**message.embed, "is_eager": False} | (dict.fromkeys(("chain", "callbacks")) if done["sent"] else {})
    value, failure, seconds, text = build_tracer(task.name, twin, app=task.app)(
        request["id"], message.args, message.kwargs, request
    )
    return (1, value, seconds) if failure else (0, text, seconds)


def watch(backend: Any) -> None:  # noqa: C901 - two wrappers
    """Wraps the methods with which a result backend stores a task's outcome. Each thread has its own backend.

    The wrapped backend commits the run's pending writes before it stores a success. It stores nothing if the run was
    taken from this attempt, as after its worker was declared dead. It stores no failure if another attempt will finish
    the run.
    """
    _watch_tracer()
    if "mark_as_done" in vars(backend):
        return
    mark_as_done, mark_as_failure = backend.mark_as_done, backend.mark_as_failure

    @wraps(mark_as_done)
    def done(task_id: str, result: Any, request: Any = None, store_result: bool = True, **more: Any) -> None:  # noqa: FBT001, FBT002 - as in Celery
        if sender := _sender_of(task_id, request):
            if sender.attempt.lost:
                return
            sender.result = (result,)
            if sender.uncommitted:
                kept = result if store_result or getattr(request, "chord", None) else None
                encoded = base64.b64encode(ensure_bytes(backend.encode(backend.prepare_value(kept)))).decode()
                # The deferred messages include a chain's next steps, which a failed commit must not start.
                later, sender.later = sender.later, []
                commit(sender, later, encoded)
                sender.resumes = True
            AdaptedRun(sender.ctx).close(IN_HOOK)
        mark_as_done(task_id, result, request, store_result, **more)
        if sender:
            sender.resumes = False

    @wraps(mark_as_failure)
    def failure(task_id: str, exc: BaseException, *args: Any, **more: Any) -> None:
        if sender := _sender_of(task_id, more.get("request")):
            attempt = sender.attempt
            sender.resumes |= attempt.writes.in_doubt and isinstance(exc, Unreachable)
            if sender.resumes or attempt.lost or attempt.superseded:
                return
            more |= {"call_errbacks": True} if sender.retry_refused else {}
        mark_as_failure(task_id, exc, *args, **more)
        if sender:
            sender.heard = True

    backend.mark_as_done, backend.mark_as_failure = done, failure


@cache
def _watch_tracer() -> None:
    replace("celery.app.trace:TraceInfo.__init__", _after_exception)


def _after_exception(init: Callable[..., None], info: Any, state: str, retval: Any = None) -> None:
    """Ends a task's transaction when the task has raised, before Celery calls its hooks and closes Django's connections.

    Celery's tracer creates a `TraceInfo` for each exception, and then lets it handle that exception.
    """
    init(info, state, retval)
    if (sender := sending.SENDER.get()) is None or (current_task and current_task.request.is_eager):
        return
    # A retry with an exception, as that of `autoretry_for`, is a failure, so it expects the rollback.
    refused = state == states.RETRY and sender.attempt.writes.block and getattr(retval, "exc", None) is None
    if state == states.IGNORED:
        sender.on_ignore()
    discard(sender)
    if refused:
        try:
            raise NoRetry(_RETRY_AFTER_BLOCK)  # noqa: TRY301
        except NoRetry as error:  # it now has a traceback
            sender.own, sender.retry_refused, info.state, info.retval = [], True, states.FAILURE, error


def _sender_of(task_id: str, request: Any) -> sending.Sender | None:
    """The sender of the running task, unless the outcome is that of another task, or of an eager call under its id."""
    sender = None if getattr(request, "is_eager", False) else sending.SENDER.get()
    return sender if sender is not None and sender.task_id == task_id else None


def has_succeeded(run: str) -> bool:
    """Whether a worker of Rota 0.4 has committed the writes and the result of a run."""
    with suppress(NotFound):
        return bool(default.clients_of(None).blocking.get(f"key:{sending.key_of(f'{SUCCEEDED}:{run}')}"))
    return False


def store_result(celery: Any, task: str, saved: Mapping[str, Any], meta: Mapping[str, Any]) -> None:
    """Stores a result that Rota 0.4 saved in the result backend. This is the body of the handler `SUCCEEDED`."""
    if not messages.checksum(saved).items() <= meta.items():
        raise NoRetry("this result was not written by a task, or has been changed: discard the run")
    backend = celery.tasks.get(task, celery).backend
    result, request = (backend.decode(base64.b64decode(part)) for part in saved[ENVELOPE])
    if backend.get_state(request["id"]) != states.SUCCESS:
        backend.mark_as_done(request["id"], result, Request(request))
