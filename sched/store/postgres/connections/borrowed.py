"""Runs transactions inside the caller's own transaction, on a psycopg or SQLAlchemy connection that the caller commits."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Any, TypeVar

import psycopg
import sqlalchemy as sa
from psycopg.pq import TransactionStatus
from rota.sched.base.errors import UsageError
from rota.sched.store.postgres.connections.link import PlainRows, driving, is_temporary, translate
from rota.sched.store.transaction import run_awaited, run_now
from sqlalchemy.ext.asyncio import AsyncConnection, AsyncSession, async_scoped_session
from sqlalchemy.orm import Session, scoped_session

if TYPE_CHECKING:
    from rota.sched.store.transaction import Transaction, Work

T = TypeVar("T")

_SAVE, _UNDO, _KEEP = "savepoint rota_step", "rollback to savepoint rota_step", "release savepoint rota_step"


def run_on(connection: object, txn: Transaction[T]) -> T:
    """Runs a transaction on the caller's connection, and commits nothing.

    `connection` is a `psycopg.Connection`, or SQLAlchemy's `Connection` or `Session` over psycopg. Raises UsageError for any
    other object, and for a connection in autocommit mode outside a transaction. If anything fails, its writes are undone.
    """
    if isinstance(connection, (Session, scoped_session)):
        connection = connection.connection()
    try:
        return run_now(_step(PlainRows(_driver(connection)), txn))
    except psycopg.Error as error:
        _raise_for_sqlalchemy(connection, error)
        raise


async def run_on_async(connection: object, txn: Transaction[T]) -> T:
    """The asyncio twin of `run_on`, for `psycopg.AsyncConnection` and SQLAlchemy's `AsyncConnection` and `AsyncSession`."""
    if isinstance(connection, AsyncSession | async_scoped_session):
        connection = await connection.connection()
    try:
        return await run_awaited(_step(PlainRows(await _async_driver(connection)), txn))
    except psycopg.Error as error:
        _raise_for_sqlalchemy(connection, error)
        raise


def _step(connection: PlainRows, txn: Transaction[T]) -> Work[T]:
    """Errors that belong to the caller's transaction stay as they are: a conflict with another one, its time limits, its connection."""
    yield connection.command(_SAVE)
    try:
        value = yield from driving(connection, txn.steps())
    except GeneratorExit:
        raise
    except BaseException as error:
        with suppress(psycopg.Error):  # the connection is lost
            yield connection.execute(_UNDO)
            yield connection.execute(_KEEP)
        if isinstance(error, psycopg.Error) and not is_temporary(error):
            raise translate(error) from error
        raise
    yield connection.command(_KEEP)
    return value


def _raise_for_sqlalchemy(connection: object, error: psycopg.Error) -> None:
    """Wraps the driver's error as SQLAlchemy does for the caller's own statements, if the connection is one of SQLAlchemy."""
    if isinstance(connection, sa.Connection | AsyncConnection):
        lost = isinstance(error, psycopg.OperationalError) and (error.sqlstate or "08").startswith(("08", "57P"))
        raise sa.exc.DBAPIError.instance(None, None, error, psycopg.Error, connection_invalidated=lost) from error


def _driver(connection: object) -> psycopg.Connection[Any]:
    if isinstance(connection, sa.Connection):
        if not connection.in_transaction():
            connection.begin()  # otherwise SQLAlchemy would skip the commit
        connection = connection.connection.driver_connection
    if not isinstance(connection, psycopg.Connection):
        raise _wrong(connection, "a psycopg.Connection, or SQLAlchemy's Connection or Session over psycopg 3")
    _check_transaction(connection)
    return connection


async def _async_driver(connection: object) -> psycopg.AsyncConnection[Any]:
    if isinstance(connection, AsyncConnection):
        if not connection.in_transaction():
            await connection.begin()
        connection = (await connection.get_raw_connection()).driver_connection
    if not isinstance(connection, psycopg.AsyncConnection):
        wanted = "a psycopg.AsyncConnection, or SQLAlchemy's AsyncConnection or AsyncSession over psycopg 3"
        raise _wrong(connection, wanted)
    _check_transaction(connection)
    return connection


def _wrong(connection: object, wanted: str) -> UsageError:
    return UsageError(f"connection is a {type(connection).__module__}.{type(connection).__qualname__}: give {wanted}")


def _check_transaction(connection: psycopg.Connection[Any] | psycopg.AsyncConnection[Any]) -> None:
    if connection.autocommit and connection.pgconn.transaction_status == TransactionStatus.IDLE:
        raise UsageError(
            "connection is in autocommit mode and outside a transaction, so the job could not be part of one: "
            "open a transaction (`with connection.transaction():`), or leave `connection` out"
        )
