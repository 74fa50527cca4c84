"""Gathers what the page of a job shows."""

from __future__ import annotations

import shlex
from typing import TYPE_CHECKING, Any, NamedTuple

from rota.cli.web.batches import batch
from rota.cli.web.formats import duration
from rota.cli.web.gaps import gaps
from rota.cli.web.labels import described
from rota.sched.model.run import seconds_between

if TYPE_CHECKING:
    from collections.abc import Mapping

    from rota.cli.web.connections import Desk
    from rota.sched.store.views import Row


async def job(desk: Desk, query: Mapping[str, str]) -> dict[str, Any]:
    """A job, or one of its runs: first why it has not run, then everything else."""
    target, status, client = query.get("id", "").strip(), await desk.status(), desk.client
    view, reasons = await client.examine(target, status)
    runs = [*view.runs, *view.dead, *view.history]
    return {
        "view": view,
        "named": next(iter(await described(client, [view.job] if view.job else runs[:1])), None),
        "reasons": reasons,
        "runs": [(run, timeline(run)) for run in runs],
        "batch": await batch(client, view),
        "gaps": None if "@" in target else await gaps(client, view.job, status.now),
        "target": target,
        "command": shlex.join(["rota", "show", target]),
    }


class Moment(NamedTuple):
    """An event in the life of a run."""

    at: str
    text: str
    bad: bool = False


def timeline(run: Row) -> list[tuple[Moment, str]]:
    """The events of a run in their order, each with the time since the run was due."""
    attempt, owner = run["attempt"], run["owner"]
    found = [Moment(run["due_at"], "due")]
    if run.get("backfill"):
        found.append(Moment(run["due_at"], run["backfill"]))
    if run["claimed_at"]:
        found.append(Moment(run["claimed_at"], "a scheduler took it and published its message"))
    for error in run["errors"] or []:
        if isinstance(error, dict) and error.get("at"):
            what = "" if error.get("interruption") else f"{error.get('type')}: "
            found.append(Moment(error["at"], f"attempt {error.get('attempt')}: {what}{error.get('message')}", bad=True))
    if run["begun_at"]:
        where = f" on worker {owner}" if owner else ""
        which = (
            "the latest attempt"
            if not attempt or run.get("state") in {"waiting", "held", "retrying"}
            else f"attempt {attempt}"
        )
        found.append(Moment(run["begun_at"], f"{which} began{where}"))  # a snooze gives its number back
    if run.get("retry_at"):
        found.append(Moment(run["retry_at"], "the next attempt starts"))
    if end := run.get("ended_at") or run.get("died_at"):
        outcome = run.get("outcome", "dead")
        found.append(Moment(end, outcome, bad=outcome == "dead"))
    found.sort(key=lambda each: each.at)
    return [(each, _after(seconds_between(run["due_at"], each.at))) for each in found]


def _after(span: float) -> str:
    return "" if abs(span) < 0.0005 else f"{'+' if span > 0 else '-'}{duration(abs(span))}"
