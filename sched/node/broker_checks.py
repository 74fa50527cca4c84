"""Broker upkeep for schedulers and workers: they declare lost queues and bindings again, and report broker problems."""

import asyncio
import logging
from collections.abc import Awaitable, Callable

from rota.sched.broker.protocol import BrokerConnection, Consumer, Reporting
from rota.sched.node.lifecycle import set_within, tolerant
lazy from rota.sched.node.settings import Settings

log = logging.getLogger(__name__)

SOONEST, LATEST = 5.0, 30.0
"""The shortest and the longest time, in seconds, after which a process declares its queues and bindings again.

Within these bounds, the time is a quarter of the setting `reconcile_after`.
"""
REST_SECONDS = 2.0
"""The shortest time between two declarations, which applies while publishes keep failing."""


async def keep_declared(
    connection: Consumer,
    settings: Settings,
    declare: Callable[[bool], Awaitable[object]],
    failed: asyncio.Event | None = None,
) -> None:
    """Calls `declare` periodically until cancelled, because RabbitMQ reports no lost binding or delay queue.

    failed: an event that the caller sets when a message has not reached its queue. `declare` is then called without
        waiting for the next period, and with True instead of False.
    """
    failed, seconds = failed or asyncio.Event(), min(LATEST, max(SOONEST, settings.reconcile_after / 4))
    while True:
        urgent = await set_within(failed, seconds - REST_SECONDS)
        failed.clear()
        if connection.up:
            await tolerant(log, "cannot declare the queues again", declare(urgent))
            # RabbitMQ may delete a queue without notifying its consumers.
            await tolerant(log, "cannot check the consumers", connection.check())
        await asyncio.sleep(REST_SECONDS)


def problems(*connections: BrokerConnection) -> dict[str, str]:
    """Returns the problems of a process's broker connections, as status codes with their causes ("" if unknown).

    Any thread may call this.
    """
    found: dict[str, str] = {}
    for connection in connections:
        if not connection.up:
            found["broker"] = connection.trouble or ""
        if connection.foreign:
            found["foreign_vhost"] = ""
        if connection.blocked:
            found["broker_blocked"] = ""
        if isinstance(connection, Reporting):
            found |= connection.problems()
    return found
