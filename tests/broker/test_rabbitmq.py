"""Publisher, consumer and declarations with a real RabbitMQ."""

from __future__ import annotations

import asyncio
import contextlib
from collections import Counter
from typing import TYPE_CHECKING, Any
from urllib.parse import quote, unquote, urlsplit

import pika
import pytest
from rota.sched.base.errors import UsageError
from rota.sched.broker import conformance
from rota.sched.broker.conformance import bodies
from rota.sched.broker.messages import Outgoing, Publish
from rota.sched.broker.rabbitmq import Publisher, RabbitMQ
from rota.sched.broker.rabbitmq.channel import Calls
from rota.sched.broker.rabbitmq.connection import RabbitConnection
from rota.sched.broker.rabbitmq.publisher import MAX_BODY
from rota.sched.broker.rabbitmq.wire import LoginRefused
from rota.sched.broker.topology import DEAD, DELIVERY_LIMIT, JOBS, PARKED, delay_route, rung, work_queue

from tests.conftest import BOUND
from tests.waiting import until_async

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from rota.sched.broker.messages import Delivery


class Pair(conformance.Pair):
    """A publisher and a consumer of one vhost."""

    def __init__(self, url: str) -> None:
        super().__init__(RabbitMQ(url))
        self.vhost = unquote(urlsplit(url).path[1:])


@contextlib.asynccontextmanager
async def connection(url: str) -> AsyncIterator[RabbitConnection]:
    made = RabbitConnection(url, "connection")
    await made.start(BOUND)
    try:
        yield made
    finally:
        await made.close()


async def connection_path(management: Any, vhost: str, name: str) -> str:
    """The path of the connection called `name` in the HTTP API, which lists it only after some seconds."""
    found: list[str] = []

    def look() -> bool:
        listed = management.request("GET", f"/api/vhosts/{quote(vhost, safe='')}/connections")
        found.extend(c["name"] for c in listed if c.get("client_properties", {}).get("connection_name") == name)
        return bool(found)

    await until_async(lambda: asyncio.to_thread(look), "the broker to list the connection")
    return f"/api/connections/{quote(found[0], safe='')}"


async def cut(management: Any, vhost: str, name: str) -> None:
    """Closes the connection called `name` from the broker's side."""
    await asyncio.to_thread(management.request, "DELETE", await connection_path(management, vhost, name))


# Declaring


@pytest.mark.empty_vhost
async def test_declaring_twice_changes_nothing_and_finds_no_drift(broker_url):
    async with connection(broker_url) as one:
        for _ in range(2):
            assert await one.declare() == []
            assert await one.declare_work_queue("mail") is None
        assert (await one.passive("rota.q.mail")).messages == 0
        assert await one.passive("rota.q.other") is None
        assert one.server.startswith("RabbitMQ ")


@pytest.mark.empty_vhost
async def test_a_queue_that_exists_with_other_arguments_is_reported_and_not_changed(broker_url, management):
    vhost = quote(unquote(urlsplit(broker_url).path[1:]), safe="")
    queues = f"/api/queues/{vhost}"
    classic = {"durable": True, "arguments": {"x-queue-type": "classic"}}
    management.request("PUT", f"{queues}/{DEAD}", classic)
    management.request("PUT", f"{queues}/{work_queue('mail')}", classic)
    management.request("PUT", f"/api/exchanges/{vhost}/{JOBS}", {"type": "topic", "durable": True})
    async with connection(broker_url) as one:
        drifts = await one.declare()
        assert {drift.split()[0] for drift in drifts} == {DEAD, JOBS}
        drift = await one.declare_work_queue("mail")
        assert drift.startswith(work_queue("mail"))
        assert "inequivalent arg" in drift
        assert await one.passive(rung(0)) is not None, "a difference does not stop the declarations after it"
    assert management.request("GET", f"{queues}/{DEAD}")["type"] == "classic"
    assert management.request("GET", f"/api/exchanges/{vhost}/{JOBS}")["type"] == "topic"
    assert management.request("GET", f"{queues}/{rung(3)}")["arguments"]["x-delivery-limit"] == DELIVERY_LIMIT


async def test_a_refused_login_is_reported_at_once(broker_url):
    wrong = urlsplit(broker_url)
    publisher = Publisher(f"amqp://rota:wrong@{wrong.hostname}:{wrong.port}{wrong.path}", "p")
    with pytest.raises(LoginRefused, match="ROTA_BROKER"):
        await publisher.start(BOUND)


# Publishing


async def test_thousands_of_pipelined_publishes_are_each_confirmed_once(broker_url):
    async with Pair(broker_url) as pair:
        outcomes: list[Publish] = []
        exchange, key = JOBS, work_queue("mail")
        for n in range(5000):
            pair.publisher.publish(Outgoing(exchange, key, b"{}", str(n)), outcomes.append)
        assert outcomes == []
        assert len(pair.publisher._confirms) == 5000
        assert await pair.publisher.flush(BOUND)
        assert Counter(outcomes) == {Publish.CONFIRMED: 5000}
        got = await pair.collect("rota.q.mail")
        await until_async(lambda: len(got) == 5000)
        assert len({d.properties.message_id for d in got}) == 5000


