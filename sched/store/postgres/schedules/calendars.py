"""Statements for calendars (`sched/store/common/calendars.py` and `recompute_cursors.py`)."""

from collections.abc import Sequence
from typing import Any
from uuid import UUID

from rota.sched.store.common.recompute_cursors import Cursor
from rota.sched.store.postgres.fragments.arrays import quoted
from rota.sched.store.postgres.fragments.notify import sleeps_past
from rota.sched.store.transaction import Queries, Query

_CALENDAR = "(schedule ->> 'calendar')"

LOCK_SHARED = "select name, definition from rota.hold_calendars(%s::text[])"
WRITE = "insert into rota.calendar values (%s, %s) on conflict (name) do update set definition = excluded.definition"

# Reads one entry of the index job_calendar for each calendar.
_FIRST = (
    f"select {_CALENDAR} as name from rota.job where schedule ? 'calendar' and {_CALENDAR} > {{}} order by 1 limit 1"
)
USED = f"""
with recursive seen as (({_FIRST.format("''")})
  union all select later.name from seen cross join lateral ({_FIRST.format("seen.name")}) later)
select name from seen
"""

# With a plain equality, the planner could read all jobs by their primary key instead.
CURSORS = f"""
select j.id::text, name, version, schedule::text, scheduled_for, coalesce(next_run_at, scheduled_for), zone_data from rota.job j
where schedule ? 'calendar' and ({_CALENDAR}, j.id) > (%(calendar)s, %(after)s::uuid) and {_CALENDAR} <= %(calendar)s
  and coalesce(strpos(zone_data, %(without)s), 0) = 0
order by {_CALENDAR}, j.id limit %(most)s
"""

# Schedulers read forward in time, and would miss a new due time in the past.
MOVE = f"""
with free as materialized (
  select x.* from unnest(%s::uuid[], %s::int[], %s::timestamptz[], %s::text[], %s::timestamptz[], %s::timestamptz[], %s::text[])
    x(id, version, old_tick, old_mark, tick, due, mark)
  cross join lateral (
    select from rota.job j where j.id = x.id and j.version = x.version and j.scheduled_for = x.old_tick
      and j.zone_data is not distinct from x.old_mark for update skip locked) j
),
moved as (
  update rota.job j set scheduled_for = x.tick, zone_data = x.mark,
    next_run_at = case when x.tick = x.old_tick then j.next_run_at else greatest(x.due, clock_timestamp()) end
  from free x where j.id = x.id returning j.id, j.next_run_at
)
select ids, case when {sleeps_past("w.at")} then rota.notify_at_commit('') end
from (select array_agg(id::text) as ids, min(next_run_at) as at from moved) w
"""


def lock_calendars(names: Sequence[str]) -> Queries[list[Any]]:
    return (yield Query(LOCK_SHARED, [quoted(names)]))


def write_calendar(name: str, definition: str) -> Queries[None]:
    yield Query(WRITE, [name, definition])


def used_calendars() -> Queries[list[str]]:
    return [name for (name,) in (yield Query(USED))]


def cursors_of(calendar: str, without: str | None, after: str | None, most: int) -> Queries[list[Cursor]]:
    params = {"calendar": calendar, "without": without, "after": after or str(UUID(int=0)), "most": most}
    return [Cursor(*row) for row in (yield Query(CURSORS, params))]


def move_cursors(moves: Sequence[tuple[Cursor, Cursor]]) -> Queries[set[str]]:
    rows = [(old.id, old.version, old.tick, old.mark, new.tick, new.due, new.mark) for old, new in moves]
    ((ids, _),) = yield Query(MOVE, [[*column] for column in zip(*rows, strict=True)])
    return {*(ids or ())}
