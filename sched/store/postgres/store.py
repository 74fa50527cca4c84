"""PostgresStore: the parts of the Postgres store, with its connections, engines and migrations."""

from collections.abc import Sequence
from contextlib import AbstractContextManager, closing, suppress
from dataclasses import replace
from functools import cached_property, partial
from typing import TYPE_CHECKING, Any, cast

import psycopg
from psycopg import errors
from rota.sched.base.errors import StoreFault, Unreachable, UsageError
from rota.sched.base.ids import RunKey, check_name
from rota.sched.base.masks import mask
from rota.sched.base.urls import direct_url, shown, split_url
from rota.sched.store.common.forbid_commit import causes
from rota.sched.store.lazy_imports import method, static
from rota.sched.store.postgres.base import Base
from rota.sched.store.postgres.connections.connection import AsyncPostgresConnection, PostgresConnection, driving
from rota.sched.store.postgres.connections.direct import ListenConnection, check_direct
from rota.sched.store.postgres.connections.errors import day_is_missing
from rota.sched.store.postgres.connections.forbid_commit import forbid_commit
from rota.sched.store.postgres.connections.hosts import Hosts, for_libpq
from rota.sched.store.postgres.connections.listener import Listener
from rota.sched.store.postgres.connections.plain_rows import PlainRows
from rota.sched.store.postgres.connections.pooler_headroom import Headroom
from rota.sched.store.postgres.connections.watch_ends import EndWatcher
from rota.sched.store.postgres.create_history_days import make_history, prepare_history
from rota.sched.store.postgres.jobs import submit
from rota.sched.store.protocol import PATIENCE
from rota.sched.store.transaction import Queries, Query, SyncOrAsync, Transaction, apart, run_awaited, run_now
lazy import sqlalchemy as sa
lazy from rota.sched.model.attempts import End, Standing
lazy from rota.sched.model.edits import Change, Resume, Update
lazy from rota.sched.model.limits import LimitChange
lazy from rota.sched.store.lane_store import LaneStore
lazy from rota.sched.store.postgres import access, handlers, notifications
lazy from rota.sched.store.postgres.connections import engines, user_writes
lazy from rota.sched.store.postgres.connections.borrowed import run_on, run_on_async
lazy from rota.sched.store.postgres.connections.outages import outages
lazy from rota.sched.store.postgres.hosted import mailboxes, run_starts
lazy from rota.sched.store.postgres.jobs import changes, erase, find_job, needs, on_conflict, order
lazy from rota.sched.store.postgres.jobs.changes import wake_at_commit
lazy from rota.sched.store.postgres.limits import admission, held, limits, rates
lazy from rota.sched.store.postgres.migrate import upgrade, upgrade_sql
lazy from rota.sched.store.postgres.reading import doctor, lists, names
lazy from rota.sched.store.postgres.runs import begin_and_end, claim, overtaking, receipts, redrive, urgent
lazy from rota.sched.store.postgres.schedules import apply, backfill, calendars, fire_schedules
lazy from rota.sched.store.postgres.search_path import keep_search_path, search_path_checks
lazy from rota.sched.store.postgres.steps import start_signals, steps, streams
lazy from rota.sched.store.postgres.upkeep import (
    events,
    heartbeats,
    housekeeping,
    overdue,
    recipients,
    sweep_dead_nodes,
)
lazy from rota.sched.store.user_writes import Patience, Write
lazy from rota.sched.store.views import Check, Row
lazy from sqlalchemy.ext.asyncio import AsyncConnection, AsyncEngine

_CONTENDED = (errors.LockNotAvailable, errors.DeadlockDetected, errors.SerializationFailure)
_NO_DAY = "history had no table for today, because no scheduler has run for more than a week: try again"