REJECTED = [
    {"body": b"x" * (MAX_BODY + 1)},
    {"headers": {"n": 1j}},
    {"headers": {"n": 2**63}},
    {"headers": {"n": "x" * 200_000}},
    {"headers": {"k" * 256: "x"}},
    {"exchange": "amq.nothing"},
    {"routing_key": "k" * 256},
    {"message_id": "m" * 256},
    {"message_id": "\ud800"},
]


async def test_a_publish_that_would_close_the_channel_is_rejected_before_it_is_sent(broker_url):
    async with Pair(broker_url) as pair:
        wire, outcomes = pair.publisher.wire, []
        for wrong in REJECTED:
            good = {"exchange": JOBS, "routing_key": "rota.q.mail", "body": b"{}", "message_id": "m"}
            with pytest.raises(UsageError):
                pair.publisher.publish(Outgoing(**{**good, **wrong}), outcomes.append)
        assert len(pair.publisher._confirms) == 0
        assert outcomes == []
        fine = Outgoing(JOBS, "rota.q.mail", b"{}", "m", headers={"text": "é", "number": -(2**63)})
        assert await pair.publisher.send(fine) is Publish.CONFIRMED
        assert pair.publisher.wire is wire


ODD = {
    "a time beyond the year 9999": b"T" + (1_700_000_000_000).to_bytes(8),
    "deep nesting": b"".join(b"A" + (5 * n).to_bytes(4) for n in range(100, -1, -1)),
}


@pytest.mark.parametrize("value", ODD.values(), ids=ODD)
async def test_a_message_with_a_header_that_python_cannot_represent_arrives(broker_url, value):
    class Odd(pika.BasicProperties):
        def encode(self):
            return [b"".join(super().encode()).replace(bytes(4), (2 + len(value)).to_bytes(4) + b"\x01h" + value, 1)]

    async with Pair(broker_url) as pair:
        calls = await Calls.open(pair.publisher.wire)
        for body in (b"fetched", b"consumed"):
            calls.raw.basic_publish(JOBS, "rota.q.mail", body, Odd(headers={}, message_id="m1"))
        await until_async(lambda: has_both(pair))
        fetched = await calls.get("rota.q.mail")
        got = await pair.collect("rota.q.mail")
        await until_async(lambda: got)
        assert [(m.body, m.properties.message_id) for m in (fetched, *got)] == [(b"fetched", "m1"), (b"consumed", "m1")]


async def has_both(pair):
    return (await pair.publisher.passive("rota.q.mail")).messages == 2


async def test_an_exception_in_an_outcome_callback_does_not_affect_other_publishes(broker_url, caplog):
    def bad(_: Publish) -> None:
        raise RuntimeError("a bug of the caller")

    async with Pair(broker_url) as pair:
        pair.publisher.publish(Outgoing(JOBS, "rota.q.mail", b"{}", "m"), bad)
        assert await pair.send("next") is Publish.CONFIRMED
    assert "a callback for Publish.CONFIRMED failed" in caplog.text


async def test_publishes_on_a_connection_that_is_down_are_unknown(broker_url):
    publisher = Publisher(broker_url, "p")
    assert await publisher.send(Outgoing(JOBS, "rota.q.mail", b"{}", "m")) is Publish.UNKNOWN


# The delay ladder


async def test_delayed_messages_for_an_unknown_queue_are_parked_and_do_not_hold_up_others(broker_url):
    async with Pair(broker_url) as pair:
        parked, got = await pair.collect(PARKED), await pair.collect("rota.q.mail")
        route = delay_route(1, "missing")
        lost = [pair.publisher.send(Outgoing(*route, b"lost", str(n))) for n in range(40)]
        assert set(await asyncio.gather(*lost)) == {Publish.CONFIRMED}
        await pair.publisher.send(Outgoing(*delay_route(1, "mail"), b"fine", "fine"))
        await until_async(lambda: got and len(parked) == 40)
        assert {d.properties.message_id for d in parked} == {str(n) for n in range(40)}


# Consuming


async def test_an_interrupted_cancel_of_the_consumers_is_completed_by_the_next_one(broker_url):
    """A membership may end while its consumers start. Otherwise, they would go on and swallow messages."""
    async with Pair(broker_url) as pair:
        old = await pair.collect("rota.q.mail")
        async with pair.consumer._changing:  # as if the consumer of another queue were starting
            interrupted = asyncio.create_task(pair.consumer.cancel())
            await asyncio.sleep(0)
            interrupted.cancel()
        with pytest.raises(asyncio.CancelledError):
            await interrupted
        await pair.consumer.cancel()
        new = await pair.collect("rota.q.mail")
        for body in ("one", "two", "three"):
            await pair.send(body)
        await until_async(lambda: len(old) + len(new) == 3)
        assert bodies(new) == ["one", "two", "three"]


