"""The database connections that the handlers of a process share."""

import asyncio
import inspect
import math
import time
from collections.abc import Callable
from contextvars import Context
from functools import cached_property, partial
from importlib import import_module
from typing import Any

from rota.sched import watchdog
from rota.sched.base.stalls import CONNECTION_LIMIT
from rota.sched.store.shared_connections import SharedAsyncConnection, SharedConnection
from rota.workers.commits.connection_line import Line
from rota.workers.concurrency import event_loop, forks
lazy import sqlalchemy as sa
lazy from rota.sched.store.protocol import Store
lazy from rota.sched.store.transaction import SyncOrAsync, Transaction
lazy from rota.workers.attempts.attempt import Attempt
lazy from sqlalchemy import event
lazy from sqlalchemy.ext.asyncio import AsyncEngine

MOST_TRANSACTIONS = 20
"""The most transactions of sync handlers that a process has open, and the most of async ones."""
WRITE_CONNECTIONS = 4
"""The most connections for `ctx.write`.

One commits the writes of many runs together. The others commit single runs that failed or waited in such a group.
"""
IDLE_SECONDS, SHORT_IDLE_SECONDS = 10.0, 0.5
"""A connection closes when it has been idle for IDLE_SECONDS, or SHORT_IDLE_SECONDS while the store refuses connections."""
_GUARD = "rota.workers.commits.transaction_guard"
"""This module imports SQLAlchemy, which takes a while. Many workers never need it."""


class Pools:
    """Database connections for handlers. They open on first use, so handlers that need no database cost no connection."""

    def __init__(self, store: Store, concurrency: int) -> None:
        self.store = store
        self._depth = forks.depth
        self._size = min(MOST_TRANSACTIONS, concurrency)
        self._connection = SharedConnection(store, "handlers")
        self._async_connection = SharedAsyncConnection(store, "handlers")
        self._connections_used = math.inf
        """When the last request on these two connections ended, on the monotonic clock. Infinite if neither is open."""
        self._pools: dict[sa.Engine | AsyncEngine, _Pool] = {}
        self.step_commits: Any = None
        """The `StepCommits` of this process, once a handler has steps."""
        self.stream_writer: Any = None
        """The `StreamWriter` of this process, once a run has a stream."""
        self.spend_writer: Any = None
        """The `SpendWriter` of this process, once a run has called `ctx.spend`."""
        self.stopping: Callable[[], bool] = lambda: False
        """Whether the worker is stopping. Its runs then begin no further step."""
        self.line = Line()
        """The runs that wait for one of the two connections for requests such as `ctx.submit`."""
        self.client_line = Line()
        """The runs that wait for the connection of a `Client`."""

    @property
    def forked(self) -> bool:
        """Whether a handler has forked this process. The connections of the engines then belong to its parent."""
        return forks.depth != self._depth

    @property
    def most(self) -> int:
        """The most connections that the engines created so far can have at a time."""
        return sum(pool.size for pool in self._pools.copy().values())

    @cached_property
    def engine(self) -> sa.Engine:
        engine = self.store.engine("handlers", self._size)
        import_module(_GUARD).watch(engine)
        self._pools[engine] = _Pool(engine, self._size)
        return engine

    @cached_property
    def write_engine(self) -> sa.Engine:
        """The engine for `ctx.write`. It is separate, so that long transactions of handlers cannot take its connections."""
        engine = self.store.engine("writes", WRITE_CONNECTIONS)
        self._pools[engine] = _Pool(engine, WRITE_CONNECTIONS)
        return engine

    @cached_property
    def async_engine(self) -> AsyncEngine:
        engine = self.store.async_engine("handlers", self._size)
        import_module(_GUARD).watch(engine.sync_engine)
        self._pools[engine] = _Pool(engine.sync_engine, self._size)
        return engine

    async def load_async_engine(self) -> AsyncEngine:
        """Returns `async_engine`. Imports SQLAlchemy in a thread, because this can take seconds and would block the event loop."""
        if "async_engine" not in vars(self):
            await asyncio.to_thread(import_module, _GUARD)
        return self.async_engine

    def line_of(self, engine: sa.Engine | AsyncEngine) -> Line:
        """The runs that wait for a connection of one of the engines."""
        return self._pools[engine].line

    def run[T](self, txn: Transaction[T]) -> T:
        """Runs a request of a handler in a transaction of its own."""
        try:
            return self._connection.run(txn)
        finally:
            self._connections_used = time.monotonic()

    async def arun[T](self, txn: Transaction[T]) -> T:
        """The asyncio twin of `run`."""
        if not event_loop.is_own():
            return await asyncio.get_running_loop().run_in_executor(None, self.run, txn)
        # A timer keeps the context variables of its task alive even after it is cancelled. So the request runs in an
        # empty context, and not in that of the run.
        try:
            return await asyncio.create_task(self._async_connection.run(txn), context=Context())
        finally:
            self._connections_used = time.monotonic()

    def request[T](self, attempt: Attempt, txn: Transaction[T], *, awaited: bool) -> SyncOrAsync[T]:
        """Calls `arun` or `run`, and waits for a connection if the store refuses one."""
        call: Callable[[Transaction[T]], Any] = self.arun if awaited else self.run
        return self.line.call_in_line(attempt, partial(call, txn), awaited=awaited)

    async def close_idle(self) -> None:
        """Closes the connections that have been idle for a while, because other workers may be waiting for theirs."""
        await self.close(_idle_before())

    def close_idle_now(self) -> None:
        """The twin of `close_idle` for a process without an event loop."""
        for engine, pool in self._pools.copy().items():
            if pool.idle_since <= _idle_before() and not inspect.iscoroutinefunction(engine.dispose):
                engine.dispose()
        if self._connections_used <= _idle_before():
            self._connections_used = math.inf
            self._connection.close()

    async def close(self, used_before: float = math.inf) -> None:
        for engine, pool in self._pools.copy().items():
            if pool.idle_since <= used_before:
                dispose: Any = engine.dispose
                await (dispose() if inspect.iscoroutinefunction(dispose) else asyncio.to_thread(dispose))
        if self._connections_used <= used_before:
            self._connections_used = math.inf
            await self._async_connection.close()
            await asyncio.to_thread(self._connection.close)


def _idle_before() -> float:
    return time.monotonic() - (SHORT_IDLE_SECONDS if CONNECTION_LIMIT in watchdog.problems() else IDLE_SECONDS)


class _Pool:
    """Tracks the idle connections of an engine. SQLAlchemy cannot close single ones, so `Pools` disposes of the whole pool."""

    def __init__(self, engine: sa.Engine, size: int) -> None:
        self.size = size
        self._idle: dict[Any, float] = {}
        """Since when each open connection has been in the pool."""
        self._generation = 0
        self.line = Line(lambda: bool(self._idle))
        for name, listener in (("checkout", self._out), ("checkin", self._in), ("engine_disposed", self._replaced)):
            event.listen(engine, name, listener)

    @property
    def idle_since(self) -> float:
        return min(self._idle.copy().values(), default=math.inf)

    def _out(self, _connection: object, entry: Any, _proxy: object) -> None:
        self._idle.pop(entry, None)
        entry.record_info[_Pool] = self._generation

    def _in(self, connection: object, entry: Any) -> None:
        if connection is None:
            self._idle.pop(entry, None)
        elif entry.record_info.get(_Pool) == self._generation:
            self._idle[entry] = time.monotonic()
        else:
            entry.close()  # its pool is gone

    def _replaced(self, _engine: object) -> None:
        self._generation += 1
        self._idle = {}
