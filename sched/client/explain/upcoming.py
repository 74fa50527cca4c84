"""Explains the next run of a job that has not ended. Pure."""

from datetime import datetime

from rota.sched.base.errors import RotaError
from rota.sched.client.explain.findings import Finding, do, job_name, missing_nodes, queue_of, queue_paused, say
from rota.sched.model.declared_schedules import schedule_in, stored_schedule
from rota.sched.model.paused import at_resume
from rota.sched.model.urgent import priority_of
from rota.sched.model.waits import AWAITED, waits_for
from rota.sched.timing.ticks import Fire, fire_at
lazy from rota.sched.store.status import StatusView
lazy from rota.sched.store.views import Row


def blocked(job: Row, status: StatusView) -> list[Finding]:
    """The reasons why the job's next run cannot start. Empty if the only reason is that it is not due yet."""
    name, queue, found = job_name(job), queue_of(job["queue"], status), []
    if job["paused"]:
        broken = not job["paused_by"] and job["schedule"] is not None and stored_schedule(job["schedule"]) is None
        facts = say("paused" if job["paused_at"] else "paused_by_rota", row=job)
        found.append(Finding("paused", facts, do("correct_cron" if broken else "resume", target=name)))
    if job["queue_paused"]:
        found.append(queue_paused(queue))
    if resume := job["schedule"] and at_resume(job, status.now):
        facts = say("catches_up", number=resume.runs) if resume.runs else ()
        found[-1] = found[-1].plus(facts + (say("next_tick", at=resume.then) if resume.then else ()))
    if job["held"]:  # no scheduler clears that during a pause
        return found if job["paused"] else [*found, Finding("overlap", say("job_overlaps"), do("show", target=name))]
    if waits_for(job) in AWAITED or (job["next_run_at"] or "") > status.now:
        return found
    due = () if resume else say("job_due", at=job["next_run_at"])
    found += missing_nodes(due, job["queue"], status)
    if priority := priority_of(job["policy"]):
        if queue.get("capped") and not found:
            return [Finding("due", due + say("urgent", priority=priority), do("status"))]
    elif queue.get("capped"):
        found.append(Finding("queue_full", due + say("job_queue_full", queue=job["queue"]), do("status")))
    if all(each.code == "no_worker" for each in found):
        found.insert(0, Finding("due", due + say("claimed_next"), do("status")))
    return found


def not_due(job: Row, now: str, *, live: bool) -> Finding:
    """Says when the next run is due.

    live: the job has a run that has not ended. `rota trigger` would then do its work twice, or be refused, so the
        finding does not suggest it.
    """
    at, name = job["next_run_at"] or job["scheduled_for"], job_name(job)
    if job["schedule"] is None:
        return Finding("not_due", say("runs_at", at=at, left=(now, at)), do("run_now", target=name))
    remedy = None if live else do("trigger", target=name)
    return Finding("not_due", say("next_run", at=at, left=(now, at), local=_local(job)), remedy)


def own_time(job: Row | None, now: str) -> list[Finding]:
    """Names the time of a job that waits for its turn, for other jobs or for a resume, if that time has not come either."""
    if job and waits_for(job) in AWAITED and job["scheduled_for"] > now:
        return [Finding("not_due", say("own_time", at=job["scheduled_for"]))]
    if job and waits_for(job) == "time" and (job["paused"] or job["queue_paused"]) and (job["next_run_at"] or "") > now:
        return [Finding("not_due", say("not_due_until", at=job["next_run_at"]))]
    return []


def _local(job: Row) -> tuple[str, Fire] | None:
    """The zone of a schedule, and its next tick in that zone, with the reason why it has moved."""
    if (schedule := schedule_in(job)) is None:
        return None
    try:
        fire = fire_at(schedule, datetime.fromisoformat(job["scheduled_for"]))
    except RotaError, ValueError, TypeError, OverflowError:  # the row was edited by hand, or the calendar ends
        return None
    return schedule.tz, fire
