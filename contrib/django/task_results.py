"""Converts between the tasks of `django.tasks` and Rota's jobs.

A job has three arguments: the task's `args`, its `kwargs`, and `task`, with details that Rota's history does not keep.
The handler is named after the task's import path. Only tasks that this process has imported are known, so data in the
store cannot make the process import or call anything else.
"""

import json
from dataclasses import fields
from datetime import datetime
from typing import Any

from django.conf import settings
from django.utils import timezone
from rota.contrib.django.import_tasks_package import base
from rota.sched.base.ids import name_of_path
from rota.sched.handlers.context import current_run
from rota.sched.model.job import Call
from rota.sched.model.retry_and_policy import MOST_URGENT
from rota.sched.store.transaction import Queries, transaction
from rota.sched.store.views import Filter, Row, RowKind
lazy from rota.sched.store.protocol import Store

KNOWN: dict[str, Any] = {}
"""The tasks that this process has imported, by the names of their handlers."""
_STATUS = base.TaskResultStatus
_KINDS: tuple[RowKind, ...] = ("job", "run", "dead", "history")


def remember(task: Any) -> str:
    """Adds a task to the known ones, and returns the name of its handler. Raises ValueError if another task has that name."""
    name = name_of_path(task.module_path)
    known = KNOWN.get(name)
    if known is not None and known.module_path != task.module_path:
        raise ValueError(f"it would have the same handler {name!r} as {known.module_path}: rename one of them")
    if known is None or known.func is not task.func:
        KNOWN[name] = task
    return name


def priority_of(task: Any) -> int:
    """Returns the priority of a task's job. All from MOST_URGENT on are equal. Raises ValueError for a negative one."""
    if task.priority < 0:
        raise ValueError(
            f"its priority is {task.priority}, but none is below 0: give the other tasks a higher one instead"
        )
    return min(int(task.priority), MOST_URGENT)


def has_priority(task: Any) -> bool:
    """Whether a task has a priority, or `using` has taken the declared one away."""
    return bool(task.priority or KNOWN[remember(task)].priority)


def call_of(result: Any, queue: str) -> Call:
    """Returns the Rota call for a task that is being enqueued."""
    task = result.task
    facts = {"backend": result.backend}
    if task.run_after is not None or current_run() is None:  # a retry of the caller has to make an equal call
        facts["enqueued_at"] = aware(result.enqueued_at).isoformat()
    if task.run_after is not None:
        facts["run_after"] = aware(task.run_after).isoformat()
    if queue != task.queue_name:
        facts["queue_name"] = task.queue_name
    if has_priority(task):
        facts["priority"] = task.priority
    return Call(remember(task), {"args": result.args, "kwargs": result.kwargs, "task": facts}, queue)


def aware(time: datetime) -> datetime:
    """Makes a time aware. Without USE_TZ, Django's times are naive and in its default zone."""
    return time if timezone.is_aware(time) else timezone.make_aware(time, timezone.get_default_timezone())


def local(time: datetime) -> datetime:
    """The opposite of `aware`."""
    return time if settings.USE_TZ else timezone.make_naive(time, timezone.get_default_timezone())


def _time(text: str | None, earliest: str | None = None) -> datetime | None:
    """Parses a time from the store, and raises it to `earliest` if it is earlier.

    The clock of the enqueuing host can be ahead of the store's, and a task must not appear to start before it was
    enqueued.
    """
    return None if text is None else local(max(map(datetime.fromisoformat, (text, earliest or text))))


@transaction(reads=True)
def find(
    store: Store, job_id: str, kinds: tuple[RowKind, ...] = _KINDS, tick: str | None = None
) -> Queries[Row | None]:
    """Returns a job's row from the first table that has it: `job`, `run`, `dead` or `history`.

    Searches the tables in the order in which jobs move through them, and twice, because a retry or a redrive can move
    the job back meanwhile.
    """
    for kind in kinds * 2:
        for row in (yield from store.find(kind, Filter(jobs=[job_id], tick=tick, limit=1)).queries()).rows:
            return _decoded(row)
    return None


