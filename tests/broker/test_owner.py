"""A vhost, or a namespace in it, belongs to one store."""

from __future__ import annotations

import asyncio
import contextlib
import uuid
from typing import TYPE_CHECKING
from urllib.parse import quote, unquote, urlsplit

import pytest
from rota.sched.base.errors import Refused
from rota.sched.broker.messages import Outgoing, Publish
from rota.sched.broker.rabbitmq import Consumer, Publisher
from rota.sched.broker.rabbitmq.owner import MARK, ForeignVhost, take_over
from rota.sched.broker.topology import COMMAND_QUEUE, CONTROL, JOBS, PARKED, SUBMIT, delay_route, work_queue

from tests.broker.test_rabbitmq import cut
from tests.conftest import BOUND
from tests.waiting import until_async

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

pytestmark = pytest.mark.empty_vhost

OURS, THEIRS = str(uuid.uuid4()), str(uuid.uuid4())


@contextlib.asynccontextmanager
async def node(url: str, store: str, name: str = "node") -> AsyncIterator[Publisher]:
    connection = Publisher(url, name)
    await connection.start(store=store)
    try:
        await until_async(lambda: connection.up)
        yield connection
    finally:
        await connection.close()


def path(url: str, kind: str) -> str:
    return f"/api/{kind}/{quote(unquote(urlsplit(url).path[1:]), safe='')}"


async def test_a_vhost_of_another_store_is_refused_with_both_ids_and_remedies_and_not_changed(broker_url, management):
    async with node(broker_url, OURS), node(broker_url, OURS, "another of the same store"):
        pass
    for wait in (None, BOUND):
        with pytest.raises(ForeignVhost) as refusal:
            await Publisher(broker_url, "p").start(wait, store=THEIRS)
    for word in (OURS, THEIRS, "vhost 'rota_test_", "ROTA_NAMESPACE", "rota doctor --take-broker"):
        assert word in str(refusal.value)
    async with node(broker_url, OURS):  # it still belongs to its owner
        pass
    names = {each["name"] for each in management.request("GET", path(broker_url, "exchanges"))}
    assert {name for name in names if name.startswith("rota.")} == {MARK}


async def test_a_vhost_is_taken_over_only_when_no_node_of_its_owner_is_connected(broker_url):
    taker = Publisher(broker_url, "taker")
    await taker.start(BOUND)
    async with node(broker_url, OURS):
        with pytest.raises(Refused, match="still connected"):
            await take_over(taker.wire, taker.address, THEIRS)
    async with asyncio.timeout(BOUND):
        while True:
            with contextlib.suppress(Refused):  # the broker may need a moment to notice the end of a connection
                await take_over(taker.wire, taker.address, THEIRS)
                break
    await take_over(taker.wire, taker.address, THEIRS)
    await taker.close()
    with pytest.raises(ForeignVhost):
        await Publisher(broker_url, "old owner").start(store=OURS)


async def test_a_node_whose_vhost_was_taken_over_publishes_nothing_until_the_vhost_is_free(broker_url, management):
    """This can happen after a reconnect to another node, or when the broker has lost its definitions."""
    vhost = unquote(urlsplit(broker_url).path[1:])
    async with node(broker_url, OURS, "ours") as connection:
        await asyncio.to_thread(management.request, "DELETE", f"{path(broker_url, 'exchanges')}/{MARK}")
        async with node(broker_url, THEIRS):
            await cut(management, vhost, "ours")
            await until_async(lambda: connection.foreign)
            assert not connection.up
            assert THEIRS in connection.trouble
            assert await connection.send(Outgoing(JOBS, work_queue("mail"), b"{}", "m")) is Publish.UNKNOWN
        await asyncio.to_thread(management.request, "DELETE", f"{path(broker_url, 'exchanges')}/{MARK}")
        await until_async(lambda: connection.up)
        assert connection.foreign is None
    with pytest.raises(ForeignVhost):  # the empty vhost was marked again
        await Publisher(broker_url, "theirs").start(store=THEIRS)


