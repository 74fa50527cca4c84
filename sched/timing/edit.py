"""Plans how a stored schedule continues after a user has changed it. Pure.

The plan has the job's new cursor. It also settles each tick that was due before the change, as a run or as skipped.

The old definition settles these ticks, exactly as a scheduler would if it claimed the job just before the change. So
the old misfire policy decides which of them run. A tick whose time has come, but whose jitter has not passed yet, still
runs at its original due time.

The new times start after the change, so a change never causes an immediate run. But if the schedule keeps its period
(`periods.py`), each period keeps its one run:

- If the period of the coming tick has had its run, that tick is skipped.
- If the new time has passed in the period of the old cursor, the cursor stays.

A tick that a calendar has rolled belongs to the period of its nominal date.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from functools import partial
from typing import NamedTuple

from rota.sched.base.durations import rfc3339
from rota.sched.base.errors import UsageError
from rota.sched.timing.backlog import Backlog
from rota.sched.timing.due_ticks import Advance, Skipped, advance_all, due_time, new_run, sum_missed
from rota.sched.timing.periods import Period, local, nominal, period_of
from rota.sched.timing.recompute import ran_early
from rota.sched.timing.schedule import KINDS, Schedule
from rota.sched.timing.ticks import first_tick, next_tick, previous

RULES = (
    *KINDS,
    "tz",
    "local",
    "dst_gap",
    "dst_overlap",
    "start",
    "anchor",
    "end",
    "exclude",
    "calendar",
    "roll",
    "business_day",
)
"""The fields of a schedule that determine its ticks. The other fields determine how the ticks are handled."""


class Exhausted(UsageError):  # noqa: N818 - named like Rota's other errors
    """After the change, the schedule would have no tick left."""


class Switch(NamedTuple):
    """Where a job has changed from one set of times to another. Its record of changes keeps this, for later edits and backfills.

    first: the first tick from then on, in local time.
    ran: the latest tick before it that has become a run, in local time before its roll.
    until: the former times have no tick after this instant. None if they are unknown.
    anchor: a tick of the former times.
    """

    first: datetime
    ran: datetime | None = None
    until: datetime | None = None
    anchor: datetime | None = None

    def to_json(self) -> dict[str, str]:
        return {name: at.isoformat() for name, at in self._asdict().items() if at is not None}

    @classmethod
    def from_json(cls, value: dict[str, str]) -> Switch:
        return cls(**{name: datetime.fromisoformat(at) for name, at in value.items()})


@dataclass(frozen=True, slots=True)
class TimingState:
    """The state of a stored job before a change.

    cursor, due: the next tick, and the time when it is due.
    since: when the job was created, or its times last changed. Earlier ticks belong to an older definition.
    paused: whether the job is paused.
    live: the number of its runs that have not ended.
    runs: the number of its ticks that have become runs.
    missed: the number of ticks that were skipped since its last run. None if there are too many to count.
    ahead: as for `ran_early`.
    switch: the last change of its times.
    backfilled: whether a backfill has run the tick before the cursor.
    """

    cursor: datetime
    due: datetime
    since: datetime
    paused: bool
    live: int
    runs: int = 0
    missed: int | None = 0
    ahead: Sequence[datetime] | None = None
    switch: Switch | None = None
    backfilled: bool = False

    def passed(self, schedule: Schedule) -> datetime | None:
        """The tick before the cursor. None if no scheduler has reached a tick of the job's present times."""
        before = previous(partial(next_tick, schedule, anchor=self.cursor), self.cursor, self.since)
        if self.switch is None:
            return before
        first = self.switch.first.astimezone(UTC)  # it need not be a tick of these times
        return None if self.cursor <= first else max(before or first, first)

    def ran(self, schedule: Schedule) -> datetime | None:
        """The latest tick that has become a run, in local time before its roll. None if a later tick was missed."""
        if (passed := self.passed(schedule)) is None:
            return self.switch and self.switch.ran
        return self.nominal(schedule, passed) if self.missed == 0 or self.backfilled else None

    def local(self, schedule: Schedule, tick: datetime) -> datetime:
        """A tick in local time. A cursor that has stayed through a change of the zone keeps its former zone."""
        return self.switch.first if self.switch and self.switch.first == tick else local(schedule, tick)

    def nominal(self, schedule: Schedule, tick: datetime) -> datetime:
        """Like `local`, before the roll."""
        return nominal(schedule, self.local(schedule, tick))


@dataclass(frozen=True, slots=True)
class Amended:
    """The plan of a change.

    settled: the runs and the skipped ticks, with the new cursor.
    ready: the due time of each run in `settled`.
    left: the number of ticks of the new definition that may become runs. None if there is no limit.
    switch: None if the times stay the same.
    """

    settled: Advance
    ready: tuple[datetime, ...] = ()
    left: int | None = None
    switch: Switch | None = None


def amend(old: Schedule | None, new: Schedule, job_id: str, state: TimingState, now: datetime) -> Amended:
    """Plans a change of a job's schedule at `now`.

    old: the old schedule. None if it cannot be computed any more.

    Raises Exhausted if the new schedule has no tick, or if the job has already used up the new `max_runs`.
    """
    if old is not None and all(getattr(old, name) == getattr(new, name) for name in RULES):
        due = _due_again(old, new, job_id, state, now)
        return Amended(Advance((), (), state.cursor, due, state.missed), left=_left(new, state.runs))
    settled, ready = _settle(old, job_id, state, now)
    # If the clock was set back, a tick that was claimed before must not run again.
    after = max(now, state.since, (old and state.passed(old)) or now)
    in_phase = old is not None and old.every is not None and new.every is not None
    anchor = state.nominal(old, state.cursor).astimezone(UTC) if old and in_phase else after
    skipped: list[Skipped] = []
    if old is None:
        switch = Switch(local(new, _first(new, after, anchor)))
    else:
        ran = state.nominal(old, settled.runs[-1].at) if settled.runs else None if settled.skipped else state.ran(old)
        skipped, switch = _Move(old, new, state, after, anchor).switch(ran)
    first = switch.first.astimezone(UTC)
    settled = replace(
        settled, skipped=(*settled.skipped, *skipped), next=first, due=due_time(new, job_id, first, first)
    )
    return Amended(settled, ready, _left(new, state.runs + len(settled.runs)), switch)


