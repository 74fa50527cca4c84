"""Runs transactions inside the caller's own transaction, on an SQLAlchemy connection that the caller commits."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Any, TypeVar

import sqlalchemy as sa
from rota.sched.base.errors import NotMigrated, UsageError
from rota.sched.store.sql.link import drive, translate
from sqlalchemy import exc
from sqlalchemy.ext.asyncio import AsyncConnection, AsyncSession, async_scoped_session
from sqlalchemy.orm import Session, scoped_session

if TYPE_CHECKING:
    from rota.sched.store.transaction import Transaction

T = TypeVar("T")

_SAVE, _UNDO, _KEEP = "savepoint rota_step", "rollback to savepoint rota_step", "release savepoint rota_step"
_NO_SAVEPOINT = 1305
"""MySQL's error for a savepoint that does not exist."""


def run_on(connection: object, txn: Transaction[T]) -> T:
    """Runs a transaction on the caller's connection, and commits nothing.

    If it fails, its writes are undone. Errors of the database reach the caller as SQLAlchemy raised them, unless the schema is missing.
    """
    if isinstance(connection, Session | scoped_session):
        connection = connection.connection()
    if not isinstance(connection, sa.Connection):
        raise _wrong(connection, "Connection or Session")
    _save(connection)
    try:
        value = drive(connection, txn.steps())
    except BaseException as error:
        with suppress(exc.SQLAlchemyError):  # after a deadlock, the server has rolled back the whole transaction
            connection.exec_driver_sql(_UNDO)
            connection.exec_driver_sql(_KEEP)
        if isinstance(error, exc.DBAPIError) and isinstance(own := translate(error), NotMigrated):
            raise own from error
        raise
    connection.exec_driver_sql(_KEEP)
    return value


async def run_on_async(connection: object, txn: Transaction[T]) -> T:
    """The asyncio twin of `run_on`."""
    if isinstance(connection, AsyncSession | async_scoped_session):
        connection = await connection.connection()
    if not isinstance(connection, AsyncConnection):
        raise _wrong(connection, "AsyncConnection or AsyncSession")
    return await connection.run_sync(run_on, txn)


def _save(connection: sa.Connection) -> None:
    """Sets a savepoint inside a transaction of the database. Without one, its writes would commit at once."""
    if not connection.in_transaction():
        connection.begin()
    if connection.dialect.name == "sqlite":
        _begin_in_sqlite(connection)
    connection.exec_driver_sql(_SAVE)
    if connection.dialect.name in {"mysql", "mariadb"}:
        try:
            connection.exec_driver_sql(_UNDO)
        except exc.DBAPIError as error:
            if error.orig is not None and error.orig.args[:1] == (_NO_SAVEPOINT,):
                raise _autocommit() from None
            raise


def _begin_in_sqlite(connection: sa.Connection) -> None:
    """Python's driver begins a transaction only before the first INSERT, UPDATE or DELETE."""
    driver: Any = connection.connection.driver_connection
    if not driver.in_transaction:
        if driver.isolation_level is None or getattr(getattr(driver, "_conn", driver), "autocommit", None) is True:
            raise _autocommit()
        connection.exec_driver_sql("begin immediate")


def _autocommit() -> UsageError:
    return UsageError(
        "connection is in autocommit mode and outside a transaction, so the job could not be part of one: "
        "use a connection without autocommit, or leave `connection` out"
    )


def _wrong(connection: object, wanted: str) -> UsageError:
    kind = type(connection)
    return UsageError(f"connection is a {kind.__module__}.{kind.__qualname__}: give SQLAlchemy's {wanted}")
