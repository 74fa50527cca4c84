"""The checkpoints that `ctx.transaction` has committed, which outlast a redrive (`rota.sched.model.attempts.COMMITTED`)."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import sqlalchemy as sa
from rota.sched.model.attempts import COMMITTED
from rota.sched.model.backfill import is_backfilled
from rota.sched.store.sql import tables as t
from rota.sched.store.sql.primary import Delete, portions
from rota.sched.store.sql.replaced import LIVE_OR_DEAD
from rota.sched.store.transaction import Query, Steps

if TYPE_CHECKING:
    from rota.sched.base.ids import RunKey
    from rota.sched.model.run import Run

_UNTIL = "9999-12-30T00:00:00.000000Z"
"""The keys of this store have no scope, so this time tells checkpoints from other keys. `request` has the tick, and then the value."""
_TICK = len(_UNTIL)


def keep(key: RunKey, text: str) -> Steps[bool]:
    """Stores the checkpoint of a locked run. Returns whether it differs from the one before."""
    id_, request = t.key_id(str(key), COMMITTED), key.scheduled_for + text
    if rows := (yield Query(sa.select(t.key.c.request).where(t.key.c.id == id_))):
        yield Query(sa.update(t.key).where(t.key.c.id == id_).values(request=request))
    else:
        yield Query(sa.insert(t.key), [{"id": id_, "job_id": key.job_id, "request": request, "until": _UNTIL}])
    return not rows or rows[0][0] != request


def restored(run: Run) -> Steps[Run]:
    """A redriven or backfilled run with the latest committed checkpoint of its tick, unless it has a later one."""
    if run.checkpoint is not None or not (run.lineage or is_backfilled(json.loads(run.errors or "[]"))):
        return run
    rows = yield Query(sa.select(t.key.c.request).where(t.key.c.id == t.key_id(str(run.key), COMMITTED)))
    return run._replace(checkpoint=rows[0][0][_TICK:]) if rows else run


def forget() -> Steps[None]:
    """Deletes the checkpoints of ticks that neither a redrive nor a backfill can run again."""
    k, r = t.key.c, t.run.c
    run = sa.exists().where(r.job_id == k.job_id, r.scheduled_for == sa.func.substr(k.request, 1, _TICK))
    gap = sa.exists().where(t.job.c.id == k.job_id) & ~run.where(r.state == "succeeded")
    unneeded = sa.select(k.id).where(k.until == _UNTIL, ~run.where(LIVE_OR_DEAD), ~gap)
    for ids in portions(id_ for (id_,) in (yield Query(unneeded))):
        yield Query(Delete(t.key).where(k.id.in_(ids)))
