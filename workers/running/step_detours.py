"""Keeps a resume from leaving a *detour*: the steps with which a handler acts on an error of code outside the steps.

Rota cannot replay such an error. If it does not come again, a saga that has refunded an order would go on to ship it.
So each call of a detour first stores a note. If the attempt then ends inside the detour, the next one has to come back
to that call before it does anything new. A detour that the handler has left by itself binds no resume, because its step
may have removed the cause, as one does that creates a missing row.
"""

from __future__ import annotations

import asyncio
import json
import threading
import time
from typing import TYPE_CHECKING, NamedTuple

from rota.sched.base.shell import word
from rota.sched.handlers.exceptions import Cancel, NoRetry, Suspend
from rota.sched.model.steps import Step, call_name
from rota.workers.attempts.attempt import FailedStep
from rota.workers.attempts.judge_attempt import DETAILS, summary_of
from rota.workers.running import branches
from rota.workers.running.step_failures import Failure, handled_around
from rota.workers.running.step_outcomes import is_passing

if TYPE_CHECKING:
    from collections.abc import Mapping

    from rota.sched.store.transaction import Work
    from rota.workers.running.step_order import Call
    from rota.workers.running.step_state import StepState


class _Note(NamedTuple):
    """The result of a note's row.

    occurrence: as in `Call`.
    in_thread: another thread than the handler's own has made the call.
    """

    error: str
    occurrence: int
    in_thread: bool


class Detours:
    """The detours of one attempt."""

    def __init__(self, steps: StepState) -> None:
        self._steps = steps
        self._open: dict[str, _Note] = {}
        """The calls to which this attempt has to come back."""

    def replay(self, stored: Mapping[str, Step], *, retried: bool) -> None:
        """retried: the handler has raised another error since its latest step, and so had left that step's detour."""
        latest = max((row.after_turn or 0 for row in stored.values()), default=0)
        for row in stored.values():
            if (name := row.call_of) and row.step_name == call_name(name, 0):
                note = _Note(*json.loads(str(row.result)))
                own = (stored.get(call_name(name, note.occurrence)), stored.get(name))
                outcome = next((each for each in own if each and each.ended_at), None)
                if outcome is None or (outcome.seen_at > latest and not retried):
                    self._open[name] = note

    def begin_step(self, call: Call, handled: BaseException | None) -> Work[None]:
        """Begins or continues a detour if `handled`, the error that the caller is handling, cannot be replayed."""
        failures = self._steps.failures
        error = handled_around(call.task) if handled is None else handled
        failures.note_step(call.name)
        new = isinstance(error, Exception) and not isinstance(error, Cancel) and not failures.of(error)
        if new and error is not None and not ((step := failures.blame(error)) and step.stored):
            if is_passing(error):
                self._steps.refuse(error)
                raise Suspend
            failures.add(Failure(error, FailedStep(then=call.name)))
        if error is not None:
            yield from self.go_on(call, error)

    def go_on(self, call: Call, handled: BaseException | None) -> Work[None]:
        """Stores the note of a call that is part of a detour. A wait begins none, so a loop may sleep until an error is gone."""
        steps = self._steps
        if call.outcome or call.name in self._open or (error := steps.failures.detoured(handled)) is None:
            return
        note = _Note(summary_of(error), call.occurrence, self._in_thread(call))
        row = Step(call_name(call.name, 0), steps.new_number(call), "", None, json.dumps(note), call_of=call.name)
        yield from steps.keep(call, steps.keeping([row._replace(after_turn=steps.seen)]))

    def check(self, call: Call) -> Work[None]:
        """Refuses a call without a stored outcome, unless the handler's other tasks and threads come back to their detours."""
        steps, limit = self._steps, time.monotonic() + branches.PATIENCE
        while not (call.outcome or call.name in self._open) and self.left_out():
            busy = self._in_thread(call) or any(note.in_thread for note in self._open.values())
            if tasks := steps.tasks_of(call):
                look = yield tasks.look_from_outside()
                if look.locked:  # perhaps by this task. A later check decides
                    return
                busy = busy or look.working or any(each.outcome for each in steps.calls.copy())
            if (error := self.left_out()) and not (busy and time.monotonic() < limit):
                raise error
            yield (asyncio.sleep if call.awaited else time.sleep)(branches.LOOK_SECONDS)
            steps.refuse_if_late(call)

    def _in_thread(self, call: Call) -> bool:
        return threading.get_ident() != self._steps.thread and not (
            (tasks := self._steps.tasks_of(call)) and tasks.main
        )

    def left_out(self) -> NoRetry | None:
        for name, note in self._open.items():
            if name not in self._steps.occurrences:
                error = NoRetry(
                    f"the handler has begun step {name!r} because code outside the steps raised {note.error}, but takes "
                    "another path in this resume: move that code into a step. Check what the handler has done. If it has undone "
                    f"earlier steps, submit a new job. Otherwise redrive the run with --from-step={word(name)}"
                )
                vars(error)[DETAILS] = {"then": name}
                return error
        return None
