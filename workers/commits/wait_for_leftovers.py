"""Decides whether the end of an attempt has to wait for code that the handler has left (`deferred_ends.py`)."""

import asyncio
import json
import time
from contextlib import suppress
from itertools import count, takewhile
from typing import Any

from rota.sched.base.errors import RotaError
from rota.sched.base.storable import clean
from rota.sched.model.attempts import LOG
from rota.sched.store.common.limits.admission import keeps_others_out
from rota.workers.concurrency.left_work import left_by, names_of
lazy from rota.sched.store.protocol import Store
lazy from rota.sched.store.transaction import SyncOrAsync, Transaction
lazy from rota.workers.attempts.attempt import Attempt
lazy from rota.workers.commits.connection_pools import Pools

_MOST_BYTES = 58_000
"""The most bytes of the error in a report. MariaDB stores a report in a column of 64 kB."""


def report_of(attempt: Attempt, outcome: str, *, error: str | None = None) -> str:
    """The progress report of a run whose end waits for its code. It has the end's `error`, with the stack and the log."""
    where = f", in its {names}" if (names := names_of(left_by(attempt))) else ""
    note = f"its attempt has an outcome ({outcome[:200]}), but its code is still running{where[:200]}"
    report: dict[str, Any] = {"fraction": 1, "note": clean(note), "works_on": True}
    entry = json.loads(error or "{}")
    while not (fits := len(json.dumps(entry)) <= _MOST_BYTES) and entry.get(LOG):
        del entry[LOG][: len(entry[LOG]) // 4 + 1]
    return json.dumps(report | {"error": entry} if entry and fits else report)


def others_wait(store: Store, attempt: Attempt) -> Transaction[bool]:
    run, app = attempt.run, attempt.handler.app
    cleans_up = attempt.handler.on_cancel or (attempt.cancelled and app and app.cancel_handler)
    has_gates = bool(attempt.policy.child or cleans_up) or run.order_key is not None
    return keeps_others_out(store, run.key, has_gates=has_gates)


def outlast(
    attempt: Attempt, pools: Pools, *, failed: bool = False, awaited: bool = False, error: str | None = None
) -> SyncOrAsync[None]:
    """Waits as `DeferredEnds` does, where the handler's own process stores the outcome, or passes it to a worker."""
    unfinished = attempt.execution.unfinished
    for poll in takewhile(lambda _: unfinished and left_by(attempt) and not attempt.lingered, count()):
        # The first pause is short, because a task that the handler has just cancelled ends at once.
        yield (asyncio.sleep if awaited else time.sleep)(0.1 if poll else 0.001)
        with suppress(RotaError):
            if poll % 10 == 1 and not (yield (pools.arun if awaited else pools.run)(others_wait(pools.store, attempt))):
                return
        if poll == 1:
            attempt.progress = report_of(attempt, "failed" if failed else "succeeded", error=error)
