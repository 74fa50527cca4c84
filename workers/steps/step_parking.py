"""Keeps the calls of an attempt that cannot go on yet, and ends the attempt once nothing else in it can (rule 4).

It parks a wait that has not ended, a step in the backoff before its retry, and a new step in a worker that is stopping.
While steps run, a parked call stays in the worker, and goes on there when its time comes.

Rota cannot know whether other pending work will ever end. So a run with such work first stays in its worker for a while,
and then wakes from time to time. That is its only guess, and a wrong one costs only time.
"""

import math
import time
from collections.abc import Sequence
from datetime import datetime
from typing import Any

from rota.sched.handlers.exceptions import NoRetry
from rota.sched.model.attempts import entry
from rota.sched.model.steps import BY_NAME, Step, leaving_out
from rota.workers.attempts.attempt import Halt
from rota.workers.attempts.judge_attempt import sleep
lazy from rota.sched.store.transaction import SyncOrAsync
lazy from rota.workers.concurrency.run_queue import Timer
lazy from rota.workers.steps.call import Call
lazy from rota.workers.steps.step_outcomes import Outcomes
lazy from rota.workers.steps.step_state import StepState

ACTED = (
    "the handler has submitted a job or committed a transaction outside the steps, which each resume would do again: "
    "move that into a step"
)
STAY_SECONDS, MOMENT = 10.0, 0.1
"""How long a run with pending work stays awake after its latest call. In a sandbox, only a thread gets more than a moment."""
POLL_SECONDS = 0.1, 1.0
"""The first and the longest pause before waits that stay in the worker ask the store again."""


class Parking:
    """The parked calls of one attempt.

    reasons: for each, its wait, or the end of the attempt that it asks for.
    due: when each goes on at the latest, on the monotonic clock.
    earliest: no call is due before this.
    """

    def __init__(self, steps: StepState, outcomes: Outcomes) -> None:
        self._attempt, self._steps, self._outcomes = steps.attempt, steps, outcomes
        self.reasons: dict[Call, Step | Halt] = {}
        self.due: dict[Call, float] = {}
        self.earliest = math.inf
        self._timers: dict[str, Step] = {}

    def add(self, call: Call, why: Step | Halt, seconds: float) -> None:
        self.due[call], self.reasons[call], call.goes_next = time.monotonic() + seconds, why, False
        self.earliest = min(self.earliest, self.due.get(call, math.inf))

    def remove(self, call: Call) -> None:
        self.reasons.pop(call, None)
        self.due.pop(call, None)

    @property
    def stopping(self) -> bool:
        return self._attempt.handler.repeatable and self._steps.pools.stopping() and not self._steps.after_hand_over

    def hand_over(self) -> Halt:
        """The end with which a stopping worker leaves the run to another."""
        note = entry(self._attempt.run.attempt, "WorkerStopped", "its worker was stopped between two steps")
        return Halt(self._attempt.end("release", error=note))

    def poll_seconds(self) -> float:
        return min(max(POLL_SECONDS[0], (time.monotonic() - self._steps.changed_at) / 2), POLL_SECONDS[1])

    def stays(self, seconds: float) -> float:
        """The rest of a stay of `seconds`. It leaves half of the attempt's timeout to the steps."""
        attempt = self._attempt
        if self._is_for_limit() or self.stopping:
            return 0.0
        half = (attempt.execution.started or attempt.began) + (attempt.timeout or math.inf) / 2
        return max(0.0, min(self._steps.changed_at + seconds, half) - time.monotonic())

    def _is_for_limit(self) -> bool:
        """Whether a step's error has to reach the handler's limit or breaker, which only the end of the attempt does."""
        return any(isinstance(why, Halt) and why.end.fault for why in self.reasons.copy().values())

    # The end of the attempt.

    def is_ready(self, timers: Sequence[Timer] = ()) -> bool:
        """Whether the store has all that a resume needs."""
        self._note_met()
        return not (self._outcomes or self._backoffs(timers) or any(each.key not in self._timers for each in timers))

    def _note_met(self) -> None:
        """Lets a run that goes on by name owe those of its calls again that the new code still has."""
        journal = self._steps.journal
        if journal.by_name and not journal.reached.keys() <= journal.met:
            journal.met |= journal.reached.keys()
            self._outcomes.notes.append(leaving_out(BY_NAME, journal.by_name, met=sorted(journal.met)))

    def prepare(self, call: Call, timers: Sequence[Timer] = ()) -> SyncOrAsync[None]:
        """Stores the pending outcomes, and the deadlines of timers and backoffs."""
        steps = self._steps
        self._retry_unread()
        yield from self._outcomes.go_on(call)
        for timer in (each for each in timers if each.key not in self._timers):
            row = steps.note(steps.journal.seen, deadline=timer.key)._replace(step_name=timer.key)
            _, (self._timers[timer.key],) = yield from steps.keep(call, steps.keeping([row], backoff=timer.rest))
        for each in self._backoffs(timers):
            rest = max(0.0, self.due.get(each, 0.0) - time.monotonic())
            _, (row,) = yield from steps.keep(call, steps.keeping([steps.row_of(each)], backoff=rest))
            if each in self.reasons:
                self.reasons[each] = row

    def _backoffs(self, timers: Sequence[Timer]) -> list[Call]:
        """The backoffs that have to become sleeps, because a wait or timer could not end a run's retry delay."""
        reasons = self.reasons.copy()
        if self._is_for_limit() or not (timers or any(isinstance(why, Step) for why in reasons.values())):
            return []
        return [call for call, why in reasons.items() if isinstance(why, Halt) and why.error]

    def _retry_unread(self) -> None:
        """Fails the attempt if the error of a step has ended its task. The handler has not gone on, so a sleep would hide it.

        If no retry is left, the handler may collect the error after the sleep. But the task may have had to ask for a signal.
        """
        for each in self._steps.failures.pending:
            ended = each.task and each.task.done() and not each.task.cancelled() and each.task.exception() is each.error
            if ended and (not each.step.last or any(call.signals for call in self.reasons)):
                raise self._steps.refuse(each.error, each.step)

    def end(self, timers: Sequence[Timer] = (), *, may_work: bool) -> None:
        """Halts the attempt."""
        attempt, reasons = self._attempt, [*self.reasons.values()]
        waits = sorted((each for each in reasons if isinstance(each, Step)), key=lambda each: bool(each.call_of))
        if attempt.step_facts.acted:  # a concurrent task or thread has done that
            why = f"the run cannot sleep in step {next(iter(self.reasons)).name!r}, because {ACTED}"
            self._steps.refuse(NoRetry(why))
        elif ends := [each for each in reasons if isinstance(each, Halt)]:
            self._steps.halt(min(ends, key=lambda each: (each.end.fault is None, each.error is None, each.end.seconds)))
        elif may_work and self.stopping:
            self._steps.halt(self.hand_over())
        else:
            most = self._nap(waits) if may_work and not self._steps.store.throwaway else 0.0
            rows = [*waits, *(self._timers[each.key] for each in timers)]
            self._steps.halt(Halt(sleep(attempt, rows, most, progress=self._steps.progress)))

    @staticmethod
    def _nap(waits: Sequence[Any]) -> float:
        """The longest sleep of a run with pending work. It grows with the age of the latest wait, so a week has ten wake-ups."""
        return max(1.0, 2 * (time.time() - max(datetime.fromisoformat(each.begun_at) for each in waits).timestamp()))
