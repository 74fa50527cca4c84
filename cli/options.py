"""Helpers that declare options, and the options that commands share. The filter options derive from `RUN_FILTERS`."""

import json
import re
from collections.abc import Mapping
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from typing import Annotated, Any

import typer
from rota.cli.digits import Digits, with_decimals
from rota.cli.render import output
from rota.sched.base.arguments import MOST, check_filled
from rota.sched.base.durations import instant, is_bare, rfc3339, seconds
from rota.sched.base.errors import NotFound, Unreachable, UsageError
from rota.sched.base.sealing import is_seal
from rota.sched.base.time_syntax import time_in_number
from rota.sched.handlers.secret_places import sealed
from rota.sched.model.filters import JOB_FILTERS, LIVE_FILTERS, RUN_FILTERS, About, split_pairs
from rota.sched.model.hosted_tasks import name_of
from rota.sched.model.names import HandlerRow, check_queue, own_name, unknown
from rota.sched.model.retry_and_policy import OWN
from rota.sched.timing.schedule import When, when_from_json
from rota.sched.timing.schedule_policies import misfires
from rota.sched.timing.zones import instant_in
lazy from rota.sched.client.client import Client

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


def repeated(help_text: str, metavar: str | None) -> Any:
    """An option that can occur any number of times."""
    return Annotated[list[str] | None, typer.Option(metavar=metavar, help=help_text)]


def argument(metavar: str, help_text: str) -> Any:
    """An argument that can be left out."""
    return Annotated[str | None, typer.Argument(metavar=metavar, help=help_text)]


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
        raise UsageError(f"{what} is {value!r}, which could mean a time or an age: write '{meant}', or '{written}s'")
    if _AS_LISTED.fullmatch(written):
        return instant(f"{written}Z", what)
    if _DATE.match(written):
        return instant_in(value, what)
    if written.lower() == "now":
        return datetime.now(UTC)
    if not re.match(r"(?i)[-p]?t?\.?\d", written):
        raise UsageError(f"{what} is {value!r}: give an age such as '2h', a date, or RFC 3339 text")
    return datetime.now(UTC) - timedelta(seconds=seconds(re.sub(r"(?i)\sago$", "", written), what))


def _year(digits: str) -> str | None:
    """Returns 1 January of the year if the digits look like a year."""
    return f"{digits}-01-01" if re.fullmatch("20(?!00)[0-9]{2}", digits) else None


def json_object(param: typer.CallbackParam, value: str | None) -> dict[str, Any] | None:
    """Parses the JSON object of --args or --meta. Raises UsageError if it is invalid."""
    if value is None:
        return None
    what, parts = f"{param.opts[0]} is {value!r:.200}", "arguments" if param.name == "args" else "values"
    try:
        found = json.loads(value)
    except (ValueError, RecursionError) as error:
        raise UsageError(f"{what}, not JSON: {error}; quote it, for example '{{\"n\": 1}}'") from None
    if not isinstance(found, dict):
        raise UsageError(f"{what}: give a JSON object with the {parts} by name")
    return found


def json_args(param: typer.CallbackParam, value: str | None) -> dict[str, Any] | None:
    """Parses --args. Its numbers keep their digits until `exact` has found out whether the handler takes a Decimal."""
    return json_object(param, value) and json.loads(str(value), parse_float=Digits)


def exact(args: dict[str, Any] | None, handler: str | None, known: Mapping[str, HandlerRow]) -> Any:
    """Returns some arguments of a handler as plain JSON, in which each number for a Decimal is the text of its digits.

    Each secret is encrypted.
    """
    schema = row.schema if (row := known.get(handler or "")) else {}
    return args and sealed(schema, with_decimals({**schema, "required": []}, args))


def _rate(value: str | None) -> float | None:
    try:
        return None if value is None else float(value.removesuffix("/s"))
    except ValueError:
        raise UsageError(f"--rate is {value!r}: give the runs per second as a number, for example 10/s") from None


STORE = {"store": text("The store. Default: ROTA_STORE, or that of `rota dev` in this folder.", "URL")}
TENANT = {"tenant": text("Look for the job only in this tenant.", "TENANT")}
BROKER = {
    "broker": text("The broker: a URL of RabbitMQ, or `store`. Default: ROTA_BROKER, or else the store.", "URL"),
    "namespace": text("The namespace in the broker's vhost. Default: ROTA_NAMESPACE.", "NAME"),
}


