"""The broker's interface: connections that publish and consume.

A process has one publisher and one consumer. Use them only in the event loop in which `start` was called. Rota's promises need
this from a broker:

- CONFIRMED means that the message survives until a consumer acknowledges it, as long as the broker itself survives.
- A message that is not acknowledged when its consumer is lost returns to its queue.
- A delayed message (see `topology.delay_route`) arrives after its delay, not earlier.

Messages may arrive twice and in any order. If a message is lost all the same, a scheduler publishes its run again.
"""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Iterator, Sequence
from typing import Any, Protocol, runtime_checkable

lazy from rota.sched.base.check import Check
lazy from rota.sched.base.errors import Refused, RotaError
lazy from rota.sched.broker.messages import Delivery, Depth, Got, Outgoing, Publish
lazy from rota.sched.broker.topology import Topology

type OnUp = Callable[[], Awaitable[None]]
"""A callback that a connection awaits after each connect. It can declare exchanges and queues."""
type OnMessage = Callable[[Delivery], None]

MOST_UNACKED = 1000
"""Some providers end a connection that has more unacknowledged deliveries than this."""


class BrokerConnection(Protocol):
    """A connection to the broker that reconnects by itself until it is closed."""

    up: bool
    blocked: bool
    """Whether the broker currently blocks publishes, as RabbitMQ does during a memory or disk alarm."""
    trouble: str | None
    """Why the connection is down."""
    login: str
    """The user that has logged in. The broker checks the `user_id` of published messages against this name."""

    @property
    def foreign(self) -> Refused | None:
        """The error to report if the broker belongs to another store. Otherwise None."""

    async def start(self, wait: float | None = None, *, store: str | None = None) -> None:
        """Starts to connect, and waits for the first attempt. `store` is the id of the store to which the broker belongs."""

    async def close(self) -> None:
        """Closes the connection within a time limit."""

    async def declare(self, topology: Topology | None = None) -> list[str]:
        """Declares exchanges, queues and bindings, by default the shared topology, which is all but the work queues.

        Returns a sentence for each object that differs from its declaration.
        """

    async def declare_work_queue(self, queue: str) -> str | None:
        """Declares a work queue, as is necessary before a publish to it. Returns a sentence if the queue differs."""

    async def remove(self, queues: Sequence[str]) -> list[str]:
        """Deletes the given queues if they are empty and have no consumer. Returns the queues that no longer exist."""

    async def passive(self, queue: str) -> Depth | None:
        """Returns the depth of a queue, or None if it does not exist.

        `queue` is the full name, such as `rota.q.mail`.
        """

    async def depths(self, queues: Sequence[str]) -> list[Depth | None]:
        """Returns the depths of several queues."""


@runtime_checkable
class Identifying(Protocol):
    """An optional interface of a connection, by which schedulers and workers check that they all use the same server.

    The broker's name is not enough: for RabbitMQ, it has the vhost but not the host.
    """

    async def server_id(self, expected: str | None) -> str | None:
        """Returns an id that all servers of a cluster share, or None if it cannot be read. Raises Unreachable.

        expected: the id that the caller expects, if any. The connection may use it as a hint.
        """


@runtime_checkable
class Reporting(Protocol):
    """An optional interface of a connection, for a broker that can refuse or delay work while the connection is up."""

    def problems(self) -> dict[str, str]:
        """Returns the cause of each current problem, by the code that `rota status` shows. Any thread may call this."""


@runtime_checkable
class Browsing(Protocol):
    """An optional interface of a connection, to read messages without consuming them. `rota parked` needs it."""

    def first(self, queue: str, most: int | None) -> AsyncGenerator[tuple[Got, Callable[[], None]]]:
        """Yields the first messages of a queue, each with a function that removes it. May raise NotFound for a missing queue.

        If `most` is None, it yields all messages, except those that arrive after it has yielded the first.

        Messages that are not removed stay in the queue, even if this process dies during the iteration. If that changes their
        order, the connection has to yield them oldest first (`parked.oldest_first`).
        """


@runtime_checkable
class Probing(Protocol):
    """An optional interface of a publisher, to distinguish an empty queue from a failed one.

    RabbitMQ reports zero messages and zero consumers for both.
    """

    def probe(self, queue: str, done: Callable[[Publish], None]) -> None:
        """Publishes a message of the type PROBE, which expires at once. Only a queue that works confirms it."""


