"""Tests of jobs without servers, threads or waiting.

A `Sandbox` runs an app's jobs in the test itself, with a store in a temporary folder and a clock that only the test moves:

    from rota.testing import Sandbox

    def test_an_invoice_is_sent_again_after_an_outage():
        with Sandbox(app) as sandbox:
            sandbox.client.submit(send_invoice.call(invoice_id=7))
            sandbox.advance("3d")
            assert [run.outcome for run in sandbox.runs] == ["retry", "succeeded"]

With pytest, the fixture `rota_sandbox` does the same for the app that your fixture `rota_app` returns.

The store, the retry policies, the limits and the context of the handlers are the real ones. Handlers run one after the other, and
no timeout interrupts them. `datetime.now()` still returns the real time, so handlers should use `ctx.scheduled_for`.
"""

import asyncio
import math
import os
import signal
import tempfile
import threading
from collections.abc import Callable, Coroutine, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, AsyncExitStack, contextmanager, suppress
from contextvars import Context as Variables
from contextvars import copy_context
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path
from typing import Any, Literal, Self

from rota.sched.apps.app import App
from rota.sched.apps.several_apps import together
from rota.sched.base.arguments import check_flags, quoted
from rota.sched.base.durations import rfc3339, seconds, utc
from rota.sched.base.errors import Refused, RotaError, UsageError
from rota.sched.base.sealing import temporary_key
from rota.sched.base.storable import loads
from rota.sched.client import default
from rota.sched.client.apply import declared_calendars
from rota.sched.client.client import Client
from rota.sched.handlers.context import CURRENT
from rota.sched.handlers.exceptions import Suspend
from rota.sched.handlers.hooks import enter
from rota.sched.node.lifecycle import Interrupted, interrupt
from rota.sched.node.settings import Settings
from rota.sched.scheduler.simulated import SimulatedScheduler
from rota.sched.store.common.apply import apply_calendars
from rota.sched.store.shared_connections import SharedConnection
from rota.sched.store.sql.sandbox_store import SandboxStore
from rota.sched.store.transaction import Queries, Transaction, transaction
from rota.workers.attempts.attempt import Attempt
from rota.workers.attempts.judge_attempt import TooEarly, judge
from rota.workers.commits.connection_pools import Pools
from rota.workers.concurrency import event_loop
from rota.workers.concurrency.forks import running_loop
from rota.workers.execution import failure_log, log_capture
from rota.workers.execution.call_handler import StartVariables
from rota.workers.execution.context import RunContext
from rota.workers.execution.shared_calls import SharedCall, kind_of
from rota.workers.served_queues import queue_weights
from rota.workers.simulated import Backlog, EndlessLease, SimulatedWorker
lazy import sqlalchemy as sa
lazy from rota.sched.base.ids import RunKey
lazy from rota.sched.model.attempts import Begun, Dispatch, End
lazy from rota.workers.check_deploy import DeployCheck, Misfit

__all__ = ["Ran", "Sandbox"]


ENDLESS = 10_000
"""A call of `run_due` or `advance` fails after this many runs at the same time, because the jobs seem to submit each other."""

_PATIENCE = 5.0
"""The seconds that an eager submit waits while another thread runs jobs.

The wait is limited, because a handler in that thread may be waiting for the submitting thread.
"""

_UPKEEP = timedelta(hours=1)
"""The shortest simulated time between two rounds of maintenance.

`advance` also runs a round at its start and its end.
"""

_OF_HANDLERS = (Exception, SystemExit, KeyboardInterrupt, asyncio.CancelledError, Suspend, BaseExceptionGroup)
"""The errors that fail an attempt. That of `pytest.fail` fails the test instead."""

Fault = Literal["killed", "delivered twice"]


