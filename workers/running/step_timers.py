"""Stores the timers of asyncio that fire between a handler's steps, and finds them again in a resume.

A resume is faster than the first call, so its timers would fire at other places. It therefore fires each stored timer at
its place among the outcomes (`step_order.py`), and holds back the others until the replay is over.

Rota recognises a timeout by the steps inside it. Without those, it goes by the timer's name (`task_tree.py`). That is a
guess, which `step_doubts.py` checks.
"""

from __future__ import annotations

import json
from collections import Counter
from functools import partial
from itertools import islice, takewhile
from typing import TYPE_CHECKING, NamedTuple

from rota.workers.running.branches import awaited_tasks, is_locked, is_working
from rota.workers.running.step_doubts import Firing
from rota.workers.running.task_tree import SLEEP, TIMEOUT

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator
    from typing import Protocol

    from rota.workers.running.branches import Branches
    from rota.workers.running.step_doubts import Doubts
    from rota.workers.running.step_timeouts import Timeouts
    from rota.workers.running.task_tree import Branch, Timer

    class Replay(Protocol):
        """What timers need of `Order`."""

        timeouts: Timeouts

        def holds(self, timer: Timer) -> bool: ...
        def tend(self) -> None: ...
        def note_firing(self, row: str | None) -> None: ...


_LISTED = 20
"""A row names at most this many steps, and this many working tasks."""


class Found(NamedTuple):
    """The pending timer for a stored one. `same`: it has the same steps inside it."""

    timer: Timer
    same: bool


