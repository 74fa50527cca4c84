"""Makes the database refuse any statement of a handler that would end its transaction, so that only Rota can end it."""

import re
import sqlite3
import uuid
from collections.abc import Iterator
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager, nullcontext, suppress
from typing import Any

import sqlalchemy as sa
from rota.sched.store.common.forbid_commit import CHANGED, causes, forbidden, with_driver
from rota.sched.store.sql.errors import code_of
from sqlalchemy import exc
from sqlalchemy.engine import AdaptedConnection

_WRONG_STATE = 1399
"""MySQL's error for a statement that an XA transaction does not allow."""
_NOT_SUPPORTED = 1235
"""The error of a Galera cluster, which has no XA transactions."""
_RESET_CONNECTION = 0x1F
_KEEP_XA = "xa_detach_on_prepare = off"
"""Without it, MySQL refuses temporary tables in an XA transaction. Setting it needs SESSION_VARIABLES_ADMIN."""
_NO_PRIVILEGE = 1227
_SET_TRANSACTION = re.compile(r"\s*set\s+(session\s+)?transaction\b", re.IGNORECASE)


def forbid_commit(connection: sa.Connection) -> AbstractContextManager[None]:
    """Makes sure that the handler cannot end the transaction."""
    if connection.dialect.name == "sqlite":
        return _authorizer(connection)
    return _in_own_session(connection) if connection.dialect.name in {"mysql", "mariadb"} else nullcontext()


@contextmanager
def _authorizer(connection: sa.Connection) -> Iterator[None]:
    """Forbids commits in SQLite with an authorizer.

    SQLite calls it only to prepare a statement, so the engine must not cache statements.

    Some errors roll back the transaction, for example that of `insert or rollback`. The authorizer then refuses all
    later statements, because each would commit by itself.
    """
    driver: Any = connection.connection.driver_connection

    changed = []

    def decide(action: int, _: object, value: object, schema: object, *__: object) -> int:
        # Each new temporary object adds a row to the catalog of `temp`.
        temporary = schema == "temp" and action == sqlite3.SQLITE_INSERT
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


def free_lock(connection: Any, _record: object, error: BaseException | None) -> None:
    """Rolls back an SQLite connection that Rota gives up.

    Closing is not enough: SQLite keeps the write lock while a cursor is left, as in the traceback of a failed statement.
    """
    if error is None:
        with suppress(sqlite3.Error):
            if isinstance(connection, AdaptedConnection):
                connection.run_async(lambda driver: driver.set_authorizer(None))
            else:
                connection.set_authorizer(None)
            connection.rollback()


def _open(connection: sa.Connection) -> bool:
    driver: Any = None if connection.invalidated or connection.closed else connection.connection.driver_connection
    return driver is None or bool(driver.in_transaction)


@contextmanager
def _in_own_session(connection: sa.Connection) -> Iterator[None]:
    """Forbids commits in MariaDB or MySQL, and resets the session afterwards.

    If it is not reset, no other run gets the connection.
    """
    connection.info[CHANGED] = True
    if _RESET_CONNECTION not in connection.info:
        connection.info[_RESET_CONNECTION] = _set_up(connection)
    with ExitStack() as stack:
        if _start(connection, name := f"'rota-{uuid.uuid4().hex}'"):
            stack.callback(_reset, connection)
            stack.enter_context(_xa(connection, name))
        yield


def _set_up(connection: sa.Connection) -> list[str]:
    """The statements that restore, after a reset, the settings that the driver and SQLAlchemy made when they connected."""
    driver: Any = connection.connection.driver_connection
    dialect: Any = connection.dialect
    *names, database = connection.exec_driver_sql(
        "select @@character_set_client, @@collation_connection, @@sql_mode, database()"
    ).one()
    settings = "set names {} collate {}, sql_mode = '{}', autocommit = 0".format(*names)
    if not dialect.is_mariadb and dialect.server_version_info >= (8, 0, 29):
        try:
            connection.exec_driver_sql(f"set {_KEEP_XA}")
            settings += f", {_KEEP_XA}"
        except exc.DBAPIError as error:
            if code_of(error) != _NO_PRIVILEGE:
                raise
    use, own = f"use {dialect.identifier_preparer.quote_identifier(database)}", getattr(driver, "init_command", None)
    return [use, *filter(None, [own]), settings, "set session transaction isolation level read committed"]


def _reset(connection: sa.Connection) -> None:
    """Sends COM_RESET_CONNECTION, for which no driver has a public method."""
    if connection.invalidated or connection.closed or connection.dialect.driver not in {"pymysql", "aiomysql"}:
        return
    driver: Any = connection.connection.driver_connection
    with suppress(Exception):  # the transaction has ended, and the pool drops the connection
        with_driver(connection, lambda _: driver._execute_command(_RESET_CONNECTION, b""))  # noqa: SLF001
        with_driver(connection, lambda _: driver._read_ok_packet())  # noqa: SLF001
        with closing(connection.connection.cursor()) as cursor:
            for statement in connection.info[_RESET_CONNECTION]:
                cursor.execute(statement)
        connection.info[CHANGED] = False


@contextmanager
def _xa(connection: sa.Connection, name: str) -> Iterator[None]:
    """In an XA transaction, the server refuses COMMIT, ROLLBACK and all statements that commit implicitly, also in procedures.

    If a deadlock rolls it back, it cannot commit, even if the handler ignores the error. It commits in one phase, and is never prepared.
    """
    _allow_isolation_level(connection, name)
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
    try:
        connection.exec_driver_sql(f"xa start {name}")
    except exc.DBAPIError as error:
        if code_of(error) != _NOT_SUPPORTED:
            raise
        return False
    return True


def _allow_isolation_level(connection: sa.Connection, name: str) -> None:
    """Lets the handler's first statement set the isolation level, by starting the XA transaction again after that statement."""
    first = [True]

    def before(_: sa.Connection, cursor: Any, statement: str, parameters: Any, *__: object) -> tuple[str, Any]:
        if first and first.pop() and _SET_TRANSACTION.match(statement):
            for each in (f"xa end {name}", f"xa rollback {name}", statement):
                cursor.execute(each)
            return f"xa start {name}", parameters
        return statement, parameters

    sa.event.listen(connection, "before_cursor_execute", before, retval=True)
