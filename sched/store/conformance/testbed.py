"""The store under test, with shorthands for the requests of clients, schedulers and workers."""

import asyncio
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Any, Protocol, cast

from rota.sched.base.errors import NotFound, Refused
from rota.sched.base.ids import PARTITIONS, RunKey, new_job_id
from rota.sched.model.attempts import Begins, Begun, Dispatch, End, Standing
from rota.sched.model.edits import Cancel, Cancelled, Change
from rota.sched.model.job import JobRef, NewJob
from rota.sched.store.values import NewNode, Swept
from rota.sched.store.views import Filter, JobView, Row, RowKind
from rota.sched.timing.schedule import Once
lazy from rota.sched.model.states import NodeKind
lazy from rota.sched.store.protocol import Scheduling, Store, StoreConnection
lazy from rota.sched.store.transaction import Transaction

__all__ = ["Cluster", "Testbed"]


START = datetime.min.replace(tzinfo=UTC)
LEASE = 15.0
"""A sweep declares a node dead after this many seconds without a heartbeat."""
PARTS = list(range(PARTITIONS))


class Testbed(Protocol):
    """An empty, migrated store, with control over its time."""

    __test__: bool = False  # pytest: not a test

    @property
    def store(self) -> Store:
        """The store under test."""

    def pass_time(self, seconds: float) -> None:
        """Makes everything stored older by `seconds`: jobs, runs, keys, and the last sweep and maintenance.

        Heartbeats stay recent. A run keeps its `scheduled_for`, which identifies it.
        """

    def wake(self) -> None:
        """Makes the next claims scan all due jobs, also those older than the time at which earlier claims stopped."""

    def silence(self, node: int) -> None:
        """Moves the node's last heartbeat back by an hour."""


