"""The commands that only read: lists, status, previews and exports. Also `rota doctor`."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, Annotated, Any

import typer
from rota.cli import common
from rota.cli.commands.submit import DEFINITION, given
from rota.cli.common import BROKER, OF_JOBS, OF_LIVE_RUNS, OF_RUNS, STORE, command, flag, text
from rota.cli.render import output, rows
from rota.sched.base import deprecation
from rota.sched.base.durations import seconds
from rota.sched.base.errors import UsageError
from rota.sched.model.states import OUTCOMES, STATES
from rota.sched.store.views import JOB_STATES

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from rota.sched.store.views import RowKind

Target = Annotated[
    str,
    typer.Argument(
        metavar="ID", help="The job's id, a unique prefix of the id, its name or key, or a run as JOB@TIME."
    ),
]

SHOWN = 50
LIMIT = {"limit": common.count(f"The most entries to list. Default: {SHOWN}.")}


@command(
    "rota jobs --queue mail",
    "rota jobs --arg customer_id=7",
    "rota jobs --state paused --json",
    options={
        **OF_JOBS,
        **LIMIT,
        "state": text("Only jobs in this state: scheduled or paused.", "STATE"),
        "schedules": flag("--schedules", "Only schedules, without the jobs that run once."),
    },
)
def jobs(store: str | None, limit: int | None, *, schedules: bool, **which: Any) -> None:
    """List scheduled jobs.

    The next job to run comes first. Jobs that have started or ended are not listed: see `rota runs`.
    """
    _check_state(which["state"], JOB_STATES)
    with common.client(store) as client:
        _print("job", (client.schedules if schedules else client.jobs)(limit=limit or SHOWN, **common.keywords(which)))


@command(
    "rota runs --state running",
    "rota runs --job nightly-refresh --history",
    "rota runs --history --arg customer_id=7 --since 2h",
    options={
        **OF_RUNS,
        **LIMIT,
        "state": text("Only runs in this state: waiting, running, retrying or held, or an outcome.", "STATE"),
        "history": flag("--history", "List ended runs instead of live ones."),
    },
)
def runs(store: str | None, limit: int | None, *, history: bool, **which: Any) -> None:
    """List live runs, or ended ones with --history.

    An outcome as --state, such as `succeeded` or `dead`, also lists ended runs.
    """
    if which["state"] == "buffered":
        deprecation.warn("--state buffered", "use --state held")
        which["state"] = "held"
    _check_state(which["state"], STATES + OUTCOMES)
    with common.client(store) as client:
        found = list(client.runs(history=history, limit=limit or SHOWN, **common.keywords(which)))
    state = found[0]["state"] if found else None
    _print("dead" if state == "dead" else "history" if state in OUTCOMES else "run", found)


@command(
    "rota dead --handler send_invoice",
    "rota dead --error timeout --since 2h --json",
    "rota dead --causes",
    options={**OF_RUNS, **LIMIT, "causes": flag("--causes", "Group the latest deaths by their cause.")},
)
def dead(store: str | None, limit: int | None, *, causes: bool, **which: Any) -> None:
    """List dead runs, which have failed for good.

    They stay in this list until you redrive or discard them.
    """
    which = common.keywords(which)
    with common.client(store) as client:
        if causes:
            _print("cause", client.causes(limit=limit or SHOWN, **which))
        else:
            _print("dead", client.dead(limit=limit or SHOWN, **which))


@command("rota show 0199c1d2-7b31-7c0e", "rota show nightly-refresh --json", options=STORE)
def show(
    id: Target,  # noqa: A002
    store: str | None,
) -> None:
    """Show a job with all its runs.

    This includes what it waits for, its next run, its live and dead runs, and its history. JOB@TIME shows only that run.
    """
    from rota.sched.client.explain import explain  # noqa: PLC0415 - keeps `rota --help` quick

    with common.client(store) as client:
        view = client.get(id)
        handlers = client.run(client.store.handlers([run["handler"] for run in view.runs]))
        unfinished = replace(view, history=[])
        reasons = explain(unfinished, client.status(), view.id) if view.job or view.runs else ()
    output.report(view.to_json(), *rows.job_lines(view, handlers, reasons))


@command("rota explain nightly-refresh", "rota explain invoice-7 --json | jq -r .code", options=STORE)
def explain(
    id: Target,  # noqa: A002
    store: str | None,
) -> None:
    """Explain why a job has not run.

    The reason that matters most comes first. Each comes with a command that helps. If the job has run, this says when, and
    what delayed it.
    """
    with common.client(store) as client:
        for reason in client.explain(id):
            remedy = [f"  -> {reason.remedy}"] if reason.remedy else []
            output.report(reason._asdict(), f"{reason.title}. {reason.text}", *remedy)


@command("rota status", "rota status --json", options=STORE)
def status(store: str | None) -> None:
    """Show the status of members, jobs, runs and queues."""
    from rota.cli.render.status import picture  # noqa: PLC0415

    with common.client(store) as client:
        view = client.status()
    if output.scripted.get():
        output.emit(view.to_json())
    else:
        output.draw(*map(output.shown_line, picture(view, width=output.width())))


@command(
    "rota top",
    "rota top --interval 5s --queue mail",
    "rota top --json",
    options={**OF_RUNS, "broker": text("A broker to name in the title. The command reads only the store.", "URL")},
)
def top(
    interval: Annotated[str, typer.Option(metavar="D", help="Time between two updates, at least 0.1s.")] = "1s",
    store: str | None = None,
    broker: str | None = None,
    **which: Any,
) -> None:
    """Show the live status, schedules, runs, dead runs and queues.

    The last line shows the keys, which also open, pause, cancel and redrive what you choose. Filters narrow the lists of schedules,
    runs and dead runs. With --json, it prints the status as a JSON line at each update.
    """
    from rota.cli.top.terminal import follow, run_top  # noqa: PLC0415

    pause = max(0.1, seconds(interval, "--interval"))
    url = common.settings("store", store=store).store
    which = _given(which)
    if not output.scripted.get():
        run_top(url, pause, broker, which)
    elif which:
        raise UsageError(f"--json together with --{min(which)}: the status has no filters, so use `rota runs --json`")
    else:
        follow(url, pause)


@command(
    "rota doctor                 # store, broker, topology, clocks, versions, numbers",
    "rota doctor --json | jq 'select(.state != \"ok\")'",
    "rota doctor --fix-fence     # after the store was restored from a backup, with all members stopped",
    "rota doctor --take-broker   # after the database was dropped and created again",
    options={
        **STORE,
        **BROKER,
        "fix_fence": flag(
            "--fix-fence", "Continue dispatch numbers and fences above all numbers that were used before."
        ),
        "take_broker": flag("--take-broker", "Take over the vhost from a store that no longer exists."),
    },
)
def doctor(*, fix_fence: bool, take_broker: bool, **links: Any) -> None:
    """Check the store, the broker and all members.

    If a check fails, this prints what to do, and exits with code 1. It changes nothing unless you give --fix-fence or
    --take-broker. But like every member, it declares missing exchanges and queues.
    """
    from rota.cli.commands.doctor import examine  # noqa: PLC0415

    checks = examine(common.settings("store", **links), fix_fence=fix_fence, take_broker=take_broker)
    for check in checks:
        remedy = [f"{'':8} -> {check.remedy}"] if check.remedy else []
        output.report(check.to_json(), f"{check.state:8} {check.name}: {check.text}", *remedy)
    raise typer.Exit(any(check.state == "failed" for check in checks))


@command(
    "rota preview '*/15 9-17 * * mon-fri' --tz Europe/Paris --count 3",
    "rota preview '30 2 * * *' --tz Europe/Paris --around-dst",
    "rota preview '*/10 * * * *' --outage 1d --catchup-limit 20",
    "rota preview --batch crons.jsonl",
    options={
        "after": text("Start after this time (RFC 3339). Default: now.", "T"),
        "batch": text("Read expressions from a file of JSON lines with expr, tz and after. - is stdin.", "FILE"),
        **{name: DEFINITION[name] for name in ("tz", "dst_gap", "dst_overlap", "start", "end", "exclude", "max_runs")},
        "jitter": text("Also print the due times with this jitter. Needs --job.", "D"),
        "job": text("The full id of the job for --jitter.", "ID"),
        "around_dst": flag("--around-dst", "Compare the policies at the next two clock changes of the time zone."),
        "outage": text("Compare the misfire policies after an outage of this length.", "D"),
        **{name: DEFINITION[name] for name in ("catchup_window", "catchup_limit", "grace")},
    },
)
def preview(
    batch: str | None,
    expr: Annotated[str | None, typer.Argument(metavar="EXPR", help="The cron expression.")] = None,
    count: Annotated[int, typer.Option(metavar="N", min=1, max=1000, help="The number of fires to print.")] = 5,
    **how: Any,
) -> None:
    """Print the next fires of a cron expression.

    The times are local and in UTC, with a note if a clock change affects them. This command needs no store.
    """
    from rota.cli.commands.preview import answer_batch, show_schedule  # noqa: PLC0415

    if (expr is None) == (batch is None):
        raise UsageError("give an expression, or --batch FILE: rota preview '*/15 9-17 * * mon-fri' --tz Europe/Paris")
    if batch is not None:
        answer_batch(batch, count)
    else:
        show_schedule(count, cron=expr, **{name: value for name, value in given(how).items() if value is not None})


@command(
    "rota load",
    "rota load --queue mail --jitter 10m --json",
    options={**OF_JOBS, "limit": common.count("The most schedules to read, the next due first. Default: all.")},
)
def load(
    store: str | None,
    limit: int | None,
    jitter: Annotated[
        str, typer.Option(metavar="D", help="Also show the load if all schedules had this jitter.")
    ] = "5m",
    **which: Any,
) -> None:
    """Show the load of all schedules in the next 24 hours.

    This counts the fires in each minute, finds the schedules that cause spikes, and shows how jitter would spread them.
    """
    from rota.cli.render.load import show_load  # noqa: PLC0415

    spread = seconds(jitter, "--jitter")
    with common.client(store) as client:
        found = [dict(row) for row in client.schedules(limit=limit and limit + 1, **common.keywords(which))]
    show_load(found[:limit], spread, cut=limit is not None and len(found) > limit)


@command(
    "rota export --list",
    "rota export --day yesterday",
    "rota export --day yesterday --tenant acme --out acme.jsonl.gz",
    "rota export --day 2026-11-30 --out - | aws s3 cp - s3://history/2026-11-30.jsonl.gz",
    options={
        **OF_LIVE_RUNS,
        "state": text("Only runs with this outcome, such as succeeded.", "STATE"),
        "day": text("The day (UTC) on which the runs ended: 2026-11-30, or yesterday.", "DAY"),
        "out": text("The file to write. Default: rota-history-DAY.jsonl.gz. - is stdout.", "FILE"),
        "days": flag("--list", "List the available days with their sizes, and when each will be deleted."),
        "force": flag("--force", "Replace an existing file."),
    },
)
def export(store: str | None, day: str | None, out: str | None, *, days: bool, force: bool, **which: Any) -> None:
    """Export a day of history to a file.

    The file has gzipped JSON lines, one for each run that ended on that day and matches the filters.
    """
    from rota.cli.commands.export import export_day  # noqa: PLC0415

    if days == (day is not None):
        raise UsageError("give --day, or --list to see the available days")
    which = _given(which)
    if which and days:
        raise UsageError(f"--list together with --{min(which)}: filters select the runs of a --day")
    if which and out is None:
        raise UsageError(
            f"--{min(which)} exports a part of the day, and the default file stands for all of it: give --out"
        )
    with common.client(store) as client:
        if day is None:
            _print("day", client.history_days())
        else:
            export_day(client, day, out, which, force=force)


@command("rota config", "rota config --json", options={**STORE, **BROKER})
def config(**links: Any) -> None:
    """Print the effective settings, without passwords."""
    value = common.settings(**links).to_json()
    output.report(value)
    cells = ((name, f"ROTA_{name.upper()}", each if each != [] else None) for name, each in value.items())
    output.table(["SETTING", "VARIABLE", "VALUE"], cells, "nothing")


@command("rota schema", "rota schema job.submit")
def schema(name: Annotated[str | None, typer.Argument(metavar="NAME", help="Print only this schema.")] = None) -> None:
    """Print the JSON Schemas of AMQP messages."""
    from json import dumps  # noqa: PLC0415

    from rota.sched.gateway import schemas  # noqa: PLC0415

    for each in schemas.NAMES if name is None else [name]:
        output.report(schemas.schema(each), dumps(schemas.schema(each), indent=2))


def _given(options: Mapping[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in common.keywords(options).items() if value is not None}


def _print(kind: RowKind, found: Iterable[Mapping[str, Any]]) -> None:
    listed = [{name: value for name, value in row.items() if name != "state" or kind == "run"} for row in found]
    output.listing(listed, rows.COLUMNS[kind], "no jobs" if kind == "job" else "no runs")


def _check_state(state: str | None, allowed: tuple[str, ...]) -> None:
    if state is not None and state not in allowed:
        raise UsageError(f"--state is {state!r}: use one of {', '.join(allowed)}")
