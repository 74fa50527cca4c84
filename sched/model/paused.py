"""Says when a paused job would run next. Pure.

A pause does not move a job's `next_run_at`. The claim after the resume decides on the ticks that have passed.
"""

from collections.abc import Mapping
from datetime import datetime
from typing import Any, NamedTuple

from rota.sched.base.durations import rfc3339
from rota.sched.model.declared_schedules import schedule_in
from rota.sched.timing.due_ticks import advance_all


class AtResume(NamedTuple):
    """The number of runs that a resume would start at once, and the due time of the run after these, if there is one."""

    runs: int
    then: str | None


def is_stopped(row: Mapping[str, Any]) -> bool:
    """Whether a row is that of a job which is paused, or whose queue is."""
    return "next_run_at" in row and bool(row["paused"] or row["queue_paused"])


def at_resume(job: Mapping[str, Any], now: str) -> AtResume | None:
    """The effect of a resume at `now`. None unless the job has become due during a pause."""
    if not is_stopped(job) or not job["next_run_at"] or job["next_run_at"] > now:
        return None
    if job["schedule"] is None:
        return AtResume(1, None)
    if (schedule := schedule_in(job)) is None:
        return AtResume(0, None)
    cursor, due, at = map(datetime.fromisoformat, (job["scheduled_for"], job["next_run_at"], now))
    plan = advance_all(schedule, job["id"], cursor, due, at, left=job["runs_left"])
    return AtResume(len(plan.runs), rfc3339(plan.due) if plan.due else None)
