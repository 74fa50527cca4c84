"""The search for the job that a user names, in the SQL store (`sched/store/common/find_job.py`)."""

from __future__ import annotations

from typing import TYPE_CHECKING

import sqlalchemy as sa
from rota.sched.store.sql import tables as t
from rota.sched.store.sql.on_conflict import LIVE_OR_DEAD
from rota.sched.store.transaction import Query, Steps

if TYPE_CHECKING:
    from rota.sched.base.ids import IdRange
    from rota.sched.store.sql.base import Base

_k, _f = t.key.c, t.former_name.c
_NEEDED = sa.exists().where(t.job.c.id == _k.job_id) | sa.exists().where(t.run.c.job_id == _k.job_id, LIVE_OR_DEAD)
_WITH_KEY = sa.select(_k.job_id).where(_k.id == sa.bindparam("id"), (_k.until > sa.bindparam("now")) | _NEEDED)
_FORMERLY = sa.select(_f.job_id).where(_f.id == sa.bindparam("id"), _f.until > sa.bindparam("now"))


def jobs_named(name: str) -> Steps[list[str]]:
    return [job_id for (job_id,) in (yield Query(sa.select(t.job.c.id).where(t.job.c.name == name)))]


def jobs_with_key(store: Base, key: str) -> Steps[list[str]]:
    now = yield from store.now()
    rows = yield Query(_WITH_KEY, {"id": t.key_id(key), "now": now})
    rows = rows or (yield Query(_FORMERLY, {"id": t.former_id(key), "now": now}))
    return [job_id for (job_id,) in rows]


def jobs_between(span: IdRange) -> Steps[list[str]]:
    ids: set[str] = set()
    for column in (t.job.c.id, t.run.c.job_id):
        rows = yield Query(sa.select(column).distinct().where(column.between(*span)).order_by(column).limit(5))
        ids.update(job_id for (job_id,) in rows)
    return sorted(ids)[:5]
