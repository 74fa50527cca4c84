"""Refuses to call a step whose error or timeout the handler has probably acted on under version 0.5.

That version stored neither. But it gave a failed step a number, so the stored numbers have a gap.
"""

from __future__ import annotations

import asyncio
import json
import threading
import time
from typing import TYPE_CHECKING

from rota.workers.attempts.judge_attempt import off_path, summary_of
from rota.workers.steps.tasks import branches

if TYPE_CHECKING:
    from collections.abc import Sequence

    from rota.sched.model.steps import Step
    from rota.sched.store.transaction import Work
    from rota.workers.steps.replay.step_order import Call
    from rota.workers.steps.step_state import StepState


class Gaps:
    """The rows of version 0.5 in one attempt."""

    def __init__(self, steps: StepState) -> None:
        self._steps = steps
        self._old: list[Step] = []
        self._after: list[Step] = []
        """The old rows that come right after a gap."""
        self._refused: set[str | None] = set()

    def replay(self, rows: Sequence[Step]) -> None:
        old = [row for row in rows if row.turn is None and (row.ended_at or (row.until and row.after_turn is None))]
        numbers = {0, *(row.number for row in rows)}
        self._old = sorted(old, key=lambda row: row.number)
        self._after = [row for row in self._old if row.number - 1 not in numbers]
        notes = (row for row in rows if old and row.call_of and row.result)
        self._refused = {row.call_of for row in notes if "gap" in json.loads(str(row.result))}

    def check(self, call: Call) -> Work[None]:
        """Refuses a new step, unless a redrive has called the step that was refused before."""
        steps = self._steps
        if not self._old or any(name in steps.occurrences for name in self._refused):
            return
        tasks, limit = steps.tasks_of(call), time.monotonic() + branches.PATIENCE
        while tasks and self._went_on(call) and time.monotonic() < limit and (yield tasks.look_from_outside()).working:
            yield asyncio.sleep(branches.LOOK_SECONDS)
        if then := self._went_on(call) or steps.doubts.after_unstored_timeout(call.name, gaps=bool(self._after)):
            error = off_path(
                then,
                f"an error or a timeout has probably stopped or skipped step {call.name!r} or a later one under Rota 0.5, which stored "
                f"neither, and the handler has gone on to step {then!r}: if it is safe to call all steps without a result now, "
                "redrive the run. Otherwise first deploy a handler that skips them",
            )
            steps.refuse(error)
            steps.new_number(call)
            note = steps.row_of(call)._replace(error=summary_of(error), result=json.dumps({"gap": True}))
            yield from steps.keep(call, steps.keeping([note]))
            raise error

    def _went_on(self, call: Call) -> str | None:
        """A stored call after a gap, to which the handler has not come back."""
        reached, rows = self._steps.occurrences, self._after
        threaded = not call.order and threading.get_ident() != self._steps.thread
        if rows and (threaded or len(self._steps.calls) > 1 or (call.branch and call.branch.parent)):
            rows = [row for row in self._old if row.number >= rows[0].number]  # the next row may be of another task
            if not call.order or call.order.timers.is_on_its_way():  # others may yet come to their steps
                rows = [row for row in rows if row.until]
        elif self._old[-1].step_name in reached:
            return None
        return next((row.step_name for row in rows if row.step_name not in reached), None)
