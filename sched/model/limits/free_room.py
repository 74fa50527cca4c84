"""Measures how many more runs each limit lets start, given its used slots, its rates, its hours and its pauses. Pure."""

import math
from collections import defaultdict
from collections.abc import Iterable, Mapping
from datetime import datetime
from typing import Any, Literal, NamedTuple

from rota.sched.base.durations import duration_text, rfc3339
from rota.sched.model.limits import JOB, StoredLimit, key_text, rate_text
from rota.sched.model.limits.circuit import KEY_ROW, Circuit, circuit_of, key_row
from rota.sched.model.limits.gates import SWEPT, barrier_owner
from rota.sched.model.limits.groups import HeldGroup, Slot, gates_in, queue_in
from rota.sched.model.limits.hours import closure_of, hours_texts
from rota.sched.model.limits.rates_at_start import LEAD, MOMENT

SLACK = 0.1
"""At most this many seconds' worth of a rate's starts may wait for a worker, so that runs never pile up."""
EARLY = 0.005
"""Under a high rate, this many seconds' worth of starts are published together, instead of one by one."""
_SOON = 2 * MOMENT
"""A limit's state keeps only the starts that are planned within this many seconds, so that it does not grow with its keys.

A slower rate counts from the latest start, for which each key has a row of its own (`rates_at_start.py`).
"""


class Cause(NamedTuple):
    """Why a limit holds a run back. `of_key` says that the rule or pause is that of the run's key. `why` is for people."""

    kind: Literal["paused", "closed", "running", "workers", "rate", "next"]
    of_key: bool
    why: str


NEXT = Cause("next", of_key=False, why="it starts next")