def _filter_option(name: str, about: About) -> Any:
    if about.form == "pairs":
        return repeated(about.help, about.metavar)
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
    return f"--{name.replace('_', '-')}={value}"


def options_for(filters: Mapping[str, Any]) -> list[str]:
    """Returns a client's filters as the options of a command."""
    words = []
    for name, value in filters.items():
        if RUN_FILTERS[name].form == "pairs":
            words += [f"--{name}={key}={each}" for key, each in value.items()]
        else:
            words.append(option(name, rfc3339(value) if RUN_FILTERS[name].form == "time" else str(value)))
    return words


OF_RUNS = {name: _filter_option(name, about) for name, about in RUN_FILTERS.items()}
OF_LIVE_RUNS = {name: OF_RUNS[name] for name in LIVE_FILTERS}
OF_JOBS = {name: OF_RUNS[name] for name in JOB_FILTERS}
JSON = {
    "json": flag(
        "--json", "Print JSON for scripts: one object, or one object per line. All other output goes to stderr."
    )
}
RATE = {"rate": text("Rate at which the runs start, such as 10/s. Default: all are due now.", "N/s", callback=_rate)}
ENCODING = {"encoding": text("The file's encoding, such as cp1252. Rota recognises UTF-8, UTF-16 and UTF-32.", "NAME")}
DRY_RUN = {"dry_run": flag("--dry-run", "Change nothing, and print what would be done.")}
REASON = {"reason": Annotated[text("The reason, for the record of the job or the pause.", "TEXT"), MAY_BE_EMPTY]}


# The options that define a job. `submit`, `update` and files of jobs share them.

WHOLE = ("max_runs", "catchup_limit", "attempts", "business_day", "priority")
"""The options that take a whole number or `none`."""
RECURRING = ("cron", "every", "rrule")
KINDS = ("at", "after", *RECURRING)
CALENDAR = ("calendar", "roll", "business_day")

DEFINITION = {
    "at": text("Run once, at this time: RFC 3339 with an offset, or without one and with --tz.", "T"),
    "after": text("Run once, after this delay: 90s, 5m, 26h.", "D", "--in"),
    "cron": repeated("Run on this cron expression. Repeatable.", "EXPR"),
    "tz": text(
        "IANA time zone of --cron or --rrule (default: UTC), of --at, or of --every with days or months.", "ZONE"
    ),
    "every": text("Run at this interval: 30s, 5m, 26h, 1mo.", "D"),
    "rrule": text("Run on this recurrence rule of RFC 5545, such as FREQ=MONTHLY;BYDAY=2TU.", "RULE"),
    "calendar": text("Run only on the business days of this calendar: a code such as DE-BE, or your own.", "NAME"),
    "roll": text("Where a tick goes if the calendar is closed on its day: previous, next or skip.", "POLICY"),
    "business_day": text("Run only on this business day of each month. -1 is the last.", "N"),
    "misfire": text(f"Which missed ticks run after an outage: {misfires()}.", "POLICY"),
    "overlap": text("Action if an earlier run of the job has not ended: allow, skip, wait or cancel_other.", "POLICY"),
    "max_runs": text("End the schedule after N runs, not counting triggers and backfills.", "N"),
    "jitter": text("Delay each tick by up to this time, to spread the load.", "D"),
    "catchup_window": text("Skip missed ticks that are older than this, plus the jitter.", "D"),
    "catchup_limit": text("With run_all, run at most this many missed ticks, up to 1000.", "N"),
    "grace": text("Delay after which a tick counts as missed.", "D"),
    "dst_gap": text("Action if a clock change skips the local time: run_after, shift or skip.", "POLICY"),
    "dst_overlap": text("Action if the local time occurs twice: first, last, both or skip.", "POLICY"),
    "start": text("Run no tick that lies before this time (RFC 3339).", "T"),
    "end": text("Run no tick that lies after this time (RFC 3339).", "T"),
    "exclude": repeated("Run no tick of this date. Repeatable.", "DATE"),
    "attempts": text("Maximum number of attempts, counted again after a step. Default: the handler's.", "N"),
    "retry_for": text("Plan no retry for later than this after the due time. The run is dead instead.", "D"),
    "timeout": text("Time limit of each attempt. Default: the handler's.", "D"),
    "expires": text(
        "Start no attempt later than this after the due time, unless the run has stored a step or waited. It expires instead.",
        "D",
    ),
    "expect": text("Report the schedule as overdue after this time without a successful run.", "D"),
    "priority": text("From 0 to 9, the most urgent. Default: the handler's, or 0.", "N"),
    "deadline": text(
        "Report a run as late if it has not succeeded this long after its tick. A job that runs once can have a time instead.",
        "D",
    ),
    "on_late": text("The handler that hears of a late run. Default: that of the job's handler or app.", "HANDLER"),
}
"""The options that define when a job runs and how its runs are handled, by parameter name."""


