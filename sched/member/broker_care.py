"""What schedulers and workers do alike about their broker: they declare again what has vanished, and report what holds them up."""

from __future__ import annotations

import asyncio
import logging
from typing import TYPE_CHECKING

from rota.sched.broker.protocol import Reporting
from rota.sched.member.lifecycle import set_within, tolerant

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from rota.sched.broker.protocol import Consumer, Link
    from rota.sched.member.settings import Settings

log = logging.getLogger(__name__)

SOONEST, LATEST = 5.0, 30.0
"""The bounds of the time between two declarations, in seconds. Within them, it is a quarter of `reconcile_after`."""
REST_SECONDS = 2.0
"""The shortest time between two declarations, while messages fail."""


async def keep_declared(
    link: Consumer,
    settings: Settings,
    declare: Callable[[bool], Awaitable[object]],
    failed: asyncio.Event | None = None,
) -> None:
    """Calls `declare` regularly, because RabbitMQ tells no one of a lost binding or delay queue. Runs until it is cancelled.

    failed: is set if a message has not reached its queue. `declare` is then called at once, and with True.
    """
    failed, seconds = failed or asyncio.Event(), min(LATEST, max(SOONEST, settings.reconcile_after / 4))
    while True:
        urgent = await set_within(failed, seconds - REST_SECONDS)
        failed.clear()
        if link.up:
            await tolerant(log, "cannot declare the queues again", declare(urgent))
            await tolerant(log, "cannot check the consumers", link.check())  # a queue can vanish without a word to them
        await asyncio.sleep(REST_SECONDS)


def problems(*links: Link) -> dict[str, str]:
    """The problems of a member's connections, by their codes in the status, each with its cause if that is known.

    Any thread may call this.
    """
    found: dict[str, str] = {}
    for link in links:
        if not link.up:
            found["broker"] = link.trouble or ""
        if link.foreign:
            found["foreign_vhost"] = ""
        if link.blocked:
            found["broker_blocked"] = ""
        if isinstance(link, Reporting):
            found |= link.problems()
    return found
