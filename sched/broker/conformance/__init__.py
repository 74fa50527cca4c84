"""A conformance suite for brokers: pytest tests for the protocols of `rota.sched.broker.protocol`.

A broker conforms if all tests pass. To run them, write a test module with a fixture that returns an empty broker:

    import pytest
    from rota.sched.broker.conformance import *

    @pytest.fixture
    def broker():
        return MyBroker("mine://localhost/test")

For readable failures, call `pytest.register_assert_rewrite` with this module's name in conftest.py.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable
from functools import wraps
from typing import Any, Self

from rota.sched.broker.messages import Delivery, Depth, Outgoing, Publish
from rota.sched.broker.topology import COMMAND_QUEUE, CONTROL, DEAD, JOBS, PARKED, SUBMIT, delay_route, work_queue
lazy from rota.sched.broker.protocol import Broker, BrokerConnection, Consumer, Publisher

BOUND = 120.0
"""A condition that is not met within this many seconds fails the test."""
MAIL = work_queue("mail")


class Pair:
    """A publisher and a consumer of one broker, with Rota's queues and the work queue `mail`."""

    def __init__(self, broker: Broker) -> None:
        self.publisher: Publisher = broker.publisher("publisher", lambda: self._declare(self.publisher))
        self.consumer: Consumer = broker.consumer("consumer", lambda: self._declare(self.consumer))

    @staticmethod
    async def _declare(connection: BrokerConnection) -> None:
        assert await connection.declare() == []
        assert await connection.declare_work_queue("mail") is None

    async def __aenter__(self) -> Self:
        await self.publisher.start(BOUND)
        await self.consumer.start(BOUND)
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.consumer.close()
        await self.publisher.close()

    async def send(self, body: str, queue: str = "mail") -> Publish:
        return await self.publisher.send(Outgoing(JOBS, work_queue(queue), body.encode(), body))

    async def collect(self, queue: str = MAIL, *, prefetch: int = 100, ack: bool = True) -> list[Delivery]:
        """Consumes a queue. Its deliveries are appended to the returned list."""
        got: list[Delivery] = []

        def take(delivery: Delivery) -> None:
            got.append(delivery)
            if ack:
                self.consumer.ack(delivery)

        await self.consumer.consume(queue, prefetch, take)
        return got


def bodies(deliveries: list[Delivery]) -> list[str]:
    return [delivery.body.decode() for delivery in deliveries]


async def until(condition: Callable[[], object]) -> None:
    async with asyncio.timeout(BOUND):
        while not condition():  # noqa: ASYNC110 - a broker sets no asyncio event
            await asyncio.sleep(0.01)


def _pair(test: Callable[[Pair], Awaitable[None]]) -> Callable[[Broker], None]:
    """Turns a coroutine function that takes a `Pair` into a test that takes a broker."""

    async def run(broker: Broker) -> None:
        async with Pair(broker) as pair:
            await test(pair)

    @wraps(test)
    def start(broker: Any) -> None:
        asyncio.run(run(broker))

    del start.__wrapped__  # otherwise pytest would take the parameters of `test` for fixtures
    return start


@_pair
async def test_an_unroutable_publish_is_returned_and_the_others_are_confirmed(pair: Pair) -> None:
    outcomes = await asyncio.gather(pair.send("a"), pair.send("b", "missing"), pair.send("c"))
    assert [*outcomes] == [Publish.CONFIRMED, Publish.RETURNED, Publish.CONFIRMED]


@_pair
async def test_a_delayed_message_arrives_once_and_not_early(pair: Pair) -> None:
    got, sent = await pair.collect(), time.monotonic()
    assert await pair.publisher.send(Outgoing(*delay_route(2.2, "mail"), b"late", "late")) is Publish.CONFIRMED
    await pair.send("now")
    await until(lambda: len(got) == 2)
    assert time.monotonic() - sent >= 3
    assert bodies(got) == ["now", "late"]


@_pair
async def test_a_delayed_message_for_an_unknown_queue_is_parked(pair: Pair) -> None:
    parked, route = await pair.collect(PARKED), delay_route(1, "missing")
    assert await pair.publisher.send(Outgoing(*route, b"lost", "lost")) is Publish.CONFIRMED
    await until(lambda: parked)
    assert parked[0].properties.message_id == "lost"


@_pair
async def test_a_rejected_delivery_becomes_a_dead_letter_with_its_reason(pair: Pair) -> None:
    got, dead = await pair.collect(ack=False), await pair.collect(DEAD)
    await pair.send("bad")
    await until(lambda: got)
    assert pair.consumer.unacked == 1
    assert pair.consumer.reject(got[0])
    assert not pair.consumer.ack(got[0]), "it is already settled"
    await until(lambda: dead)
    death = (dead[0].properties.headers or {})["x-death"][0]
    assert (death["reason"], death["queue"]) == ("rejected", MAIL)
    assert (dead[0].body, dead[0].properties.message_id) == (b"bad", "bad")