class _Move(NamedTuple):
    """A change of a schedule's times, which the new ones follow `after` an instant. `anchor` is as for `next_tick`."""

    old: Schedule
    new: Schedule
    state: TimingState
    after: datetime
    anchor: datetime

    def switch(self, ran: datetime | None) -> tuple[list[Skipped], Switch]:
        """Returns the new ticks that are skipped, and where the job goes on. `ran` is its latest run, in local time."""
        old, new, state, after, anchor = self
        period = period_of(new, after)
        if period is None or period != period_of(old, after):
            return [], Switch(local(new, _first(new, after, anchor)), ran, after, state.cursor)
        if pending := self._staying(period, ran):
            return [], Switch(pending, ran, after, state.cursor)
        skipped, coming = [], _first(new, after, anchor)
        while ran and period.is_covered(_nominal(new, coming), by=ran):
            skipped += [Skipped(coming, coming, 1, "edit", f"its {period.name} has had its run, at {rfc3339(ran)}")]
            coming = _first(new, coming, anchor)
        # A missed tick that has moved to the coming one is no gap for a backfill.
        last = Backlog(old, state.cursor, after).last() if state.cursor <= after else state.passed(old)
        moved = last is not None and period.has_both(state.nominal(old, last), _nominal(new, coming))
        until = last - timedelta.resolution if last and moved else after
        return skipped, Switch(local(new, coming), ran, until, state.cursor)

    def _staying(self, period: Period, ran: datetime | None) -> datetime | None:
        """The next tick of the old times, in local time, if the new time in its period has passed."""
        old, new, state, after, anchor = self
        following = partial(next_tick, new, anchor=anchor)
        pending = state.cursor if state.cursor > after else next_tick(old, after, state.cursor)
        passed, coming = previous(following, after + timedelta.resolution), following(after)
        if pending is None or passed is None or (coming and coming <= pending):
            return None
        named = state.nominal(old, pending)
        has_run = ran is not None and period.is_covered(named, by=ran)
        stays = named <= (new.end or named) and period.has_both(named, _nominal(new, passed)) and not has_run
        return state.local(old, pending) if stays else None


def _nominal(schedule: Schedule, tick: datetime) -> datetime:
    return nominal(schedule, local(schedule, tick))


def _first(schedule: Schedule, after: datetime, anchor: datetime) -> datetime:
    try:
        return first_tick(schedule, after, anchor)
    except UsageError as error:
        raise Exhausted(str(error)) from None


def _left(schedule: Schedule, runs: int) -> int | None:
    """Returns how many runs a schedule has left after this number."""
    if schedule.max_runs is None:
        return None
    if runs >= schedule.max_runs:
        raise Exhausted(
            f"max_runs is {schedule.max_runs}, but the schedule has already had {runs} runs: give a higher number, or cancel the job"
        )
    return schedule.max_runs - runs


def _due_again(old: Schedule, new: Schedule, job_id: str, state: TimingState, now: datetime) -> datetime:
    """Returns when the cursor is due with the new jitter. A tick that is already due stays due."""
    if old.jitter == new.jitter or state.due <= now:
        return state.due
    return due_time(new, job_id, state.cursor, state.cursor)


def _settle(
    old: Schedule | None, job_id: str, state: TimingState, now: datetime
) -> tuple[Advance, tuple[datetime, ...]]:
    """Settles the ticks up to now. Returns the plan, which does not have the new cursor yet, and the due time of each run."""
    if state.cursor > now:
        return Advance((), (), None, None, state.missed), ()
    if old is None:
        skipped = Skipped(state.cursor, state.cursor, 1, "edit", "its schedule could not be computed")
    elif state.paused:
        backlog = Backlog(
            old, state.cursor, now if old.end is None or old.rolls else max(state.cursor, min(now, old.end))
        )
        why = "the job was paused when its schedule changed"
        skipped = Skipped(backlog.cursor, backlog.last(), backlog.count(), "edit", why)
    else:
        return _claimed(old, job_id, state, now)
    return Advance((), (skipped,), None, None, sum_missed(state.missed, skipped.count)), ()


def _claimed(old: Schedule, job_id: str, state: TimingState, now: datetime) -> tuple[Advance, tuple[datetime, ...]]:
    """Settles ticks as claims just before the change would do, and adds a tick that is still waiting for its jitter."""
    left, missed = old.max_runs and old.max_runs - state.runs, state.missed
    plan = advance_all(old, job_id, state.cursor, state.due, now, live=state.live, left=left, missed=missed)
    runs = tuple(run for run in plan.runs if not ran_early(run.at, state.ahead))
    ready, missed = (now,) * len(runs), plan.missed
    if plan.next is not None and plan.due is not None and plan.next <= now and not ran_early(plan.next, state.ahead):
        # This tick is due only when its jitter ends, and the current runs may have ended by then. So the overlap policy
        # does not skip it, and it waits for those runs.
        runs, ready, missed = (*runs, new_run(old, plan.next, missed)), (*ready, plan.due), 0
    return Advance(runs, plan.skipped, None, None, missed), ready
