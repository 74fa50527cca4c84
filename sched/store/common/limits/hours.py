"""Binds the opening hours of limits to stored calendars. Each reader does so anew, so a calendar's change applies at once."""

from collections.abc import Mapping
from dataclasses import replace
from datetime import datetime

from rota.sched.model.limits.hours import calendars_of, check_that_it_opens
lazy from rota.sched.model.limits import StoredLimit
lazy from rota.sched.store.common.calendars import locked_calendar, read_calendars
lazy from rota.sched.store.protocol import Store
lazy from rota.sched.store.transaction import Queries
lazy from rota.sched.timing.calendars import tenant_of


def with_hours(store: Store, limits: Mapping[str, StoredLimit]) -> Queries[dict[str, StoredLimit]]:
    """Adds their `calendars` to the limits. It runs a statement only if one of them names a stored calendar."""
    needed = {name: own for name, limit in limits.items() if limit.has_hours and (own := calendars_of(limit))}
    found = (yield from read_calendars(store, set[str]().union(*needed.values()))) if needed else {}
    return {**limits, **{name: replace(limits[name], calendars=found) for name in needed}}


def check_hours(store: Store, limit: StoredLimit, now: datetime) -> Queries[None]:
    """Checks the hours that a user sets. Nobody can delete their calendars until the transaction ends."""
    calendars = {}
    for name in sorted(calendars_of(limit)):
        calendars[name] = yield from locked_calendar(store, name, tenant_of(name))
    check_that_it_opens(replace(limit, calendars=calendars), now)
