"""Keeps the calls of an attempt that cannot go on yet, and ends the attempt once nothing else in it can.

Such a call is *parked*: a wait that has not ended, a step in the backoff before its retry, or a new step in a worker
that is stopping. While other steps or tasks work, a parked call stays in the worker, and goes on there when its time
comes.
"""

from __future__ import annotations

import asyncio
import time
from contextvars import Context
from datetime import datetime
from typing import TYPE_CHECKING, Any
from weakref import WeakSet

from rota.sched.handlers.exceptions import NoRetry, NoSignal, Suspend
from rota.sched.model.attempts import entry
from rota.sched.model.edits import Cancel
from rota.sched.model.steps import Step
from rota.sched.store.common.needs.graph import left_of
from rota.sched.store.transaction import transaction
from rota.workers.attempts.attempt import Halt
from rota.workers.attempts.judge_attempt import sleep, verdict_in
from rota.workers.commits.transaction import TURN
from rota.workers.steps import log
from rota.workers.steps.replay.holdups import rest_mark
from rota.workers.steps.replay.shared_locks import shut_out
from rota.workers.steps.step_failures import watchers
from rota.workers.steps.step_outcomes import go_on
from rota.workers.steps.tasks import branches
from rota.workers.steps.tasks.branches import LOOK_SECONDS
from rota.workers.steps.tasks.idle_threads import patient_until, thread_works

if TYPE_CHECKING:
    from collections.abc import Sequence

    from rota.sched.store.transaction import Steps as Statements
    from rota.sched.store.transaction import Work
    from rota.workers.steps.replay.step_order import Call
    from rota.workers.steps.step_state import StepState
    from rota.workers.steps.tasks.branches import Branches, Look


ACTED = (
    "the handler has submitted a job or committed a transaction outside the steps, which each resume would do again: "
    "move that into a step"
)
_CUTS_OFF = (
    "run %s goes to sleep in step %r, although one of its threads still works outside the steps, or is blocked. The next "
    "step of that thread begins only after the sleep: move its work into a step, or end the thread before the wait"
)
LOCK_SECONDS, NAP_SECONDS = 1.0, (5.0, 600.0)
"""A run waits this long in the worker for a lock. Then it sleeps, but only for a time in this range, and tries again."""
STOP_SECONDS, AWAIT_SECONDS = 4.0, 60.0
"""A failed call checks this often whether its jobs have ended: those that it has cancelled, and at least those that run on."""
TOGETHER = 100
"""The most children that one transaction cancels."""
_MANY, _LOOKS = 20, 200
"""Of more parked calls, only the oldest looks often. The others share this many looks a second, or they would starve the steps."""