@dataclass(frozen=True, slots=True)
class Ran:
    """An attempt of a run.

    at: the sandbox's time when it began.
    outcome: `succeeded`, `retry`, `snooze`, `sleep`, `dead` or `cancelled`, or `lost` if the worker was killed.
    error: the exception that the handler or one of its writes raised.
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


@contextmanager
def _marking_ctrl_c() -> Iterator[None]:
    """Makes Ctrl-C raise Interrupted, which stops the test.

    A KeyboardInterrupt that a handler raises only fails its attempt.
    """
    main = threading.current_thread() is threading.main_thread()
    if not (main and signal.getsignal(signal.SIGINT) is signal.default_int_handler):
        yield
        return
    signal.signal(signal.SIGINT, interrupt)
    try:
        yield
    finally:
        signal.signal(signal.SIGINT, signal.default_int_handler)


def _in_thread(call: Callable[[], Any]) -> Any:
    with ThreadPoolExecutor(1) as thread:
        return thread.submit(call).result()


async def _side_by_side(attempts: Sequence[Attempt], calls: Sequence[Callable[[], Any]]) -> list[tuple[Any, Any]]:
    async def outcome(call: Callable[[], Any]) -> tuple[Any, BaseException | None]:
        try:
            return await call(), None
        except _OF_HANDLERS as error:
            return None, error

    loop, pairs = asyncio.get_running_loop(), zip(attempts, calls, strict=True)
    tasks = [
        loop.create_task(outcome(call), context=each.execution.variables and each.execution.variables.copy())
        for each, call in pairs
    ]
    return [await task for task in tasks]


class _Reporting(SharedConnection):
    """A client's connection to the store that calls `committed` after each transaction that writes."""

    def __init__(self, store: SandboxStore, committed: Callable[[], None]) -> None:
        super().__init__(store, "client")
        self._committed = committed

    def run[T](self, txn: Transaction[T]) -> T:
        value = super().run(txn)
        if not (txn.reads or txn.dry):
            self._committed()
        return value


@transaction()
def _next_room(store: SandboxStore) -> Queries[datetime | None]:
    """Returns when a limit next lets a waiting run start, because its rate allows a start or its pause ends.

    None if never.
    """
    now = yield from store.clock()
    admission = yield from store.next_starts(now, 1)
    wait = 0.0 if admission.take else admission.soonest
    return None if wait == math.inf else now + timedelta(seconds=wait)


