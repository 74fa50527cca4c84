"""Lets a person type the start of a job's id. A program cannot, because a job key without a job may start another job's id."""

import sys

import typer
from rota.sched.base.errors import Refused
from rota.sched.base.ids import id_range, split_run
lazy from rota.sched.client.client import Client
lazy from rota.sched.store.common.find_job import job_by_prefix

METAVARS = {"ID", "JOB", "RUN"}
"""The options and arguments that have one of these placeholders name a job or a run."""


def may_be_prefix(target: str) -> bool:
    span = id_range(target.partition("@")[0])
    return span is not None and span.low != span.high


def completed(client: Client, target: str, change: str | None) -> str:
    """Returns `target` with the full id if it has only the start of one, and otherwise as it is.

    change: the command, if it changes something. The user then has to confirm the job on a terminal.
    """
    text, tick = split_run(target)
    if (job_id := client.run(job_by_prefix(client.store, text))) is None:
        return target
    if change:
        view = client.get(job_id)
        handler = next(row["handler"] for row in (view.job, *view.runs, *view.dead, *view.history) if row)
        found = f"{text} is only the start of an id: {job_id}, a job of {handler} ({view.state})"
        if not sys.stdin.isatty():
            raise Refused(f"{found}. Without a terminal, `rota {change}` takes only a full id, a name or a job key")
        typer.confirm(f"{found}. Run `rota {change}` with it?", abort=True, err=True)
    return f"{job_id}@{tick}" if tick else job_id
