"""Decides which held runs may start. Pure.

The used slots of a limit are counted from the rows of the runs that are running or waiting for a worker, so there is no
counter that could drift. A limit serves its keys round-robin: the next key in line gets the next free slot. If queues
have weights, the keys of each queue wait in a separate line, and a weighted draw picks the queue for each start.

If a limit has few keys, `plan` receives each `HeldGroup` of the limit. If it has many, `plan` receives only a `Window`:
the keys that are next in line.

The most urgent runs get every second start of their line, and every second start of their own key. The other starts
follow the round-robin, so no key and no priority starves.
"""

import math
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from datetime import datetime
from typing import Any, NamedTuple

from rota.sched.base.random_generator import CHANCE, Chance
from rota.sched.model.limits import JOB, StoredLimit, rules_text
from rota.sched.model.limits.circuit import KEY_ROW, LEVELS, Circuit
from rota.sched.model.limits.free_room import NEXT, SLACK, Gauge, measure, wait_of
from rota.sched.model.limits.groups import (
    HeldGroup,
    Slot,
    gates_in,
    queue_in,
    rotation_gate,
    rotation_position,
    shared_in,
)
from rota.sched.model.limits.hours import closure_fields, has_hours
from rota.sched.model.limits.rates_at_start import rates_of

type States = Mapping[str, Mapping[str, Any]]
type Starts = Mapping[tuple[str, ...], int]
"""The number of starts of each line and key since it has had urgent runs. If it is even, these are next."""

__all__ = [
    "AGAIN",
    "LEVELS",
    "PACE",
    "SLACK",
    "Admission",
    "HeldGroup",
    "LineName",
    "Slot",
    "Window",
    "held_by",
    "overview",
    "plan",
]

PACE = 0.025
"""The shortest pause between two checks of held runs, in seconds. Under a high rate, one check starts several runs."""
AGAIN = 1.0
"""The longest pause between two checks of held runs, in seconds."""


class LineName(NamedTuple):
    """Names the limit keys that share one round-robin, and so wait in one line.

    limit: the first limit that its groups have to pass. For a window whose first limit is that of a tenant, or a job's ban
        on overlapping runs, it is only the prefix `tenant:` or `job:`, because all such limits share one line.
    queue: the queue of its groups. Empty if queues have no weights, and so share one line.
    """

    limit: str
    queue: str = ""

    @property
    def key_entry(self) -> str:
        """The entry in the limit's state with the key of the latest start, and the rest of its share of the round."""
        return f"turn {self.queue}".rstrip()

    @property
    def place(self) -> str:
        """Like `key_entry`, for a line with many keys. It has the position at which the next window begins."""
        return f"place {self.queue}".rstrip()


class Window(NamedTuple):
    """The keys that are next in a line that is too long to read completely. Each gets its share of one round.

    groups: the groups of these keys, in round-robin order.
    spare: other groups of the line. They get the remaining room if fewer than `enough` runs of `groups` can start.
    """

    name: LineName
    groups: Sequence[HeldGroup]
    spare: Sequence[HeldGroup] = ()
    enough: int = 1


class Admission(NamedTuple):
    """The runs that may start now.

    take: the number of runs to start from each group.
    states: the new states of limits, if they have changed.
    wait: the time in seconds after which more runs may start.
    soonest: the time in seconds until a run that is still held has room. Infinite if each of them waits for the end of a run.
    probes: the groups whose runs test whether a service is back, after a circuit breaker has paused their limit. The
        store starts the runs that were tried least recently.
    stops: the windows whose limits became full, each with the position at which the next window has to begin. None if
        other lines have taken all the room, so that the same window comes again.
    recount: computes `states` again if the store starts other numbers of runs than `take` says.
    paced: the `limit_group` of each group in `take` that is subject to a rate or to hours. The store marks these runs,
        so that it checks them again when a worker starts them.
    starts: the new value for the argument `starts` of `plan`.
    """

    take: Mapping[HeldGroup, int]
    states: States
    wait: float
    soonest: float = math.inf
    probes: Collection[HeldGroup] = ()
    stops: Mapping[LineName, str | None] = {}
    recount: Callable[[Mapping[HeldGroup, int]], States] | None = None
    paced: Collection[str] = ()
    starts: Starts | None = None

    def states_after(self, started: Iterable[str]) -> States:
        """Returns the new states of the limits, given the limit group of each run that the store has really started.

        A planned run that did not start counts neither against a rate nor as a probe.
        """
        numbers, taken = Counter(started), {}
        for group, planned in self.take.items():
            taken[group] = min(planned, numbers[group.limit_group])
            numbers[group.limit_group] -= taken[group]
        return self.states if self.recount is None or taken == dict(self.take) else self.recount(taken)


