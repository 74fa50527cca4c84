"""PostgresStore: all statements in one class, with links, engines and migrations."""

from __future__ import annotations

from contextlib import closing, suppress
from typing import TYPE_CHECKING, Any, TypeVar, cast

import psycopg
from psycopg import errors
from rota.sched.base.errors import StoreFault, Unreachable, UsageError
from rota.sched.base.ids import check_name
from rota.sched.base.masks import mask
from rota.sched.base.urls import shown, split_url
from rota.sched.model.edits import Update
from rota.sched.store.base import BaseStore
from rota.sched.store.common.forbid_commit import causes
from rota.sched.store.postgres.connections.forbid_commit import seal
from rota.sched.store.postgres.connections.hosts import Hosts, for_libpq
from rota.sched.store.postgres.connections.link import (
    AsyncLink,
    Link,
    PlainRows,
    day_is_missing,
    driving,
)
from rota.sched.store.postgres.connections.pooler_headroom import Headroom
from rota.sched.store.postgres.create_history_days import make_history
from rota.sched.store.postgres.jobs.access import Access
from rota.sched.store.postgres.jobs.admission import Admission
from rota.sched.store.postgres.jobs.backfill import Backfills
from rota.sched.store.postgres.jobs.begin_and_end import BeginAndEnd
from rota.sched.store.postgres.jobs.changes import Changes
from rota.sched.store.postgres.jobs.claim import Claims
from rota.sched.store.postgres.jobs.declarations import DeclaredSchedules
from rota.sched.store.postgres.jobs.fire_schedules import FireSchedules
from rota.sched.store.postgres.jobs.handlers import Handlers
from rota.sched.store.postgres.jobs.held import HeldRuns
from rota.sched.store.postgres.jobs.limits import Limits
from rota.sched.store.postgres.jobs.needs import Edges
from rota.sched.store.postgres.jobs.notifications import Listening
from rota.sched.store.postgres.jobs.redrive import DeadRuns
from rota.sched.store.postgres.jobs.submit import Submits
from rota.sched.store.postgres.reading.doctor import Doctor
from rota.sched.store.postgres.reading.latest_rows import Hints
from rota.sched.store.postgres.reading.lists import Reading
from rota.sched.store.postgres.reading.search_path import search_path_checks
from rota.sched.store.postgres.upkeep.events import EventOutbox
from rota.sched.store.postgres.upkeep.housekeeping import Housekeeping
from rota.sched.store.postgres.upkeep.members import Members
from rota.sched.store.postgres.upkeep.sweep import Sweep
from rota.sched.store.protocol import PATIENCE
from rota.sched.store.transaction import Transaction, apart, run_awaited, run_now

if TYPE_CHECKING:
    from collections.abc import Sequence
    from contextlib import AbstractContextManager

    import sqlalchemy as sa
    from rota.sched.base.ids import RunKey
    from rota.sched.model.attempts import End, Standing
    from rota.sched.model.edits import Change
    from rota.sched.store.base import Statements
    from rota.sched.store.common.waiters import Waiting
    from rota.sched.store.transaction import Steps
    from rota.sched.store.user_writes import Patience, Write
    from rota.sched.store.views import Check
    from sqlalchemy.ext.asyncio import AsyncConnection, AsyncEngine

T = TypeVar("T")

_CONTENDED = (errors.LockNotAvailable, errors.DeadlockDetected, errors.SerializationFailure)
_NO_DAY = "history had no table for today, because no scheduler has run for more than a week: try again"


