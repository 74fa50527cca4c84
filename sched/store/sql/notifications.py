"""Looks for changes by other processes in an SQLite file, in place of notifications."""

import asyncio
from collections.abc import Callable

import sqlalchemy as sa
from rota.sched.store.sql import tables as t
from rota.sched.store.transaction import Queries, Query, first_value, transaction
lazy from rota.sched.store.sql.base import Base

LISTEN_SECONDS = 0.1
"""The interval at which a process looks for changes by other processes in SQLite."""

_VERSION = sa.text("pragma data_version")
_ASKED = sa.select(t.run.c.job_id).where(t.run.c.state == "running", t.run.c.cancel_requested)


async def listen(store: Base, wake: Callable[[], None], cancelled: Callable[[str], None]) -> None:
    """Polls an SQLite file for changes. Returns at once for other databases.

    With those, schedulers look for due jobs once a second, and workers look for cancel requests at each heartbeat.
    """
    if store.dialect != "sqlite":
        return
    connection, version, known = store.async_connection("listen"), 0, set[str]()
    try:
        while True:
            await asyncio.sleep(LISTEN_SECONDS)
            before, version = version, await connection.run(_version())
            if version != before:
                wake()
                asked = await connection.run(_asked())
                for job_id in asked - known:
                    cancelled(job_id)
                known = asked
    finally:
        await connection.close()


@transaction()
def _version() -> Queries[int]:
    """A number that changes when another connection writes to the SQLite file."""
    return first_value(_VERSION)


@transaction()
def _asked() -> Queries[set[str]]:
    """The jobs whose running runs should stop."""
    return {job_id for (job_id,) in (yield Query(_ASKED))}
