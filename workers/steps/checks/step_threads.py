"""Gives the threads of a handler the outcomes of their steps in the same order at each resume, as `step_order.py` does for tasks.

Threads do not show what they wait for. So each wait here has a bound, which it reaches after a deploy has removed a step.

A handler *gives up* on a thread if its wait for it times out or ends with another thread, or if it cancels a future. Rota
stores that like a fired timer. A resume holds back the later steps of other threads until the handler has given up again.
That is a guess, so the resume is refused if it leaves out a stored step.

Rota cannot see other ways to give up, such as `queue.get(timeout=...)`. It sees only that a step *overtakes* that of
another thread, and stores that in the same way. A resume holds the other threads back until this step has begun again.
If the handler goes on after a thread's step for whose future it has not waited, it may have acted on how long that step
took. Rota stores that, too, and refuses a resume that leaves out a later step.
"""

from __future__ import annotations

import json
import math
import threading
import time
from bisect import bisect_left, insort
from operator import itemgetter
from typing import TYPE_CHECKING

from rota.sched.model.steps import in_turns
from rota.workers.attempts.judge_attempt import off_path
from rota.workers.runtime.left_threads import POOL_CALL, PoolCall
from rota.workers.steps.step_outcomes import fired
from rota.workers.steps.tasks.branches import LOOK_SECONDS
from rota.workers.steps.tasks.idle_threads import patient_until, thread_works

if TYPE_CHECKING:
    from collections.abc import Sequence

    from rota.sched.handlers.exceptions import NoRetry
    from rota.sched.model.steps import Step
    from rota.workers.steps.replay.step_order import Call
    from rota.workers.steps.step_failures import Failure
    from rota.workers.steps.step_state import StepState

_RACE, _TIMEOUT, _OVERTAKES = "race of threads", "timeout of a thread", "overtakes a thread"
"""The kinds of the stored timers that stand for giving up."""
_UNSEEN = "after a thread"
_AT_ONCE = 0.02
"""A pool's thread that begins a step this soon after another begin or return has not waited for a clock."""
_HAND_OVER = 0.5
"""The seconds that a thread gets after the replay of its step, in which to pass the result to its future."""


