"""Links: synchronous and asyncio connections that run transactions.

Both kinds share their code as generators (`Work`), which yield the result of each driver call and receive its value. On an
asyncio connection that result is a coroutine, which the link awaits first.

A link begins a transaction as session.py describes, runs its *steps* (a generator of queries) and commits. Some
transactions run without a transaction block, which saves two round trips. After a deadlock or a serialization failure
the link tries again, a limited number of times. It also creates the history table for a day if that is missing. After a
lost connection or a timeout the outcome is unknown. The link then raises Unreachable, and the caller decides whether to
repeat the transaction.

A proxy or a restart may close a connection between two transactions. The link normally finds that out when its first
statement fails, and then reconnects and repeats the statement. That is unsafe for a statement that commits on its own
and must not run twice. Before such a statement, the link tests the connection if it may have been closed.
"""

import asyncio
import math
import os
import re
import selectors
import threading
import time
from typing import Any

import psycopg
from psycopg import errors, generators
from psycopg.pq import ExecStatus, TransactionStatus
from psycopg.rows import tuple_row
from rota.sched.base.errors import NotFound, NotMigrated, Refused, RotaError, StoreFault, Unreachable, UsageError
from rota.sched.base.sockets import Selector
from rota.sched.store.common.connection_limit import refusal_in, refused
from rota.sched.store.postgres.connections.cursors import Cursors
from rota.sched.store.postgres.connections.loaders import own_adapters
from rota.sched.store.postgres.connections.session import Session
from rota.sched.store.postgres.connections.waits import AsyncConnection, Connection, DeadlineError, NoAnswerError
from rota.sched.store.postgres.create_history_days import make_days
from rota.sched.store.protocol import PATIENCE
from rota.sched.store.transaction import Steps, Transaction, Work, run_awaited, run_now
from rota.sched.store.turns import Turns
from rota.sched.watchdog import ANSWER_SECONDS
lazy from psycopg.pq.abc import PGresult
lazy from rota.sched.store.postgres.connections.hosts import Hosts

IDLE_SECONDS = 1.0
"""A connection that was idle for longer is tested with a round trip, because some proxies drop connections silently."""
_TRIES = 6


# A read-only session is connected to a standby, or to a former primary. A new connection finds the current primary.
_LOST = (psycopg.OperationalError, psycopg.InterfaceError, errors.ReadOnlySqlTransaction, OSError)
_NOT_WRITTEN = (errors.ReadOnlySqlTransaction, errors.DiskFull)
_LATE = (TimeoutError, DeadlineError, errors.ConnectionTimeout, errors.QueryCanceled)
_TEMPORARY = {"08", "25", "40", "53", "55", "57", "58"}
"""Classes of temporary SQLSTATEs: lost connections, standbys, lack of resources, shutdowns and timeouts."""
_KEY_TABLE = re.compile(r'"(order_line|key)"')
"""Finds the table in the context of a statement that was cancelled while it waited for a row."""
_NO_PRIMARY = re.compile(r"session is read-only|server is in hot standby mode|Hot standby mode is disabled")


def translate(error: Exception, *, sent: bool = False) -> RotaError:  # noqa: PLR0911 - one for each kind
    """Converts a driver's error to one of Rota's, with a remedy. `sent`: the request was sent and may have been carried out."""
    ours = isinstance(error, errors.UndefinedFunction) and " rota." in _first_line(error)
    if ours or isinstance(error, (errors.UndefinedTable, errors.InvalidSchemaName, errors.UndefinedColumn)):
        return NotMigrated(
            f"the store has no schema for this version of Rota ({_first_line(error)}): run `rota migrate`"
        )
    if isinstance(error, (errors.InvalidPassword, errors.InvalidAuthorizationSpecification, errors.InvalidCatalogName)):
        return Unreachable(f"the store rejected the connection: {_first_line(error)}; check ROTA_STORE")
    if isinstance(error, errors.InsufficientPrivilege):
        return Unreachable(f"the store's user may not do this: {_first_line(error)}")
    if isinstance(error, psycopg.DataError):
        return UsageError(f"the store rejected a value: {_first_line(error)}")
    if isinstance(error, errors.ObjectNotInPrerequisiteState) and "wake_for_signal" in (error.diag.context or ""):
        return Refused(_first_line(error))
    if not is_temporary(error):
        return StoreFault(f"the store rejected a statement: {type(error).__name__}: {_first_line(error)}; see its log")
    unreachable = refused(reason) if (reason := refusal_in(error)) else Unreachable(_outage(error))
    unreachable.late = isinstance(error, _LATE)
    unreachable.unknown = sent and not (unreachable.at_limit or isinstance(error, _NOT_WRITTEN))
    return unreachable


