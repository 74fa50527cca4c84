"""Parses cron expressions and finds their next match, in local wall time. Pure.

The fields are minute, hour, day of month, month, day of week. If there are six, the first is seconds. This module knows neither
zones nor clock changes: ticks.py applies them. The rule for days is vixie cron's: if both day fields are restricted, a day has to
match only one of them. But if one of them begins with `*` (such as `*/2`), it has to match both.

The search proceeds month by month. It caches the matching days of each month, and finds the time of day by bisection. It gives up
after `YEARS` years.
"""

import re
from bisect import bisect_left, bisect_right
from calendar import monthrange
from dataclasses import dataclass
from datetime import datetime
from functools import lru_cache

from rota.sched.base.errors import UsageError
from rota.sched.timing.cron_fields import FIELDS, LAST, Field, read_field

# Recognizes expressions of other schedulers, and suggests the form that works here.
# Quartz, AWS and similar schedulers use `?`, a year field, and weekday numbers that start with Sunday as 1. Rota does not guess: it
# rejects numbers that would silently mean another day.

_DAYS = ("sun", "mon", "tue", "wed", "thu", "fri", "sat")
_WORDS = {
    "@reboot": "a cluster of schedulers has no reboot",
    "@every": "use an interval (every) instead of a cron expression",
}


def _refusal(expression: str) -> str | None:
    """Explains why an expression of another scheduler is rejected. None for any other text. `expression` is in lower case."""
    first, _, rest = expression.partition(" ")
    if first in _WORDS:
        return f"has {first}, which is not supported: {_WORDS[first]}"
    if first.startswith(("tz=", "cron_tz=")):
        return f"contains a time zone: write {rest.strip()!r}, and set the schedule's zone with tz"
    if expression.startswith(("rate(", "at(")):
        return "is in AWS's form: use an interval (every) for rate(), and a time (at) for at()"
    if expression.startswith("cron("):
        fields = expression.removeprefix("cron(").removesuffix(")").split()
        form = repr(_form(fields[:5])) if len(fields) > 4 else "only the five fields"
        return f"is in AWS's form: write {form}{_year(fields[5:])}"
    return _of_fields(expression.split())


def _of_fields(fields: list[str]) -> str | None:
    if len(fields) == 7:
        return f"has 7 fields, and a year field is not supported: write {_form(fields[:6])!r}{_year(fields[6:])}"
    if "?" in fields[-3:] and any(character.isdigit() for character in fields[-1].partition("#")[0]):
        return f"has Quartz's '?', where weekday 1 is Sunday (here it is Monday): write {_form(fields)!r}"
    if "?" in fields[-2:-1] and len(fields) == 6:
        return f"has AWS's field order, with a year at the end: write {_form(fields[:5])!r}{_year(fields[5:])}"
    return None


def _form(fields: list[str]) -> str:
    """Translates fields to Rota's form: `*` instead of `?`, and names instead of Quartz's weekday numbers."""
    quartz = fields if "?" not in fields else [*fields[:-1], re.sub(r"(?<![#/\d])[1-7](?!\d)", _name, fields[-1])]
    return " ".join("*" if field == "?" else field for field in quartz)


def _name(number: re.Match[str]) -> str:
    return _DAYS[int(number[0]) - 1]


def _year(rest: list[str]) -> str:
    return "" if rest in ([], ["*"]) else f", and limit it to the years {rest[0]} with start and end"


MACROS = {
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
    "@monthly": "0 0 1 * *",
    "@weekly": "0 0 * * 0",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@hourly": "0 * * * *",
}
YEARS = 40
"""The most years that a search covers. 29 February falls on each weekday at least once in 40 years."""


@dataclass(frozen=True, slots=True, eq=False)
class Cron:
    """A parsed expression. `parse` returns the same object for the same text, so expressions are compared by identity.

    fixed: neither the hour nor the minute begins with `*`, so the expression names times of day.
    with_seconds: the expression has six fields.
    """

    text: str
    seconds: tuple[int, ...]
    minutes: tuple[int, ...]
    hours: tuple[int, ...]
    dates: Field
    months: frozenset[int]
    weekdays: Field
    fixed: bool
    with_seconds: bool


