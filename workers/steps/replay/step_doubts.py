"""Keeps a resume on its stored path if Rota is not sure that each timeout has fired as it did before.

Usually a resume may begin new steps and leave out stored ones, because deploys do that. But a missed timeout looks the
same: the handler ships the order that it has refunded. So after a doubt, the handler has to come back to all later stored
steps before it does anything new. A wrong guess of `timer_search.py` thus fails the run instead of changing its steps.
This check does not compare values, and covers a sleep only if Rota takes it for a deadline.
"""

from __future__ import annotations

import json
import math
from itertools import takewhile
from typing import TYPE_CHECKING, Any, NamedTuple

from rota.sched.base.errors import Refused
from rota.sched.base.stored_words import OUTSIDE
from rota.workers.attempts.judge_attempt import off_path
from rota.workers.steps.tasks.task_tree import SLEEP

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable, Mapping, Sequence

    from rota.sched.handlers.exceptions import NoRetry
    from rota.sched.model.steps import Step
    from rota.workers.steps.tasks.task_tree import Timer

_REMEDY = (
    "if a deploy has changed the steps, take it back, and redrive without --from-step. Otherwise work outside the steps has "
    "changed its speed, so try that redrive, or finish this run by hand. Move such work into steps only for new jobs"
)


class Firing(NamedTuple):
    """The result of a timer's row. The first four fields are as in `task_tree.py`.

    running, total: some of the steps and waits that its task was awaiting, and their number.
    places: for these and for `first`, its place among the timeouts around that step, and their number.
    works: it has cut into work outside the steps.
    busy: the number of all tasks that were doing such work, by their functions. None if the run had too many tasks.
    deadline: as `Timer.is_deadline`.
    alone: it has raced with no step, so a resume lets it take its time.
    locked: it has cut into a wait for a lock, which may be free in a resume.
    then: the call that has stored it.
    row, turn: the name and the turn of its row.
    """

    kind: str
    key: int
    path: int = 0
    length: float = 0
    running: Sequence[str] = ()
    total: int = 0
    first: str | None = None
    places: Mapping[str, Sequence[int]] | None = None
    works: bool = False
    busy: Mapping[str, int] | None = None
    deadline: bool = False
    alone: bool = False
    locked: bool = False
    then: str = ""
    row: str = ""
    turn: int = 0

    @property
    def is_pause(self) -> bool:
        """Whether it is a sleep, or a timeout around nothing but an event or a queue, as in a heartbeat."""
        return not (self.places or self.works or self.alone or self.locked)

    def as_json(self) -> str:
        fields = self._asdict() | {"running": tuple(self.running), "places": self.places or None}
        return json.dumps({name: value for name, value in fields.items() if value != self._field_defaults.get(name)})

    def has(self, running: Sequence[str]) -> bool:
        return len(running) == self.total and [*running[: len(self.running)]] == [*self.running]

    def is_like(self, timer: Timer) -> bool:
        return (timer.branch.path, timer.kind) == (self.path, self.kind) and self.is_as_long(timer.length)

    def is_as_long(self, seconds: float) -> bool:
        return math.isclose(seconds, self.length, rel_tol=0.05, abs_tol=0.02)


