"""Lets months pass in seconds: an oracle for ticks, the scheduler's pipeline under a test clock, and an account of all ticks."""

from __future__ import annotations

import asyncio
import re
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from functools import cache
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any
from zoneinfo import ZoneInfo

from rota.sched.base.ids import RunKey
from rota.sched.broker.messages import Publish
from rota.sched.broker.work import decode
from rota.sched.model.attempts import End
from rota.sched.node.stats import Stats
from rota.sched.scheduler.dispatch import Dispatcher
from rota.sched.scheduler.queue_depths import Depths
from rota.sched.store.values import NewNode

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from rota.sched.store.conformance import Cluster
    from rota.sched.timing.schedule import Schedule

    from tests.clock import Clock

START = datetime(2027, 1, 1, tzinfo=UTC)
END = datetime(2028, 1, 1, tzinfo=UTC)
MINUTE, HOUR, DAY = timedelta(minutes=1), timedelta(hours=1), timedelta(days=1)
SLOW = timedelta(hours=26)
"""The default duration of a long run."""


# The oracle, which checks every minute.


@cache
def local_minutes(tz: str) -> list[tuple[datetime, datetime]]:
    """Each minute of the year with its local time, plus one day at both ends."""
    zone, found, at = ZoneInfo(tz), [], START - DAY
    while at < END + DAY:
        found.append((at, at.astimezone(zone).replace(tzinfo=None)))
        at += MINUTE
    return found


def named(tz: str, fits: Callable[[datetime], bool]) -> list[datetime]:
    """Ticks at fixed times of day: each runs once, right after the gap that skips it, or the first time in an overlap."""
    found, latest = [], None
    for at, wall in local_minutes(tz):
        if latest is None or wall > latest:
            missed = wall if latest is None else latest + MINUTE
            while missed <= wall:
                if fits(missed):
                    found.append(at)
                    break
                missed += MINUTE
            latest = wall
    return found


def elapsed(tz: str, fits: Callable[[datetime], bool]) -> list[datetime]:
    """Ticks with a wildcard hour: every minute whose local time matches, even if it occurs twice."""
    return [at for at, wall in local_minutes(tz) if fits(wall)]


NEXT = """select least((select min(next_run_at) from rota.job where not paused and waits_for is null),
  (select min(ready_at) from rota.run where state in ('waiting', 'retrying', 'sleeping')))"""


FREE = """select exists (select from rota.run where ready_at <= clock_timestamp()) or exists (
  select from rota.job j where j.waits_for = 'limit' and not exists (select from rota.run r where r.job_id = j.id)) or exists (
  select from rota.run h where h.state = 'held'
    and not exists (select from rota.run r where r.job_id = h.job_id and r.state <> 'held'))"""
"""Whether a scheduler could publish a run now."""

# The simulation: a broker that confirms at once, and a worker that ends its runs at once or after a long time.


@dataclass
class Mailbox:
    """A broker that accepts all messages and keeps them for the worker."""

    up: bool = True
    blocked: bool = False
    messages: list[bytes] = field(default_factory=list)

    async def declare_work_queue(self, queue: str) -> None:
        return None

    def publish(self, message: Any, done: Callable[[Publish], None]) -> None:
        self.messages.append(message.body)
        asyncio.get_running_loop().call_soon(done, Publish.CONFIRMED)

    async def depths(self, queues: Iterable[str]) -> list[None]:
        return [None for _ in queues]


@dataclass
class AwaitedConnection:
    """Makes the cluster's synchronous connection usable by the asyncio pipeline."""

    cluster: Cluster

    async def run(self, txn: Any) -> Any:
        return self.cluster.run(txn)


