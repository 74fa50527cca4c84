"""Compares the places at which cancels meet the tasks of a resume with the stored ones (`step_shifts.py`).

A task that was cancelled inside a step has to come back to that step. One that was cancelled outside its steps may get
further, for example because a lock is free now. In any other task, a cancel can hit a new step only after a deploy.
"""

from __future__ import annotations

from itertools import takewhile
from typing import TYPE_CHECKING, Any

from rota.workers.steps.tasks.branches import ends_failed_group, is_locked

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable

    from rota.sched.model.steps import Step
    from rota.workers.steps.replay.step_doubts import Doubts
    from rota.workers.steps.tasks.task_tree import Branch


class Cancels:
    """The cancels of one attempt. `reached` has the names of its calls, and `seen` returns its latest turn."""

    def __init__(self, doubts: Doubts, reached: Collection[str], seen: Callable[[], int]) -> None:
        self._doubts, self.reached, self.seen = doubts, reached, seen
        self._ahead: list[Step] = []
        """The cancelled calls that the replay has yet to look for, the earliest last."""
        self._lost: list[Step] = []
        self.stored: dict[int, int] = {}
        self.new: dict[int, int] = {}
        """The turn of the latest cancel outside the steps, by the path of its task."""
        self.at_lock = False
        """Whether the replay has cancelled a task that was waiting for a lock."""

    # Inside the steps.

    def replay(self, rows: Iterable[Step]) -> None:
        self._ahead = sorted(
            (row for row in rows if row.tasks), key=lambda row: (row.after_turn or 0, row.number), reverse=True
        )

    def lacking(self, outcome: Step) -> list[Step]:
        """The cancelled calls that had begun before an outcome or timer, and have not begun now."""
        begun = takewhile(lambda row: row.began_before(outcome), reversed(self._ahead))
        return [row for row in begun if row.call_of not in self.reached]

    def pass_to(self, outcome: Step) -> None:
        """Takes such a call for lost if no task is on its way to it."""
        timers = self._doubts.timers
        while self._ahead and self._ahead[-1].began_before(outcome) and not outcome.is_cancelled:
            row = self._ahead.pop()
            missing = row.call_of not in self.reached and outcome.seen_at <= row.seen_at
            if missing and not (any(timers.working()) or timers.is_on_its_way(row.paths)):
                self._lost.append(row)

    def displaces(self, branch: Branch, turn: int) -> bool:
        """Whether a task that begins a new call after a turn has begun a cancelled one there before."""
        near = takewhile(lambda row: (row.after_turn or 0) <= turn, reversed(self._ahead))
        left = (row for row in (*near, *self._lost) if row.after_turn == turn and row.call_of not in self.reached)
        return any(row.paths[0] == branch.path for row in left)

    def lost(self) -> list[Step]:
        return [row for row in self._lost if row.call_of not in self.reached]

    # Outside the steps.

    def note(self, branch: Branch, task: Any) -> None:
        self.at_lock = self.at_lock or (self._doubts.owes() and is_locked(task))
        known = self.stored.get(branch.path, -1) >= self.seen() or self._doubts.is_replaying()
        if not (known or ends_failed_group(task)):
            self.new[branch.path] = self.seen()

    def may_explain(self, branch: Branch, turn: int) -> bool:
        """Whether a cancel after a turn has stopped this task, or a creator that may not have started it yet."""
        for each in branch.lineage():
            if self.stored.get(each.path, -1) >= turn:
                return True
            if each.replays:
                break
        return False
