"""Checks the arguments of a schedule that name its days, and gives them their stored form. Pure."""

import re
from collections.abc import Iterable, Sequence
from contextlib import suppress
from datetime import date

from rota.sched.base.arguments import check_text, quoted
from rota.sched.base.errors import UsageError
from rota.sched.base.user_warnings import warn_user
from rota.sched.timing.cron import parse
from rota.sched.timing.cron_fields import short_names

LONGEST = 1_000
"""The longest expression or name, in characters."""
_MOST_EXPRESSIONS = 50
_MONTHS = re.compile(r"p?([0-9]{1,4}) ?(?:(mos?|mons?|months?)|y|yrs?|years?)|p([0-9]{1,4})m")
_CHOOSES_DAYS = re.compile(r"WEEKLY|DAILY.*INTERVAL=(?!1\b)|BY(DAY|MONTHDAY|YEARDAY|WEEKNO|SETPOS)")


def months_in(interval: object) -> int | None:
    """Returns the months of an interval such as "1mo", "2 years" or "P3M". None for any other value."""
    found = _MONTHS.fullmatch(interval.strip().lower()) if isinstance(interval, str) else None
    return None if found is None else int(found[3] or 0) or int(found[1] or 0) * (1 if found[2] else 12)


def cron_texts(given: object) -> str | tuple[str, ...]:
    """Checks one cron expression or several. The order of several does not matter, and a single one is kept as text."""
    texts: Sequence[str] = given if isinstance(given, list | tuple) else [given]  # type: ignore[list-item]
    if not 1 <= len(texts) <= _MOST_EXPRESSIONS:
        raise UsageError(f"cron has {len(texts)} expressions: give from 1 to {_MOST_EXPRESSIONS}")
    for text in texts:
        check_text(text, "cron", LONGEST)
    found = sorted({parse(short_names(text)).text for text in texts})
    return found[0] if len(found) == 1 else tuple(found)


def chooses_days(expressions: Iterable[str], every: float | None, rule: str | None) -> bool:
    """Whether cron expressions, an interval or a rule fire only on some days of the week or the month."""
    crons = map(parse, expressions)
    return (
        any(len(each.dates.values) < 31 or len({day % 7 for day in each.weekdays.values}) < 7 for each in crons)
        or (every or 0) > 86_400
        or bool(_CHOOSES_DAYS.search(rule or ""))
    )


def excluded(values: Iterable[date | str]) -> tuple[str, ...]:
    """Checks the dates of `exclude`, and sorts them."""
    if isinstance(values, str | bytes) or not isinstance(values, Iterable):
        raise UsageError(f"exclude is {quoted(values)}: give a list of dates")
    found = {_date(value) for value in values}
    if not found and values != ():
        warn_user(
            "exclude is empty, so it skips no date: leave it out, or skip holidays with calendar='US', roll='skip'"
        )
    if len(found) > 1000:
        raise UsageError(f"exclude has {len(found)} dates: give at most 1000")
    return tuple(sorted(found))


def _date(value: date | str) -> str:
    if type(value) is date:
        return value.isoformat()
    with suppress(TypeError, ValueError):
        return date.fromisoformat(value).isoformat()  # type: ignore[arg-type]
    raise UsageError(f"exclude has {quoted(value)}: give dates such as '2026-12-25'")
