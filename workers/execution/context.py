"""Implements `ctx`, the context that handlers get. While `ctx.transaction()` is open, writes of `ctx` are part of it."""

import asyncio
import json
import math
import sys
import threading
import time
from collections.abc import AsyncIterator, Callable, Coroutine, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from copy import deepcopy
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from functools import partial
from inspect import CORO_CREATED, getcoroutinestate
from numbers import Real
from typing import Any, Unpack

from rota.sched.base.arguments import check_flags, quoted
from rota.sched.base.errors import Refused, UsageError
from rota.sched.base.ids import new_job_id
from rota.sched.base.masks import mask_text
from rota.sched.base.storable import clean
from rota.sched.base.stored_words import OUTSIDE
from rota.sched.client import default
from rota.sched.client.plans import CallingRun
from rota.sched.handlers.context import AS_CALLER, CURRENT, Parameters
from rota.sched.handlers.exceptions import NoRetry
from rota.sched.handlers.handler import SharingRun
from rota.sched.model.inheritance import INHERITANCE
from rota.sched.model.job_graph import check_once
from rota.sched.model.request import REASON_LIMIT, Options, Submittable, graph, new_job, new_jobs
from rota.sched.store.common.needs import waiters
from rota.sched.store.common.run_receipts import Receipts, signal_once, submit_once
from rota.sched.store.common.steps import with_signals
from rota.sched.store.common.submit import in_batches, undone_if_refused
from rota.sched.store.transaction import Queries, SyncOrAsync, Transaction, run_awaited, run_now
from rota.sched.timing.schedule import Once, When
from rota.workers.attempts import results
from rota.workers.attempts.pending_writes import MOST_WRITES, Pending
from rota.workers.commits import writes
from rota.workers.commits.transaction import (
    ATTEMPT_LOCK,
    HandlerTransaction,
    refuse_checkpoint_if_pending,
    refuse_if_over,
    superseded,
    use_checkpoint,
)
from rota.workers.concurrency.forks import running_loop
from rota.workers.execution import call_handler, spending
from rota.workers.execution.repeats import Repeats, call_of, needs_receipt
from rota.workers.execution.shared_calls import SharedCall
from rota.workers.execution.stream import Stream, StreamFullError
from rota.workers.execution.stream_writer import StreamWriter
from rota.workers.steps import log, step_calls, step_retries, step_waits
from rota.workers.steps.call import Call as StepCall
from rota.workers.steps.journal import Journal
from rota.workers.steps.step_failures import StepStoppedError, handled_error
from rota.workers.steps.step_state import IN_STEP
from rota.workers.steps.steps import Steps
lazy import sqlalchemy as sa
lazy from rota.sched.handlers.handler import Owner
lazy from rota.sched.model.job import Call, JobRef, NewJob
lazy from rota.sched.model.limits import Limit
lazy from rota.sched.model.needs import BatchMember
lazy from rota.sched.model.retry_and_policy import Duration
lazy from rota.sched.model.steps import Signalled
lazy from rota.sched.node.heartbeat import Lease
lazy from rota.sched.store.common.needs.waiters import EdgeKey
lazy from rota.sched.store.common.wrong_connection import driver_of
lazy from rota.sched.store.protocol import Store
lazy from rota.workers.attempts.attempt import Attempt
lazy from rota.workers.attempts.parts import Block
lazy from rota.workers.commits.connection_pools import Pools

_TOO_LATE = (
    "run %s: Rota refuses a submit, signal or change outside the steps, because the attempt has to end, as for a sleep. Make "
    "it in a step. To clean up at each such end, use an around_run hook"
)
_LEFT_TASK = (
    "run %s: a task submits, signals or changes a job after its attempt has failed or gone to sleep. If that undoes a step, the "
    "next attempt does not know of it: let the handler await the task"
)


def _call(name: str, *, awaited: bool = False) -> StepCall:
    return StepCall(name, handled_error(), awaited)


