"""A scheduler for `rota.testing`, without a process, broker or clock of its own. The test calls its methods itself."""

from collections.abc import Coroutine, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from rota.sched.node.settings import Settings
from rota.sched.scheduler import unread_signals
from rota.sched.scheduler.claims import scheduling_of, watermarks
from rota.sched.scheduler.late_alerts import check_deadlines
from rota.sched.store.common.late_runs import next_check
from rota.sched.store.common.needs.waiters import settle_all
from rota.sched.store.common.urgent import due_lanes
from rota.sched.store.transaction import Transaction, transaction
from rota.sched.store.values import NewNode
lazy from rota.sched.client.client import Client
lazy from rota.sched.model.attempts import Dispatch

BATCH = 500
"""The most runs of one claim."""
DEFAULTS = Settings()
"""Simulated nodes ignore the environment."""


@dataclass(frozen=True, slots=True)
class _DirectConnection:
    """An async connection on top of a synchronous client. Its coroutines never wait, so they need no event loop."""

    client: Client

    async def run[T](self, txn: Transaction[T]) -> T:
        return self.client.run(txn)

    async def close(self) -> None:
        """Does nothing, because the connection belongs to the client."""


def _finish[T](coroutine: Coroutine[Any, Any, T]) -> T:
    """Runs a coroutine that awaits only a `_DirectConnection`."""
    try:
        coroutine.send(None)
    except StopIteration as done:
        value: T = done.value
        return value
    coroutine.close()
    raise RuntimeError(f"{coroutine} needs an event loop")


class SimulatedScheduler:
    """A scheduler that has joined the store of `client`."""

    def __init__(self, client: Client) -> None:
        self._run, self._store, self._connection = client.run, client.store, _DirectConnection(client)
        self.scheduling = scheduling_of(self._store)
        self.node = self._run(self._store.join(NewNode("scheduler", "sandbox", 0, "0")))

    def claim(self) -> Sequence[Dispatch]:
        """Returns some runs to publish. Empty if nothing is due."""
        while True:
            claimed = self._run(self.scheduling.claim(self.node, (), BATCH))
            found = list(claimed.dispatches)
            if claimed.firing:
                found += self._run(self.scheduling.fire(self.node, BATCH)).dispatches
            if found or (claimed.wait and not (self._settle_waiters() or self._pass_signals_on())):
                return found

    def has_urgent(self) -> bool:
        """Whether a claim would find an urgent job."""
        return bool(self._run(transaction(reads=True)(due_lanes)(self._store)))

    def _settle_waiters(self) -> bool:
        """Releases or cancels jobs whose needed jobs have ended. Returns whether anything has changed.

        Recording how a needed job has ended also counts as a change. The store may notice at that point that another
        needed job was redriven, and only a further call reads that job's new outcome.
        """
        done = _finish(settle_all(self._store, self._connection))
        return bool(done.released or done.cancelled or done.noted)

    def _pass_signals_on(self) -> bool:
        """Starts jobs for the signals that ended jobs have left. Returns whether it has passed on any."""
        page = _finish(unread_signals.scan_page(self._store, self._connection, None))
        while page.after and not page.passed:
            page = _finish(unread_signals.scan_page(self._store, self._connection, page.after))
        return page.passed

    def beat(self) -> None:
        self._run(self._store.beat(self.node, watermarks(self.scheduling, self.node)))

    def leave(self) -> None:
        self._run(self._store.leave(self.node))

    def sweep(self) -> None:
        """Recovers the runs of workers that are gone, and ends those that have expired."""
        self.beat()
        self._run(self._store.sweep(DEFAULTS.lease, (), 0.0))

    def next_check(self) -> datetime | None:
        """When a deadline has to be checked next."""
        return datetime.fromisoformat(at) if (at := self._run(next_check(self._store))) else None

    def check_deadlines(self) -> None:
        """Submits the alerts for late runs and overdue schedules."""
        self.beat()
        _finish(check_deadlines(self._store, self._connection))

    def run_housekeeping(self, keep: float | None = None) -> None:
        """Finds overdue schedules, and drops expired keys and the history that is older than `keep` seconds."""
        self.beat()
        _finish(self._store.run_housekeeping(self._connection, keep, _drop_no_queue))


async def _drop_no_queue(_: Sequence[str]) -> Sequence[str]:
    return ()
