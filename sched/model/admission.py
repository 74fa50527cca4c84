"""Decides which held runs may start. Pure.

A run that has limits waits as `held` until each of them has room. The rows of runs that are waiting for a worker or running are the
slots, so there is no counter that could drift. Keys take turns: the next key in line gets the next free slot.
"""

from __future__ import annotations

import json
import math
import random
from collections import Counter, defaultdict, deque
from datetime import datetime
from functools import lru_cache
from typing import TYPE_CHECKING, Any, NamedTuple

from rota.sched.base.durations import rfc3339
from rota.sched.model.limits import JOB, StoredLimit, rate_text, rules_text

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

SLACK = 0.1
"""Under a rate, only the starts of this many seconds may wait for a worker, so that they never pile up."""
PACE = 0.025
"""The shortest pause between two looks at held runs, in seconds. Under a high rate, several start at once."""
AGAIN = 1.0
"""The longest pause between two looks at held runs, in seconds."""
LEVELS = 8
"""After its pause, a breaker lets one run through, then two, four, and this many. Then it is closed."""


class HeldGroup(NamedTuple):
    """Held runs with the same queue and the same limits. Any of them can take a free slot.

    limits: as `rota.sched.model.limits.gates` returns them.
    held: their number. The store may stop counting.
    since: when the first of them was due.
    """

    limits: str
    held: int
    since: str

    @property
    def queue(self) -> str:
        return _queue(self.limits)

    @property
    def job(self) -> str | None:
        """The job of these runs, if they must not overlap. A store locks its row, so that no new tick starts meanwhile."""
        name = _gates(self.limits)[-1][0]
        return name.removeprefix(JOB) if name.startswith(JOB) else None


Lane = HeldGroup
"""The former name, which stores of other people import."""


class Slot(NamedTuple):
    """The number of published runs that have these limits, and whether they are running. `newest` is the latest time of a claim."""

    limits: str
    running: bool
    number: int
    newest: str


class Turns(NamedTuple):
    """The runs that may start now.

    take: how many runs of each group.
    states: the new states of limits, if they have changed.
    wait: the time in seconds after which more runs may start.
    soonest: the time in seconds until a run that is still held has room. Infinite if each of them waits for the end of a run.
    """

    take: Mapping[HeldGroup, int]
    states: Mapping[str, Mapping[str, Any]]
    wait: float
    soonest: float = math.inf


@lru_cache(maxsize=10_000)
def _gates(limits: str) -> tuple[tuple[str, str], ...]:
    """The names of limits, each with the key of the run."""
    return tuple((name, key) for name, key in json.loads(limits)[1:])


@lru_cache(maxsize=10_000)
def _queue(limits: str) -> str:
    return str(json.loads(limits)[0])


