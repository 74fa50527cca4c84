"""Makes `celery inspect scheduled`, `reserved` and `query_task` list the tasks that wait in the store for a worker's queues."""

from collections.abc import Iterator, Mapping
from contextlib import suppress
from datetime import UTC, datetime
from typing import Any

from celery.worker import control
from kombu.utils import json as kombu_json
from rota.contrib.celery import adoption, delivery, messages
from rota.sched.base.errors import UsageError
from rota.sched.client import default

MOST = 10_000
"""The most jobs, and the most runs, that one command reads for each queue."""


def install() -> None:
    @control.inspect_command(alias="dump_schedule")  # type: ignore[untyped-decorator]
    def scheduled(state: Any, **options: Any) -> list[Any]:
        """List of currently scheduled ETA/countdown tasks."""
        later = [(at, _info(state, row)) for at, row in _waiting(state, whole=True) if at]
        own = [{"eta": at.isoformat(), "priority": 6, "request": info} for at, info in later if info]
        return [*control.scheduled(state, **options), *own]

    @control.inspect_command(alias="dump_reserved")  # type: ignore[untyped-decorator]
    def reserved(state: Any, **options: Any) -> list[Any]:
        """List of currently reserved tasks, not including scheduled/active."""
        own = (_info(state, row) for at, row in _waiting(state, whole=False) if not at)
        return [*control.reserved(state, **options), *filter(None, own)]

    @control.inspect_command(variadic="ids", signature="[id1 [id2 [... [idN]]]]")  # type: ignore[untyped-decorator]
    def query_task(state: Any, ids: Any, **options: Any) -> dict[str, Any]:
        """Query for task information by id."""
        wanted = [ids] if isinstance(ids, str) else ids
        rows = [
            each for each in _waiting(state, whole=True) if messages.headers_of(each[1]["args"]).get("id") in wanted
        ]
        own = {info["id"]: ("scheduled" if at else "reserved", info) for at, row in rows if (info := _info(state, row))}
        return {**own, **control.query_task(state, ids, **options)}


def _waiting(state: Any, *, whole: bool) -> Iterator[tuple[datetime | None, Mapping[str, Any]]]:
    """The jobs and runs that have not started, each with its time if that lies ahead. With `whole`, it leaves out none."""
    if (intake := getattr(state.consumer.connection.transport, "intake", None)) is None:
        return
    client, now = default.clients_of(None).blocking, datetime.now(UTC)
    buffered = {taken.ticket.order.run.key.job_id for taken in intake.feeder.buffered}
    for queue in intake.feeder.consumers:
        jobs = [*client.jobs(queue=queue, limit=MOST)]
        runs = [*client.runs(queue=queue, limit=MOST)]
        if whole and MOST in {len(jobs), len(runs)}:
            raise UsageError(f"queue {queue} has {MOST} tasks or more: list them with `rota jobs` and `rota runs`")
        rows: list[Any] = [job for job in jobs if not job["schedule"]]
        for row in rows + [run for run in runs if run["state"] != "running" or run["job_id"] in buffered]:
            at = messages.instant(row.get("retry_at") or row["scheduled_for"])
            yield at if at and at > now else None, row


def _info(state: Any, row: Mapping[str, Any]) -> dict[str, Any] | None:
    """Describes a task as Celery's `Request.info` does. None for a job of one of Rota's own handlers."""
    celery, headers = state.app, messages.headers_of(row["args"])
    task = getattr(adoption.app_of(celery).handlers.get(row["handler"]), "task", None)
    if not (name := task.name if task else headers.get("task")):
        return None
    message = messages.Message([], {}, {}, headers)
    with suppress(Exception):  # the task's attempt will report that
        message = messages.unpack(row["args"], (row["policy"] or {}).get("meta") or {}, celery.conf.accept_content)
    request = delivery.request_of(
        celery, task, message, f"{row.get('job_id') or row['id']}@{row['scheduled_for']}", row["queue"]
    )
    try:
        kombu_json.dumps([message.args, message.kwargs])
    except TypeError, ValueError:  # otherwise one pickle would keep the worker from answering
        message.args, message.kwargs = request.argsrepr, request.kwargsrepr
    known = {"id": request.id, "name": name, "type": name, "args": message.args, "kwargs": message.kwargs}
    unstarted = {"time_start": None, "acknowledged": False, "worker_pid": None}
    return known | unstarted | {"hostname": state.hostname, "delivery_info": request.delivery_info}
