"""Keeps the rates of limits between real starts. Pure.

Admission spaces the publishes. Messages can then wait in the broker and arrive together, so `begin` asks here again. A run that is
a moment too early waits in its worker. Any other goes back to the schedulers, which count slow rates from the latest start, too.
"""

from __future__ import annotations

import hashlib
from typing import TYPE_CHECKING, NamedTuple, TypeVar

from rota.sched.model.limits.groups import gates_in

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping

    from rota.sched.model.limits import StoredLimit

K = TypeVar("K")

TOLERANCE = 0.02
"""A start may be this many seconds ahead of its rate, so that a worker can begin several runs at once."""
MOMENT = 1.0
"""The longest wait in a worker, in seconds."""


class LatestStart(NamedTuple):
    """The latest start under a rate, and the time from which it no longer matters. Both are Unix times."""

    scope: str
    began: float
    matters: float


def rates_of(limits: Mapping[str, StoredLimit], gates: str) -> dict[str, float]:
    """The rates for a run with these gates, by scope."""
    return {scope: rate for scope, (_, _, rate) in rated(limits, gates_in(gates)).items()}


def rated(
    limits: Mapping[str, StoredLimit], gates: Collection[tuple[str, str]]
) -> dict[str, tuple[str, str | None, float]]:
    """The limit, the key or None, and the rate of each scope of these gates. A scope is a hash of the first two."""
    names = {name for name in {name for name, _ in gates} & limits.keys() if limits[name].has_rate}
    return {
        hashlib.sha256(f"{name} {key!a}".encode()).hexdigest()[:36]: (name, key, rate)
        for name, key in [*((name, None) for name in names), *(gate for gate in gates if gate[0] in names)]
        if (rate := limits[name].rule(key).get("rate"))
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
