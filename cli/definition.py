"""The options that define when a job runs and how its runs are handled. `submit`, `update` and files of jobs share them."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, Any

import typer
from rota.cli.options import text
from rota.cli.render import output
from rota.sched.base.errors import NotFound, UsageError
from rota.sched.timing.policies import misfires

if TYPE_CHECKING:
    from rota.sched.model.names import HandlerRow
    from rota.sched.timing.schedule import When

WHOLE = ("max_runs", "catchup_limit", "attempts")
"""The options that take a whole number or `none`."""
KINDS = ("at", "after", "cron", "every")

DEFINITION = {
    "at": text("Run once, at this time: RFC 3339 with an offset, or without one and with --tz.", "T"),
    "after": text("Run once, after this delay: 90s, 5m, 26h.", "D", "--in"),
    "cron": text("Run on this cron expression.", "EXPR"),
    "tz": text("IANA time zone of --cron (default: UTC) or of --at.", "ZONE"),
    "every": text("Run at this interval: 30s, 5m, 26h.", "D"),
    "misfire": text(f"Missed ticks that run after an outage: {misfires()}.", "POLICY"),
    "overlap": text("Action if another run of the job is alive: allow, skip, wait or cancel_other.", "POLICY"),
    "max_runs": text("End the schedule after N runs.", "N"),
    "jitter": text("Delay each tick by up to this time, to spread the load.", "D"),
    "catchup_window": text("Skip missed ticks that are older than this.", "D"),
    "catchup_limit": text("The most missed ticks to run, up to 1000.", "N"),
    "grace": text("Delay after which a tick counts as missed.", "D"),
    "dst_gap": text("Action if a clock change skips the local time: run_after, shift or skip.", "POLICY"),
    "dst_overlap": text("Action if the local time occurs twice: first, last, both or skip.", "POLICY"),
    "start": text("Do not run before this time (RFC 3339).", "T"),
    "end": text("Do not run after this time (RFC 3339).", "T"),
    "exclude": Annotated[list[str] | None, typer.Option(metavar="DATE", help="Do not run on this date. Repeatable.")],
    "attempts": text("The most attempts. Default: the handler's.", "N"),
    "retry_for": text("Time after the due time within which attempts may start.", "D"),
    "timeout": text("Time limit of each attempt. Default: the handler's.", "D"),
    "expires": text("Time after the due time within which each attempt has to start.", "D"),
    "expect": text("Report the schedule as overdue after this time without a successful run.", "D"),
}
"""The options that define when a job runs and how its runs are handled, by parameter name."""


def given(options: dict[str, Any]) -> dict[str, Any]:
    """Returns the options that the user gave. `none` becomes None, which restores the default. `retry` combines its numbers."""
    values = {name: _value(name, value) for name, value in options.items() if value}
    retry = {name: values.pop(name) for name in ("attempts", "retry_for") if name in values}
    if sum(name in values for name in KINDS) > 1:
        raise UsageError("--at, --in, --cron and --every exclude each other: give one")
    return {**values, **({"retry": retry} if retry else {})}


def _value(name: str, value: Any) -> Any:
    if value in ("none", ["none"]):
        return None
    try:
        return int(value) if name in WHOLE else value
    except ValueError:
        option = f"--{name.replace('_', '-')}"
        raise UsageError(f"{option} is {value!r}: give a whole number, or none") from None


def defined(definition: dict[str, Any]) -> tuple[When, dict[str, Any]]:
    """Returns the time or schedule of a new job, and the options of its policy."""
    from rota.sched.model.policy import OWN  # noqa: PLC0415

    if kind := next((name for name in KINDS if definition.get(name) == "none"), None):
        option = "--in" if kind == "after" else f"--{kind}"
        raise UsageError(f"{option} is 'none': give a value, or leave it out to run the job now")
    values = {name: value for name, value in given(definition).items() if value is not None}
    policy = {name: values.pop(name) for name in OWN if name in values}
    return when_of(values), policy


def when_of(values: dict[str, Any]) -> When:
    from rota.sched.timing.schedule import when_from_json  # noqa: PLC0415

    if values and not values.keys() & set(KINDS):
        raise UsageError(f"--{next(iter(values)).replace('_', '-')} belongs to schedules: give --cron or --every")
    return when_from_json(values)


def advise_queue(queue: str | None, known: dict[str, HandlerRow]) -> None:
    """Warns on stderr if no worker has ever served a queue. The name may be wrong, or the worker may start later."""
    from rota.sched.model.names import check_queue  # noqa: PLC0415

    try:
        if queue is not None:
            check_queue(queue, known)
    except NotFound as error:
        output.complain(str(error))
