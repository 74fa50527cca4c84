"""Submits jobs in Django's transactions, and reads them there."""

import warnings
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing, contextmanager, suppress
from contextvars import ContextVar
from datetime import UTC, datetime
from typing import Any, Unpack

from asgiref.sync import sync_to_async
from django.db import DEFAULT_DB_ALIAS, connections
from rota.contrib.django import borrowed, config
from rota.contrib.django.handler_transaction import in_sandbox, open_transaction
from rota.sched.base.errors import UsageError
from rota.sched.client import default
from rota.sched.handlers.context import CURRENT, REPORTING, Context
from rota.sched.model.retry_and_policy import given
from rota.sched.store.transaction import Joined, Transaction
from rota.sched.timing.schedule import Once, When
from rota.workers.execution.adapters import AdaptedRun
lazy from rota.sched.model.job import Call, JobRef
lazy from rota.sched.model.request import Options
lazy from rota.sched.store.protocol import Store

_TASK_OPTIONS: ContextVar[Any] = ContextVar("task_options")


def submit(
    call: Call,
    when: When = Once(),  # noqa: B008 - immutable
    *,
    using: str = DEFAULT_DB_ALIAS,
    **options: Unpack[Options],
) -> JobRef:
    """Submits a job as part of Django's transaction. The job exists if and only if the transaction commits.

        with transaction.atomic():
            order = Order.objects.create(...)
            submit(ship.call(order_id=order.id))

    Outside a transaction, the job is stored at once.

    Args:
        call: the handler and its arguments, from `handler.call(...)`.
        when: the time, from `at`, `after`, `cron` or `every`. Default: now.
        using: the alias of Django's database, which has to be the store of Rota.
        options: the same as for `Client.submit`.

    Raises:
        UsageError: the database is not Rota's store, or an argument is invalid.
    """
    if default.sandbox_of(call.app) is not None:
        return default.submit(call, when, None, options)
    alias = None
    with suppress(UsageError):  # if a Postgres database lacks Rota's tables, the submit reports that
        alias = config.store_alias()
    if using != alias and connections[using].vendor != "postgresql":
        raise _apart(using)
    with borrowed.driver(using) as connection:
        return borrowed.client(alias).submit(call, when, connection=connection, **options)


def submit_call(call: Call, when: When, **options: Any) -> JobRef:
    """Implements `call.submit()` in a Django project."""
    if (alias := alias_to_join(config.store_alias())) is None:
        return borrowed.client(None).submit(call, when, **options)
    return submit(call, when, using=alias, **options)


def alias_to_join(alias: str | None) -> str | None:
    """Returns its argument, the alias of the database that is the store of a job.

    Raises UsageError if transactions are open only on other databases, because the job would survive their rollback.
    """
    open_ = _open_transactions()
    if open_ and alias not in open_:
        raise _apart(open_[0])
    for other in set(open_) - {alias}:
        warnings.warn(
            f"a job commits with Django's database {alias!r}, and runs even if the open transaction on {other!r} rolls back: "
            f'submit it in transaction.on_commit(call.submit, using="{other}")',
            RuntimeWarning,
            stacklevel=1,
        )
    return alias


async def asubmit_call(call: Call, when: When, **options: Any) -> JobRef:
    """Implements `call.asubmit()`. It uses the same thread and connection as the ORM's async methods."""
    return await sync_to_async(submit_call)(call, when, **options)


class _PlainAtomic(Joined):
    def __init__(self, store: Store) -> None:
        self._store, self._alias = store, str(alias_to_join(config.store_alias()))

    def run[T](self, txn: Transaction[T]) -> T:
        with borrowed.driver(self._alias) as connection:
            return self._store.run_on(connection, txn)


def joined(ctx: Context) -> Joined | None:
    """The plain `transaction.atomic` that a handler has open.

    None if the run was taken from this attempt, as after its worker was declared dead. The context then refuses the submit.
    """
    run = AdaptedRun(ctx)
    return _PlainAtomic(run.pools.store) if _open_transactions() and not (in_sandbox(ctx) or run.attempt.lost) else None


def on_commit(ctx: Context, function: Callable[[], None]) -> None:
    """Lets the rollback of a handler's plain `transaction.atomic` drop a call of `function`."""
    open_ = [each for each in connections.all(initialized_only=True) if each.in_atomic_block]
    open_[0].on_commit(function) if open_ and not in_sandbox(ctx) else function()


def depth() -> int:
    """Returns 0 outside transactions, and a higher number for each nested `atomic` block, including a TestCase's."""
    manual = not all(each["AUTOCOMMIT"] for each in connections.settings.values())
    used = connections.all(initialized_only=True)
    return manual + sum(len(each.atomic_blocks) + borrowed.in_transaction(each) for each in used)


@contextmanager
def task_options(
    *,
    tenant: str | None = None,
    meta: Mapping[str, Any] | None = None,
    order_key: str | None = None,
    release_on_dead: bool | None = None,
) -> Iterator[None]:
    """Applies options of `submit` to the `django.tasks` tasks that the block enqueues. `enqueue` cannot take them.

    with task_options(tenant="acme"):
        count_orders.enqueue()
    """
    options = {"tenant": tenant, "meta": meta, "order_key": order_key, "release_on_dead": release_on_dead}
    with _TASK_OPTIONS.set(_TASK_OPTIONS.get({}) | given(options)):
        yield


def enqueue(call: Call, when: When, options: Options) -> JobRef:
    """Submits a task of `django.tasks`."""
    ctx, options = None if REPORTING.get() else CURRENT.get(), {**_TASK_OPTIONS.get({}), **options}
    if default.sandbox_of(None) is not None or (ctx is not None and config.store_alias()):
        return default.submit(call, when, None, options)
    return submit_call(call, when, **options)


def read[T](request: Callable[[Store], Transaction[T]]) -> T:
    """Reads from the store, including the jobs that the open transaction has submitted."""
    if (client := default.sandbox_of(None)) is not None:
        ctx = CURRENT.get()
        return ((ctx and open_transaction(ctx)) or client).run(request(client.store))
    client = borrowed.client(alias := config.store_alias())
    if alias is None:
        return client.run(request(client.store))
    database = connections[alias]
    # Use a connection of Rota's in two cases. Django refuses to use its connections in an event loop. And in SQLite, a
    # new Django transaction may wait for the write lock.
    if borrowed.in_event_loop() or (
        database.vendor == "sqlite" and not database.in_atomic_block and not borrowed.in_transaction(database)
    ):
        # An open connection would block dropping a test database.
        with closing(client.store.connection("client")) as connection:
            return connection.run(request(client.store))
    with borrowed.driver(alias, writes=False) as driver:
        return client.store.run_on(driver, request(client.store))


def now() -> datetime:
    """The time of a submit. A sandbox has a clock of its own."""
    real, sandbox = datetime.now(UTC), default.sandbox_of(None)
    return real if sandbox is None else sandbox.store.adjust(real)  # type: ignore[attr-defined]


def _open_transactions() -> list[str]:
    return [each.alias for each in connections.all(initialized_only=True) if borrowed.in_transaction(each)]


def _apart(alias: str) -> UsageError:
    return UsageError(
        f"Django's database {alias!r} is not Rota's store, so a job cannot be part of its transaction: submit the job in "
        f'transaction.on_commit(call.submit, using="{alias}"), or set ROTA["DATABASE"] if it is the same database'
    )
