"""The commands that define jobs: submit and update."""

import sys
from collections.abc import Iterator
from dataclasses import asdict
from typing import Any

from rota.cli import common
from rota.cli.commands.signal import signal_value
from rota.cli.common import command
from rota.cli.options import (
    DEFINITION,
    DRY_RUN,
    ENCODING,
    NEW_ARG,
    REASON,
    STORE,
    advise_queue,
    argument,
    count,
    defined,
    exact,
    flag,
    given,
    json_args,
    json_object,
    new_values,
    repeated,
    text,
    when_of,
)
from rota.sched.base.durations import seconds
from rota.sched.base.errors import ResultLost, RunFailed, TimedOut, UsageError
from rota.sched.base.masks import refuse_masks
lazy from rota.cli.files.submit_file import read_members, submit_file
lazy from rota.cli.render import output
lazy from rota.sched.client.client import Client
lazy from rota.sched.handlers.signature import check_args
lazy from rota.sched.model.declared_schedules import stored_schedule
lazy from rota.sched.model.edits import Edited
lazy from rota.sched.model.filters import split_pairs
lazy from rota.sched.model.job import Call, JobRef
lazy from rota.sched.model.names import check_on_late, find_handler
lazy from rota.sched.model.waits import AWAITED, waits_for
lazy from rota.sched.timing.advice import advice
lazy from rota.sched.timing.schedule import Schedule

FILE = {
    "file": text("Submit a job for each row of this CSV or JSON Lines file. - is stdin.", "FILE"),
    **ENCODING,
    "separator": text("The character between the cells of --file. Default: detected from the header.", "CHAR"),
    "decimal": text("The decimal mark in --file, for numbers such as 1,234: point or comma.", "MARK"),
    "dates": text("The order of dates such as 01/02/2026 in --file: dmy or mdy.", "ORDER"),
    "ignore": repeated("Skip this column of --file: a name or number. Repeatable.", "COLUMN"),
    "dry_run": flag("--dry-run", "Check all rows of --file, and store nothing."),
    "skip_stored": flag(
        "--skip-stored", "Skip the rows of --file that a different file has stored, instead of refusing the file."
    ),
}
"""The options for a file of jobs."""
NEEDS = {
    "needs": repeated("Run after this stored job has succeeded: an id or job key. Repeatable.", "ID"),
    "needs_file": text("Also submit a job for each row of this file, as --file does, and run after them.", "FILE"),
    "needs_handler": text("The handler of the rows of --needs-file. Default: the file's `handler` column.", "HANDLER"),
    "regardless": flag("--regardless", "Run once the needed jobs have ended or died, whatever the outcomes were."),
}
"""The options for a job that waits for other jobs."""


