"""Reports outcomes to Celery that its worker has not seen, such as a lost worker or a cancel.

Also marks the outcomes that Celery has seen, so that none is reported twice.
"""

from datetime import datetime, timedelta
from typing import Any

from billiard.einfo import ExceptionInfo, ExceptionWithTraceback
from celery import signals, states
from celery.app.trace import task_has_custom
from celery.backends.base import DisabledBackend
from celery.exceptions import NotRegistered, TimeLimitExceeded, WorkerLostError
from rota.contrib.celery import cancels
from rota.sched.client import default
from rota.sched.model.attempts import End, entry
from rota.workers.attempts.judge_attempt import FOOTNOTE
lazy from celery.app.task import Context as Request
lazy from rota.sched.handlers.context import Context
lazy from rota.sched.model.on_dead import DeadRun
lazy from rota.workers.attempts.attempt import Attempt

REPORTED = "Celery has reported this failure."
"""The last line of the stored traceback if Celery has reported the failure, so that Rota does not report it again."""
DISCARDED = "Celery has discarded the task, because it was revoked or has expired"
EXPECTED = "the task has raised the expected error"
KNOWN_TO_CELERY = (DISCARDED, EXPECTED, "the task has expired")
"""The beginnings of the reasons of cancelled tasks that Celery has reported by itself. They are stored, so do not reword them."""
OVERLAP = timedelta(minutes=1)
"""Each search for cancels overlaps the previous search by this much, because a cancel may commit late."""


def error_of(info: Any) -> BaseException:
    """The exception in an ExceptionInfo."""
    error: BaseException = info.exception.exc if isinstance(info.exception, ExceptionWithTraceback) else info.exception
    return error


def reported(error: BaseException) -> BaseException:
    """Marks an error as one that Celery has reported, and returns it."""
    vars(error)[FOOTNOTE] = f"{REPORTED}\n"
    return error


def discarded(attempt: Attempt) -> End:
    """Returns the outcome of a task that Celery has reported as revoked or expired.

    `find_cancels` recognizes such a run by the text DISCARDED. The text is also stored as an error, because a user's
    cancel would overwrite the run's reason.
    """
    return attempt.end("cancelled", DISCARDED, error=entry(attempt.run.attempt, "Revoked", DISCARDED))


def _stores_errors(task: Any, request: Request) -> bool:
    if task is None:
        return True
    ignored = task.ignore_result if request.ignore_result is None else request.ignore_result
    return bool(not ignored or task.store_errors_even_if_ignored)


def revoked(celery: Any, request: Request, reason: str) -> None:
    """Marks a task as revoked. `reason` is `revoked`, `terminated` or `expired`."""
    task = celery.tasks.get(request.get("task") or "")
    backend = (task or celery).backend
    stranger = not request.get("task") and not isinstance(backend, DisabledBackend) and backend.persistent
    if stranger and backend.get_state(request.id) != states.PENDING:
        return  # Rota has no job for this id, so the task runs on another broker, or ended long ago
    backend.mark_as_revoked(request.id, reason, request=request, store_result=_stores_errors(task, request))
    if task is not None:
        how = {"terminated": reason == "terminated", "signum": None, "expired": reason == "expired"}
        signals.task_revoked.send(sender=task, request=request, **how)


def failed(celery: Any, task: Any, request: Request, dead: DeadRun) -> None:
    """Reports a dead run as Celery's tracer reports an exception: to the result backend, hooks and signals."""
    error: Exception = WorkerLostError(dead.reason)
    if task is None:
        error = NotRegistered(request.get("task") or dead.handler)
    elif dead.error_type == "TimeoutError":
        error = TimeLimitExceeded((request.timelimit or [None])[0] or task.time_limit)
    elif not isinstance(task.backend, DisabledBackend) and task.backend.get_state(request.id) == states.SUCCESS:
        return  # the worker died after the task succeeded. A failure would call errbacks, and count twice in a chord
    try:
        raise error  # noqa: TRY301 - receivers expect a traceback
    except Exception:  # noqa: BLE001
        info = ExceptionInfo()
    backend = (task or celery).backend
    backend.mark_as_failure(
        request.id, error, info.traceback, request=request, store_result=_stores_errors(task, request)
    )
    if task is not None:
        called = {"args": request.args, "kwargs": request.kwargs}
        task.on_failure(error, request.id, *called.values(), info)
        if task_has_custom(task, "after_return"):
            task.after_return(states.FAILURE, error, request.id, *called.values(), None)
        how = {"exception": error, "traceback": error.__traceback__, "einfo": info}
        signals.task_failure.send(sender=task, task_id=request.id, **called, **how)


def find_cancels(ctx: Context, handlers: set[str], queues: set[str]) -> int:
    """Reports to Celery the tasks that were cancelled or expired in Rota since the last successful search.

    Returns their number.

    queues: the app's queues. A task in one of them is reported even if its code no longer exists.
    """
    client, found = default.clients_of(None).blocking, 0
    last = next(iter(client.runs(job=ctx.job_id, state="succeeded", limit=1)), None)
    since = datetime.fromisoformat(last["scheduled_for"]) - OVERLAP if last else ctx.scheduled_for - timedelta(days=1)
    for state in ("cancelled", "expired"):
        for row in client.runs(state=state, since=since):
            ours = row["handler"] in handlers or row["queue"] in queues
            known = str(row["reason"]).startswith(KNOWN_TO_CELERY) or any(
                each.get("message") == DISCARDED for each in row["errors"] or ()
            )
            if ours and not known and isinstance(row["args"], dict):
                cancels.report_cancelled(row["job_id"], row, "expired" if state == "expired" else "revoked")
                found += 1
    return found
