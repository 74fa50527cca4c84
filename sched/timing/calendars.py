"""Says which days are business days. Pure.

The package `holidays` names countries, regions and exchanges by codes such as "US", "DE-BE" or "NYSE". A company's own
calendar adds closed and open days to a code, and has a lower-case letter in its name. A calendar that belongs to a
tenant has the full name `TENANT/NAME`.
"""

import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from datetime import date
from functools import cache, lru_cache
from typing import Any, NamedTuple
lazy import hashlib
lazy import importlib.metadata
lazy import json
lazy from difflib import get_close_matches

from rota.sched.base.arguments import check_text, quoted
from rota.sched.base.errors import UsageError
from rota.sched.base.ids import check_name
lazy import holidays

WEEKDAYS = ("Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday", "Sunday")
MOST_ENTRIES = 10_000
"""The most dates and ranges in `closed`, and in `open`."""
LONGEST_NAME = 200
"""The longest name of a day, in characters."""
_LONGEST_RANGE = 3_660
_SHORT = tuple(day[:3].lower() for day in WEEKDAYS)
_FIELDS = ("base", "closed", "open", "weekend")
_ANY_CODE = "the code of a country, region or exchange, such as 'US', 'DE-BE' or 'NYSE'"


class Span(NamedTuple):
    """A day or a range of days, with both ends. The name may be empty."""

    first: date
    last: date
    name: str = ""

    @property
    def text(self) -> str:
        """The days as users write them."""
        return str(self.first) if self.first == self.last else f"{self.first}/{self.last}"


type Days = Iterable[date | str | Span] | Mapping[date, str] | Mapping[str, str]


@dataclass(frozen=True, slots=True, init=False, eq=False, repr=False)
class Calendar:
    """The business days of a company.

        Calendar("factory", base="DE-BY", closed=["2030-08-01/2030-08-14"], open=["2030-12-14"])

    Args:
        name: up to 100 letters, digits, dots, hyphens and underscores. A name in capitals is a code, so use lower case.
            The name of a tenant's calendar begins with the tenant, as in "acme/office".
        base: the code of the country, region or exchange whose holidays and weekend apply.
        closed: more days that are no business days: dates, or ranges that include both ends. A mapping gives each a name.
        open: business days in spite of the weekend, a holiday or a range in `closed`. It has the same forms.
        weekend: the days of the week that are closed, such as ["fri", "sat"]. Default: those of `base`, or Saturday and Sunday.

    Raises:
        UsageError: an argument is invalid.
    """

    name: str
    base: str | None
    closed: tuple[Span, ...]
    open: tuple[Span, ...]
    weekend: tuple[str, ...] | None
    stamp: str
    """A digest of the definition, without the name."""

    def __init__(
        self,
        name: str,
        *,
        base: str | None = None,
        closed: Days = (),
        open: Days = (),  # noqa: A002 - the opposite of closed
        weekend: Iterable[str] | None = None,
    ) -> None:
        if base is not None:
            _place(base, "base")
        values = (name, base, spans(closed, "closed"), spans(open, "open"), _weekend(weekend))
        for field, value in zip(("name", *_FIELDS), values, strict=True):
            object.__setattr__(self, field, value)
        definition = self.to_json()
        if base is None or definition != {"base": name}:
            check_full_name(name)
        self._check_contradictions()
        object.__setattr__(self, "stamp", hashlib.sha256(json.dumps(definition).encode()).hexdigest()[:12])

    def _check_contradictions(self) -> None:
        singles = {span[:2] for span in self.open}
        ranges = [span for span in self.open if span.first != span.last]
        for span in self.closed:
            if span[:2] in singles or any(each.first <= span.first and span.last <= each.last for each in ranges):
                raise UsageError(f"{span.text} is both closed and open: remove it from one of them")

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Calendar) and (self.name, self.stamp) == (other.name, other.stamp)

    def __hash__(self) -> int:
        return hash(self.stamp)

    def __repr__(self) -> str:
        return f"Calendar({self.name!r}{''.join(f', {field}={value!r}' for field, value in self.to_json().items())})"

    @property
    def release(self) -> str:
        """The release of `holidays` in this process, as text that sorts. Empty for a calendar without a base."""
        return holidays_release() if self.base else ""

    def is_open(self, day: date) -> bool:
        """Whether a date is a business day."""
        return day.toordinal() not in _closed_days(self, day.year)

    def why_closed(self, day: date) -> str | None:
        """Returns why a date is no business day, such as "Christmas Day" or "a Saturday". None for a business day."""
        return _closed_days(self, day.year).get(day.toordinal())

    def to_json(self) -> dict[str, Any]:
        """Returns the definition, without the name and the defaults. The store keeps this form, and `from_json` reads it."""
        weekend = None if self.weekend is None else list(self.weekend)
        values = (self.base, _plain(self.closed), _plain(self.open), weekend)
        return {field: value for field, value in zip(_FIELDS, values, strict=True) if value is not None}

    @classmethod
    def from_json(cls, name: str, value: dict[str, Any]) -> Calendar:
        """Creates a calendar from the form that `to_json` returns. Raises UsageError if it is invalid."""
        if not isinstance(value, dict) or not set(value) <= set(_FIELDS):
            raise UsageError(f"a calendar is {quoted(value)}: give an object with any of {', '.join(_FIELDS)}")
        return cls(name, **value)


