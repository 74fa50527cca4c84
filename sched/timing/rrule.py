"""Expands recurrence rules (RFC 5545) in naive local time, at a cost that does not depend on a rule's age. Pure.

dateutil walks from a rule's start at each call, and searches until the year 9999 for a tick that never comes. So it
only finds the days of a single year that match the parts BYMONTH to BYDAY. The start then matters only by the number of
its period (year, month, week...) modulo INTERVAL, the `phase`. Rules that differ in their age or time of day share all
days.

In this module a day is its ordinal, and a time is a number of seconds since the midnight of day 0.
"""

from bisect import bisect_left
from calendar import isleap
from collections.abc import Sequence
from datetime import date, datetime, timedelta
from functools import cache, lru_cache
from itertools import groupby
from typing import NamedTuple

from rota.sched.base.arguments import quoted
from rota.sched.base.errors import UsageError
from rota.sched.timing.rrule_text import LONGEST, Given, Rule, parse, read
from rota.sched.timing.zones import period, zone
lazy from dateutil import rrule as dateutil_rrule

__all__ = ["LONGEST", "Given", "Recurrence", "check", "read", "recurrence"]

HORIZON = 100
"""A rule has ended if it has no tick for this number of years."""
_LAST_YEAR = 9_997
_DAY = 86_400
_END = date(_LAST_YEAR + 1, 1, 1).toordinal() * _DAY
_COUNT_YEARS = 300
"""A COUNT that lasts longer than this number of years does not end its rule."""
_UNITS = {"HOURLY": 3_600, "MINUTELY": 60, "SECONDLY": 1}
_DAY_ONE = datetime(1, 1, 1)  # noqa: DTZ001 - a local time


class _Match(NamedTuple):
    """The parts of a rule that select days, with the arguments' names in dateutil."""

    bymonth: tuple[int, ...]
    byweekno: tuple[int, ...]
    byyearday: tuple[int, ...]
    bymonthday: tuple[int, ...]
    byweekday: tuple[tuple[int, int], ...]
    wkst: int


class _Days(NamedTuple):
    """All that decides on which days a rule fires."""

    match: _Match
    freq: str = "DAILY"
    interval: int = 1
    phase: int = 0
    positions: tuple[int, ...] = ()
    """BYSETPOS, if a period has several days."""
    per_day: int = 0
    """The number of times of day that `positions` counts."""


