"""Runs Rota's statements on a connection of Django."""

from __future__ import annotations

import asyncio
from contextlib import contextmanager
from functools import cache
from typing import TYPE_CHECKING, Any

from django.db import connections, transaction
from rota.contrib.django import config
from rota.sched.client.client import Client
from rota.sched.store import open_store

if TYPE_CHECKING:
    from collections.abc import Iterator


def client(alias: str | None) -> Client:
    """A client for the store that is this database of Django. With None, for the store in the settings."""
    return _open(config.store_url(alias))


@cache
def _open(url: str) -> Client:
    return Client(open_store(url))


@contextmanager
def driver(alias: str, *, writes: bool = True) -> Iterator[Any]:
    """Yields the driver's connection, inside Django's transaction or a new one. Its errors become those of Django."""
    database = connections[alias]
    database.validate_no_broken_transaction()
    with write_transaction(database) if writes else transaction.atomic(alias), database.wrap_database_errors:
        yield database.connection


@contextmanager
def write_transaction(database: Any) -> Iterator[None]:
    """`transaction.atomic`, which in SQLite waits for other writers at its start. Later, SQLite would fail without waiting."""
    if database.vendor != "sqlite":
        with transaction.atomic(database.alias):
            yield
        return
    database.ensure_connection()
    if not (database.get_autocommit() or database.connection.in_transaction):
        database.connection.execute("begin immediate")  # or the end of the block's savepoint would commit
    mode, database.transaction_mode = database.transaction_mode, "IMMEDIATE"
    try:
        with transaction.atomic(database.alias):
            yield
    finally:
        database.transaction_mode = mode


def in_transaction(database: Any) -> bool:
    """Whether the code has a transaction open. That of a TestCase does not count."""
    if database.in_atomic_block:
        return not all(getattr(block, "_from_testcase", False) for block in database.atomic_blocks)
    return not (database.settings_dict["AUTOCOMMIT"] if database.connection is None else database.autocommit)


def in_event_loop() -> bool:
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return False
    return True
