"""The rules by which workers and `rota apply` store the schedules that an app declares in its code. Pure.

This module compares a declared schedule with the stored one. It also defines `Memory`, which keeps a later apply or
upsert from restarting a schedule that has ended.
"""

import json
from collections.abc import Iterable, Mapping
from dataclasses import replace
from datetime import datetime
from typing import Any, Literal, NamedTuple

from rota.sched.base import storable
from rota.sched.base.durations import rfc3339
from rota.sched.base.errors import UsageError
from rota.sched.model.edits import Definition, Update, differences
from rota.sched.model.request import stored_text
from rota.sched.model.retry_and_policy import NO_POLICY, NUMBERS, OWN, Policy
from rota.sched.timing.backlog import Backlog
from rota.sched.timing.calendars import Calendar, is_code
from rota.sched.timing.schedule import Schedule, as_given
from rota.sched.timing.ticks import first_tick, next_tick
lazy from rota.sched.model.job import NewJob


class Applied(NamedTuple):
    """A difference between the code and the store, and what is done about it.

    name: that of a schedule, or `calendar NAME`.
    what: `added`, `changed` or `removed`. `ended` if the declared schedule has no further tick.
    before, after: the fields that differ, with their old and new values.
    next_ticks: the next three ticks of a schedule that was changed.
    """

    name: str
    what: Literal["added", "changed", "removed", "ended"]
    before: Mapping[str, Any]
    after: Mapping[str, Any]
    next_ticks: tuple[str, ...] = ()


DECLARES, UNSTORED = "declares", "schedules_not_stored"
"""The figures of a worker with the hashes of its schedules, and with the reason why the store has other ones."""

CALENDAR = "calendar "
"""Precedes the name of a calendar among the names of schedules, which have no blanks."""

SUBMITTED = ""
"""Stands in the place of an app for the `Memory` of a schedule that was submitted."""


class Memory(NamedTuple):
    """The record of a named schedule, which outlasts its job and history. Schedulers never update it.

    job: the id of its latest job.
    request: the hash of its definition at the latest apply or upsert. Empty if it is unknown.
    runs: the runs that have counted against `max_runs` so far, in all its jobs.
    finally_runs: the highest value that `runs` can reach if the job continues until its schedule ends. Once the job is
        gone, an apply takes this as `runs`, unless history shows that a cancel ended the job earlier.
    pause: who had paused the job when it was cancelled, and why.
    was_cancelled: whether a cancel has ended the job.
    anchor: that of the job's schedule, from which a recurrence rule without a start counts.
    """

    job: str | None = None
    request: str = ""
    runs: int = 0
    finally_runs: int = 0
    pause: list[Any] | None = None
    was_cancelled: bool = False
    anchor: str | None = None

    def of_job(self, job_id: str, schedule: Schedule | None, cursor: datetime, runs: int) -> Memory:
        """Returns the record for a job that exists, whose next tick is `cursor`, and which has had `runs` runs."""
        runs, anchor = max(self.runs, runs), rfc3339(schedule.anchor) if schedule and schedule.anchor else None
        if schedule is None or schedule.max_runs is None:
            return Memory(job_id, self.request, runs, runs, anchor=anchor)
        ticks = None if schedule.end is None else Backlog(schedule, cursor, max(cursor, schedule.end)).count()
        finally_runs = min(max(runs, schedule.max_runs), runs + (ticks or schedule.max_runs))
        return Memory(job_id, self.request, runs, finally_runs, anchor=anchor)

    def continued(self, schedule: Schedule) -> Schedule:
        """Returns the schedule for a new job. A rule without a start goes on with its COUNT."""
        if self.anchor is None or "COUNT=" not in (schedule.rrule or ""):
            return schedule
        return replace(schedule, anchor=datetime.fromisoformat(self.anchor))

    def cancelled(self, by: str | None, reason: str | None) -> Memory:
        """Returns the record after a cancel. If the job was paused, `by` and `reason` say who paused it and why."""
        return self._replace(finally_runs=self.runs, pause=None if by is None else [by, reason], was_cancelled=True)


def memories(text: str | None) -> dict[str, Memory]:
    """Parses the records of one schedule name, by app. An app can reuse the name of another app's ended schedule."""
    found = json.loads(text or "{}")
    return {app: Memory(**{k: v for k, v in each.items() if k in Memory._fields}) for app, each in found.items()}


def memories_text(by_app: Mapping[str, Memory]) -> str:
    return json.dumps({app: memory._asdict() for app, memory in by_app.items()})


def next_run(schedule: Schedule, runs: int, now: datetime) -> datetime | None:
    """The first tick of a schedule that is stored now, and has already made `runs` runs. None if it has ended.

    Raises UsageError if a schedule that cannot end never fires.
    """
    if schedule.max_runs is not None and runs >= schedule.max_runs:
        return None
    return next_tick(schedule, now, now) if schedule.end or schedule.rrule else first_tick(schedule, now)


def runs_so_far(schedule: Any, left: int | None, counted: int | None) -> int:
    """The runs of a stored schedule, from its columns. Before Rota 0.8, the store counted only what was `left` of `max_runs`."""
    most = schedule.get("max_runs") if isinstance(schedule, dict) else None
    return most - left if isinstance(most, int) and left is not None else counted or 0


