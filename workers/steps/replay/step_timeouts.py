"""Keeps a handler's timeouts apart from the commits of its steps.

Nothing can stop a commit. If a timeout cancelled a step during its commit, the handler would refund an order that the
step has shipped. So a timeout waits until the handler has got such results, and no new call begins meanwhile. In turn,
no commit begins between a timeout and the arrival of its cancel.
"""

from __future__ import annotations

import asyncio
import time
from contextvars import Context, copy_context
from functools import partial
from typing import TYPE_CHECKING

from rota.workers.commits.transaction import TURN
from rota.workers.steps.tasks.branches import LOOK_SECONDS

if TYPE_CHECKING:
    from collections.abc import Callable

    from rota.workers.steps.tasks.branches import Branches

LOCK_SECONDS = 5.0
"""While another step runs, a timeout waits only this long. That step may hold a lock which the commit needs."""


class Timeouts:
    """The due timeouts of one attempt. `steps` says for each running step whether its commit has begun."""

    def __init__(self, tasks: Branches, steps: Callable[[], list[bool]]) -> None:
        self._tasks, self._steps = tasks, steps
        self._due: list[Callable[[], None]] = []
        self.pending: asyncio.Task[None] | None = None
        """Ends once all due timeouts have fired, and the handler has reacted to them."""
        self.firing = False
        """Whether a cancel may be on its way to a step. It becomes true only under TURN."""

    def fire(self, callback: Callable[[], None]) -> None:
        self._due.append(partial(copy_context().run, callback))
        if not self.pending:
            self._begin_firing()
            self.pending = self._tasks.loop.create_task(self._fire_later(), context=Context())

    def _begin_firing(self, *, late: bool = False) -> bool:
        with TURN:
            steps = self._steps()
            self.firing = not any(steps) or (late and not all(steps))
        return self.firing

    async def _fire_later(self) -> None:
        """Fires each timeout only after the handler has reacted to the event before it, as a replay does."""
        limit = time.monotonic() + LOCK_SECONDS
        try:
            while True:
                await self._tasks.settle()
                if not self._due:
                    return
                if self._begin_firing(late=time.monotonic() > limit):
                    self._tasks.loop.call_soon(self._due.pop(0))
                else:
                    await asyncio.sleep(LOOK_SECONDS)
        finally:
            self.pending, self.firing = None, False
