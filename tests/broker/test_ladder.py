"""The delay ladder under load: thousands of delays at once, a deleted queue, and a broker that is killed.

The tests measure the time from publish to arrival with one clock. They print how late messages are, but set no limit, because
the machine may be busy.
"""

from __future__ import annotations

import asyncio
import random
import time
from collections import Counter
from typing import TYPE_CHECKING, NamedTuple

import pytest
from rota.sched.broker.messages import Outgoing, Publish
from rota.sched.broker.rabbitmq import Consumer, Publisher
from rota.sched.broker.topology import DELAY_PREFIX, PARKED, RUNGS, delay_route, delay_seconds, rung, work_queue
from servers.management import Management

from tests.conftest import BOUND
from tests.waiting import until_async

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from rota.sched.broker.messages import Delivery
    from servers import RabbitMQ

pytestmark = pytest.mark.empty_vhost

LONGEST = 20
"""The longest delay in seconds. The shortest is 1."""
ARRIVAL_BOUND = 150
"""Seconds to wait for all messages. A rung that has stopped would resume after three minutes at the earliest."""
WINDOW = 250
"""The limit for unconfirmed publishes. Messages that wait in our own socket would look late."""


class Wait(NamedTuple):
    """A requested delay, and the time of the publish."""

    seconds: float
    sent: float


class Ladder:
    """Publishes delayed messages to the queue `mail`, and records which ones arrive, and when."""

    def __init__(self, url: str) -> None:
        self.waits: dict[str, Wait] = {}
        self.arrived: dict[str, float] = {}
        self.copies: Counter[str] = Counter()
        self.parked: list[Delivery] = []
        self.outcomes: Counter[Publish] = Counter()
        self.publisher = Publisher(url, "publisher", on_up=self._declare)
        self.consumer = Consumer(url, "consumer", on_up=self._declare_queue)

    async def _declare(self) -> None:
        assert await self.publisher.declare() == []

    async def _declare_queue(self) -> None:
        for queue in ("mail", "gone"):
            assert await self.consumer.declare_work_queue(queue) is None

    async def start(self) -> None:
        await self.publisher.start(BOUND)
        await self.consumer.start(BOUND)
        await self.consumer.consume(work_queue("mail"), 1000, self._take)
        await self.consumer.consume(PARKED, 100, self._park)

    async def close(self) -> None:
        await self.consumer.close()
        await self.publisher.close()

    def _take(self, delivery: Delivery) -> None:
        name = str(delivery.properties.message_id)
        self.copies[name] += 1
        self.arrived.setdefault(name, time.monotonic())
        self.consumer.ack(delivery)

    def _park(self, delivery: Delivery) -> None:
        self.parked.append(delivery)
        self.consumer.ack(delivery)

    async def send(self, names: Iterable[str], seconds: Callable[[], float], queue: str = "mail") -> None:
        """Publishes one message for each name, and waits until all are confirmed."""
        for name in names:
            wait = Wait(seconds(), time.monotonic())
            if queue == "mail":
                self.waits[name] = wait
            message = Outgoing(*delay_route(wait.seconds, queue), b"{}", name)
            self.publisher.publish(message, lambda outcome: self.outcomes.update([outcome]))
            if len(self.publisher._confirms) == WINDOW:
                assert await self.publisher.flush(BOUND)
        assert await self.publisher.flush(BOUND)
        assert set(self.outcomes) == {Publish.CONFIRMED}

    def late(self) -> list[float]:
        """How late each message arrived, in ascending order."""
        return sorted(at - self.waits[name].sent - self.waits[name].seconds for name, at in self.arrived.items())

    def missing(self) -> set[str]:
        """The messages that have neither arrived nor been parked."""
        return self.waits.keys() - self.arrived.keys() - {str(d.properties.message_id) for d in self.parked}

    async def ready(self) -> int:
        """The number of ready messages in the rungs."""
        depths = [await self.publisher.passive(rung(k)) for k in range(RUNGS)]
        return sum(depth.messages for depth in depths if depth)

    async def empty(self) -> None:
        """Waits until the rungs have no ready messages left, including copies."""

        async def is_empty() -> bool:
            return not await self.ready()

        await until_async(is_empty, "the rungs to be empty")


def percentile(values: list[float], share: float) -> float:
    return values[min(len(values) - 1, int(len(values) * share))]


