"""Builds the job that calls the user's `on_late` handler for a late run. Pure.

The cause that delays the run must not delay this job, too. So it is urgent, and has no tenant, order key or deadline.
"""

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Any, NamedTuple

from rota.sched.base.tracing import checked
from rota.sched.model.inheritance import CHECKSUM
from rota.sched.model.job import NewJob
from rota.sched.model.names import late_parameter, latest
from rota.sched.model.on_dead import ReportedRun, policy_of, reaction
from rota.sched.model.retry_and_policy import MOST_URGENT, Policy
from rota.sched.timing.schedule import Once
lazy from rota.sched.model.names import Announced

ALERTED = "rota.alerted"
"""The key in `meta` for the `on_late` handlers from whose jobs a job descends. To prevent endless loops, it calls none of them."""


@dataclass(frozen=True)
class LateRun(ReportedRun):
    """A run that has not succeeded by its deadline, as a handler for `on_late` receives it. The run itself goes on.

    job_id, scheduled_for: they identify the run, or the tick that has not become one. `run` has both as text.
    args: its arguments, as JSON values.
    reason: why it is late, in the words of `rota explain`.
    deadline: the time by which it had to succeed.
    name: the name of its schedule, if that has one.
    ticks: the number of ticks that were missed together, from `scheduled_for` on. None if there are too many to count.
    overdue: the schedule has had no success within its `expect`. `scheduled_for` is then its next tick.
    """

    deadline: datetime
    name: str | None = None
    ticks: int | None = 1
    overdue: bool = False


def late_text(row: Mapping[str, Any]) -> str:
    """Says which deadline a run has missed. `row` is from the field `late` of the status or of a job's view."""
    ticks = "many" if row["ticks"] is None else row["ticks"]
    others = f", as the first of {ticks} ticks" if ticks not in {0, 1} else ""
    return f"missed its deadline of {row['deadline'][:19].replace('T', ' ')} UTC{others}"


class Found(NamedTuple):
    """A row of the table `late` that has not been reported. `sched/store/postgres/schema.sql` explains its columns."""

    id: str
    job_id: str
    scheduled_for: str
    deadline_at: str
    handler: str
    queue: str
    tenant: str | None
    ticks: int | None
    overdue: bool
    policy: str | None

    @property
    def run(self) -> str:
        return f"{self.job_id}@{self.scheduled_for}"


def on_late_of(found: Found, rows: Sequence[Announced]) -> Mapping[str, str] | None:
    """Returns the `handler`, `queue` and `parameter` of the `on_late` of a run's job, or else of its handler or app.

    The job's own counts only if a worker has announced that it takes a `LateRun`. Otherwise the name could start any handler.
    """
    own = None
    if isinstance(name := policy_of(found).get("on_late"), str):
        near = [row for row in rows if found.queue in row.queues]  # another app may have a handler of this name
        row = latest(near, [name]).get(name) or latest(rows, [name]).get(name)
        if row and (parameter := late_parameter(row)):
            own = {"handler": row.name, "queue": row.queue, "parameter": parameter}
    declared = (reaction(found.handler, found.queue, rows, *keys) for keys in (("own_late", ""), ("", "app_late")))
    alerted = _meta(found).get(ALERTED, ())
    return next((to for to in (own, *declared) if to and to["handler"] not in alerted), None)


def alert_for(found: Found, to: Mapping[str, str], args: str, name: str | None, reason: str) -> NewJob:
    """Returns the job for the handler `to`. It inherits the run's `meta` and trace. `args` is JSON text."""
    same = {each: getattr(found, each) for each in ("job_id", "scheduled_for", "handler", "queue", "tenant", "ticks")}
    more = {"reason": reason, "deadline": found.deadline_at, "name": name, "overdue": bool(found.overdue)}
    rest, meta = json.dumps(same | more, ensure_ascii=False)[1:], _meta(found)
    meta[ALERTED] = [*meta.get(ALERTED, ()), to["handler"]]
    policy = Policy(priority=MOST_URGENT, meta=meta, trace=checked(policy_of(found).get("trace")))
    whole = f'{{{json.dumps(to["parameter"])}:{{"args":{args},{rest}}}'
    return NewJob(found.id, to["queue"], to["handler"], whole, Once(), "", policy=policy)


def _meta(found: Found) -> dict[str, Any]:
    """A copy of the `meta` that the alert inherits."""
    meta = policy_of(found).get("meta")
    pairs = meta.items() if isinstance(meta, dict) else ()
    return {key: value for key, value in pairs if key != CHECKSUM and (key != ALERTED or isinstance(value, list))}
