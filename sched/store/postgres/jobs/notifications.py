"""Receives the notifications that clients, schedulers and workers send.

Behind a pooler in transaction mode LISTEN succeeds, but notifications never arrive. Schedulers then check several times
a second whether the server has committed anything. That costs a twentieth of a *poll*, their query for due jobs.
"""

from __future__ import annotations

import asyncio
import logging
import re
import time
from datetime import UTC, datetime
from typing import TYPE_CHECKING, NoReturn

from rota.sched.store.postgres.connections.listener import AGAIN_SECONDS, Subscription
from rota.sched.store.postgres.fragments import CANCEL_NOTE, NEEDS_NOTE, SLOT_NOTE, WAKE_CHANNEL
from rota.sched.store.protocol import PATIENCE

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from rota.sched.store.postgres.connections.link import AsyncLink
    from rota.sched.store.postgres.jobs.base import Base

log = logging.getLogger(__name__)

PROBE_SECONDS = 0.12
"""Behind a pooler, the seconds between two checks for new commits."""
ECHO_SECONDS = (0.02, 0.08, 0.3)
"""The pauses, in seconds, after which a scheduler repeats a notification to itself.

If users' transactions commit at the same time, only one of them notifies. The repetitions find the jobs of the others.
"""


async def listen(store: Base, wake: Callable[[], None], cancelled: Callable[[str], None]) -> None:
    def hearing(now: bool) -> None:  # noqa: FBT001 - as `Subscription` calls it
        store.listening = now
        if now:
            _hear(store, "0", wake, cancelled)  # earlier notifications were missed

    def heard(note: str, pauses: Sequence[float] = ECHO_SECONDS) -> None:
        _hear(store, note, wake, cancelled)
        if former := echoes.pop(note, None):
            former.cancel()
        if pauses and note.isdecimal():
            echoes[note] = asyncio.get_running_loop().call_later(pauses[0], heard, note, pauses[1:])

    echoes: dict[str, asyncio.TimerHandle] = {}
    link = store.async_link("listen")
    while True:
        await store.listener.listen(Subscription([WAKE_CHANNEL], heard, hearing))
        log.info("the store is behind a pooler, so schedulers get no notifications, and poll for due jobs")
        try:
            await _follow_commits(store, link, wake)
        except Exception as error:  # noqa: BLE001 - the scheduler works without this
            log.warning("cannot look for commits, so schedulers poll for due jobs once a second: %s", error)
        finally:
            await link.close()
        await asyncio.sleep(AGAIN_SECONDS)


async def _follow_commits(store: Base, link: AsyncLink, wake: Callable[[], None]) -> NoReturn:
    """Makes schedulers poll after any commit on the server.

    `pg_current_snapshot()` shows a commit without reading a table.
    """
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
