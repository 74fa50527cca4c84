"""Recomputes stored ticks after a time zone or a calendar has changed, or the store's clock was set back. Pure.

The store keeps a `zone_mark` with each tick that follows a local clock. It has the release of the IANA time zone
database that computed the tick, and the zone's UTC offset at the tick in seconds, such as `2026b 7200`. With a
calendar, the mark goes on with the calendar's stamp, the release of `holidays`, and the first local time before any
roll that has not had its run.

The mark lets processes with different releases share a store. The newest release wins: a process with an older release does not
change ticks that a newer one computed.
"""

from collections.abc import Collection, Sequence
from datetime import date, datetime, timedelta
from functools import partial
from typing import NamedTuple

from rota.sched.timing.due_ticks import due_time
from rota.sched.timing.ticks import next_tick, nominal_times, previous, recomputed, ticks_after
from rota.sched.timing.zones import period, zone, zone_source
lazy from rota.sched.timing.calendars import Calendar
lazy from rota.sched.timing.schedule import Schedule

MOST_RAN = 2000
"""After the clock was set back, a schedule steps over at most this many ticks that have run."""


class _Mark(NamedTuple):
    zone_release: str = ""
    offset: str = ""
    calendar: str = ""
    pending: str = ""

    @classmethod
    def read(cls, mark: str | None) -> _Mark:
        return cls(*(mark or "").split(" "))

    def is_current(self, calendar: Calendar) -> bool:
        stamp, _, release = self.calendar.partition("@")
        return stamp == calendar.stamp and release >= calendar.release


def calendar_mark(calendar: Calendar) -> str:
    """The part of a mark that names the state of a calendar."""
    return f"{calendar.stamp}@{calendar.release}"


def zone_mark(schedule: Schedule, tick: datetime) -> str | None:
    """Returns the mark for a tick that this process has computed. None if neither a zone's rule nor a calendar applies."""
    if schedule.calendar is None and (schedule.tz == "UTC" or schedule.step):
        return None
    mark = f"{zone_source().iana} {period(schedule.tz, tick).offset.total_seconds():.0f}"
    if schedule.days is None:
        return mark
    return f"{mark} {calendar_mark(schedule.days)} {_origins(schedule, tick)[0].isoformat()}"


def kept_from(schedule: Schedule, tick: datetime, mark: str | None) -> date | None:
    """Returns the date before the roll of a stored tick that a change of its calendar has left in its place. Otherwise None."""
    if not schedule.rolls or not (pending := _Mark.read(mark).pending):
        return None
    named = datetime.fromisoformat(pending).date()
    if named == tick.astimezone(zone(schedule.tz)).date() or named == nominal_times(schedule, tick)[0].date():
        return None
    return None if next_tick(schedule, tick - timedelta.resolution, tick) == tick else named


def by_current_rules(schedule: Schedule, tick: datetime, mark: str | None, now: datetime) -> datetime | None:
    """Recomputes a stored tick with this process's zone rules and the schedule's calendar, unless its mark is current.

    None if the calendar has closed all the days that the schedule had left.
    """
    if schedule.calendar is None and (schedule.tz == "UTC" or schedule.step):
        return tick
    was = _Mark.read(mark)
    if schedule.days is not None and was.pending and not was.is_current(schedule.days):
        offset = timedelta(seconds=int(was.offset)) - period(schedule.tz, tick).offset
        return _by_calendar(schedule, tick + offset, datetime.fromisoformat(was.pending), now)
    if schedule.tz == "UTC" or was.zone_release >= zone_source().iana:
        return tick
    if schedule.days is not None and was.offset and period(schedule.tz, tick).offset.total_seconds() == int(was.offset):
        return tick  # it may have stayed on a closed day
    return recomputed(schedule, tick, timedelta(seconds=int(was.offset)) if was.offset else None, now)


def _by_calendar(schedule: Schedule, tick: datetime, pending: datetime, now: datetime) -> datetime | None:
    """Moves a stored tick after its calendar has changed, by the rule for edits (edit.py).

    pending: the first nominal time that has not had its run. No earlier one runs again, wherever it lies now. If its new time has
        passed, the tick stays, unless that time has had a run for an earlier one.
    """
    after = min(now, tick - timedelta.resolution)
    later = ticks_after(schedule, after, tick)
    if schedule.roll == "skip":
        return next(later, None)
    coming = next((each for each in later if _origins(schedule, each)[-1] >= pending), None)
    if coming is not None and _origins(schedule, coming)[0] <= pending:
        return coming
    passed = previous(partial(next_tick, schedule, anchor=tick), after + timedelta.resolution)
    if passed is not None and _origins(schedule, passed)[0] >= pending:
        return min(tick, coming or tick)
    return coming


def _origins(schedule: Schedule, tick: datetime) -> list[datetime]:
    """The local times for which a tick runs, whatever its calendar says. A business day runs for its month."""
    found = nominal_times(schedule, tick)
    return found if schedule.business_day is None else [found[0].replace(day=1)]


def after_set_back(schedule: Schedule, tick: datetime, now: datetime, ran: Collection[datetime]) -> datetime:
    """Returns the next tick of a schedule after the clock was set back to `now`.

    tick: the stored next tick.
    ran: the first ticks after now that have already run, up to MOST_RAN.

    No tick runs twice, so the schedule steps over those. An interval without a start continues within one interval
    instead. Its ticks move by a microsecond, so that they differ from the ticks that have already run.
    """
    if schedule.start is None and (step := schedule.step):
        steps = (tick - now) // step
        return tick - steps * step + timedelta.resolution if steps > 0 else tick
    first, done = next_tick(schedule, now, tick), set(ran)
    while first is not None and first in done:
        first = next_tick(schedule, first, tick)
    known_until = min(tick, max(ran)) if len(ran) >= MOST_RAN else tick
    return first if first is not None and first < known_until else tick


def ran_early(tick: datetime, ahead: Sequence[datetime] | None) -> bool:
    """Whether a tick has already run while the clock was ahead. `ahead` is the range of these ticks, without its end."""
    return bool(ahead and ahead[0] <= tick < ahead[1])


def corrected(  # noqa: PLR0913, PLR0917 - the state of the job
    schedule: Schedule,
    job_id: str,
    tick: datetime,
    due: datetime,
    now: datetime,
    mark: str | None,
    ran: Collection[datetime] = (),
    *,
    back: bool,
) -> tuple[datetime, datetime, str | None]:
    """Returns the correct next tick of a job, its due time, and its zone mark.

    back: whether the clock was set back to `now`. Otherwise newer zone rules or a changed calendar may have moved the tick.
    ran: as for `after_set_back`.
    """
    new = after_set_back(schedule, tick, now, ran) if back else by_current_rules(schedule, tick, mark, now)
    if new is None or (
        new == tick and back
    ):  # without a tick, the mark stays outdated, and the claim ends the schedule
        return tick, due, mark
    new_due = due if new == tick else due_time(schedule, job_id, new, new)
    return new, new_due, _renewed(schedule, new, mark) if not back else zone_mark(schedule, new) or zone_source().iana


def _renewed(schedule: Schedule, tick: datetime, mark: str | None) -> str:
    """The mark of a recomputed tick. It keeps what is pending, and the releases that are newer than those of this process."""
    was, new = _Mark.read(mark), _Mark.read(zone_mark(schedule, tick) or zone_source().iana)
    if was.pending and schedule.days is not None:
        calendar = was.calendar if was.is_current(schedule.days) else new.calendar
        new = _Mark(max(was.zone_release, new.zone_release), new.offset, calendar, was.pending)
    return " ".join(new).rstrip()
