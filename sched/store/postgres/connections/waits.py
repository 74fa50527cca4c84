"""The connections that Rota opens, and how they wait for their server.

A wait ends at a deadline, when the watchdog finds the connection silent (`rota.sched.watchdog`), or when the process leaves the server
for another host (`hosts.py`). It does not cancel the statement. A frozen server would not respond to that, and a commit that waits for
a standby would then succeed without the standby.

If someone else cancels such a commit, Postgres reports success with a warning, although a failover could still undo it. The connection
then commits an empty record and waits for that, because a standby receives all records in order.
"""

from __future__ import annotations

import math
import time
from typing import TYPE_CHECKING, Any, TypeVar

import psycopg
from psycopg import errors, generators, waiting
from psycopg.pq import ExecStatus, TransactionStatus
from rota.sched.store.common.forbid_commit import forbidden
from rota.sched.store.postgres.connections.backends import IDENTIFY, Backend

if TYPE_CHECKING:
    from collections.abc import Callable, Generator

    from psycopg.pq.abc import PGresult
    from rota.sched.watchdog import Watch

T = TypeVar("T")

SUSPECT_SECONDS = 1.0, 10.0
"""The shortest and the longest time between two surveys that one wait asks for. The time grows with the wait."""
POLL_SECONDS = 0.1
_WATCH_SECONDS = 0.25
"""Only a wait that takes longer goes to the watchdog, so most processes never start its thread."""
_EMPTY_RECORD = b"select pg_logical_emit_message(true, 'rota', '')"


class DeadlineError(psycopg.InterfaceError):
    """The server has not answered in time. The asyncio driver would report a TimeoutError as a closed connection."""


class _LostError(psycopg.OperationalError):
    """The connection is silent, or the process has left its server. A new connection may work."""


