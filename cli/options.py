"""The kinds of options, and the options that commands share. Those of the filters derive from `RUN_FILTERS`."""

from __future__ import annotations

import json
import re
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, Annotated, Any

import typer
from rota.sched.base.arguments import MOST, check_filled
from rota.sched.base.durations import instant, is_bare, rfc3339, seconds
from rota.sched.base.errors import UsageError
from rota.sched.base.time_syntax import time_in_number
from rota.sched.model.filters import JOB_FILTERS, LIVE_FILTERS, RUN_FILTERS, About, split_pairs

if TYPE_CHECKING:
    from collections.abc import Mapping


_AS_LISTED = re.compile(r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d")
"""A time as Rota's lists print it. They print UTC, without an offset."""
_DATE = re.compile(r"([A-Za-z]{3},?\s)?\d+([-/.])\d+\2\d")

ANSWERS = {"yes": True, "true": True, "no": False, "false": False}
"""The texts for a filter that is a flag."""
MAY_BE_EMPTY = "may be empty"
"""Marks an option for which an empty value has a meaning of its own, or does no harm: `Annotated[text(...), MAY_BE_EMPTY]`."""


def text(help_text: str, metavar: str | None = None, *names: str, **more: Any) -> Any:
    """An option with a value. It is named after the parameter, unless `names` are given."""
    return Annotated[str | None, typer.Option(*names, metavar=metavar, help=help_text, **more)]


def count(help_text: str, least: int = 1) -> Any:
    """An option with a whole number."""
    return Annotated[int | None, typer.Option(metavar="N", min=least, max=MOST, help=help_text)]


def flag(name: str, help_text: str) -> Any:
    """An option without a value."""
    return Annotated[bool, typer.Option(name, help=help_text)]


def several(metavar: str, help_text: str) -> Any:
    """An argument that can occur any number of times."""
    return Annotated[list[str] | None, typer.Argument(metavar=metavar, help=help_text)]


def moment(value: str | None, what: str) -> datetime | None:
    """Parses an instant, or a duration before now by this host's clock. `what` is the name of the option."""
    if value is None:
        return None
    check_filled(value, what)
    written = value.strip()
    if is_bare(written) and (meant := time_in_number(written) or _year(written)):
        raise UsageError(f"{what} is {value!r}, which can be a time or an age: write '{meant}', or '{written}s'")
    if _AS_LISTED.fullmatch(written):
        return instant(f"{written}Z", what)
    if _DATE.match(written):
        from rota.sched.timing.zones import instant_in  # noqa: PLC0415 - keeps `rota --help` fast

        return instant_in(value, what)
    if written.lower() == "now":
        return datetime.now(UTC)
    if not re.match(r"(?i)[-p]?t?\.?\d", written):
        raise UsageError(f"{what} is {value!r}: give an age such as '2h', a date, or RFC 3339 text")
    return datetime.now(UTC) - timedelta(seconds=seconds(re.sub(r"(?i)\sago$", "", written), what))


def _year(digits: str) -> str | None:
    """The first day of the year that a number probably is."""
    return f"{digits}-01-01" if re.fullmatch("20(?!00)[0-9]{2}", digits) else None


def json_object(value: str | None) -> dict[str, Any] | None:
    """Parses the JSON object of --args. Raises UsageError if it is invalid."""
    if value is None:
        return None
    try:
        found = json.loads(value)
    except (ValueError, RecursionError) as error:
        raise UsageError(f"--args is {value!r:.200}, not JSON: {error}; quote it, for example '{{\"n\": 1}}'") from None
    if not isinstance(found, dict):
        raise UsageError(f"--args is {value!r:.200}: give a JSON object with the arguments by name")
    return found


STORE = {"store": text("The store. Default: ROTA_STORE, or that of `rota dev` in this folder.", "URL")}
BROKER = {
    "broker": text("The broker. Default: ROTA_BROKER.", "URL"),
    "namespace": text("The namespace in the broker's vhost. Default: ROTA_NAMESPACE.", "NAME"),
}


def _filter_option(name: str, about: About) -> Any:
    """The option for a filter."""
    if about.form == "pairs":
        return Annotated[list[str] | None, typer.Option(metavar=about.metavar, help=about.help)]
    if about.form == "flag":
        return Annotated[bool | None, typer.Option(f"--{name}/--no-{name}", help=about.help)]
    if about.form == "time":
        return text(about.help, about.metavar, callback=lambda value: moment(value, f"--{name}"))
    return text(about.help, about.metavar)


def keywords(options: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the options of a command as the keyword arguments of a client."""
    pairs = [name for name, about in RUN_FILTERS.items() if about.form == "pairs" and name in options]
    return {**options, **{name: split_pairs(options[name] or (), f"--{name}") or None for name in pairs}}


def given_keywords(options: Mapping[str, Any]) -> dict[str, Any]:
    """Returns `keywords` without those that the user has left out."""
    return {name: value for name, value in keywords(options).items() if value is not None}


def option(name: str, value: str) -> str:
    """A field of the console as the option of a command."""
    if name in RUN_FILTERS and RUN_FILTERS[name].form == "flag" and value.lower() in ANSWERS:
        return f"--{name}" if ANSWERS[value.lower()] else f"--no-{name}"
    return f"--{name}={value}"


def options_for(filters: Mapping[str, Any]) -> list[str]:
    """Returns a client's filters as the options of a command."""
    words = []
    for name, value in filters.items():
        if RUN_FILTERS[name].form == "pairs":
            words += [f"--{name}={key}={each}" for key, each in value.items()]
        else:
            words.append(option(name, rfc3339(value) if RUN_FILTERS[name].form == "time" else str(value)))
    return words


OF_RUNS = {**{name: _filter_option(name, about) for name, about in RUN_FILTERS.items()}, **STORE}
OF_LIVE_RUNS = {name: OF_RUNS[name] for name in (*LIVE_FILTERS, *STORE)}
OF_JOBS = {name: OF_RUNS[name] for name in (*JOB_FILTERS, *STORE)}
DRY_RUN = {"dry_run": flag("--dry-run", "Change nothing, and print what would be done.")}
REASON = {"reason": Annotated[text("The reason, for the job's record.", "TEXT"), MAY_BE_EMPTY]}
