"""The connections that Rota opens, and how they wait for their server.

A wait ends at a deadline, when the watchdog declares the connection dead (`rota.sched.watchdog`), or when another host
has become the primary (`hosts.py`). Ending a wait does not cancel the statement. A frozen server would not respond to a
cancel, and a commit that waits for a standby would succeed without the standby.

If someone else cancels a commit that waits for a standby, Postgres reports success with a warning, although a failover
could still undo the commit. The connection then commits an empty WAL record and waits for that. A standby receives all
records in order, so this also confirms the earlier commit.
"""

import math
import time
from collections.abc import AsyncIterator, Callable, Generator, Iterator
from contextlib import asynccontextmanager, contextmanager, nullcontext
from typing import Any

import psycopg
from psycopg import errors, generators, waiting
from psycopg.pq import ExecStatus, TransactionStatus
from rota.sched.store.common.forbid_commit import forbidden
from rota.sched.store.postgres.connections.backends import IDENTIFY, Backend
lazy from psycopg.pq.abc import PGresult
lazy from rota.sched.watchdog import Watch

SUSPECT_SECONDS = 1.0, 10.0
"""The shortest and the longest interval at which a waiting connection requests `Hosts.survey`.

That checks whether another host has become the primary. The interval grows with the wait.
"""
POLL_SECONDS = 0.1
_WATCH_SECONDS = 0.25
"""Only a longer wait is reported to the watchdog, so most processes never start the watchdog's thread."""
_EMPTY_RECORD = b"select pg_logical_emit_message(true, 'rota', '')"


class DeadlineError(psycopg.InterfaceError):
    """The server has not answered in time.

    This is not a TimeoutError, which the asyncio driver would report as a closed connection.
    """


class _LostError(psycopg.OperationalError):
    """The connection is dead, or its server is no longer the primary. A new connection may work."""


class NoAnswerError(_LostError):
    """The watch has found that no answer will come."""


