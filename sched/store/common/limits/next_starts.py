"""Finds the held runs that start next, at a cost that does not depend on the number of keys, tenants or limits.

The limit groups of held runs start round-robin. Each call of `look` decides which groups go next.

The index of held runs is sorted by limit group. So the groups with the same queue and the same first limit are
neighbours, and form a `_Section`. For this purpose all tenants' limits count as one limit, and so do all the gates that
keep the runs of a job from overlapping. `look` finds the sections, and skips those whose queue or limit has no room.
All sections of one limit wait in one line (`LineName`). If queues have weights, each section has a line of its own.

If a line is long, `look` reads only a `Window` of it: the groups after the one that last started a run. The limit's
state stores that place in the line, so that all schedulers share it.

If few groups of a window can start, for example because their keys are paused, the next call reads the next window, and
so scans the line. Meanwhile, free room goes to the groups in which a run was recently held or started. So a healthy key
does not wait for a scan over thousands of paused keys.

Groups with urgent runs do not wait for a window, nor for their queue to drop below its cap. `look` reads them separately.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from typing import NamedTuple

from rota.sched.base.durations import rfc3339
from rota.sched.base.random_generator import CHANCE, Chance
from rota.sched.model.limits import JOB, StoredLimit
from rota.sched.model.limits.admission import AGAIN, Admission, LineName, Starts, Window, plan
from rota.sched.model.limits.free_room import measure
from rota.sched.model.limits.groups import TENANT, HeldGroup, Slot, gates_in, place_of, queue_in, shared_in
from rota.sched.model.limits.hours import Openings
from rota.sched.model.urgent import PRIORITIES, UrgentLane
from rota.sched.store.common.limits.admission import groups_with_costs, limits_of, may_start, slots_with_costs
from rota.sched.store.common.limits.shared_queues import SharedQueues
lazy from rota.sched.store.protocol import Store
lazy from rota.sched.store.transaction import Queries

WINDOW = 100
"""The size of a window: the number of groups that `look` reads from a long line."""
WIDER = 5
"""While most keys of a window can start, the window grows up to this factor, because large batches cost less for each run."""
SCAN_PAUSE = 0.05
"""The pause before the next window, in seconds, if most keys of a window could not start."""
BUSY_SCAN_PAUSE = 0.25
"""Replaces SCAN_PAUSE while the scheduler has a backlog of other jobs, whose throughput would otherwise drop by a sixth."""
CLOSED_SCAN_PAUSE = 0.25
"""The pause before the next window, if all groups of a window are outside their opening hours."""
_CHUNK = 20
"""The number of groups that `look` reads at once while it finds the sections."""
_RECENT = 50
"""A scheduler remembers this many groups with newly held runs, and as many with newly started runs.

These groups get the room that a window leaves unused.
"""
_COUNTED = 10_000
"""A scheduler counts the starts of at most this many keys with urgent runs."""


@dataclass
class Bookmarks:
    """The state that a scheduler keeps between its calls of `look`.

    It only saves time, so it may be lost or outdated.
    """

    window: int = WINDOW
    scan_pause: float = SCAN_PAUSE
    any_held: bool = False
    """Whether the last look found held runs."""
    scans: dict[LineName, tuple[str, str]] = field(default_factory=dict)
    """For each long line: the stored place in the rotation, and the place that the scan has reached since then."""
    sizes: dict[LineName, int] = field(default_factory=dict)
    """The size of the next window of each long line.

    It grows and shrinks with the number of starts in the last window. If a rate limit allows only one start at a time,
    reading a full window would be wasted.
    """
    arrived: list[str] = field(default_factory=list)
    started: list[str] = field(default_factory=list)
    urgent: dict[int, str] = field(default_factory=lambda: dict.fromkeys(PRIORITIES, ""))
    """For each priority, the gates after which the next look reads its groups."""
    starts: Starts = field(default_factory=dict)
    openings: Openings = field(default_factory=Openings)
    queues: SharedQueues = field(default_factory=SharedQueues)
    chance: Chance = CHANCE

    @property
    def enough(self) -> int:
        """If at least this many groups of a window start runs, the scheduler reads the next window without a pause."""
        return max(1, self.window // 10)

    def note(self, gates: Iterable[str]) -> None:
        """Notes the gates of runs that have just been held."""
        self.arrived = _latest(self.arrived, gates)


def _latest(old: Sequence[str], new: Iterable[str]) -> list[str]:
    latest = dict.fromkeys(new)
    return [*(each for each in old if each not in latest), *latest][-_RECENT:]


class _Section(NamedTuple):
    """The groups with the same queue and the same first limit.

    name: the limit of the section's line.
    start: the common prefix of the gates of its groups.
    known: the gates of its first groups.
    whole: `known` has all of its groups.
    """

    name: str
    start: str
    known: Sequence[str]
    whole: bool

    @property
    def end(self) -> str:
        return self.start[:-1] + chr(ord(self.start[-1]) + 1)


def _section_of(gates: str) -> tuple[str, str]:
    """The name and the start of a group's section."""
    first = gates_in(gates)[0][0]
    name = next((kind for kind in (TENANT, JOB) if first.startswith(kind)), None)
    return name or first, gates.removesuffix(place_of(gates)) + (f'["{name}' if name else f'["{first}"')


