"""Stores the order in which a handler's tasks come to asyncio's locks and semaphores, and repeats it at each resume.

Work outside the steps takes another time at each resume. A task that overtook another on the way to a lock would find
other data behind it, and might book what it had skipped. Asyncio serves a lock in the order of arrival, so Rota only has
to hold back a task that comes too early. The replay (`step_order.py`) lets it go if the others do not come.
"""

from __future__ import annotations

import asyncio
import json
from bisect import bisect
from collections import OrderedDict, defaultdict
from contextlib import ExitStack
from itertools import takewhile
from typing import TYPE_CHECKING, Any, NamedTuple
from weakref import WeakKeyDictionary

from rota.sched.model.steps import in_turns
from rota.workers.steps import log
from rota.workers.steps.tasks.branches import awaited_tasks, is_idle, is_locked, is_working

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Sequence

    from rota.sched.model.steps import Step
    from rota.workers.attempts.attempt import Attempt
    from rota.workers.steps.tasks.task_tree import Branch, Tree


_DISORDER = (
    "the tasks of run %s have come to a lock in another order than the first time, because of a deploy or of work outside the "
    "steps: if they share data, check the run's steps and its result"
)
_MOST_IN_A_ROW, _MOST_ARRIVALS = 100, 30_000
"""Rota orders this many arrivals of a task at one place between two of its steps, and this many in a run."""
_BRIEFLY = 3.0
"""The seconds that the replay waits for tasks without stored steps, such as one that refreshes a token."""
_USERS: WeakKeyDictionary[Any, object] = WeakKeyDictionary()
_MANY = object()
"""The id of the only tree that has used each semaphore, or else `_MANY`."""


def note_user(semaphore: object, tree: Tree | None) -> None:
    if _USERS.setdefault(semaphore, id(tree)) != id(tree):
        _USERS[semaphore] = _MANY


class Arrival(NamedTuple):
    """A task's call of `acquire`.

    key, task: name the call and its task (`LockOrder._name_of`).
    mark: the task's mark (`task_tree.py`).
    lock: the key of the first arrival at that lock. 0 in a *grant*, which says when the task has got a shared semaphore.
    turn, number: the latest turn that the handler had got, and the run's highest number.
    """

    key: int
    task: int
    mark: int
    lock: int
    turn: int
    number: int


class Held(NamedTuple):
    """A task that has come too early. It waits at `gate`, so that it looks like any task at a lock. A grant has no `lock`."""

    branch: Branch
    lock: object
    gate: asyncio.Semaphore


