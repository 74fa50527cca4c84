"""Gives an async handler the outcomes of its steps in the same order, the first time and at each resume.

So a race has the same winner each time. A step takes its *turn*, a rising number, just before it stores its outcome.
The handler gets new outcomes by their turns, and a resume replays the stored ones by the same numbers.

The timers of asyncio also take part in races, so a resume fires the stored ones at their places (`step_timers.py`).
"""

from __future__ import annotations

import asyncio
import heapq
import json
import math
import time
from collections import OrderedDict
from contextvars import Context
from functools import partial
from itertools import count, islice, pairwise, starmap, takewhile
from typing import TYPE_CHECKING, Any

from rota.sched.base.durations import seconds_between
from rota.sched.handlers.context import CURRENT
from rota.workers.steps import log
from rota.workers.steps.replay.call_state import CallState
from rota.workers.steps.replay.late_tasks import LateTasks
from rota.workers.steps.replay.shared_locks import SharedLocks, shut_out
from rota.workers.steps.replay.step_timeouts import Timeouts
from rota.workers.steps.replay.step_timers import Timers
from rota.workers.steps.replay.step_turns import Turns
from rota.workers.steps.tasks import branches
from rota.workers.steps.tasks.branches import LOOK_SECONDS
from rota.workers.steps.tasks.task_ties import FanOut, ties_of

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence

    from rota.sched.model.steps import Step
    from rota.workers.steps.replay.holdups import Holdups
    from rota.workers.steps.replay.lock_order import LockOrder
    from rota.workers.steps.replay.step_doubts import Doubts, Firing
    from rota.workers.steps.replay.task_cancels import Cancels
    from rota.workers.steps.tasks.branches import Branches
    from rota.workers.steps.tasks.task_tree import Branch


_DELAYED = (
    "the resume of run %s has waited %g s for tasks to come back to their stored steps, and goes on without them: unless a "
    "deploy has changed those steps, move the tasks' other work into steps"
)
_REMOVED_AFTER = 1.0
"""The seconds that a task gets which waits for an event or a queue, because a thread may feed those."""
_MOST_ROUNDS = 10
"""A stored outcome waits for at most this many new steps in a row, because a loop of them may be waiting for it."""
_LOOKED = 100
"""A replay checks its tasks before each outcome only while at most this many calls are in line."""


class Call(CallState):
    """A call, with the `Order` of its event loop. That is None unless the call is one of an async handler's tasks."""

    order: Order | None = None