def is_code(name: str) -> bool:
    """Whether a name is spelled like a code, which is in capitals. The code need not exist."""
    return name.rpartition("/")[2].isupper()


def tenant_of(name: str) -> str | None:
    """The tenant in a calendar's full name. None if all tenants share the calendar."""
    return name.rpartition("/")[0] or None


def full_name(name: str, tenant: str | None) -> str:
    """Checks a name that a client has given, and adds the client's tenant."""
    check_full_name(name)
    if tenant is None or tenant_of(name) == tenant:
        return name
    check_own_name(name)
    check_full_name(name := f"{tenant}/{name}")
    return name


def meanings(name: str, tenant: str | None) -> tuple[str, ...]:
    """The full names for which a name can stand in a job of this tenant. The first that is stored applies."""
    if "/" in name:
        return (name,) if tenant_of(name) == tenant else ()
    return (name,) if tenant is None else (f"{tenant}/{name}", name)


def check_full_name(name: object) -> None:
    """Checks the name of a stored calendar, which may begin with its tenant."""
    if isinstance(name, str) and (tenant := tenant_of(name)):
        check_name(tenant, "a calendar's tenant")
        check_text(name, "a calendar's name with its tenant", 100)
        name = name.removeprefix(f"{tenant}/")
    check_own_name(name)


def check_own_name(name: object) -> None:
    """Checks the name of a stored calendar, without its tenant."""
    if not isinstance(name, str) or not re.fullmatch(r"\w[\w.-]{0,99}", name):
        raise UsageError(
            f"a calendar's name is {quoted(name)}: give up to 100 letters, digits, dots, hyphens and underscores"
        )
    if is_code(name):
        raise UsageError(
            f"a calendar's name is {name!r}, but names in capitals are codes such as 'US': use {name.lower()!r}"
        )


@lru_cache(maxsize=1024)
def of_code(code: str) -> Calendar:
    """Returns the calendar of a country, region or exchange. Raises UsageError with suggestions for an unknown code."""
    _place(code, "calendar")
    return Calendar(code, base=code)


def unknown(name: str, stored_names: Collection[str] = ()) -> UsageError:
    """Returns the error for a name that is neither a code nor among the stored calendars."""
    stored = [each for each in stored_names if get_close_matches(name.lower(), [each.lower()], 1, 0.7)]
    remedy = f"see `rota calendars`, store it with `set_calendar`, `rota calendars set` or `app.calendar`, or use {_ANY_CODE}"
    return UsageError(f"there is no calendar {quoted(name)}: {_ask(sorted(stored)[:3] + _similar(name)) or remedy}")


@cache
def holidays_release() -> str:
    """Returns the installed release of `holidays` as text that sorts, such as "000.0112.000". It does not import it."""
    major, minor, patch, *_ = *re.findall(r"\d+", importlib.metadata.version("holidays")), "0", "0"
    return f"{major:0>3}.{minor:0>4}.{patch:0>3}"


def spans(days: Days, what: str) -> tuple[Span, ...]:
    """Reads dates and ranges, and sorts them. Of two entries for the same days, the later one gives the name."""
    if isinstance(days, str | bytes) or not isinstance(days, Iterable):
        raise UsageError(f"{what} is {quoted(days)}: give a list of dates, such as ['2030-12-24']")
    found: dict[str, Span] = {}
    for value, name in days.items() if isinstance(days, Mapping) else ((value, "") for value in days):
        span = value if isinstance(value, Span) else Span(*_ends(value, what), name)
        check_text(span.name, f"the name of {span.text}", LONGEST_NAME)
        if span.last < span.first:
            raise UsageError(f"{what} has {span.text!r}, which ends before it starts: give the first day first")
        if (span.last - span.first).days >= _LONGEST_RANGE:
            raise UsageError(f"{what} has {span.text!r}: give a range of at most ten years")
        if span.name or span.text not in found:
            found[span.text] = span
        if len(found) > MOST_ENTRIES:
            raise UsageError(f"{what} has more than {MOST_ENTRIES} entries: join days to ranges, or remove past ones")
    return tuple(sorted(found.values()))


def _ends(value: object, what: str) -> tuple[date, date]:
    if type(value) is date:
        return value, value
    if isinstance(value, str):
        first, slash, last = value.partition("/")
        with suppress(ValueError):
            return date.fromisoformat(first.strip()), date.fromisoformat((last if slash else first).strip())
    raise UsageError(
        f"{what} has {quoted(value)}: give dates such as '2030-12-24', or ranges such as '2030-08-01/2030-08-14'"
    )


def _plain(days: tuple[Span, ...]) -> dict[str, str] | list[str] | None:
    named = {span.text: span.name for span in days}
    return named if any(named.values()) else list(named) or None