@command(
    "rota submit send_invoice --args '{\"invoice_id\": 7}' --key invoice-7",
    "rota submit send_invoice --args '{\"invoice_id\": 8}' --order-key customer-3",
    "rota submit refresh --in 5m",
    "rota submit refresh --in 5s --key refresh --on-conflict replace --max-delay 1m",
    "rota submit refresh --key refresher --on-conflict keep --signal page --signal-value 7",
    "rota submit refresh --wait 30s",
    "rota submit refresh --at 2026-12-01T09:00:00+01:00",
    "rota submit refresh --at 2026-12-01T09:00 --tz Europe/Paris",
    "rota submit refresh --cron '0 2 * * *' --tz Europe/Paris --name nightly-refresh",
    "rota submit refresh --cron '0 17 L * *' --tz Europe/Berlin --calendar DE-BE --roll previous",
    "rota submit send_invoice --file invoices.csv",
    "rota submit ship --needs paid-7 --needs packed-7",
    "rota submit report --needs-file invoices.csv --needs-handler send_invoice --key report-7",
    options={
        "handler": argument("[HANDLER]", "The handler. Write APP.HANDLER if several apps have it."),
        **DEFINITION,
        "args": text("The arguments, as a JSON object.", "JSON", callback=json_args),
        "meta": text("Context for `ctx.meta`, as a JSON object. Not for schedules.", "JSON", callback=json_object),
        "name": text("A unique name for a schedule.", "NAME"),
        "key": text(
            "A job key, which prevents duplicates while the job lives, and for at least 7 days. With --file, a name for the batch.",
            "KEY",
        ),
        "on_conflict": text(
            "If a job has this job key: refuse a different one (the default), keep that job if it is live, or replace it. "
            "With --name, replace creates or updates the schedule.",
            "ACTION",
        ),
        "max_delay": text(
            "With replace, be due at most this long after the first submit that the job has replaced.", "D"
        ),
        "signal": text("With keep or replace, send this signal to the job that has the job key afterwards.", "NAME"),
        "signal_value": text("The value of --signal. Default: null.", "JSON"),
        "signal_key": text("A signal key for --signal, which prevents a second signal.", "KEY"),
        "queue": text("The queue. Default: the handler's.", "QUEUE"),
        "tenant": text("The tenant that the job belongs to.", "TENANT"),
        "order_key": text("Run after the earlier jobs with this order key, one at a time.", "KEY"),
        "release_on_dead": flag("--release-on-dead", "Let the later jobs of the order key go on if this one dies."),
        "wait": text("Wait up to this time for the run to end, and print its result instead of the job's id.", "D"),
        **NEEDS,
        **FILE,
        **STORE,
    },
)
def submit(handler: str | None, store: str | None, wait: str | None, **definition: Any) -> None:
    """Submit a job and print its id.

    By default, the job is due now. At least one worker must have announced the handler.

    With --wait, the command prints the result as JSON. It exits with code 1 if the run does not succeed in time, or its result is lost.

    With --file, the command checks all rows, and then stores a job for each. The columns are the handler's arguments, or options
    such as handler, key and at. Within 7 days, you can submit the file again: Rota skips the rows that it has stored. It
    refuses a different file that has such a row, unless you give --key or --skip-stored.

    With --needs-file, one transaction stores the job and its members, or nothing. The options for reading --file apply to this file,
    too. The job's other options do not apply to its members.
    """
    reading = {option: definition.pop(option) for option in FILE}
    needs = {option: definition.pop(option) for option in NEEDS}
    single = {option: definition.pop(option) for option in ("name", "on_conflict", "max_delay", "signal", "signal_key")}
    if (value := definition.pop("signal_value")) is not None:
        if single["signal"] is None:
            raise UsageError("--signal-value is the value of a signal: give --signal, too")
        single["signal"] = single["signal"], signal_value(value)
    key = definition.pop("key")
    _check_options(reading, needs, {"wait": wait, **single})
    if reading["file"] is not None:
        with common.client(store) as client:
            submit_file(client, {"handler": handler, **definition}, key, **reading)
        return
    if handler is None:
        raise UsageError("give the HANDLER of the job, or a file of jobs with --file")
    args = definition.pop("args") or {}
    options = {option: definition.pop(option) for option in ("meta", "queue", "tenant", "order_key", "release_on_dead")}
    when, policy = defined(definition)
    advise(when)
    if wait is not None:
        seconds(wait, "--wait")
        if isinstance(when, Schedule):
            raise UsageError("--wait is for jobs that run once, and this is a schedule: leave out --wait")
    with common.client(store) as client:
        known = client.run(client.store.handlers())
        row = find_handler(handler, known)
        check_args(row.schema, args := exact(args, row.name, {row.name: row}), handler)
        check_on_late(policy.get("on_late"), known)
        advise_queue(options["queue"], known)
        call = Call(row.name, args, options["queue"] or row.queue)
        members = _members(client, reading, **needs)
        with common.on_ctrl_c(f"The job may be stored: {_how_to_check(handler, key, **single)}"):
            ref = client.submit(call, when, key=key, **single, **options, **policy, **members)
        if wait is not None:
            with common.on_ctrl_c(f"Job {ref.id} is stored, and is not cancelled: see `rota show {ref.id}`"):
                _print_result(client, ref, wait)
            return
    output.report(_described(ref), ref.id)
    if ref.next_ticks:
        output.complain(f"the schedule has changed, and its next ticks are {', '.join(ref.next_ticks)}")
    if (
        ref.duplicate and key and not single["on_conflict"] and sys.stderr.isatty()
    ):  # for a script, a repetition is routine
        output.complain(f"job key {key!r} belongs to that job already, so no new job was stored")


def advise(when: object, prefix: str = "") -> None:
    """Warns of the common surprises in a schedule."""
    for sentence in advice(when) if isinstance(when, Schedule) else ():
        output.complain(prefix + sentence)


def _how_to_check(handler: str, key: str | None, name: str | None, on_conflict: str | None, **_: object) -> str:
    """The remedy for a submit without an answer."""
    if name or (key and on_conflict in {None, "refuse"}):
        return f"run the same command again, because its {'name' if name else 'key'} prevents a second job"
    return f"before you submit it again, look for {handler} in `rota jobs`, `rota runs`, `rota runs --history` and `rota dead`"


def _check_options(reading: dict[str, Any], needs: dict[str, Any], single: dict[str, Any]) -> None:
    """Raises UsageError for an option that would have no effect."""

    def refuse(options: dict[str, Any], why: str) -> None:
        if stray := next((option for option, value in options.items() if value), None):
            raise UsageError(f"--{stray.replace('_', '-')} {why}")

    if reading["file"] is not None:
        refuse(single | needs, "is for a single job: leave it out with --file")
    elif needs["needs_file"] is not None:
        refuse({"dry_run": reading["dry_run"]}, "works only with --file: to check the rows, pass the file as --file")
        refuse({"skip_stored": reading["skip_stored"]}, "works only with --file: leave it out")
    else:
        refuse(reading, "applies only to a file of jobs: give --file")
        refuse({"needs_handler": needs["needs_handler"]}, "applies only to a file of members: give --needs-file")
        if not needs["needs"]:
            refuse(needs, "is for jobs that wait for others: give --needs or --needs-file, or leave it out")


