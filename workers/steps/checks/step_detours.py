"""Keeps a resume from leaving a *detour*: the steps with which a handler acts on an error of code outside the steps.

Rota cannot replay such an error. If it does not come again, a saga that has refunded an order would go on to ship it.
So each call of a detour first stores a note, and a resume has to come back to those calls before it does anything new.
It may skip a finished detour if it goes on as the handler has gone on after it. The detour may have removed its own
cause, as one does that creates a missing row. In turn, a resume may begin no detour where the run has gone on without it.

A submit or signal for such an error, an *answer*, has no name to which a resume could come back. So it first stores the note
ANSWER, which makes each resume dead. No call can follow a submit. A signal may be a mere alert, so the next call replaces ANSWER
with a note of its own, as if it began a detour.
"""

from __future__ import annotations

import asyncio
import json
import math
import time
from functools import partial
from itertools import islice
from typing import TYPE_CHECKING, NamedTuple, TypeGuard

from rota.sched.base.errors import Refused
from rota.sched.base.shell import word
from rota.sched.base.stored_words import OUTSIDE
from rota.sched.handlers.exceptions import Cancel, NoRetry, Suspend
from rota.sched.model.attempts import ACTED_OUTSIDE
from rota.sched.model.steps import ANSWER, Step, call_name
from rota.workers.attempts.attempt import FailedStep
from rota.workers.attempts.judge_attempt import UNDONE, off_path, summary_of, verdict_in
from rota.workers.steps import log
from rota.workers.steps.replay.step_order import Call
from rota.workers.steps.step_failures import Failure, handled_around, is_left_behind
from rota.workers.steps.step_outcomes import is_passing
from rota.workers.steps.tasks import branches

if TYPE_CHECKING:
    from collections.abc import Mapping

    from rota.sched.store.transaction import Work
    from rota.workers.steps.step_state import StepState

_LOOKED = 20
"""A new step in an `except` block checks this many other calls, so that the failures of a large fan-out stay cheap."""
_RUNS_ON = (
    "run %s begins step %r for the error of a gather, while its step %r from that gather is still running. An undoing can "
    "therefore come before the work: give the gather return_exceptions=True, or use ctx.acall_all"
)
_UNPROTECTED = (
    "run %s sends a signal for an error outside the steps, while other steps or waits are in progress. A resume may not get "
    "that error, so if the signal undoes anything, send it in a step. The error was %s"
)


class _Note(NamedTuple):
    """The result of a note's row.

    detour: the name of the detour's first call.
    occurrence, after_turn: as in `Call`.
    in_thread: another thread than the handler's own has made the call.
    after_block, effects: as `Attempt.had_block` and `Attempt.plain_effects`. A call below the block has no `effects`.
    """

    detour: str
    error: str
    occurrence: int
    after_turn: int
    in_thread: bool
    after_block: bool = False
    effects: int | None = None


