"""PostgresStore: the parts of the Postgres store, with its links, engines and migrations."""

from collections.abc import Sequence
from contextlib import AbstractContextManager, closing, suppress
from dataclasses import replace
from functools import partial
from typing import Any, cast

import psycopg
from psycopg import errors
from rota.sched.base.errors import StoreFault, Unreachable, UsageError
from rota.sched.base.ids import RunKey, check_name
from rota.sched.base.masks import mask
from rota.sched.base.urls import shown, split_url
from rota.sched.store.common.forbid_commit import causes
from rota.sched.store.first_use import with_parts
from rota.sched.store.postgres.connections.forbid_commit import seal
from rota.sched.store.postgres.connections.hosts import Hosts, for_libpq
from rota.sched.store.postgres.connections.link import (
    AsyncLink,
    Link,
    PlainRows,
    day_is_missing,
    driving,
)
from rota.sched.store.postgres.connections.listener import Listener
from rota.sched.store.postgres.connections.pooler_headroom import Headroom
from rota.sched.store.postgres.connections.watch_ends import EndWatcher
from rota.sched.store.postgres.create_history_days import make_history, prepare_history
from rota.sched.store.postgres.jobs import submit
from rota.sched.store.postgres.jobs.base import Base
from rota.sched.store.protocol import PATIENCE
from rota.sched.store.transaction import Query, Steps, Transaction, Work, apart, run_awaited, run_now
lazy import sqlalchemy as sa
lazy from rota.sched.model.attempts import End, Standing
lazy from rota.sched.model.edits import Change, Update
lazy from rota.sched.store.postgres.connections import engines, user_writes
lazy from rota.sched.store.postgres.connections.borrowed import run_on, run_on_async
lazy from rota.sched.store.postgres.connections.outages import outages
lazy from rota.sched.store.postgres.jobs.changes import wake_at_commit
lazy from rota.sched.store.postgres.migrate import upgrade, upgrade_sql
lazy from rota.sched.store.postgres.search_path import keep_search_path, search_path_checks
lazy from rota.sched.store.user_writes import Patience, Write
lazy from rota.sched.store.views import Check
lazy from sqlalchemy.ext.asyncio import AsyncConnection, AsyncEngine

_CONTENDED = (errors.LockNotAvailable, errors.DeadlockDetected, errors.SerializationFailure)
_NO_DAY = "history had no table for today, because no scheduler has run for more than a week: try again"