def _weekend(days: Iterable[str] | None) -> tuple[str, ...] | None:
    if days is None:
        return None
    given = [None] if isinstance(days, str | bytes) or not isinstance(days, Iterable) else list(days)
    if not all(isinstance(day, str) and (day.lower() in _SHORT or day.title() in WEEKDAYS) for day in given):
        raise UsageError(f"weekend is {quoted(days)}: give a list of days of the week, such as ['fri', 'sat']")
    found = {str(day)[:3].lower() for day in given}
    if len(found) == len(_SHORT):
        raise UsageError("weekend has all seven days, so the calendar has no business days: leave out at least one")
    return tuple(day for day in _SHORT if day in found)


@lru_cache(maxsize=2048)
def _closed_days(calendar: Calendar, year: int) -> dict[int, str]:
    """The reason for each closed day of a year, by the day's ordinal."""
    days = [day for day, _ in _within([Span(date.min, date.max)], year)]
    named: dict[date, str] = {}
    weekend = [day for day in days if _SHORT[day.weekday()] in (calendar.weekend or ())]
    if calendar.base:
        entity, region = _place(calendar.base, "base")
        place = entity(subdiv=region, years=year, language="en_US")
        named = dict(place)
        if calendar.weekend is None:
            weekend = [day for day in days if place.is_weekend(day) and not place.is_working_day(day)]
    elif calendar.weekend is None:
        weekend = [day for day in days if day.weekday() >= _SHORT.index("sat")]
    closed = {day: f"a {WEEKDAYS[day.weekday()]}" for day in weekend} | named
    for day, name in _within(calendar.closed, year):
        closed[day] = name or closed.get(day, "a closed day")
    for day, _ in _within(calendar.open, year):
        closed.pop(day, None)
    return {day.toordinal(): reason for day, reason in closed.items()}


def _within(days: Iterable[Span], year: int) -> Iterator[tuple[date, str]]:
    low, high = date(year, 1, 1), date(year, 12, 31)
    for first, last, name in days:
        for ordinal in range(max(first, low).toordinal(), min(last, high).toordinal() + 1):
            yield date.fromordinal(ordinal), name


@lru_cache(maxsize=1024)
def _entity(code: str) -> type[holidays.HolidayBase] | None:
    """The class that `holidays` has for the code of a country or exchange."""
    for find in (holidays.country_holidays, holidays.financial_holidays):
        with suppress(NotImplementedError, TypeError):  # the latter for the name of one of its constants
            return type(find(code)) if is_code(code) else None
    return None


@cache
def _known() -> dict[str, str]:
    """Maps the codes of countries and exchanges to themselves, and their names to the usual code. It loads all of them."""
    listings = (holidays.list_supported_countries, holidays.list_supported_financial)
    usual = [code for listing in listings for code in listing(include_aliases=False)]
    names = {entity.__mro__[1].__name__.upper(): code for code in usual if (entity := _entity(code))}
    return names | {code: code for listing in listings for code in listing()}


def _regions(entity: type[holidays.HolidayBase]) -> dict[str, str]:
    """The regions of a country, by their part of a code. Some are words, such as "Stadt Zurich"."""
    return {region.upper().replace(" ", "-"): region for region in entity.subdivisions}


def _place(code: object, what: str) -> tuple[type[holidays.HolidayBase], str | None]:
    """Returns the class and the region that `holidays` has for a code."""
    if not isinstance(code, str):
        raise UsageError(f"{what} is {quoted(code)}: give {_ANY_CODE}")
    country, hyphen, region = code.partition("-")
    if (entity := _entity(country)) and (not hyphen or region in _regions(entity)):
        return entity, _regions(entity)[region] if hyphen else None
    remedy = _ask(_similar(code)) or f"give {_ANY_CODE}"
    if entity:
        regions = ", ".join(_regions(entity))
        remedy = (
            f"{remedy.rstrip('?')}{'?' if '?' in remedy else '.'} The regions of {country} are: {regions or 'none'}"
        )
    raise UsageError(f"{what} is {quoted(code)}, which is no known code: {remedy}")


def _similar(name: str) -> list[str]:
    """Returns the codes that a wrong name may stand for: "de_be", "Germany", "DE-Berlin" or "NYSX"."""
    words = re.findall(r"[^\W_]+", name[:100].upper())
    known = _known()
    if (whole := "".join(words)) in known:
        return [known[whole]]
    if words and words[0] in known and (entity := _entity(country := known[words[0]])):
        region, aliases = "-".join(words[1:]), entity.subdivisions_aliases
        regions = {alias.upper().replace(" ", "-"): str(code) for alias, code in aliases.items()} | _regions(entity)
        near = [region] if region in regions else get_close_matches(region, regions, 3, 0.7)
        codes = (f"{country}-{regions[each].upper().replace(' ', '-')}" for each in near)
        return list(dict.fromkeys(codes)) or [country]
    near = get_close_matches(whole, known, 3, 0.65 if is_code(name) else 0.85)
    return list(dict.fromkeys(known[each] for each in near))


def _ask(names: list[str]) -> str:
    return f"did you mean {' or '.join(map(repr, names))}?" if names else ""
