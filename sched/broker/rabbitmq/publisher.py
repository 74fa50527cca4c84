"""Publishes messages with pipelined confirms, on a connection that does nothing else.

During a memory or disk alarm, the broker blocks all traffic of a publishing connection, including acks. So consumers have a
separate one.
"""

from __future__ import annotations

import asyncio
import contextlib
import struct
from typing import TYPE_CHECKING, Any

from pika import exceptions, spec
from rota.sched.base.errors import UsageError
from rota.sched.broker import protocol
from rota.sched.broker.messages import Publish, notify
from rota.sched.broker.rabbitmq.channel import Calls
from rota.sched.broker.rabbitmq.confirms import Confirms
from rota.sched.broker.rabbitmq.connection import guarded
from rota.sched.broker.rabbitmq.link import BrokerLink
from rota.sched.broker.topology import EXCHANGES

if TYPE_CHECKING:
    from collections.abc import Callable

    from rota.sched.broker.messages import Outgoing
    from rota.sched.broker.rabbitmq.connection import Wire

MAX_BODY = 16_000_000
"""The longest message body, in bytes. RabbitMQ 4 closes the channel for a body over 16 MiB."""
CONFIRM_TIMEOUT = 60.0
"""The time limit for a confirm, in seconds.

It is checked at this interval, so it can take twice as long. A blocked connection has none.
"""
_AROUND = 20
"""The bytes of a header frame besides the properties (AMQP 0-9-1, 4.2.3 and 4.2.6.1)."""


class Publisher(BrokerLink, protocol.Publisher):
    """A connection that publishes messages.

    It reaches its full rate with 500 to 2,000 messages in flight, which the caller limits.
    """

    _confirms = Confirms()
    _out: Calls | None = None
    _watch: asyncio.TimerHandle | None = None

    def publish(self, message: Outgoing, done: Callable[[Publish], None]) -> None:
        """The outcome is UNKNOWN if the link is down, or goes down before the answer. Exceptions of `done` are logged.

        Raises UsageError, without sending anything, for a message that would make the broker close the channel.
        """
        if message.exchange not in EXCHANGES or len(message.body) > MAX_BODY:
            raise UsageError(f"{message!r} would close the channel: not an exchange of Rota, or over {MAX_BODY} bytes")
        out = self._out
        if out is None or not out.raw.is_open:
            asyncio.get_running_loop().call_soon(notify, done, Publish.UNKNOWN)
            return
        try:
            exchange, key = out.wire.names.outward_route(message.exchange, message.routing_key)
            out.raw.basic_publish(exchange, key, message.body, _properties(message, out.wire), message.mandatory)
        except (exceptions.AMQPError, ValueError, struct.error, TypeError, AssertionError) as error:
            raise UsageError(f"{message!r} cannot be sent: {error or type(error).__name__}") from error
        self._confirms.add(message, done)

    async def flush(self, wait: float) -> bool:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(wait):
                while self._confirms:  # noqa: ASYNC110 - only used when a process ends
                    await asyncio.sleep(0.01)
        return not self._confirms

    async def _open(self, wire: Wire) -> None:
        calls = await Calls.open(wire)
        raw, confirms = calls.raw, Confirms()

        def on_return(_: Any, method: Any, properties: Any, __: bytes) -> None:
            route = wire.names.inward_route(method.exchange, method.routing_key)
            confirms.returned((properties.message_id or "", *route))

        raw.add_on_return_callback(guarded(on_return))
        on_confirm = guarded(self._on_confirm, lambda: wire.abort("a confirm failed"))
        await calls.call(raw.confirm_delivery, ack_nack_callback=on_confirm)
        calls.lost.add_done_callback(lambda lost: wire.end(str(lost.result())))
        self._confirms, self._out = confirms, calls
        self._watch_confirms(0)

    def _detach(self) -> None:
        self._out = None
        if self._watch is not None:
            self._watch.cancel()
        self._confirms.abandon()

    def _on_confirm(self, frame: Any) -> None:
        method = frame.method
        self._confirms.settle(method.delivery_tag, multiple=method.multiple, acked=isinstance(method, spec.Basic.Ack))

    def _watch_confirms(self, expected: int) -> None:
        """Drops the connection if publishes up to number `expected` are still not confirmed.

        A blocked connection is spared, because it answers when the alarm ends.
        """
        if self._out is None:
            return
        if self._confirms.settled_through < expected and not self.blocked:
            self._out.wire.abort(f"a publish was not confirmed within {CONFIRM_TIMEOUT:.0f} s")
            return
        published = 0 if self.blocked else self._confirms.published
        self._watch = asyncio.get_running_loop().call_later(CONFIRM_TIMEOUT, self._watch_confirms, published)


def _properties(message: Outgoing, wire: Wire) -> spec.BasicProperties:
    """Raises ValueError if they do not fit into one frame, because the broker would close the connection."""
    headers = message.headers
    properties = spec.BasicProperties(
        content_type=message.content_type,
        headers=dict(headers) if headers else None,
        delivery_mode=2,  # persistent
        correlation_id=message.correlation_id,
        reply_to=message.reply_to,
        message_id=message.message_id,
        type=message.type,
        app_id=message.app_id,
        user_id=message.user_id,
    )
    if headers and (size := sum(map(len, properties.encode())) + _AROUND) > wire.params.frame_max:
        raise ValueError(f"headers and properties take {size} bytes, over {wire.params.frame_max}")
    return properties
