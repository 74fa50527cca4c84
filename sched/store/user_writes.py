"""Executes the statements of `ctx.write` through SQLAlchemy, which works on every database."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NamedTuple

from rota.sched.model.sql_text import SqlText

if TYPE_CHECKING:
    from collections.abc import Sequence
    from contextvars import Context

    import sqlalchemy as sa


class Write(NamedTuple):
    """A statement of a handler, with a copy of its values.

    statement: an `SqlText`, or a statement of SQLAlchemy.
    values: a tuple in the order of the text's names, or a dict for SQLAlchemy.
    variables: those of the run, if SQLAlchemy calls functions of the user while it executes the statement.
    """

    statement: Any
    values: Any
    variables: Context | None = None


class WriteFailed(Exception):  # noqa: N818 - describes the event
    """The write at this position has raised the error that is the `__cause__`. None if the position is unknown."""

    def __init__(self, position: int | None) -> None:
        self.position = position


class Patience(NamedTuple):
    """How long the writes of a group may wait, in seconds.

    lock: for a lock.
    statement: for each statement, unless the user has set a shorter limit.
    turn: for other groups that take turns. None if this group takes no turns.
    """

    lock: float
    statement: float
    turn: float | None = None


def execute(connection: sa.Connection, write: Write) -> None:
    """Executes one write, and raises SQLAlchemy's errors."""
    statement, values, variables = write
    if isinstance(statement, SqlText):
        connection.exec_driver_sql(statement.for_driver(connection.dialect.paramstyle), values).close()
    elif variables is None:
        connection.execute(statement, values).close()
    else:
        variables.copy().run(connection.execute, statement, values).close()


def execute_each(connection: sa.Connection, writes: Sequence[Write], first: int = 0) -> None:
    """Executes writes in order. Raises WriteFailed, whose position counts from `first`."""
    for position, write in enumerate(writes, first):
        try:
            execute(connection, write)
        except Exception as error:
            raise WriteFailed(position) from error
