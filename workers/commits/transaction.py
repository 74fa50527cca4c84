"""`ctx.transaction()`: the transaction that commits a handler's writes together with the run's completion."""

import asyncio
import logging
import socket
import threading
import time
from collections.abc import Callable
from contextlib import AbstractContextManager, ExitStack, suppress
from contextvars import ContextVar
from functools import partial
from typing import Any, NamedTuple, cast

from rota.sched.base.errors import Refused, Superseded, Unreachable, UsageError
from rota.sched.base.sockets import Borrowed
from rota.sched.handlers.exceptions import FinalRefusal, Suspend
from rota.sched.model.attempts import End
from rota.sched.store.transaction import Joined, SyncOrAsync, Transaction, run_awaited, run_now
from rota.sched.store.user_writes import Write, execute_in_order
from rota.workers.attempts import results
from rota.workers.attempts.judge_attempt import LINGERED, STILL_OPEN, unsure
from rota.workers.attempts.pending_writes import NOTHING, Pending, hand_over
from rota.workers.commits.ended_blocks import WATCH, note_dropped
from rota.workers.commits.idle_blocks import Traces
from rota.workers.commits.savepoints import Savepoints
from rota.workers.commits.writes import of_jobs
from rota.workers.concurrency.forks import end_fork, free_in_forks
from rota.workers.concurrency.shield_from_cancel import outlasting
lazy from rota.workers.attempts.attempt import Attempt
lazy from rota.workers.commits.connection_pools import Pools
lazy from rota.workers.commits.transaction_guard import Guard
lazy from sqlalchemy import exc

log = logging.getLogger("rota.workers.transaction")

_INSIDE: ContextVar[object] = ContextVar("transaction", default=None)
"""The latest `with` that this thread or task has entered. A task or thread with a copied context inherits it."""
ATTEMPT_LOCK = free_in_forks()
"""The lock that a handler's threads take to record writes and jobs, and to open a block."""


class _Later(NamedTuple):
    """A later block that is open: what ends its savepoint, and the result, checkpoint and pending calls before it."""

    endings: ExitStack
    before: tuple[Any, str | None, Pending]