class _Gauge:
    """The room that one limit has. A scope is a key, or None for all runs."""

    def __init__(self, limit: StoredLimit, now: datetime) -> None:
        self.limit, self.state = limit, dict(limit.state)
        self._now = now
        self.used: Counter[str | None] = Counter()
        self._waiting: Counter[tuple[str, str | None]] = Counter()
        """The runs of each queue that no worker has begun. A queue without workers does not stop the others."""
        self._newest = ""

    def count(self, queue: str, key: str, slot: Slot) -> None:
        """Counts slots."""
        self._newest = max(self._newest, slot.newest)
        for scope in (None, key):
            self.used[scope] += slot.number
            self._waiting[queue, scope] += 0 if slot.running else slot.number

    def recover(self) -> None:
        """Moves the breaker on after its pause: the next level begins when the runs of this one have ended without an error."""
        state = self.state
        if "opened" not in state or self._paused or state.get("left") or self._newest >= state.get("tried", "a"):
            return
        level = 2 * state.get("level", 0) or 1
        if level > LEVELS:
            self.state = {}
        else:
            self.state = {"opened": state["opened"], "level": level, "left": level, "tried": rfc3339(self._now)}

    @property
    def _paused(self) -> bool:
        return bool(self.state.get("until", "") > rfc3339(self._now))

    def wait(self, queue: str, key: str) -> float:
        """The time in seconds until another run may start. Infinite if a run has to end first."""
        if self._paused:
            return (datetime.fromisoformat(self.state["until"]) - self._now).total_seconds()
        return math.inf if self.state.get("left") == 0 else max(self._wait(queue, None), self._wait(queue, key))

    def _wait(self, queue: str, scope: str | None) -> float:
        rule = self.limit.rule(scope)
        most, rate = rule.get("running"), rule.get("rate")
        if most is not None and self.used[scope] >= most:
            return math.inf
        if rate is None:
            return 0.0
        return SLACK if self._ahead(queue, scope, rate) else max(0.0, self._next(scope) - self._now.timestamp())

    def _ahead(self, queue: str, scope: str | None, rate: float) -> bool:
        """Whether enough runs wait for a worker."""
        return self._waiting[queue, scope] >= max(1.0, rate * SLACK)

    def _next(self, scope: str | None) -> float:
        """The time of the next start under the rate."""
        return float(self.state.get("next", {}).get(_name(scope), self._now.timestamp()))

    def take(self, queue: str, key: str) -> None:
        """Uses a slot."""
        for scope in (None, key):
            self.used[scope] += 1
            self._waiting[queue, scope] += 1
            if rate := self.limit.rule(scope).get("rate"):
                after = max(self._next(scope), self._now.timestamp() - SLACK) + 1 / rate
                self.state["next"] = {**self.state.get("next", {}), _name(scope): round(after, 6)}
        if "left" in self.state:
            self.state["left"] -= 1

    def settle(self, held: Iterable[tuple[str, str]]) -> None:
        """Drops the rates of idle keys. If something else delays a start, its time is not saved up for later.

        Runs that wait for a worker may all start at once, so they have used up the starts of the next moment. `held` has the queues
        and keys of the runs that still wait.
        """
        now = self._now.timestamp()
        later: dict[str, float] = {}
        for queue, scope in {(queue, scope) for queue, key in held for scope in (None, key)}:
            if rate := self.limit.rule(scope).get("rate"):
                at = round(now + SLACK * self._ahead(queue, scope, rate), 6)
                later[_name(scope)] = min(at, later.get(_name(scope), at))
        known = {scope: at for scope, at in self.state.pop("next", {}).items() if at > max(now, later.get(scope, 0.0))}
        if known or later:
            self.state["next"] = later | known

    def why(self, queue: str, key: str) -> str:
        """Says why no other run of this key can start."""
        if self._paused:
            who = f" by {self.state['by']}" if self.state.get("by") else ""
            return f"paused until {self.state['until']}{who}" + (f": {why}" if (why := self.state.get("why")) else "")
        if "level" in self.state:
            return "its breaker tries whether the service is back"
        for scope in (None, key):
            rule, whose = self.limit.rule(scope), "" if scope is None else f" of {self.limit.key} {scope}"
            if rule.get("running") is not None and self.used[scope] >= rule["running"]:
                return f"{self.used[scope]} of {rule['running']} runs{whose} are active"
            if rule.get("rate") and self._ahead(queue, scope, rule["rate"]):
                return f"the runs before it{whose} wait for a worker of queue {queue}"
            if self._wait(queue, scope):
                return f"its rate{whose} is {rate_text(rule['rate'])}"
        return "its turn comes next"


def _name(scope: str | None) -> str:
    return "" if scope is None else f"={scope}"


def _turn(limits: str) -> tuple[str, str]:
    """The limit whose keys take turns, and the key: the first limit that has a key."""
    gates = _gates(limits)
    return next((gate for gate in gates if gate[1]), gates[0])


class _Line:
    """The groups of one limit, in the order of its turns. A key with weight 3 starts three runs in each of its turns."""

    def __init__(self, gauge: _Gauge, groups: Sequence[HeldGroup]) -> None:
        self._gauge = gauge
        by_key: defaultdict[str, list[HeldGroup]] = defaultdict(list)
        for group in sorted(groups, key=lambda group: group.since):
            by_key[_turn(group.limits)[1]].append(group)
        last, left = gauge.state.get("turn", ["", 0])
        keys = sorted(by_key)
        first = next((n for n, key in enumerate(keys) if key > last or (key == last and left)), 0)
        self._keys = deque((key, by_key[key]) for key in keys[first:] + keys[:first])
        self._left = left if self._keys[0][0] == last else 0

    def next(self, held: Mapping[HeldGroup, int], gauges: Mapping[str, _Gauge]) -> HeldGroup | None:
        """The group whose run starts next. None if no group has room."""
        while self._keys:
            key, groups = self._keys[0]
            for group in groups:
                if held[group] and not _wait(gauges, group):
                    self._left = (self._left or self._gauge.limit.rule(key).get("weight", 1)) - 1
                    self._gauge.state["turn"] = [key, self._left]
                    if not self._left:
                        self._keys.rotate(-1)
                    return group
            self._keys.popleft()  # no slot becomes free during a plan
            self._left = 0
        return None