def is_temporary(error: Exception) -> bool:
    """Whether an error comes from the state of the connection, the transaction or the server, and not from the statement."""
    state = getattr(error, "sqlstate", None)
    return not isinstance(error, psycopg.DataError) and (state is None or state[:2] in _TEMPORARY)


def _outage(error: Exception) -> str:  # noqa: PLR0911 - one for each cause
    line = _first_line(error)
    if isinstance(error, errors.ReadOnlySqlTransaction):
        hint = "does ROTA_STORE point to a standby, or is default_transaction_read_only set for its user or database?"
        return f"the store is read-only: {line}; {hint}"
    if _NO_PRIMARY.search(str(error)):
        return f"the store is a standby or read-only: {line}; wait for the failover to end, or add the primary to ROTA_STORE"
    if isinstance(error, errors.QueryCanceled) and (table := _KEY_TABLE.search(error.diag.context or "")):
        key = "an order key" if table[1] == "order_line" else "a job key"
        return (
            f"another open transaction has submitted a job with {key} of this request: end that transaction, unless its commit "
            "waits for a standby, and try again"
        )
    if isinstance(error, errors.DiskFull):
        return f"the store cannot write: {line}; free some disk space"
    if isinstance(error, (TimeoutError, DeadlineError)):
        return "the store does not answer: its host may be overloaded, or a commit may wait for a standby"
    if isinstance(error, NoAnswerError):
        return f"{line}: Rota opens a new one"
    return f"the store cannot be reached: {line}; is Postgres running, and is ROTA_STORE right?"


def _first_line(error: Exception) -> str:
    return (str(error).strip() or type(error).__name__).splitlines()[0]


def _can_retry(error: Exception) -> bool:
    """Whether to try a transaction again at once."""
    return isinstance(error, (errors.DeadlockDetected, errors.SerializationFailure))


def day_is_missing(error: BaseException | None) -> bool:
    """Whether history has no table for a row's day. Does not use the error's text, which depends on the server's language."""
    if not isinstance(error, errors.CheckViolation):
        return False
    return error.diag.table_name == "history" and error.diag.constraint_name is None


