"""An AMQP channel with awaitable calls. Each call ends with an answer, when the channel closes, or after a timeout."""

import asyncio
import contextlib
from collections.abc import Callable
from typing import Any

from pika import exceptions, spec
from rota.sched.base.durations import rough_text
from rota.sched.base.errors import RotaError, Unreachable
from rota.sched.broker.messages import PROBE, Got, Publish
from rota.sched.broker.rabbitmq.wire import Wire, describe, guarded
lazy from pika.channel import Channel

CALL_TIMEOUT = 30.0
"""The time limit of a call, in seconds. A broker that needs longer for a declare is not healthy."""


class ChannelGone(RotaError):  # noqa: N818 - named like its relatives in rota.sched.base.errors
    """The channel closed before the answer. `reply_code` is one of AMQP's codes.

    403: not allowed. 404: not found. 405: locked by another connection. 406: exists with other arguments, or is in use.
    """

    def __init__(self, reply_code: int, reason: str) -> None:
        super().__init__(reason)
        self.reply_code = reply_code


class Calls:
    """A channel with awaitable calls. pika does not report failed calls, so all waiting calls fail when it closes.

    The future `lost` completes when the channel has closed. Pass the names of exchanges and queues as keywords to
    `call` or `cast`. They add the store's namespace, if it has one: `rota.q.mail` becomes `rota.shop.q.mail`. Direct
    calls on `raw`, pika's channel, do not translate names.
    """

    raw: Channel
    _getting: Callable[[Any], None] | None = None

    def __init__(self, wire: Wire) -> None:
        self.wire = wire
        self.lost: asyncio.Future[ChannelGone] = asyncio.get_running_loop().create_future()

    @classmethod
    async def open(cls, wire: Wire, *, confirming: bool = False) -> Calls:
        """Opens a channel, in confirm mode if `confirming` is set. Raises ChannelGone or Unreachable."""
        if not wire.is_open:
            raise Unreachable("the connection to the broker is down")
        calls = cls(wire)
        await calls.answer(calls._start)
        if confirming:
            await calls.call(calls.raw.confirm_delivery, ack_nack_callback=lambda _: None)
        return calls

    def _start(self, done: Callable[[Any], None]) -> None:
        self.raw = self.wire.channel(on_open_callback=done)
        self.raw.add_on_close_callback(guarded(self._on_close))

    def _on_close(self, _: Channel, error: BaseException) -> None:
        if not self.lost.done():
            self.lost.set_result(ChannelGone(int(getattr(error, "reply_code", 0) or 0), describe(error)))

    async def call(self, method: Callable[..., Any], **options: Any) -> Any:
        """Calls a method of the raw channel. Returns the answer's frame. Raises ChannelGone or Unreachable."""
        return await self.answer(lambda done: self.cast(method, callback=done, **options))

    def cast(self, method: Callable[..., Any], **options: Any) -> None:
        """Calls a method without waiting for an answer. If the broker rejects it, the next call fails. Raises ChannelGone."""
        if self.lost.done():
            raise self.lost.result()
        try:
            method(**self.wire.names.outward_options(options))  # without a callback, pika sets `nowait`
        except exceptions.AMQPError as error:
            raise ChannelGone(0, describe(error)) from error

    async def get(self, queue: str) -> Got | None:
        """Fetches one message from a queue. None if the queue is empty."""
        raw, names = self.raw, self.wire.names

        def start(done: Callable[[Any], None]) -> None:
            def take(_: Channel, method: Any, properties: Any, body: bytes) -> None:
                route = names.inward_route(method.exchange, method.routing_key)
                done(Got(method.delivery_tag, properties, body, *route))

            if self._getting is None:  # pika would keep each further callback, and compare it with all others
                empty = guarded(lambda _: self._getting and self._getting(None))
                raw.add_callback(empty, [spec.Basic.GetEmpty], one_shot=False)
            self._getting = done
            self.cast(raw.basic_get, queue=queue, callback=take)

        got: Got | None = await self.answer(start)
        return got

    async def remove(self, queue: str, tag: int) -> None:
        """Acknowledges a fetched message, and waits until its queue has taken that. Raises Unreachable.

        A quorum queue delays acks that come in a burst, and forgets them if the channel closes. It answers a fetch only
        after them. A message that this fetch gets returns to the queue when the channel closes.
        """
        try:
            self.cast(self.raw.basic_ack, delivery_tag=tag)
            await self.get(queue)
        except ChannelGone as gone:
            raise Unreachable(f"the queue {queue} can no longer be read ({gone}): run the command again") from gone

    async def probe(self, exchange: str, key: str, **properties: Any) -> Publish:
        """Publishes an empty test message, and waits for the outcome. The channel has to be in confirm mode."""
        returned: list[object] = []

        def start(done: Callable[[Any], None]) -> None:
            self.raw.add_on_return_callback(lambda *message: returned.append(message))
            for confirm in (spec.Basic.Ack, spec.Basic.Nack):
                self.raw.add_callback(guarded(done), [confirm])
            message = {"body": b"", "properties": spec.BasicProperties(type=PROBE, **properties), "mandatory": True}
            self.cast(self.raw.basic_publish, exchange=exchange, routing_key=key, **message)

        if not isinstance((await self.answer(start)).method, spec.Basic.Ack):
            return Publish.NACKED
        return Publish.RETURNED if returned else Publish.CONFIRMED

    async def answer(self, start: Callable[[Callable[[Any], None]], Any]) -> Any:
        """Starts a call, and waits for its answer. `start` gets the function to call with the answer.

        Raises ChannelGone or Unreachable.
        """
        answer: asyncio.Future[Any] = asyncio.get_running_loop().create_future()
        self.cast(start, done=lambda value: None if answer.done() else answer.set_result(value))
        either: list[asyncio.Future[Any]] = [answer, self.lost]
        limit = self.wire.patience(CALL_TIMEOUT)
        await asyncio.wait(either, timeout=limit, return_when=asyncio.FIRST_COMPLETED)
        if answer.done():
            return answer.result()
        if self.lost.done():
            raise self.lost.result()
        self.wire.abort("the broker did not answer a call in time")
        raise Unreachable(f"the broker did not answer within {rough_text(limit)}")

    def close(self) -> None:
        """Closes the channel without waiting."""
        if not self.lost.done() and self.wire.is_open:
            with contextlib.suppress(exceptions.AMQPError):
                self.raw.close()
