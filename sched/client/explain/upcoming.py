"""Explains the next run of a job that has not ended. Pure."""

from __future__ import annotations

from datetime import datetime, timedelta
from typing import TYPE_CHECKING

from rota.sched.base.errors import RotaError
from rota.sched.client.explain.reasons import (
    Reason,
    command,
    job_name,
    missing_members,
    pause_text,
    queue_of,
    queue_paused,
    span_text,
    time_text,
)
from rota.sched.model.declared_schedules import stored_schedule
from rota.sched.model.waits import AWAITED, waits_for
from rota.sched.timing.schedule import Schedule
from rota.sched.timing.ticks import fires

if TYPE_CHECKING:
    from rota.sched.store.status import StatusView
    from rota.sched.store.views import Row


def blocked(job: Row, status: StatusView) -> list[Reason]:
    """The reasons why the job's next run cannot start. Empty if the only reason is that it is not due yet."""
    name, queue, found = job_name(job), queue_of(job["queue"], status), []
    if job["paused"]:
        broken = not job["paused_by"] and job["schedule"] is not None and stored_schedule(job["schedule"]) is None
        remedy = f"rota update {name} --cron EXPRESSION" if broken else command("resume", name)
        found.append(Reason("paused", pause_text(job, "it"), remedy))
    if job["queue_paused"]:
        found.append(queue_paused(queue))
    if job["held"]:
        text = "A run is due, but the previous one has not ended, and `overlap` allows only one at a time."
        return [*found, Reason("overlap", text, command("show", name))]
    if (job["next_run_at"] or "") > status.now:
        return found
    since = f"It has been due since {time_text(job['next_run_at'])}."
    found += missing_members(since, job["queue"], status)
    if queue.get("capped"):
        text = f"{since} Queue {job['queue']} is full, so it waits in the store."
        found.append(Reason("queue_full", text, "rota status"))
    if all(reason.code == "no_worker" for reason in found):
        found.insert(0, Reason("due", f"{since} A scheduler will claim it next.", "rota status"))
    return found


def not_due(job: Row, now: str, *, live: bool) -> Reason:
    """Says when the next run is due.

    live: the job has a run that has not ended. Unless the schedule allows overlapping runs, `rota trigger` would then
        be refused, so the reason does not suggest it.
    """
    at, name = f"{time_text(job['next_run_at'])}, in {span_text(now, job['next_run_at'])}", job_name(job)
    if job["schedule"] is None:
        return Reason("not_due", f"It runs at {at}.", f"rota update {name} --in 0s")
    schedule = stored_schedule(job["schedule"])
    refused = live and schedule is not None and schedule.overlap != "allow"
    return Reason("not_due", f"The next run is at {at}{_local(job)}.", "" if refused else f"rota trigger {name}")


def own_time(job: Row | None, now: str) -> list[Reason]:
    """Names the time of a job that waits for its turn, for other jobs or for a resume, if that time has not come either."""
    if job and waits_for(job) in AWAITED and job["scheduled_for"] > now:
        return [Reason("not_due", f"It also waits for its own time, {time_text(job['scheduled_for'])}.")]
    if job and waits_for(job) == "time" and (job["paused"] or job["queue_paused"]) and (job["next_run_at"] or "") > now:
        return [Reason("not_due", f"It is not due until {time_text(job['next_run_at'])}.")]
    return []


def _local(job: Row) -> str:
    """The local time of the next tick, and what a clock change does to it."""
    try:
        schedule, tick = Schedule.from_json(job["schedule"]), datetime.fromisoformat(job["scheduled_for"])
        (fire,) = fires(schedule, tick - timedelta(microseconds=1), 1)
    except (RotaError, ValueError, TypeError):  # the row was edited by hand
        return ""
    local = "" if schedule.tz == "UTC" else f" ({fire.local:%H:%M} in {schedule.tz})"
    return f"{local}, {fire.note}" if fire.note else local
