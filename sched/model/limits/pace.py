"""Enforces the rates of limits at the moment when runs really start. Pure.

Schedulers already publish runs at the allowed rate. But messages can wait in the broker and then arrive together, so
the store checks the rate again when a worker asks to start a run. A run that is at most MOMENT too early waits in its
worker. A run that is earlier than that returns to the schedulers. Under a slow rate, the schedulers compute the next
allowed start from the time at which a run last really started.

A *scope* identifies one rate: the rate of a whole limit, or of one of its keys.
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
"""The longest time, in seconds, for which a worker keeps a run that is too early."""


class LatestStart(NamedTuple):
    """The Unix times of the latest start under a rate (`began`), and of the next allowed start (`matters`)."""

    scope: str
    began: float
    matters: float


def rates_of(limits: Mapping[str, StoredLimit], gates: str) -> dict[str, float]:
    """The rates for a run with these gates, by scope."""
    return {scope: rate for scope, (_, _, rate) in rated(limits, gates_in(gates)).items()}


def rated(
    limits: Mapping[str, StoredLimit], gates: Collection[tuple[str, str]]
) -> dict[str, tuple[str, str | None, float]]:
    """Maps each scope of these gates to its limit, its key or None, and its rate.

    The scope is a hash of limit and key.
    """
    names = {name for name in {name for name, _ in gates} & limits.keys() if limits[name].has_rate}
    return {
        hashlib.sha256(f"{name} {key!a}".encode()).hexdigest()[:36]: (name, key, rate)
        for name, key in [*((name, None) for name in names), *(gate for gate in gates if gate[0] in names)]
        if (rate := limits[name].rule(key).get("rate"))
    }


def pace(
    runs: Mapping[K, Mapping[str, float]], latest: Mapping[str, float], now: float
) -> tuple[dict[K, float], list[LatestStart]]:
    """Decides, in the given order, which runs may start now.

    Returns the seconds that each of the other runs has to wait, and the new latest starts.

    runs: the rates of each run, by scope.
    latest: the time of the latest start, by scope.
    """
    # Ignore starts in the future: they mean that the clock was set back.
    began = {scope: at for scope, at in latest.items() if at <= now + 2 * TOLERANCE}
    early, changed = dict[K, float](), dict[str, LatestStart]()
    for run, rates in runs.items():
        due = {scope: max(now, began[scope] + 1 / rate) if scope in began else now for scope, rate in rates.items()}
        if (ahead := max(due.values(), default=now) - now) > TOLERANCE:
            early[run] = ahead - TOLERANCE / 2
        else:
            began |= due
            changed |= {scope: LatestStart(scope, at, at + 1 / rates[scope]) for scope, at in due.items()}
    return early, sorted(changed.values())
