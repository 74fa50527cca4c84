"""Gives the threads of a handler the outcomes of their steps in the same order at each resume, as `step_order.py` does for tasks.

Threads do not show what they wait for. So each wait here has a bound, which it reaches after a deploy has removed a step.
"""

from __future__ import annotations

import json
import threading
import time
from bisect import bisect_left
from typing import TYPE_CHECKING

from rota.workers.running.branches import LOOK_SECONDS
from rota.workers.running.step_outcomes import fired
from rota.workers.running.step_state import IN_STEP

if TYPE_CHECKING:
    from collections.abc import Sequence

    from rota.sched.model.steps import Step
    from rota.workers.running.step_failures import Failure
    from rota.workers.running.step_order import Call
    from rota.workers.running.step_state import StepState

_THREAD = "thread"
"""The kind of a stored timer that stands for the timeout of a wait for a thread."""


class Threads:
    """The order of the calls of one attempt that are outside asyncio's tasks."""

    def __init__(self, steps: StepState) -> None:
        self._steps = steps
        self._turns: list[tuple[int, str]] = []
        """The turn and the end of each stored outcome, in order."""
        self._stored: dict[tuple[str, int], tuple[int, float]] = {}
        """For a call's name and occurrence, how many timeouts it has outlasted before, and the attempt's age at the last."""
        self._outlasted: dict[Call, tuple[int, Failure | None]] = {}
        """How many timeouts each call has outlasted in this attempt, and the row that is to store that."""

    def replay(self, rows: Sequence[Step]) -> None:
        self._turns = sorted((row.turn, str(row.ended_at)) for row in rows if row.turn and not row.is_timer)
        timers = sorted(json.loads(str(row.result)) for row in rows if row.is_timer)
        self._stored = {(name, n): (count, age) for name, kind, n, count, age in timers if kind == _THREAD}

    def note_timeout(self) -> None:
        """Notes that the handler has stopped waiting for a thread. The steps that run now must be as late at each resume."""
        steps = self._steps
        for call in (each for each in steps.calls.copy() if not (each.task or IN_STEP.get())):
            count, row = self._outlasted.get(call, (0, None))
            if count >= self._stored.get((call.name, call.occurrence or 1), (0, 0))[0]:
                steps.failures.pending = [each for each in steps.failures.pending if each is not row]
                age = time.monotonic() - steps.attempt.began
                row = fired(steps, json.dumps([call.name, _THREAD, call.occurrence or 1, count + 1, age]))
            self._outlasted[call] = count + 1, row

    def begin(self, call: Call) -> None:
        """Waits until the timeouts and the outcomes that came before this call's outcome have come again."""
        if late := self._stored.get((call.name, call.occurrence)):
            limit = time.monotonic() + late[1] + 1
            while self._outlasted.get(call, (0,))[0] < late[0] and time.monotonic() < limit:
                time.sleep(LOOK_SECONDS)
        if call.outcome:
            self._follow(call.outcome)

    def _follow(self, stored: Step) -> None:
        """The handler's own thread waits only for outcomes that ended during its step. Each gives up after a still second."""
        steps = self._steps
        before, ended = self._turns[place - 1] if (place := bisect_left(self._turns, (stored.seen_at, ""))) else (0, "")
        meanwhile = stored.after_turn is not None and before > stored.after_turn and ended >= stored.begun_at
        if meanwhile or threading.get_ident() != steps.thread:
            seen, since = steps.seen, time.monotonic()
            while steps.seen < before and time.monotonic() - since < 1:
                seen, since = steps.seen, since if seen == steps.seen else time.monotonic()
                time.sleep(LOOK_SECONDS / 5)
            time.sleep(LOOK_SECONDS * bool(before))

    def deliver(self, call: Call) -> None:
        """Waits until the calls with earlier turns have returned."""
        if len(calls := self._steps.calls) > 1:
            while any(each.settling and each.turn < call.turn for each in calls.copy()):
                time.sleep(LOOK_SECONDS / 5)
            time.sleep(LOOK_SECONDS / 5)
