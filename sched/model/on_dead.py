"""Builds the job that calls the user's `on_dead` handler when a run dies. Pure.

A store adds the job in the transaction that marks the run as dead. The function `rota.react_to_death` of the Postgres
store repeats these rules in SQL, and `conformance/on_dead.py` compares the stores.
"""

from __future__ import annotations

import json
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Any

from rota.sched.base.durations import rfc3339
from rota.sched.base.ids import new_job_id
from rota.sched.base.tracing import checked
from rota.sched.model.attempts import LOG
from rota.sched.model.job import NewJob
from rota.sched.model.policy import Policy, given
from rota.sched.timing.schedule import Once

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from rota.sched.model.names import Announced
    from rota.sched.model.run import Run

TOGETHER = timedelta(seconds=10)
"""A worker stores all its handlers within this time, so rows this close together count as one announcement."""


@dataclass(frozen=True)
class DeadRun:
    """A run that has failed for good, as a handler for `on_dead` receives it.

    job_id, scheduled_for: they identify the run. `run` has both as text, for `Client.redrive` and `rota show`.
    args: its arguments, as JSON values.
    reason: why it is dead.
    attempts: the attempts that it has spent.
    redrives: how often it was redriven before this death.
    error_type, error_message, traceback: its last error. None if it has none, as when no worker had its handler.
    log: the first and the last lines that the failed attempt logged, each with `at`, `level`, `logger` and `message`.
        The entry that stands for omitted lines also has their number, as `left_out`.
    """

    job_id: str
    scheduled_for: datetime
    handler: str
    queue: str
    tenant: str | None
    args: dict[str, Any]
    reason: str
    died_at: datetime
    attempts: int = 0
    redrives: int = 0
    error_type: str | None = None
    error_message: str | None = None
    traceback: str | None = None
    log: list[dict[str, Any]] = field(default_factory=list)

    @property
    def run(self) -> str:
        return f"{self.job_id}@{rfc3339(self.scheduled_for)}"


def reaction(handler: str, queue: str, rows: Sequence[Announced]) -> Mapping[str, str] | None:
    """Returns the `handler`, `queue` and `parameter` of the `on_dead` for a dead run. None if there is no `on_dead`.

    The run belongs to the app that has announced its handler. If no app has, it belongs to the app that serves its
    queue. The handler's own `on_dead` takes precedence over the app's, which is read from the app's latest
    announcement.
    """
    related = [row for row in rows if row.name == handler or queue in row.queues]
    if not related:
        return None
    first = max(related, key=lambda row: (row.name == handler, queue in row.queues, row.seen_at))
    own = first.options.get("on_dead", {}).get("own") if first.name == handler else None
    of_app = sorted((row for row in rows if row.app == first.app), key=lambda row: row.seen_at, reverse=True)
    latest = (row.options.get("on_dead", {}).get("app") for row in of_app if row.seen_at > of_app[0].seen_at - TOGETHER)
    return own or next(filter(None, latest), None)


def job_for(run: Run, rows: Sequence[Announced], *, recovered: bool = False) -> NewJob | None:
    """Returns the `on_dead` job for a dead run. None if there is no `on_dead` for it.

    To prevent endless loops, it is also None if the run is an `on_dead` job itself, or was submitted by one, directly
    or through other jobs. `run.reported_death` then names the run whose death began the chain.

    recovered: the run that `run.reported_death` names has since succeeded, or its history is gone. This death is then
        reported as a new one.
    """
    if (run.reported_death is not None and not recovered) or (to := reaction(run.handler, run.queue, rows)) is None:
        return None
    policy = json.loads(run.policy or "{}")
    error = json.loads(run.errors or "[]")[-1:] or [{}]
    fields = {
        **{name: getattr(run, name) for name in ("job_id", "scheduled_for", "handler", "queue", "tenant", "reason")},
        "died_at": run.ended_at,
        "attempts": run.attempt,
        "redrives": len(json.loads(run.lineage or "[]")),
        "error_type": error[0].get("type"),
        "error_message": error[0].get("message"),
        "traceback": error[0].get("traceback"),
        **({"log": error[0][LOG]} if LOG in error[0] else {}),
    }
    dead = f'{{"args":{run.args},{json.dumps(fields, ensure_ascii=False)[1:]}'  # parsing `args` could round numbers
    own = Policy(
        **given({"meta": policy.get("meta"), "trace": checked(policy.get("trace"))}),
        dead=str(run.key),
        dead_handler=run.handler,
    )
    args = f"{{{json.dumps(to['parameter'])}:{dead}}}"
    return NewJob(new_job_id(), to["queue"], to["handler"], args, Once(), "", run.tenant, policy=own)