class Tenant:
    """The connections of one namespace, and the messages that arrive there."""

    def __init__(self, url: str, namespace: str) -> None:
        self.got: dict[str, list[bytes]] = {}
        self.publisher = Publisher(url, "publisher", namespace=namespace, on_up=self._declare)
        self.consumer = Consumer(url, "consumer", namespace=namespace)

    async def _declare(self) -> None:
        assert await self.publisher.declare() == []
        assert await self.publisher.declare_work_queue("mail") is None

    async def open(self, store: str) -> None:
        await self.publisher.start(store=store)
        await until_async(lambda: self.publisher.up)
        await self.consumer.start(BOUND, store=store)
        for queue in (work_queue("mail"), PARKED, COMMAND_QUEUE, "rota.dead"):
            self.got[queue] = []
            await self.consumer.consume(queue, 100, self._take)
        self.got["control"] = []
        await self.consumer.subscribe(CONTROL, lambda delivery: self.got["control"].append(delivery.body))

    def _take(self, delivery) -> None:
        self.got[delivery.queue].append(delivery.body)
        if delivery.body.startswith(b"bad"):
            self.consumer.reject(delivery)
        else:
            self.consumer.ack(delivery)

    async def close(self) -> None:
        await self.consumer.close()
        await self.publisher.close()


async def test_namespaces_on_one_vhost_share_nothing(broker_url, management):
    """Each has its own work, retries, dead letters, parked messages, commands, control messages and returned messages."""
    tenants = {name: Tenant(broker_url, name) for name in ("", "shop", "x" * 30)}
    for tenant in tenants.values():
        await tenant.open(str(uuid.uuid4()))
    for name, tenant in tenants.items():
        own = name.encode()
        routes = [
            (JOBS, work_queue("mail")),
            delay_route(1, "mail"),
            delay_route(1, "gone"),
            (SUBMIT, "job.sumbit"),
            (CONTROL, ""),
        ]
        routes += [(SUBMIT, "job.submit"), ("", work_queue("mail"))]
        sent = [Outgoing(*route, b"%d %s" % (n, own), str(n)) for n, route in enumerate(routes)]
        sent.append(Outgoing(JOBS, work_queue("mail"), b"bad " + own, "bad"))
        outcomes = await asyncio.gather(*(tenant.publisher.send(each) for each in sent))
        assert set(outcomes) == {Publish.CONFIRMED}
        assert await tenant.publisher.send(Outgoing(JOBS, work_queue("gone"), b"{}", "gone")) is Publish.RETURNED
        assert await tenant.publisher.send(Outgoing("", "reply.gone", b"{}", "gone")) is Publish.RETURNED
    for name, tenant in tenants.items():
        own = name.encode()
        await until_async(lambda tenant=tenant: sum(map(len, tenant.got.values())) >= 9)
        assert {queue: sorted(bodies) for queue, bodies in tenant.got.items()} == {
            "rota.q.mail": [b"0 " + own, b"1 " + own, b"6 " + own, b"bad " + own],
            "rota.parked": [b"2 " + own],
            "rota.commands": [b"3 " + own, b"5 " + own],
            "rota.dead": [b"bad " + own],
            "control": [b"4 " + own],
        }
        await tenant.close()
    queues = [each["name"] for each in management.request("GET", path(broker_url, "queues"))]
    for name in tenants:
        assert f"rota.{name}.q.mail".replace("..", ".") in queues


async def test_a_vhost_at_its_queue_limit_is_reported_as_that_until_the_limit_is_raised(broker_url, management):
    limit = f"{path(broker_url, 'vhost-limits')}/max-queues"
    async with node(broker_url, OURS) as first:
        management.request("PUT", limit, {"value": 1})
        try:
            async with node(broker_url, OURS, "second") as second:
                assert second.foreign is None
                with pytest.raises(ForeignVhost):
                    await Publisher(broker_url, "third").start(store=THEIRS)
            assert "is at its queue limit" in await first.declare_work_queue("mail")
            assert "is at its queue limit" in (await first.declare())[0]
            assert "max-queues" in first.problems()["broker_limit"]
        finally:
            management.delete(limit)
        assert (await first.declare(), await first.declare_work_queue("mail"), first.problems()) == ([], None, {})
