"""Plans the ticks of schedules that are due: which of them become runs, and when each schedule is due next. Pure.

A store locks the rows of due schedules, adds each to a `TickPlan`, and then applies the plan. With each next tick, the
plan records the time zone rules that computed it (`zone_mark`), so that a scheduler notices when the rules change.
"""

import json
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from datetime import date, datetime, timedelta
from functools import lru_cache
from typing import Any, NamedTuple

from rota.sched.base.durations import rfc3339, shifted
from rota.sched.base.errors import RotaError
from rota.sched.base.stored_words import BY_OVERLAP
from rota.sched.timing.calendars import Calendar, is_code
from rota.sched.timing.due_ticks import GRACE, Advance, NewRun, advance, due_time, new_run, skips_late, sum_missed
from rota.sched.timing.recompute import by_current_rules, corrected, kept_from, ran_early, zone_mark
from rota.sched.timing.schedule import Schedule
from rota.sched.timing.ticks import first_tick, jitter_of, next_tick
from rota.sched.timing.zones import zone_source

MOST_WAITING = 100
"""With `overlap="skip"`, at most this many ticks wait for a backfilled run. Further ticks are skipped."""
_MOST_OF = 0.9
"""A run counts as slower than its schedule after this fraction of an interval. The margin allows for a late claim."""


def first_due(schedule: Schedule, job_id: str, now: datetime) -> tuple[datetime, datetime, str | None]:
    """Returns the first tick of a new schedule, its due time, and its zone mark."""
    first = first_tick(schedule, now)
    return first, due_time(schedule, job_id, first, first), zone_mark(schedule, first)


@lru_cache(maxsize=8192)
def _parsed(schedule: str, calendar: Calendar | None = None) -> Schedule:
    """Parses a schedule, and binds it to its stored calendar.

    The cache matters: many jobs share a schedule, and validating it costs more than planning a tick.
    """
    fields = json.loads(schedule)
    return Schedule.from_json(fields if calendar is None else {**fields, "calendar": calendar})


@lru_cache(maxsize=8192)
def own_calendar(schedule: str | None) -> str | None:
    """The name of the stored calendar that a stored schedule needs."""
    try:
        name = json.loads(schedule)["calendar"] if schedule and '"calendar"' in schedule else None
    except ValueError, LookupError, TypeError, RecursionError:
        return None  # the plan pauses a job whose schedule is broken
    return name if isinstance(name, str) and not is_code(name) else None


class _Ticks(NamedTuple):
    """A job's stored tick, the two ticks after it, and the zone mark of `next`. `run` is the run of the stored tick.

    Most jobs share these, so they are cached.
    """

    schedule: Schedule
    at: datetime
    next: datetime
    later: datetime | None
    mark: str | None
    grace: timedelta
    run: NewRun


@lru_cache(maxsize=8192)
def _ticks(stored: str, cursor: str, calendar: Calendar | None) -> _Ticks | None:
    """Computes the ticks that follow the stored tick, `cursor`. None if that is the last tick."""
    schedule, at = _parsed(stored, calendar), datetime.fromisoformat(cursor)
    if (following := next_tick(schedule, at, at)) is None:
        return None
    later = next_tick(schedule, following, at) if schedule.jitter else None
    grace = timedelta(seconds=GRACE if schedule.grace is None else schedule.grace)
    return _Ticks(schedule, at, following, later, zone_mark(schedule, following), grace, new_run(schedule, at, 0))


@lru_cache(maxsize=8192)
def forbids_overlap(schedule: str | None) -> bool:
    """Whether a stored schedule restricts overlap, so that planning its ticks needs the number of its live runs."""
    try:
        return bool(json.loads(schedule or "{}").get("overlap", "allow") != "allow")
    except ValueError, AttributeError, RecursionError:
        return False  # the plan pauses a job whose schedule is broken


class Due(NamedTuple):
    """A schedule that is due. `schedule` is JSON text.

    cursor: its stored next tick.
    left: the runs that remain of its `max_runs`.
    missed: the ticks that were skipped since its last run. None if there were too many to count.
    zone_data: the zone mark of `cursor`.
    ahead: after the clock was set back, the ticks from `ahead[0]` up to but not including `ahead[1]` have already run.
    calendar: the stored calendar that `own_calendar` names.
    """

    job_id: str
    cursor: str
    schedule: str
    left: int | None
    missed: int | None
    zone_data: str | None
    ahead: Sequence[datetime] | None
    calendar: Calendar | None = None


