"""The console's connections to the store, and the answers that its users share."""

import asyncio
import json
import time
from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterable, Mapping
from datetime import datetime
from itertools import cycle
from typing import Any, cast

from rota.cli.web.forecasts import Forecasts
from rota.sched.base.errors import RotaError
from rota.sched.client import trends
from rota.sched.client.backfill import backfilling
from rota.sched.client.base import request
from rota.sched.client.client import AsyncClient
from rota.sched.client.explain import examining
from rota.sched.client.redrive import judging
from rota.sched.model.backfill import Backfill, Backfilled
from rota.sched.model.streams import StreamPosition
from rota.sched.store.common.find_job import job_by_prefix
from rota.sched.store.transaction import transaction
from rota.sched.store.views import Filter, JobView, Row, RowKind
lazy from rota.sched.client.explain.reasons import Reason
lazy from rota.sched.client.plans import Plan
lazy from rota.sched.client.search import Count, Found, causes, count, search
lazy from rota.sched.model.trends import HandlerFigures
lazy from rota.sched.store.protocol import Store
lazy from rota.sched.store.status import StatusView

type Query = Mapping[str, str]
type Context = dict[str, Any]


class Reader(AsyncClient):
    """The console's client. It has cheaper forms of some requests, because an open page repeats them every few seconds."""

    brief = True

    @request
    def examine(self, target: str, status: StatusView) -> Plan[tuple[JobView, list[Reason]]]:
        """The results of `get` and `explain` in one request, which counts the jobs that a job waits for only once."""
        return (yield from examining(self.store, target, status))

    @request
    def judged(self, runs: Iterable[Mapping[str, Any]]) -> Plan[list[Row]]:
        """Returns the dead runs, each with `refusal`: the reason why a redrive would reject it, if there is one."""
        return (yield from judging(self.store, [dict(run) for run in runs]))

    @request
    def search(self, text: str) -> Plan[str | None]:
        """The job or run that a person means by a text that names none exactly.

        The text can be the start of an id. For an order key, this is its first job, or else its job that has ended last.
        """
        if not text.isprintable():
            return None
        firsts = yield transaction(reads=True)(self.store.first_jobs)([text])
        if firsts and firsts[0].job_id:
            return str(firsts[0].job_id)
        past = yield self.store.find("history", Filter(order_key=text, recent=True, limit=1))
        if past.rows:
            return str(past.rows[0]["job_id"])
        prefix, at, tick = text.partition("@")
        job_id = yield job_by_prefix(self.store, prefix)
        return job_id and f"{job_id}{at}{tick}"

    @request
    def search_page(
        self,
        kind: RowKind,
        which: Mapping[str, Any],
        *,
        state: str | None = None,
        limit: int = 50,
        after: str | None = None,
    ) -> Plan[Found]:
        """One page of a list, in a bounded time. `which` has the filters, as a client's keyword arguments."""
        return (yield from search(self.store, kind, which, state=state, limit=limit, after=after))

    @request
    def count(self, kind: RowKind, which: Mapping[str, Any], *, state: str | None = None) -> Plan[Count]:
        """The number of rows of a list or a lower bound, in a bounded time."""
        return (yield from count(self.store, kind, which, state=state))

    @request
    def causes_step(self, which: Mapping[str, Any], after: str | None) -> Plan[Found]:
        """The causes among a bounded number of dead runs, from the cursor `after` on."""
        return (yield from causes(self.store, which, after=after))

    @request
    def latest_values(self, run: Mapping[str, Any], most: int) -> Plan[tuple[list[Any], bool]]:
        """The values at the last `most` offsets of a run's stream, and whether there may be earlier ones."""
        position = StreamPosition(run["job_id"], run["scheduled_for"], 0)
        (page,) = yield self.store.stream_pages([position], 0)
        if page.last > 0:
            (page,) = yield self.store.stream_pages([position._replace(after=page.last - most)], most)
        return [value for _, kind, value in json.loads(page.items or "[]") if kind == "value"], page.last > most

    async def figures(self) -> list[HandlerFigures]:
        """Like `handler_figures`, but adds up in a thread. With many workers, the sums would block the web app's event loop."""
        return await asyncio.to_thread(await self._do(trends.counted(self.store)))

    @request
    def latest_gaps(self, job: str, start: datetime, end: datetime) -> Plan[Backfilled]:
        """A dry run of `backfill` that does not read the schedule's history before `start`."""
        how = Backfill(job, start, end, self.name, dry=True, glance=True)
        return (yield from backfilling(self.store, how, None, None))


CONNECTIONS = 3
FRESH = 1.0
"""Users share a cached status for up to this many seconds."""
STALE = 60.0
"""Users share other answers for up to this many seconds."""
PATIENCE = 10.0
"""The longest wait for the store, in seconds."""
IDLE_SECONDS = 30.0
"""A connection closes after this time without a request."""


class Desk:
    """The connections to the store that all screens share."""

    def __init__(self, store: Store) -> None:
        self._clients = [Reader(store, "web", PATIENCE) for _ in range(CONNECTIONS)]
        self._next = cycle(self._clients)
        self._used_at = 0.0
        self._closing: asyncio.Task[None] | None = None
        self._reading: defaultdict[str, asyncio.Lock] = defaultdict(asyncio.Lock)
        self._answers: defaultdict[str, dict[str, tuple[float, object]]] = defaultdict(dict)
        """The cache of `shared`, by name and key. Each answer comes with the time when it expires."""
        self.forecasts = Forecasts(lambda: self.client)

    @property
    def client(self) -> Reader:
        self._used_at = time.monotonic()
        if self._closing is None or self._closing.done():
            self._closing = asyncio.create_task(self._close_when_idle())
        return next(self._next)

    async def _close_when_idle(self) -> None:
        while (left := self._used_at + IDLE_SECONDS - time.monotonic()) > 0:  # noqa: ASYNC110 - it waits for a time
            await asyncio.sleep(left)
        for client in self._clients:
            await client.close()

    async def status(self) -> StatusView:
        """The status, at most FRESH seconds old. Users share an error, too, so that they do not each wait for the store."""

        async def read() -> StatusView | RotaError:
            try:
                return await self.client.status()
            except RotaError as error:
                return error

        if isinstance(found := await self.shared("status", read, seconds=FRESH), RotaError):
            raise found
        return found

    async def shared[T](self, name: str, read: Callable[[], Awaitable[T]], key: str = "", seconds: float = 0.0) -> T:
        """Returns the result of `read`, which is cached for all users for `seconds`.

        By default, it is cached for 20 times as long as the read took, but between FRESH and STALE seconds. Only one
        read runs at a time for each name. The cache keeps the latest keys of each name.
        """
        async with self._reading[name]:
            until, found = self._answers[name].get(key, (0.0, None))
            if (began := time.monotonic()) >= until:
                found, now = await read(), time.monotonic()
                until = now + seconds if seconds else began + min(STALE, max(FRESH, 20 * (now - began)))
                self._answers[name] = dict([*self._answers[name].items()][-20:]) | {key: (until, found)}
            return cast("T", found)

    async def close(self) -> None:
        await self.forecasts.close()
        if self._closing is not None:
            self._closing.cancel()
        for client in self._clients:
            await client.close()
