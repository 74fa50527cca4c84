"""An AMQP connection on top of pika's asyncio adapter.

An exception in a callback would make pika close the whole connection. So callbacks are wrapped in `guarded`.
"""

import asyncio
import logging
import ssl
import uuid
from collections.abc import Callable
from functools import partial
from typing import Any

import pika
from pika import exceptions, spec
from pika.adapters.asyncio_connection import AsyncioConnection
from rota.sched.base.errors import Unreachable
from rota.sched.broker.rabbitmq.limits import LimitReached, reached
from rota.sched.broker.rabbitmq.namespace import Namespace
from rota.sched.watchdog import Watch
lazy from rota.sched.base.urls import BrokerAddress, Tls

# Lets a message through even if pika cannot decode its headers, such as tables that nest more than 32 deep.
# Any sender can set such headers. pika would discard the message, so a command would vanish without an answer, and it would close
# the connection of `rota parked`. A command is complete without its headers, so Rota drops only those.


def tolerate_odd_headers() -> None:
    """Makes pika decode the properties of all messages in this process with `_Properties`."""
    spec.props[spec.BasicProperties.INDEX] = _Properties


class _Properties(spec.BasicProperties):
    def decode(self, encoded: bytes, offset: int = 0) -> spec.BasicProperties:
        try:
            return super().decode(encoded, offset)
        except Exception:  # noqa: BLE001 - pika passes on any exception that a value causes
            return super().decode(_without_headers(encoded[offset:]))


def _without_headers(encoded: bytes) -> bytes:
    """Removes the table of headers from encoded properties. At most two short strings precede it (AMQP 0-9-1, 4.2.6.1)."""
    flags = int.from_bytes(encoded[:2])
    start = 2
    for flag in (spec.BasicProperties.FLAG_CONTENT_TYPE, spec.BasicProperties.FLAG_CONTENT_ENCODING):
        if flags & flag:
            start += 1 + encoded[start]
    end = start + 4 + int.from_bytes(encoded[start : start + 4])
    rest: int = flags & ~spec.BasicProperties.FLAG_HEADERS
    return rest.to_bytes(2) + encoded[2:start] + encoded[end:]


log = logging.getLogger(__name__)

CLOSE_TIMEOUT = 5.0
"""The time limit for the closing handshake, in seconds. After that, the socket is dropped."""
MOVE_ON = 15.0
"""The longest wait for an answer or a confirm, in seconds, if the URL has other hosts to try.

With Khepri, RabbitMQ's newer metadata store, a node on the minority side of a network partition keeps its connections
and sends heartbeats. But requests to that node block.
"""


def patience(address: BrokerAddress, seconds: float) -> float:
    """Returns the time limit `seconds`, capped at MOVE_ON if the URL has another node that could answer instead."""
    return min(seconds, MOVE_ON) if address.others else seconds


class LoginRefused(Unreachable):
    """The broker has rejected the login or the vhost. A retry cannot succeed until someone corrects the cause."""


def guarded[**P](callback: Callable[P, None], on_error: Callable[[], None] | None = None) -> Callable[P, None]:
    """Wraps a callback for pika. If the callback raises, this logs the exception and calls `on_error`."""

    def call(*args: P.args, **kwargs: P.kwargs) -> None:
        try:
            callback(*args, **kwargs)
        except Exception:
            log.exception("a callback of the broker connection failed")
            if on_error is not None:
                on_error()

    return call


class Wire(AsyncioConnection):
    """An AMQP connection. `connect` creates it. Use it only in the event loop in which it was created."""

    def __init__(self, parameters: pika.ConnectionParameters, names: Namespace, **callbacks: Any) -> None:
        self.names = names
        self._loop = asyncio.get_running_loop()
        self.lost: asyncio.Future[str] = self._loop.create_future()
        """Completes when the connection has ended. Its result is the reason, as readable text."""
        self.reason: str | None = None
        self.node = 0
        """The index of this connection's host among the hosts of the URL."""
        self.patience: Callable[[float], float] = float
        """Takes a time limit, and returns the possibly shorter one for this connection. See the function `patience`."""
        self.id = uuid.uuid4()
        self.keeps_order = False
        """Makes `end` drop the socket, so that the broker requeues all deliveries in their order.

        A regular close first cancels the consumers. RabbitMQ then requeues the deliveries in transit ahead of the earlier ones.
        """
        self._aborted = False
        self.watch: Watch | None = None
        super().__init__(parameters, custom_ioloop=self._loop, **callbacks)

    def expect_heartbeats(self, name: str, seconds: float) -> None:
        """Makes Rota's watchdog thread drop the connection if it stays silent beyond `seconds`, the heartbeat time."""
        cut = partial(self.abort, "the broker's heartbeats are missing")
        self.watch = watch = Watch(f"connection '{name}' to RabbitMQ", None, cut, self._loop, seconds)
        watch.socket = getattr(self._transport, "_sock", None)
        self.lost.add_done_callback(lambda _: watch.heard())
        watch.waits()

    def _on_data_available(self, data_in: bytes) -> None:
        if self.watch is not None and not self.lost.done():
            self.watch.heard()
            self.watch.waits()
        super()._on_data_available(data_in)

    def abort(self, reason: str) -> None:
        """Drops the socket without a handshake. The future `lost` completes soon after."""
        if not (self.is_closed or self.lost.done() or self._aborted):
            self._aborted = True  # pika fails if `_terminate_stream` is called twice
            self._terminate_stream(exceptions.StreamLostError(reason))  # `close` would wait for the broker

    def end(self, reason: str) -> None:
        """Stops all deliveries at once, and closes the connection. If the broker does not answer, it drops the socket."""
        if self.is_open and self.keeps_order:
            self.reason = self.reason or reason
            self.abort(reason)
        elif self.is_open:
            self.reason = reason
            self.close()
            self._loop.call_later(CLOSE_TIMEOUT, self.abort, reason)
        elif not self.is_closing:
            self.abort(reason)

    async def shut(self) -> None:
        """Closes the connection and waits for its end, with a time limit. If it is cancelled, it drops the socket."""
        self.end("closed")
        try:
            await asyncio.wait([self.lost], timeout=CLOSE_TIMEOUT + 1)
        finally:
            if not self.lost.done():
                self.abort("closed")
                await asyncio.wait([self.lost], timeout=1.0)


