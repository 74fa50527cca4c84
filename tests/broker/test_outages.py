"""A broker that crashes, freezes, or runs out of memory or disk space."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
from collections import Counter
from typing import TYPE_CHECKING

import pytest
from rota.sched.broker.messages import Outgoing, Publish
from rota.sched.broker.rabbitmq import Consumer, Publisher
from rota.sched.broker.rabbitmq import publisher as publishing
from rota.sched.broker.topology import JOBS, work_queue

from tests.conftest import ALARMS, BOUND, low_on
from tests.waiting import until_async

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from rota.sched.broker.messages import Delivery
    from servers import RabbitMQ


def publisher(url: str) -> Publisher:
    async def declare() -> None:
        assert await made.declare_work_queue("mail") is None

    async def on_up() -> None:
        assert await made.declare() == []
        await declare()

    made = Publisher(url, "publisher", on_up=on_up)
    return made


def outgoing(number: int) -> Outgoing:
    return Outgoing(JOBS, work_queue("mail"), str(number).encode(), str(number))


async def until_confirmed(out: Publisher, message: Outgoing) -> None:
    """Sends a message until the broker confirms it. On a busy machine, the connection may be lost again after a thaw."""
    async with asyncio.timeout(BOUND):
        while await out.send(message) is not Publish.CONFIRMED:
            await until_async(lambda: out.up)


@pytest.mark.tier("long")
async def test_a_crash_of_the_broker_loses_no_confirmed_message_and_both_connections_reconnect(node, node_url):
    out = publisher(node_url)
    got: Counter[str] = Counter()
    source = Consumer(node_url, "consumer")

    def take(delivery: Delivery) -> None:
        got[delivery.properties.message_id or ""] += 1
        source.ack(delivery)

    await out.start(BOUND)
    confirmed = {n for n in range(500) if await out.send(outgoing(n)) is Publish.CONFIRMED}
    await source.start(BOUND)
    await source.consume(work_queue("mail"), 50, take)
    await until_async(lambda: got)
    # RabbitMQ 3.10 never finds the leader of a quorum queue that was declared moments before a kill -9.
    older = asyncio.get_running_loop().time() + 8
    await until_async(lambda: asyncio.get_running_loop().time() > older)
    await asyncio.to_thread(node.crash)
    await until_async(lambda: not (out.up or source.up))
    assert await out.send(outgoing(-1)) is Publish.UNKNOWN
    assert out.trouble
    await asyncio.to_thread(node.start)
    await until_async(lambda: out.up and source.up)
    assert await out.send(outgoing(500)) is Publish.CONFIRMED
    await until_async(lambda: len(got) == 501)
    assert set(got) == {str(n) for n in confirmed | {500}}
    await source.close()
    await out.close()


@pytest.mark.tier("long")
async def test_publishes_to_a_frozen_broker_are_unknown_in_bounded_time_and_succeed_after_a_thaw(node, node_url):
    out = publisher(f"{node_url}?heartbeat=1")
    await out.start(BOUND)
    node.freeze()
    outcomes: list[Publish] = []
    for number in range(10):
        out.publish(outgoing(number), outcomes.append)
    assert not await out.flush(0.2) or not out.up, "on a busy machine, the connection may be down already"
    await until_async(lambda: len(outcomes) == 10)
    assert set(outcomes) == {Publish.UNKNOWN}
    assert not out.up
    node.thaw()
    await until_confirmed(out, outgoing(10))
    node.freeze()
    async with asyncio.timeout(BOUND):
        await out.close()
    node.thaw()


async def test_a_missing_confirm_ends_the_connection(node, node_url, monkeypatch):
    monkeypatch.setattr(publishing, "CONFIRM_TIMEOUT", 0.5)
    out = publisher(f"{node_url}?heartbeat=600")
    await out.start(BOUND)
    node.freeze()
    async with asyncio.timeout(BOUND):
        assert await out.send(outgoing(1)) is Publish.UNKNOWN
    monkeypatch.undo()
    node.thaw()
    await until_confirmed(out, outgoing(2))
    await out.close()


@contextlib.asynccontextmanager
async def alarm(resource: str, node: RabbitMQ) -> AsyncIterator[None]:
    """Raises an alarm in a thread. On a busy machine, that could take longer than the heartbeat timeout of our connections."""
    with contextlib.ExitStack() as stack:
        await asyncio.to_thread(stack.enter_context, low_on(resource, node))
        yield
        await asyncio.to_thread(stack.close)


@pytest.mark.tier("long")
@pytest.mark.parametrize("resource", ALARMS)
async def test_an_alarm_delays_publishes_but_loses_none(node, node_url, resource):
    out = publisher(node_url)
    await out.start(BOUND)
    outcomes: list[Publish] = []
    held: list[Publish] = []
    numbers = itertools.count()
    async with alarm(resource, node):
        async with asyncio.timeout(BOUND):
            while not out.blocked:  # the broker reports the alarm after a publish, and may need more than one
                out.publish(outgoing(next(numbers)), outcomes.append)
                await asyncio.sleep(0.1)
        for _ in range(200):
            out.publish(outgoing(next(numbers)), held.append)
        out._watch_confirms(out._confirms.published)  # as if they had waited for a long time
        with contextlib.suppress(TimeoutError):
            await until_async(lambda: not out.up or held, bound=2)
        assert (out.up, out.trouble, out.blocked, held) == (True, None, True, [])
    sent = next(numbers)
    await until_async(lambda: len(outcomes) + len(held) == sent)
    assert {*outcomes, *held} == {Publish.CONFIRMED}
    assert not out.blocked
    await out.close()
