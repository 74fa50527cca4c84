"""Gives an async handler the outcomes of its steps in the same order, the first time and at each resume.

So a race has the same winner each time. A step takes its *turn*, a rising number, just before it stores its outcome.
The handler gets new outcomes by their turns, and a resume replays the stored ones by the same numbers.

A timer of asyncio, such as that of `asyncio.timeout`, also takes part in races. A resume is faster than the first
call, so its timers would fire at other places. Rota therefore stores which timers have fired between which outcomes.
A resume fires those at once, and holds back the other timeouts until the replay is over.
"""

from __future__ import annotations

import asyncio
import heapq
import json
import math
import time
from collections import Counter, OrderedDict
from contextvars import Context
from dataclasses import dataclass
from functools import partial
from itertools import count
from typing import TYPE_CHECKING, Any

from rota.workers.running import branches
from rota.workers.running.branches import LOOK_SECONDS, hops

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Sequence

    from rota.sched.model.policy import Retry
    from rota.sched.model.steps import Step
    from rota.workers.running.branches import Branches

_SLEEP = "_set_result_unless_cancelled"
"""The callback of the timer of `asyncio.sleep`."""


@dataclass(eq=False)
class Call:
    """A call of a step or wait, from its begin until it returns to the handler.

    signals: None for a step that calls a function.
    stored: its result or wait in the store.
    row: the stored row of this call, which has its checkpoint and its error (`sched/model/steps.py`).
    occurrence: how often the handler has called a step of this name in this attempt.
    attempts: how often its function has failed.
    settling: it has taken a turn, and has not returned.
    first: set once the calls with earlier turns have returned.
    order: None unless the call is one of an async handler's tasks.
    """

    name: str
    task: asyncio.Task[Any] | None
    signals: Sequence[str] | None = None
    retry: Retry | None = None
    stored: Step | None = None
    row: Step | None = None
    occurrence: int = 0
    number: int = 0
    after_turn: int = 0
    attempts: int = 0
    turn: int = 0
    settling: bool = False
    first: asyncio.Event | None = None
    awaited: bool = False
    order: Order | None = None

    def __post_init__(self) -> None:
        self._cancels = self.task.cancelling() if self.task else 0

    @property
    def cancelled(self) -> bool:
        """Whether its task was cancelled during the call."""
        return self.task is not None and self.task.cancelling() > self._cancels

    @property
    def outcome(self) -> Step | None:
        """The stored row that the call replays."""
        return next((each for each in (self.row, self.stored) if each and each.ended_at), None)


