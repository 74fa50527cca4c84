"""Reads the text of recurrence rules (RFC 5545), as calendar widgets write it. Pure."""

import re
from contextlib import suppress
from datetime import UTC, datetime
from functools import lru_cache
from typing import NamedTuple

from rota.sched.base.arguments import check_text, quoted
from rota.sched.base.durations import rfc3339
from rota.sched.base.errors import UsageError
from rota.sched.timing.zones import both_folds, zone
lazy from icalendar.timezone import tzp

LONGEST = 20_000
"""The longest text of a rule, in characters. It has room for about 1,000 times in EXDATE."""
MOST_COUNT = 100_000
FREQUENCIES = ("YEARLY", "MONTHLY", "WEEKLY", "DAILY", "HOURLY", "MINUTELY", "SECONDLY")
DAYS = ("MO", "TU", "WE", "TH", "FR", "SA", "SU")
_RANGES = {
    "INTERVAL": (1, 1_000_000),
    "COUNT": (1, MOST_COUNT),
    "BYMONTH": (1, 12),
    "BYWEEKNO": (-53, 53),
    "BYYEARDAY": (-366, 366),
    "BYMONTHDAY": (-31, 31),
    "BYHOUR": (0, 23),
    "BYMINUTE": (0, 59),
    "BYSECOND": (0, 59),
    "BYSETPOS": (-366, 366),
}
_PARTS = (
    *("FREQ", "INTERVAL", "BYMONTH", "BYWEEKNO", "BYYEARDAY", "BYMONTHDAY", "BYDAY"),
    *("BYHOUR", "BYMINUTE", "BYSECOND", "BYSETPOS", "WKST", "COUNT", "UNTIL"),
)
_EXAMPLE = "such as 'FREQ=MONTHLY;BYDAY=2TU'"
_BREAK = r"(?i)(?:\s|\\r|\\n)(?=(?:DTSTART|DTEND|DURATION|RRULE|EXRULE|RDATE|EXDATE)[:;]|FREQ=)"
"""Where a line begins. A shell leaves `\\n` as two characters, and some programs join the lines with blanks."""


class Given(NamedTuple):
    """The arguments of a schedule that the text of a rule stands for."""

    rule: str
    """The canonical text: the rule, and a line EXDATE with local times if there are any."""
    start: datetime | None
    tz: str
    exclude: tuple[str, ...]


class Rule(NamedTuple):
    """The parts of a rule. A part that the text lacks is empty."""

    freq: str
    interval: int = 1
    bymonth: tuple[int, ...] = ()
    byweekno: tuple[int, ...] = ()
    byyearday: tuple[int, ...] = ()
    bymonthday: tuple[int, ...] = ()
    byday: tuple[tuple[int, int], ...] = ()
    """Days of the week, from 0 for Monday, each with its number in the month or year, or with 0 for all."""
    byhour: tuple[int, ...] = ()
    byminute: tuple[int, ...] = ()
    bysecond: tuple[int, ...] = ()
    bysetpos: tuple[int, ...] = ()
    wkst: int = 0
    most: int | None = None
    """COUNT."""
    until: datetime | None = None
    """An instant, or a local time if it is naive."""
    exdate: frozenset[datetime] = frozenset()


def read(text: str, start: datetime | None, tz: str | None) -> Given:
    """Splits a rule with its lines DTSTART and EXDATE into the arguments of a schedule. Raises UsageError if it is invalid.

    start, tz: the user's own arguments, if any. The text must not contradict them.
    """
    check_text(text, "rrule", LONGEST)
    rule, first, excluded = _lines(text)
    tz = tz and zone(tz).key
    if first:
        value, named = first
        if named and tz and named != tz:
            raise UsageError(f"rrule starts in the time zone {named!r}, but tz is {tz!r}: give only one of them")
        tz = tz or named
        own = _start(value, tz or "UTC")
        if start not in (None, own):
            raise UsageError(f"rrule has DTSTART {rfc3339(own)}, and another start is given: give only one of them")
        start = own
    tz = tz or "UTC"
    if not excluded:
        return Given(rule, start, tz, ())
    dates = {_time(value, "EXDATE").date().isoformat() for value, _ in excluded if "T" not in value}
    if times := {_local(value, named, tz) for value, named in excluded if "T" in value}:
        rule += "\nEXDATE:" + ",".join(re.sub("[-:]", "", time.isoformat()) for time in sorted(times))
    return Given(rule, start, tz, tuple(sorted(dates)))


@lru_cache(maxsize=32_768)
def parse(rule: str) -> Rule:
    """Returns the parts of a rule in its canonical text."""
    line, _, times = rule.partition("\nEXDATE:")
    found = _rule(_parts(line))
    return found._replace(exdate=frozenset(_time(time, "EXDATE") for time in times.split(","))) if times else found


@lru_cache(maxsize=32_768)
def _lines(text: str) -> tuple[str, tuple[str, str | None] | None, list[tuple[str, str | None]]]:
    """Returns the canonical rule, DTSTART and all values of EXDATE. Each time comes with the zone that its line names."""
    found: dict[str, list[tuple[str, str | None]]] = {"RRULE": [], "DTSTART": [], "EXDATE": []}
    for folded in re.split(_BREAK, text):
        line = re.sub(r"\n[ \t]*|\r|\\[rn]", "", folded).strip()
        head, colon, value = line.rpartition(":")
        name = head.partition(";")[0].upper() if colon else "RRULE"
        if not line or name in ("DTEND", "DURATION"):  # the length of an event says nothing about its ticks
            continue
        if name not in found:
            raise UsageError(f"rrule has the line {quoted(line)}: give only the lines RRULE, DTSTART and EXDATE")
        named = re.search(r'(?i);TZID="?([^";]+)', head)
        values = value.upper().split(",") if name == "EXDATE" else [value.upper()]
        found[name] += [(each.strip(), _zone(named[1]) if named else None) for each in values]
    if not found["RRULE"]:
        raise UsageError(f"rrule is {quoted(text)}: give a rule {_EXAMPLE}")
    for name in ("RRULE", "DTSTART"):
        if len(found[name]) > 1:
            raise UsageError(f"rrule has {len(found[name])} lines {name}: give one, and a schedule for each other")
    parts = _parts(found["RRULE"][0][0])
    rule = ";".join(f"{name}={parts[name]}" for name in _PARTS if name in parts)
    parse(rule)
    return rule, next(iter(found["DTSTART"]), None), found["EXDATE"]