class Recurrence:
    """The local times of a rule with a start. `recurrence` creates it."""

    __slots__ = ("_days", "_first", "_last", "_phase", "_rule", "_times", "until")

    def __init__(self, rule: Rule, origin: datetime, tz: str) -> None:
        self._rule = rule
        self._first = _seconds(origin) + bool(origin.microsecond)
        self._times = _within_unit(rule, origin)
        match = _match(rule, origin)
        if unit := _UNITS.get(rule.freq):
            self._phase = _seconds(origin) // unit % rule.interval
            self._days = _Days(match)
        else:
            self._phase = _period(rule.freq, origin.toordinal(), rule.wkst) % rule.interval
            positions = () if rule.freq == "DAILY" else rule.bysetpos
            per_day = len(self._times) if positions else 0
            self._days = _Days(match, rule.freq, rule.interval, self._phase, positions, per_day)
        self.until = rule.until if rule.until and rule.until.tzinfo else None
        """UNTIL, if it is an instant. If a clock change repeats its local time, `following` includes all of the first pass."""
        self._last = None if rule.until is None else _seconds(_local_end(rule.until, tz))
        if rule.most is not None:
            self._last = self._nth(rule.most, origin.year)

    def following(self, after: datetime) -> datetime | None:
        """Returns the first local time of the rule that is later than `after`. None if the rule has ended."""
        low = max(_seconds(after) + 1, self._first)
        while (found := self._from(low)) is not None:
            time = _DAY_ONE + timedelta(0, found - _DAY)
            if time not in self._rule.exdate:
                return time
            low = found + 1
        return None

    def _from(self, low: int) -> int | None:
        if low >= _END or (self._last is not None and low > self._last):
            return None
        today = low // _DAY
        for year in _years(date.fromordinal(today).year, HORIZON):
            days, picks = _days_in(self._days, year)
            for index in range(bisect_left(days, today), len(days)):
                times = self._times_on(days[index], picks)
                midnight = days[index] * _DAY
                if (place := bisect_left(times, low - midnight)) < len(times):
                    found = midnight + times[place]
                    return found if self._last is None or found <= self._last else None
        return None

    def _nth(self, count: int, first_year: int) -> int:
        """The time at which COUNT is used up. As in RFC 5545, excluded times count too."""
        uniform = self._rule.freq not in _UNITS and not self._days.positions
        for year in _years(first_year, _COUNT_YEARS):
            days, picks = _days_in(self._days, year)
            index = bisect_left(days, self._first // _DAY)
            while index < len(days):
                times = self._times_on(days[index], picks)
                midnight = days[index] * _DAY
                left = len(times) - bisect_left(times, self._first - midnight)
                if count <= left:
                    return midnight + times[len(times) - left + count - 1]
                # Whole days with the same number of ticks need no visit.
                whole = min((count - left - 1) // len(times), len(days) - index - 1) if uniform and times else 0
                count -= left + whole * len(times)
                index += 1 + whole
        return _END

    def _times_on(self, day: int, picks: dict[int, list[int]]) -> Sequence[int]:
        """The seconds since midnight of the ticks on one of the rule's days."""
        rule = self._rule
        if unit := _UNITS.get(rule.freq):
            first = (self._phase - day * (_DAY // unit)) % rule.interval
            starts = range(first * unit, _DAY, rule.interval * unit)
            limits = rule.byhour, rule.byminute if unit < 3_600 else (), rule.bysecond if unit < 60 else ()
            return _through_day(starts, limits, self._times)
        return [self._times[index] for index in picks[day]] if picks else self._times


@lru_cache(maxsize=32_768)
def recurrence(rule: str, origin: datetime, tz: str) -> Recurrence:
    """Returns the local times of a rule, in the canonical text that `read` returns. `origin` is DTSTART, as naive local time."""
    return Recurrence(parse(rule), origin, tz)


def check(rule: str, origin: datetime, tz: str) -> None:
    """Raises UsageError if a rule never fires."""
    before = origin - timedelta.resolution
    if recurrence(rule, origin, tz).following(before):
        return
    bare = parse(rule)._replace(most=None, until=None, exdate=frozenset())
    if first := Recurrence(bare, origin, tz).following(before):
        cause = f"its first time would be {first}, but UNTIL or EXDATE leaves none: change them, or the start"
    else:
        cause = f"no time within {HORIZON} years of {origin.date()} matches all its parts: change them, or the start"
    raise UsageError(f"rrule {quoted(rule)} never fires, because {cause}")


def _years(first: int, count: int) -> range:
    return range(first, min(first + count, _LAST_YEAR) + 1)


def _seconds(time: datetime) -> int:
    return time.toordinal() * _DAY + time.hour * 3_600 + time.minute * 60 + time.second


def _local_end(until: datetime, tz: str) -> datetime:
    """The last local time that UNTIL includes."""
    if until.tzinfo is None or not 1 < until.year <= _LAST_YEAR:
        return until
    local = until.astimezone(zone(tz))
    return (period(tz, until).start - timedelta(seconds=1)).astimezone(zone(tz)) if local.fold else local


def _match(rule: Rule, origin: datetime) -> _Match:
    """Makes explicit which days the rule takes from its start."""
    months, monthdays, weekdays = rule.bymonth, rule.bymonthday, rule.byday
    if not (rule.byyearday or monthdays or weekdays):
        if rule.freq == "WEEKLY" or rule.byweekno:
            weekdays = ((origin.weekday(), 0),)
        elif rule.freq in ("YEARLY", "MONTHLY"):
            monthdays = (origin.day,)
            months = months or ((origin.month,) if rule.freq == "YEARLY" else ())
    if rule.freq == "MONTHLY":  # with BYMONTH, a yearly rule numbers the days of the week within each month
        months = months or tuple(range(1, 13))
    return _Match(months, rule.byweekno, rule.byyearday, monthdays, weekdays, rule.wkst)


def _within_unit(rule: Rule, origin: datetime) -> tuple[int, ...]:
    """The seconds of the ticks from the start of a day, or of a period that is shorter."""
    unit = _UNITS.get(rule.freq, _DAY)
    return _product(
        rule.byhour or (origin.hour,) if unit > 3_600 else (0,),
        rule.byminute or (origin.minute,) if unit > 60 else (0,),
        rule.bysecond or (origin.second,) if unit > 1 else (0,),
        rule.bysetpos if unit < _DAY or rule.freq == "DAILY" else (),
    )


@lru_cache(maxsize=1_024)
def _product(
    hours: tuple[int, ...], minutes: tuple[int, ...], seconds: tuple[int, ...], positions: tuple[int, ...]
) -> tuple[int, ...]:
    times = [hour * 3_600 + minute * 60 + second for hour in hours for minute in minutes for second in seconds]
    return tuple([times[index] for index in _picked(positions, len(times))] if positions else times)


def _picked(positions: tuple[int, ...], size: int) -> list[int]:
    """The indexes that BYSETPOS selects from a set."""
    return sorted({each - 1 if each > 0 else size + each for each in positions if abs(each) <= size})


@lru_cache(maxsize=1_024)
def _through_day(starts: range, limits: tuple[tuple[int, ...], ...], within: tuple[int, ...]) -> Sequence[int]:
    """The ticks of a day, for periods that are shorter than a day. `limits` has the hours, minutes and seconds that they may have."""
    if len(within) == 1 and not any(limits):
        return range(starts.start + within[0], _DAY, starts.step)
    kept: Sequence[int] = starts
    for allowed, unit in zip(limits, _UNITS.values(), strict=True):
        kept = [start for start in kept if start // unit % 60 in allowed] if allowed else kept
    return [start + offset for start in kept for offset in within]


def _period(freq: str, day: int, wkst: int) -> int:
    """The number of the year, month, week or day that has a day."""
    if freq == "DAILY":
        return day
    if freq == "WEEKLY":
        return (day - 1 - wkst) // 7
    found = date.fromordinal(day)
    return found.year if freq == "YEARLY" else found.year * 12 + found.month - 1


@lru_cache(maxsize=8_192)
def _days_in(days: _Days, year: int) -> tuple[list[int], dict[int, list[int]]]:
    """Returns a rule's days in a year. With BYSETPOS, also the indexes of each day's times."""
    match, freq, interval, phase, positions, per_day = days
    years = range(max(year - 1, 1), year + 2) if positions and freq == "WEEKLY" else (year,)  # a week spans New Year
    found = [day for each in years for day in _matching(match, each)]
    if interval > 1:
        found = [day for day in found if _period(freq, day, match.wkst) % interval == phase]
    picks: dict[int, list[int]] = {}
    if not positions:
        return found, picks
    for _, group in groupby(found, lambda day: _period(freq, day, match.wkst)):
        together = list(group)
        for index in _picked(positions, len(together) * per_day):
            if date.fromordinal(day := together[index // per_day]).year == year:
                picks.setdefault(day, []).append(index % per_day)
    return list(picks), picks


def _matching(match: _Match, year: int) -> list[int]:
    new_year = date(year, 1, 1).toordinal()
    return [new_year + day for day in _expanded(match, _alike(year))]


@cache
def _alike(year: int) -> int:
    """A year whose days have the same days of the week and numbers of weeks. There are 21 such kinds of year."""

    def kind(year: int) -> tuple[int, bool, bool]:
        return date(year, 1, 1).weekday(), isleap(year), isleap(year - 1)

    return next(each for each in range(2001, 2029) if kind(each) == kind(year))


@lru_cache(maxsize=8_192)
def _expanded(match: _Match, year: int) -> list[int]:
    """The days since New Year that match."""
    new_year = datetime(year, 1, 1)  # noqa: DTZ001 - a local time
    weekdays = [dateutil_rrule.weekday(day, n or None) for day, n in match.byweekday or [(day, 0) for day in range(7)]]
    parts = {name: values for name, values in match._asdict().items() if values} | {"wkst": match.wkst}
    found = set()
    # dateutil would intersect the days with a number and those without. The interval ends its search after one year.
    for group in filter(None, ([day for day in weekdays if day.n], [day for day in weekdays if not day.n])):
        rule = dateutil_rrule.rrule(dateutil_rrule.YEARLY, new_year, 9_000, **parts | {"byweekday": group})
        found |= {(time - new_year).days for time in rule}
    return sorted(found)
