"""Applies the opening hours of limits, which are their rules `open` and `closed` (`rota.sched.timing.hours`). Pure.

Schedulers admit no run of a closed limit. A message can wait in the broker until after the closing, so the store checks
the hours again when a worker asks to begin the run, as it does for a rate (`pace.py`).
"""

import math
from collections.abc import Mapping
from datetime import datetime
from typing import Any, NamedTuple

from rota.sched.base.durations import rfc3339
from rota.sched.base.errors import UsageError
from rota.sched.model.limits.gates import HOURS, StoredLimit
from rota.sched.model.limits.groups import gates_in
from rota.sched.model.limits.pace import MOMENT
lazy from rota.sched.timing.hours import NEVER, closed_until, hours_text, minutes_of, own_calendar


class Closure(NamedTuple):
    """The time for which a limit is closed. If it has no end, `reason` says why."""

    until: datetime | None
    reason: str | None = None

    def seconds(self, now: datetime) -> float:
        return (self.until - now).total_seconds() if self.until else math.inf


def closure_of(limit: StoredLimit, now: datetime) -> Closure | None:
    """None if the limit is open. Hours that this process cannot compute keep their limit closed, and stop no other."""
    if not limit.has_hours:
        return None
    rule = limit.rule()
    try:
        opens, closes = (minutes_of(rule[name], limit.calendars) if name in rule else None for name in HOURS)
        until = closed_until(opens, closes, now)
    except UsageError as error:
        return Closure(None, str(error))
    return Closure(None, "its hours leave no minute open") if until == NEVER else until and Closure(until)


def closure_fields(closure: Closure | None) -> dict[str, Any]:
    """The fields of a `LimitRow`."""
    until, reason = closure or (None, None)
    return {"closed": closure is not None, "closed_until": until and rfc3339(until), "closed_reason": reason}


def hours_texts(limit: StoredLimit) -> list[str]:
    """Describes the hours of a limit for people."""
    rule = limit.rule()
    return [f"{name} {hours_text(rule[name])}" for name in HOURS if name in rule]


def calendars_of(limit: StoredLimit) -> set[str]:
    """The stored calendars that a limit names, also in hours of the code that a user has overridden."""
    hours = (rules[name] for rules in (limit.code, limit.own) for name in HOURS if name in rules)
    return {name for each in hours if (name := own_calendar(each))}


def check_that_it_opens(limit: StoredLimit, now: datetime) -> None:
    if (closure := closure_of(limit, now)) and closure.until is None:
        raise UsageError(
            f"limit {limit.name} would never open ({', '.join(hours_texts(limit))}), because {closure.reason}. "
            "To stop its runs until further notice, pause it"
        )


def has_hours(limits: Mapping[str, StoredLimit], gates: str) -> bool:
    """Whether a run with these gates has a limit with hours."""
    return any(name in limits and limits[name].has_hours for name, _ in gates_in(gates))


def shut_out[K](limits: Mapping[str, StoredLimit], runs: Mapping[K, str], now: datetime) -> dict[K, float]:
    """Finds the runs that may not begin, given their gates. Returns the seconds to wait, as `pace` does.

    A wait above MOMENT returns a run to the schedulers. It is kept short, because a worker spends it if the run is locked.
    """
    closed = {name: each.seconds(now) for name, limit in limits.items() if (each := closure_of(limit, now))}
    waits = {run: max(closed.get(name, 0.0) for name, _ in gates_in(each)) for run, each in runs.items() if closed}
    return {run: min(wait, 2 * MOMENT) for run, wait in waits.items() if wait}
