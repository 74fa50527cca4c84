"""Lets the watchdog (`rota.sched.watchdog`) detect silent connections to MariaDB and MySQL.

Supports PyMySQL and aiomysql.

The watchdog reads the server's process list. A user may see and kill its own sessions there, so this needs no
privilege.
"""

from __future__ import annotations

import asyncio
import socket
import time
from contextlib import closing, suppress
from functools import cache, partial
from typing import TYPE_CHECKING, Any, NamedTuple

import sqlalchemy as sa
from rota.sched.base.errors import Unreachable
from rota.sched.store.sql.link import CONNECT_SECONDS, connect
from rota.sched.watchdog import ANSWER_SECONDS, Watch
from sqlalchemy import exc

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

_IDENTIFY = "select id, host from information_schema.processlist where id = connection_id()"
_LIST = "select id, host, command <> 'Sleep' from information_schema.processlist"


class Session(NamedTuple):
    """A row of the process list. After a restart of the server, another client may have the same id, but not the same port."""

    id: int
    host: str


_POOLED = Session(0, "")
"""Stands for the session of a connection through a proxy such as ProxySQL.

The proxy shares sessions, so their state is unknown.
"""


class ProcessList:
    """The sessions of a server.

    `engine` returns an engine without a pool, whose connections obey a deadline (`limit_connecting` in link.py).
    """

    def __init__(self, engine: Callable[[], sa.Engine]) -> None:
        self._engine = engine

    def working(self, sessions: Sequence[Session | None]) -> list[bool]:
        busy = {Session(id_, host) for id_, host, works in self._ask(_LIST) if works}
        if _POOLED in sessions:
            raise Unreachable("a proxy shares its sessions between clients")
        return [each in busy for each in sessions]

    def end(self, session: Session) -> None:
        if session in {Session(id_, host) for id_, host, _ in self._ask(_LIST)}:
            self._ask(f"kill {session.id:d}")

    def _ask(self, statement: str) -> Sequence[Any]:
        try:
            with connect(self._engine(), time.monotonic() + ANSWER_SECONDS) as connection:
                result = connection.exec_driver_sql(statement)
                return result.all() if result.returns_rows else []
        except exc.DBAPIError as error:
            unreachable = Unreachable(str(error.orig))
            unreachable.late = "timed out" in str(error.orig)
            raise unreachable from error


def watch(engine: sa.Engine, purpose: str, server: ProcessList) -> None:
    """Watches the connections of an engine. The watchdog cannot watch a login, so logins get a timeout instead."""
    if engine.driver not in {"pymysql", "aiomysql"}:
        return
    limits = (
        ("connect_timeout", "read_timeout", "write_timeout") if engine.driver == "pymysql" else ("connect_timeout",)
    )
    given = {
        name: float(value) for name, value in engine.url.query.items() if name in limits and isinstance(value, str)
    }

    def limit_login(_dialect: object, _record: object, _args: object, options: dict[str, Any]) -> None:
        options.update(dict.fromkeys(limits, CONNECT_SECONDS) | given)

    def begin_watch(connection: Any, _record: object) -> None:
        driver = getattr(connection, "driver_connection", connection)
        name = f"connection 'rota {purpose}' to the store"
        if engine.driver == "pymysql":
            driver._read_timeout, driver._write_timeout = given.get("read_timeout"), given.get("write_timeout")  # noqa: SLF001 - no setter
            driver.watch = Watch(name, server, partial(_shut_down, driver._sock))  # noqa: SLF001 - no getter
            driver.__class__ = _blocking(driver.__class__)
        else:
            driver.watch = Watch(name, server, driver._writer.transport.abort, asyncio.get_running_loop())  # noqa: SLF001 - as above
            driver.__class__ = _awaiting(driver.__class__)
        with closing(connection.cursor()) as cursor:
            cursor.execute(_IDENTIFY)
            own = [Session(*row) for row in cursor.fetchall() if row[0] == driver.thread_id()]
        driver.watch.session = own[0] if own else _POOLED

    sa.event.listen(engine, "do_connect", limit_login, insert=True)
    sa.event.listen(engine, "connect", begin_watch, insert=True)


def _shut_down(sock: socket.socket) -> None:
    """Shuts a socket down, which wakes the thread that waits on it.

    `SSLSocket.shutdown` would also drop the TLS state that the thread uses.
    """
    with suppress(OSError):
        socket.socket.shutdown(sock, socket.SHUT_RDWR)


@cache
def _blocking(base: Any) -> type:
    class Connection(base):  # type: ignore[misc]
        def _read_bytes(self, num_bytes: int) -> Any:
            self.watch.waits()
            try:
                return super()._read_bytes(num_bytes)
            finally:
                self.watch.heard()

        def _write_bytes(self, data: bytes) -> Any:
            self.watch.waits()
            try:
                return super()._write_bytes(data)
            finally:
                self.watch.heard()

    return Connection


@cache
def _awaiting(base: Any) -> type:
    class Connection(base):  # type: ignore[misc]
        async def _read_bytes(self, num_bytes: int) -> Any:
            self.watch.waits()
            try:
                return await super()._read_bytes(num_bytes)
            finally:
                self.watch.heard()

    return Connection
