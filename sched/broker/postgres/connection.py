"""The base class of the Postgres broker's publisher and consumer.

It runs their loop, and restarts it after any error.
"""

import asyncio
import json
import logging
import time
from collections import defaultdict
from collections.abc import AsyncGenerator, Callable, Iterator, Sequence
from contextlib import ExitStack, aclosing, contextmanager, nullcontext, suppress
from functools import partial
from typing import Any

from rota.sched.base.durations import duration_text
from rota.sched.base.errors import RotaError, Unreachable
from rota.sched.base.random_generator import CHANCE
from rota.sched.broker.messages import Depth, Got
from rota.sched.broker.parked import other_reader
from rota.sched.broker.postgres import statements as sql
from rota.sched.broker.postgres.marks import Mark
from rota.sched.broker.topology import DELAY_PREFIX, Queue, Topology, shared_topology, work_queue
lazy from rota.sched.broker.protocol import OnUp
lazy from rota.sched.store.postgres.store import PostgresStore
lazy from rota.sched.store.protocol import AsyncStoreConnection

log = logging.getLogger(__name__)

BACKOFF_FIRST, BACKOFF_LAST = 0.1, 2.0
"""The limits of the pause after an error, in seconds."""
STABLE = 5.0
"""After this many seconds without an error, the backoff is reset."""
CLOSE_SECONDS = 2.0
PAGE = 100
"""The number of messages that `first` reads with one query."""


class Stored:
    """The properties of a stored message, including its exchange and routing key. A missing property is None."""

    def __init__(self, text: str) -> None:
        self.text = text

    def __getattr__(self, name: str) -> Any:
        return json.loads(self.text).get(name)


