"""The RabbitMQ connections of a user's service that sends commands or reads events (`sched/gateway/client`).

They use aio-pika. They declare none of Rota's shared exchanges and queues, so they need few permissions.

A `Session` is one connection with one channel, and ends at its first failure. A `Dialer` opens the next one. aio-pika's
"robust" connections would reconnect silently. But a sender has to know about a reconnect, because the answers to its
commands are lost with the old channel.
"""

import asyncio
import ssl
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from contextlib import suppress
from contextvars import Context
from functools import partial
from typing import Any
from urllib.parse import quote

import aio_pika
from aio_pika import exceptions
from rota.sched.base.errors import Unreachable
from rota.sched.broker.messages import DIRECT_REPLY, Outgoing, Publish
from rota.sched.broker.rabbitmq import connection
from rota.sched.broker.rabbitmq.limits import reached
from rota.sched.broker.rabbitmq.namespace import Namespace
from rota.sched.broker.rabbitmq.publisher import CONFIRM_TIMEOUT
from rota.sched.broker.rabbitmq.wire import CLOSE_TIMEOUT, LoginRefused, connect, patience, tls_context
lazy from aio_pika.abc import AbstractChannel, AbstractIncomingMessage, AbstractQueue
lazy from rota.sched.base.urls import BrokerAddress
lazy from rota.sched.broker.topology import Queue

PREFETCH = 20
"""The most unacknowledged messages of a subscription."""
SUBSCRIBE_TIMEOUT = 30.0
"""The time limit for declaring, binding and consuming a queue, in seconds."""
WATCH_SECONDS = 1.0
"""The time between two checks that RabbitMQ has not cancelled a subscription."""


class Lost(Exception):  # noqa: N818 - an outcome
    """A session has ended, or could not be opened. Another one may succeed. The text is the reason."""


class Missing(Lost):
    """RabbitMQ has closed the channel, because an exchange or queue does not exist."""


class Denied(Lost):
    """RabbitMQ has closed the channel, because the user lacks a permission, or a queue has other arguments."""