def _wait(gauges: Mapping[str, _Gauge], group: HeldGroup) -> float:
    """The time in seconds until all limits of a group have room."""
    return max(gauges[name].wait(group.queue, key) for name, key in _gates(group.limits))


def plan(
    limits: Mapping[str, StoredLimit], slots: Iterable[Slot], groups: Sequence[HeldGroup], now: datetime, most: int
) -> Turns:
    """Decides which held runs may start now, at most `most`. No group may belong to a job that has a published run."""
    gauges = _gauges(limits, slots, groups, now)
    held, take = Counter({group: group.held for group in groups}), Counter[HeldGroup]()
    mine: defaultdict[str, list[HeldGroup]] = defaultdict(list)
    for group in groups:
        mine[_turn(group.limits)[0]].append(group)
    lines = [_Line(gauges[name], each) for name, each in mine.items()]
    random.shuffle(lines)  # limits that share a queue or tenant have no order
    while lines and take.total() < most:
        line = lines.pop(0)
        chosen = line.next(held, gauges)
        if chosen is not None:
            lines.append(line)
            held[chosen] -= 1
            take[chosen] += 1
            for name, key in _gates(chosen.limits):
                gauges[name].take(chosen.queue, key)
    left = [group for group in groups if held[group] > 0]
    keys: defaultdict[str, set[tuple[str, str]]] = defaultdict(set)
    for group in left:
        for name, key in _gates(group.limits):
            keys[name].add((group.queue, key))
    soonest = min((_wait(gauges, group) for group in left), default=math.inf)
    for name, gauge in gauges.items():
        gauge.settle(keys[name])
    states = {
        name: gauge.state for name, gauge in gauges.items() if name in limits and gauge.state != limits[name].state
    }
    return Turns(take, states, max(PACE, min(AGAIN, soonest)), soonest)


def _gauges(
    limits: Mapping[str, StoredLimit], slots: Iterable[Slot], groups: Iterable[HeldGroup], now: datetime
) -> dict[str, _Gauge]:
    gauges, slots = {name: _Gauge(limit, now) for name, limit in limits.items()}, list(slots)
    used = {*(slot.limits for slot in slots), *(group.limits for group in groups)}
    for name, _ in (gate for each in used for gate in _gates(each)):
        if name not in gauges:  # the limit of a job, or a limit that was removed
            gauges[name] = _Gauge(StoredLimit(name, code={"running": 1} if name.startswith(JOB) else {}), now)
    for slot in slots:
        for name, key in _gates(slot.limits):
            gauges[name].count(_queue(slot.limits), key, slot)
    for gauge in gauges.values():
        gauge.recover()
    return gauges


# For people.


def held_by(
    limits: Mapping[str, StoredLimit], slots: Iterable[Slot], group: HeldGroup, now: datetime
) -> dict[str, str]:
    """The limit that keeps the runs of a group from starting, and the reason."""
    gauges = _gauges(limits, slots, [group], now)
    name, key = max(_gates(group.limits), key=lambda gate: gauges[gate[0]].wait(group.queue, gate[1]))
    if name.startswith(JOB) or (group.job and not _wait(gauges, group)):
        return {"limit": "overlap", "why": "another run of this job is alive"}
    return {"limit": name, "why": gauges[name].why(group.queue, key)}


def overview(
    limits: Mapping[str, StoredLimit], slots: Iterable[Slot], groups: Sequence[HeldGroup], now: datetime
) -> list[dict[str, Any]]:
    """All limits with their rules and what waits for them, ready for JSON."""
    gauges = _gauges(limits, slots, groups, now)
    rows = []
    for name, limit in sorted(limits.items()):
        mine = [group for group in groups if name in dict(_gates(group.limits))]
        paused = limit.state if limit.state.get("until", "") > rfc3339(now) else {}
        rows.append(
            {
                "name": name,
                "handlers": list(limit.handlers),
                "rules": rules_text(limit),
                "active": gauges[name].used[None],
                "held": sum(group.held for group in mine),
                "since": min((group.since for group in mine), default=None),
                "paused_until": paused.get("until"),
                "paused_by": paused.get("by"),
                "paused_reason": paused.get("why"),
                "trying": not paused and "opened" in gauges[name].state,
            }
        )
    return rows
