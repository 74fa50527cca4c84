"""Checks that all nodes of a store use the same broker server or cluster.

Nodes also compare the broker's name (`rota.sched.broker.name_of`). But the name cannot show this, because it leaves out
the host. So each node reads the id of its server once per heartbeat, and reports that id in its row of the store.

Different ids in two reports prove nothing yet: after a server was replaced, a node reports the old id until it has
reconnected. They prove that there are two servers only if both nodes keep reading their different ids.

The nodes of the newer server then exit. Hosts share no clock, so nodes number the servers instead: a newly seen server
gets a `rank` above all ranks that nodes have reported so far.
"""

import asyncio
import itertools
import os
import secrets
import socket
from collections.abc import Awaitable, Callable, Iterable, Mapping
from contextlib import suppress
from typing import Any

from rota.sched.base.errors import StoreFault, Unreachable
from rota.sched.broker.protocol import BrokerConnection, Identifying
from rota.sched.store.values import OtherBroker
lazy from rota.sched.node.stats import Stats

PROOF = 3
"""The number of different reports from another node that prove that it uses another server.

The first two reports may date from before this node read its own id.
"""
EARLY, SELDOM = 4, 12
"""Unless it suspects another server, a node reads all reports only in its first EARLY rounds and every SELDOM-th."""


def reports(figures: Iterable[Mapping[str, Any]], name: str) -> list[Any]:
    """Extracts the reports about the broker `name` from nodes' metrics."""
    found = (each.get("broker") for each in figures if isinstance(each, dict))
    return [each for each in found if isinstance(each, dict) and each.get("name") == name]


class SameServer:
    """Compares the server of `connection` with the servers of the other live nodes.

    name: the name of the broker.
    figures: returns the metrics of all live nodes, which contain their reports.
    """

    def __init__(
        self,
        connection: BrokerConnection,
        name: str,
        stats: Stats,
        figures: Callable[[], Awaitable[list[Mapping[str, Any]]]],
    ) -> None:
        self._connection, self._stats, self._figures = connection, stats, figures
        process = f"process {os.getpid()} on {socket.gethostname()}"
        self._own: dict[str, Any] = {"name": name, "process": process, "key": secrets.token_hex(8), "id": None}
        self._reads, self._refused = itertools.count(), False
        self._seen: dict[tuple[str, str], set[int]] = {}
        """The serial numbers of the reports seen from each node that seems to use an older server.

        The dictionary's keys are the node's random `key` and the id of that server.
        """

    async def admit(self, beat: float, lease: float) -> None:
        """Before joining, waits until no other node seems to use an older server. Raises OtherBroker if one does.

        The wait has a time limit, because a node that no longer reads its server's id never settles the question.
        """
        with suppress(TimeoutError):
            async with asyncio.timeout(lease + 2 * beat):
                await self._round(compare=True)
                while self._seen:
                    await asyncio.sleep(beat / 5)
                    await self._round(compare=True)

    async def watch(self, beat: float) -> None:
        """Keeps comparing until it is cancelled, or raises OtherBroker.

        One check at the start is not enough: the server may be down then, and a reconnect may reach another server.
        """
        for number in itertools.count():
            await asyncio.sleep(beat)
            await self._round(compare=number < EARLY or not number % SELDOM)

    async def _round(self, *, compare: bool) -> None:
        own = self._own
        if not isinstance(self._connection, Identifying) or (self._refused and not compare):
            return
        with suppress(Unreachable, StoreFault):  # other parts of the node report an outage
            guess = own["id"] or next((each["id"] for each in await self._others()), None)
            found = await self._connection.server_id(guess)
            self._refused = found is None  # if refused, retry rarely, because RabbitMQ logs each refusal
            if found is None:
                return
            if compare or self._seen or found != own["id"]:
                self._compare(found, await self._others())
            self._stats.set("broker", {**own, "read": next(self._reads)})

    async def _others(self) -> list[Any]:
        return [each for each in reports(await self._figures(), self._own["name"]) if each["key"] != self._own["key"]]

    def _compare(self, found: str, others: list[Any]) -> None:
        own = self._own
        if found != own["id"]:
            own["id"], own["rank"], self._seen = found, 1 + max((each["rank"] for each in others), default=0), {}
        own["rank"] = min([own["rank"], *(each["rank"] for each in others if each["id"] == found)])
        seen, self._seen = self._seen, {}
        for other in others:
            if other["id"] != found and (other["rank"], other["id"]) < (own["rank"], found):
                key = other["key"], other["id"]
                self._seen[key] = seen.get(key, set()) | {other["read"]}
                if len(self._seen[key]) >= PROOF:
                    raise OtherBroker(
                        f"this process keeps its messages in {own['name']}, but {other['process']} uses another server or "
                        "cluster with that vhost, so they would not get each other's messages. Give all schedulers and workers the same ROTA_BROKER, whose "
                        "hosts are nodes of one cluster. To change the server, stop them all first"
                    )
