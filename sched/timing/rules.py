"""Composes the local times of a schedule from its fields. Pure."""

from datetime import date, datetime, timedelta
from functools import lru_cache
from typing import NamedTuple

from rota.sched.base.errors import UsageError
from rota.sched.timing.business_days import BusinessDay, Rolled
from rota.sched.timing.cron import parse
from rota.sched.timing.times import SECOND, Between, Days, Expressions, Months, Times, Without
from rota.sched.timing.zones import zone
lazy from rota.sched.timing.calendars import Calendar
lazy from rota.sched.timing.policies import DstGap, DstOverlap
lazy from rota.sched.timing.rrule import recurrence
lazy from rota.sched.timing.schedule import Schedule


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


def rules_of(schedule: Schedule) -> Rules:
    """Raises UsageError if the schedule is not bound to its calendar."""
    return _rules(schedule, schedule.days)


@lru_cache(maxsize=32_768)
def _rules(schedule: Schedule, calendar: Calendar | None) -> Rules:
    if schedule.calendar is not None and calendar is None:
        raise UsageError(
            f"calendar {schedule.calendar!r} is no code of a country, region or exchange, so only a store can know it: "
            "use client.next_ticks for a stored schedule, or give the calendar itself, which app.calendar returns"
        )

    def rule(times: Times, *, fixed: bool = True, with_seconds: bool = True) -> Rule:
        times = _on_its_days(times, schedule, calendar)
        return Rule(times, fixed, with_seconds, schedule.tz, schedule.dst_gap, schedule.dst_overlap)

    if schedule.cron is None:
        times = _from_origin(schedule)
        whole = rule(times)._replace(until=None if schedule.rolls else getattr(times, "until", None))
        return Rules(whole, (whole,))
    crons = tuple(map(parse, schedule.expressions))
    groups = [crons, *(tuple(each for each in crons if each.fixed == fixed) for fixed in (True, False))]
    whole, *parts = (
        rule(Expressions(group), fixed=all(each.fixed for each in group), with_seconds=any(each.with_seconds for each in group))
        for group in groups
        if group
    )  # fmt: skip
    return Rules(whole, tuple(parts))


def _from_origin(schedule: Schedule) -> Times:
    """The times of an interval or a recurrence rule. An interval without a start first waits for one interval."""
    begin = schedule.start or schedule.anchor
    assert begin is not None
    origin = _wall(begin, schedule.tz)
    if schedule.rrule is not None:
        return recurrence(schedule.rrule, origin, schedule.tz)
    times = Months(origin, schedule.months) if schedule.months else Days(origin, timedelta(seconds=schedule.every or 0))
    return times if schedule.start else Between(times, origin + SECOND, None)


def _on_its_days(times: Times, schedule: Schedule, calendar: Calendar | None) -> Times:
    without = frozenset(map(date.fromisoformat, schedule.exclude))
    if calendar is not None and schedule.business_day is not None:
        times = BusinessDay(times, calendar, schedule.business_day)
    if without:
        times = Without(times, without)
    if schedule.rolls and (schedule.start or schedule.end):
        last = schedule.end and _wall(schedule.end.replace(microsecond=0), schedule.tz)
        times = Between(times, schedule.start and _wall(schedule.start, schedule.tz), last)
    return times if calendar is None or schedule.roll is None else Rolled(times, calendar, schedule.roll, without)


def _wall(instant: datetime, tz: str) -> datetime:
    """The first whole second of local time at or after an instant."""
    local = instant.astimezone(zone(tz)).replace(tzinfo=None, fold=0)
    return local.replace(microsecond=0) + SECOND if local.microsecond else local