class _Line:
    """Keys in round-robin order, each with its groups. A key with weight 3 starts three runs in each round.

    left: the rest of the first key's share of the round, if an earlier plan has used a part of it.
    once: there is only one round.
    """

    def __init__(self, keys: Iterable[Sequence[HeldGroup]], left: int = 0, *, once: bool = False) -> None:
        self._keys = deque(sorted(groups, key=lambda group: group.since) for groups in keys)
        self.left, self._once = left, once
        self.last: HeldGroup | None = None
        """The group of the latest start. Its key has `self.left` more starts in this round."""
        self._rest, self.starts = left, 0
        tops = [(max(group.priority for group in groups), groups) for groups in self._keys]
        lowest = min((top for top, _ in tops), default=0)
        self._urgent = [(top, groups) for top, groups in tops if top > lowest]
        """The keys that may start runs ahead of the rotation, each with its highest priority."""

    def next(self, made: _Plan, name: LineName) -> HeldGroup | None:
        """The group whose run starts next. None if no group has room."""
        line = ("line", *name)
        group = (None if made.starts[line] % 2 else self._next_urgent(made)) or self._next_in_rotation(made)
        if group:
            made.count(line, urgent=bool(self._urgent))
        return group

    def _next_urgent(self, made: _Plan) -> HeldGroup | None:
        """Of the keys with the most urgent runs, the one that has started the fewest is next."""
        self._urgent.sort(key=lambda each: (-each[0], made.starts[rotation_gate(each[1][0].limit_group)]))
        while self._urgent:
            groups = self._urgent[0][1]
            if any(group.priority and made.may_start(group) for group in groups):
                return made.choose(groups)
            del self._urgent[0]
        return None

    def _next_in_rotation(self, made: _Plan) -> HeldGroup | None:
        while self._keys:
            if group := made.choose(self._keys[0]):
                name, key = rotation_gate(group.limit_group)
                self.left = self._rest = (self._rest or made.gauges[name].rules(key).get("weight", 1)) - 1
                if not self._rest:
                    self._keys.rotate(-1)
                    if self._once:
                        self._keys.pop()
                self.last, self.starts = group, self.starts + 1
                return group
            self._keys.popleft()  # no slot becomes free during a plan
            self._rest = 0
        return None


def _in_order(groups: list[HeldGroup], gauges: Mapping[str, Gauge]) -> list[HeldGroup]:
    """The groups of one key. The oldest goes first, but after each pause, a breaker probes with another."""
    first = _opened(gauges, groups[0]) % len(groups)
    return groups[first:] + groups[:first]


def _opened(gauges: Mapping[str, Gauge], group: HeldGroup) -> int:
    return sum(gauges[name].opened(key) for name, key in gates_in(group.limit_group))


def _by[T](groups: Iterable[HeldGroup], part: Callable[[str], T]) -> dict[T, list[HeldGroup]]:
    found: defaultdict[T, list[HeldGroup]] = defaultdict(list)
    for group in groups:
        found[part(group.limit_group)].append(group)
    return found


def _whole_line(gauge: Gauge, name: LineName, groups: Sequence[HeldGroup]) -> _Line:
    """Returns the line of a limit whose groups are all known. It continues where the previous plan stopped."""
    by_key = _by(groups, lambda limit_group: rotation_gate(limit_group)[1])
    last, left = gauge.state.get(name.key_entry, ["", 0])
    keys = sorted(by_key)
    first = next((n for n, key in enumerate(keys) if key > last or (key == last and left)), 0)
    return _Line((by_key[key] for key in keys[first:] + keys[:first]), left if keys[first] == last else 0)


def _window_line(gauge: Gauge | None, window: Window) -> _Line:
    by_position = _by(window.groups, rotation_position)
    position, left = gauge.state.get(window.name.place, ["", 0]) if gauge else ("", 0)
    return _Line(by_position.values(), left if next(iter(by_position), None) == position else 0, once=True)