class PostgresStore(Base):
    """The PostgreSQL store. All its tables are in the schema `rota` of the database in the URL."""

    dialect = "postgresql"

    bounds_lock_waits = has_lanes = True

    def __init__(self, url: str, direct: str = "") -> None:
        self.url, self._hosts = _parse(url, "store URL")
        self.masked_url = f"{url.partition('://')[0]}://{mask(url).partition('://')[2]}"
        self._direct_url = direct or direct_url()
        self._headroom = Headroom(self.connection("headroom"))
        self.listener = Listener(partial(self._listen_connection, AsyncPostgresConnection, "listen"))

    @cached_property
    def _direct(self) -> Hosts | None:
        """The hosts of ROTA_STORE_DIRECT. Raises UsageError for an invalid URL, which concerns only those who listen."""
        return _parse(self._direct_url, "ROTA_STORE_DIRECT")[1] if self._direct_url else None

    def _listen_connection(
        self, kind: type[PostgresConnection | AsyncPostgresConnection], purpose: str
    ) -> ListenConnection:
        return ListenConnection(kind(self._hosts, purpose), self._direct and kind(self._direct, purpose))

    def check_direct(self) -> Check | None:
        try:
            hosts = self._direct
        except UsageError as error:
            return Check("notifications", "failed", str(error), "correct it, or unset it")
        return (
            check_direct(self.connection("check"), PostgresConnection(hosts, "check"), mask(self._direct_url))
            if hosts
            else None
        )

    @property
    def deaf(self) -> bool:
        """Whether a pooler keeps notifications from this process."""
        return self.pooled and not self._direct_url

    @property
    def pooled(self) -> bool:
        """Whether the latest connection has led to a pooler in transaction mode."""
        return self._hosts.pooled

    def connection(self, purpose: str, seconds: float = PATIENCE) -> PostgresConnection:
        return PostgresConnection(self._hosts, purpose, seconds)

    def async_connection(self, purpose: str, seconds: float = PATIENCE) -> AsyncPostgresConnection:
        return AsyncPostgresConnection(self._hosts, purpose, seconds)

    def without_lock_waits[T](self, txn: Transaction[T]) -> Transaction[T]:
        seconds = min(txn.lock_seconds, 0.1)

        def own_queries() -> Queries[T]:
            yield Query(f"set local lock_timeout = {seconds * 1000:.0f}")
            return (yield from txn.queries())

        return replace(txn, queries=own_queries, single=False, lock_seconds=seconds)

    def end_watcher(self) -> EndWatcher:
        return EndWatcher(partial(self._listen_connection, PostgresConnection, "wait"))

    def engine(self, purpose: str, size: int) -> sa.Engine:
        return engines.engine(self._hosts, purpose, size)

    def async_engine(self, purpose: str, size: int) -> AsyncEngine:
        return engines.async_engine(self._hosts, purpose, size)

    def forbid_commit(self, connection: sa.Connection) -> AbstractContextManager[None]:
        return forbid_commit(connection, self._headroom)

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

        def own_queries() -> Queries[T]:
            if isinstance(change, Update) and isinstance(queue := change.parts.get("queue"), str):
                yield from submit.add_queues_apart(self, [check_name(queue, "queue")])
            done: Any = yield from txn.queries()
            if isinstance(change, Update):
                yield from wake_at_commit(done.job_id)
            elif isinstance(change, Resume):
                yield from wake_at_commit(None if change.queue else done.id)
            return cast("T", done)

        return txn.with_queries(own_queries)

    def borrowed_limits(self, change: LimitChange) -> Transaction[list[Row]]:
        txn = self.limits(change)

        def own_queries() -> Queries[list[Row]]:
            yield from wake_at_commit(None)  # for the runs that the change makes ready
            return (yield from txn.queries())

        return txn.with_queries(own_queries)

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
    ) -> SyncOrAsync[T]:
        if not connection.in_transaction():
            yield connection.begin()
        try:
            return (yield from driving(_rows(sync), txn.queries()))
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
        with closing(self.connection("migrate")) as connection:
            connection.run(prepare_history())
        return version

    def keep_users_tables(self) -> str | None:
        with closing(self.connection("migrate")) as connection:
            return connection.run(Transaction("search_path", keep_search_path, use_indexes=False))

    def side_effects(self) -> list[Check]:
        with closing(self.connection("migrate")) as connection:
            return connection.run(Transaction("search_path", search_path_checks, use_indexes=False, reads=True))

    @staticmethod
    def migration_sql() -> str:
        return upgrade_sql()

    def close(self) -> None:
        self._headroom.close()

    # The methods that are functions in the store's modules. Each module is imported at its first use.

    submit = method(lambda: submit.submit)
    reserve_keys = static(lambda: submit.reserve_keys)

    access = static(lambda: access.access)
    unsubmittable = method(lambda: access.unsubmittable)
    permitted = static(lambda: access.permitted)

    write_handlers = static(lambda: handlers.write_handlers)
    write_declarations_of = static(lambda: handlers.write_declarations_of)
    live_workers = static(lambda: handlers.live_workers)
    known_handlers = static(lambda: handlers.known_handlers)
    no_such_queue = static(lambda: handlers.no_such_queue)
    clashes_now = static(lambda: handlers.clashes_now)
    announced = static(lambda: handlers.announced)

    is_stopped = static(lambda: on_conflict.is_stopped)
    lock_key = static(lambda: on_conflict.lock_key)
    free_key = static(lambda: on_conflict.free_key)
    has_future = static(lambda: on_conflict.has_future)
    is_there = static(lambda: on_conflict.is_there)
    note_replaced = static(lambda: on_conflict.note_replaced)
    replacements = static(lambda: on_conflict.replacements)
    replaced_by = static(lambda: on_conflict.replaced_by)
    note_runner = static(lambda: on_conflict.note_runner)
    runner = static(lambda: on_conflict.runner)
    note_former = static(lambda: on_conflict.note_former)
    key_holders = static(lambda: on_conflict.key_holders)
    lock_former_keys = static(lambda: on_conflict.lock_former_keys)
    give_key_back = static(lambda: on_conflict.give_key_back)

    lock_lines = static(lambda: order.lock_lines)
    add_line_entries = static(lambda: order.add_line_entries)
    line_entries_of = static(lambda: order.line_entries_of)
    revive_places = static(lambda: order.revive_places)
    lock_first_waiter = static(lambda: order.lock_first_waiter)
    leave_lines = static(lambda: order.leave_lines)
    note_lines = static(lambda: order.note_lines)
    lines_after = static(lambda: order.lines_after)
    first_jobs = static(lambda: order.first_jobs)
    drop_lines = static(lambda: order.drop_lines)
    count_places = static(lambda: order.count_places)
    dead_line_entries = static(lambda: order.dead_line_entries)

    read_receipt = static(lambda: receipts.read_receipt)
    keep_receipts = static(lambda: receipts.keep_receipts)

    jobs_named = static(lambda: find_job.jobs_named)
    jobs_with_key = static(lambda: find_job.jobs_with_key)
    tenant_of = static(lambda: find_job.tenant_of)
    jobs_between = static(lambda: find_job.jobs_between)

    jobs_of_tenant = static(lambda: access.jobs_of_tenant)
    find = method(lambda: lists.find)
    trends = static(lambda: lists.trends)
    status = method(lambda: lists.status)
    rows = static(lambda: lists.rows)

    figures = static(lambda: heartbeats.figures)
    live_nodes = static(lambda: heartbeats.live_nodes)
    join = static(lambda: heartbeats.join)
    beat = static(lambda: heartbeats.beat)
    leave = method(lambda: heartbeats.leave)
    identity = static(lambda: heartbeats.identity)

    with_edges = static(lambda: needs.with_edges)
    unfit = static(lambda: needs.unfit)
    edges_to = static(lambda: needs.edges_to)
    own_members = static(lambda: needs.own_members)
    cancelled_among = static(lambda: needs.cancelled_among)
    note_members_paused = static(lambda: needs.note_members_paused)
    paused_waiters = static(lambda: needs.paused_waiters)
    lock_edges = static(lambda: needs.lock_edges)
    add_edges = static(lambda: needs.add_edges)
    waiting_for = static(lambda: needs.waiting_for)
    first_open = static(lambda: needs.first_open)
    open_after = static(lambda: needs.open_after)
    lock_waiters = static(lambda: needs.lock_waiters)
    note_ends = static(lambda: needs.note_ends)
    note_blocked = static(lambda: needs.note_blocked)
    note_first = static(lambda: needs.note_first)
    still_open = static(lambda: needs.still_open)
    reopen = static(lambda: needs.reopen)
    release = static(lambda: needs.release)
    give_up = static(lambda: needs.give_up)
    member_rows = static(lambda: needs.member_rows)
    member_states = static(lambda: needs.member_states)
    states_of_all = static(lambda: needs.states_of_all)
    branches = static(lambda: needs.branches)
    await_end = static(lambda: needs.await_end)
    unchecked = static(lambda: needs.unchecked)
    checked = static(lambda: needs.checked)
    drop_edges = static(lambda: needs.drop_edges)

    steps_of = static(lambda: steps.steps_of)
    requests_of = static(lambda: steps.requests_of)
    lock_attempt = static(lambda: steps.lock_attempt)
    write_wait = static(lambda: steps.write_wait)
    calls_of = static(lambda: steps.calls_of)
    callers = static(lambda: steps.callers)
    wake_callers = static(lambda: steps.wake_callers)
    first_signals = static(lambda: steps.first_signals)
    add_waits = static(lambda: steps.add_waits)
    has_signals = static(lambda: steps.has_signals)
    move_signals = static(lambda: steps.move_signals)
    take_signal = static(lambda: steps.take_signal)
    add_signal = static(lambda: steps.add_signal)
    latest_steps = static(lambda: steps.latest_steps)
    forget_steps = static(lambda: steps.forget_steps)
    clear_expiry = static(lambda: steps.clear_expiry)
    newer_workers = static(lambda: steps.newer_workers)

    read_key = static(lambda: start_signals.read_key)
    write_key = static(lambda: start_signals.write_key)
    key_is_locked = static(lambda: start_signals.key_is_locked)
    unread_signals = static(lambda: start_signals.unread_signals)
    has_taken_signals = static(lambda: start_signals.has_taken_signals)
    pass_signals = static(lambda: start_signals.pass_signals)
    wake_run = static(lambda: start_signals.wake_run)
    revive_signals = static(lambda: start_signals.revive_signals)
    signalled_jobs = static(lambda: start_signals.signalled_jobs)
    lock_unbegun = static(lambda: start_signals.lock_unbegun)
    rewrite = static(lambda: start_signals.rewrite)

    cancel = static(lambda: changes.cancel)
    lock_idle = static(lambda: changes.lock_idle)
    end_idle = static(lambda: changes.end_idle)
    lock_job = static(lambda: changes.lock_job)
    redefine = static(lambda: changes.redefine)
    add_run = static(lambda: changes.add_run)
    hasten = static(lambda: changes.hasten)
    note = static(lambda: changes.note)
    wake = static(lambda: changes.wake)
    lock_pause = static(lambda: changes.lock_pause)
    write_pause = static(lambda: changes.write_pause)

    lock_pending = static(lambda: held.lock_pending)
    unclaim = static(lambda: held.unclaim)
    write_held = static(lambda: held.write_held)
    note_pause = static(lambda: held.note_pause)
    inherit = static(lambda: held.inherit)

    lock_declarations = static(lambda: apply.lock_declarations)
    declared_jobs = static(lambda: apply.declared_jobs)
    declaring_workers = static(lambda: apply.declaring_workers)
    declarations = static(lambda: apply.declarations)
    write_declarations = static(lambda: apply.write_declarations)
    former_jobs = static(lambda: apply.former_jobs)
    end_schedule = static(lambda: apply.end_schedule)

    clock = static(lambda: limits.clock)
    lock_limits = static(lambda: limits.lock_limits)
    known_limits = static(lambda: limits.known_limits)
    named_limits = static(lambda: limits.named_limits)
    write_limits = static(lambda: limits.write_limits)
    withdraw = static(lambda: limits.withdraw)
    renewal = static(lambda: limits.renewal)
    note_renewal = static(lambda: limits.note_renewal)
    renew_gates = static(lambda: limits.renew_gates)
    outdated = static(lambda: limits.outdated)

    latest_starts = static(lambda: rates.latest_starts)
    lock_starts = static(lambda: rates.lock_starts)
    write_starts = static(lambda: rates.write_starts)
    keep_starts = static(lambda: rates.keep_starts)

    occupied = static(lambda: admission.occupied)
    held_groups = static(lambda: admission.held_groups)
    held_between = static(lambda: admission.held_between)
    held_in = static(lambda: admission.held_in)
    cost_arguments = static(lambda: admission.cost_arguments)
    withdraw_groups = static(lambda: admission.withdraw_groups)
    ahead = static(lambda: admission.ahead)
    free_jobs = static(lambda: admission.free_jobs)
    admit = method(lambda: admission.admit)

    redrive = method(lambda: redrive.redrive)
    discard = method(lambda: redrive.discard)
    count_dead = static(lambda: redrive.count_dead)
    next_dead = static(lambda: redrive.next_dead)
    named_dead = static(lambda: redrive.named_dead)
    place_of = static(lambda: redrive.place_of)
    has_queue = static(lambda: redrive.has_queue)

    recorded = static(lambda: backfill.recorded)
    kept_seconds = static(lambda: backfill.kept_seconds)
    add_fills = static(lambda: backfill.add_fills)

    keep_mailbox = static(lambda: mailboxes.keep_mailbox)
    drop_mailbox = static(lambda: mailboxes.drop_mailbox)
    post = static(lambda: mailboxes.post)
    take_messages = static(lambda: mailboxes.take_messages)
    count_messages = static(lambda: mailboxes.count_messages)
    used_keys = static(lambda: find_job.used_keys)
    queue_length = static(lambda: handlers.queue_length)
    note_starts = static(lambda: run_starts.note_starts)
    has_started = static(lambda: run_starts.has_started)

    append_entries = static(lambda: streams.append_entries)
    stream_totals = static(lambda: streams.stream_totals)
    stream_entries = static(lambda: streams.stream_entries)
    stream_pages = static(lambda: streams.stream_pages)

    begin = method(lambda: begin_and_end.begin)
    settle = method(lambda: begin_and_end.settle)
    holds = static(lambda: begin_and_end.holds)
    compare = static(lambda: begin_and_end.compare)

    earlier_runs = static(lambda: overtaking.earlier_runs)

    give_turns = static(lambda: claim.give_turns)
    probe = static(lambda: claim.probe)
    poll = static(lambda: claim.poll)
    take_jobs = static(lambda: claim.take_jobs)
    take_ready = static(lambda: claim.take_ready)
    take_urgent = static(lambda: claim.take_urgent)

    urgent_lanes = static(lambda: urgent.urgent_lanes)
    urgent_rooms = static(lambda: urgent.urgent_rooms)
    urgent_groups = static(lambda: urgent.urgent_groups)

    advance_schedules = method(lambda: fire_schedules.advance_schedules)
    advance_urgent = method(lambda: fire_schedules.advance_urgent)
    settle_ticks = method(lambda: fire_schedules.settle_ticks)

    follow = method(lambda: notifications.follow)

    tenants = static(lambda: names.tenants)
    keys_of = static(lambda: names.keys_of)

    checkup = method(lambda: doctor.checkup)

    events = static(lambda: events.events)
    next_events = static(lambda: events.next_events)

    keep_recipients = static(lambda: recipients.keep_recipients)
    due_recipients = static(lambda: recipients.due_recipients)

    sweep = method(lambda: sweep_dead_nodes.sweep)
    redispatch = static(lambda: sweep_dead_nodes.redispatch)

    lock_expected = static(lambda: overdue.lock_expected)
    expecting = static(lambda: overdue.expecting)
    write_expected = static(lambda: overdue.write_expected)
    add_overdue_events = static(lambda: overdue.add_overdue_events)

    ends_apart = True
    numbers = static(lambda: events.numbers)

    @staticmethod
    def skipping_locked(*, shared: bool = False) -> str:
        return f" for {'key share' if shared else 'update'} skip locked"

    @staticmethod
    def policy_field(name: str) -> str:
        return f"cast(policy -> '{name}' as text)"

    lock_calendars = static(lambda: calendars.lock_calendars)
    write_calendar = static(lambda: calendars.write_calendar)
    used_calendars = static(lambda: calendars.used_calendars)
    cursors_of = static(lambda: calendars.cursors_of)
    move_cursors = static(lambda: calendars.move_cursors)

    prefix = "rota."
    tables = static(lambda: erase.tables)
    query = static(lambda: erase.query)
    drop_guards = static(lambda: erase.drop_guards)
    unname_messages = static(lambda: erase.unname_messages)

    run_housekeeping = method(lambda: housekeeping.run_housekeeping)


