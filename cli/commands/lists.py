"""`rota jobs`, `rota runs` and `rota dead` list what matches the filters."""

from collections.abc import Iterable, Mapping
from typing import Any

from rota.cli.common import command
from rota.cli.options import OF_JOBS, OF_RUNS, advise_filters, count, flag, given_keywords, keywords, text
from rota.sched.base.errors import UsageError
from rota.sched.base.shell import word
lazy from rota.cli.render import output, rows
lazy from rota.sched.client.client import Client
lazy from rota.sched.model.states import OUTCOMES
lazy from rota.sched.model.waits import waits_for, with_waits_for
lazy from rota.sched.store.views import RowKind

SHOWN = 50
_EMPTY = {
    "job": "no jobs: those that a scheduler has claimed are in `rota runs`",
    "ended_schedule": "no ended schedules",
}
LIMIT = {"limit": count(f"List at most this many entries. Default: {SHOWN}.")}


@command(
    "rota jobs --queue mail",
    "rota jobs --arg customer_id=7",
    "rota jobs --state paused --json",
    options={
        **OF_JOBS,
        **LIMIT,
        "state": text(
            "Only jobs in this state: paused, or scheduled (all others). With waiting, only those behind an order key. "
            "With due, only those whose time has come.",
            "STATE",
        ),
        "schedules": flag("--schedules", "Only schedules, without the jobs that run once."),
        "ended": flag("--ended", "List the schedules that have ended instead, the latest end first."),
    },
    reads=True,
)
def jobs(client: Client, limit: int | None, *, schedules: bool, ended: bool, **which: Any) -> None:
    """List scheduled jobs.

    Jobs come by due time, or with --order-key in the order of that line. A one-off job that a scheduler has claimed is not listed, even
    if it still waits for a worker or a limit: see `rota runs`. Only --state paused lists such a job, if the job itself is paused.
    But if you pause a job that a limit holds before its first attempt, it returns to this list.
    """
    if ended:
        past = client.ended_schedules(limit=limit or SHOWN + 1, **_few_filters(which, "--ended"))
        _print(client, which, "ended_schedule", past, limit)
        return
    found = (client.schedules if schedules else client.jobs)(limit=limit or SHOWN + 1, **keywords(which))
    listed = (_with_wait_of_run(client, row) for row in found) if output.scripted.get() else found
    _print(client, which, "job", listed, limit)
    key = None if schedules else which["order_key"]
    if key and "turn" in map(waits_for, client.runs(order_key=key, state="waiting", limit=SHOWN)):
        output.complain(f"redriven jobs also wait in this line: see `rota runs --order-key={word(key)}`")


@command(
    "rota runs --state running",
    "rota runs --job nightly-refresh --history",
    "rota runs --history --arg customer_id=7 --since 2h",
    "rota runs --tenant acme --all",
    options={
        **OF_RUNS,
        **LIMIT,
        "state": text("Only runs in this state: waiting, running, retrying, sleeping or held, or an outcome.", "STATE"),
        "history": flag("--history", "List ended runs, except dead ones, instead of live runs."),
        "together": flag("--all", "List the live, dead and ended runs of a --tenant together, the latest tick first."),
        "after": text("With --all, go on behind this run of the previous page, by its full id.", "JOB@TIME"),
    },
    reads=True,
)
def runs(client: Client, limit: int | None, *, history: bool, together: bool, after: str | None, **which: Any) -> None:
    """List live runs, or ended ones with --history.

    An outcome as --state, such as `succeeded` or `dead`, also lists ended runs.
    """
    if together:
        _timeline(client, _few_filters(which | {"history": history or None}, "--all"), limit, after)
        return
    if after is not None:
        raise UsageError("--after continues a list of --all: add --all, or leave it out")
    found = list(client.runs(history=history, limit=limit or SHOWN + 1, **keywords(which)))
    state = found[0]["state"] if found else None
    _print(client, which, "dead" if state == "dead" else "history" if state in OUTCOMES else "run", found, limit)


@command(
    "rota dead --handler send_invoice",
    "rota dead --error timeout --since 2h --json",
    "rota dead --causes",
    options={**OF_RUNS, **LIMIT, "causes": flag("--causes", "Group the latest dead runs by cause.")},
    reads=True,
)
def dead(client: Client, limit: int | None, *, causes: bool, **which: Any) -> None:
    """List dead runs, which have failed for good.

    Rota does not delete them with old history. Redrive or discard them.
    """
    found = (client.causes if causes else client.dead)(limit=limit or SHOWN + 1, **keywords(which))
    _print(client, which, "cause" if causes else "dead", found, limit)
    if since := found.searched_since:
        output.complain(f"this counts only the runs that died since {since}: for older ones, pass --until {since}")


def _few_filters(which: Mapping[str, Any], flag_name: str) -> dict[str, Any]:
    """The given filters of a list that takes only four."""
    given = given_keywords(which)
    if others := given.keys() - {"tenant", "job", "queue", "handler"}:
        other = min(others).replace("_", "-")
        raise UsageError(f"{flag_name} does not go with --{other}: use only --tenant, --job, --queue and --handler")
    return given


def _timeline(client: Client, which: Mapping[str, Any], limit: int | None, after: str | None) -> None:
    if "tenant" not in which:
        raise UsageError("--all lists the runs of one tenant: add --tenant")
    page = client.timeline(limit=limit or SHOWN, after=after, **which)
    output.listing([dict(run) for run in page.runs], rows.COLUMNS["timeline"], "no runs")
    if not page.runs:
        advise_filters(client, which)
    elif page.after:
        output.complain(f"for the next page, pass --after {page.after}")


def _with_wait_of_run(client: Client, job: Mapping[str, Any]) -> Mapping[str, Any]:
    """The row of a paused one-off job may stand for its run."""
    runs = client.runs(job=job["id"], limit=1) if job["paused"] and not job["schedule"] else ()
    return next(({**job, "waits_for": waits_for(run)} for run in runs), job)


def _print(
    client: Client, which: Mapping[str, Any], kind: RowKind, found: Iterable[Mapping[str, Any]], limit: int | None
) -> None:
    """Prints the rows. Without a `limit`, `found` has one row more than SHOWN if the list goes on."""
    found = found if output.scripted.get() else rows.described(client, [*found])
    listed = [{name: value for name, value in row.items() if name != "state" or kind == "run"} for row in found]
    shown = [with_waits_for(row) if kind in {"job", "run"} else row for row in listed[: limit or SHOWN]]
    output.listing(shown, rows.columns(kind, shown), _EMPTY.get(kind, "no runs"))
    if not listed:
        advise_filters(client, which)
    elif len(shown) < len(listed):
        output.complain(f"these are only the first {SHOWN}: pass --limit to list more")