def _members(
    client: Client,
    reading: dict[str, Any],
    needs: list[str] | None,
    needs_file: str | None,
    needs_handler: str | None,
    *,
    regardless: bool,
) -> dict[str, Any]:
    """The options of `Client.submit` for the jobs that a job waits for."""
    members: list[Any] = list(needs or ())
    if needs_file is not None:
        how = {option: value for option, value in reading.items() if option not in {"file", "dry_run", "skip_stored"}}
        members += read_members(client, needs_file, needs_handler, **how)
    return {"needs": members, "regardless": regardless} if members else {}


def _print_result(client: Client, ref: JobRef, timeout: str) -> None:
    try:
        result = client.wait(ref, timeout)
    except (RunFailed, ResultLost, TimedOut) as error:
        outcome = "succeeded" if isinstance(error, ResultLost) else getattr(error, "outcome", None)
        output.report({**_described(ref), "outcome": outcome, "result": None})
        raise
    output.report({**_described(ref), "outcome": "succeeded", "result": result}, output.json_line(result))


def _described(ref: JobRef) -> dict[str, Any]:
    return {"job_id": ref.id, "duplicate": ref.duplicate} | ({"next_ticks": ref.next_ticks} if ref.next_ticks else {})


@command(
    "rota update nightly-refresh --cron '0 3 * * *' --tz Europe/Rome --version 2 --reason 'quieter there'",
    "rota update nightly-refresh --misfire run_all --catchup-limit 10 --jitter none",
    "rota update invoice-7 --at 2026-12-01T10:00:00+01:00",
    "rota update nightly-refresh --queue reports --arg days=7",
    options={
        "job": argument("ID", "The job's id, its name or its job key."),
        **DEFINITION,
        "name": text("The job's name, instead of ID.", "NAME"),
        "args": text("Replace all arguments with this JSON object.", "JSON", callback=json_args),
        "arg": NEW_ARG,
        "queue": text("A new queue, from the next run on.", "QUEUE"),
        "version": count("Reject the change unless the job has this version. `rota show` prints it."),
        "run_now": flag("--run-now", "Also start an extra run of a schedule now."),
        **DRY_RUN,
        **REASON,
    },
)
def update(client: Client, job: str | None, name: str | None, queue: str | None, **definition: Any) -> None:
    """Change a stored job.

    Everything that you do not name stays the same, but an --every that is no whole number of days drops --exclude and the time
    zone. The value `none` restores the default of a policy, as in `--jitter none` or `--calendar none`. If you change a schedule's
    times, the current day, week or month keeps its one run. The command prints the next ticks. The ticks that a paused schedule
    has missed are then left for `rota backfill`.
    """
    target = job or name
    if target is None or (job and name):
        raise UsageError("give one job: its id, its name or its job key")
    change = {option: definition.pop(option) for option in ("args", "version", "run_now", "dry_run", "reason")}
    if (pairs := split_pairs(definition.pop("arg") or (), "--arg")) or change["args"]:
        view, known = client.get(target), client.run(client.store.handlers())
        stored = view.job or next(iter(view.runs), {})
        refuse_masks({**(change["args"] or {}), **new_values(pairs, {})}, stored.get("args", {}))
        change["args"] = exact(change["args"], stored.get("handler"), known)
        change["arg"] = exact(new_values(pairs, stored.get("args", {})), stored.get("handler"), known) or None
    values = given(definition)
    once: dict[str, Any] = {}
    if values.keys() & {"at", "after"}:
        once = {name: values.pop(name) for name in ("at", "after", "tz") if name in values}
    when = when_of(once) if once else None
    if queue is not None:
        values["queue"] = queue
        advise_queue(queue, client.run(client.store.handlers()))
    if values.get("on_late"):
        check_on_late(values["on_late"], client.run(client.store.handlers()))
    done = client.update(target, when, **change, **values)
    waiting = None if done.due else client.get(done.job_id).job
    awaited = AWAITED.get(waits_for(waiting)) if waiting else None
    words = f"{target}: {', '.join(_edited(done, awaited))}{common.still_paused(client, done.job_id)}"
    if change["dry_run"]:
        output.report(asdict(done) | {"dry_run": True}, f"{words} (dry run: nothing has changed)")
        return
    output.report(asdict(done), words)
    if "cron" in values and (row := client.get(done.job_id).job):
        advise(stored_schedule(row["schedule"]))
    runs = client.get(done.job_id).runs if queue is not None else []
    for old in sorted({run["queue"] for run in runs if run["state"] != "running"} - {queue}):
        cancel = f"rota cancel --job {done.job_id} --queue {old}"
        output.complain(f"earlier runs still wait in queue {old}. If no worker serves it, end them with `{cancel}`")


def _edited(done: Edited, awaited: str | None) -> Iterator[str]:
    yield f"version {done.version}" if done.changed else f"nothing to change, version {done.version}"
    yield f"waits for {awaited}, and runs at {done.next} at the earliest" if awaited else f"next at {done.next}"
    if later := done.next_ticks[1:]:
        yield f"then at {' and '.join(later)}"
    if done.runs:
        yield f"ticks that were already due: {done.runs} run"
    if done.skipped:
        yield "it skips ticks whose period has had its run, or that it has missed: `rota backfill` can run the missed ones"
    if done.run:
        yield f"extra run now: {output.run_id(done.job_id, done.run)}"
