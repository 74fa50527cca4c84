"""What all steps and waits of one attempt share.

If Rota refuses a step, or cannot reach the store, `Attempt.halt` decides the end, whatever the handler catches.
"""

import asyncio
import json
import time
from collections.abc import Sequence
from contextvars import ContextVar
from functools import cached_property
from typing import Any

from rota.sched.base.errors import Refused, Unreachable, UsageError
from rota.sched.base.random_generator import CHANCE
from rota.sched.base.stored_words import OUTSIDE
from rota.sched.handlers.exceptions import Cancel, NoRetry, UnknownArgument
from rota.sched.model.steps import MOST_STEPS, RUN_LIMIT, Step, call_name, timer_name
from rota.sched.store.common.steps import has_newer_worker, keep_calls, stored_steps
from rota.sched.store.transaction import SyncOrAsync, Transaction, run_awaited
from rota.workers.attempts.attempt import Attempt, Halt
from rota.workers.attempts.judge_attempt import judge, off_path, summary_of
from rota.workers.attempts.parts import FailedStep
from rota.workers.commits.step_commits import StepCommits
from rota.workers.commits.transaction import ATTEMPT_LOCK, refuse_if_over, superseded
from rota.workers.concurrency.shield_from_cancel import outlasting
from rota.workers.steps.journal import Journal, Missed
from rota.workers.steps.step_failures import Failures, is_passing
lazy from rota.sched.model.attempts import End
lazy from rota.sched.node.heartbeat import Lease
lazy from rota.sched.store.common.children import Calls
lazy from rota.workers.commits.connection_pools import Pools
lazy from rota.workers.steps.call import Call

IN_STEP: ContextVar[Any] = ContextVar("step", default=None)
"""The `StepAttempt` whose function is running in this thread or task."""
END = "its end"
"""The name of the call that stands for the return of the handler."""
_PATIENT_ATTEMPTS = 3
_SURE_SECONDS = 1.0
"""An isolated handler cannot see the lease. It assumes a valid one for this long after its begin or its latest step."""


