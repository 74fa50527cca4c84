"""Builds the job that calls the user's `on_cancel` handler to clean up after a cancelled run. Pure.

A store adds the job in the transaction that ends the run. The function `rota.react_to_cancel` of the Postgres store
repeats these rules in SQL, and `conformance/on_cancel.py` compares the stores.

The job is due at once. It has no results of steps, because these can exceed the limit of arguments. Its worker waits
for the run's children, and then reads the steps (`workers/execution/clean_up.py`). The job does not `need` the
children, because a cancel spares a child for which another job waits.
"""

import hashlib
import uuid
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime
from typing import Any

from rota.sched.base.ids import RunKey
from rota.sched.base.stored_words import REPLACES
from rota.sched.model.children import Outcome
from rota.sched.model.on_dead import ReportedRun, policy_of, reaction, report
from rota.sched.model.retry_and_policy import Policy
lazy from rota.sched.model.job import NewJob
lazy from rota.sched.model.names import Announced
lazy from rota.sched.model.run import Run

OUTCOMES = ("cancelled", "expired")
"""The outcomes that can have a clean-up."""


@dataclass(frozen=True)
class CancelledRun(ReportedRun):
    """A run that was cancelled, or has expired after it began, as a handler for `on_cancel` receives it.

    job_id, scheduled_for: they identify the run. `run` has both as text, as in its `ctx.idempotency_key`.
    args: its arguments, as JSON values.
    reason: who has cancelled it, and why.
    began: whether a worker had begun it.
    expired: whether its `expires` has ended it.
    steps: the results of its finished steps by name, as JSON values, in the order in which they have finished. A `ctx.call` or
        `ctx.call_all` counts if all its children have succeeded, even after the cancel. A wait that has timed out does not count.
    children: the children of each call by the call's name, each with its `job_id`, `state`, `reason` and `result`.
    """

    cancelled_at: datetime
    began: bool = True
    expired: bool = False
    steps: dict[str, Any] = field(default_factory=dict)
    children: dict[str, list[Outcome]] = field(default_factory=dict)

    @property
    def replaced(self) -> bool:
        """Whether a submit with `on_conflict="replace"` has cancelled it. The new job starts after the clean-up."""
        return REPLACES in self.reason


def clean_up_id(ended: Mapping[str, Any]) -> str:
    """The id that the clean-up of a row of history has, if there is one. So no table has to relate the two.

    The time of the end counts, because a backfill can repeat a cancelled tick.
    """
    text = f"{RunKey(ended['job_id'], ended['scheduled_for'])} {ended['ended_at']}"
    digits = hashlib.sha256(text.encode()).hexdigest()
    return str(uuid.UUID(f"{digits[:12]}7{digits[13:16]}8{digits[17:32]}"))


def clean_up_for(run: Run, rows: Sequence[Announced], *, has_steps: bool) -> NewJob | None:
    """Returns the clean-up of a run that has just ended with one of the OUTCOMES. None if it gets none.

    To prevent endless loops, a clean-up and its descendants get none themselves (`Policy.after_cancel`). The death of
    a clean-up calls the same `on_dead` handlers as a job that the cancelled run has submitted.

    has_steps: a redrive and a pause can turn a run back into a job. Only its steps then show that it has begun.
    """
    began, expired = bool(run.begun_at or run.lineage or has_steps), run.state == "expired"
    to = reaction(run.handler, run.queue, rows, "own_cancel", "app_cancel")
    if to is None or policy_of(run).get("after_cancel") or (expired and not began):
        return None
    fields = {"reason": run.reason or run.state, "cancelled_at": run.ended_at, "began": began, "expired": expired}
    own = Policy(clean_up=True, after_cancel=True, dead=run.reported_death, dead_handler=run.reported_handler)
    own = replace(own, after_alert=policy_of(run).get("after_alert"))
    return report(run, to, fields, own)._replace(id=clean_up_id(run._asdict()))
