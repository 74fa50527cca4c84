"""Runs transactions inside the caller's own transaction, on a connection that the caller commits.

The connection is one of psycopg, psycopg2 or asyncpg (`other_drivers.py`), bare or under SQLAlchemy.
"""

from contextlib import suppress
from functools import lru_cache
from typing import Any
from urllib.parse import unquote

import psycopg
import sqlalchemy as sa
from rota.sched.base.errors import NotMigrated, UsageError
from rota.sched.store.common.wrong_connection import unwrapped, warn_of_other_store, without_tables, wrong_connection
from rota.sched.store.postgres.connections.connection import driving
from rota.sched.store.postgres.connections.errors import is_temporary, translate
from rota.sched.store.postgres.connections.other_drivers import AsyncpgRows, Psycopg2Rows, as_psycopg, is_of
from rota.sched.store.postgres.connections.plain_rows import PlainRows
from rota.sched.store.transaction import SyncOrAsync, Transaction, run_awaited, run_now
from sqlalchemy.ext.asyncio import AsyncConnection, AsyncSession, async_scoped_session
from sqlalchemy.orm import Session, scoped_session

Borrowed = PlainRows | Psycopg2Rows | AsyncpgRows

_SAVE, _UNDO, _KEEP = "savepoint rota_step", "rollback to savepoint rota_step", "release savepoint rota_step"
_DATE_STYLE = "select set_config('DateStyle', %s, true)"


def run_on[T](connection: object, txn: Transaction[T], url: str) -> T:
    """Runs a transaction on the caller's connection, and commits nothing. `url` is the store's, for messages.

    `connection` is one of psycopg or psycopg2, or SQLAlchemy's `Connection` or `Session` over them. Raises UsageError for any
    other object, and for a connection in autocommit mode outside a transaction. If anything fails, its writes are undone.
    """
    if isinstance(connection, (Session, scoped_session)):
        connection = connection.connection()
    try:
        if isinstance(connection, sa.Connection) and connection.dialect.is_async:
            with suppress(sa.exc.MissingGreenlet):  # outside `run_sync` and the listeners of an async session
                return _from_sync_side(connection, txn, url)
        return run_now(_in_savepoint(_borrow(connection, url), txn, url))
    except Exception as error:
        _raise_for_sqlalchemy(connection, error)
        raise


def _from_sync_side[T](connection: sa.Connection, txn: Transaction[T], url: str) -> T:
    """Runs a transaction on the synchronous side of an async connection, as ORM listeners get it."""
    connection.exec_driver_sql("select 1")  # SQLAlchemy begins in asyncpg only with its first statement

    async def run(driver: object) -> T:
        return await run_awaited(_in_savepoint(await _borrow_async(driver, url), txn, url))

    adapter: Any = connection.connection.dbapi_connection
    value: T = adapter.run_async(run)
    return value


async def run_on_async[T](connection: object, txn: Transaction[T], url: str) -> T:
    """The asyncio twin of `run_on`, for psycopg and asyncpg, and SQLAlchemy's `AsyncConnection` and `AsyncSession`."""
    if isinstance(connection, AsyncSession | async_scoped_session):
        connection = await connection.connection()
    try:
        return await run_awaited(_in_savepoint(await _borrow_async(connection, url), txn, url))
    except Exception as error:
        _raise_for_sqlalchemy(connection.sync_connection if isinstance(connection, AsyncConnection) else None, error)
        raise


