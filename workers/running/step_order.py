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
from itertools import count, islice, takewhile
from typing import TYPE_CHECKING, Any

from rota.sched.base.durations import seconds_between
from rota.sched.handlers.exceptions import NoRetry
from rota.workers.running import branches
from rota.workers.running.branches import HOPS, LOOK_SECONDS
from rota.workers.running.step_timeouts import Timeouts
from rota.workers.running.step_turns import Turns

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable, Sequence

    from rota.sched.model.policy import Retry
    from rota.sched.model.steps import Step
    from rota.workers.running.branches import Branches

_LOOKED = 100
"""A replay checks its tasks before each outcome only while at most this many calls are in line."""
_SLEEP = "_set_result_unless_cancelled"
"""The callback of the timer of `asyncio.sleep`."""
_STRANGER = (
    "step {!r} is new where a timeout has cancelled another step before, and Rota cannot tell whether that timeout holds for "
    "it: take back a deploy that has changed the steps there, or move the code that chooses them into a step. Then redrive the run"
)
Label = tuple[str, str, int]
"""Identifies a timer: the event before it, the name of its callback, and its number among the timers with both."""


@dataclass(eq=False)
class Call:
    """A call of a step or wait, from its begin until it returns to the handler.

    signals: None for a step that calls a function.
    stored: its result or wait in the store.
    row: the stored row of this call, which has its checkpoint and its error (`sched/model/steps.py`).
    occurrence: how often the handler has called a step of this name in this attempt.
    attempts: how often its function has failed.
    failed_at: when it has first failed, on the monotonic clock.
    absorbs: the number of cancels that did not end the call, and that its replay therefore ignores, too.
    inserted: it is new, but stored steps are still to be replayed. Its outcome then shares the turn of the one before.
    settling: it has taken a turn, and has not returned.
    writes: it has begun to commit writes or jobs with its result.
    turn_at: when it has last joined the end of the line of turns, on the monotonic clock.
    free: the unused turns before its own (`step_turns.py`).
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
    failed_at: float = math.inf
    turn: int = 0
    settling: bool = False
    writes: bool = False
    free: range = range(0)
    absorbs: int = 0
    inserted: bool = False
    first: asyncio.Event | None = None
    awaited: bool = False
    order: Order | None = None

    def __post_init__(self) -> None:
        self._cancels = self.task.cancelling() if self.task else 0
        self.began = self.turn_at = time.monotonic()

    @property
    def cancelled(self) -> int:
        """The number of cancels that the task has received during the call."""
        return max(0, self.task.cancelling() - self._cancels) if self.task else 0

    @property
    def left_its_task(self) -> bool:
        """Whether an earlier attempt has raised an error here that did not become the outcome."""
        return bool(self.row and not self.retry and (self.row.attempts or 0) > bool(self.row.ended_at))

    @property
    def outcome(self) -> Step | None:
        """The stored row that the call replays."""
        row = self.row if self.row and self.row.ended_at else self.stored
        return row if row and row.ended_at else None


class Order:
    """The order of one attempt.

    calls: its calls in progress.
    fired: is called with the label of each timer that fires after the replay.
    arrange: sorts new calls that begin together. Those that it leaves out stay in line until its last one has returned.
    """

    def __init__(
        self,
        tasks: Branches,
        calls: set[Call],
        fired: Callable[[str], object],
        arrange: Callable[[list[Call]], Awaitable[list[Call]]],
    ) -> None:
        self._branches, self._calls, self._fired, self._arrange = tasks, calls, fired, arrange
        self.timeouts = Timeouts(tasks, partial(_running_steps, calls))
        self._loop: Any = asyncio.get_running_loop()
        self._todo: OrderedDict[str, Step] | None = None
        """The stored outcomes and timers that are not replayed yet. None until they are read."""
        self._places: dict[str, float] = {}
        self._line: list[tuple[float, int, Call, asyncio.Future[None]]] = []
        self._arrivals, self._labels = count(), Counter[tuple[str, str]]()
        self._giver: asyncio.Task[None] | None = None
        self._mark: object = None
        self._marker: object = None
        """A callback that the latest return has scheduled, and the task that has returned."""
        self._alone: Call | None = None
        """The latest call, if it has followed a return at once, and nothing else has happened in the run since."""
        self._scheduled = 0
        """The number of the loop's timers when that callback was scheduled. It can only grow until the task yields."""
        self._timers: dict[Label, tuple[Any, Callable[..., None], float]] = {}
        self._held: list[partial[None]] = []
        self._event = ""
        """The latest begin, return or firing. It labels a timer that no step's begin has seen."""
        self._passed: set[str] = set()
        """The begins and returns so far. A timer that one of them has labelled the first time exists by now."""
        self._victims: dict[int, set[str]] = {}
        """The steps that are stored as cancelled, by the number of the latest row then, such as that of a timeout."""
        self._strangers: set[Call] = set()
        """The new calls that the timer which was just replayed must not cancel, because it may be another timer."""
        self._live = False
        """Whether the latest call had no outcome to return, so that timers have to fire by themselves."""
        self._inserted: set[Call] = set()
        """The new steps that run before the replay is over."""
        self._replaying: set[Call] = set()
        """The calls that may return their stored outcomes, and have not done so yet. Also those of `expect`."""
        self._latest: Step | None = None
        self._since, self._patience = time.monotonic(), branches.PATIENCE
        """When `_latest` was replayed, and how much longer the replay may wait for tasks that work."""
        self.turns = Turns(tasks, calls)
        self.firings = 0

    def replay(self, outcomes: Sequence[Step], rows: Iterable[Step]) -> None:
        for row in rows:
            if row.ended_at and not row.is_timer and (after := _after(row)):
                self._victims.setdefault(after[0], set()).add(str(row.call_of))
        self._todo = OrderedDict((step.step_name, step) for step in outcomes)
        self._places = {name: n for n, name in enumerate(self._todo)}

    # The begin of a call.

    def _quiet(self) -> bool:
        """Whether the current task has neither yielded nor started a task since its last call returned."""
        ready: Any = getattr(self._loop, "_ready", ())
        return bool(ready) and ready[-1] is self._mark and self._marker is asyncio.current_task()

    def returned(self, call: Call) -> None:
        self._inserted.discard(call)
        self._replaying.discard(call)
        self._note_event(f"after {call.name}")
        self._passed.add(self._event)

    def _place(self, call: Call) -> float:
        return self._places.get(call.outcome.step_name, math.inf) if call.outcome else math.inf

    def _is_next(self, call: Call) -> bool:
        if not self._todo:
            return True
        return self._place(call) <= self._places[next(iter(self._todo))] or (self._live and not call.outcome)

    def expect(self, call: Call) -> None:
        """Keeps others from overtaking a call that has to yield before its `begin`."""
        self._replaying.add(call)

    async def begin(self, call: Call) -> None:  # noqa: C901 - each way into the replay
        """Waits until the outcomes that were stored earlier have returned. A new step comes after all stored ones."""
        self._replaying.discard(call)
        if self._todo and call.row and call.row.ended_at and call.stored and call.stored.number == call.row.number:
            self._todo.pop(call.name, None)  # a cancel came during the commit, so the handler has not seen this result
        try:
            while not call.outcome and (
                (due := self.timeouts.pending) or (self.turns.overtaken and _is_new_step(call))
            ):
                await (asyncio.wait([due]) if due else asyncio.sleep(LOOK_SECONDS / 5))
            self._alone = call if not self._line and self._quiet() and self._is_next(call) else None
            if not self._alone:
                turn = self._join_line(call)
                await _absorbing(call, turn, call.absorbs) if call.absorbs else await turn
        except asyncio.CancelledError:
            if call in self._strangers and call.task:
                call.task.add_done_callback(lambda task: task.cancelled() or task.exception())  # the run reports it
                raise NoRetry(_STRANGER.format(call.name)) from None
            if call.signals is None and self._delay_cancel(call):
                await _absorbing(call, self._join_line(call), math.inf)
            raise
        finally:
            if call.outcome and self._todo:
                self._todo.pop(call.outcome.step_name, None)
        self._live, call.inserted = self._place(call) == math.inf, bool(self._todo) and not call.outcome
        if not self._live:
            self._replaying.add(call)
        if call.inserted and call.signals is None:
            self._inserted.add(call)
        if self._live or not self._todo:
            self._release()

    def _join_line(self, call: Call) -> asyncio.Future[None]:
        turn: asyncio.Future[None] = self._loop.create_future()
        heapq.heappush(self._line, (self._place(call), next(self._arrivals), call, turn))
        self._tend()
        return turn

    def _delay_cancel(self, call: Call) -> bool:
        """Gives a cancelled step the place at which it has first returned. Returns whether that lies ahead.

        A step without a row was still running then, so it returns after the replay.
        """
        if not (self._todo and (row := call.outcome) and (after := _after(row))):
            return bool(self._todo) and not call.outcome

        def is_before(each: Step) -> bool:
            return each.seen_at <= row.seen_at and (_after(each) or [each.number * each.is_timer]) < after

        rows = list(self._todo.values())
        if not (n := len(list(takewhile(is_before, rows)))):
            return False
        low, *high = (self._places[each.step_name] for each in rows[n - 1 : n + 1])
        self._places[row.step_name] = (low + min(high, default=low + 1)) / 2
        self._todo = OrderedDict((each.step_name, each) for each in (*rows[:n], row, *rows[n:]))
        return True

    def _tend(self) -> None:
        if self._giver is None and (self._line or self._awaits_timer()):
            self._giver = self._loop.create_task(self._give_turns(), context=Context())

    async def _give_turns(self) -> None:
        try:
            while self._line or self._awaits_timer():
                await self._settle()
                self._strangers = set()
                self._note_timers_since_event()
                while self._line and self._line[0][-1].done():
                    heapq.heappop(self._line)
                if not self._line:
                    await self._fire_between_calls()
                    continue
                if self._fire_next():
                    continue
                if not self._outcome_is_due():
                    self._release(_is_sleep)
                first = self._line[0][2]
                stored = first.outcome if self._place(first) < math.inf else None
                if await self._has_to_wait(stored):
                    continue
                if stored is None:
                    await self._admit(lambda _: True)
                else:
                    self._skip_before(stored)
                    heapq.heappop(self._line)[-1].set_result(None)
                self._since, self._latest = time.monotonic(), stored or self._latest
        except Exception as error:  # noqa: BLE001 - the calls raise it, instead of waiting for ever
            for *_, turn in (each for each in self._line if not each[-1].done()):
                turn.set_exception(error)
        finally:
            self._free_giver()

    def _free_giver(self) -> None:
        self._giver = None
        if self._loop.is_running() and any(not turn.done() for *_, turn in self._line):
            self._tend()  # a sync handler's `asyncio.run` has cancelled all tasks, and waits for them

    async def _settle(self) -> None:
        """Waits until the handler has got the outcomes whose turn has come, and has reacted to them."""
        await self._branches.settle()
        while self._replaying:
            await asyncio.sleep(LOOK_SECONDS / 5)
            await self._branches.settle()

    async def _admit(self, chosen: Callable[[Call], bool]) -> None:
        """Lets calls begin that have no stored outcome."""
        turns = {each[2]: each for each in sorted(self._line) if chosen(each[2])}
        self._line = sorted(each for each in self._line if each[2] not in turns)
        while any(call.cancelled for call in self.turns.line):  # noqa: ASYNC110 - each would wait for this at its own pace
            await asyncio.sleep(LOOK_SECONDS / 5)
        admitted = await self._arrange([call for call, each in turns.items() if not each[-1].done()])
        for call in admitted:
            if not (turn := turns.pop(call)[-1]).done():
                turn.set_result(None)
        if rest := [each for each in turns.values() if not each[-1].done()]:
            self._line, until = sorted([*self._line, *rest]), time.monotonic() + branches.PATIENCE
            while admitted[-1] in self._calls and time.monotonic() < until:
                if admitted[-1].turn and not admitted[-1].settling:  # another wait has taken its signal
                    break
                await asyncio.sleep(LOOK_SECONDS / 5)

    async def _has_to_wait(self, stored: Step | None) -> bool:
        """Waits a moment, and returns True, if the handler may not yet be where it was when it first got this outcome.

        stored: the next outcome in line. None if all calls in line are new.
        """
        if not self._todo or self._branches.ended or (stored and len(self._line) > _LOOKED and self._is_first(stored)):
            return False
        asked = {call.outcome.step_name for *_, call, _ in self._line if call.outcome}
        behind = stored is None or any(  # a step had begun by then, and has not begun now
            row.step_name not in asked and not row.is_timer and (row.after_turn or 0) < stored.seen_at
            for row in islice(self._todo.values(), _LOOKED)
            if row.after_turn is not None or self._places[row.step_name] < self._places[stored.step_name]
        )
        look, waited = self._branches.look(), time.monotonic() - self._since
        if look.working and self._patience > 0 and (behind or waited < _between(self._latest, stored)):
            self._patience -= LOOK_SECONDS
        elif stored is None or not behind:
            return False
        elif any(map(_is_new_step, (call for *_, call, _ in self._line))):  # a deploy has added it
            await self._admit(_is_new_step)
        elif not (
            self._inserted
            or ((look.timed or self._held) and waited < 1 + seconds_between(stored.begun_at, str(stored.ended_at)))
        ):
            return False
        if behind:  # but no timeout, which would overtake an outcome that it has not overtaken the first time
            self._release(_is_sleep)
        await asyncio.sleep(LOOK_SECONDS)
        return True

    def _is_first(self, stored: Step) -> bool:
        return next(iter(self._todo or ()), None) == stored.step_name

    def _skip_before(self, stored: Step) -> None:
        """Forgets the earlier rows that nothing has asked for, because a deploy has removed their steps."""
        while self._todo and self._places[next(iter(self._todo))] < self._places[stored.step_name]:
            if (row := next(iter(self._todo.values()))).is_timer and row.turn == stored.turn:
                return  # a deploy has added the step, perhaps before the timer
            self._todo.popitem(last=False)

    # Timers.

    def note_timers(self, name: str) -> None:
        """Labels each new timer of the handler by the first step that sees it."""
        if not (self._quiet() and self._scheduled == len(getattr(self._loop, "_scheduled", ()))):
            self._label_timers(name)
        self._event = f"in {name}"
        self._passed.update((name, self._event))

    def _note_event(self, event: str) -> None:
        """Notes a return or a firing. The handler may react with a timer, for a step that is already running."""
        self._event, self._alone = event, None
        if self._timers and self._todo:
            self._tend()
        if not self._quiet():
            self._marker, self._scheduled = asyncio.current_task(), len(getattr(self._loop, "_scheduled", ()))
            self._mark = self._loop.call_soon(self._note_timers_since_event, HOPS, context=Context())

    def _note_timers_since_event(self, later: int = 0) -> None:
        if self._todo and (expired := self._branches.expired()):  # they would fire before any step has seen them
            self._label_timers(self._event, expired)
        if self._timers and not self._branches.calls:
            self._timers = {label: each for label, each in self._timers.items() if not each[0].cancelled()}
        races = not self._alone and (self._branches.calls or self._timers)  # otherwise no new timer matters
        if later and (races or (self._todo and not self._alone)):
            self._loop.call_soon(self._note_timers_since_event, later - 1, context=Context())
        elif races:
            self._label_timers(self._event)

    def _label_timers(self, name: str, only: Sequence[Any] = ()) -> None:
        self._scheduled, now = len(getattr(self._loop, "_scheduled", ())), self._loop.time()

        def when(timer: Any) -> float:
            return float(timer.when()) if hasattr(timer, "when") else now

        for timer in only or sorted(self._branches.timers(), key=when):
            if getattr(callback := timer._callback, "func", None) != self._on_timer:  # noqa: SLF001
                callback = callback.args[1] if getattr(callback, "func", None) == self._on_late_timer else callback
                kind = (name, getattr(callback, "__name__", ""))
                self._labels[kind] += 1
                label = (*kind, self._labels[kind])
                self._timers[label] = (timer, callback, when(timer) - now)
                timer._callback = partial(self._on_timer, label)  # noqa: SLF001

    def watch_commit(self, call: Call, seconds: float = LOOK_SECONDS) -> None:
        """While a step commits, finds the timeouts that other tasks have started since the last event. They have no label."""
        if call.settling:
            for timer in self._branches.timers():
                known = getattr(callback := timer._callback, "func", None) in (self._on_timer, self._on_late_timer)  # noqa: SLF001
                if not known and getattr(callback, "__name__", "") != _SLEEP:
                    timer._callback = partial(self._on_late_timer, timer, callback)  # noqa: SLF001
            self._loop.call_later(seconds, self.watch_commit, call, min(2 * seconds, 0.05), context=Context())

    def _on_late_timer(self, timer: Any, callback: Callable[..., None], *args: Any) -> None:
        self.timeouts.fire(lambda: None if timer.cancelled() else callback(*args))

    def _on_timer(self, label: Label, *args: Any) -> None:
        due = partial(self._fire_or_hold, label, *args)
        due() if _is_sleep(label) else self.timeouts.fire(due)

    def _fire_or_hold(self, label: Label, *args: Any) -> None:
        if self._live or (self._todo is not None and not self._todo):
            self._let_fire(label, *args, new=True)
        elif self._branches.ended or (_is_sleep(label) and not self._outcome_is_due()):
            self._let_fire(label, *args)
        else:
            self._held.append(partial(self._let_fire, label, *args, new=True))
            self._tend()

    def _outcome_is_due(self) -> bool:
        """Whether the next row is an outcome for which a call waits. A sleep that had ended before it would have an earlier row."""
        first = self._line[0][2].outcome if self._line else None
        return first is not None and self._is_first(first)

    def _let_fire(self, label: Label, *args: Any, new: bool = False) -> None:
        timer, callback, length = self._timers.pop(label, (None, None, 0))
        if timer and callback and not timer.cancelled():
            if new:
                self.firings += 1
                if self._todo and (row := self._row_of(label)):
                    del self._todo[row.step_name]
                else:
                    self._fired(json.dumps([*label, self._labels[label[:2]], length]))
            callback(*args)
            self._note_event("after a timer")

    def after_missed_timeout(self) -> str | None:
        """The next stored step, if it has followed a timeout that the handler has started again, and left in time."""
        rows = iter((self._todo or {}).values())
        if not (timer := next(rows, None)) or not timer.is_timer:
            return None
        name, kind, number, _, length = json.loads(str(timer.result))
        missed = number <= self._labels[name, kind] and not self._pending(kind, length)[1]
        after = (row.call_of or row.step_name for row in rows if not row.is_timer)
        return next(after, None) if missed and kind != _SLEEP else None

    def _row_of(self, label: Label) -> Step | None:
        """The row of a timer that is still to be replayed."""
        timers = (row for row in islice((self._todo or {}).values(), _LOOKED) if row.is_timer)
        return next((row for row in timers if tuple(json.loads(str(row.result))[:3]) == label), None)

    def _release(self, chosen: Callable[[Label], bool] = bool) -> None:
        for fire in [each for each in self._held if chosen(each.args[0])]:
            self._held.remove(fire)
            fire()

    def _awaits_timer(self) -> bool:
        """Whether the replay may depend on a timer although no call is in line."""
        return not (self._live or self._branches.ended) and bool(self._held or self._fired_between_calls())

    def _fired_between_calls(self) -> bool:
        """Whether the next row is a timer that has fired before the remaining calls began, as in an `asyncio.sleep`."""
        rows = iter((self._todo or {}).values())
        if not (self._timers and (timer := next(rows, None)) and timer.is_timer):
            return False
        return not any(row.number < timer.number and not row.is_timer for row in islice(rows, _LOOKED))

    async def _fire_between_calls(self) -> None:
        if self._awaits_timer() and not (self._fired_between_calls() and self._fire_next()):
            if self._held and self._todo and [row.is_timer for row in islice(self._todo.values(), 2)] == [True, True]:
                self._todo.popitem(last=False)  # no task has that timer, and a later one is overdue
                return
            # After a deploy, the awaited call may never come.
            self._release(_is_sleep if time.monotonic() - self._since < branches.PATIENCE else bool)
            await asyncio.sleep(LOOK_SECONDS)

    def _note_strangers(self, timer: Step, first_seen_by: str, label: Label) -> None:
        """A timer that has not reached the steps which it first covered may belong to a step that a deploy has added.

        That is unlikely if another task may still reach them, or if the step that saw the timer first has returned again.
        """
        covered = self._victims.get(timer.number) or {first_seen_by} & self._places.keys()
        if (
            covered
            and covered.isdisjoint(self._passed)
            and not ((look := self._branches.look()).working or look.locked)
        ):
            familiar = label[0] == first_seen_by and f"after {first_seen_by}" in self._passed
            new = (call for *_, call, _ in self._line if not (call.stored or call.row))
            self._strangers = {call for call in new if not (familiar and call.after_turn >= timer.seen_at)}

    def _pending(self, kind: str, stored: float) -> tuple[list[Label], list[Label]]:
        """Returns all pending timers of a kind, and the ones whose length may match the `stored` seconds."""
        live = {label: each[2] for label, each in self._timers.items() if label[1] == kind and not each[0].cancelled()}
        alike = [label for label, length in live.items() if abs(length - stored) <= 0.1 + stored / 4]
        late = [each.args[0] for each in self._held if each.args[0] in live]  # a busy loop has seen them late
        return list(live), alike or late

    def _fire_next(self) -> bool:
        """Fires the timer of the earliest stored row. Returns False if that is no timer, or the handler does not have it."""
        if not self._todo or not (row := next(iter(self._todo.values()))).is_timer:
            return False
        name, kind, number, among, stored = json.loads(str(row.result))
        live, alike = self._pending(kind, stored)
        if (label := (name, kind, number)) not in live or not (among == self._labels[name, kind] or label in alike):
            busy = (look := self._branches.look()).working or look.locked
            if kind == _SLEEP and (number <= self._labels[name, kind] or not busy):  # it has ended by itself
                return bool(self._todo.pop(row.step_name))
            if (
                kind != _SLEEP
                and not (alike or look.working)
                and name in self._victims.get(row.number, set()) & self._passed
            ):
                alike = live  # it ran when that step began, but a faster task has seen it first, with more time left
            if len(alike) != 1 or self._inserted:
                return False
            if busy and name not in self._passed and not self._fired_between_calls():
                return False  # a task may still be on its way to the right timer
            label = alike[0]  # another step has seen it first this time
        self._note_strangers(row, name, label)
        del self._todo[row.step_name]
        timer, callback, _ = self._timers[label]
        if type(scope := getattr(callback, "__self__", None)).__name__ == "CancelScope":  # anyio's checks the clock
            scope.deadline = -math.inf  # type: ignore[union-attr]
        self._let_fire(label, *(timer._args or ()))  # noqa: SLF001
        timer.cancel()
        return True

    # The end of a call.

    async def deliver(self, call: Call) -> None:
        """Waits until the calls with earlier turns have returned, and until the handler has reacted to them.

        A cancelled wait also returns first, even if the store delays it, because a replay cancels it at once. But
        while a step commits writes, outcomes return without this delay. Otherwise the handler could cancel that step.
        """
        line = self.turns.line
        alone = self._alone is call and not self._timers and len(self._branches.calls) == 1
        before = self.firings if alone else -1
        while before < self.firings or not self.turns.let_return(call):
            await self.turns.until_first(call)
            before = self.firings
            await self._branches.settle()
            delayed = any(each is not call and _is_cancelled_wait(each) for each in self._calls.copy())
            if delayed and not any(each.writes for each in line):
                await asyncio.sleep(LOOK_SECONDS / 5)
                before = -1


