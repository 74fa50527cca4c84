"""Compares the places at which cancels meet the tasks of a resume with the stored ones (`step_shifts.py`).

A task that was cancelled inside a step has to come back to that step. One that was cancelled outside its steps may get
further, for example because a lock is free now. In any other task, a cancel can hit a new step only after a deploy.
"""

from __future__ import annotations

import json
from itertools import takewhile
from typing import TYPE_CHECKING, Any

from rota.sched.base.errors import Refused
from rota.workers.running.branches import ends_failed_group, is_idle, is_locked

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable

    from rota.sched.model.steps import Step
    from rota.workers.running.step_doubts import Doubts
    from rota.workers.running.task_tree import Branch


class Cancels:
    """The cancels of one attempt. `reached` has the names of its calls, and `seen` returns its latest turn."""

    def __init__(self, doubts: Doubts, reached: Collection[str], seen: Callable[[], int]) -> None:
        self._doubts, self._reached, self._seen = doubts, reached, seen
        self._ahead: list[Step] = []
        """The cancelled calls that the replay has yet to look for, the earliest last."""
        self._lost: list[Step] = []
        self.stored: dict[int, int] = {}
        self.new: dict[int, int] = {}
        """The turn of the latest cancel outside the steps, by the path of its task."""
        self.at_lock = False
        """Whether the replay has cancelled a task that was waiting for a lock."""
        self.skipped: list[str] = []
        """The outcomes that the replay has passed while a task was waiting for a lock or a queue."""
        self.kept_from: str | None = None
        """One of these, if the replay has then cancelled a task there that was not cancelled there before, or left it there."""
        self._stranded: set[Branch] = set()
        self._present: set[Branch] = set()
        """The tasks that were then at a lock which runs share, until they begin a call, and all tasks at that time."""
        self._overtaken: list[str] = []
        """The skipped outcomes for whose lock the replay has waited in vain. If a task comes to one, no deploy has removed it."""

    # Inside the steps.

    def replay(self, rows: Iterable[Step]) -> None:
        self._ahead = sorted(filter(_tasks_of, rows), key=_begin, reverse=True)

    def lacks(self, outcome: Step) -> bool:
        """Whether a cancelled call had begun before an outcome or timer, and has not begun now."""
        begun = takewhile(lambda row: _begin(row) < _end(outcome), reversed(self._ahead))
        return any(row.call_of not in self._reached for row in begun)

    def pass_to(self, outcome: Step) -> None:
        """Takes such a call for lost if no task is on its way to it."""
        timers = self._doubts.timers
        while self._ahead and _begin(self._ahead[-1]) < _end(outcome) and not outcome.is_cancelled:
            row = self._ahead.pop()
            missing = row.call_of not in self._reached and outcome.seen_at <= row.seen_at
            if missing and not (any(timers.working()) or timers.is_on_its_way(_tasks_of(row))):
                self._lost.append(row)

    def displaces(self, branch: Branch, turn: int) -> bool:
        """Whether a task that begins a new call after a turn has begun a cancelled one there before."""
        near = takewhile(lambda row: (row.after_turn or 0) <= turn, reversed(self._ahead))
        left = (row for row in (*near, *self._lost) if row.after_turn == turn and row.call_of not in self._reached)
        return any(_tasks_of(row)[0] == branch.path for row in left)

    def lost(self) -> list[Step]:
        return [row for row in self._lost if row.call_of not in self._reached]

    # Outside the steps.

    def note(self, branch: Branch, task: Any) -> None:
        self.at_lock = self.at_lock or (self._doubts.owes() and is_locked(task))
        if self._doubts.owes() and branch.path not in self.stored and (is_locked(task) or is_idle(task)):
            self._note_kept()
        known = self.stored.get(branch.path, -1) >= self._seen() or self._doubts.is_replaying()
        if not (known or ends_failed_group(task)):
            self.new[branch.path] = self._seen()

    def skip(self, step: str, stranded: set[Branch], present: Iterable[Branch], *, outlasted: bool) -> None:
        self.skipped.append(step)
        if outlasted:
            self._overtaken.append(step)
        self._stranded |= {each for each in stranded if each.path not in self.stored}
        self._present.update(present if stranded else ())

    def _note_kept(self) -> None:
        self.kept_from = self.kept_from or next((name for name in self.skipped if name not in self._reached), None)

    def _leaves_stranded(self, caller: Branch | None) -> bool:
        """Whether a creator of a stranded task has gone on without it, itself or in a new task."""
        origin = next((each for each in caller.lineage() if each in self._present), None) if caller else None
        if origin and not origin.tasks:
            return False
        tasks = (each.task() for each in self._stranded if not origin or origin in each.lineage())
        return any(task and (task.cancelled() or not task.done()) for task in tasks)

    def left_out(self, caller: Branch | None = None, *, replays: bool = False) -> Refused | None:
        """The error for a call, or for the handler's return. It fails only the attempt, because the lock may be free in the next."""
        if caller and self._stranded:
            self._stranded.difference_update(caller.lineage())
        if self._stranded and not replays and self._leaves_stranded(caller):
            self._note_kept()
        self.kept_from = self.kept_from or next((name for name in self._overtaken if name in self._reached), None)
        if self.kept_from is None:
            return None
        return Refused(
            f"this resume has given up on a task at a lock or pool before it came back to its stored step {self.kept_from!r}: "
            "retry or redrive the run when other runs leave that lock free. If a deploy has changed the steps, take it back"
        )

    def may_explain(self, branch: Branch, turn: int) -> bool:
        """Whether a cancel after a turn has stopped this task, or a creator that may not have started it yet."""
        for each in branch.lineage():
            if self.stored.get(each.path, -1) >= turn:
                return True
            if each.replays:
                break
        return False


def _tasks_of(row: Step) -> list[int]:
    return list(json.loads(str(row.result)).get("tasks", ()))


def _begin(row: Step) -> tuple[int, int]:
    return row.after_turn or 0, row.number


def _end(row: Step) -> tuple[int, int]:
    """A timer has the turn of the outcome before it, so its number says which calls had begun."""
    return row.seen_at, row.number * row.is_timer
