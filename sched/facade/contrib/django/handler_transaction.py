"""`atomic`: a transaction of Django whose last statement completes the run, as that of `ctx.transaction()` does.

The completion runs on Django's own connection, so the ORM keeps its user, its settings and its types.
"""

from __future__ import annotations

import inspect
from contextlib import closing, contextmanager, suppress
from functools import wraps
from typing import TYPE_CHECKING, Any, ParamSpec, TypeVar, overload
from weakref import WeakKeyDictionary

from django import db
from django.db import DEFAULT_DB_ALIAS, connections, transaction
from rota.contrib.django import borrowed, config
from rota.sched.base.arguments import quoted
from rota.sched.base.errors import NotMigrated, Refused, Unreachable, UsageError
from rota.sched.handlers.context import CURRENT
from rota.sched.model.sql_text import SqlText
from rota.sched.store.common.forbid_commit import causes
from rota.workers import results
from rota.workers.context import RunContext
from rota.workers.transaction import HandlerTransaction

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from contextlib import AbstractContextManager
    from types import TracebackType

    from rota.sched.handlers.context import Context
    from rota.sched.store.transaction import Transaction, Work
    from rota.sched.store.user_writes import Write
    from rota.workers.connection_pools import Pools
    from rota.workers.transaction import Guarding

P = ParamSpec("P")
R = TypeVar("R")

_SYNC_ONLY = (
    "Django has no transactions in async code: put atomic() into a sync function, and await sync_to_async(function)()"
)
_CHECKED: WeakKeyDictionary[Pools, set[str]] = WeakKeyDictionary()
"""The databases that have turned out to be the store of a worker."""


@overload
def atomic(function: Callable[P, R], /) -> Callable[P, R]: ...
@overload
def atomic(ctx: Context | None = None, /, *, using: str | None = None, checkpoint: Any = ...) -> Atomic: ...
def atomic(first: Any = None, /, *, using: str | None = None, checkpoint: Any = ...) -> Any:
    """Like `transaction.atomic`, but the writes commit together with the run's completion. A block or a decorator.

        @app.handler
        def credit(account_id: int, cents: int) -> None:
            with atomic():
                Account.objects.filter(id=account_id).update(cents=F("cents") + cents)

    Outside a run, for example when a test calls the handler, it is a plain `transaction.atomic`.

    Args:
        first: the context of the run. Only a thread that the handler has started needs it.
        using: the alias of Django's database, which has to be Rota's store. Default: the one that is.
        checkpoint: commit the block together with this value, and let the run go on, as in `ctx.transaction`.

    Raises:
        Superseded: the run was taken from this attempt, so nothing was committed.
        Refused: the run is already completed, another transaction is open, or this one was marked for rollback.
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
    """Whether this process is a worker, in which a block without a run would silently lose its promise."""

    def __init__(self, ctx: Context | None, using: str | None, checkpoint: Any) -> None:
        self._ctx, self._using, self._checkpoint = ctx, using, checkpoint
        self._blocks: list[AbstractContextManager[Any]] = []

    def __call__(self, function: Callable[P, R]) -> Callable[P, R]:
        """Runs each call of a function in a block."""
        if inspect.iscoroutinefunction(function):
            raise UsageError(f"{function.__name__} is async, but {_SYNC_ONLY}")

        @wraps(function)
        def inside(*args: P.args, **kwargs: P.kwargs) -> R:
            with Atomic(self._ctx, self._using, self._checkpoint):
                return function(*args, **kwargs)

        return inside

    def __enter__(self) -> None:
        block = self._block()
        block.__enter__()
        self._blocks.append(block)

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._blocks.pop().__exit__(kind, error, trace)

    async def __aenter__(self) -> None:
        raise UsageError(_SYNC_ONLY)

    async def __aexit__(self, *_: object) -> None: ...

    def _block(self) -> AbstractContextManager[Any]:
        ctx = self._ctx or CURRENT.get()
        if isinstance(ctx, RunContext):
            return (SandboxTransaction if in_sandbox(ctx) else DjangoTransaction)(ctx, self._using, self._checkpoint)
        if self.in_worker:
            raise Refused("atomic() knows no run in this thread: pass the handler's context, as in atomic(ctx)")
        return transaction.atomic(self._using or config.store_alias())  # type: ignore[no-any-return]


def open_transaction(ctx: Context) -> HandlerTransaction | None:
    """The transaction that a run has open."""
    return next(iter(getattr(ctx, "_open", ())), None)


def in_sandbox(ctx: Context) -> bool:
    """Whether a sandbox runs the handler. Its store is a temporary file, and never a database of Django."""
    return not getattr(ctx._pools.store, "durable", True)  # type: ignore[attr-defined]  # noqa: SLF001


def execute(database: Any, write: Write) -> None:
    """Executes a statement of `ctx.write` on Django's connection."""
    if not isinstance(write.statement, SqlText):
        raise UsageError("ctx.write cannot run a statement of SQLAlchemy on Django's connection: give SQL text")
    with closing(database.cursor()) as cursor:
        cursor.execute(write.statement.for_driver("format"), write.values)


