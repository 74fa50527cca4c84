"""Receives the notifications of clients and members.

Behind a pooler in transaction mode LISTEN succeeds, but notifications never arrive. Schedulers then ask several times a second
whether the server has committed anything, which costs a twentieth of a poll.
"""

from __future__ import annotations

import asyncio
import logging
import re
import time
from contextlib import suppress
from datetime import UTC, datetime
from typing import TYPE_CHECKING, NoReturn

from rota.sched.store.postgres.fragments import CANCEL_NOTE, NEEDS_NOTE, SLOT_NOTE, WAKE_CHANNEL
from rota.sched.store.protocol import PATIENCE

if TYPE_CHECKING:
    from collections.abc import Callable

    from rota.sched.store.postgres.connections.link import AsyncLink
    from rota.sched.store.postgres.connections.waits import AsyncConnection
    from rota.sched.store.postgres.jobs.base import Base

log = logging.getLogger(__name__)

AGAIN_SECONDS = 1.0
"""The pause before a new connection."""
PROBE_SECONDS = 0.12
"""Behind a pooler, the pause between two looks for commits."""


async def listen(store: Base, wake: Callable[[], None], cancelled: Callable[[str], None]) -> None:
    link = store.async_link("listen")
    while True:
        try:
            connection = await link.connection()
            if link.pooled:
                log.info("the store is behind a pooler, so schedulers get no notifications, and poll for due jobs")
                await _follow_commits(store, link, wake)
            connection.deadline = time.monotonic() + PATIENCE
            await connection.execute(f"listen {WAKE_CHANNEL}")
            store.listening = True
            _hear(store, "0", wake, cancelled)  # earlier notifications were missed
            await hear_all(connection, lambda note: _hear(store, note, wake, cancelled))
        except Exception as error:  # noqa: BLE001 - anyone with access to the database can send any text
            log.warning(
                "lost the notifications of the store: %s; schedulers poll for due jobs once a second until they are back",
                error,
            )
        finally:
            store.listening = False
            await link.close()
        await asyncio.sleep(AGAIN_SECONDS)


async def _follow_commits(store: Base, link: AsyncLink, wake: Callable[[], None]) -> NoReturn:
    """Makes schedulers poll after any commit. The snapshot of a statement shows that without reading a table."""
    seen = None
    while True:
        await asyncio.sleep(PROBE_SECONDS)
        if any(each.idle and time.monotonic() >= each.rested_at for each in store.schedulers.values()):
            connection = await link.connection()
            connection.deadline = time.monotonic() + PATIENCE
            snapshot = await (await connection.execute("select pg_current_snapshot()::text")).fetchone()
            if snapshot != seen:
                seen = snapshot
                for scheduler in store.schedulers.values():
                    scheduler.poll_at = scheduler.turn_at = 0.0
                wake()


def _hear(store: Base, note: str, wake: Callable[[], None], cancelled: Callable[[str], None]) -> None:
    if note.startswith(CANCEL_NOTE):
        cancelled(note.removeprefix(CANCEL_NOTE))
        return
    if note.startswith(NEEDS_NOTE):
        store.on_waiters(re.findall("[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}", note))
        return
    if note == SLOT_NOTE:
        for scheduler in store.schedulers.values():
            if scheduler.leads or scheduler.quiet:
                scheduler.turn_at = scheduler.quiet_at = 0.0
                wake()
        return
    for scheduler in store.schedulers.values():
        scheduler.poll_at = scheduler.turn_at = scheduler.quiet_at = 0.0
        scheduler.told = True
        if note.isdecimal():
            scheduler.lower(datetime.fromtimestamp(int(note), UTC))
    wake()


async def hear_all(connection: AsyncConnection, hear: Callable[[str], None]) -> None:
    """Calls `hear` for each notification, until the process leaves the server for another host.

    The driver's own iterator would wake up ten times a second.
    """
    loop, readable, socket = asyncio.get_running_loop(), asyncio.Event(), connection.fileno()
    loop.add_reader(socket, readable.set)
    try:
        while not connection.left:
            with suppress(TimeoutError):
                async with asyncio.timeout(AGAIN_SECONDS if connection.is_left else None):
                    await readable.wait()
            readable.clear()
            connection.pgconn.consume_input()
            while note := connection.pgconn.notifies():
                hear(note.extra.decode(connection.info.encoding))
    finally:
        loop.remove_reader(socket)
