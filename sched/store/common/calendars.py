"""Stored calendars. Every store uses these transactions.

A schedule stores only the name of its calendar. So it can compute ticks only after `bound` has added the calendar's
definition. Codes such as "US" need no store.
"""
# ruff: noqa: S608 - only the prefix of the tables is formatted into the SQL

import json
from collections.abc import Iterable, Sequence
from contextlib import suppress
from functools import lru_cache
from itertools import batched
from operator import itemgetter
from typing import Any

from rota.sched.base.errors import Conflict, NotFound, UsageError
from rota.sched.store.transaction import Queries, transaction
from rota.sched.timing.calendars import Calendar, check_own_name, unknown
from rota.sched.timing.schedule import Schedule, When
lazy from rota.sched.model.declared_schedules import stored_schedule
lazy from rota.sched.model.job import NewJob
lazy from rota.sched.model.limits.hours import calendars_of
lazy from rota.sched.store.protocol import Store

_PORTION = 250
"""The most names in one statement."""
_NAMED = 3
"""The most schedules that an error names."""


@lru_cache(maxsize=1024)
def parsed_calendar(name: str, definition: str) -> Calendar:
    return Calendar.from_json(name, json.loads(definition))


def _by_name(rows: Iterable[Any]) -> dict[str, Calendar]:
    """Leaves out calendars that this process cannot read, so that they stop only their own schedules."""
    found = {}
    for name, definition in rows:
        with suppress(UsageError, ValueError):
            found[name] = parsed_calendar(name, definition)
    return found


def _rows(store: Store, names: Sequence[str]) -> Queries[list[Any]]:
    sql = f"select name, definition from {store.prefix}calendar where name in :names"
    rows = []
    for some in batched(names, _PORTION, strict=False):
        rows += yield store.query(sql, names=some)
    return rows


def read_calendars(store: Store, names: Iterable[str | None]) -> Queries[dict[str, Calendar]]:
    """The stored calendars that have these names. Without a name, it runs no statement."""
    return _by_name((yield from _rows(store, sorted({name for name in names if name}))))


def bound(store: Store, schedule: Schedule) -> Queries[Schedule]:
    """Binds a schedule to its stored calendar, to read its ticks. Raises UsageError if there is no such calendar."""
    if (name := schedule.own_calendar) is None:
        return schedule
    return schedule.using(_found(name, (yield from _rows(store, [name]))))


def bound_and_locked(store: Store, schedule: Schedule) -> Queries[Schedule]:
    """Like `bound`, for a schedule that is about to be stored. Nobody can delete the calendar until the transaction ends."""
    if (name := schedule.own_calendar) is None:
        return schedule
    return schedule.using((yield from locked_calendar(store, name)))


def locked_calendar(store: Store, name: str) -> Queries[Calendar]:
    """Reads a calendar, and keeps others from deleting it until the transaction ends. Raises UsageError if there is none."""
    return _found(name, (yield from store.lock_calendars([name])))


def _found(name: str, rows: Sequence[Any]) -> Calendar:
    """The error suggests no stored calendar, because a tenant or an AMQP sender may read it, and names can be those of customers."""
    if not rows:
        raise unknown(name)
    return parsed_calendar(*rows[0])


def with_calendars(store: Store, jobs: Sequence[NewJob]) -> Queries[Sequence[NewJob]]:
    """Binds the schedules of new jobs, as `bound_and_locked` does. It reads each calendar once."""
    named = [
        (job.when.own_calendar, job.when) for job in jobs if isinstance(job.when, Schedule) and job.when.own_calendar
    ]
    if not named:
        return jobs
    rows: dict[str, list[Any]] = {}
    ready: dict[When, When] = {}
    for name, schedule in sorted(named, key=itemgetter(0)):
        if name not in rows:
            rows[name] = yield from store.lock_calendars([name])
        if schedule not in ready:
            ready[schedule] = schedule.using(_found(name, rows[name]))
    return [job._replace(when=ready.get(job.when, job.when)) for job in jobs]


def stored_bound(store: Store, value: Any) -> Queries[Schedule | None]:
    """Parses and binds the schedule in the row of a locked job. None if it is invalid, or if its calendar is missing.

    It locks the calendar, because in MariaDB and MySQL only a locking read sees past the snapshot of a caller's
    transaction.
    """
    schedule = stored_schedule(value)
    if schedule is None or (name := schedule.own_calendar) is None:
        return schedule
    calendar = _by_name((yield from store.lock_calendars([name]))).get(name)
    return None if calendar is None else schedule.using(calendar)


@transaction(reads=True)
def all_calendars(store: Store) -> Queries[list[Calendar]]:
    rows = yield store.query(f"select name, definition from {store.prefix}calendar")
    return [parsed_calendar(name, definition) for name, definition in sorted(map(tuple, rows))]


@transaction(reads=True)
def one_calendar(store: Store, name: str) -> Queries[Calendar]:
    if rows := (yield from _rows(store, [name])):
        return parsed_calendar(*rows[0])
    stored = yield store.query(f"select name from {store.prefix}calendar")
    raise NotFound(str(unknown(name, [each for (each,) in stored])))


def write_calendar(store: Store, calendar: Calendar) -> Queries[bool]:
    """Stores a calendar, and returns whether that has changed anything. `recompute_cursors.py` then moves its ticks."""
    check_own_name(calendar.name)
    if (yield from read_calendars(store, [calendar.name])).get(calendar.name) == calendar:
        return False
    yield from store.write_calendar(calendar.name, json.dumps(calendar.to_json()))
    return True


@transaction(use_indexes=True)
def delete_calendar(store: Store, name: str, *, repeated: bool = False) -> Queries[None]:
    """Deletes a calendar that no schedule or limit uses.

    The delete waits for the transactions that hold the calendar. So only the second check sees their schedules.
    """
    if not (yield from _rows(store, [name])) and not repeated:
        raise NotFound(f"there is no stored calendar {name!r}: `rota calendars` lists them")
    yield from _refuse_if_used(store, name)
    yield store.query(f"delete from {store.prefix}calendar where name = :name", name=name)
    yield from _refuse_if_used(store, name)


def _refuse_if_used(store: Store, name: str) -> Queries[None]:
    if users := [each.name or each.id for each in (yield from store.cursors_of(name, None, None, _NAMED + 1))]:
        listed = ", ".join(users[:_NAMED]) + " and others" * (len(users) > _NAMED)
        raise Conflict(
            f"calendar {name!r} is in use by {listed}: first cancel its schedules, or give them another calendar"
        )
    if users := sorted(each.name for each in (yield from store.known_limits()).values() if name in calendars_of(each)):
        listed = ", ".join(users[:_NAMED]) + " and others" * (len(users) > _NAMED)
        raise Conflict(f"calendar {name!r} is in use by the hours of limit {listed}: first change or unset these hours")
