"""The commands that define jobs: submit, update, import crontab."""

from __future__ import annotations

import sys
from contextlib import nullcontext
from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer
from rota.cli import common
from rota.cli.common import add_group, command
from rota.cli.options import REASON, STORE, count, flag, json_object, text
from rota.cli.render import output
from rota.sched.base.durations import seconds
from rota.sched.base.errors import NotFound, ResultLost, RunFailed, TimedOut, UsageError
from rota.sched.timing.policies import misfires

if TYPE_CHECKING:
    from collections.abc import Iterator

    from rota.sched.client.client import Client
    from rota.sched.model.edits import Edited
    from rota.sched.model.job import JobRef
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


@command(
    "rota submit send_invoice --args '{\"invoice_id\": 7}' --key invoice-7",
    "rota submit refresh --in 5m",
    "rota submit refresh --wait 30s",
    "rota submit refresh --at 2026-12-01T09:00:00+01:00",
    "rota submit refresh --at 2026-12-01T09:00 --tz Europe/Paris",
    "rota submit refresh --cron '0 2 * * *' --tz Europe/Paris --name nightly-refresh",
    options={
        **DEFINITION,
        "args": text("The arguments, as a JSON object.", "JSON", callback=json_object),
        "name": text("A unique name for a schedule.", "NAME"),
        "key": text("An idempotency key, which prevents duplicates for 7 days.", "KEY"),
        "on_conflict": text(
            "If another job has this key: refuse (the default), keep that job, or replace it.", "ACTION"
        ),
        "queue": text("The queue. Default: the handler's.", "QUEUE"),
        "tenant": text("The tenant that the job belongs to.", "TENANT"),
        "wait": text("Wait up to this time for the run to end, and print its result instead of the job's id.", "D"),
        **STORE,
    },
)
def submit(
    handler: Annotated[
        str, typer.Argument(metavar="HANDLER", help="The handler. Write APP.HANDLER if several apps have it.")
    ],
    args: dict[str, Any] | None,
    queue: str | None,
    store: str | None,
    name: str | None,
    key: str | None,
    on_conflict: Any,
    tenant: str | None,
    wait: str | None,
    **definition: Any,
) -> None:
    """Submit a job and print its id.

    The job runs now unless you give a time or schedule. At least one worker must have announced the handler.

    With --wait, the command prints the result as JSON. It exits with code 1 if the run does not succeed in time.
    """
    from rota.sched.handlers.signature import check_args  # noqa: PLC0415
    from rota.sched.model.job import Call  # noqa: PLC0415
    from rota.sched.model.names import find_handler  # noqa: PLC0415
    from rota.sched.model.policy import OWN  # noqa: PLC0415
    from rota.sched.timing.advice import advice  # noqa: PLC0415
    from rota.sched.timing.schedule import Schedule  # noqa: PLC0415

    if kind := next((name for name in KINDS if definition[name] == "none"), None):
        option = "--in" if kind == "after" else f"--{kind}"
        raise UsageError(f"{option} is 'none': give a value, or leave it out to run the job now")
    values = {name: value for name, value in given(definition).items() if value is not None}
    policy: Any = {name: values.pop(name) for name in OWN if name in values}
    when = _when(values)
    for sentence in advice(when) if isinstance(when, Schedule) else ():
        output.complain(sentence)
    if wait is not None:
        seconds(wait, "--wait")
        if isinstance(when, Schedule):
            raise UsageError("--wait is for jobs that run once, and this is a schedule: leave out --wait")
    with common.client(store) as client:
        known = client.run(client.store.handlers())
        row = find_handler(handler, known)
        check_args(row.schema, args or {}, handler)
        _advise_queue(queue, known)
        call = Call(row.name, args or {}, queue or row.queue)
        identity: Any = {"key": key, "on_conflict": on_conflict, "name": name}
        ref = client.submit(call, when, queue=queue, tenant=tenant, **identity, **policy)
        if wait is not None and not ref.cancelled:
            _print_result(client, ref, wait)
            return
    output.report(_described(ref), ref.id)
    if ref.cancelled:
        output.complain(f"key {key!r} belongs to job {ref.id}, which will not run: {ref.cancelled}. Use another key")
        raise typer.Exit(1)


def _print_result(client: Client, ref: JobRef, timeout: str) -> None:
    """Waits for the result of a job and prints it."""
    try:
        result = client.wait(ref, timeout)
    except (RunFailed, ResultLost, TimedOut) as error:
        outcome = "succeeded" if isinstance(error, ResultLost) else getattr(error, "outcome", None)
        output.report({**_described(ref), "outcome": outcome, "result": None})
        raise
    output.report({**_described(ref), "outcome": "succeeded", "result": result}, output.json_line(result))


def _described(ref: JobRef) -> dict[str, Any]:
    return {"job_id": ref.id, "duplicate": ref.duplicate, "cancelled": ref.cancelled}