@with_parts(
    "rota.sched.store.postgres",
    "jobs.submit jobs.access jobs.handlers jobs.on_conflict jobs.order jobs.receipts jobs.find_job reading.lists upkeep.members"
    " jobs.needs jobs.steps jobs.start_signals jobs.changes jobs.held jobs.apply jobs.limits jobs.rates jobs.admission jobs.redrive"
    " jobs.backfill jobs.mailboxes jobs.streams jobs.begin_and_end jobs.earlier jobs.claim jobs.fire_schedules jobs.notifications"
    " reading.latest_rows reading.doctor upkeep.events upkeep.recipients upkeep.sweep upkeep.overdue upkeep.housekeeping",
)
class PostgresStore(Base):
    """The PostgreSQL store. All its tables are in the schema `rota` of the database in the URL.

    Most of its methods are the functions of the same names in its parts (docs/decisions/0032).
    """

    dialect = "postgresql"

    bounds_lock_waits = True

    def __init__(self, url: str) -> None:
        self.schedulers = {}
        scheme, _, rest = url.partition("://")
        try:
            split_url(url)  # first, so that no error message quotes part of a password as an option
            self.url = for_libpq(f"postgresql://{rest}")
            self._hosts = _hosts(url, self.url)
        except ValueError as error:
            expected = "expected postgresql://USER:PASSWORD@HOST:PORT/DATABASE"
            raise UsageError(f"store URL {shown(url)}: {expected}; {error}") from None
        self.masked_url = f"{scheme}://{mask(url).partition('://')[2]}"
        self._headroom = Headroom(self.link("headroom"))
        self.listener = Listener(partial(AsyncLink, self._hosts, "listen"))

    @property
    def pooled(self) -> bool:
        """Whether the latest connection has led to a pooler in transaction mode."""
        return self._hosts.pooled

    def link(self, purpose: str, seconds: float = PATIENCE) -> Link:
        return Link(self._hosts, purpose, seconds)

    def async_link(self, purpose: str, seconds: float = PATIENCE) -> AsyncLink:
        return AsyncLink(self._hosts, purpose, seconds)

    def without_lock_waits[T](self, txn: Transaction[T]) -> Transaction[T]:
        seconds = min(txn.lock_seconds, 0.1)

        def own_steps() -> Steps[T]:
            yield Query(f"set local lock_timeout = {seconds * 1000:.0f}")
            return (yield from txn.steps())

        return replace(txn, steps=own_steps, single=False, lock_seconds=seconds)

    def end_watcher(self) -> EndWatcher:
        return EndWatcher(lambda: self.link("wait"))

    def engine(self, purpose: str, size: int) -> sa.Engine:
        return engines.engine(self._hosts, purpose, size)

    def async_engine(self, purpose: str, size: int) -> AsyncEngine:
        return engines.async_engine(self._hosts, purpose, size)

    def seal(self, connection: sa.Connection) -> AbstractContextManager[None]:
        return seal(connection, self._headroom)

    def run_on[T](self, connection: object, txn: Transaction[T]) -> T:
        try:
            return run_on(connection, txn, self.masked_url)
        except StoreFault as fault:
            self._add_day(fault.__cause__, fault)
            if txn.last:
                raise Unreachable(_NO_DAY) from fault
        return run_on(connection, txn, self.masked_url)

    async def arun_on[T](self, connection: object, txn: Transaction[T]) -> T:
        try:
            return await run_on_async(connection, txn, self.masked_url)
        except StoreFault as fault:
            self._add_day(fault.__cause__, fault)
        return await run_on_async(connection, txn, self.masked_url)

    def borrowed_change[T](self, target: str, change: Change[T]) -> Transaction[T]:
        """Like `change`, for a caller's transaction that commits later.

        If an update names a new queue, that queue is created on a separate connection, because an uncommitted row would
        block its workers. Schedulers may have read past the job's due time by the commit, so the commit notifies them
        of the time from which to read again.
        """
        txn = self.change(target, change)

        def own_steps() -> Steps[T]:
            if not isinstance(change, Update):
                return (yield from txn.steps())
            if isinstance(queue := change.parts.get("queue"), str):
                yield from submit.add_queues_apart(self, [check_name(queue, "queue")])
            edited: Any = yield from txn.steps()
            yield from wake_at_commit(edited.job_id)
            return cast("T", edited)

        return txn.with_steps(own_steps)

    def _add_day(self, cause: BaseException | None, error: Exception) -> None:
        """Creates today's table of history, if its absence made a statement on a caller's connection fail.

        Otherwise raises `error`.
        """
        if not day_is_missing(cause):
            raise error
        apart(self, make_history())

    def drive[T](self, connection: sa.Connection, txn: Transaction[T]) -> T:
        return run_now(self._drive(connection, connection, txn))

    async def adrive[T](self, connection: AsyncConnection, txn: Transaction[T]) -> T:
        assert connection.sync_connection is not None
        return await run_awaited(self._drive(connection, connection.sync_connection, txn))

    def _drive[T](
        self, connection: sa.Connection | AsyncConnection, sync: sa.Connection, txn: Transaction[T]
    ) -> Work[T]:
        if not connection.in_transaction():
            yield connection.begin()
        try:
            return (yield from driving(_rows(sync), txn.steps()))
        except errors.ReadOnlySqlTransaction:
            yield connection.invalidate()
            raise
        except errors.CheckViolation as error:
            self._add_day(error, error)
            raise Unreachable(_NO_DAY) from error

    def complete(self, connection: sa.Connection, ends: Sequence[End], patience: Patience) -> dict[RunKey, Standing]:
        """Ends the runs whose `ctx.write` statements commit together, and sets the time limits of those writes."""
        driver: Any = connection.connection.driver_connection
        user_writes.command(driver, user_writes.before_completion(patience))
        refused = self.drive(connection, self.settle(ends))
        user_writes.command(driver, user_writes.before_writes(patience))
        return refused

    @staticmethod
    def between_runs(connection: sa.Connection) -> list[Write]:
        return user_writes.between_runs(connection)

    @staticmethod
    def execute_writes(connection: sa.Connection, writes: Sequence[Write]) -> None:
        user_writes.execute_all(connection, writes)

    @staticmethod
    def is_contention(error: BaseException) -> bool:
        return any(isinstance(cause, _CONTENDED) for cause in causes(error))

    @staticmethod
    def outages(
        connection: sa.Connection | AsyncConnection | None = None, error: BaseException | None = None
    ) -> AbstractContextManager[None]:
        return outages(connection, error)

    def migrate(self) -> str:
        version = upgrade(self.url)
        with closing(self.link("migrate")) as link:
            link.run(prepare_history())
        return version

    def keep_users_tables(self) -> str | None:
        with closing(self.link("migrate")) as link:
            return link.run(Transaction("search_path", keep_search_path, pinned=False))

    def side_effects(self) -> list[Check]:
        with closing(self.link("migrate")) as link:
            return link.run(Transaction("search_path", search_path_checks, pinned=False, reads=True))

    @staticmethod
    def migration_sql() -> str:
        return upgrade_sql()

    def close(self) -> None:
        self._headroom.close()


def _rows(connection: sa.Connection) -> PlainRows:
    """Rota's cursor on a connection of an engine.

    It is cached with the connection, so that it keeps its type converters.
    """
    pooled_one: Any = connection.connection
    rows: PlainRows | None = pooled_one.info.get(PlainRows)
    if rows is None or pooled_one.driver_connection.pgconn.pipeline_status:  # a new cursor refuses pipeline mode
        rows = pooled_one.info[PlainRows] = PlainRows(pooled_one.driver_connection)
    return rows


def _hosts(url: str, driver_url: str) -> Hosts:
    """Raises ValueError for a URL that cannot be used. Unlike libpq's errors, the message contains no part of the URL."""
    parts = split_url(url)
    with suppress(psycopg.Error, UnicodeError):
        if parts.path.strip("/"):
            return Hosts(driver_url)
    raise ValueError("its host, port, database or options cannot be read")
