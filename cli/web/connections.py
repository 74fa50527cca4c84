"""The console's connections to the store, and the answers that its users share."""

from __future__ import annotations

import asyncio
import time
from collections import defaultdict
from itertools import cycle
from typing import TYPE_CHECKING, TypeVar, cast

from rota.cli.render.load import forecast
from rota.cli.web.fields import keywords
from rota.sched.base.errors import RotaError
from rota.sched.client import trends
from rota.sched.client.backfill import backfilling
from rota.sched.client.base import request
from rota.sched.client.client import AsyncClient
from rota.sched.client.explain import examining
from rota.sched.model.backfill import Backfill
from rota.sched.store.views import RECENT

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping
    from datetime import datetime

    from rota.sched.client.explain.reasons import Reason
    from rota.sched.client.plans import Plan
    from rota.sched.model.backfill import Backfilled
    from rota.sched.model.trends import HandlerFigures
    from rota.sched.store.protocol import Store
    from rota.sched.store.status import StatusView
    from rota.sched.store.views import JobView, Row


# The console's client. It adds cheaper forms of three requests, because an open page repeats them every few seconds.


class Reader(AsyncClient):
    """An `AsyncClient` for screens."""

    @request
    def examine(self, target: str, status: StatusView) -> Plan[tuple[JobView, list[Reason]]]:
        """The results of `get` and `explain`. It counts the members of a batch only once."""
        return (yield from examining(self.store, target, status))

    async def figures(self) -> list[HandlerFigures]:
        """As `handler_figures`, but a thread adds them up. With many workers, that would hold up the app around the console."""
        return await asyncio.to_thread(await self._do(trends.counted(self.store)))

    @request
    def latest_gaps(self, job: str, start: datetime, end: datetime) -> Plan[Backfilled]:
        """A dry run of `backfill` that does not read the schedule's history before `start`."""
        how = Backfill(job, start, end, self.name, dry=True, glance=True)
        return (yield from backfilling(self.store, how, None, None))


T = TypeVar("T")

CONNECTIONS = 3
FRESH = 1.0
"""Users who look at the same time share a status of this age, in seconds."""
FORECAST = 60.0
"""Users share a forecast of this age, in seconds."""
PATIENCE = 10.0
"""The longest wait for the store, in seconds."""


class Desk:
    """The connections to the store that all screens share."""

    def __init__(self, store: Store) -> None:
        self._clients = [Reader(store, "web", PATIENCE) for _ in range(CONNECTIONS)]
        self._turns = cycle(self._clients)
        self._reading = asyncio.Lock()
        self._status: tuple[float, StatusView | RotaError] | None = None
        """The last status or error, with its time."""
        self._sharing: defaultdict[str, asyncio.Lock] = defaultdict(asyncio.Lock)
        self._shared: dict[str, tuple[float, object]] = {}
        """The answers of `shared`, each with the time until which it counts."""
        self._forecasting = asyncio.Lock()
        self._forecasts: dict[str, tuple[float, tuple[Row, list[str]]]] = {}

    @property
    def client(self) -> Reader:
        """The next client."""
        return next(self._turns)

    async def status(self) -> StatusView:
        """The status, at most FRESH seconds old."""
        async with self._reading:
            if self._status is None or time.monotonic() - self._status[0] > FRESH:
                try:
                    found: StatusView | RotaError = await self.client.status()
                except RotaError as error:
                    found = error
                self._status = time.monotonic(), found
            if isinstance(self._status[1], RotaError):
                raise self._status[1]
            return self._status[1]

    async def shared(self, name: str, read: Callable[[], Awaitable[T]]) -> T:
        """An answer that users share for 20 times as long as it takes to read, from FRESH to FORECAST seconds."""
        async with self._sharing[name]:
            until, found = self._shared.get(name, (0.0, None))
            if (began := time.monotonic()) >= until:
                found = await read()
                self._shared[name] = began + min(FORECAST, max(FRESH, 20 * (time.monotonic() - began))), found
            return cast("T", found)

    async def forecast(self, filters: Mapping[str, str], jitter: float) -> tuple[Row, list[str]]:
        """The load of the next 24 hours. It changes little within FORECAST seconds."""
        key = repr((filters, jitter))
        async with self._forecasting:
            at, known = self._forecasts.get(key, (0.0, None))
            if known is None or time.monotonic() - at > FORECAST:
                found = self.client.schedules(recent=True, limit=RECENT, **keywords(filters))
                known = await asyncio.to_thread(forecast, [dict(row) async for row in found], jitter)
                self._forecasts = dict([*self._forecasts.items()][-20:]) | {key: (time.monotonic(), known)}
            return known

    async def close(self) -> None:
        """Closes all connections."""
        for client in self._clients:
            await client.close()