def _when(values: dict[str, Any]) -> When:
    from rota.sched.timing.schedule import when_from_json  # noqa: PLC0415

    if values and not values.keys() & set(KINDS):
        raise UsageError(f"--{next(iter(values)).replace('_', '-')} belongs to schedules: give --cron or --every")
    return when_from_json(values)


def _advise_queue(queue: str | None, known: dict[str, HandlerRow]) -> None:
    """Warns on stderr if no worker has ever served a queue. The name may be wrong, or the worker may start later."""
    from rota.sched.model.names import check_queue  # noqa: PLC0415

    try:
        if queue is not None:
            check_queue(queue, known)
    except NotFound as error:
        output.complain(str(error))


@command(
    "rota update nightly-refresh --cron '0 3 * * *' --tz Europe/Rome --version 2 --reason 'quieter there'",
    "rota update nightly-refresh --misfire run_all --catchup-limit 10 --jitter none",
    "rota update 0199c1d2-7b31-7c0e --at 2026-12-01T10:00:00+01:00",
    "rota update nightly-refresh --queue reports",
    options={
        **DEFINITION,
        "name": text("The job's name, instead of ID.", "NAME"),
        "args": text("New arguments, as a JSON object.", "JSON", callback=json_object),
        "queue": text("A new queue, from the next run on.", "QUEUE"),
        "version": count("Reject the change unless the job has this version. `rota show` prints it."),
        "run_now": flag("--run-now", "Also start an extra run now."),
        **REASON,
        **STORE,
    },
)
def update(
    name: str | None,
    args: dict[str, Any] | None,
    queue: str | None,
    version: int | None,
    reason: str | None,
    store: str | None,
    job: Annotated[
        str | None, typer.Argument(metavar="ID", help="The job's id, a unique prefix of the id, its name or its key.")
    ] = None,
    *,
    run_now: bool,
    **definition: Any,
) -> None:
    """Change a stored job.

    Everything that you do not name stays the same. The value `none` restores a default, as in `--jitter none`. No run is lost or
    doubled: the new schedule starts with its next tick.
    """
    target = job or name
    if target is None or (job and name):
        raise UsageError("give one job: its id, a unique prefix of the id, its name or its key")
    values = given(definition)
    once: dict[str, Any] = {}
    if values.keys() & {"at", "after"}:
        once = {name: values.pop(name) for name in ("at", "after", "tz") if name in values}
    when = _when(once) if once else None
    if queue is not None:
        values["queue"] = queue
    with common.client(store) as client:
        if queue is not None:
            _advise_queue(queue, client.run(client.store.handlers()))
        done = client.update(target, when, args=args, version=version, run_now=run_now, reason=reason, **values)
    output.report(asdict(done), f"{target}: {', '.join(_edited(done))}")


def _edited(done: Edited) -> Iterator[str]:
    yield f"version {done.version}" if done.changed else f"nothing to change, version {done.version}"
    yield f"next at {done.next}"
    if done.runs or done.skipped:
        yield f"ticks that were already due: {done.runs} run" + (", the others are skipped" if done.skipped else "")
    if done.run:
        yield f"extra run now: {output.run_id(done.job_id, done.run)}"


@command(
    "crontab -l | rota import crontab - --tz Europe/Paris --dry-run",
    "rota import crontab /etc/cron.d/backup --system",
    options={
        "handler": text("Write APP.rota_command if several apps have this handler.", "HANDLER"),
        "queue": text("The queue. Default: the handler's.", "QUEUE"),
        "system": flag("--system", "Expect a user column, as in /etc/crontab and /etc/cron.d."),
        "dry_run": flag("--dry-run", "Change nothing, and print the result for each line."),
        **STORE,
    },
    group=add_group("import", "Import schedules from other programs."),
)
def crontab(
    file: Annotated[str, typer.Argument(metavar="FILE", help="The crontab. - is stdin.")],
    handler: str | None,
    queue: str | None,
    store: str | None,
    tz: Annotated[str, typer.Option(metavar="ZONE", help="IANA time zone of lines without CRON_TZ.")] = "UTC",
    prefix: Annotated[str, typer.Option(metavar="NAME", help="Prefix of the schedules' names.")] = "crontab",
    *,
    system: bool,
    dry_run: bool,
) -> None:
    """Create a schedule for each line of a crontab.

    The commands run in workers whose app has the handler `rota_command`. Like under cron, they are not retried.

    Rota rejects lines that it cannot import, prints the reasons, and exits with code 1. You can import the same file again: only
    new lines are added. Cancel the schedules of lines that you have changed or removed.
    """
    from rota.cli.commands.import_crontab import import_crontab  # noqa: PLC0415

    try:
        data = sys.stdin.buffer.read() if file == "-" else Path(file).read_bytes()
    except OSError as error:
        raise UsageError(f"crontab {file}: {error.strerror}") from None
    lines = data.decode(errors="surrogateescape")
    how: dict[str, Any] = {"handler": handler or "rota_command", "queue": queue, "tz": tz, "system": system}
    with nullcontext() if dry_run else common.client(store) as client:
        if not import_crontab(lines, client, prefix=prefix, **how):
            raise typer.Exit(1)
