"""`rota calendars` stores a company's own calendars, and shows the closed days of any calendar."""

from datetime import UTC, date, datetime
from typing import Annotated, Any

import typer
from rota.cli import common
from rota.cli.common import add_group, command
from rota.cli.options import ENCODING, STORE, repeated, text
from rota.sched.base.durations import count_text
from rota.sched.base.errors import UsageError
lazy from rota.cli.files.closed_days import read_days
lazy from rota.cli.render import output
lazy from rota.sched.client.client import Client
lazy from rota.sched.store.views import Row
lazy from rota.sched.timing.calendars import WEEKDAYS, Calendar, Span, check_full_name, is_code, of_code, spans

group = add_group("calendars", "Store a company's own calendars, and show closed days.")
DAYS = {
    "closed": repeated("A closed day, or a range such as 2030-08-01/2030-08-14. A name may follow after `=`.", "DAYS"),
    "open": repeated("A day or range that is open in spite of the weekend, a holiday or a closed range.", "DAYS"),
    "file": text(
        "Closed days: an iCalendar file with all-day events, or a date or range on each line, with an optional name "
        "after it. `-` is stdin.",
        "FILE",
    ),
    **ENCODING,
}
Name = Annotated[str, typer.Argument(metavar="NAME", help="The name of the calendar. That of a tenant is TENANT/NAME.")]


@command("rota calendars list", "rota calendars list --json", group=group)
def list_(client: Client) -> None:
    """List the stored calendars. Codes such as US or DE-BE work without being stored."""
    columns: output.Columns = {
        "CALENDAR": "name",
        "BASE": "base",
        "WEEKEND": lambda row: "" if row["weekend"] is None else ",".join(row["weekend"]) or "none",
        "CLOSED": lambda row: len(row["closed"]),
        "OPEN": lambda row: len(row["open"]),
    }
    rows = [_row(each) for each in client.calendars()]
    output.listing(rows, columns, "there are no stored calendars: see `rota calendars set --help`")


@command(
    "rota calendars show factory",
    "rota calendars show DE-BE --year 2030",
    options={
        "year": Annotated[
            int | None, typer.Option("--year", metavar="YEAR", min=1900, max=9998, help="Default: this year.")
        ],
        **STORE,
    },
    group=group,
)
def show(name: Name, year: int | None, store: str | None) -> None:
    """Show the holidays and closed days of a year, and the days that are open as an exception.

    NAME can also be the code of a country, region or exchange, which needs no store.
    """
    if is_code(name):
        calendar = of_code(name)
    else:
        with common.client(store) as client:
            calendar = client.calendar(name)
    year = year or datetime.now(UTC).year
    days = map(date.fromordinal, range(date(year, 1, 1).toordinal(), date(year + 1, 1, 1).toordinal()))
    rows = [
        {"date": str(day), "day": WEEKDAYS[day.weekday()], "open": why is None, "reason": why}
        for day in days
        if (why := calendar.why_closed(day)) != f"a {WEEKDAYS[day.weekday()]}"
        and (why or any(span.first <= day <= span.last for span in calendar.open))
    ]
    columns: output.Columns = {"DATE": "date", "DAY": "day", "CLOSED FOR": lambda row: row["reason"] or "(open)"}
    output.listing(rows, columns, f"{name} has no closed days in {year}, apart from its weekend")


@command(
    "rota calendars set factory --base DE-BY --closed 2030-08-01/2030-08-14 --open 2030-12-14",
    "rota calendars set office --base FR --file closed.ics",
    options={
        "base": text("The country, region or exchange whose holidays and weekend apply, such as DE-BY.", "CODE"),
        "weekend": text("The closed days of the week, such as fri,sat, or `none`. Default: those of the base.", "DAYS"),
        **DAYS,
    },
    group=group,
)
def set_(name: Name, client: Client, base: str | None, weekend: str | None, **given: Any) -> None:
    """Store a calendar, or replace all of its definition.

    The change reaches all its schedules at once. Without --base and --weekend, the weekend is Saturday and Sunday.
    """
    check_full_name(name)
    days = None if weekend is None else [] if weekend == "none" else weekend.replace(",", " ").split()
    closed, opened = _days(**given)
    if not (base or weekend or closed or opened):
        raise UsageError(f"calendar {name!r} would be empty: give --base, --weekend, --closed, --open or --file")
    _store(client, Calendar(name, base=base, closed=closed, open=opened, weekend=days))


@command("rota calendars add factory --closed '2030-05-31=Bridge day'", options=DAYS, group=group)
def add(name: Name, client: Client, **given: Any) -> None:
    """Add closed or open days to a stored calendar, and keep the rest of it."""
    check_full_name(name)
    closed, opened = _days(**given)
    if not closed and not opened:
        raise UsageError("there is nothing to add: give --closed, --open or --file")
    old = client.calendar(name)
    closed, opened = [*_without(old.closed, opened), *closed], [*_without(old.open, closed), *opened]
    _store(client, Calendar(name, base=old.base, closed=closed, open=opened, weekend=old.weekend))


@command("rota calendars delete factory", group=group)
def delete(name: Name, client: Client) -> None:
    """Delete a stored calendar that no schedule uses."""
    client.delete_calendar(name)
    output.report({"name": name, "deleted": True}, f"deleted calendar {name}")


def _days(file: str | None, encoding: str | None, **options: list[str] | None) -> tuple[list[Span], list[Span]]:
    """Returns the closed and the open days that the options and the file give."""
    closed, opened = (
        [*spans(dict(each.partition("=")[::2] for each in options[name] or ()), f"--{name}")]
        for name in ("closed", "open")
    )
    if file is None:
        if encoding is not None:
            raise UsageError("--encoding works only with --file: leave it out")
        return closed, opened
    read, notes = read_days(file, encoding, datetime.now(UTC).date())
    for note in notes:
        output.complain(note)
    return [*read, *closed], opened


def _without(old: tuple[Span, ...], new: list[Span]) -> list[Span]:
    return [span for span in old if not any(each.first <= span.first and span.last <= each.last for each in new)]


def _store(client: Client, calendar: Calendar) -> None:
    moved = client.set_calendar(calendar.name, **calendar.to_json())
    parts = [
        f"base {calendar.base}" if calendar.base else "no base",
        f"{len(calendar.closed):,} closed and {len(calendar.open):,} open dates or ranges",
    ]
    said = (
        f"stored calendar {calendar.name}: {', '.join(parts)}; moved the next tick of {count_text(moved, 'schedule')}"
    )
    output.report({**_row(calendar), "moved": moved}, said)


def _row(calendar: Calendar) -> Row:
    closed, opened = ({span.text: span.name for span in days} for days in (calendar.closed, calendar.open))
    return {"name": calendar.name, "base": calendar.base, "weekend": calendar.weekend, "closed": closed, "open": opened}