class _Plan:
    """Distributes the free capacity of limits among groups of held runs."""

    def __init__(
        self, gauges: Mapping[str, Gauge], groups: Iterable[HeldGroup], starts: Mapping[tuple[str, ...], int] = {}
    ) -> None:
        self.gauges, self.starts = gauges, Counter(starts)
        self.held, self.take = Counter({group: group.held for group in groups}), Counter[HeldGroup]()

    def may_start(self, group: HeldGroup) -> bool:
        return bool(self.held[group]) and not wait_of(self.gauges, group)

    def count(self, which: tuple[str, ...], *, urgent: bool) -> None:
        """Counts a start of a line or key, which has `urgent` runs or none."""
        if urgent:
            self.starts[which] += 1
        elif self.starts:
            del self.starts[which]

    def choose(self, groups: list[HeldGroup]) -> HeldGroup | None:
        """Which of a key's groups starts a run. The highest priority alternates with the others, which rotate."""
        free = filter(self.may_start, _in_order(groups, self.gauges) if len(groups) > 1 else groups)
        key, urgent = rotation_gate(groups[0].limit_group), any(group.priority for group in groups)
        if urgent and (firsts := {group.priority: group for group in reversed([*free])}):
            (*lower, highest), (rounds, odd) = sorted(firsts), divmod(self.starts[key], 2)
            chosen: HeldGroup | None = firsts[lower[rounds % len(lower)] if odd and lower else highest]
        else:
            chosen = next(free, None)
        if chosen:
            self.count(key, urgent=urgent)
        return chosen

    def start(self, group: HeldGroup) -> None:
        cost = group.costs[self.take[group]] if group.costs else 1.0
        self.held[group] -= 1
        self.take[group] += 1
        for name, key in gates_in(group.limit_group):
            self.gauges[name].take(group.queue, key, cost)

    def serve(
        self, lines: Sequence[tuple[LineName, _Line]], most: int, weights: Mapping[str, int], chance: Chance
    ) -> None:
        """Takes runs until the plan has `most` or no line has room. For each, it draws a queue, whose lines rotate."""
        queues: defaultdict[str, deque[tuple[LineName, _Line]]] = defaultdict(deque)
        for name, line in chance.sample(lines, len(lines)):  # no line may always be first at a shared queue or tenant
            queues[name.queue].append((name, line))
        room = most - self.take.total()
        while queues and room > 0:
            (queue,) = chance.choices([*queues], [weights.get(each, 1) for each in queues]) if weights else queues
            name, line = queues[queue].popleft()
            if (chosen := line.next(self, name)) is not None:
                queues[queue].append((name, line))
                self.start(chosen)
                room -= 1
            elif not queues[queue]:
                del queues[queue]

    def full(self, group: HeldGroup) -> bool:
        """Whether the limit of a group's handler or queue has no room for any key."""
        return any(self.gauges[name].wait(group.queue, None) for name in shared_in(group.limit_group))

    def states(self, limits: Mapping[str, StoredLimit], rotations: States) -> States:
        """Ends the plan, and returns the states that have changed. `rotations` says where each round-robin goes on."""
        keys: defaultdict[str, set[str]] = defaultdict(set)
        for group in +self.held:
            for name, key in gates_in(group.limit_group):
                keys[name].add(key)
        states: dict[str, dict[str, Any]] = {}
        for name, gauge in self.gauges.items():
            gauge.state.update(rotations.get(name, {}))
            gauge.settle(keys[name])
            states |= gauge.states()
        return {name: state for name, state in states.items() if name in limits and state != limits[name].state}


def plan(  # noqa: PLR0913 - all that the store has read
    limits: Mapping[str, StoredLimit],
    slots: Iterable[Slot],
    groups: Sequence[HeldGroup],
    now: datetime,
    most: int,
    *,
    windows: Sequence[Window] = (),
    weights: Mapping[str, int] = {},
    chance: Chance = CHANCE,
    starts: Mapping[tuple[str, ...], int] = {},
) -> Admission:
    """Decides which held runs may start now, at most `most`.

    Some jobs forbid overlapping runs. The caller must leave out the groups of such a job while another of its runs is
    in the broker, is running, or waits for a retry.
    """
    slots, every = list(slots), [*groups, *(group for each in windows for group in (*each.groups, *each.spare))]
    made = _Plan(measure(limits, slots, every, now), every, starts)
    gauges = made.gauges
    by_line = _by(groups, lambda it: LineName(rotation_gate(it)[0], queue_in(it) if weights else ""))
    whole = {name: _whole_line(gauges[name.limit], name, each) for name, each in by_line.items()}
    parts = {each.name: _window_line(gauges.get(each.name.limit), each) for each in windows}
    ready = {each.name for each in windows if not all(wait_of(gauges, group) for group in each.groups)}
    made.serve([*whole.items(), *parts.items()], most, weights, chance)
    poor = [each for each in windows if parts[each.name].starts < each.enough]
    made.serve(
        [(each.name, _Line(_by(each.spare, rotation_position).values())) for each in poor], most, weights, chance
    )

    rotations: defaultdict[str, dict[str, Any]] = defaultdict(dict)
    for name, line in (*parts.items(), *whole.items()):
        if line.last and (gate := rotation_gate(line.last.limit_group))[0] == name.limit:
            rotations[name.limit][name.key_entry] = [gate[1], line.left]
    stops: dict[LineName, str | None] = {name: None for name in ready if not parts[name].last}
    for window in windows:
        line = parts[window.name]
        if line.last:
            # "~" sorts after all groups of the key.
            position = rotation_position(line.last.limit_group) + ("" if line.left else "~")
            rotations[window.name.limit][window.name.place] = [position, line.left]
            if made.take.total() >= most or any(made.full(group) for group in window.groups):
                stops[window.name] = position

    def recount(started: Mapping[HeldGroup, int]) -> States:
        again = _Plan(measure(limits, slots, every, now), every)
        for group in Counter(started).elements():
            again.start(group)
        return again.states(limits, rotations)

    cut_short = 0 < most <= made.take.total() or any(n == len(group.costs) for group, n in made.take.items())
    soonest = 0.0 if cut_short else min((wait_of(gauges, group) for group in +made.held), default=math.inf)
    trying = any("opened" in circuit.state for gauge in gauges.values() for circuit in gauge.circuits.values())
    probes = {group for group in made.take if trying and _opened(gauges, group)}
    wait = max(PACE, min(AGAIN, soonest))
    timed = any(gauge.limit.has_rate or gauge.limit.has_hours for gauge in gauges.values())
    paced = [
        it.limit_group
        for it in made.take
        if timed and (rates_of(limits, it.limit_group) or has_hours(limits, it.limit_group))
    ]
    return Admission(
        made.take, made.states(limits, rotations), wait, soonest, probes, stops, recount, paced, made.starts
    )


