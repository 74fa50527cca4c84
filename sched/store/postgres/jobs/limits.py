"""Reads and writes limits, and applies their changes to live runs."""

from __future__ import annotations

from typing import TYPE_CHECKING

from psycopg.types.json import Jsonb
from rota.sched.model.limits import StoredLimit
from rota.sched.store.postgres.fragments import (
    ALIVE,
    SAME_RUN,
    alone,
    covers,
    gates,
    key_of,
)
from rota.sched.store.transaction import Query, Steps

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping
    from datetime import datetime


LOCK = "select clock_timestamp() from rota.duty where name = 'turns' for update"
LIMITS = "select name, handlers, code, own, state from rota.limits"
WRITE = """
insert into rota.limits (name, handlers, key, code, own, state) values (%s, %s, %s, %s, %s, %s)
on conflict (name) do update set handlers = excluded.handlers, key = excluded.key, code = excluded.code, own = excluded.own,
  state = excluded.state
"""

# Claims that do not know a new limit yet have locked their members. They have ended when this returns. Running runs continue, but
# count from now on.
CLAIMS = "select id from rota.member where kind = 'scheduler' and state = 'live' order by id for update"
WITHDRAW = f"""
with x as materialized (
  select r.job_id as id, r.scheduled_for as tick, queue, handler, tenant, args, state = 'running' as runs from rota.run r
  where r.{ALIVE} and r.ready_at is null and exists (
    select from rota.limits l where {covers("r")}
      and (l.name = %(name)s or strpos(coalesce(r.limits, ''), jsonb_build_array(l.name, {key_of("r")})::text) = 0))
  order by 1, 2 for update skip locked
)
update rota.run r set ready_at = case when not x.runs then greatest(clock_timestamp(), r.retry_at) end,
  dispatch = case when x.runs then r.dispatch else 0 end, limits = case when x.runs then {gates("x", "x.id", alone("x"))} end
from x where {SAME_RUN}
"""


class Limits:
    """The limits in the store."""

    @staticmethod
    def clock() -> Steps[datetime]:
        rows: list[tuple[datetime]] = yield Query("select clock_timestamp()")
        return rows[0][0]

    @staticmethod
    def lock_turns() -> Steps[datetime]:
        rows: list[tuple[datetime]] = yield Query(LOCK)
        return rows[0][0]

    @staticmethod
    def known_limits() -> Steps[dict[str, StoredLimit]]:
        return {name: StoredLimit(name, *rest) for name, *rest in (yield Query(LIMITS))}

    @staticmethod
    def named_limits(names: Collection[str]) -> Steps[dict[str, StoredLimit]]:
        rows = yield Query(f"{LIMITS} where name = any(%s::text[])", [list(names)])
        return {name: StoredLimit(name, *rest) for name, *rest in rows}

    @staticmethod
    def write_limits(limits: Mapping[str, StoredLimit]) -> Steps[None]:
        for name, limit in sorted(limits.items()):
            rules = (Jsonb(dict(each)) for each in (limit.code, limit.own, limit.state))
            yield Query(WRITE, [name, list(limit.handlers), limit.key, *rules])
        if useless := [name for name, limit in limits.items() if limit.useless]:
            yield Query("delete from rota.limits where name = any(%s)", [useless])

    @staticmethod
    def withdraw(name: str | None) -> Steps[None]:
        yield Query(CLAIMS)
        yield Query(WITHDRAW, {"name": name})
