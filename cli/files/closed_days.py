"""Reads closed days from an iCalendar file, or from a list with a date or a range on each line."""

import re
from collections import Counter
from collections.abc import Iterator
from datetime import date, datetime, time, timedelta
from typing import Any

from rota.cli.files import text_files
from rota.sched.base.arguments import quoted
from rota.sched.base.durations import count_text
from rota.sched.base.errors import UsageError
from rota.sched.timing.calendars import LONGEST_NAME, MOST_ENTRIES, Span, spans
from rota.sched.timing.rrule import read, recurrence
lazy import icalendar

YEARS_AHEAD = 30
"""An event that repeats is expanded from last year to this number of years ahead."""
_DAY = timedelta(days=1)
_TIMES = ("DTSTART", "DTEND", "DURATION", "RRULE", "RDATE", "EXDATE", "RECURRENCE-ID")


def read_days(file: str, encoding: str | None, today: date) -> tuple[tuple[Span, ...], list[str]]:
    """Returns the days of a file, and notes on what it has left out. Raises UsageError if the file is wrong, or has no days."""
    name, lines = text_files.shown(file), list(text_files.lines(file, encoding, strict=False))
    notes: Counter[str] = Counter()
    is_ical = next(filter(None, map(str.strip, lines)), "").upper() == "BEGIN:VCALENDAR"
    try:
        found = spans(_of_ical(lines, encoding, today, notes) if is_ical else _of_list(lines, encoding), "it")
    except UsageError as error:
        raise UsageError(f"{name}: {error}") from None
    said = [f"{name}: {note.format(count_text(number, 'event'))}" for note, number in notes.items()]
    if not found:
        raise UsageError(
            "; ".join(
                [f"{name} has no days: give a date on each line, or an iCalendar file with all-day events", *said]
            )
        )
    return found, said


def _of_list(lines: list[str], encoding: str | None) -> Iterator[Span]:
    """A name may follow the days, after a blank or as the next cell of CSV. The first line may be a header."""
    for number, line in enumerate(map(str.strip, lines), 1):
        if not line.strip(",;") or line.startswith("#") or (number == 1 and not re.search(r"\d", line)):
            continue
        if problem := text_files.undecoded(line, encoding):
            raise UsageError(f"line {number}: {problem}")
        days, *rest = re.split(r"[\s,;]+", re.sub(r"(?<=\d)\s*/\s*(?=\d{4})", "/", line), maxsplit=1)
        name = "".join(rest).strip('",;# \t')
        if re.search(r"\d{4}-\d\d-\d\d", name):
            raise UsageError(
                f"line {number} has several dates: give one on each line, or a range such as 2030-08-01/2030-08-14"
            )
        yield from spans({days.strip('"'): name[:LONGEST_NAME]}, f"line {number}")


def _of_ical(lines: list[str], encoding: str | None, today: date, notes: Counter[str]) -> Iterator[Span]:
    events = _events(lines, encoding)
    replaced: dict[object, set[date]] = {}
    for event in events:
        if "RECURRENCE-ID" in event:
            replaced.setdefault(event.get("UID"), set()).add(_day(event["RECURRENCE-ID"].dt))
    for event in events:
        name = " ".join(str(event.get("SUMMARY", "")).split())[:LONGEST_NAME]
        try:
            if str(event.get("STATUS")).upper() == "CANCELLED":
                continue
            if str(event.get("DESCRIPTION")).partition("\n")[0] == "Observance":  # Google's mark, as on Halloween
                notes["left out {} marked as an observance"] += 1
            elif (days := _whole_days(event)) is None:
                notes["left out {} with a time of day"] += 1
            else:
                others = set() if "RECURRENCE-ID" in event else replaced.get(event.get("UID"), set())
                starts = _starts(event, days[0], today, notes) - others
                yield from (Span(start, start + (days[1] - days[0]), name) for start in starts)
        except (ValueError, TypeError, AttributeError, OverflowError, UsageError) as error:
            raise UsageError(f"the event {quoted(name)} cannot be read: {error}") from None


def _events(lines: list[str], encoding: str | None) -> list[Any]:
    # Some programs fold a line in the middle of a character.
    unfolded = re.sub(r"\n[ \t]", "", "\n".join(lines).strip()).encode(errors="surrogateescape")
    if problem := text_files.undecoded(unfolded.decode(errors="surrogateescape"), encoding):
        raise UsageError(problem)
    if not unfolded.upper().endswith(b"END:VCALENDAR"):
        raise UsageError("it is cut off before END:VCALENDAR: export it again")
    try:
        events = [event for each in icalendar.Calendar.from_ical(unfolded, multiple=True) for event in each.events]
    except ValueError as error:
        raise UsageError(f"it is no valid iCalendar file ({str(error)[:200]}): export it again") from None
    for event in events:
        for part, cause in event.errors:
            if part in _TIMES:
                raise UsageError(f"the event {quoted(str(event.get('SUMMARY', '')))} has a wrong {part}: {cause[:200]}")
    return events


def _whole_days(event: Any) -> tuple[date, date] | None:
    """The first and the last day of an event. None if it does not cover whole days."""
    start, end = event.start, event.end
    if isinstance(start, datetime) and str(event.get("X-MICROSOFT-CDO-ALLDAYEVENT")).upper() != "TRUE":
        to_midnight = end.time() == time() or end.time() >= time(23, 59)
        if start.time() != time() or not to_midnight or end <= start:
            return None
    first = _day(start)
    return first, max(first, _day(end) - _DAY)  # DTEND is the day after, but some programs repeat DTSTART


def _day(value: date) -> date:
    """The day whose midnight is nearest. Outlook gives an all-day event a time, which may be in another zone."""
    return (value + _DAY / 2).date() if isinstance(value, datetime) else value


def _starts(event: Any, first: date, today: date, notes: Counter[str]) -> set[date]:
    """The first days of all repetitions of an event."""
    found = {first, *(_day(start) for start, _ in event.rdates)}
    zone = getattr(getattr(event.start, "tzinfo", None), "key", "UTC")
    origin = event.start.replace(tzinfo=None) if isinstance(event.start, datetime) else datetime.combine(first, time())
    for rule in event.rrules:
        times = recurrence(read(rule.to_ical().decode(), None, None).rule, origin, zone)
        last: datetime | None = datetime.combine(date(today.year - 2, 12, 31), time())
        for _ in range(MOST_ENTRIES + 1):
            if last is None or (last := times.following(last)) is None:
                break
            if last.year > today.year + YEARS_AHEAD:
                notes[f"repeated {{}} only until the end of {today.year + YEARS_AHEAD}"] += 1
                break
            found.add(_day(last))
        else:
            raise UsageError(f"it repeats more than {MOST_ENTRIES} times: use --weekend for days of the week")
    return found - {_day(each) for each in event.exdates}
