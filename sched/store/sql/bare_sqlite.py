"""Lends a caller's bare `sqlite3` connection to SQLAlchemy, which compiles and runs the store's statements."""

from __future__ import annotations

import sqlite3
from contextlib import contextmanager
from contextvars import ContextVar
from functools import cache
from typing import TYPE_CHECKING, Any

import sqlalchemy as sa

if TYPE_CHECKING:
    from collections.abc import Iterator

_LENT: ContextVar[sqlite3.Connection] = ContextVar("rota_lent")


class _Lent:
    """A connection that SQLAlchemy can read and write through, but not set up, commit, roll back or close."""

    def __init__(self) -> None:
        self._connection = _LENT.get()

    def __getattr__(self, name: str) -> Any:
        return getattr(self._connection, name)

    def cursor(self) -> sqlite3.Cursor:
        """A cursor with rows as tuples, whatever the connection's `row_factory`."""
        return sqlite3.Cursor(self._connection)

    def _ignore(self, *_: object, **__: object) -> None: ...

    create_function = commit = rollback = close = _ignore


@cache
def _engine() -> sa.Engine:
    """One engine serves all connections, so it compiles each statement once."""
    return sa.create_engine("sqlite://", creator=_Lent, poolclass=sa.NullPool)


@contextmanager
def wrapped(connection: sqlite3.Connection) -> Iterator[sa.Connection]:
    """The connection as one of SQLAlchemy. Errors of the database leave the block as `sqlite3` raised them."""
    token, text_factory = _LENT.set(connection), connection.text_factory
    connection.text_factory = str
    try:
        with _engine().connect() as lent:
            yield lent
    except sa.exc.DBAPIError as error:
        raise error.orig or error from None
    finally:
        connection.text_factory = text_factory
        _LENT.reset(token)
