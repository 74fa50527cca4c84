"""Synchronous and asyncio connections that run transactions on Postgres.

Both kinds share their code as generators (`SyncOrAsync`), which yield the result of each driver call and receive its
value. With asyncio that result is a coroutine, which `run` awaits first.

`run` begins a transaction as session.py describes, executes its queries and commits. Some transactions run without a
transaction block, which saves two round trips. After a deadlock or a serialization failure `run` tries again, a limited
number of times. It also creates the history table for a day if that is missing. After a lost connection or a timeout
the outcome is unknown. `run` then raises Unreachable, and the caller decides whether to repeat the transaction.

A proxy or a restart may close the driver's connection between two transactions. `run` normally finds that out when its
first statement fails, and then reconnects and repeats the statement. That is unsafe for a statement that commits on its
own and must not run twice. Before such a statement, `run` tests a connection that may have been closed.
"""

import asyncio
import math
import os
import selectors
import threading
import time
from typing import Any

import psycopg
from psycopg import errors
from rota.sched.base.errors import NotFound, Unreachable
from rota.sched.base.sockets import Selector
from rota.sched.store.postgres.connections.cursors import Cursors
from rota.sched.store.postgres.connections.driver_connections import AsyncConnection, Connection
from rota.sched.store.postgres.connections.errors import day_is_missing, translate
from rota.sched.store.postgres.connections.session import Session
from rota.sched.store.postgres.create_history_days import make_days
from rota.sched.store.protocol import PATIENCE
from rota.sched.store.timed_lock import TimedLock
from rota.sched.store.transaction import Queries, SyncOrAsync, Transaction, run_awaited, run_now
from rota.sched.watchdog import ANSWER_SECONDS
lazy from psycopg.pq.abc import PGresult
lazy from rota.sched.store.postgres.connections.hosts import Hosts

IDLE_SECONDS = 1.0
"""A connection that was idle for longer is tested with a round trip, because some proxies drop connections silently."""
_TRIES = 6


# A read-only session is connected to a standby, or to a former primary. A new connection finds the current primary.
_LOST = (psycopg.OperationalError, psycopg.InterfaceError, errors.ReadOnlySqlTransaction, OSError)


def _can_retry(error: Exception) -> bool:
    """Whether to try a transaction again at once."""
    return isinstance(error, (errors.DeadlockDetected, errors.SerializationFailure))


class _Base:
    """The shared code of both kinds. The driver's connection opens when needed, and closes if its state is in doubt."""

    _driver: Any = None
    _session: Session
    _cursors: Cursors
    _incoming: selectors.BaseSelector
    _used_at = 0.0
    _may_commit = False
    """Whether the current transaction has also been sent on a connection that is lost."""

    def __init__(self, hosts: Hosts, purpose: str, seconds: float, kind: type[Connection | AsyncConnection]) -> None:
        self._hosts = hosts
        self._purpose = purpose
        self._seconds = seconds
        self._kind = kind

    @property
    def pooled(self) -> bool:
        """Whether the connection in use may share its session with other clients of a pooler."""
        return self._kept and self._session.pooled

    @property
    def _kept(self) -> bool:
        return self._driver is not None and not self._driver.closed

    def _transact[T](self, txn: Transaction[T], deadline: float) -> SyncOrAsync[T]:
        self._may_commit = False
        try:
            return (yield from self._with_retries(txn, deadline))
        except Unreachable as error:
            error.unknown |= self._may_commit
            raise
        finally:
            if self._driver is not None:
                self._driver.watch.request = ""

    def _with_retries[T](self, txn: Transaction[T], deadline: float) -> SyncOrAsync[T]:
        days_missing = False
        for tries in range(1, _TRIES + 1):
            try:
                if days_missing:
                    yield from driving((yield from self._open(deadline)), make_days(-1, 2))
                return (yield from self._once(txn, deadline))
            except (psycopg.Error, OSError) as error:
                days_missing = day_is_missing(error)
                if tries < _TRIES and (days_missing or _can_retry(error)):
                    yield from self._rollback()
                    continue
                if isinstance(error, errors.ReadOnlySqlTransaction) and self._hosts.several and tries == 1:
                    yield from self._drop()  # nothing was written, and another host may accept it
                    continue
                lost = isinstance(error, _LOST) and not isinstance(error, errors.LockNotAvailable)
                yield from (self._drop() if lost else self._rollback())
                raise translate(error, sent=True) from error
            except Exception as error:
                yield from self._rollback()
                if isinstance(error, NotFound) and tries == 1 and (yield from self._was_deposed()):
                    continue
                raise
            except BaseException:  # cancelled or interrupted: a statement may still be running on the connection
                yield from self._drop()
                raise
        raise AssertionError("unreachable")

    def _was_deposed(self) -> SyncOrAsync[bool]:
        """Whether the last answer came from a former primary.

        Such a server still answers reads, but lacks everything written since the promotion.
        """
        if not self._hosts.several or not self._kept:
            return False
        if self._kind is AsyncConnection:
            yield asyncio.to_thread(self._hosts.survey)
        else:
            self._hosts.survey()
        return bool(self._driver.left)

    def _once[T](self, txn: Transaction[T], deadline: float) -> SyncOrAsync[T]:
        kept = self._kept
        driver = yield from self._open(deadline)
        autocommit = self._session.autocommit(txn)
        harmless, driver.committing = True, autocommit and self._hosts.several
        try:
            if autocommit:
                if kept and not txn.again and self._in_doubt():
                    yield driver.execute("", prepare=False)
                self._used_at, harmless = time.monotonic(), txn.again
                return (yield from self._autocommit(driver, txn))
            if self._session.pooled:
                yield driver.wait(driver.begin_lent(self._session.begin(txn).as_string()))
            else:
                yield driver.execute(self._session.begin(txn), prepare=False)
        except psycopg.OperationalError:
            # The connection may have been lost since its last use. Nothing has been written if the test or `begin` failed.
            if not kept or not harmless:
                raise
            yield from self._drop()
            self._may_commit = autocommit and txn.again  # such a statement was sent without a test
            return (yield from self._once(txn, deadline))
        value = yield from driving(self._cursors, txn.queries())
        driver.committing = True
        yield driver.execute("rollback" if txn.dry else "commit", prepare=False)
        return value

    def _in_doubt(self) -> bool:
        """Whether the connection may have been closed: it has been idle for long, or has data to read.

        Between two requests, a server sends data only when it closes the connection.
        """
        if time.monotonic() - self._used_at > IDLE_SECONDS:
            return True
        return bool(self._incoming.select(0))

    def _autocommit[T](self, driver: Any, txn: Transaction[T]) -> SyncOrAsync[T]:
        """Runs a transaction without a transaction block."""
        if (choices := self._session.planner_choices(txn)) is not None:
            yield driver.execute(choices, prepare=False)
        return (yield from driving(self._cursors, txn.queries()))

    def _open(self, deadline: float = math.inf) -> SyncOrAsync[Any]:
        """Opens the connection if necessary. Its waits end at `deadline`."""
        if self._kept and self._driver.left:
            yield from self._drop()
        if not self._kept:
            try:
                self._driver = yield from self._hosts.connect(self._kind, self._purpose, deadline, autocommit=True)
                self._driver.deadline = min(deadline, time.monotonic() + self._seconds)
                self._driver.watch.request = ""
                yield from self._hosts.examine(self._driver)
                self._session = Session(self._driver, self._purpose)
                self._cursors, self._incoming = Cursors(self._driver), Selector()
                self._incoming.register(self._driver.fileno(), selectors.EVENT_READ)
                if (setup := self._session.setup()) is not None:
                    yield self._driver.execute(setup, prepare=False)
            except (psycopg.Error, OSError) as error:
                yield from self._drop()
                raise translate(error) from error
            except BaseException:  # cancelled or interrupted before the connection was examined and set up
                yield from self._drop()
                raise
        self._driver.deadline, self._driver.committing = deadline, False
        return self._driver

    def _rollback(self) -> SyncOrAsync[None]:
        try:
            if self._kept:
                yield self._driver.execute("rollback", prepare=False)
        except psycopg.Error, OSError:
            yield from self._drop()

    def _drop(self) -> SyncOrAsync[None]:
        driver, self._driver = self._driver, None
        if driver is not None:
            yield driver.close()


