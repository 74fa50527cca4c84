"""Stops a resume in which a deploy has shifted one asyncio task against the others.

A task that gains a step falls behind in the replay, and one that loses a step gets ahead. Other tasks can notice that, for
example with `task.done()`, and take a second path. Rota cannot see whether they do. So it stops the run and leaves a note,
with which a redrive goes on. The tasks of a plain fan-out seldom depend on each other, so there it only warns.
"""

from __future__ import annotations

import json
import math
from bisect import bisect_right
from typing import TYPE_CHECKING

from rota.sched.handlers.exceptions import NoRetry
from rota.sched.model.steps import Step, timer_name
from rota.workers.commits.transaction import TURN
from rota.workers.running.step_outcomes import log

if TYPE_CHECKING:
    from collections.abc import Sequence

    from rota.sched.store.transaction import Work
    from rota.workers.running.step_order import Call, Order
    from rota.workers.running.step_state import StepState

_SHIFTED = "has %s, after a deploy or because of data from outside its steps, so its asyncio tasks go on in another order than before"
_WARNING = f"run %s {_SHIFTED}: if they share data, check the run's steps and its result"
_WAY_BACK = "take the deploy back, redrive the run, and make the change in a new handler"


class Shifts:
    """The steps that one attempt has gained and lost beside other tasks."""

    def __init__(self, steps: StepState) -> None:
        self._steps = steps
        self._turns: list[int] = []
        self._timers: list[Step] = []
        self._ahead: list[Step] = []
        self._missing: list[Step] = []
        """The stored calls that began after the latest replayed outcome, and the earlier ones that have not begun again."""
        self._accepted: set[str] = set()
        """The steps for which the run has stopped before."""
        self._added: str | None = None
        self._late: str | None = None
        """The first added step beside other tasks, and the first one that the replay has overtaken."""
        self._warned = self._over = False

    def replay(self, rows: Sequence[Step]) -> list[Step]:
        """Reads the notes, and returns the other rows."""
        notes = (row for row in rows if row.is_timer and not row.ended_at)
        self._accepted = {name for row in notes for name in json.loads(str(row.result))["steps"]}
        others = [row for row in rows if row.ended_at or not row.is_timer]
        calls = [row for row in others if not (row.after_turn is None or row.is_cancelled or row.is_timer)]
        self._turns = sorted(row.seen_at for row in calls if row.ended_at)
        self._timers = sorted((row for row in others if row.is_timer), key=lambda row: row.number)
        owed = (row for row in calls if (row.ended_at or row.until) and _name(row) not in self._accepted)
        self._ahead = sorted(owed, key=lambda row: (row.after_turn, row.number), reverse=True)
        return others

    def check(self, call: Call, order: Order) -> Work[None]:
        """Refuses a call without a stored outcome after a shift."""
        steps = self._steps
        if self._over or not (steps.doubts.owes() or self._added or self._find_missing(steps.seen)):
            return
        if order.timers.is_on_its_way():
            return
        if call.inserted and call.stored and all(each.stored for each in steps.calls):
            steps.seen = max(steps.seen, call.stored.after_turn or 0)
            order.pass_until(steps.seen)
        call.added = not (call.stored or call.row) and steps.doubts.is_added(call.name)
        if call.added and (branch := call.branch) and (call.overtaken or branch.parent or branch.has_tasks()):
            self._added = self._added or call.name
            self._late = self._late or (call.name if call.overtaken or branch.woken else None)
        self._over = not steps.doubts.owes()
        if change := self._change(order, steps.seen):
            names = json.dumps({"steps": [*filter(None, [self._added]), *map(_name, self._missing)]})
            with TURN:
                steps.number += 1
                note = Step(timer_name(steps.number), steps.number, "", None, names)
            remedy = f"if no task depends on the progress of another, redrive the run. Otherwise {_WAY_BACK}"
            error = steps.refuse(NoRetry(f"the handler {_SHIFTED % change}: {remedy}"))
            yield from steps.keep(call, steps.keeping([note]))
            raise error

    def left_out(self, order: Order | None) -> NoRetry | None:
        """The error for a handler that has returned after a shift. It is too late for a note."""
        change = order and not self._over and self._change(order, math.inf)
        return NoRetry(f"the handler {_SHIFTED % change}: {_WAY_BACK}") if change else None

    def _change(self, order: Order, seen: float) -> str | None:
        """Describes a shift that stops the run, and logs any other."""
        late, missing = self._late or order.overtaken, self._find_missing(seen)
        if self._added in self._accepted:
            return None
        lost = next((row for row in missing if self._is_overtaken(row, seen)), None)
        strict = order.entangled
        if self._added and strict and not lost:  # a loop may have gone past its end
            lost = next((row for row in missing if row.ended_at and row.seen_at <= seen), None)
        change = f"gained step {late!r}" if late else f"lost step {_name(lost)!r}" if lost else None
        if change and not (strict or self._warned):
            self._warned = True
            log.warning(_WARNING, self._steps.attempt.run.key, change)
        return change if strict else None

    def _find_missing(self, seen: float) -> list[Step]:
        while self._ahead and (self._ahead[-1].after_turn or 0) <= seen:
            self._missing.append(self._ahead.pop())
        self._missing = [row for row in self._missing if _name(row) not in self._steps.occurrences]
        return self._missing

    def _is_overtaken(self, row: Step, seen: float) -> bool:
        """Whether the replay has passed an outcome or a timer that first came while a call was in progress."""
        ended = row.seen_at if row.ended_at else math.inf
        n = bisect_right(self._turns, row.after_turn or 0)
        if any(turn < ended and turn <= seen for turn in self._turns[n : n + 1]):
            return True
        n = bisect_right(self._timers, row.number, key=lambda each: each.number)
        during = (each for each in self._timers[n : n + 1] if each.seen_at < ended)
        return any(each.seen_at < seen or each.step_name not in self._steps.doubts.firings for each in during)


def _name(row: Step) -> str:
    return row.call_of or row.step_name
