"""Queries of the broker's queues over AMQP, and their paths in its HTTP API."""

from __future__ import annotations

from contextlib import contextmanager
from typing import TYPE_CHECKING
from urllib.parse import quote, unquote, urlsplit

import pika
from rota.sched.broker.topology import Queue, shared_topology
from rota.sched.broker.work import decode

if TYPE_CHECKING:
    from collections.abc import Iterator

    from pika.adapters.blocking_connection import BlockingChannel

QUEUE = "rota.q.demo"
"""The work queue of the demo app."""
QUEUES = [thing for thing in shared_topology() if isinstance(thing, Queue)]
RUNGS = [queue.name for queue in QUEUES if "x-message-ttl" in queue.arguments]


def vhost(broker_url: str) -> str:
    """The vhost, escaped for a path of the HTTP API."""
    return quote(unquote(urlsplit(broker_url).path[1:]) or "/", safe="")


def path(broker_url: str, queue: str = QUEUE) -> str:
    """The path of a queue in the HTTP API."""
    return f"/api/queues/{vhost(broker_url)}/{queue}"


@contextmanager
def channel(broker_url: str) -> Iterator[BlockingChannel]:
    """A channel on a new connection. It waits for confirms, because RabbitMQ may drop other messages when it closes."""
    with pika.BlockingConnection(pika.URLParameters(broker_url)) as connection:
        (opened := connection.channel()).confirm_delivery()
        yield opened


def ready(broker_url: str, *queues: str) -> int | None:
    """The number of ready messages in the queues (by default the demo app's), or None if one does not exist."""
    with channel(broker_url) as opened:
        try:
            found = [opened.queue_declare(queue, passive=True).method.message_count for queue in queues or [QUEUE]]
        except pika.exceptions.ChannelClosedByBroker:
            return None
        return sum(found)


def ready_runs(broker_url: str, queue: str) -> int:
    """The number of runs in the ready messages of a work queue. The messages return when the connection closes."""
    messages = ready(broker_url, queue) or 0
    with channel(broker_url) as opened:
        return sum(len(decode(body)) for _ in range(messages) if (body := opened.basic_get(queue)[2]))
