"""Implements the context of handlers, including the transaction that commits their writes together with the run's completion."""

from __future__ import annotations

import asyncio
import json
import math
import time
from datetime import UTC, datetime, timedelta
from functools import cached_property
from importlib import import_module
from typing import TYPE_CHECKING, Any, TypeVar

from rota.sched.base.errors import Refused, Superseded, UsageError
from rota.sched.base.storable import clean
from rota.sched.client.plans import all_or_none
from rota.sched.model.request import REASON_LIMIT, new_job
from rota.sched.store.shared import SharedAsyncLink, SharedLink
from rota.sched.store.transaction import run_awaited, run_now
from rota.sched.timing.schedule import Once, When
from rota.workers import calling, results
from rota.workers.attempt import success

if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Unpack

    import sqlalchemy as sa
    from rota.sched.base.ids import RunKey
    from rota.sched.member.heartbeat import Trust
    from rota.sched.model.job import Call, JobRef, NewJob
    from rota.sched.model.request import Options
    from rota.sched.model.run import Standing
    from rota.sched.store.protocol import Store
    from rota.sched.store.transaction import Transaction, Work
    from rota.workers.attempt import Attempt
    from sqlalchemy.ext.asyncio import AsyncEngine

T = TypeVar("T")


class RunContext:
    """The context of an attempt. `rota.Context` documents its members."""

    def __init__(self, attempt: Attempt, pools: Pools, trust: Trust) -> None:
        run, timeout = attempt.run, attempt.timeout
        self._attempt = attempt
        self._pools = pools
        self._trust = trust
        self._transaction: HandlerTransaction | None = None
        self.handler = attempt.handler.name
        self.job_id, self.scheduled_for = run.key.job_id, datetime.fromisoformat(run.key.scheduled_for)
        self.is_catchup, self.missed = run.catchup, run.missed
        self.attempt, self.fence = run.attempt, run.fence
        self.idempotency_key = str(run.key)
        self.deadline = None if timeout is None else datetime.now(UTC) + timedelta(seconds=timeout)
        self._limit = math.inf if timeout is None else time.monotonic() + timeout
        """The deadline on the monotonic clock. `cancelled` uses it, because the clock of `deadline` can jump."""

    def call(self) -> Any:
        """Calls the handler inside the hooks of its app. Returns a coroutine if the handler is async."""
        return calling.call(self, self._attempt)

    @property
    def cancelled(self) -> bool:
        late = time.monotonic() > self._limit
        return self._attempt.cancelled or self._attempt.released or late or not self._trust.held

    def transaction(self, *, raw: bool = False) -> Any:
        self._transaction = HandlerTransaction(self._attempt, self._pools, raw=raw)
        return self._transaction

    def result(self, value: Any) -> None:
        results.check(self._attempt.handler.returns, value)
        self._attempt.result = (value,)

    def submit(self, call: Call, when: When | None = None, **options: Unpack[Options]) -> JobRef:
        return run_now(
            self._submit(
                new_job(call, Once() if when is None else when, **options), self._pools.run, self._pools.store.drive
            )
        )

    async def asubmit(self, call: Call, when: When | None = None, **options: Unpack[Options]) -> JobRef:
        job = new_job(call, Once() if when is None else when, **options)
        return await run_awaited(self._submit(job, self._pools.arun, self._pools.store.adrive))

    def _submit(self, job: NewJob, run: Callable[..., Any], drive: Callable[..., Any]) -> Work[JobRef]:
        connection = self._transaction.connection if self._transaction and self._transaction.drive == drive else None
        txn = all_or_none(self._pools.store.submit([job], own_transaction=connection is None))
        refs: list[JobRef] = yield run(txn) if connection is None else drive(connection, txn)
        return refs[0]

    def progress(self, fraction: float, note: str = "") -> None:
        if not 0 <= fraction <= 1:
            raise UsageError(f"progress {fraction!r} is not from 0 to 1")
        self._attempt.progress = json.dumps({"fraction": round(fraction, 4), "note": clean(note)[:REASON_LIMIT]})

    def checkpoint(self, value: Any) -> None:
        run_now(self._checkpoint(value, self._pools.run))

    async def acheckpoint(self, value: Any) -> None:
        await run_awaited(self._checkpoint(value, self._pools.arun))

    @property
    def last_checkpoint(self) -> Any:
        return None if self._attempt.checkpoint is None else json.loads(self._attempt.checkpoint)

    def _checkpoint(self, value: Any, run: Callable[..., Any]) -> Work[None]:
        text = results.checkpoint(value)
        _check(self._attempt, (yield run(self._pools.store.settle([self._attempt.end("checkpoint", result=text)]))))
        self._attempt.checkpoint = text


