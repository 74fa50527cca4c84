"""An in-process broker, for `rota dev` and for tests. Its URL is `local:`, or `local:NAME` for a separate instance.

It routes messages as RabbitMQ does with Rota's topology (`topology.py`), but keeps them in memory. So all schedulers
and workers have to run in one event loop, and the messages are lost when the process ends. The store still has all
runs, and a scheduler publishes them again when it starts.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from typing import Any
from weakref import WeakKeyDictionary

from rota.sched.base.errors import Unreachable
from rota.sched.broker.messages import Delivery, Depth, Outgoing, Publish, notify
from rota.sched.broker.protocol import OnMessage, OnUp, Publisher
from rota.sched.broker.topology import (
    DEAD,
    DELAY_PREFIX,
    PARKED,
    Queue,
    Topology,
    check_exchange,
    destination,
    shared_topology,
    work_queue,
)

_states: WeakKeyDictionary[asyncio.AbstractEventLoop, dict[str, BrokerState]] = WeakKeyDictionary()
"""The brokers of each event loop, by URL and namespace."""


class LocalBroker:
    name = "the memory of one process"

    def __init__(self, url: str, namespace: str = "") -> None:
        self._name = f"{url} {namespace}"

    def publisher(self, name: str, on_up: OnUp | None = None) -> LocalPublisher:
        return LocalPublisher(self._name, name, on_up)

    def consumer(self, name: str, on_up: OnUp | None = None) -> LocalConsumer:
        return LocalConsumer(self._name, name, on_up)


@dataclass(eq=False)
class Message:
    """A message in a queue. It also serves as the `Properties` of its deliveries."""

    sent: Outgoing
    headers: dict[str, Any] | None
    redelivered: bool = False

    def __getattr__(self, name: str) -> Any:
        return getattr(self.sent, name)


@dataclass(eq=False)
class Reader:
    """A consumer of one queue. `unacked` counts the deliveries that it has not acknowledged."""

    connection: LocalConsumer
    queue: str
    prefetch: int
    on_message: OnMessage
    priority: int = 0
    unacked: int = 0


@dataclass(eq=False)
class BrokerState:
    """The state of one in-process broker: its queues, their readers, and the subscribers of its fanout exchanges."""

    queues: dict[str, deque[Message]] = field(default_factory=dict)
    readers: list[Reader] = field(default_factory=list)
    subscribers: list[tuple[LocalConsumer, str, OnMessage]] = field(default_factory=list)
    _moving: bool = False

    def route(self, message: Outgoing) -> bool:
        """Puts a message in its queue, now or after its delay, and passes it to subscribers.

        False if it has no queue.
        """
        queue, delay = destination(message.exchange, message.routing_key)
        if queue is not None and delay:
            asyncio.get_running_loop().call_later(delay, self._arrive, queue, message)
            return True
        for _, name, on_message in [each for each in self.subscribers if each[1] == message.exchange and each[0].up]:
            notify(on_message, Delivery(0, 0, name, message.body, Message(message, None), redelivered=False))
        return queue is not None and self.put(queue, message)

    def _arrive(self, queue: str, message: Outgoing) -> None:
        """Puts a message whose delay has passed in its queue, or in the parked queue if its queue does not exist."""
        self.put(queue if queue in self.queues else PARKED, message)

    def put(self, queue: str, message: Outgoing, headers: dict[str, Any] | None = None) -> bool:
        """Adds a message to a queue. Returns False if the queue does not exist."""
        if queue not in self.queues:
            return False
        self.queues[queue].append(Message(message, headers or (dict(message.headers) if message.headers else None)))
        self.move()
        return True

    def reading(self, queue: str) -> list[Reader]:
        """The readers of a queue whose connection is up."""
        return [each for each in self.readers if each.queue == queue and each.connection.up]

    def move(self) -> None:
        """Delivers messages in the next iteration of the event loop."""
        if not self._moving:
            self._moving = True
            asyncio.get_running_loop().call_soon(self._move)

    def _move(self) -> None:
        self._moving = False
        for name, messages in self.queues.items():
            while messages:
                free = [each for each in self.reading(name) if each.unacked < each.prefetch]
                if not free:
                    break
                reader = max(free, key=lambda each: (each.priority, -each.unacked))
                reader.connection.deliver(reader, messages.popleft())


class LocalConnection:
    login = "local"
    foreign = None
    blocked = False

    def __init__(self, broker_name: str, name: str, on_up: OnUp | None) -> None:
        self.name = name
        self.up = False
        self.trouble: str | None = "not started"
        self._broker_name = broker_name
        self._on_up = on_up

    @property
    def state(self) -> BrokerState:
        """The state of the broker. Raises Unreachable if the connection is closed."""
        if not self.up:
            raise Unreachable(f"the connection {self.name} is {self.trouble}")
        return self._find()

    def _find(self) -> BrokerState:
        return _states.setdefault(asyncio.get_running_loop(), {}).setdefault(self._broker_name, BrokerState())

    async def start(self, wait: float | None = None, *, store: str | None = None) -> None:
        del wait, store
        self.up, self.trouble = True, None
        if self._on_up is not None:
            await self._on_up()

    async def close(self) -> None:
        self.up, self.trouble = False, "closed"

    async def declare(self, topology: Topology | None = None) -> list[str]:
        for thing in topology or shared_topology():
            if isinstance(thing, Queue) and not thing.name.startswith(DELAY_PREFIX):
                self.state.queues.setdefault(thing.name, deque())
        return []

    async def declare_work_queue(self, queue: str) -> str | None:
        self.state.queues.setdefault(work_queue(queue), deque())
        return None

    async def remove(self, queues: Sequence[str]) -> list[str]:
        for queue in queues:
            if await self.passive(queue) == Depth(0, 0):
                del self.state.queues[queue]
        return [queue for queue in queues if queue not in self.state.queues]

    async def passive(self, queue: str) -> Depth | None:
        messages = self.state.queues.get(queue)
        return None if messages is None else Depth(len(messages), len(self.state.reading(queue)))

    async def depths(self, queues: Sequence[str]) -> list[Depth | None]:
        return [await self.passive(queue) for queue in queues]


class LocalPublisher(LocalConnection, Publisher):
    """Publishes messages. They are confirmed in the next iteration of the event loop."""

    _in_flight = 0

    def publish(self, message: Outgoing, done: Callable[[Publish], None]) -> None:
        check_exchange(message)
        self._in_flight += 1
        asyncio.get_running_loop().call_soon(self._publish, message, done)

    def _publish(self, message: Outgoing, done: Callable[[Publish], None]) -> None:
        self._in_flight -= 1
        outcome = Publish.UNKNOWN
        if self.up:
            outcome = Publish.CONFIRMED if self.state.route(message) or not message.mandatory else Publish.RETURNED
        notify(done, outcome)

    async def flush(self, wait: float) -> bool:
        del wait
        while self._in_flight:  # noqa: ASYNC110 - publishes finish in the next iteration of the event loop
            await asyncio.sleep(0)
        return True


class LocalConsumer(LocalConnection):
    """Consumes queues. An epoch lasts from `start` to `close`, which requeues the unacknowledged deliveries."""

    def __init__(self, broker_name: str, name: str, on_up: OnUp | None) -> None:
        super().__init__(broker_name, name, on_up)
        self.epoch = 0
        self._tag = 0
        self._open: dict[int, tuple[Reader, Message]] = {}

    @property
    def unacked(self) -> int:
        return len(self._open)

    async def start(self, wait: float | None = None, *, store: str | None = None) -> None:
        self.epoch += 1
        await super().start(wait, store=store)
        self.state.move()

    async def close(self) -> None:
        await self.cancel()
        state = self._find()
        state.subscribers = [each for each in state.subscribers if each[0] is not self]
        self._give_back(sorted(self._open, reverse=True))
        self.epoch += 1
        await super().close()

    async def consume(self, queue: str, prefetch: int, on_message: OnMessage) -> None:
        self._find().readers.append(Reader(self, queue, prefetch, on_message))
        self._find().move()

    async def subscribe(self, exchange: str, on_message: OnMessage) -> None:
        self._find().subscribers.append((self, exchange, on_message))

    async def resize(self, queue: str, prefetch: int, *, priority: int = 0) -> None:
        state = self._find()
        for old in [each for each in state.readers if each.connection is self and each.queue == queue]:
            state.readers.remove(old)  # the new reader does not count the deliveries of the old one
            state.readers.append(Reader(self, queue, prefetch, old.on_message, priority))
        state.move()

    async def cancel(self, queue: str | None = None) -> None:
        state = self._find()
        state.readers = [
            each for each in state.readers if each.connection is not self or queue not in {None, each.queue}
        ]

    async def check(self) -> None:
        """Nothing to check: this broker loses no consumer."""

    def deliver(self, reader: Reader, message: Message) -> None:
        """Passes a message to the callback of a reader."""
        self._tag += 1
        reader.unacked += 1
        self._open[self._tag] = (reader, message)
        delivery = Delivery(self._tag, self.epoch, reader.queue, message.sent.body, message, message.redelivered)
        notify(reader.on_message, delivery)

    def _settle(self, delivery: Delivery) -> Message | None:
        """Removes a delivery from the open ones. None if it was settled before, or belongs to an earlier epoch."""
        found = self._open.pop(delivery.tag, None) if delivery.epoch == self.epoch else None
        if found is None:
            return None
        reader, message = found
        reader.unacked -= 1
        self._find().move()
        return message

    def ack(self, delivery: Delivery) -> bool:
        return self._settle(delivery) is not None

    def nack(self, delivery: Delivery) -> bool:
        known = delivery.epoch == self.epoch and delivery.tag in self._open
        if known:
            self._give_back([delivery.tag])
        return known

    def reject(self, delivery: Delivery) -> bool:
        message = self._settle(delivery)
        if message is not None:
            died = {"x-death": [{"queue": delivery.queue, "reason": "rejected"}]}
            self._find().put(DEAD, message.sent, {**(message.headers or {}), **died})
        return message is not None

    def _give_back(self, tags: Iterable[int]) -> None:
        """Returns deliveries to the front of their queues."""
        for tag in tags:
            reader, message = self._open.pop(tag)
            reader.unacked -= 1
            message.redelivered = True
            self._find().queues[reader.queue].appendleft(message)
        self._find().move()
