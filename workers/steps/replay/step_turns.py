"""Lines up the new outcomes of an async handler, so that a step which commits writes does not lose a race.

Nothing can stop a commit. If a signal won the race meanwhile, the handler would refund an order that the step has
shipped. So each call without writes leaves free turns before its own, and a commit overtakes it with one of those.
A commit cannot simply wait for that call, because its open transaction may hold a lock which the call needs.
"""

from __future__ import annotations

import asyncio
import time
from contextvars import Context
from typing import TYPE_CHECKING

from rota.workers.commits.transaction import TURN
from rota.workers.steps.tasks.branches import LOOK_SECONDS

if TYPE_CHECKING:
    from collections.abc import Collection

    from rota.workers.steps.replay.call_state import CallState
    from rota.workers.steps.tasks.branches import Branches

_SPARE, _HIGHEST = 8, 2**30
"""The free turns for steps that have yet to begin, and the turn above which none stay free. Postgres stores 32 bits."""
_HEAD_START, _HEAD_START_WITH_LOCKS = 1.0, 0.05
"""The seconds for which a commit or an outcome lets a wait ask the store, so that a signal which has already come wins."""
_HELD, _HELD_WITH_LOCKS = 5.0, 1.0
"""The seconds after which a commit begins although a cancel may be on its way."""


class Turns:
    """The calls of one attempt that have taken a turn and have not returned. `calls` are all those in progress."""

    def __init__(self, tasks: Branches, calls: Collection[CallState]) -> None:
        self._tasks, self._calls = tasks, calls
        self.line: list[CallState] = []
        """Sorted by turn. Threads change it, too, under TURN."""
        self.overtaken: set[CallState] = set()
        """No new step begins before these have returned. Otherwise a loop of steps could keep overtaking a signal."""
        self._reaction: asyncio.Task[None] | None = None
        self._returned = False

    def take(self, call: CallState, highest: int, seen: int) -> int:
        """Puts a call in line, and returns its turn. The caller holds TURN."""
        if call.writes and not call.inserted and (rival := self._rival()) and rival.free and rival.free[0] > seen:
            turn, rival.free = rival.free[0], rival.free[1:]
            self.line.insert(self.line.index(rival), call)
            self.overtaken.add(rival)
            return turn
        room = 0 if call.writes or call.inserted or highest > _HIGHEST else len(self._calls) + _SPARE
        call.free, call.turn_at = range(highest + 1, highest + 1 + room), time.monotonic()
        self.line.append(call)
        return seen if call.inserted else call.free.stop

    def leave(self, call: CallState) -> None:
        """Gives up a call's turn. The caller holds TURN."""
        self.line.remove(call)
        self.overtaken.discard(call)
        if self.line and (first := self.line[0].first):
            first.set()

    def _rival(self) -> CallState | None:
        return next((call for call in self.line if not call.writes), None)

    def _awaits_cancel(self) -> bool:
        waits = (call for call in tuple(self._calls) if call.signals is not None)  # also those without a turn
        return any(call.cancelled and not call.writes for call in (*self.line, *waits))

    def holds_back(self, since: float, *, locks: bool) -> bool:
        """Whether a step whose function has returned at `since` must not commit writes yet. The caller holds TURN."""
        rival, waited = self._rival(), time.monotonic() - since
        if (self._reaction and not self._reaction.done()) or self._awaits_cancel() or (rival and not rival.free):
            return waited < (_HELD_WITH_LOCKS if locks else _HELD)
        asking = any(call.signals is not None and call.turn_at < since for call in self.line)
        return asking and waited < (_HEAD_START_WITH_LOCKS if locks else _HEAD_START)

    def awaits_follower(self, call: CallState) -> bool:
        """Whether a wait must not return yet, because one that has begun together with it has no turn.

        Otherwise the handler's next step could overtake a signal that has already come.
        """
        recent = call.has_asked and time.monotonic() - call.turn_at < _HEAD_START
        return recent and any(each.ahead for each in tuple(self._calls))

    async def until_first(self, call: CallState) -> None:
        while self.line[0] is not call:
            call.first = asyncio.Event()
            await call.first.wait()

    def let_return(self, call: CallState) -> bool:
        """Holds back commits until the handler has reacted to a call. Returns False if one has just overtaken it."""
        with TURN:
            if self.line[0] is not call:
                return False
            call.free = range(0)
            if not call.writes and len(self._calls) > 1:
                self._returned = True
                if not self._reaction or self._reaction.done():
                    self._reaction = self._tasks.loop.create_task(self._await_reaction(), context=Context())
        return True

    async def _await_reaction(self) -> None:
        """The reaction lasts until cancelled calls have returned, because the winning task may await them."""
        while self._returned:
            self._returned = False
            await self._tasks.settle()
            if self._awaits_cancel():
                self._returned = True
                await asyncio.sleep(LOOK_SECONDS / 5)
