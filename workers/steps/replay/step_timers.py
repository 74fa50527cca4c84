"""Stores the timers of asyncio that fire between a handler's steps, and finds them again in a resume.

A resume is faster than the first call, so its timers would fire at other places. It therefore fires each stored timer at
its place among the outcomes (`step_order.py`), and holds back the others until the replay is over.
"""

from __future__ import annotations

import math
from functools import partial
from itertools import takewhile
from typing import TYPE_CHECKING

from rota.workers.steps.replay.step_doubts import Firing
from rota.workers.steps.replay.timer_search import Found, TimerSearch, any_locked
from rota.workers.steps.tasks.task_tree import SLEEP, TIMEOUT

if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Any, Protocol

    from rota.workers.steps.replay.step_doubts import Doubts
    from rota.workers.steps.replay.step_timeouts import Timeouts
    from rota.workers.steps.tasks.branches import Branches
    from rota.workers.steps.tasks.task_tree import Branch, Timer

    class Replay(Protocol):
        """The members of `Order` that `Timers` uses."""

        timeouts: Timeouts
        inserted: set[Any]

        def holds(self) -> bool: ...
        def delays(self, steps: list[str]) -> bool: ...
        def tend(self) -> None: ...
        def note_firing(self, row: str | None) -> None: ...


class Timers(TimerSearch):
    """The timers of one attempt in one event loop. `store` gets the result of each new row."""

    def __init__(self, tasks: Branches, replay: Replay, doubts: Doubts, store: Callable[[str], object]) -> None:
        super().__init__(tasks, doubts)
        self._replay, self._store = replay, store
        self._tree.listener = doubts.timers = self
        self.held: dict[Timer, None] = {}
        self._clock = 0.0
        self._paused: float | None = None
        """Since when the replay keeps new steps from beginning."""
        for timer in self.pending:
            timer.rank = timer.length
        self.firings = 0

    def note_race(self) -> None:
        for timer in takewhile(lambda each: not each.races, reversed(self.pending)):
            timer.races = True

    def begin(self, name: str) -> Branch:
        """Notes that the current task has come to a step or wait."""
        (branch := self._tree.current()).begin(name)
        self._where[name] = branch
        if not self._paused and self._replay.holds():
            self._paused = self._tree.loop.time()
        for timer in branch.timeouts() if self.pending else ():
            timer.first = timer.first or name
        while self._tree.unseen:
            timer, decides = self._tree.unseen.pop(0)
            self._note_alone(timer, decides=decides)
        return branch

    def _note_alone(self, timer: Timer, *, decides: bool) -> None:
        if firing := self._doubts.fired_alone(timer):
            self._replay.note_firing(firing.row)
        elif self._doubts.owes():
            if decides:
                self._doubts.fired_anew()
        else:
            deadline = decides and (timer.is_deadline or not (task := timer.branch.task()) or task.done())
            firing = Firing(timer.kind, timer.key, timer.branch.path, timer.length, deadline=deadline, alone=True)
            self._store(firing.as_json())

    def started(self, timer: Timer) -> None:
        timer.rank, firing = self._clock + timer.length, self._doubts.by_key.get(timer.key)
        ends = timer.kind != SLEEP or timer.may_decide
        past = ends and timer.length <= 0 and self._replay.holds()  # it would fire before its step can begin
        if self._tasks.calls or (not firing.alone if firing else past) or next(iter(self.pending)).races:
            self.note_race()
            self._replay.tend()

    def due(self, timer: Timer) -> None:
        due = partial(self._fire_or_hold, timer)
        self._replay.timeouts.fire(due) if timer.races and timer.kind != SLEEP else due()

    def _fire_or_hold(self, timer: Timer) -> None:
        if timer not in self.pending or not timer.due:
            return
        if self._tasks.ended or (self._is_alone(timer) and not self._is_at_lock(timer)):
            self._tree.note_unseen(timer)
            timer.fire()
        elif self._replay.holds():
            self.held[timer] = None
            self._replay.tend()
        else:
            self._fire_in_its_time(timer)

    def release(self) -> None:
        """Ends the earliest sleep if nothing else can bring a task to its stored step. A deploy may have added that sleep."""
        self.held = {each: None for each in self.held if each in self.pending}
        self._let_go([each for each in self.held if each.kind == SLEEP and (not each.of_app or self._is_alone(each))])
        if self.held and not any(self.working()):
            sleeps = [each for each in self.pending if each.kind == SLEEP or (each.due and each.kind != TIMEOUT)]
            first = min((each.rank + max(each.length, 0) / 10 for each in sleeps), default=0)
            self._let_go([each for each in sleeps if each in self.held and each.rank <= first])

    def release_all(self) -> None:
        self._let_go([*self.held])

    def _let_go(self, timers: list[Timer]) -> None:
        for timer in timers:
            del self.held[timer]
            if timer.due and timer in self.pending:
                self._clock = max(self._clock, timer.rank)
                timer.fire() if self._tasks.ended else self._fire_in_its_time(timer)

    def go_live(self) -> None:
        """Gives the timers the time that the replay has taken, because their new steps could not begin meanwhile."""
        if since := self._paused:
            self._paused = None
            for timer in (
                each for each in self.pending if not each.is_internal and (each.of_app or each.kind == SLEEP)
            ):
                timer.give_back(since)
        if self.held:
            self.release_all()

    def _fire_in_its_time(self, timer: Timer) -> None:
        self.firings += 1
        if (firing := self.row_of(timer)) and (found := self.find(firing)) and found.timer is timer:
            if self._replay.inserted and self._doubts.is_early(firing):
                if firing.is_pause and timer.length > 0:
                    timer.give_back(-math.inf)
                    return
                self._doubts.fired_anew()
            self.fire(firing, found)
            return
        if (running := self._running(timer)) and timer.length > 0 and self._replay.delays(running):
            timer.give_back(-math.inf)
            return
        replays = timer.branch.woken = self._doubts.is_replaying()
        decides = timer.may_decide or (replays and timer.of_app and self._overtakes(timer))
        if decides and not (replays and (running or not timer.may_decide) and any_locked(self._outside())):
            self._doubts.fired_anew(running)
        if running or not replays:
            self._store(self._describe(timer, running).as_json())
        timer.fire()
        self._replay.note_firing(None)

    def _overtakes(self, timer: Timer) -> bool:
        """Whether a new step delays the replay, or the timer's task has started one that still waits for its stored outcome."""
        calling = (each for each in map(self._tree.branches.get, filter(None, self._tasks.calls)) if each and each.call)
        own = (str(each.call) for each in calling if timer.branch in each.lineage())
        return bool(self._replay.inserted) or self._doubts.has_ended(own)

    def fire(self, firing: Firing, found: Found) -> None:
        timer = found.timer
        known = found.same and not firing.works
        self._doubts.replayed(
            firing, sure=known and not (self.lags(firing, found) or any(self.working(self._inside(timer))))
        )
        timer.fire()
        self._replay.note_firing(firing.row)
