"""Opening hours: says whether a limit is closed at an instant, and until when. Pure.

A cron expression selects minutes by their local time. So it selects no minute of an hour that a clock change skips, and
both passes of one that it repeats. The minutes of a day are the bits of one integer, with 00:00 as the lowest. Results
are cached by day, because many limits share their hours.
"""

from collections.abc import Mapping
from datetime import UTC, date, datetime, time, timedelta
from functools import lru_cache
from itertools import pairwise
from typing import Any, NamedTuple

from rota.sched.base.arguments import quoted
from rota.sched.base.errors import UsageError
from rota.sched.timing.calendars import Calendar, is_code, of_code
from rota.sched.timing.cron import days_of, parse
from rota.sched.timing.schedule import Schedule
from rota.sched.timing.zones import period

NEVER = datetime.max.replace(tzinfo=UTC)
"""The end of a closure that lasts for more than four years."""

_HORIZON = 4 * 366
_MINUTE, _DAY = timedelta(minutes=1), timedelta(days=1)
_WHOLE_DAY = (1 << 1440) - 1
_FIELDS = ("cron", "tz", "calendar", "exclude")
_EXAMPLE = "cron('* 9-17 * * mon-fri', tz='Europe/Paris')"


class Minutes(NamedTuple):
    """The minutes that expressions name in a zone, on the business days of a calendar, and not on excluded dates."""

    expressions: tuple[str, ...]
    tz: str
    calendar: Calendar | None
    exclude: tuple[str, ...]


def stored_hours(value: object, what: str) -> dict[str, Any]:
    """Checks a user's `open` or `closed`, and returns the form that the store keeps."""
    if not isinstance(value, Schedule) or value.cron is None:
        given = repr(value.text()) if isinstance(value, Schedule) else quoted(value)
        raise UsageError(f"{what} is {given}: name its minutes with cron, as in {_EXAMPLE}")
    stored = {name: each for name, each in value.to_json().items() if (name, each) != ("roll", "skip")}
    if ignored := sorted(stored.keys() - {*_FIELDS}):
        raise UsageError(
            f"{what} has {ignored[0]}, which is for the schedules of jobs: hours take only tz, calendar and exclude"
        )
    for cron in map(parse, value.expressions):
        if cron.with_seconds:
            raise UsageError(f"{what} is {cron.text!r}, but hours count whole minutes: leave out the field of seconds")
        if "-" not in cron.text.split()[0] and all(later - each > 1 for each, later in pairwise(cron.minutes)):
            raise UsageError(
                f"{what} is {cron.text!r}, which names only single minutes: hours last for the minutes that the expression "
                "names, so begin it with * or a range, as in '* 9-17 * * *' for 9:00 to 18:00, or '0-29 2 * * *'"
            )
    return stored


def own_calendar(stored: Mapping[str, Any]) -> str | None:
    """The name of the stored calendar that hours need. None if they have no calendar, or a code."""
    name: str | None = stored.get("calendar")
    return None if name is None or is_code(name) else name


def minutes_of(stored: Mapping[str, Any], calendars: Mapping[str, Calendar]) -> Minutes:
    """Binds stored hours to their calendar. Raises UsageError if that is neither a code nor among `calendars`."""
    name = stored.get("calendar")
    calendar = None if name is None else of_code(name) if is_code(name) else calendars.get(name)
    if name is not None and calendar is None:
        raise UsageError(f"there is no calendar {name!r}: store it with `rota calendars set` or `app.calendar`")
    return Minutes(_expressions(stored), stored.get("tz", "UTC"), calendar, (*stored.get("exclude", ()),))


def hours_text(stored: Mapping[str, Any]) -> str:
    """Describes stored hours, such as `'* 9-19 * * *' Europe/Paris on business days of FR`."""
    text = f"{' | '.join(map(repr, _expressions(stored)))} {stored.get('tz', 'UTC')}"
    text += f" on business days of {stored['calendar']}" if "calendar" in stored else ""
    dates = stored.get("exclude", ())
    return text + (f" except on {' '.join(dates[:3])}{' ...' * (len(dates) > 3)}" if dates else "")


def _expressions(stored: Mapping[str, Any]) -> tuple[str, ...]:
    return (stored["cron"],) if isinstance(stored["cron"], str) else (*stored["cron"],)


def closed_until(opens: Minutes | None, closes: Minutes | None, at: datetime) -> datetime | None:
    """Returns the next opening, or NEVER. None if the limit is open at this instant.

    A limit is open in the minutes of `opens`, or in all without it, unless they are among those of `closes`.
    """
    at = at.astimezone(UTC)
    rest = _open_minutes(opens, closes, at.date()) >> (at.hour * 60 + at.minute)
    if rest & 1:
        return None
    return _first(rest, at.replace(second=0, microsecond=0)) if rest else _opening_after(opens, closes, at.date())


def _first(minutes: int, start: datetime) -> datetime:
    return start + ((minutes & -minutes).bit_length() - 1) * _MINUTE


@lru_cache(maxsize=32_768)
def _opening_after(opens: Minutes | None, closes: Minutes | None, today: date) -> datetime:
    for day in (today + n * _DAY for n in range(1, _HORIZON)):
        if minutes := _open_minutes(opens, closes, day):
            return _first(minutes, datetime.combine(day, time(), UTC))
    return NEVER


def _open_minutes(opens: Minutes | None, closes: Minutes | None, day: date) -> int:
    return (_in_utc(opens, day) if opens else _WHOLE_DAY) & ~(_in_utc(closes, day) if closes else 0)


@lru_cache(maxsize=65_536)
def _in_utc(minutes: Minutes, day: date) -> int:
    """The named minutes of a day in UTC. It joins them from pieces, each with one local date and one offset."""
    midnight = at = datetime.combine(day, time(), UTC)
    found = 0
    while at < midnight + _DAY:
        _, change, offset = period(minutes.tz, at)
        local = at + offset
        passed = local.hour * 60 + local.minute
        end = min(midnight + _DAY, change, at + _DAY - passed * _MINUTE)
        piece = (_local(minutes, local.date()) >> passed) & ((1 << (end - at) // _MINUTE) - 1)
        found, at = found | piece << (at - midnight) // _MINUTE, end
    return found


def _local(minutes: Minutes, day: date) -> int:
    if day.isoformat() in minutes.exclude or (minutes.calendar and not minutes.calendar.is_open(day)):
        return 0
    found = 0
    for cron in map(parse, minutes.expressions):
        if day.day in days_of(cron, day.year, day.month):
            hour = sum(1 << minute for minute in cron.minutes)
            found |= sum(hour << 60 * each for each in cron.hours)
    return found