class HandlerTransaction(Joined):
    """A block of a handler. It commits only if the attempt still owns its run.

    With a `checkpoint`, it commits at the end of its `with`. A block that has neither written nor locked ends there,
    too (`idle_blocks.py`). Any other has then only `ended`, and the caller of the handler or step calls `finish`
    (`ended_blocks.py`). A later `with` continues an ended block, under a savepoint.

    Until `finish`, `attempt.writes.block` refers to this object, so that calls of `ctx` join the transaction. A
    subclass for the connection of a framework replaces the methods under "The connection".
    """

    def __init__(self, attempt: Attempt, pools: Pools, checkpoint: Any, *, raw: bool = False) -> None:
        self._attempt, self.pools, self._raw = attempt, pools, raw
        self._checkpoint = None if checkpoint is ... else results.committable(results.checkpoint(checkpoint))
        self.is_async = self.ended = self._takes_calls = False
        self.traces = Traces()
        self.savepoints = Savepoints(self._mark, self.traces.note)
        self._first = self
        """The block that has the transaction: this one, or the one that it continues."""
        self._later: _Later | None = None
        self._entry = object()
        """Identifies the latest `with` on this transaction."""
        self._undone: tuple[str, ...] = ()
        """The calls that rollbacks to savepoints have undone in the open `with`, as a session's does when an exception closes it."""
        self._closing = False
        self._broken: BaseException | None = None
        """The error that has kept a later block from ending. The transaction cannot commit any more."""
        self._connection: Any = None
        self._lock = threading.RLock()
        self._task_lock = asyncio.Lock()
        """The threads and the tasks of the handler use the connection one at a time."""

    def __enter__(self) -> Any:
        self.is_async = False
        return run_now(self._open())

    async def __aenter__(self) -> Any:
        self.is_async, step = True, self._attempt.step
        if not self._attempt.writes.awaited and (step is not None or self._checkpoint is None):
            who, remedy = ("the handler", "make the handler `async def`")
            if step is not None:
                who, remedy = f"step {step!r}", "give an `async def` function to `await ctx.astep`"
            raise UsageError(
                f"{who} is not async, so it cannot commit `async with ctx.transaction()`: use `with`, or {remedy}"
            )
        await self.pools.load_async_engine()
        return await run_awaited(self._open())

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: object) -> None:
        self._end_if_forked(error)
        with self._first._lock:  # noqa: SLF001 - of this class
            run_now(self._leave(error))

    async def __aexit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: object) -> None:
        self._end_if_forked(error)
        await run_awaited(self._leave(error))

    def finish(self, outcome: End | BaseException, *, awaited: bool) -> Any:
        """Commits an ended block together with an `End`, or rolls it back for an error. With `awaited`, returns an awaitable."""
        if self.is_async:
            return outlasting(run_awaited(self._close(outcome)))
        return outlasting(asyncio.to_thread(self._finish_in_thread, outcome)) if awaited else self._finish_now(outcome)

    def _finish_now(self, outcome: End | BaseException) -> None:
        with self._lock:
            run_now(self._close(outcome))

    def _finish_in_thread(self, outcome: End | BaseException) -> None:
        try:
            self._finish_now(outcome)
        except StopIteration as stop:  # a future cannot carry it, and would never end
            raise RuntimeError("an on_commit function has raised StopIteration") from stop

    def _end_if_forked(self, error: BaseException | None) -> None:
        """Ends a forked process that leaves the block. Otherwise it would commit or roll back on the connection of its parent."""
        if self.pools.forked:
            end_fork(error)

    # Calls of `ctx`.

    def run[T](self, txn: Transaction[T]) -> T:
        """Runs a request of the handler as a part of this transaction."""
        self.check_inside()
        if self.is_async:
            raise UsageError(
                "a blocking request cannot be part of `async with ctx.transaction()`, which is open until the handler returns: "
                "await its async version, such as ctx.asubmit(...)"
            )
        with self._lock:
            return run_now(self._request(txn))

    async def arun[T](self, txn: Transaction[T]) -> T:
        """The asyncio twin of `run`."""
        if not self.is_async:
            return self.run(txn)
        async with self._task_lock:
            return await run_awaited(self._request(txn))

    def _request[T](self, txn: Transaction[T]) -> SyncOrAsync[T]:
        self.check_inside()
        yield self._prepare(to_end=False)
        self.traces.busy |= not txn.reads
        value: T = yield self.drive(txn)
        return value

    def replace_checkpoint(self, text: str) -> None:
        """If the block was opened with a checkpoint, makes it commit `text` as its checkpoint instead."""
        if self._checkpoint is not None:
            self._checkpoint = results.committable(text)

    @property
    def has_caller(self) -> bool:
        """Whether the caller is inside the `with`."""
        return _INSIDE.get() is self._entry and not self.ended

    def check_inside(self) -> None:
        """Raises Refused unless the caller is inside the block. A rollback would silently undo the call of another thread or task."""
        refuse_if_over(self._attempt, self.pools)
        if not (self._takes_calls and (self.ended or self.has_caller)):
            raise Refused(
                f"run {self._attempt.run.key}: another thread or task is entering, using or leaving ctx.transaction(), whose "
                "rollback would undo this call: wait for that block to end, or make the call inside it. Threads that "
                "the block starts with asyncio.to_thread or contextvars.copy_context().run count as inside"
            )

    # Beginning and ending.

    def _open(self) -> SyncOrAsync[Any]:
        """Begins the transaction, and returns the connection for the handler."""
        attempt = self._attempt
        if self._checkpoint is not None and attempt.steps and attempt.step is None and not attempt.writes.block:
            yield from attempt.steps.before_checkpoint(awaited=self.is_async)
            attempt.steps.note_effect(stores=True, by="portion")
        with ATTEMPT_LOCK:
            refuse_if_over(attempt, self.pools)
            if (first := cast("HandlerTransaction | None", attempt.writes.block)) is not None:
                first.admit(self)
            else:
                if self._checkpoint is not None:
                    refuse_checkpoint_if_pending(attempt)
                self._before = attempt.output.result, attempt.writes.checkpoint, attempt.writes.pending
                attempt.writes.block = self
                if self._checkpoint is not None:
                    attempt.writes.pending = NOTHING
        self._first = first or self
        return (yield from first.open_later() if first else self._open_first())

    def _open_first(self) -> SyncOrAsync[Any]:
        attempt = self._attempt
        self._connection, self._endings, self._closing = None, ExitStack(), False
        try:
            yield from self._begin()
            yield from self._write_pending()
            self._takes_calls = True
            _INSIDE.set(self._entry)
            if attempt.execution.joins_block and not self.is_async:
                attempt.execution.joins_block(self._endings)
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
        (driver := self._driver()).savepoints = self.savepoints
        return driver

    def _write_pending(self) -> SyncOrAsync[None]:
        """Executes the statements that `ctx.write` has recorded, at the start and at the end of the block.

        They may have to wait for a lock, so they come before the statement that locks the run.
        """
        if pending := self._attempt.writes.pending:
            self.traces.busy |= bool(pending.writes)
            self._attempt.writes.pending = of_jobs([*pending.jobs], {**pending.known}) or NOTHING
            yield self._execute([pending.writes])

    def _mark(self) -> Callable[[], None]:
        """Returns a function that undoes the calls of `ctx` from now on."""
        attempt = self._attempt
        values = attempt.output.result, attempt.writes.checkpoint, self._checkpoint
        extent = attempt.writes.pending.extent

        def undo() -> None:
            if self._takes_calls:
                attempt.output.result, attempt.writes.checkpoint, self._checkpoint = values
                self._undone += attempt.writes.pending.described(*extent[:2])
                attempt.writes.pending = attempt.writes.pending.up_to(extent)

        return undo

    def _leave(self, error: BaseException | None) -> SyncOrAsync[None]:
        """The end of the `with`."""
        attempt = self._attempt
        if self._first is not self or self._later:
            return (yield from self._first.leave_later(error))
        if error is not None:
            note_dropped(attempt, error, 0 if self._checkpoint else len(self._before[2].jobs), self._undone)
            return (yield from self._close(error))
        try:
            yield self._prepare(to_end=True)
            if self._checkpoint is None:
                yield from self._write_pending()  # so the handler gets the errors of these statements
            if self._checkpoint is None and not (yield from self._ends_idle()):
                with ATTEMPT_LOCK:
                    if self._is_left:
                        refuse_if_over(attempt, self.pools)
                    self._wait_for_return()
                return None
        except BaseException as raised:
            yield from self._close(raised)
            raise
        end = None if self._checkpoint is None else attempt.end("checkpoint", result=self._checkpoint, waits=True)
        return (yield from self._close(end))

    def _ends_idle(self) -> SyncOrAsync[bool]:
        """Whether the block is idle. It then takes no more calls."""
        attempt = self._attempt
        idle = not self._has_calls() and (yield self._in_sync(lambda _: self.traces.is_idle()))
        with ATTEMPT_LOCK:
            if not idle or self._has_calls() or self._is_left:  # a thread of the block may have made a call meanwhile
                return False
            self._takes_calls, self._before = False, (attempt.output.result, attempt.writes.checkpoint, NOTHING)
        return True

    def _has_calls(self) -> bool:
        """Whether something waits for the block's commit, of which the database knows nothing."""
        return bool(self._attempt.writes.pending) or self._attempt.writes.checkpoint != self._before[1]

    @property
    def _is_left(self) -> bool:
        """Whether nobody would call `finish` any more."""
        return self._attempt.over or self._attempt.completed or self._attempt.lost

    def _wait_for_return(self) -> None:
        self.ended, driver = True, self._driver()
        self._socket = driver.fileno() if hasattr(driver, "fileno") and not driver.closed else None
        WATCH.get().add(self._linger)

    # Later blocks. They call these methods of the first block.

    def admit(self, later: HandlerTransaction) -> None:
        """Reserves the transaction for a later block, or refuses that block. The caller has ATTEMPT_LOCK."""
        attempt = self._attempt
        if not self.ended or self._closing:
            raise Refused(
                f"run {attempt.run.key} already has a ctx.transaction() open, and can have only one: pass its connection "
                "along, and use connection.begin_nested() for a part that may fail"
            )
        if later._checkpoint is not None:
            raise FinalRefusal(
                f"run {attempt.run.key} opens a block with a checkpoint after a block that commits only when the handler or step "
                "returns, and that a retry would repeat or skip: make them one block, or give the earlier block checkpoint=..."
            )
        if later._form() != self._form():
            raise FinalRefusal(
                f"run {attempt.run.key} opens {later._form()} after {self._form()}, which stays open on another connection "
                "until the handler or step returns: use the same form for both blocks"
            )
        if later._raw:
            self._check_raw()
        self._later = _Later(ExitStack(), (attempt.output.result, attempt.writes.checkpoint, attempt.writes.pending))
        self.ended, self._entry, self._raw, self._undone = False, object(), later._raw, ()
        WATCH.get().since.pop(self._linger, None)

    def open_later(self) -> SyncOrAsync[Any]:
        assert self._later is not None
        endings = self._later.endings
        try:
            self._refuse_if_broken()
            yield self._prepare(to_end=True)  # the code between the blocks may have used the connection
            yield self._in_sync(lambda _: self._savepoint(endings))
            yield from self._write_pending()
        except BaseException as error:
            yield from self._end_later(error)
            raise
        _INSIDE.set(self._entry)
        return self.connection

    def leave_later(self, error: BaseException | None) -> SyncOrAsync[None]:
        assert self._later is not None
        if error is not None:
            note_dropped(self._attempt, error, len(self._later.before[2].jobs), self._undone)
            return (yield from self._end_later(error))
        try:
            yield self._prepare(to_end=True)
            yield from self._write_pending()
        except BaseException as raised:
            yield from self._end_later(raised)
            raise
        return (yield from self._end_later(None))

    def _end_later(self, error: BaseException | None) -> SyncOrAsync[None]:
        """Releases the savepoint, or rolls back to it. The transaction then waits for the handler's return again."""
        assert self._later is not None
        attempt, (endings, before) = self._attempt, self._later
        try:
            yield self._in_sync(lambda _: endings.__exit__(*_details(error)))
        except BaseException as raised:
            self._broken = raised
            if error is None or not isinstance(raised, Exception):
                raise
        finally:
            with ATTEMPT_LOCK:
                if error is not None:
                    attempt.output.result, attempt.writes.checkpoint, attempt.writes.pending = before
                self.ended, self._later, is_left = True, None, self._is_left
                WATCH.get().add(self._linger)
            if is_left:
                yield self.finish(error or Suspend(), awaited=self.is_async)
        if is_left and error is None:
            refuse_if_over(attempt, self.pools)

    def _refuse_if_broken(self) -> None:
        if self._broken is not None:
            raise Refused(
                "nothing was committed, because the error of a later transaction block has also undone the earlier ones: "
                "do not catch that error, so that the run is retried"
            ) from self._broken

    # The commit.

    def _linger(self) -> None:
        """Fails the attempt, from another thread. On Postgres it also frees the locks, for which nothing else has a time limit."""
        with ATTEMPT_LOCK:
            if not (self._takes_calls and self.ended):
                return
            self._attempt.lingered = time.monotonic()
            if self._socket is not None:
                with suppress(OSError):
                    Borrowed(fileno=self._socket).shutdown(socket.SHUT_RDWR)
        log.error("run %s: %s", self._attempt.run.key, LINGERED)

    def _close(self, outcome: End | BaseException | None) -> SyncOrAsync[None]:
        """Commits together with an `End`, or an idle block without one. Rolls back if the handler or the store has raised an error."""
        attempt, committed, self._closing = self._attempt, False, True
        end, error = (outcome, None) if isinstance(outcome, End) else (None, outcome)
        last = end is not None and end.kind != "checkpoint"
        WATCH.get().since.pop(self._linger, None)
        try:
            with self._outages(error):
                try:
                    if end is not None:
                        yield from self._complete(end)
                except BaseException as raised:
                    error = raised
                    raise
                finally:
                    self._takes_calls = False
                    if last and error is None:
                        attempt.writes.commit = "sent"
                    if self._connection is not None:
                        yield self._in_sync(lambda _: self._endings.__exit__(*_details(error)))
            committed = error is None
        except BaseException as raised:
            if error is None and _is_refusal(raised):
                attempt.writes.commit = "none" if last else attempt.writes.commit
            elif error is None and end and not last:
                attempt.writes.in_doubt = True
            raise
        finally:
            self._record_end(end if committed else None)
        if committed:
            self._committed()

    def _complete(self, end: End) -> SyncOrAsync[None]:
        attempt, store = self._attempt, self.pools.store
        with ATTEMPT_LOCK:
            # The fence of an attempt that has its outcome stays valid while other runs wait for its code (`deferred_ends.py`).
            if attempt.over or attempt.ownership == "released" or attempt.completed or attempt.lingered:
                refuse_if_over(attempt, self.pools)
            if self._later:
                raise Refused(STILL_OPEN)
        self._refuse_if_broken()
        if self.ended:  # the code after the block may have used the connection
            yield self._prepare(to_end=True)
            own: Any = attempt
            if request := own.steps and (own.steps.last_request() if attempt.step is None else own.last_request):
                yield self.drive(request)
        self._takes_calls = False
        yield from self._write_pending()
        if attempt.step is None and attempt.steps:
            attempt.steps.before_effect()
        if stream := attempt.output.stream:
            if end.kind == "checkpoint":
                stream.mark_checkpoint(attempt.step, end.result)
            yield from stream.store_with(self.drive, awaited=self.is_async)
        of_step = attempt.step is not None and end.kind == "checkpoint"
        settle = cast("Any", attempt).keep_checkpoint(end.result) if of_step else store.settle([end])
        runs = [(end, attempt.writes.pending)]
        if (yield from hand_over(store, runs, lambda _: self.drive(settle), self._execute, self.drive)):
            raise superseded(attempt)

    def _record_end(self, committed: End | None) -> None:
        attempt = self._attempt
        if committed is None:
            attempt.output.result, attempt.writes.checkpoint, attempt.writes.pending = self._before
        elif committed.kind == "checkpoint":
            attempt.writes.checkpoint = committed.result
            attempt.writes.pending = NOTHING if self._checkpoint is None else self._before[2]
            attempt.step_facts.acted |= attempt.step is None
        else:
            attempt.writes.stored_end, attempt.writes.commit, attempt.writes.pending = committed, "confirmed", NOTHING
        attempt.writes.block = None

    def _committed(self) -> None:
        """A hook for subclasses. It is called after the commit, when the attempt has recorded it."""

    # The connection. In `async with`, the methods return awaitables.

    def _begin(self) -> SyncOrAsync[None]:
        """Sets `_connection`, begins a transaction on it, and adds what ends that to `_endings`."""
        engine: Any = self.pools.async_engine if self.is_async else self.pools.engine
        if self._raw:
            self._check_raw()
        line, connect = self.pools.line_of(engine), partial(self._aconnect if self.is_async else self._connect, engine)
        try:
            self._connection = yield from line.call_in_line(self._attempt, connect, awaited=self.is_async)
        except exc.TimeoutError as error:  # a full pool is not the handler's fault
            raise Unreachable(
                "other runs of this worker kept all its connections for ctx.transaction() for 30 s: shorten their "
                "transactions, or use more workers with a lower ROTA_CONCURRENCY"
            ) from error
        with self.pools.store.outages():
            self._guard: Guard = yield self._in_sync(
                lambda connection: Guard(connection, self.pools.store, self.savepoints)
            )
        self._endings.push(lambda _, error, __: self._guard.end(error))
        yield self._in_sync(lambda connection: self.traces.begin(engine.dialect.name, partial(_rows, connection)))

    def _check_raw(self) -> None:
        if (dialect := self.pools.store.dialect) != "postgresql":
            raise UsageError(f"ctx.transaction(raw=True) needs Postgres, but the store is {dialect}: leave out `raw`")

    def _form(self) -> str:
        """How the handler has opened the block. Only blocks of the same form can share a connection."""
        return f"`{'async ' * self.is_async}with ctx.transaction()`"

    def _savepoint(self, endings: ExitStack) -> None:
        """Sets the savepoint of a later block, and adds what ends it to `endings`."""
        endings.enter_context(self._guard.savepoint())

    def _driver(self) -> Any:
        return (self._connection.sync_connection if self.is_async else self._connection).connection.driver_connection

    def _connect(self, engine: Any) -> Any:
        with self.pools.store.outages():
            return engine.connect()

    async def _aconnect(self, engine: Any) -> Any:
        with self.pools.store.outages():
            return await engine.connect()

    def _prepare(self, *, to_end: bool) -> Any:
        """Prepares the ORM sessions for a submit, or for the commit. Raises Refused if the transaction cannot commit any more."""
        return self._in_sync(lambda _: self._guard.flush() if to_end else self._guard.before_submit())

    def drive(self, txn: Transaction[Any]) -> Any:
        store = self.pools.store
        return (store.adrive if self.is_async else store.drive)(self._connection, txn)

    def _execute(self, runs: list[list[Write]]) -> Any:
        return self._in_sync(lambda connection: execute_in_order(connection, *runs))

    def _outages(self, error: BaseException | None) -> AbstractContextManager[None]:
        """Raises Unreachable if an outage has caused the handler's `error`, or an error in the block."""
        return self.pools.store.outages(self._connection, error)

    def _in_sync(self, call: Callable[[Any], Any]) -> Any:
        """Calls a function with the synchronous side of the connection."""
        return self._connection.run_sync(call) if self.is_async else call(self._connection)