# Trouble


async def test_publishes_in_flight_are_unknown_after_a_disconnect_and_later_ones_are_confirmed(broker_url, management):
    async with Pair(broker_url) as pair:
        publisher, outcomes, sent = pair.publisher, [await pair.send("before")], 1
        await connection_path(management, pair.vhost, "publisher")  # or the flood below would last for these seconds
        cutting = asyncio.create_task(cut(management, pair.vhost, "publisher"))
        async with asyncio.timeout(BOUND):
            while Publish.UNKNOWN not in outcomes:
                if len(publisher._confirms) < 200:
                    publisher.publish(Outgoing(JOBS, "rota.q.mail", b"{}", str(sent)), outcomes.append)
                    sent += 1
                else:
                    await asyncio.sleep(0)
        await cutting
        assert len(publisher._confirms) == 0
        await until_async(lambda: publisher.up)
        assert await pair.send("after") is Publish.CONFIRMED
        assert len(outcomes) == sent
        assert set(outcomes) == {Publish.CONFIRMED, Publish.UNKNOWN}


async def test_a_consumer_reconnects_in_a_new_epoch_and_old_acks_are_void(broker_url, management):
    async with Pair(broker_url) as pair:
        got = await pair.collect("rota.q.mail", ack=False)
        await pair.send("m")
        await until_async(lambda: got)
        first = pair.consumer.epoch
        await cut(management, pair.vhost, "consumer")
        await until_async(lambda: len(got) == 2)
        assert got[1].epoch == pair.consumer.epoch == first + 1
        assert got[1].redelivered
        for settle in (pair.consumer.ack, pair.consumer.nack, pair.consumer.reject):
            assert not settle(got[0])
        assert pair.consumer.unacked == 1
        assert pair.consumer.ack(got[1])
        await pair.consumer.cancel()
        await until_async(lambda: pair.consumer.unacked == 0)
        assert (await pair.publisher.passive("rota.q.mail")).messages == 0


async def test_a_consumer_of_a_deleted_queue_declares_it_again_and_goes_on(broker_url, management):
    async with Pair(broker_url) as pair:
        got = await pair.collect("rota.q.mail")
        await pair.send("before")
        await until_async(lambda: got)
        epoch = pair.consumer.epoch
        path = f"/api/queues/{quote(pair.vhost, safe='')}/rota.q.mail"
        await asyncio.to_thread(management.request, "DELETE", path)
        await until_async(lambda: pair.consumer.epoch > epoch and pair.consumer.up)
        assert await pair.send("after") is Publish.CONFIRMED
        await until_async(lambda: len(got) == 2)
        assert bodies(got) == ["before", "after"]


async def test_an_exception_in_on_message_ends_the_epoch_but_not_the_connection(broker_url, caplog):
    async with Pair(broker_url) as pair:
        got: list[Delivery] = []

        def take(delivery: Delivery) -> None:
            got.append(delivery)
            if len(got) == 1:
                raise RuntimeError("a bug of the user")
            pair.consumer.ack(delivery)

        await pair.consumer.consume("rota.q.mail", 10, take)
        await pair.send("m")
        await until_async(lambda: len(got) == 2)
        assert got[1].epoch > got[0].epoch
        assert not pair.consumer.ack(got[0])
    assert "handling a message from rota.q.mail failed" in caplog.text


async def test_an_exception_in_a_subscribers_callback_ends_nothing(broker_url, caplog):
    async with Pair(broker_url) as pair:
        received: list[bytes] = []

        def listen(delivery: Delivery) -> None:
            received.append(delivery.body)
            raise RuntimeError("a bug of the user")

        await pair.consumer.subscribe("rota.control", listen)
        epoch = pair.consumer.epoch
        for body in (b"a", b"b"):
            await pair.publisher.send(Outgoing("rota.control", "", body, "m"))
        await until_async(lambda: len(received) == 2)
        assert pair.consumer.epoch == epoch
    assert "a callback of the broker connection failed" in caplog.text


async def test_a_consumer_that_the_broker_has_dropped_notices_it_and_starts_again(broker_url):
    async with Pair(broker_url) as pair:
        got = await pair.collect(work_queue("mail"))
        channel, tag, _ = pair.consumer._tags[work_queue("mail")]
        await channel.calls.call(channel.calls.raw.basic_cancel, consumer_tag=tag)  # without its knowledge
        await pair.send("1")
        assert got == []
        await pair.consumer.check()
        await until_async(lambda: got)
        epoch = pair.consumer.epoch
        await pair.send("2")
        await pair.consumer.check()
        await until_async(lambda: len(got) == 2)
        assert pair.consumer.epoch == epoch
