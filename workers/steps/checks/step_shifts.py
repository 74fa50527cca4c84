"""Stops a resume in which a deploy has shifted one asyncio task against the others.

A task that gains a step falls behind in the replay, and one that loses a step gets ahead. Other tasks can notice that, for
example with `task.done()`, and take a second path. Rota cannot see whether they do. So it stops the run and leaves a note,
with which a redrive goes on. The tasks of a plain fan-out seldom depend on each other, so there it only warns, until
the handler comes to a new step at another place in its code.
"""

from __future__ import annotations

import asyncio
import json
import math
import time
from bisect import bisect_right
from typing import TYPE_CHECKING

from rota.sched.handlers.exceptions import Suspend
from rota.workers.attempts.judge_attempt import off_path
from rota.workers.steps import log
from rota.workers.steps.replay.holdups import Holdups, Rest
from rota.workers.steps.replay.shared_locks import held_locks
from rota.workers.steps.replay.task_cancels import Cancels
from rota.workers.steps.tasks import branches
from rota.workers.steps.tasks.task_ties import collectors_of

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from rota.sched.model.steps import Step
    from rota.sched.store.transaction import Work
    from rota.workers.steps.replay.step_order import Call, Order
    from rota.workers.steps.step_state import StepState
    from rota.workers.steps.tasks.task_tree import Branch

_SHIFTED = (
    "has %s step %r in this resume, because its code or data from outside its steps has changed, so its asyncio tasks may "
    "go on in another order"
)
_WARNING = f"run %s {_SHIFTED}: if they share data, check the run's steps and its result"
_FURTHER = (
    "run %s has come to step %r in this resume, in a task that the handler had given up on before, either because of a deploy "
    "or because work outside the steps was faster: if that task shares data, check the run's steps and its result"
)
_LATE = (
    "run %s has come back to its stored step %r later than the first time, because of a lock, other work outside the steps "
    "or a deploy: if the order of its tasks matters, check the run's steps and its result"
)
_LED = (
    "run %s has run its new step %r before its open waits, because its code or data from outside its steps has changed: if a "
    "signal or a deadline should have prevented that step or the next ones, check the run's steps and its result"
)
_WAY_BACK = "take the deploy back, redrive the run, and make the change in a new handler"
_IF_HARMLESS = (
    f"if one task depends on the progress of another, as a loop that runs until a signal does, {_WAY_BACK}. Otherwise just "
    "redrive the run. Without a deploy, the tasks have probably raced outside their steps, and a redrive may run a step that the "
    "run had skipped"
)
_IF_CUT = (
    f"{_WAY_BACK}. A redrive alone stops here again: a cancel, a timeout or an error now meets that task at another place, "
    "so the handler would count other work as done"
)


