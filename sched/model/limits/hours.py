"""Applies the opening hours of limits, which are their rules `open` and `closed` (`rota.sched.timing.hours`). Pure.

Schedulers admit no run of a closed limit. A message can wait in the broker until after the closing, so the store checks
the hours again when a worker asks to begin the run, as it does for a rate (`rates_at_start.py`).
"""

import math
from collections.abc import Iterable, Mapping
from datetime import datetime
from typing import Any, NamedTuple

from rota.sched.base.durations import rfc3339
from rota.sched.base.errors import UsageError
from rota.sched.model.limits.gates import HOURS, StoredLimit
from rota.sched.model.limits.groups import gates_in
from rota.sched.model.limits.rates_at_start import MOMENT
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
    if until == NEVER:
        return Closure(None, "its hours leave no minute open")
    return None if until is None else Closure(until)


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


class Openings:
    """When the closed groups of held runs open, as far as a scheduler has seen them. The hours may have changed since."""

    def __init__(self) -> None:
        self._groups: dict[datetime, set[str]] = {}

    def note(self, limits: Mapping[str, StoredLimit], groups: Iterable[str], now: datetime) -> set[str]:
        """Returns the closed ones among these groups, each as its gates, and remembers when they open."""
        closed = _closures(limits, now)
        found = set()
        for gates in groups if closed else ():
            if ends := [closed[name].until for name, _ in gates_in(gates) if name in closed]:
                found.add(gates)
                if all(ends):
                    self._groups.setdefault(max(filter(None, ends)), set()).add(gates)
        return found

    def opened(self, now: datetime) -> list[str]:
        """Returns the groups whose time has come, and forgets them."""
        return [gates for at in [at for at in self._groups if at <= now] for gates in sorted(self._groups.pop(at))]

    def wait(self, now: datetime) -> float:
        """The seconds until the next opening."""
        return Closure(min(self._groups, default=None)).seconds(now)


def _closures(limits: Mapping[str, StoredLimit], now: datetime) -> dict[str, Closure]:
    return {name: closure for name, limit in limits.items() if (closure := closure_of(limit, now))}


def has_hours(limits: Mapping[str, StoredLimit], gates: str) -> bool:
    """Whether a run with these gates has a limit with hours."""
    return any(name in limits and limits[name].has_hours for name, _ in gates_in(gates))


def shut_out[K](limits: Mapping[str, StoredLimit], runs: Mapping[K, str], now: datetime) -> dict[K, float]:
    """Finds the runs that may not begin, given their gates. Returns the seconds to wait, as `pace` does.

    A wait above MOMENT returns a run to the schedulers. It is kept short, because a worker spends it if the run is locked.
    """
    closed = {name: each.seconds(now) for name, each in _closures(limits, now).items()}
    waits = {run: max(closed.get(name, 0.0) for name, _ in gates_in(each)) for run, each in runs.items() if closed}
    return {run: min(wait, 2 * MOMENT) for run, wait in waits.items() if wait}
