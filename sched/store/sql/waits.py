"""Limits how long a link's driver waits. SQLAlchemy has no option for this."""

from __future__ import annotations

import time
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, TypeVar

import sqlalchemy as sa

if TYPE_CHECKING:
    from rota.sched.store.transaction import Steps

T = TypeVar("T")

CONNECT_SECONDS = 10
_LEAST = 0.1
"""The seconds that a statement gets even after the deadline, so that a long transaction can end if the server answers."""

_DEADLINE: ContextVar[float] = ContextVar("deadline")
"""The deadline of the link that is connecting."""


def limit_connecting(engine: sa.Engine) -> None:
    """Prepares an engine for `connect`. SQLite does not wait for a locked file, because the link does that."""

    @sa.event.listens_for(engine, "do_connect")
    def limit(_dialect: object, _record: object, args: list[Any], options: dict[str, Any]) -> Any:
        if engine.name == "sqlite":
            return engine.dialect.connect(*args, **options | {"timeout": 0})
        if engine.driver == "pymysql":
            left = min(_left(_DEADLINE.get()), CONNECT_SECONDS)
            limits = dict.fromkeys(("connect_timeout", "read_timeout", "write_timeout"), left)
            return engine.dialect.connect(*args, **options | limits)
        return None


def connect(engine: sa.Engine, deadline: float) -> sa.Connection:
    """Opens a connection by `deadline`, in monotonic time."""
    token = _DEADLINE.set(deadline)
    try:
        return engine.connect()
    finally:
        _DEADLINE.reset(token)


def limited(connection: sa.Connection, steps: Steps[T], deadline: float) -> Steps[T]:
    """The same steps. With PyMySQL, each of them and the commit fail if the server has not answered by `deadline`."""
    if connection.dialect.driver != "pymysql":
        return steps
    return _limited(connection.connection.dbapi_connection, steps, deadline)


def _limited(driver: Any, steps: Steps[T], deadline: float) -> Steps[T]:
    rows: Any = None
    try:
        while True:
            try:
                query = steps.send(rows)
            finally:
                driver._read_timeout = driver._write_timeout = _left(deadline)  # noqa: SLF001 - PyMySQL has no setter
            rows = yield query
    except StopIteration as done:
        value: T = done.value
        return value
    finally:
        steps.close()


def _left(deadline: float) -> float:
    return max(_LEAST, deadline - time.monotonic())
