"""Keeps the retry of a step from changing the path of the tasks that went on while that step had failed.

Rota has guessed that those tasks knew nothing of the error (`step_failures.py`). So the retry first replays their outcomes.
"""

from __future__ import annotations

import asyncio
import json
import zlib
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from rota.workers.attempts.judge_attempt import off_path
from rota.workers.steps.tasks.branches import BRANCHES, entered, held_by

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from rota.sched.model.steps import Step
    from rota.sched.store.transaction import Work
    from rota.workers.steps.replay.step_order import Call, Order
    from rota.workers.steps.step_functions import Function
    from rota.workers.steps.step_state import StepState
    from rota.workers.steps.tasks.branches import Branches


@dataclass
class Unsettled:
    """The errors that earlier attempts have left to a retry, although later steps had begun.

    replayed: the turn of the outcome that each task has replayed last.
    retried: the first of these steps that has begun again.
    awaited: no task was waiting for a lock or semaphore then. So a task that has fallen behind has waited for its result.
    """

    rows: list[Step]
    replayed: dict[object, int] = field(default_factory=dict)
    retried: str | None = None
    awaited: bool = False

    @classmethod
    def of(cls, stored: Mapping[str, Step], last_number: int) -> Unsettled | None:
        failed = (each for each in stored.values() if each.error and not each.ended_at and each.call_of not in stored)
        return cls(rows) if (rows := [each for each in failed if each.number < last_number]) else None

    def check(self, steps: StepState, call: Call) -> Work[None]:
        """Refuses a new step or an open wait if its task has gone on with another one before. The guess was wrong then."""
        turn, tasks = self.replayed.pop(call.task, None), steps.branches
        if call.outcome:
            self.replayed[call.task] = call.outcome.seen_at
        failed = [each for each in self.rows if each.call_of in steps.occurrences]
        if call.outcome or not (failed and tasks):
            return
        if call.row:
            yield from steps.locked(call, self._begin_again(call, tasks))
            steps.refuse_if_late(call)
            return
        first = min(failed, key=lambda each: each.number)
        after = (each for each in (steps.stored or {}).values() if turn is not None and each.after_turn == turn)
        later = [each.step_name for each in after if each.number > first.number and not (each.is_timer or each.call_of)]
        if all(name in steps.occurrences for name in later):
            return
        look = yield tasks.look_from_outside()
        if look.working or look.locked or any(each.outcome for each in steps.calls.copy()):
            return
        for name in (name for name in later if name not in steps.occurrences):
            raise off_path(
                call.name,
                f"the handler has run step {name!r} when step {first.call_of!r} had failed, but goes on to {call.name!r} in this "
                "retry, probably because it had noticed the error: catch the error with `except`, so that Rota stores it. "
                f"Check what {name!r} has done. To go on without it, redrive the run with --from-step and that step",
            )

    def _begin_again(self, call: Call, tasks: Branches) -> Work[None]:
        """Lets the checks of the other tasks come before the first retry."""
        if self.retried is None:
            for _ in range(3):
                look = yield tasks.look_from_outside()
            self.retried, self.awaited = call.name, not look.locked

    def check_overtaken(self, call: Call, function: Function) -> None:
        """Checks a stored step that began after an error, and that its task reaches only after the retry has begun.

        It is refused if its task has waited for the retry, or if it gets other arguments.
        """
        notes = json.loads(call.row.result) if call.row and call.row.result else {}
        if self.retried and "arguments" in notes and (self.awaited or notes["arguments"] != fingerprint(function)):
            raise off_path(
                call.name,
                f"the handler has run step {call.name!r} when step {self.retried!r} had failed, and so without its result: give the "
                "failing function @step(retry=...), so that no other task goes on too early. "
                f"Check what {call.name!r} has done. To repeat it, redrive the run with --from-step and that step",
            )


def fingerprint(function: Function) -> int | None:
    """A checksum of a step's plain arguments. It leaves out objects and floats, which may be clocks or connections."""
    with suppress(ValueError, RecursionError):
        text = json.dumps([function.args, function.kwargs], default=lambda _: None, skipkeys=True)
        return zlib.crc32(json.dumps(json.loads(text, parse_float=lambda _: None), sort_keys=True).encode())
    return None


def is_only_holder(tasks: Branches, held: list[Any]) -> bool:
    """Whether the current task holds a semaphore of one, which may serve as a lock."""
    full = {each for each in _semaphores(held) if each.locked()}
    for task in tasks.holders() if full else ():
        if not (full := full - {*_semaphores(held_by(task))}):
            break
    return bool(full)


def begin_retry(steps: StepState, call: Call, order: Order, *, added: bool) -> Work[None]:
    """Waits for the place of a step that has failed before. Frees the task's semaphores meanwhile, as that error has done.

    Otherwise the stored steps that need these semaphores could return only after this one, and so in another order.
    A stored outcome must not wait for them again, so it takes the next place that becomes free. No step has gone on
    after the error of one that a deploy has `added`.
    """
    tasks = steps.branches
    assert tasks is not None
    order.expect(call)
    held = yield tasks.held_by_caller()
    lent = [] if added or is_only_holder(tasks, held) else list(_semaphores(held))
    for each in lent:
        each.release()
    try:
        yield order.begin(call)
        steps.calls.discard(call)  # it counts as outside the steps, so the run can sleep if waits have the semaphores
        tasks.calls.discard(call.task)
        BRANCHES.set(tasks)
        with ExitStack() as stack:  # its timeouts are for the step, and not for this wait
            for timer in (each for each in tasks.tree.current().timers if lent and each.length > 0):
                stack.enter_context(timer.stopped())
            while lent and not (call.outcome and lent[0].locked()):
                yield lent[0].acquire()
                del lent[0]
    finally:
        BRANCHES.set(None)
        steps.calls.add(call)
        tasks.calls.add(call.task)
        for each in lent:
            _skip_release(each)


def _semaphores(held: list[Any]) -> Iterator[asyncio.Semaphore]:
    return (each for each in entered(held) if isinstance(each, asyncio.Semaphore))


def _skip_release(semaphore: Any) -> None:
    """Makes the next release do nothing, because the task leaves a block whose semaphore it does not hold."""
    former = semaphore.release
    semaphore.release = lambda: setattr(semaphore, "release", former)
