"""A broker connection that reconnects automatically.

After each connect, `RabbitConnection` checks that the vhost belongs to this process's store (`owner.py`), calls `on_up`
to declare the topology, opens its channels, and serves until the connection ends. Then it starts again. If a channel in
use closes, it closes the whole connection.
"""

import asyncio
import logging
import time
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager, closing, suppress
from functools import partial
from typing import Any, NoReturn

from rota.sched.base.durations import duration_text
from rota.sched.base.errors import NotFound, RotaError, Unreachable
from rota.sched.base.random_generator import CHANCE
from rota.sched.base.urls import parse_broker
from rota.sched.broker.parked import oldest_first, other_reader
from rota.sched.broker.rabbitmq.channel import Calls, ChannelGone
from rota.sched.broker.rabbitmq.declare import Declarer
from rota.sched.broker.rabbitmq.limits import LimitReached, reached
from rota.sched.broker.rabbitmq.owner import ForeignVhost, claim, server_id
from rota.sched.broker.rabbitmq.wire import CLOSE_TIMEOUT, LoginRefused, Wire, connect, guarded
from rota.sched.broker.topology import Topology, shared_topology, work_topology
lazy from rota.sched.broker.messages import Depth, Got
lazy from rota.sched.broker.protocol import OnUp

log = logging.getLogger(__name__)

BACKOFF_FIRST = 0.1
BACKOFF_LAST = 10.0
"""The limits of the pause between attempts, in seconds.

The pause doubles after each attempt, and is multiplied by a random factor from 0.5 to 1.
"""
STABLE = 5.0
"""A connection that lasts for this many seconds resets the backoff."""
FIRST_ATTEMPT = 5.0
"""The longest time that `start` without `wait` waits for the first attempt to connect to one host, in seconds."""
RENEW_SECONDS = 30.0
"""The time between two calls of `_renew`."""
_FINAL = (LoginRefused, ForeignVhost)
"""Errors that persist until someone corrects their cause."""


