"""Warnings about schedules that are valid, but may not do what the user intended. Pure."""

from __future__ import annotations

from typing import TYPE_CHECKING

from rota.sched.timing.cron import Cron, parse

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from rota.sched.timing.schedule import Schedule

_WEEKS = {"1-7": 1, "8-14": 2, "15-21": 3, "22-28": 4}


def advice(schedule: Schedule) -> list[str]:
    """Returns a sentence for each common surprise: uneven steps, two restricted day fields, and policies without effect."""
    if schedule.cron is None:
        return []
    cron, fields = parse(schedule.cron), schedule.cron.split()
    # Skips macros such as @daily.
    surprises = [*_day_rule(cron, fields), *_steps(cron, fields)] if len(fields) > 1 else []
    return [*surprises, *_without_effect(schedule, cron), *_reversed_sign(schedule.tz)]


def _steps(cron: Cron, fields: list[str]) -> Iterator[str]:
    """Warns about steps that do not divide their field evenly: `*/45` fires at minutes 0 and 45, not every 45 minutes."""
    minute, hour = fields[-5:-3]
    for field, name, whole, values in ((minute, "minute", 60, cron.minutes), (hour, "hour", 24, cron.hours)):
        step = _step(field)
        if whole % step:
            yield (
                f"{field} in the {name} field fires at {name} {_listed(values)}: "
                f"for a run every {step} {name}s, use an interval ({step}{name[0]}) instead of a cron expression"
            )
    if minute == "*" and _step(hour) > 1:
        once = " ".join([*fields[:-5], "0", *fields[-4:]])
        yield (
            f"* {hour} fires every minute during hour {_listed(cron.hours)}: for one run in each of these hours, "
            f"write {once!r}"
        )


def _step(field: str) -> int:
    """The n of `*/n`; 1 for any other field."""
    star, _, step = field.partition("/")
    return int(step) if star == "*" and step.isdigit() else 1


def _listed(values: Sequence[int]) -> str:
    *first, last = map(str, values)
    return f"{', '.join(first)} and {last}" if first else last


def _day_rule(cron: Cron, fields: list[str]) -> Iterator[str]:
    days, weekdays = fields[-3], fields[-1]
    if {"*", "?"} & {days, weekdays}:
        return
    if cron.dates.star or cron.weekdays.star:
        yield f"day of month {days} and day of week {weekdays} must both hold, because one of them begins with '*'"
        return
    both = ""
    if days in _WEEKS and "," not in weekdays and "-" not in weekdays:
        nth = " ".join([*fields[:-3], "*", fields[-2], f"{weekdays}#{_WEEKS[days]}"])
        both = f"; if you mean both, write {nth!r}"
    yield f"day of month {days} or day of week {weekdays}: it fires when either matches, as in cron{both}"


def _without_effect(schedule: Schedule, cron: Cron) -> Iterator[str]:
    given = [
        n for n, default in (("dst_gap", "run_after"), ("dst_overlap", "first")) if getattr(schedule, n) != default
    ]
    if given and not cron.fixed:
        yield f"{' and '.join(given)} has no effect: with a wildcard minute or hour, the schedule follows elapsed time across clock changes"


def _reversed_sign(tz: str) -> Iterator[str]:
    hours = tz.removeprefix("Etc/GMT")
    if hours[:1] in {"+", "-"} and int(hours):
        yield f"{tz} is UTC{-int(hours):+}, because the sign of such names is reversed"
