"""Keeps the rates of limits between real starts. Pure.

Admission spaces the publishes. Messages can then wait in the broker and arrive together, so `begin` asks here again.
"""

from __future__ import annotations

import hashlib
from typing import TYPE_CHECKING, NamedTuple, TypeVar

from rota.sched.model.limits.groups import gates_in

if TYPE_CHECKING:
    from collections.abc import Mapping

    from rota.sched.model.limits import StoredLimit

K = TypeVar("K")

TOLERANCE = 0.02
"""A start may be this many seconds ahead of its rate, so that a worker can begin several runs at once."""


class LatestStart(NamedTuple):
    """The latest start under a rate, and the time from which it no longer matters. Both are Unix times."""

    scope: str
    began: float
    matters: float


def rates_of(limits: Mapping[str, StoredLimit], gates: str) -> dict[str, float]:
    """The rates for a run with these gates, by scope: a hash of the limit's name, with or without the run's key."""
    scopes = [(name, scope) for name, key in gates_in(gates) if name in limits for scope in (None, key)]
    return {
        hashlib.sha256(f"{name} {scope!a}".encode()).hexdigest()[:36]: rate
        for name, scope in scopes
        if (rate := limits[name].rule(scope).get("rate"))
    }


def pace(
    runs: Mapping[K, Mapping[str, float]], latest: Mapping[str, float], now: float
) -> tuple[dict[K, float], list[LatestStart]]:
    """Lets runs start in their order. Returns the seconds that the others have to wait, and the scopes that have changed.

    runs: the rates of each.
    latest: `began` by scope.
    """
    began = {scope: at for scope, at in latest.items() if at <= now + 2 * TOLERANCE}  # or the clock was set back
    early, changed = dict[K, float](), dict[str, LatestStart]()
    for run, rates in runs.items():
        due = {scope: max(now, began[scope] + 1 / rate) if scope in began else now for scope, rate in rates.items()}
        if (ahead := max(due.values(), default=now) - now) > TOLERANCE:
            early[run] = ahead - TOLERANCE / 2
        else:
            began |= due
            changed |= {scope: LatestStart(scope, at, at + 1 / rates[scope]) for scope, at in due.items()}
    return early, sorted(changed.values())
