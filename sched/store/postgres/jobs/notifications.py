"""Receives the notifications of clients and members.

Behind a pooler in transaction mode LISTEN succeeds, but notifications never arrive. Schedulers then rely on polling once a
second.
"""

from __future__ import annotations

import asyncio
import logging
import re
import time
from contextlib import suppress
from datetime import UTC, datetime
from typing import TYPE_CHECKING

from rota.sched.store.postgres.fragments import CANCEL_NOTE, NEEDS_NOTE, SLOT_NOTE, WAKE_CHANNEL
from rota.sched.store.protocol import PATIENCE

if TYPE_CHECKING:
    from collections.abc import Callable

    from rota.sched.store.postgres.connections.waits import AsyncConnection
    from rota.sched.store.postgres.jobs.base import Base

log = logging.getLogger(__name__)

AGAIN_SECONDS = 1.0
"""The pause before a new connection."""


async def listen(store: Base, wake: Callable[[], None], cancelled: Callable[[str], None]) -> None:
    link = store.async_link("listen")
    while True:
        try:
            connection = await link.connection()
            if link.pooled:
                log.info("the store is behind a pooler, so schedulers poll for due jobs once a second")
                return
            connection.deadline = time.monotonic() + PATIENCE
            await connection.execute(f"listen {WAKE_CHANNEL}")
            store.listening = True
            _hear(store, "0", wake, cancelled)  # earlier notifications were missed
            await _notifications(connection, lambda note: _hear(store, note, wake, cancelled))
        except Exception as error:  # noqa: BLE001 - anyone with access to the database can send any text
            log.warning(
                "lost the notifications of the store: %s; schedulers poll for due jobs once a second until they are back",
                error,
            )
        finally:
            store.listening = False
            await link.close()
        await asyncio.sleep(AGAIN_SECONDS)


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
        if note.isdecimal():
            scheduler.lower(datetime.fromtimestamp(int(note), UTC))
    wake()


async def _notifications(connection: AsyncConnection, hear: Callable[[str], None]) -> None:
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
