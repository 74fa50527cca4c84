"""Stores the clean-ups of cancelled runs in the SQL store (`sched/model/on_cancel.py`)."""

from collections.abc import Sequence

import sqlalchemy as sa
from rota.sched.model.on_cancel import clean_up_for
from rota.sched.store.sql import tables as t
from rota.sched.store.sql.by_primary_key import KEYS, in_portions
from rota.sched.store.sql.submit import insert_jobs, job_row
from rota.sched.store.transaction import Queries, Query
lazy from rota.sched.model.run import Run
lazy from rota.sched.store.sql.base import Base

_MAY_BE_DECLARED = sa.select(t.handler.c.name).where(t.handler.c.options.contains('_cancel"')).limit(1)
"""Spares a cancel the reading of all handlers if no app has an `on_cancel`."""
_WITH_STEPS = sa.select(t.step.c.job_id, t.step.c.scheduled_for).where(t.step.c.job_id.in_(KEYS)).distinct()


def add_clean_ups(store: Base, ended: Sequence[Run]) -> Queries[None]:
    if not (ended and (yield Query(_MAY_BE_DECLARED))):
        return
    rows = yield from store.announced(None)
    stepped = {*map(tuple, (yield from in_portions(_WITH_STEPS, {run.job_id for run in ended if not run.begun_at})))}
    jobs = ((clean_up_for(run, rows, has_steps=run.key in stepped), str(run.ended_at)) for run in ended)
    if new := [job_row(job, now) for job, now in jobs if job]:
        yield from insert_jobs(store, new)