def given(options: dict[str, Any]) -> dict[str, Any]:
    """Returns the options that the user gave.

    `none` becomes None, which restores the default. --attempts and --retry-for become one dict under the key `retry`.
    """
    values = {name: _value(name, value) for name, value in options.items() if value}
    retry = {name: values.pop(name) for name in ("attempts", "retry_for") if name in values}
    if sum(name in values for name in KINDS) > 1:
        raise UsageError("--at, --in, --cron, --every and --rrule exclude each other: give one")
    return {**values, **({"retry": retry} if retry else {})}


def _value(name: str, value: Any) -> Any:
    if value in ("none", ["none"]):
        return None
    if name == "cron" and isinstance(value, list) and len(value) == 1:
        return value[0]
    try:
        return int(value) if name in WHOLE else value
    except ValueError:
        option = f"--{name.replace('_', '-')}"
        raise UsageError(f"{option} is {value!r}: give a whole number, or none") from None


def defined(definition: dict[str, Any]) -> tuple[When, dict[str, Any]]:
    """Returns the time or schedule of a new job, and the options of its policy."""
    if kind := next((name for name in KINDS if definition.get(name) in ("none", ["none"])), None):
        option = "--in" if kind == "after" else f"--{kind}"
        raise UsageError(f"{option} is 'none': give a value, or leave it out to run the job now")
    values = {name: value for name, value in given(definition).items() if value is not None}
    policy = {name: values.pop(name) for name in OWN if name in values}
    return when_of(values), policy


def when_of(values: dict[str, Any]) -> When:
    if values and not values.keys() & set(KINDS):
        option = f"--{next(iter(values)).replace('_', '-')}"
        raise UsageError(f"{option} applies only to schedules: give --cron, --every or --rrule")
    return when_from_json(values)


def advise_queue(queue: str | None, known: dict[str, HandlerRow]) -> None:
    """Warns on stderr if no worker has ever served a queue. The name may be wrong, or the worker may start later."""
    try:
        if queue is not None:
            check_queue(queue, known)
    except NotFound as error:
        output.complain(str(error))


def advise_filters(client: Client, which: Mapping[str, Any]) -> None:
    """Warns on stderr if a filter names an unknown handler or queue. Call it after the filter has matched nothing.

    It also knows the names that tasks have in other frameworks.
    """
    handler, queue = which.get("handler"), which.get("queue")
    known = client.run(client.store.handlers()) if handler or queue else {}
    if handler and not known.keys() & {handler, own_name(handler, known)}:
        output.complain(str(unknown("handler", handler, sorted(known))))
    queues = {each for row in known.values() for each in row.queues}
    if queue and not queues & (names := {queue, name_of(queue)}):
        with suppress(Unreachable):  # a role may list runs without the right to read the status
            queues |= {each["name"] for each in client.status().queues}  # those that have jobs, but no worker yet
        if not queues & names:
            output.complain(str(unknown("queue", queue, sorted(queues))))


NEW_ARG = repeated(
    "A new value for one argument, read as JSON unless the old value is a string. "
    "NAME:=VALUE always reads JSON, as in `note:=null`. Repeatable.",
    "NAME=VALUE",
)


def is_text(stored: object) -> bool:
    return isinstance(stored, str) or is_seal(stored)


def new_values(pairs: dict[str, str], stored: dict[str, Any]) -> dict[str, Any]:
    """Parses the values that a user has typed for NEW_ARG. If the stored value is text, the new one is too, even `7`."""
    values = {}
    for name, typed in pairs.items():
        try:
            values[name.removesuffix(":")] = (
                typed if is_text(stored.get(name)) else json.loads(typed, parse_float=Digits)
            )
        except ValueError:
            if name.endswith(":"):
                raise UsageError(
                    f"{name}={typed} has no JSON after `:=`: for a string, write {name[:-1]}={typed}"
                ) from None
            values[name] = typed
    return values
