"""Stored calendars. Every store uses these transactions.

A schedule stores only the full name of its calendar. So it can compute ticks only after `bound` has added the calendar's
definition. Codes such as "US" need no store.
"""
# ruff: noqa: S608 - only the prefix of the tables is formatted into the SQL

import json
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from functools import lru_cache
from itertools import batched
from typing import Any

from rota.sched.base.arguments import quoted
from rota.sched.base.errors import Conflict, NotFound, UsageError
from rota.sched.store.transaction import Queries, transaction
from rota.sched.timing.calendars import Calendar, check_full_name, meanings, tenant_of, unknown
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


def bound(store: Store, schedule: Schedule, tenant: str | None) -> Queries[Schedule]:
    """Binds a schedule of this tenant to its stored calendar, to read its ticks. Raises UsageError if there is no such calendar."""
    if (name := schedule.own_calendar) is None:
        return schedule
    return schedule.using(_found(name, tenant, dict((yield from _rows(store, meanings(name, tenant))))))


def bound_and_locked(store: Store, schedule: Schedule, tenant: str | None) -> Queries[Schedule]:
    """Like `bound`, for a schedule that is about to be stored. Nobody can delete the calendar until the transaction ends."""
    if (name := schedule.own_calendar) is None:
        return schedule
    return schedule.using((yield from locked_calendar(store, name, tenant)))


def locked_calendar(store: Store, name: str, tenant: str | None) -> Queries[Calendar]:
    """Reads a calendar, and keeps others from deleting it until the transaction ends. Raises UsageError if there is none."""
    return _found(name, tenant, dict((yield from store.lock_calendars(meanings(name, tenant)))))


def _found(name: str, tenant: str | None, definitions: Mapping[str, str]) -> Calendar:
    """The error suggests no stored calendar, because a tenant or an AMQP sender may read it."""
    for each in meanings(name, tenant):
        if each in definitions:
            return parsed_calendar(each, definitions[each])
    raise unknown(name) if meanings(name, tenant) else _foreign(name)


def _foreign(name: str) -> UsageError:
    return UsageError(f"calendar {quoted(name)} names a tenant, and only that tenant can use it: give another calendar")


def with_calendars(store: Store, jobs: Sequence[NewJob]) -> Queries[Sequence[NewJob]]:
    """Binds the schedules of new jobs, as `bound_and_locked` does. It reads all their calendars at once."""
    named = {
        (job.when, job.tenant): name
        for job in jobs
        if isinstance(job.when, Schedule) and (name := job.when.own_calendar)
    }
    if not named:
        return jobs
    names = {each for (_, tenant), name in named.items() for each in meanings(name, tenant)}
    definitions = dict((yield from store.lock_calendars(sorted(names))))
    ready: dict[tuple[When, str | None], When] = {
        (when, tenant): when.using(_found(name, tenant, definitions)) for (when, tenant), name in named.items()
    }
    return [job._replace(when=ready.get((job.when, job.tenant), job.when)) for job in jobs]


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


def belongs_to(tenant: str) -> str:
    """The condition for the calendars of a tenant, whose name is the parameter `values`."""
    return f"substr(name, 1, {len(tenant)}) = :values and substr(name, {len(tenant) + 1}, 1) = '/'"


def _listed(store: Store, columns: str) -> Queries[list[Any]]:
    """Reads all calendars, or for a tenant's store those of its tenant."""
    sql = f"select {columns} from {store.prefix}calendar"
    if store.tenant is None:
        return (yield store.query(sql))
    return (yield store.query(f"{sql} where {belongs_to(store.tenant)}", values=store.tenant))


@transaction(reads=True)
def all_calendars(store: Store) -> Queries[list[Calendar]]:
    rows = yield from _listed(store, "name, definition")
    return [parsed_calendar(name, definition) for name, definition in sorted(map(tuple, rows))]


@transaction(reads=True)
def one_calendar(store: Store, name: str) -> Queries[Calendar]:
    tenant = store.tenant or tenant_of(name)
    if definitions := dict((yield from _rows(store, meanings(name, tenant)))):
        return _found(name, tenant, definitions)
    raise NotFound(str(unknown(name, [each for (each,) in (yield from _listed(store, "name"))])))


def write_calendar(store: Store, calendar: Calendar) -> Queries[bool]:
    """Stores a calendar, and returns whether that has changed anything. `recompute_cursors.py` then moves its ticks.

    A tenant's new calendar cannot take the name of a shared one, because the tenant's stored schedules would keep the latter.
    """
    check_full_name(calendar.name)
    shared = calendar.name.rpartition("/")[2]
    stored = yield from read_calendars(store, [calendar.name, shared])
    if stored.get(calendar.name) == calendar:
        return False
    if calendar.name not in stored and shared in stored:
        raise Conflict(f"all tenants share a calendar {shared!r}: give the tenant's own calendar another name")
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
