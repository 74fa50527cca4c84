"""SqlStore: the parts of the SQL store, with its connections, engines and schema."""

import math
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import cache, cached_property
from typing import TYPE_CHECKING, Any

import sqlalchemy as sa
from rota.sched.base import extras
from rota.sched.base.errors import UsageError
from rota.sched.base.masks import mask
from rota.sched.store.common.changes import carry_out
from rota.sched.store.lazy_imports import method, static
from rota.sched.store.protocol import PATIENCE, Scheduling
from rota.sched.store.sql import (
    gap_locks,
)
from rota.sched.store.sql import tables as t
from rota.sched.store.sql.base import Base
from rota.sched.store.sql.borrowed import run_on, run_on_async
from rota.sched.store.sql.connection import (
    READS,
    AsyncSqlConnection,
    SqlConnection,
    drive,
    limit_connecting,
    note_writers,
)
from rota.sched.store.sql.drivers import MYSQL, Address
from rota.sched.store.sql.errors import is_contention, is_outage, translate, translated
from rota.sched.store.sql.forbid_commit import forbid_commit, free_lock
from rota.sched.store.sql.migrate import creation_sql, upgrade
from rota.sched.store.sql.mysql_session import leave_read_only, use_own_settings
from rota.sched.store.sql.mysql_watch import ProcessList, watch
from rota.sched.store.sql.user_variables import FAIL_IF_SET, RESTORE, execute_restoring
from rota.sched.store.user_writes import Patience, Write, execute_each
from sqlalchemy import exc
from sqlalchemy.ext.asyncio import AsyncConnection, AsyncEngine, create_async_engine
lazy from rota.sched.base.ids import RunKey
lazy from rota.sched.model.attempts import End, Standing
lazy from rota.sched.model.edits import Change
lazy from rota.sched.model.limits import LimitChange
lazy from rota.sched.store.common.limits.pauses import carry_out_limit
lazy from rota.sched.store.sql import (
    access,
    admission,
    apply,
    backfill,
    begin_and_end,
    calendars,
    changes,
    claim,
    erase,
    events,
    find_job,
    fire_schedules,
    handlers,
    heartbeats,
    held,
    housekeeping,
    limits,
    mailboxes,
    needs,
    notifications,
    on_cancel,
    on_conflict,
    order,
    overdue,
    reading,
    receipts,
    recipients,
    redrive,
    run_starts,
    start_signals,
    steps,
    streams,
    submit,
    sweep_dead_nodes,
    urgent,
)
lazy from rota.sched.store.transaction import Transaction
lazy from rota.sched.store.views import Row


