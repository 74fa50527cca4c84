"""Connections that run Rota's transactions on an SQL database, retry them, and reconnect.

`SqlConnection` is synchronous, and `AsyncSqlConnection` runs one in a thread.

SQLite has one writer at a time. So the connections of a process share a lock, which is faster than SQLite's own
polling. If another process or a handler's transaction has locked the file, a connection releases that lock and tries
again.

An SQLite connection must not be open during a fork. The child would believe that it holds its parent's file locks, and
could write to a log that the parent has deleted. So a fork waits for the lock, and closes each `SqlConnection` to
SQLite.
"""

import asyncio
import math
import os
import threading
import time
import weakref
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext, suppress
from contextvars import ContextVar, copy_context
from dataclasses import replace
from typing import Any

import sqlalchemy as sa
from rota.sched.base.durations import duration_text
from rota.sched.base.errors import Unreachable, UsageError
from rota.sched.store.sql.drivers import MYSQL
from rota.sched.store.sql.errors import (
    LOCK_TIMEOUT,
    code_of,
    collided,
    is_locked,
    right_server,
    translate,
)
from rota.sched.store.transaction import Queries, Query, Transaction
from sqlalchemy import exc

# The following functions limit how long the driver waits for the server. SQLAlchemy has no option for this.

CONNECT_SECONDS = 10
_LEAST = 0.1
"""The least time that a statement gets, in seconds, even after the deadline.

So a long transaction can finish after its deadline, as long as the server answers each statement promptly.
"""

_HASTY = "rota_hasty"
"""The key in `Connection.info` that says whether the session has the shortest wait for locks."""
_DEADLINE: ContextVar[float] = ContextVar("deadline")
"""The deadline of the current call of `connect`."""


def limit_connecting(engine: sa.Engine) -> None:
    """Prepares an engine for `connect`. SQLite does not wait for a locked file, because `SqlConnection` does that."""

    @sa.event.listens_for(engine, "do_connect")
    def limit(_dialect: object, _record: object, args: list[Any], options: dict[str, Any]) -> Any:
        if engine.name == "sqlite":
            return engine.dialect.connect(*args, **options | {"timeout": 0})
        if engine.driver == "pymysql":
            left = min(_left(_DEADLINE.get()), float(str(engine.url.query.get("connect_timeout", CONNECT_SECONDS))))
            limits = dict.fromkeys(("connect_timeout", "read_timeout", "write_timeout"), left)
            return engine.dialect.connect(*args, **options | limits)
        return None


def connect(engine: sa.Engine, deadline: float) -> sa.Connection:
    """Opens a connection by `deadline`, in monotonic time."""
    with _DEADLINE.set(deadline):
        return engine.connect()


def _limited[T](driver: Any, queries: Queries[T], deadline: float) -> Queries[T]:
    """Adds a deadline to the queries of a transaction.

    `driver` is PyMySQL's connection. Each statement and the commit fail if the server has not answered by `deadline`.
    """
    rows: Any = None
    try:
        while True:
            try:
                query = queries.send(rows)
            finally:
                driver._read_timeout = driver._write_timeout = _left(deadline)  # noqa: SLF001 - PyMySQL has no setter
            rows = yield query
    except StopIteration as done:
        value: T = done.value
        return value
    finally:
        queries.close()


def _with_lock_limit[T](connection: sa.Connection, txn: Transaction[T]) -> Queries[T]:
    """Applies `lock_seconds` as far as the server can: MariaDB can refuse to wait, and MySQL waits for at least a second."""
    hasty = txn.lock_seconds < math.inf
    if connection.dialect.name in MYSQL and hasty != connection.info.get(_HASTY, False):
        least = 0 if getattr(connection.dialect, "is_mariadb", False) else 1
        yield Query(f"set innodb_lock_wait_timeout = {least if hasty else 'default'}")
        connection.info[_HASTY] = hasty
    return (yield from txn.queries())


def _left(deadline: float) -> float:
    return max(_LEAST, deadline - time.monotonic())


TRIES = 8
"""The most tries of a transaction that collides with another one."""
READS = "rota_reads"
"""The key in `Connection.info` that says whether the next transaction only reads."""


_WRITERS: dict[int, tuple[str | None, int]] = {}
"""The SQLite file and the thread id of each transaction that a handler or caller has open, by the id of its connection."""


def note_writers(engine: sa.Engine) -> None:
    """Tracks the transactions on this engine.

    An `SqlConnection` then raises an error, instead of waiting for a transaction of its own thread.
    """

    def begin(connection: sa.Connection) -> None:
        _WRITERS[id(connection)] = engine.url.database, threading.get_ident()

    def end(connection: sa.Connection) -> None:
        _WRITERS.pop(id(connection), None)

    for event, listener in (("begin", begin), ("commit", end), ("rollback", end)):
        sa.event.listen(engine, event, listener)


_SQLITE_LOCK = threading.RLock()
"""An `SqlConnection` holds this lock while it uses SQLite."""
_OPEN: weakref.WeakSet[SqlConnection] = weakref.WeakSet()
"""The connections that have opened an SQLite file."""


def _before_fork() -> None:
    _SQLITE_LOCK.acquire()
    while _OPEN:
        _OPEN.pop().close()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_before_fork, after_in_parent=_SQLITE_LOCK.release, after_in_child=_SQLITE_LOCK.release)


