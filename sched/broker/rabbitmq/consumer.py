"""Consumes messages, on a connection that does nothing else.

A delivery tag is valid only on its own channel, and RabbitMQ closes a channel that acknowledges an unknown tag. So each
delivery records its `epoch`, which counts the lifetimes of the connection. The consumer ignores deliveries that are
settled in a later epoch, because the broker has already requeued their messages.

Brokers limit the consumers per channel, so a connection may have several channels. If one closes, the epoch ends.

If the server cancels a consumer, `Consumer` reconnects. That happens after the ack timeout of RabbitMQ 4.3, or if the
queue is deleted. Without the new connection, a late ack would revive a consumer on 4.3 that pika no longer knows.

A queue whose order matters has one consumer at a time (`consume_alone`). A quorum queue counts a consumer until its
messages are settled or back in the queue, where they keep their order. So the others wait until that count is zero.
"""

import asyncio
import contextlib
import logging
import math
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from rota.sched.base.errors import Unreachable, UsageError
from rota.sched.broker.messages import Delivery, Depth
from rota.sched.broker.protocol import MOST_UNACKED, OnMessage, OnUp
from rota.sched.broker.rabbitmq import limits
from rota.sched.broker.rabbitmq.acks import AckWindow
from rota.sched.broker.rabbitmq.channel import Calls, ChannelGone
from rota.sched.broker.rabbitmq.connection import RabbitConnection
from rota.sched.broker.rabbitmq.owner import claim
from rota.sched.broker.rabbitmq.wire import CLOSE_TIMEOUT, Wire, guarded
from rota.sched.broker.topology import CONTROL, Topology

log = logging.getLogger(__name__)

PER_CHANNEL = 10
"""The most consumers on one channel, until an error from the broker reveals its actual limit."""
STAND_BY_SECONDS = 0.5
"""The time between two checks whether a queue of `consume_alone` has become free."""
_BOUND = {"x-max-length": 10_000}
_TAGS = 2**48
"""`Delivery.tag` is the channel's number times this, plus the broker's tag, so it is unique across channels."""


@dataclass(eq=False)
class _Channel:
    calls: Calls
    number: int
    consumers: int = 0
    window: AckWindow = field(default_factory=AckWindow)


class _Begun(NamedTuple):
    """A consumer that was started in the broker. `terms` are its prefetch and its priority."""

    channel: _Channel
    tag: str
    terms: tuple[int, int]


@dataclass(eq=False)
class _Subscription:
    exchange: str
    on_message: OnMessage
    keys: Sequence[str]
    queue: str = ""
    """The name of its temporary queue in the current epoch. Empty if it has none."""


class _Queue(NamedTuple):
    prefetch: int
    on_message: OnMessage
    priority: int = 0
    alone: bool = False