class Threads:
    """The order of the calls of one attempt that are outside asyncio's tasks."""

    def __init__(self, steps: StepState) -> None:
        self._steps = steps
        self._turns: list[tuple[int, str]] = []
        """The turn and the end of each stored outcome, in order."""
        self._stored: list[tuple[int, int, float]] = []
        """For each time that the handler has given up before: its turn, its count in the attempt, and the attempt's age."""
        self._count, self._at = 0, 0.0
        """How often this attempt has given up, and when it last did."""
        self._kinds: set[str] = set()
        self._latest: Failure | None = None
        self._held: set[Call] = set()
        self._overtakers: list[tuple[int, str, float]] = []
        """For each step that has overtaken others: the turn before it, its name, and how long those had been running."""
        self._unseen: list[PoolCall | None] = []
        """The pool's call, if any, of each new step that another thread has begun since the handler's own last one."""
        self._unsure = math.inf
        """The turn after which the handler's path may depend on a clock."""
        self._replayed_at = self._thread_began = -math.inf
        self._changed = 0.0
        """When a call has last begun or returned."""

    def replay(self, rows: Sequence[Step]) -> None:
        self._turns = sorted((row.turn, str(row.ended_at)) for row in rows if row.turn and not row.is_timer)
        for row in (row for row in rows if row.is_timer and str(row.result).startswith("[")):
            name, kind, count, _, age = json.loads(str(row.result))
            if kind == _OVERTAKES:
                self._overtakers.append((row.seen_at, name, age))
            elif kind == _UNSEEN:
                self._unsure = min(self._unsure, row.seen_at)
            elif kind in {_RACE, _TIMEOUT}:
                self._kinds.add(kind)
                insort(self._stored, (row.seen_at, count, age))

    def is_replaying(self) -> bool:
        """Whether a thread is about to get a stored outcome, which a timeout must not overtake."""
        steps, now = self._steps, time.monotonic()
        if any(steps.stored is None or call.outcome for call in steps.calls - self._held if not call.order):
            self._replayed_at = now
        return now - self._replayed_at < _HAND_OVER

    def give_up(self, *, race: bool) -> None:
        steps, kind = self._steps, _RACE if race else _TIMEOUT
        self._count, self._at = self._count + 1, time.monotonic()
        self._kinds.add(kind)
        if not (self._stored and self._count <= self._stored[-1][1]):
            if (latest := self._latest) and latest.row and latest.row.turn == steps.seen:
                steps.failures.pending = [each for each in steps.failures.pending if each is not latest]
            self._latest = fired(steps, json.dumps(["", kind, self._count, 0, self._at - steps.attempt.began]))

    def begin(self, call: Call) -> None:
        """Waits until all that came before this call's outcome has come again."""
        steps = self._steps
        own = threading.get_ident() == steps.thread
        if own and len(steps.calls) == 1 and not (self._turns or self._unseen or self._kinds):  # as for most steps
            return
        if not own and not (call.order and steps.branches and steps.branches.main):
            self._hold(call)
            self._thread_began = time.monotonic()
        self._note_overtaking(call, own=own)
        if own and self._kinds and call.stored and call.signals is not None and not call.task:
            self._await_replay(call, call.outcome.seen_at if call.outcome else math.inf)
        if call.outcome and not call.task:
            self._follow(call.outcome)
        elif not (own or call.task):
            self._unseen.append(POOL_CALL.get())
        elif not call.task:
            if (_TIMEOUT in self._kinds or self._unsure < math.inf) and (error := self.left_out(1.0)):
                raise error
            unseen, self._unseen = self._unseen, []
            if not all(each and each.awaited for each in unseen):
                fired(steps, json.dumps(["", _UNSEEN, 0, 0, 0]))

    def _await_replay(self, call: Call, turn: float) -> None:
        """Lets the threads get past their outcomes before `turn`. Otherwise a handler that polls them might never see them end."""
        steps, limit = self._steps, patient_until(self._steps.attempt, call.began)
        rows = (steps.stored or {}).values()
        names = {row.name for row in rows if row.turn and row.turn < turn and not row.is_timer}
        while (now := time.monotonic()) < limit:
            others = steps.calls - {call}
            replays = any(each.outcome and each.outcome.seen_at < turn for each in others)
            behind = replays or names - steps.occurrences.keys() or now < self._thread_began + _HAND_OVER
            resting = {
                each.thread for each in others if each.has_asked or (each.outcome and each.outcome.seen_at >= turn)
            }
            if not behind or not thread_works(steps.attempt, steps.thread, {call.thread, *resting}):
                return
            time.sleep(LOOK_SECONDS)

    def _note_overtaking(self, call: Call, *, own: bool) -> None:
        steps, now = self._steps, time.monotonic()
        after_pause, self._changed = now - self._changed > _AT_ONCE, now
        if (own or after_pause) and not (call.outcome or call.stored or call.row):
            begins = (each.began for each in steps.calls.copy() if not each.task and each is not call)
            if (began := min(begins, default=math.inf)) < (now if own else now - _AT_ONCE):
                fired(steps, json.dumps([call.name, _OVERTAKES, 0, 0, now - began]))

    def _hold(self, call: Call) -> None:
        steps, turn = self._steps, call.outcome.seen_at if call.outcome else math.inf
        self._held.add(call)
        if place := bisect_left(self._stored, turn, key=itemgetter(0)):
            _, count, age = self._stored[place - 1]
            while time.monotonic() < (self._at + 0.1 if self._count >= count else steps.attempt.began + age + 2):
                time.sleep(LOOK_SECONDS)
        self._overtakers = [each for each in self._overtakers if each[1] not in steps.occurrences]
        for overtaker in [each for each in self._overtakers if each[0] < turn]:
            while overtaker[1] not in steps.occurrences and time.monotonic() < call.began + overtaker[2] + 2:
                time.sleep(LOOK_SECONDS / 5)
        self._overtakers = [each for each in self._overtakers if each[0] >= turn]
        self._held.discard(call)

    def left_out(self, seconds: float = 0.0) -> NoRetry | None:
        """The error for a run that has given up on a thread, if it does not come to a stored step within `seconds`."""
        steps, limit = self._steps, time.monotonic() + seconds
        since = -1 if self._kinds else self._unsure
        for row in in_turns((steps.stored or {}).values()) if since < math.inf else ():
            while not row.is_timer and row.seen_at > since and (name := row.name) not in steps.occurrences:
                if time.monotonic() >= limit:
                    return off_path(
                        name,
                        f"the handler has run step {name!r} before, but leaves it out now, probably because a wait for a thread has "
                        "ended in another way: run races and timeouts in an async handler, or inside one step. Check what both paths "
                        "have done, and then redrive the run with --from-step and that step",
                    )
                time.sleep(LOOK_SECONDS)
        return None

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
        self._changed = time.monotonic()