@runtime_checkable
class Ordering(Protocol):
    """An optional interface of a consumer, to receive the messages of a queue in their order, however many processes want them."""

    async def consume_alone(self, queue: str, prefetch: int, on_message: OnMessage) -> None:
        """Like `Consumer.consume`, but waits in the background while another process uses the queue.

        A process uses the queue while it consumes it, or has unacknowledged messages from it.

        `nack` and `cancel` would let later messages overtake, so use `hand_over` and `close` instead.
        """

    def hand_over(self, delivery: Delivery) -> None:
        """Ends the epoch of a delivery, so that all deliveries return in their order, and lets another process go first."""


class Publisher(BrokerConnection, Protocol):
    """A connection that publishes messages."""

    def publish(self, message: Outgoing, done: Callable[[Publish], None]) -> None:
        """Publishes a message. `done` is called exactly once with the outcome, and never before this method returns."""

    async def send(self, message: Outgoing) -> Publish:
        """Publishes a message and waits for the outcome."""
        outcome: asyncio.Future[Publish] = asyncio.get_running_loop().create_future()

        def done(result: Publish) -> None:
            if not outcome.done():
                outcome.set_result(result)

        self.publish(message, done)
        return await outcome

    async def flush(self, wait: float) -> bool:
        """Waits until no message is in flight, but at most `wait` seconds. Returns whether all messages have an outcome."""


class Consumer(BrokerConnection, Protocol):
    """A connection that consumes queues.

    A delivery belongs to an epoch, which is one lifetime of the connection. When the epoch ends, its deliveries return to their
    queues, and acknowledging them has no effect.
    """

    epoch: int

    @property
    def unacked(self) -> int:
        """The number of deliveries that are not acknowledged."""

    async def consume(self, queue: str, prefetch: int, on_message: OnMessage) -> None:
        """Consumes a queue until `cancel`, with at most `prefetch` unacknowledged deliveries at a time."""

    async def resize(self, queue: str, prefetch: int, *, priority: int = 0) -> None:
        """Changes the prefetch. A consumer with a lower `priority` gets messages only when the others are full."""

    async def subscribe(self, exchange: str, on_message: OnMessage) -> None:
        """Receives all messages of a fanout exchange. These deliveries need no ack."""

    async def cancel(self, queue: str | None = None) -> None:
        """Stops consuming a queue, or all queues. Current deliveries can still be settled."""

    async def check(self) -> None:
        """Connects again if the broker has lost a consumer of this connection."""

    def ack(self, delivery: Delivery) -> bool:
        """Acknowledges a delivery, so the broker may delete its message. Returns False if that was no longer possible."""

    def nack(self, delivery: Delivery) -> bool:
        """Returns a delivery to its queue."""

    def reject(self, delivery: Delivery) -> bool:
        """Dead-letters a delivery."""


class Broker(Protocol):
    """A message broker, found by the scheme of its URL."""

    def publisher(self, name: str, on_up: OnUp | None = None) -> Publisher:
        """A new connection for publishing. `name` identifies it in the broker's tools."""

    def consumer(self, name: str, on_up: OnUp | None = None) -> Consumer:
        """A new connection for consuming."""


@runtime_checkable
class Examined(Protocol):
    """An optional interface of a broker that has its own checks for `rota doctor`.

    In its methods, `connection` is a connected publisher of this broker.
    """

    async def take_over(self, connection: Any, store: str) -> None:
        """Makes the broker belong to the store with this id."""

    def checks(self, connection: Any, common: AsyncIterator[Check]) -> AsyncIterator[Check]:
        """Yields the broker's own checks, and also passes on `common`, the checks that apply to all brokers."""

    def rules(self, management: str, ack_timeout: float) -> Iterator[Check]:
        """Yields the checks that need no connection.

        management: the URL of the broker's management API (ROTA_BROKER_MANAGEMENT), or "".
        ack_timeout: the seconds for which Rota assumes that a delivery may stay unacknowledged (ROTA_ACK_TIMEOUT).
        """

    def remedy(self, error: RotaError) -> str | None:
        """Returns advice for an error, or None if the error's message already gives advice."""
