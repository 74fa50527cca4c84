"""Publishes messages with pipelined confirms, on a connection that does nothing else.

During a memory or disk alarm, the broker blocks all traffic of a publishing connection, including acks. So consumers
use a separate connection.
"""

import asyncio
import contextlib
import logging
import struct
from collections.abc import Callable
from functools import partial
from typing import Any

from pika import exceptions, spec
from rota.sched.base.durations import rough_text
from rota.sched.base.errors import UsageError
from rota.sched.base.sizes import MAX_BODY
from rota.sched.base.stalls import Stalls
from rota.sched.broker import protocol
from rota.sched.broker.messages import PROBE, Outgoing, Publish, notify
from rota.sched.broker.rabbitmq.channel import Calls
from rota.sched.broker.rabbitmq.confirms import Confirms
from rota.sched.broker.rabbitmq.connection import RabbitConnection
from rota.sched.broker.rabbitmq.namespace import Namespace
from rota.sched.broker.rabbitmq.wire import Wire, guarded
from rota.sched.broker.topology import DELAY_PREFIX, EXCHANGES, JOBS
lazy from rota.sched.broker.protocol import OnUp

log = logging.getLogger(__name__)

CONFIRM_TIMEOUT = 30.0
"""The time limit for a confirm, in seconds. It does not apply while the broker blocks the connection."""
_NONE_DUE = (0,) * 10
"""The initial arguments of `_watch_confirms`: no confirm is due at any of the next ten checks."""
SILENT_SECONDS = 10.0
"""A publish that has waited this many seconds for its confirm is reported as a problem in the status."""
_REFUSALS = {
    Publish.RETURNED: ("unroutable", "RabbitMQ returns messages for {}, because a queue or a binding is missing"),
    Publish.NACKED: ("broker_refuses", "RabbitMQ rejects messages for {}"),
    Publish.UNKNOWN: ("unconfirmed", "RabbitMQ does not confirm messages for {}"),
}
"""For each outcome of a failed publish: the problem's code in the status, and the text that describes it."""
_AROUND = 20
"""The bytes of a header frame besides the properties (AMQP 0-9-1, 4.2.3 and 4.2.6.1)."""