class RabbitConnection:
    """An AMQP connection that stays up until it is closed. Use it only in the event loop in which `start` was called.

    on_up: is awaited after each connect, and can declare the topology. If it raises, another attempt follows.

    Raises UsageError if the URL is invalid. The methods of `BrokerConnection` raise Unreachable while the
    connection is down.
    """

    def __init__(self, url: str, name: str, *, namespace: str = "", on_up: OnUp | None = None) -> None:
        self.address = parse_broker(url, namespace)
        self.login = self.address.user
        self.name = name
        self.up = False
        self.blocked = False
        self.trouble: str | None = "not started"
        self.server = ""
        """The product and version of the broker, such as `RabbitMQ 3.10.8`."""
        self._on_up = on_up
        self._store: str | None = None
        self._wire: Wire | None = None
        self._next_node = 0
        self._task: asyncio.Task[None] | None = None
        self._error: Exception | None = None
        self._news = asyncio.Event()
        self._declarer: Declarer | None = None
        self._declaring = asyncio.Lock()
        self._up_at: float | None = None
        self._brief: list[Exception] = []
        """The errors that ended the last two connections, if each ended within STABLE seconds of coming up."""

    async def start(self, wait: float | None = None, *, store: str | None = None) -> None:
        """Starts to connect, and waits for the first attempt. Call this only once.

        wait: the longest time to wait, in seconds. After that, this closes the connection and raises Unreachable.
        store: the id of the store to which the vhost has to belong. If the first attempt finds that it belongs to
            another store, this closes the connection and raises ForeignVhost. Later attempts only report it in
            `foreign`.
        """
        self._store, self.trouble = store, "still connecting for the first time"
        if (pika := logging.getLogger("pika")).level == logging.NOTSET:
            pika.setLevel(logging.CRITICAL)  # pika logs each failed attempt several times, and `_run` logs it once
        self._task = asyncio.create_task(self._run(), name=f"broker connection {self.name}")
        try:
            async with asyncio.timeout(
                FIRST_ATTEMPT + len(self.address.others) * self.address.open_timeout if wait is None else wait
            ):
                await self._first_attempt(until_up=wait is not None)
        except TimeoutError:
            if wait is not None:
                reason = self.trouble
                await self.close()
                raise Unreachable(f"the broker was not ready within {duration_text(wait)}: {reason}") from None
        except _FINAL:
            await self.close()
            raise

    async def _first_attempt(self, *, until_up: bool) -> None:
        while not self.up and (until_up or not (self._wire or self._error)):
            await self._news.wait()
            self._news.clear()
            if isinstance(self._error, _FINAL if until_up else ForeignVhost):
                raise self._error

    async def close(self) -> None:
        """Closes the connection within a time limit. Sends all data that was written before."""
        task, self._task = self._task, None
        if task is not None:
            task.cancel()
            await asyncio.wait([task])
        self.trouble = "closed"

    async def declare(self, topology: Topology | None = None) -> list[str]:
        """Declares a topology, and returns the differences. Objects that exist with other arguments are not changed."""
        async with self._declare() as declarer:
            return await declarer.declare(topology or shared_topology())

    async def declare_work_queue(self, queue: str) -> str | None:
        return next(iter(await self.declare(work_topology(queue))), None)

    async def remove(self, queues: Sequence[str]) -> list[str]:
        async with self._declare() as declarer:
            return [queue for queue in queues if await declarer.remove(queue)]

    async def first(self, queue: str, most: int | None) -> AsyncGenerator[tuple[Got, Callable[[], None]]]:
        async with self._only_reader(queue) as calls:
            found: list[Got] = []
            try:
                # Count twice, because RabbitMQ may still be putting back the messages of the previous reader.
                for _ in range(2 if most is None else 1):
                    depth = await self.passive(queue) if most is None else None
                    end = most or len(found) + (depth.messages if depth else 0)
                    while len(found) < end and (got := await calls.get(queue)):
                        found.append(got)
            except ChannelGone as gone:
                raise NotFound(f"the queue {queue} cannot be read: {gone}") from gone
            for got in oldest_first(found):  # RabbitMQ has put back those of earlier readers in any order
                removed: set[int] = set()
                try:
                    yield got, partial(removed.add, got.tag)
                finally:
                    if removed:
                        await calls.remove(queue, got.tag)

    @asynccontextmanager
    async def _only_reader(self, queue: str) -> AsyncIterator[Calls]:
        """Opens a channel to read a queue. Raises Refused if another connection does, because a reader hides the messages.

        An exclusive queue is the lock. If a limit or the user's rights forbid that queue, the reader goes on without it.
        """
        with closing(await Calls.open(self.wire)) as lock, closing(await Calls.open(self.wire)) as calls:
            try:
                await lock.call(lock.raw.queue_declare, queue=f"{queue}:reader", exclusive=True)
            except ChannelGone as gone:
                if gone.reply_code == 405:
                    raise other_reader(self.wire.names.outward(queue)) from gone
            try:
                yield calls
            finally:
                calls.close()
                with suppress(RotaError):
                    await lock.call(lock.raw.queue_delete, queue=f"{queue}:reader")

    async def passive(self, queue: str) -> Depth | None:
        async with self._declare() as declarer:
            return await declarer.patient_depth(queue)

    async def depths(self, queues: Sequence[str]) -> list[Depth | None]:
        async with self._declare() as declarer:
            return [await declarer.depth(queue) for queue in queues]

    async def server_id(self, expected: str | None) -> str | None:
        async with self._declare() as declarer:
            return await server_id(declarer, expected)

    @asynccontextmanager
    async def _declare(self) -> AsyncIterator[Declarer]:
        """Lends the declarer of the connection to one task at a time. Raises Unreachable."""
        async with self._declaring:
            if (declarer := self._declarer) is None:
                raise self._not_connected()
            try:
                yield declarer
            except BaseException:
                declarer.close()  # otherwise the next task could get the error of a request that is still unanswered
                raise

    def problems(self) -> dict[str, str]:
        """Reports a connection that keeps dropping as down, even if it is up at this moment.

        Also reports if the broker has refused something because of a limit, such as the most queues or connections.
        """
        found, error, declarer, brief = {}, self._error, self._declarer, self._brief
        if len(brief) > 1 and time.monotonic() - (self._up_at or 0.0) < STABLE:
            error = brief[-1]
            found["broker"] = f"it keeps losing its connection: {error}"
        for reason in declarer.refused.copy().values() if declarer else ():
            found["broker_limit"] = reason
        return found | ({"broker_limit": str(error)} if isinstance(error, LimitReached) else {})

    @property
    def foreign(self) -> ForeignVhost | None:
        return self._error if isinstance(self._error, ForeignVhost) else None

    @property
    def wire(self) -> Wire:
        """The open connection. Raises Unreachable if there is none."""
        if self._wire is None or not self._wire.is_open:
            raise self._not_connected()
        return self._wire

    def _not_connected(self) -> Unreachable:
        return Unreachable(f"the broker {self.address.masked} is not connected: {self.trouble}")

    async def _run(self) -> None:
        loop, failures = asyncio.get_running_loop(), 0
        while True:
            began = loop.time()
            try:
                await self._live()
            except Exception as failure:
                if isinstance(error := reached(failure) or failure, LimitReached):
                    self._adapt(error)
                if self._up_at is not None:
                    self._brief = [*self._brief[-1:], error] if time.monotonic() - self._up_at < STABLE else []
                    self._up_at = None
                if not isinstance(error, RotaError):
                    log.exception("setting up the broker connection %s failed", self.name)
                elif str(error) != self.trouble:
                    log.warning("broker connection %s is down: %s", self.name, error)
                self._error, self.trouble = error, str(error)
            self._news.set()
            failures = 0 if loop.time() - began > STABLE else failures + 1
            longest = BACKOFF_LAST if isinstance(self._error, _FINAL) else BACKOFF_FIRST * 2.0 ** min(failures, 10)
            await asyncio.sleep(min(BACKOFF_LAST, longest) * CHANCE.uniform(0.5, 1))

    async def _live(self) -> NoReturn:
        """Opens one connection and serves until it ends. Raises the reason for its end."""
        wire = await connect(self.address, self.name, self._next_node)
        self._next_node = wire.node + 1  # if this connection ends, try another node first
        try:
            declarer = Declarer(wire)
            if self._store is not None:
                await claim(declarer, self.address, self._store)
            wire.add_on_connection_blocked_callback(guarded(self._on_blocked))
            wire.add_on_connection_unblocked_callback(guarded(self._on_unblocked))
            self._wire, self._declarer = wire, declarer
            if not isinstance(self._error, LimitReached):  # the same limit may refuse one of the next steps
                self._error = None
            properties = wire.server_properties or {}  # pika forgets them if the connection has just been lost
            self.server = " ".join(str(properties.get(name)) for name in ("product", "version"))
            self._news.set()
            if self._on_up is not None:
                await self._on_up()
            await self._open(wire)
            self.up, self.trouble, self._error, self._up_at = True, None, None, time.monotonic()
            self._news.set()
            log.info("broker connection %s is up (%s)", self.name, self.server)
            while not wire.lost.done():  # awaiting the future directly would cancel it together with this task
                await asyncio.wait([wire.lost], timeout=RENEW_SECONDS)
                if wire.is_open:
                    await self._renew()
        except Unreachable:
            if wire.is_closing or wire.is_closed:  # the call may have failed only because the connection ended
                await asyncio.wait([wire.lost], timeout=CLOSE_TIMEOUT)
                if wire.lost.done() and (limit := reached(wire.lost.result())):
                    raise limit from None
            raise
        finally:
            self._wire, self._declarer, self.up, self.blocked = None, None, False, False
            self._detach()
            await wire.shut()
        raise Unreachable(wire.lost.result())

    async def _open(self, wire: Wire) -> None:
        """Opens the channels of a subclass."""

    async def _renew(self) -> None:
        """Called periodically to declare this connection's own objects again. If it raises, `_run` reconnects."""

    def _adapt(self, error: LimitReached) -> None:
        """Called when a limit of the broker has ended a connection, so that a subclass keeps the next one within it."""

    def _detach(self) -> None:
        """Releases everything that belongs to the connection that has ended.

        Called even if `_open` was never called.
        """

    def _on_blocked(self, _: Any, frame: Any) -> None:
        self.blocked = True
        log.warning("the broker blocks connection %s: %s", self.name, frame.method.reason)

    def _on_unblocked(self, *_: Any) -> None:
        self.blocked = False
        log.info("the broker has unblocked connection %s", self.name)
