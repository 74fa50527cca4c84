"""`rota show`, `rota explain` and `rota members` report on one job."""

from contextlib import suppress
from dataclasses import replace
from typing import Annotated

import typer
from rota.cli.common import command
from rota.cli.options import flag, text
from rota.sched.base.errors import NotFound, ResultLost
lazy from rota.cli.render import output, rows
lazy from rota.sched.client.client import Client
lazy from rota.sched.client.explain import explain as reasons_of
lazy from rota.sched.model.waits import with_waits_for

Target = Annotated[
    str,
    typer.Argument(metavar="ID", help="The job's id, its name or job key, or a run as JOB@TIME."),
]


@command("rota show 0199c1d2-7b31-7c0e", "rota show nightly-refresh --json", reads=True)
def show(client: Client, job: Target) -> None:
    """Show a job with its runs.

    This includes what it waits for, its next run, its live and dead runs, and its latest 20 ended runs, with the latest steps and
    signals. JOB@TIME shows only that run.
    """
    view = client.get(job)
    handlers = client.run(client.store.handlers([run["handler"] for run in view.runs]))
    unfinished = replace(view, history=[])
    reasons = reasons_of(unfinished, client.status(), view.id) if view.job or view.runs else ()
    view = replace(view, job=view.job and with_waits_for(view.job), runs=[*map(with_waits_for, view.runs)])
    row = view.job and rows.described(client, [view.job])[0]
    for_people = replace(view, job=row, dead=rows.described(client, view.dead))
    output.report(view.to_json(), *rows.job_lines(for_people, handlers, reasons))


@command("rota explain nightly-refresh", "rota explain invoice-7 --json | jq -r .code", reads=True)
def explain(client: Client, job: Target) -> None:
    """Explain why a job has not run.

    The reason that matters most comes first. Each comes with a command that helps, if there is one. If the job has run, this says
    when, and what may have delayed it.
    """
    reasons = client.explain(job)
    if not output.scripted.get():
        with suppress(NotFound):  # a full id has an explanation even if the store has forgotten its job
            output.say(*rows.task_lines(client.get(job)))
    for reason in reasons:
        remedy = [f"  -> {reason.remedy}"] if reason.remedy else []
        output.report(reason._asdict(), f"{reason.title}. {reason.text}", *remedy)


@command(
    "rota members report-7",
    "rota members report-7 --state dead --json",
    options={
        "state": text("Only members in this state, such as running, succeeded or dead.", "STATE"),
        "deep": flag("--deep", "Include nested members at all depths, as `rota show` counts them."),
    },
    reads=True,
)
def members(
    job: Annotated[str, typer.Argument(metavar="ID", help="The job's id or its job key.")],
    state: str | None,
    client: Client,
    *,
    deep: bool,
) -> None:
    """List the jobs that a job needs, or has called.

    Each line shows a member's id, its state, and its result or reason, if it has one. `rota show` prints totals.
    """
    found = False
    for member in client.members(job, state=state, deep=deep):
        found = True
        result = None
        with suppress(ResultLost):  # the reason says so
            result = member.result if member.succeeded else None
        more = member.reason or ("" if result is None else output.brief(result))
        row = {"job_id": member.job_id, "state": member.state, "reason": member.reason, "result": result}
        output.report(row, f"{member.job_id}  {member.state:9}  {more}".rstrip())
    if not found:
        output.say(f"no {state} members" if state else "no members")
