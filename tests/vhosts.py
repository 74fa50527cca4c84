"""The vhosts of tests. Declaring and deleting Rota's topology costs RabbitMQ a second, so vhosts that are intact serve again."""

from __future__ import annotations

import asyncio
import secrets
import time
from collections import deque
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, NamedTuple
from urllib.parse import quote

import pika

from tests import roles
from tests.waiting import BOUND

if TYPE_CHECKING:
    from collections.abc import Iterator

    from servers.management import Management

REST = 3.0
"""Seconds between the end of a test and the next change of its vhost.

After a client is killed, its channel may go on declaring queues for a moment. If a queue is deleted while it is being declared, a
node of RabbitMQ 3.10 loses the supervisor of all dead-letter workers. Further declares of such queues then fail until the node is
restarted.
"""
Definitions = dict[str, list[dict[str, Any]]]


class Used(NamedTuple):
    """A vhost whose test has ended."""

    name: str
    ended: float
    reusable: bool


class Vhosts:
    """Lends vhosts to tests. Each loan has a user of its own, so no client of an earlier test can connect."""

    def __init__(self, management: Management) -> None:
        self._management = management
        self._used: deque[Used] = deque()
        self._spare: list[str] = []
        self._shared: Definitions = {}
        """The contents of a vhost after a node has declared the shared topology."""

    @contextmanager
    def lend(self, *, declared: bool) -> Iterator[str]:
        """Yields a node's URL of a vhost without messages. With `declared`, it has the shared topology, and otherwise nothing."""
        while self._used and self._used[0].ended < time.monotonic() - REST:
            name, _, reusable = self._used.popleft()
            if reusable and self._restore(name):
                self._spare.append(name)
            else:
                self._management.delete_vhost(name)
        name = self._spare.pop() if declared and self._spare else self._create(declared=declared)
        user = f"rota_test_{secrets.token_hex(6)}"
        try:
            yield self._management.create_user(user, name, **roles.permissions("schedulers, workers"))
        finally:
            self._management.delete_user(user)
            self._used.append(Used(name, time.monotonic(), declared and self._purge_ladder(name) is not None))

    def close(self) -> None:
        """Deletes the remaining vhosts."""
        if self._used:
            time.sleep(max(0.0, self._used[-1].ended + REST - time.monotonic()))
        for name in [*self._spare, *(each.name for each in self._used)]:
            self._management.delete_vhost(name)

    def _create(self, *, declared: bool) -> str:
        name = f"rota_test_{secrets.token_hex(6)}"
        url = self._management.create_vhost(name)
        if declared:
            asyncio.run(_declare(url))
            self._shared = self._shared or self._definitions(name)
        return name

    def _definitions(self, name: str) -> Definitions:
        found = self._management.request("GET", f"/api/definitions/{name}", seconds=BOUND)
        kinds = ("queues", "exchanges", "bindings", "policies", "parameters")
        return {kind: sorted(found.get(kind, ()), key=str) for kind in kinds}

    def _restore(self, name: str) -> bool:
        """Removes the queues, exchanges and messages of a test. Returns whether the vhost is as good as new."""
        if self._purge_ladder(name) != 0:  # the second look finds a message that was between two rungs
            return False
        found = self._definitions(name)
        listed = self._management.request("GET", f"/api/exchanges/{name}?disable_stats=true", seconds=BOUND)
        found["exchanges"] += [each for each in listed if each["name"].endswith("store")]  # RabbitMQ 4 exports no marks
        for kind in ("queues", "exchanges"):
            for extra in {each["name"] for each in found[kind]} - {each["name"] for each in self._shared[kind]}:
                self._management.delete(f"/api/{kind}/{name}/{quote(extra, safe='')}")
        if self._definitions(name) != self._shared:
            return False
        with pika.BlockingConnection(pika.URLParameters(self._management.vhost_url(name))) as connection:
            channel = connection.channel()
            for queue in self._queues(rungs=False):
                if channel.queue_declare(queue, passive=True).method.consumer_count:
                    return False
                channel.queue_purge(queue)
        return True

    def _purge_ladder(self, name: str) -> int | None:
        """Returns the number of messages that were in the ladder, or None if the test has deleted a rung or the vhost."""
        try:
            with pika.BlockingConnection(pika.URLParameters(self._management.vhost_url(name))) as connection:
                channel = connection.channel()
                found = 0
                for rung in self._queues(rungs=True):
                    if messages := channel.queue_declare(rung, passive=True).method.message_count:
                        found += messages
                        channel.queue_purge(rung)
                return found
        except pika.exceptions.AMQPError:
            return None

    def _queues(self, *, rungs: bool) -> list[str]:
        """The rungs of the delay ladder in the order in which a message passes them, or the other shared queues."""
        names = [each["name"] for each in self._shared["queues"] if ("x-message-ttl" in each["arguments"]) == rungs]
        return sorted(names, reverse=True)


async def _declare(url: str) -> None:
    from rota.sched.broker.rabbitmq import Publisher  # noqa: PLC0415 - tests that need no broker can run without it

    connection = Publisher(url, "tests")
    await connection.start(BOUND)
    try:
        assert await connection.declare() == []
    finally:
        await connection.close()
