"""Enforces the rates of limits at the moment when runs really start. Pure.

Schedulers already publish runs at the allowed rate. But messages can wait in the broker and then arrive together, so
the store checks the rate again when a worker asks to start a run. A run that is at most MOMENT too early waits in its
worker. A run that is earlier than that returns to the schedulers. Under a slow rate, the schedulers compute the next
allowed start from the time at which a run last really started.

The rate of a whole limit, and the rate of each of its keys, each have an id, `scope` (see `rated`).
"""

import hashlib
from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

from rota.sched.model.limits.cost import cost_of, costly
from rota.sched.model.limits.groups import gates_in
lazy from rota.sched.model.limits import StoredLimit

TOLERANCE = 0.02
"""A start may be this many seconds ahead of its rate, so that a worker can begin several runs at once."""
MOMENT = 1.0
"""The longest time, in seconds, for which a worker keeps a run that is too early."""
LEAD = 0.1
"""Under a limit with a cost, a start may be this many more seconds ahead, so that small runs can start in batches."""

_KEPT = 1e9
"""The most seconds for which the store keeps a start. A larger number could overflow its times."""


class LatestStart(NamedTuple):
    """The Unix times of the latest start under a rate (`began`), and of the next allowed start (`matters`).

    cost: what the rate has to cover from `began` on. It is not kept as a time, so that a change of the rate applies at once.
    """

    scope: str
    began: float
    matters: float
    cost: float = 1.0


def rates_of(limits: Mapping[str, StoredLimit], gates: str) -> dict[str, float]:
    """The rates for a run with these gates, by scope."""
    return {scope: rate for scope, (_, _, rate) in rated(limits, gates_in(gates)).items()}


def costs_of(limits: Mapping[str, StoredLimit], gates: str, handler: str, args: str | None) -> dict[str, float]:
    """The cost of a run, in each scope whose limit has a cost."""
    if (limit := costly(limits, gates)) is None:
        return {}
    scopes = (scope for scope, (name, _, _) in rated(limits, gates_in(gates)).items() if limits[name].unit)
    return dict.fromkeys(scopes, cost_of(limit, handler, args))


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


def pace[K](
    runs: Mapping[K, Mapping[str, float]],
    latest: Mapping[str, Sequence[float]],
    now: float,
    costs: Mapping[K, Mapping[str, float]] | None = None,
) -> tuple[dict[K, float], list[LatestStart]]:
    """Decides, in the given order, which runs may start now.

    Returns the seconds that each of the other runs has to wait, and the new latest starts.

    runs: the rates of each run, by scope.
    latest: the time and the cost of the latest start, by scope.
    costs: the `costs_of` each run.
    """
    # Ignore starts in the future: they mean that the clock was set back.
    starts = {scope: start for scope, start in latest.items() if start[0] <= now + 2 * TOLERANCE}
    early, changed = dict[K, float](), dict[str, LatestStart]()
    for run, rates in runs.items():
        own, due = costs[run] if costs else {}, dict.fromkeys(rates, now)
        for scope in rates.keys() & starts.keys():
            began, cost = starts[scope]
            due[scope] = max(now, began + (cost if scope in own else 1) / rates[scope])
        if (ahead := max((at - LEAD * (scope in own) for scope, at in due.items()), default=now) - now) > TOLERANCE:
            early[run] = ahead - TOLERANCE / 2
            continue
        for scope, at in due.items():
            began, cost = (now, (at - now) * rates[scope] + own[scope]) if scope in own else (at, 1.0)
            starts[scope], changed[scope] = (began, cost), LatestStart(scope, began, began + cost / rates[scope], cost)
    return early, sorted(changed.values())


def after_spending(
    scope: str, latest: Mapping[str, Sequence[float]], amount: float, rate: float, now: float
) -> LatestStart:
    """The latest start of a scope, once a run has spent `amount` beyond its cost. It counts like another start."""
    began, cost = latest.get(scope, (now, 0.0))
    owed = max(0.0, cost - max(0.0, now - began) * rate) + amount
    return LatestStart(scope, now, now + min(owed / rate, _KEPT), owed)
