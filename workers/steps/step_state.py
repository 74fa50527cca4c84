"""What all steps and waits of one attempt share.

If Rota refuses a step, or cannot reach the store, the attempt *halts*: its end is decided, whatever the handler catches.
"""

from __future__ import annotations

import asyncio
import json
import threading
import time
from collections import Counter
from contextvars import ContextVar
from functools import cached_property, partial
from inspect import CORO_CLOSED, getcoroutinestate
from typing import TYPE_CHECKING, Any

from rota.sched.base.chance import CHANCE
from rota.sched.base.errors import Refused, UsageError
from rota.sched.handlers.exceptions import NoRetry
from rota.sched.model.steps import MOST_STEPS, RUN_LIMIT, Step, call_name, timer_name
from rota.sched.store.common.steps import keep_calls
from rota.sched.store.transaction import run_awaited
from rota.workers.attempts.attempt import FailedStep, Halt
from rota.workers.attempts.judge_attempt import judge, off_path
from rota.workers.commits.step_commits import StepCommits
from rota.workers.commits.transaction import TURN, refuse_if_over, superseded
from rota.workers.runtime.outlasting import outlasting
from rota.workers.steps.replay.step_doubts import Doubts
from rota.workers.steps.step_failures import Failures
from rota.workers.steps.tasks.branches import LOOK_SECONDS

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    from rota.sched.member.heartbeat import Trust
    from rota.sched.model.attempts import End
    from rota.sched.store.transaction import Transaction, Work
    from rota.workers.attempts.attempt import Attempt
    from rota.workers.commits.connection_pools import Pools
    from rota.workers.steps.replay.call_state import CallState
    from rota.workers.steps.replay.step_order import Call
    from rota.workers.steps.tasks.branches import Branches

IN_STEP: ContextVar[Any] = ContextVar("step", default=None)
"""The `StepAttempt` whose function is running in this thread or task."""
_SURE_SECONDS = 1.0
"""An isolated handler does not see the lease. For this long after its begin or its latest step, it trusts that it has the run."""


