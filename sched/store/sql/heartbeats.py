"""Nodes in the SQL store: they join, send heartbeats and leave."""

import json
from collections.abc import Mapping
from typing import Any

import sqlalchemy as sa
from rota.sched.base.errors import NotMigrated
from rota.sched.store.common.limits.declarations import settle_limits, unsettled
from rota.sched.store.sql import tables as t
from rota.sched.store.sql.migrate import LATEST
from rota.sched.store.transaction import Queries, Query, transaction
lazy from rota.sched.store.sql.base import Base
lazy from rota.sched.store.values import NewNode


@transaction()
def join(store: Base, new: NewNode) -> Queries[int]:
    yield Query(sa.select(t.store.c.id).with_for_update())  # serializes joins, so that each reads its own id
    now, m = (yield from store.now()), t.member.c
    values = {"kind": new.kind, "host": new.host, "pid": new.pid, "version": new.version, "lease_s": new.lease}
    times = {"started_at": now, "beat_at": now}
    yield Query(sa.insert(t.member).values(**values, **times, state="live", watermark=0, stats="{}"))
    ((node,),) = yield Query(sa.select(sa.func.max(m.id)).where(m.host == new.host, m.pid == new.pid))
    return int(node)


def live_nodes() -> Queries[list[Any]]:
    m = t.member.c
    return (yield Query(sa.select(m.kind, m.host, m.pid, m.version).where(m.state == "live").order_by(m.id)))


@transaction(reads=True)
def figures() -> Queries[list[Mapping[str, Any]]]:
    rows = yield Query(sa.select(t.member.c.stats).where(t.member.c.state == "live"))
    return [json.loads(stats) for (stats,) in rows]


@transaction()
def beat(store: Base, node: int, stats: Mapping[str, Any], watermark: int | None = None) -> Queries[str | None]:
    now = yield from store.now()
    return now if (yield from _report(node, now, stats, watermark, beat_at=now)) else None


@transaction()
def leave(
    store: Base, node: int, stats: Mapping[str, Any] | None = None, watermark: int | None = None
) -> Queries[None]:
    now = yield from store.now()
    yield from _report(node, now, stats, watermark, state="left", ended_at=now)
    if (yield from unsettled(store, left=True)):
        yield from settle_limits(store, left=True)


def _report(
    node: int, now: str, stats: Mapping[str, Any] | None, watermark: int | None, **changed: str
) -> Queries[bool]:
    """Updates the row of a node, and stamps its statistics with the day. Returns whether it is live."""
    mine = (t.member.c.id == node, t.member.c.state == "live")
    rows = yield Query(sa.select(t.member.c.watermark).where(*mine).with_for_update())
    if rows:
        rest = {"day": now[:10], **(stats or {})}
        figures = {} if stats is None else {"trends": t.json_text(rest.pop("trends", None)), "stats": json.dumps(rest)}
        mark = max(rows[0][0], watermark or 0)
        yield Query(sa.update(t.member).where(*mine).values(**changed, **figures, watermark=mark))
    return bool(rows)


@transaction()
def identity() -> Queries[str]:
    ((identity, version),) = yield Query(sa.select(t.store.c.id, t.store.c.version))
    if remedy := t.remedy_for(version):
        raise NotMigrated(f"the store has schema {version}, and this version of Rota needs {t.VERSION}; {remedy}")
    ((done,),) = yield Query(sa.select(sa.func.coalesce(sa.func.max(t.migration.c.version_num), "")))
    if done < LATEST:
        raise NotMigrated(f"the store lacks migration {LATEST}, which this version of Rota needs; run `rota migrate`")
    return str(identity)
