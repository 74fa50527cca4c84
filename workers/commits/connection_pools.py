"""The database connections that the handlers of a process share."""

from __future__ import annotations

import asyncio
import math
import time
from contextvars import Context
from functools import cached_property
from importlib import import_module
from typing import TYPE_CHECKING, Any, TypeVar

from rota.sched.store.shared_links import SharedAsyncLink, SharedLink
from rota.workers.runtime import forks

if TYPE_CHECKING:
    import sqlalchemy as sa
    from rota.sched.store.protocol import Store
    from rota.sched.store.transaction import Transaction
    from sqlalchemy.ext.asyncio import AsyncEngine

T = TypeVar("T")

MOST_TRANSACTIONS = 20
"""The most transactions of sync handlers that a process has open, and the most of async ones."""
WRITE_CONNECTIONS = 4
"""The most connections for `ctx.write`: one for groups, and the others for single runs that have failed or waited in a group."""
IDLE_SECONDS = 10.0
"""The connections for transactions close after this time without one, because other workers may be waiting for theirs."""
_ENGINES = ("engine", "async_engine", "write_engine")
_GUARD = "rota.workers.commits.transaction_guard"
"""This module imports SQLAlchemy, which takes a while. Many workers never need it."""


class Pools:
    """Database connections for handlers. They open on first use, so handlers that need no database cost no connection."""

    def __init__(self, store: Store, concurrency: int) -> None:
        self.store = store
        self._depth = forks.depth
        self.used = math.inf
        """The monotonic time at which the last transaction ended. Infinite while no connection needs closing."""
        self._size = min(MOST_TRANSACTIONS, concurrency)
        self._link = SharedLink(store, "handlers")
        self._async_link = SharedAsyncLink(store, "handlers")

    @property
    def forked(self) -> bool:
        """Whether a handler has forked this process. The connections of the engines then belong to its parent."""
        return forks.depth != self._depth

    @cached_property
    def engine(self) -> sa.Engine:
        engine = self.store.engine("handlers", self._size)
        import_module(_GUARD).watch(engine)
        return engine

    @cached_property
    def write_engine(self) -> sa.Engine:
        """Groups of writes do not wait for the connections that long transactions of handlers keep."""
        return self.store.engine("writes", WRITE_CONNECTIONS)

    @cached_property
    def async_engine(self) -> AsyncEngine:
        engine = self.store.async_engine("handlers", self._size)
        import_module(_GUARD).watch(engine.sync_engine)
        return engine

    async def load_async_engine(self) -> AsyncEngine:
        """Returns `async_engine`. Imports SQLAlchemy in a thread, because this can take seconds and would block the event loop."""
        if "async_engine" not in vars(self):
            await asyncio.to_thread(import_module, _GUARD)
        return self.async_engine

    def run(self, txn: Transaction[T]) -> T:
        """Runs a request of a handler in a transaction of its own."""
        return self._link.run(txn)

    async def arun(self, txn: Transaction[T]) -> T:
        """The asyncio twin of `run`."""
        # A timer keeps the context variables of its task even after it is cancelled, so the request does not get those of the run.
        return await asyncio.create_task(self._async_link.run(txn), context=Context())

    async def close_idle(self) -> None:
        """Closes the connections for transactions if none has been used for IDLE_SECONDS."""
        if self.used + IDLE_SECONDS < time.monotonic():
            pools: list[Any] = [vars(self)[name].pool for name in _ENGINES if name in vars(self)]
            if not any(pool.checkedout() for pool in pools):
                await self._close_engines()

    async def _close_engines(self) -> None:
        self.used = math.inf
        if "async_engine" in vars(self):
            await self.async_engine.dispose()
        for name in {"engine", "write_engine"} & vars(self).keys():
            await asyncio.to_thread(vars(self)[name].dispose)

    async def close(self) -> None:
        await self._close_engines()
        await self._async_link.close()
        await asyncio.to_thread(self._link.close)
