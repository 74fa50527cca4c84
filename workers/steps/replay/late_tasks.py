"""Keeps a resume from going on without a task that is blocked on the way to its stored step.

Each row names its task. If that task has got past the step, a deploy has removed it. If the task is blocked, Rota does not
know yet. So the replay first waits (`shared_locks.py`). If it then passes the row, the attempt does nothing new until
that task has moved on, and fails if the task comes to the step after all. The lock may be free in the next attempt.

The exception is a task that works, or that the run itself blocks because its tasks have come to a lock in another order.
A retry would not restore the order. So the others go on, but the handler must not give up on that task.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any, NamedTuple

from rota.sched.base.errors import Refused
from rota.workers.steps.replay.shared_locks import shut_out, wants_lock
from rota.workers.steps.tasks.branches import awaited_tasks, frames_of, is_idle, is_locked, is_working, waits_in

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable

    from rota.sched.model.steps import Step
    from rota.workers.steps.replay.step_timers import Timers
    from rota.workers.steps.tasks.task_tree import Branch, Tree


class Lag(NamedTuple):
    """Why a task is late.

    step: the stored step that it may be on its way to.
    born: the number of the run's tasks when the replay went on without it.
    idle: it may just have nothing more to do (`_has_drained`).
    alarmed: the tasks that have seen a step fail since, and may compensate without it.
    """

    step: str
    born: int
    idle: bool
    alarmed: set[Branch]


class LateTasks:
    """The late tasks of one attempt in one event loop.

    reached: the names of the attempt's calls.
    punctual: returns the tasks whose calls had begun before an outcome the first time, too.
    """

    def __init__(
        self, tree: Tree, timers: Timers, reached: Collection[str], punctual: Callable[[Step], Iterable[Branch]]
    ) -> None:
        self._tree, self._timers, self._reached, self._punctual = tree, timers, reached, punctual
        self._late: dict[Branch, Lag] = {}
        self.passed: set[str] = set()
        self._overtaken: set[str] = set()
        """The calls that the replay has passed, and those of them to which no task may come any more."""
        self._left: str | None = None
        self._shuffled = False
        """Whether a task has come to a step that another one had the first time."""

    def _blocked(self, row: Step, early: list[Any]) -> set[Any]:
        """The blocked tasks that may be on the way to a row.

        Work outside the steps can hand a step to a task of the same kind, and a deploy can rename its task. So such tasks
        count, too, if they wait for a lock.
        """
        tasks, kind = self._tree.branches, self._tree.kinds.get(next(iter(row.paths), -1))
        outside = {each.path: each for task, each in tasks.items() if not (each.call or task.done())}
        owner = outside.get(next((path for path in row.paths if path in self._tree.kinds), -1))
        awaited = [tasks[each] for each in awaited_tasks(owner.task(), tasks) if not tasks[each].call] if owner else []
        alike = [each.task() for each in outside.values() if kind in (None, each.caller.kind)]
        others = (task for task in alike if self._shuffled and is_idle(task) and not waits_in(task, asyncio.Queue))
        waiting = (*(each.task() for each in awaited), *others)
        blocked = {task for task in waiting if is_locked(task) or (is_idle(task) and is_working(task, tasks))}
        blocked = blocked or {each.task() for each in self._timers.working(awaited)}
        return blocked or ({*filter(wants_lock, alike)} if self._shuffled else shut_out(alike, tasks, early))

    def _early(self, outcome: Step) -> list[Any]:
        """The tasks that may have a lock out of turn. Any other holder has shared it with the blocked task the first time, too."""
        punctual = () if self.passed else {each.task() for each in self._punctual(outcome)}
        return [task for task in self._tree.branches if not (task in punctual or task.done())]

    def _unexplained(self, blocked: Iterable[Any], holders: Collection[Any], early: list[Any]) -> set[Any]:
        """The tasks at a lock or queue, without those that a task of the same kind or another holder in this run blocks."""
        tasks = self._tree.branches
        calling = {each for task in early if tasks[task].call for each in tasks[task].lineage()}
        kinds = {each.kind for each in calling if each.parent}
        rest = [task for task in blocked if tasks[task].caller.kind not in kinds and not _has_drained(tasks[task])]
        fed = {task for task in rest if waits_in(task, asyncio.Queue) and not wants_lock(task)}  # as by a rate limiter
        return fed | shut_out(rest, holders, early)

    def awaits_lock(self, row: Step, outcome: Step) -> bool:
        """Whether something outside the run may keep a task from a call that had begun before an outcome."""
        blocked, tasks = self._blocked(row, early := self._early(outcome)), self._tree.branches
        others = (task for task, each in tasks.items() if not (each.call or task.done()) and wants_lock(task))
        return bool(blocked and (self._unexplained(blocked, early, early) or self._unexplained(others, tasks, early)))

    def go_on_without(self, row: Step, *, passes: bool) -> None:
        """Notes that the replay `passes` an outcome, or else lets new steps or a timeout go first, for which its task may be waiting."""
        name, blocked = row.name, self._blocked(row, early := self._early(row))
        tasks = self._tree.branches
        at_event = any(is_idle(task) and not (wants_lock(task) or waits_in(task, asyncio.Queue)) for task in blocked)
        if passes and (at_event or self._unexplained(blocked, tasks, early)):
            self._overtaken.add(name)
        for branch in (tasks[task] for task in blocked):
            if branch.caller not in self._late or name in self._overtaken:
                self._late[branch.caller] = Lag(name, self._tree.born, _has_drained(branch), set())
        if passes:
            self.passed.add(name)

    def _lags(self) -> list[tuple[Branch, Lag]]:
        for branch, lag in [*self._late.items()]:
            if lag.step in self._reached or not (task := branch.task()) or task.done():
                del self._late[branch]
                if lag.alarmed and not (lag.idle or lag.step in self._reached):  # it may have stopped for that error
                    self._left = self._left or lag.step
        return [*self._late.items()]

    def note_error(self, failed: Branch) -> None:
        """A task of the same kind reacts only to its own item, and a loop over `as_completed` expects any order."""
        for branch, lag in self._lags():
            theirs, its = {*failed.lineage()}, {*branch.lineage()}
            if not {each.kind for each in theirs - its} & {each.kind for each in its}:
                lag.alarmed.update(theirs)
            elif not branch.watchers("as_completed.", "_AsCompletedIterator."):
                lag.alarmed.update(theirs & its)

    def note_call(self, caller: Branch, name: str, row: Step | None) -> None:
        self._shuffled = self._shuffled or bool(row and row.tasks and row.paths[0] != caller.path)
        if name in self._overtaken:
            self._left = self._left or name
        for branch, lag in self._lags() if self._late else ():
            origin = next((each for each in caller.lineage() if each.born <= lag.born), None)
            if origin is branch:
                del self._late[branch]
            elif origin in lag.alarmed:
                self._overtaken.add(lag.step)

    def note_cancel(self, branch: Branch, *, again: bool) -> None:
        """`again`: the first time, a cancel has also met the task outside its steps."""
        lag = self._late.pop(branch, None)
        if lag and lag.step not in self._reached and not (again and lag.idle):
            self._left = self._left or lag.step

    def left_out(self, *, final: bool = False, replays: bool = False) -> Refused | None:
        """The error for a call, or for the handler's return.

        final: no task may be late. That holds at the return, and at a new step of a task that the handler had cancelled,
            which may have taken the lock at which that cancel met it.
        """
        for _, lag in () if replays else self._lags():
            if (final and not lag.idle) or lag.step in self._overtaken:
                self._left = self._left or lag.step
        if self._left is None:
            return None
        return Refused(
            f"this resume has given up on a task that a lock, a queue or other work has kept from its stored step {self._left!r}: "
            "retry or redrive the run when that task's way is free. If a deploy has changed the steps, take it back"
        )


def _has_drained(branch: Branch) -> bool:
    """Whether a task has replayed steps, and now waits at a queue in a function that marks its items as done."""
    task: Any = branch.task()
    marks = any("task_done" in each.f_code.co_names for each in frames_of(task)[-2:-1])
    return branch.replays and marks and waits_in(task, asyncio.Queue)