class SqlConnection:
    """A connection for one purpose. Do not share it between threads."""

    def __init__(self, engine: sa.Engine, seconds: float) -> None:
        self._engine = engine
        self._sqlite = engine.name == "sqlite"
        self.seconds = seconds
        self._connection: sa.Connection | None = None
        self._committing = False
        self._detached: Any = None
        """The driver's connection under `_connection`, if SQLAlchemy's pool does not own it."""

    def run[T](self, txn: Transaction[T]) -> T:
        if not txn.reads and (self._engine.url.database, threading.get_ident()) in _WRITERS.copy().values():
            raise UsageError(
                "this thread has a transaction open in the SQLite store, which would block a second connection: "
                "pass its connection along, or make this call outside the transaction"
            )
        deadline = min(txn.deadline, time.monotonic() + self.seconds)
        return self._when_free(txn, deadline) if self._sqlite else self._run(txn, deadline)

    def _when_free[T](self, txn: Transaction[T], deadline: float) -> T:
        """Runs a transaction as soon as the SQLite file is free."""
        pause = 0.001
        while (left := deadline - time.monotonic()) > 0 and _SQLITE_LOCK.acquire(timeout=left):
            try:
                return self._run(txn, deadline)
            except _LockedError:
                pause = min(2 * pause, 0.05)
            finally:
                _SQLITE_LOCK.release()
            time.sleep(pause)
        raise _late(
            f"the store was busy for {duration_text(self.seconds)} (database is locked): is a transaction kept open?"
        )

    def _run[T](self, txn: Transaction[T], deadline: float) -> T:
        hasty = txn.lock_seconds < math.inf
        for tries in range(1, TRIES + 1):
            kept, self._committing = self._connection is not None, False
            try:
                return self._once(txn, deadline)
            except exc.DBAPIError as error:
                if is_locked(error):
                    raise _LockedError from error
                if not self._sqlite and time.monotonic() >= deadline:
                    late = _late(
                        f"the store did not answer in {duration_text(self.seconds)}: is it overloaded, or a row locked?"
                    )
                    late.unknown = self._committing
                    raise late from error
                # The connection may have been closed since its last use. Nothing is written before the commit.
                closed = kept and error.connection_invalidated and not self._committing
                if tries == TRIES or not (closed or collided(error)) or (hasty and code_of(error) == LOCK_TIMEOUT):
                    raise translate(error) from error
            finally:
                if self._connection is not None and self._connection.invalidated:
                    self.close()
        raise AssertionError("unreachable")

    def _once[T](self, txn: Transaction[T], deadline: float) -> T:
        connection = self._connection or self._open(deadline)
        connection.info[READS] = txn.reads
        with connection.begin() as transaction:
            queries = _with_lock_limit(connection, txn)
            if connection.dialect.driver == "pymysql":
                queries = _limited(connection.connection.dbapi_connection, queries, deadline)
            value = drive(connection, queries)
            if txn.dry:
                transaction.rollback()
            self._committing = not txn.dry
        return value

    def _open(self, deadline: float) -> sa.Connection:
        with right_server():
            self._connection = connect(self._engine, deadline)
        if self._sqlite:
            _OPEN.add(self)
        else:  # otherwise SQLAlchemy would roll back and close the connection when a forked child exits
            self._detached = self._connection.connection.dbapi_connection
            self._connection.detach()
        return self._connection

    def close(self) -> None:
        with _SQLITE_LOCK if self._sqlite else nullcontext(), suppress(exc.DBAPIError):
            connection, self._connection = self._connection, None
            detached, self._detached = self._detached, None
            if connection is None:
                return
            if connection.invalidated and detached is not None:
                # SQLAlchemy only forgets a detached connection. Its transaction would keep its locks until a garbage collection.
                with suppress(self._engine.dialect.loaded_dbapi.Error):
                    detached.close()
            connection.close()


class _LockedError(Exception):
    """Another connection is writing to the SQLite file."""


def _late(message: str) -> Unreachable:
    error = Unreachable(message)
    error.late = True
    return error


class AsyncSqlConnection:
    """The asyncio version of `SqlConnection`. Tasks can share it: their transactions run one after the other."""

    def __init__(self, connection: SqlConnection) -> None:
        self._connection = connection
        self._thread: ThreadPoolExecutor | None = None

    async def run[T](self, txn: Transaction[T]) -> T:
        """The wait for the thread counts towards the time limit."""
        self._thread = self._thread or ThreadPoolExecutor(1, "store")
        txn = replace(txn, deadline=min(txn.deadline, time.monotonic() + self._connection.seconds))
        return await asyncio.get_running_loop().run_in_executor(
            self._thread, copy_context().run, self._connection.run, txn
        )

    async def close(self) -> None:
        thread, self._thread = self._thread, None
        if thread is not None:
            await asyncio.get_running_loop().run_in_executor(thread, self._connection.close)
            thread.shutdown()


def drive[T](connection: sa.Connection, queries: Queries[T]) -> T:
    """Runs queries on a connection. The caller begins and ends the transaction."""
    try:
        query: Any = next(queries)
        while True:
            result = connection.execute(sa.text(query.sql) if type(query.sql) is str else query.sql, query.params)
            query = queries.send(list(result) if result.returns_rows else [()] * max(0, result.rowcount))
    except StopIteration as done:
        value: T = done.value
        return value
    finally:
        queries.close()
