"""`ctx.transaction()`: the transaction that commits a handler's writes together with the run's completion."""

from __future__ import annotations

import asyncio
import logging
import threading
import time
from contextlib import contextmanager
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, Protocol, TypeVar

from rota.sched.base.errors import Refused, Superseded, Unreachable, UsageError
from rota.sched.store.transaction import run_awaited, run_now
from rota.sched.store.user_writes import execute
from rota.workers.forks import end_fork
from rota.workers.handover import NOTHING, hand_over
from rota.workers.judge_attempt import ONE_BLOCK, success, unsure
from rota.workers.results import committable

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence
    from contextlib import AbstractContextManager

    from rota.sched.base.ids import RunKey
    from rota.sched.model.attempts import End, Standing
    from rota.sched.store.transaction import Transaction, Work
    from rota.sched.store.user_writes import Write
    from rota.workers.attempt import Attempt
    from rota.workers.connection_pools import Pools
    from rota.workers.handover import Pending

T = TypeVar("T")
log = logging.getLogger(__name__)

_DOUBLED = (
    "a ctx.write from before a block commits with that block's checkpoint, and the next attempt may record it again: move it into "
    "the block if it belongs to that portion, or below the last portion if it belongs to the whole run"
)
_LOST = (
    "a job of ctx.follow or ctx.add_members is stored only with the completion, so it is lost if the next attempt skips the portion "
    "that has recorded it: use ctx.submit in the block, or record the job outside the portions"
)
_INSIDE: ContextVar[object] = ContextVar("transaction", default=None)
"""The latest block that this thread or task has entered, or the one that has started it."""


class Guarding(Protocol):
    """An open transaction that only Rota may end. `transaction_guard.Guard` documents the methods."""

    @property
    def has_sessions(self) -> bool: ...
    def flush(self) -> None: ...
    def before_submit(self) -> None: ...
    def refuse_if_ended(self) -> None: ...
    def end(self, error: BaseException | None) -> None: ...