class RunContext(CallingRun, SharingRun):
    """The context of an attempt. `rota.Context` documents its attributes and methods.

    lease: the worker's lease. None if another process watches it.
    """

    _own_steps: Steps | None = None
    _own_repeats: Repeats | None = None
    _progress: str | None = None

    def __init__(self, attempt: Attempt, pools: Pools, lease: Lease | None = None) -> None:
        run, timeout = attempt.run, attempt.timeout
        self._whole = attempt
        self._pools = pools
        self._lease = lease
        self.handler = attempt.handler.name
        self.job_id = run.key.job_id
        self.is_catchup, self.missed = run.catchup, run.missed
        self.attempt, self.fence = run.attempt, run.fence
        self.deadline = None if timeout is None else datetime.now(UTC) + timedelta(seconds=timeout)
        self._limit = math.inf if timeout is None else (attempt.execution.started or time.monotonic()) + timeout
        """The deadline on the monotonic clock. `cancelled` uses it, because the clock of `deadline` can jump."""
        self._thread = threading.get_ident()
        self._callers_error = sys.exception()

    @property
    def _attempt(self) -> Attempt:
        """The attempt. Inside a step, a view of it that has the step's own writes and transaction (`StepAttempt`)."""
        own = IN_STEP.get()
        return self._whole if own is None or own.whole is not self._whole else own

    @property
    def _steps(self) -> Steps:
        if self._own_steps is None:
            with ATTEMPT_LOCK:
                self._own_steps = self._own_steps or Steps(self._whole, self._pools, self._limit, self._thread)
                self._own_steps.progress, self._own_steps.lease = self._progress, self._lease
        return self._own_steps

    @property
    def scheduled_for(self) -> datetime:
        return datetime.fromisoformat(self._attempt.run.key.scheduled_for)

    @property
    def nominal_date(self) -> date | None:
        day = self._whole.policy.nominal_date
        return None if day is None else date.fromisoformat(day)

    @property
    def idempotency_key(self) -> str:
        attempt = self._attempt
        return str(attempt.run.key) if attempt.step is None else f"{attempt.run.key}/{attempt.step}"

    @property
    def is_last_attempt(self) -> bool:
        known = self._own_steps.is_last_attempt(self._attempt) if self._own_steps else None
        return self._whole.is_last if known is None else known

    @property
    def tenant(self) -> str | None:
        return self._attempt.run.tenant

    @property
    def priority(self) -> int:
        return self._whole.policy.priority or 0

    @property
    def meta(self) -> Mapping[str, Any]:
        return deepcopy(self._attempt.policy.meta) or {}

    @property
    def app(self) -> Owner | None:
        return self._attempt.handler.app

    def invoke(self) -> Any:
        """Calls the handler inside its app's hooks. Returns a coroutine for an async handler that needs no thread."""
        return call_handler.call(self, self._whole)

    def _join_call(self, args: dict[str, Any]) -> Any:
        if self._whole.execution.shared_call is None:  # it runs alone, in a process
            SharedCall(self._whole.handler, self._whole).add(self._whole)
        return self._whole.execution.shared_call.join(self._whole, args)

    @property
    def cancelled(self) -> bool:
        late = time.monotonic() > self._limit
        expired = self._lease is not None and not self._lease.valid
        return (
            self._whole.cancelled
            or self._whole.ownership == "released"
            or bool(self._whole.lingered)
            or late
            or expired
        )

    def write(self, statement: str | sa.Executable, parameters: Parameters = None) -> None:
        if isinstance(statement, str):
            self._record(writes.of_text(statement, parameters, self._pools.store.dialect))
        else:
            self._record(writes.of_statement(statement, parameters, self._pools.write_engine.dialect))

    def follow(self, call: Call, when: When | None = None, **options: Unpack[Options]) -> None:
        shared = graph({**self._attempt.writes.pending.known})
        job = self._inheriting(shared.waiter, call, Once() if when is None else when, options)
        self._record(writes.of_jobs([job], shared.known))

    def add_members(self, items: Iterable[Submittable]) -> None:
        shared = graph({**self._attempt.writes.pending.known})
        jobs = self._inheriting(new_jobs, items, shared)
        if len(jobs) > MOST_WRITES:
            remedy = "add one member that has the others as its needs"
            raise UsageError(f"a run can add at most {MOST_WRITES} members, not {len(jobs)}: {remedy}")
        for job in jobs:
            check_once(job)
        self._record(writes.of_jobs([job._replace(joins=self.job_id) for job in jobs], shared.known))

    def step(self, name: str, function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
        with CURRENT.set(self):  # a thread of a pool lacks it
            try:
                return run_now(step_retries.step(self._steps, _call(name), function, args, kwargs))
            except StepStoppedError as error:
                stop = self._steps.failures.unwrapped(error)
        raise stop

    def astep(self, name: str, function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Coroutine[Any, Any, Any]:
        return self._to_await(name, step_retries.step(self._steps, _call(name, awaited=True), function, args, kwargs))

    def _to_await[T](self, name: object, code: SyncOrAsync[T]) -> Coroutine[Any, Any, T]:
        """Notes a step's coroutine, so that a handler which forgets to await it does not succeed."""
        noted = self._steps.to_await
        if noted and getcoroutinestate(noted[-1][1]) != CORO_CREATED:
            noted.pop()
        noted.append((name, coroutine := run_awaited(code)))
        return coroutine

    def patched(self, name: str) -> bool:
        return self._steps.patched(name)

    def sleep(self, name: str, duration: Duration) -> None:
        run_now(step_waits.sleep(self._steps, _call(name), duration))

    def asleep(self, name: str, duration: Duration) -> Coroutine[Any, Any, None]:
        return self._to_await(name, step_waits.sleep(self._steps, _call(name, awaited=True), duration))

    def wait_for(
        self,
        signal: str | Sequence[str],
        *,
        timeout: Duration | None = None,
        default: Any = ...,
        name: str | None = None,
    ) -> Any:
        return run_now(step_waits.wait_for(self._steps, signal, timeout, default, name, handled_error(), awaited=False))

    def await_for(
        self,
        signal: str | Sequence[str],
        *,
        timeout: Duration | None = None,
        default: Any = ...,
        name: str | None = None,
    ) -> Coroutine[Any, Any, Any]:
        waiting = step_waits.wait_for(self._steps, signal, timeout, default, name, handled_error(), awaited=True)
        return self._to_await(name or signal, waiting)

    def call(
        self, name: str, /, call: Any, when: When | None = None, *, return_exceptions: bool = False, **options: Any
    ) -> Any:
        how = self._calling(return_exceptions)
        return run_now(step_calls.call_one(self._steps, _call(name), call, when, options, **how))

    def acall(
        self, name: str, /, call: Any, when: When | None = None, *, return_exceptions: bool = False, **options: Any
    ) -> Any:
        how = self._calling(return_exceptions)
        return self._to_await(
            name, step_calls.call_one(self._steps, _call(name, awaited=True), call, when, options, **how)
        )

    def call_all(self, name: str, /, calls: Any, *, return_exceptions: bool = False, **options: Any) -> list[Any]:
        how = self._calling(return_exceptions)
        return run_now(step_calls.call_all(self._steps, _call(name), calls, options, **how))

    def acall_all(self, name: str, /, calls: Any, *, return_exceptions: bool = False, **options: Any) -> Any:
        how = self._calling(return_exceptions)
        return self._to_await(name, step_calls.call_all(self._steps, _call(name, awaited=True), calls, options, **how))

    def _calling(self, every: object) -> dict[str, Any]:
        return {"every": every, "inheriting": self._inheriting}

    def members(self) -> Iterator[BatchMember]:
        after = None
        while True:
            page, after = run_now(self._request(self._members(after), awaited=False))
            yield from page
            if not after:
                return

    async def amembers(self) -> AsyncIterator[BatchMember]:
        after = None
        while True:
            page, after = await run_awaited(self._request(self._members(after), awaited=True))
            for member in page:
                yield member
            if not after:
                return

    def _members(self, after: EdgeKey | None) -> Transaction[tuple[list[BatchMember], EdgeKey | None]]:
        store, handlers = self._pools.store, getattr(self.app, "handlers", {})
        typed = {name: each.returns for name, each in handlers.items() if not each.returns.is_plain}
        return waiters.members(store, self.job_id, after, typed=typed)

    def _request[T](self, txn: Transaction[T], *, awaited: bool) -> SyncOrAsync[T]:
        """Runs a transaction of the store, separately from any `ctx.transaction()` that is open."""
        return self._pools.request(self._attempt, txn, awaited=awaited)

    def _with_connection(self, call: Callable[[], Any], *, awaited: bool) -> SyncOrAsync[Any]:
        """Lets a request of any `Client` in this run wait for a connection, as the requests of `ctx` do."""
        return self._pools.client_line.call_in_line(self._attempt, call, awaited=awaited)

    def _record(self, more: Pending) -> None:
        self._add(more) if self._attempt.writes.block else default.on_commit(self, partial(self._add, more))

    def _add(self, more: Pending) -> None:
        with ATTEMPT_LOCK:
            self._check_in_time()
            self._note_successors(more.jobs)
            if more.writes or more.jobs:
                self._attempt.writes.pending = self._attempt.writes.pending.add(more)
        self._check_in_time()  # another thread may have taken the pending writes meanwhile

    def _check_in_time(self) -> None:
        refuse_if_over(self._attempt, self._pools)
        if block := self._attempt.writes.block:
            block.check_inside()

    def transaction(self, *, raw: bool = False, checkpoint: Any = ...) -> Any:
        check_flags(raw=raw)
        self._read_notes()
        return HandlerTransaction(self._attempt, self._pools, checkpoint, raw=raw)

    def result(self, value: Any) -> None:
        if (step := self._attempt.step) is not None:
            why = f"ctx.result is inside step {step!r}, which a resume skips: return the value from the step"
            raise self._steps.refuse(NoRetry(why))
        try:
            results.stored(self._attempt.handler.returns, value)
        except NoRetry as error:
            raise UsageError(f"ctx.result got {quoted(value)}, but {error}") from None
        self._attempt.output.result = (value,)

    def submit(self, call: Call, when: When | None = None, **options: Unpack[Options]) -> JobRef:
        return run_now(self._submit([self._job(call, when, options)], awaited=False))[0]

    async def asubmit(self, call: Call, when: When | None = None, **options: Unpack[Options]) -> JobRef:
        return (await run_awaited(self._submit([self._job(call, when, options)], awaited=True)))[0]

    def submit_many(self, items: Iterable[Submittable]) -> list[JobRef]:
        return run_now(self._submit(self._inheriting(new_jobs, items), awaited=False))

    async def asubmit_many(self, items: Iterable[Submittable]) -> list[JobRef]:
        return await run_awaited(self._submit(self._inheriting(new_jobs, items), awaited=True))

    def _job(self, call: Call, when: When | None, options: Options) -> NewJob:
        return self._inheriting(new_job, call, Once() if when is None else when, **options)

    def _inheriting[T, **P](self, make: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
        """Calls `make` so that the jobs which it creates inherit this run's tenant and `meta`.

        This also works in a thread that the handler has started, which lacks the run's context variables.
        """
        with INHERITANCE.set(self._attempt.inheritance):
            return make(*args, **kwargs)

    def _submit(self, jobs: Sequence[NewJob], *, awaited: bool) -> SyncOrAsync[list[JobRef]]:
        """Stores jobs: all or none in the open transaction, and otherwise batch by batch."""
        refs: list[JobRef] = []
        if awaited and self._own_steps:
            yield asyncio.sleep(0)  # so that `sys.exception()` is right, as in `Steps._find`
        joined = self._attempt.writes.block or default.open_transaction(self)
        with self._submitting(self._pools.store, jobs, joined) as request:
            if joined is None:
                for batch in in_batches(jobs):
                    refs += yield from self._request(self._fenced(request(batch)), awaited=awaited)
            elif jobs:
                txn = request(jobs, own_transaction=False)
                refs = yield joined.arun(txn) if awaited else joined.run(txn)
        return [ref.typed(job.returns) for ref, job in zip(refs, jobs, strict=True)]

    def _block_on(self, store: Store) -> Block | None:
        """The open block that the requests of a `Client` join, as those of `ctx` do."""
        block = self._attempt.writes.block
        return block if block and default.is_store_of(self, store, self._pools.store) else None

    @contextmanager
    def _submitting(
        self, store: Store, jobs: Sequence[NewJob], connection: object | None
    ) -> Iterator[Callable[..., Transaction[list[JobRef]]]]:
        """Surrounds each submit of the handler, through `ctx` or any `Client`. Returns a function that makes the request for a batch."""
        attempt, in_block = self._attempt, self._is_of_block(connection)
        own = in_block or (connection is None and default.is_store_of(self, store, self._pools.store))
        if own and not in_block and attempt.writes.pending.writes and not attempt.over:
            raise Refused(
                f"the job would be stored before the pending writes of run {attempt.run.key}: "
                "use ctx.follow, which stores it together with them, or submit it first"
            )
        self._note_submit(connection)
        self._note_effect(connection)
        self._note_successors(jobs)
        hosted = attempt.handler.hosted
        calls = {job.id: call_of(job) for job in jobs if not in_block and needs_receipt(job, hosted=hosted)}
        with self._numbered(store, calls) as receipts:

            def request(batch: Sequence[NewJob], **how: bool) -> Transaction[list[JobRef]]:
                txn = submit_once(store, batch, receipts, **how)
                txn = with_signals(store, txn, [(attempt.run.key, job) for job in batch], self.fence) if own else txn
                return undone_if_refused(txn) if in_block and (len(batch) > 1 or batch[0].needs) else txn

            yield request

    @contextmanager
    def _signalling(
        self, store: Store, send: Transaction[Signalled], call: object, connection: object | None
    ) -> Iterator[Transaction[Signalled]]:
        """Surrounds each signal without a key. Returns the request to send instead."""
        with self._numbered(store, {} if self._is_of_block(connection) else {new_job_id(): call}) as receipts:
            yield signal_once(store, send, receipts)

    def _numbered(self, store: Store, calls: Mapping[str, object]) -> AbstractContextManager[Receipts | None]:
        """A block needs no receipts, because it commits only once. A task that has outlived the attempt may serve other runs."""
        return self._repeats.numbered(self._attempt, store, calls) if calls and not self._whole.over else nullcontext()

    @property
    def _repeats(self) -> Repeats:
        with ATTEMPT_LOCK:
            self._own_repeats = self._own_repeats or Repeats()
        return self._own_repeats

    def _snoozes(self) -> None:
        self._repeats.start_afresh(self._whole, self._pools)

    def _note_successors(self, jobs: Sequence[NewJob]) -> None:
        if jobs and self._own_steps:
            self._own_steps.successors.update(job.id for job in jobs if job.on_conflict == "replace")

    def _note_submit(self, connection: object) -> None:
        """Notes that the handler submits a job, through `ctx` or any `Client`.

        Each resume would repeat a submit that is outside the steps. So after such a submit, no step or wait may begin.
        One on the connection of the open block counts only with that block's commit. After a halt, even a hook or a task
        that has outlived the handler is refused, unlike in `_check_late_effect`, because its job would be stored once per attempt.
        """
        if self._attempt.halt:
            self._check_in_time()
        if not self._is_of_block(connection):
            self._check_path()
            self._whole.step_facts.acted |= self._attempt.step is None

    def _check_path(self, what: str = OUTSIDE) -> None:
        """Comes before an effect that no step can follow, so a resume has to be at the end of its stored path."""
        self._read_notes()
        if self._own_steps and self._attempt.step is None and not call_handler.IN_HOOK.get():
            self._own_steps.before_effect(what)

    def _read_notes(self) -> None:
        if self._own_steps is None and self._whole.run.has_steps and not self._whole.over:
            self._steps.read_now()

    def _note_effect(self, connection: object) -> None:
        """Notes that the handler is about to change the store. Outside the steps, it thereby acts on the errors of steps."""
        attempt = self._attempt
        if attempt.is_trial:
            why = f"the handler makes {OUTSIDE}, which each resume repeats: move it into a step"
            raise self._steps.refuse(NoRetry(why))
        if attempt.step is not None or attempt.completed or call_handler.IN_HOOK.get():
            return
        if (attempt.lost or attempt.halt or attempt.execution.phase == "raised") and (
            self._own_steps or attempt.run.has_steps
        ):
            self._check_late_effect()
        if attempt.over or attempt.halt:
            return
        self._read_notes()
        if self._own_steps:
            locks_all = connection is not None and self._pools.store.dialect == "sqlite"
            joins = self._is_of_block(connection)
            self._own_steps.note_effect(
                stores=not (attempt.writes.block or locks_all), by="block" if joins else "itself"
            )

    def _check_late_effect(self) -> None:
        """Refuses a change by an attempt that has to end, because the next attempt would know nothing of it.

        A task that has outlived the handler may serve other runs, so it only causes a warning. And after one thread's wait,
        another thread may still have to ask for its signal.
        """
        attempt, task = self._attempt, running_loop() and asyncio.current_task()
        is_left = attempt.over and bool(task) and sys.exception() is None
        refuses = not is_left and bool(attempt.lost or (attempt.halt and (task or handled_error() is not None)))
        if (refuses or is_left) and (warning := _TOO_LATE if refuses else _LEFT_TASK) not in attempt.output.warned:
            attempt.output.warned += (warning,)
            log.warning(warning, attempt.run.key)
        if refuses:
            refuse_if_over(attempt, self._pools)

    def _is_of_block(self, connection: object) -> bool:
        if connection is None or not (block := self._attempt.writes.block):
            return False
        return connection is block or driver_of(connection) is driver_of(block.connection)

    def _fenced[T](self, txn: Transaction[T]) -> Transaction[T]:
        """Makes a request raise Superseded if the attempt no longer owns its run. Requests after the run's success are allowed."""
        if (attempt := self._attempt).lost:
            raise superseded(attempt)

        def queries() -> Queries[T]:
            owns = yield from self._pools.store.holds(attempt.run.key, attempt.run.fence)
            succeeded = attempt.execution.phase == "returned" or self._whole.writes.commit != "none"
            if not (owns or succeeded):
                raise superseded(attempt)
            return (yield from txn.queries())

        return txn.with_queries(queries)

    def progress(self, fraction: float, note: str = "") -> None:
        if not isinstance(fraction, Real | Decimal) or not 0 <= float(fraction) <= 1:
            raise UsageError(f"progress {quoted(fraction)} is not from 0 to 1")
        if not isinstance(note, str):
            raise UsageError(f"the note of ctx.progress is {quoted(note)}: give text")
        shown = note and clean(mask_text(note[: 16 * REASON_LIMIT]))[:REASON_LIMIT]
        report = {"fraction": round(float(fraction), 4), "note": shown}
        self._attempt.progress = self._progress = json.dumps(report)
        if self._own_steps:
            self._own_steps.progress = self._progress

    def spend(self, limit: Limit, amount: float) -> None:
        attempt, pools = self._whole, self._pools
        spending.check(attempt, limit, amount)
        if pools.forked:
            refuse_if_over(attempt, pools)
        if attempt.is_trial or AS_CALLER.get()(self._is_replayed):
            return
        with ATTEMPT_LOCK:
            pools.spend_writer = pools.spend_writer or spending.SpendWriter(pools)
            attempt.output.spending = attempt.output.spending or spending.Spending(attempt, pools.spend_writer)
        attempt.output.spending.add(limit.name, attempt.key_in(limit), amount)

    def _is_replayed(self) -> bool:
        """Whether the caller is outside the steps, at a place from which an earlier attempt has gone on to a step or wait."""
        if self._attempt.step is not None or not self._whole.run.has_steps or self._whole.over:
            return False
        self._steps.read_now()
        return self._steps.journal.has_gone_on

    def emit(self, value: Any) -> None:
        if not self._whole.is_trial:
            AS_CALLER.get()(self._emit, value)  # so the pool of a step emits for that step

    def _emit(self, value: Any) -> None:
        attempt = self._whole
        if self._pools.forked:
            refuse_if_over(attempt, self._pools)
        if attempt.output.stream is None:
            if attempt.handler.hosted:
                raise UsageError("a task of another framework has no stream: write a Rota handler, and submit it")
            stream = self._new_stream()
            with ATTEMPT_LOCK:
                attempt.output.stream = attempt.output.stream or stream
        try:
            attempt.output.stream.emit(self._attempt, value)
        except StreamFullError as error:  # a handler that caught it would succeed with values missing
            self._steps.refuse(error)
            raise

    def _new_stream(self) -> Stream:
        with ATTEMPT_LOCK:
            self._pools.stream_writer = self._pools.stream_writer or StreamWriter(self._pools)
        return Stream(self._whole, self._pools)

    def _resume_stream(self, *, awaited: bool) -> SyncOrAsync[None]:
        """Comes before the handler and its hooks, if an earlier attempt has emitted a value."""
        attempt, stream = self._whole, self._new_stream()
        if attempt.run.has_steps:
            yield from self._steps.read(StepCall(OUTSIDE, awaited=awaited))
        yield from stream.resume(self._steps.journal if attempt.run.has_steps else Journal(), awaited=awaited)
        attempt.output.stream = stream

    def checkpoint(self, value: Any) -> None:
        run_now(self._checkpoint(value, awaited=False))

    async def acheckpoint(self, value: Any) -> None:
        await run_awaited(self._checkpoint(value, awaited=True))

    @property
    def last_checkpoint(self) -> Any:
        use_checkpoint(self._attempt)
        return None if self._attempt.writes.checkpoint is None else json.loads(self._attempt.writes.checkpoint)

    def _checkpoint(self, value: Any, *, awaited: bool) -> SyncOrAsync[None]:
        attempt, text = self._attempt, results.checkpoint(value)
        self._check_in_time()
        if block := attempt.writes.block:
            # A rollback has to undo the checkpoint, and after the commit no attempt reads it.
            block.replace_checkpoint(text)
        elif not attempt.is_trial:
            refuse_checkpoint_if_pending(attempt)
            if attempt.step is None and (self._own_steps or attempt.run.has_steps):
                yield from self._steps.before_checkpoint(awaited=awaited)
            if stream := attempt.output.stream:
                stream.mark_checkpoint(attempt.step, text)
                yield from stream.wait(awaited=awaited)
            end = attempt.end("checkpoint", result=text, waits=True)
            settle = self._pools.store.settle([end]) if attempt.step is None else attempt.keep_checkpoint(text)
            if (yield from self._request(settle, awaited=awaited)):
                raise superseded(attempt)
        attempt.writes.checkpoint = text
