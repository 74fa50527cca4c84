"""The search for the job that a user names, in the SQL store (`sched/store/common/find_job.py`)."""

from collections.abc import Sequence
from typing import Any

import sqlalchemy as sa
from rota.sched.base.durations import shifted
from rota.sched.model.job import KEY_SECONDS
from rota.sched.store.sql import tables as t
from rota.sched.store.transaction import Queries, Query, first_value
lazy from rota.sched.base.ids import IdRange
lazy from rota.sched.store.sql.base import Base


def tenant_of(job_id: str) -> Queries[str | None]:
    stored = sa.select(t.job.c.tenant).where(t.job.c.id == job_id)
    return first_value(sa.union_all(stored, sa.select(t.run.c.tenant).where(t.run.c.job_id == job_id)).limit(1))


def jobs_named(name: str, tenant: str | None = None) -> Queries[dict[str, str]]:
    j = t.job.c
    named = sa.select(j.id, j.name_scope).where(j.name == name)
    return dict((yield Query(named if tenant is None else named.where(j.name_scope == tenant))))


def jobs_with_key(store: Base, key: str, scope: str = "", tenant: str | None = None) -> Queries[dict[str, str]]:
    def rows_of(table: sa.Table, id_: str) -> sa.Select[Any]:
        which = table.c.id == id_
        which = which | t.of_tenants(table, id_) if tenant is None else which
        return sa.select(table.c.job_id, table.c.tenant).where(which, table.c.job_id != "")

    now = yield from store.now()
    k, r, f = t.key.c, t.run.c, t.former_name.c
    needed = sa.exists().where(t.job.c.id == k.job_id) | sa.exists().where(r.job_id == k.job_id, _keeps_key(now))
    rows = yield Query(rows_of(t.key, t.key_id(key, scope, tenant)).where((k.until > now) | needed))
    rows = rows or (yield Query(rows_of(t.former_name, t.former_id(key, tenant)).where(f.until > now)))
    return {job_id: its or "" for job_id, its in rows}


def _keeps_key(now: str) -> sa.ColumnElement[bool]:
    return t.LIVE_OR_DEAD | (t.run.c.ended_at >= shifted(now, -KEY_SECONDS))


def keeping_keys(jobs: Sequence[str], now: str) -> Queries[set[str]]:
    """The jobs among these whose job keys hold: they are scheduled, live or dead, or have ended within KEY_SECONDS."""
    if not jobs:
        return set()
    stored = sa.select(t.job.c.id).where(t.job.c.id.in_(jobs))
    claimed = sa.select(t.run.c.job_id).where(t.run.c.job_id.in_(jobs), _keeps_key(now))
    return {job_id for (job_id,) in (yield Query(sa.union_all(stored, claimed)))}


def jobs_between(span: IdRange) -> Queries[list[str]]:
    ids: set[str] = set()
    for column in (t.job.c.id, t.run.c.job_id):
        rows = yield Query(sa.select(column).distinct().where(column.between(*span)).order_by(column).limit(5))
        ids.update(job_id for (job_id,) in rows)
    return sorted(ids)[:5]
