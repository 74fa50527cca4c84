"""The lock and the recovery for a process that keeps its messages in its own memory, with the broker `local:`.

Only one such process may use a store, because two would claim each other's jobs and never run them. The lock belongs to a
connection, so it is released when the process ends, even if the process is killed.
"""

import os
import socket
import sqlite3
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from pathlib import Path

from rota.sched.base.errors import Refused, UsageError
from rota.sched.base.ids import RunKey
from rota.sched.store.views import Filter
lazy from rota.sched.client.client import AsyncClient
lazy from rota.sched.store.protocol import AsyncStoreConnection, Store

LOCAL = "local:"
"""The broker inside a process."""
TRIES, PAUSE = 20, 0.1
"""The tries to take the lock, and the pause between them. A server needs a moment to notice the end of the previous process."""

_MYSQL = ("set session wait_timeout = 2147483", "select get_lock(concat('rota dev', sha2(database(), 224)), 0)")
_LOCKS = {
    # The lock belongs to a transaction, because a pooler would keep a session's lock. The open transaction has no
    # snapshot, so it does not hold up vacuum.
    "postgresql": (
        "set transaction isolation level read committed; set local idle_in_transaction_session_timeout = 0",
        "select pg_try_advisory_xact_lock(hashtextextended('rota dev', 0))",
    ),
    "mysql": _MYSQL,
    "mariadb": _MYSQL,
}
"""For each server, two statements: the first keeps an idle connection open, and the second tries to take the lock."""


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
        f"another `rota dev` or `rota run` already uses the store {store.masked_url}: stop it, or give this one another store. "
        "Several `rota run` can share a store on Postgres, or with RabbitMQ as ROTA_BROKER"
    )


def _lock(store: Store, stack: ExitStack) -> Callable[[], object]:
    """Returns a function that tries to take the lock. A store without SQL connections has none."""
    try:
        engine = store.engine("dev", 1)
    except UsageError:
        return lambda: True
    stack.callback(engine.dispose)
    if engine.name == "sqlite":
        # An empty database next to the real file, because SQLite can lock files on every system.
        path = f"{Path(engine.url.database or '').resolve()}-dev"
        return partial(_lock_file, stack.enter_context(closing(sqlite3.connect(path, timeout=0))))
    if engine.name not in _LOCKS:
        return lambda: True
    prepare, take = _LOCKS[engine.name]
    connection = engine.connect()
    connection.detach()  # otherwise a forked child would release the lock when it exits
    stack.callback(connection.invalidate)
    connection.exec_driver_sql(prepare)
    return lambda: connection.exec_driver_sql(take).scalar()


def _lock_file(file: sqlite3.Connection) -> bool:
    try:
        file.executescript("pragma journal_mode = off; begin exclusive")
    except sqlite3.OperationalError as error:
        if error.sqlite_errorcode != sqlite3.SQLITE_BUSY:
            raise
        return False
    return True


async def recover(store: Store, connection: AsyncStoreConnection | AsyncClient, lease: float) -> None:
    """Recovers the runs of an earlier process on this host that was killed, and whose messages are gone."""
    status = await connection.run(store.status())
    for node in status.members:
        if node["host"] == socket.gethostname() and (node["pid"] == os.getpid() or not _exists(node["pid"])):
            await connection.run(store.leave(node["id"]))
    queues = [queue["name"] for queue in status.queues]
    while (done := await connection.run(store.sweep(lease, queues, 0.0))).requeued or done.adopted or done.missing:
        pass
    # The messages of retries are gone, too. Have them published again at the times when the retries are due.
    retries = (await connection.run(store.find("run", Filter(state="retrying", limit=None)))).rows
    refs = [(RunKey(run["job_id"], run["scheduled_for"]), run["dispatch"]) for run in retries]
    await connection.run(store.redispatch(refs))


def _exists(pid: int) -> bool:
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return False
    except PermissionError:
        pass
    return True
