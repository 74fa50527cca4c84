"""Lets the parts of a node share one connection while they have little to do.

Small Postgres servers allow 20 connections, and a node has several parts that use the store: they claim runs, begin
them, store their ends, and run the Postgres broker. Under load the parts have to work concurrently. So a part opens a
connection of its own when it gets busy, or when it has to wait for another part. It closes that connection after
BUSY_SECONDS in which neither happened. If the server refuses the connection, the part keeps sharing.
"""

import asyncio
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import replace

from rota.sched import watchdog
from rota.sched.base.errors import RotaError, Unreachable
from rota.sched.store.lazy_imports import load_all
from rota.sched.store.protocol import PATIENCE, AsyncStoreConnection, Store
from rota.sched.store.shared_connections import still_waiting
from rota.sched.store.timed_lock import TimedLock
from rota.sched.store.transaction import Transaction, ping

BUSY_RATE = 15
"""A part is busy if it runs this many transactions within a second."""
SHARED_SECONDS = 0.05
"""A part opens its own connection if it has waited this many seconds for the shared one."""
BUSY_SECONDS = 10.0
REFUSED_SECONDS = 2.0
"""The pause before a part asks again for a connection that the server has refused."""


class NodeConnections:
    """The connections of a node's event loop.

    `kind` names the shared connection. The constructor imports all of the store's modules.
    """

    def __init__(self, store: Store, kind: str) -> None:
        load_all()
        self.store = store
        self._shared = store.async_connection(kind)
        self._lock = TimedLock()
        self._used_at = time.monotonic()
        self.parts: list[_Part] = []

    def connection(self, purpose: str) -> AsyncStoreConnection:
        """A connection for a part. Its transactions run one after the other."""
        self.parts.append(part := _Part(self, self.store.async_connection(purpose)))
        return part

    @property
    def most(self) -> int:
        """The connections that the node needs under load: one for each part, the shared one, and one for heartbeats."""
        return len(self.parts) + 2

    @asynccontextmanager
    async def tended(self) -> AsyncIterator[None]:
        """During the block, pings the shared connection and closes the parts' idle connections.

        Afterwards, closes all connections.
        """
        tending = asyncio.create_task(self._tend())
        try:
            yield
        finally:
            tending.cancel()
            await asyncio.wait([tending])
            for each in (*self.parts, self._shared):
                await each.close()

    async def _tend(self) -> None:
        with watchdog.on_silence(alarm := asyncio.Event()):
            while True:
                with suppress(TimeoutError):
                    async with asyncio.timeout(watchdog.PING_SECONDS):
                        await alarm.wait()
                due = alarm.is_set() or time.monotonic() - self._used_at >= watchdog.PING_SECONDS
                alarm.clear()
                for part in self.parts:
                    await part.close_if_idle()
                if due and await self.acquire(0.0):
                    with suppress(RotaError):  # the parts report an outage
                        await self.run_in_order(ping())

    async def acquire(self, seconds: float) -> bool:
        """Reserves the shared connection for `run_in_order`. Returns False if it does not get free in time."""
        return await self._lock.take(seconds)

    async def run_in_order[T](self, txn: Transaction[T]) -> T:
        self._used_at = time.monotonic()
        try:
            return await self._shared.run(txn)
        finally:
            self._lock.release()


class _Part:
    """The connection of one part."""

    def __init__(self, connections: NodeConnections, own: AsyncStoreConnection) -> None:
        self._connections, self._own = connections, own
        self._order = TimedLock()
        self._busy_until = self._refused_until = self._counted_since = 0.0
        self._count = 0

    async def run[T](self, txn: Transaction[T]) -> T:
        if self._order.tasks:
            txn = replace(txn, deadline=min(txn.deadline, time.monotonic() + PATIENCE))
        if not await self._order.take(PATIENCE):
            raise still_waiting()
        try:
            return await self._run(txn)
        finally:
            self._order.release()

    async def _run[T](self, txn: Transaction[T]) -> T:
        connections, began = self._connections, time.monotonic()
        self._note_transaction(began)
        while (now := time.monotonic()) < began + PATIENCE:
            if self._refused_until <= now < self._busy_until:
                try:
                    return await self._own.run(txn)
                except Unreachable as error:
                    if not error.at_limit:
                        raise
                    self._refused_until = time.monotonic() + REFUSED_SECONDS
            elif await connections.acquire(max(SHARED_SECONDS, self._refused_until - now)):
                return await connections.run_in_order(txn)
            else:
                self._busy_until = time.monotonic() + BUSY_SECONDS
        raise still_waiting()

    def _note_transaction(self, now: float) -> None:
        if now - self._counted_since >= 1.0:
            self._counted_since, self._count = now, 0
        self._count += 1
        if self._count >= BUSY_RATE:
            self._busy_until = now + BUSY_SECONDS

    async def close_if_idle(self) -> None:
        if time.monotonic() >= self._busy_until and not self._order.tasks and await self._order.take(0.0):
            try:
                await self._own.close()
            finally:
                self._order.release()

    async def close(self) -> None:
        self._busy_until = 0.0
        await self._own.close()
