"""Seals the transaction of a handler, so that only Rota can end it.

Inside psycopg's own transaction block, a connection refuses `commit()`, `rollback()` and autocommit. The cursors of this module refuse
SQL text that does the same.
"""

from __future__ import annotations

from contextlib import contextmanager
from functools import lru_cache
from typing import TYPE_CHECKING, Any
from weakref import WeakKeyDictionary, WeakSet

import psycopg
from psycopg import sql
from psycopg.pq import TransactionStatus
from psycopg.rows import tuple_row
from rota.sched.base.errors import Refused
from rota.sched.handlers.context import CURRENT
from rota.sched.store.common.forbid_commit import forbidden, is_async, with_driver
from rota.sched.store.postgres.connections.find_commit import changes_session, ending

if TYPE_CHECKING:
    from collections.abc import Iterator

    import sqlalchemy as sa
    from rota.sched.handlers.context import Context
    from rota.sched.store.postgres.connections.pooler_headroom import Headroom

_HOLDERS: WeakKeyDictionary[psycopg.BaseConnection[Any], Context | None] = WeakKeyDictionary()
"""The connections that are sealed, each with the attempt that uses it."""
_CHANGED: WeakSet[psycopg.BaseConnection[Any]] = WeakSet()
"""The connections whose handler has changed a setting, which the next run must not inherit."""
# This runs before the commit, because a pooler then lends the session to others. Deferred triggers still get the handler's settings.
_RESET = "set constraints all immediate; reset all; reset role"
_LONG = 4000
"""Longer statements usually contain their data, so a cache would only keep their memory."""


@contextmanager
def seal(connection: sa.Connection, headroom: Headroom) -> Iterator[None]:
    """Begins a transaction that the handler cannot end. Commits it at the end of the block, or rolls back after an error."""
    block = _Block(connection)
    driver = _begin(connection, block, headroom)
    _HOLDERS[driver] = CURRENT.get()
    try:
        yield
        if driver in _CHANGED:
            with _as_sqlalchemy_raises():
                with_driver(connection, lambda _: driver.execute(_RESET, prepare=False))
    except BaseException as error:
        if not driver.closed:
            block.end(error)
        raise
    else:
        with _as_sqlalchemy_raises():
            block.end(None)
    finally:
        del _HOLDERS[driver]
        _CHANGED.discard(driver)


@contextmanager
def _as_sqlalchemy_raises() -> Iterator[None]:
    """A deferred constraint fails at the commit. A retry policy has to see the same error as for any other constraint."""
    try:
        yield
    except psycopg.Error as error:
        from sqlalchemy import exc  # noqa: PLC0415 - the engine has imported it

        raise exc.DBAPIError.instance(None, None, error, psycopg.Error) from error


def _begin(connection: sa.Connection, block: _Block, headroom: Headroom) -> Any:
    """Begins the transaction, and returns the driver's connection. BEGIN also finds connections that were closed in the pool."""
    while True:
        driver: Any = connection.connection.driver_connection
        used = issubclass(driver.cursor_factory, _Checking)
        driver.row_factory = tuple_row  # an earlier handler may have chosen another
        driver.cursor_factory = _AsyncCursor if is_async(connection) else _Cursor
        try:
            if driver.prepare_threshold is None:  # see `session.pooled`
                headroom.enter(connection, block.begin, lambda: block.end(psycopg.Rollback()))
            else:
                block.begin()
        except psycopg.OperationalError:
            if not used:
                raise
            connection.invalidate()
            connection.rollback()
            connection.begin()
        else:
            return driver


class _Block:
    """psycopg's transaction block, on a synchronous or an asyncio connection."""

    def __init__(self, connection: sa.Connection) -> None:
        self._connection = connection
        self._enter, self._exit = ("__aenter__", "__aexit__") if is_async(connection) else ("__enter__", "__exit__")

    def begin(self) -> None:
        driver: Any = self._connection.connection.driver_connection
        self._driver, self._block = driver, driver.transaction()
        with_driver(self._connection, lambda _: getattr(self._block, self._enter)())

    def end(self, error: BaseException | None) -> None:
        leave = getattr(self._block, self._exit)
        self._driver.committing = error is None
        try:
            with_driver(self._connection, lambda _: leave(error and type(error), error, None))
        finally:
            self._driver.committing = False


class _Checking:
    """A cursor that looks at each statement before it sends it."""

    connection: Any

    def _check(self, query: Any) -> Any:
        connection, run = self.connection, CURRENT.get()
        if run is not None and _HOLDERS.get(connection) is not run:
            raise Refused(
                f"run {run.idempotency_key} uses the connection of a ctx.transaction() that is not open for it, and that other runs "
                "share: move the statement into the block, or open a connection of your own"
            )
        if connection in _HOLDERS:
            if connection.pgconn.transaction_status == TransactionStatus.IDLE:
                raise forbidden("ending the transaction")
            text = _text(query, connection)
            command, changes = _effects(text) if len(text) < _LONG else _effects.__wrapped__(text)
            if command:
                raise forbidden(command)
            if changes:
                _CHANGED.add(connection)
        return query

    def execute(self, query: Any, *args: Any, **options: Any) -> Any:
        return super().execute(self._check(query), *args, **options)  # type: ignore[misc]

    def executemany(self, query: Any, *args: Any, **options: Any) -> Any:
        return super().executemany(self._check(query), *args, **options)  # type: ignore[misc]

    def stream(self, query: Any, *args: Any, **options: Any) -> Any:
        return super().stream(self._check(query), *args, **options)  # type: ignore[misc]

    def copy(self, statement: Any, *args: Any, **options: Any) -> Any:
        return super().copy(self._check(statement), *args, **options)  # type: ignore[misc]


class _Cursor(_Checking, psycopg.Cursor[Any]):
    pass


class _AsyncCursor(_Checking, psycopg.AsyncCursor[Any]):
    pass


@lru_cache(maxsize=256)
def _effects(text: str) -> tuple[str | None, bool]:
    return ending(text), changes_session(text)


def _text(query: Any, connection: psycopg.BaseConnection[Any]) -> str:
    if isinstance(query, str):
        return query
    if isinstance(query, bytes):
        return query.decode("latin-1")
    return query.as_string(connection) if isinstance(query, sql.Composable) else sql.as_string(query, connection)
