"""`rota show` and `rota explain` report on one job."""

from __future__ import annotations

from dataclasses import replace
from typing import Annotated

import typer
from rota.cli import common
from rota.cli.common import command
from rota.cli.options import STORE
from rota.cli.render import output, rows

Target = Annotated[
    str,
    typer.Argument(
        metavar="ID", help="The job's id, a unique prefix of the id, its name or key, or a run as JOB@TIME."
    ),
]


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