class Consumer(RabbitConnection):
    """A connection that consumes queues.

    If an `on_message` callback raises, the exception is logged and the epoch ends, so its deliveries return to their queues.
    """

    def __init__(self, url: str, name: str, *, namespace: str = "", on_up: OnUp | None = None) -> None:
        super().__init__(url, name, namespace=namespace, on_up=on_up)
        self.epoch = 0
        self._begun = 0
        self._queues: dict[str, _Queue] = {}
        self._subscriptions: list[_Subscription] = []
        self._tags: dict[str, _Begun] = {}
        self._channels: list[_Channel] = []
        """Empty between two epochs."""
        self._passed_over: set[str] = set()
        """The queues that had waiting messages at the last `check`, and have delivered none to this consumer since."""
        self._per_channel: int | None = None
        """The broker's limit of consumers per channel, once an error has revealed it."""
        self._few_channels = False
        self._most_unacked = math.inf
        self._flushing = False
        self._changing = asyncio.Lock()
        self._standing_by: asyncio.Task[None] | None = None
        self._yields_until = 0.0

    @property
    def unacked(self) -> int:
        return sum(len(channel.window) for channel in self._channels)

    async def consume(self, queue: str, prefetch: int, on_message: OnMessage) -> None:
        """Consumes a queue, also after reconnects, until `cancel`.

        queue: the broker's name of the queue. Declare it in `on_up`. If it does not exist, the epoch ends and the
            consumer reconnects. If a limit of the broker has prevented its declaration, the other queues continue, and
            this queue's consumer starts once the queue is declared.
        prefetch: the most unacknowledged deliveries at a time.

        Raises UsageError if the queue is already being consumed.
        """
        await self._add(queue, _Queue(prefetch, on_message))

    async def consume_alone(self, queue: str, prefetch: int, on_message: OnMessage) -> None:
        await self._add(queue, _Queue(prefetch, on_message, alone=True))
        self._standing_by = self._standing_by or asyncio.create_task(self._stand_by(), name=f"{self.name} stands by")

    def hand_over(self, delivery: Delivery) -> None:
        if channel := self._channel_of(delivery):
            self._yields_until = time.monotonic() + 3 * STAND_BY_SECONDS
            self._channels, self.epoch = [], self.epoch + 1
            channel.calls.wire.end(f"it has handed {delivery.queue} over")

    async def close(self) -> None:
        if task := self._standing_by:
            task.cancel()
            await asyncio.wait([task])
        self._flush()
        with contextlib.suppress(ChannelGone, Unreachable, TimeoutError):
            async with asyncio.timeout(CLOSE_TIMEOUT):
                # An answer proves that the broker has read the acks, which a dropped socket could lose.
                for calls in [each.calls for each in self._channels if each.calls.wire.keeps_order]:
                    await calls.call(calls.raw.basic_qos, prefetch_count=1)
        await super().close()

    async def _add(self, queue: str, wanted: _Queue) -> None:
        if queue in self._queues:
            raise UsageError(f"{queue!r} is already being consumed: cancel it first")
        self._queues[queue] = wanted
        await self._begin(queue)

    async def resize(self, queue: str, prefetch: int, *, priority: int = 0) -> None:
        """Replaces the consumer of a queue. Its current deliveries do not count towards the new prefetch."""
        known = self._queues.get(queue)
        if known is None or (known.prefetch, known.priority) == (prefetch, priority):
            return
        self._queues[queue] = known._replace(prefetch=prefetch, priority=priority)
        if queue not in self._tags or self._tags[queue].terms != self._terms(queue):
            await self._stop(queue)
            await self._begin(queue)

    async def declare(self, topology: Topology | None = None) -> list[str]:
        differences = await super().declare(topology)
        # A limit of the broker may have prevented the declaration of these queues before.
        for queue in self._queues.keys() - self._tags.keys():
            await self._begin(queue)
        return differences

    async def subscribe(self, exchange: str, on_message: OnMessage, keys: Sequence[str] = ("",)) -> None:
        """Receives the messages of an exchange, also after reconnects. `keys` are the binding keys for a topic exchange.

        While the connection is down, messages are missed. So are the oldest ones if more than 10,000 wait. These deliveries have
        the tag 0 and need no ack.
        """
        self._subscriptions.append(subscription := _Subscription(exchange, on_message, keys))
        if self._channels:
            with contextlib.suppress(ChannelGone, Unreachable):
                await self._listen(subscription)

    async def cancel(self, queue: str | None = None) -> None:
        """Stops consuming a queue, or all queues. Current deliveries can still be settled. Subscriptions continue."""
        # If an earlier call of this method was cancelled, some consumers may still run although their queues were removed.
        for each in [queue] if queue is not None else [*self._queues, *(self._tags.keys() - self._queues.keys())]:
            self._queues.pop(each, None)
            await self._stop(each)

    async def check(self) -> None:
        """Connects again if the broker has lost a consumer of this connection. Raises Unreachable.

        There are two signs of a lost consumer. A queue has messages, but no consumer at all. Or a queue has had
        messages since the last check, but has sent none of them to this idle consumer.

        RabbitMQ 3.10 can lose the consumer of a queue that was deleted and immediately declared again, and never
        recovers by itself.

        It also connects again if a queue of `consume_alone` has a second consumer, as it can after a network partition.
        """
        async with self._changing:
            for queue in list(self._tags):
                (depth,) = await self.depths([queue])
                if depth and depth.consumers > 1 and queue in self._queues and self._queues[queue].alone:
                    self._give_up(self.wire, f"{queue} has a second consumer")
                    return
                if depth is None or not depth.messages or any(each.window.has(queue) for each in self._channels):
                    self._passed_over.discard(queue)
                elif depth.consumers and queue not in self._passed_over:
                    self._passed_over.add(queue)
                else:
                    self._give_up(self.wire, f"the broker has forgotten the consumer of {queue}")
                    return

    def ack(self, delivery: Delivery) -> bool:
        """Acknowledges a delivery. All acks of one iteration of the event loop are sent together.

        Returns False if the delivery belongs to an earlier epoch or was already settled.
        """
        channel = self._channel_of(delivery)
        if channel is None or not channel.window.settle(delivery.tag % _TAGS):
            return False
        if not self._flushing:
            self._flushing = True
            asyncio.get_running_loop().call_soon(self._flush)
        return True

    def nack(self, delivery: Delivery) -> bool:
        """Requeues a delivery. Returns False in the same cases as `ack`.

        RabbitMQ 4.3 does not count a nack towards the message's delivery limit.
        """
        return self._drop(delivery, requeue=True)

    def reject(self, delivery: Delivery) -> bool:
        """Dead-letters a delivery with the reason `rejected`. Returns False in the same cases as `ack`."""
        return self._drop(delivery, requeue=False)

    def _channel_of(self, delivery: Delivery) -> _Channel | None:
        return self._channels[delivery.tag // _TAGS] if self._channels and delivery.epoch == self.epoch else None

    def _drop(self, delivery: Delivery, *, requeue: bool) -> bool:
        channel, tag = self._channel_of(delivery), delivery.tag % _TAGS
        if channel is None or not channel.calls.raw.is_open or not channel.window.drop(tag):
            return False
        channel.calls.raw.basic_nack(tag, requeue=requeue)
        return True

    def _flush(self) -> None:
        self._flushing = False
        for channel in self._channels:
            for tag, multiple in channel.window.flush() if channel.calls.raw.is_open else ():
                channel.calls.raw.basic_ack(tag, multiple=multiple)

    # Channels, and the broker's limits.

    async def _open(self, wire: Wire) -> None:
        first = await self._new_channel(wire, 0)
        self.epoch += 1
        self._channels, self._tags = [first], {}
        for subscription in list(self._subscriptions):
            await self._listen(subscription)
        for queue in list(self._queues):
            await self._start(queue)

    async def _new_channel(self, wire: Wire, number: int) -> _Channel:
        calls = await Calls.open(wire)
        calls.lost.add_done_callback(lambda lost: wire.end(str(lost.result())))
        calls.raw.add_on_cancel_callback(guarded(lambda _: self._give_up(wire, "the broker has cancelled a consumer")))
        return _Channel(calls, number)

    async def _free_channel(self) -> _Channel:
        """Returns a channel with room for a consumer. The caller must hold `_changing`.

        Opens a new channel if necessary. Raises ChannelGone or Unreachable.
        """
        wire, channels = self.wire, self._channels
        if not channels:
            raise Unreachable("the connection to the broker is down")
        emptiest = min(channels, key=lambda channel: channel.consumers)
        # This leaves one channel for declaring queues, and one spare.
        scarce = self._few_channels or len(channels) + 2 >= wire.params.channel_max
        if emptiest.consumers < (self._per_channel or (math.inf if scarce else PER_CHANNEL)):
            return emptiest
        channels.append(await self._new_channel(wire, len(channels)))
        return channels[-1]

    def _adapt(self, error: limits.LimitReached) -> None:
        if error.limit is limits.CONSUMERS:
            self._per_channel = error.most
        elif error.limit is limits.CHANNELS:
            self._few_channels = True
        elif error.limit is limits.UNACKED:
            self._most_unacked = min(self._most_unacked / 2, error.most or MOST_UNACKED)

    def _terms(self, queue: str) -> tuple[int, int]:
        """Returns the prefetch and the priority with which to consume a queue.

        If the broker limits unacknowledged deliveries, the queues share half of the limit. The other half is reserved
        for the open deliveries of consumers that `resize` has replaced.
        """
        prefetch, _, priority, _ = self._queues[queue]
        return int(max(1, min(prefetch, self._most_unacked / 2 / len(self._queues)))), priority

    def _detach(self) -> None:
        self._channels, self._passed_over = [], set()

    def _give_up(self, wire: Wire, reason: str) -> None:
        log.warning("%s: connecting again", reason)
        wire.end(reason)

    # Consumers.

    async def _begin(self, queue: str) -> None:
        if self._channels:
            try:
                await self._start(queue)
            except (ChannelGone, Unreachable) as error:
                if self._channels and limits.reached(error):  # pika refuses a channel beyond `channel_max` by itself
                    self._channels[0].calls.wire.end(str(error))

    async def _stand_by(self) -> None:
        while True:
            await asyncio.sleep(STAND_BY_SECONDS)
            for queue in [name for name, each in self._queues.items() if each.alone and name not in self._tags]:
                try:
                    await self._begin(queue)
                except Exception:
                    log.exception("cannot begin to consume %s", queue)

    async def _start(self, queue: str) -> None:
        async with self._changing:  # `basic_qos` applies to the next consumer that starts on the channel
            if queue not in self._queues or queue in self._tags or (self._declarer and queue in self._declarer.refused):
                return
            await (self._start_if_free if self._queues[queue].alone else self._consume)(queue)

    async def _start_if_free(self, queue: str) -> None:
        """A lock keeps two processes from both finding the queue free. It comes second, because RabbitMQ logs each refusal."""
        if time.monotonic() < self._yields_until:
            return
        async with self._declare() as declarer:
            if _is_free(await declarer.depth(queue)) and await declarer.lock(lock := f"{queue}:reader"):
                try:
                    if _is_free(await declarer.depth(queue)) and queue in self._queues:
                        await self._consume(queue)
                finally:
                    await declarer.unlock(lock)

    async def _consume(self, queue: str) -> None:
        (_, on_message, _, alone), terms = self._queues[queue], self._terms(queue)
        channel = await self._free_channel()
        calls, (prefetch, priority) = channel.calls, terms
        if channel not in self._channels:
            return  # the epoch has ended, and the next one starts this consumer
        self._begun += 1  # a new tag each time, because an old consumer may still have open deliveries
        tag = f"{self.name}.{self._begun}.{queue}"[-255:]
        self._tags[queue] = _Begun(channel, tag, terms)
        channel.consumers += 1
        calls.wire.keeps_order |= alone
        await calls.call(calls.raw.basic_qos, prefetch_count=prefetch)
        receive = self._receiver(channel, queue, on_message)
        arguments = {"x-priority": priority} if priority else None
        await calls.call(
            calls.raw.basic_consume, queue=queue, on_message_callback=receive, consumer_tag=tag, arguments=arguments
        )

    async def _stop(self, queue: str) -> None:
        async with self._changing:
            if (begun := self._tags.pop(queue, None)) is not None:
                begun.channel.consumers -= 1
                with contextlib.suppress(ChannelGone, Unreachable):
                    await begun.channel.calls.call(begun.channel.calls.raw.basic_cancel, consumer_tag=begun.tag)

    def _receiver(self, channel: _Channel, queue: str, on_message: OnMessage) -> Callable[..., None]:
        epoch, delivered, first = self.epoch, channel.window.delivered, channel.number * _TAGS

        def receive(_: Any, method: Any, properties: Any, body: bytes) -> None:
            try:
                delivered(method.delivery_tag, queue)
                self._passed_over.discard(queue)
                key = method.routing_key if method.exchange else ""
                on_message(
                    Delivery(first + method.delivery_tag, epoch, queue, body, properties, method.redelivered, key)
                )
            except Exception:
                log.exception("handling a message from %s failed", queue)
                self._give_up(channel.calls.wire, f"handling a message from {queue} failed")

        return receive

    # Subscriptions.

    async def _listen(self, subscription: _Subscription) -> None:
        async with self._changing:
            subscription.queue = ""
            if not (queue := await self._temporary_queue(optional=subscription.exchange == CONTROL)):
                return
            channel, subscription.queue = await self._free_channel(), queue
            channel.consumers += 1
            calls = channel.calls
            await _bind(calls, subscription)

            def receive(_: Any, method: Any, properties: Any, body: bytes) -> None:
                subscription.on_message(Delivery(0, 0, queue, body, properties, method.redelivered))

            await calls.call(calls.raw.basic_consume, queue=queue, on_message_callback=guarded(receive), auto_ack=True)

    async def _temporary_queue(self, *, optional: bool) -> str:
        """Declares a queue that is deleted with this connection, and returns its name.

        Returns "" if the queue is `optional` and a limit of the broker refuses it.
        """
        async with self._declare() as declarer:
            calls, options = await declarer.channel(), {"exclusive": True, "auto_delete": True, "arguments": _BOUND}
            try:
                return str((await calls.call(calls.raw.queue_declare, queue="", **options)).method.queue)
            except ChannelGone as gone:
                if not (optional and (limit := limits.reached(gone))):
                    raise
                log.warning("this worker learns of cancelled runs only at its next heartbeat, because %s", limit)
                return ""

    async def _renew(self) -> None:
        """Restores the queues and bindings of subscriptions, and the exchange that marks the vhost as this store's.

        This runs periodically, because RabbitMQ does not notify clients when these are deleted.
        """
        for subscription in [each for each in self._subscriptions if not each.queue]:
            await self._listen(subscription)
        async with self._changing, self._declare() as declarer:
            for subscription in [each for each in self._subscriptions if each.queue]:
                await _bind(await declarer.channel(), subscription)
            if self._store is not None:
                with contextlib.suppress(limits.LimitReached):  # the consumer also works without the mark
                    await claim(declarer, self.address, self._store)


def _is_free(depth: Depth | None) -> bool:
    """A missing queue counts as free: the attempt to consume it ends the epoch, and the next one declares it."""
    return depth is None or (depth.known and not depth.consumers)


async def _bind(calls: Calls, subscription: _Subscription) -> None:
    for key in subscription.keys:
        await calls.call(
            calls.raw.queue_bind, queue=subscription.queue, exchange=subscription.exchange, routing_key=key
        )
