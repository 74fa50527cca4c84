"""`ctx.transaction()`: the transaction that commits a handler's writes together with the run's completion."""

from __future__ import annotations

import asyncio
import logging
import threading
from contextlib import ExitStack
from contextvars import ContextVar
from functools import partial
from typing import TYPE_CHECKING, Any, TypeVar

from rota.sched.base.errors import Refused, Superseded, Unreachable, UsageError
from rota.sched.handlers.exceptions import Suspend
from rota.sched.store.transaction import run_awaited, run_now
from rota.sched.store.user_writes import execute_in_order
from rota.workers.attempts import results
from rota.workers.attempts.handover import NOTHING, hand_over
from rota.workers.attempts.judge_attempt import ONE_BLOCK, success, unsure
from rota.workers.commits.writes import of_jobs
from rota.workers.runtime.forks import end_fork, free_in_forks

if TYPE_CHECKING:
    from collections.abc import Callable
    from contextlib import AbstractContextManager

    from rota.sched.store.transaction import Transaction, Work
    from rota.sched.store.user_writes import Write
    from rota.workers.attempts.attempt import Attempt
    from rota.workers.commits.connection_pools import Pools

T = TypeVar("T")
log = logging.getLogger("rota.workers.transaction")

_DOUBLED = (
    "a ctx.write from before a block commits with that block's checkpoint, and the next attempt may record it again: move it into "
    "the block if it belongs to that checkpoint, or below the last block if it belongs to the whole run"
)
_LOST = (
    "a job of ctx.follow or ctx.add_members is stored only with the completion, so it is lost if the next attempt skips the block "
    "that has recorded it: use ctx.submit in the block, or record the job outside all blocks with a checkpoint"
)
_INSIDE: ContextVar[object] = ContextVar("transaction", default=None)
"""The latest block that this thread or task has entered. A task or thread with a copied context inherits the block."""
TURN = free_in_forks()
"""The lock that a handler's threads take to record writes and jobs, and to open a block."""


