"""Seals the transaction of a handler, so that only Rota can end it. The database itself refuses everything else."""

from __future__ import annotations

import re
import sqlite3
import uuid
from contextlib import contextmanager, nullcontext, suppress
from typing import TYPE_CHECKING, Any

import sqlalchemy as sa
from rota.sched.store.common.forbid_commit import CHANGED, causes, forbidden, with_driver
from sqlalchemy import exc

if TYPE_CHECKING:
    from collections.abc import Iterator
    from contextlib import AbstractContextManager

_WRONG_STATE = 1399
"""MySQL's error for a statement that an XA transaction does not allow."""
_NOT_SUPPORTED = 1235
"""The error of a Galera cluster, which has no XA transactions."""
_CHANGES_SESSION = re.compile(r"\s*(set\s+(?!transaction\b|statement\b)|use\b|create\s+temporary\b)", re.IGNORECASE)
_SET_TRANSACTION = re.compile(r"\s*set\s+(session\s+)?transaction\b", re.IGNORECASE)


def seal(connection: sa.Connection) -> AbstractContextManager[None]:
    """Makes sure that the handler cannot end the transaction."""
    if connection.dialect.name == "sqlite":
        return _authorizer(connection)
    return _xa(connection) if connection.dialect.name in {"mysql", "mariadb"} else nullcontext()


@contextmanager
def _authorizer(connection: sa.Connection) -> Iterator[None]:
    """SQLite asks before it prepares a statement, so the engine must not cache them.

    Some errors roll back the transaction, for example that of `insert or rollback`. Each later statement would commit by itself.
    """
    driver: Any = connection.connection.driver_connection

    changed = []

    def decide(action: int, _: object, value: object, schema: object, *__: object) -> int:
        temporary = (
            schema == "temp" and action == sqlite3.SQLITE_INSERT
        )  # each new object there adds a row to its catalog
        if temporary or action == sqlite3.SQLITE_ATTACH or (action == sqlite3.SQLITE_PRAGMA and value is not None):
            changed.append(action)
        allowed = action != sqlite3.SQLITE_TRANSACTION and driver.in_transaction
        return sqlite3.SQLITE_OK if allowed else sqlite3.SQLITE_DENY

    with_driver(connection, lambda _: driver.set_authorizer(decide))
    try:
        yield
    except Exception as error:
        if any(getattr(each, "sqlite_errorcode", None) == sqlite3.SQLITE_AUTH for each in causes(error)):
            what = (
                "COMMIT, ROLLBACK or executescript()"
                if _open(connection)
                else "a statement after SQLite has rolled back"
            )
            raise forbidden(what) from error
        raise
    finally:
        if not (connection.invalidated or connection.closed):
            with_driver(connection, lambda _: driver.set_authorizer(None))
            if changed:
                connection.info[CHANGED] = True


def _open(connection: sa.Connection) -> bool:
    driver: Any = None if connection.invalidated or connection.closed else connection.connection.driver_connection
    return driver is None or bool(driver.in_transaction)


@contextmanager
def _xa(connection: sa.Connection) -> Iterator[None]:
    """In an XA transaction, the server refuses COMMIT, ROLLBACK and all statements that commit implicitly, also in procedures.

    If a deadlock rolls it back, it cannot commit, even if the handler ignores the error. It commits in one phase, and is never prepared.
    """
    name = f"'rota-{uuid.uuid4().hex}'"
    if not _start(connection, name):
        yield
        return
    _watch_settings(connection, name)
    try:
        yield
    except BaseException as error:
        if not (connection.invalidated or connection.closed):
            with suppress(exc.DBAPIError):  # after a deadlock
                connection.exec_driver_sql(f"xa end {name}")
            connection.exec_driver_sql(f"xa rollback {name}")
        if any(each.args[:1] == (_WRONG_STATE,) and "ACTIVE" in str(each) for each in causes(error)):
            raise forbidden("COMMIT, ROLLBACK or a statement that commits implicitly, such as CREATE TABLE,") from error
        raise
    connection.exec_driver_sql(f"xa end {name}")
    connection.exec_driver_sql(f"xa commit {name} one phase")


def _start(connection: sa.Connection, name: str) -> bool:
    """Starts an XA transaction. Returns False if the server has none."""
    dialect: Any = connection.dialect
    if not dialect.is_mariadb and dialect.server_version_info >= (8, 0, 29) and "xa" not in connection.info:
        connection.exec_driver_sql("set session xa_detach_on_prepare = off")  # or temporary tables would be refused
        connection.info["xa"] = True
    try:
        connection.exec_driver_sql(f"xa start {name}")
    except exc.DBAPIError as error:
        if error.orig is None or error.orig.args[:1] != (_NOT_SUPPORTED,):
            raise
        return False
    return True


def _watch_settings(connection: sa.Connection, name: str) -> None:
    """No other run gets a connection whose session the handler has changed.

    If the handler's first statement chooses an isolation level, the transaction has to start again after it.
    """
    first = [True]

    def before(_: sa.Connection, cursor: Any, statement: str, parameters: Any, *__: object) -> tuple[str, Any]:
        if _CHANGES_SESSION.match(statement):
            connection.info[CHANGED] = True
        if first and first.pop() and _SET_TRANSACTION.match(statement):
            for each in (f"xa end {name}", f"xa rollback {name}", statement):
                cursor.execute(each)
            return f"xa start {name}", parameters
        return statement, parameters

    sa.event.listen(connection, "before_cursor_execute", before, retval=True)
