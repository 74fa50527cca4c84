"""Moves the cursors of schedules after a change of their calendar, or of the package `holidays`.

A claim corrects an outdated cursor itself, but only when that is due. So only this module lets a tick move to an
earlier time. The client that changes a calendar runs it at once, and each scheduler runs it in each round of
housekeeping.

It keeps no state: each cursor's mark says which calendar has computed it. So a later call finds the cursors that an
earlier one has left: after a crash, behind a lock, or in a transaction that had not yet committed.

It reads and computes a batch without locks, and then writes the batch if its rows have not changed. So it never waits
for a lock on a job, and other writers can lock an SQLite file between two batches.
"""

import json
import time
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from contextlib import suppress
from datetime import datetime
from functools import cache, lru_cache
from typing import Any, NamedTuple

from rota.sched.base.durations import count_text
from rota.sched.base.errors import UsageError
from rota.sched.store.common.calendars import read_calendars
from rota.sched.store.common.watches import check_soon
from rota.sched.store.transaction import Queries, SyncOrAsync, Transaction, run_awaited, transaction
from rota.sched.timing.calendars import Calendar, is_code, of_code
from rota.sched.timing.due_ticks import due_time
from rota.sched.timing.recompute import calendar_mark, corrected
from rota.sched.timing.schedule import Schedule
lazy from rota.sched.store.protocol import AsyncStoreConnection, Store

BATCH = 250
"""The most schedules that one transaction moves."""
SLICE = 0.05
"""The seconds for which a sweep computes at a time. A scheduler can do nothing else meanwhile."""


class Cursor(NamedTuple):
    """A schedule with its next tick, the time at which that is due, and its mark. `schedule` is JSON text."""

    id: str
    name: str | None
    version: int
    schedule: str
    tick: datetime
    due: datetime
    mark: str | None


def sweep(store: Store, names: Iterable[str]) -> Generator[Transaction[Any], Any, int]:
    """Yields the transactions that sweep these calendars. Returns the number of schedules whose next tick has moved."""
    moved = 0
    for name in names:
        after, more = None, True
        while more and (found := (yield _outdated(store, name, after))):
            calendar, now, cursors = found
            for moves in _moves(cursors, calendar, now):
                written = yield _write(store, calendar, moves)
                moved += sum(old.tick != new.tick for old, new in moves if old.id in written)
            after, more = cursors[-1].id, len(cursors) == BATCH
    return moved


async def sweep_all(store: Store, connection: AsyncStoreConnection) -> list[str]:
    """Sweeps all calendars that are in use, and returns lines for a scheduler's log."""
    lines = []
    for name in await connection.run(transaction(use_indexes=True, reads=True)(store.used_calendars)()):
        if moved := await run_awaited(_relay(sweep(store, [name]), connection.run)):
            lines.append(f"calendar {name}: {count_text(moved, 'schedule has', 'schedules have')} a new next tick")  # noqa: PERF401 - it awaits
    return lines


def _relay[T](txns: Generator[Transaction[Any], Any, T], run: Callable[[Transaction[Any]], Any]) -> SyncOrAsync[T]:
    answer = None
    while True:
        try:
            txn = txns.send(answer)
        except StopIteration as done:
            result: T = done.value
            return result
        answer = yield run(txn)


def _current(store: Store, name: str) -> Queries[Calendar | None]:
    """None for a calendar that this process does not know."""
    try:
        return of_code(name) if is_code(name) else (yield from read_calendars(store, [name])).get(name)
    except UsageError:
        return None


@transaction(use_indexes=True, reads=True)
def _outdated(store: Store, name: str, after: str | None) -> Queries[tuple[Calendar, datetime, list[Cursor]] | None]:
    if (calendar := (yield from _current(store, name))) is None:
        return None
    cursors = yield from store.cursors_of(name, calendar_mark(calendar), after, BATCH)
    return (calendar, (yield from store.clock()), cursors) if cursors else None


@lru_cache(maxsize=1024)
def _parsed(schedule: str, calendar: Calendar) -> Schedule:
    return Schedule.from_json(json.loads(schedule)).using(calendar)


def _moves(cursors: Sequence[Cursor], calendar: Calendar, now: datetime) -> Iterator[list[tuple[Cursor, Cursor]]]:
    """Yields the cursors that change, each with its new form, in portions that take at most about SLICE to compute."""

    @cache  # many schedules differ only in their ids, and so only in their jitter
    def recomputed(schedule: str, tick: datetime, mark: str | None) -> tuple[datetime, datetime, str | None]:
        return corrected(_parsed(schedule, calendar), "", tick, tick, now, mark, back=False)

    moves, began = [], time.monotonic()
    for old in cursors:
        with suppress(Exception):  # a row may hold anything, and its claim pauses it
            tick, _, mark = recomputed(old.schedule, old.tick, old.mark)
            due = old.due if tick == old.tick else due_time(_parsed(old.schedule, calendar), old.id, tick, tick)
            if (new := old._replace(tick=tick, due=due, mark=mark)) != old:
                moves.append((old, new))
        if moves and (old is cursors[-1] or time.monotonic() - began > SLICE):
            yield moves
            moves, began = [], time.monotonic()


@transaction(use_indexes=True, again=True)
def _write(store: Store, calendar: Calendar, moves: Sequence[tuple[Cursor, Cursor]]) -> Queries[set[str]]:
    """Writes nothing if the calendar has changed again, because that change has its own sweep."""
    if (yield from _current(store, calendar.name)) != calendar:
        return set()
    written = yield from store.move_cursors(moves)
    yield from check_soon(store, {new.id: new.tick for old, new in moves if new.id in written and new.tick < old.tick})
    return written