if TYPE_CHECKING:
    _checked: type[LaneStore] = PostgresStore


def _rows(connection: sa.Connection) -> PlainRows:
    """Rota's cursor on a connection of an engine.

    It is cached with the connection, so that it keeps its type converters.
    """
    pooled_one: Any = connection.connection
    rows: PlainRows | None = pooled_one.info.get(PlainRows)
    if rows is None or pooled_one.driver_connection.pgconn.pipeline_status:  # a new cursor refuses pipeline mode
        rows = pooled_one.info[PlainRows] = PlainRows(pooled_one.driver_connection)
    return rows


def _parse(url: str, what: str) -> tuple[str, Hosts]:
    """Returns a URL in libpq's form, and its hosts. Raises UsageError, which calls the URL `what`."""
    try:
        split_url(url)  # first, so that no error message quotes part of a password as an option
        driver_url = for_libpq(f"postgresql://{url.partition('://')[2]}")
        return driver_url, _hosts(url, driver_url)
    except ValueError as error:
        expected = "expected postgresql://USER:PASSWORD@HOST:PORT/DATABASE"
        raise UsageError(f"{what} {shown(url)}: {expected}; {error}") from None


def _hosts(url: str, driver_url: str) -> Hosts:
    """Raises ValueError for a URL that cannot be used. Unlike libpq's errors, the message contains no part of the URL."""
    parts = split_url(url)
    if url.partition("://")[0].partition("+")[0] not in {"postgresql", "postgres"}:
        raise ValueError("it has another scheme")
    with suppress(psycopg.Error, UnicodeError):
        if parts.path.strip("/"):
            return Hosts(driver_url)
    raise ValueError("its host, port, database or options cannot be read")
