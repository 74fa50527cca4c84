"""Lets the tasks of a resume come to a lock or semaphore of asyncio in the order in which their stored steps have begun.

Work outside the steps takes another time at each resume. A task that overtook another on the way to a lock would find
other data behind it, and might book what it had skipped. So it waits before the lock, but only for tasks that are at work.
"""

from __future__ import annotations

import asyncio
import inspect
import math
from collections import deque
from contextlib import suppress
from contextvars import Context
from itertools import islice
from typing import TYPE_CHECKING, Any, NamedTuple

from rota.sched.base.errors import RotaError
from rota.sched.store.common.steps import keeping_steps, stored_steps
from rota.workers.running import branches
from rota.workers.running.branches import LOOK_SECONDS, awaited_tasks, is_idle, is_working

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable, Iterator

    from rota.sched.model.steps import Step
    from rota.workers.attempts.attempt import Attempt
    from rota.workers.commits.connection_pools import Pools
    from rota.workers.running.task_tree import Branch, Tree

_AHEAD = 300
"""The number of stored calls that Rota looks ahead. The tasks of later ones follow in the order of their arrival."""


class _Waiter(NamedTuple):
    path: int
    lock: object
    turn: asyncio.Future[None]


class LockOrder:
    """The tasks of one attempt in one event loop that wait before a lock."""

    def __init__(self, tree: Tree, attempt: Attempt, pools: Pools) -> None:
        self._tree, self._attempt, self._pools = tree, attempt, pools
        self._rows: deque[tuple[Step, list[int]]] | None = None
        self._waiters: list[_Waiter] = []
        self._admitted: set[tuple[int, int, float]] = set()
        """The path of each task that has come to a lock, the lock's id, and the number of the task's next call."""
        self._early: list[tuple[int, object]] = []
        """The same for the tasks that have come before the rows were read."""
        self._giver: asyncio.Task[None] | None = None

    def enter(self, lock: object, acquire: Callable[[], Awaitable[bool]]) -> Awaitable[bool]:
        path, steps = self._tree.current().path, self._attempt.steps
        if self._rows is None and steps and steps.stored is not None:
            self._keep(steps.stored.values())
        if self._rows is None:
            inside = {each for each, its in self._early[:_AHEAD] if its is lock}
            others = (each for each in islice(self._tree.branches.values(), _AHEAD) if each.path not in inside)
            if not (self._giver or any(map(self._is_at_work, others))):
                self._early.append((path, lock))
                return acquire()
        elif not self._giver and self._admit(path, lock, self._next_numbers()):
            return acquire()
        return self.acquire(path, lock, acquire)

    async def acquire(self, path: int, lock: object, acquire: Callable[[], Awaitable[bool]]) -> bool:
        """It has the name of the lock's method, because that names the task of a `wait_for` on Python 3.11."""
        self._waiters.append(waiter := _Waiter(path, lock, self._tree.loop.create_future()))
        self._giver = self._giver or self._tree.loop.create_task(self._give_turns(), context=Context())
        await asyncio.shield(waiter.turn)  # unlike a plain future, this counts as work, for which the replay waits
        return await acquire()

    def _keep(self, rows: Iterable[Step]) -> None:
        self._rows = deque((row, row.paths) for row in sorted(rows, key=lambda row: row.number) if row.tasks)
        numbers = self._next_numbers()
        self._admitted.update((path, id(lock), numbers.get(path, math.inf)) for path, lock in self._early)

    def _next_numbers(self) -> dict[int, int]:
        """The number of each task's next stored call, in rising order. A creator stands in for a task that has yet to start."""
        steps, numbers = self._attempt.steps, dict[int, int]()
        reached, seen = (steps.occurrences, steps.seen) if steps else ((), 0)

        def is_over(row: Step) -> bool:
            return (row.call_of or row.step_name) in reached or bool(row.ended_at and row.seen_at < seen)

        while self._rows and is_over(self._rows[0][0]):
            self._rows.popleft()
        for row, paths in islice(self._rows or (), _AHEAD):
            if not is_over(row):
                numbers.setdefault(next(filter(self._tree.kinds.__contains__, paths), -1), row.number)
        return numbers

    def _is_at_work(self, branch: Branch) -> bool:
        tree, steps = self._tree, self._attempt.steps
        calling = steps.branches.calls if steps and steps.branches else ()
        if (own := branch.task()) is None or own is asyncio.current_task() or len(branch.tasks) > _AHEAD:
            return False
        tasks = [*_begun(awaited_tasks(own, tree.branches) - {asyncio.current_task()})]
        working = (
            tree.branches[task]
            for task in tasks
            if (task is own or branch.parent) and task not in calling
            if not is_idle(task) and is_working(task, tree.branches)
        )
        return any(tree.listener.working(working) if tree.listener else working)

    def _admit(self, path: int, lock: object, numbers: dict[int, int]) -> bool:
        number = numbers.get(path, math.inf)
        earlier = (each for each, n in numbers.items() if n < number and (each, id(lock), n) not in self._admitted)
        if any(map(self._is_at_work, filter(None, map(self._tree.by_path.get, earlier)))):
            return False
        if path in numbers:
            self._admitted.add((path, id(lock), number))
        return True

    async def _read(self) -> list[Step]:
        with suppress(RotaError):  # the first step reports that
            return await self._pools.arun(stored_steps(keeping_steps(self._pools.store), self._attempt.run.key))
        return []

    async def _give_turns(self) -> None:
        """Gives up before the replay's patience ends, because a task at work may be polling for one that waits here."""
        clock = self._tree.loop.time
        try:
            if self._rows is None:
                self._keep(await self._read())
            since = clock()
            while self._waiters and not self._attempt.over and clock() - since < branches.PATIENCE / 3:
                numbers = self._next_numbers()
                self._waiters.sort(key=lambda each: numbers.get(each.path, math.inf))
                while self._waiters and self._admit(*self._waiters[0][:2], numbers):
                    self._waiters.pop(0).turn.set_result(None)
                    since = clock()
                await asyncio.sleep(LOOK_SECONDS / 5 if clock() - since < LOOK_SECONDS else LOOK_SECONDS)
        finally:
            if self._waiters:
                self._rows = deque()
            for waiter in self._waiters:
                waiter.turn.set_result(None)
            self._waiters, self._giver = [], None


def _begun(tasks: Iterable[Any]) -> Iterator[Any]:
    for task in tasks:
        if not (inspect.iscoroutine(coro := task.get_coro()) and inspect.getcoroutinestate(coro) == "CORO_CREATED"):
            yield task
