"""Implements `ctx.spend`.

A spend reports what has already happened at a service, so it is part of no commit, and a failed step counts too. A thread
stores it at once. The attempt waits for that only at its end, so the run that takes its place cannot start too early.
"""

import asyncio
import logging
import threading
import time
from concurrent.futures import Future
from contextvars import Context

from rota.sched.base.errors import Unreachable
from rota.sched.model.limits import Limit
from rota.sched.model.limits.cost import check_spend, cost_in
from rota.sched.node.lifecycle import Backoff
from rota.sched.store.common.limits.spending import spend
lazy from rota.sched.store.transaction import SyncOrAsync
lazy from rota.workers.attempts.attempt import Attempt
lazy from rota.workers.commits.connection_pools import Pools

log = logging.getLogger(__name__)

TRIES = 5
"""If the store stays unreachable for this many tries, the amounts are dropped. No run starts meanwhile either."""


def check(attempt: Attempt, limit: Limit, amount: float) -> None:
    """Raises UsageError if a spend is invalid, or could make no run wait."""
    app = attempt.handler.app
    check_spend(limit, amount, (each.limit for each in (attempt.handler, *getattr(app, "handlers", {}).values())))


class Spending:
    """The spends of one attempt. They first use up the cost that the attempt has paid at its start."""

    def __init__(self, attempt: Attempt, writer: SpendWriter) -> None:
        handler, self._writer, self._lock = attempt.handler, writer, threading.Lock()
        cost = handler.schema.get("cost")
        self._paid = {cost["limit"]: cost_in(cost, attempt.run.args)} if cost else {}
        self._stored: Future[None] | None = None

    def add(self, limit: str, key: str, amount: float) -> None:
        with self._lock:
            paid = self._paid.get(limit, 0.0)
            self._paid[limit] = max(0.0, paid - amount)
            if amount > paid:
                self._stored = self._writer.send((limit, key), amount - paid)

    def wait(self, *, awaited: bool) -> SyncOrAsync[None]:
        if (stored := self._stored) and not stored.done():
            yield asyncio.wrap_future(stored) if awaited else stored.result()


class SpendWriter:
    """Stores the spends of all attempts in a process, with one transaction for many of them."""

    def __init__(self, pools: Pools) -> None:
        self._pools, self._lock = pools, threading.Lock()
        self._amounts: dict[tuple[str, str], float] = {}
        self._stored, self._runs = _uncancellable(), False

    def send(self, gate: tuple[str, str], amount: float) -> Future[None]:
        """Returns a future that is done once the amount is stored or dropped, as are all earlier ones."""
        with self._lock:
            self._amounts[gate] = self._amounts.get(gate, 0.0) + amount
            if not self._runs:
                Context().run(threading.Thread(target=self._run, name="rota spends", daemon=True).start)
                self._runs = True
            return self._stored

    def _run(self) -> None:
        while True:
            with self._lock:
                if not self._amounts:
                    self._runs = False
                    return
                amounts, stored = self._amounts, self._stored
                self._amounts, self._stored = {}, _uncancellable()
            try:
                self._store(amounts)
            except Exception as error:  # noqa: BLE001 - the runs have done their work, and must not fail for this
                names = ", ".join(sorted({name for name, _ in amounts}))
                log.warning("limit %s does not count %g that runs have spent: %s", names, sum(amounts.values()), error)
            stored.set_result(None)

    def _store(self, amounts: dict[tuple[str, str], float]) -> None:
        """After a lost answer, this may count the amounts twice, which only delays some starts."""
        backoff = Backoff(0.1, 2.0)
        for left in reversed(range(TRIES)):
            try:
                return self._pools.run(spend(self._pools.store, amounts))
            except Unreachable:
                if not left:
                    raise
            time.sleep(backoff.pause())
        return None


def _uncancellable() -> Future[None]:
    """A future that many attempts can await, although one of them may be cancelled."""
    (future := Future[None]()).set_running_or_notify_cancel()
    return future