def _sections(store: Store) -> Queries[list[_Section]]:
    sections: list[_Section] = []
    while True:
        chunk = yield from store.held_between(sections[-1].end if sections else "", "]", _CHUNK)
        found: defaultdict[tuple[str, str], list[str]] = defaultdict(list)
        for gates in chunk:
            found[_section_of(gates)].append(gates)
        more = len(chunk) == _CHUNK
        sections += [_Section(*each, known, not (more and chunk[-1] in known)) for each, known in found.items()]
        if not more:
            return sections


def held_queues(store: Store) -> Queries[set[str]]:
    """The queues that have runs which wait for a limit."""
    return {queue_in(section.known[0]) for section in (yield from _sections(store))}


def _after(store: Store, sections: Iterable[_Section], place: str, most: int) -> Queries[list[str]]:
    """The first `most` groups of a line after a place. At the end of the line, the search wraps around."""
    found: list[str] = []
    for section in sections:
        if section.whole:
            found += section.known
            continue
        low = max(section.start, section.known[0].removesuffix(place_of(section.known[0])) + place)
        some = yield from store.held_between(low, section.end, most)
        if len(some) < most and low > section.start:
            some += yield from store.held_between(section.start, min(low + "!", section.end), most - len(some))
        found += some
    return sorted(set(found), key=lambda gates: (place_of(gates) <= place, place_of(gates), gates))[:most]


def _latest_in_rotation(
    limits: Mapping[str, StoredLimit], states: Mapping[str, Mapping[str, object]], line: LineName
) -> str:
    state = states.get(line.limit) or (limits[line.limit].state if line.limit in limits else {})
    place = state.get(line.place)
    return str(place[0]) if isinstance(place, list) else ""


