"""Keeps a handler from acting on the error of a step that a deploy has added above stored ones.

The handler has not replayed the later steps yet. So a saga would undo only a part of them, or refund an order that it has
shipped. Rota cannot tell that from a harmless fallback. It therefore lets the handler go on only to its next stored call.
Anything else fails the attempt with that error, and stops the run if no retry is left.

Notes keep four facts for later attempts:

- `added_error`: this step has failed above stored ones.
- `came_back`: the handler has gone on from that error to its next stored call.
- `accepted`: a person has allowed any other way, with a redrive from that step.
- `followed`: this failing step is not new, but has followed an outcome that a deploy has removed.
"""

from __future__ import annotations

import asyncio
import json
import threading
import time
from collections import defaultdict
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from rota.sched.base.shell import word
from rota.sched.handlers.exceptions import Suspend
from rota.workers.attempts.attempt import FailedStep, Halt
from rota.workers.attempts.judge_attempt import DETAILS, off_path, summary_of
from rota.workers.runtime.left_threads import threads_of
from rota.workers.steps import log
from rota.workers.steps.tasks import branches

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    from rota.sched.model.steps import Step
    from rota.sched.store.transaction import Work
    from rota.workers.steps.replay.step_order import Call
    from rota.workers.steps.step_state import StepState

_KEPT = -1
"""The `after_turn` of a note that no redrive deletes."""
_TOO_LATE = (
    "run %s runs its new step %r, although it has already acted on the error of the later step %r: if it has undone its "
    "steps, check whether the new one needs an undoing, too"
)


class _Early(NamedTuple):
    """The error of an added call.

    ahead: the stored calls that come after it, the next one first.
    born: the number of the handler's asyncio tasks at the time.
    thread: the thread of the call. None for the handler's own.
    """

    call: Call
    error: BaseException
    ahead: list[Step]
    born: int
    thread: int | None


