"""Finds the calls that keep a task from the place at which the run had left it. A deploy has added them.

The later code of such a task has run before, but not yet in this resume. A signal or a deadline that ends now would find the task
too early: a saga would cancel it, and undo only a part of its bookings. So added steps run before open waits end
(`step_order.py`). If a wait ends earlier all the same, `step_shifts.py` stops the run.

A call is such a *holdup* if its task has stored a later one. If the run has come to *rest*, which means that it has slept
while all its tasks were waiting, any new call is one until a wait ends.
"""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Literal, NamedTuple

from rota.workers.steps.tasks.task_ties import ties_of

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Sequence

    from rota.sched.model.attempts import Begun
    from rota.sched.model.steps import Step
    from rota.workers.steps.replay.call_state import CallState
    from rota.workers.steps.tasks.task_ties import Ties
    from rota.workers.steps.tasks.task_tree import Branch, Tree


class Rest(NamedTuple):
    """The highest number of a row, and the highest turn, when the run went to sleep."""

    number: int
    turn: int

    def is_over(self, row: Step) -> bool:
        """Whether an outcome may lead to new calls without a deploy."""
        return bool(row.ended_at and row.seen_at > self.turn and (row.until or row.number <= self.number))


def rest_mark(run: Begun, turn: int) -> str:
    """Names a rest in the entry of a sleep. A new outcome ends the rest, and so does a redrive, which may delete steps."""
    return f"{turn} {run.redrives}"


@dataclass
class Holdup:
    """A call that a deploy has added.

    last: the later call that its task has stored.
    turn: its task had got past it after this turn.
    replays: its task has replayed an outcome, so the deploy has not added that whole task.
    outrun: a wait of another task has ended during it.
    ended: the handler has got its result or its error.
    left: it has returned in any way.
    """

    last: Step | None
    turn: int
    ties: Ties
    replays: bool
    outrun: bool = False
    ended: bool = False
    left: bool = False


