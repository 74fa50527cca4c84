"""Builds the jobs that call the user's `on_dead` handlers when a run dies. Pure.

A store adds the jobs in the transaction that marks the run as dead. The function `rota.react_to_death` of the Postgres
store repeats these rules in SQL, and `conformance/on_dead.py` compares the stores.
"""

import json
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from typing import Any, Protocol

from rota.sched.base.durations import rfc3339
from rota.sched.base.ids import new_job_id
from rota.sched.base.tracing import checked
from rota.sched.model.attempts import LOG
from rota.sched.model.job import NewJob
from rota.sched.model.retry_and_policy import MOST_URGENT, Policy
from rota.sched.timing.schedule import Once
lazy from rota.sched.model.names import Announced
lazy from rota.sched.model.run import Run

TOGETHER = timedelta(seconds=10)
"""A worker stores all its handlers within this time, so rows this close together count as one announcement."""


@dataclass(frozen=True)
class ReportedRun:
    """The fields that `on_dead` and `on_cancel` both get."""

    job_id: str
    scheduled_for: datetime
    handler: str
    queue: str
    tenant: str | None
    args: dict[str, Any]
    reason: str

    @property
    def run(self) -> str:
        return f"{self.job_id}@{rfc3339(self.scheduled_for)}"


@dataclass(frozen=True)
class DeadRun(ReportedRun):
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

    died_at: datetime
    attempts: int = 0
    redrives: int = 0
    error_type: str | None = None
    error_message: str | None = None
    traceback: str | None = None
    log: list[dict[str, Any]] = field(default_factory=list)


def reaction(
    handler: str, queue: str, rows: Sequence[Announced], own: str = "", whole: str = ""
) -> Mapping[str, str] | None:
    """Returns the `handler`, `queue` and `parameter` of the `on_dead` or `on_cancel` for a run. None if there is none.

    The run belongs to the app that has announced its handler. If no app has, it belongs to the app that serves its
    queue. The handler's own takes precedence over the app's, which is read from the app's latest announcement.

    own, whole: the keys of these two in the option `on_dead` (`Handler.options`). An empty key leaves that one out.
    """
    related = [row for row in rows if row.name == handler or queue in row.queues]
    if not related:
        return None
    first = max(related, key=lambda row: (row.name == handler, queue in row.queues, row.seen_at))
    its = first.options.get("on_dead", {}).get(own) if first.name == handler else None
    of_app = sorted((row for row in rows if row.app == first.app), key=lambda row: row.seen_at, reverse=True)
    latest = (row.options.get("on_dead", {}).get(whole) for row in of_app if row.seen_at > of_app[0].seen_at - TOGETHER)
    return its or next(filter(None, latest), None)


def jobs_for(run: Run, rows: Sequence[Announced], *, recovered: bool = False) -> list[NewJob]:
    """Returns the jobs for the `on_dead` of a dead run's handler, and for the `on_dead` of its app.

    The run may itself be an `on_dead` job, or have been submitted by one, directly or through other jobs.
    `run.reported_death` then names the run that died first. To prevent endless loops, such a run calls no handler's
    `on_dead`. It calls the app's `on_dead`, unless it descends from a job of that. The app's `on_dead` is never called
    for one of its own runs.

    recovered: the run that `run.reported_death` names has since succeeded, or its history is gone. This death is then
        reported as a new one.
    """
    own, alert = reaction(run.handler, run.queue, rows, own="own"), reaction(run.handler, run.queue, rows, whole="app")
    follows = run.reported_death is not None and not recovered
    targets = [own] if own and not follows else []
    loops = follows and policy_of(run).get("after_alert")
    if alert and alert not in targets and alert["handler"] != run.handler and not loops:
        targets.append(alert)
    if not targets:
        return []
    error = json.loads(run.errors or "[]")[-1:] or [{}]
    fields = {
        "reason": run.reason,
        "died_at": run.ended_at,
        "attempts": run.attempt,
        "redrives": len(json.loads(run.lineage or "[]")),
        "error_type": error[0].get("type"),
        "error_message": error[0].get("message"),
        "traceback": error[0].get("traceback"),
        **({"log": error[0][LOG]} if LOG in error[0] else {}),
    }
    policy = Policy(dead=str(run.key), dead_handler=run.handler)
    return [report(run, to, fields, replace(policy, after_alert=to == alert or None)) for to in targets]


def report(run: Run, to: Mapping[str, Any], fields: Mapping[str, Any], own: Policy) -> NewJob:
    """Returns a job for the `reaction` to a run. It inherits the run's tenant, `meta` and trace.

    It gets the priority and the deadline of its handler. If that has no priority, it inherits the run's.
    """
    same = {name: getattr(run, name) for name in ("job_id", "scheduled_for", "handler", "queue", "tenant")}
    rest, policy = json.dumps({**same, **fields}, ensure_ascii=False)[1:], policy_of(run)
    args = f'{{{json.dumps(to["parameter"])}:{{"args":{run.args},{rest}}}'  # parsing `args` could round numbers
    priority = own.priority or to.get("priority", policy.get("priority"))
    priority = priority if type(priority) is int and 0 < priority <= MOST_URGENT else None
    own = replace(own, priority=priority, deadline=to.get("deadline"))
    own = replace(own, meta=policy.get("meta"), trace=checked(policy.get("trace")))
    return NewJob(new_job_id(), to["queue"], to["handler"], args, Once(), "", run.tenant, policy=own)


class _WithPolicy(Protocol):
    @property
    def policy(self) -> str | None: ...


def policy_of(run: _WithPolicy) -> dict[str, Any]:
    """A run's stored policy. Empty if someone has damaged it, because such a run can still be cancelled."""
    with suppress(ValueError, RecursionError):
        if isinstance(policy := json.loads(run.policy or "{}"), dict):
            return policy
    return {}
