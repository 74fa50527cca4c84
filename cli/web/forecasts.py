"""Computes forecasts of all schedules in the background, and keeps them for all users."""

import asyncio
import time
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple
lazy from collections.abc import Callable

from rota.cli.render.load import calendars_of, forecast, planned_of
lazy from rota.sched.client.client import AsyncClient
lazy from rota.sched.store.views import Row
lazy from rota.sched.timing.forecast import Planned

AT_ONCE = 1_000
"""The number of schedules that are read together. A page waits for a forecast of fewer schedules."""
FRESH, OLDEST = 60.0, 900.0
"""A forecast is computed again after FRESH seconds, or ten times as long as it took. After OLDEST seconds, it is not shown."""
KEPT = 8
"""The most forecasts that are kept, each for other filters."""


class Forecast(NamedTuple):
    """A finished forecast.

    load: the figures, as `rota load --json` prints them.
    planned: the schedules that they cover.
    broken: the errors of invalid schedules.
    made_at, took: when it was finished, by the monotonic clock, and how many seconds that took.
    """

    load: Row
    planned: list[Planned]
    broken: list[str]
    made_at: float
    took: float


@dataclass
class _Slot:
    """The forecast for one set of filters: the latest finished one, and the task that computes the next.

    read: the number of schedules that the task has read.
    answers: set when a page should wait no longer, because the task has ended or has many schedules to read.
    """

    latest: Forecast | None = None
    task: asyncio.Task[Forecast] | None = None
    read: int = 0
    answers: asyncio.Event = field(default_factory=asyncio.Event)


class Forecasts:
    """The forecasts that users have asked for. `client` returns a connection to the store."""

    def __init__(self, client: Callable[[], AsyncClient]) -> None:
        self._client = client
        self._slots: dict[str, _Slot] = {}

    async def get(self, key: str, which: Mapping[str, Any], jitter: float) -> Forecast | int:
        """Returns the forecast for the filters `which`, or else the number of schedules that have been read for it so far.

        key: identifies the filters and the jitter. An age such as `2h` is another time in `which` at each call.
        """
        slot = self._slots[key] = self._slots.pop(key, _Slot())  # the latest key is last
        for old in [*self._slots][:-KEPT]:
            if task := self._slots.pop(old).task:
                task.cancel()
        _collect(slot)
        if slot.task is None and (not slot.latest or _age(slot.latest) > max(FRESH, 10 * slot.latest.took)):
            slot.read, slot.answers = 0, (answers := asyncio.Event())
            slot.task = asyncio.create_task(self._compute(slot, which, jitter))
            slot.task.add_done_callback(lambda _: answers.set())
        await slot.answers.wait()
        _collect(slot)
        return slot.latest or slot.read

    async def _compute(self, slot: _Slot, which: Mapping[str, Any], jitter: float) -> Forecast:
        began, planned, broken = time.monotonic(), list["Planned"](), list[str]()

        async def add(rows: list[Row]) -> None:
            client = self._client()  # taking a connection keeps it from being closed as idle
            calendars = await client.run(calendars_of(client.store, rows))
            planned.extend(await asyncio.to_thread(planned_of, rows, calendars, broken))

        rows: list[Row] = []
        async for row in self._client().schedules(**which):
            rows.append(dict(row))
            if len(rows) == AT_ONCE:
                slot.read += len(rows)
                slot.answers.set()
                await add(rows)
                rows = []
        slot.read += len(rows)
        await add(rows)
        load = await asyncio.to_thread(forecast, planned, jitter)
        return Forecast(load, planned, broken, now := time.monotonic(), now - began)

    async def close(self) -> None:
        tasks = [slot.task for slot in self._slots.values() if slot.task]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        self._slots.clear()


def _collect(slot: _Slot) -> None:
    """Takes the result of a finished task, and drops a forecast that is too old. Raises the task's error, once."""
    if (task := slot.task) and task.done():
        slot.task = None
        slot.latest = slot.latest if task.cancelled() else task.result()
    if slot.latest and _age(slot.latest) > OLDEST:
        slot.latest = None


def _age(made: Forecast) -> float:
    return time.monotonic() - made.made_at
