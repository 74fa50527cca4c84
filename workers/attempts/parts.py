"""The four parts of an attempt's state: the call of its handler, its writes, its output, and facts for a resume."""

from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass, field
from typing import Any, Literal, NamedTuple, Protocol
lazy from contextvars import Context as Variables

from rota.sched.model.attempts import End
from rota.sched.model.retry_and_policy import Retry
from rota.workers.attempts.log_buffer import LogBuffer, ReadLog
from rota.workers.attempts.pending_writes import NOTHING, Pending
lazy from rota.sched.store.transaction import Transaction

Phase = Literal["active", "returned", "raised", "given_up"]
"""The state of the handler.

active: it is running, or waits for a thread.
returned, raised: it has ended, so nothing more can become pending.
given_up: its thread or coroutine did not end in time, and may still be running. The store rejects its later writes.
"""
Commit = Literal["none", "sent", "confirmed"]
"""The state of the commit with which the handler's process stores the run's outcome, after the handler has ended.

`sent` means that the store has not answered, so the commit may or may not have succeeded. A step sets its own to
`confirmed` when it ends in any way, so that its threads and tasks can write nothing more.
"""


class Block(Protocol):
    """An open `ctx.transaction()` block of a handler. `HandlerTransaction` documents the methods."""

    ended: bool
    is_async: bool
    pools: Any
    savepoints: Any

    @property
    def connection(self) -> Any: ...
    @property
    def has_caller(self) -> bool: ...
    def run[T](self, txn: Transaction[T]) -> T: ...
    async def arun[T](self, txn: Transaction[T]) -> T: ...
    def drive(self, txn: Transaction[Any]) -> Any: ...
    def replace_checkpoint(self, text: str) -> None: ...
    def check_inside(self) -> None: ...
    def finish(self, outcome: End | BaseException, *, awaited: bool) -> Any: ...


class FailedStep(NamedTuple):
    """What an error has to do with the steps of its run.

    name: the step that has raised it, or that was running when the attempt timed out.
    retry, attempts, age: the step's own policy, how often it has failed, and the seconds since its first failure.
    last: the step gets no further attempt.
    stored: the error is the step's outcome, because the handler has acted on it.
    then: the step or wait with which the handler has acted on it.
    trace: the traceback of an error that an earlier attempt has stored.
    missed: the wait whose `NoSignal` the handler has caught before it raised this error, with no step in between.
    earlier: the error on which the handler was acting, if code outside the steps has then raised a new one.
    """

    name: str | None = None
    retry: Retry | None = None
    attempts: int = 0
    age: float = 0.0
    last: bool = False
    stored: bool = False
    then: str | None = None
    trace: str | None = None
    missed: str | None = None
    earlier: str | None = None


@dataclass(eq=False, slots=True)
class Execution:
    """The call of the handler.

    The code that calls the handler sets these: `workers/execution`, `workers/hosted` or a sandbox.

    phase: `Attempt.handler_ended` sets it for a handler that has ended in time.
    started: when the handler was called.
    took: how long the handler ran, in seconds.
    variables: the context variables of the run, in which the pipeline logs the run's errors. It then clears them.
    span: its span, if the program uses OpenTelemetry.
    log: the lines that the handler has logged. None until there is a line.
    shared_call: its `SharedCall`, if its handler takes many jobs in one call.

    `concurrency/left_work.py` sets these:

    unfinished: the handler's calls in executors, and its tasks.
    waits_since: when the attempt's end has begun to wait for those tasks. 0 if it has not.

    The adapter of another framework sets these, through `AdaptedRun`:

    closed: set once a hosted task has ended. It is the remedy for a hook that still wants to write.
    joins_block: each sync block calls it first, to store the tasks that belong to pending writes. It gets the stack
        that the block exits with its commit or rollback.
    """

    phase: Phase = "active"
    started: float | None = None
    took: float = 0.0
    variables: Variables | None = None
    span: Any = None
    log: LogBuffer | ReadLog | None = None
    shared_call: Any = None
    unfinished: dict[Any, Any] = field(default_factory=dict)
    waits_since: float = 0.0
    closed: str | None = None
    joins_block: Callable[[ExitStack], None] | None = None


@dataclass(eq=False, slots=True)
class WriteState:
    """The writes that commit with the run's completion. Each step has a `WriteState` of its own (`StepAttempt`).

    `ctx` sets these, and `workers/commits` changes them at a commit or rollback:

    checkpoint: JSON text. It begins as the stored checkpoint of the run or step.
    pending: the writes and jobs that the handler has recorded. An adapter may discard them.

    The code that calls the handler or step sets this:

    awaited: the handler or step ends in an event loop of Rota, which can commit an async block.

    `workers/commits` sets `commit` and these:

    early_jobs: how many jobs were pending when the handler first read or stored its checkpoint. None until then.
    block: the `ctx.transaction()` that is open.
    stored_end: the outcome that a block has stored.
    in_doubt: the answer to the commit of a checkpoint or step was lost. Only the next attempt can know where to
        continue. `workers/steps` copies it from a step to its attempt.
    """

    checkpoint: str | None = None
    pending: Pending = NOTHING
    awaited: bool = False
    early_jobs: int | None = None
    block: Block | None = None
    commit: Commit = "none"
    stored_end: End | None = None
    in_doubt: bool = False


@dataclass(eq=False, slots=True)
class Output:
    """The output of the handler and its steps, besides their writes. `ctx` sets all fields but `dropped`.

    result: the value that the handler has passed to `ctx.result`, in a tuple because it can be None. A rollback
        restores the former value, and the worker clears it once it has the attempt's end.
    stream: its `Stream`, once the run has emitted a value.
    spending: its `Spending`, once the run has called `ctx.spend`.
    dropped: describes the writes and jobs that a `Snooze` or a cancel has discarded. `note_dropped` sets it.
    warned: the warnings that `ctx` has logged.
    """

    result: tuple[Any] | None = None
    stream: Any = None
    spending: Any = None
    dropped: tuple[str, ...] = ()
    warned: tuple[str, ...] = ()


@dataclass(eq=False, slots=True)
class StepFacts:
    """The facts about this attempt that decide whether a resume, a retry or a redrive is safe.

    `ctx` and its blocks set this, also in a handler without steps:

    acted: the handler has submitted a job or committed a transaction outside its steps. A resume would repeat that.

    `Steps` sets these, the last two during `Attempt.handler_ended`:

    acted_outside: the handler has steps, and has had an effect outside them that a redrive may repeat or contradict.
    had_failed_step: the function of a step has raised an error, so it may have left work behind.
    failed_step: what the handler's error has to do with its steps.
    """

    acted: bool = False
    acted_outside: bool = False
    had_failed_step: bool = False
    failed_step: FailedStep | None = None
