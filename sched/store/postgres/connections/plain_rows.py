"""Makes a user's psycopg connection behave like one of Rota's."""

from typing import Any

import psycopg
from psycopg import errors, generators
from psycopg.pq import ExecStatus, TransactionStatus
from psycopg.rows import tuple_row
from rota.sched.base.errors import UsageError
from rota.sched.store.postgres.connections.loaders import own_adapters


class PlainRows:
    """Wraps a user's psycopg connection, to use rows as tuples, `%s` placeholders and Rota's converters."""

    def __init__(self, connection: psycopg.Connection[Any] | psycopg.AsyncConnection[Any]) -> None:
        if connection.pgconn.pipeline_status:
            raise UsageError(
                "the connection is in pipeline mode, but a submit needs its answers at once: submit after `with pipeline()`"
            )
        kind: Any = connection.cursor_factory
        if issubclass(kind, (psycopg.RawCursor, psycopg.AsyncRawCursor)):
            kind = psycopg.Cursor if isinstance(connection, psycopg.Connection) else psycopg.AsyncCursor
        self._cursor = kind(connection, row_factory=tuple_row)
        self._cursor._adapters = own_adapters()  # noqa: SLF001 - the public way registers them one by one, for each submit

    @property
    def autocommits(self) -> bool:
        """Whether a statement would commit at once."""
        connection = self._cursor.connection
        return bool(connection.autocommit and connection.pgconn.transaction_status == TransactionStatus.IDLE)

    @property
    def database(self) -> str | None:
        name: bytes = self._cursor.connection.pgconn.db
        return name.decode(errors="replace")

    @property
    def date_style(self) -> str | None:
        style: bytes | None = self._cursor.connection.pgconn.parameter_status(b"DateStyle")
        return None if style is None else style.decode()

    def execute(self, sql: Any, params: Any = None) -> Any:
        """Returns the same cursor for each statement, so read its rows before the next one."""
        return self._cursor.execute(sql, params)

    def command(self, sql: str) -> Any:
        """Runs a statement that has no parameters and no rows.

        Inside a transaction, it bypasses psycopg's cursor for speed.
        """
        connection = self._cursor.connection
        if (
            type(self._cursor) is not psycopg.Cursor
            or connection.pgconn.transaction_status != TransactionStatus.INTRANS
        ):
            return self.execute(sql)
        with connection.lock:
            connection.pgconn.send_query(sql.encode())
            results = connection.wait(generators.execute(connection.pgconn))
        for result in results:
            if result.status != ExecStatus.COMMAND_OK:
                raise errors.error_from_result(result, connection.info.encoding)
        return None
