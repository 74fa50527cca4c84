"""The runs of replaced jobs, which get no further attempt (`rota.sched.store.common.on_conflict`)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from rota.sched.base.ids import RunKey
from rota.sched.model.edits import Cancel
from rota.sched.model.job import replacing
from rota.sched.store.postgres.fragments import PAST, PENDING, SAME_RUN, SLOT_NOTE, WAKE_CHANNEL, array, tick
from rota.sched.store.transaction import Query, Steps

if TYPE_CHECKING:
    from collections.abc import Collection

IS_REPLACED = "(select true from rota.replaced_job k where k.job_id = r.job_id) is not null"
"""SQL that is true if the job of run `r` is replaced. With `exists`, the planner could read all rows into a hash table."""

_WHY = Cancel(*replacing("{}")).why

DROP = f"""
with x as materialized (
  select r.job_id as id, r.scheduled_for as tick, k.replacement::text
  from unnest(%(ids)s::uuid[]) j(id) join rota.replaced_job k on k.job_id = j.id
  join rota.run r on r.job_id >= j.id and r.job_id <= j.id
  where r.{PENDING} for update of r skip locked
),
gone as (delete from rota.run r using x where {SAME_RUN} returning r.*, x.replacement),
past as (
  insert into rota.history ({PAST}, ended_at, outcome, reason, errors)
  select {PAST}, clock_timestamp(), 'cancelled', replace('{_WHY}', '{{}}', replacement), errors from gone
)
select job_id::text, {tick("scheduled_for")}, pg_notify('{WAKE_CHANNEL}', '{SLOT_NOTE}')::text from gone
"""


def drop_replaced(jobs: Collection[str]) -> Steps[list[RunKey]]:
    """Cancels the runs of these jobs that wait, if their job is replaced. Returns them."""
    rows = (yield Query(DROP, {"ids": array(sorted({*jobs}))})) if jobs else []
    return [RunKey(job_id, at) for job_id, at, _ in rows]