class PostgresStore(
    Submits,
    Edges,
    Changes,
    HeldRuns,
    DeclaredSchedules,
    Claims,
    FireSchedules,
    Limits,
    Admission,
    BeginAndEnd,
    DeadRuns,
    Backfills,
    Handlers,
    Access,
    Listening,
    Members,
    Sweep,
    EventOutbox,
    Housekeeping,
    Reading,
    Hints,
    Doctor,
    BaseStore,
):
    """The PostgreSQL store. All its tables are in the schema `rota` of the database in the URL.

    Each base class is one part, in a file of its own. No part inherits from another: `jobs/shared.py` lists the calls between them.
    """

    dialect = "postgresql"

    def __init__(self, url: str) -> None:
        self.schedulers = {}
        scheme, _, rest = url.partition("://")
        try:
            split_url(url)  # first, so that no message takes a piece of a password for an option
            self.url = for_libpq(f"postgresql://{rest}")
            self._hosts = _hosts(url, self.url)
        except ValueError as error:
            expected = "expected postgresql://USER:PASSWORD@HOST:PORT/DATABASE"
            raise UsageError(f"store URL {shown(url)}: {expected}; {error}") from None
        self.masked_url = f"{scheme}://{mask(url).partition('://')[2]}"
        self._headroom = Headroom(self.link("headroom"))

    def link(self, purpose: str, seconds: float = PATIENCE) -> Link:
        """A new synchronous connection, opened at first use. It gives up a transaction after `seconds`."""
        return Link(self._hosts, purpose, seconds)

    def async_link(self, purpose: str, seconds: float = PATIENCE) -> AsyncLink:
        """The asyncio twin of `link`."""
        return AsyncLink(self._hosts, purpose, seconds)

    def engine(self, purpose: str, size: int) -> sa.Engine:
        """A pool of `size` connections for the transactions of handlers."""
        from rota.sched.store.postgres.connections import engines  # noqa: PLC0415 - importing sqlalchemy takes a quarter of a second

        return engines.engine(self._hosts, purpose, size)

    def async_engine(self, purpose: str, size: int) -> AsyncEngine:
        """The asyncio twin of `engine`."""
        from rota.sched.store.postgres.connections import engines  # noqa: PLC0415 - as above

        return engines.async_engine(self._hosts, purpose, size)

    def seal(self, connection: sa.Connection) -> AbstractContextManager[None]:
        """Keeps a handler from ending the transaction on `connection` (see `forbid_commit.py`)."""
        return seal(connection, self._headroom)

    def run_on(self, connection: object, txn: Transaction[T]) -> T:
        """Runs a transaction inside the caller's open transaction (see `borrowed.py`)."""
        from rota.sched.store.postgres.connections.borrowed import run_on  # noqa: PLC0415 - it imports sqlalchemy, as above

        try:
            return run_on(connection, txn, self.masked_url)
        except StoreFault as fault:
            self._add_day(fault.__cause__, fault)
        return run_on(connection, txn, self.masked_url)

    async def arun_on(self, connection: object, txn: Transaction[T]) -> T:
        """The asyncio twin of `run_on`."""
        from rota.sched.store.postgres.connections.borrowed import run_on_async  # noqa: PLC0415 - as above

        try:
            return await run_on_async(connection, txn, self.masked_url)
        except StoreFault as fault:
            self._add_day(fault.__cause__, fault)
        return await run_on_async(connection, txn, self.masked_url)

    def borrowed_change(self, target: str, change: Change[T]) -> Transaction[T]:
        """The change commits later, so it creates a new queue apart, and always tells the schedulers from which time to read."""
        txn = self.change(target, change)

        def steps() -> Steps[T]:
            if not isinstance(change, Update):
                return (yield from txn.steps())
            if isinstance(queue := change.parts.get("queue"), str):
                yield from self._add_queues_apart([check_name(queue, "queue")])
            edited: Any = yield from txn.steps()
            yield from self.wake_at_commit(edited.job_id)
            return cast("T", edited)

        return txn.with_steps(steps)

    def _add_day(self, cause: BaseException | None, error: Exception) -> None:
        """Creates the day of history that a statement on a borrowed connection has missed. Raises `error` if it had another cause."""
        if not day_is_missing(cause):
            raise error
        apart(self, make_history())

    def drive(self, connection: sa.Connection, txn: Transaction[T]) -> T:
        """Runs a transaction's statements inside the transaction that is open on `connection`."""
        if not connection.in_transaction():
            connection.begin()
        try:
            return run_now(driving(_rows(connection), txn.steps()))
        except errors.ReadOnlySqlTransaction:
            connection.invalidate()
            raise
        except errors.CheckViolation as error:
            self._add_day(error, error)
            raise Unreachable(_NO_DAY) from error

    async def adrive(self, connection: AsyncConnection, txn: Transaction[T]) -> T:
        """The asyncio twin of `drive`."""
        if not connection.in_transaction():
            await connection.begin()
        assert connection.sync_connection is not None
        try:
            return await run_awaited(driving(_rows(connection.sync_connection), txn.steps()))
        except errors.ReadOnlySqlTransaction:
            await connection.invalidate()
            raise
        except errors.CheckViolation as error:
            self._add_day(error, error)
            raise Unreachable(_NO_DAY) from error

    def complete(self, connection: sa.Connection, ends: Sequence[End], patience: Patience) -> dict[RunKey, Standing]:
        """Settles the ends of a group, and sets the time limits of its writes (see `user_writes.py`)."""
        from rota.sched.store.postgres.connections import user_writes  # noqa: PLC0415 - it imports sqlalchemy, as above

        driver: Any = connection.connection.driver_connection
        driver.execute(user_writes.before_completion(patience), prepare=False)
        refused = self.drive(connection, self.settle(ends))
        driver.execute(user_writes.before_writes(patience), prepare=False)
        return refused

    @staticmethod
    def between_runs(connection: sa.Connection) -> list[Write]:
        """The statements that undo what the writes of one run in a group have done to the session."""
        from rota.sched.store.postgres.connections import user_writes  # noqa: PLC0415 - as above

        return user_writes.between_runs(connection)

    @staticmethod
    def execute_writes(connection: sa.Connection, writes: Sequence[Write]) -> None:
        """Executes the statements of `ctx.write` in order. Raises WriteFailed."""
        from rota.sched.store.postgres.connections import user_writes  # noqa: PLC0415 - as above

        user_writes.execute_all(connection, writes)

    @staticmethod
    def is_contention(error: BaseException) -> bool:
        """Whether another transaction was in the way."""
        return any(isinstance(cause, _CONTENDED) for cause in causes(error))

    @staticmethod
    def outages(
        connection: sa.Connection | AsyncConnection | None = None, error: BaseException | None = None
    ) -> AbstractContextManager[None]:
        """Raises Unreachable if an error in the block was caused by an outage of the store (see `outages.py`)."""
        from rota.sched.store.postgres.connections.outages import outages  # noqa: PLC0415 - it imports sqlalchemy, as above

        return outages(connection, error)

    def migrate(self) -> str:
        """Upgrades the schema under a lock and returns its version. Idempotent."""
        from rota.sched.store.postgres.migrate import upgrade  # noqa: PLC0415 - as above

        version = upgrade(self.url)
        with closing(self.link("migrate")) as link:
            link.run(make_history())
        return version

    def side_effects(self) -> list[Check]:
        """Warnings about what Rota's schema does to the user's own tables."""
        with closing(self.link("migrate")) as link:
            return link.run(Transaction("search_path", search_path_checks, pinned=False, reads=True))

    @staticmethod
    def migration_sql() -> str:
        """The statements that `migrate` would run on an empty database."""
        from rota.sched.store.postgres.migrate import upgrade_sql  # noqa: PLC0415 - as above

        return upgrade_sql()

    def close(self) -> None:
        """Closes the store's own connection, if it has one. Callers close the links and engines that they opened."""
        self._headroom.close()


def _rows(connection: sa.Connection) -> PlainRows:
    """Rota's cursor on a connection of an engine. It stays with the connection, because it keeps its converters of values."""
    pooled_one: Any = connection.connection
    rows: PlainRows | None = pooled_one.info.get(PlainRows)
    if rows is None or pooled_one.driver_connection.pgconn.pipeline_status:  # a new one refuses that mode
        rows = pooled_one.info[PlainRows] = PlainRows(pooled_one.driver_connection)
    return rows


def _hosts(url: str, driver_url: str) -> Hosts:
    """Raises ValueError for a URL that cannot be used. Unlike libpq's errors, the message contains no part of the URL."""
    parts = split_url(url)
    with suppress(psycopg.Error, UnicodeError):
        if parts.path.strip("/"):
            return Hosts(driver_url)
    raise ValueError("its host, port, database or options cannot be read")


if TYPE_CHECKING:
    _: type[Statements] = PostgresStore  # mypy checks that no statement is missing
    _waiting: type[Waiting] = PostgresStore