class Order:
    """The order of one attempt.

    calls: its calls in progress.
    fired: stores a timer that fires after the replay.
    arrange: sorts new calls that begin together. Those that it leaves out stay in line until its last one has returned.
    """

    def __init__(  # noqa: PLR0913, PLR0915 - the parts of the attempt
        self,
        tasks: Branches,
        calls: set[Call],
        doubts: Doubts,
        *,
        cancels: Cancels,
        holdups: Holdups,
        locks: SharedLocks,
        lock_order: LockOrder,
        fired: Callable[[str], object],
        arrange: Callable[[list[Call]], Awaitable[list[Call]]],
    ) -> None:
        self._cancels, self._holdups, self._locks, self._lock_order = cancels, holdups, locks, lock_order
        tasks.tree.watch_cancels(self._note_cancel)
        self._branches, self._calls, self._doubts, self._arrange = tasks, calls, doubts, arrange
        self.timers = Timers(tasks, self, doubts, fired)
        self.late = LateTasks(tasks.tree, self.timers, cancels.reached, partial(_punctual, calls))
        self.timeouts = Timeouts(tasks, partial(_running_steps, calls))
        self._run = getattr(CURRENT.get(), "idempotency_key", "")
        self._loop: Any = asyncio.get_running_loop()
        self._todo: OrderedDict[str, Step] | None = None
        """The stored outcomes and timers that are not replayed yet. None until they are read."""
        self._places: dict[str, float] = {}
        self._begins: list[Step] = []
        """The stored outcomes whose calls may not have begun again, the earliest call last."""
        self._added: set[str] = set()
        """The stored outcomes of `inserted` calls."""
        self._line: list[tuple[float, int, Call, asyncio.Future[None]]] = []
        self._arrivals = count()
        self._giver: asyncio.Task[None] | None = None
        self._mark: object = None
        self._marker: object = None
        """A callback that the latest return has scheduled, and the task that has returned."""
        self._alone: Call | None = None
        """The latest call, if it has followed a return at once, and nothing else has happened in the run since."""
        self._overdue: dict[str, Firing] = {}
        """The stored timeouts that the replay has passed, because their tasks had to wait for others."""
        self._premature: set[Call] = set()
        """The new calls in line that had not begun when the timeout which was just replayed first fired."""
        self._unstored: set[Call] = set()
        """The calls that have begun without an outcome to return."""
        self._live = False
        """Whether the latest call was such a call, and one is in progress, so that timers have to fire by themselves."""
        self.inserted: set[Call] = set()
        """The new steps that run before the replay is over."""
        self._replaying: set[Call] = set()
        """The calls that may return their stored outcomes, and have not done so yet. Also those of `expect`."""
        self._latest: Step | None = None
        self._since, self._patience = time.monotonic(), branches.PATIENCE
        """When `_latest` was replayed, and how much longer the replay may wait for tasks that work."""
        self._rounds = 0
        """How often new steps have begun ahead of the next stored outcome."""
        self._last: Branch | None = None
        """The task whose call has returned last."""
        self._events = 0
        """The number of stored outcomes and timers that were replayed while calls were in line."""
        self.held_up: dict[Call, bool] = {}
        """The new calls that the replay has not let begin, each with whether it has followed an outcome of its task at once."""
        self.fan_out = FanOut()
        self.entangled = False
        """Whether the stored steps are more than a plain fan-out, so that their tasks may well watch each other."""
        self.overtaken: str | None = None
        """An `added` call during which the replay has gone on."""
        self.deferred = 0
        """The number of calls that stay in line for added steps. They do not keep the attempt from its backoff."""
        self._hasty: set[Call] = set()
        self._holdup: str | None = None
        """The open waits that have begun before their place, and the latest added call that has come before stored outcomes."""
        self.turns = Turns(tasks, calls)

    def replay(self, outcomes: Sequence[Step]) -> None:
        timers = {name for name, firing in self._doubts.firings.items() if not firing.alone}
        self._todo = OrderedDict(
            (row.step_name, row) for row in outcomes if not row.is_timer or row.step_name in timers
        )
        self._places = {name: n for n, name in enumerate(self._todo)}
        self.entangled = any(self._doubts.firings[name].is_pause for name in timers)
        rows = [row for row in outcomes if not row.is_timer]
        self._begins = sorted((row for row in rows if row.tasks), key=lambda row: -(row.after_turn or 0))
        turns = (0, *(row.seen_at for row in rows))
        self._added = {row.step_name for row, before in zip(rows, turns, strict=False) if row.turn == before}

    def _note_cancel(self, branch: Branch, task: object) -> None:
        self.late.note_cancel(branch, again=branch.path in self._cancels.stored)
        self._cancels.note(branch, task)

    # The begin of a call.

    def is_quiet(self) -> bool:
        """Whether the current task has neither yielded nor started a task since its last call returned."""
        ready: Any = getattr(self._loop, "_ready", ())
        return bool(ready) and ready[-1] is self._mark and self._marker is asyncio.current_task()

    def returned(self, call: Call) -> None:
        self.inserted.discard(call)
        self._replaying.discard(call)
        self._alone = None
        self._unstored.discard(call)
        self._holdups.note_return(call)
        self._live &= bool(self._unstored)
        if call.branch:
            added = call.outcome.step_name in self._added if call.outcome else call.inserted and not call.cancelled
            call.branch.end(call.occurrence, added=added)
            self._last = call.branch
        if self.timers.pending and self._todo:
            self.tend()
        if not self.is_quiet():
            self._marker, self._mark = asyncio.current_task(), self._loop.call_soon(bool, context=Context())

    def _place(self, call: Call) -> float:
        return self._places.get(call.outcome.step_name, math.inf) if call.outcome else math.inf

    def _is_next(self, call: Call) -> bool:
        if self._overdue and call.outcome:
            return False
        if call.is_open_wait and self._holdups.may_lag:
            return False
        if self._lock_order.held or self._misses_a_wait() or (call.outcome and self._misses_a_call()):
            return False
        if not self._todo:
            return True
        return self._place(call) <= self._places[next(iter(self._todo))] or (self._live and not call.outcome)

    def _misses_a_call(self) -> bool:
        """Whether a task had begun a call, or had come to a lock, before the next outcome, and has not done so now."""
        rows, todo = self._begins, self._todo or OrderedDict()
        while rows and ((row := rows[-1]).step_name not in todo or row.name in self._cancels.reached):
            rows.pop()
        head = next(iter(todo.values()), None)
        return bool(head and ((rows and rows[-1].began_before(head)) or any(self._lock_order.missing(head))))

    def _misses_a_wait(self) -> bool:
        """Whether a wait that is still open had begun by now, and has not begun again."""
        begun = (row for row in self._lock_order.waits if (row.after_turn or 0) <= self._cancels.seen())
        return any(row.name not in self._cancels.reached for row in begun)

    def expect(self, call: Call) -> None:
        """Keeps others from overtaking a call that has to yield before its `begin`."""
        self._replaying.add(call)

    async def begin(self, call: Call) -> None:
        """Waits until the outcomes that were stored earlier have returned. A new step comes after all stored ones."""
        call.branch = self.timers.begin(call.name)
        self._note_ties(call, call.branch)
        self._holdups.note_call(call, call.branch, self._branches.tree)
        if self._holds_up_replay(call):
            self._holdup = call.name
            call.holds_up |= call.signals is None
        self.late.note_call(call.branch, call.name, call.outcome)
        self._replaying.discard(call)
        if self._todo and call.row and call.row.ended_at and call.stored and call.stored.number == call.row.number:
            self._todo.pop(call.name, None)  # a cancel came during the commit, so the handler has not seen this result
        try:
            while not call.outcome and ((due := self.timeouts.pending) or (self.turns.overtaken and call.is_new_step)):
                await (asyncio.wait([due]) if due else asyncio.sleep(LOOK_SECONDS / 5))
            self._alone = call if not self._line and self.is_quiet() and self._is_next(call) else None
            if not self._alone:
                turn, events = self._join_line(call), self._events
                await _absorbing(call, turn, call.absorbs) if call.absorbs else await turn
                call.overtaken = events < self._events
        except asyncio.CancelledError:
            if call.signals is None and self._delay_cancel(call):
                await _absorbing(call, self._join_line(call), math.inf)
            raise
        finally:
            if call.outcome and self._todo:
                self._todo.pop(call.outcome.step_name, None)
        if self._doubts.owes():
            self.held_up.pop(call, None)
        self._note_begin(call)

    def _note_begin(self, call: Call) -> None:
        self._live, call.inserted = self._place(call) == math.inf, bool(self._todo) and not call.outcome
        (self._unstored if self._live else self._replaying).add(call)
        if call.inserted and call.signals is None:
            self.inserted.add(call)
        elif self._ends_after_replay(call):
            self._hasty.add(call)
            call.inserted = False  # so that the next resume gets its outcome after the others
        self._lock_order.waits = [] if self._live and not self._todo else self._lock_order.waits
        if self._live or not self._todo:
            self.timers.go_live()

    def _last_owed(self, call: Call) -> Step | None:
        """For a call without an outcome, the last stored outcome to which the handler has not come back."""
        rows = reversed(self._todo.values()) if self._todo and not call.outcome and self._doubts.is_replaying() else ()
        return next((each for each in rows if not each.is_timer), None)

    def _ends_after_replay(self, call: Call) -> bool:
        """Whether a wait was open during such an outcome."""
        row, last = call.stored or call.row, self._last_owed(call)
        return bool(call.signals is not None and row and last and _has_begun_before(row, last))

    def _holds_up_replay(self, call: Call) -> bool:
        """Whether a call comes before such an outcome now, but did not exist then."""
        row, last = call.stored or call.row, self._last_owed(call)
        return bool(last and not (row and (_has_begun_before(row, last) or (row.after_turn or 0) >= last.seen_at)))

    def _note_ties(self, call: Call, branch: Branch) -> None:
        self.entangled = self.entangled or bool((call.stored or call.row) and not self.fan_out.is_plain(branch))
        if self._places and not (call.stored or call.row) and self._doubts.owes():
            call.ties = ties_of(branch, self._last, self._branches.tree)
            if branch.parent or branch.has_tasks():
                self.held_up[call] = self._last is branch and self.is_quiet()
        for each in branch.lineage() if call.stored or call.row else ():
            each.replays = True

    def _join_line(self, call: Call) -> asyncio.Future[None]:
        turn: asyncio.Future[None] = self._loop.create_future()
        heapq.heappush(self._line, (self._place(call), next(self._arrivals), call, turn))
        self.tend()
        return turn

    def _delay_cancel(self, call: Call) -> bool:
        """Gives a cancelled step the place at which it has first returned. Returns whether that lies ahead.

        A step without a row was still running then, so it returns after the replay.
        """
        if not (self._todo and (row := call.outcome) and (after := _after(row))):
            return bool(self._todo) and not call.outcome and call not in self._premature

        def is_before(each: Step) -> bool:
            return each.seen_at <= row.seen_at and (_after(each) or [each.number * each.is_timer]) < after

        rows = list(self._todo.values())
        if not (n := len(list(takewhile(is_before, rows)))):
            return False
        low, *high = (self._places[each.step_name] for each in rows[n - 1 : n + 1])
        self._places[row.step_name] = (low + min(high, default=low + 1)) / 2
        self._todo = OrderedDict((each.step_name, each) for each in (*rows[:n], row, *rows[n:]))
        return True

    def tend(self) -> None:
        if self._giver is None and (self._line or self._awaits_timer() or self._lock_order.held):
            self._giver = self._loop.create_task(self._give_turns(), context=Context())

    async def _give_turns(self) -> None:
        try:
            while self._line or self._awaits_timer() or self._lock_order.held:
                await self._settle()
                await self._await_locks(lambda: self._misses_a_call() or self._misses_a_wait() or bool(self._lacking()))
                while self._line and self._line[0][-1].done():
                    heapq.heappop(self._line)
                if await self._await_arrivals() or await self._replay_timer():
                    continue
                if not self._line:
                    await self._await_call()
                    continue
                first = self._line[0][2]
                stored = first.outcome if self._place(first) < math.inf else None
                if await self._has_to_wait(stored) or self._fire_ahead(self._place(first)):
                    continue
                if stored is None:
                    self._pass_last_timers()
                    await self._admit_new()
                elif self._skip_before(stored):
                    heapq.heappop(self._line)[-1].set_result(None)
                    self._note_event()
                else:
                    continue
                self._since, self._latest = time.monotonic(), stored or self._latest
        except Exception as error:  # noqa: BLE001 - the calls raise it, instead of waiting for ever
            for *_, turn in (each for each in self._line if not each[-1].done()):
                turn.set_exception(error)
        finally:
            self._free_giver()

    async def _await_locks(self, is_behind: Callable[[], bool]) -> None:
        def is_shut_out() -> bool:
            if held := self._lock_order.tasks():
                tasks = self._branches.look().tasks
                return bool(self._lacking() and shut_out(tasks - held - self._branches.calls, tasks, tasks))
            return any(starmap(self.late.awaits_lock, self._lacking()[:_LOOKED]))

        if await self._locks.wait(lambda: is_behind() and not self._lock_order.open(self._cancels.seen()), is_shut_out):
            self._since = time.monotonic()
        if self._locks.halted:  # its calls have to end, and free their locks
            self._patience = 0

    async def _await_arrivals(self) -> bool:
        """Returns True, perhaps after a moment, if a task has to come to its lock before the replay goes on."""
        order, tree, seen = self._lock_order, self._branches.tree, self._cancels.seen()
        if order.open(seen):
            return True
        head, patient = next(iter((self._todo or {}).values()), None), self._patience > 0 and not self._branches.ended
        if head and patient and order.awaits(head, tree, self.timers.working, branches.PATIENCE - self._patience):
            await self._be_patient()
            return True
        return bool(order.held) and await self._free_held(head, patient=patient)

    async def _free_held(self, head: Step | None, *, patient: bool) -> bool:
        """Returns False unless the replay needs a task that `LockOrder` holds back. It then waits a moment, or lets one go."""
        order, tree, lacking = self._lock_order, self._branches.tree, [row for row, _ in self._lacking()]
        if head and not (lacking or order.precedes(head) or self._branches.ended):
            if head.is_timer and await self._replay_timer():
                return True
            first = next((row for row in (self._todo or {}).values() if not row.is_timer), None)
            if first and self._line and self._line[0][0] <= self._places[first.step_name] and not order.precedes(first):
                return False
        order.forget_ended(tree)
        if order.open(self._cancels.seen()):
            return True
        waited = branches.PATIENCE - self._patience
        if patient and (self.inserted or order.may_come(tree, lacking, waited)):
            await self._be_patient(releases=True)
        else:
            order.give_way(tree, for_good=head is None)
        return True

    def _lacking(self) -> list[tuple[Step, Step]]:
        """Pairs the next stored outcome with the calls that no task has come to: its own, and earlier ones that were cancelled."""
        if not (head := next(iter((self._todo or {}).values()), None)):
            return []
        asked = head.is_timer or (self._line and self._line[0][0] <= self._places[head.step_name])
        return [(row, head) for row in (*([] if asked else [head]), *self._cancels.lacking(head))]

    def _go_ahead(self) -> None:
        for row in (row for row, head in self._lacking() if row is head and row.turn):
            self.late.go_on_without(row, passes=False)

    async def _await_call(self) -> None:
        """Waits a moment for the next call. After a deploy, it may never come while timers are held back."""
        if self.timers.held and time.monotonic() - self._since > branches.PATIENCE:
            self._lose_patience()
        self.timers.release()
        await asyncio.sleep(LOOK_SECONDS * self._awaits_timer())

    def _free_giver(self) -> None:
        self._giver = None
        if self._branches.ended:  # a timer may serve other runs, too
            self.timers.release_all()
        if self._loop.is_running() and (self._lock_order.held or any(not turn.done() for *_, turn in self._line)):
            self.tend()  # a sync handler's `asyncio.run` has cancelled all tasks, and waits for them

    async def _settle(self) -> None:
        """Waits until the handler has got the outcomes whose turn has come, and has reacted to them."""
        await self._branches.settle()
        while self._replaying:
            await asyncio.sleep(LOOK_SECONDS / 5)
            await self._branches.settle()

    async def _admit_new(self) -> None:
        """Lets the calls in line begin. Open waits go last, once the other tasks are back at their places (`holdups.py`)."""
        steps = {call for call in self._calls.copy() if call.signals is None and call.holds_up and not call.cancelled}
        waits = {call for *_, call, _ in self._line if call.is_open_wait}
        works = bool(waits) and self._works_towards_its_place()
        if waits and (steps or works) and self._rounds < _MOST_ROUNDS:
            self._holdups.leader = self._holdups.leader or min((call.name for call in steps), default=None)
            # Any other step stays in line, too, because it has to race with these waits.
            if added := {call for *_, call, _ in self._line if call.holds_up and call not in waits}:
                self._rounds += 1
                await self._admit(added.__contains__)
                return
            if any(time.monotonic() - each.began < branches.PATIENCE for each in steps):
                self.timers.release()
                self.deferred = len(self._line)
                await asyncio.sleep(LOOK_SECONDS)
                self.deferred = 0
                return
            if works:
                await self._be_patient(releases=True)
                return
        await self._admit(lambda _: True)

    def _works_towards_its_place(self) -> bool:
        """Whether a task is in work outside the steps that it had finished before."""
        if self._patience <= 0 or self._branches.ended:
            return False
        if self._holdups.rests:
            return self._branches.look().working is not None
        born, rows = self._branches.tree.kinds, self._holdups.missing()[:_LOOKED]
        paths = {next((path for path in row.paths if path in born), None) for row in rows}
        return bool(paths) and any(each.caller.path in paths for each in self.timers.working())

    async def _admit(self, chosen: Callable[[Call], bool]) -> None:
        """Lets calls begin that have no stored outcome."""
        turns = {each[2]: each for each in sorted(self._line) if chosen(each[2])}
        if self._todo and self._patience > 0:  # the replay may yet cancel a task that it has woken, such as a reminder
            others = {call: each for call, each in turns.items() if not (call.branch and call.branch.woken)}
            if self.inserted and not others:
                await self._be_patient()
                return
            turns = others or turns
        self._go_ahead()
        self._line = sorted(each for each in self._line if each[2] not in turns)
        while any(call.cancelled for call in self.turns.line):  # noqa: ASYNC110 - each would wait for this at its own pace
            await asyncio.sleep(LOOK_SECONDS / 5)
        admitted = await self._arrange([call for call, each in turns.items() if not each[-1].done()])
        for ahead, call in pairwise(call for call in admitted if call.signals is not None and not call.outcome):
            call.ahead = ahead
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
        behind = stored is None or self._is_behind(stored, asked)
        look, waited = self._branches.look(), time.monotonic() - self._since
        if behind and look.working and await self._pass_removed(asked, waited):
            return True
        if behind and look.working and (self.timers.stands_still(surely=True) or self._needs_new_step(waited)):
            look = look._replace(working=None, timed=False)
        early = waited < _between(self._latest, stored) and any(self.timers.working())
        if look.working and self._patience > 0 and (behind or early):
            waiting = len(self._line)
            # A pool's `get` counts as work, so replays that hold each other's tokens would use up their patience here.
            await self._await_locks(lambda: behind and len(self._line) == waiting)
            await self._be_patient(releases=behind)
            return True
        if stored is None or not behind or self._rounds >= _MOST_ROUNDS:
            return False
        took = 0 if stored.until else seconds_between(stored.begun_at, str(stored.ended_at))
        if any(call.is_new_step for *_, call, _ in self._line):  # a deploy has added it
            self._rounds += 1
            await self._admit(lambda call: call.is_new_step)
        elif self.inserted:
            self.timers.release()
            await asyncio.sleep(LOOK_SECONDS)
        elif look.timed and self._patience > 0 and waited < 1 + took:  # a timeout may yet lead to the missing step
            await self._be_patient(releases=True)
        else:
            return False
        return True

    def _needs_new_step(self, waited: float) -> bool:
        """Whether the other tasks have only been waiting for events and queues, which a task in a new step may feed."""
        new = waited > _REMOVED_AFTER and any(call.is_new_step and not call.row for *_, call, _ in self._line)
        return new and not self.timers.pending and self.timers.stands_still(surely=False)

    def _is_behind(self, stored: Step, asked: set[str]) -> bool:
        """Whether a step had begun before an outcome, and has not begun now. Or a new step delays a task's earlier timer."""
        if self._holdups.has_steps_before(stored):
            return True
        if paths := {each.path for each in self._next_timers() if each.turn < stored.seen_at}:
            added = (call for *_, call, _ in self._line if call.is_new_step)
            if any(call.branch and call.branch.path in paths for call in (*self.inserted, *added)):
                return True
        return any(
            row.step_name not in asked and not row.is_timer and (row.after_turn or 0) < stored.seen_at
            for row in islice((self._todo or {}).values(), _LOOKED)
            if row.after_turn is not None or self._places[row.step_name] < self._places[stored.step_name]
        )

    async def _pass_removed(self, asked: set[str], waited: float) -> bool:
        """Passes the next outcome if the later calls have all begun after it, and no task is on its way to it.

        A deploy has then removed its step. To end sleeps in search of it would let them overtake those calls.
        """
        head, *rest = islice((self._todo or {}).values(), _LOOKED)
        rows = (*rest, *(call.outcome for *_, call, _ in self._line if call.outcome))
        if head.is_timer or head.step_name in asked or any((row.after_turn or 0) < head.seen_at for row in rows):
            return False
        new = self.inserted or any(not call.outcome for *_, call, _ in self._line)
        if new or not self.timers.stands_still(surely=False):
            return False
        self._pass(head.step_name) if waited > _REMOVED_AFTER else await asyncio.sleep(LOOK_SECONDS)
        return True

    async def _be_patient(self, *, releases: bool = False) -> None:
        if releases:
            self.timers.release()
        began = time.monotonic()
        await asyncio.sleep(LOOK_SECONDS)
        self._patience -= time.monotonic() - began
        if self._patience <= 0 and not self._locks.halted:
            self._lose_patience()

    def _lose_patience(self) -> None:
        """From now on, the replay waits for no task, and holds back no timer."""
        self._patience = 0
        log.warning(_DELAYED, self._run, branches.PATIENCE)
        self.timers.go_live()

    def _is_first(self, stored: Step) -> bool:
        return next(iter(self._todo or ()), None) == stored.step_name

    def pass_until(self, turn: int) -> None:
        """Forgets the outcomes up to a turn, because the handler has come to an open wait that began after them."""
        for row in [*takewhile(lambda row: row.seen_at + row.is_timer <= turn, (self._todo or {}).values())]:
            self._pass(row.step_name)
        self._pass_last_timers()
        for call in self._unstored:
            call.inserted &= bool(self._todo)

    def _skip_before(self, stored: Step) -> bool:
        """Forgets the earlier rows that nothing has asked for, because a deploy has removed their steps.

        Returns False if that has uncovered a timer, which the handler may still have.
        """
        while self._todo and self._places[next(iter(self._todo))] < self._places[stored.step_name]:
            if (row := next(iter(self._todo.values()))).is_timer and row.turn == stored.turn:
                break  # a deploy has added the step, perhaps before the timer
            self._pass(row.step_name)
            if not row.is_timer and any(self._next_timers()):
                return False
        return True

    # Timers.

    def holds(self) -> bool:
        """Whether timers have to wait, because they would overtake an outcome that they have not overtaken the first time."""
        if self._live or self._branches.ended or self._patience <= 0:
            return False
        # Version 0.5 has stored no timers, so they have to fire by themselves again.
        return self._todo is None or any(row.turn is not None for row in islice(self._todo.values(), 1))

    def delays(self, steps: Iterable[str]) -> bool:
        """Whether all these steps only wait in line for their stored outcomes."""
        return {call.name for place, _, call, _ in self._line if place < math.inf}.issuperset(steps)

    def note_firing(self, row: str | None) -> None:
        self._alone = None
        if row:
            self._note_event()
        self._overdue.pop(str(row), None)
        if self._todo:
            self._todo.pop(str(row), None)

    def _next_timers(self) -> Iterator[Firing]:
        """The stored timers before the next outcome."""
        rows = takewhile(lambda row: row.is_timer, (self._todo or {}).values())
        return filter(None, (self._doubts.firings.get(row.step_name) for row in rows))

    def _awaits_timer(self) -> bool:
        """Whether the replay may depend on a timer although no call is in line."""
        waits = self.timers.held or (self.timers.pending and any(self._next_timers()))
        return bool(waits) and not (self._live or self._branches.ended)

    def _pass(self, row: str) -> None:
        assert self._todo is not None
        step = self._todo.pop(row)
        if step.turn and not step.is_timer:
            self.late.go_on_without(step, passes=True)
        if (firing := self._doubts.firings.get(row)) and firing.running:
            self._overdue[row] = firing

    def _note_event(self) -> None:
        self._events, self._rounds = self._events + 1, 0
        self.entangled = self.entangled or self.timers.has_listeners()
        self.overtaken = self.overtaken or min((call.name for call in self._unstored if call.added), default=None)

    def _pass_last_timers(self) -> None:
        """Ends the replay if the remaining rows are timers that the handler has not started again."""
        for firing in [] if self._doubts.owes() else [*self._next_timers()]:
            self._pass(firing.row)

    async def _replay_timer(self) -> bool:
        """Fires the next stored timer, or waits a moment for its tasks. Returns False if the handler has none of the next ones."""
        if self._branches.ended:
            return False
        if self._fire_certain(self._overdue.values()):
            return True
        lacking: list[str] = []
        for firing in self._next_timers():
            found = self.timers.find(firing)
            if self._patience > 0 and not (found and found.timer.due) and self.timers.lags(firing, found):
                await self._be_patient(releases=True)
                return True
            if found and firing.is_pause and (added := self._delaying(firing, lacking)):
                return await self._let_finish(added)
            if found:
                for row in lacking:
                    self._pass(row)
                self._premature = {
                    call for *_, call, _ in self._line if not (found.same or call.name in firing.running)
                }
                if self._todo and firing.is_pause:
                    self._cancels.pass_to(self._todo[firing.row])
                self.timers.fire(firing, found)
                self._since = time.monotonic()
                return True
            lacking.append(firing.row)
        return False

    def _delaying(self, firing: Firing, lacking: list[str]) -> set[Call]:
        """The added steps that may keep a task from a stored step or timer which came before this timer."""
        assert self._todo is not None
        added = self.inserted | {call for *_, call, _ in self._line[:_LOOKED] if self._is_added(call, firing.turn)}
        if not added or self.timers.is_on_its_way():
            return set()
        asked, number = {call.name for call in self._calls}, self._todo[firing.row].number
        begun = (row for row in islice(self._todo.values(), _LOOKED) if row.number < number and not row.is_timer)
        if any(row.name not in asked for row in begun):
            return added
        paths = {self._doubts.firings[row].path for row in lacking}
        return {call for call in added if call.branch and call.branch.path in paths}

    async def _let_finish(self, added: set[Call]) -> bool:
        """Begins added steps, or waits a moment for them. Returns False if one is stored, and only needs its turn."""
        if any(call.outcome for call in added):
            return False
        await (asyncio.sleep(LOOK_SECONDS) if self.inserted >= added else self._admit(added.__contains__))
        return True

    def _is_added(self, call: Call, turn: int) -> bool:
        """Whether a step has no row, or an earlier resume has inserted it at this turn."""
        if row := call.outcome:
            return row.turn == turn and row.step_name in self._added
        return call.signals is None and not call.row

    def _fire_ahead(self, place: float) -> bool:
        """Fires a timeout before earlier outcomes that no task asks for. Its step may hold a lock which their tasks need."""
        if not (self._doubts.firings and self._todo) or self._places[next(iter(self._todo))] >= place:
            return False
        if (self.inserted or any(each[2].is_new_step for each in self._line)) and not self._branches.look().locked:
            return False
        rows = takewhile(lambda name: self._places[name] < place, self._todo)
        return self._fire_certain(filter(None, map(self._doubts.firings.get, rows)))

    def _fire_certain(self, firings: Iterable[Firing]) -> bool:
        for firing in firings:
            if firing.running and (found := self.timers.find_by_steps(firing)) and found.same:
                self._go_ahead()
                self.timers.fire(firing, found)
                return True
        return False

    # The end of a call.

    async def deliver(self, call: Call) -> None:
        """Waits until the calls with earlier turns have returned, and until the handler has reacted to them.

        A cancelled wait also returns first, even if the store delays it, because a replay cancels it at once. But
        while a step commits writes, outcomes return without this delay. Otherwise the handler could cancel that step.
        """
        if call in self._hasty and self._holdup and self._doubts.is_replaying():
            self.overtaken, self.entangled = self.overtaken or self._holdup, True
        line = self.turns.line
        alone = self._alone is call and not self.timers.pending and len(self._branches.calls) == 1
        before = self.timers.firings if alone else -1
        while before < self.timers.firings or not self.turns.let_return(call):
            await self.turns.until_first(call)
            before = self.timers.firings
            await self._branches.settle()
            delayed = any(each is not call and each.is_cancelled_wait for each in self._calls.copy())
            if (delayed or self.turns.awaits_follower(call)) and not any(each.writes for each in line):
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


