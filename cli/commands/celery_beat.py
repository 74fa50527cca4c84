"""`rota import celery-beat` turns the periodic tasks of django-celery-beat into named schedules."""

from collections.abc import Mapping
from contextlib import nullcontext
from dataclasses import replace
from typing import Annotated, Any

import typer
from rota.cli import common
from rota.cli.commands.crontab import IMPORT
from rota.cli.common import command
from rota.cli.options import STORE, flag
from rota.sched.base.durations import duration_text, rfc3339
from rota.sched.base.errors import Conflict, Refused, UsageError
lazy from rota.cli.render import output
lazy from rota.sched.apps.load_app import call_adapter
lazy from rota.sched.client.client import Client
lazy from rota.sched.model.declared_schedules import stored_schedule
lazy from rota.sched.model.request import new_job
lazy from rota.sched.timing.schedule import Schedule


@command(
    "rota import celery-beat proj.celery:app --dry-run",
    options={"dry_run": flag("--dry-run", "Change nothing, and print the result for each periodic task."), **STORE},
    group=IMPORT,
)
def celery_beat(
    app: Annotated[str, typer.Argument(metavar="APP", help="The Celery app, as MODULE:ATTRIBUTE.")],
    store: str | None,
    *,
    dry_run: bool,
) -> None:
    """Create a schedule for each periodic task of django-celery-beat.

    Stop beat first, or both beat and Rota will send the tasks. Rota skips tasks that are disabled, have ended, or come
    from beat_schedule. It rejects tasks that it cannot import, prints the reasons, and exits with code 1. You can
    import again: only tasks without a schedule are added.
    """
    tasks, rejected = call_adapter(app, "periodic_tasks", "read"), False
    with nullcontext() if dry_run else common.client(store) as client:
        stored = {row["name"]: row for row in client.schedules()} if client else {}
        for each in tasks:
            row = {"periodic_task": each.source, "name": each.name, **_import(client, each, stored.get(each.name))}
            if "error" in row:
                output.report(row, f"rejected: {row['error']}", write=output.complain)
            elif "note" in row:
                output.report(row, f"{each.source}: skipped: {row['note']}")
            else:
                owed = f", plus an immediate run that was due at {row['owed']}" if "owed" in row else ""
                text = f"{each.source}: {row['done']} as {each.name}: {_times(each.when)}{owed}, {row['handler']}"
                output.report(row, text)
            rejected |= "error" in row
    if not tasks:
        output.complain("django-celery-beat has no periodic task")
    raise typer.Exit(rejected)


def _import(client: Client | None, found: Any, stored: Mapping[str, Any] | None) -> dict[str, Any]:
    """Submits a schedule, if there is a client. Returns what `--json` reports."""
    where, cancel = f"the periodic task {found.source!r}", f"`rota cancel {found.name}`"
    if found.error:
        return {"error": found.error}
    if found.note:
        left = f"{where}: {found.note}, but Rota still has a schedule with this name: end it with {cancel}"
        return {"error": left} if stored and not found.declared else {"note": found.note}
    (call, timeout, priority), when = found.tick, found.when
    # Keep the stored start of an interval. Beat moves the start with each run, so a second import would conflict with
    # the first.
    if stored and when.every and not when.max_runs and (before := stored_schedule(stored["schedule"])):
        when = replace(when, start=before.start)
    row = {"done": "would be imported", "job_id": None, "handler": call.handler, "schedule": when.to_json()}
    if found.owed and not stored:
        row["owed"] = rfc3339(found.owed)
    try:
        if client is None:
            new_job(call, when, name=found.name, timeout=timeout, priority=priority)
            return row
        if "owed" in row:  # submit the overdue run first: an import skips it once the schedule exists
            client.submit(call, key=f"celery-beat:{found.name}:{row['owed']}", timeout=timeout, priority=priority)
        ref = client.submit(call, when, name=found.name, timeout=timeout, priority=priority)
    except Conflict:
        return {"error": f"{where}: a different schedule has this name: to replace it, run {cancel} and import again"}
    except (Refused, UsageError) as error:
        return {"error": f"{where}: {error}"}
    return row | {"done": "there already" if ref.duplicate else "imported", "job_id": ref.id}


def _times(when: Schedule) -> str:
    if when.max_runs and when.start:
        return f"once at {rfc3339(when.start)}"
    return f"every {duration_text(when.every)}" if when.every else f"{when.cron} {when.tz}"