class Doubts:
    """The stored timers of one attempt. `reached` has the names of its calls, and `seen` returns its latest turn."""

    timers: Any = None
    """The `Timers` of the latest event loop."""
    has_timeouts = False
    """Whether the run has stored any timer but a sleep."""

    def __init__(self, reached: Collection[str], seen: Callable[[], int]) -> None:
        self._reached, self._seen = reached, seen
        self.firings: dict[str, Firing] = {}
        self.by_key: dict[int, Firing] = {}
        """The stored timers that have not fired again, by their rows and by their keys."""
        self._owed: list[tuple[float, str]] = []
        """The stored calls that were not cancelled, sorted by their turns."""
        self._ended: set[str] = set()
        self._cancelled: set[str] = set()
        self._old: set[str] = set()
        """The calls that have ended, that were cancelled, and that version 0.5 has stored."""
        self._added: str | None = None
        """The latest new call that has come before a stored one."""
        self._given_up: dict[str, str] = {}
        """The steps that the handler calls once more than before, by the calls with which it has gone on instead."""
        self._begun: set[str] = set()
        """The calls that a timer's row names. They are not new, even if a crash has left them without a row."""
        self._unsure = self._anew = math.inf
        """The earliest turn at which Rota has guessed a timeout, and at which one has fired that had not fired before."""

    def replay(self, rows: Sequence[Step]) -> None:
        for row in sorted(rows, key=lambda row: row.number):
            name = row.name
            if row.is_timer:
                fields = json.loads(str(row.result))
                self.has_timeouts |= not isinstance(fields, dict) or fields["kind"] != SLEEP
                if isinstance(fields, dict):  # the others are of threads
                    self._add(Firing(**fields)._replace(row=row.step_name, turn=row.seen_at))
            elif row.is_cancelled:
                self._cancelled.add(name)
            elif row.ended_at:
                self._ended.add(name)
                self._owed.append((row.seen_at, name))
        self._old = {row.step_name for row in rows if row.turn is row.after_turn is None and not row.call_of}
        known = self._ended | self._cancelled
        unfinished = {row.name for row in rows if not row.is_timer}
        unfinished |= {each.then for each in self.firings.values() if each.then}
        self._owed = sorted([*self._owed, *((math.inf, name) for name in unfinished - known)])

    def _add(self, firing: Firing) -> None:
        self.firings[firing.row] = firing
        self.by_key.setdefault(firing.key, firing)
        self._begun.update(firing.running)

    @property
    def has_cancels(self) -> bool:
        return bool(self.firings or self._cancelled)

    def has_ended(self, names: Iterable[str]) -> bool:
        return not self._ended.isdisjoint(names)

    def _next_owed(self, turn: float) -> str | None:
        """The first stored call after a turn to which the handler has not come back."""
        later = (name for at, name in self._owed if at > turn and name not in self._reached)
        return next(later) if self._owes(turn) else None

    def _owes(self, turn: float) -> bool:
        while self._owed and self._owed[-1][1] in self._reached:
            self._owed.pop()
        return bool(self._owed) and self._owed[-1][0] > turn

    def is_replaying(self) -> bool:
        """Whether the handler has not come back to a stored outcome after its latest turn."""
        turn = self._seen()
        if not self._owes(turn):  # it shortens the list, so it has to come before `reversed`
            return False
        ended = (at for at, name in reversed(self._owed) if at < math.inf and name not in self._reached)
        return next(ended, 0) > turn

    def _matters(self, firing: Firing) -> bool:
        """A library's timer may be for something else, such as an idle connection."""
        return firing.deadline or not self._cancelled.isdisjoint(firing.running)

    def replayed(self, firing: Firing, *, sure: bool) -> None:
        del self.firings[firing.row]
        if self.by_key.get(firing.key) is firing:
            del self.by_key[firing.key]
        if not sure and self._matters(firing):
            self._unsure = min(self._unsure, firing.turn)

    def is_early(self, firing: Firing) -> bool:
        return firing.turn > self._seen()

    def fired_anew(self, running: Sequence[str] = ()) -> None:
        if self._cancelled.isdisjoint(running):
            self._anew = min(self._anew, self._seen())

    def fired_alone(self, timer: Timer) -> Firing | None:
        """Notes a timer that has raced with no step. Returns the stored one, if it has fired before."""
        near = takewhile(lambda each: each.turn <= self._seen(), self.firings.values())
        moved = (each for each in near if (each.path, each.kind) == (timer.branch.path, timer.kind) and each.alone)
        if firing := self.by_key.get(timer.key) or next(moved, None):
            self.replayed(firing, sure=firing.alone and firing.key == timer.key and timer.branch.parent is None)
        return firing

    def owes(self) -> bool:
        """Whether the handler has not come back to a later stored call yet, even to an open one."""
        return self._owes(self._seen())

    def has_begun(self, step: str) -> bool:
        return step in self._begun

    def is_added(self, step: str) -> bool:
        """Whether a call without a row comes before stored ones, and nothing says that it has begun before."""
        return step not in self._begun and self.owes()

    def awaits_timeout(self) -> bool:
        """Whether a stored timeout around a step has to come before the next outcome."""
        return any(each.running and each.turn == self._seen() for each in self.firings.values())

    def note_new(self, step: str, former: Step | None) -> None:
        """Notes a call without a row. `former` is the row of the previous call of the same step."""
        if self.is_replaying():
            self._added = step
        if former and former.ended_at and (then := json.loads(str(former.result))["then"]) != OUTSIDE:
            self._given_up[then] = step

    def after_unstored_timeout(self, step: str, *, gaps: bool) -> str | None:
        """The stored call to which the handler may have gone on under version 0.5, because a timeout has cut off a step.

        gaps: a step of that version has begun, and has no row.
        """
        old = any(name not in self._reached for name in self._old) if self.owes() else False
        timed = old and self.timers and self.timers.depends_on_timeout(step, self._old, gaps=gaps)
        return self._next_owed(self._seen()) if timed else None

    def replaced(self, *, returned: bool) -> tuple[str, str] | None:
        """A new call and a stored one that the handler has left out, as after a rename or on a second path."""
        passed = (name for at, name in self._owed if at <= self._seen() or (returned and at < math.inf))
        name = self._added and next((name for name in passed if name not in self._reached), None)
        return (self._added, name) if self._added and name else None

    def left_out(self) -> Exception | None:
        """The error for a resume that does something new after a doubt, and has left out a stored call."""
        for then, step in self._given_up.items():
            if then not in self._reached:
                return off_path(
                    step,
                    f"the handler has given up on step {step!r} and gone on to step {then!r}, but tries it once more in this resume: "
                    "limit its tries by a fixed number, and not by a clock, or use @step(retry=...). Then redrive without --from-step",
                )
        if not self._owes(-1):
            return None
        missed = (each.turn for each in self.firings.values() if self._matters(each) and self._is_missed(each))
        if name := self._next_owed(min(self._unsure, next(missed, math.inf))):
            return off_path(
                name,
                f"the handler has gone on to step {name!r} after a timeout of asyncio, but takes another path in this resume, "
                f"and Rota is not sure that the timeout has fired in the same way: {_REMEDY}",
            )
        if name := self._next_owed(self._anew):
            return Refused(
                f"a timer of asyncio has fired in this resume, but the run has already gone on to step {name!r} without it: {_REMEDY}"
            )
        return None

    def _is_missed(self, firing: Firing) -> bool:
        passed = not (firing.places and self.timers) and self._seen() >= firing.turn + firing.is_pause
        return passed or bool(self.timers and self.timers.is_missed(firing))

    def prevented(self, step: str, *, locked: bool) -> NoRetry | None:
        """The error for a new step that a stored timeout or race may have kept from beginning. `locked` is as in `Look`."""
        if step in self._begun:
            return None
        deadlines = filter(self._matters, self.firings.values())
        cutting = (each for each in deadlines if not (each.running and self._cancelled.isdisjoint(each.running)))
        covered = any(self.timers.may_cover(each, step, is_next=self._seen() >= each.turn) for each in cutting)
        if covered or (locked and any(name not in self._reached for name in self._cancelled - self._begun)):
            return off_path(
                step,
                f"step {step!r} is new where a timeout or a race has cancelled other work before, and Rota cannot tell whether "
                f"that holds for this step, too: {_REMEDY}",
            )
        return None