def look(  # noqa: PLR0913 - each is an input of the decision
    store: Store, marks: Bookmarks, queues: Collection[str], now: datetime, most: int, *, dry: bool = False
) -> Queries[Admission]:
    """Decides which held runs start now, at most `most`. Of other queues than `queues`, only urgent runs start.

    dry: the caller starts no runs. If some could start, the next look finds them again.
    """
    sections = yield from _sections(store)
    marks.any_held = bool(sections)
    any_closed = any(queue_in(section.known[0]) not in queues for section in sections)
    urgent, after = (yield from _urgent(store, marks)) if any_closed else ([], marks.urgent)
    sections = [section for section in sections if queue_in(section.known[0]) in queues]
    if not (sections or urgent):
        marks.urgent = after
        return Admission({}, {}, AGAIN)
    limits = yield from limits_of(store, [*(section.known[0] for section in sections), *urgent])
    slots = yield from _slots(store, marks.queues, sections, limits, now, dry=dry)
    slots = yield from slots_with_costs(store, limits, slots)
    sections = [section for section in sections if queue_in(section.known[0]) not in marks.queues.yielding]
    heads = [section.known[0] for section in sections]
    gauges = measure(limits, slots, [HeldGroup(head, 1, rfc3339(now)) for head in heads], now)
    lines: defaultdict[LineName, list[_Section]] = defaultdict(list)
    full = []  # the first group of each section without room, from which `plan` computes the time to wait
    for section, head in zip(sections, heads, strict=True):
        if any(gauges[name].wait(queue_in(head), None) for name in shared_in(head)):
            full.append(head)
        else:
            lines[LineName(section.name, queue_in(head) if marks.queues.weights else "")].append(section)

    marks.note(marks.openings.opened(now))
    short, long = yield from _read_lines(store, marks, lines, limits)
    in_windows = [gates for part in long.values() for gates in part.gates]
    spares = [gates for part in long.values() for gates in part.spare]
    if long and not any_closed:
        urgent, after = yield from _urgent(store, marks)
    short = [*dict.fromkeys([*short, *(gates for gates in urgent if queue_in(gates) not in marks.queues.yielding)])]
    limits = yield from limits_of(store, [*short, *in_windows, *spares], limits)
    closed = marks.openings.note(limits, [*in_windows, *spares], now)
    in_windows, spares = ([gates for gates in some if gates not in closed] for some in (in_windows, spares))
    weights = (rule.get("weight", 1) for limit in limits.values() for rule in limit.own.get("keys", {}).values())
    groups: dict[tuple[str, int], HeldGroup] = {}
    for some, count in (([*full, *in_windows], max(weights, default=1) + 1), ([*short, *spares], most)):
        read = (yield from store.held_in(some, count)) if some else ()
        groups |= {(group.limit_group, group.priority): group for group in read}
    waiting = [groups.pop(key) for key in [*groups] if key[0] in full]
    ready = yield from may_start(store, (yield from _within_caps(store, groups.values(), queues)))
    free: defaultdict[str, list[HeldGroup]] = defaultdict(list)
    for group in (yield from groups_with_costs(store, limits, ready)):
        free[group.limit_group].append(group)

    def among(gates: Iterable[str]) -> list[HeldGroup]:
        return [group for each in gates for group in free[each]]

    windows = [Window(name, among(part.gates), among(part.spare), marks.enough) for name, part in long.items()]
    whole = [*waiting, *among(short)]
    admission = plan(
        limits,
        slots,
        whole,
        now,
        most,
        windows=windows,
        weights=marks.queues.weights,
        chance=marks.chance,
        starts=marks.starts,
    )
    if dry and (admission.take or not most):
        return admission
    marks.urgent, marks.starts = after, dict([*(admission.starts or {}).items()][-_COUNTED:])
    if any(after.values()):
        admission = _by(admission, marks.scan_pause)
    return _move_on(marks, long, limits, _by(admission, marks.openings.wait(now)) if long else admission, closed)


def _read_lines(
    store: Store, marks: Bookmarks, lines: Mapping[LineName, Sequence[_Section]], limits: Mapping[str, StoredLimit]
) -> Queries[tuple[list[str], dict[LineName, _Part]]]:
    """The gates of all groups of the short lines, and the next window of each long line."""
    short: list[str] = []
    long: dict[LineName, _Part] = {}
    for name, line in lines.items():
        stored = _latest_in_rotation(limits, {}, name)
        since, place = marks.scans.get(name, ("", ""))
        place = place if since == stored else stored
        size = marks.sizes.get(name, marks.window)
        found = yield from _after(store, line, place, size + 1)
        if len(found) <= min(size, marks.window):
            short += found
            marks.sizes.pop(name, None)
        else:
            starts = tuple(section.start for section in line if size >= marks.window)
            recent = [*(each for each in marks.arrived if each not in marks.started), *marks.started]
            spare = [each for each in recent if each.startswith(starts)]
            long[name] = _Part(place, found[:size], spare)
    return short, long


def _urgent(store: Store, marks: Bookmarks) -> Queries[tuple[list[str], dict[int, str]]]:
    """The gates of a window of groups for each priority, and the next value of `marks.urgent`."""
    found: dict[int, list[str]] = {priority: [] for priority in PRIORITIES}
    for priority, gates in (yield from store.urgent_groups(marks.urgent, marks.window)):
        found[priority].append(gates)
    after = {priority: some[-1] if len(some) == marks.window else "" for priority, some in found.items()}
    return [gates for some in found.values() for gates in some], after