class Gauge:
    """The free capacity of one limit. The argument `scope` is one limit key, or None for all runs of the limit."""

    def __init__(self, limit: StoredLimit, now: datetime) -> None:
        self.limit, self.state = limit, dict(limit.state)
        self._time, self._now, self._rule = now.timestamp(), rfc3339(now), limit.rule()
        self._each, self._keys = limit.code.get("each") or {}, limit.own.get("keys", {}).values()
        self._rated = limit.has_rate
        self.closure = closure_of(limit, now)
        self._closed_for = self.closure.seconds(now) if self.closure else 0.0
        self._next = {name: at for name, at in self.state.get("next", {}).items() if at <= self._time + _SOON}
        """The time of the next start under each rate."""
        self._latest = dict(limit.starts)
        """When a run of each scope has last begun under a slow rate, or has been published and has yet to begin."""
        self.circuits: dict[str | None, Circuit] = {None: circuit_of(limit, None, self.state, now)}
        self.used: defaultdict[str | None, int] = defaultdict(int)
        self._waiting: defaultdict[tuple[str, str | None], float] = defaultdict(float)
        """The published runs that no worker has begun.

        They count per queue, so a queue without workers blocks no other.
        """
        self._newest: dict[str | None, str] = {}
        self._since: dict[str | None, str] = {}

    def count(self, queue: str, key: str, slot: Slot) -> None:
        """Adds published runs of this queue and key to the used slots."""
        for scope in (None, key):
            self.used[scope] += slot.number
            if self._rated and not slot.running:
                self._count_waiting(queue, scope, slot, datetime.fromisoformat(slot.newest).timestamp())
            if scope in self.circuits and slot.newest > self._newest.get(scope, ""):
                self._newest[scope] = slot.newest

    def _count_waiting(self, queue: str, scope: str | None, slot: Slot, published: float) -> None:
        self._waiting[queue, scope] += slot.number
        self._latest[scope] = max(self._latest.get(scope, 0.0), published)

    def holds(self, key: str, since: str) -> None:
        """Records that runs of this key have been held `since` this time, which the breakers need."""
        for scope in (None, key):
            if scope in self.circuits and since < self._since.get(scope, self._now):
                self._since[scope] = since

    def recover(self) -> None:
        """Advances the breakers. Call it after all slots and held runs have been recorded."""
        for scope, circuit in self.circuits.items():
            circuit.recover(self.used[scope], self._newest.get(scope, ""), self._since.get(scope, self._now))

    def _circuits(self, key: str) -> list[Circuit]:
        return [self.circuits[scope] for scope in (None, key) if scope in self.circuits]

    def opened(self, key: str) -> int:
        """How often the breakers of a key have opened. Unless this is 0, a run that starts tests the service."""
        return sum(circuit.state.get("opened", 0) for circuit in self._circuits(key))

    def wait(self, queue: str, key: str | None) -> float:
        """The time in seconds until another run of a key may start, or of any key. Infinite if a run has to end first."""
        if key is None:
            return max(self._closed_for, self.circuits[None].wait()) or self._wait(queue, None)
        own = self.circuits[key].wait() if key in self.circuits else 0.0
        pause = max(self._closed_for, self.circuits[None].wait(), own)
        return pause or max(self._wait(queue, None), self._wait(queue, key))

    def room(self) -> int:
        """The number of runs, with any keys, that a scheduler may publish directly, without holding them first.

        It is 0 if the limit is paused, or if each start has to check or update its state. That is so with a rate, with
        a breaker or hours, and while single keys may be paused, which the entry SWEPT in the state indicates.
        """
        checked = self._rated or self._rule.get("breaker") or self.limit.has_hours
        if checked or self.circuits[None].wait() or SWEPT in self.state:
            return 0
        fullest = max((used for scope, used in self.used.items() if scope is not None), default=0)
        taken = [(self._rule, self.used[None]), *((rule, fullest) for rule in (self._each, *self._keys))]
        return min((rule["running"] - used for rule, used in taken if rule.get("running") is not None), default=2**31)

    def rules(self, scope: str | None) -> Mapping[str, Any]:
        return self._rule if scope is None else self.limit.rule(scope) if self._keys else self._each

    def _wait(self, queue: str, scope: str | None) -> float:
        rule = self.rules(scope)
        most, rate = rule.get("running"), rule.get("rate")
        if most is not None and self.used[scope] >= most:
            return math.inf
        if rate is None:
            return 0.0
        return SLACK if self._ahead(queue, scope, rate) else max(0.0, self._next_start(scope, rate) - self._time)

    def _next_start(self, scope: str | None, rate: float, /) -> float:
        at = self._next.get(_name(scope), self._time) - int(rate * EARLY) / float(rate)
        if rate <= 1 / MOMENT and scope in self._latest:
            at = max(at, round(self._latest[scope] + 1 / rate, 6))
        return float(at)

    def _ahead(self, queue: str, scope: str | None, rate: float) -> bool:
        """Whether the published runs that wait for a worker have reached the bound that SLACK sets."""
        return self._waiting[queue, scope] >= max(1.0, rate * SLACK)

    def take(self, queue: str, key: str, cost: float = 1.0) -> None:
        """Counts the start of one run against the slots, the rates and the breakers."""
        for scope in (None, key):
            self.used[scope] += 1
            if rate := self._rated and self.rules(scope).get("rate"):
                self._use_rate(queue, scope, rate, cost)
        for circuit in self._circuits(key):
            circuit.take()

    def _use_rate(self, queue: str, scope: str | None, rate: float, _cost: float, /) -> None:
        self._waiting[queue, scope] += 1
        after = max(self._next.get(_name(scope), self._time), self._time - SLACK) + 1 / rate
        self._next[_name(scope)] = round(after, 6)

    def settle(self, held: Iterable[str], /) -> None:
        """Writes the next start under each rate to the state, and drops the entries of idle keys.

        If something else delays a run, the unused starts of its rate do not accumulate into a later burst.

        held: the keys of the runs that still wait.
        """
        scopes = {scope for key in held for scope in (None, key)} if self._rated else ()
        fast = (scope for scope in scopes if (self.rules(scope).get("rate") or 0) * _SOON >= 1)
        later = {_name(scope): round(self._time, 6) for scope in fast}
        known = {scope: at for scope, at in self._next.items() if self._time < at <= self._time + _SOON}
        self.state.pop("next", None)
        if known or later:
            self.state["next"] = later | known

    def states(self) -> dict[str, dict[str, Any]]:
        """The states of the limit and of its keys, by the names of their rows."""
        name = self.limit.name
        return {name if key is None else key_row(name, key): each.state for key, each in self.circuits.items()}

    def paused(self, key: str) -> str | None:
        """Returns "limit" if a pause or breaker stops the whole limit, "key" if it stops this key, or else None."""
        stopped = (scope for scope in (None, key) if scope in self.circuits and self.circuits[scope].wait())
        return next(("limit" if scope is None else "key" for scope in stopped), None)

    def cause(self, queue: str, key: str) -> Cause:
        """Says why no other run of this key can start."""
        named = f"{self.limit.key} {key_text(key)}"
        if what := self.paused(key):
            why = self.circuits[None if what == "limit" else key].why()
            return Cause("paused", what == "key", why if what == "limit" else f"{named}: {why}")
        if self.closure:
            until = (
                f" until {rfc3339(self.closure.until)}" if self.closure.until else f", because {self.closure.reason}"
            )
            return Cause("closed", of_key=False, why=f"it is closed{until} ({', '.join(hours_texts(self.limit))})")
        for scope in (None, key):
            rule, of_key = self.rules(scope), scope is not None
            whose = f" of {named}" * of_key
            if rule.get("running") is not None and self.used[scope] >= rule["running"]:
                return Cause("running", of_key, f"{self.used[scope]} of {rule['running']} runs{whose} are active")
            if rule.get("rate") and self._ahead(queue, scope, rule["rate"]):
                return Cause("workers", of_key, f"the runs before it{whose} wait for a worker of queue {queue}")
            if self._wait(queue, scope):
                return Cause("rate", of_key, f"its rate{whose} is {self._rate_text(scope, rule['rate'])}")
        return NEXT

    def _rate_text(self, _scope: str | None, rate: float, /) -> str:
        return rate_text(rate)