class StepState:
    """The counters, calls and requests of an attempt's steps. Generators (`Work`) serve both sync and async handlers.

    deadline: the attempt's timeout, on the monotonic clock.
    thread: the thread that has called the handler.
    """

    progress: str | None = None
    """The handler's latest report, which a sleeping run keeps showing."""
    trust: Trust | None = None
    """The worker's lease, unless another process watches it."""

    def __init__(self, attempt: Attempt, pools: Pools, deadline: float, thread: int) -> None:
        if attempt.handler.hosted:
            raise UsageError("a Celery task cannot have steps or waits: write a Rota handler, and submit it")
        self.attempt, self.pools, self.store = attempt, pools, pools.store
        pools.step_commits = pools.step_commits or StepCommits(pools)
        self._deadline, self.thread = deadline, thread
        self.stored: dict[str, Step] | None = None if attempt.run.returned else {}
        self.branches: Branches | None = None
        self._lock = asyncio.Lock()
        """Held while a task reads the steps or stores errors, which the other tasks need, too."""
        self._count = self.bytes = self.number = self._turn = self.seen = 0
        """The run's steps and bytes of results, its highest number and turn, and the highest turn that the handler has got."""
        self.expected: dict[str, str] = {}
        """The steps that have to come next, each with the step whose error was rebuilt without its real class."""
        self.calls: set[Call] = set()
        """The calls in progress."""
        self.successors: set[str] = set()
        """The jobs that steps have just submitted with on_conflict="replace". One of them may have replaced this job."""
        self.after_hand_over: str | None = None
        """The first step or wait that has begun after the job has replaced itself."""
        self.cancelled_results: list[str] = []
        """The steps with a stored result whose calls were cancelled in this attempt."""
        self.cancelled_calls: dict[str, str] = {}
        """The names of the cancelled calls whose children may not have stopped yet, by the ids of these calls."""
        self.outrun: set[str] = set()
        """The signals of cancelled waits. They go before new steps, because they could otherwise lose each race."""
        self.to_await: list[tuple[object, Any]] = []
        """The names and coroutines of the steps and waits that the handler has to await."""
        self.occurrences: Counter[str] = Counter()
        self.doubts = Doubts(self.occurrences, lambda: self.seen)
        self.changes = 0
        """The number of calls that have begun or ended."""
        self.failures, self.stored_at = Failures(), attempt.began
        attempt.steps = self

    def refuse(self, error: BaseException, step: FailedStep | None = None) -> BaseException:
        """Halts the attempt as if its handler had raised `error`, and returns that error."""
        attempt, own = self.attempt, IN_STEP.get()
        own = own if own is not None and own.whole is attempt else None
        self.halt(self.halt_for(error, step or FailedStep(own.step if own else None)))
        if own:
            own.halt = attempt.halt
        return error

    def halt_for(self, error: BaseException, step: FailedStep) -> Halt:
        elapsed = time.monotonic() - self.attempt.began
        return Halt(judge(self.attempt, None, error, CHANCE.random(), elapsed, step=step), error)

    def overtaken(self, handled: BaseException | None = None) -> NoRetry | None:
        """The error for a replay that has cancelled a step, although the handler had got its result and gone on.

        handled: the exception that the handler is handling. A timeout without a stored timer may have skipped any step.
        """
        stored = self.stored or {}
        late = isinstance(handled, TimeoutError) and not (self.failures.behind(handled) or self.doubts.has_timeouts)
        closed = (str(name) for name, each in self.to_await if stored and getcoroutinestate(each) == CORO_CLOSED)
        for name in (
            *self.cancelled_results,
            *(name for name in (stored if late else closed) if name not in self.occurrences),
        ):
            if (turn := name in stored and not stored[name].call_of and stored[name].turn) and any(
                (row.after_turn or 0) >= turn for row in stored.values() if row.number != stored[name].number
            ):
                return off_path(
                    name,
                    f"the handler has got the result of step {name!r} before, but cancels or skips that step now, probably because a "
                    "deadline has passed meanwhile: compute the length of the timeout in a step. If a deploy has changed the steps, "
                    "take it back, and redrive the run",
                )
        return None

    def strayed(self) -> NoRetry | None:
        if not self.expected:
            return None
        then, name = next(iter(self.expected.items()))
        return off_path(
            then,
            f"the handler has not gone on to step {then!r} again, probably because the class of the stored error of step {name!r} "
            "did not exist yet: catch a base class that can be imported, or raise an error of your own in the step's function",
        )

    def halt(self, halt: Halt) -> None:
        if self.attempt.halt is None and not self.attempt.over:
            self.attempt.halt = halt
            if self.branches and (main := self.branches.main):
                main.get_loop().call_soon_threadsafe(partial(self.branches.wake, failed=halt.error is not None))

    def refuse_if_late(self, call: Call) -> None:
        attempt = self.attempt
        refuse_if_over(attempt, self.pools)
        if call.order and self.branches and self.branches.ended:
            raise Refused(
                f"step {call.name!r} cannot begin, because its handler has ended: let the handler await its tasks"
            )
        if attempt.cancelled:
            raise self.refuse(asyncio.CancelledError())
        if time.monotonic() > self._deadline:
            raise self.refuse(attempt.timed_out(), self.failures.blame(TimeoutError()))

    def await_cancelled(self, me: Call, calls: Callable[[], Iterable[CallState]]) -> Work[None]:
        """Waits until those of `calls` have returned that the handler has just cancelled."""
        while not me.cancelled and any(call.cancelled for call in list(calls())):
            yield asyncio.sleep(LOOK_SECONDS / 5)

    def take_turn(self, call: Call) -> None:
        """Gives a call its place in the order of outcomes. The caller holds TURN."""
        if not call.settling:
            call.turn = call.order.turns.take(call, self._turn, self.seen) if call.order else self._turn + 1
            self._turn, call.settling = max(self._turn, call.turn), True

    def line_up(self, wait: Call) -> Work[None]:
        """Gives a wait its turn, after those that `Order` has put ahead of it. A request to the store may have delayed them."""
        while wait.ahead and wait.ahead in self.calls and not wait.ahead.has_asked:
            yield asyncio.sleep(LOOK_SECONDS / 5)
        with TURN:
            self.take_turn(wait)
        wait.has_asked, wait.ahead = True, None

    def give_up_turn(self, call: Call) -> None:
        with TURN:
            if call.settling and call.order:
                call.order.turns.leave(call)
            call.settling = call.writes = False

    def new_number(self, call: Call) -> int:
        with TURN:
            if not call.number:
                if self._count >= MOST_STEPS or self.bytes > RUN_LIMIT:
                    limit = f"{MOST_STEPS} steps" if self._count >= MOST_STEPS else f"{RUN_LIMIT} bytes of results"
                    raise NoRetry(f"the run has reached its limit of {limit}: continue in a new job, with ctx.follow")
                self._count += 1
                call.number = self.number = self.number + 1
        return call.number

    def end_of(self, call: Call, text: str, took: float) -> End:
        places = {"number": call.number, "turn": call.turn, "after_turn": call.after_turn, "tasks": call.tasks}
        return self.attempt.end("step", call.name, text, seconds=took, redispatch=self.renews, waits=True, **places)

    def row_of(self, call: Call) -> Step:
        """The row of a call that has no result."""
        row = call.row if call.row and (call.attempts or call.row.call_id) else Step("", 0, "", None)
        row = row._replace(step_name=call_name(call.name, call.occurrence), number=call.number, call_of=call.name)
        return row._replace(after_turn=call.after_turn, tasks=call.tasks, checkpoint=None, until=None, signals=None)

    # Requests.

    @cached_property
    def renews(self) -> bool:
        """Whether the run's retries have a time limit (`retry_for`). Each step and wait restarts that time."""
        return self.attempt.policy.retrying(self.attempt.handler.retry).retry_for is not None

    def tasks_of(self, call: Call) -> Branches | None:
        return self.branches if call.order else None

    def in_thread(self, call: Call) -> bool:
        """Whether another thread than the handler's own makes a call."""
        tasks = self.tasks_of(call)
        return threading.get_ident() != self.thread and not (tasks and tasks.main)

    def runs_a_function(self) -> bool:
        return any(call.name in self.failures.unfinished for call in self.calls.copy())

    def keeping(self, rows: Sequence[Step] = (), **how: Any) -> Transaction[tuple[str, list[Step]] | None]:
        return keep_calls(self.store, self.attempt.run.key, self.attempt.run.fence, rows, renews=self.renews, **how)

    def ask(self, call: Call, request: Transaction[Any]) -> Work[Any]:
        if (answer := (yield from self.pools.request(self.attempt, request, awaited=call.awaited))) is None:
            raise superseded(self.attempt)
        return answer

    def check_lease(self, call: Call) -> Work[None]:
        """Asks the store before a step if the lease may have run out. Another attempt may have taken another path meanwhile."""
        if not (self.trust.valid if self.trust else time.monotonic() < self.stored_at + _SURE_SECONDS):
            yield from self.ask(call, self.keeping())

    def keep(self, call: Call, request: Transaction[Any]) -> Work[Any]:
        return self.to_the_end(call, self.ask(call, request))

    def note(self, call: Call, after_turn: int | None = None, **fields: Sequence[object]) -> Work[None]:
        """Stores facts for later attempts. A redrive from a step that has ended after `after_turn` keeps them."""
        with TURN:
            self.number += 1
            note = Step(timer_name(self.number), self.number, "", None, json.dumps(fields), after_turn=after_turn)
        yield from self.keep(call, self.keeping([note]))

    def to_the_end(self, call: Call, work: Work[Any]) -> Work[Any]:
        """Runs work that a cancel must not cut off, because the store may do it anyway."""
        return (yield outlasting(run_awaited(work))) if call.awaited else (yield from work)

    def locked(self, call: Call, work: Work[Any]) -> Work[Any]:
        if not call.awaited:
            return (yield from work)
        yield self._lock.acquire()
        try:
            return (yield from work)
        finally:
            self._lock.release()
