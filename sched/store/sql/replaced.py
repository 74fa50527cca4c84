"""The runs of replaced jobs, which get no further attempt (`rota.sched.store.common.on_conflict`)."""

from __future__ import annotations

from typing import TYPE_CHECKING

import sqlalchemy as sa
from rota.sched.model.edits import Cancel
from rota.sched.model.job import replacing
from rota.sched.model.states import is_pending
from rota.sched.store.sql import tables as t
from rota.sched.store.sql.by_primary_key import portions
from rota.sched.store.transaction import Query, Steps

if TYPE_CHECKING:
    from collections.abc import Iterable

    from rota.sched.base.ids import RunKey
    from rota.sched.model.run import Run

LIVE_OR_DEAD = sa.or_(t.run.c.ended_at.is_(None), t.run.c.state == "dead")
_MARKS = sa.select(t.replaced_job).where(t.replaced_job.c.job_id.in_(sa.bindparam("ids", expanding=True)))


def replacements(jobs: Iterable[str]) -> Steps[dict[str, str]]:
    """Those of these jobs that are replaced, each with its replacement."""
    found: dict[str, str] = {}
    for some in portions(set(jobs)):
        found |= dict((yield Query(_MARKS, {"ids": some})))
    return found


def without_replaced(runs: Iterable[Run], now: str) -> Steps[dict[RunKey, Run]]:
    """Those of these runs that wait for another attempt although their job is replaced, as cancelled runs. The caller writes them."""
    again = [run for run in runs if is_pending(run.live_state) and (run.begun_at or run.lineage)]
    by = yield from replacements(run.job_id for run in again)
    whys = {job_id: Cancel(*replacing(replacement)).why for job_id, replacement in by.items()}
    return {run.key: run.ended("cancelled", whys[run.job_id], now) for run in again if run.job_id in whys}