class Timers:
    """The timers of one attempt in one event loop. `store` gets the result of each new row."""

    def __init__(self, tasks: Branches, replay: Replay, doubts: Doubts, store: Callable[[str], object]) -> None:
        self._tasks, self._replay, self._doubts, self._store = tasks, replay, doubts, store
        self._tree, self.pending = tasks.tree, tasks.tree.pending
        self._tree.listener = doubts.timers = self
        self._where: dict[str, Branch] = {}
        """The task of each step that has begun."""
        self.held: list[Timer] = []
        self.firings = 0

    # What the handler does.

    def note_race(self) -> None:
        for timer in takewhile(lambda each: not each.races, reversed(self.pending)):
            timer.races = True

    def begin(self, name: str, occurrence: int) -> Branch:
        """Notes that the current task has come to a step or wait."""
        (branch := self._tree.current()).begin(name, occurrence)
        self._where[name] = branch
        for timer in branch.timeouts() if self.pending else ():
            timer.first = timer.first or name
        while self._tree.unseen:
            timer = self._tree.unseen.pop(0)
            if not self._doubts.fired_alone(timer.key, sure=timer.branch.parent is None):
                self._store(json.dumps(Firing(timer.kind, timer.key, alone=True)._asdict()))
        return branch

    def started(self, timer: Timer) -> None:
        past = timer.length <= 0 and self._replay.holds(timer)  # it would fire before its step can begin
        stored = (firing := self._doubts.by_key.get(timer.key)) and not firing.alone
        if self._tasks.calls or past or stored or next(iter(self.pending)).races:
            self.note_race()
            self._replay.tend()

    def due(self, timer: Timer) -> None:
        due = partial(self._fire_or_hold, timer)
        self._replay.timeouts.fire(due) if timer.races and timer.kind != SLEEP else due()

    def _fire_or_hold(self, timer: Timer) -> None:
        if timer not in self.pending:
            return
        alone = (firing := self._doubts.by_key.get(timer.key)) and firing.alone
        if not timer.races or (
            (alone or timer.kind not in {SLEEP, TIMEOUT}) and not self._running(timer) and not timer.first
        ):
            self._tree.note_unseen(timer)
            timer.fire()
        elif self._replay.holds(timer):
            self.held.append(timer)
            self._replay.tend()
        else:
            self._fire_in_its_time(timer)

    def release(self, *, timeouts: bool = False) -> None:
        for timer in [each for each in self.held if timeouts or each.kind == SLEEP or each not in self.pending]:
            self.held.remove(timer)
            if timer in self.pending:
                self._fire_in_its_time(timer)

    def go_live(self) -> None:
        """Restarts the timeouts whose time the replay has used up, because their new steps could not begin meanwhile."""
        for timer in [each for each in self.held if each.kind != SLEEP and each.length > 0 and each in self.pending]:
            self.held.remove(timer)
            timer.restart()
        self.release(timeouts=True)

    def _fire_in_its_time(self, timer: Timer) -> None:
        self.firings += 1
        firing = self._doubts.by_key.get(timer.key)
        if firing and (found := self.find(firing)) and found.timer is timer:
            self.fire(firing, found)
            return
        running = self._running(timer)
        if timer.kind == TIMEOUT and not (running and _any_locked(self._outside())):
            self._doubts.fired_anew(running)
        if running or not self._doubts.is_replaying():
            self._store(json.dumps(self._describe(timer, running)._asdict()))
        timer.fire()
        self._replay.note_firing(None)

    def _describe(self, timer: Timer, running: list[str]) -> Firing:
        places = {}
        for name in filter(None, (*running[:_LISTED], timer.first)):
            around = self._around(name, timer.kind)
            places[name] = (around.index(timer) if timer in around else -1, len(around))
        busy = [each.function for each in islice(self._working(), _LISTED)]
        inside = running[:_LISTED], len(running), timer.first, places
        return Firing(timer.kind, timer.key, timer.branch.path, timer.length, *inside, busy)

    # The state of the tasks.

    def _inside(self, timer: Timer) -> list[Branch]:
        """The task of a timeout, and the tasks that it awaits."""
        tasks = awaited_tasks(timer.branch.task(), self._tree.branches) if timer.kind != SLEEP else ()
        return [branch for task in tasks if (branch := self._tree.branches.get(task))]

    def _running(self, timer: Timer) -> list[str]:
        return sorted(branch.call for branch in self._inside(timer) if branch.call)

    def _around(self, step: str, kind: str) -> list[Timer]:
        return [each for each in self._where[step].timeouts() if each.kind == kind] if step in self._where else []

    def _outside(self) -> list[Branch]:
        for task in [each for each in self._tree.branches if each.done()]:
            del self._tree.branches[task]
        return [each for each in self._tree.branches.values() if not each.call]

    def _working(self, among: Iterable[Branch] | None = None) -> Iterator[Branch]:
        """The tasks that go on without the replay. That leaves out those in a sleep which the replay ends."""
        for branch in self._outside() if among is None else among:
            if not (branch.call or _sleeps(branch)) and is_working(branch.task(), self._tree.branches):
                yield branch

    def lags(self, firing: Firing, found: Found | None) -> bool:
        """Whether a task may still be on its way to where it was when the timer first fired."""
        if firing.kind != SLEEP and not (found and (found.same or not firing.running)):
            return any(self._working())
        if found and len(firing.busy) == _LISTED:
            return False
        return bool(Counter(each.function for each in self._working()) - Counter(firing.busy))

    # The replay.

    def find(self, firing: Firing) -> Found | None:
        if found := self.find_by_steps(firing):
            return found
        if not (timer := self._find_by_name(firing)):
            return None
        if firing.has(running := self._running(timer)):
            return Found(timer, same=bool(running) or timer.first == firing.first)
        if running:  # either other tasks were faster, or this is another timeout
            inside = self._inside(timer)
            fits = not self._doubts.has_ended(running) and (_any_locked(inside) or any(self._working(inside)))
        else:
            fits = timer.due or not any(map(_sleeps, self._inside(timer)))
        return Found(timer, same=False) if fits else None

    def find_by_steps(self, firing: Firing) -> Found | None:
        for name, (place, among) in (firing.places or {}).items():
            around = self._around(name, firing.kind) if place >= 0 else []
            alike = [each for each in around if firing.is_as_long(each.length)]
            placed = [each for each in around[place : place + 1] if each in alike or len(around) == among]
            for timer in (*placed, *alike):
                running = self._running(timer)
                if name in running or name == firing.first == timer.first:
                    return Found(timer, firing.has(running) and (timer in placed or len(alike) == 1))
        return None

    def _find_by_name(self, firing: Firing) -> Timer | None:
        if exact := next((each for each in self.pending if each.key == firing.key), None):
            return exact
        if firing.kind != SLEEP or firing.key in self._tree.ended:
            return None
        alike = (each for each in self.pending if firing.is_like(each) and each.key not in self._doubts.by_key)
        moved = next(alike, None)  # a deploy has added a step before it
        return moved if moved and not self.lags(firing, None) else None

    def fire(self, firing: Firing, found: Found) -> None:
        timer = found.timer
        known = found.same and bool(firing.places or timer.branch.parent is None)
        self._doubts.replayed(
            firing, sure=known and not (self.lags(firing, found) or any(self._working(self._inside(timer))))
        )
        timer.fire()
        self._replay.note_firing(firing.row)

    def is_missed(self, firing: Firing) -> bool:
        """Whether the handler has been inside a stored timeout, and has left it in time."""
        entered = firing.key in self._tree.ended or any(
            name in self._where and not self._where[name].call for name in firing.places or ()
        )
        return entered and not self.find_by_steps(firing)

    def may_cover(self, firing: Firing, step: str, *, is_next: bool) -> bool:
        """Whether a step is inside a timeout that may be a stored one."""
        found = self.find_by_steps(firing)

        def may_be(timer: Timer) -> bool:
            if found:
                return timer is found.timer
            if timer.key == firing.key:
                return firing.is_as_long(timer.length) or _any_locked(self._inside(timer))
            return is_next and firing.is_like(timer)

        return any(may_be(each) and step in self._running(each) for each in self._around(step, firing.kind))


def _sleeps(branch: Branch) -> bool:
    return any(each.kind == SLEEP and each.races for each in branch.timers)


def _any_locked(branches: Iterable[Branch]) -> bool:
    return any(not each.call and is_locked(each.task()) for each in branches)
