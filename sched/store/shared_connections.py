"""Connections that users' code can share: between threads or tasks, and across a fork. They work with every store.

Requests normally run one at a time on one connection. But a request may wait for a row or key that a user's transaction
has locked, for any length of time. So if no connection has become free for SHARE_SECONDS, the next request opens
another connection. Only one idle connection stays open.

Requests that wait for locks must not take all connections. So only PATIENT_CONNECTIONS of them wait for locks. On a
further connection, a request that meets a lock raises LockedError, and `plans.py` repeats it.

Each process gets its own connections. A child keeps a reference to those of its parent, and neither uses nor closes them.
"""

import asyncio
import math
import os
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from contextvars import copy_context
from dataclasses import replace
from functools import partial

from rota.sched.base.errors import Unreachable
from rota.sched.store.protocol import PATIENCE, Store
lazy from rota.sched.store.transaction import Transaction

SHARE_SECONDS = 0.1
MOST_CONNECTIONS = 32
PATIENT_CONNECTIONS = 3
_LOCK_SECONDS = 0.001


class LockedError(Unreachable):
    """A transaction has met a lock, and has been rolled back. `deadline` ends its time limit, in monotonic time."""

    late = True
    deadline: float


class PerProcess[T]:
    """A value that each process makes for itself. With `per_thread`, each thread does."""

    def __init__(self, make: Callable[[], T], *, per_thread: bool = False) -> None:
        self._make, self._per_thread = make, per_thread
        self._made: dict[tuple[int, int], T] = {}
        self.get()

    def get(self) -> T:
        owner = os.getpid(), self._per_thread and threading.get_ident()
        return self._made.get(owner) or self._made.setdefault(owner, self._make())


class _Connections[T]:
    """The pool of connections of one process. It is not thread-safe: callers need a lock."""

    def __init__(self, make: Callable[[], T], store: Store, purpose: str) -> None:
        self._make, self._store, self._is_client = make, store, purpose == "client"
        self._idle: list[T] = []
        self._busy: dict[int, float] = {}
        """The time at which each busy connection was taken, by the connection's `id()`."""
        self._closing: set[int] = set()

    def take(self) -> T | None:
        """A connection for a request. None if the request has to wait."""
        now, busy = time.monotonic(), self._busy
        if not self._idle and busy and (len(busy) >= MOST_CONNECTIONS or now < max(busy.values()) + SHARE_SECONDS):
            return None
        connection = self._idle.pop() if self._idle else self._make()
        busy[id(connection)] = now
        return connection

    @contextmanager
    def limited[U](self, txn: Transaction[U], began: float, seconds: float) -> Iterator[Transaction[U]]:
        """Yields what to run on the connection just taken. The wait for it, since `began`, counts towards `seconds`."""
        deadline = min(txn.deadline, began + seconds)
        txn = txn if time.monotonic() - began < 0.001 else replace(txn, deadline=deadline)
        crowded = len(self._busy) > PATIENT_CONNECTIONS and self._is_client
        if not crowded or txn.lock_seconds < math.inf:
            yield txn
            return
        try:
            yield self._store.without_lock_waits(replace(txn, lock_seconds=_LOCK_SECONDS))
        except Unreachable as error:
            if not self._store.is_contention(error.__cause__ or error):
                raise
            locked = LockedError(
                "another open transaction has locked a job, job key or order key of this request: end it, and try again"
            )
            locked.deadline = deadline
            raise locked from error

    def give_back(self, connection: T, *, usable: bool = True) -> bool:
        """Returns a connection to the pool.

        The result is False if the pool does not keep the connection, and the caller has to close it.
        """
        del self._busy[id(connection)]
        if kept := usable and not self._idle and id(connection) not in self._closing:
            self._idle.append(connection)
        self._closing.discard(id(connection))
        return kept

    def close(self) -> list[T]:
        """Empties the pool, and returns the idle connections for the caller to close.

        `give_back` will reject the connections that are busy now.
        """
        idle, self._idle, self._closing = self._idle, [], set(self._busy)
        return idle