class _Waiting(psycopg.BaseConnection[Any]):
    deadline = math.inf
    """The end of all waits, in monotonic time."""
    committing = False
    """Whether the current statement may commit.

    If so, an interrupt closes the connection instead of cancelling the statement.
    """
    role = ""
    """The role that the URL's options name, as a literal of SQL."""
    host = 0
    """The index of the connection's host in the URL."""
    proxied = False
    """Whether the backend's process id differs from the id that the driver got on connecting (`own_session.py`)."""
    backend: Backend | None = None
    """The backend that the connection has outside of `begin_lent`'s transactions."""
    commit_forbidden = False
    """Whether only Rota may end the open transaction (`forbid_commit.py`)."""
    savepoints: Any = None
    """The `Savepoints` of the handler's block, if the handler has this connection itself."""
    is_left: Callable[[psycopg.BaseConnection[Any]], bool] | None = None
    suspect: Callable[[], None] | None = None
    watch: Watch | None = None
    """The watchdog's record of this connection.

    None only for the short connections that examine a server, which have a deadline.
    """

    def __init__(self, *args: Any, **options: Any) -> None:
        super().__init__(*args, **options)
        self._cancelled_waits = cancelled = list[bool]()

        # It must not refer to the connection, which would create a cycle.
        def notice(said: errors.Diagnostic) -> None:
            if said.source_function == "SyncRepWaitForLSN":
                cancelled.append(True)

        self.add_notice_handler(notice)

    @property
    def left(self) -> bool:
        """Whether the open connection leads to a server that is not the primary any more."""
        return self.is_left is not None and not self.closed and self.is_left(self)

    def session_role(self) -> str:
        """Returns the statement that sets the session's role, but only on a direct connection.

        Other connections may share their session with other clients.
        """
        direct = f"pg_backend_pid() = {self.info.backend_pid}"
        return self.role and f"select set_config('role', {self.role}, false) where {direct}"

    def local_role(self) -> str:
        """The statement that gives a transaction its role behind a pooler."""
        return self.role and f"set local role {self.role}"

    def still_waiting(self, since: float, asked: float) -> float:
        """Checks a wait that began at `since`, and raises if it has to end.

        Requests a survey of the hosts when one is due.

        Returns the time of the wait's last such request. Pass that as `asked` in the next call, and `since` in the
        first.
        """
        now = time.monotonic()
        if now > self.deadline:
            raise DeadlineError
        if (watch := self.watch) is not None:
            if why := watch.silent:
                watch.give_up()
                raise NoAnswerError(f"the connection got no answer, and {why}")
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
        """Reports to the watchdog that the wait has ended."""
        if self.watch is not None:
            self.watch.heard()

    def _bounded[T](self, gen: Generator[Any, Any, T]) -> Generator[Any, Any, T]:
        """Wraps a generator of the driver, to call `still_waiting` while no data arrives.

        During that time, the generator receives a false value several times a second.
        """
        ready, since, asked = None, 0.0, 0.0
        if self.watch is not None:
            self.watch.sends()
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
        if self.proxied and self.watch and self.watch.session and self._is_idle():
            self.watch.session = self.backend
        if self._cancelled_waits and self._is_idle():
            self._cancelled_waits.clear()
            results = yield from self._bounded(self.ask(_EMPTY_RECORD))
            if results[-1].status != ExecStatus.TUPLES_OK:
                raise psycopg.OperationalError("a commit was cancelled before the standby had confirmed it")
        return value

    def ask(self, statements: bytes) -> Generator[Any, Any, list[PGresult]]:
        """Sends statements in one message. Pass the generator to `wait`.

        Unlike `execute`, this also returns the results before an error. The error is always the last result, and that
        of an implicit commit may follow the rows of its statement.

        The driver's own loop releases the GIL twice as often, and each release makes a busy worker switch threads.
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

    def begin_lent(self, begin: str, *, queries: bool = True) -> Generator[Any, Any]:
        """Begins a transaction behind a pooler or proxy, and records which backend it has lent.

        Pass the generator to `wait`.

        queries: if false, identify the backend in a separate transaction first. A handler can choose its isolation
            level only before the first query of its transaction.
        """
        assert self.watch is not None
        self.watch.session = None
        results = yield from self.ask(
            (f"{begin}; {IDENTIFY}" if queries else f"begin; {IDENTIFY}; commit; {begin}").encode()
        )
        if results[-1].error_message:
            raise errors.error_from_result(results[-1], encoding=self.info.encoding)
        self.watch.session = Backend.of(results[-1 if queries else 1], "lent")

    def notified(self, channel: str) -> Generator[Any, Any]:
        """Waits for a notification on a channel, without sending anything. Pass the generator to `wait`."""
        while True:
            while note := self.pgconn.notifies():
                if note.relname == channel.encode():
                    return
            if (yield waiting.Wait.R):
                self.pgconn.consume_input()

    def _nested(self, *, rolls_back: bool) -> Any:
        return self.savepoints.nested(rolls_back=rolls_back) if self.savepoints else nullcontext()

    def _has_to(self, method: str) -> bool:
        """Whether there is a transaction to end.

        Raises if commits are forbidden. After Rota has ended such a transaction, SQLAlchemy commits or rolls back once
        more, and that second call can be skipped.
        """
        if self.commit_forbidden:
            raise forbidden(f"the driver's {method}()")
        return self.pgconn.transaction_status != TransactionStatus.IDLE

    def _is_idle(self) -> bool:
        return self.pgconn.transaction_status == TransactionStatus.IDLE

    def _give_up(self, error: BaseException) -> None:
        self.heard()
        if isinstance(error, _LostError) or (self.committing and not isinstance(error, Exception)):
            self.pgconn.finish()


class Connection(_Waiting, psycopg.Connection[Any]):
    """A synchronous connection."""

    @contextmanager
    def transaction(
        self,
        savepoint_name: str | None = None,
        force_rollback: bool = False,  # noqa: FBT001, FBT002 - as inherited
    ) -> Iterator[psycopg.Transaction]:
        with super().transaction(savepoint_name, force_rollback) as own, self._nested(rolls_back=force_rollback):
            yield own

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

    @asynccontextmanager
    async def transaction(
        self,
        savepoint_name: str | None = None,
        force_rollback: bool = False,  # noqa: FBT001, FBT002 - as inherited
    ) -> AsyncIterator[psycopg.AsyncTransaction]:
        async with super().transaction(savepoint_name, force_rollback) as own:
            with self._nested(rolls_back=force_rollback):
                yield own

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
