"""Watches the waits, backoffs and long timers of an async handler, and puts its run to sleep once only these are left (rule 4).

If several can end, the earliest ends first, by the time of its signal, its last child or its deadline. So a late resume sees
what a punctual one would have seen.
"""

import math
import time
from collections import Counter

from rota.sched.base.durations import seconds_between
from rota.sched.model.steps import Step, deal
from rota.sched.store.common.children import news_for_waits
from rota.sched.store.transaction import run_awaited
from rota.workers.steps import step_parking
from rota.workers.steps.call import Call
lazy from rota.workers.concurrency.run_queue import Timer
lazy from rota.workers.steps.task_order import TaskOrder

_SINGLY = 100
"""With more waits, all that can end do so after one look at the store, because each look reads the signals of all."""


class Waits:
    """The waits of one attempt.

    open: the waits and calls of children that have no outcome yet.
    at_work: those among them that have begun, and are not parked. The next look comes after them.
    is_looking: a request is under way, and no outcome may overtake what it finds.
    """

    is_looking = False

    def __init__(self, order: TaskOrder) -> None:
        self._order, self._steps, self._parking = order, order.steps, order.parking
        self.open: dict[Call, None] = {}
        self.at_work: set[Call] = set()
        self._ended: dict[str, str] = {}
        """When the last child has ended, for the calls that a look has found to be over, and has not chosen yet."""
        self._now, self._seen, self._left = "", set[Call](), set[Call | Timer]()
        """The store's time at the latest look, the waits that it has seen, and those that could end but were not chosen."""
        self._found: list[Call] = []
        """The waits that the latest look has chosen to go on."""
        self._tried: set[Call] = set()
        """Those that it must not choose again before the next pause."""
        self._look_at, self._timeout_at = 0.0, math.inf
        """When the next look is due in any case, and for the timeout of a parked wait."""

    def note_work(self, call: Call) -> None:
        if call in self.open:
            self.at_work.add(call)

    def may_begin(self) -> list[Call]:
        """The new calls that may begin now. Steps come last, because a signal that has already come may cancel them."""
        if self.at_work:
            return []
        order, parked = self._order, self._parking.reasons
        new = [call for call in order.unbegun if call.signals is not None]
        if not (self._unchecked() or (new and len(self.open) > 1)):
            return new or [*order.unbegun]
        found, self._found = [call for call in self._found if call in order.unbegun or call in parked], []
        if not found:
            self._look()
        return found

    def watch(self, *, is_idle: bool) -> None:
        """Lets parked calls go on when their time has come. If nothing else `is_idle`, ends the attempt."""
        order, parking, now = self._order, self._parking, time.monotonic()
        if not parking.reasons or self.is_looking:
            return
        found = [] if order.unbegun else [call for call in self._found if call in parking.reasons]
        self._found = self._found if order.unbegun else []
        if not found and is_idle and len(parking.reasons) == len(self._steps.calls) and self._sleeps():
            return
        for call in found:
            order.unpark(call)
        may_look = not (self.at_work or order.unbegun)
        if now >= parking.earliest or (may_look and now >= min(self._look_at, self._timeout_at)):
            self._serve_due(now, may_look=may_look)
        times = parking.earliest, self._timeout_at, self._look_at, now + step_parking.POLL_SECONDS[1]
        order.wake(min(each for each in times if each > now) - now)

    def _serve_due(self, now: float, *, may_look: bool) -> None:
        """Ends the backoffs that are over, and looks at the store if it is time. This goes through all parked calls."""
        parking = self._parking
        backoffs = {call for call, why in parking.reasons.items() if call.signals is None or not isinstance(why, Step)}
        for call in [call for call in backoffs if call.task and parking.due[call] <= now]:
            self._order.unpark(call)
        parking.earliest = min((at for at in parking.due.values() if at > now), default=math.inf)
        waits = [parking.due[call] for call in parking.reasons if call not in backoffs]
        self._timeout_at = min(waits, default=math.inf)
        if not waits:
            self._look_at = now + parking.poll_seconds()
        elif may_look and now >= min(self._look_at, self._timeout_at):
            self._tried = set() if self._look_at else self._tried
            self._look()

    def _unchecked(self) -> list[Timer]:
        """The timers whose deadlines an earlier attempt has stored, until a look has compared these with the store's clock."""
        keys, timers = self._steps.journal.deadlines, self._order.queue.timers
        return [timers[key] for key in keys if key in timers and not timers[key].is_stored]

    def _look(self) -> None:
        self.is_looking = True
        self._order.request(self._find())

    async def _find(self) -> None:
        steps, order, parking = self._steps, self._order, self._parking
        rows = {call: call.stored or call.row for call in self.open if call in order.unbegun}
        rows |= {call: why for call in self.open if isinstance(why := parking.reasons.get(call), Step)}
        waits = sorted(rows, key=lambda call: row.number if (row := rows[call]) else steps.number + 1)
        ids = [row.call_id for row in rows.values() if row and row.call_id and row.call_id not in self._ended]
        names = Counter(name for call in waits for name in call.signals or ())
        request = news_for_waits(steps.store, steps.attempt.run.key, names, ids)
        # Whatever has happened since the latest look comes after the waits that it has left.
        knows = not (names or self._unchecked() or self._left.isdisjoint(waits)) and self._seen.issuperset(waits)
        try:
            now, signals, ended = (
                (self._now, [], {}) if knows else await run_awaited(steps.ask(Call("", awaited=True), request))
            )
        finally:
            self.is_looking, self._look_at = False, time.monotonic() + parking.poll_seconds()
        self._ended |= ended
        self._now, self._seen = now, {*waits}
        deadlines = {call: row.until if (row := rows[call]) and row.until else "~" for call in waits}
        due: dict[Call | Timer, tuple[str, int]] = {}
        dealt = deal(((call.signals or (), deadlines[call]) for call in waits), signals)
        for call, signal in zip(waits, dealt, strict=True):
            at = min(deadlines[call], self._ended.get(str((row := rows[call]) and row.call_id), "~"))
            if signal is not None:
                due[call] = signals[signal][1], signal
            elif at <= now or (call in parking.due and parking.due[call] <= time.monotonic()):
                due[call] = at, len(signals)
            call.must_wait = rows[call] is not None and call not in due
        for timer in self._unchecked():
            if (until := steps.journal.deadlines[timer.key]) <= now:
                due[timer] = until, len(signals)
            else:
                timer.is_stored = True
                timer.arm(seconds_between(now, until))
        self._choose(sorted((each for each in due if each not in self._tried), key=due.__getitem__), waits)
        for call in self._found:  # the redrive of a child may make it wait again
            self._ended.pop(str((row := rows[call]) and row.call_id), None)

    def _choose(self, due: list[Call | Timer], waits: list[Call]) -> None:
        chosen = due[: 1 if len(waits) <= _SINGLY else None]
        self._left = {*due[len(chosen) :]}
        self._found = [each for each in chosen if isinstance(each, Call)]
        for timer in (each for each in chosen if not isinstance(each, Call)):
            timer.is_stored = True
            self._order.ring(timer)
        if chosen:
            self._tried.update(self._found)
            self._look_at = 0.0
        else:
            self._found = [call for call in waits if call in self._order.unbegun]

    def _sleeps(self) -> bool:
        """Ends the attempt, or prepares that. Returns False while the run stays in the worker for other work."""
        order, parking, queue, sandbox = self._order, self._parking, self._order.queue, self._steps.store.throwaway
        short = 1.0 if sandbox else step_parking.STAY_SECONDS
        timers = [each for each in queue.timers.values() if short < each.seconds < 1e9]
        seconds = max(
            step_parking.STAY_SECONDS * queue.has_threads(),
            (short + 0.1) * any(each.seconds <= short for each in queue.timers.values()),
            (step_parking.MOMENT if sandbox else short) * queue.may_work([call.task for call in order.open]),
        )
        if rest := parking.stays(seconds):
            order.wake(rest)
            return False
        if self._unchecked():
            self._look()
        elif parking.is_ready(timers):
            parking.end(timers, may_work=seconds > 0)
        else:
            order.request(run_awaited(parking.prepare(Call(next(iter(parking.reasons)).name, awaited=True), timers)))
        return True
