"""Events in the SQL store. They wait in a table until a scheduler has published them."""

import json
from collections.abc import Mapping, Sequence

import sqlalchemy as sa
from rota.sched.base.durations import seconds_between
from rota.sched.store import values
from rota.sched.store.sql import tables as t
from rota.sched.store.transaction import Queries, Query, transaction
from rota.sched.store.values import ALWAYS_ON, Event, EventView
lazy from rota.sched.store.sql.base import Base

PORTION = 1000
"""The most events that a scheduler publishes at a time."""


@transaction()
def events(store: Base, switch: Mapping[str, bool] | None = None) -> Queries[EventView]:
    """Returns how many events wait. This store has no events that could be switched on."""
    assert not switch
    ((waiting, first),) = yield Query(sa.select(sa.func.count(), sa.func.min(t.event.c.at)))
    oldest = seconds_between(first, (yield from store.now())) if first else None
    return EventView(dict.fromkeys(ALWAYS_ON, "always"), waiting, oldest)


@transaction()
def next_events(node: int, published: Sequence[int] = ()) -> Queries[list[Event]]:
    """Deletes published events, and returns the next ones."""
    if published:
        yield Query(sa.delete(t.event).where(t.event.c.number.in_(published)))
    if not (yield from publishes(node)):
        return []
    columns = [t.event.c[name] for name in Event._fields]
    rows = yield Query(sa.select(*columns).order_by(t.event.c.number).limit(PORTION))
    return [Event(*row) for row in rows]


def publishes(node: int) -> Queries[bool]:
    """Whether a node publishes events and notices, because it is the oldest scheduler that can use the broker."""
    m = t.member.c
    live = yield Query(sa.select(m.id, m.stats).where(m.kind == "scheduler", m.state == "live"))
    able = [each for each, stats in live if not {"broker", "broker_blocked"} & {*json.loads(stats).get("degraded", ())}]
    return node == min(able, default=None)


@transaction()
def drop_excess() -> Queries[list[str]]:
    """Deletes the oldest events if too many wait. Returns lines for the log."""
    number = t.event.c.number
    last = yield Query(sa.select(number).order_by(number.desc()).offset(values.MOST_EVENTS).limit(1))
    return values.dropped_events(len((yield Query(sa.delete(t.event).where(number <= last[0][0]))))) if last else []
