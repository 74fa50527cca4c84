"""Executes the statements of `ctx.write` through SQLAlchemy, which works on every database."""

from collections.abc import Sequence
from typing import Any, NamedTuple
lazy from contextvars import Context

lazy import sqlalchemy as sa
lazy from sqlalchemy.orm import Session


class Write(NamedTuple):
    """A statement of a handler, with a copy of its values.

    statement: an `SqlText`, or a statement of SQLAlchemy.
    values: a tuple in the order of the text's names, or a dict for SQLAlchemy.
    variables: the run's context variables, in which SQLAlchemy calls the functions of the user, such as defaults of
    columns.
    repeatable: one `executemany` for several such writes does the same as a call for each.
    bulk: it inserts into a class of the ORM, and the values are named after attributes. Only a `Session` can execute
    it.
    text: the SQL of a statement of SQLAlchemy.
    """

    statement: Any
    values: Any
    variables: Context | None = None
    repeatable: bool = False
    bulk: bool = False
    text: str = ""


class WriteFailed(Exception):  # noqa: N818 - describes the event
    """The write at this position has raised the error that is the `__cause__`. None if the position is unknown."""

    def __init__(self, position: int | None) -> None:
        self.position = position


class Patience(NamedTuple):
    """The longest waits of a group's writes, in seconds. A group is several runs whose writes commit together.

    lock: for a lock.
    statement: for each statement, unless the user has set a shorter limit.
    commit_lock: for the commits of other groups. After a conflict, groups commit one at a time for a while. Otherwise None.
    """

    lock: float
    statement: float
    commit_lock: float | None = None


def execute(connection: sa.Connection, write: Write, *more: Write) -> None:
    """Executes one write, or several `repeatable` ones of the same statement. Raises SQLAlchemy's errors."""
    statement, values = write.statement, [each.values for each in (write, *more)] if more else write.values
    if write.variables is None:
        connection.exec_driver_sql(statement.for_driver(connection.dialect.paramstyle), values).close()
    else:
        write.variables.copy().run(_in_session if write.bulk else _plainly, connection, statement, values)


def _plainly(connection: sa.Connection, statement: Any, values: Any) -> None:
    connection.execute(statement, values).close()


def _in_session(connection: sa.Connection, statement: Any, values: Any) -> None:
    with Session(connection, join_transaction_mode="rollback_only") as session:
        session.execute(statement, values).close()
        session.commit()


def execute_in_order(connection: sa.Connection, writes: Sequence[Write]) -> None:
    """Executes the writes of one run. Raises SQLAlchemy's errors."""
    for write in writes:
        execute(connection, write)


def execute_each(connection: sa.Connection, writes: Sequence[Write], first: int = 0) -> None:
    """Executes writes in order. Raises WriteFailed, whose position counts from `first`."""
    for position, write in enumerate(writes, first):
        try:
            execute(connection, write)
        except Exception as error:
            raise WriteFailed(position) from error