class Parking:
    """The parked calls of one attempt."""

    def __init__(self, steps: StepState) -> None:
        self._attempt, self._pools, self._steps = steps.attempt, steps.pools, steps
        self._parked: dict[Call, Step | Halt | None] = {}
        """Why each call is parked: for its wait, for a retry or hand-over, or until the handler cancels it again (None)."""
        self._due: dict[Call, float] = {}
        self._looked = self._since = self._busy_at = 0.0
        """When the tasks may be checked next, since when no step has run, and when something last kept the run awake."""
        self._warned = False
        self._held_since = -1, 0.0
        """The count of the steps' changes, and since when a thread has kept the run awake with that count."""
        self._resumes_in = 0.0
        """Set if new steps have used the time that a thread could get, so that only a new attempt can wait for it."""
        self._in_sandbox = steps.store.throwaway
        self.tasks: WeakSet[asyncio.Task[Any]] = WeakSet()
        self.watched: WeakSet[asyncio.Task[Any]] = WeakSet()
        """The tasks that the run is known to have had, and those of them whose end something like `gather` collects."""

    def note(self, task: Any) -> None:
        self.tasks.add(task)
        if watchers(task):
            self.watched.add(task)

    @property
    def stopping(self) -> bool:
        return self._attempt.handler.repeatable and self._pools.stopping() and not self._steps.after_hand_over

    def hand_over(self) -> Halt:
        """The end with which a stopping worker leaves the run to another."""
        note = entry(self._attempt.run.attempt, "WorkerStopped", "its worker was stopped between two steps")
        return Halt(self._attempt.end("release", error=note))

    def park(self, call: Call, why: Step | Halt | None, seconds: float, tasks: Branches | None) -> Work[None]:
        """Returns after `seconds` if the run stays in the worker. Raises Suspend if the attempt ends before."""
        began = time.monotonic()
        self._due[call] = began + seconds
        self._parked[call], self._since = why, self._since or began
        try:
            while self._attempt.halt is None:
                if tasks and tasks.ended:
                    raise asyncio.CancelledError  # noqa: TRY301 - as if the handler had cancelled it
                if self._others_run(call):  # ending now would cut off a step
                    needed = call.signals is None and (call.inserted or call.holds_up)  # the replay waits for it
                    if needed or self._steps.failures.unfinished:
                        self._since = self._busy_at = time.monotonic()
                elif not self._waits_for_thread(call) and (yield from self._end_if_idle(call, tasks)):
                    continue
                left = began + seconds - (now := time.monotonic())
                # Without the busy time, many waits would keep each other awake.
                if left <= 0 and self._busy_at > began and self._leaves(call):
                    return
                pause = self._pause(call, left, now)
                if tasks is None:
                    time.sleep(pause)
                else:
                    tasks.changed = tasks.changed or asyncio.get_running_loop().create_future()
                    yield asyncio.wait([tasks.changed], timeout=pause)
        except asyncio.CancelledError:
            if isinstance(why, Halt) and why.error is None:  # the step has lost a race only because it could not begin
                self._steps.halt(why)
            raise
        finally:
            self._parked.pop(call, None)
            del self._due[call]
        raise Suspend

    def stop(self, call: Call, call_id: str, why: str) -> Work[None]:
        """Cancels the jobs that exist only for a call. Waits for those that are running, because they may yet succeed."""
        store: Any = self._steps.store
        change = Cancel(f"job {self._attempt.run.key.job_id}", why, running=True)
        ended = set[str]()

        @transaction()
        def cancel(ids: Sequence[str]) -> Statements[list[str]]:
            over = []
            for job_id in ids:
                done = yield from store.cancel(job_id, None, change)
                over += [] if done.asked or done.running else [job_id]
            return over

        parts = transaction(reads=True)(left_of)(store, call_id)
        while ids := [each for each in (yield from self._steps.ask(call, parts)) if each not in ended]:
            for n in range(0, len(ids), TOGETHER):
                ended.update((yield from self._steps.keep(call, cancel(ids[n : n + TOGETHER]))))
            if left := min({*ids} - ended, default=None):
                yield from self.snooze(call, f"{why}, and job {left} has not stopped yet", STOP_SECONDS)

    def snooze(self, call: Call, why: str, seconds: float) -> Work[None]:
        """Parks a call whose sleep would end at once, because its children have ended or its timeout has passed."""
        note = entry(self._attempt.run.attempt, "Snooze", why, call=call.name)
        end = self._attempt.end("snooze", error=note, seconds=seconds)
        yield from self.park(call, Halt(end), seconds, self._steps.tasks_of(call))

    def _leaves(self, call: Call) -> bool:
        """Lets a call go on, unless the run has just gone to sleep. The sleep relies on its waits being open to wake it."""
        with TURN:
            if self._attempt.halt is None:
                del self._parked[call]
            return call not in self._parked

    def _others_run(self, call: Call) -> bool:
        return len(self._parked) + (call.order.deferred if call.order else 0) < len(self._steps.calls)

    def _pause(self, call: Call, left: float, now: float) -> float:
        if call.order and left > 0 and len(self._parked) > _MANY and call is not next(iter(self._parked.copy())):
            return min(left, len(self._parked) / _LOOKS, 2.0)
        return min(left if left > 0 else 0.1, 0.1, max(LOOK_SECONDS, (now - self._since) / 4))

    def _end_if_idle(self, call: Call, tasks: Branches | None) -> Work[bool]:
        """Halts the attempt if its tasks only wait. Returns whether it has done so, or has to look again at once."""
        most, stopping, look, shut = 0.0, tasks is not None and self.stopping, None, False
        if tasks is not None:
            if time.monotonic() < self._looked:
                return False
            self._looked = time.monotonic() + LOOK_SECONDS
            changes = self._steps.changes
            look = yield tasks.look_from_outside()
            self.tasks |= look.tasks
            if not (self._for_limit() or self._is_idle(call, look) or stopping):
                self._busy_at = time.monotonic()
                return False
            shut = look.locked and (yield tasks.loop.create_task(_is_shut_out(tasks, look), context=Context()))
            again = yield tasks.look_from_outside()
            if self._attempt.halt or changes != self._steps.changes or self._others_run(call):
                return False
            timing_out = call.order and call.order.timeouts.pending
            if tasks.ended or timing_out or not (stopping or self._for_limit() or again == look):
                return False
            stopping = stopping and bool(look.working or look.timed or look.locked)
            most = self._nap() if look.locked and not self._in_sandbox else 0.0
            self._fail_for_unheeded()
        if not self._attempt.halt and (
            (yield from go_on(self._steps, call)) or (yield from self._sleep_in_backoff(call))
        ):
            self._looked = 0.0
            return True
        with TURN:
            if not (self._attempt.halt or self._others_run(call) or self._waits_for_thread(call)):
                stopping = stopping or (self.stopping and self._thread_works())
                rests = (
                    rest_mark(self._attempt.run, self._steps.seen)
                    if tasks and tasks.tree.born > 1 and not shut
                    else None
                )
                self._steps.halt(self._halt(self._resumes_in or most, rests, stopping=stopping))
        if tasks and look and self._attempt.halt:
            tasks.suspend(look)
            for task in [each for each in self.tasks if each.done() and not each.cancelled()]:
                task.exception()  # the resume raises it again, so asyncio must not log it
        return self._attempt.halt is not None

    def _thread_works(self) -> bool:
        parked = self._parked.copy()
        if self._attempt.handler.is_async or any(call.in_async_handler for call in parked):
            return False
        return thread_works(self._attempt, self._steps.thread, {call.thread for call in parked})

    def _waits_for_thread(self, call: Call) -> bool:
        """Whether the run stays awake for a thread that works. It does so only for a while, because the thread may never end."""
        if not self._thread_works() or self._for_limit() or self.stopping:
            return False
        now, changes = time.monotonic(), self._steps.changes
        if changes != self._held_since[0]:
            self._held_since = changes, now
        if now < patient_until(self._attempt, self._held_since[1]):
            self._busy_at = now
            return True
        if self._attempt.timeout and self._steps.stored_at > self._attempt.began:
            self._resumes_in = LOOK_SECONDS
            return False
        if not self._warned:
            self._warned = True
            log.warning(_CUTS_OFF, self._attempt.run.key, call.name)
        return False

    def _for_limit(self) -> bool:
        """Whether a step's error has to reach the handler's limit or breaker, which only the end of the attempt does."""
        return any(isinstance(why, Halt) and why.end.fault for why in self._parked.values())

    def _sleep_in_backoff(self, me: Call) -> Work[bool]:
        """Turns the backoff of a step into a sleep if the run also has a wait, which could not end a run's retry delay."""
        retries = [call for call, why in self._parked.items() if isinstance(why, Halt) and why.error]
        if self._for_limit() or not (retries and any(isinstance(why, Step) for why in self._parked.values())):
            return False
        call, steps = retries[0], self._steps
        keep = steps.keeping([steps.row_of(call)], backoff=max(0.0, self._due[call] - time.monotonic()))
        _, (row,) = yield from steps.keep(me, keep)
        if call in self._parked:
            self._parked[call] = row
        return True

    def _is_idle(self, call: Call, look: Look) -> bool:
        waited = time.monotonic() - self._since
        if not (look.working or look.timed):
            replays = None in self._parked.values()  # the task with the lock may still cancel that call
            return not look.locked or self._in_sandbox or (waited > LOCK_SECONDS and not replays)
        if waited > branches.PATIENCE and not self._warned:
            cause, remedy = "a timeout of asyncio is pending", "use the option `timeout` of the wait instead"
            if look.working:
                cause = f"{getattr(look.working.get_coro(), '__qualname__', 'a task')} has worked outside the steps"
                remedy = "move that work into a step, or end its task before the wait"
            why = f"the run cannot sleep in step {call.name!r}, because {cause} for {branches.PATIENCE:g} s: {remedy}"
            if self._in_sandbox and all(isinstance(each, Halt) for each in self._parked.values()):
                return True
            if self._in_sandbox:  # no signal can come, and no time passes
                raise NoRetry(why)
            self._warned = True
            log.warning("run %s stays in its worker: %s", self._attempt.run.key, why)
        return False

    def _nap(self) -> float:
        """The longest sleep of a run with a task that waits for a lock: a quarter of the time for which it has waited."""
        begins = [datetime.fromisoformat(each.begun_at) for each in self._parked.values() if isinstance(each, Step)]
        age = time.time() - max(begins).timestamp() if begins else 0.0
        return min(max(NAP_SECONDS[0], age / 4), NAP_SECONDS[1])

    def _fail_for_unheeded(self) -> None:
        """Halts the attempt with the exception of a task that nothing has retrieved, because a sleep would hide it.

        If no retry is left, the handler may still collect it after the sleep. But it must not wait for a signal that
        this task should have asked for.
        """
        only_sleeps = not any(call.signals for call in self._parked)
        for task in self.tasks:
            if getattr(task, "_log_traceback", False) and (error := task._exception) is not None:  # noqa: SLF001
                step = self._steps.failures.blame(error)
                final = (
                    step.last
                    if step and step.attempts
                    else self._attempt.is_last or isinstance(verdict_in(error), NoRetry)
                )
                replayed = isinstance(verdict_in(error), NoSignal) or (step and step.stored)
                if not (replayed or (final and (only_sleeps or task in self.watched))):
                    task.exception()
                    self._steps.refuse(error, step)
                    return
                for each in self._steps.failures.behind(error):
                    each.task = None

    def _halt(self, most: float, rests: str | None, *, stopping: bool) -> Halt:
        attempt, reasons = self._attempt, self._parked.values()
        if ends := [each for each in reasons if isinstance(each, Halt)]:
            halt = min(ends, key=lambda each: (each.end.fault is None, each.error is None, each.end.seconds))
        elif stopping:
            halt = self.hand_over()
        elif hung := next((call for call, why in self._parked.items() if why is None), None):
            raise NoRetry(
                f"step {hung.name!r} is stored as cancelled, but the handler has not cancelled it again: restore the "
                "code that did, or redrive the run with --from-step and this step, or the step that has won their race"
            )
        else:
            waits = sorted((each for each in reasons if isinstance(each, Step)), key=lambda each: bool(each.call_of))
            halt = Halt(sleep(attempt, waits, most, progress=self._steps.progress, rests=rests))
        if attempt.acted:  # a concurrent task or thread has done that
            raise NoRetry(f"the run cannot sleep in step {next(iter(self._parked)).name!r}, because {ACTED}")
        return halt


async def _is_shut_out(tasks: Branches, look: Look) -> bool:
    """Whether another run may let a task go on by freeing a lock. Only a suspended task shows its locks, so this needs its own."""
    return bool(shut_out(look.tasks - tasks.calls, look.tasks, look.tasks))