class Holdups:
    """The holdups of one attempt. `reached` has the names of its calls."""

    def __init__(self, reached: Collection[str]) -> None:
        self._reached = reached
        self._last: dict[int, Step] = {}
        """The latest stored call of each task and of the tasks that it has created."""
        self._replaying: set[int] = set()
        """The tasks that have come to a stored outcome which is no holdup, and their creators."""
        self._calls: dict[CallState, Holdup] = {}
        """Those in progress, and those that were cancelled or outrun."""
        self._rest: Rest | None = None
        self.unstored: Rest | None = None
        """The rest, until a note keeps it for later attempts, in which added steps have raised the highest turn."""
        self.tasks: dict[str, tuple[Branch, Any]] = {}
        """The tasks of the steps that were holdups, by the names of the steps."""
        self.leader: str | None = None
        """The first step for which an open wait of another task has stayed in line."""
        self._open: list[Step] = []

    def replay(self, calls: Sequence[Step], number: int, run: Begun, noted: Rest | None) -> set[str]:
        """Returns the unfinished holdups of earlier attempts, which a rollback removes. `noted` is an earlier rest."""
        latest: dict[str | None, Step] = {}
        # An added call has a high number, but an early turn.
        for row in sorted((row for row in calls if row.tasks), key=lambda row: (-(row.after_turn or 0), row.number)):
            latest.setdefault(row.tasks, row)
        self._last = {path: row for row in reversed(latest.values()) for path in row.paths}
        self._open = [row for row in calls if row.signals is not None and not row.ended_at]
        self._rest, turn = noted, max((row.seen_at for row in calls if row.ended_at), default=0)
        over = min((row.seen_at for row in calls if noted and noted.is_over(row)), default=math.inf)
        if run.rests == rest_mark(run, turn) and (not noted or over < math.inf):
            self._rest = self.unstored = Rest(number, turn)
        unfinished = [row for row in calls if row.tasks and not row.ended_at]
        added = (row for row in unfinished if noted and row.number > noted.number and (row.after_turn or 0) < over)
        return {row.name for row in (*added, *(row for row in unfinished if latest[row.tasks].number < row.number))}

    def follows_rest(self, call: CallState) -> bool:
        """Whether a call did not exist at a rest that is not over."""
        row = call.stored or call.row
        return bool(self._rest and not (row and row.number <= self._rest.number))

    def note_call(self, call: CallState, branch: Branch, tree: Tree) -> None:
        last, rest, row = self._last.get(branch.path), self._rest, call.stored or call.row
        if call.outcome and call.outcome.is_cancelled:
            return
        begun = last and last.paths[0] != branch.path and last.paths[0] in tree.kinds  # that task is on its own way
        if last and (begun or last.name in self._reached or not _is_added(call.outcome or row, last)):
            last = None
        if last or self.follows_rest(call):
            turn = (last.after_turn or 0) if last else rest.turn if rest else 0
            self._calls[call] = Holdup(last, turn, ties_of(branch, None, tree), branch.path in self._replaying)
            call.holds_up = True
            if call.is_new_step:
                self.tasks[call.name] = branch, call.task
        elif call.outcome:
            self._replaying.update(each.path for each in branch.lineage())

    def note_outcome(self, call: CallState, turn: int) -> None:
        """Notes that the handler gets the result or the error of a call."""
        own, waits = self._calls.get(call), call.signals is not None
        if self._rest and turn > self._rest.turn and (waits or not own):
            self._rest = None
        if own:
            own.ended = True
        if waits and (call.signals or not own):  # a wait that has given its signal back has no row, and so looks added
            for other, each in self._calls.items():
                each.outrun |= not (each.ended or each.left or other.cancelled) and (
                    turn > each.turn or bool(each.last)
                )

    def note_return(self, call: CallState) -> None:
        if each := self._calls.get(call):
            each.left = True
            if not (each.outrun or call.cancelled):
                del self._calls[call]

    def has_steps_before(self, outcome: Step) -> bool:
        """Whether a step is in progress whose task had got past it before an outcome."""
        running = (each for call, each in self._calls.items() if call.is_new_step)
        return any(each.turn < outcome.seen_at and not each.left for each in running)

    def missing(self) -> list[Step]:
        """The open waits to which the handler has not come back."""
        self._open = [row for row in self._open if row.name not in self._reached]
        return self._open

    @property
    def rests(self) -> bool:
        """Whether the tasks have to come to rest again before a wait ends."""
        return self._rest is not None

    @property
    def may_lag(self) -> bool:
        """Whether a task may not be back at its place."""
        while self._open and self._open[-1].name in self._reached:
            self._open.pop()
        return bool(self._rest or self._open or self._calls)

    def harms(self, *, returned: bool) -> Iterator[tuple[str, Literal["cut", "tied", "shift", "doubt"]]]:
        """The holdups without which the handler has gone on.

        cut: it has given up on the task, or the task will notice that it is late.
        shift, tied: another task has gone on. It may read what this one has yet to do, above all if both share an object.
        doubt: one of these holds, but the call is a wait in a new task, such as a reminder.
        """
        for call, each in self._calls.items():
            owes = each.last and each.last.name not in self._reached
            passed = bool(each.last and (each.last.ended_at or each.turn > call.after_turn))
            given_up = not each.ended and (call.cancelled or returned) and (owes or each.outrun)
            cut = given_up or (each.outrun and each.ties.polls and passed)
            if cut or each.outrun:
                sure = passed or each.replays or call.signals is None or call.children
                yield call.name, "doubt" if not sure else "cut" if cut else "tied" if each.ties.shares else "shift"


def _is_added(row: Step | None, last: Step) -> bool:
    """An outcome counts only if an earlier resume has stored it behind those that its task still needs."""
    return not row or (row.number > last.number and (not row.ended_at or row.seen_at > (last.after_turn or 0)))
