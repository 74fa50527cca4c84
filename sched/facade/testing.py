"""Tests of jobs without servers, threads or waiting.

A `Sandbox` runs an app's jobs in the test itself, with a store in a temporary folder and a clock that only the test moves:

    from rota.testing import Sandbox

    def test_an_invoice_is_sent_again_after_an_outage():
        with Sandbox(app) as sandbox:
            sandbox.client.submit(send_invoice.call(invoice_id=7))
            sandbox.advance("3d")
            assert [run.outcome for run in sandbox.runs] == ["retry", "succeeded"]

With pytest, the fixture `rota_sandbox` does the same for the app that your fixture `rota_app` returns.

The store, the retry policies and the context of the handlers are the real ones. Handlers run one after the other, and their
timeouts do not apply. `datetime.now()` still returns the real time, so handlers should use `ctx.scheduled_for`.
"""

from __future__ import annotations

import asyncio
import json
import signal
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, contextmanager
from contextvars import copy_context
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, Any, Literal

from rota.sched.base.arguments import quoted
from rota.sched.base.durations import rfc3339, seconds, utc
from rota.sched.base.errors import RotaError, UsageError
from rota.sched.base.ids import RunKey
from rota.sched.base.storable import loads
from rota.sched.broker.work import Work
from rota.sched.client.client import Client
from rota.sched.handlers.app import App
from rota.sched.handlers.hooks import enter
from rota.sched.member.lifecycle import Interrupted, interrupt
from rota.sched.model.names import HandlerRow
from rota.sched.model.policy import NO_POLICY, Policy
from rota.sched.store.sql.store import SqlStore
from rota.sched.store.values import NewMember
from rota.workers import event_loop, failure_log
from rota.workers.attempt import Attempt, DeliveredRun
from rota.workers.call_handler import Origin
from rota.workers.connection_pools import Pools
from rota.workers.context import RunContext
from rota.workers.judge_attempt import judge

if TYPE_CHECKING:
    from collections.abc import Coroutine, Iterator, Sequence
    from contextlib import AbstractContextManager
    from contextvars import Context as Variables
    from typing import Self

    import sqlalchemy as sa
    from rota.sched.model.attempts import Begun, Dispatch, End
    from rota.sched.store.transaction import Transaction

__all__ = ["Ran", "Sandbox"]

ENDLESS = 10_000
"""A call of `run_due` or `advance` fails after this many runs at the same time, because the jobs seem to submit each other."""

Fault = Literal["killed", "delivered twice"]


@dataclass(frozen=True, slots=True)
class Ran:
    """An attempt of a run.

    at: the sandbox's time when it began.
    outcome: `succeeded`, `retry`, `snooze`, `dead` or `cancelled`, or `lost` if the worker was killed.
    error: the exception that the handler raised.
    """

    handler: str
    args: dict[str, Any]
    job_id: str
    scheduled_for: datetime
    attempt: int
    at: datetime
    outcome: str
    result: Any = None
    error: BaseException | None = None


class _Trust:
    """A lease that never expires."""

    valid = True


@contextmanager
def _marking_ctrl_c() -> Iterator[None]:
    """Makes Ctrl-C raise Interrupted. It stops the test, while the KeyboardInterrupt of a handler only fails its attempt."""
    main = threading.current_thread() is threading.main_thread()
    if not (main and signal.getsignal(signal.SIGINT) is signal.default_int_handler):
        yield
        return
    signal.signal(signal.SIGINT, interrupt)
    try:
        yield
    finally:
        signal.signal(signal.SIGINT, signal.default_int_handler)


