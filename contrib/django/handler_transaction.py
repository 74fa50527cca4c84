"""`atomic`: a transaction of Django whose last statement completes the run, as that of `ctx.transaction()` does.

That statement stores the run as succeeded. It runs on Django's own connection, so the ORM keeps its user, its settings
and its types.
"""

import inspect
import re
import threading
from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager, suppress
from dataclasses import replace
from typing import Any, overload
from weakref import WeakKeyDictionary

from django import db
from django.db import DEFAULT_DB_ALIAS, connections, transaction
from rota.contrib.django import borrowed, config
from rota.sched.base.arguments import quoted
from rota.sched.base.errors import NotMigrated, Refused, Unreachable, UsageError
from rota.sched.handlers.context import CURRENT, Context
from rota.sched.handlers.exceptions import FinalRefusal
from rota.sched.model.sql_text import SqlText
from rota.sched.store import user_writes
from rota.sched.store.common.connection_limit import refusal_in, refused
from rota.sched.store.common.forbid_commit import causes, forbidden
from rota.sched.store.postgres.connections.find_commit import ending
from rota.workers.commits.transaction import HandlerTransaction
from rota.workers.concurrency.run_threads import SERVING, RunThread
from rota.workers.execution.adapters import AdaptedRun
from rota.workers.execution.context import RunContext
lazy from rota.sched.model.attempts import End
lazy from rota.sched.store.transaction import SyncOrAsync, Transaction
lazy from rota.sched.store.user_writes import Write
lazy from rota.workers.attempts.parts import Block
lazy from rota.workers.commits.connection_pools import Pools

_SYNC_ONLY = (
    "Django has no transactions in async code: put atomic() into a sync function, and await sync_to_async(function)()"
)
_CHECKED: WeakKeyDictionary[Pools, set[str]] = WeakKeyDictionary()
"""The aliases of the Django databases that were verified to be a worker's store, by that worker's connection pools."""


@overload
def atomic[**P, R](function: Callable[P, R], /) -> Callable[P, R]: ...
@overload
def atomic(ctx: Context | None = None, /, *, using: str | None = None, checkpoint: Any = ...) -> Atomic: ...
def atomic(first: Any = None, /, *, using: str | None = None, checkpoint: Any = ...) -> Any:
    """Like `transaction.atomic`, but the writes commit together with the run's completion. A block or a decorator.

        @app.handler
        def credit(account_id: int, cents: int) -> None:
            with atomic():
                Account.objects.filter(id=account_id).update(cents=F("cents") + cents)

    In a run, the transaction commits when the handler or step returns, unless it has a `checkpoint` or has only read.
    Outside a run, for example when a test calls the handler, it is a plain `transaction.atomic`.

    Args:
        first: the context of the run. Only a thread that the handler has started needs it.
        using: the alias of the Django database, which has to be Rota's store. Default: the alias of the store.
        checkpoint: commit the block together with this value, and let the run continue, as in `ctx.transaction`.

    Raises:
        Superseded: the run was taken from this attempt, so nothing was committed.
        Refused: another transaction is open, or this one was marked for rollback.
        UsageError: the database is not the store of this worker.
    """
    if isinstance(first, str):
        raise UsageError(f"atomic() got {quoted(first)} in place of a context: write atomic(using={quoted(first)})")
    if inspect.isroutine(first):
        return Atomic(None, using, checkpoint)(first)
    return Atomic(first, using, checkpoint)