class LockOrder:
    """The arrivals of one attempt."""

    def __init__(self, run: object) -> None:
        self._run = run
        self._stored: dict[int, Arrival] = {}
        self._lines = defaultdict[int, OrderedDict[int, Arrival]](OrderedDict)
        """The stored arrivals that have yet to come, by their locks."""
        self._names: WeakKeyDictionary[Any, int] = WeakKeyDictionary()
        self._unmet: set[int] = set()
        """The locks to which tasks have come, and the names of the other stored ones."""
        self._tasks: dict[int, int] = {}
        self._taken: set[int] = set()
        """The names of the stored tasks, by their marks and as a set."""
        self._last_calls: dict[int, str] = {}
        self._callers: set[int] = set()
        """The last stored call of each task by its path, and those paths with the ones of their creators."""
        self._due = OrderedDict[int, Arrival]()
        """The arrivals and grants for which outcomes wait. Of a task without steps, such as a heartbeat, only the first counts."""
        self.waits: list[Step] = []
        """The open waits and calls of children, until a call begins that has no stored outcome."""
        self._latest = 0
        self.held: dict[int, Held] = {}
        self._going: set[int] = set()
        """The held tasks, and those of them whose gates are open, by the keys of their arrivals."""
        self._arrivals: dict[int, Arrival] = {}
        self.new: list[Arrival] = []
        self._changed = self._warned = False
        """Whether the order differs from the stored one, and so has to replace it."""

    @classmethod
    def of(cls, attempt: Attempt) -> LockOrder:
        attempt.lock_order = order = attempt.lock_order or cls(attempt.run.key)
        return order

    def replay(self, rows: Sequence[Step]) -> None:
        notes = sorted((row for row in rows if row.is_timer and not row.ended_at), key=lambda row: row.number)
        turns = sorted({0, *(row.seen_at for row in in_turns(rows if notes else ()) if not row.is_timer)})
        for each in (Arrival(*each) for row in notes for each in json.loads(str(row.result)).get("arrivals", ())):
            self._stored.pop(each.key, None)
            self._stored[each.key] = each._replace(turn=turns[bisect(turns, each.turn) - 1])  # a retry skips a turn
        for each in (each for each in self._stored.values() if each.lock):
            self._lines[each.lock][each.key] = each
            self._tasks[each.mark] = each.task
            self._latest = max(self._latest, each.turn)
        self._unmet, self._taken = {*self._lines}, {*self._tasks.values()}
        for row in sorted((row for row in rows if notes and row.tasks), key=lambda row: row.number):
            self._last_calls[row.paths[0]] = row.name
            self._callers.update(row.paths)
        ended = {row.step_name for row in rows if row.ended_at}
        self.waits = [row for row in rows if notes and row.until and not row.ended_at and row.call_of not in ended]
        firsts = {(each.task, each.lock): each for each in reversed(self._stored.values())}
        due = {*firsts.values(), *(each for each in self._stored.values() if each.task in self._callers)}
        self._due = OrderedDict((each.key, each) for each in sorted(due, key=lambda each: each.turn))

    def _name_of(self, mark: int, path: int) -> int:
        """A task takes the place of the stored one with its item. To go by its path alone could force a wrong order."""
        return self._tasks.get(mark) or (mark if path in self._taken else path)

    async def acquire(self, lock: Any, take: Callable[[Any], Any], place: str, tree: Tree, attempt: Attempt) -> Any:
        """Other runs may leave more or fewer places of a semaphore free, so for that, the turn of its grant counts, too.

        It has the name of the lock's method, because that names the task of a `wait_for` on Python 3.11.
        """
        arrival = await self._arrive(lock, place, tree, attempt.steps)
        taken, steps = await take(lock), attempt.steps
        if not (arrival and steps):
            return taken
        self._due.pop(key := ~arrival.key, None)
        if key not in self._stored:
            if steps.seen > arrival.turn and _USERS.get(lock) is _MANY:
                self.new.append(arrival._replace(key=key, lock=0, turn=steps.seen, number=steps.number))
            return taken
        behind = any(each.lock is None for each in self.held.values())  # grants of one turn keep their order
        if (behind or self._is_early(key, None, steps.seen)) and (order := steps.order_of_task()):
            try:
                await self._hold(key, tree.current(), None, order)
            except BaseException:
                lock.release()
                raise
        return taken

    async def _arrive(self, lock: object, place: str, tree: Tree, steps: Any) -> Arrival | None:
        """Returns when a task may ask for a lock. It yields only if the task is early. `steps` is None before the first step."""
        caller = (branch := tree.current()).caller
        key = caller.next_key(place, task := self._name_of(caller.mark, caller.path))
        if caller.count_of(place) > _MOST_IN_A_ROW or len(self._arrivals) >= _MOST_ARRIVALS or key in self._arrivals:
            return None
        if any(each.has_twin for each in caller.lineage()):  # they may have swapped their items
            return None
        if key in self._stored and self._names.get(lock, name := self._stored[key].lock) != name:
            self._drop(self._stored.pop(key))  # that was an arrival at another lock
        if stored := self._stored.get(key):
            self._names.setdefault(lock, stored.lock)
            self._unmet.discard(stored.lock)
        elif not (caller.parent or caller.has_tasks()):
            return None
        try:
            if self._stored and self._is_early(key, lock, steps.seen) and (order := steps.order_of_task()):
                # A new arrival has no stored place if the run has gone on without it, or if it directly follows a stored step.
                calls = filter(None, (self._last_calls.get(each.path) for each in caller.lineage()))
                passed = any(name not in steps.occurrences for name in calls)
                added = not stored and (passed or (steps.seen < self._latest and order.is_quiet()))
                if not added and all(each.length > 0 for each in caller.timers):
                    await self._hold(key, branch, lock, order)
            when = (steps.seen, steps.number) if steps else (0, 0)
            self._note(Arrival(key, task, caller.mark, self._names.setdefault(lock, key), *when))
        finally:
            if stored:
                self._drop(stored)
                self.open(steps.seen, [next(iter(line))] if (line := self._lines.get(stored.lock)) else None)
        return self._arrivals[key]

    async def _hold(self, key: int, branch: Branch, lock: object, order: Any) -> None:
        self.held[key] = Held(branch, lock, asyncio.Semaphore(0))
        order.tend()
        with ExitStack() as stack:
            stack.callback(self.held.pop, key)
            stack.callback(self._going.discard, key)
            for timer in (each for each in branch.timeouts() if each.length > 0):
                stack.enter_context(timer.stopped())
            await self.held[key].gate.acquire()

    def _is_early(self, key: int, lock: object, seen: int) -> bool:
        """An arrival without a note comes after the stored ones. Its lock may be any to which none of those has come yet."""
        if stored := self._stored.get(key):
            line = self._lines.get(stored.lock, ()) if stored.lock else [key]
            return key in line and (next(iter(line)) != key or seen < stored.turn)
        return self._names[lock] in self._lines if lock in self._names else bool(self._unmet)

    def _note(self, arrival: Arrival) -> None:
        stored = self._stored.get(arrival.key)
        first = next(iter(self._lines.get((stored or arrival).lock, ())), None)
        if stored and first != arrival.key and not self._warned:
            self._warned = True
            log.warning(_DISORDER, self._run)
        if first != (stored and stored.key) and not self._changed:
            self._changed = True
            self.new += self._arrivals.values()
        self._arrivals[arrival.key] = arrival = arrival._replace(number=stored.number) if stored else arrival
        if self._changed or not stored:
            self.new.append(arrival)

    def _drop(self, arrival: Arrival) -> None:
        self._due.pop(arrival.key, None)
        self._lines[arrival.lock].pop(arrival.key, None)
        if not self._lines[arrival.lock]:
            del self._lines[arrival.lock]
            self._unmet.discard(arrival.lock)

    def is_taken(self, lock: Any) -> bool:
        """Whether a lock would be locked if Rota held no task back."""
        return sum(each.lock is lock for each in self.held.values()) >= getattr(lock, "_value", 1)

    # For the replay.

    def open(self, seen: int, keys: Iterable[int] | None = None) -> bool:
        """Lets the tasks go on whose turn has come. Returns whether any is about to."""
        for key in self.held if keys is None else self.held.keys() & keys:
            if not self._is_early(key, self.held[key].lock, seen):
                self._let_go(key)
        return bool(self._going)

    def _let_go(self, key: int) -> None:
        self._going.add(key)
        self.held[key].gate.release()

    def precedes(self, outcome: Step) -> bool:
        """Whether a held task had come to its lock before an outcome or timer."""
        place = outcome.seen_at, outcome.number * outcome.is_timer
        return any((each.turn, each.number) < place for each in filter(None, map(self._stored.get, self.held)))

    def missing(self, outcome: Step) -> Iterator[Arrival]:
        """The arrivals and grants that had come before an outcome, and have not come now."""
        return takewhile(lambda each: each.turn < outcome.seen_at, self._due.values())

    def awaits(
        self, outcome: Step, tree: Tree, working: Callable[[list[Branch]], Iterable[Branch]], waited: float
    ) -> bool:
        """Whether a task works towards one of those. Otherwise no later outcome waits for them."""
        if not (missing := [*self.missing(outcome)]):
            return False
        names, tasks = {each.task for each in missing}, tree.branches
        if names <= {self._name_of(*each) for each in tree.marks.items()}:
            late = [each for each in tasks.values() if self._name_of(each.mark, each.path) in names]
        else:  # one has yet to start
            late = [each for each in tasks.values() if not each.parent]
        near = [tasks[task] for each in late for task in awaited_tasks(each.task(), tasks)]
        if any(self._counts(each, waited) for each in working(near)):
            return True
        for each in () if self.held else missing:
            del self._due[each.key]
        return False

    def _owed(self) -> list[Arrival]:
        return [each for line in self._lines.values() for each in line.values()]

    def tasks(self) -> set[Any]:
        return {branch.task() for each in self.held.values() for branch in (each.branch, each.branch.caller)}

    def _owing(self, tree: Tree) -> dict[Branch, int]:
        """The unfinished tasks that have yet to come to a lock, with their names."""
        owed, alive = (
            {each.task for each in self._owed()},
            (each for task, each in tree.branches.items() if not task.done()),
        )
        return {each: name for each in alive if (name := self._name_of(each.mark, each.path)) in owed}

    def may_come(self, tree: Tree, rows: Iterable[Step], waited: float) -> bool:
        """Whether a task works that may be on its way to a stored arrival, or to one of these rows."""
        tasks, paths = tree.branches, {path for row in rows for path in row.paths}
        owing = [each for each in tasks.values() if each.path in paths or not each.parent]
        owing += self._owing(tree)
        near = {task for each in owing for task in awaited_tasks(each.task(), tasks) if not tasks[task].call}
        near -= self.tasks()
        if any(is_idle(task) or is_locked(task) for task in near):  # any task may free it
            near = {task for task, each in tasks.items() if not (each.call or task.done())}
        return any(is_working(task, tasks) and not is_idle(task) and self._counts(tasks[task], waited) for task in near)

    def _counts(self, branch: Branch, waited: float) -> bool:
        return waited < _BRIEFLY or any(
            each.path in self._callers for each in branch.lineage() if each.parent or each is branch
        )

    def forget_ended(self, tree: Tree) -> None:
        """A task may end without its lock, for example because it has found a token in a cache."""
        ended = {self._name_of(*each) for each in tree.marks.items()} - {*self._owing(tree).values()}
        for each in self._owed():
            if each.task in ended and each.key not in self.held:
                self._drop(each)

    def give_way(self, tree: Tree, *, for_good: bool) -> None:
        """Lets one task go out of turn. `for_good`: the replay is over, so it also forgets the arrivals that are missing."""
        for each in self._owed() if for_good else ():
            if each.key not in self.held:
                self._drop(each)
        owing = self._owing(tree)
        new = [key for key in self.held if key not in self._stored]
        needed = (key for key in new if any(each in owing for each in self.held[key].branch.lineage()))
        key = next(iter((*needed, *filter(self.held.__contains__, self._stored), *new)))
        if (stored := self._stored.get(key)) and stored.lock in self._lines:
            for each in [*takewhile(lambda each: each.key != key, self._lines[stored.lock].values())]:
                self._drop(each)
        self._let_go(key)