class Order:
    """The order of one attempt.

    fired: is called with the label of each timer that fires after the replay.
    arrange: sorts new calls that begin together.
    """

    def __init__(
        self, tasks: Branches, fired: Callable[[str], None], arrange: Callable[[list[Call]], Awaitable[list[Call]]]
    ) -> None:
        self._branches, self._fired, self._arrange = tasks, fired, arrange
        self._loop: Any = asyncio.get_running_loop()
        self._todo: OrderedDict[str, Step] | None = None
        """The stored outcomes and timers that are not replayed yet. None until they are read."""
        self._places: dict[str, int] = {}
        self._line: list[tuple[float, int, Call, asyncio.Future[None]]] = []
        self._arrivals, self._labels = count(), Counter[tuple[str, str]]()
        self._giver: asyncio.Task[None] | None = None
        self._mark: object = None
        self._scheduled = 0
        self._timers: dict[tuple[str, str, int], tuple[Any, Callable[..., None], float]] = {}
        self._held: list[Callable[[], None]] = []
        self._missed = False
        """Whether a stored timer was not found, so that a timer has to fire by itself."""
        self._patience = math.inf
        self.settling: dict[Call, None] = {}
        """The calls that have taken a turn and have not returned, by their turns."""
        self.firings = 0

    def replay(self, outcomes: Sequence[Step]) -> None:
        self._todo = OrderedDict((step.step_name, step) for step in outcomes)
        self._places = {name: n for n, name in enumerate(self._todo)}

    # The begin of a call.

    def _quiet(self) -> bool:
        """Whether the current task has neither yielded nor started a task since its last call returned."""
        ready: Any = getattr(self._loop, "_ready", ())
        return bool(ready) and ready[-1] is self._mark

    def returned(self) -> None:
        if not self._quiet():
            self._mark = self._loop.call_soon(int)

    def _place(self, call: Call) -> float:
        return self._places.get(call.outcome.step_name, math.inf) if call.outcome else math.inf

    def _front(self) -> Step | None:
        return next(iter((self._todo or {}).values()), None)

    def _is_next(self, place: float) -> bool:
        return (front := self._front()) is None or place <= self._places[front.step_name]

    async def begin(self, call: Call) -> None:
        """Waits until the outcomes that were stored earlier have returned. A new step comes after all stored ones."""
        try:
            if self._line or not (self._quiet() and self._is_next(self._place(call))):
                turn = self._loop.create_future()
                heapq.heappush(self._line, (self._place(call), next(self._arrivals), call, turn))
                if self._giver is None:
                    self._giver = self._loop.create_task(self._give_turns(), context=Context())
                await turn
        finally:
            if call.outcome and self._todo:
                self._todo.pop(call.outcome.step_name, None)
            if self._held and not self._todo:
                self._release()

    async def _give_turns(self) -> None:
        try:
            while self._line:
                await hops()
                while self._line and self._line[0][-1].done():
                    heapq.heappop(self._line)
                if not self._line:
                    return
                if not self._is_next(place := self._line[0][0]):
                    await self._catch_up(place)
                elif place < math.inf:
                    heapq.heappop(self._line)[-1].set_result(None)
                else:
                    turns, self._line = {call: turn for *_, call, turn in sorted(self._line)}, []
                    for call in await self._arrange(list(turns)):
                        if not turns[call].done():
                            turns[call].set_result(None)
        finally:
            self._giver = None

    async def _catch_up(self, place: float) -> None:
        """Deals with the earliest stored row, which no call has asked for: fires its timer, waits for its call, or skips it."""
        todo = self._todo
        assert todo
        front = next(iter(todo.values()))
        if front.is_timer and self._fire(front):
            del todo[front.step_name]
            return
        self._release()
        following = next((self._places[name] for name, step in todo.items() if not step.is_timer), -1)
        self._patience = min(self._patience, time.monotonic() + branches.PATIENCE)
        if following != place and time.monotonic() < self._patience and not self._branches.ended:
            look = self._branches.look()
            if look.working or (look.timed and self._missed):
                await asyncio.sleep(LOOK_SECONDS)
                return
        self._missed |= todo.popitem(last=False)[1].is_timer
        while not (self._is_next(place) or next(iter(todo.values())).is_timer):  # a deploy has removed these steps
            todo.popitem(last=False)

    # Timers.

    def note_timers(self, name: str) -> None:
        """Labels each new timer of the handler by the first step that sees it."""
        scheduled = len(getattr(self._loop, "_scheduled", ()))
        if self._quiet() and scheduled == self._scheduled:
            return
        self._scheduled, now = scheduled, self._loop.time()
        for timer in sorted(self._branches.timers()):
            if getattr(callback := timer._callback, "func", None) != self._on_timer:  # noqa: SLF001
                kind = (name, getattr(callback, "__name__", ""))
                self._labels[kind] += 1
                label, length = (*kind, self._labels[kind]), timer.when() - now
                self._timers[label] = (timer, callback, length)
                timer._callback = partial(self._on_timer, label)  # noqa: SLF001

    def _on_timer(self, label: tuple[str, str, int], *args: Any) -> None:
        if self._todo is not None and not self._todo:
            self._let_fire(label, *args, new=True)
        elif label[1] == _SLEEP or self._branches.ended:
            self._let_fire(label, *args)
        else:
            self._held.append(partial(self._let_fire, label, *args, new=True))

    def _let_fire(self, label: tuple[str, str, int], *args: Any, new: bool = False) -> None:
        timer, callback, length = self._timers.pop(label, (None, None, 0))
        if timer and callback and not timer.cancelled():
            if new:
                self.firings += 1
                self._fired(json.dumps([*label, length]))
            callback(*args)

    def _release(self) -> None:
        held, self._held = self._held, []
        for fire in held:
            fire()

    def _fire(self, row: Step) -> bool:
        """Fires the timer of a stored row now. Returns False if the handler has no such timer."""
        name, kind, number, stored = json.loads(str(row.result))
        timer, callback, length = self._timers.get((name, kind, number), (None, None, 0.0))
        if timer is None or timer.cancelled() or abs(length - stored) > 0.25 + stored / 2:
            return False
        if hasattr(scope := getattr(callback, "__self__", None), "deadline"):  # anyio's callback checks the clock
            scope.deadline = -math.inf  # type: ignore[union-attr]
        self._let_fire((name, kind, number), *(timer._args or ()))  # noqa: SLF001
        timer.cancel()
        return True

    # The end of a call.

    async def deliver(self, call: Call) -> None:
        """Waits until the calls with earlier turns have returned, and until the handler has reacted to them."""
        if next(iter(self.settling)) is not call:
            call.first = asyncio.Event()
            await call.first.wait()
        before = -1
        while before < (before := self.firings):
            await hops()

    def leave(self, call: Call) -> None:
        """Gives up a call's turn."""
        self.settling.pop(call, None)
        if (first := next(iter(self.settling), None)) and first.first:
            first.first.set()