@pytest.mark.tier("long")
async def test_thousands_of_delayed_messages_arrive_although_the_queue_of_others_is_deleted(broker_url, management):
    """5,000 messages are delayed by 1 to 20 s. 40 others lose their queue while they wait, which is enough to stop a rung."""
    ladder, draw = Ladder(broker_url), random.Random(5)
    await ladder.start()
    await ladder.send((f"gone-{n}" for n in range(40)), lambda: draw.uniform(12, 18), "gone")
    vhost = broker_url.rpartition("/")[2]
    await asyncio.to_thread(management.request, "DELETE", f"/api/queues/{vhost}/{work_queue('gone')}")
    await ladder.send((str(n) for n in range(5000)), lambda: draw.uniform(1, LONGEST))
    await until_async(lambda: len(ladder.arrived) == 5000, bound=ARRIVAL_BOUND)
    assert max(ladder.copies.values()) == 1
    await ladder.empty()
    late = ladder.late()
    figures = {"min": late[0], "p50": percentile(late, 0.5), "p99": percentile(late, 0.99), "max": late[-1]}
    print({name: round(seconds, 3) for name, seconds in figures.items()})
    assert late[0] >= 0
    # Delays are rounded up to whole seconds. Any further delay is the ladder's own.
    own = sorted(ladder.arrived[name] - wait.sent - delay_seconds(wait.seconds) for name, wait in ladder.waits.items())
    print({"own p50": round(percentile(own, 0.5), 3), "own p99": round(percentile(own, 0.99), 3)})
    assert {d.properties.message_id for d in ladder.parked} == {f"gone-{n}" for n in range(40)}
    assert_parked_by_the_ladder(ladder.parked)
    await ladder.close()


def assert_parked_by_the_ladder(parked: list[Delivery]) -> None:
    for delivery in parked:
        death = (delivery.properties.headers or {})["x-death"][0]
        assert death["reason"] == "expired"
        assert death["queue"].startswith(DELAY_PREFIX)
        assert death["time"]


@pytest.fixture
def restarted(node, node_url):
    """A broker that was restarted after its queues were declared.

    RabbitMQ 3.10 never finds the leader of a quorum queue that was declared moments before a kill -9.
    """

    async def declare():
        ladder = Ladder(node_url)
        await ladder.start()
        await ladder.close()

    asyncio.run(declare())
    node.stop()
    node.start()
    return node


@pytest.mark.tier("long")
async def test_a_killed_broker_delays_messages_but_loses_none(restarted, node_url):
    """Each message arrives or is parked. While RabbitMQ 3.10 starts, a message may leave the ladder before its queue is bound.

    Messages that a rung cannot pass on stay in it for some seconds more, with the nodes' own settings (docs/guides/broker.md).
    """
    ladder, draw = Ladder(node_url), random.Random(6)
    await ladder.start()
    await ladder.send((str(n) for n in range(5000)), lambda: draw.uniform(1, LONGEST))
    await until_async(lambda: len(ladder.arrived) >= 2500)
    await asyncio.to_thread(restarted.crash)
    await until_async(lambda: not (ladder.publisher.up or ladder.consumer.up))
    down = time.monotonic()
    await asyncio.to_thread(restarted.start)
    await until_async(lambda: ladder.publisher.up and ladder.consumer.up)
    outage = time.monotonic() - down
    try:
        await until_async(lambda: not ladder.missing(), bound=ARRIVAL_BOUND)
    except TimeoutError:
        pytest.fail(await asyncio.to_thread(picture, ladder, restarted, node_url), pytrace=False)
    late = ladder.late()
    copies = ladder.copies.total() - len(ladder.arrived)
    print({"outage": round(outage, 1), "max late": round(late[-1], 1), "copies": copies, "parked": len(ladder.parked)})
    assert late[0] >= 0
    assert_parked_by_the_ladder(ladder.parked)
    await ladder.empty()
    await ladder.close()


def picture(ladder: Ladder, node: RabbitMQ, url: str) -> str:
    """A report that shows where missing messages are: in our connections, ready, unacked, or with a rung's dead-letter worker."""
    vhost = url.rpartition("/")[2]
    missing = sorted(ladder.missing(), key=lambda name: ladder.waits[name].seconds)
    connections = {
        connection.name: (connection.up, connection.trouble) for connection in (ladder.publisher, ladder.consumer)
    }
    columns = ("name", "messages_ready", "messages_unacknowledged", "messages_dlx", "consumers", "state", "leader")
    queues = Management(node.url, node.management_url).request("GET", f"/api/queues/{vhost}")
    seen = node.ctl("list_queues", "-p", vhost, "name", "messages", "state", "leader", "online", "consumers")
    logs = [line for path in node.folder.glob("log/*.log") for line in path.read_text(errors="replace").splitlines()]
    warnings = [line for line in logs if "[info]" not in line or "leader not known" in line]
    return "\n".join(
        [
            f"{len(ladder.arrived)} arrived, {len(ladder.parked)} parked, {len(missing)} are missing",
            f"the first of them: {[(name, round(ladder.waits[name].seconds, 1)) for name in missing[:20]]}",
            f"connections {connections}, epoch {ladder.consumer.epoch}, held {ladder.consumer.unacked}",
            *(str([queue.get(column) for column in columns]) for queue in queues),
            seen,
            *warnings[-80:],
        ]
    )