@dataclass
class Year:
    """A scheduler and a worker, and the runs in progress."""

    clock: Clock
    cluster: Cluster
    held: list[tuple[datetime, Any]] = field(default_factory=list)
    began: dict[RunKey, datetime] = field(default_factory=dict)
    hold: Callable[[datetime], bool] = lambda _: False
    slow: timedelta = SLOW

    async def begin(self) -> None:
        store = self.cluster.store
        self.connection, self.mailbox = AwaitedConnection(self.cluster), Mailbox()
        self.scheduler = await self.connection.run(store.join(NewNode("scheduler", "h", 1, "0")))
        self.worker = await self.connection.run(store.join(NewNode("worker", "h", 1, "0")))
        parts = (self.cluster.scheduling, self.connection, self.mailbox, self.scheduler, SimpleNamespace(valid=True))
        self.depths = Depths(1)
        self.dispatcher = Dispatcher(*parts, self.depths, Stats(), batch=500, window=2000)

    async def end(self) -> None:
        assert not self.held
        assert self.clock.sql("select count(*)::int from rota.run") == [(0,)]

    def submit(self, when: Schedule, **fields: Any) -> str:
        """Submits a job and returns its id."""
        job = self.cluster.job(when=when, **fields)
        self.cluster.submit(job)
        return job.id

    def ran(self, job_id: str) -> list[datetime]:
        """The ticks of a job that ran, in the order in which they began."""
        rows = "select scheduled_for from rota.history where job_id = %s and outcome = 'succeeded' order by begun_at, fence"
        return [tick.astimezone(UTC) for (tick,) in self.clock.sql(rows, job_id)]

    def skips(self, job_id: str) -> list[str]:
        """The reasons of its skipped ticks."""
        rows = "select reason from rota.history where job_id = %s and outcome = 'skipped' order by scheduled_for"
        return [reason for (reason,) in self.clock.sql(rows, job_id)]

    async def work(self) -> None:
        """Does everything that is due at this instant."""
        await self.depths.refresh(self.mailbox)  # otherwise the queue counts as full when it reaches its cap
        while True:
            self.cluster.testbed.wake()
            await self.dispatcher.round()
            await asyncio.sleep(0)  # lets the confirms arrive
            if self.mailbox.messages:
                await self._execute()
            if not self.clock.sql(FREE)[0][0]:
                return

    async def _execute(self) -> None:
        taken, self.mailbox.messages = self.mailbox.messages, []
        works = [work for body in taken for work in decode(body)]
        refs = [(RunKey(w.job_id, w.scheduled_for), w.dispatch) for w in works]
        begun = (await self.connection.run(self.cluster.store.begin(self.worker, refs))).begun if refs else []
        now = self.clock.now
        for b in begun:
            assert b.key not in self.began, f"{b.key} began twice"
            self.began[b.key] = now
        if self.hold(now):
            self.held += [(now + self.slow, b) for b in begun]
        else:
            await self._end(begun)

    async def _end(self, begun: Iterable[Any]) -> None:
        ends = [End(b.key, b.fence, "succeeded") for b in begun]
        if ends:
            await self.connection.run(self.cluster.store.settle(ends))

    async def until(self, end: datetime, *, up: bool = True) -> None:
        """Moves the clock from one due time to the next, up to `end`."""
        while True:
            now = self.clock.now
            ((due,),) = self.clock.sql(NEXT) if up else ((None,),)
            times = [at for at in [due, *(at for at, _ in self.held)] if at is not None]
            at = min([end, *times])
            self.clock.set(max(at, now))
            over = [b for until, b in self.held if until <= self.clock.now]
            self.held = [(until, b) for until, b in self.held if until > self.clock.now]
            await self._end(over)
            if at >= end and not over:
                return
            if up:
                await self.work()


# An account of all ticks, from history.

STRETCH = re.compile(r"(\w+): (?:this tick was|(\d+) ticks from this one to (\S+) were) skipped")


@dataclass
class Account:
    """The ticks of a job by outcome. A tick must not appear twice."""

    ran: list[datetime] = field(default_factory=list)
    skipped: dict[datetime, str] = field(default_factory=dict)


def accounts(clock: Clock, expected: dict[str, list[datetime]]) -> dict[str, Account]:
    found = {job: Account() for job in expected}
    rows = clock.sql("select job_id::text, scheduled_for, outcome, reason from rota.history order by scheduled_for")
    for job, first, outcome, reason in rows:
        account = found[job]
        if outcome != "skipped":
            account.ran.append(first)
            continue
        match = STRETCH.match(reason)
        assert match is not None, reason
        last = datetime.fromisoformat(match[3]) if match[3] else first
        stretch = [tick for tick in expected[job] if first <= tick <= last]
        assert len(stretch) == int(match[2] or 1), (reason, first, stretch)
        for tick in stretch:
            assert tick not in account.skipped, f"{tick} of {job} appears twice"
            account.skipped[tick] = match[1]
    return found