class SqlStore(Base):
    """A store in SQLite, MariaDB or MySQL. Its tables begin with `rota_`."""

    durable = True
    """Whether a commit in SQLite survives a power failure. Only tests turn this off."""

    def __init__(self, url: str) -> None:
        self._address = Address(url)
        self._url, self.dialect = self._address.url, self._address.dialect
        self.masked_url = mask(url)

    # Connections.

    @cached_property
    def _engine(self) -> sa.Engine:
        """The engine for the schema."""
        if self._url.query.get("mode") == "memory":  # the database ends with its last connection
            return self._prepared(self._create(sa.create_engine, self.engine_options(1)))
        return self._with_watchdog(self._unpooled(), "migrate")

    @cached_property
    def _own_engine(self) -> sa.Engine:
        return self._with_watchdog(self._engine_with_deadline(), "connection")

    @cached_property
    def _process_list(self) -> ProcessList:
        return ProcessList(cache(self._engine_with_deadline))

    def _engine_with_deadline(self) -> sa.Engine:
        engine = self._unpooled()
        limit_connecting(engine)
        return engine

    def _unpooled(self) -> sa.Engine:
        """An engine that keeps no connection, so that a forked child finds none of its parent's."""
        options = {key: value for key, value in self.engine_options(1).items() if not key.startswith(("pool", "max_"))}
        engine = self._prepared(self._create(sa.create_engine, options | {"poolclass": sa.NullPool}))
        if self.dialect in MYSQL:
            use_own_settings(engine)
        return engine

    def _with_watchdog(self, engine: sa.Engine, purpose: str) -> sa.Engine:
        watch(engine, purpose, self._process_list)
        return engine

    def connection(self, purpose: str, seconds: float = PATIENCE) -> SqlConnection:
        del purpose
        return SqlConnection(self._own_engine, seconds)

    def async_connection(self, purpose: str, seconds: float = PATIENCE) -> AsyncSqlConnection:
        return AsyncSqlConnection(self.connection(purpose, seconds))

    def engine(self, purpose: str, size: int) -> sa.Engine:
        engine = self._with_watchdog(self._prepared(self._create(sa.create_engine, self._pool(size))), purpose)
        if self.dialect == "sqlite":
            note_writers(engine)
        return engine

    def async_engine(self, purpose: str, size: int) -> AsyncEngine:
        engine = self._create(create_async_engine, self._pool(size))
        self._with_watchdog(self._prepared(engine.sync_engine), purpose)
        return engine

    def _pool(self, size: int) -> dict[str, Any]:
        options = self.engine_options(size)
        if self.dialect == "sqlite":  # the authorizer in forbid_commit.py does not see cached statements
            options["connect_args"] = {**options.get("connect_args", {}), "cached_statements": 0}
        return options

    def _create[T](self, create: Callable[..., T], options: dict[str, Any]) -> T:
        """Raises UsageError if the engine needs a driver that is not installed."""
        is_async = create is create_async_engine
        if self._url.query.get("mode") == "memory":  # SQLAlchemy's default pools for it take no size
            options = {"poolclass": sa.AsyncAdaptedQueuePool if is_async else sa.QueuePool} | options
        try:
            return create(self._address.for_driver(asyncio=is_async), **options)
        except ModuleNotFoundError as error:
            if error.name in extras.modules("mysql"):
                raise extras.missing("a store in MariaDB or MySQL", "mysql") from error
            raise UsageError(
                f"store URL {self.masked_url}: its driver needs the module {error.name}: install it, or name another driver"
            ) from error

    def engine_options(self, size: int) -> dict[str, Any]:
        if self.dialect == "sqlite":
            # The driver would begin transactions only before the first write. `_begin` does it instead.
            connect = {"timeout": PATIENCE, "check_same_thread": False, "isolation_level": None}
            return {"pool_size": size, "max_overflow": 0, "connect_args": connect}
        return {"pool_size": size, "max_overflow": 0, "pool_pre_ping": True, "isolation_level": "READ COMMITTED"}

    def _prepared(self, engine: sa.Engine) -> sa.Engine:
        if self.dialect == "sqlite":
            sa.event.listen(engine, "connect", self._set_up)
            sa.event.listen(engine, "begin", _begin)
            sa.event.listen(engine, "invalidate", free_lock)
        if self._address.tls is not None:
            self._address.tls.apply(engine)
        if self.dialect in MYSQL:
            leave_read_only(engine)
        return engine

    def _set_up(self, connection: Any, _record: object) -> None:
        """Sets up a new SQLite connection. In the WAL mode, readers do not block the writer."""
        cursor = connection.cursor()
        cursor.execute("pragma journal_mode = wal")
        cursor.execute(f"pragma synchronous = {'full' if self.durable else 'off'}")
        cursor.close()

    def close(self) -> None:
        if "_engine" in vars(self):
            self._engine.dispose()

    # Transactions of handlers and callers.

    forbid_commit = staticmethod(forbid_commit)
    is_contention = staticmethod(is_contention)

    def run_on[T](self, connection: object, txn: Transaction[T]) -> T:
        return run_on(connection, txn, self.masked_url)

    async def arun_on[T](self, connection: object, txn: Transaction[T]) -> T:
        return await run_on_async(connection, txn, self.masked_url)

    def borrowed_change[T](self, target: str, change: Change[T]) -> Transaction[T]:
        """In MariaDB and MySQL, the change sees the latest state of its job, and locks no gap (see `gap_locks.py`)."""
        txn = self.change(target, change)
        if self.dialect not in MYSQL:
            return txn
        return txn.with_queries(lambda: carry_out(gap_locks.latest(self), target, change))

    def borrowed_limits(self, change: LimitChange) -> Transaction[list[Row]]:
        txn = self.limits(change)
        return (
            txn.with_queries(lambda: carry_out_limit(gap_locks.latest(self), change)) if self.dialect in MYSQL else txn
        )

    @staticmethod
    def between_runs(connection: sa.Connection) -> list[Write]:
        if connection.dialect.name not in MYSQL:
            return []
        return [FAIL_IF_SET if getattr(connection.dialect, "is_mariadb", False) else RESTORE]

    @staticmethod
    def execute_writes(connection: sa.Connection, writes: Sequence[Write]) -> None:
        (execute_restoring if writes and writes[-1] is RESTORE else execute_each)(connection, writes)

    @staticmethod
    def drive[T](connection: sa.Connection, txn: Transaction[T]) -> T:
        return drive(connection, txn.queries())

    async def adrive[T](self, connection: AsyncConnection, txn: Transaction[T]) -> T:
        return await connection.run_sync(self.drive, txn)

    def complete(self, connection: sa.Connection, ends: Sequence[End], patience: Patience) -> dict[RunKey, Standing]:
        """Stores the outcomes of a group of runs whose `ctx.write` statements commit together.

        In MariaDB and MySQL, it also limits how long these statements wait for a locked row or table.
        """
        if self.dialect in MYSQL:  # they count in whole seconds
            limits = "set innodb_lock_wait_timeout = %s, lock_wait_timeout = %s"
            connection.exec_driver_sql(limits, (math.ceil(patience.lock),) * 2)
        return self.drive(connection, self.settle(ends))

    @staticmethod
    @contextmanager
    def outages(
        connection: sa.Connection | AsyncConnection | None = None, error: BaseException | None = None
    ) -> Iterator[None]:
        lost = connection is not None and connection.invalidated  # otherwise `error` is from another database
        try:
            yield
        except exc.DBAPIError as raised:
            if is_outage(raised):
                raise translate(raised) from raised
            raise
        if lost and isinstance(error, exc.DBAPIError) and is_outage(error):
            raise translate(error) from error

    # The schema.

    def migrate(self) -> str:
        with translated():
            upgrade(self._engine)
        return str(t.VERSION)

    def migration_sql(self) -> str:
        return creation_sql(self._engine)

    # The methods that are functions in the store's modules. Each module is imported at its first use.

    submit = method(lambda: submit.submit)
    reserve_keys = method(lambda: submit.reserve_keys)

    access = static(lambda: access.access)
    unsubmittable = method(lambda: access.unsubmittable)
    permitted = static(lambda: access.permitted)

    write_handlers = method(lambda: handlers.write_handlers)
    write_declarations_of = static(lambda: handlers.write_declarations_of)
    live_workers = static(lambda: handlers.live_workers)
    known_handlers = static(lambda: handlers.known_handlers)
    clashes_now = method(lambda: handlers.clashes_now)
    announced = static(lambda: handlers.announced)
    no_such_queue = static(lambda: handlers.no_such_queue)
    has_queue = static(lambda: handlers.has_queue)

    replacements = static(lambda: on_conflict.replacements)
    replaced_by = static(lambda: on_conflict.replaced_by)
    is_stopped = static(lambda: on_conflict.is_stopped)
    lock_key = static(lambda: on_conflict.lock_key)
    free_key = static(lambda: on_conflict.free_key)
    has_future = static(lambda: on_conflict.has_future)
    is_there = static(lambda: on_conflict.is_there)
    note_replaced = static(lambda: on_conflict.note_replaced)
    note_runner = static(lambda: on_conflict.note_runner)
    runner = static(lambda: on_conflict.runner)
    note_former = static(lambda: on_conflict.note_former)
    key_holders = static(lambda: on_conflict.key_holders)
    lock_former_keys = static(lambda: on_conflict.lock_former_keys)
    give_key_back = method(lambda: on_conflict.give_key_back)

    lock_lines = method(lambda: order.lock_lines)
    add_line_entries = method(lambda: order.add_line_entries)
    line_entries_of = static(lambda: order.line_entries_of)
    revive_places = static(lambda: order.revive_places)
    lock_first_waiter = static(lambda: order.lock_first_waiter)
    after_ends = static(lambda: order.after_ends)
    leave_lines = static(lambda: order.leave_lines)
    note_lines = static(lambda: order.note_lines)
    lines_after = static(lambda: order.lines_after)
    first_jobs = static(lambda: order.first_jobs)
    drop_lines = static(lambda: order.drop_lines)
    count_places = static(lambda: order.count_places)
    dead_line_entries = static(lambda: order.dead_line_entries)

    read_receipt = static(lambda: receipts.read_receipt)
    keep_receipts = method(lambda: receipts.keep_receipts)

    jobs_named = static(lambda: find_job.jobs_named)
    jobs_with_key = method(lambda: find_job.jobs_with_key)
    tenant_of = static(lambda: find_job.tenant_of)
    jobs_between = static(lambda: find_job.jobs_between)

    jobs_of_tenant = static(lambda: access.jobs_of_tenant)
    find = method(lambda: reading.find)
    tenants = static(lambda: reading.tenants)
    rows = method(lambda: reading.rows)
    trends = method(lambda: reading.trends)
    status = method(lambda: reading.status)
    checkup = method(lambda: reading.checkup)

    join = method(lambda: heartbeats.join)
    live_nodes = static(lambda: heartbeats.live_nodes)
    figures = static(lambda: heartbeats.figures)
    beat = method(lambda: heartbeats.beat)
    leave = method(lambda: heartbeats.leave)
    identity = static(lambda: heartbeats.identity)

    with_edges = static(lambda: needs.with_edges)
    unfit = static(lambda: needs.unfit)
    edges_to = static(lambda: needs.edges_to)
    own_members = static(lambda: needs.own_members)
    cancelled_among = static(lambda: needs.cancelled_among)
    note_members_paused = static(lambda: needs.note_members_paused)
    paused_waiters = static(lambda: needs.paused_waiters)
    lock_edges = method(lambda: needs.lock_edges)
    add_edges = method(lambda: needs.add_edges)
    waiting_for = static(lambda: needs.waiting_for)
    first_open = method(lambda: needs.first_open)
    open_after = method(lambda: needs.open_after)
    lock_waiters = method(lambda: needs.lock_waiters)
    note_ends = static(lambda: needs.note_ends)
    note_blocked = static(lambda: needs.note_blocked)
    note_first = method(lambda: needs.note_first)
    still_open = static(lambda: needs.still_open)
    reopen = static(lambda: needs.reopen)
    release = method(lambda: needs.release)
    give_up = method(lambda: needs.give_up)
    member_rows = static(lambda: needs.member_rows)
    member_states = static(lambda: needs.member_states)
    states_of_all = static(lambda: needs.states_of_all)
    branches = static(lambda: needs.branches)
    await_end = method(lambda: needs.await_end)
    unchecked = method(lambda: needs.unchecked)
    checked = method(lambda: needs.checked)
    drop_edges = static(lambda: needs.drop_edges)

    steps_of = static(lambda: steps.steps_of)
    requests_of = static(lambda: steps.requests_of)
    lock_attempt = method(lambda: steps.lock_attempt)
    write_wait = static(lambda: steps.write_wait)
    calls_of = static(lambda: steps.calls_of)
    callers = static(lambda: steps.callers)
    wake_callers = method(lambda: steps.wake_callers)
    first_signals = static(lambda: steps.first_signals)
    add_waits = static(lambda: steps.add_waits)
    has_signals = static(lambda: steps.has_signals)
    move_signals = static(lambda: steps.move_signals)
    take_signal = static(lambda: steps.take_signal)
    add_signal = method(lambda: steps.add_signal)
    latest_steps = static(lambda: steps.latest_steps)
    forget_steps = static(lambda: steps.forget_steps)
    clear_expiry = static(lambda: steps.clear_expiry)
    newer_workers = static(lambda: steps.newer_workers)

    read_key = method(lambda: start_signals.read_key)
    write_key = method(lambda: start_signals.write_key)
    key_is_locked = static(lambda: start_signals.key_is_locked)
    unread_signals = static(lambda: start_signals.unread_signals)
    has_taken_signals = method(lambda: start_signals.has_taken_signals)
    pass_signals = method(lambda: start_signals.pass_signals)
    wake_run = method(lambda: start_signals.wake_run)
    revive_signals = static(lambda: start_signals.revive_signals)
    signalled_jobs = method(lambda: start_signals.signalled_jobs)
    lock_unbegun = method(lambda: start_signals.lock_unbegun)
    rewrite = static(lambda: start_signals.rewrite)

    cancel = method(lambda: changes.cancel)
    lock_idle = method(lambda: changes.lock_idle)
    end_idle = method(lambda: changes.end_idle)
    hasten = method(lambda: changes.hasten)
    lock_job = method(lambda: changes.lock_job)
    redefine = method(lambda: changes.redefine)
    add_run = method(lambda: changes.add_run)
    note = static(lambda: changes.note)
    wake = static(lambda: changes.wake)
    lock_pause = method(lambda: changes.lock_pause)
    write_pause = method(lambda: changes.write_pause)

    lock_pending = method(lambda: held.lock_pending)
    unclaim = method(lambda: held.unclaim)
    write_held = method(lambda: held.write_held)
    note_pause = method(lambda: held.note_pause)
    inherit = method(lambda: held.inherit)

    lock_declarations = method(lambda: apply.lock_declarations)
    declared_jobs = static(lambda: apply.declared_jobs)
    declaring_workers = method(lambda: apply.declaring_workers)
    declarations = static(lambda: apply.declarations)
    write_declarations = static(lambda: apply.write_declarations)
    former_jobs = static(lambda: apply.former_jobs)
    end_schedule = method(lambda: apply.end_schedule)

    clock = method(lambda: limits.clock)
    lock_limits = method(lambda: limits.lock_limits)
    known_limits = static(lambda: limits.known_limits)
    named_limits = static(lambda: limits.named_limits)
    write_limits = method(lambda: limits.write_limits)
    withdraw = method(lambda: limits.withdraw)
    renewal = static(lambda: limits.renewal)
    note_renewal = static(lambda: limits.note_renewal)
    renew_gates = method(lambda: limits.renew_gates)
    outdated = method(lambda: limits.outdated)

    occupied = static(lambda: admission.occupied)
    free_jobs = method(lambda: admission.free_jobs)
    ahead = static(lambda: admission.ahead)
    held_groups = static(lambda: admission.held_groups)
    held_between = static(lambda: admission.held_between)
    held_in = static(lambda: admission.held_in)
    cost_arguments = static(lambda: admission.cost_arguments)
    withdraw_groups = method(lambda: admission.withdraw_groups)
    next_starts = method(lambda: admission.next_starts)

    urgent_lanes = method(lambda: urgent.urgent_lanes)
    urgent_rooms = method(lambda: urgent.urgent_rooms)
    urgent_groups = static(lambda: urgent.urgent_groups)

    react = method(lambda: redrive.react)
    redrive = method(lambda: redrive.redrive)
    discard = method(lambda: redrive.discard)
    count_dead = method(lambda: redrive.count_dead)
    next_dead = static(lambda: redrive.next_dead)
    named_dead = method(lambda: redrive.named_dead)
    place_of = method(lambda: redrive.place_of)

    add_clean_ups = method(lambda: on_cancel.add_clean_ups)

    recorded = static(lambda: backfill.recorded)
    kept_seconds = static(lambda: backfill.kept_seconds)
    add_fills = method(lambda: backfill.add_fills)

    keep_mailbox = method(lambda: mailboxes.keep_mailbox)
    drop_mailbox = static(lambda: mailboxes.drop_mailbox)
    post = method(lambda: mailboxes.post)
    take_messages = method(lambda: mailboxes.take_messages)
    count_messages = method(lambda: mailboxes.count_messages)
    queue_length = method(lambda: handlers.queue_length)
    note_starts = static(lambda: run_starts.note_starts)
    has_started = static(lambda: run_starts.has_started)

    append_entries = method(lambda: streams.append_entries)
    stream_totals = method(lambda: streams.stream_totals)
    stream_entries = static(lambda: streams.stream_entries)
    stream_pages = static(lambda: streams.stream_pages)

    earlier_runs = method(lambda: begin_and_end.earlier_runs)
    begin = method(lambda: begin_and_end.begin)
    lock_starts = method(lambda: begin_and_end.lock_starts)
    write_starts = static(lambda: begin_and_end.write_starts)
    keep_starts = static(lambda: begin_and_end.keep_starts)
    latest_starts = method(lambda: begin_and_end.latest_starts)
    settle = method(lambda: begin_and_end.settle)
    compare = method(lambda: begin_and_end.compare)

    claim = method(lambda: claim.claim)
    next_due = static(lambda: claim.next_due)

    fire = method(lambda: fire_schedules.fire)
    settle_ticks = method(lambda: fire_schedules.settle_ticks)

    listen = method(lambda: notifications.listen)

    events = method(lambda: events.events)
    next_events = static(lambda: events.next_events)

    keep_recipients = method(lambda: recipients.keep_recipients)
    due_recipients = method(lambda: recipients.due_recipients)

    sweep = method(lambda: sweep_dead_nodes.sweep)
    redispatch = method(lambda: sweep_dead_nodes.redispatch)

    lock_expected = method(lambda: overdue.lock_expected)
    expecting = static(lambda: overdue.expecting)
    write_expected = static(lambda: overdue.write_expected)
    add_overdue_events = method(lambda: overdue.add_overdue_events)

    ends_apart = False

    def skipping_locked(self, *, shared: bool = False) -> str:  # noqa: ARG002 - this store replaces a row to change it
        return "" if self.dialect == "sqlite" else " for update skip locked"

    @staticmethod
    def policy_field(name: str) -> str:
        return f"case when json_valid(policy) then json_extract(policy, '$.{name}') end"

    lock_calendars = static(lambda: calendars.lock_calendars)
    write_calendar = method(lambda: calendars.write_calendar)
    used_calendars = static(lambda: calendars.used_calendars)
    cursors_of = static(lambda: calendars.cursors_of)
    move_cursors = method(lambda: calendars.move_cursors)

    prefix = "rota_"
    tables = static(lambda: erase.tables)
    query = static(lambda: erase.query)
    drop_guards = static(lambda: erase.drop_guards)
    unname_messages = static(lambda: erase.unname_messages)

    run_housekeeping = method(lambda: housekeeping.run_housekeeping)


if TYPE_CHECKING:
    _checked: type[Scheduling] = SqlStore


def _begin(connection: sa.Connection) -> None:
    """Begins an SQLite transaction with the write lock, unless it only reads. Taking the lock later could fail."""
    connection.exec_driver_sql("begin" if connection.info.get(READS) else "begin immediate")