def _rows(connection: Any, query: str) -> list[Any]:
    return list(connection.exec_driver_sql(query))


def _details(error: BaseException | None) -> tuple[Any, Any, Any]:
    return (None, None, None) if error is None else (type(error), error, error.__traceback__)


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
    if attempt.lingered:
        raise FinalRefusal(LINGERED)
    if attempt.lost:
        raise superseded(attempt)
    if attempt.over or attempt.completed or attempt.execution.closed:
        raise Refused(
            f"the handler of run {attempt.run.key} has ended, so this call cannot commit with it: "
            f"{attempt.execution.closed or 'let the handler wait for its threads and tasks'}"
        )
    if attempt.writes.in_doubt:
        raise unsure(attempt)


def use_checkpoint(attempt: Attempt) -> int:
    """Notes that the handler's path may depend on its checkpoint from here on. Returns how many jobs were pending before that."""
    if attempt.writes.early_jobs is None:
        attempt.writes.early_jobs = len(attempt.writes.pending.jobs)
    return attempt.writes.early_jobs


def refuse_checkpoint_if_pending(attempt: Attempt) -> None:
    """Refuses a checkpoint while calls are pending, because Rota cannot know whether a later attempt would repeat or skip them.

    Each attempt records the jobs that come before its first use of the checkpoint. So those can wait for the completion.
    """
    if len(attempt.writes.pending.jobs) > use_checkpoint(attempt) or attempt.writes.pending.writes:
        raise FinalRefusal(
            f"run {attempt.run.key} stores a checkpoint while a ctx.write, ctx.follow or ctx.add_members is pending, which a retry "
            "would repeat or skip: move that call into `with ctx.transaction(checkpoint=...)`, or below the last checkpoint"
        )


def superseded(attempt: Attempt) -> Superseded:
    """Notes that the store has rejected a write of an attempt, and returns the error."""
    run, attempt.superseded = attempt.run, True
    return Superseded(f"run {run.key} was taken from attempt {run.attempt} (fence {run.fence})")