class Beside(NamedTuple):
    """Marks a schedule that has live backfilled runs. Its regular runs alternate with them.

    A tick waits only for the backfilled run that goes next: one that is published, has begun, or was promoted. A tick
    that finds a regular run alive promotes the first backfilled run. Otherwise a schedule whose runs outlast its
    interval would never let one start.

    since: when the oldest of its regular live runs was claimed, or stopped being held. None if all of them are held, or
        there are none. For a sleeping run it is the tick, because the run's claim time is set to its wake-up time.
    goes_next: one of the backfilled runs goes next.
    """

    since: datetime | None
    goes_next: bool = True

    def blocks(self, schedule: Schedule, tick: datetime, live: int, now: datetime, missed: int | None) -> bool:
        """Whether `overlap="skip"` skips a tick during a backfill.

        A regular run causes a skip only if it is slow itself, and not if it merely had to wait behind a backfilled run.
        After such a skip, further ticks are skipped until the waiting ticks have run. Otherwise regular ticks, which go
        first, would keep the backfilled runs from ever starting.
        """
        following = next_tick(schedule, tick, tick)
        slow = self.since and following and now - self.since >= (following - tick) * _MOST_OF
        return bool(slow or (self.since and missed != 0)) or live >= MOST_WAITING


class Fire(NamedTuple):
    """A tick that becomes a run.

    catchup: a later tick is due as well, or the tick is later than the schedule's `grace` allows.
    missed, nominal: as in `NewRun`.
    waits: the run is held until the earlier runs of its job have ended.
    several: other ticks of its job become runs together with it. The run is then due at its tick, and not at the job's
        stored due time. Held runs start in the order of their due times, and the stored one can lie after later ticks.
    """

    job_id: str
    at: datetime
    catchup: bool
    missed: int | None
    waits: bool = False
    several: bool = False
    nominal: date | None = None


class Move(NamedTuple):
    """The next tick of a schedule. `runs` is the number of its ticks that became runs."""

    job_id: str
    next: datetime
    due: datetime
    runs: int
    missed: int | None
    zone_data: str | None


class Skip(NamedTuple):
    """A range of consecutive ticks that do not run. `at` is the first of them."""

    job_id: str
    at: datetime
    reason: str


@dataclass
class TickPlan:
    """The plan for a batch of due schedules. Depends only on the rows and on the store's time `now`.

    over: the schedules that have ended.
    blocked: the schedules that their overlap policy blocks. No scheduler claims them again until their regular runs, and
        the backfilled run that goes next, have ended.
    promoting: the schedules whose first held backfilled run is promoted.
    replaced: the jobs whose live runs have to be cancelled, each with the tick that replaces them.
    broken: the jobs whose schedule cannot be computed, each with the reason.
    """

    now: datetime
    fired: list[Fire] = field(default_factory=list)
    moved: list[Move] = field(default_factory=list)
    skipped: list[Skip] = field(default_factory=list)
    over: list[str] = field(default_factory=list)
    blocked: list[str] = field(default_factory=list)
    promoting: list[str] = field(default_factory=list)
    replaced: list[tuple[str, datetime]] = field(default_factory=list)
    broken: list[tuple[str, str]] = field(default_factory=list)

    def add(self, due: Due, *, live: int, beside: Beside | None = None) -> None:
        """Plans one job. If its schedule cannot be computed, only this job is paused.

        live: the number of its runs that have not ended, without backfilled ones.
        beside: set if the job has live backfilled runs, and its runs must not overlap.
        """
        try:
            if live or beside or not self._add_punctual(due):
                self._add(due, live, beside)
        except Exception as error:  # noqa: BLE001 - a row may hold anything
            self.broken.append((due.job_id, not_computed(error)))

    def _add_punctual(self, due: Due) -> bool:
        """The fast path for a job without live runs that has exactly one due tick, on time.

        Returns False for any other job.

        Nearly every job takes this path. The misfire and overlap policies have nothing to decide for it, and applying
        them would take ten times as long.
        """
        ticks = _ticks(due.schedule, due.cursor, due.calendar)
        if ticks is None or due.ahead or (due.left is not None and due.left <= 1):
            return False
        schedule, at, following, later, mark, grace, run = ticks
        late = self.now - at
        if following <= self.now or by_current_rules(schedule, at, due.zone_data, self.now) != at:
            return False
        if late > grace and late - jitter_of(schedule, due.job_id, at, following) > grace:
            return False
        due_at = following + jitter_of(schedule, due.job_id, following, later) if schedule.jitter else following
        if schedule.calendar is None:
            self.fired.append(Fire(due.job_id, at, False, due.missed))
        else:
            nominal = kept_from(schedule, at, due.zone_data) or run.nominal
            self.fired.append(Fire(due.job_id, at, False, sum_missed(due.missed, run.missed), nominal=nominal))
        self.moved.append(Move(due.job_id, following, due_at, 1, 0, mark))
        return True

    def _add(self, due: Due, live: int, beside: Beside | None) -> None:
        stored, schedule = datetime.fromisoformat(due.cursor), _parsed(due.schedule, due.calendar)
        cursor = by_current_rules(schedule, stored, due.zone_data, self.now)
        if cursor is None or stored != cursor > self.now:  # newer zone rules or its calendar have moved the tick
            later = cursor and due_time(schedule, due.job_id, cursor, cursor)
            self.take(due.job_id, Advance((), (), cursor, later, due.missed), schedule)
            return
        if beside and beside.goes_next and not live and skips_late(schedule):
            self.blocked.append(due.job_id)  # only after the wait can the plan tell whether the tick is too late
            return
        if beside and schedule.overlap == "skip" and not skips_late(schedule):
            live = live if beside.blocks(schedule, cursor, live, self.now, due.missed) else 0
        plan = advance(schedule, due.job_id, cursor, self.now, live=live, left=due.left, missed=due.missed)
        if plan.runs and plan.runs[0].at == cursor and (nominal := kept_from(schedule, cursor, due.zone_data)):
            plan = replace(plan, runs=(plan.runs[0]._replace(nominal=nominal), *plan.runs[1:]))
        if due.ahead:
            last = due.ahead[1]
            plan = replace(plan, runs=tuple(run for run in plan.runs if not ran_early(run.at, due.ahead)))
            if plan.next is not None and ran_early(plan.next, due.ahead):
                plan = replace(plan, next=last, due=due_time(schedule, due.job_id, last, cursor))
        if live and plan.runs and beside and not beside.goes_next:
            self.promoting.append(due.job_id)
        if live and plan.runs and schedule.overlap in {"wait", "cancel_other"}:
            self.blocked.append(due.job_id)
            if schedule.overlap == "cancel_other":
                self.replaced.append((due.job_id, cursor))
            return
        self.take(due.job_id, plan, schedule, plan.fire if beside else ())

    def take(self, job_id: str, plan: Advance, schedule: Schedule, waiting: Sequence[datetime] = ()) -> None:
        """Adds the plan for one job. Adds nothing if computing the zone mark of its next tick raises.

        waiting: the ticks that become held runs.
        """
        mark = None if plan.next is None else zone_mark(schedule, plan.next)
        self.fired += [
            Fire(job_id, at, catchup, missed, at in waiting, len(plan.runs) > 1, nominal)
            for at, catchup, missed, nominal in plan.runs
        ]
        self.skipped += [Skip(job_id, each.first, each.text()) for each in plan.skipped]
        if plan.next is None or plan.due is None:
            self.over.append(job_id)
        else:
            self.moved.append(Move(job_id, plan.next, plan.due, len(plan.runs), plan.missed, mark))