class AddedErrors:
    """The errors of added steps and children in one attempt."""

    def __init__(self, steps: StepState) -> None:
        self._steps = steps
        self._rows: list[Step] = []
        self._errors: list[Step] = []
        self._following = defaultdict[int, list["Step"]](list)
        """The stored calls, those that have failed, and the calls by the turn after which they have begun."""
        self._turns = {0}
        self._passed: Step | None = None
        """The turns of the outcomes so far, and the stored call in whose place the latest ones have run."""
        self.place = 0
        """The turn of the latest outcome that no deploy has added."""
        self._early: list[_Early] = []
        self._noted: dict[str, int] = {}
        self._followed: dict[str, int] = {}
        """The numbers of the open `added_error` notes, and the turns in the `followed` notes, by their steps."""
        self._accepted = self._stored_accepted = 0
        """The handler may leave out the rows below this number."""

    def replay(self, rows: Sequence[Step]) -> None:
        for row in sorted(rows, key=lambda row: row.number):
            if row.is_timer and not row.ended_at:
                note = json.loads(str(row.result))
                self._noted |= dict.fromkeys(note.get("added_error", ()), row.number)
                self._noted.pop(note.get("came_back", [""])[0], None)
                self._followed.update(note.get("followed", ()))
                self._stored_accepted = max([self._stored_accepted, *note.get("accepted", ())])
            elif not (row.is_timer or row.is_note):
                self._rows.append(row)
                if row.ended_at or not row.error:  # deploys often remove a failing step, and no later one is added then
                    self._following[_place_of(row)].append(row)
        self._errors = [row for row in self._rows if row.error and row.ended_at]
        redriven = self._noted.keys() - {row.name for row in self._rows}
        self._accepted = max([self._stored_accepted, *(self._noted[name] for name in redriven)])
        self._rows = [row for row in self._rows if row.call_of not in self._noted]  # a rollback removes those steps

    # The handler's place among its stored calls.

    def note_outcome(self, call: Call, turn: int) -> None:
        """Moves the place on. An added step of a sync handler gets the highest turn, which says nothing about its place.

        The end of a wait always moves it. Otherwise one skipped call would make all later steps of the run count as added.
        """
        if not self._rows:
            return
        doubts, waits = self._steps.doubts, call.signals is not None
        if waits and not call.outcome and doubts.is_replaying() and self._ahead(call, self._rows):
            doubts.note_new(call.name, None)  # the attempt in which it was new has ended with its sleep
        passed, self._passed = self._passed, None
        is_step = call.children or not waits
        if is_step and not (call.order or self._steps.in_thread(call) or self._removed_before(call)):
            rivals = (*filter(None, [passed]), *self._following[self.place], *self._following[call.after_turn])
            self._passed = next(iter(self._older(call, rivals)), None)
        self.place = self.place if self._passed else turn
        self._turns.add(turn)

    def _removed_before(self, call: Call) -> int:
        """The turn of an outcome that a call has followed before, and that a deploy has removed. Otherwise 0."""
        row = call.outcome or call.stored or call.row
        return _place_of(row) if row and _place_of(row) not in self._turns else self._followed.get(call.name, 0)

    def _older(self, call: Call, rows: Iterable[Step]) -> list[Step]:
        """The rows that are older than a call, and to which the handler has not come back."""
        number = call.outcome.number if call.outcome else call.number or self._steps.number + 1
        return [row for row in rows if row.number < number and row.name not in self._steps.occurrences]

    def _ahead(self, call: Call, rows: Iterable[Step]) -> list[Step]:
        """The rows that come after a call, in its own task and then in that task's creators."""
        place, tasks = max(call.place, self._removed_before(call)), self._steps.tasks_of(call)
        born = tasks.tree.kinds if tasks else {}
        own = [*(each.path for each in (call.branch.lineage() if call.branch else ())), None]
        later = (row for row in self._older(call, rows) if _place_of(row) >= place)
        owners = ((next((path for path in row.paths if path in born), None), row) for row in later)
        found = [(own.index(path), _place_of(row), row) for path, row in owners if path in own]
        return [row for *_, row in sorted(found, key=lambda each: each[:2])]

    # Errors.

    def note_error(self, call: Call, error: BaseException) -> Work[None]:
        """Notes an error that a call is about to raise, if stored steps or children come after that call."""
        steps = self._steps
        if not isinstance(error, Exception) or (call.outcome and call.name not in self._noted):
            return
        self._rows = [row for row in self._rows if row.name not in steps.occurrences]
        ahead, tasks = self._ahead(call, self._rows), steps.tasks_of(call)
        if any(map(_has_effect, ahead)):
            self._early.append(early := _Early(call, error, ahead, tasks.tree.born if tasks else 0, self._thread(call)))
            if not self._is_accepted(early) and self._noted.get(call.name, 0) <= self._accepted:
                yield from steps.note(call, _KEPT, added_error=[call.name])

    def check(self, call: Call, handled: BaseException | None) -> Work[None]:
        """Ends the attempt before a call that may act on such an error. `handled` is the one that the caller is handling."""
        steps = self._steps
        yield from self._store_notes(call)
        for each in [each for each in self._early if self._may_know(call, each)]:
            handling = steps.failures.of(each.error) in steps.failures.behind(handled)
            is_away, halt = partial(self._is_away, each, handling=handling), self._halt(each)
            acts = not call.outcome or (call.branch, self._thread(call)) == (each.call.branch, each.thread)
            if halt and acts:
                yield from self._await_others(call, each, is_away)
            if not (halt and is_away()):
                self._early = [other for other in self._early if other is not each]
                if not self._is_accepted(each):
                    yield from steps.note(call, _KEPT, came_back=[each.call.name])
            elif acts:
                steps.halt(halt)
                raise Suspend
        self._warn_if_undone(call)

    def _await_others(self, call: Call, early: _Early, is_away: Callable[[], bool]) -> Work[None]:
        """Other tasks and threads may be on their way to the stored calls. A halt would also cut their running steps off."""
        steps, tasks, limit = self._steps, self._steps.tasks_of(call), time.monotonic() + branches.PATIENCE
        while is_away() and time.monotonic() < limit and not steps.attempt.halt:
            busy = early.thread or threads_of(steps.attempt) or steps.runs_a_function()
            if not (busy or (tasks and (yield tasks.look_from_outside()).working)):
                return
            yield (asyncio.sleep if call.awaited else time.sleep)(branches.LOOK_SECONDS)

    def _store_notes(self, call: Call) -> Work[None]:
        """Keeps the facts that the next failure of a step would erase, because it writes that step's row anew."""
        if self._accepted > self._stored_accepted:
            self._stored_accepted = self._accepted
            yield from self._steps.note(call, _KEPT, accepted=[self._accepted])
        is_retried = call.is_new_step and call.name not in self._noted
        if is_retried and call.name not in self._followed and (turn := self._removed_before(call)):
            self._followed[call.name] = turn
            yield from self._steps.note(call, _KEPT, followed=[(call.name, turn)])

    def _warn_if_undone(self, call: Call) -> None:
        is_new = not (call.stored or call.row) and (call.signals is None or call.children)
        if is_new and self._errors:
            self._errors = self._older(call, self._errors)
            for row in self._ahead(call, self._errors)[:1]:
                log.warning(_TOO_LATE, self._steps.attempt.run.key, call.name, row.name)
                self._errors = []

    def before_effect(self) -> None:
        if halt := self.halt():
            self._steps.halt(halt)
            raise Suspend

    def halt(self) -> Halt | None:
        """The end of an attempt whose handler returns or changes the store after such an error."""
        return next(filter(None, (self._halt(each) for each in self._early if self._is_away(each))), None)

    def _is_away(self, early: _Early, *, handling: bool = False) -> bool:
        """A stored step in a `finally` block does not end the error. One of version 0.5 may be the reaction to this error."""
        later = (row for row in early.ahead if handling and _has_effect(row) and row.after_turn is not None)
        return any(row.name not in self._steps.occurrences for row in (early.ahead[0], *later))

    def _is_accepted(self, early: _Early) -> bool:
        return all(row.number < self._accepted for row in early.ahead if _has_effect(row))

    def _thread(self, call: Call) -> int | None:
        return threading.get_ident() if self._steps.in_thread(call) else None

    def _may_know(self, call: Call, early: _Early) -> bool:
        """Whether an error can have reached a caller, or the code that has started the caller since."""
        failed = early.call.branch
        if not (failed and call.branch and call.order is early.call.order):
            return not call.outcome or self._thread(call) in {None, early.thread}
        return next((each for each in call.branch.lineage() if each.born <= early.born), None) in {*failed.lineage()}

    def _halt(self, early: _Early) -> Halt | None:
        """A retry, or else the stop of the run. None if a person has allowed the handler to go on."""
        steps, name = self._steps, early.call.name
        failure = steps.failures.of(early.error)
        step = failure.step if failure and not failure.step.stored else None
        if step and not step.last and (retry := steps.halt_for(early.error, step)).end.kind != "dead":
            return retry
        if self._is_accepted(early):
            return None
        stored = min(filter(_has_effect, early.ahead), key=lambda row: row.name in steps.occurrences).name
        mend = "mend the cause or " if step and "stored" not in getattr(early.error, DETAILS, ()) else ""
        error = off_path(
            name,
            f"step {name!r} has failed before the handler has come back to its stored step {stored!r}, because a deploy or data "
            f"from outside the steps has changed its path. A saga would now undo only a part of its steps: {mend}take the change "
            f"back, and redrive the run. If the handler may act on errors without {stored!r} and the steps after it, redrive with "
            f"--from-step={word(name)} instead. The error was {summary_of(early.error)}",
        )
        error.__cause__ = early.error
        return steps.halt_for(error, FailedStep())


def _place_of(row: Step) -> int:
    """The turn after which a call has begun. Version 0.5 has stored only numbers."""
    return row.number - 1 if row.after_turn is None else row.after_turn


def _has_effect(row: Step) -> bool:
    """Whether a row shows that children were called, or that a function has returned or failed."""
    return bool(row.call_id or row.error or (row.ended_at and not (row.until or row.is_cancelled)))