async def _absorbing(call: Call, turn: asyncio.Future[None], most: float) -> None:
    while not turn.done():
        try:
            await asyncio.wait([turn])
        except asyncio.CancelledError:
            if call.cancelled > most:
                turn.cancel()
                raise
    turn.result()


def _after(row: Step) -> list[int] | None:
    """For a cancelled call, the latest number of a row when it returned, and a count that orders such returns."""
    return json.loads(str(row.result)).get("after") if row.call_of and row.error is None else None


def _is_sleep(label: Label) -> bool:
    return label[1] == _SLEEP


def _running_steps(calls: set[Call]) -> list[bool]:
    """A cancelled wait that the store delays counts as a commit, because a replay cancels it before any timeout."""
    delayed = [True for call in calls if call.order and _is_cancelled_wait(call)]
    return [call.settling for call in calls if call.order and call.signals is None and call.number] + delayed


def _is_cancelled_wait(call: Call) -> bool:
    return call.signals is not None and bool(call.cancelled)


def _is_new_step(call: Call) -> bool:
    return call.signals is None and call.outcome is None


def _between(earlier: Step | None, later: Step | None) -> float:
    """The seconds that first lay between two outcomes. A sandbox's clock stands still, so there it goes by their durations."""
    if not (earlier and later):
        return 0.0
    gap = seconds_between(str(earlier.ended_at), str(later.ended_at))
    return gap if gap > 0.001 else seconds_between(later.begun_at, earlier.begun_at)