class Sandbox:
    """Runs the jobs of an app in a test.

    Args:
        app: the app whose jobs to run.
        start: the time at the beginning. Default: now.
    """

    def __init__(self, app: App, start: datetime | None = None) -> None:
        if not isinstance(app, App):
            raise UsageError(f"app is {quoted(app)}: give a rota.App")
        self.app = app
        self.now = datetime.now(UTC) if start is None else utc(start, "start")
        """The time of the store. `advance` moves it."""
        self.runs: list[Ran] = []
        """All attempts so far, in order."""
        self._folder = tempfile.TemporaryDirectory(prefix="rota-sandbox-")
        self._store = SqlStore(f"sqlite:///{self._folder.name}/jobs.db")
        self._store.durable = False
        self._store.adjust = self._tick
        self._store.migrate()
        self.client = Client(self._store, "test")
        """A client for the sandbox's store, to submit, change, cancel and look at jobs."""
        self._pools = Pools(self._store, 1)
        self._loop = asyncio.Runner()
        self._scheduler = self._join("scheduler")
        self._worker = self._join("worker")
        rows = [HandlerRow(h.name, app.name, h.queue, h.schema) for h in app.handlers.values()]  # without their limits
        self._do(self._store.announce(rows, sorted({row.queue for row in rows})))
        self._faults: list[Fault] = []
        self._hooks = AsyncExitStack()
        self._in_hooks = copy_context()
        self._await(enter(self._hooks, app.worker_hooks), self._in_hooks)
        before = copy_context()
        self._set_by_hooks = {k: v for k, v in self._in_hooks.items() if k not in before or before[k] is not v}

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Leaves the hooks of the worker, and removes the store."""
        self._await(self._hooks.aclose(), self._in_hooks)
        self._await(self._pools.close())
        with ThreadPoolExecutor(1) as thread:  # as in `_await`
            thread.submit(self._loop.close).result()
        self.client.close()
        self._store.close()
        self._folder.cleanup()

    # Time.

    def run_due(self) -> list[Ran]:
        """Runs everything that is due now, and what it submits. Returns the attempts."""
        before = len(self.runs)
        while dispatches := self._claim():
            for dispatch in dispatches:
                self._run(dispatch)
            if len(self.runs) - before > ENDLESS:
                raise RotaError(
                    f"more than {ENDLESS} runs at {rfc3339(self.now)}: do the jobs submit each other without end?"
                )
        return self.runs[before:]

    def advance(self, duration: float | str | timedelta) -> list[Ran]:
        """Moves the clock, and runs each job when it is due. Returns the attempts."""
        before, end = len(self.runs), self.now + timedelta(seconds=seconds(duration, "duration"))
        self.run_due()
        while (due := self._next_due()) is not None and due <= end:
            self.now = max(self.now, due)
            self.run_due()
        self.now = max(self.now, end)
        self.run_due()
        return self.runs[before:]

    def _tick(self, _: datetime) -> datetime:
        """The store's clock. It moves a little with each look, so that events keep their order."""
        self.now += timedelta(microseconds=1)
        return self.now

    def _next_due(self) -> datetime | None:
        due = self._do(self._store.next_due())
        return None if due is None else datetime.fromisoformat(due)

    def transaction(self) -> AbstractContextManager[sa.Connection]:
        """A transaction in the database of the sandbox, for the tables of your handlers."""
        return self._pools.engine.begin()

    # Faults.

    def kill_worker(self) -> None:
        """The next attempt loses its worker just before its end is stored. So the run begins again."""
        self._faults.append("killed")

    def deliver_twice(self) -> None:
        """The message of the next run arrives again after its end, as when its acknowledgement was lost."""
        self._faults.append("delivered twice")

    # The members.

    def _do(self, txn: Transaction[Any]) -> Any:
        return self.client.run(txn)

    def _join(self, kind: Literal["scheduler", "worker"]) -> int:
        member: int = self._do(self._store.join(NewMember(kind, "sandbox", 0, "0")))
        return member

    def _claim(self) -> Sequence[Dispatch]:
        """The runs that are due."""
        while True:
            claimed = self._do(self._store.claim(self._scheduler, (), 500))
            found = list(claimed.dispatches)
            if claimed.firing:
                fired = self._do(self._store.fire(self._scheduler, 500))
                found += fired.dispatches
                if not found and (fired.skipped or fired.broken or fired.cancelled):
                    continue
            return found

    def _run(self, dispatch: Dispatch) -> None:
        fault = self._faults.pop(0) if self._faults else None
        key = RunKey(dispatch.job_id, dispatch.scheduled_for)
        begin = self._store.begin(self._worker, [(key, dispatch.dispatch)], self.app.handlers)
        for begun in self._do(begin).begun:
            attempt = self._attempt(begun, dispatch)
            at, (value, error) = self.now, self._call(attempt)
            end = judge(attempt, value, error, 0.5)
            if fault == "killed":
                end = self._lose_worker(end)
            else:
                self._do(self._store.settle([end._replace(redispatch=True)]))
            if end.kind == "dead":
                failure_log.log_death(attempt, end, error)
            self.runs.append(self._ran(begun, at, "succeeded" if end.kind == "completed" else end.kind, end, error))
        if fault == "delivered twice":
            self._do(begin)

    def _attempt(self, begun: Begun, dispatch: Dispatch) -> Attempt:
        delivered = DeliveredRun(None, Work(*begun.key, dispatch.dispatch), begun.key, dispatch.queue, 0.0)
        policy = Policy.from_json(json.loads(begun.policy)) if begun.policy else NO_POLICY
        handler = self.app.handlers[begun.handler]
        return Attempt(delivered, begun, handler, time.monotonic(), policy, checkpoint=begun.checkpoint)

    def _call(self, attempt: Attempt) -> tuple[Any, BaseException | None]:
        """Calls a handler with a copy of the context variables of the test and of the worker's hooks."""
        variables = copy_context()
        for variable, value in self._set_by_hooks.items():
            variables.run(variable.set, value)
        variables = Origin(variables, lambda _, coroutine: self._await(coroutine)).copy()
        try:
            with _marking_ctrl_c():
                value = variables.run(RunContext(attempt, self._pools, _Trust()).call)  # type: ignore[arg-type]
                return (self._await(value, variables) if attempt.handler.is_async else value), None
        except Interrupted:
            raise KeyboardInterrupt from None
        except (Exception, SystemExit, KeyboardInterrupt, asyncio.CancelledError) as error:  # noqa: BLE001 - not `pytest.fail`
            return None, error

    def _await(self, coroutine: Coroutine[Any, Any, Any], variables: Variables | None = None) -> Any:
        """Runs a coroutine in a thread of its own, because the test itself may run in an event loop."""
        variables = copy_context() if variables is None else variables
        with ThreadPoolExecutor(1) as thread:
            return thread.submit(event_loop.run_in, self._loop, coroutine, variables).result()

    def _lose_worker(self, end: End) -> End:
        """The worker is gone, and another one takes its place."""
        self._do(self._store.leave(self._worker))
        self._do(self._store.sweep(15.0, (), 0.0))
        self._worker = self._join("worker")
        return end if end.kind == "completed" else end._replace(kind="lost")  # type: ignore[arg-type]

    def _ran(self, begun: Begun, at: datetime, outcome: str, end: End, error: BaseException | None) -> Ran:
        tick, result = datetime.fromisoformat(begun.key.scheduled_for), end.result and loads(end.result)
        return Ran(begun.handler, loads(begun.args), begun.key.job_id, tick, begun.attempt, at, outcome, result, error)