class StepState:
    """The counters, calls and requests of an attempt's steps.

    deadline: the attempt's timeout, on the monotonic clock.
    thread: the thread that has called the handler.
    """

    progress: str | None = None
    """The handler's latest report, which a sleeping run keeps showing."""
    lease: Lease | None = None
    """The worker's lease, unless another process watches it."""
    tasks: Any = None
    """The `TaskOrder` of an async handler."""
    after_hand_over: str | None = None
    """The first step or wait that has begun after the job has replaced itself."""
    _deferral: Exception | None = None
    """Set if the resume has stopped. This error would leave the run to other workers instead."""

    def __init__(self, attempt: Attempt, pools: Pools, deadline: float, thread: int) -> None:
        if attempt.handler.hosted:
            raise UsageError(
                "a task of another framework cannot have steps or waits: write a Rota handler, and submit it"
            )
        self.attempt, self.pools, self.store = attempt, pools, pools.store
        pools.step_commits = pools.step_commits or StepCommits(pools)
        self._deadline, self.thread = deadline, thread
        self.journal, self.is_read = Journal(), not attempt.run.has_steps
        self.is_retry = attempt.run.attempt > 1
        self._count = self.bytes = self.number = self.outcome_number = 0
        """The run's steps and bytes of results, and its highest `number` and outcome number."""
        self.calls: dict[Call, None] = {}
        """The calls in progress."""
        self.beginning: dict[Call, Calls] = {}
        """The new calls of children that are in `wait_to_store`, and that may begin in one transaction."""
        self.checkpoints: dict[str, str | None] = {}
        self.cancelled_calls: dict[str, str] = {}
        """The names of the cancelled calls whose children may not have stopped yet, by the ids of these calls."""
        self.failures = Failures()
        self.stored_at = self.changed_at = attempt.began
        """When a step was last stored, and when a call has last begun or returned."""
        attempt.steps = self

    def read(self, call: Call) -> SyncOrAsync[None]:
        """Reads the rows of earlier attempts, once."""
        if self.is_read:
            return
        rows: list[Step] = yield from self.ask(call, stored_steps(self.store, self.attempt.run.key))
        with ATTEMPT_LOCK:
            if self.is_read:
                return
            for row in sorted(rows, key=lambda row: row.number):
                self._count += bool(row.ended_at or row.has_wait) and not row.is_timer
                self.bytes += len(row.result or "")
                self.number, self.outcome_number = row.number, max(self.outcome_number, row.seen_at)
                if row.call_of and row.checkpoint:
                    self.checkpoints[row.call_of] = row.checkpoint
                if row.call_id and row.is_cancelled:
                    self.cancelled_calls[row.call_id] = row.name
            self.journal, self.is_read = Journal(rows, has_checkpoint=self.attempt.run.checkpoint is not None), True

    # Halts.

    def refuse(self, error: BaseException, step: FailedStep | None = None) -> BaseException:
        """Halts the attempt as if its handler had raised `error`, and returns that error."""
        attempt, own = self.attempt, IN_STEP.get()
        own = own if own is not None and own.whole is attempt else None
        step, elapsed = step or FailedStep(own.step if own else None), time.monotonic() - attempt.began
        self.halt(Halt(judge(attempt, None, error, CHANCE.random(), elapsed, step=step), error))
        if own:
            own.halt = attempt.halt
        return error

    def halt(self, halt: Halt) -> None:
        if self.attempt.halt is None and not self.attempt.over:
            self.attempt.halt = halt
            if self.tasks:
                self.tasks.notice_halt()

    def stop(self, missed: Missed, call: Call | None = None, *, may_work: bool = False) -> BaseException:
        """Halts a resume that has left its stored path, and that would begin `call`. It is retried if the cause may pass.

        may_work: work outside the steps is still pending. It may only be slow, so it gets more time in the next attempts.
        """
        attempt, error, name = self.attempt, call.handled if call else None, call.name if call else None
        cause = missed.cause(name if name in {None, OUTSIDE, END} else f"step {name!r}")
        if isinstance(error, Exception) and not (self.failures.is_of_step(error) or isinstance(error, Cancel)):
            if is_passing(error):
                return self.refuse(error)
            cause, may_pass = f"{cause}, after the error {summary_of(error)}", True
        elif may_pass := may_work and not (attempt.is_last or attempt.run.attempt >= _PATIENT_ATTEMPTS):
            cause += ", or its work outside the steps is slow"
        refusal = off_path(missed.name, f"{cause}. {missed.remedy}", Refused if may_pass else NoRetry, stopped=True)
        refusal.__cause__ = error
        if not (may_pass or attempt.halt or attempt.is_trial):
            self._deferral = off_path(missed.name, str(refusal), UnknownArgument, stopped=True)
        return self.refuse(refusal)

    def defer_stop(self, *, awaited: bool) -> SyncOrAsync[None]:
        """Leaves a stopped run to a newer worker, if there is one. During a deploy, the missed call may be of newer code."""
        attempt = self.attempt
        if self._deferral and not attempt.lost:
            request = has_newer_worker(self.store, attempt.run.key, attempt.delivered.queue)
            error: Exception | None = self._deferral
            try:
                error = error if (yield from self.pools.request(attempt, request, awaited=awaited)) else None
            except Unreachable as outage:
                error = outage
            if error:
                attempt.halt = None
                attempt.halt = Halt(judge(attempt, None, error, CHANCE.random()), error)

    @property
    def patience(self) -> int:
        """The factor by which a resume waits longer than usual for work outside the steps."""
        return 1 if self.attempt.is_trial else int(3 ** (min(self.attempt.run.attempt, _PATIENT_ATTEMPTS) - 1))

    def refuse_if_late(self) -> None:
        attempt = self.attempt
        refuse_if_over(attempt, self.pools)
        if attempt.cancelled:
            raise self.refuse(asyncio.CancelledError())
        if time.monotonic() > self._deadline:
            raise self.refuse(attempt.timed_out(), self.failures.blame(TimeoutError()))

    # Numbers and rows.

    def number_outcome(self, call: Call, *, room: int = 0) -> None:
        """Lets a call store its outcome. `room` numbers before its own stay free for steps that pass it."""
        call.outcome_number = self.outcome_number = self.outcome_number + room + 1
        call.goes_next = True

    def new_number(self, call: Call) -> int:
        with ATTEMPT_LOCK:
            if not call.number and (own := call.stored or call.row):
                call.number = own.number
            elif not call.number:
                if self._count >= MOST_STEPS or self.bytes > RUN_LIMIT:
                    limit = f"{MOST_STEPS} steps" if self._count >= MOST_STEPS else f"{RUN_LIMIT} bytes of results"
                    raise NoRetry(f"the run has reached its limit of {limit}: continue in a new job, with ctx.follow")
                self._count += 1
                call.number = self.number = self.number + 1
        return call.number

    def note(self, after_outcome: int, **fields: object) -> Step:
        """A row with facts for later attempts. A redrive from a step that has ended after `after_outcome` keeps it."""
        with ATTEMPT_LOCK:
            self.number += 1
            return Step(timer_name(self.number), self.number, "", None, json.dumps(fields), after_outcome=after_outcome)

    def end_of(self, call: Call, text: str, took: float) -> End:
        numbers = {"number": call.number, "outcome_number": call.outcome_number, "after_outcome": call.after_outcome}
        return self.attempt.end("step", call.name, text, seconds=took, redispatch=self.renews, waits=True, **numbers)

    def row_of(self, call: Call) -> Step:
        """The row of a call that has no result."""
        row = call.row if call.row and (call.attempts or call.row.call_id) else Step("", 0, "", None)
        row = row._replace(step_name=call_name(call.name, call.occurrence), number=call.number, call_of=call.name)
        return row._replace(after_outcome=call.after_outcome, checkpoint=None, until=None, waits_for=None, signals=None)

    # Requests.

    @cached_property
    def renews(self) -> bool:
        """Whether the run's retries have a time limit (`retry_for`). Each step and wait restarts that time."""
        return self.attempt.policy.retrying(self.attempt.handler.retry).retry_for is not None

    def keeping(self, rows: Sequence[Step] = (), **how: Any) -> Transaction[tuple[str, list[Step]] | None]:
        return keep_calls(self.store, self.attempt.run.key, self.attempt.run.fence, rows, renews=self.renews, **how)

    def ask(self, call: Call, request: Transaction[Any]) -> SyncOrAsync[Any]:
        if (answer := (yield from self.pools.request(self.attempt, request, awaited=call.awaited))) is None:
            raise superseded(self.attempt)
        return answer

    def keep(self, call: Call, request: Transaction[Any]) -> SyncOrAsync[Any]:
        return self.to_the_end(call, self.ask(call, request))

    def to_the_end(self, call: Call, code: SyncOrAsync[Any]) -> SyncOrAsync[Any]:
        """Runs code that a cancel must not cut off, because the store may do it anyway."""
        return (yield outlasting(run_awaited(code))) if call.awaited else (yield from code)

    def check_lease(self, call: Call) -> SyncOrAsync[None]:
        """Asks the store before a step if the lease may have run out. Another attempt may have taken another path meanwhile."""
        if not (self.lease.valid if self.lease else time.monotonic() < self.stored_at + _SURE_SECONDS):
            yield from self.ask(call, self.keeping())