class HandlerTransaction:
    """A database transaction of a handler. Its last statement completes the run, if the attempt's fence is still valid.

    With a `checkpoint` (JSON text), that statement stores it instead, and the run goes on.

    `with` and `async with` run the same steps, `_open` and `_close`. While it is open, it is the only entry of `open_`.
    A subclass for the connection of a framework replaces the methods under "The connection".
    """

    def __init__(
        self,
        attempt: Attempt,
        pools: Pools,
        open_: list[HandlerTransaction],
        *,
        raw: bool,
        checkpoint: str | None = None,
    ) -> None:
        self._attempt = attempt
        self._pools = pools
        self._open_ones = open_
        self._raw = raw
        self._checkpoint = checkpoint
        self._async = False
        self._connection: Any = None
        self._guard: Guarding | None = None
        self._lock = threading.RLock()
        self._turn = asyncio.Lock()
        """The threads and the tasks of the handler take turns on the connection."""

    def __enter__(self) -> Any:
        self._async = False
        connection = run_now(self._open())
        _INSIDE.set(self)
        return connection

    async def __aenter__(self) -> Any:
        self._async = True
        await self._pools.load_async_engine()
        connection = await run_awaited(self._open())
        _INSIDE.set(self)
        return connection

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: object) -> None:
        self._end_if_forked(error)
        with self._lock:
            run_now(self._close(error))

    async def __aexit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: object) -> None:
        self._end_if_forked(error)
        await run_awaited(self._close(error))

    def _end_if_forked(self, error: BaseException | None) -> None:
        """A fork that leaves the block would commit or roll back on the connection of its parent."""
        if self._pools.forked:
            end_fork(error)

    def _refuse_if_forked(self) -> None:
        if self._pools.forked:
            raise Refused(
                f"a forked process cannot use the ctx.transaction() of run {self._attempt.run.key}: "
                "pass the data to the handler, and write it there"
            )

    # Writes of `ctx`.

    def run(self, txn: Transaction[T]) -> T:
        """Runs a request of the handler as a part of this transaction."""
        self.check_inside()
        if self._async:
            raise UsageError(
                "ctx.submit() cannot be part of `async with ctx.transaction()`, which is open: use `await ctx.asubmit(...)`"
            )
        self._refuse_if_forked()
        with self._lock:
            self._open_guard().before_submit()
            value: T = self.drive(txn)
            return value

    async def arun(self, txn: Transaction[T]) -> T:
        """The asyncio twin of `run`."""
        if not self._async:
            return self.run(txn)
        self.check_inside()
        self._refuse_if_forked()
        async with self._turn:
            await self._in_sync(lambda _: self._open_guard().before_submit())
            return await self._pools.store.adrive(self._connection, txn)

    def replace_checkpoint(self, text: str) -> None:
        """Makes a block that has a checkpoint commit this one instead."""
        self.check_inside()
        if self._checkpoint is not None:
            self._checkpoint = committable(text)

    def check_inside(self) -> None:
        """Raises Refused unless the caller is inside the block. A rollback would undo the call of a bystander without a word."""
        self._open_guard()
        if _INSIDE.get() is not self:
            raise Refused(
                f"run {self._attempt.run.key}: another thread or task has a ctx.transaction() open, whose rollback would undo this "
                "call: wait for that block, or make the call in its own thread or task. A thread that it starts with "
                "asyncio.to_thread or contextvars.copy_context().run is inside it"
            )

    def _open_guard(self) -> Guarding:
        if self._guard is None:
            raise Refused(
                f"run {self._attempt.run.key}: another thread or task is entering or leaving ctx.transaction(), so this call can be "
                "neither inside nor outside it: wait for that thread or task first"
            )
        return self._guard

    # Beginning and ending.

    def _open(self) -> Work[Any]:
        """Begins the transaction, and returns the connection for the handler."""
        attempt = self._attempt
        self._refuse_if_forked()
        if attempt.completed:
            raise Refused(f"run {attempt.run.key} was already completed by an earlier transaction: {ONE_BLOCK}")
        if attempt.unsure:
            raise unsure(attempt)
        self._open_ones.append(self)
        try:
            self._check_alone()
            self._guard = yield from self._begin()
        except BaseException:
            self._open_ones.remove(self)
            raise
        self._before = attempt.result, attempt.checkpoint, attempt.pending
        try:
            yield from self._write_pending()
        except BaseException as error:
            yield from self._close(error)
            raise
        if not self._raw:
            return self._connection
        return (self._connection.sync_connection if self._async else self._connection).connection.driver_connection

    def _write_pending(self) -> Work[None]:
        """Executes the pending writes, at both edges of the block. They may wait for a lock, so the run is not locked yet."""
        attempt, pending = self._attempt, self._attempt.pending
        if pending is not NOTHING:
            attempt.joined, attempt.pending = True, pending.only_jobs()
            yield self.execute([(attempt.end("succeeded"), pending)])

    def _check_alone(self) -> None:
        if len(self._open_ones) > 1:
            raise Refused(
                f"run {self._attempt.run.key} already has a ctx.transaction() open, and can have only one: pass its connection "
                "along, and use connection.begin_nested() for a part that may fail"
            )

    def _close(self, error: BaseException | None) -> Work[None]:
        """Completes the run and commits. Rolls back if the handler or the store has raised an error."""
        guard = self._guard
        assert guard is not None
        with self._outages(error):
            try:
                if error is None:
                    if guard.has_sessions:
                        yield self._in_sync(lambda _: guard.flush())
                    guard.refuse_if_ended()
                    yield from self._complete()
            except BaseException as raised:
                yield from self._end(guard, raised)
                raise
            yield from self._end(guard, error)

    def _complete(self) -> Work[None]:
        attempt, self._guard = self._attempt, None
        yield from self._write_pending()
        if self._checkpoint is None:
            attempt.kept = attempt.result is not None
            end = success(attempt)._replace(waits=True)
        else:
            self._warn_of_portion(self._before[2])
            attempt.checkpoint = self._checkpoint
            end = attempt.end("checkpoint", result=self._checkpoint, waits=True)
        check(attempt, (yield from hand_over(self._pools.store, self, [(end, attempt.pending)])))

    def _warn_of_portion(self, before: Pending) -> None:
        """Rota cannot know which of its calls the next attempt repeats."""
        attempt = self._attempt
        for doubt, found in ((_DOUBLED, before.writes), (_LOST, attempt.pending.jobs[len(before.jobs) :])):
            if found and doubt not in attempt.warned:
                attempt.warned += (doubt,)
                log.warning("run %s of handler %s: %s", attempt.run.key, attempt.handler.name, doubt)

    def _end(self, guard: Guarding, error: BaseException | None) -> Work[None]:
        attempt, self._guard = self._attempt, None
        last, committed = self._checkpoint is None, False
        attempt.committing = last and error is None
        try:
            yield self._in_sync(lambda _: guard.end(error))
            committed = error is None
            attempt.completed = attempt.completed or (last and committed)
        except BaseException as raised:
            attempt.unsure = not last and error is None and not self._was_rejected(raised)
            raise
        finally:
            self._open_ones.remove(self)
            self._pools.used = time.monotonic()
            if attempt.completed:
                attempt.pending = NOTHING
            elif not committed:
                attempt.result, attempt.checkpoint, attempt.pending = self._before
            attempt.joined = False

    def _was_rejected(self, error: BaseException) -> bool:
        """Whether the database has answered a commit with this error, so that it has certainly rolled back."""
        try:
            with self._outages(None):
                raise error  # noqa: TRY301 - `_outages` examines it
        except BaseException as examined:  # noqa: BLE001 - it is `error`, or the outage
            return any(kind.__name__ == "DatabaseError" for kind in type(examined).__mro__)  # of any library

    # The steps of `hand_over`.

    def settle(self, ends: Sequence[End]) -> Any:
        store = self._pools.store
        return self.drive(store.settle(ends) if self._checkpoint is None else store.commit_checkpoint(ends[0]))

    def execute(self, runs: Sequence[tuple[End, Pending]]) -> Any:
        def execute_all(connection: Any) -> None:
            for write in (write for _, pending in runs for write in pending.writes):
                self._execute(connection, write)

        return self._in_sync(execute_all)

    # The connection.

    def _begin(self) -> Work[Guarding]:
        """Sets `_connection`, and begins a transaction on it."""
        engine: Any = self._pools.async_engine if self._async else self._pools.engine
        from rota.workers.transaction_guard import Guard  # noqa: PLC0415 - the engine has imported it

        if self._raw and engine.dialect.driver != "psycopg":
            raise UsageError(
                f"ctx.transaction(raw=True) needs Postgres, but the store is {engine.dialect.name}: leave out `raw`"
            )
        with self._pools.store.outages():
            with _checking_out():
                self._connection = yield engine.connect()
            guard: Guard = yield self._in_sync(lambda connection: Guard(connection, self._pools.store))
        return guard

    def drive(self, txn: Transaction[Any]) -> Any:
        store = self._pools.store
        return (store.adrive if self._async else store.drive)(self._connection, txn)

    def _execute(self, connection: Any, write: Write) -> None:
        execute(connection, write)

    def _outages(self, error: BaseException | None) -> AbstractContextManager[None]:
        """Raises Unreachable if an outage has caused the handler's `error`, or an error in the block."""
        return self._pools.store.outages(self._connection, error)

    def _in_sync(self, call: Callable[[Any], Any]) -> Any:
        """Calls a function with the synchronous side of the connection."""
        return self._connection.run_sync(call) if self._async else call(self._connection)


@contextmanager
def _checking_out() -> Iterator[None]:
    """Takes a connection from the pool. A full pool is not the handler's fault."""
    from sqlalchemy import exc  # noqa: PLC0415 - the engine has imported it

    try:
        yield
    except exc.TimeoutError as error:
        raise Unreachable(
            "other runs of this worker kept all its connections for ctx.transaction() for 30 s: shorten their transactions, "
            "or use more workers with a lower ROTA_CONCURRENCY"
        ) from error


def check(attempt: Attempt, refused: dict[RunKey, Standing]) -> None:
    """Raises Superseded if the store has rejected a write of an attempt."""
    if refused:
        raise superseded(attempt)


def superseded(attempt: Attempt) -> Superseded:
    """Notes that the store has rejected a write of an attempt, and returns the error."""
    run, attempt.superseded = attempt.run, True
    return Superseded(f"run {run.key} was taken from attempt {run.attempt} (fence {run.fence})")
