"""Receives the notifications that clients, schedulers and workers send.

Behind a pooler in transaction mode LISTEN succeeds, but notifications never arrive. Without a direct URL, schedulers
then check several times a second whether the server has committed anything. That costs a twentieth of a poll for due
jobs.
"""

import asyncio
import logging
import re
import time
from collections.abc import Callable, Sequence
from datetime import UTC, datetime
from typing import Literal, NoReturn

from rota.sched.store.lane_store import Hint
from rota.sched.store.postgres.connections.listener import AGAIN_SECONDS, Subscription
from rota.sched.store.postgres.fragments.notify import CANCEL_NOTE, JOBS, NEEDS_NOTE, SLOT_NOTE, TURNS, WAKE_CHANNEL
from rota.sched.store.protocol import PATIENCE
lazy from rota.sched.store.postgres.base import Base
lazy from rota.sched.store.postgres.connections.connection import AsyncPostgresConnection

log = logging.getLogger(__name__)

PROBE_SECONDS = 0.12
"""Behind a pooler, the seconds between two checks for new commits."""
ECHO_SECONDS = (0.02, 0.08, 0.3)
"""The pauses, in seconds, after which a scheduler repeats a notification to itself.

If users' transactions commit at the same time, only one of them notifies. The repetitions find the jobs of the others.
"""
_NAMED = re.compile(r"@(.)([0-9]{1,2}|[*+]) ([0-9]{1,12}(?:\.[0-9]+)?) (\S*)(?: ([0-9]{1,11}))?")
"""A notification that names a lane (`naming` in fragments/notify.py)."""


async def follow(
    store: Base, hear: Callable[[Hint], None], asleep: Callable[[], bool], cancelled: Callable[[str], None]
) -> None:
    def hearing(now: bool) -> None:  # noqa: FBT001 - as `Subscription` calls it
        store.listening = now
        if now:
            _hear(store, "0", hear, cancelled)  # earlier notifications were missed

    def heard(note: str, pauses: Sequence[float] | None = None) -> None:
        _hear(store, note, hear, cancelled, echo=pauses is not None)
        pauses = ECHO_SECONDS if pauses is None else pauses
        if former := echoes.pop(note, None):
            former.cancel()
        if pauses and (note.isdecimal() or note[:3:2] == "@+"):
            echoes[note] = asyncio.get_running_loop().call_later(pauses[0], heard, note, pauses[1:])

    echoes: dict[str, asyncio.TimerHandle] = {}
    connection = store.async_connection("listen")
    while True:
        await store.listener.listen(Subscription([WAKE_CHANNEL], heard, hearing))
        log.info(
            "the store is behind a pooler, so schedulers poll for due jobs: set ROTA_STORE_DIRECT for notifications"
        )
        try:
            await _follow_commits(connection, hear, asleep)
        except Exception as error:  # noqa: BLE001 - the scheduler works without this
            log.warning("cannot look for commits, so schedulers poll for due jobs once a second: %s", error)
        finally:
            await connection.close()
        await asyncio.sleep(AGAIN_SECONDS)


async def _follow_commits(
    connection: AsyncPostgresConnection, hear: Callable[[Hint], None], asleep: Callable[[], bool]
) -> NoReturn:
    """Reports any commit on the server. `pg_current_snapshot()` shows one without reading a table."""
    seen = None
    while True:
        await asyncio.sleep(PROBE_SECONDS)
        if asleep():
            driver = await connection.driver_connection()
            driver.deadline = time.monotonic() + PATIENCE
            snapshot = await (await driver.execute("select pg_current_snapshot()::text")).fetchone()
            if snapshot != seen:
                seen = snapshot
                hear(Hint("commit"))


def _hear(
    store: Base, note: str, hear: Callable[[Hint], None], cancelled: Callable[[str], None], *, echo: bool = False
) -> None:
    if note.startswith(CANCEL_NOTE):
        cancelled(note.removeprefix(CANCEL_NOTE))
    elif note.startswith(NEEDS_NOTE):
        store.on_waiters(re.findall("[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}", note))
    else:
        hear(_hint(note, echo=echo))


def _hint(note: str, *, echo: bool) -> Hint:
    if note == SLOT_NOTE:
        return Hint("room")
    if not (named := _NAMED.fullmatch(note)):
        is_time = note.isdecimal() and len(note) < 12
        return Hint("anything", since=datetime.fromtimestamp(int(note), UTC) if is_time else None)
    kind, part, seconds, queue, since = named.groups()
    delay = float(seconds) + 1e-6 * echo  # an echo polls, because the jobs that it is to find may be due later
    low = datetime.fromtimestamp(int(since), UTC) if since else None
    return Hint(hint_kind(kind), int(part) if part.isdecimal() else None, queue, delay, low)


def hint_kind(letter: str) -> Literal["jobs", "ready", "turns"]:
    """The kind of hint that a letter in a notification, or in a row of GIVE_TURNS, stands for."""
    return "turns" if letter == TURNS else "jobs" if letter == JOBS else "ready"