class Session:
    """A connection with one channel. Use it only in the event loop in which it was created."""

    _channel: AbstractChannel
    _last: AbstractIncomingMessage

    def __init__(self, address: BrokerAddress, name: str, whole: BrokerAddress | None = None) -> None:
        """`address` is the node to connect to. `whole` is the address with all hosts of the URL."""
        self._address = address
        self._patience = partial(patience, whole or address)
        self._names = Namespace(address.namespace)
        context = None if address.tls is None else tls_context(address, address.tls)
        self._connection = aio_pika.Connection(aio_pika.connection.make_url(_url(address, name)), ssl_context=context)
        if address.tls and address.tls.server_name:
            self._connection.kwargs["server_hostname"] = address.tls.server_name
        self._ended: asyncio.Future[Lost] = asyncio.get_running_loop().create_future()
        self._tasks: set[asyncio.Task[Any]] = set()
        self._closing: asyncio.Task[None] | None = None
        self._given_up = False
        self._answers: dict[str, asyncio.Future[bytes]] = {}
        self._received: deque[AbstractIncomingMessage] = deque()
        self._arrived: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._unconfirmed = 0
        self._has_confirmed = False
        self.doubtful = False
        """Whether unconfirmed messages may have reached their queue before RabbitMQ closed the channel over another.

        If so, the client must not report that a command had no effect.
        """

    @property
    def up(self) -> bool:
        return not self._ended.done()

    async def open(self) -> None:
        """Connects. Raises Lost if a retry may succeed, and Unreachable if the URL or the broker's setup is wrong."""
        address = self._address
        try:
            await self._do(self._open(), address.open_timeout)
        except Lost as lost:
            causes = [lost.__cause__, lost.__cause__ and lost.__cause__.__cause__]
            if any(isinstance(each, ssl.SSLCertVerificationError) for each in causes):
                raise Unreachable(
                    f"the certificate of the broker {address.masked} is not trusted: {lost}. "
                    "Check the host, and cacertfile and server_name_indication in the URL"
                ) from None
            if isinstance(causes[0], exceptions.ProbableAuthenticationError) or (
                "<Connection.Close" in str(lost) and await self._login_is_refused()
            ):
                raise Unreachable(
                    f"the broker {address.masked} rejects user {address.user!r} or vhost {address.vhost!r}. "
                    "Check the URL, and the broker's users, vhosts and permissions"
                ) from None
            raise

    async def _login_is_refused(self) -> bool:
        """Connects again with pika, to find out whether the login or vhost was refused. Raises Lost for other errors.

        Both for a wrong vhost and for a limit, RabbitMQ sends Connection.Close in place of Connection.OpenOk. Only the
        text of that frame tells them apart, and aio-pika discards the text.
        """
        try:
            wire = await connect(self._address, "rota client")
        except LoginRefused:
            return True
        except Unreachable as error:
            raise Lost(str(error)) from None
        await wire.shut()
        return False

    async def _open(self) -> None:
        await self._connection.connect()
        self._channel = await self._connection.channel(on_return_raises=True)
        self._channel.close_callbacks.add(lambda _, error: self._end(_lost(error)))

    async def close(self) -> None:
        """Ends all waits, and closes the connection within a time limit.

        All callers wait for the same task. A second call of aio-pika's `close` would interrupt the first, and would
        leak the socket and some tasks.
        """
        if self._closing is None:
            self._end(Lost("the connection was closed"))
            for task in self._tasks:
                task.cancel()
            self._closing = self._start(self._connection.close())
        if not self._given_up and self._tasks:
            await asyncio.wait(self._tasks, timeout=CLOSE_TIMEOUT)
            self._given_up = True
            self._closing.cancel()

    # Commands.

    async def expect_answers(self) -> None:
        """Receives answers by direct reply-to, which needs no queue and no permission."""

        async def receive(message: AbstractIncomingMessage) -> None:
            answer = self._answers.get(message.correlation_id or "")
            if answer is not None and not answer.done():
                answer.set_result(message.body)

        queue = await self._do(self._channel.get_queue(DIRECT_REPLY, ensure=False))
        await self._do(queue.consume(receive, no_ack=True), self._patience(SUBSCRIBE_TIMEOUT))

    async def ask(self, command: Outgoing, confirmed: Callable[[], None]) -> bytes | Publish:
        """Publishes a command and returns its answer, or the outcome if RabbitMQ returns or rejects it. Raises Lost.

        confirmed: is called when RabbitMQ has confirmed the command.
        """
        answer: asyncio.Future[bytes] = asyncio.get_running_loop().create_future()
        self._answers[command.message_id] = answer
        try:
            # The wait for the confirm has its own task, so that its timeout ends the session even if the caller gives
            # up sooner. Otherwise the caller's later requests would keep going to a node that confirms nothing.
            confirm = self._start(self._do(self._publish(command), self._patience(CONFIRM_TIMEOUT)))
            if (outcome := await self._wait(confirm)) is not Publish.CONFIRMED:
                return outcome
            confirmed()
            return await self._wait(answer)
        except Lost:
            if answer.done():  # the answer can arrive before the confirm
                return answer.result()
            raise
        finally:
            del self._answers[command.message_id]

    async def _publish(self, command: Outgoing) -> Publish:
        message = aio_pika.Message(
            command.body,
            headers=dict(command.headers or {}),
            content_type=command.content_type,
            delivery_mode=aio_pika.DeliveryMode.PERSISTENT,
            message_id=command.message_id,
            correlation_id=command.message_id,
            reply_to=DIRECT_REPLY,
            type=command.type,
            user_id=command.user_id,
            app_id=command.app_id,
        )
        exchange = await self._channel.get_exchange(self._names.outward(command.exchange), ensure=False)
        self._unconfirmed += 1
        try:
            await exchange.publish(message, command.routing_key, mandatory=True)
        except exceptions.PublishError:
            outcome = Publish.RETURNED
        except exceptions.DeliveryError:
            outcome = Publish.NACKED
        else:
            outcome, self._has_confirmed = Publish.CONFIRMED, True
        self._unconfirmed -= 1
        return outcome

    # Subscriptions.

    async def subscribe(self, queue: Queue | str | None, exchange: str, keys: Sequence[str]) -> None:
        """Consumes a queue. Raises Lost.

        queue: a `Queue` to declare and bind, or the name of a queue that is already declared and bound. None creates a
            temporary queue that is deleted with the connection.
        """
        await self._do(self._subscribe(queue, self._names.outward(exchange), keys), self._patience(SUBSCRIBE_TIMEOUT))

    async def _subscribe(self, queue: Queue | str | None, exchange: str, keys: Sequence[str]) -> None:
        channel = self._channel
        await channel.set_qos(PREFETCH)
        if isinstance(queue, str):
            source = await channel.get_queue(queue, ensure=False)
        else:
            if queue is None:
                source = await channel.declare_queue("", exclusive=True)
            else:
                name = self._names.outward(queue.name)
                source = await channel.declare_queue(name, durable=True, arguments=dict(queue.arguments))
            await _bind(source, exchange, keys)
            self._start(self._keep_bound(source, exchange, keys))
        self._start(self._watch(await source.consume(self._arrive)))

    async def _keep_bound(self, queue: AbstractQueue, exchange: str, keys: Sequence[str]) -> None:
        """Binds the queue again periodically, because RabbitMQ does not notify clients when a binding is deleted.

        If the exchange is missing, RabbitMQ closes the channel, which ends the session.
        """
        while True:
            await asyncio.sleep(connection.RENEW_SECONDS)
            await self._do(_bind(queue, exchange, keys), self._patience(SUBSCRIBE_TIMEOUT))

    async def _arrive(self, message: AbstractIncomingMessage) -> None:
        self._received.append(message)
        if not self._arrived.done():
            self._arrived.set_result(None)

    async def _watch(self, tag: str) -> None:
        """Ends the session if RabbitMQ cancels the consumer. It does so for a deleted queue, and leaves the channel open."""
        channel: Any = await self._channel.get_underlay_channel()
        while self.up and tag in channel.consumers:  # noqa: ASYNC110 - older versions of aio-pika have no callback for this
            await asyncio.sleep(WATCH_SECONDS)
        self._end(Lost("RabbitMQ has cancelled the subscription"))

    async def receive(self) -> bytes:
        """Returns the next message of the subscription. Raises Lost. Cancelling this call loses no message."""
        while not self._received:
            self._arrived = asyncio.get_running_loop().create_future()
            await self._wait(self._arrived)
        if not self.up:
            raise self._reason()
        self._last = self._received.popleft()
        return self._last.body

    async def acknowledge(self) -> None:
        """Acknowledges the message that `receive` has returned last. If the session has ended, RabbitMQ delivers it again."""
        with suppress(Lost):
            await self._do(self._last.ack(), CLOSE_TIMEOUT)

    # Calls of aio-pika.

    async def _do[T](self, call: Coroutine[Any, Any, T], seconds: float | None = None) -> T:
        """Runs a call in a task of its own, and turns each failure into Lost.

        When a connection ends, aio-pika may raise CancelledError, which a caller would take for a cancel of its own task.
        """
        task = self._start(call)
        try:
            return await self._wait(task, seconds)
        finally:
            task.cancel()

    async def _wait[T](self, result: asyncio.Future[T], seconds: float | None = None) -> T:
        either: list[asyncio.Future[Any]] = [result, self._ended]
        await asyncio.wait(either, timeout=seconds, return_when=asyncio.FIRST_COMPLETED)
        if not result.done():
            self._end(Lost("it did not answer in time"))
        elif not result.cancelled() and result.exception() is None:
            return result.result()
        else:
            error = None if result.cancelled() else result.exception()
            if error is None or isinstance(error, exceptions.ChannelInvalidStateError):
                # The channel's close callback will supply the real reason.
                await asyncio.wait([self._ended], timeout=1.0)
            self._end(_lost(error))
        raise self._reason()

    def _start[T](self, call: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        task = asyncio.create_task(call)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        # Otherwise asyncio would log an exception that is never retrieved.
        task.add_done_callback(lambda _: task.cancelled() or task.exception())
        return task

    def _end(self, reason: Lost) -> None:
        if self.up:
            # RabbitMQ closes the channel because of one refused message. If the channel has worked before, other
            # unconfirmed messages may have reached their queue just before the refusal.
            self.doubtful = self._has_confirmed and self._unconfirmed > 1
            self._ended.set_result(reason)

    def _reason(self) -> Lost:
        """Returns a copy of the exception that ended the session, so that callers' tracebacks do not accumulate."""
        reason = self._ended.result()
        copy = type(reason)(*reason.args)
        copy.__cause__ = reason.__cause__
        return copy


class Dialer:
    """Keeps one session for many tasks, and opens another when it has ended.

    prepare: sets up a new session.
    pause: returns the seconds to wait before another try.
    """

    def __init__(
        self,
        address: BrokerAddress,
        name: str,
        prepare: Callable[[Session], Awaitable[None]],
        pause: Callable[[], float],
    ) -> None:
        self._address = address
        self._nodes = deque(address.nodes())
        self._name = name
        self._prepare = prepare
        self._pause = pause
        self._session: Session | None = None
        self._opening: asyncio.Task[Session] | None = None
        self.closed = False

    async def session(self) -> Session:
        """Returns a session that is up. Raises the same errors as `Session.open`, and Lost after `close`."""
        if self.closed:
            raise Lost("the client was closed")
        if self._opening is None or (self._opening.done() and not (self._session and self._session.up)):
            self._opening = asyncio.create_task(self._open(), context=Context())  # it outlives the handler that calls
            self._opening.add_done_callback(lambda task: task.cancelled() or task.exception())
        opening = self._opening
        if not opening.done():
            await asyncio.wait([opening])  # cancelling this caller does not cancel the shared task
        if opening.cancelled():
            raise Lost("the client was closed")
        if isinstance(error := opening.exception(), Unreachable):
            raise Unreachable(*error.args)  # a new exception, because each caller adds details of its own request
        if not (session := opening.result()).up:
            raise Lost("the connection ended at once")
        return session

    async def _open(self) -> Session:
        if self._session is not None:
            await self._session.close()
            await asyncio.sleep(self._pause())
        for _ in range(len(self._nodes) - 1):
            with suppress(Lost, Unreachable):
                return await self._open_next()
        return await self._open_next()

    async def _open_next(self) -> Session:
        """Opens a session on the next host in rotation, so the host whose session has just ended is tried last."""
        session = self._session = Session(self._nodes[0], self._name, self._address)
        self._nodes.rotate(-1)
        try:
            await session.open()
            await self._prepare(session)
        except Exception:
            await session.close()
            raise
        return session

    async def close(self) -> None:
        """Closes the session for good."""
        self.closed = True
        if self._opening is not None:
            self._opening.cancel()
            await asyncio.wait([self._opening])
        if self._session is not None:
            await self._session.close()


async def _bind(queue: AbstractQueue, exchange: str, keys: Sequence[str]) -> None:
    for key in keys:
        await queue.bind(exchange, key)


def _url(address: BrokerAddress, name: str) -> str:
    """The address as aio-pika reads it. Its options have other names than those of RabbitMQ's URI specification."""
    user, password, vhost, name = (
        quote(each, safe="") for each in (address.user, address.password, address.vhost, name)
    )
    host = f"[{address.host}]" if ":" in address.host else address.host
    scheme = "amqps" if address.tls else "amqp"
    return f"{scheme}://{user}:{password}@{host}:{address.port}/{vhost}?heartbeat={address.heartbeat}&name={name}"


def _lost(error: BaseException | None) -> Lost:
    text = str(error.args[-1]) if error is not None and error.args and error.args[-1] else "the connection has ended"
    kind = Lost
    if limit := reached(text):
        text = str(limit)
    elif isinstance(error, exceptions.ChannelNotFoundEntity) and text.startswith("NOT_FOUND - no "):
        kind = Missing  # the text is checked because a queue whose node is down gives the same code
    elif isinstance(error, exceptions.ChannelClosed) and text.startswith(("ACCESS_REFUSED", "PRECONDITION_FAILED")):
        kind = Denied
    lost = kind(text)
    lost.__cause__ = error
    return lost