def _running_steps(calls: set[Call]) -> list[bool]:
    """A cancelled wait that the store delays counts as a commit, because a replay cancels it before any timeout."""
    delayed = [True for call in calls if call.order and call.is_cancelled_wait]
    return [call.settling for call in calls if call.order and call.signals is None and call.number] + delayed


def _punctual(calls: set[Call], outcome: Step) -> set[Branch]:
    """The tasks, with their creators, whose calls had all begun before an outcome or timer."""
    found: dict[bool, set[Branch]] = {True: set(), False: set()}
    for call in calls.copy():
        row = call.outcome or call.stored
        begun = bool(row and row.after_turn is not None and row.began_before(outcome))
        found[begun].update(call.branch.lineage() if call.branch else ())
    return found[True] - found[False]


def _has_begun_before(row: Step, outcome: Step) -> bool:
    """Compares numbers and times, and not turns, because a call that a deploy has added gets an early turn."""
    return row.number < outcome.number or row.begun_at < str(outcome.ended_at)


def _between(earlier: Step | None, later: Step | None) -> float:
    """The seconds that first lay between two outcomes. A sandbox's clock stands still, so there it goes by their durations."""
    if not (earlier and later) or any(
        row.seen_at == row.after_turn for row in (earlier, later)
    ):  # a deploy has added it
        return 0.0
    gap = seconds_between(str(earlier.ended_at), str(later.ended_at))
    return gap if gap > 0.001 else seconds_between(later.begun_at, earlier.begun_at)