async def connect(address: BrokerAddress, name: str, first: int = 0) -> Wire:
    """Connects to the first host that accepts the connection, starting with the host at index `first`.

    `name` identifies it in RabbitMQ's management tools. Raises LoginRefused if the broker rejects the user, password or vhost,
    LimitReached if it has too many connections, and Unreachable for any other failure or a timeout.
    """
    failures: list[Unreachable] = []
    for number, node in enumerate(address.nodes(first), first):
        try:
            wire = await _connect(node, name)
        except Unreachable as error:
            failures.append(error)
        else:
            wire.node = number % (len(address.others) + 1)
            wire.patience = partial(patience, address)
            return wire
    # A node that is starting or stopping can look as if it refused the login, so a refusal counts only if no node accepts.
    telling = (error for kind in (LimitReached, LoginRefused) for error in failures if isinstance(error, kind))
    raise next(telling, failures[-1])


async def _connect(address: BrokerAddress, name: str) -> Wire:
    tolerate_odd_headers()
    opened: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    def end(_: Any, error: BaseException | None) -> None:
        if not opened.done():
            opened.set_exception(_unreachable(address, error))
        if not wire.lost.done():
            wire.lost.set_result(wire.reason or describe(error))

    wire: Wire = Wire(
        parameters(address, name),
        Namespace(address.namespace),
        on_open_callback=lambda _: None if opened.done() else opened.set_result(None),
        on_open_error_callback=guarded(end),
        on_close_callback=guarded(end),
    )
    try:
        async with asyncio.timeout(address.open_timeout + 1):
            await opened
    except TimeoutError:
        wire.abort("opening took too long")
        raise Unreachable(f"the broker {address.masked} did not answer in time") from None
    except asyncio.CancelledError:
        await wire.shut()
        raise
    wire.expect_heartbeats(name, address.heartbeat)
    return wire


def describe(error: BaseException | None) -> str:
    """Describes why a connection or channel has closed, for people."""
    if isinstance(error, (exceptions.ConnectionClosed, exceptions.ChannelClosed)):
        return f"{error.reply_code} {error.reply_text}"
    return str(error) or type(error).__name__


def _unreachable(address: BrokerAddress, error: BaseException | None) -> Unreachable:
    refused = (
        exceptions.ProbableAuthenticationError,
        exceptions.ProbableAccessDeniedError,
        exceptions.AuthenticationError,
    )
    if limit := reached(_root_cause(error)):
        return limit
    if isinstance(error, refused):
        return LoginRefused(
            f"the broker {address.masked} rejects user {address.user!r} or vhost {address.vhost!r}: "
            f"{describe(error)}. Check ROTA_BROKER and the broker's users, vhosts and permissions"
        )
    return Unreachable(
        f"the broker {address.masked} cannot be reached: {_root_cause(error)}. Is it running, and is this its address?"
    )


def _root_cause(error: BaseException | None) -> str:
    """Describes the original error. Pika wraps the socket's error several times, and its own text is a repr of reprs."""
    inner = getattr(error, "exceptions", None) or [getattr(error, "exception", None), *getattr(error, "args", ())]
    deeper = [each for each in inner if isinstance(each, BaseException)]
    return describe(error) if isinstance(error, OSError) or not deeper else _root_cause(deeper[-1])


def parameters(address: BrokerAddress, name: str) -> pika.ConnectionParameters:
    """Returns pika's parameters for an address.

    For amqps, it reads the certificate files, and raises Unreachable if that fails.
    """
    return pika.ConnectionParameters(
        host=address.host,
        port=address.port,
        virtual_host=address.vhost,
        credentials=pika.PlainCredentials(address.user, address.password),
        heartbeat=address.heartbeat,
        socket_timeout=address.connect_timeout,
        stack_timeout=address.open_timeout,
        connection_attempts=1,
        # A larger message would close the connection each time that it arrives, and so block its queue.
        max_inbound_message_body_size=pika.ConnectionParameters.MAX_INBOUND_MESSAGE_BODY_SIZE_LIMIT,
        client_properties={"connection_name": name, "product": "Rota"},
        ssl_options=None
        if address.tls is None
        else pika.SSLOptions(tls_context(address, address.tls), address.tls.server_name or address.host),
    )


def tls_context(address: BrokerAddress, tls: Tls) -> ssl.SSLContext:
    """Returns the TLS context for connections to a broker. Raises Unreachable if a certificate file cannot be read."""
    try:
        context = ssl.create_default_context(cafile=tls.ca_file)
        if tls.cert_file:
            context.load_cert_chain(tls.cert_file, tls.key_file, tls.key_password)
    except OSError as error:
        raise Unreachable(f"the certificate files of {address.masked} cannot be read: {error}") from error
    if not tls.verify:
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    return context