class SharedConnection:
    """A connection that many threads can share.

    The time that a request waits for a free connection counts towards `seconds`.
    """

    def __init__(self, store: Store, purpose: str, seconds: float = PATIENCE) -> None:
        self.seconds = seconds
        make = partial(store.connection, purpose, seconds)
        self._own = PerProcess(lambda: (_Connections(make, store, purpose), threading.Lock(), threading.Condition()))

    def run[T](self, txn: Transaction[T]) -> T:
        (connections, line, freed), began = self._own.get(), time.monotonic()
        if not line.acquire(timeout=self.seconds):
            raise still_waiting()
        try:
            with freed:
                while (connection := connections.take()) is None:
                    freed.wait(_pause(began + self.seconds))
        finally:
            line.release()
        try:
            with connections.limited(txn, began, self.seconds) as limited:
                return connection.run(limited)
        finally:
            with freed:
                kept = connections.give_back(connection)
                freed.notify()
            if not kept:
                connection.close()

    def close(self) -> None:
        """Closes the connections of this process. The next `run` opens one again."""
        connections, _, freed = self._own.get()
        with freed:
            idle = connections.close()
        for connection in idle:
            connection.close()


def _pause(deadline: float) -> float:
    """The seconds until the first waiting request looks for a connection again.

    Raises Unreachable after `deadline`.
    """
    if (left := deadline - time.monotonic()) <= 0:
        raise still_waiting()
    return min(left, SHARE_SECONDS / 2)


def still_waiting() -> Unreachable:
    error = Unreachable("the store does not answer, and requests of other threads are still waiting")
    error.late = True
    return error


class ThreadedConnection:
    """Lets the tasks of any number of event loops use a `SharedConnection`, through threads.

    It keeps no reference to any loop.
    """

    def __init__(self, connection: SharedConnection) -> None:
        self._connection = connection
        self._thread = PerProcess(lambda: ThreadPoolExecutor(MOST_CONNECTIONS, "rota-client"))

    async def run[T](self, txn: Transaction[T]) -> T:
        deadline = min(txn.deadline, time.monotonic() + self._connection.seconds)
        return await asyncio.wrap_future(self._thread.get().submit(copy_context().run, self._in_time, txn, deadline))

    def _in_time[T](self, txn: Transaction[T], deadline: float) -> T:
        if time.monotonic() >= deadline:
            raise still_waiting()
        return self._connection.run(replace(txn, deadline=deadline))

    async def close(self) -> None:
        await asyncio.wrap_future(self._thread.get().submit(self._connection.close))


class SharedAsyncConnection:
    """The asyncio version of `SharedConnection`, which many tasks can share."""

    def __init__(self, store: Store, purpose: str, seconds: float = PATIENCE) -> None:
        self._seconds, self._freed = seconds, asyncio.Event()
        self._closing: set[asyncio.Task[None]] = set()
        make = partial(store.async_connection, purpose, seconds)
        self._own = PerProcess(lambda: (_Connections(make, store, purpose), asyncio.Lock()))

    async def run[T](self, txn: Transaction[T]) -> T:
        (connections, line), began, cancelled = self._own.get(), time.monotonic(), False
        async with line:  # needs no timeout: the requests ahead have earlier deadlines
            while (connection := connections.take()) is None:
                self._freed = asyncio.Event()
                with suppress(TimeoutError):
                    async with asyncio.timeout(_pause(began + self._seconds)):
                        await self._freed.wait()
        try:
            with connections.limited(txn, began, self._seconds) as limited:
                return await connection.run(limited)
        except asyncio.CancelledError:
            cancelled = True
            raise
        finally:
            self._freed.set()
            kept = connections.give_back(connection, usable=not cancelled)
            if cancelled:  # a connection that works in a thread goes on with the transaction, and closes only after it
                self._closing.add(closing := asyncio.create_task(connection.close()))
                closing.add_done_callback(self._closing.discard)
            elif not kept:
                await connection.close()

    async def close(self) -> None:
        """Closes the connections of this process. The next `run` opens one again."""
        for connection in self._own.get()[0].close():
            await connection.close()
        await asyncio.gather(*self._closing)
