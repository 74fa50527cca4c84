"""A store whose clock, ids and random numbers depend only on a seed."""

from __future__ import annotations

import asyncio
import itertools
import random
from contextlib import ExitStack, closing, contextmanager
from types import SimpleNamespace
from typing import TYPE_CHECKING
from unittest.mock import patch

from rota.sched.base import ids
from rota.sched.base.random_generator import CHANCE
from rota.sched.scheduler import claims, pacing
from rota.sched.store import open_store
from rota.sched.store.lane_store import START as LONG_AGO
from rota.sched.store.sql.store import SqlStore
from rota.workers.commits.connection_pools import Pools

from tests.clock import Clock
from tests.crossings.apps import START

if TYPE_CHECKING:
    from collections.abc import Iterator
    from datetime import datetime

    from rota.sched.scheduler.simulated import SimulatedScheduler


class Sqlite:
    """A new SQLite file."""

    def __init__(self, url: str, stack: ExitStack) -> None:
        self.now = START
        self.store = stack.enter_context(closing(SqlStore(url)))
        self.store.durable = False
        self.store.adjust = lambda _: self.now
        self.store.migrate()

    def set_clock(self, now: datetime) -> None:
        self.now = now

    def wake(self, scheduler: SimulatedScheduler) -> None:
        """Its schedulers remember nothing between two claims."""


class Postgres:
    """A migrated database. The monotonic clock, by which its schedulers pace their claims, follows the store's clock."""

    def __init__(self, url: str, stack: ExitStack) -> None:
        self.now = START
        self._clock = stack.enter_context(closing(Clock(url, START)))
        self._clock.sql("grant usage on schema clock to public; grant select on clock.time to public")  # for triggers
        self.store = stack.enter_context(closing(open_store(self._clock.url)))
        virtual = SimpleNamespace(monotonic=self._seconds)
        for module in (claims, pacing):
            stack.enter_context(patch.object(module, "time", virtual))

    def _seconds(self) -> float:
        return self.now.timestamp()

    def set_clock(self, now: datetime) -> None:
        self.now = now
        self._clock.set(now)

    def wake(self, scheduler: SimulatedScheduler) -> None:
        """Does what the notifications of submits and ends do."""
        for state in scheduler.scheduling.schedulers.values():
            state.lower(LONG_AGO)


@contextmanager
def seeded_store(url: str, seed: int) -> Iterator[Sqlite | Postgres]:
    with ExitStack() as stack:
        stack.callback(CHANCE.setstate, CHANCE.getstate())
        CHANCE.seed(seed)
        milliseconds = itertools.count(int(START.timestamp() * 1000))
        stack.enter_context(patch.object(ids, "time", SimpleNamespace(time_ns=lambda: next(milliseconds) * 10**6)))
        system = SimpleNamespace(urandom=random.Random(seed).randbytes, getpid=int)
        stack.enter_context(patch.multiple(ids, os=system, _COUNTER=itertools.count()))
        database = (Sqlite if url.startswith("sqlite") else Postgres)(url, stack)
        database.engine = database.store.engine("programs", 1)
        stack.callback(database.engine.dispose)
        database.pools = Pools(database.store, 1)
        stack.callback(lambda: asyncio.run(database.pools.close()))
        with database.engine.begin() as connection:
            connection.exec_driver_sql("create table effect (job text, fence bigint)")
            connection.exec_driver_sql("create table step_effect (token bigint)")
        yield database
