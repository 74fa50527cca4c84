"""`rota members` lists the jobs that a job needs."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Annotated

import typer
from rota.cli import common
from rota.cli.common import command
from rota.cli.options import STORE, text
from rota.cli.render import output, rows
from rota.sched.base.errors import ResultLost
from rota.sched.base.ids import RunKey

if TYPE_CHECKING:
    from rota.sched.client.client import Client
    from rota.sched.model.needs import BatchMember


@command(
    "rota members report-7",
    "rota members report-7 --state dead --json",
    options={"state": text("Only members in this state, such as running, succeeded or dead.", "STATE"), **STORE},
)
def members(
    job: Annotated[str, typer.Argument(metavar="ID", help="The job's id, a unique prefix of the id, or its key.")],
    state: str | None,
    store: str | None,
) -> None:
    """List the jobs that a job needs.

    Each member has a line with its id, its state, and its result or the reason why it has none. `rota show` prints their numbers.
    """
    found = False
    with common.client(store) as client:
        for member in client.members(job, state=state):
            found = True
            _print(member)
    if not found:
        output.say(f"no {state} members" if state else "no members")


def _print(member: BatchMember) -> None:
    result = None
    with suppress(ResultLost):  # the reason says so
        result = member.result if member.succeeded else None
    more = member.reason or ("" if result is None else rows.brief(result))
    row = {"job_id": member.job_id, "state": member.state, "reason": member.reason, "result": result}
    output.report(row, f"{member.job_id}  {member.state:9}  {more}".rstrip())


def dead_members(client: Client, job: str) -> list[RunKey]:
    """The dead runs of a job's members. Raises NotFound for an unknown job."""
    runs = (run for member in client.members(job, state="dead") for run in client.dead(job=member.job_id))
    return [RunKey(run["job_id"], run["scheduled_for"]) for run in runs]
