"""Statements that store what `rota apply` remembers, in the SQL store (`sched/store/common/apply.py`)."""

import json
from collections.abc import Callable, Mapping, Sequence
from typing import Any

import sqlalchemy as sa
from rota.sched.base.durations import shifted
from rota.sched.model.declared_schedules import DECLARES
from rota.sched.store.sql import tables as t
from rota.sched.store.sql.by_primary_key import KEYS, Delete, in_portions
from rota.sched.store.sql.changes import cancel_job
from rota.sched.store.transaction import Queries, Query
lazy from rota.sched.store.sql.base import Base


def lock_declarations(store: Base) -> Queries[None]:
    yield from store.lock_limits()


def declared_jobs(app: str, names: Sequence[str]) -> Queries[list[str]]:
    j = t.job.c
    own = yield Query(sa.select(j.id).where(j.name.is_not(None), j.app == app))
    named = yield from in_portions(sa.select(j.id).where(j.name.in_(KEYS)), names)
    return sorted({job_id for (job_id,) in (*own, *named)})


def declaring_workers(store: Base, app: str, seconds: float) -> Queries[list[tuple[int, bool]]]:
    m, now = t.member.c, (yield from store.now())
    recent = (m.state == "live") | (m.ended_at > shifted(now, -seconds))
    rows = yield Query(sa.select(m.id, m.state, m.stats).where(m.kind == "worker", recent))
    return [(node, state == "live") for node, state, stats in rows if app in json.loads(stats).get(DECLARES, ())]


def declarations(names: Sequence[str], tenant: str | None = None) -> Queries[dict[str, str]]:
    return _read(t.applied_schedule.c.memories, lambda name: t.applied_id(name, tenant), names)


def write_declarations(texts: Mapping[str, str], tenant: str | None = None) -> Queries[None]:
    by_id = {t.applied_id(name, tenant): text for name, text in texts.items()}
    yield from in_portions(Delete(t.applied_schedule).where(t.applied_schedule.c.id.in_(KEYS)), by_id)
    yield Query(sa.insert(t.applied_schedule), [{"id": id_, "memories": text} for id_, text in by_id.items()])


def former_jobs(names: Sequence[str], tenant: str | None = None) -> Queries[dict[str, str]]:
    return _read(t.former_name.c.job_id, lambda name: t.former_id(name, tenant), names)


def end_schedule(store: Base, job_id: str, why: str) -> Queries[bool]:
    return (yield from cancel_job(store, job_id, why, (yield from store.now())))


def _read(column: sa.Column[Any], id_of: Callable[[str], str], names: Sequence[str]) -> Queries[dict[str, str]]:
    by_id = {id_of(name): name for name in names}
    rows = yield from in_portions(sa.select(column.table.c.id, column).where(column.table.c.id.in_(KEYS)), by_id)
    return {by_id[id_]: value for id_, value in rows}