def _within_caps(store: Store, groups: Collection[HeldGroup], queues: Collection[str]) -> Queries[list[HeldGroup]]:
    """The groups of `queues`, and of other queues as many urgent runs as their lanes have room for."""
    found = [group for group in groups if group.queue in queues]
    if others := [group for group in groups if group.priority and group.queue not in queues]:
        rooms = yield from store.urgent_rooms({UrgentLane(group.queue, group.priority) for group in others})
        room = {group: rooms.get(UrgentLane(group.queue, group.priority), 0) for group in others}
        found += [group._replace(held=min(group.held, room[group])) for group in others if room[group]]
    return found


def free_room(store: Store, names: Collection[str], now: datetime) -> Queries[dict[str, int]]:
    """The number of runs that each of these limits lets start at once, without being held first.

    Leaves out the limits that a held run waits for, so that new runs do not overtake it. The caller must hold the lock
    that guards all starts of held runs (`lock_limits`).
    """
    heads = [section.known[0] for section in (yield from _sections(store))]
    awaited = {name for head in heads for name, _ in gates_in(head)}
    # Only the first group of each section was read, and the others may have other tenants. So skip all tenants' limits
    # while any run is held.
    limits = yield from store.named_limits([n for n in {*names} - awaited if not (heads and n.startswith(TENANT))])
    gauges = measure(limits, (yield from store.occupied()), (), now) if limits else {}
    return {name: gauge.room() for name, gauge in gauges.items()}


def _slots(  # noqa: PLR0913 - a part of a look
    store: Store,
    known: SharedQueues,
    sections: Sequence[_Section],
    limits: Mapping[str, StoredLimit],
    now: datetime,
    *,
    dry: bool,
) -> Queries[list[Slot]]:
    """The slots in use.

    If a queue has no workers, and other queues wait for its slots, this first takes back the queue's published runs,
    which frees their slots.
    """
    slots, heads = (yield from store.occupied()), [section.known[0] for section in sections]
    if len({*map(queue_in, heads), *(queue_in(slot.limit_group) for slot in slots)}) < 2 and not known.yielding:
        return slots
    yield from known.refresh(store, now)
    held = [gates for section in sections for gates in section.known] if known.unserved else []
    limits = yield from limits_of(store, held, limits)  # later groups can have other tenants than the first
    idle = known.in_the_way(slots, held, limits, now)
    known.yielding.update(queue_in(slot.limit_group) for slot in idle)
    if not idle or dry:
        return [slot for slot in slots if slot not in idle]
    yield from store.withdraw_groups(gates_in(idle[0].limit_group)[0][0], [slot.limit_group for slot in idle])
    return (yield from store.occupied())  # a worker may just have begun one


class _Part(NamedTuple):
    """A window before its groups are counted, and the place after which it begins."""

    place: str
    gates: Sequence[str]
    spare: Sequence[str]


def _move_on(
    marks: Bookmarks,
    long: Mapping[LineName, _Part],
    limits: Mapping[str, StoredLimit],
    admission: Admission,
    closed: set[str],
) -> Admission:
    """Records where the scan of each long line continues. Shortens the wait while a line has room and unread keys."""
    taken = [group.limit_group for group in admission.take]
    soonest = admission.soonest
    for name, part in long.items():
        end = place_of(part.gates[-1])
        marks.scans[name] = (
            _latest_in_rotation(limits, admission.states, name),
            admission.stops.get(name, end) or part.place,
        )
        served = len(set(part.gates).intersection(taken))
        size = marks.enough + 2 * served if name in admission.stops else max(marks.window, 2 * served)
        marks.sizes[name] = min(size, WIDER * marks.window)
        if name not in admission.stops and (served or end > part.place):  # the scan rests after a round with no start
            pause = max(marks.scan_pause, CLOSED_SCAN_PAUSE * closed.issuperset(part.gates))
            soonest = min(soonest, 0.0 if served >= marks.enough else pause)
    if long:
        marks.started = _latest(marks.started, taken)
    return _by(admission, soonest)


def _by(admission: Admission, soonest: float) -> Admission:
    """Plans the next look in these seconds at the latest."""
    return (
        admission._replace(wait=min(admission.wait, soonest), soonest=soonest)
        if soonest < admission.soonest
        else admission
    )