def _in_savepoint[T](connection: Borrowed, txn: Transaction[T], url: str) -> SyncOrAsync[T]:
    """Runs `txn` inside the caller's transaction, under a savepoint.

    With `txn.last`, the savepoint is not needed, because any error rolls back the caller's whole transaction.

    Errors that concern the caller's transaction are not converted to Rota's: a conflict with another transaction, a
    timeout, or a lost connection.
    """
    if connection.autocommits:
        raise UsageError(
            "connection is in autocommit mode and outside a transaction, so the job could not be part of one: "
            f"open a transaction ({_HOW_TO_BEGIN[type(connection)]}), or leave `connection` out"
        )
    undo = () if txn.last else (_UNDO, _KEEP)
    if undo:
        yield connection.command(_SAVE)
    try:
        value = yield from _with_iso_dates(connection, txn)
    except GeneratorExit:
        raise
    except BaseException as error:
        with suppress(Exception):  # the connection is lost
            for command in undo:
                yield connection.command(command)
        if (cause := as_psycopg(error)) is None or is_temporary(cause):
            raise
        own = translate(cause)
        raise (without_tables(own, url) if isinstance(own, NotMigrated) else own) from cause
    for command in undo if txn.dry else undo[1:]:
        yield connection.command(command)
    if (name := _database(url)) and connection.database not in {None, name}:
        warn_of_other_store(connection.database, url)
    return value


@lru_cache(maxsize=100)
def _database(url: str) -> str:
    return unquote(url.partition("://")[2].partition("/")[2].partition("?")[0])


_HOW_TO_BEGIN = {
    PlainRows: "`with connection.transaction():`",
    Psycopg2Rows: "`with connection:`",
    AsyncpgRows: "`async with connection.transaction():`",
}


def _with_iso_dates[T](connection: Borrowed, txn: Transaction[T]) -> SyncOrAsync[T]:
    """Runs the queries with DateStyle ISO, which Rota's converters require, and then restores the session's style."""
    style = connection.date_style or "ISO"
    if style.startswith("ISO"):
        return (yield from driving(connection, txn.queries()))
    yield connection.execute(_DATE_STYLE, ["ISO"])
    value = yield from driving(connection, txn.queries())
    yield connection.execute(_DATE_STYLE, [style])
    return value


def _raise_for_sqlalchemy(connection: object, error: Exception) -> None:
    """Wraps the driver's error as SQLAlchemy does for the caller's own statements, if the connection is one of SQLAlchemy."""
    if not isinstance(connection, sa.Connection) or connection.closed or connection.invalidated:
        return
    adapter: Any = connection.connection.dbapi_connection
    base = connection.dialect.loaded_dbapi.Error
    if type(error).__module__.startswith("asyncpg."):
        try:
            adapter._handle_exception(error)  # noqa: SLF001 - SQLAlchemy has no public way to convert an error of asyncpg
        except base as converted:
            error = converted
    if isinstance(error, base):
        lost = connection.dialect.is_disconnect(error, adapter, None)
        raise sa.exc.DBAPIError.instance(None, None, error, base, connection_invalidated=lost) from error


def _borrow(connection: object, url: str) -> Borrowed:
    if isinstance(connection, sa.Connection) and not connection.in_transaction():
        connection.begin()  # otherwise SQLAlchemy would skip the commit
    driver = unwrapped(connection)
    if isinstance(driver, psycopg.Connection):
        return PlainRows(driver)
    if is_of(driver, "psycopg2.extensions", "connection"):
        return Psycopg2Rows(driver)
    wanted = "a psycopg.Connection or one of psycopg2, or SQLAlchemy's Connection or Session over them"
    raise wrong_connection(connection, wanted, url, awaited=False)


async def _borrow_async(connection: object, url: str) -> Borrowed:
    driver: Any = connection
    if isinstance(connection, AsyncConnection):
        if not connection.in_transaction():
            await connection.begin()
        driver = unwrapped(connection.sync_connection)
    if isinstance(driver, psycopg.AsyncConnection):
        return PlainRows(driver)
    if is_of(driver, "asyncpg", "Connection"):
        if isinstance(connection, AsyncConnection) and not driver.is_in_transaction():
            await connection.exec_driver_sql("select 1")  # SQLAlchemy begins in asyncpg only with its first statement
        return AsyncpgRows(driver)
    wanted = "a psycopg.AsyncConnection or one of asyncpg, or SQLAlchemy's AsyncConnection or AsyncSession over them"
    raise wrong_connection(connection, wanted, url, awaited=True)