class Detours:
    """The detours of one attempt."""

    def __init__(self, steps: StepState) -> None:
        self._steps = steps
        self._begun: dict[int, tuple[str, BaseException]] = {}
        """The name and the error of each detour of this attempt, by the error's id."""
        self._owed: dict[str, _Note] = {}
        """The calls to which this attempt has to come back."""
        self._ends: dict[str, float] = {}
        """The number of each stored detour's last step. Infinite if one of its calls has not ended."""
        self._answered: dict[int, BaseException] = {}
        """The errors of this attempt's answers, by their ids."""
        self._noted: str | None = None
        """The error in ANSWER, while that is stored."""
        self._early_end: set[str] = set()
        """The stored calls that a return from the answer's block would leave out."""
        self._warned_of: BaseException | None = None
        self._reached = self._last = 0
        """The highest number of a stored step to which this attempt has come back, and that of any stored step."""

    def replay(self, stored: Mapping[str, Step]) -> None:
        if answer := stored.get(ANSWER):
            why = (
                f"the handler has begun {OUTSIDE} because code outside the steps raised {_Note(*json.loads(str(answer.result))).error}, "
                "and has then come neither to its end nor to another step. A resume could repeat or contradict that: move the "
                "code that has failed into a step"
            )
            raise self._steps.refuse(off_path(OUTSIDE, why, **{ACTED_OUTSIDE: True}))
        self._last = max((row.number for row in stored.values() if not row.is_timer), default=0)
        for row in sorted(stored.values(), key=lambda row: row.number):
            if (name := row.call_of) and row.is_note:
                note = self._owed[name] = _Note(*json.loads(str(row.result)))
                own = (stored.get(call_name(name, note.occurrence)), stored.get(name))
                end = next((max(row.number, each.number) for each in own if each and each.ended_at), math.inf)
                self._ends[note.detour] = max(end, self._ends.get(note.detour, 0))

    def begin_step(self, call: Call, handled: BaseException | None) -> Work[None]:
        """Begins or continues a detour if `handled`, the error that the caller is handling, cannot be replayed."""
        failures = self._steps.failures
        error = handled_around(call.task) if handled is None else handled
        failures.note_step(call.name)
        is_new = id(error) in self._answered or not failures.of(error)
        if isinstance(error, Exception) and not isinstance(verdict_in(error), Cancel) and is_new:
            follows_step = (step := failures.blame(error)) and step.stored
            if not follows_step and is_passing(error):
                self._steps.refuse(error)
                raise Suspend
            replayed = follows_step and (isinstance(error, ExceptionGroup) or failures.behind(error.__cause__))
            if not (replayed or id(error) in self._begun):
                yield from self._refuse_if_passed(call, error)
                self._begun.setdefault(id(error), (call.name, error))
            if not (follows_step or failures.of(error)):
                failures.add(Failure(error, FailedStep(then=call.name)))
        if error is not None:
            self._warn_of_gather(call, error)
        yield from self.go_on(call, error)

    def is_outside(self, error: BaseException | None) -> TypeGuard[BaseException]:
        """Whether code outside the steps has raised an error by itself, even if it was handling the error of a step."""
        failures = self._steps.failures
        causes = failures.behind(error if isinstance(error, BaseExceptionGroup | None) else error.__cause__)
        return id(error) in self._answered or not (error is None or failures.of(error) or causes)

    def before_last_effect(self, error: BaseException) -> None:
        """Refuses an effect for an outside error, if no call can follow it, but the run has gone on from this place."""
        counts = isinstance(error, Exception) and not isinstance(verdict_in(error), Cancel) and self.is_outside(error)
        if counts and (name := min(self._ahead(Call(OUTSIDE, None)), default=None)):
            raise self._steps.refuse(error if is_passing(error) else _too_late(OUTSIDE, error, name))

    def answer(self, call: Call, error: BaseException, *, stores: bool, last: bool) -> Work[None]:
        """Stores the note ANSWER, if it `stores`. Its turn is 0, so that a redrive from a step keeps it.

        last: no call can follow the effect.
        """
        steps, summary, is_first = self._steps, summary_of(error), not self._answered
        self._answered[id(error)] = error
        # Only a new call replaces a signal's note. With calls in progress, the run could sleep before one.
        if not last and steps.calls and is_first:
            log.warning(_UNPROTECTED, steps.attempt.run.key, summary)
        if stores and not self._noted and (last or (isinstance(error, Exception) and not steps.calls)):
            note = json.dumps(_Note(OUTSIDE, summary, 0, 0, in_thread=False))
            row = Step(ANSWER, steps.number, "", None, note, after_turn=0, call_of=OUTSIDE)
            yield from steps.keep(call, steps.keeping([row]))
            self._noted, self._early_end = summary, self._ahead(call)

    def ended_early(self) -> NoRetry | None:
        """The error for a handler that has returned after a signal, from a place that the run had passed."""
        if name := min(self._early_end - self._steps.occurrences.keys(), default=None):
            why = f"the handler has sent a signal for an error outside the steps and returned, but the run had already gone on to step {name!r}"
            return off_path(name, f"{why}: move the code that has failed into a step")
        return None

    def has_begun(self, error: BaseException | None) -> bool:
        return id(error) in self._begun

    def _warn_of_gather(self, call: Call, error: BaseException) -> None:
        if not call.order or call.stored or call.row or error is self._warned_of:
            return
        self._warned_of = error
        effects = (each for each in self._steps.calls.copy() if each.signals is None or each.children)
        running = (each for each in islice(effects, _LOOKED) if not each.cancelled and is_left_behind(each.task))
        if not is_left_behind(call.task) and (other := next(running, None)):
            log.warning(_RUNS_ON, self._steps.attempt.run.key, call.name, other.name)

    def _refuse_if_passed(self, call: Call, error: BaseException) -> Work[None]:
        """Fails the attempt before a new detour from a place that an earlier attempt has passed without the error."""
        steps, here = self._steps, (summary_of(error), self._steps.seen)
        if call.stored or call.row or any((note.error, note.after_turn) == here for note in self._owed.values()):
            return
        if (later := self._ahead(call)) and (tasks := steps.tasks_of(call)):
            look = yield tasks.look_from_outside()
            if look.working or look.locked:  # another task may yet come to those steps
                return
        if name := min(later - steps.occurrences.keys(), default=None):
            raise _too_late(f"step {call.name!r}", error, name) from error

    def _ahead(self, call: Call) -> set[str]:
        """The calls outside detours with which an earlier attempt has gone on from the handler's place."""
        steps = self._steps
        rows = (row for row in (steps.stored or {}).values() if row.after_turn == steps.seen and not row.is_timer)
        return set() if steps.in_thread(call) else {row.name for row in rows} - {*self._owed, *steps.occurrences}

    def go_on(self, call: Call, handled: BaseException | None) -> Work[None]:
        """Stores the note of a call that is part of a detour, and deletes ANSWER.

        A wait begins a detour only after an answer, so a loop may sleep until an error is gone.
        """
        if not (self._begun or self._answered):
            return
        error, seen = handled_around(call.task) if handled is None else handled, set()
        while error is not None and id(error) not in self._begun and id(error) not in seen:
            if id(error) in self._answered:
                self._begun[id(error)] = call.name, error
                break
            seen.add(id(error))
            error = error.__context__
        noted = None if self._steps.attempt.acted else self._noted
        if begun := self._begun.get(id(error)):
            rows = self._note(call, begun[0], summary_of(begun[1]), self._steps.attempt.plain_effects)
        else:
            rows, self._early_end = self._note(call, call.name, noted) if noted else [], set()
        if noted:
            self._noted = None
        if rows or noted:
            yield from self._steps.keep(call, self._steps.keeping(rows, cancelled=[ANSWER] if noted else []))

    def _note(self, call: Call, detour: str, error: str, effects: int | None = None) -> list[Step]:
        """The row of a call's note, unless it needs none."""
        steps, name = self._steps, call_name(call.name, 0)
        if call.outcome or (call.occurrence == 1 and name in (steps.stored or {})):
            return []
        place = call.occurrence, steps.seen, steps.in_thread(call), steps.attempt.had_block, effects
        note = json.dumps(_Note(detour, error, *place))
        return [Step(name, steps.new_number(call), "", None, note, after_turn=steps.seen, call_of=call.name)]

    def check(self, call: Call, handled: BaseException | None) -> Work[None]:
        """Refuses a call without a stored outcome, unless the handler's other tasks and threads come back to their detours."""
        steps, limit = self._steps, time.monotonic() + branches.PATIENCE
        if not self._owed:
            return
        if row := call.outcome or call.stored or call.row:
            self._reached = max(self._reached, row.number)
        if call.outcome or call.name in self._owed:
            return
        turn = steps.seen - steps.doubts.awaits_timeout()  # the detour may follow that timeout
        left_out = partial(self.left_out, turn, None if handled is None else summary_of(handled))
        while left_out():
            busy = steps.in_thread(call) or any(note.in_thread for note in self._owed.values())
            if tasks := steps.tasks_of(call):
                look = yield tasks.look_from_outside()
                if look.locked and row:  # this call, which is not new, may have to end first
                    return
                busy = busy or look.working or look.locked or any(each.outcome for each in steps.calls.copy())
            if (error := left_out()) and not (busy and time.monotonic() < limit):
                raise error
            yield (asyncio.sleep if call.awaited else time.sleep)(branches.LOOK_SECONDS)
            steps.refuse_if_late(call)

    def before_effect(self, *, opens_block: bool) -> None:
        """A block whose own error may have begun a detour has to run again, so only its commit is checked."""
        if opens_block and any(note.after_block for note in self._owed.values()):
            return
        if error := self.left_out() or self._steps.doubts.left_out():
            raise self._steps.refuse(error)

    def before_plain_effect(self) -> None:
        """Refuses a signal that the handler had not sent before a detour, unless the run has gone on after that detour."""
        steps = self._steps
        notes = (n for n in self._owed.values() if n.after_turn <= steps.seen and self._ends[n.detour] >= self._last)
        is_new = any(note.effects is not None and note.effects < steps.attempt.plain_effects for note in notes)
        if is_new and (error := self.left_out(steps.seen)):
            raise steps.refuse(error)

    def left_out(self, turn: float = math.inf, handling: str | None = None) -> NoRetry | None:
        """The error for a resume that has skipped a detour. A deploy may add steps before its `turn`, or while `handling` its error."""
        for name, note in self._owed.items():
            skipped = name not in self._steps.occurrences and self._reached <= self._ends[note.detour]
            if skipped and note.after_turn <= turn and note.error != handling:
                return off_path(
                    name,
                    f"the handler has begun step {name!r} after code outside the steps raised {note.error}, but takes "
                    "another path in this resume: move that code into a step. Check what the handler has done. "
                    f"{UNDONE}. Otherwise redrive the run with --from-step={word(name)}",
                )
        return None


def _too_late(what: str, error: BaseException, passed: str) -> Refused:
    return Refused(
        f"{what} cannot begin: code outside the steps has raised {summary_of(error)} in this resume, but the run "
        f"has already gone on to step {passed!r} without that error. Move that code into a step"
    )