@dataclass
class Cluster:
    """A store with nodes and queues."""

    testbed: Testbed
    queues: list[str] = field(default_factory=lambda: ["mail"])

    def __post_init__(self) -> None:
        self.store = self.testbed.store
        self.scheduling: Scheduling = getattr(self.testbed, "scheduling", cast("Scheduling", self.store))
        """The testbed of a store with lanes has the scheduler's `Pacer` under this name."""
        self.connection: StoreConnection = self.store.connection("conformance")
        self.sweep()  # the first sweep only renews leases, so get it out of the way

    def close(self) -> None:
        self.connection.close()

    def run[T](self, txn: Transaction[T]) -> T:
        return self.connection.run(txn)

    def join(self, kind: NodeKind = "scheduler") -> int:
        return self.run(self.store.join(NewNode(kind, "host", 1, "0")))

    def job(self, **fields: Any) -> NewJob:
        defaults = {
            "id": new_job_id(),
            "queue": "mail",
            "handler": "send",
            "args": '{"n":1}',
            "when": Once(),
            "request": "r",
        }
        return NewJob(**{**defaults, **fields})

    def submit(self, *jobs: NewJob, repeated: bool = False) -> list[JobRef | Refused]:
        return self.run(self.store.submit(list(jobs) or [self.job()], repeated=repeated))

    def change[T](self, target: str, change: Change[T]) -> T:
        return self.run(self.store.change(target, change))

    def cancel(self, job_id: str, tick: str | None = None, *, running: bool = False) -> Cancelled:
        return self.change(f"{job_id}@{tick}" if tick else job_id, Cancel("me@here", "over", running=running))

    def claim(self, node: int, limit: int = 500, closed: Collection[str] = ()) -> list[Dispatch]:
        """Claims all due jobs and schedules, and all runs that need a new message, like a scheduler just notified."""
        self.testbed.wake()
        found: list[Dispatch] = []
        while len(found) < limit:
            claimed = self.run(self.scheduling.claim(node, closed, limit - len(found)))
            found += claimed.dispatches
            if claimed.firing and len(found) < limit:
                fired = self.run(self.scheduling.fire(node, limit - len(found)))
                found += fired.dispatches
                if fired.dispatches or fired.skipped or fired.broken or fired.cancelled:
                    continue
            if not claimed.dispatches and claimed.wait:
                break
        return sorted(found)

    def open_queues(self) -> list[str]:
        """The queues that are not paused."""
        return sorted(self.run(self.scheduling.claim(self.join(), (), 0)).queues or ())

    def begin(self, worker: int, *dispatches: Dispatch) -> list[Begun]:
        return self.begins(worker, *dispatches).begun

    def begins(self, worker: int, *dispatches: Dispatch, handlers: Sequence[str] | None = None) -> Begins:
        refs = [(RunKey(d.job_id, d.scheduled_for), d.dispatch) for d in dispatches]
        return self.run(self.store.begin(worker, refs, handlers))

    def args_of(self, dispatch: Dispatch) -> object:
        """The stored arguments of a live run."""
        runs = self.shown(dispatch.job_id).runs
        return next(run["args"] for run in runs if run["scheduled_for"] == dispatch.scheduled_for)

    def started(self) -> tuple[int, int, Dispatch, Begun]:
        """Submits a job and begins it. Returns the scheduler, the worker, the dispatch and the begun run."""
        scheduler, worker = self.join(), self.join("worker")
        job = self.job()
        self.submit(job)
        dispatch = next(each for each in self.claim(scheduler) if each.job_id == job.id)
        (begun,) = self.begin(worker, dispatch)
        return scheduler, worker, dispatch, begun

    def sweep(self, *empty: str, after: float = 240.0) -> Swept:
        """Runs a sweep. `empty` lists queues without messages."""
        return self.run(self.store.sweep(LEASE, empty, after))

    def recover(self, scheduler: int) -> Swept:
        """Sends a heartbeat of this scheduler, and runs a sweep."""
        self.run(self.store.beat(scheduler, {}))
        return self.sweep()

    def run_housekeeping(self, keep: float | None = 14 * 86_400.0, *empty: str) -> list[str]:
        """Runs a round of maintenance. `empty` lists queues that the broker can delete."""

        async def drop(names: Sequence[str]) -> list[str]:
            return [name for name in names if name in empty]

        async def run_housekeeping() -> list[str]:
            connection = self.store.async_connection("housekeeping")
            try:
                return await self.store.run_housekeeping(connection, keep, drop)
            finally:
                await connection.close()

        return asyncio.run(run_housekeeping())

    def lose(self, scheduler: int, *nodes: int) -> Swept:
        """Silences the nodes until a sweep declares them dead."""
        for _ in range(2):  # if no sweep has run for a lease, the first one assumes an outage and renews all leases
            for node in nodes:
                self.testbed.silence(node)
            swept = self.recover(scheduler)
            if swept.dead_nodes or not nodes:
                break
        return swept

    def standing(self, key: RunKey) -> Standing:
        """The current state of a run, which the store returns whenever it refuses an attempt's outcome.

        So this reports an outcome for the fence 0. A fence is the number of an attempt, and no attempt has this one.
        """
        return self.run(self.store.settle([End(key, 0, "release")]))[key]

    def shown(self, job_id: str) -> JobView:
        """Everything about a job. Empty for an unknown job."""
        try:
            return self.run(self.store.show(job_id))
        except NotFound:
            return JobView(job_id, None)

    def find(self, kind: RowKind, **which: Any) -> list[Row]:
        """The rows of a list."""
        return self.run(self.store.find(kind, Filter(**which))).rows

    def now(self) -> datetime:
        """The store's time."""
        return datetime.fromisoformat(self.run(self.store.status()).now)

    def future(self, job_id: str) -> Row:
        """The row of a job that still has a time to be claimed. A one-off job loses its row when it is claimed."""
        job = self.shown(job_id).job
        assert job is not None
        return job

    def outcomes(self, job_id: str) -> list[str]:
        """The outcomes of the job's ended runs, the latest first."""
        return [row["outcome"] for row in self.shown(job_id).history]

    def stored(self) -> int:
        """The number of jobs that still have a time to be claimed."""
        return len(self.find("job", limit=1000))