class _Waiting(psycopg.BaseConnection[Any]):
    deadline = math.inf
    """The end of all waits, in monotonic time."""
    committing = False
    """Whether the statement under way may commit. An interrupt then closes the connection, where the driver would cancel."""
    role = ""
    """The role that the URL's options name, as a literal of SQL."""
    host = 0
    """The number of its host in the URL."""
    proxied = False
    """Whether the id of the server's process is not the one that the driver saw (`own_session.py`)."""
    sealed = False
    """Whether only Rota may end the open transaction (`forbid_commit.py`)."""
    is_left: Callable[[psycopg.BaseConnection[Any]], bool] | None = None
    suspect: Callable[[], None] | None = None
    watch: Watch | None = None
    """None only for the short connections that examine a server, which have a deadline."""

    def __init__(self, *args: Any, **options: Any) -> None:
        super().__init__(*args, **options)
        self._cancelled_waits = cancelled = list[bool]()

        def notice(
            said: psycopg.errors.Diagnostic,
        ) -> None:  # it has no reference to the connection, which would be a cycle
            if said.source_function == "SyncRepWaitForLSN":
                cancelled.append(True)

        self.add_notice_handler(notice)

    @property
    def left(self) -> bool:
        """Whether the open connection leads to a server that is not the primary any more."""
        return self.is_left is not None and not self.closed and self.is_left(self)

    def session_role(self) -> str:
        """The statement that gives the session its role if the connection is direct. Others may share their session."""
        direct = f"pg_backend_pid() = {self.info.backend_pid}"
        return self.role and f"select set_config('role', {self.role}, false) where {direct}"

    def local_role(self) -> str:
        """The statement that gives a transaction its role behind a pooler."""
        return self.role and f"set local role {self.role}"

    def still_waiting(self, since: float, asked: float) -> float:
        """Raises if a wait has to end. `asked` is its start, or the result of the last call."""
        now = time.monotonic()
        if now > self.deadline:
            raise DeadlineError
        if (watch := self.watch) is not None:
            if why := watch.silent:
                watch.give_up()
                raise _LostError(f"the connection got no answer, and {why}")
            if now - since >= _WATCH_SECONDS:
                watch.waits()
        if self.suspect is None or now - since < SUSPECT_SECONDS[0]:
            return asked
        if self.left:
            raise _LostError("its server has stopped answering, and another host is the primary")
        if now - asked < min(max(SUSPECT_SECONDS[0], (now - since) / 10), SUSPECT_SECONDS[1]):
            return asked
        self.suspect()
        return now

    def heard(self) -> None:
        """Ends the wait that `still_waiting` has noted."""
        if self.watch is not None:
            self.watch.heard()

    def _bounded(self, gen: Generator[Any, Any, T]) -> Generator[Any, Any, T]:
        """Wraps the driver's generator, which receives a false value several times a second while no data arrives."""
        ready, since, asked = None, 0.0, 0.0
        try:
            while True:
                ready = yield gen.send(ready)
                if not ready:
                    since = since or time.monotonic()
                    asked = self.still_waiting(since, asked or since)
                elif since:
                    self.heard()
        except StopIteration as done:
            value: T = done.value
        finally:
            if since:
                self.heard()
        if self._cancelled_waits and self.pgconn.transaction_status == TransactionStatus.IDLE:
            self._cancelled_waits.clear()
            results = yield from self._bounded(self.ask(_EMPTY_RECORD))
            if results[-1].status != ExecStatus.TUPLES_OK:
                raise psycopg.OperationalError("a commit was cancelled before the standby had confirmed it")
        return value

    def ask(self, statements: bytes) -> Generator[Any, Any, list[PGresult]]:
        """Sends statements in one message, for `wait`. Unlike `execute`, this also returns the results before an error.

        The driver's own loop releases the GIL twice as often. Each time, a busy worker switches to another thread.
        """
        server, results = self.pgconn, list["PGresult"]()
        server.send_query(statements)
        if unsent := server.flush():
            yield from generators.send(server)  # it may read the answer, too
        try:
            while True:
                if not unsent and (yield waiting.Wait.R):
                    server.consume_input()
                while not server.is_busy():
                    if (result := server.get_result()) is None:
                        return results
                    results.append(result)
                unsent = 0
        except psycopg.OperationalError:
            if results and results[-1].status == ExecStatus.FATAL_ERROR:  # it says why the server has closed
                return results
            raise

    def begin_lent(self, begin: str, *, queries: bool = True) -> Generator[Any, Any, None]:
        """Begins a transaction behind a pooler, and notes the backend that the pooler has lent. For `wait`.

        queries: False if the transaction must not have had a query yet. Only then can a handler choose its isolation level.
        """
        assert self.watch is not None
        self.watch.session = None
        results = yield from self.ask(
            (f"{begin}; {IDENTIFY}" if queries else f"begin; {IDENTIFY}; commit; {begin}").encode()
        )
        if results[-1].error_message:
            raise errors.error_from_result(results[-1], encoding=self.info.encoding)
        self.watch.session = Backend.of(results[-1 if queries else 1], lent=True)

    def notified(self, channel: str) -> Generator[Any, Any, None]:
        """Sends nothing, and ends when a channel has a notification. For `wait`."""
        while True:
            while note := self.pgconn.notifies():
                if note.relname == channel.encode():
                    return
            if (yield waiting.Wait.R):
                self.pgconn.consume_input()

    def _has_to(self, method: str) -> bool:
        """Whether there is a transaction to end. SQLAlchemy ends each one again after its seal has."""
        if self.sealed:
            raise forbidden(f"the driver's {method}()")
        return self.pgconn.transaction_status != TransactionStatus.IDLE

    def _give_up(self, error: BaseException) -> None:
        self.heard()
        if isinstance(error, _LostError) or (self.committing and not isinstance(error, Exception)):
            self.pgconn.finish()


class Connection(_Waiting, psycopg.Connection[Any]):
    """A synchronous connection."""

    def commit(self) -> None:
        if self._has_to("commit"):
            super().commit()

    def rollback(self) -> None:
        if self._has_to("rollback"):
            super().rollback()

    def wait(self, gen: Any, *args: Any, **options: Any) -> Any:
        try:
            if self.committing:
                return waiting.wait(self._bounded(gen), self.pgconn.socket, interval=POLL_SECONDS)
            return super().wait(self._bounded(gen), *args, **options)
        except BaseException as error:
            self._give_up(error)
            raise


class AsyncConnection(_Waiting, psycopg.AsyncConnection[Any]):
    """An asyncio connection."""

    async def command(self, statements: str, deadline: float) -> None:
        """Runs statements, or none for a ping. Unlike `execute`, it leaves notifications for `pgconn.notifies`."""
        self.deadline = deadline
        results = await self.wait(self.ask(statements.encode()))
        if results[-1].error_message:
            raise errors.error_from_result(results[-1], encoding=self.info.encoding)

    async def commit(self) -> None:
        if self._has_to("commit"):
            await super().commit()

    async def rollback(self) -> None:
        if self._has_to("rollback"):
            await super().rollback()

    async def wait(self, gen: Any, *args: Any, **options: Any) -> Any:
        try:
            if self.committing:
                return await waiting.wait_async(self._bounded(gen), self.pgconn.socket, interval=POLL_SECONDS)
            return await super().wait(self._bounded(gen), *args, **options)
        except BaseException as error:
            self._give_up(error)
            raise