class HandlerTransaction:
    """A database transaction of a handler. Its last statement completes the run, if the attempt's fence is still valid.

    `with` and `async with` run the same steps, `_open` and `_close`.
    """

    def __init__(self, attempt: Attempt, pools: Pools, *, raw: bool) -> None:
        self._attempt = attempt
        self._pools = pools
        self._raw = raw
        self._root: Any = None
        self._block: Any = None
        """psycopg's own transaction block, inside which a connection rejects commit and rollback. Only with `raw`."""
        self.connection: Any = None
        """SQLAlchemy's connection while the transaction is open."""
        self.drive: Callable[..., Any] | None = None
        """The store's `drive` or `adrive`, for this connection."""

    def __enter__(self) -> Any:
        return run_now(self._open(self._pools.engine, self._pools.store.drive))

    async def __aenter__(self) -> Any:
        return await run_awaited(self._open(await self._pools.load_async_engine(), self._pools.store.adrive))

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: object) -> None:
        run_now(self._close(error))

    async def __aexit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: object) -> None:
        await run_awaited(self._close(error))

    def _open(self, engine: Any, drive: Callable[..., Any]) -> Work[Any]:
        """Begins the transaction, and returns the connection for the handler."""
        if self._attempt.completed:
            raise Refused(f"run {self._attempt.run.key} was already completed by an earlier transaction: use only one")
        with self._pools.store.outages():
            self.connection, self.drive = (yield engine.connect()), drive
            self._root = yield self.connection.begin()
        if not self._raw:
            return self.connection
        driver = getattr(self.connection, "sync_connection", self.connection).connection.driver_connection
        self._block = driver.transaction()
        yield (getattr(self._block, "__aenter__", None) or self._block.__enter__)()
        return driver

    def _close(self, error: BaseException | None) -> Work[None]:
        """Completes the run and commits. Rolls back if the handler or the store has raised an error."""
        connection, self.connection = self.connection, None
        assert self.drive is not None
        with self._pools.store.outages(connection, error):
            try:
                if error is None:
                    self._check_untouched()
                    self._attempt.kept = self._attempt.result is not None
                    end = self._pools.store.settle([success(self._attempt)])
                    _check(self._attempt, (yield self.drive(connection, end)))
            except BaseException as raised:
                yield from self._end(connection, raised)
                raise
            yield from self._end(connection, error)

    def _end(self, connection: Any, error: BaseException | None) -> Work[None]:
        self._attempt.committing = error is None
        try:
            if self._block is not None:
                leave = getattr(self._block, "__aexit__", None) or self._block.__exit__
                yield leave(None if error is None else type(error), error, None)
            if error is None:
                yield connection.commit()
                self._attempt.completed = True
            else:
                yield connection.rollback()
        finally:
            yield connection.close()

    def _check_untouched(self) -> None:
        if not self._root.is_active:
            raise Refused(
                f"run {self._attempt.run.key}: its handler has ended the transaction of ctx.transaction() itself, so its "
                "writes and the run's completion are not atomic; do not commit or roll back inside the `with` block"
            )


def _check(attempt: Attempt, refused: dict[RunKey, Standing]) -> None:
    """Raises Superseded if the store has rejected a write of an attempt."""
    if refused:
        run, attempt.superseded = attempt.run, True
        raise Superseded(f"run {run.key} was taken from attempt {run.attempt} (fence {run.fence})")


class Pools:
    """Database connections for handlers. They open on first use, so handlers that need no database cost no connection."""

    def __init__(self, store: Store, concurrency: int) -> None:
        self.store = store
        self._size = min(20, concurrency)
        self._link = SharedLink(store, "handlers")
        self._async_link = SharedAsyncLink(store, "handlers")

    @cached_property
    def engine(self) -> sa.Engine:
        return self.store.engine("handlers", self._size)

    @cached_property
    def async_engine(self) -> AsyncEngine:
        return self.store.async_engine("handlers", self._size)

    async def load_async_engine(self) -> AsyncEngine:
        """Returns `async_engine`. Imports SQLAlchemy in a thread, because this can take seconds and would block the event loop."""
        if "async_engine" not in vars(self):
            await asyncio.to_thread(import_module, "sqlalchemy.ext.asyncio")
        return self.async_engine

    def run(self, txn: Transaction[T]) -> T:
        return self._link.run(txn)

    async def arun(self, txn: Transaction[T]) -> T:
        return await self._async_link.run(txn)

    async def close(self) -> None:
        if "async_engine" in vars(self):
            await self.async_engine.dispose()
        if "engine" in vars(self):
            await asyncio.to_thread(self.engine.dispose)
        await self._async_link.close()
        await asyncio.to_thread(self._link.close)