def _decoded(row: Row) -> Row:
    """Parses the JSON columns of a row, which Django's Postgres connections return as text."""
    if not isinstance(row["args"], str):
        return row
    return row | {name: json.loads(row[name]) for name in ("args", "errors", "result") if row.get(name) is not None}


def result_of(task: Any, row: Row, backend: str) -> Any:
    """Builds the TaskResult for the row of a job or run. `task` is the declared task, which supplies the function."""
    facts, status = row["args"].get("task") or {}, _status(row)
    backend, queue = facts.get("backend", backend), facts.get("queue_name", row["queue"])
    failed = {each.get("attempt"): each for each in row.get("errors") or () if not each.get("interruption")}
    attempts = row.get("attempt") or 0
    workers = [failed.get(n + 1, {}).get("worker", "unknown") for n in range(attempts)]
    if attempts and row.get("owner") is not None:
        workers[-1] = str(row["owner"])
    last = row.get("begun_at") or failed.get(attempts, {}).get("begun_at")
    enqueued = facts.get("enqueued_at") or row["scheduled_for"]
    priority = facts.get("priority", task.priority)
    result = base.TaskResult(
        task=_copy(task, backend=backend, queue_name=queue, priority=priority, run_after=_time(facts.get("run_after"))),
        id=row.get("job_id") or row["id"],
        status=status,
        enqueued_at=_time(enqueued),
        started_at=_time(failed.get(1, {}).get("begun_at") or last, enqueued),
        last_attempted_at=_time(last, enqueued),
        finished_at=_time(row.get("ended_at") or row.get("died_at"), enqueued) if status != _STATUS.RUNNING else None,
        args=row["args"].get("args", []),
        kwargs=row["args"].get("kwargs", {}),
        backend=backend,
        errors=_errors(row, status),
        worker_ids=workers,
    )
    if status == _STATUS.SUCCESSFUL:
        change(result, _return_value=row["result"])
    return result


def _status(row: Row) -> Any:
    if row.get("outcome") == "succeeded":
        return _STATUS.FAILED if row["reason"] or row.get("late_result") else _STATUS.SUCCESSFUL
    if "outcome" in row or "died_at" in row:
        return _STATUS.FAILED
    return _STATUS.RUNNING if row.get("state") == "running" else _STATUS.READY


def _errors(row: Row, status: Any) -> list[Any]:
    """Returns the errors of the attempts.

    If the task failed without raising an exception, Rota's reason is added as an error.
    """
    raised = [each for each in row.get("errors") or () if not each.get("interruption")]
    errors = [
        base.TaskError(exception_class_path=each.get("class", "rota.RunFailed"), traceback=_traceback(each))
        for each in raised
    ]
    if status == _STATUS.FAILED and not (raised and raised[-1].get("attempt") == row["attempt"]):
        lost = row.get("outcome") == "succeeded"
        reason = row["reason"] or ("its worker did not deliver the result" if lost else row.get("outcome"))
        path = "rota.ResultLost" if lost else "rota.RunFailed"
        errors.append(base.TaskError(exception_class_path=path, traceback=f"{path}: {reason}\n"))
    return errors


def _traceback(error: Row) -> str:
    return str(error.get("traceback") or f"{error.get('type')}: {error.get('message')}\n")


def _copy(task: Any, **changes: Any) -> Any:
    """Copies a task without validating it, because the settings may have changed since it was enqueued."""
    copy = object.__new__(type(task))
    change(copy, **{each.name: getattr(task, each.name) for each in fields(task)} | changes)
    return copy


def change(frozen: Any, **values: Any) -> None:
    """Sets fields of a Task or TaskResult, as Django's own backends do."""
    for name, value in values.items():
        object.__setattr__(frozen, name, value)
