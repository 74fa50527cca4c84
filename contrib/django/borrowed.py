"""Runs Rota's statements on a connection of Django."""

from collections.abc import Iterator
from contextlib import contextmanager
from functools import cache
from typing import Any

from django.db import connections, transaction
from rota.contrib.django import config
from rota.sched.client.client import Client
from rota.sched.store import open_store
from rota.workers.concurrency.forks import running_loop


def client(alias: str | None) -> Client:
    """Returns a client for the store in this Django database.

    With None, the client is for the store that the settings name.
    """
    return _open(config.store_url(alias))


@cache
def _open(url: str) -> Client:
    return Client(open_store(url))


@contextmanager
def driver(alias: str, *, writes: bool = True) -> Iterator[Any]:
    """Yields the driver's connection, inside Django's open transaction or a new one.

    Converts the driver's errors to Django's.
    """
    database = connections[alias]
    database.validate_no_broken_transaction()
    with write_transaction(database) if writes else transaction.atomic(alias), database.wrap_database_errors:
        yield database.connection


@contextmanager
def write_transaction(database: Any) -> Iterator[None]:
    """Like `transaction.atomic`, but in SQLite it takes the write lock at the start.

    SQLite waits for other writers only at that point. Later in the transaction, it would fail at once.
    """
    if database.vendor != "sqlite":
        with transaction.atomic(database.alias):
            yield
        return
    database.ensure_connection()
    if not (database.get_autocommit() or database.connection.in_transaction):
        database.connection.execute("begin immediate")  # otherwise releasing the block's savepoint would commit
    mode, database.transaction_mode = database.transaction_mode, "IMMEDIATE"
    try:
        with transaction.atomic(database.alias):
            yield
    finally:
        database.transaction_mode = mode


def in_transaction(database: Any) -> bool:
    """Whether the application has a transaction open. The transaction that wraps a TestCase does not count."""
    if database.in_atomic_block:
        return not all(getattr(block, "_from_testcase", False) for block in database.atomic_blocks)
    return not (database.settings_dict["AUTOCOMMIT"] if database.connection is None else database.autocommit)


def in_event_loop() -> bool:
    return running_loop() is not None
