"""The checkpoints that `ctx.transaction` has committed, which outlast a redrive."""

from __future__ import annotations

from typing import TYPE_CHECKING

import sqlalchemy as sa
from rota.sched.store.sql import tables as t
from rota.sched.store.sql.replaced import LIVE_OR_DEAD
from rota.sched.store.transaction import Query, Steps

if TYPE_CHECKING:
    from rota.sched.base.ids import RunKey
    from rota.sched.model.run import Run

_c, _r = t.run_checkpoint.c, t.run.c


def keep(key: RunKey, text: str) -> Steps[bool]:
    """Stores the checkpoint of a locked run. Returns whether it differs from the one before."""
    if rows := (yield Query(sa.select(_c.value).where(*_of(key)))):
        yield Query(sa.update(t.run_checkpoint).where(*_of(key)).values(value=text))
    else:
        yield Query(sa.insert(t.run_checkpoint), [{**key._asdict(), "value": text}])
    return not rows or rows[0][0] != text


def restored(run: Run) -> Steps[Run]:
    """A redriven or backfilled run with the latest committed checkpoint of its tick, unless it has a later one."""
    if run.checkpoint is not None or not (run.lineage or run.backfill):
        return run
    rows = yield Query(sa.select(_c.value).where(*_of(run.key)))
    return run._replace(checkpoint=rows[0][0]) if rows else run


def forget() -> Steps[None]:
    """Deletes the checkpoints of ticks that neither a redrive nor a backfill can run again."""
    run = sa.exists().where(_r.job_id == _c.job_id, _r.scheduled_for == _c.scheduled_for)
    gap = sa.exists().where(t.job.c.id == _c.job_id) & ~run.where(_r.state == "succeeded")
    for key in (yield Query(sa.select(_c.job_id, _c.scheduled_for).where(~run.where(LIVE_OR_DEAD), ~gap))):
        yield Query(sa.delete(t.run_checkpoint).where(*_of(key)))


def _of(key: tuple[str, str]) -> tuple[sa.ColumnElement[bool], ...]:
    return _c.job_id == key[0], _c.scheduled_for == key[1]
