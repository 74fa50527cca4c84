"""Lets the watchdog (`rota.sched.watchdog`) detect silent connections to MariaDB and MySQL.

Supports PyMySQL and aiomysql.

The watchdog reads the server's process list. A user may see and kill its own sessions there, so this needs no
privilege.
"""

import asyncio
import math
import socket
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from functools import cache, partial
from typing import Any, NamedTuple

import sqlalchemy as sa
from rota.sched.base.errors import Unreachable
from rota.sched.store.sql.connection import CONNECT_SECONDS, connect
from rota.sched.watchdog import NO_ANSWER, Watch, unproven
from sqlalchemy import exc

# The upper bits of `uuid_short()` hold the time at which the server started.
_LIST = """
select id, host, concat_ws(' ', @@hostname, @@port, @@server_id), uuid_short() >> 24, command <> 'Sleep', @@read_only
from information_schema.processlist
"""
QUIET_SECONDS = 10.0, 60.0
"""A server seems to be gone if no connection has heard from it for this long, and a check fails.

The first time applies if nothing answers the check. The second applies if a server answers that accepts writes.
"""


class Session(NamedTuple):
    """A row of a server's process list. Other servers, and the same server after a restart, use the same ids."""

    id: int
    host: str
    server: str
    started: int


_POOLED = Session(0, "", "", 0)
"""Stands for the session of a connection through a proxy such as ProxySQL.

The proxy shares sessions, so their state is unknown.
"""


class ProcessList:
    """The sessions of the servers behind a URL.

    `engine` returns an engine without a pool, whose connections obey a deadline (`limit_connecting` in connection.py).
    """

    def __init__(self, engine: Callable[[], sa.Engine]) -> None:
        self._engine = engine
        self.heard_at: dict[str, float] = {}
        """When a connection of this process last received data from each server."""

    def working(self, sessions: Sequence[Session | None]) -> list[bool | Unreachable]:
        try:
            with self._connected() as connection:
                rows = connection.exec_driver_sql(_LIST).all()
        except Unreachable as error:
            return [unproven(str(error), gone=error.late and self._quiet(each, QUIET_SECONDS[0])) for each in sessions]
        return [self._state(each, rows) if each else False for each in sessions]

    def _state(self, session: Session, rows: Sequence[Any]) -> bool | Unreachable:
        if session is _POOLED or not rows:
            return unproven("a proxy shares its sessions between clients")
        _, _, server, started, _, read_only = rows[0]
        if server != session.server:
            gone = read_only in {0, "OFF"} and self._quiet(session, QUIET_SECONDS[1])
            return unproven("another server answers at its address", gone=gone)
        if any(row[:2] == session[:2] and row[4] for row in rows):
            return True
        return started != session.started and unproven("the server has restarted", gone=True)

    def _quiet(self, session: Session | None, seconds: float) -> bool:
        return session is None or time.monotonic() - self.heard_at.get(session.server, 0.0) >= seconds

    def end(self, session: Session) -> None:
        with self._connected() as connection:
            if session in {Session(*row[:4]) for row in connection.exec_driver_sql(_LIST)}:
                connection.exec_driver_sql(f"kill {session.id:d}")

    @contextmanager
    def _connected(self) -> Iterator[sa.Connection]:
        try:
            with connect(self._engine(), math.inf) as connection:
                yield connection
        except exc.DBAPIError as error:
            raise unproven(str(error.orig), gone=bool(NO_ANSWER.search(str(error.orig)))) from error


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
        options.update(dict.fromkeys(limits, given.get("connect_timeout", CONNECT_SECONDS)) | given)

    def begin_watch(connection: Any, _record: object) -> None:
        driver = getattr(connection, "driver_connection", connection)
        name = f"connection 'rota {purpose}' to the store"
        if engine.driver == "pymysql":
            driver._read_timeout, driver._write_timeout = given.get("read_timeout"), given.get("write_timeout")  # noqa: SLF001 - no setter
            driver.watch = Watch(name, server, partial(_shut_down, driver._sock))  # noqa: SLF001 - no getter
            driver.watch.socket, driver.__class__ = driver._sock, _blocking(driver.__class__)  # noqa: SLF001 - as above
        else:
            transport = driver._writer.transport  # noqa: SLF001 - as above
            driver.watch = Watch(name, server, transport.abort, asyncio.get_running_loop())
            driver.watch.socket, driver.__class__ = transport.get_extra_info("socket"), _awaiting(driver.__class__)
        driver.watch.timeout = max(given.values(), default=0.0)
        with closing(connection.cursor()) as cursor:
            cursor.execute(f"{_LIST} where id = connection_id()")
            own = [Session(*row[:4]) for row in cursor.fetchall() if row[0] == driver.thread_id()]
        driver.watch.session = own[0] if own else _POOLED

    sa.event.listen(engine, "do_connect", limit_login, insert=True)
    sa.event.listen(engine, "connect", begin_watch, insert=True)


def _shut_down(sock: socket.socket) -> None:
    """Shuts a socket down, which wakes the thread that waits on it.

    `SSLSocket.shutdown` would also drop the TLS state that the thread uses.
    """
    with suppress(OSError):
        socket.socket.shutdown(sock, socket.SHUT_RDWR)


@contextmanager
def _reading(watch: Any) -> Iterator[None]:
    watch.waits()
    try:
        yield
    finally:
        watch.heard()
    if watch.session is not None:
        watch.server.heard_at[watch.session.server] = time.monotonic()


@cache
def _blocking(base: Any) -> type:
    class Connection(base):  # type: ignore[misc]
        def _read_bytes(self, num_bytes: int) -> Any:
            with _reading(self.watch):
                return super()._read_bytes(num_bytes)

        def _write_bytes(self, data: bytes) -> Any:
            self.watch.sends()
            self.watch.request = data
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
            with _reading(self.watch):
                return await super()._read_bytes(num_bytes)

        def _write_bytes(self, data: bytes) -> Any:
            self.watch.sends()
            self.watch.request = data
            return super()._write_bytes(data)

    return Connection
