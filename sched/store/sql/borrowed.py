"""Runs transactions inside the caller's own transaction, on a connection of SQLAlchemy or sqlite3 that the caller commits."""

import sqlite3
from contextlib import suppress
from pathlib import Path
from typing import Any

import sqlalchemy as sa
from rota.sched.base.errors import NotMigrated, UsageError
from rota.sched.store.common.wrap_driver import lent
from rota.sched.store.common.wrong_connection import (
    other_database,
    warn_of_other_store,
    without_tables,
    wrong_connection,
)
from rota.sched.store.sql.connection import drive
from rota.sched.store.sql.errors import code_of, is_contention, translate
from sqlalchemy import exc
from sqlalchemy.ext.asyncio import AsyncConnection, AsyncSession, async_scoped_session
from sqlalchemy.orm import Session, scoped_session
lazy from rota.sched.store.transaction import Transaction

_SAVE, _UNDO, _KEEP = "savepoint rota_step", "rollback to savepoint rota_step", "release savepoint rota_step"
_NO_SAVEPOINT = 1305
"""MySQL's error for a savepoint that does not exist."""
_LOCK_FILE = "update rota_queue set cap = cap where 0"
"""Takes SQLite's write lock, and changes nothing.

It waits for another writer, unless the transaction has already read.
"""
_READ_FIRST = (
    "In SQLite, a transaction that has read cannot wait for another writer, such as `rota dev`. "
    'Begin it with BEGIN IMMEDIATE. In Django, set "OPTIONS": {"transaction_mode": "IMMEDIATE"} for the database.'
)


def run_on[T](connection: object, txn: Transaction[T], url: str) -> T:
    """Runs a transaction on the caller's connection, and commits nothing. `url` is the store's, for messages.

    If it fails, its writes are undone. Errors of the database reach the caller as its own statements raise them, unless the schema is
    missing.
    """
    if isinstance(connection, Session | scoped_session):
        connection = connection.connection()
    if error := other_database(connection, url):
        raise error
    if isinstance(connection, sqlite3.Connection):
        with lent(connection) as wrapped:
            return _step(wrapped, txn, url)
    if not isinstance(connection, sa.Connection):
        wanted = "SQLAlchemy's Connection or Session, or a connection of sqlite3"
        raise wrong_connection(connection, wanted, url, awaited=False)
    return _step(connection, txn, url)


async def run_on_async[T](connection: object, txn: Transaction[T], url: str) -> T:
    """The asyncio twin of `run_on`."""
    if isinstance(connection, AsyncSession | async_scoped_session):
        connection = await connection.connection()
    if not isinstance(connection, AsyncConnection):
        raise wrong_connection(connection, "SQLAlchemy's AsyncConnection or AsyncSession", url, awaited=True)
    return await connection.run_sync(run_on, txn, url)


def _step[T](connection: sa.Connection, txn: Transaction[T], url: str) -> T:
    _save(connection)
    try:
        if connection.dialect.name == "sqlite":
            _lock_file(connection)
        value = drive(connection, txn.queries())
    except BaseException as error:
        with suppress(exc.SQLAlchemyError):  # after a deadlock, the server has rolled back the whole transaction
            connection.exec_driver_sql(_UNDO)
            connection.exec_driver_sql(_KEEP)
        if isinstance(error, exc.DBAPIError) and isinstance(own := translate(error), NotMigrated):
            raise without_tables(own, url, _other_file(connection, url)) from error
        raise
    if txn.dry:
        connection.exec_driver_sql(_UNDO)
    connection.exec_driver_sql(_KEEP)
    if other := _other_file(connection, url) or _other_name(connection, url):
        warn_of_other_store(other, url)
    return value


def _lock_file(connection: sa.Connection) -> None:
    try:
        connection.exec_driver_sql(_LOCK_FILE)
    except exc.OperationalError as error:
        if error.orig is not None and is_contention(error):
            error.add_note(_READ_FIRST)
            error.orig.add_note(_READ_FIRST)
        raise


def _other_file(connection: sa.Connection, url: str) -> str:
    """The SQLite file of a connection. Empty if that is the store's file, or if there is none."""
    if connection.dialect.name != "sqlite":
        return ""
    file: str = connection.exec_driver_sql("pragma database_list").all()[0][2]
    return "" if not file or Path(file).resolve() == Path(sa.make_url(url).database or "").resolve() else file


def _other_name(connection: sa.Connection, url: str) -> str:
    """The database name of a connection to a server. Empty if it is the name of the store's database."""
    name = connection.engine.url.database
    return name if name and connection.dialect.name != "sqlite" and name != sa.make_url(url).database else ""


def _save(connection: sa.Connection) -> None:
    """Sets a savepoint, and makes sure that the database has a transaction open.

    Raises UsageError in autocommit mode.
    """
    if not connection.in_transaction():
        connection.begin()
    if connection.dialect.name == "sqlite":
        _begin_in_sqlite(connection)
    connection.exec_driver_sql(_SAVE)
    if connection.dialect.name in {"mysql", "mariadb"}:
        try:
            connection.exec_driver_sql(_UNDO)
        except exc.DBAPIError as error:
            if code_of(error) == _NO_SAVEPOINT:
                raise _autocommit() from None
            raise


def _begin_in_sqlite(connection: sa.Connection) -> None:
    """Begins a transaction, because Python's driver does so only before the first INSERT, UPDATE or DELETE."""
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