class CostGauge(Gauge):
    """The gauge of a limit with a cost (`cost.py`). Its rates need no state, because each start records its cost (`rates_at_start.py`).

    Here `_waiting` sums costs, and `_latest` has the time at which a rate has covered all starts so far.
    """

    def _count_waiting(self, queue: str, scope: str | None, slot: Slot, published: float) -> None:
        if rate := self.rules(scope).get("rate"):
            self._waiting[queue, scope] += slot.cost
            self._latest[scope] = max(self._latest.get(scope, 0.0), published + slot.cost / rate)

    def _next_start(self, scope: str | None, _rate: float, /) -> float:
        return round(self._latest.get(scope, 0.0) - LEAD, 6)

    def _ahead(self, queue: str, scope: str | None, rate: float) -> bool:
        return self._waiting[queue, scope] >= rate * (LEAD + SLACK)

    def _use_rate(self, queue: str, scope: str | None, rate: float, cost: float, /) -> None:
        self._waiting[queue, scope] += cost
        self._latest[scope] = max(self._latest.get(scope, 0.0), self._time) + cost / rate

    def settle(self, _held: Iterable[str], /) -> None:
        self.state.pop("next", None)

    def _rate_text(self, scope: str | None, rate: float, /) -> str:
        rest = duration_text(math.ceil(self._latest[scope] - self._time))
        return f"{rate_text(rate, self.limit.unit)}, which earlier starts have used up for another {rest}"


def _name(scope: str | None) -> str:
    return "" if scope is None else f"={scope}"


def measure(
    limits: Mapping[str, StoredLimit], slots: Iterable[Slot], groups: Iterable[HeldGroup], now: datetime
) -> dict[str, Gauge]:
    """Returns a gauge for each limit in `limits`, and for each further limit that the held runs in `groups` name.

    `limits` also includes the rows that store the pauses and breakers of single keys (`circuit.py`).
    """
    whole = {name: limit for name, limit in limits.items() if not name.startswith(KEY_ROW)}
    gauges = {name: (CostGauge if limit.unit else Gauge)(limit, now) for name, limit in whole.items()}
    for row in (row for name, row in limits.items() if name.startswith(KEY_ROW)):
        gauge, key = gauges.get(row.own["limit"]), row.own["key"]
        if gauge is not None and SWEPT in gauge.state:
            gauge.circuits[key] = circuit_of(gauge.limit, key, dict(row.state), now)
    for group in groups:
        for name, key in gates_in(group.limit_group):
            if name not in gauges:  # a job's ban on overlapping runs, or a limit that was removed
                single = name.startswith(JOB) and not barrier_owner(name.removeprefix(JOB))
                gauges[name] = Gauge(StoredLimit(name, code={"running": 1} if single else {}), now)
            gauges[name].holds(key, group.since)
    for slot in slots:
        for name, key in gates_in(slot.limit_group):
            if name in gauges:
                gauges[name].count(queue_in(slot.limit_group), key, slot)
    for gauge in gauges.values():
        gauge.recover()
    return gauges


def wait_of(gauges: Mapping[str, Gauge], group: HeldGroup) -> float:
    """The time in seconds until all limits of a group have room."""
    return max(gauges[name].wait(group.queue, key) for name, key in gates_in(group.limit_group))
