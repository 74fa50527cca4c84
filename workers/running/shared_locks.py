"""Holds a replay back while other runs have a lock or semaphore that its tasks need on the way to their stored steps.

Otherwise later outcomes would overtake these tasks, and a saga would forget what they have booked.
"""

from __future__ import annotations

import asyncio
import logging
import time
from typing import TYPE_CHECKING

from rota.sched.base.chance import CHANCE
from rota.sched.handlers.exceptions import Snooze
from rota.workers.running import branches
from rota.workers.running.branches import awaited_locks, entered, held_by

if TYPE_CHECKING:
    from collections.abc import Callable

    from rota.workers.running.branches import Branches

log = logging.getLogger("rota.workers.steps")

_OVERDUE = "the resume of run %s waits for a lock or semaphore that other runs hold: take it inside the step's function"
_STALLED: dict[SharedLocks, frozenset[object]] = {}
"""The tasks of the replays that are held back. They free no lock meanwhile."""
_PAUSE = 0.02


class SharedLocks:
    """The wait of one attempt. `halt` ends that attempt with an error."""

    def __init__(self, tasks: Branches, run: object, halt: Callable[[Exception], object]) -> None:
        self._tasks, self._run, self._halt, self._halted = tasks, run, halt, False

    async def wait(self, is_behind: Callable[[], bool]) -> bool:
        """Returns whether it has waited. If replays may be waiting for each other, this one makes way, and starts again later."""
        since, waited = time.monotonic(), False
        try:
            while not (self._halted or self._tasks.ended) and is_behind():
                own = self._tasks.look().tasks
                if not (holders := _holders(own)):
                    break
                if overdue := time.monotonic() - since > branches.PATIENCE:
                    since = time.monotonic()
                    log.warning(_OVERDUE, self._run)
                if (overdue or not holders.difference(*_STALLED.copy().values())) and any(map(held_locks, own)):
                    self._halted = True
                    self._halt(Snooze(1 + 4 * CHANCE.random()))
                    break
                _STALLED[self], waited = own, True
                await asyncio.sleep(_PAUSE)
                await self._tasks.settle()
        finally:
            _STALLED.pop(self, None)
        return waited


def _holders(own: frozenset[asyncio.Task[object]]) -> set[asyncio.Task[object]]:
    """The other tasks that have a lock for which one of these waits."""
    wanted = {id(lock) for task in own for lock in awaited_locks(task)}
    return {task for task in asyncio.all_tasks() - own if wanted and wanted & held_locks(task)}


def held_locks(task: asyncio.Task[object]) -> set[int]:
    locks = (each for each in entered(held_by(task)) if hasattr(type(each), "acquire"))
    return {*map(id, locks)} - {*map(id, awaited_locks(task))}