def owner(policy: object) -> str | None:
    """The app that has declared the stored schedule with this policy."""
    return policy.get("app") if isinstance(policy, dict) else None


def undone_by_deploy(name: object, policy: object, *, cancel: bool) -> str | None:
    """The warning for a user who updates or cancels a declared schedule. None for any other job."""
    if (app := owner(policy)) is None:
        return None
    what, remedy = ("cancel", "remove it from the code, or pause it") if cancel else ("change", "change the code, too")
    return f"app {app} declares schedule {name}, so the next deploy or restart of a worker undoes this {what}: {remedy}"


def calendar_undone_by_deploy(name: str, figures: Iterable[Mapping[str, Any]]) -> str | None:
    """The warning about a change of a calendar that a live worker declares. `figures` are those of the live nodes."""
    apps = [app for each in figures for app, hashes in each.get(DECLARES, {}).items() if CALENDAR + name in hashes]
    if not apps:
        return None
    return f"app {min(apps)} declares calendar {name}, so the next deploy or restart of a worker undoes this change: change the code, too"


def stored_schedule(value: Any) -> Schedule | None:
    """Parses the schedule in a job's row. None if it is invalid, for example after someone has edited the row."""
    try:
        return Schedule.from_json(value)
    except UsageError, TypeError, ValueError:
        return None


def calendar_names(job: Mapping[str, Any]) -> set[str]:
    """The stored calendars that the schedule in a job's row needs, also for its former times."""
    versions = (job["schedule"], *(change.get("from") for change in job["changes"]))
    names = (each.get("calendar") for each in versions if isinstance(each, dict))
    return {name for name in names if isinstance(name, str) and not is_code(name)}


def schedule_in(job: Mapping[str, Any], fields: Any = None) -> Schedule | None:
    """Parses the schedule of a job's row, or the `fields` of a former one, so that it can compute ticks.

    None if it is invalid, or if its calendar is not among the row's `calendars` (`common/job_calendars.py`).
    """
    schedule = stored_schedule(job["schedule"] if fields is None else fields)
    if schedule is None or schedule.own_calendar is None:
        return schedule
    calendar = job.get("calendars", {}).get(schedule.own_calendar)
    return calendar and schedule.using(calendar)


def with_stored_ticks(job: NewJob, row: Mapping[str, Any]) -> NewJob:
    """Lets a declared interval go on counting elapsed time if it is stored so, and the code has not changed its times."""
    stored, given = stored_schedule(row["schedule"]), as_given(job.when) if isinstance(job.when, Schedule) else None
    same = (
        stored
        and given
        and all(getattr(stored, name) == getattr(given, name) for name in ("every", "months", "tz", "start", "local"))
    )
    return job._replace(when=given) if given and same else job


def difference(row: Mapping[str, Any] | None, job: NewJob) -> Applied | None:
    """The difference between a declared schedule and the stored one. None if there is none."""
    name, new = str(job.name), Definition(job.handler, job.queue, job.tenant, job.args, job.when, job.policy)
    if row is None:
        return Applied(name, "added", {}, {"handler": job.handler, **new.to_json()})
    old = _definition(row)
    if old == replace(new, args=stored_text(storable.loads(new.args))):  # no store keeps the sign of -0.0
        return None
    before, after = differences(old, new)
    for field in ("handler", "tenant"):
        if getattr(old, field) != getattr(new, field):
            before[field], after[field] = getattr(old, field), getattr(new, field)
    return Applied(name, "changed", before, after)


def calendar_difference(old: Calendar | None, new: Calendar) -> Applied | None:
    """The difference between a declared calendar and the stored one. None if there is none."""
    if old == new:
        return None
    before, after = old.to_json() if old else {}, new.to_json()
    fields = [name for name in before | after if before.get(name) != after.get(name)]
    before, after = ({name: each.get(name) for name in fields} for each in (before, after))
    return Applied(CALENDAR + new.name, "changed" if old else "added", before if old else {}, after)


def update_to(job: NewJob, by: str, reason: str | None = None) -> Update:
    """The update that gives a stored schedule the whole definition of `job`. Options that `job` lacks return to their defaults."""
    own = job.policy
    retry = own.retry and {name: own.retry.get(name) for name in NUMBERS}  # None removes a number
    parts = {"queue": job.queue, **{name: getattr(own, name) for name in OWN}, "retry": retry}
    args, implied = json.loads(job.args), own.implied or ()
    return Update(by, reason, when=job.when, args=args, parts=parts, checked=True, from_code=True, implied=implied)


def _definition(row: Mapping[str, Any]) -> Definition:
    """Returns the definition of a stored schedule.

    An invalid policy or schedule counts as absent, so apply replaces it.
    """
    try:
        policy = Policy.from_json(row["policy"])
    except UsageError, TypeError:
        policy = NO_POLICY
    args = stored_text(json.loads(stored_text(row["args"])))
    when = stored_schedule(row["schedule"])
    when = replace(when, anchor=None) if when and when.anchor else when
    return Definition(row["handler"], row["queue"], row["tenant"], args, when, policy)
