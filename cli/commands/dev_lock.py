"""Lets only one `rota dev` use a store. Each has its messages to itself, so two would take each other's jobs and never run them.

The lock belongs to a connection, so it ends with the process, even if that is killed.
"""

from __future__ import annotations

import sqlite3
import time
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import sqlalchemy as sa
from rota.sched.base.errors import Refused, UsageError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from rota.sched.store.protocol import Store

TRIES, PAUSE = 20, 0.1
"""A server needs a moment to notice that the previous process has ended."""

_MYSQL = ("set session wait_timeout = 2147483", "select get_lock(concat('rota dev', sha2(database(), 224)), 0)")
_LOCKS = {
    # A pooler would keep the lock of a session. The open transaction has no snapshot, so it does not hold up vacuum.
    "postgresql": (
        "set transaction isolation level read committed; set local idle_in_transaction_session_timeout = 0",
        "select pg_try_advisory_xact_lock(hashtextextended('rota dev', 0))",
    ),
    "mysql": _MYSQL,
    "mariadb": _MYSQL,
}
"""For each server, the statement that keeps an idle connection open, and the one that tries to take the lock."""


@contextmanager
def alone(store: Store) -> Iterator[None]:
    """Holds the lock of a store. Raises Refused if another process has it."""
    with ExitStack() as stack:
        take = _lock(store, stack)
        for _ in range(TRIES):
            if take():
                yield
                return
            time.sleep(PAUSE)
    raise Refused(
        f"another `rota dev` already uses the store {store.masked_url}: stop it, or give this one another store with --store"
    )


def _lock(store: Store, stack: ExitStack) -> Callable[[], object]:
    """Returns a function that tries to take the lock. A store without SQL connections has none."""
    try:
        engine = store.engine("dev", 1)
    except UsageError:
        return lambda: True
    stack.callback(engine.dispose)
    if (
        engine.name == "sqlite"
    ):  # an empty database next to the real file, because SQLite can lock files on every system
        path = f"{Path(engine.url.database or '').resolve()}-dev"
        return partial(_lock_file, stack.enter_context(closing(sqlite3.connect(path, timeout=0))))
    if engine.name not in _LOCKS:
        return lambda: True
    prepare, take = _LOCKS[engine.name]
    connection = engine.connect()
    connection.detach()  # otherwise a forked child would release the lock when it exits
    stack.callback(connection.invalidate)
    connection.exec_driver_sql(prepare)
    return partial(connection.scalar, sa.text(take))


def _lock_file(file: sqlite3.Connection) -> bool:
    try:
        file.executescript("pragma journal_mode = off; begin exclusive")
    except sqlite3.OperationalError as error:
        if error.sqlite_errorcode != sqlite3.SQLITE_BUSY:
            raise
        return False
    return True
