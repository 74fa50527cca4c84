"""Forbids a handler to commit or roll back its transaction, so that only Rota can end it.

While commits are forbidden, the connection refuses `commit()` and `rollback()`, and the cursors of this module refuse
SQL text that does the same. When the transaction ends, Rota always resets the session, so that no setting or lock
reaches the next handler.
"""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import lru_cache, partial
from typing import Any
from weakref import WeakKeyDictionary

import psycopg
from psycopg import errors, sql
from psycopg.pq import ExecStatus, TransactionStatus
from psycopg.rows import tuple_row
from rota.sched.base.errors import Refused
from rota.sched.handlers.context import CURRENT, Context
from rota.sched.store.common.forbid_commit import CHANGED, forbidden, is_async, with_driver
from rota.sched.store.postgres.connections.find_commit import ending
lazy import sqlalchemy as sa
lazy from psycopg.pq.abc import PGresult
lazy from rota.sched.store.postgres.connections.pooler_headroom import Headroom

_HOLDERS: WeakKeyDictionary[psycopg.BaseConnection[Any], Context | None] = WeakKeyDictionary()
"""The connections on which commits are forbidden, each with the attempt that uses it."""
_RESET = b"""reset session authorization; reset role; reset all; close all; unlisten *; discard temp;
select from pg_advisory_unlock_all(), pg_prepared_statement() where from_sql"""
"""Resets a session like DISCARD ALL, but keeps plans, cached sequence values and the driver's prepared statements.

It returns a row if the handler has prepared a statement in SQL. It is sent in one message with the commit or rollback,
so it costs no round trip, and a pooler cannot lend the session to another client in between.
"""
RESTORED = (
    "application_name",
    "client_encoding",
    "DateStyle",
    "IntervalStyle",
    "TimeZone",
    "standard_conforming_strings",
)
"""The settings that a pooler sets for each client. _RESET clears them, so Rota sets them again."""
_LONG = 4000
"""The length from which the check of a statement is not cached.

Such statements usually contain their data, so caching would only waste memory.
"""


@contextmanager
def forbid_commit(connection: sa.Connection, headroom: Headroom) -> Iterator[None]:
    """Begins a transaction that the handler cannot end. Commits it at the end of the block, or rolls back after an error."""
    driver = _begin(connection, headroom)
    _HOLDERS[driver], driver.commit_forbidden = CURRENT.get(), True
    try:
        yield
        if driver._num_transactions:  # noqa: SLF001 - psycopg would refuse each later commit
            raise forbidden("leaving a transaction() of the driver open")  # noqa: TRY301 - it has to roll back
    except BaseException:
        if not driver.closed:
            with suppress(psycopg.Error):
                _end(connection, driver, b"rollback")
        raise
    else:
        try:
            _end(connection, driver, b"commit")
        except psycopg.Error as error:
            from sqlalchemy import exc  # noqa: PLC0415 - the engine has imported it

            # A deferred constraint fails at the commit. A retry policy has to see the same error as for any other constraint.
            raise exc.DBAPIError.instance(None, None, error, psycopg.Error) from error
    finally:
        del _HOLDERS[driver]
        driver.savepoints = None


def _begin(connection: sa.Connection, headroom: Headroom) -> Any:
    """Begins the transaction, and returns the driver's connection.

    If BEGIN fails on a reused connection, the connection was closed while it was in the pool, and this replaces it.
    """
    while True:
        driver: Any = connection.connection.driver_connection
        used = issubclass(driver.cursor_factory, _Checking)
        driver.row_factory = tuple_row  # an earlier handler may have chosen another
        driver.cursor_factory = _AsyncCursor if is_async(connection) else _Cursor
        try:
            if driver.proxied and _RESET not in connection.info:
                connection.info[_RESET] = _restoring(driver)
            if driver.prepare_threshold is None:  # behind a pooler: see `Hosts.examine`
                begin = partial(begin_lent, connection, driver)
                headroom.enter(connection, begin, partial(_send, connection, driver, b"rollback"))
            elif driver.proxied:  # only then may the watchdog end the session, to free the transaction's locks
                begin_lent(connection, driver)
            else:
                _send(connection, driver, b"begin")
        except psycopg.OperationalError:
            if not used:
                raise
            connection.invalidate()
            connection.rollback()
            connection.begin()
        else:
            return driver


def begin_lent(connection: sa.Connection, driver: Any) -> None:
    """Begins a transaction behind a pooler or proxy."""
    with_driver(connection, lambda _: driver.wait(driver.begin_lent(f"begin; {driver.local_role()}", queries=False)))


def _restoring(driver: Any) -> bytes:
    values = {name: value for name in RESTORED if (value := driver.info.parameter_status(name))}
    return b"".join(sql.SQL(f"; set {name} = {{}}").format(value).as_bytes(driver) for name, value in values.items())


def _end(connection: sa.Connection, driver: Any, how: bytes) -> None:
    """Commits or rolls back, and resets the session.

    If the session may not be clean, this marks the connection to be closed.
    """
    driver.commit_forbidden, driver.committing, clean = False, how == b"commit", False
    info = {} if connection.closed or connection.invalidated else connection.info
    try:
        again = info.get(_RESET, b"")
        if driver.role and driver.prepare_threshold is not None:
            again += f"; set role {driver.role}".encode()
        results = _send(connection, driver, how + b"; " + _RESET + again)
        left = any(result.status == ExecStatus.FATAL_ERROR or result.ntuples for result in results)
        clean = not (left or driver._num_transactions)  # noqa: SLF001 - as above
        if how == b"rollback":  # the driver's prepared statements may refer to tables that the rollback has removed
            driver._prepared.clear()  # noqa: SLF001 - as `rollback()` does
    finally:
        driver.committing = False
        if not clean:
            info[CHANGED] = True


def _send(connection: sa.Connection, driver: Any, statements: bytes) -> list[PGresult]:
    """Returns the result of each statement. Raises only the error of the first."""
    results: list[PGresult] = with_driver(connection, lambda _: driver.wait(driver.ask(statements)))
    if results[0].status == ExecStatus.FATAL_ERROR:
        raise errors.error_from_result(results[0], encoding=driver.info.encoding)
    return results


class _Checking:
    """A cursor mixin that refuses statements which would end the transaction, or which come from another run."""

    connection: Any

    def _check(self, query: Any) -> Any:
        connection, run = self.connection, CURRENT.get()
        # None in _HOLDERS means that several runs commit together on this connection, and may all use it.
        if run is not None and _HOLDERS.get(connection, False) not in (run, None):
            raise Refused(
                f"run {run.idempotency_key} uses a connection outside its own ctx.transaction() block, but other runs "
                "share that connection: move the statement into the block, or open a connection of your own"
            )
        if connection in _HOLDERS:
            if connection.pgconn.transaction_status == TransactionStatus.IDLE:
                raise forbidden("ending the transaction")
            text = _text(query, connection)
            if command := (_ending if len(text) < _LONG else ending)(text):
                raise forbidden(command)
            if connection.savepoints:
                connection.savepoints.note(text)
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


_ending = lru_cache(maxsize=256)(ending)


def _text(query: Any, connection: psycopg.BaseConnection[Any]) -> str:
    if isinstance(query, str):
        return query
    if isinstance(query, bytes):
        return query.decode("latin-1")
    return query.as_string(connection) if isinstance(query, sql.Composable) else sql.as_string(query, connection)