class _Link:
    """The shared code of both links. The connection opens when needed, and closes if its state is in doubt."""

    _connection: Any = None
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
        return self._connection is not None and not self._connection.closed

    def _transact[T](self, txn: Transaction[T], deadline: float) -> Work[T]:
        self._may_commit = False
        try:
            return (yield from self._with_retries(txn, deadline))
        except Unreachable as error:
            error.unknown |= self._may_commit
            raise
        finally:
            if self._connection is not None:
                self._connection.watch.request = ""

    def _with_retries[T](self, txn: Transaction[T], deadline: float) -> Work[T]:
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

    def _was_deposed(self) -> Work[bool]:
        """Whether the last answer came from a former primary.

        Such a server still answers reads, but lacks everything written since the promotion.
        """
        if not self._hosts.several or not self._kept:
            return False
        if self._kind is AsyncConnection:
            yield asyncio.to_thread(self._hosts.survey)
        else:
            self._hosts.survey()
        return bool(self._connection.left)

    def _once[T](self, txn: Transaction[T], deadline: float) -> Work[T]:
        kept = self._kept
        connection = yield from self._open(deadline)
        autocommit = self._session.autocommit(txn)
        harmless, connection.committing = True, autocommit and self._hosts.several
        try:
            if autocommit:
                if kept and not txn.again and self._in_doubt():
                    yield connection.execute("", prepare=False)
                self._used_at, harmless = time.monotonic(), txn.again
                return (yield from self._autocommit(connection, txn))
            if self._session.pooled:
                yield connection.wait(connection.begin_lent(self._session.begin(txn).as_string()))
            else:
                yield connection.execute(self._session.begin(txn), prepare=False)
        except psycopg.OperationalError:
            # The connection may have been lost since its last use. Nothing has been written if the test or `begin` failed.
            if not kept or not harmless:
                raise
            yield from self._drop()
            self._may_commit = autocommit and txn.again  # such a statement was sent without a test
            return (yield from self._once(txn, deadline))
        value = yield from driving(self._cursors, txn.steps())
        connection.committing = True
        yield connection.execute("rollback" if txn.dry else "commit", prepare=False)
        return value

    def _in_doubt(self) -> bool:
        """Whether the connection may have been closed: it has been idle for long, or has data to read.

        Between two requests, a server sends data only when it closes the connection.
        """
        if time.monotonic() - self._used_at > IDLE_SECONDS:
            return True
        return bool(self._incoming.select(0))

    def _autocommit[T](self, connection: Any, txn: Transaction[T]) -> Work[T]:
        """Runs a transaction without a transaction block."""
        if (choices := self._session.planner_choices(txn)) is not None:
            yield connection.execute(choices, prepare=False)
        return (yield from driving(self._cursors, txn.steps()))

    def _open(self, deadline: float = math.inf) -> Work[Any]:
        """Opens the connection if necessary. Its waits end at `deadline`."""
        if self._kept and self._connection.left:
            yield from self._drop()
        if not self._kept:
            try:
                self._connection = yield from self._hosts.connect(self._kind, self._purpose, deadline, autocommit=True)
                self._connection.deadline = min(deadline, time.monotonic() + self._seconds)
                self._connection.watch.request = ""
                yield from self._hosts.examine(self._connection)
                self._session = Session(self._connection, self._purpose)
                self._cursors, self._incoming = Cursors(self._connection), Selector()
                self._incoming.register(self._connection.fileno(), selectors.EVENT_READ)
                if (setup := self._session.setup()) is not None:
                    yield self._connection.execute(setup, prepare=False)
            except (psycopg.Error, OSError) as error:
                yield from self._drop()
                raise translate(error) from error
            except BaseException:  # cancelled or interrupted before the connection was examined and set up
                yield from self._drop()
                raise
        self._connection.deadline, self._connection.committing = deadline, False
        return self._connection

    def _rollback(self) -> Work[None]:
        try:
            if self._kept:
                yield self._connection.execute("rollback", prepare=False)
        except psycopg.Error, OSError:
            yield from self._drop()

    def _drop(self) -> Work[None]:
        connection, self._connection = self._connection, None
        if connection is not None:
            yield connection.close()


class AsyncLink(_Link):
    """An asyncio connection for one purpose. Tasks can share it: their transactions run one after the other."""

    def __init__(self, hosts: Hosts, purpose: str, seconds: float = PATIENCE) -> None:
        super().__init__(hosts, purpose, seconds, AsyncConnection)
        self._turns = Turns()

    async def run[T](self, txn: Transaction[T]) -> T:
        deadline = min(txn.deadline, time.monotonic() + self._seconds)
        if not await self._turns.take(self._seconds):
            raise translate(TimeoutError())
        try:
            return await run_awaited(self._transact(txn, deadline))
        finally:
            self._turns.release()

    async def connection(self) -> AsyncConnection:
        """The connection, opened if necessary."""
        connection: AsyncConnection = await run_awaited(self._open())
        return connection

    async def close(self) -> None:
        await run_awaited(self._drop())


