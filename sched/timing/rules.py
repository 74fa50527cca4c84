"""Composes the local times of a schedule from its fields. Pure."""

from datetime import date, datetime, timedelta
from functools import lru_cache
from typing import NamedTuple

from rota.sched.base.errors import UsageError
from rota.sched.timing.cron import Cron, parse
from rota.sched.timing.roll_ticks import BusinessDay, Rolled
from rota.sched.timing.times import SECOND, Between, Days, Expressions, Months, Times, Without
from rota.sched.timing.zones import zone
lazy from rota.sched.timing.calendars import Calendar
lazy from rota.sched.timing.rrule import recurrence
lazy from rota.sched.timing.schedule import Schedule
lazy from rota.sched.timing.schedule_policies import DstGap, DstOverlap, Roll

_MARGIN = 3
"""The days by which a local date can differ from that in UTC, with the day that a search near a clock change looks back."""


class Rule(NamedTuple):
    """All that determines the ticks of a schedule that follows a local clock. Many jobs share the same rule.

    fixed: whether it names times of day. Otherwise it follows elapsed time through a clock change.
    with_seconds: whether its times can lie between whole minutes.
    until: the last instant of a recurrence rule, which local time cannot express in a repeated hour.
    """

    times: Times
    fixed: bool
    with_seconds: bool
    tz: str
    dst_gap: DstGap
    dst_overlap: DstOverlap
    until: datetime | None = None


class Rules(NamedTuple):
    """The rules of a schedule.

    whole: has all its times.
    parts: the same, or two rules if only some of its cron expressions name times of day.
    """

    whole: Rule
    parts: tuple[Rule, ...]


class _Fields(NamedTuple):
    """The fields of a schedule that its rules depend on. Schedules that differ only in others share their rules and ticks.

    origin: the start or the anchor of an interval or a recurrence rule.
    waits: whether the origin is no tick.
    first, last: the bounds of the times before a roll.
    """

    expressions: tuple[str, ...]
    every: float | None
    months: int | None
    rrule: str | None
    origin: datetime | None
    waits: bool
    tz: str
    dst_gap: DstGap
    dst_overlap: DstOverlap
    exclude: tuple[str, ...]
    calendar: Calendar | None
    roll: Roll | None
    business_day: int | None
    first: datetime | None
    last: datetime | None


def rules_of(schedule: Schedule, since: datetime) -> Rules:
    """Returns the rules for the ticks from about this instant on. Raises UsageError if the schedule is not bound to its calendar."""
    schedule.check_for_job()
    if schedule.calendar is not None and schedule.days is None:
        raise UsageError(
            f"calendar {schedule.calendar!r} is no code, which is in capitals like 'DE-BE', so only a store can know it: "
            "use client.next_ticks for a stored schedule, or give the calendar itself, which app.calendar returns"
        )
    origin = None if schedule.cron else schedule.start or schedule.anchored(since).anchor
    first, last = (schedule.start, schedule.end) if schedule.rolls else (None, None)
    if first is not None and (origin or first.date() < _left_behind(schedule.days, schedule.exclude, since.date())):
        first = None
    when = (
        schedule.expressions,
        schedule.every,
        schedule.months,
        schedule.rrule,
        origin,
        origin != schedule.start and bool(origin),
    )
    days = schedule.exclude, schedule.days, schedule.roll, schedule.business_day, first, last
    return _rules(_Fields(*when, schedule.tz, schedule.dst_gap, schedule.dst_overlap, *days))


@lru_cache(maxsize=1024)
def _left_behind(calendar: Calendar, exclude: tuple[str, ...], today: date) -> date:
    """A start before this date no longer matters, because an open day lies between: no earlier time can roll past that."""
    days = (today - timedelta(days=back) for back in range(_MARGIN, 30))
    found = next((day for day in days if calendar.is_open(day) and day.isoformat() not in exclude), None)
    return date.min if found is None else found - timedelta(days=_MARGIN)


@lru_cache(maxsize=32_768)
def _rules(fields: _Fields) -> Rules:
    def rule(times: Times, *, fixed: bool = True, with_seconds: bool = True) -> Rule:
        until = getattr(times, "until", None) if fields.roll in {None, "skip"} else None
        return Rule(
            _on_its_days(times, fields), fixed, with_seconds, fields.tz, fields.dst_gap, fields.dst_overlap, until
        )

    def of(group: tuple[Cron, ...]) -> Rule:
        fixed, with_seconds = all(each.fixed for each in group), any(each.with_seconds for each in group)
        return rule(Expressions(group), fixed=fixed, with_seconds=with_seconds)

    crons = tuple(map(parse, fields.expressions))
    whole = of(crons) if fields.origin is None else rule(_from_origin(fields, _wall(fields.origin, fields.tz)))
    groups = [tuple(each for each in crons if each.fixed == fixed) for fixed in (True, False)]
    return Rules(whole, tuple(map(of, groups)) if all(groups) else (whole,))


def _from_origin(fields: _Fields, origin: datetime) -> Times:
    """The times of an interval or a recurrence rule. An interval without a start first waits for one interval."""
    if fields.rrule is not None:
        return recurrence(fields.rrule, origin, fields.tz)
    times = Months(origin, fields.months) if fields.months else Days(origin, timedelta(seconds=fields.every or 0))
    return Between(times, origin + SECOND, None) if fields.waits else times


def _on_its_days(times: Times, fields: _Fields) -> Times:
    calendar, without = fields.calendar, frozenset(map(date.fromisoformat, fields.exclude))
    if calendar is not None and fields.business_day is not None:
        times = BusinessDay(times, calendar, fields.business_day)
    if without:
        times = Without(times, without)
    if fields.first or fields.last:
        last = fields.last and _wall(fields.last.replace(microsecond=0), fields.tz)
        times = Between(times, fields.first and _wall(fields.first, fields.tz), last)
    return times if calendar is None or fields.roll is None else Rolled(times, calendar, fields.roll, without)


def _wall(instant: datetime, tz: str) -> datetime:
    """The first whole second of local time at or after an instant."""
    local = instant.astimezone(zone(tz)).replace(tzinfo=None, fold=0)
    return local.replace(microsecond=0) + SECOND if local.microsecond else local
