"""Parses and formats durations, instants, sizes and counts.

A duration is a number of seconds, a `timedelta`, or text. time_syntax.py defines the text forms of instants. The Python
API, the command line and AMQP commands all use these functions, so they accept the same values.
"""

import math
import re
from datetime import UTC, datetime, timedelta
from decimal import Decimal

from rota.sched.base.arguments import quoted
from rota.sched.base.errors import UsageError
from rota.sched.base.time_syntax import Written, read_time, time_in_number
from rota.sched.base.user_warnings import warn_user

# The ways to write a duration as text: `90`, `1h30m`, `5 min`, `1 day 02:00:00` as psql prints it, and `PT90S`.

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
    """Parses a duration into seconds. Raises ValueError with the cause and the remedy.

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
        raise ValueError("M can mean minutes or months: write 'min' for minutes, or 'mo' for the months of a schedule")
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


UNITS = {"": 1, "s": 1, "m": 60, "h": 3_600, "d": 86_400, "w": 604_800}


def seconds(value: float | str | timedelta, what: str) -> float:
    """Returns a duration in seconds. Raises UsageError unless it is from zero to a hundred years.

    Warns about text without a unit that is probably not meant as seconds.

    what: the name of the argument, for the message.
    """
    try:
        number = _number(value)
    except ValueError as error:
        raise UsageError(f"{what} is {quoted(value)}: {error}") from None
    if not 0 <= number <= 100 * 366 * UNITS["d"]:
        raise UsageError(f"{what} is {quoted(value)}: it must not be negative or longer than a hundred years")
    if isinstance(value, str) and is_bare(value):
        _doubt(value.strip(), what)
    return float(number)


def delay_seconds(value: float | str | timedelta, what: str) -> float:
    """Like `seconds`, for the delay of a job. Also warns about a number that is probably a Unix time."""
    found = seconds(value, what)
    if isinstance(value, int | float) and 1.5e9 < value < 2.5e9:
        _doubt(str(int(value)), what)
    return found


def _number(value: object) -> float:
    if isinstance(value, timedelta):
        return value.total_seconds()
    if isinstance(value, str):
        return read_duration(value)
    if isinstance(value, int | float) and not isinstance(value, bool):
        return value
    raise ValueError(EXAMPLES)


def _doubt(digits: str, what: str) -> None:
    """Warns if a number of seconds was probably meant as milliseconds, a date or a Unix time.

    A multiple of 1000 looks like milliseconds, unless it is also a usual number of hours or days, such as 18000.
    """
    number = float(digits)
    usual = any(number % UNITS[unit] == 0 and number <= most * UNITS[unit] for unit, most in (("h", 48), ("d", 366)))
    if usual or number < 5000:
        return
    read = f"{what} is {digits}, which counts as seconds ({rough_text(number)})"
    if number % 1000 == 0 and number < 1e9:
        warn_user(f"{read}: write {digits}ms if you mean milliseconds, or else {digits}s")
    elif meant := time_in_number(digits):
        warn_user(f"{read}, but looks like the time {meant}: give a length of time, or write {digits}s")


def duration_text(value: float) -> str:
    """Formats a length of time for people, as text that `seconds` reads back. Every message uses this form.

    >>> [duration_text(each) for each in (1_209_600, 93_600, 90, 100_000, 2.5, 0.25, 0)]
    ['2w', '26h', '90s', '1d3h46m40s', '2.5s', '250ms', '0s']
    """
    if not math.isfinite(value):
        return str(value)
    if (value := round(value, 6)) <= 0:
        return f"-{duration_text(-value)}" if value else "0s"
    if value < 1:
        return f"{value * 1000:g}ms"
    for unit in "wdhms":
        if value % UNITS[unit] == 0 and value < 100 * UNITS[unit]:
            return f"{int(value // UNITS[unit])}{unit}"
    parts = {"d": value // 86_400, "h": value % 86_400 // 3600, "m": value % 3600 // 60, "s": value % 60}
    return "".join(f"{number:f}".rstrip("0").rstrip(".") + unit for unit, number in parts.items() if number)


def rough_text(value: float) -> str:
    """Like `duration_text`, for a measured time. Rounds it to two units at most.

    >>> [rough_text(each) for each in (0.01234, 12.34, 754.3, 7199.5, 1_209_654)]
    ['12ms', '12.3s', '12m34s', '2h', '2w']
    """
    steps = ((86_400, 3600), (3600, 60), (60, 1), (1, 0.1))
    step = next((step for least, step in steps if abs(value) >= least), 0.001)
    return duration_text(round(value / step, 0) * step)


def offset_text(value: float) -> str:
    """Like `rough_text`, with a sign: `+1.5s`."""
    return f"{'-' if value < 0 else '+'}{rough_text(abs(value))}"


def size_text(size: int) -> str:
    """Formats a number of bytes for people: 3400000 is `3.2 MB`."""
    number = float(size)
    for unit in ("bytes", "kB", "MB", "GB"):
        if number < 1024:
            return f"{number:.0f} {unit}" if unit == "bytes" or number >= 10 else f"{number:.1f} {unit}"
        number /= 1024
    return f"{number:.1f} TB"


def count_text(number: int, one: str, many: str = "") -> str:
    """Formats a number with its noun: `1 run`, `2 runs`. Give `many` if the plural needs more than an s."""
    return f"{number} {one if number == 1 else many or f'{one}s'}"


def instant(text: str, what: str) -> datetime:
    """Parses a time with an offset into an aware UTC datetime. A date alone is the start of that day in UTC."""
    found = written_time(text, what)
    if found.time.tzinfo is None and not found.whole_day:
        raise UsageError(f"{what} is {quoted(text)}, without an offset: add one, such as +01:00, or Z for UTC")
    return utc(found.time if found.time.tzinfo else found.time.replace(tzinfo=UTC), what)


def wall_time(text: str, what: str) -> datetime:
    """Parses text such as '2026-12-01T09:00' into a naive datetime. Raises UsageError if it has an offset."""
    found = written_time(text, what)
    if found.time.tzinfo or found.zone:
        why = "which has an offset, but a zone is given as well: leave out one of them"
        raise UsageError(f"{what} is {quoted(text)}, {why}")
    return found.time


def written_time(text: str, what: str) -> Written:
    """Parses a time with or without an offset. Raises UsageError if it is invalid."""
    try:
        return read_time(text if isinstance(text, str) else "")
    except (ValueError, OverflowError) as error:
        raise UsageError(f"{what} is {quoted(text)}, {error}") from None


def utc(value: datetime, what: str) -> datetime:
    """Converts an aware datetime to UTC. Raises UsageError for a naive datetime."""
    if not isinstance(value, datetime):
        raise UsageError(f"{what} is {quoted(value)}: give a datetime with a time zone")
    if value.utcoffset() is None:
        raise UsageError(
            f"{what} is {value.isoformat()}, which has no time zone: add one, as in datetime(..., tzinfo=UTC)"
        )
    try:
        return value.astimezone(UTC)
    except OverflowError as error:
        raise UsageError(f"{what} is {value.isoformat()}, outside the years 1 to 9999 in UTC") from error


def rfc3339(value: datetime) -> str:
    """Formats an instant as RFC 3339 in UTC, with microseconds and Z. All stored and printed instants have this form."""
    return utc(value, "the instant").strftime("%Y-%m-%dT%H:%M:%S.%fZ").rjust(27, "0")


def shifted(at: str, seconds: float) -> str:
    """Returns the time that is `seconds` after `at`, clamped to the years 1 to 9999."""
    try:
        return rfc3339(datetime.fromisoformat(at) + timedelta(seconds=seconds))
    except OverflowError:
        return "9999-12-31T23:59:59.999999Z" if seconds > 0 else "0001-01-01T00:00:00.000000Z"


def seconds_between(start: str, end: str) -> float:
    return (datetime.fromisoformat(end) - datetime.fromisoformat(start)).total_seconds()
