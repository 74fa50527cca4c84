"""Statements for calendars in the SQL store (`sched/store/common/calendars.py` and `recompute_cursors.py`)."""

from collections.abc import Sequence
from datetime import datetime
from functools import lru_cache
from typing import Any

import sqlalchemy as sa
from rota.sched.base.durations import rfc3339
from rota.sched.store.common.recompute_cursors import Cursor
from rota.sched.store.sql import tables as t
from rota.sched.store.sql.by_primary_key import KEYS, in_portions, insert_missing, locking
from rota.sched.store.sql.drivers import MYSQL
from rota.sched.store.transaction import Queries, Query
lazy from rota.sched.store.sql.base import Base

_j, _c = t.job.c, t.calendar.c
_HOLD = locking(sa.select(t.calendar).where(_c.name.in_(KEYS)), t.calendar).with_for_update(read=True)
_CURSORS = sa.select(_j.id, _j.name, _j.version, _j.schedule, _j.scheduled_for, _j.next_run_at, _j.zone_data)
_LOCK_FREE = locking(_CURSORS.where(_j.id.in_(KEYS)), t.job, skip_locked=True)
_MOVED = ("scheduled_for", "next_run_at", "zone_data")


def lock_calendars(names: Sequence[str]) -> Queries[list[Any]]:
    """In MariaDB and MySQL, this lock makes a change of the calendar wait, too. Schedulers read it without a lock."""
    return in_portions(_HOLD, names)


def write_calendar(store: Base, name: str, definition: str) -> Queries[None]:
    if store.dialect in MYSQL:
        yield from insert_missing(t.calendar, [{"name": name}])
    if not (yield Query(sa.update(t.calendar).where(_c.name == name).values(definition=definition))):
        yield Query(sa.insert(t.calendar).values(name=name, definition=definition))


def used_calendars() -> Queries[list[str]]:
    return [name for (name,) in (yield Query(sa.select(_j.calendar).where(_j.calendar.is_not(None)).distinct()))]


def _cursor(row: Any) -> Cursor:
    tick, due = map(datetime.fromisoformat, (row.scheduled_for, row.next_run_at or row.scheduled_for))
    return Cursor(row.id, row.name, row.version, row.schedule, tick, due, row.zone_data)


def cursors_of(calendar: str, without: str | None, after: str | None, most: int) -> Queries[list[Cursor]]:
    where = [_j.calendar == calendar, _j.id > (after or "")]
    where += [] if without is None else [~sa.func.coalesce(_j.zone_data, "").contains(without, autoescape=True)]
    return [_cursor(row) for row in (yield Query(_CURSORS.where(*where).order_by(_j.id).limit(most)))]


@lru_cache(maxsize=8)
def _move(count: int) -> sa.TextClause:
    """Updates this many jobs in one statement. Drivers would send an update for each row."""
    cases = (
        f"{name} = case id {' '.join(f'when :id{n} then :{name}{n}' for n in range(count))} end" for name in _MOVED
    )
    ids = ", ".join(f":id{n}" for n in range(count))
    return sa.text(f"update rota_job set {', '.join(cases)} where id in ({ids})")  # noqa: S608 - only names


def move_cursors(store: Base, moves: Sequence[tuple[Cursor, Cursor]]) -> Queries[set[str]]:
    free = {*map(_cursor, (yield from in_portions(_LOCK_FREE, [old.id for old, _ in moves])))}
    now, params = (yield from store.now()), dict[str, Any]()
    moves = [(old, new) for old, new in moves if old in free]
    for n, (old, new) in enumerate(moves):
        due = rfc3339(old.due) if new.tick == old.tick else max(rfc3339(new.due), now)
        values = (new.id, rfc3339(new.tick), due, new.mark)
        params |= {f"{name}{n}": value for name, value in zip(("id", *_MOVED), values, strict=True)}
    if moves:
        yield Query(_move(len(moves)), params)
    return {new.id for _, new in moves}
