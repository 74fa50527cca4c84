"""Shared code for `Store.forbid_commit`, which keeps a handler from committing or rolling back Rota's transaction."""

from collections.abc import Callable, Iterator
from typing import Any

from rota.sched.base.errors import Refused
lazy import sqlalchemy as sa

CHANGED = "rota changed"
"""The key in `connection.info` that says that a handler has changed the session. No other run gets that connection."""


def drop_if_changed(connection: sa.Connection) -> None:
    """Keeps a connection out of its pool if `Store.forbid_commit` could not reset its session."""
    if not (connection.closed or connection.invalidated) and connection.info.get(CHANGED):
        connection.invalidate()


def forbidden(what: str) -> Refused:
    """The error for a handler that tries to end its transaction."""
    return Refused(
        f"{what} is forbidden inside ctx.transaction(), whose writes may commit only together with the run's completion: "
        "the end of the block commits, and an exception rolls back. To undo only a part, use a savepoint or an ORM session"
    )


def causes(error: BaseException | None) -> Iterator[BaseException]:
    """An error and those that caused it. A handler or a library may have wrapped the driver's error."""
    seen: set[int] = set()
    while error is not None and id(error) not in seen:
        seen.add(id(error))
        yield error
        error = error.__cause__ or error.__context__


def is_async(connection: sa.Connection) -> bool:
    """Whether this is the synchronous side of an asyncio connection."""
    return connection.dialect.is_async


def with_driver(connection: sa.Connection, call: Callable[[Any], Any]) -> Any:
    """Calls a function with the driver's connection. With an asyncio driver, awaits what it returns."""
    dbapi: Any = connection.connection.dbapi_connection
    return dbapi.run_async(call) if is_async(connection) else call(dbapi)
