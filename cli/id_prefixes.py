"""Finds the full id of a job that a person has typed: by the start of its id, or by its name or key and --tenant.

A program cannot give the start of an id, because a job key without a job may start another job's id.
"""

import sys
from typing import get_args

import typer
from rota.sched.base.errors import NotFound, Refused
from rota.sched.base.ids import check_name, id_range, split_run
lazy from rota.sched.client.client import Client
lazy from rota.sched.store.common.find_job import job_by_prefix, job_of_tenant

METAVARS = {"ID", "JOB", "RUN"}
"""The options and arguments that have one of these placeholders name a job or a run."""


def is_job_argument(annotation: object) -> bool:
    """Whether a command's parameter with this annotation is an argument that names a job or a run."""
    kind = type(typer.Argument())
    return any(isinstance(each, kind) and each.metavar in METAVARS for each in get_args(annotation))


def of_tenant(client: Client, target: str, tenant: str, change: str | None) -> str:
    """Returns a tenant's job or run with its full id."""
    check_name(tenant, "--tenant")
    try:
        return client.run(job_of_tenant(client.store, target, tenant))
    except NotFound as error:
        if may_be_prefix(target) and (full := completed(client, target, change)) != target:
            return of_tenant(client, full, tenant, change)
        raise NotFound(f"tenant {tenant}: {error}") from None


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