class HandlerTransaction:
    """A database transaction of a handler. Just before its commit, it completes the run if the attempt still owns it.

    With a `checkpoint`, it stores the checkpoint instead, and the run goes on.

    `with` and `async with` both run `_open` and `_close`. In between, `attempt.block` refers to this object, so that
    calls of `ctx` join the transaction. A subclass for the connection of a framework replaces the methods under "The
    connection".
    """

    def __init__(self, attempt: Attempt, pools: Pools, checkpoint: Any, *, raw: bool = False) -> None:
        self._attempt, self._pools, self._raw = attempt, pools, raw
        self._checkpoint = None if checkpoint is ... else results.committable(results.checkpoint(checkpoint))
        self._async = self._takes_calls = False
        self._connection: Any = None
        self._after_commit: Callable[[], None] | None = None
        self._lock = threading.RLock()
        self._turn = asyncio.Lock()
        """The threads and the tasks of the handler take turns on the connection."""

    def __enter__(self) -> Any:
        self._async = False
        return run_now(self._open())

    async def __aenter__(self) -> Any:
        self._async = True
        if self._attempt.step is not None and not self._attempt.awaited:
            raise UsageError(
                f"step {self._attempt.step!r} is not async, so it cannot commit `async with ctx.transaction()`: use `with`, "
                "or give an `async def` function to `await ctx.astep`"
            )
        await self._pools.load_async_engine()
        return await run_awaited(self._open())

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: object) -> None:
        self._end_if_forked(error)
        if not self._left_to_step(error):
            self._close_now(error)

    async def __aexit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: object) -> None:
        self._end_if_forked(error)
        if not self._left_to_step(error):
            await run_awaited(self._close(error))

    def _close_now(self, error: BaseException | None) -> None:
        with self._lock:
            run_now(self._close(error))
        if error is None:
            self._committed()

    def _committed(self) -> None:
        """A hook for subclasses. It is called after a `with` block has committed, and the attempt has been updated."""

    def _left_to_step(self, error: BaseException | None) -> bool:
        """Inside a `ctx.step`, leaves the transaction open for the step to close. Returns whether it has done so.

        The transaction has to commit together with the step's result, which is known only when the step returns.
        """
        if error is not None or self._attempt.step is None or self._checkpoint is not None:
            return False
        with TURN:
            if self._attempt.completed:  # the step was cancelled, so `_complete` refuses
                return False
            if self._async:
                self._attempt.close_block = lambda error: run_awaited(self._close(error))
            else:
                self._attempt.close_later(self._close_now)
        return True

    def _end_if_forked(self, error: BaseException | None) -> None:
        """Ends a forked process that leaves the block. Otherwise it would commit or roll back on the connection of its parent."""
        if self._pools.forked:
            end_fork(error)

    # Calls of `ctx`.

    def run(self, txn: Transaction[T]) -> T:
        """Runs a request of the handler as a part of this transaction."""
        self.check_inside()
        if self._async:
            raise UsageError(
                "ctx.submit() cannot be part of `async with ctx.transaction()`, which is open: use `await ctx.asubmit(...)`"
            )
        with self._lock:
            return run_now(self._request(txn))

    async def arun(self, txn: Transaction[T]) -> T:
        """The asyncio twin of `run`."""
        if not self._async:
            return self.run(txn)
        async with self._turn:
            return await run_awaited(self._request(txn))

    def _request(self, txn: Transaction[T]) -> Work[T]:
        self.check_inside()
        yield self._prepare(to_end=False)
        value: T = yield self.drive(txn)
        return value

    def replace_checkpoint(self, text: str) -> None:
        """If the block was opened with a checkpoint, makes it commit `text` as its checkpoint instead."""
        if self._checkpoint is not None:
            self._checkpoint = results.committable(text)

    def check_inside(self) -> None:
        """Raises Refused unless the caller is inside the block. A rollback would silently undo the call of another thread or task."""
        refuse_if_over(self._attempt, self._pools)
        if not (self._takes_calls and _INSIDE.get() is self):
            raise Refused(
                f"run {self._attempt.run.key}: another thread or task is entering, using or leaving ctx.transaction(), whose "
                "rollback would undo this call: wait for that block to end, or make the call inside it. Threads that "
                "the block starts with asyncio.to_thread or contextvars.copy_context().run count as inside"
            )

    # Beginning and ending.

    def _open(self) -> Work[Any]:
        """Begins the transaction, and returns the connection for the handler."""
        attempt = self._attempt
        if attempt.step is None:
            attempt.had_block = True
            if attempt.steps:
                attempt.steps.before_effect(opens_block=True)
        if self._checkpoint is not None and attempt.steps and attempt.step is None and not attempt.block:
            attempt.steps.note_effect(stores=True, by="portion")
        with TURN:
            refuse_if_over(attempt, self._pools)
            if attempt.block is not None:
                raise Refused(
                    f"run {attempt.run.key} already has a ctx.transaction() open, and can have only one: pass its connection "
                    "along, and use connection.begin_nested() for a part that may fail"
                )
            attempt.block, self._before = self, (attempt.result, attempt.checkpoint, attempt.pending)
        self._connection, self._endings = None, ExitStack()
        try:
            yield from self._begin()
            yield from self._write_pending()
            self._takes_calls = True
            _INSIDE.set(self)
            if attempt.joins_block and not self._async:
                self._after_commit = attempt.joins_block()
        except BaseException as error:
            yield from self._close(error)
            raise
        return self.connection

    @property
    def connection(self) -> Any:
        """The connection as the handler gets it. None while the block opens or closes."""
        if not self._takes_calls:
            return None
        if not self._raw:
            return self._connection
        return (self._connection.sync_connection if self._async else self._connection).connection.driver_connection

    def _write_pending(self) -> Work[None]:
        """Executes the statements that `ctx.write` has recorded, at the start and at the end of the block.

        They may have to wait for a lock, so they come before the statement that locks the run.
        """
        if pending := self._attempt.pending:
            self._attempt.pending = of_jobs([*pending.jobs], {**pending.known}) or NOTHING
            yield self._execute([pending.writes])

    def _close(self, error: BaseException | None) -> Work[None]:
        """Completes the run and commits. Rolls back if the handler or the store has raised an error."""
        attempt, last, committed = self._attempt, self._checkpoint is None, False
        try:
            with self._outages(error):
                try:
                    if error is None:
                        yield from self._complete()
                except BaseException as raised:
                    error = raised
                    raise
                finally:
                    self._takes_calls = False
                    if not attempt.completed:  # a step can end while one of its threads still has a block open
                        attempt.commit = "sent" if last and error is None else "none"
                    details = (None, None, None) if error is None else (type(error), error, error.__traceback__)
                    if self._connection is not None:
                        yield self._in_sync(lambda _: self._endings.__exit__(*details))
            committed = error is None
            if committed and self._after_commit:
                self._after_commit()
        except BaseException as raised:
            attempt.in_doubt = not last and error is None and not _is_refusal(raised)
            if attempt.commit == "sent" and _is_refusal(raised):
                attempt.commit = "none"
            raise
        finally:
            if not committed:
                attempt.result, attempt.checkpoint, attempt.pending = self._before
            elif last:
                attempt.commit, attempt.pending = "confirmed", NOTHING
            else:
                attempt.acted |= attempt.step is None
            attempt.block = None

    def _complete(self) -> Work[None]:
        attempt, store = self._attempt, self._pools.store
        # The fence of an attempt that has its outcome stays valid while other runs wait for its code (`held_ends.py`).
        if attempt.over or attempt.ownership == "released" or (attempt.step is not None and attempt.completed):
            refuse_if_over(attempt, self._pools)
        yield self._prepare(to_end=True)
        self._takes_calls = False
        yield from self._write_pending()
        if attempt.step is None and attempt.steps:
            attempt.steps.before_effect()
        if attempt.step is not None and self._checkpoint is None:
            settle = store.settle([end := attempt.step_end])
        elif attempt.step is not None:
            self._warn_of_portion()
            attempt.checkpoint, end = self._checkpoint, attempt.end("checkpoint")
            settle = attempt.keep_checkpoint(self._checkpoint)
        elif self._checkpoint is None and attempt.provisional is not None:
            end = attempt.end("succeeded")  # so its jobs are stored
            settle = store.settle([attempt.end("checkpoint", result=attempt.provisional(), waits=True)])
        elif self._checkpoint is None:
            attempt.result_stored, end = attempt.result is not None, success(attempt)
            settle = store.settle([end := end._replace(goes_on=True, waits=True)])
        else:
            self._warn_of_portion()
            attempt.checkpoint = self._checkpoint
            settle = store.settle([end := attempt.end("checkpoint", result=self._checkpoint, waits=True)])
        runs = [(end, attempt.pending)]
        if (yield from hand_over(store, runs, lambda _: self.drive(settle), self._execute, self.drive)):
            raise superseded(attempt)

    def _warn_of_portion(self) -> None:
        """Warns if a block with a checkpoint has writes that the next attempt may repeat, or jobs that it may lose.

        This is only a warning, because Rota cannot know which calls the next attempt repeats.
        """
        attempt, (*_, before) = self._attempt, self._before
        for doubt, found in ((_DOUBLED, before.writes), (_LOST, attempt.pending.jobs[len(before.jobs) :])):
            if found and doubt not in attempt.warned:
                attempt.warned += (doubt,)
                log.warning("run %s of handler %s: %s", attempt.run.key, attempt.handler.name, doubt)

    # The connection. In `async with`, the methods return awaitables.

    def _begin(self) -> Work[None]:
        """Sets `_connection`, begins a transaction on it, and adds what ends that to `_endings`."""
        engine: Any = self._pools.async_engine if self._async else self._pools.engine
        from rota.workers.commits.transaction_guard import Guard  # noqa: PLC0415 - the engine has imported it
        from sqlalchemy import exc  # noqa: PLC0415 - as above

        if self._raw and engine.dialect.driver != "psycopg":
            raise UsageError(
                f"ctx.transaction(raw=True) needs Postgres, but the store is {engine.dialect.name}: leave out `raw`"
            )
        line, connect = self._pools.line_of(engine), partial(self._aconnect if self._async else self._connect, engine)
        try:
            self._connection = yield from line.take_turn(self._attempt, connect, awaited=self._async)
        except exc.TimeoutError as error:  # a full pool is not the handler's fault
            raise Unreachable(
                "other runs of this worker kept all its connections for ctx.transaction() for 30 s: shorten their "
                "transactions, or use more workers with a lower ROTA_CONCURRENCY"
            ) from error
        with self._pools.store.outages():
            self._guard: Guard = yield self._in_sync(lambda connection: Guard(connection, self._pools.store))
        self._endings.push(lambda _, error, __: self._guard.end(error))

    def _connect(self, engine: Any) -> Any:
        with self._pools.store.outages():
            return engine.connect()

    async def _aconnect(self, engine: Any) -> Any:
        with self._pools.store.outages():
            return await engine.connect()

    def _prepare(self, *, to_end: bool) -> Any:
        """Prepares the ORM sessions for a submit, or for the commit. Raises Refused if the transaction cannot commit any more."""
        return self._in_sync(lambda _: self._guard.flush() if to_end else self._guard.before_submit())

    def drive(self, txn: Transaction[Any]) -> Any:
        store = self._pools.store
        return (store.adrive if self._async else store.drive)(self._connection, txn)

    def _execute(self, runs: list[list[Write]]) -> Any:
        return self._in_sync(lambda connection: execute_in_order(connection, *runs))

    def _outages(self, error: BaseException | None) -> AbstractContextManager[None]:
        """Raises Unreachable if an outage has caused the handler's `error`, or an error in the block."""
        return self._pools.store.outages(self._connection, error)

    def _in_sync(self, call: Callable[[Any], Any]) -> Any:
        """Calls a function with the synchronous side of the connection."""
        return self._connection.run_sync(call) if self._async else call(self._connection)