class Atomic:
    """The block or the decorator that `atomic` returns."""

    in_worker = False
    """Whether this process is a worker.

    There, a block that finds no run is refused, because its writes would not commit with any run's completion.
    """

    def __init__(self, ctx: Context | None, using: str | None, checkpoint: Any) -> None:
        self._ctx, self._using, self._checkpoint = ctx, using, checkpoint
        self._blocks: list[AbstractContextManager[Any]] = []

    def __call__[R, **P](self, function: Callable[P, R]) -> Callable[P, R]:
        """Runs each call of a function in a block."""
        if inspect.iscoroutinefunction(function):
            raise UsageError(f"{function.__name__} is async, but {_SYNC_ONLY}")
        return self._block()(function)

    def __enter__(self) -> None:
        (block := self._block()).__enter__()
        self._blocks.append(block)

    def __exit__(self, *details: Any) -> None:  # noqa: PYI036 - it only passes them on
        self._blocks.pop().__exit__(*details)

    async def __aenter__(self) -> None:
        raise UsageError(_SYNC_ONLY)

    async def __aexit__(self, *_: object) -> None: ...

    @contextmanager
    def _block(self) -> Iterator[None]:
        ctx = self._ctx or CURRENT.get()
        if isinstance(ctx, RunContext):
            block = (SandboxTransaction if in_sandbox(ctx) else DjangoTransaction)(ctx, self._using, self._checkpoint)
            with block:
                yield
        elif self.in_worker:
            raise Refused("atomic() finds no run in this thread: pass the handler's context, as in atomic(ctx)")
        else:
            with transaction.atomic(self._using or config.store_alias()):
                yield


def open_transaction(ctx: Context) -> Block | None:
    return AdaptedRun(ctx).attempt.writes.block if isinstance(ctx, RunContext) else None


def in_sandbox(ctx: Context) -> bool:
    """Whether a sandbox runs the handler. Its store is a temporary file, and never a database of Django."""
    return AdaptedRun(ctx).pools.store.throwaway


def execute(database: Any, writes: Iterable[Write]) -> None:
    """Executes the statements of `ctx.write` on Django's connection."""
    with closing(database.cursor()) as cursor:
        for write in writes:
            if isinstance(write.statement, SqlText):
                cursor.execute(write.statement.for_driver("format"), write.values)
            else:
                from rota.sched.store.common.wrap_driver import lent  # noqa: PLC0415 - Django starts without SQLAlchemy

                with database.wrap_database_errors, lent(database.connection) as connection:
                    user_writes.execute(connection, write)


