"""Cancels the jobs of revoked and purged tasks, and passes a cancel, a pause and waiters on to the jobs that continue a task."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from typing import Any

from rota.contrib.celery import messages, sending
from rota.contrib.celery_envelope import ENVELOPE
from rota.sched.base.errors import Conflict, NotFound
from rota.sched.client import default
from rota.sched.model.edits import Cancel, Cancelled, Pause
from rota.sched.model.hosted_tasks import task_of
from rota.sched.model.waits import waits_for
from rota.sched.store.common.find_job import Ambiguous
from rota.sched.store.common.needs.submit import share_waiters
from rota.workers.hosted.reports import REPORTS, REVOKED
lazy from rota.sched.store.views import JobView


def purge(queue: str) -> int:
    """Cancels the due jobs that wait in a queue, and returns their number. Delayed jobs, retries and schedules stay."""
    client, now = default.clients_of(None).blocking, datetime.now(UTC)
    jobs = [job for job in client.jobs(queue=queue) if not job["schedule"] and job["handler"] not in REPORTS]
    due = [
        job["id"]
        for job in jobs
        if waits_for(job) != "jobs" and (messages.instant(job["next_run_at"] or job["scheduled_for"]) or now) <= now
    ]
    ended = sum(bool((done := client.cancel(job, reason="purged")).job or done.runs) for job in due)
    for state in ("held", "waiting"):
        for handler in sorted({run["handler"] for run in client.runs(queue=queue, state=state)} - {*REPORTS}):
            ended += client.cancel(queue=queue, handler=handler, state=state, reason="purged").runs
    return ended


def _jobs_with(keys: Iterable[str]) -> Iterator[tuple[str, JobView | None]]:
    """A target and a view for the job of each key. In Celery, all tenants share the ids of tasks."""
    client = default.clients_of(None).blocking
    for key in keys:
        found: list[tuple[str, JobView | None]]
        try:
            found = [(f"key:{key}", client.get(f"key:{key}"))]
        except NotFound:
            found = [(f"key:{key}", None)]
        except Ambiguous as error:
            found = [(job_id, client.get(job_id)) for job_id in error.jobs]
        yield from found


def revoke(task_id: str, *, terminate: bool, again: bool = True) -> None:
    """Cancels the jobs of a task.

    If the task has no job yet, this reserves its key, so that the task does not run if it is sent before the key
    expires.
    """
    client, found = default.clients_of(None).blocking, False
    if not default.depth():  # a cancel joins Django's transaction, and no other
        sending.refuse_if_deferred([task_id], "revoke")
    uncommitted = task_id in sending.sent_in_transactions() and default.depth()
    for target, view in _jobs_with(sending.keys_of(task_id) if uncommitted else sending.used_keys(task_id)):
        row = view and (view.job or next(iter(view.runs), None))
        if row and row["handler"] == REVOKED:
            return
        try:
            done, found = client.cancel(target, running=terminate, reason="revoked"), True
        except NotFound:
            continue  # the key of an ended job expires, while a job with a later key may still wait
        if view:
            _report_if_revoked(view, done)
    if not found:
        try:
            sending.report_revoked({ENVELOPE: {"headers": {"id": task_id}}}, "revoked", sending.key_of(task_id))
        except Conflict:  # the task has just been sent
            if not again:
                raise
            revoke(task_id, terminate=terminate, again=False)


def _report_if_revoked(view: JobView, done: Cancelled) -> None:
    """Reports a job that a cancel has ended. If its task is running, its worker reports the revoke instead."""
    row = view.job or next(iter(view.runs), None)
    if row and (done.job or done.runs) and not (done.asked or done.running):
        report_cancelled(view.id, row, "revoked")


def is_revoked(task_id: str) -> bool:
    """Whether the task was revoked while it had no job.

    Such a revoke stores a job for the handler REVOKED, with the task's id as its job key.
    """
    return any(row["handler"] == REVOKED for row in sending.rows_of(task_id))


def report_cancelled(job_id: str, row: Mapping[str, Any], reason: str) -> None:
    """Submits the job that reports a cancelled task to Celery. The job's key prevents a second report.

    A checksum in the job's `meta` proves that this transport wrote its arguments, but history does not keep it. So a
    body that is not JSON is dropped, because it could be a forged pickle.
    """
    arguments = row["args"]
    if row["submitter"] is None and "id" in (headers := messages.headers_of(arguments)):
        if "body" in arguments[ENVELOPE] and arguments[ENVELOPE]["body"]["type"] != messages.JSON:
            headers.pop("compression", None)
            arguments = {ENVELOPE: {"headers": headers, "properties": messages.headers_of(arguments, "properties")}}
        with suppress(Conflict):
            sending.report_revoked(arguments, reason, f"{REVOKED}:{job_id}")


def cancel_reason(job_id: str) -> str | None:
    """The reason for which a user has cancelled a running job, if one has."""
    return next((run["cancel_reason"] for run in default.clients_of(None).blocking.get(job_id).runs), None)


def is_stopped(job_id: str) -> bool:
    """Whether a user has paused or cancelled a running job."""
    return any(
        run["cancel_reason"] or run.get("paused_by") for run in default.clients_of(None).blocking.get(job_id).runs
    )


def pass_on_changes(job_id: str, own: Sequence[sending.Sent]) -> None:
    """Revokes or pauses the jobs that continue a task, such as a retry, if that has happened to the task's running job.

    The jobs that need the running one also wait for these. All this joins the task's open transaction.
    """
    client = default.clients_of(None).blocking
    store, run = client.store, sending.joined().run
    if others := _jobs_of(own) - {job_id}:
        run(share_waiters(store, job_id, others))
    runs = run(store.show(job_id)).runs
    if any(each["cancel_reason"] for each in runs):
        for other in others:
            with suppress(NotFound):  # it has ended
                view = run(store.show(other))
                _report_if_revoked(view, run(store.change(other, Cancel(client.name, "revoked"))))
        # Only the last task of a replacing chain has the id of the replaced task.
        if all(sent.task_id != task_of(runs[0]).id for sent in own):
            report_cancelled(job_id, runs[0], "revoked")
    elif paused := next((each for each in runs if each.get("paused_by")), None):
        for other in others:
            with suppress(NotFound):
                run(store.change(other, Pause(paused["paused_by"], paused["paused_reason"])))


def _jobs_of(own: Sequence[sending.Sent]) -> set[str]:
    """The jobs that store these messages, without other sends of the same ids. A repeated task's message may be stored already."""
    marks = [messages.headers_of(sent.call.args, "properties") for sent in own]
    known = {(name, mark[name]) for mark in marks for name in ("sent", "by") if name in mark}
    rows = (row for task_id in {sent.task_id for sent in own} for row in sending.rows_of(task_id))
    found = ((row, messages.headers_of(row["args"], "properties")) for row in rows)
    return {
        row.get("job_id") or row["id"] for row, its in found if any(its.get(name) == value for name, value in known)
    }
