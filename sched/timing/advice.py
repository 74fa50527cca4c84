"""Warnings about schedules that are valid, but may not do what the user intended."""

from calendar import month_name, monthrange
from collections.abc import Collection, Iterator, Sequence
from datetime import date, datetime
from itertools import pairwise

from rota.sched.base.user_warnings import warn_user
from rota.sched.timing.cron import Cron, days_of, parse
from rota.sched.timing.cron_fields import LAST
from rota.sched.timing.schedule import Schedule
from rota.sched.timing.ticks import MOST_TICKS, first_ticks
from rota.sched.timing.zones import zone

_WEEKS = {"1-7": 1, "8-14": 2, "15-21": 3, "22-28": 4}
_WEEKLY = 4
"""An expression that fires on fewer days of a month counts as monthly. Days that are closer than this replace each other."""
_REMEDY = "add the coming dates, or for holidays give a calendar with roll 'skip'"


def advice(schedule: Schedule) -> list[str]:
    """Returns a sentence for each common surprise: uneven steps, days that months lack, two day fields, and idle policies."""
    if schedule.cron is None:
        return []
    found: list[str] = []
    for expression in schedule.expressions:
        cron, fields = parse(expression), expression.split()
        if len(fields) > 1:  # no macro such as @daily
            found += [*_day_rule(cron, fields), *_steps(cron, fields), *_short_months(cron, fields)]
    return [*dict.fromkeys(found), *_without_effect(schedule), *_reversed_sign(schedule.tz)]


def exclusion_advice(schedule: Schedule, now: datetime) -> list[str]:
    """Returns a sentence if `exclude` has run out, or if it removes a monthly run or all runs of a month."""
    if schedule.cron is None or not schedule.exclude or schedule.calendar:
        return []
    crons, tz = [*map(parse, schedule.expressions)], zone(schedule.tz)
    first = max(now, schedule.start or now).astimezone(tz).date()
    last = schedule.end.astimezone(tz).date() if schedule.end else date.max
    if schedule.max_runs and schedule.max_runs <= MOST_TICKS:
        ticks = first_ticks(schedule, now, schedule.max_runs)
        last = ticks[-1].astimezone(tz).date() if len(ticks) == schedule.max_runs else last
    excluded = set(map(date.fromisoformat, schedule.exclude))
    if max(excluded) < first:
        return [f"exclude has no date after {max(excluded)}, so it skips nothing any more: {_REMEDY}"]

    def is_lost(day: date) -> bool:
        days = {day.replace(day=each) for cron in crons for each in days_of(cron, day.year, day.month)}
        replaced = any(len(days) >= _WEEKLY or abs(other - day).days < _WEEKLY for other in days - excluded)
        return first <= day <= last and day in days and not replaced

    if not (lost := sorted(filter(is_lost, excluded))):
        return []
    dates = _listed(lost if len(lost) <= 3 else [*lost[:2], f"{len(lost) - 2} later dates"])
    remedy = "to move the run instead, give a calendar that is closed on such days, and roll 'previous' or 'next'"
    return [
        f"exclude skips the run of {schedule.cron!r} on {dates}, and no other day of the month replaces it: {remedy}"
    ]


def warn_of_exclusions(name: str, when: object, now: datetime) -> None:
    """Warns whoever submits, declares or changes a schedule."""
    for sentence in exclusion_advice(when, now) if isinstance(when, Schedule) else ():
        warn_user(f"schedule {name}: {sentence}")


def _short_months(cron: Cron, fields: list[str]) -> Iterator[str]:
    """Warns if some months lack the last day that the expression names. Consecutive days, as in `28-31`, count as their first."""
    named = cron.dates.values | cron.dates.near
    if LAST in named or cron.dates.star or "/" in fields[-3] or not cron.weekdays.star:
        return
    day = max(each for each in named if each - 1 not in named)
    if short := [month for month in sorted(cron.months) if monthrange(2001, month)[1] < day]:
        months = _listed([month_name[month] for month in short]) + " outside leap years" * (day == 29)
        last = "LW for the last weekday" if day in cron.dates.near else "L for the last day"
        yield f"there is no day {day} in {months}, so that run is left out: write {last} of each month"


def _steps(cron: Cron, fields: list[str]) -> Iterator[str]:
    """Warns about steps that do not divide their field evenly: `*/45` fires at minutes 0 and 45, not every 45 minutes."""
    second, minute, hour, day, month, weekday = ["0", *fields][-6:]
    if 12 % (step := _step(month, cron.months, range(1, 13))):
        yield (
            f"{month} in the month field fires in month {_listed(sorted(cron.months))} of each year, and not every {step} "
            "months: a step starts over each year, so list the months that you mean, or let the handler skip runs"
        )
    if (step := _step(day, cron.dates.values, range(1, 32))) > 1 and weekday in {"*", "?"}:
        yield (
            f"{day} in the day field fires on day {_listed(sorted(cron.dates.values))} of each month: "
            f"for a run every {step} days, use an interval ({step}d) instead of a cron expression"
        )
    times = ((second, "second", 60, cron.seconds), (minute, "minute", 60, cron.minutes), (hour, "hour", 24, cron.hours))
    for field, name, whole, values in times:
        step = _step(field, values, range(whole))
        if whole % step:
            yield (
                f"{field} in the {name} field fires at {name} {_listed(values)}: "
                f"for a run every {step} {name}s, use an interval ({step}{name[0]}) instead of a cron expression"
            )
    for at, unit, larger, values in ((-5, "minute", "hour", cron.hours), (-6, "second", "minute", cron.minutes)):
        # With neighbouring values, a range is probably meant.
        if fields[at : at + 1] in (["*"], ["*/1"]) and all(b - a > 1 for a, b in pairwise(values)):
            once = " ".join([*fields[:at], "0", *fields[at + 1 :]])
            yield (
                f"{fields[at]} {fields[at + 1]} fires every {unit} during {larger} {_listed(values)}: for one run in each of these {larger}s, "
                f"write {once!r}"
            )


def _step(field: str, values: Collection[int], whole: range) -> int:
    """The n of a step that is open, as in `*/n` or `5/n`, or whose range leaves nothing out. 1 for any other field."""
    span, _, step = field.partition("/")
    if not (step.isdigit() and values) or "," in span:
        return 1
    is_whole = min(values) <= 1 and max(values) + int(step) not in whole
    return int(step) if is_whole or "-" not in span else 1


def _listed(values: Sequence[object]) -> str:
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


def _without_effect(schedule: Schedule) -> Iterator[str]:
    given = [
        n for n, default in (("dst_gap", "run_after"), ("dst_overlap", "first")) if getattr(schedule, n) != default
    ]
    if given and not any(parse(each).fixed for each in schedule.expressions):
        yield f"{' and '.join(given)} has no effect: with a wildcard minute or hour, the schedule follows elapsed time across clock changes"


def _reversed_sign(tz: str) -> Iterator[str]:
    hours = tz.removeprefix("Etc/GMT")
    if hours[:1] in {"+", "-"} and int(hours):
        yield f"{tz} is UTC{-int(hours):+}, because the sign of such names is reversed"
