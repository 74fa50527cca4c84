"""The console's client. It adds cheaper forms of three requests, because an open page repeats them every few seconds."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from rota.sched.client import plans, trends
from rota.sched.client.backfill import backfilling
from rota.sched.client.base import request
from rota.sched.client.client import AsyncClient
from rota.sched.model.backfill import Backfill

if TYPE_CHECKING:
    from datetime import datetime

    from rota.sched.client.plans import Plan
    from rota.sched.client.reasons import Reason
    from rota.sched.model.backfill import Backfilled
    from rota.sched.model.trends import HandlerFigures
    from rota.sched.store.status import StatusView
    from rota.sched.store.views import JobView


class Reader(AsyncClient):
    """An `AsyncClient` for screens."""

    @request
    def examine(self, target: str, status: StatusView) -> Plan[tuple[JobView, list[Reason]]]:
        """The results of `get` and `explain`. It counts the members of a batch only once."""
        return (yield from plans.examining(self.store, target, status))

    async def figures(self) -> list[HandlerFigures]:
        """As `handler_figures`, but a thread adds them up. With many workers, that would hold up the app around the console."""
        return await asyncio.to_thread(await self._do(trends.counted(self.store)))

    @request
    def latest_gaps(self, job: str, start: datetime, end: datetime) -> Plan[Backfilled]:
        """A dry run of `backfill` that does not read the schedule's history before `start`."""
        how = Backfill(job, start, end, self.name, dry=True, glance=True)
        return (yield from backfilling(self.store, how, None, None))