class DjangoTransaction(HandlerTransaction):
    """The transaction of a handler, on Django's connection of this thread."""

    def __init__(self, ctx: RunContext, using: str | None, checkpoint: Any) -> None:
        run = AdaptedRun(ctx)
        run.before_block()
        super().__init__(run.attempt, run.pools, checkpoint)
        if (alias := using or config.store_alias()) is None:
            raise UsageError(
                "atomic() needs Rota's tables in Django's database, but Rota has a database of its own: "
                'remove ROTA["STORE"] and ROTA_STORE, or use transaction.atomic() and make the writes safe to repeat'
            )
        self.database = connections[alias]
        self._callbacks: list[Any] = []
        self._caller = getattr(run.attempt, "thread", None) or run.thread
        self._served: RunThread | None = None
        self._taken = False

    def _wait_for_return(self) -> None:
        """Any thread may finish the transaction. Its own thread keeps the connection only if it lasts as long as the run."""
        super()._wait_for_return()
        self.database.inc_thread_sharing()
        self._served = getattr(SERVING, "thread", None)
        if self._served and self._attempt.step is not None and self._attempt.writes.awaited:
            self._served.reserved = self._attempt
        elif not self._served and threading.get_ident() != self._caller and not self._in_test:
            self._taken = True
            del connections[self.database.alias]

    def _finish_now(self, outcome: End | BaseException) -> None:
        alias = self.database.alias
        own, connections[alias] = connections[alias], self.database
        try:
            super()._finish_now(outcome)
        finally:
            connections[alias] = own
            if self._taken:
                self.database.close()
            self.database.dec_thread_sharing()
            if self._served and self._served.reserved is self._attempt:
                self._served.free()

    def _driver(self) -> Any:
        return self.database.connection

    def _committed(self) -> None:
        """Runs the `on_commit` callbacks.

        They were deferred, because Django would run them before the attempt has recorded the commit.
        """
        if self._callbacks:
            self.database.run_on_commit = self._callbacks
            self.database.run_and_clear_commit_hooks()

    def _begin(self) -> SyncOrAsync[None]:
        yield from self.pools.line.call_in_line(self._attempt, self._connect_django, awaited=False)
        self._enter_block()
        self._connection = yield self.database.connection

    def _connect_django(self) -> None:
        """Raises Unreachable with `at_limit` if the database refuses the connection because it has too many."""
        try:
            self.database.ensure_connection()
        except db.OperationalError as error:
            if reason := refusal_in(error):
                raise refused(reason) from error
            raise
        self._check_store()

    def _enter_block(self) -> None:
        """Enters Django's outermost atomic block. Inside it, Django itself refuses `commit()` and `rollback()`."""
        if borrowed.in_transaction(self.database):
            raise self._not_outermost()
        self._in_test = self.database.in_atomic_block
        self._endings.enter_context(borrowed.write_transaction(self.database))
        if not self._in_test:
            self._endings.callback(self._defer_callbacks)
        self._depth, self._known_callbacks = len(self.database.atomic_blocks), len(self.database.run_on_commit)
        self.traces.begin(self.database.vendor, self._rows, nested=self._in_test or self.database.vendor == "mysql")

    def _not_outermost(self) -> Refused:
        return Refused(
            f"atomic() is inside another transaction on {self.database.alias!r}, whose rollback would undo the run's "
            "completion: make it the outermost block, and use transaction.atomic() inside it"
        )

    def _rows(self, query: str) -> list[Any]:
        """Uses the driver's cursor, so that a test which counts Django's queries does not see this one."""
        with self.database.wrap_database_errors, closing(self.database.connection.cursor()) as cursor:
            cursor.execute(query)
            return list(cursor.fetchall())

    def _has_calls(self) -> bool:
        return super()._has_calls() or len(self.database.run_on_commit) > self._known_callbacks

    def _form(self) -> str:
        return f"atomic() on {self.database.alias!r}"

    def _savepoint(self, endings: ExitStack) -> None:
        """A later block in another thread borrows the connection of the first."""
        alias, own = self.database.alias, connections[self.database.alias]
        if len(self.database.atomic_blocks) > self._depth or (
            own is not self.database and borrowed.in_transaction(own)
        ):
            raise self._not_outermost()
        connections[alias] = self.database
        endings.callback(connections.__setitem__, alias, own)
        endings.enter_context(transaction.atomic(alias))

    def _defer_callbacks(self) -> None:
        self._callbacks, self.database.run_on_commit = self.database.run_on_commit, []

    def _prepare(self, *, to_end: bool) -> None:  # noqa: ARG002 - the ORM defers no writes
        if self.database.needs_rollback or self.database.closed_in_transaction:  # Django would roll back silently
            raise Refused(
                "nothing in atomic() was committed, because Django has marked it for rollback after an error, set_rollback() or "
                "close(): put a statement that may fail into a transaction.atomic() of its own"
            )

    def _check_store(self) -> None:
        """Raises UsageError unless Django's database is the worker's store.

        In another database, the completion would not find its run, and the run would start again for ever.
        """
        pools, alias = self.pools, self.database.alias
        if alias in _CHECKED.setdefault(pools, set()):
            return
        found = None
        if self.database.vendor == pools.store.dialect:
            with suppress(NotMigrated), borrowed.driver(alias, writes=False) as connection:
                found = pools.store.run_on(connection, pools.store.identity())
        if found != pools.run(pools.store.identity()):
            raise UsageError(
                f"Django's database {alias!r} is not the store of this worker, {pools.store.masked_url}, so atomic() cannot "
                "complete the run in it: start the worker with `manage.py rota worker`, or give atomic() the right `using`"
            )
        _CHECKED[pools].add(alias)

    def drive(self, txn: Transaction[Any]) -> Any:
        self.database.validate_thread_sharing()
        with self.database.wrap_database_errors:
            return self.pools.store.run_on(self.database.connection, replace(txn, last=not self._takes_calls))

    def _execute(self, runs: list[list[Write]]) -> None:
        execute(self.database, *runs)

    @contextmanager
    def _outages(self, error: BaseException | None) -> Iterator[None]:
        """Raises Unreachable for a database error if this connection is lost, or timed out on SQLite's lock.

        Other errors are not treated as outages, because they may come from another database.
        """
        try:
            yield
        except Exception as raised:
            error = raised
            raise
        finally:
            used = self._connection or self.database.connection  # after a failed rollback, Django opens another
            for cause in (each for each in causes(error) if isinstance(each, db.OperationalError | db.InterfaceError)):
                locked = self.database.vendor == "sqlite" and "database is locked" in str(cause)
                if locked or used is None or getattr(used, "closed", False):
                    text = str(cause).strip().partition("\n")[0]
                    raise Unreachable(f"Django's database {self.database.alias!r} cannot be used: {text}") from error


