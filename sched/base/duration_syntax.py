"""The ways to write a duration as text: `90`, `1h30m`, `5 min`, `1 day 02:00:00` as psql prints it, and `PT90S`. Pure."""

from __future__ import annotations

import re
from decimal import Decimal

_NAMES = {
    "0.000001": "us µs μs microsecond microseconds",
    "0.001": "ms msec msecs millis millisecond milliseconds",
    "1": "s sec secs second seconds",
    "60": "m min mins minute minutes",
    "3600": "h hr hrs hour hours",
    "86400": "d day days",
    "604800": "w wk wks week weeks",
}
_UNITS = {name: Decimal(size) for size, names in _NAMES.items() for name in names.split()}
_CALENDAR = re.compile(r"mos?|mons?|months?|y|yrs?|years?")

_NUMBER = r"(?:[0-9]+(?:\.[0-9]+)?|\.[0-9]+)"
_PART = re.compile(rf"({_NUMBER}) ?([^\W\d_]+)(?:,? and |, | )?")
_CLOCK = re.compile(r"(?:^| )([0-9]+):([0-5][0-9]):([0-5][0-9](?:\.[0-9]+)?)$")
_ISO = re.compile(rf"p((?:{_NUMBER}[ymwd])*)(?:t((?:{_NUMBER}[hms])+))?")

EXAMPLES = "give seconds, a timedelta, or text such as '90s', '5m', '1h30m', '7d'"
_NO_LENGTH = "months and years have no fixed length: give days, such as '30d', or use a date or a cron expression"


def is_bare(text: str) -> bool:
    """Whether a text is a number without a unit."""
    return re.fullmatch(_NUMBER, text.strip()) is not None


def read_duration(text: str) -> float:
    """Returns the seconds of a text. Raises ValueError with the cause and the remedy.

    >>> [read_duration(text) for text in ("1h30m", "5 min", "500ms", "1 day 02:00:00", "PT90S")]
    [5400.0, 300.0, 0.5, 93600.0, 90.0]
    """
    if is_bare(text):
        return float(text)
    written = " ".join(text.split())
    rest, total, last = _without_iso(written.lower()), Decimal(0), None
    if not rest or len(rest) > 200:
        raise ValueError(EXAMPLES)
    if re.search("[0-9] ?M(?![A-Za-z])", written) and not re.search("[0-9] ?[hs]|^p.*t", written.lower()):
        raise ValueError("M can mean minutes or months: write 'min' for minutes, and give months as days")
    if clock := _CLOCK.search(rest):
        hours, minutes, seconds = clock.groups()
        rest = f"{rest[: clock.start()]} {hours}h{minutes}m{seconds}s".lstrip()
    while rest:
        part = _PART.match(rest)
        if part is None or part[2] not in _UNITS:
            raise ValueError(_NO_LENGTH if part and _CALENDAR.fullmatch(part[2]) else _cause(rest))
        unit = _UNITS[part[2]]
        if last is not None and unit >= last:
            raise ValueError("write each unit once, and the largest first, such as '1h30m'")
        rest, total, last = rest[part.end() :], total + Decimal(part[1]) * unit, unit
    return float(total)


def _without_iso(text: str) -> str:
    """Rewrites an ISO 8601 duration with plain units. Before its T, the unit M means months."""
    found = _ISO.fullmatch(text)
    return found[1].replace("m", "mo") + (found[2] or "") if found else text


def _cause(rest: str) -> str:
    if re.match("[0-9]+,[0-9]", rest):
        return "a comma can mark decimals or thousands: write '1.5h' or '1500s'"
    if re.fullmatch("[0-9]+:[0-9]+", rest):
        return "this can be hours and minutes, or minutes and seconds: write units, such as '1h30m'"
    if is_bare(rest):
        return f"{rest} has no unit: add one, as in '1h30m'"
    return f"it must not be negative; {EXAMPLES}" if re.match("-[0-9]", rest) else EXAMPLES