class AsyncPostgresConnection(_Base):
    """An asyncio connection for one purpose. Tasks can share it: their transactions run one after the other."""

    def __init__(self, hosts: Hosts, purpose: str, seconds: float = PATIENCE) -> None:
        super().__init__(hosts, purpose, seconds, AsyncConnection)
        self._lock = TimedLock()

    async def run[T](self, txn: Transaction[T]) -> T:
        deadline = min(txn.deadline, time.monotonic() + self._seconds)
        if not await self._lock.take(self._seconds):
            raise translate(TimeoutError())
        try:
            return await run_awaited(self._transact(txn, deadline))
        finally:
            self._lock.release()

    async def driver_connection(self) -> AsyncConnection:
        """The driver's connection, opened if necessary."""
        driver: AsyncConnection = await run_awaited(self._open())
        return driver

    async def close(self) -> None:
        await run_awaited(self._drop())


class PostgresConnection(_Base):
    """The synchronous twin, for heartbeat threads and clients. Do not share it between threads."""

    def __init__(self, hosts: Hosts, purpose: str, seconds: float = PATIENCE) -> None:
        super().__init__(hosts, purpose, seconds, Connection)
        self._lock = threading.RLock()
        """Guards the connection against `lend`, which the watchdog's thread calls."""
        self._process = os.getpid()
        hosts.lenders.add(self)

    def run[T](self, txn: Transaction[T]) -> T:
        with self._lock:
            return run_now(self._transact(txn, min(txn.deadline, time.monotonic() + self._seconds)))

    def driver_connection(self) -> psycopg.Connection[Any]:
        """The driver's connection, opened if necessary.

        From now on the caller may use it at any time, so `lend` no longer offers it to the watchdog.
        """
        self._hosts.lenders.discard(self)
        with self._lock:
            driver: psycopg.Connection[Any] = run_now(self._open())
        return driver

    def lend(self, host: int, statements: bytes) -> list[PGresult] | None:
        """Runs statements for the watchdog, which checks silent connections, if a connection of its own is of no use.

        Returns None unless the driver's connection is idle, leads to this host, and answers.
        """
        if self._process != os.getpid() or not self._lock.acquire(blocking=False):
            return None
        try:
            if not self._kept or self._driver.host != host:
                return None
            self._driver.deadline = time.monotonic() + ANSWER_SECONDS
            results: list[PGresult] = self._driver.wait(self._driver.ask(statements))
        except psycopg.Error, OSError:
            run_now(self._drop())
            return None
        finally:
            self._lock.release()
        return results

    def close(self) -> None:
        with self._lock:
            run_now(self._drop())


def driving[T](connection: Any, queries: Queries[T]) -> SyncOrAsync[T]:
    """Runs queries on a connection, or on its `Cursors`. The caller begins and ends the transaction."""
    try:
        query = next(queries)
        while True:
            cursor = yield connection.execute(query.sql, query.params)
            query = queries.send((yield cursor.fetchall()) if cursor.rownumber is not None else [])
    except StopIteration as done:
        value: T = done.value
        return value
    finally:
        queries.close()
