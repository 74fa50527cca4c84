"""Holds a replay back while other runs have a lock or semaphore that its tasks need on the way to their stored steps.

Otherwise later outcomes would overtake these tasks, and a saga would forget what they have booked.
"""

from __future__ import annotations

import asyncio
import time
from typing import TYPE_CHECKING, Any

from rota.sched.base.chance import CHANCE
from rota.sched.handlers.exceptions import Snooze
from rota.workers.steps import log
from rota.workers.steps.tasks import branches
from rota.workers.steps.tasks.branches import entered, frames_of, held_by, is_idle, is_locked, waits_in
from rota.workers.steps.tasks.task_marks import attributes, is_app

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable

    from rota.workers.steps.tasks.branches import Branches


_OVERDUE = (
    "the resume of run %s waits for a lock, semaphore or queue on the way to a stored step. Unless a deploy has changed the "
    "handler, other runs probably hold it: take it inside the step's function"
)
_STALLED: dict[SharedLocks, frozenset[object]] = {}
"""The tasks of the replays that are held back. They free no lock meanwhile."""
_PAUSE = 0.02

Gate = tuple[object, frozenset[int]]
"""A function or context manager of the app that calls `acquire`, or the `get` of a pool, with the locks in its variables."""


class SharedLocks:
    """The wait of one attempt. `halt` ends that attempt with an error. `held` returns the tasks that Rota itself holds back."""

    def __init__(
        self, tasks: Branches, run: object, halt: Callable[[Exception], object], held: Callable[[], set[Any]] = set
    ) -> None:
        self._tasks, self._run, self._halt, self._held, self.halted = tasks, run, halt, held, False
        self._outlasted = False
        """Whether a wait has used up its patience. A wrong guess at a holder may delay the replay only once."""

    async def wait(self, is_behind: Callable[[], bool], is_shut_out: Callable[[], bool] = bool) -> bool:
        """Returns whether it has waited. If replays may be waiting for each other, this one makes way, and starts again later.

        is_shut_out: whether to wait even if no holder is in sight.
        """
        since, waited = time.monotonic(), False
        try:
            while not (self.halted or self._tasks.ended) and is_behind():
                began, own = time.thread_time(), self._tasks.look().tasks
                users = _holders(waiters := own - self._held(), guesses=not self._outlasted)
                holders = users - own
                if not holders and (self._outlasted or not is_shut_out()):
                    break
                if overdue := time.monotonic() - since > branches.PATIENCE:
                    since, self._outlasted = time.monotonic(), True
                    log.warning(_OVERDUE, self._run)
                stuck = (
                    _holders(waiters, guesses=False) - own
                    if overdue
                    else not holders.difference(*_STALLED.copy().values())
                )
                if holders and stuck and (users & own or any(map(held_locks, own))):
                    self.halted = True
                    self._halt(Snooze(1 + 4 * CHANCE.random()))
                    break
                _STALLED[self], waited = own, True
                # The searches of all stalled replays together must leave the holders most of the loop's time.
                await asyncio.sleep(min(max(_PAUSE, 4 * len(_STALLED) * (time.thread_time() - began)), 2))
                await self._tasks.settle()
        finally:
            _STALLED.pop(self, None)
        return waited


def wants_lock(task: Any) -> bool:
    """Whether a task waits for a lock, a condition or a pool. A queue is no pool if the task's only function never fills it."""
    if not is_idle(task) or is_locked(task):
        return is_locked(task)
    codes = [each.f_code for each in frames_of(task) if is_app(each)]
    pooled = len(codes) != 1 or not {"put", "put_nowait"}.isdisjoint(codes[0].co_names)
    pooled = pooled and not any(each.f_code.co_name == "_wait_for_one" for each in frames_of(task))  # `as_completed`
    return waits_in(task, asyncio.Condition) or (pooled and waits_in(task, asyncio.Queue))


def shut_out(tasks: Iterable[Any], holders: Collection[Any], suspects: Collection[Any]) -> set[asyncio.Task[Any]]:
    """The tasks that wait for a lock or pool, unless one of `holders` has it, or one of `suspects` is inside its gate."""
    gates = {task: _awaited_gate(task) for task in tasks if wants_lock(task)}
    held = {lock for task in holders for lock in held_locks(task)} if gates else set()
    passed = {gate for gate in {*gates.values()} if gate and any(_is_inside(task, {gate}) for task in suspects)}
    return {task for task, gate in gates.items() if not (gate in passed or held & _awaited_locks(task))}


def _holders(waiters: Collection[asyncio.Task[Any]], *, guesses: bool) -> set[asyncio.Task[Any]]:
    """The tasks that have a lock for which one of these waits. A guess adds those that are inside the same gate."""
    locks = {lock for task in waiters for lock in _awaited_locks(task)}
    gates = {gate for task in waiters if guesses and (gate := _awaited_gate(task))}
    tasks = asyncio.all_tasks() if locks or gates else ()
    return {task for task in tasks if locks & held_locks(task) or (gates and _is_inside(task, gates))}


def _awaited_locks(task: asyncio.Task[Any]) -> set[int]:
    """The lock or semaphore for which a task waits, with the objects that wrap it."""
    return {id(each.f_locals.get("self")) for each in frames_of(task) if not is_app(each)} if is_locked(task) else set()


def held_locks(task: asyncio.Task[Any]) -> set[int]:
    return {id(each) for each in entered(held_by(task)) if _is_lock(each)} - _awaited_locks(task)


def _is_lock(value: object) -> bool:
    return hasattr(type(value), "acquire") or issubclass(type(value), asyncio.Queue)


def _gate(place: object, values: Iterable[object]) -> Gate:
    near = (each for value in values for each in (value, *attributes(value).values()))
    return place, frozenset(id(each) for each in near if _is_lock(each))


def _awaited_gate(task: Any) -> Gate | None:
    inner = [each for each in held_by(task) if type(each) is asyncio.Task] if _is_in_wait_for(task) else []
    frames = [frame for each in (task, *inner[:1]) for frame in frames_of(each)]
    names = [each.f_code.co_name for each in frames]
    if not (any(is_locked(each) or is_idle(each) for each in (task, *inner)) and {"acquire", "get"} & {*names}):
        return None
    if entry := next((each for each in frames if is_app(each) and each.f_code.co_name == "__aenter__"), None):
        manager = entry.f_locals.get(entry.f_code.co_varnames[0])
        return _gate(type(manager), attributes(manager).values())
    last = max((n for n, each in enumerate(frames) if is_app(each) and names[n] != "acquire"), default=None)
    if last is None or names[last + 1 : last + 2] == ["__aenter__"]:  # `held_locks` sees those holders
        return None
    return _gate(frames[last].f_code, frames[last].f_locals.values())


def _is_in_wait_for(task: Any) -> bool:
    return any(each.f_code.co_name == "wait_for" for each in frames_of(task)[-1:])


def _is_inside(task: asyncio.Task[Any], gates: set[Gate]) -> bool:
    places, managers = {place for place, _ in gates}, [*entered(held_by(task))]
    frames = (*frames_of(task), *(getattr(attributes(each).get("gen"), "ag_frame", None) for each in managers))
    found = {_gate(type(each), attributes(each).values()) for each in managers if type(each) in places}
    found |= {_gate(each.f_code, each.f_locals.values()) for each in frames if each and each.f_code in places}
    return bool(found & gates - {_awaited_gate(task)})