def _zone(name: str) -> str:
    """Outlook writes the names of Windows, such as "W. Europe Standard Time"."""
    return zone(str(tzp.timezone(name) or name) if " " in name else name).key


def _time(value: str, what: str) -> datetime:
    """Reads a date, a local time, or an instant."""
    if re.fullmatch(r"\d{8}(T\d{6}Z?)?", value):
        with suppress(ValueError):
            if 1 < (found := datetime.fromisoformat(value)).year < 9_999 or what == "UNTIL":
                return found
    raise UsageError(
        f"rrule has {what} {quoted(value)}: give a date such as 20301231, or a time such as 20301231T090000"
    )


def _start(value: str, tz: str) -> datetime:
    time = _time(value, "DTSTART")
    if time.tzinfo:
        return time
    first, last = both_folds(time, tz)
    if first > last:  # all later ticks would take their time of day from the instant
        raise UsageError(f"rrule has DTSTART {value}, a time that a clock change skips in {tz}: start on another day")
    return first


def _local(value: str, named: str | None, tz: str) -> datetime:
    time = _time(value, "EXDATE")
    if time.tzinfo is None and named in (None, tz):
        return time
    return time.replace(tzinfo=UTC if time.tzinfo else zone(named)).astimezone(zone(tz)).replace(tzinfo=None, fold=0)


def _parts(rule: str) -> dict[str, str]:
    parts: dict[str, str] = {}
    for part in filter(None, "".join(rule.split()).split(";")):
        name, equals, value = part.partition("=")
        if not equals:
            raise UsageError(f"rrule is {quoted(rule)}: give a rule {_EXAMPLE}")
        if name not in _PARTS:
            own_line = "put it on a line of its own, as in DTSTART:20300101T090000"
            remedy = own_line if name == "DTSTART" else f"use {', '.join(_PARTS)}"
            raise UsageError(f"rrule has the part {quoted(part)}: {remedy}")
        if name in parts:
            raise UsageError(f"rrule has {name} twice: give it once, with commas between several values")
        parts[name] = value
    if "FREQ" not in parts:
        raise UsageError(f"rrule is {quoted(rule)}, without FREQ: give a rule {_EXAMPLE}")
    if "COUNT" in parts and "UNTIL" in parts:
        raise UsageError("rrule has both COUNT and UNTIL: give one of them")
    return parts


def _rule(parts: dict[str, str]) -> Rule:
    freq = FREQUENCIES[_choice(parts["FREQ"], "FREQ", FREQUENCIES)]
    numbers = {name.lower(): _numbers(parts[name], name) for name in _RANGES if name in parts}
    (interval,), (most,) = numbers.pop("interval", (1,)), numbers.pop("count", (None,))
    weeks = {"YEARLY": 5 if "BYMONTH" in parts else 53, "MONTHLY": 5}.get(freq, 0)
    byday = sorted({_weekday(day, weeks) for day in parts["BYDAY"].split(",")}) if "BYDAY" in parts else ()
    until = parts.get("UNTIL")
    return Rule(freq, interval)._replace(
        **numbers,  # type: ignore[arg-type]
        byday=tuple(byday),
        wkst=_choice(parts.get("WKST", "MO"), "WKST", DAYS),
        most=most,
        until=None if until is None else _until(until),
    )


def _until(value: str) -> datetime:
    time = _time(value, "UNTIL")
    return time if "T" in value else time.replace(hour=23, minute=59, second=59)


def _choice(value: str, name: str, allowed: tuple[str, ...]) -> int:
    if value not in allowed:
        raise UsageError(f"rrule has {name} {quoted(value)}: use one of {', '.join(allowed)}")
    return allowed.index(value)


def _numbers(value: str, name: str) -> tuple[int, ...]:
    low, high = _RANGES[name]
    several = name.startswith("BY")
    with suppress(ValueError):
        found = {int(each) for each in (value.split(",") if several else [value])}
        if all(low <= each <= high and (each or not low) for each in found):
            return tuple(sorted(found))
    wanted = f"{'numbers' if several else 'a number'} from {low} to {high}{', except 0' if low < 0 else ''}"
    raise UsageError(f"rrule has {name} {quoted(value)}: give {wanted}")


def _weekday(value: str, weeks: int) -> tuple[int, int]:
    """Reads a value of BYDAY. `weeks` is the highest number that it may have."""
    found = re.fullmatch(rf"([+-]?0?[1-9]\d?)?({'|'.join(DAYS)})", value)
    if found and abs(number := int(found[1] or 0)) <= weeks:
        return DAYS.index(found[2]), number
    numbered = f"or with a number up to {weeks}, as in 2TU or -1FR" if weeks else "numbers need FREQ=MONTHLY or YEARLY"
    raise UsageError(f"rrule has BYDAY {quoted(value)}: use {', '.join(DAYS)} ({numbered})")