class Link(_Link):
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

    def connection(self) -> psycopg.Connection[Any]:
        """The connection, opened if necessary.

        From now on the caller may use it at any time, so the link no longer lends it to the watchdog (`lend`).
        """
        self._hosts.lenders.discard(self)
        with self._lock:
            connection: psycopg.Connection[Any] = run_now(self._open())
        return connection

    def lend(self, host: int, statements: bytes) -> list[PGresult] | None:
        """Runs statements for the watchdog, which checks silent connections, if a connection of its own is of no use.

        Returns None unless the link has an idle connection to this host that answers.
        """
        if self._process != os.getpid() or not self._lock.acquire(blocking=False):
            return None
        try:
            if not self._kept or self._connection.host != host:
                return None
            self._connection.deadline = time.monotonic() + ANSWER_SECONDS
            results: list[PGresult] = self._connection.wait(self._connection.ask(statements))
        except psycopg.Error, OSError:
            run_now(self._drop())
            return None
        finally:
            self._lock.release()
        return results

    def close(self) -> None:
        with self._lock:
            run_now(self._drop())


def driving[T](connection: Any, steps: Steps[T]) -> Work[T]:
    """Runs steps on a connection, or on its `Cursors`. The caller begins and ends the transaction."""
    try:
        query = next(steps)
        while True:
            cursor = yield connection.execute(query.sql, query.params)
            query = steps.send((yield cursor.fetchall()) if cursor.rownumber is not None else [])
    except StopIteration as done:
        value: T = done.value
        return value
    finally:
        steps.close()


class PlainRows:
    """Wraps a user's psycopg connection, to use rows as tuples, `%s` placeholders and Rota's converters."""

    def __init__(self, connection: psycopg.Connection[Any] | psycopg.AsyncConnection[Any]) -> None:
        if connection.pgconn.pipeline_status:
            raise UsageError(
                "the connection is in pipeline mode, but a submit needs its answers at once: submit after `with pipeline()`"
            )
        kind: Any = connection.cursor_factory
        if issubclass(kind, (psycopg.RawCursor, psycopg.AsyncRawCursor)):
            kind = psycopg.Cursor if isinstance(connection, psycopg.Connection) else psycopg.AsyncCursor
        self._cursor = kind(connection, row_factory=tuple_row)
        self._cursor._adapters = own_adapters()  # noqa: SLF001 - the public way registers them one by one, for each submit

    @property
    def autocommits(self) -> bool:
        """Whether a statement would commit at once."""
        connection = self._cursor.connection
        return bool(connection.autocommit and connection.pgconn.transaction_status == TransactionStatus.IDLE)

    @property
    def database(self) -> str | None:
        name: bytes = self._cursor.connection.pgconn.db
        return name.decode(errors="replace")

    @property
    def date_style(self) -> str | None:
        style: bytes | None = self._cursor.connection.pgconn.parameter_status(b"DateStyle")
        return None if style is None else style.decode()

    def execute(self, sql: Any, params: Any = None) -> Any:
        """Returns the same cursor for each statement, so read its rows before the next one."""
        return self._cursor.execute(sql, params)

    def command(self, sql: str) -> Any:
        """Runs a statement that has no parameters and no rows.

        Inside a transaction, it bypasses psycopg's cursor for speed.
        """
        connection = self._cursor.connection
        if (
            type(self._cursor) is not psycopg.Cursor
            or connection.pgconn.transaction_status != TransactionStatus.INTRANS
        ):
            return self.execute(sql)
        with connection.lock:
            connection.pgconn.send_query(sql.encode())
            results = connection.wait(generators.execute(connection.pgconn))
        for result in results:
            if result.status != ExecStatus.COMMAND_OK:
                raise errors.error_from_result(result, connection.info.encoding)
        return None
