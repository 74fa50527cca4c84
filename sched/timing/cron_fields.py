"""Parses single fields of cron expressions. Pure.

croniter expands the simple parts. Where croniter is wrong, this module corrects it: `5-5` is one value, and a descending range
wraps around. Parsed fields are cached, because thousands of expressions share few different fields.
"""

import re
from functools import lru_cache
from typing import NamedTuple

from rota.sched.base.errors import UsageError
lazy from croniter import croniter

LAST = 0
"""Stands for the last day of a month, and for the last occurrence of a weekday in a month."""
_DAYS = "sun|mon|tue|wed|thu|fri|sat"
_NAMES = {"month": "jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec", "day of week": _DAYS}
_BOUNDS = {
    "second": (0, 59),
    "minute": (0, 59),
    "hour": (0, 23),
    "day of month": (1, 31),
    "month": (1, 12),
    "day of week": (0, 7),
}
FIELDS = tuple(_BOUNDS)

_DATE = re.compile(r"(l|[1-9]|[12]\d|3[01])w|l", re.ASCII)
"""Matches the last day of a month (`L`), and the weekday nearest to a day (`15W`, `LW`)."""
_NTH = re.compile(rf"([0-7]|{_DAYS})#([1-5])|l([0-7]|{_DAYS})|([0-7]|{_DAYS})l", re.ASCII)
"""Matches the n-th weekday of a month (`1#2`), and the last one (`5L`, `L5`)."""


_LONG = re.compile(
    r"(?<![a-z])(?:(?:sun|mon|tues|wednes|thurs|fri|satur)day|tues|thurs?|sept"
    r"|january|february|march|april|june|july|august|september|october|november|december)(?![a-z])",
    re.ASCII | re.IGNORECASE,
)


def short_names(expression: str) -> str:
    """Cuts the names of days and months to three letters.

    >>> short_names("0 9 * July Monday-FRIDAY")
    '0 9 * Jul Mon-FRI'
    """
    return _LONG.sub(lambda name: name[0][:3], expression)


def pick(name: str, part: str, chance: int) -> str:
    """Turns one of cronie's random ranges, such as `6~15` or `~`, into a value. The same `chance` gives the same value."""
    value = rf"\d{{1,2}}|{_NAMES[name]}" if name in _NAMES else r"\d{1,2}"
    found = re.fullmatch(rf"({value})?~({value})?", part.lower(), re.ASCII)
    if not found:
        raise UsageError(f"{part!r} is not a random range in the {name}: write it as '1~5'")
    first, last = _BOUNDS[name]
    low = _number(name, found[1]) if found[1] else first
    # Without an upper end, this picks a day that every month has.
    high = _number(name, found[2]) if found[2] else max(low, 28) if name == "day of month" else last
    if low > high:
        raise UsageError(f"the random range {part!r} in the {name} descends: write the smaller value first")
    return str(low + chance % (high - low + 1))


class Field(NamedTuple):
    """The values of a field. Weekdays are numbered from 0 (Sunday) to 6.

    values: the plain values. Among days of the month, `LAST` is the last day.
    near: days of the month that stand for the nearest weekday, as in `15W`.
    nth: weekdays with their position in the month, as in `1#2`.
    star: whether the field begins with `*`.
    """

    values: frozenset[int]
    near: frozenset[int]
    nth: frozenset[tuple[int, int]]
    star: bool


@lru_cache(maxsize=16_384)
def read_field(name: str, field: str) -> Field:
    """Parses the text of field `name`, in lower case. Raises UsageError if it is invalid."""
    parts = field.split(",")
    if "" in parts:
        raise UsageError(f"{field!r} in the {name} has a comma without a value next to it")
    values: set[int] = set()
    near: set[int] = set()
    nth: set[tuple[int, int]] = set()
    for part in parts:
        if name == "day of month" and (found := _DATE.fullmatch(part)):
            (near if found[1] else values).add(LAST if found[1] in {None, "l"} else int(found[1]))
        elif name == "day of week" and (found := _NTH.fullmatch(part)):
            nth.add((_number(name, found[1] or found[3] or found[4]) % 7, int(found[2] or LAST)))
        else:
            values |= _values_of(name, part)
    return Field(frozenset(values), frozenset(near), frozenset(nth), field.startswith("*"))


@lru_cache(maxsize=4096)
def _values_of(name: str, part: str) -> frozenset[int]:
    fields = ["*"] * 5
    at = max(FIELDS.index(name) - 1, 0)  # seconds are expanded like minutes
    fields[at] = _plain(name, part)
    expanded = croniter.expand(" ".join(fields))[0][at]
    low, high = _BOUNDS[name]
    values = range(low, high + 1) if expanded == ["*"] else map(int, expanded)
    return frozenset(value % 7 for value in values) if name == "day of week" else frozenset(values)


def _plain(name: str, part: str) -> str:
    """Rewrites a plain part so that croniter interprets it correctly."""
    value = rf"\d{{1,2}}|{_NAMES[name]}" if name in _NAMES else r"\d{1,2}"
    found = re.fullmatch(rf"(?:\*|({value})(?:-({value}))?)(?:/(\d{{1,4}}))?", part, re.ASCII)
    if not found:
        raise UsageError(f"{part!r} is not a {name}{_hint(name, part)}")
    low, high, step = found.groups()
    numbers = [_number(name, each) for each in (low, high) if each is not None]
    if step is not None and int(step) == 0:
        raise UsageError(f"the step of {part!r} in the {name} is 0: write 1 or more")
    return _range(name, numbers[0], numbers[1], int(step or 1), part) if len(numbers) == 2 else part


def _range(name: str, low: int, high: int, step: int, part: str) -> str:
    """Writes a range as a list if croniter misreads it: it takes 5-5 for every value, and miscounts the steps of 22-2/3."""
    if low < high:
        return part
    first, last = _BOUNDS[name]
    last = 6 if name == "day of week" else last
    numbers = [low] if low == high else [*range(low, last + 1), *range(first, high + 1)]
    return ",".join(str(number) for number in numbers[::step])


def _number(name: str, value: str) -> int:
    low, high = _BOUNDS[name]
    if not value.isdigit():
        return _NAMES[name].split("|").index(value) + low
    if not low <= int(value) <= high:
        raise UsageError(f"{value} is not a {name}: write {low} to {high}")
    return int(value)


def _hint(name: str, part: str) -> str:
    if re.match(r"[hr](\W|$)", part) or "~" in part:
        return ": write a value, and use jitter to spread jobs"
    if part.startswith("l-"):
        return ": days counted from the end of the month are not supported"
    if "#" in part:
        return ": write the weekday and its number in the month, 1 to 5, such as '1#2' for the second Monday"
    if part[:3] in _NAMES.get(name, "").split("|"):
        return f": write {part[:3]!r}"
    low, high = _BOUNDS[name]
    return f": write {low} to {high}, ranges, lists or steps such as '*/2'"
