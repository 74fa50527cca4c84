"""Wraps a driver's own connection for SQLAlchemy, so that SQLAlchemy statements run in the transaction that is open on it."""

import sqlite3
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from contextvars import ContextVar
from functools import cache
from typing import Any

import sqlalchemy as sa
from rota.sched.base.errors import UsageError

_DIALECTS = {
    "sqlite3": "sqlite",
    "psycopg": "postgresql+psycopg",
    "psycopg2": "postgresql+psycopg2",
    "MySQLdb": "mysql+mysqldb",
    "pymysql": "mysql+pymysql",
}
"""SQLAlchemy's dialect for the package of each driver."""
_LENT: ContextVar[Any] = ContextVar("rota_lent")


class _Lent:
    """A connection that SQLAlchemy can read and write through, but not commit, roll back or close."""

    def __init__(self) -> None:
        self._connection = _LENT.get()

    def __getattr__(self, name: str) -> Any:
        return getattr(self._connection, name)

    def cursor(self) -> Any:
        """A cursor that returns tuples, even if the SQLite connection has a `row_factory`."""
        connection = self._connection
        return sqlite3.Cursor(connection) if isinstance(connection, sqlite3.Connection) else connection.cursor()

    def _ignore(self) -> None: ...

    commit = rollback = close = _ignore


@cache
def _engine(kind: type) -> sa.Engine:
    """The engine for all connections of a driver. Sharing it means that each statement is compiled once.

    The engine is built by hand, because one from `create_engine` would run its set-up on each of the caller's
    connections.
    """
    name = next(filter(None, (_DIALECTS.get(base.__module__.partition(".")[0]) for base in kind.__mro__)), None)
    if name is None:
        raise UsageError(f"SQLAlchemy cannot use a connection of {kind.__module__}: give SQL text")
    url = sa.make_url(f"{name}://")
    dialect: Any = url.get_dialect()
    options = {"use_native_hstore": False} if url.get_backend_name() == "postgresql" else {}
    engine = sa.Engine(sa.NullPool(_Lent), dialect(dbapi=dialect.import_dbapi(), **options), url)
    with engine.connect() as connection:
        engine.dialect.initialize(connection)
    return engine


@contextmanager
def lent(connection: Any) -> Iterator[sa.Connection]:
    """Wraps a driver's connection as an SQLAlchemy connection.

    Database errors leave the block as the driver's own exceptions.
    """
    with _LENT.set(connection), ExitStack() as stack:
        if isinstance(connection, sqlite3.Connection):
            stack.callback(setattr, connection, "text_factory", connection.text_factory)
            connection.text_factory = str
        try:
            with _engine(connection.__class__).connect() as wrapped:
                yield wrapped
        except sa.exc.DBAPIError as error:
            raise error.orig or error from None