class Sandbox:
    """Runs the jobs of an app in a test. Until it is closed, it gets the jobs of `call.submit()` and `App.client`, from all threads.

    Args:
        app: the app whose jobs to run, or a list of apps.
        start: the time at the beginning. Default: now.
        limits: False switches off the limits of the handlers, with their rates and breakers.
        eager: True runs each job that is due as soon as its submit has committed, without a call of `run_due`.
    """

    def __init__(  # noqa: PLR0915 - one for each part
        self, app: App | Sequence[App], start: datetime | None = None, *, limits: bool = True, eager: bool = False
    ) -> None:
        apps: Sequence[Any] = app if isinstance(app, list | tuple) and app else [app]
        if not all(isinstance(each, App) for each in apps):
            raise UsageError(f"app is {quoted(app)}: give a rota.App, or a list of them")
        check_flags(limits=limits, eager=eager)
        app = together(each.load() for each in apps)
        settings = Settings.from_env({name: os.environ.get(name, "") for name in ("ROTA_ATTEMPT_LOG", "ROTA_QUEUES")})
        queue_weights(app, settings)  # raises what a worker would raise
        self.app: App = app
        self._limits = limits
        self.now = datetime.now(UTC) if start is None else utc(start, "start")
        """The time of the store. `advance` moves it."""
        self.runs: list[Ran] = []
        """All attempts so far, in order."""
        self._folder = tempfile.TemporaryDirectory(prefix="rota-sandbox-")
        file = Path(self._folder.name, "jobs.db")
        self._store = SandboxStore(file)
        self.url = f"sqlite:///{file}"
        """The URL of the sandbox's database. If your app uses it in the test, handlers and endpoints see the same tables."""
        self._store.adjust = self._tick
        self._store.bookmarks.window = 10**9  # each scan reads all keys of a limit, to find the next that has room
        self._store.migrate()
        self.client = Client(self._store, "test")
        """A client for the sandbox's store, to submit, change, cancel and inspect jobs."""
        self._own_client = Client(self._store, "test")
        self._one_thread, self._busy = threading.Lock(), set[int | None]([None])
        """`_busy` has the ids of the threads in `run_due`.

        It has None while the sandbox opens or closes, when no job may run.
        """
        if eager:
            self.client._connection = _Reporting(self._store, self._committed)  # noqa: SLF001 - the sandbox's own client
            self._store.committed = self._committed
        clients = default.Clients.of(self.client)
        self.async_client = clients.awaited
        """The asyncio version of `client`. It works in every event loop."""
        log_capture.keep(settings.attempt_log)
        self._pools = Pools(self._store, 1)
        self._loop = event_loop.take()
        self._duties = SimulatedScheduler(self._own_client)
        self._worker = SimulatedWorker(self._own_client, app, limits=limits, pools=self._pools)
        self._kept_at, self._announced = self.now, self._registered()
        self._faults: list[Fault] = []
        self._gathered: dict[object, tuple[SharedCall, dict[Attempt, Dispatch]]] = {}
        """The attempts that wait to share a call. The call begins once it is full, or no further job is due."""
        self._early: set[RunKey] = set()
        """The clean-ups that wait for other jobs."""
        self._backlog = Backlog(app.weights, self._duties, lambda *which: self._worker.earlier_run(*which))  # noqa: PLW0108 - the worker can be replaced
        self._hooks = AsyncExitStack()
        self._in_hooks = copy_context()
        self._hooks.enter_context(temporary_key())
        self._hooks.enter_context(default.standing_in(app, clients))
        try:
            if calendars := declared_calendars(app):
                self._own_client.run(transaction()(apply_calendars)(self._store, calendars))
            self._await(enter(self._hooks, app.worker_hooks), self._in_hooks)
        except BaseException:
            self.close()
            raise
        self._busy.clear()
        before = copy_context()
        self._set_by_hooks = {k: v for k, v in self._in_hooks.items() if k not in before or before[k] is not v}

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Exits the app's `around_worker` hooks, and deletes the store."""
        self._busy.add(None)
        self._await(self._hooks.aclose(), self._in_hooks)
        self._await(self._pools.close())
        event_loop.give_back(self._loop)
        self.client.close()
        self._own_client.close()
        self._store.close()
        self._folder.cleanup()

    # Time.

    def run_due(self) -> list[Ran]:
        """Runs all jobs that are due now, including the due jobs that those submit. Returns the attempts."""
        before = len(self.runs)
        self._busy.add(threading.get_ident())
        try:
            while (dispatch := self._backlog.next()) or self._gathered or (dispatch := self._next_alert()):
                self._run(dispatch) if dispatch else self._execute(self._gathered.pop(next(iter(self._gathered)))[1])
                if len(self.runs) - before > ENDLESS:
                    raise RotaError(
                        f"more than {ENDLESS} runs at {rfc3339(self.now)}: do the jobs submit each other in an endless loop?"
                    )
        finally:
            self._busy.discard(threading.get_ident())
        return self.runs[before:]

    def _next_alert(self) -> Dispatch | None:
        """Checks the deadlines that have passed. Returns a run that is due then."""
        if (at := self._duties.next_check()) is None or at > self.now:
            return None
        self._worker.beat()  # or else the alert would blame a missing worker
        self._duties.check_deadlines()
        return self._backlog.next()

    def _committed(self) -> None:
        """Runs the due jobs after each commit in an eager sandbox.

        Only one thread does so at a time. Jobs that a handler submits wait until the handler has ended.
        """
        if CURRENT.get() is not None or self._busy & {None, threading.get_ident()}:
            return
        if self._one_thread.acquire(timeout=_PATIENCE):
            try:
                if not self._busy:
                    self.run_due()
            finally:
                self._one_thread.release()

    def advance(self, duration: float | str | timedelta) -> list[Ran]:
        """Moves the clock, and runs each job when it is due and its limits have room. Returns the attempts."""
        before, end = len(self.runs), self.now + timedelta(seconds=seconds(duration, "duration"))
        self.run_due()
        self._keep_up()  # a new schedule's time until it is overdue (`expect`) starts with this first check
        while (due := self._next_due()) is not None and due <= end:
            self._move(due)
        self._move(end)
        self._keep_up()
        if (at := self._duties.next_check()) and at <= self.now:  # a schedule has become overdue
            self.run_due()
        return self.runs[before:]

    def _move(self, to: datetime) -> None:
        """Moves the clock, and runs the jobs that are due at the new time."""
        if to - self._kept_at >= _UPKEEP:
            self._keep_up()
        self.now = max(self.now, to)
        if self._store.bookmarks.any_held:  # remove expired runs first, so that they use up no limit
            self._sweep()
        self.run_due()

    def _keep_up(self) -> None:
        """Does the periodic maintenance of schedulers and workers."""
        self._sweep()
        self._worker.announce()
        self._duties.run_housekeeping(keep=1e11)  # keep all history, which a test may read at any time
        self._kept_at = self.now

    def _sweep(self) -> None:
        self._worker.beat()
        self._duties.sweep()

    def _tick(self, _: datetime) -> datetime:
        """Returns the store's time. Each reading advances it by a microsecond, so that events keep their order."""
        self.now += timedelta(microseconds=1)
        return self.now

    def _next_due(self) -> datetime | None:
        """The time when a job is due, a limit has room, or a deadline passes. None if all runs that are left wait for a user."""
        run = self._own_client.run
        due, room = run(self._store.next_due()), run(_next_room(self._store))
        return min(
            filter(None, (datetime.fromisoformat(due) if due else None, room, self._duties.next_check())), default=None
        )

    def transaction(self) -> AbstractContextManager[sa.Connection]:
        """A transaction in the database of the sandbox, for the tables of your handlers."""
        return self._pools.engine.begin()

    def check(self, app: App | None = None) -> list[Misfit]:
        """Does what `rota check` does: returns the stored jobs and runs that new code would stop, grouped by handler and cause.

        Each group has a `handler`, a `reason`, a `count`, and the ids of some `examples`.

        Args:
            app: the new code. Default: the sandbox's app, as the test may have changed it.
        """
        if not isinstance(app, App | None):
            raise UsageError(f"app is {quoted(app)}: give a rota.App")
        new = together(self.app.apps if app is None else [app.load()])
        return self._await(DeployCheck(self._own_client, new).run())  # type: ignore[no-any-return]

    # Faults.

    def kill_worker(self) -> None:
        """Makes the next attempt lose its worker just before its outcome is stored, so that its run starts again."""
        self._faults.append("killed")

    def deliver_twice(self) -> None:
        """Delivers the next run's message again after the attempt, as if its acknowledgement had been lost."""
        self._faults.append("delivered twice")

    # The simulated worker.

    def _registered(self) -> object:
        return [
            (dict(each.handlers), each.dead_handler, each.cancel_handler, each.late_handler) for each in self.app.apps
        ]

    def _run(self, message: Dispatch) -> None:
        if self._announced != self._registered():  # the test has added a handler or an `on_dead`
            self.app = self._worker.app = together(self.app.apps)
            self._worker.announce()
            self._announced = self._registered()
        attempt = self._worker.begin(message)
        self._backlog.begun(message.queue, attempt.run if isinstance(attempt, Attempt) else None)
        if not isinstance(attempt, Attempt):
            return
        if attempt.handler.items is None:
            self._execute({attempt: message})
            return
        kind = kind_of(attempt)
        call, messages = self._gathered.setdefault(kind, (SharedCall(attempt.handler, kind), {}))
        call.add(attempt)
        messages[attempt] = message
        if not call.room:
            self._execute(self._gathered.pop(kind)[1])

    def _execute(self, messages: dict[Attempt, Dispatch]) -> None:
        """Calls the handler of one attempt, or of those that share a call, and stores their ends."""
        fault, at = self._faults.pop(0) if self._faults else None, self.now
        if fault == "killed":  # the worker also loses the attempts that wait for a call
            for attempt in messages:
                attempt.crashes = True
            self._gathered.clear()
        outcomes = self._call([*messages])
        if fault == "killed":
            for stream in filter(None, (attempt.output.stream for attempt in messages)):
                stream.stored().result()
            self._lose_worker()
        for (attempt, message), outcome in zip(messages.items(), outcomes, strict=True):
            self._end(attempt, at, *outcome)
            if fault == "delivered twice":
                self._worker.begin(message)

    def _end(self, attempt: Attempt, at: datetime, value: Any, error: BaseException | None) -> None:
        if attempt.crashes:
            end = judge(attempt, value, error, 0.5)._replace(kind="lost")  # type: ignore[arg-type]
        else:
            end, error = self._worker.end(attempt, value, error), attempt.error
        if end.dies:
            failure_log.log_death(attempt, end, error)
        outcome, error = ("sleep", None) if end.sleeps and end.kind == "snooze" else (end.kind, error)
        self.runs.append(self._ran(attempt.run, at, outcome, end, error))
        if isinstance(error, TooEarly):
            self._early.add(attempt.run.key)
        elif attempt.policy.clean_up:
            self._wake_clean_ups()

    def _wake_clean_ups(self) -> None:
        """Ends the pauses of parents' clean-ups, so that one `run_due` cleans up a whole family."""
        early, self._early = self._early, set()
        for key in sorted(early):
            with suppress(Refused):  # its pause has ended already
                self._own_client.retry(key)

    def _call(self, attempts: Sequence[Attempt]) -> list[tuple[Any, BaseException | None]]:
        first, *_ = calls = [self._prepare(attempt) for attempt in attempts]
        try:
            with _marking_ctrl_c():
                if attempts[0].execution.shared_call:
                    return self._await(_side_by_side(attempts, calls))  # type: ignore[no-any-return]
                if attempts[0].in_loop:
                    return [(self._await(first(), attempts[0].execution.variables), None)]
                in_async_test = running_loop() is not None
                return [(_in_thread(first) if in_async_test else first(), None)]
        except Interrupted:
            raise KeyboardInterrupt from None
        except _OF_HANDLERS as error:
            return [(None, error)] * len(attempts)

    def _prepare(self, attempt: Attempt) -> Callable[[], Any]:
        """Returns the call of a handler, with a copy of the context variables of the test and of the worker's hooks."""
        variables = copy_context()
        for variable, value in self._set_by_hooks.items():
            variables.run(variable.set, value)
        variables = StartVariables(variables, lambda _, coroutine: self._await(coroutine)).copy()
        attempt.execution.variables = variables
        return partial(variables.run, RunContext(attempt, self._pools, EndlessLease()).invoke)  # type: ignore[arg-type]

    def _await(self, coroutine: Coroutine[Any, Any, Any], variables: Variables | None = None) -> Any:
        """Runs a coroutine in a thread of its own, because the test itself may run in an event loop."""
        variables = copy_context() if variables is None else variables
        return _in_thread(partial(event_loop.run_in, self._loop, coroutine, variables))

    def _lose_worker(self) -> None:
        """Replaces the worker as if it had died."""
        self._worker.leave()
        self._duties.sweep()
        self._worker = SimulatedWorker(self._own_client, self.app, limits=self._limits, pools=self._pools)

    def _ran(self, begun: Begun, at: datetime, outcome: str, end: End, error: BaseException | None) -> Ran:
        tick, result = datetime.fromisoformat(begun.key.scheduled_for), end.result and loads(end.result)
        return Ran(begun.handler, loads(begun.args), begun.key.job_id, tick, begun.attempt, at, outcome, result, error)
