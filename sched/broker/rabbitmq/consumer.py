"""Consumes messages, on a connection that does nothing else.

A delivery tag is valid only on its own channel, and RabbitMQ closes a channel that acknowledges an unknown tag. So each lifetime
of the connection is an **epoch**, and each delivery records its epoch. The consumer ignores deliveries that are settled in a
later epoch, because the broker has already requeued their messages.

If the server cancels a consumer, the link connects again. That happens after the ack timeout of RabbitMQ 4.3, or if the queue is
deleted. Without the new connection, a late ack would revive a consumer on 4.3 that pika no longer knows.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from typing import TYPE_CHECKING, Any, NamedTuple

from rota.sched.base.errors import Unreachable, UsageError
from rota.sched.broker.messages import Delivery
from rota.sched.broker.rabbitmq.acks import AckWindow
from rota.sched.broker.rabbitmq.channel import Calls, ChannelGone
from rota.sched.broker.rabbitmq.connection import guarded
from rota.sched.broker.rabbitmq.link import BrokerLink

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from rota.sched.broker.protocol import OnMessage, OnUp
    from rota.sched.broker.rabbitmq.connection import Wire

log = logging.getLogger(__name__)

_BOUND = {"x-max-length": 10_000}


class _Queue(NamedTuple):
    prefetch: int
    on_message: OnMessage
    priority: int = 0


class Consumer(BrokerLink):
    """A connection that consumes queues.

    If an `on_message` callback raises, the exception is logged and the epoch ends, so its deliveries return to their queues.
    """

    def __init__(self, url: str, name: str, *, namespace: str = "", on_up: OnUp | None = None) -> None:
        super().__init__(url, name, namespace=namespace, on_up=on_up)
        self.epoch = 0
        self._begun = 0
        self._queues: dict[str, _Queue] = {}
        self._subscriptions: list[tuple[str, OnMessage, Sequence[str]]] = []
        self._tags: dict[str, str] = {}
        self._calls: Calls | None = None
        self._window = AckWindow()
        self._flushing = False
        self._changing = asyncio.Lock()

    @property
    def held(self) -> int:
        return len(self._window)

    async def consume(self, queue: str, prefetch: int, on_message: OnMessage) -> None:
        """Consumes a queue, also after reconnects, until `cancel`.

        queue: the broker's name of the queue. Declare it in `on_up`. If it does not exist, the epoch ends and the link tries
            again.
        prefetch: the most unacknowledged deliveries at a time.

        Raises UsageError if the queue is already being consumed.
        """
        if queue in self._queues:
            raise UsageError(f"{queue!r} is already being consumed: cancel it first")
        self._queues[queue] = _Queue(prefetch, on_message)
        await self._begin(queue)

    async def resize(self, queue: str, prefetch: int, *, priority: int = 0) -> None:
        """Current deliveries do not count towards the new prefetch."""
        known = self._queues.get(queue)
        if known is None or (known.prefetch, known.priority) == (prefetch, priority):
            return
        self._queues[queue] = known._replace(prefetch=prefetch, priority=priority)
        await self._stop(queue)
        await self._begin(queue)

    async def subscribe(self, exchange: str, on_message: OnMessage, keys: Sequence[str] = ("",)) -> None:
        """Receives the messages of an exchange, also after reconnects. `keys` are the binding keys for a topic exchange.

        While the connection is down, messages are missed. So are the oldest ones if more than 10,000 wait. These deliveries have
        the tag 0 and need no ack.
        """
        self._subscriptions.append((exchange, on_message, keys))
        if self._calls is not None:
            with contextlib.suppress(ChannelGone, Unreachable):
                await self._listen(self._calls, exchange, on_message, keys)

    async def cancel(self, queue: str | None = None) -> None:
        """Stops consuming a queue, or all queues. Current deliveries can still be settled. Subscriptions continue."""
        # If an earlier call of this method was cancelled, some consumers may still run although their queues were removed.
        for each in [queue] if queue is not None else [*self._queues, *(self._tags.keys() - self._queues.keys())]:
            self._queues.pop(each, None)
            await self._stop(each)

    async def check(self) -> None:
        """Connects again if the broker has lost a consumer of this connection. Raises Unreachable.

        The sign is a queue with messages but without any consumer. This is rare, but it would never recover by itself.
        """
        async with self._changing:
            for queue in list(self._tags):
                depth = await self.passive(queue)
                if depth is not None and depth.messages and not depth.consumers:
                    self._give_up(self.wire, f"the broker has forgotten the consumer of {queue}")
                    return

    def ack(self, delivery: Delivery) -> bool:
        """Acknowledges a delivery. All acks of one turn of the event loop are sent together.

        Returns False if the delivery belongs to an earlier epoch or was already settled.
        """
        if delivery.epoch != self.epoch or not self._window.settle(delivery.tag):
            return False
        if not self._flushing:
            self._flushing = True
            asyncio.get_running_loop().call_soon(self._flush)
        return True

    def nack(self, delivery: Delivery) -> bool:
        """RabbitMQ 4.3 does not count this as a delivery. Returns False in the same cases as `ack`."""
        return self._drop(delivery, requeue=True)

    def reject(self, delivery: Delivery) -> bool:
        """Dead-letters a delivery with the reason `rejected`. Returns False in the same cases as `ack`."""
        return self._drop(delivery, requeue=False)

    def _drop(self, delivery: Delivery, *, requeue: bool) -> bool:
        calls = self._calls
        if calls is None or not calls.raw.is_open:
            return False
        if delivery.epoch != self.epoch or not self._window.drop(delivery.tag):
            return False
        calls.raw.basic_nack(delivery.tag, requeue=requeue)
        return True

    def _flush(self) -> None:
        self._flushing = False
        if self._calls is not None and self._calls.raw.is_open:
            for tag, multiple in self._window.flush():
                self._calls.raw.basic_ack(tag, multiple=multiple)

    async def _open(self, wire: Wire) -> None:
        calls = await Calls.open(wire)
        calls.lost.add_done_callback(lambda lost: wire.end(str(lost.result())))
        calls.raw.add_on_cancel_callback(guarded(lambda _: self._give_up(wire, "the broker has cancelled a consumer")))
        self.epoch += 1
        self._window, self._calls, self._tags = AckWindow(), calls, {}
        for queue in list(self._queues):
            await self._start(calls, queue)
        for subscription in list(self._subscriptions):
            await self._listen(calls, *subscription)

    def _detach(self) -> None:
        self._calls, self._window = None, AckWindow()

    def _give_up(self, wire: Wire, reason: str) -> None:
        log.warning("%s: connecting again", reason)
        wire.end(reason)

    async def _begin(self, queue: str) -> None:
        if self._calls is not None:
            with contextlib.suppress(ChannelGone, Unreachable):
                await self._start(self._calls, queue)

    async def _start(self, calls: Calls, queue: str) -> None:
        async with self._changing:  # `basic_qos` applies to the next consumer that starts on the channel
            wanted = self._queues.get(queue)
            if wanted is None or queue in self._tags:
                return
            self._begun += 1  # a new tag each time, because an old consumer may still have open deliveries
            tag = f"{self.name}.{self._begun}.{queue}"[-255:]
            self._tags[queue] = tag
            await calls.call(calls.raw.basic_qos, prefetch_count=wanted.prefetch)
            receive = self._receiver(calls.wire, queue, wanted.on_message)
            arguments = {"x-priority": wanted.priority} if wanted.priority else None
            await calls.call(
                calls.raw.basic_consume, queue=queue, on_message_callback=receive, consumer_tag=tag, arguments=arguments
            )

    async def _stop(self, queue: str) -> None:
        async with self._changing:
            tag, calls = self._tags.pop(queue, None), self._calls
            if tag is not None and calls is not None:
                with contextlib.suppress(ChannelGone, Unreachable):
                    await calls.call(calls.raw.basic_cancel, consumer_tag=tag)

    def _receiver(self, wire: Wire, queue: str, on_message: OnMessage) -> Callable[..., None]:
        epoch, delivered = self.epoch, self._window.delivered

        def receive(_: Any, method: Any, properties: Any, body: bytes) -> None:
            try:
                delivered(method.delivery_tag)
                on_message(Delivery(method.delivery_tag, epoch, queue, body, properties, method.redelivered))
            except Exception:
                log.exception("handling a message from %s failed", queue)
                self._give_up(wire, f"handling a message from {queue} failed")

        return receive

    @staticmethod
    async def _listen(calls: Calls, exchange: str, on_message: OnMessage, keys: Sequence[str]) -> None:
        raw = calls.raw
        declared = await calls.call(raw.queue_declare, queue="", exclusive=True, auto_delete=True, arguments=_BOUND)
        queue = declared.method.queue
        for key in keys:
            await calls.call(raw.queue_bind, queue=queue, exchange=exchange, routing_key=key)

        def receive(_: Any, method: Any, properties: Any, body: bytes) -> None:
            on_message(Delivery(0, 0, queue, body, properties, method.redelivered))

        await calls.call(raw.basic_consume, queue=queue, on_message_callback=guarded(receive), auto_ack=True)
