"""Links that users' code can share: between threads or tasks, and across a fork. They work with every store.

Each process gets its own link. A child keeps a reference to the link of its parent, and neither uses nor closes it.
"""

from __future__ import annotations

import asyncio
import os
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from typing import TYPE_CHECKING, Generic, TypeVar

from rota.sched.base.errors import Unreachable
from rota.sched.store.protocol import PATIENCE

if TYPE_CHECKING:
    from collections.abc import Callable

    from rota.sched.store.protocol import Store
    from rota.sched.store.transaction import Transaction

T = TypeVar("T")


class _PerProcess(Generic[T]):
    """A value that each process makes for itself."""

    def __init__(self, make: Callable[[], T]) -> None:
        self._make = make
        self._made = {os.getpid(): make()}

    def get(self) -> T:
        pid = os.getpid()
        return self._made.get(pid) or self._made.setdefault(pid, self._make())


class SharedLink:
    """A link for many threads. Their transactions run one after the other, and the wait counts towards `seconds`."""

    def __init__(self, store: Store, purpose: str, seconds: float = PATIENCE) -> None:
        self.seconds = seconds
        self._own = _PerProcess(lambda: (store.link(purpose, seconds), threading.Lock()))

    def run(self, txn: Transaction[T]) -> T:
        """Runs one transaction. Raises Unreachable if the outcome is unknown."""
        link, lock = self._own.get()
        if not lock.acquire(blocking=False):
            txn = replace(txn, deadline=min(txn.deadline, time.monotonic() + self.seconds))
            if not lock.acquire(timeout=self.seconds):
                raise _still_waiting()
        try:
            return link.run(txn)
        finally:
            lock.release()

    def close(self) -> None:
        """Closes the connection of this process. The next `run` opens it again."""
        link, lock = self._own.get()
        with lock:
            link.close()


def _still_waiting() -> Unreachable:
    error = Unreachable("the store does not answer, and requests of other threads are still waiting")
    error.late = True
    return error


class ThreadedLink:
    """Lets the tasks of any number of event loops use a `SharedLink`, through a thread. It keeps nothing of a loop that has ended."""

    def __init__(self, link: SharedLink) -> None:
        self._link = link
        self._thread = _PerProcess(lambda: ThreadPoolExecutor(1, "rota-client"))

    async def run(self, txn: Transaction[T]) -> T:
        """Runs one transaction. Raises Unreachable if the outcome is unknown."""
        deadline = time.monotonic() + self._link.seconds
        return await asyncio.wrap_future(self._thread.get().submit(self._in_time, txn, deadline))

    def _in_time(self, txn: Transaction[T], deadline: float) -> T:
        if time.monotonic() >= deadline:
            raise _still_waiting()
        return self._link.run(replace(txn, deadline=deadline))

    async def close(self) -> None:
        """Closes the connection of this process. The next `run` opens it again."""
        await asyncio.wrap_future(self._thread.get().submit(self._link.close))


class SharedAsyncLink:
    """The asyncio twin, for many tasks."""

    def __init__(self, store: Store, purpose: str, seconds: float = PATIENCE) -> None:
        self._own = _PerProcess(lambda: store.async_link(purpose, seconds))

    async def run(self, txn: Transaction[T]) -> T:
        """Runs one transaction. Raises Unreachable if the outcome is unknown."""
        return await self._own.get().run(txn)

    async def close(self) -> None:
        """Closes the connection of this process. The next `run` opens it again."""
        await self._own.get().close()