@_pair
async def test_a_nacked_delivery_is_redelivered(pair: Pair) -> None:
    got = await pair.collect(ack=False)
    await pair.send("again")
    await until(lambda: got)
    assert pair.consumer.nack(got[0])
    await until(lambda: len(got) == 2)
    assert got[1].redelivered
    assert pair.consumer.ack(got[1])
    await until(lambda: pair.consumer.unacked == 0)


@_pair
async def test_the_deliveries_of_a_lost_consumer_return_to_their_queue(pair: Pair) -> None:
    got = await pair.collect(ack=False)
    await pair.send("unacked")
    await until(lambda: got)
    await pair.consumer.close()
    assert not pair.consumer.ack(got[0]), "its epoch has ended"
    async with asyncio.timeout(BOUND):
        while await pair.publisher.passive(MAIL) != Depth(1, 0):  # noqa: ASYNC110 - as in `until`
            await asyncio.sleep(0.01)


@_pair
async def test_a_consumer_holds_no_more_than_its_prefetch(pair: Pair) -> None:
    got = await pair.collect(prefetch=3, ack=False)
    await asyncio.gather(*(pair.send(str(n)) for n in range(10)))
    await until(lambda: len(got) == 3)
    depth = await pair.publisher.passive(MAIL)
    assert depth is not None
    assert depth.messages == 7
    for delivery in got[:3]:
        pair.consumer.ack(delivery)
    await until(lambda: len(got) == 6)


@_pair
async def test_the_prefetch_of_a_consumer_can_be_changed(pair: Pair) -> None:
    """The consumer keeps its deliveries and can still acknowledge them. None is redelivered."""
    got = await pair.collect(prefetch=2, ack=False)
    for body in "abcdefgh":
        await pair.send(body)
    await until(lambda: len(got) == 2)
    await pair.consumer.resize(MAIL, 3)
    await until(lambda: len(got) == 5)
    for delivery in got[:5]:
        assert pair.consumer.ack(delivery)
    await until(lambda: len(got) == 8)
    assert sorted(bodies(got)) == list("abcdefgh")
    assert not any(delivery.redelivered for delivery in got)


@_pair
async def test_a_cancelled_consumer_receives_nothing_more_but_can_still_ack(pair: Pair) -> None:
    got = await pair.collect(ack=False)
    await pair.send("unacked")
    await until(lambda: got)
    await pair.consumer.cancel()
    await pair.send("left")
    assert pair.consumer.ack(got[0])
    async with asyncio.timeout(BOUND):
        while await pair.publisher.passive(MAIL) != Depth(1, 0):  # noqa: ASYNC110 - as in `until`
            await asyncio.sleep(0.01)
    assert bodies(got) == ["unacked"]


@_pair
async def test_subscribers_receive_the_messages_of_an_exchange(pair: Pair) -> None:
    received: list[Delivery] = []
    await pair.consumer.subscribe(CONTROL, received.append)
    await pair.publisher.send(Outgoing(CONTROL, "", b"pause", "m"))
    await until(lambda: received)
    assert received[0].body == b"pause"


@_pair
async def test_commands_reach_their_queue_and_others_are_parked(pair: Pair) -> None:
    commands, parked = await pair.collect(COMMAND_QUEUE), await pair.collect(PARKED)
    for key in ("job.submit", "job.explode.at.once"):  # RabbitMQ passes a shorter one to the schedulers
        await pair.publisher.send(Outgoing(SUBMIT, key, key.encode(), key))
    await until(lambda: commands and parked)
    assert (bodies(commands), bodies(parked)) == (["job.submit"], ["job.explode.at.once"])


@_pair
async def test_only_empty_queues_without_consumers_are_removed(pair: Pair) -> None:
    await pair.publisher.declare_work_queue("empty")
    await pair.send("left")
    assert await pair.publisher.remove([MAIL, work_queue("empty")]) == [work_queue("empty")]
    assert await pair.publisher.passive(work_queue("empty")) is None


def test_a_consumer_of_lower_priority_gets_only_messages_that_the_others_have_no_room_for(broker: Broker) -> None:
    async def run() -> None:
        async with Pair(broker) as first, Pair(broker) as second:
            last = await first.collect(prefetch=2, ack=False)
            await first.consumer.resize(MAIL, 2, priority=-1)
            others = await second.collect(prefetch=3, ack=False)
            for body in "abcde":
                await second.send(body)
            await until(lambda: len(last + others) == 5)
            assert (bodies(others), bodies(last)) == (["a", "b", "c"], ["d", "e"])

    asyncio.run(run())