class Publisher(RabbitConnection, protocol.Publisher):
    """A connection that publishes messages.

    It reaches its full rate with 500 to 2,000 messages in flight, which the caller limits.
    """

    def __init__(self, url: str, name: str, *, namespace: str = "", on_up: OnUp | None = None) -> None:
        super().__init__(url, name, namespace=namespace, on_up=on_up)
        self._confirms = Confirms()
        self._out: Calls | None = None
        self._watch: asyncio.TimerHandle | None = None
        self._stalls = Stalls()

    def publish(self, message: Outgoing, done: Callable[[Publish], None]) -> None:
        """Publishes a message, and later calls `done` with the outcome. Exceptions of `done` are logged.

        The outcome is UNKNOWN if the connection is down, or goes down before the answer. Raises UsageError, without
        sending anything, for a message that would make the broker close the channel.
        """
        if message.exchange not in EXCHANGES or len(message.body) > MAX_BODY:
            raise UsageError(f"{message!r} cannot be sent: its exchange is not Rota's, or it is over {MAX_BODY} bytes")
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

    def probe(self, queue: str, done: Callable[[Publish], None]) -> None:
        self.publish(Outgoing(JOBS, queue, b"", PROBE, type=PROBE), done)

    def problems(self) -> dict[str, str]:
        found = super().problems() | self._stalls.current()
        if not self.blocked and (message := self._confirms.overdue(SILENT_SECONDS)):
            code, cause = _REFUSALS[Publish.UNKNOWN]
            found[code] = cause.format(self._place(message))
        return found

    def _refused(self, message: Outgoing, outcome: Publish, took: float = 0.0) -> None:
        """Records a failed publish, so that repeated failures show in the status.

        Ignores events, and the answers to other programs' commands. Both go to the queues of those programs, so their
        failure is not a problem of this process.
        """
        if message.exchange and message.mandatory and (message.type != PROBE or outcome is Publish.UNKNOWN):
            (code, cause), place = _REFUSALS[outcome], self._place(message)
            if self._stalls.failed(place, code, cause.format(place), took):
                log.warning("%s: trying again", cause.format(place))

    def _place(self, message: Outgoing) -> str:
        """Names the destination of a message as the broker knows it, for logs and the status."""
        outward = Namespace(self.address.namespace).outward
        if message.exchange.startswith(DELAY_PREFIX):
            return f"the delay queues {outward(DELAY_PREFIX)}*"
        return outward(message.routing_key if message.exchange in {JOBS, ""} else message.exchange)

    async def flush(self, wait: float) -> bool:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(wait):
                while self._confirms:  # noqa: ASYNC110 - only used when a process ends
                    await asyncio.sleep(0.01)
        return not self._confirms

    async def _open(self, wire: Wire) -> None:
        calls = await Calls.open(wire)
        raw, confirms = calls.raw, Confirms(self._refused)

        def on_return(_: Any, method: Any, properties: Any, __: bytes) -> None:
            route = wire.names.inward_route(method.exchange, method.routing_key)
            confirms.returned((properties.message_id or "", *route))

        raw.add_on_return_callback(guarded(on_return))
        on_confirm = guarded(self._on_confirm, lambda: wire.abort("a confirm failed"))
        await calls.call(raw.confirm_delivery, ack_nack_callback=on_confirm)
        calls.lost.add_done_callback(lambda lost: wire.end(str(lost.result())))
        self._confirms, self._out = confirms, calls
        self._watch_confirms(*_NONE_DUE)

    def _detach(self) -> None:
        self._out = None
        if self._watch is not None:
            self._watch.cancel()
        self._confirms.abandon()

    def _on_confirm(self, frame: Any) -> None:
        method = frame.method
        self._confirms.settle(method.delivery_tag, multiple=method.multiple, acked=isinstance(method, spec.Basic.Ack))

    def _watch_confirms(self, expected: int, *later: int) -> None:
        """Drops the connection if the publishes up to number `expected` are still not confirmed.

        This check runs ten times within the time limit for a confirm. `later` has the numbers for the next nine checks.
        Each check appends the number of the latest publish, which thus becomes `expected` one time limit later.

        A blocked connection is not dropped, because the broker confirms its publishes when the alarm ends.
        """
        if self._out is None:
            return
        limit = self._out.wire.patience(CONFIRM_TIMEOUT)
        if self._confirms.settled_through < expected and not self.blocked:
            # Keep the problem in the status until a publish on the next connection can be overdue, too.
            if message := self._confirms.overdue(SILENT_SECONDS):
                self._refused(message, Publish.UNKNOWN, SILENT_SECONDS)
            self._out.wire.abort(f"a publish was not confirmed within {rough_text(limit)}")
            return
        due = _NONE_DUE if self.blocked else (*later, self._confirms.published)
        self._watch = asyncio.get_running_loop().call_later(limit / len(_NONE_DUE), partial(self._watch_confirms, *due))


def _properties(message: Outgoing, wire: Wire) -> spec.BasicProperties:
    """Builds a message's AMQP properties. Raises ValueError if they do not fit into one frame.

    The broker would close the connection for a frame that is too large.
    """
    headers = message.headers
    properties = spec.BasicProperties(
        content_type=message.content_type,
        headers=dict(headers) if headers else None,
        delivery_mode=2,  # persistent
        correlation_id=message.correlation_id,
        reply_to=message.reply_to,
        message_id=message.message_id,
        expiration="0" if message.type == PROBE else None,
        type=message.type,
        app_id=message.app_id,
        user_id=message.user_id,
    )
    if headers and (size := sum(map(len, properties.encode())) + _AROUND) > wire.params.frame_max:
        raise ValueError(f"headers and properties take {size} bytes, but frame_max is {wire.params.frame_max}")
    return properties
