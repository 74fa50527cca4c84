"""Implements the context of handlers. While `ctx.transaction()` is open, what the context writes is a part of it."""

from __future__ import annotations

import json
import math
import time
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from numbers import Real
from typing import TYPE_CHECKING, Any

from rota.sched.base.arguments import check_flags, quoted
from rota.sched.base.errors import UsageError
from rota.sched.base.storable import clean
from rota.sched.client.plans import all_or_none
from rota.sched.model.request import REASON_LIMIT, new_job
from rota.sched.store.transaction import run_awaited, run_now
from rota.sched.timing.schedule import Once, When
from rota.workers import call_handler, results
from rota.workers.transaction import HandlerTransaction, check

if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Unpack

    from rota.sched.member.heartbeat import Trust
    from rota.sched.model.job import Call, JobRef, NewJob
    from rota.sched.model.request import Options
    from rota.sched.store.transaction import Transaction, Work
    from rota.workers.attempt import Attempt
    from rota.workers.connection_pools import Pools


class RunContext:
    """The context of an attempt. `rota.Context` documents its members."""

    def __init__(self, attempt: Attempt, pools: Pools, trust: Trust) -> None:
        run, timeout = attempt.run, attempt.timeout
        self._attempt = attempt
        self._pools = pools
        self._trust = trust
        self._open: list[HandlerTransaction] = []
        """The transaction that is open, if any."""
        self.handler = attempt.handler.name
        self.job_id = run.key.job_id
        self.is_catchup, self.missed = run.catchup, run.missed
        self.attempt, self.fence = run.attempt, run.fence
        self.deadline = None if timeout is None else datetime.now(UTC) + timedelta(seconds=timeout)
        self._limit = math.inf if timeout is None else time.monotonic() + timeout
        """The deadline on the monotonic clock. `cancelled` uses it, because the clock of `deadline` can jump."""

    @property
    def scheduled_for(self) -> datetime:
        return datetime.fromisoformat(self._attempt.run.key.scheduled_for)

    @property
    def idempotency_key(self) -> str:
        return str(self._attempt.run.key)

    def call(self) -> Any:
        """Calls the handler inside the hooks of its app. Returns a coroutine if the handler is async."""
        return call_handler.call(self, self._attempt)

    @property
    def cancelled(self) -> bool:
        late = time.monotonic() > self._limit
        return self._attempt.cancelled or self._attempt.released or late or not self._trust.valid

    def transaction(self, *, raw: bool = False) -> Any:
        check_flags(raw=raw)
        return HandlerTransaction(self._attempt, self._pools, self._open, raw=raw)

    def result(self, value: Any) -> None:
        results.check(self._attempt.handler.returns, value)
        self._attempt.result = (value,)

    def submit(self, call: Call, when: When | None = None, **options: Unpack[Options]) -> JobRef:
        via, txn = self._submission(new_job(call, Once() if when is None else when, **options))
        return via.run(txn)[0]

    async def asubmit(self, call: Call, when: When | None = None, **options: Unpack[Options]) -> JobRef:
        via, txn = self._submission(new_job(call, Once() if when is None else when, **options))
        return (await via.arun(txn))[0]

    def _submission(self, job: NewJob) -> tuple[HandlerTransaction | Pools, Transaction[list[JobRef]]]:
        """The submit of a job, and what runs it."""
        via = next(iter(self._open), None) or self._pools
        return via, all_or_none(self._pools.store.submit([job], own_transaction=via is self._pools))

    def progress(self, fraction: float, note: str = "") -> None:
        if not isinstance(fraction, Real | Decimal) or not 0 <= float(fraction) <= 1:
            raise UsageError(f"progress {quoted(fraction)} is not from 0 to 1")
        if not isinstance(note, str):
            raise UsageError(f"the note of a progress is {quoted(note)}: give text")
        self._attempt.progress = json.dumps({"fraction": round(float(fraction), 4), "note": clean(note)[:REASON_LIMIT]})

    def checkpoint(self, value: Any) -> None:
        run_now(self._checkpoint(value, self._pools.run))

    async def acheckpoint(self, value: Any) -> None:
        await run_awaited(self._checkpoint(value, self._pools.arun))

    @property
    def last_checkpoint(self) -> Any:
        return None if self._attempt.checkpoint is None else json.loads(self._attempt.checkpoint)

    def _checkpoint(self, value: Any, run: Callable[..., Any]) -> Work[None]:
        text = results.checkpoint(value)
        if not self._open:  # a rollback has to undo the checkpoint, and after the commit no attempt reads it
            end = self._attempt.end("checkpoint", result=text, waits=True)
            check(self._attempt, (yield run(self._pools.store.settle([end]))))
        self._attempt.checkpoint = text