class DjangoTransaction(HandlerTransaction):
    """The transaction of a handler, on Django's connection of this thread."""

    def __init__(self, ctx: RunContext, using: str | None, checkpoint: Any) -> None:
        text = None if checkpoint is ... else results.committable(results.checkpoint(checkpoint))
        super().__init__(ctx._attempt, ctx._pools, ctx._open, raw=False, checkpoint=text)  # noqa: SLF001
        self.database = connections[using or self._default_alias()]
        self._callbacks: list[Any] = []

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: object) -> None:
        super().__exit__(kind, error, trace)
        if self._callbacks and error is None:  # only here does the attempt know that it has committed
            self.database.run_on_commit = self._callbacks
            self.database.run_and_clear_commit_hooks()

    def _default_alias(self) -> str:
        if (alias := config.store_alias()) is None:
            raise UsageError(
                "atomic() needs Rota's tables in Django's database, but Rota has a database of its own: "
                'remove ROTA["STORE"] and ROTA_STORE, or use transaction.atomic() and make the writes safe to repeat'
            )
        return alias

    def _begin(self) -> Work[Guarding]:
        with self._outages(None):
            self._check_store()
            guard: Guarding = yield _Guard(self.database, self._callbacks)
        self._connection = self.database.connection
        return guard

    def _check_store(self) -> None:
        """In another database, the completion would not find its run, and the run would begin again for ever."""
        pools, alias = self._pools, self.database.alias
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
            return self._pools.store.run_on(self.database.connection, txn)

    def _execute(self, _: Any, write: Write) -> None:
        execute(self.database, write)

    @contextmanager
    def _outages(self, error: BaseException | None) -> Iterator[None]:
        try:
            yield
        except Exception as raised:
            self._raise_outage(raised)
            raise
        self._raise_outage(error)

    def _raise_outage(self, error: BaseException | None) -> None:
        """An error counts only if this connection is lost or has waited in vain. Another database may have caused it."""
        for cause in causes(error):
            if isinstance(cause, db.OperationalError | db.InterfaceError):
                locked = self.database.vendor == "sqlite" and "database is locked" in str(cause)
                if locked or self._is_lost():
                    text = str(cause).strip().partition("\n")[0]
                    raise Unreachable(f"Django's database {self.database.alias!r} cannot be used: {text}") from error

    def _is_lost(self) -> bool:
        """After a failed rollback, Django closes the connection and opens another at once."""
        used = self._connection or self.database.connection
        return used is None or bool(getattr(used, "closed", False))


class SandboxTransaction(DjangoTransaction):
    """In a sandbox, the writes go to Django's test database and the completion to the sandbox. Both end together."""

    def _default_alias(self) -> str:
        with suppress(UsageError):
            return super()._default_alias()
        return str(DEFAULT_DB_ALIAS)

    def _begin(self) -> Work[Guarding]:
        store = yield from HandlerTransaction._begin(self)  # noqa: SLF001 - a base class
        try:
            return _Guard(self.database, self._callbacks, store)
        except BaseException as error:
            store.end(error)
            raise

    def drive(self, txn: Transaction[Any]) -> Any:
        return HandlerTransaction.drive(self, txn)


class _Guard:
    """Django's outermost atomic block. Inside it, Django itself refuses `commit()` and `rollback()`.

    callbacks: receives the functions of `on_commit`, which Django would call before the attempt knows of the commit.
    store: the transaction in a sandbox, which ends after this one.
    """

    has_sessions = False

    def __init__(self, database: Any, callbacks: list[Any], store: Guarding | None = None) -> None:
        if borrowed.in_transaction(database):
            raise Refused(
                f"atomic() is inside another transaction on {database.alias!r}, whose rollback would undo the run's completion: "
                "make it the outermost block, and use transaction.atomic() inside it"
            )
        self._database, self._callbacks, self._store = database, callbacks, store
        self._in_test = database.in_atomic_block
        self._block = borrowed.write_transaction(database)
        self._block.__enter__()

    def flush(self) -> None:
        """The ORM holds no writes back."""

    def before_submit(self) -> None:
        self.refuse_if_ended()

    def refuse_if_ended(self) -> None:
        """Django would roll back without an error."""
        if self._database.needs_rollback or self._database.closed_in_transaction:
            raise Refused(
                "nothing in atomic() was committed, because Django has marked it for rollback after an error, set_rollback() or "
                "close(): put a statement that may fail into a transaction.atomic() of its own"
            )

    def end(self, error: BaseException | None) -> None:
        if not self._in_test:
            self._callbacks[:], self._database.run_on_commit = self._database.run_on_commit, []
        try:
            self._block.__exit__(None if error is None else type(error), error, None)
        except BaseException as raised:
            error = raised
            raise
        finally:
            if self._store is not None:
                self._store.end(error)