class SandboxTransaction(DjangoTransaction):
    """In a test sandbox, the writes go to Django's test database, and the completion to the sandbox's store.

    The two transactions commit or roll back together.
    """

    drive = HandlerTransaction.drive

    def __init__(self, ctx: RunContext, using: str | None, checkpoint: Any) -> None:
        with suppress(UsageError):  # a sandbox needs no store in the settings
            using = using or config.store_alias()
        super().__init__(ctx, using or DEFAULT_DB_ALIAS, checkpoint)

    def _begin(self) -> SyncOrAsync[None]:
        yield from HandlerTransaction._begin(self)  # noqa: SLF001 - a base class
        self._enter_block()

    def _savepoint(self, endings: ExitStack) -> None:
        HandlerTransaction._savepoint(self, endings)  # noqa: SLF001 - as above
        super()._savepoint(endings)


# The rest of this module inspects Django's statements while a handler has a transaction open. It refuses a commit or
# rollback in SQL, and writes on other connections.

_WRITE = re.compile(
    r"(\s|--.*|/\*(?s:.*?)\*/)*+(insert|update|delete|merge|replace|truncate|with\b(?s:.*)\b(insert|(?<!for )(?<!key )update|delete))\b",
    re.IGNORECASE,
)


def watch(*, connection: Any, **_: Any) -> None:
    """Installs `_look` on a Django connection.

    It goes first in the list, because Django's `execute_wrapper` pops the last entry.
    """
    if _look not in connection.execute_wrappers:
        connection.execute_wrappers.insert(0, _look)


def _look(execute: Callable[..., Any], sql: Any, params: Any, many: bool, context: dict[str, Any]) -> Any:  # noqa: FBT001 - Django's
    ctx = CURRENT.get()
    if ctx is not None and (block := open_transaction(ctx)) is not None and isinstance(sql, str):
        own = getattr(block, "database", None)
        if own is context["connection"]:
            if command := ending(sql):
                raise forbidden(command)
            block.savepoints.note(sql)
        elif block.has_caller and _WRITE.match(sql):
            raise _escaping(ctx, context["connection"].alias, own)
    return execute(sql, params, many, context)


def _escaping(ctx: Context, alias: str, own: Any) -> Refused:
    if own is None:
        block, remedy = "ctx.transaction()", "use rota.contrib.django.atomic() in its place"
    elif own.alias == alias:
        block, remedy = "the atomic() of another thread", "write in the thread of the block"
    else:
        block, remedy = f"atomic() on {own.alias!r}", "move the write out of the block, and make it safe to repeat"
    return FinalRefusal(
        f"handler {ctx.handler} writes to Django's database {alias!r} inside {block}, but on another connection, so the write "
        f"would survive a rollback and could happen twice: {remedy}"
    )
