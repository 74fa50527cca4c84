"""The interface through which the adapters for other frameworks work with the run behind a `ctx`."""

import json
from collections.abc import Callable
from contextlib import ExitStack
from typing import Any

from rota.sched.handlers.exceptions import Suspend
from rota.sched.store.transaction import Transaction, run_awaited, run_now
from rota.workers.attempts.judge_attempt import HOPELESS, judge
from rota.workers.attempts.pending_writes import NOTHING
from rota.workers.commits.ended_blocks import roll_back
from rota.workers.concurrency.forks import running_loop
from rota.workers.concurrency.run_queue import QUEUE
from rota.workers.steps.step_state import IN_STEP
lazy from rota.sched.model.approvals import Asking
lazy from rota.sched.model.retry_and_policy import Duration, Retry
lazy from rota.workers.attempts.attempt import Attempt
lazy from rota.workers.commits.connection_pools import Pools
lazy from rota.workers.steps.step_failures import handled_error
lazy from rota.workers.steps.step_waits import wait_for


class AdaptedRun:
    """An adapter's view of a running handler. The adapter may read `attempt`, and changes it only through these methods."""

    def __init__(self, ctx: Any) -> None:
        self.attempt: Attempt = ctx._attempt  # noqa: SLF001 - users must not see these on their `ctx`
        self._ctx = ctx
        self.pools: Pools = ctx._pools  # noqa: SLF001
        self.thread: int = ctx._thread  # noqa: SLF001
        self.before_block: Callable[[], None] = ctx._read_notes  # noqa: SLF001

    @property
    def takes_steps(self) -> bool:
        """Whether the caller may begin a step: it is neither inside one, nor in a hosted task."""
        return self.attempt.step is None and not self.attempt.handler.hosted

    @property
    def keeps_order(self) -> bool:
        """Whether the caller is a task of an async handler, which gets its outcomes in the same order at each resume."""
        return (queue := QUEUE.get()) is not None and queue.loop is running_loop()

    @property
    def retry(self) -> Retry:
        """The retry policy of the job."""
        return self.attempt.policy.retrying(self.attempt.handler.retry)

    def request[T](self, txn: Transaction[T]) -> T:
        """Runs a transaction of the store, separately from any transaction that the handler has open."""
        return self.pools.run(txn)

    async def await_answers(self, signal: str, timeout: Duration | None, asking: Asking | None) -> Any:  # noqa: ASYNC109 - the store keeps it
        """Like `ctx.await_for`. With `asking`, it takes signals until each of these calls has an answer, and returns all."""
        steps = self._ctx._steps  # noqa: SLF001
        return await run_awaited(
            wait_for(steps, signal, timeout, ..., None, handled_error(), awaited=True, asking=asking)
        )

    def ends_run(self, error: BaseException) -> bool:
        """Whether no further attempt would follow if the handler raised `error` now."""
        return judge(self.attempt, None, error, 0.5).kind in {"dead", "cancelled"}

    def forbid_retry(self, error: BaseException, why: str) -> None:
        """Makes an error final for the step or handler that raises it. The error of a step keeps its own verdict."""
        steps = self.attempt.steps
        if self.attempt.step is not None or not (steps and steps.failures.is_of_step(error)):
            vars(error)[HOPELESS] = why

    async def keep_note(self, **fields: object) -> None:
        """Stores facts for later attempts, from the function of an async step that is about to fail. No note is a step."""
        await self.discard_writes()  # a block may have SQLite's lock
        steps, call = self.attempt.steps, IN_STEP.get().call
        await run_awaited(steps.keep(call, steps.keeping([steps.note(call.after_outcome, **fields)])))

    def notes(self, field: str) -> list[Any]:
        """The values of a field in the notes of earlier attempts, oldest first. Call it once a step has begun."""
        rows = sorted(self.attempt.steps.journal.rows.values(), key=lambda row: row.number)
        notes = (json.loads(row.result) for row in rows if row.is_timer and not row.ended_at)
        return [note[field] for note in notes if field in note]

    def join_blocks(self, submit: Callable[[ExitStack], None]) -> None:
        """Makes each sync block of the handler begin with a call of `submit` (`Execution.joins_block`)."""
        self.attempt.execution.joins_block = submit

    def commit(self, checkpoint: str, first: Callable[[], None]) -> None:
        """Commits the handler's ended block, its pending writes and the requests of `first`, together with a checkpoint.

        The run is not completed, so the adapter can still finish its own work, in this attempt or the next.
        """
        attempt = self.attempt
        closed, attempt.execution.closed = attempt.execution.closed, None
        try:
            if attempt.writes.block is None:
                (opened := self._ctx.transaction()).traces.busy = True  # so it stays open
                with opened:
                    pass
            block: Any = attempt.writes.block
            try:
                first()
            except BaseException as error:
                block.finish(error, awaited=False)
                raise
            block.finish(attempt.end("checkpoint", result=checkpoint, waits=True), awaited=False)
        finally:
            attempt.execution.closed = closed

    def roll_back(self, error: BaseException) -> None:
        """Rolls back the handler's ended block, as the worker would if the handler raised `error` now."""
        run_now(roll_back(self.attempt, error, awaited=False))

    async def discard_writes(self) -> None:
        """Discards what the function of an async step has not committed, although the step will have a result."""
        await run_awaited(roll_back(self.attempt, Suspend(), awaited=True))
        self.attempt.writes.pending = NOTHING

    def close(self, remedy: str) -> None:
        """Discards what the handler has not committed, and refuses its further writes and blocks."""
        self.roll_back(Suspend())
        self.attempt.writes.pending, self.attempt.execution.closed = NOTHING, remedy