@lru_cache(maxsize=16_384)
def parse(text: str) -> Cron:
    """Parses an expression. Raises UsageError if it is invalid or never fires."""
    written = _split(text)
    names = FIELDS[-len(written) :]
    try:
        fields = [read_field(name, field) for name, field in zip(names, written, strict=True)]
    except UsageError as error:
        raise UsageError(f"cron expression {text!r}: {error}") from None
    minute, hour, dates, months, weekdays = fields[-5:]
    cron = Cron(
        text,
        tuple(sorted(fields[0].values)) if len(fields) == 6 else (0,),
        tuple(sorted(minute.values)),
        tuple(sorted(hour.values)),
        dates,
        months.values,
        weekdays,
        fixed=not (minute.star or hour.star),
        with_seconds=len(fields) == 6,
    )
    _check_that_it_fires(cron, *written[-3:])
    return cron


def _split(text: str) -> list[str]:
    expression = text.strip().lower()
    if why := _refusal(expression):
        raise UsageError(f"cron expression {text!r} {why}")
    if expression.startswith("@") and expression not in MACROS:
        raise UsageError(f"cron expression {text!r}: use one of {', '.join(MACROS)}")
    fields = MACROS.get(expression, expression).split()
    if len(fields) not in {5, 6}:
        raise UsageError(
            f"cron expression {text!r} has {len(fields)} fields: write minute, hour, day of month, month, day of week "
            "(with six, seconds first)"
        )
    *front, day, month, weekday = fields
    return [*front, "*" if day == "?" else day, month, "*" if weekday == "?" else weekday]


def _check_that_it_fires(cron: Cron, day: str, month: str, weekday: str) -> None:
    if next_match(cron, datetime(2024, 1, 1)) is None:  # noqa: DTZ001 - wall time has no zone here
        on = "" if weekday == "*" else f" on day of week {weekday}"
        raise UsageError(
            f"cron expression {cron.text!r} never fires: month {month} has no day {day}{on}; "
            "for a schedule that only runs by hand, give it any valid time, then `rota pause` and `rota trigger` it"
        )


def next_match(cron: Cron, after: datetime) -> datetime | None:
    """Returns the first matching local time after `after`. None if there is none within `YEARS` years.

    after: a naive datetime in whole seconds.
    """
    year, month, today = after.year, after.month, after.day
    last_year = min(after.year + YEARS, 9999)
    while year <= last_year:
        for day in days_of(cron, year, month):
            if day < today:
                continue
            found = _next_time(cron, after) if day == today else (cron.hours[0], cron.minutes[0], cron.seconds[0])
            if found is not None:
                return datetime(year, month, day, *found)  # noqa: DTZ001
        today = 0
        year, month = (year, month + 1) if month < 12 else (year + 1, 1)
    return None


def _next_time(cron: Cron, after: datetime) -> tuple[int, int, int] | None:
    """Returns the first matching time on the day of `after` that is later than `after`. None if there is none."""
    hours, minutes, seconds = cron.hours, cron.minutes, cron.seconds
    for hour in hours[bisect_left(hours, after.hour) :]:
        if hour > after.hour:
            return hour, minutes[0], seconds[0]
        for minute in minutes[bisect_left(minutes, after.minute) :]:
            if minute > after.minute:
                return hour, minute, seconds[0]
            for second in seconds[bisect_right(seconds, after.second) :]:
                return hour, minute, second
    return None


def days_of(cron: Cron, year: int, month: int) -> tuple[int, ...]:
    """Returns the matching days of a month, in order."""
    return _days(cron.dates, cron.weekdays, year, month) if month in cron.months else ()


@lru_cache(maxsize=65_536)
def _days(dates: Field, weekdays: Field, year: int, month: int) -> tuple[int, ...]:
    first, length = monthrange(year, month)
    days = range(1, length + 1)
    by_date = {length if day == LAST else day for day in dates.values}
    by_date |= {_working_day(first, length, length if day == LAST else day) for day in dates.near}
    by_weekday = {day for day in days if (first + day) % 7 in weekdays.values}
    for weekday, number in weekdays.nth:
        each = [day for day in days if (first + day) % 7 == weekday]
        by_weekday |= set(each[-1:] if number == LAST else each[number - 1 : number])
    chosen = by_date & by_weekday if dates.star or weekdays.star else by_date | by_weekday
    return tuple(day for day in days if day in chosen)


def _working_day(first: int, length: int, day: int) -> int:
    """Returns the nearest weekday (Monday to Friday) to `day` in the same month. 0 if the month has no such day."""
    if day > length:
        return 0
    weekday = (first + day - 1) % 7
    if weekday == 5:
        return day - 1 if day > 1 else 3
    if weekday == 6:
        return day + 1 if day < length else day - 2
    return day