class InStoreConnection:
    """A `BrokerConnection` on a connection to the store. Its methods raise the store's errors.

    Use it only in the event loop in which `start` was called.
    """

    login = "store"
    foreign = None
    blocked = False

    def __init__(self, store: PostgresStore, connection: AsyncStoreConnection, name: str, on_up: OnUp | None) -> None:
        self.name = name
        self.up = False
        self.trouble: str | None = "not started"
        self._store = store
        self._connection = connection
        self._on_up = on_up
        self._task: asyncio.Task[None] | None = None
        self._tried = asyncio.Event()
        self._work = asyncio.Event()
        """Set when `_serve` has something to do."""
        self._closing = False
        self._silent = False
        """Whether `start` raises the error of the first attempt. If so, `_run` does not log that error."""
        self._failures: list[tuple[float, str]] = []
        """The times and causes of the latest errors. The list starts over after STABLE seconds without an error."""
        self._counted: defaultdict[str, Mark] = defaultdict(Mark)

    async def start(self, wait: float | None = None, *, store: str | None = None) -> None:
        """With `wait`, raises Unreachable if the first attempt fails or takes longer."""
        del store
        self._silent = wait is not None
        self._task = asyncio.create_task(self._run(), name=f"broker connection {self.name}")
        with suppress(TimeoutError):
            async with asyncio.timeout(wait or STABLE):
                await self._tried.wait()
        if wait is not None and not self.up:
            reason = (
                self.trouble if self._tried.is_set() else f"the store has not answered within {duration_text(wait)}"
            )
            await self.close()
            raise Unreachable(f"the broker in the store cannot be used: {reason}")

    async def _run(self) -> None:
        while not self._closing:
            try:
                await self._open()
                if self._on_up is not None:
                    await self._on_up()
                self.up, self.trouble = True, None
                self._tried.set()
                await self._serve()
            except Exception as error:
                if str(error) != self.trouble and (self._tried.is_set() or not self._silent):
                    log.warning("%s: %s", self.name, error, exc_info=not isinstance(error, RotaError))
                self.trouble = str(error)
                self._failures = [*self._recent_failures()[-9:], (time.monotonic(), self.trouble)]
            finally:
                self.up = False
                self._tried.set()
                self._ended()
            if not self._closing:
                await asyncio.sleep(
                    min(BACKOFF_LAST, BACKOFF_FIRST * 2 ** len(self._failures)) * CHANCE.uniform(0.5, 1)
                )

    def _recent_failures(self) -> list[tuple[float, str]]:
        failures = self._failures
        return failures if failures and time.monotonic() - failures[-1][0] < STABLE else []

    def problems(self) -> dict[str, str]:
        """Reports a connection that keeps failing as down, even if it is up at this moment."""
        failures = self._recent_failures()
        return {"broker": failures[-1][1]} if len(failures) > 1 else {}

    async def _open(self) -> None:
        """Prepares the connection for `_serve`. Called at the start, and again after each error."""
        raise NotImplementedError

    async def _serve(self) -> None:
        """Runs the connection's main loop until `close` is called."""
        raise NotImplementedError

    def _ended(self) -> None:
        """Drops the work that was in progress when an error or `close` ended `_serve`."""
        raise NotImplementedError

    async def close(self) -> None:
        self._closing = True
        self._work.set()
        if self._task is not None:
            await asyncio.wait([self._task], timeout=CLOSE_SECONDS * self.up)
            self._task.cancel()
            await asyncio.wait([self._task])
        await self._connection.close()
        self.trouble = "closed"

    async def declare(self, topology: Topology | None = None) -> list[str]:
        """Declares only queues.

        This broker has no exchanges. It needs no delay queues either, because each message's row has its delivery time.
        """
        queues = [thing.name for thing in topology or shared_topology() if isinstance(thing, Queue)]
        if queues := [name for name in queues if not name.startswith(DELAY_PREFIX)]:
            await self._connection.run(sql.run("declare", sql.DECLARE, queues=queues))
        return []

    async def declare_work_queue(self, queue: str) -> str | None:
        await self.declare((Queue(work_queue(queue)),))
        return None

    async def remove(self, queues: Sequence[str]) -> list[str]:
        left = {name for (name,) in await self._connection.run(sql.run("remove", sql.REMOVE, queues=list(queues)))}
        return [queue for queue in queues if queue not in left]

    async def passive(self, queue: str) -> Depth | None:
        return (await self.depths([queue]))[0]

    async def depths(self, queues: Sequence[str]) -> list[Depth | None]:
        marks = [self._counted[queue] for queue in queues]
        lows = [mark.start() for mark in marks]
        rows = await self._connection.run(sql.run("depths", sql.DEPTHS, queues=list(queues), lows=lows))
        for mark, (*_, first, clock) in zip(marks, rows, strict=True):
            mark.advance(first, clock)
        return [Depth(messages, consumers) if known or messages else None for known, messages, consumers, *_ in rows]

    async def first(self, queue: str, most: int | None) -> AsyncGenerator[tuple[Got, Callable[[], None]]]:
        with self._only_reader(queue) if most is None else nullcontext(lambda: None) as check_lock:
            if most is None:
                most = depth.messages if (depth := await self.passive(queue)) else 0
            async with aclosing(self._browse(queue, most)) as messages:
                async for each in messages:
                    check_lock()
                    yield each

    @contextmanager
    def _only_reader(self, queue: str) -> Iterator[Callable[[], None]]:
        """Raises Refused while another command reads the whole queue, because both would replay each message.

        An open transaction holds the lock, so that it also works behind a pooler. The yielded function raises Unreachable
        if that transaction has ended.
        """

        def check() -> None:
            try:
                with self._store.outages():
                    connection.exec_driver_sql("select 1")
            except Unreachable as error:
                raise Unreachable(f"the connection that locks queue {queue} is lost: run the command again") from error

        with ExitStack() as stack:
            stack.callback((engine := self._store.engine("reader", 1)).dispose)
            with self._store.outages():
                connection = stack.enter_context(engine.connect())
                alone = connection.exec_driver_sql(sql.ONLY_READER, (queue,)).scalar()
            if not alone:
                raise other_reader(queue)
            yield check

    async def _browse(self, queue: str, most: int) -> AsyncGenerator[tuple[Got, Callable[[], None]]]:
        after = 0
        while most > 0 and (
            rows := await self._connection.run(
                sql.run("browse", sql.BROWSE, queue=queue, after=after, most=min(most, PAGE))
            )
        ):
            most, after, unwanted = most - len(rows), rows[-1][0], list[int]()
            try:
                for tag, body, text in rows:
                    stored: Any = Stored(text)
                    got = Got(tag, stored, body, stored.exchange or "", stored.routing_key or "")
                    yield got, partial(unwanted.append, tag)
            finally:
                if unwanted:
                    await self._connection.run(sql.run("drop", sql.DROP, ids=unwanted))