# For people.

_OVERLAP = {"limit": "overlap", "why": "another run of this job is alive"}


def held_by(
    limits: Mapping[str, StoredLimit], slots: Iterable[Slot], group: HeldGroup, now: datetime
) -> dict[str, Any]:
    """Returns the limit that keeps the runs of a group from starting, and the reason.

    `all` lists every limit that blocks them: paused limits first, and then the longest wait first. Each entry has
    `limit`, `why`, the run's `key`, and `paused`: "limit", "key" or None. That of a limit also has the other fields of a `Cause`.
    """
    gauges = measure(limits, slots, [group], now)
    gates = gates_in(group.limit_group)
    waits = {(name, key): wait for name, key in gates if (wait := gauges[name].wait(group.queue, key))}
    found: list[dict[str, Any]] = []
    for name, key in sorted(waits, key=lambda gate: (not gauges[gate[0]].paused(gate[1]), -waits[gate])):
        cause = _OVERLAP if name.startswith(JOB) else {"limit": name, **gauges[name].cause(group.queue, key)._asdict()}
        found.append({**cause, "key": key, "paused": gauges[name].paused(key)})
    first = found[0] if found else _OVERLAP if group.jobs else {"limit": gates[0][0], "why": NEXT.why}
    return {"limit": first["limit"], "why": first["why"], "all": found}


def overview(
    limits: Mapping[str, StoredLimit], slots: Iterable[Slot], groups: Sequence[HeldGroup], now: datetime
) -> list[dict[str, Any]]:
    """Returns all limits with their rules, pauses and numbers of active and held runs, ready for JSON."""
    gauges = measure(limits, slots, groups, now)
    held: Counter[tuple[str, str | None]] = Counter()
    since: dict[str, str] = {}
    for group in groups:
        # A paused run, or one that waits for another run of its job, counts as held only for the
        # limits that are full anyway.
        other = group.paused or any(gauges[JOB + job].used[None] for job in group.jobs)
        for name, key in gates_in(group.limit_group):
            if other and not gauges[name].wait(group.queue, key):
                continue
            held[name, None] += group.held
            held[name, key] += group.held
            since[name] = min(group.since, since.get(name, group.since))
    rows = []
    for name in sorted(name for name in limits if not name.startswith(KEY_ROW)):
        gauge = gauges[name]
        keys = sorted(key for key, each in gauge.circuits.items() if key is not None and (each.paused or each.trying))
        rows.append(
            {
                "name": name,
                "handlers": list(gauge.limit.handlers),
                "rules": rules_text(gauge.limit),
                "active": gauge.used[None],
                "held": held[name, None],
                "since": since.get(name),
                **_pause(gauge.circuits[None]),
                **closure_fields(gauge.closure),
                "paused_keys": [{"key": key, "held": held[name, key], **_pause(gauge.circuits[key])} for key in keys],
            }
        )
    return rows


def _pause(circuit: Circuit) -> dict[str, Any]:
    pause = circuit.state if circuit.paused else {}
    return {
        "paused": circuit.paused,
        "paused_until": pause.get("until"),
        "paused_by": pause.get("by"),
        "paused_reason": pause.get("why"),
        "trying": circuit.trying,
    }
