"""Holds a replay back while other runs have a lock or semaphore that its tasks need on the way to their stored steps.

Otherwise later outcomes would overtake these tasks, and a saga would forget what they have booked.
"""

from __future__ import annotations

import asyncio
import gc
import logging
import time
from itertools import islice
from types import FunctionType, ModuleType
from typing import TYPE_CHECKING, Any

from rota.sched.apps.app import App
from rota.sched.base.chance import CHANCE
from rota.sched.handlers.callables import is_of_app
from rota.sched.handlers.context import CURRENT
from rota.sched.handlers.exceptions import Snooze
from rota.workers.running import branches
from rota.workers.running.branches import entered, frames_of, held_by, is_idle, is_locked
from rota.workers.running.task_ties import attributes
from rota.workers.running.task_tree import is_app
from rota.workers.runtime.left_tasks import variables_of

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable, Iterator

    from rota.workers.running.branches import Branches

log = logging.getLogger("rota.workers.steps")

_OVERDUE = "the resume of run %s waits for a lock or semaphore that other runs hold: take it inside the step's function"
_STALLED: dict[SharedLocks, frozenset[object]] = {}
"""The tasks of the replays that are held back. They free no lock meanwhile."""
_PAUSE = 0.02
_DEPTH, _MOST_PARTS = 7, 10_000
"""The search for a shared lock follows this many references in a row, and opens this many objects at each depth."""
_MACHINERY = {"builtins", "asyncio", "_asyncio", "_contextvars", "anyio", "uvloop", "rota"}

Gate = tuple[object, frozenset[int]]
"""A function or context manager of the app that calls `acquire`, or the `get` of a pool, with the locks in its variables."""


class SharedLocks:
    """The wait of one attempt. `halt` ends that attempt with an error."""

    def __init__(self, tasks: Branches, run: object, halt: Callable[[Exception], object]) -> None:
        self._tasks, self._run, self._halt, self.halted = tasks, run, halt, False
        self.outlasted = False
        """Whether a wait has used up its patience. A wrong guess at a holder may delay the replay only once."""
        self._shared: dict[int, tuple[object, bool]] = {}
        """Whether other runs can reach a lock, by its id. Keeping the lock keeps that id its own."""

    async def wait(self, is_behind: Callable[[], bool]) -> bool:
        """Returns whether it has waited. If replays may be waiting for each other, this one makes way, and starts again later."""
        since, waited = time.monotonic(), False
        try:
            while not (self.halted or self._tasks.ended) and is_behind():
                own = self._tasks.look().tasks
                users = _holders(own, guesses=not self.outlasted)
                holders = users - own
                if not holders and (self.outlasted or not any(map(self.is_at_shared, self.shut_out(own)))):
                    break
                if overdue := time.monotonic() - since > branches.PATIENCE:
                    since, self.outlasted = time.monotonic(), True
                    log.warning(_OVERDUE, self._run)
                stuck = (
                    _holders(own, guesses=False) - own if overdue else not holders.difference(*_STALLED.copy().values())
                )
                if holders and stuck and (users & own or any(map(held_locks, own))):
                    self.halted = True
                    self._halt(Snooze(1 + 4 * CHANCE.random()))
                    break
                _STALLED[self], waited = own, True
                await asyncio.sleep(_PAUSE)
                await self._tasks.settle()
        finally:
            _STALLED.pop(self, None)
        return waited

    def shut_out(self, own: Collection[asyncio.Task[Any]]) -> set[asyncio.Task[Any]]:
        """The tasks that wait for a lock, queue or event, unless a task of this run seems to hold it."""
        waiters = (task for task in own if task not in self._tasks.calls and (is_locked(task) or is_idle(task)))
        gates = {task: _awaited_gate(task) for task in waiters}
        held = {lock for task in own for lock in held_locks(task)} if gates else set()
        passed = {gate for gate in {*gates.values()} if gate and any(_is_inside(task, {gate}) for task in own)}
        return {task for task, gate in gates.items() if not (gate in passed or held & _awaited_locks(task))}

    def is_at_shared(self, task: Any) -> bool:
        """Whether a task waits for a lock or pool that lies in the app's globals, or that a task of another run knows."""
        if task in self._tasks.calls or not (is_locked(task) or (is_idle(task) and not _only_listens(task))):
            return False
        owners = (each.f_locals.get("self") for each in frames_of(task) if not is_app(each))
        if (lock := next(filter(_is_lock, owners), None)) is None:
            return False
        if id(lock) not in self._shared:
            self._shared[id(lock)] = lock, id(lock) in _around(self._shared_variables())
        return self._shared[id(lock)][1]

    def _shared_variables(self) -> Iterator[object]:
        for task in asyncio.all_tasks():
            foreign = not getattr(variables_of(task).get(CURRENT), "idempotency_key", "").startswith(str(self._run))
            for frame in filter(is_app, frames_of(task)):
                yield from map(frame.f_globals.get, frame.f_code.co_names)
                yield from frame.f_locals.values() if foreign else ()


def _around(values: Iterable[object]) -> dict[int, object]:
    """Some values, and the nearest objects that they contain."""
    found = new = {id(each): each for each in values}
    found |= {id(vars(each)): vars(each) for each in new.values() if type(each) is ModuleType}
    for _ in range(_DEPTH):
        parts = gc.get_referents(*islice(filter(_is_container, new.values()), _MOST_PARTS))
        for getter in (each for each in new.values() if type(each) is FunctionType and is_of_app(each.__code__)):
            parts += map(getter.__globals__.get, getter.__code__.co_names)
            parts += gc.get_referents(*getter.__closure__ or ())
        new = {id(each): each for each in filter(gc.is_tracked, parts) if id(each) not in found}
        found |= new
    return found


def _is_container(value: Any) -> bool:
    """False for tasks, frames and functions, which would lead to the variables of the run itself."""
    if issubclass(kind := type(value), dict | list | tuple):
        return kind not in (dict, list, tuple) or len(value) <= 10 * _MOST_PARTS
    return kind in (type, App) or str(kind.__module__).partition(".")[0] not in _MACHINERY


def _only_listens(task: Any) -> bool:
    """Whether a task reads a queue in a function that neither gives tokens back nor calls a step."""
    codes = [each.f_code for each in frames_of(task) if is_app(each)]
    return len(codes) == 1 and not {"put", "put_nowait", "astep"}.intersection(codes[0].co_names)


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
