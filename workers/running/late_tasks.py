"""Keeps a resume from going on without a task that is blocked on the way to its stored step.

Each row names its task. If that task has got past the step, a deploy has removed it. If the task is blocked, Rota cannot
tell yet. So the replay first waits (`shared_locks.py`). If it then passes the row, the attempt does nothing new until
that task has moved on, and fails if the task comes to the step after all. The lock may be free in the next attempt.

The exception is a task that the run itself blocks, because its tasks have come to a lock in another order. A retry would
not restore the order. So the others go on, but the handler must not give up on that task.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any, NamedTuple

from rota.sched.base.errors import Refused
from rota.workers.running.branches import awaited_tasks, is_idle, is_locked, waits_in
from rota.workers.running.shared_locks import shut_out, wants_lock

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable

    from rota.sched.model.steps import Step
    from rota.workers.running.step_timers import Timers
    from rota.workers.running.task_tree import Branch, Tree


class Lag(NamedTuple):
    """Why a task is late.

    step: the stored step that it may be on its way to.
    born: the number of the run's tasks when the replay went on without it.
    own: the run itself seems to block it.
    listens: it waits for an event or for items, and so may have nothing more to do.
    failed: a step has raised an error since.
    """

    step: str
    born: int
    own: bool
    listens: bool
    failed: bool = False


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

    def _blocked(self, row: Step, early: list[Any]) -> set[Any]:
        """The blocked tasks that may be on the way to a row.

        Work outside the steps can hand a step to a like task, and a deploy can rename its task. So those count at a lock.
        """
        tasks, kind = self._tree.branches, self._tree.kinds.get(next(iter(row.paths), -1))
        outside = {each.path: each for task, each in tasks.items() if not (each.call or task.done())}
        owner = outside.get(next((path for path in row.paths if path in self._tree.kinds), -1))
        awaited = [tasks[each] for each in awaited_tasks(owner.task(), tasks) if not tasks[each].call] if owner else []
        blocked = {each.task() for each in awaited if is_locked(each.task()) or is_idle(each.task())}
        alike = (each.task() for each in outside.values() if kind in (None, each.caller.kind))
        return blocked or {each.task() for each in self._timers.working(awaited)} or shut_out(alike, tasks, early)

    def _early(self, outcome: Step) -> list[Any]:
        """The tasks that may have a lock out of turn. Any other holder had it the first time, too, beside the blocked task."""
        punctual = () if self.passed else {each.task() for each in self._punctual(outcome)}
        return [task for task in self._tree.branches if not (task in punctual or task.done())]

    def awaits_lock(self, row: Step, outcome: Step) -> bool:
        """Whether something outside the run may keep a task from a call that had begun before an outcome."""
        blocked, tasks = self._blocked(row, early := self._early(outcome)), self._tree.branches
        others = (task for task, each in tasks.items() if not (each.call or task.done()))
        fed = any(waits_in(task, asyncio.Queue) and not wants_lock(task) for task in blocked)  # as by a rate limiter
        return fed or bool(blocked and (shut_out(blocked, early, early) or shut_out(others, tasks, tasks)))

    def go_on_without(self, row: Step, *, passes: bool) -> None:
        """Notes that the replay `passes` an outcome, or else lets new steps go first, for which its task may be waiting."""
        name, blocked = row.call_of or row.step_name, self._blocked(row, early := self._early(row))
        foreign = shut_out(blocked, early, early)
        for task in blocked:
            own = not passes or (wants_lock(task) and task not in foreign)
            lag = Lag(name, self._tree.born, own, is_idle(task) and not wants_lock(task))
            self._late.setdefault(branch := self._tree.branches[task].caller, lag)
            if not own:
                self._late[branch] = lag
                self._overtaken.add(name)
        if passes:
            self.passed.add(name)

    def _lags(self) -> list[tuple[Branch, Lag]]:
        alive = ((branch, lag) for branch, lag in self._late.items() if (task := branch.task()) and not task.done())
        self._late = {branch: lag for branch, lag in alive if lag.step not in self._reached}
        return [*self._late.items()]

    def note_error(self, failed: Branch) -> None:
        """A task of another kind may compensate for its error at once. After one in a like task, only a creator does."""
        for branch, lag in self._lags():
            theirs, its = {*failed.lineage()}, {*branch.lineage()}
            self._late[branch] = lag._replace(failed=True)
            if not {each.kind for each in theirs - its} & {each.kind for each in its}:
                self._overtaken.add(lag.step)

    def note_call(self, caller: Branch, name: str) -> None:
        if name in self._overtaken:
            self._left = self._left or name
        for branch, lag in self._lags() if self._late else ():
            origin = next((each for each in caller.lineage() if each.born <= lag.born), None)
            if origin is branch:
                del self._late[branch]
            elif lag.failed and origin in {*branch.lineage()}:
                self._overtaken.add(lag.step)

    def note_cancel(self, branch: Branch, *, again: bool) -> None:
        """`again`: the first time, a cancel has also met the task outside its steps."""
        lag = self._late.pop(branch, None)
        if lag and lag.step not in self._reached and not (again and (lag.listens or lag.own)):
            self._left = self._left or lag.step

    def left_out(self, *, returns: bool = False, replays: bool = False) -> Refused | None:
        """The error for a call, or for the handler's return."""
        for _, lag in () if replays else self._lags():
            if returns or lag.step in self._overtaken:
                self._left = self._left or lag.step
        if self._left is None:
            return None
        return Refused(
            f"this resume has given up on a task that a lock, a queue or other work has kept from its stored step {self._left!r}: "
            "retry or redrive the run when that task's way is free. If a deploy has changed the steps, take it back"
        )
