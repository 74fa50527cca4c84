"""Finds the lanes of urgent jobs in the SQL store, and the room in them (`sched/model/urgent.py`)."""

from collections.abc import Collection, Mapping

import sqlalchemy as sa
from rota.sched.model.states import is_idle, states_that
from rota.sched.model.urgent import Kind, Rooms, UrgentLane, room
from rota.sched.store.sql import tables as t
from rota.sched.store.sql.admission import FREE_SCHEDULES
from rota.sched.store.transaction import Queries, Query
lazy from rota.sched.store.sql.base import Base

_j, _r, _NOW = t.job.c, t.run.c, sa.bindparam("now", type_=sa.String)
ANY_URGENT = [
    sa.select(sa.literal("urgent"), sa.literal(""), sa.literal("")).where(sa.exists().where(column.is_not(None)))
    for column in (_j.urgency, _r.urgency)
]
"""Parts for another statement of a claim. They add a row if the store has an urgent job or run."""
_DUE_LANES = sa.union_all(
    sa.select(sa.case((_j.is_schedule, "ticks"), else_="jobs"), _j.queue, _j.urgency)
    .where(_j.urgency.is_not(None), ~_j.paused, _j.next_run_at <= _NOW)
    .where(~_j.is_schedule | _j.waits_for.is_(None) | FREE_SCHEDULES.whereclause)
    .group_by(_j.urgency, _j.queue, _j.is_schedule),
    sa.select(sa.literal("ready"), _r.queue, _r.urgency)
    .where(_r.urgency.is_not(None), _r.ready_at <= _NOW)
    .group_by(_r.urgency, _r.queue),
)
_WAITING = sa.select(sa.func.count()).where(
    _r.urgency == sa.bindparam("priority"),
    _r.queue == t.queue.c.queue,
    t.PUBLISHED,
    _r.state.in_(states_that(is_idle)),
    sa.func.coalesce(_r.retry_at, _NOW) <= _NOW,
    _r.unknown_since.is_(None),
)
_ROOM = sa.select(t.queue.c.cap, _WAITING.scalar_subquery())
_ROOM = _ROOM.where(t.queue.c.queue == sa.bindparam("queue"), ~t.queue.c.paused)
_HELD = sa.select(_r.urgency, _r.limit_group).where(_r.urgency.is_not(None), _r.waits_for == "limit").distinct()


def urgent_lanes(store: Base) -> Queries[list[tuple[Kind, UrgentLane]]]:
    rows = yield Query(_DUE_LANES, {"now": (yield from store.now())})
    return [(kind, UrgentLane(*lane)) for kind, *lane in rows]


def urgent_rooms(store: Base, lanes: Collection[UrgentLane]) -> Queries[Rooms]:
    rooms, now = {}, (yield from store.now())
    for lane in lanes:
        for cap, waiting in (yield Query(_ROOM, {**lane._asdict(), "now": now})):
            rooms[lane] = room(cap, waiting)
    return rooms


def urgent_groups(after: Mapping[int, str], most: int) -> Queries[list[tuple[int, str]]]:
    found = sorted(map(tuple, (yield Query(_HELD))))
    later = ([each for each in found if each[0] == priority and each[1] > low] for priority, low in after.items())
    return [each for some in later for each in some[:most]]