class Shifts:
    """The steps that one attempt has gained and lost in concurrent tasks."""

    def __init__(self, steps: StepState) -> None:
        self._steps, self.cancels = steps, Cancels(steps.doubts, steps.occurrences, lambda: steps.seen)
        self.holdups = Holdups(steps.occurrences)
        self._rows: list[Step] = []
        self._cut_off = False
        """Whether a step has begun and left no row, because of a crash or a redrive. The rows do not say what it has overlapped."""
        self._turns: list[int] = []
        self._timers: list[Step] = []
        self._overlapped: list[Step] = []
        """The stored calls during which another outcome or a timer has come, and that have not begun again."""
        self._last_begin = self._last_error = -1
        """The turn after which the latest call has begun that was not cancelled, and the turn of the latest error."""
        self._stopped: Sequence[str] = ()
        """The shift for which the run has stopped, until a resume has got through its replay."""
        self._gained: str | None = None
        self._odd: str | None = None
        self._cut = False
        """Whether the handler has gone on without the gained step, and so without the rest of its task."""
        self._places: set[object] = set()
        self._late = False
        """The places of the new steps in the app's code, and whether the replay has overtaken one."""
        self._thinned = False
        """Whether a retry has left out steps, probably whole tasks whose items it has found done."""
        self._over = self._warned = False

    def replay(self, rows: Sequence[Step]) -> list[Step]:
        """Reads the notes, and returns the other rows."""
        self._rows = sorted(rows, key=lambda row: row.number)
        excused, rest = set[str](), None
        for note in (json.loads(str(row.result)) for row in self._rows if row.is_timer and not row.ended_at):
            self.cancels.stored.update(note.get("cancels", ()))
            self._stopped = () if "excused" in note else note.get("shift", self._stopped)
            excused.update(note.get("excused", ()))
            rest = Rest(*note["rest"]) if note.get("rest") else None if "excused" in note else rest
        excused.update(self._stopped[1:] if "gained" in self._stopped[:1] else ())  # a rollback removes that step
        self._cut_off = bool(rows) and len({row.number for row in rows}) < self._rows[-1].number
        calls = [row for row in self._rows if not (row.after_turn is None or row.is_cancelled or row.is_timer)]
        self._turns = sorted(row.seen_at for row in calls if row.ended_at)
        self._timers = [row for row in self._rows if row.is_timer and row.ended_at]
        kept = [row for row in calls if row.name not in excused]
        excused |= self.holdups.replay(kept, self._steps.number, self._steps.attempt.run, rest)
        owed = (row for row in calls if (row.ended_at or row.until) and row.name not in excused)
        self._overlapped = [row for row in owed if self._is_overlapped(row)]
        self.cancels.replay(row for row in rows if row.is_cancelled and row.name not in excused)
        self._last_error = max((row.seen_at for row in calls if row.error and row.ended_at), default=-1)
        self._last_begin = max((row.after_turn or 0 for row in calls), default=-1)
        return [row for row in rows if row.ended_at or not row.is_timer]

    def _is_overlapped(self, row: Step) -> bool:
        outcome = bisect_right(self._turns, row.after_turn or 0)
        timer = bisect_right(self._timers, row.number, key=lambda each: each.number)
        turns = (*self._turns[outcome : outcome + 1], *(each.seen_at for each in self._timers[timer : timer + 1]))
        return any(turn < row.seen_at or not row.ended_at for turn in turns)

    def check(self, call: Call, order: Order) -> Work[None]:
        """Refuses a call after a shift."""
        yield from self._fail_for_holdup(call)
        yield from self._check(call, order)
        if call.holds_up and (rest := self.holdups.unstored):  # only now, because the replay goes on meanwhile
            self.holdups.unstored = None
            yield from self._steps.note(call, rest=rest)

    def _check(self, call: Call, order: Order) -> Work[None]:
        steps = self._steps
        if steps.failures.pending or not call.outcome:
            self._look_for_abandoned(order)
        if self._cut:  # before it stores that cancel, which a rollback would replay
            yield from self._stop(call, ("gained", str(self._gained)))
        intrudes = bool(call.ties and call.branch and self.cancels.may_explain(call.branch, steps.seen))
        if error := order.late.left_out(replays=bool(call.outcome), final=intrudes):
            raise error
        if call.outcome:
            self.cancels.pass_to(call.outcome)
            if call.name in order.late.passed:
                self._warn(_LATE, call.name)
            return
        if self._over or not (
            steps.doubts.owes() or self._stopped or self._gained or order.overtaken or self._lost(steps.seen)
        ):
            return
        settled = not order.timers.is_on_its_way()
        if settled and call.inserted and all(each.stored for each in steps.calls) and call.stored:
            steps.seen = max(steps.seen, call.stored.after_turn or 0)
            order.pass_until(steps.seen)
        self._look_for_gain(call, order, settled=settled)
        self._over = settled and not steps.doubts.owes()
        if shift := self._stopping(order, steps.seen if settled else 0):
            yield from self._stop(call, shift)
        if self._over and self._stopped:
            yield from self._steps.note(call, excused=self._lost(math.inf))

    def _fail_for_holdup(self, call: Call) -> Work[None]:
        """Retries an added step whose error has ended its task, before a wait ends or a task gets the lock that it has freed."""
        steps, limit = self._steps, time.monotonic() + branches.PATIENCE
        for each in [*steps.failures.pending] if call.holds_up or call.signals is not None else ():
            (branch, task), error = self.holdups.tasks.get(str(each.step.name), (None, None)), each.error
            if not (branch and isinstance(error, Exception) and task):
                continue
            reacts = call.holds_up and any(own is call.branch for own in branch.lineage())  # a creator has caught it
            if reacts or not task.done():
                continue
            unread = getattr(task, "_log_traceback", False) and not any(way.watchers for way in each.ways[:1])
            if each.step.last and not unread:
                self._warn(_WARNING, "gained", str(each.step.name))
                continue
            while steps.runs_a_function() and time.monotonic() < limit:  # the halt would cut these steps off
                yield asyncio.sleep(branches.LOOK_SECONDS)
            task.cancelled() or task.exception()  # asyncio must not log it as never retrieved
            steps.refuse(error, each.step)
            raise Suspend

    def _stop(self, call: Call, shift: tuple[str, str]) -> Work[None]:
        remedy = _IF_CUT if self._has_moved_a_cancel() else _IF_HARMLESS
        self._warned = True
        error = self._steps.refuse(off_path(shift[1], f"the handler {_SHIFTED % shift}: {remedy}"))
        yield from self._steps.note(call, shift=shift, rest=self.holdups.unstored or ())
        raise error

    def _has_moved_a_cancel(self) -> bool:
        return self._cut or bool(self.cancels.lost())

    def store_cancels(self, call: Call) -> Work[None]:
        if new := [*self.cancels.new.items()]:
            yield from self._steps.note(call, cancels=new)
            self.cancels.new = dict(self.cancels.new.items() - new)

    def left_out(self, order: Order | None) -> Exception | None:
        """The error for a handler that has returned after a shift. It is too late for a note."""
        if not order:
            return None
        if error := order.late.left_out(final=True):
            return error
        self._look_for_abandoned(order, returned=True)
        shift = self._stopping(order, math.inf) if self._cut or not self._over else None
        return off_path(shift[1], f"the handler {_SHIFTED % shift}: {_WAY_BACK}") if shift else None

    def note_cancel(self, call: Call) -> None:
        """Notes a cancel that has hit a new call at a place that the run has passed. The rest of its task has run before."""
        order, steps = call.order, self._steps
        if not (order and call.ties and call.branch) or steps.doubts.has_begun(call.name) or self._over:
            return
        passed = (call.inserted or call in order.held_up) and self._is_passed(call)
        ahead = call.number and steps.doubts.owes() and not (self._cut_off or order.timers.has_rivals(call.name))
        if (call.added or passed or ahead) and steps.seen <= self._last_begin:
            self._note_cut(call, sure=call.added or not self.cancels.may_explain(call.branch, call.after_turn))
        order.held_up.pop(call, None)

    def _note_cut(self, call: Call, *, sure: bool) -> None:
        if sure:
            self._gained, self._cut = self._gained or call.name, True
        else:
            self._warn(_FURTHER, call.name)

    def _warn(self, text: str, *values: str) -> None:
        if not self._warned:
            self._warned = True
            log.warning(text, self._steps.attempt.run.key, *values)

    def _is_passed(self, call: Call) -> bool:
        """Whether a stored call has begun, or a timer has fired, after the place of a call."""
        return call.after_turn < self._last_begin or any(call.after_turn <= row.seen_at for row in self._timers[-1:])

    def _look_for_abandoned(self, order: Order, *, returned: bool = False) -> None:
        """Finds a new call without which the handler has gone on. The rest of its task has run before."""
        for name, harm in self.holdups.harms(returned=returned):
            if harm == "doubt":
                self._warn(_WARNING, "gained", name)
            else:
                self._cut |= harm == "cut"
                order.entangled |= harm != "shift"
                self._gained, self._over = self._gained or name, False
        if self._over or not (order.held_up or order.inserted):
            return
        for call in (each for each in (*order.held_up, *order.inserted) if each.cancelled):
            self.note_cancel(call)
        over = not self._steps.doubts.owes()
        for call in [each for each in order.held_up if over or each not in self._steps.calls]:
            at_once = order.held_up.pop(call)
            if self._is_passed(call) and not self._cut_off:
                # Another run may have had its lock. But a saga must not go on in doubt.
                unsure = call.task and held_locks(call.task) and call.after_turn >= self._last_error
                self._note_cut(call, sure=at_once and not unsure)

    def _look_for_gain(self, call: Call, order: Order, *, settled: bool) -> None:
        if not self._places and self._steps.attempt.run.attempt > 1:
            self._thinned = bool(self._lost(max(call.after_turn, 1)))
        call.added = self._is_added(call, order, settled=settled)
        if call.added and call.branch and call.branch.parent and self.cancels.displaces(call.branch, call.after_turn):
            self._note_cut(call, sure=True)  # it may be the step that this cancel has prevented
        if call.added and self._follows_a_shift(call, order):
            self._gained, order.entangled = self._gained or call.name, True
        elif call.added and not self._gained and (call.overtaken or self._may_follow_from_a_loss(call)):
            self._gained = call.name
        if call.branch and self._may_have_been_skipped(call, call.branch):
            self._odd = self._odd or call.name
            if order.fan_out.reads_shared(call.branch):
                self._gained, order.entangled = self._gained or call.name, True
        if call.ties:
            self._places.add(call.ties.place)
            self._late |= call.overtaken and call.added

    def _has_rivals(self, paths: Iterable[int]) -> bool:
        return bool(self._steps.branches and self._steps.branches.tree.rivals.intersection(paths))

    def _may_have_been_skipped(self, call: Call, branch: Branch) -> bool:
        """Whether one of several tasks has got past the place of a new step before. It may now have won a race for a flag."""
        if not (call.ties and self._steps.doubts.is_added(call.name)) or self._thinned:
            return False
        creators, reached = collectors_of(branch), self._steps.occurrences
        owed = (row for row in reversed(self._rows) if row.tasks and row.name not in reached)
        passed = call.added or any(row.paths[0] in creators for row in owed)
        return passed and self._has_rivals(each.path for each in branch.lineage())

    def warn_of_odd_steps(self, *, returned: bool) -> None:
        """Logs a step that one of several tasks has gained or lost without a shift. A race can cause that, as a deploy can."""
        steps, seen = self._steps, math.inf if returned else self._steps.seen
        passed = (row for row in self._rows if row.ended_at and not row.call_of and row.seen_at <= seen)
        lost = (row for row in passed if row.step_name not in steps.occurrences and self._has_rivals(row.paths[:2]))
        if self.holdups.leader:
            self._warn(_LED, self.holdups.leader)
        if name := self._odd or next((row.name for row in lost), None):
            self._warn(_WARNING, "gained" if self._odd else "lost", name)

    def _follows_a_shift(self, call: Call, order: Order) -> bool:
        """Whether a new step may be the result of an earlier shift, which even a plain fan-out has to fear."""
        if not call.ties or call.ties.place in self._places or self._thinned:
            return False
        if self._places:
            return self._late or bool(order.overtaken)
        return bool(self._lost(call.after_turn))

    def _may_follow_from_a_loss(self, call: Call) -> bool:
        """Whether a new step may lie on a second path. Rota would learn of the lost step only after that one has run."""
        if not (call.ties and call.branch):
            return False
        doubts, (polls, shares, _) = self._steps.doubts, call.ties
        timed = polls and doubts.firings and doubts.is_replaying()
        return bool(timed or call.branch.woken or ((polls or shares) and (self._cut_off or self._lost(math.inf))))

    def _is_added(self, call: Call, order: Order, *, settled: bool) -> bool:
        """Whether a step is new at a place that the run has passed."""
        steps = self._steps
        if call.stored or call.row or not steps.doubts.is_added(call.name):
            return False
        later = (
            row for row in reversed(self._rows) if not (row.is_timer or row.is_cancelled or row.after_turn is None)
        )
        if settled:
            return any(
                row.name not in steps.occurrences and (not row.ended_at or row.seen_at > steps.seen) for row in later
            )
        passed = self._last_begin > call.after_turn
        return passed and not (self._cut_off or order.timers.has_rivals(call.name))

    def _lost(self, seen: float) -> list[str]:
        self._overlapped = [row for row in self._overlapped if row.name not in self._steps.occurrences]
        return [
            row.name
            for row in (*self._overlapped, *self.cancels.lost())
            if (row.after_turn or 0) < seen + row.is_cancelled
        ]

    def _stopping(self, order: Order, seen: float) -> tuple[str, str] | None:
        """Returns a shift that stops the run, and logs any other."""
        self._gained, lost = self._gained or order.overtaken, self._lost(seen)
        shift = ("gained", self._gained) if self._gained else ("lost", lost[0]) if lost else None
        if not shift or self._is_accepted():
            return None
        if self._gained and self._steps.attempt.run.attempt == 1 and (self._over or seen == math.inf) and lost:
            order.entangled = True  # the new step has taken the place of a stored one
        order.entangled |= self._has_moved_a_cancel() or bool(lost and self.cancels.at_lock)
        order.entangled |= order.fan_out.collects and not self._thinned and bool(self._late or order.overtaken or lost)
        if not order.entangled:
            self._warn(_WARNING, *shift)
        return shift if order.entangled else None

    def _is_accepted(self) -> bool:
        """Whether the run was redriven with the change for which it has stopped. A moved cancel is never harmless."""
        if not self._stopped or self._has_moved_a_cancel():
            return False
        return (self._stopped[0] == "gained") == (self._stopped[1] in self._steps.occurrences)
