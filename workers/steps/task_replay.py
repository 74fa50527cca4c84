"""Gives an async handler its stored outcomes and timers in their order, and decides what happens if it does not ask for the next.

Then either its work outside the steps is still under way, or a deploy has changed its calls (`journal.py`).
"""

import time

from rota.workers.steps import old_versions, step_parking
from rota.workers.steps.journal import CANCELLED, Missed
lazy from rota.sched.model.steps import Step
lazy from rota.workers.concurrency.run_queue import Timer
lazy from rota.workers.steps.call import Call
lazy from rota.workers.steps.task_order import TaskOrder

_LEAST_SECONDS, _SHORT_SECONDS = 1.0, 3.0
"""Before it stops, even a resume in a sandbox waits this long for pending work, and for timers."""


class Replay:
    """The open calls of one attempt that have a stored outcome."""

    def __init__(self, order: TaskOrder) -> None:
        self._order, self._steps, self._queue, self._journal = order, order.steps, order.queue, order.steps.journal
        self._calls: dict[str, Call] = {}
        self._cancelled: dict[Call, Step] = {}
        """Those that are stored as cancelled. They wait until the handler cancels them again."""
        self._is_patient = True
        """False once the replay has waited in vain for a call that it may leave out."""
        self._had_timer = False

    def add(self, call: Call) -> None:
        assert call.outcome is not None
        if call.outcome.is_cancelled:
            self._cancelled[call] = call.outcome
        else:
            self._calls[call.outcome.step_name] = call

    def is_next(self, call: Call) -> bool:
        """Replays the outcome of a call at once, if that is the next."""
        row, ahead = call.outcome, self._journal.ahead
        if self._cancelled or row is None or row is not next(iter(ahead.values()), None):
            return False
        del ahead[row.step_name]
        self._order.see(row.seen_at)
        return True

    def remove(self, call: Call) -> None:
        if outcome := call.outcome:
            self._cancelled.pop(call, None)
            self._calls.pop(outcome.step_name, None)

    def ring(self, timer: Timer) -> None:
        """Lets a timer ring in its own time. During the replay, it may do so only because the resume is slow."""
        if self._queue.timers.get(timer.key) is timer:
            self._had_timer |= bool(self._journal.ahead)
            if not (self._journal.ahead.pop(timer.key, None) or self._journal.ahead):
                self._order.outcomes.note_timer(timer.key)
            self._queue.fire(timer)

    def next(self) -> bool:
        """Replays an outcome or timer. Returns False if there is none, or if it has to wait."""
        ahead = self._journal.ahead
        row = next(iter(ahead.values()), None)
        if row and not (self._cancelled and self._uncancelled(row.seen_at - 1)):
            if row.step_name in self._calls:
                return self._give(row)
            if row.is_timer and (timer := self._timer_of(row)):
                return self._fire(row, timer)
        if self._calls:
            return self._go_by_name()
        if not (row or self._cancelled) or self._order.unbegun or self._order.is_working():
            return False
        cancels = {row.seen_at for row in self._cancelled.values()}
        for row in (row for row in ahead.values() if row.is_timer):
            if timer := self._moved_timer(row) if row.seen_at in cancels else self._queue.timers.get(row.step_name):
                return self._pass_to_timer(row, timer)
        if self._cancelled:
            self._may_go_on(Missed(next(iter(self._cancelled)).name, CANCELLED))
        return False

    def _pass_to_timer(self, row: Step, timer: Timer) -> bool:
        """Lets a stored timer ring although others came before it. While work is pending, it first takes its real time."""
        if not self._may_pass_to(row, timers=True):
            return False
        if self._calls or not self._may_work():
            return self._fire(row, timer)
        self._queue.arm_timers(())
        return False

    def _fire(self, row: Step, timer: Timer) -> bool:
        del self._journal.ahead[row.step_name]
        self._queue.fire(timer)
        return True

    def _timer_of(self, row: Step) -> Timer | None:
        """The pending timer for a stored one. If that has cancelled a call, a deploy may have changed its length."""
        timers = self._queue.timers
        timer = timers.get(row.step_name) or old_versions.timer_of(row, timers.values())
        if timer is None and self._uncancelled(row.seen_at):
            place = row.step_name.split()[:2]
            alike = [timers[key] for key in timers if key.split()[:2] == place and key not in self._journal.ahead]
            return alike[0] if len(alike) == 1 else None
        return timer

    def _moved_timer(self, row: Step) -> Timer | None:
        """The pending timer for a stored one, even if the resume has left out the step before it."""
        timers, ahead = self._queue.timers, self._journal.ahead
        alike = (timers[key] for key in timers if key.split()[2:] == row.step_name.split()[2:] and key not in ahead)
        outcome_number = int(row.step_name.split()[1])
        return timers.get(row.step_name) or (next(alike, None) if outcome_number > self._journal.seen else None)

    def _give(self, row: Step) -> bool:
        self._journal.ahead.pop(row.step_name, None)
        self._order.give(self._calls.pop(row.step_name), row.seen_at)
        return True

    def _go_by_name(self) -> bool:
        """Replays the earliest outcome for which the handler has asked, although others came before it."""
        journal = self._journal
        rows = [call.outcome for call in self._calls.values() if call.outcome]
        if passed := [row for row in rows if row.step_name not in journal.ahead]:
            return self._give(min(passed, key=lambda row: row.seen_at))
        for row in journal.ahead.values():
            if row.step_name in self._calls:
                break
            if row.is_timer and not self._order.has_new_calls and (timer := self._moved_timer(row)):
                return self._pass_to_timer(row, timer)
        if not self._may_pass_to(row):
            return False
        journal.pass_to(row.seen_at - 1)
        return self._give(row)

    def allows_new(self) -> bool:
        """Whether the calls without an outcome may begin. Stops the run if the handler has missed a call."""
        journal = self._journal
        if self._order.ended or not (journal.ahead or journal.missed or self._cancelled or self._calls):
            return True
        if self._calls or not self._may_go_on(journal.missed or self._uncancelled(journal.seen)):
            return False
        journal.ahead.clear()
        return True

    def _may_pass_to(self, row: Step, *, timers: bool = False) -> bool:
        """Whether an outcome may come before earlier ones. While work is pending, that might change the winner of a race."""
        skipped = self._journal.skipped(row) if self._may_work() or self._has_timers() else None
        return self._may_go_on(self._uncancelled(row.seen_at - 1) or skipped, timers=timers)

    def _uncancelled(self, outcome_number: int) -> Missed | None:
        """A call that the handler had cancelled by this outcome number."""
        late = (call for call, row in self._cancelled.items() if row.seen_at <= outcome_number)
        return next((Missed(call.name, CANCELLED) for call in late), None)

    def _may_work(self) -> bool:
        return self._queue.may_work([call.task for call in self._order.open])

    def _has_timers(self) -> bool:
        """Whether a timer that the replay does not delay will ring while the resume waits."""
        timers, ahead = self._queue.timers.values(), self._journal.ahead
        free = (each for each in timers if not (each.key in ahead and each.may_be_delayed))
        return any(each.seconds < max(self._patience, _SHORT_SECONDS) for each in free)

    @property
    def _patience(self) -> float:
        return max(self._stay * self._steps.patience, _LEAST_SECONDS)

    @property
    def _stay(self) -> float:
        is_brief = self._steps.store.throwaway and not self._queue.has_threads()
        return step_parking.MOMENT if is_brief else step_parking.STAY_SECONDS

    def _may_go_on(self, missed: Missed | None, *, timers: bool = False) -> bool:
        """Gives work outside the steps time to come to the next stored call. Then stops the run if that is `missed`."""
        steps, order = self._steps, self._order
        if not (missed or (self._is_patient and self._journal.ahead)):
            return True
        may_work, seconds = self._may_work(), self._patience if missed else self._stay
        if (missed or timers) and self._has_timers():
            may_work, seconds = True, max(seconds, _SHORT_SECONDS)
        if may_work and (rest := steps.changed_at + seconds - time.monotonic()) > 0:
            order.wake(rest)
            return False
        if missed:
            new = max(order.unbegun, key=lambda call: not (call.stored or call.row), default=None)
            steps.stop(missed, new, may_work=(may_work or self._had_timer) and not steps.store.throwaway)
        self._is_patient = not may_work
        return not missed