def _is_refusal(error: BaseException) -> bool:
    """Whether the error of a commit proves that nothing was committed, as that of a deferred constraint does."""
    kinds = {kind.__name__ for kind in type(error).__mro__}  # of any library
    if "OperationalError" not in kinds:
        return "DatabaseError" in kinds
    # It may be a lost answer, unless Postgres has sent it and has kept the session. 40003 is "completion unknown".
    report = getattr(error, "diag", None) or getattr(error.__cause__, "diag", None)
    return bool(report and report.severity_nonlocalized == "ERROR" and report.sqlstate != "40003")


def refuse_if_over(attempt: Attempt, pools: Pools) -> None:
    """Raises an error if no call can commit with the run any more."""
    if pools.forked:
        raise Refused(f"a forked process cannot write for run {attempt.run.key}: pass the data to the handler")
    if attempt.completed and attempt.step is not None:
        raise Refused(
            f"step {attempt.step!r} has ended, so this call cannot commit with it: let the step wait for its threads and tasks"
        )
    if attempt.halt and not attempt.over:
        raise Suspend
    if attempt.completed:
        raise Refused(f"run {attempt.run.key} was already completed by an earlier transaction: {ONE_BLOCK}")
    if attempt.lost:
        raise superseded(attempt)
    if attempt.over:
        raise Refused(
            f"the handler of run {attempt.run.key} has ended, so this call cannot commit with it: "
            "let the handler wait for its threads and tasks"
        )
    if attempt.in_doubt:
        raise unsure(attempt)


def superseded(attempt: Attempt) -> Superseded:
    """Notes that the store has rejected a write of an attempt, and returns the error."""
    run, attempt.superseded = attempt.run, True
    return Superseded(f"run {run.key} was taken from attempt {run.attempt} (fence {run.fence})")