def retimed(job: Any, now: str, ran: Sequence[str], *, back: bool, calendar: Calendar | None = None) -> dict[str, Any]:
    """Returns the columns of a job to update after zone rules or its calendar have changed, or the clock was set `back` to `now`.

    ran: the first ticks after now that have already run, in order.
    calendar: the stored calendar that `own_calendar` names.
    """
    # A one-off job moves only if it was submitted to run at once. Any other may need its exact time.
    if job.schedule is None:
        at_once = job.created_at > now and job.next_run_at < shifted(job.created_at, 0.01)
        return {"next_run_at": now, "created_at": now} if at_once else {}
    try:
        schedule = _parsed(job.schedule, calendar)
        old, was_due, at = map(datetime.fromisoformat, (job.scheduled_for, job.next_run_at, now))
        ticks = [*map(datetime.fromisoformat, ran)]
        new, new_due, mark = corrected(schedule, job.id, old, was_due, at, job.zone_data, ticks, back=back)
    except Exception as error:  # noqa: BLE001 - a row may hold anything
        reason = job.paused_reason or not_computed(error)
        return {"paused": True, "paused_reason": reason, "zone_data": zone_source().iana}
    tick, due, ahead = rfc3339(new), rfc3339(new_due), job.ahead
    if (first := next((each for each in ran if each > tick), None)) and tick != job.scheduled_for:
        low, high = json.loads(ahead or "null") or (first, job.scheduled_for)
        low = min(first, low) if high > tick else first  # the schedule may have passed the range of an earlier jump
        ahead = json.dumps([low, max(job.scheduled_for, high)])
    created_at = min(job.created_at, now)
    return {"scheduled_for": tick, "next_run_at": due, "zone_data": mark, "ahead": ahead, "created_at": created_at}


def replaced_by(tick: datetime) -> str:
    """The reason for cancelling the runs that a new tick replaces."""
    return f"{BY_OVERLAP}: the tick {rfc3339(tick)} of this job was due"


def not_computed(error: Exception) -> str:
    """The reason for pausing a job whose next tick could not be computed because of `error`."""
    why = str(error) if isinstance(error, RotaError) else repr(error)
    return f"its schedule cannot be computed: {why:.500}"
