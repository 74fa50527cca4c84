"""Describes a timer for its row, and finds the pending timer that fits a row.

Rota recognises a timeout by the steps inside it. Without those, it goes by the timer's name (`task_tree.py`). That is a
guess, which `step_doubts.py` checks.
"""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, NamedTuple

from rota.workers.steps.replay.step_doubts import Firing
from rota.workers.steps.tasks.branches import awaited_tasks, is_idle, is_locked, is_working
from rota.workers.steps.tasks.task_tree import SLEEP, TIMEOUT

if TYPE_CHECKING:
    from collections.abc import Container, Iterable, Iterator

    from rota.workers.steps.replay.step_doubts import Doubts
    from rota.workers.steps.tasks.branches import Branches
    from rota.workers.steps.tasks.task_tree import Branch, Timer

_LISTED = 20
"""A row names at most this many steps."""
_MOST_TASKS = 100
"""With more tasks, a row does not say which ones work, because that takes a look at each."""


class Found(NamedTuple):
    """The pending timer for a stored one. `same`: it has the same steps inside it."""

    timer: Timer
    same: bool


class TimerSearch:
    """The part of `Timers` that only looks at tasks and timers."""

    def __init__(self, tasks: Branches, doubts: Doubts) -> None:
        self._tasks, self._doubts = tasks, doubts
        self._tree, self.pending = tasks.tree, tasks.tree.pending
        self._where: dict[str, Branch] = {}
        """The task of each step that has begun."""

    def _describe(self, timer: Timer, running: list[str]) -> Firing:
        places = {}
        for name in filter(None, (*running[:_LISTED], timer.first)):
            around = self._around(name, timer.kind)
            places[name] = (around.index(timer) if timer in around else -1, len(around))
        many = max(len(self.pending), len(self._tasks.calls)) > _MOST_TASKS or len(self._outside()) > _MOST_TASKS
        busy = None if many else Counter(each.function for each in self.working())
        inside = running[:_LISTED], len(running), timer.first, places, any(self.working(self._inside(timer)))
        return Firing(
            timer.kind,
            timer.key,
            timer.branch.path,
            timer.length,
            *inside,
            busy,
            timer.is_deadline,
            locked=self._is_at_lock(timer),
        )

    # The state of the tasks.

    def _is_alone(self, timer: Timer) -> bool:
        """Whether a timer is only a part of some work outside the steps."""
        firing, begun = self._doubts.by_key.get(timer.key), bool(self._where)
        alone = firing.alone if firing else begun and not (timer.of_app or timer.kind == SLEEP)
        return not timer.races or timer.is_internal or (alone and not (timer.first or self._running(timer)))

    def _is_at_lock(self, timer: Timer) -> bool:
        return timer.kind == TIMEOUT and any_locked(self._inside(timer))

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

    def _sleeps(self, branch: Branch) -> bool:
        return any(each.kind == SLEEP and not self._is_alone(each) for each in branch.timers)

    def working(self, among: Iterable[Branch] | None = None) -> Iterator[Branch]:
        """The tasks that go on without the replay. That leaves out those in a sleep which the replay ends."""
        for branch in self._outside() if among is None else among:
            rests = branch.call or self._sleeps(branch) or is_idle(branch.task())
            if not rests and is_working(branch.task(), self._tree.branches):
                yield branch

    def is_on_its_way(self, paths: Container[int] | None = None) -> bool:
        """Whether a task may come to its next step at any time, so that even an unchanged handler can be out of order."""
        outside = [each for each in self._outside() if paths is None or each.caller.path in paths]
        pooled = paths is not None and any(each.parent and is_idle(each.task()) for each in outside)
        return pooled or any(self.working(outside)) or any_locked(outside)

    def has_listeners(self) -> bool:
        """Whether a task waits for an event or a queue. False if the run has too many tasks to look at each."""
        tasks = [each.task() for each in self._outside()] if len(self._tree.branches) <= _MOST_TASKS else []
        return any(is_idle(task) and not is_locked(task) for task in tasks)

    def has_rivals(self, step: str) -> bool:
        """Whether a task like that of a step waits for a lock, so that it may have had the lock in an earlier attempt."""
        functions = {each.function for each in self._where[step].lineage()}
        return any_locked(each for each in self._outside() if each.function in functions)

    def row_of(self, timer: Timer) -> Firing | None:
        moved = (each for each in self._doubts.firings.values() if each.is_pause and each.is_like(timer))
        return self._doubts.by_key.get(timer.key) or (next(moved, None) if self._doubts.owes() else None)

    def stands_still(self, *, surely: bool) -> bool:
        """Whether the tasks only wait for each other and for the app's timers. `surely`: each sleeps until a stored place."""
        if self.is_on_its_way():
            return False
        if not surely:
            return all(each.of_app and not each.is_internal for each in self.pending)
        resting = (each for each in self._outside() if is_working(each.task(), self._tree.branches))
        return all(any(timer.kind == SLEEP and self.row_of(timer) for timer in each.timers) for each in resting)

    def lags(self, firing: Firing, found: Found | None) -> bool:
        """Whether a task may still be on its way to where it was when the timer first fired."""
        if not firing.is_pause and not (found and (found.same or not firing.running)):
            return any(self.working())
        if found and firing.busy is None:
            return False
        return bool(Counter(each.function for each in self.working()) - Counter(firing.busy))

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
            fits = not self._doubts.has_ended(running) and (
                firing.locked or any_locked(inside) or any(self.working(inside))
            )
        else:
            fits = timer.due or not any(map(self._sleeps, self._inside(timer)))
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
        if exact := self._tree.named.get(firing.key):
            return exact
        if not firing.is_pause or firing.key in self._tree.ended:
            return None
        alike = (each for each in self.pending if firing.is_like(each) and each.key not in self._doubts.by_key)
        pauses = (each for each in alike if not (each.first or any(self.working(self._inside(each)))))
        moved = next(pauses, None)  # a deploy has added a step before it
        return moved if moved and not self.lags(firing, None) else None

    def is_missed(self, firing: Firing) -> bool:
        """Whether the handler has been inside a stored timeout, and has left it in time."""
        entered = firing.key in self._tree.ended or any(
            name in self._where and not self._where[name].call for name in firing.places or ()
        )
        return entered and not self.find_by_steps(firing)

    def depends_on_timeout(self, step: str, stored: set[str], *, gaps: bool) -> bool:
        """Whether a step directly follows a timeout, or is inside one. Without `gaps`, a `stored` step has to be in it, too."""
        follows = step in self._where and self._where[step].after_timeout
        return follows or any(gaps or each.first in stored for each in self._around(step, TIMEOUT))

    def may_cover(self, firing: Firing, step: str, *, is_next: bool) -> bool:
        """Whether a step is inside a timeout that may be a stored one."""
        found = self.find_by_steps(firing)

        def may_be(timer: Timer) -> bool:
            if found:
                return timer is found.timer
            if timer.key == firing.key:
                return firing.is_as_long(timer.length) or any_locked(self._inside(timer))
            return is_next and firing.is_like(timer)

        return any(may_be(each) and step in self._running(each) for each in self._around(step, firing.kind))


def any_locked(branches: Iterable[Branch]) -> bool:
    return any(not each.call and is_locked(each.task()) for each in branches)
