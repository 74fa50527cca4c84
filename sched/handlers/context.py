"""The context that a handler receives as `ctx`. Workers create it; tests can pass an object of their own."""

import logging
import operator
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, AbstractContextManager
from contextvars import ContextVar
from datetime import date, datetime
from typing import Any, Literal, Protocol, TypeVar, Unpack, overload

lazy import psycopg
lazy import sqlalchemy as sa
lazy from rota.sched.model.job import Call, JobRef
lazy from rota.sched.model.limits import Limit
lazy from rota.sched.model.needs import BatchMember
lazy from rota.sched.model.request import Options, Submittable
lazy from rota.sched.model.retry_and_policy import Duration
lazy from rota.sched.timing.schedule import When
lazy from sqlalchemy.ext.asyncio import AsyncConnection

type Parameters = Mapping[str, Any] | Sequence[Mapping[str, Any]] | None

S_co = TypeVar("S_co", covariant=True)
A_co = TypeVar("A_co", covariant=True)


class BothTransaction(AbstractContextManager[S_co], AbstractAsyncContextManager[A_co], Protocol[S_co, A_co]):
    """A transaction of a handler. `with` returns a connection, and `async with` returns its asyncio counterpart."""


class Context(Protocol):
    """The context of one attempt of a run. A handler receives it as its first parameter, `ctx`.

        @app.handler
        def charge(ctx: Context, order_id: int) -> None:
            ctx.write("insert into charge (order_id) values (:id)", {"id": order_id})

    This handler commits the insert together with the run's completion, so it charges each order once.
    """

    @property
    def handler(self) -> str:
        """The name of the handler."""

    @property
    def job_id(self) -> str:
        """The id of the job that this run belongs to."""

    @property
    def scheduled_for(self) -> datetime:
        """The time for which the run was scheduled, in UTC, however late it starts. With `job_id`, it identifies the run."""

    @property
    def nominal_date(self) -> date | None:
        """The date of the tick in the schedule's zone, before its calendar has moved it. A payroll that has rolled to the 29th gets the 31st.

        None if the job has no calendar, and for a triggered run. The value is the same for every attempt and redrive.
        """

    @property
    def is_catchup(self) -> bool:
        """True for a backfill, or if the schedule has fallen behind: a later tick was due as well, or this tick was later than its `grace`.

        The default grace is 60 seconds. The value is the same for every attempt and redrive, and always False for a job without a
        schedule.
        """

    @property
    def missed(self) -> int | None:
        """The number of ticks that were skipped between the previous run of this schedule and this one.

        None means that there were too many to count. The value is the same for every attempt and redrive.
        """

    @property
    def attempt(self) -> int:
        """The number of this attempt, starting at 1.

        Snoozes, lost workers, `Unreachable` and errors that a breaker covers do not count. A stored step, a wait or a
        redrive restarts the count.
        """

    @property
    def is_last_attempt(self) -> bool:
        """True if this attempt uses up the `attempts` of the retry policy, or `retry_for` has passed.

        Even then the run is repeated if this attempt does not count: after a snooze, a lost worker, or an error that a
        breaker covers. A run can also die earlier, for example from an exception that is not retried. To act on a death, use
        `on_dead`.

        In a step with its own retries, and while the handler handles a step's error, this refers to that step's attempts.
        """

    @property
    def tenant(self) -> str | None:
        """The tenant of the job. None if it has none."""

    @property
    def meta(self) -> Mapping[str, Any]:
        """The context from the code that submitted the job: see `App.on_submit`. One-off jobs that this run submits inherit it."""

    @property
    def fence(self) -> int:
        """A fencing token, which rises with every attempt of this run.

        Pass it along when you write to another system. If that system remembers the highest token, it can reject writes from an
        attempt that has been replaced.
        """

    @property
    def idempotency_key(self) -> str:
        """A key that is unique to this run and the same for all its attempts and redrives. Pass it to APIs that deduplicate.

        Inside a step, it is the run's idempotency key, a slash, and the name of the step.
        """

    @property
    def deadline(self) -> datetime | None:
        """The time at which the timeout expires, by this host's clock. None if there is no timeout.

        This is not the job's option `deadline`, which never stops a run.
        """

    @property
    def priority(self) -> int:
        """The priority of the run, from 0 to 9. One-off jobs that this run submits inherit it, unless their handler has one."""

    @property
    def cancelled(self) -> bool:
        """True if the attempt should stop: after a cancel with `running`, its timeout, or the end of its worker's lease.

        A stopping worker sets it only when it hands the run back, near the end of its drain timeout. Check this regularly in long
        sync handlers. Async handlers are cancelled instead, and isolated ones are killed.
        """

    def write(self, statement: str | sa.Executable, parameters: Parameters = None) -> None:
        """Records a write that commits together with the run's completion, after the handler has returned.

        The call is the same in `def` and `async def`. If the handler raises or a statement fails, no pending write takes effect. A
        step, or a `transaction` with a checkpoint, commits its writes earlier, and those stay. The writes of many runs share a transaction, which makes
        this much faster than `transaction`.

        Args:
            statement: one INSERT, UPDATE, DELETE, MERGE or REPLACE, as SQL text with `:names` or as a statement of SQLAlchemy.
            parameters: the values by name. A list of dicts makes one write for each.

        Raises:
            UsageError: it is another statement, a value is missing, or the run would have more than 1,000 writes or 1 MB.
            Refused: the handler has ended.
        """

    def follow(self, call: Call, when: When | None = None, **options: Unpack[Options]) -> None:
        """Records a job that is stored together with the run's completion and its writes. It counts as one write.

        Inside a step, or a `transaction` with a checkpoint, the job commits with that instead. Takes the same arguments as `submit`.
        The call is the same in `def` and `async def`.
        """

    def add_members(self, items: Iterable[Submittable]) -> None:
        """Records new jobs, to be stored with the run's completion. Each job that needs this job also waits for them.

        Takes the same items as `Client.submit_many`. Each item counts as one write. The call is the same in `def` and
        `async def`. The attempt fails if no job needs this one, or if the new members would close a cycle.
        """

    def step[T, **P](self, name: str, function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
        """Calls a function, and stores its result under a name. Later attempts of the run get that result without the call.

        The function's calls of `write` and `follow`, and its writes in a `transaction`, commit together with its
        result. The result is converted like an argument, by the function's return annotation, and has at most 1 MiB of
        JSON. If the function raises and the handler goes on to another step or wait, later attempts get that error.

        Raises:
            NoRetry: the name is in use by a step that has not failed, or the result cannot be stored. Or the step would begin
                inside another step or an open `transaction`, or after a `write`, `follow` or submit outside the steps. Catching it
                does not keep the run alive.
            Superseded: the run was taken from this attempt.
        """

    @overload
    async def astep[T, **P](
        self, name: str, function: Callable[P, Awaitable[T]], /, *args: P.args, **kwargs: P.kwargs
    ) -> T: ...
    @overload
    async def astep[T, **P](self, name: str, function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T: ...
    async def astep(self, name: str, function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
        """Runs a step in an async handler, as `step` does. A function that is not async gets a thread. Steps can run side by side."""

    def patched(self, name: str) -> bool:
        """Chooses between new and earlier code: false in runs that had passed this place before the deploy, and true in all others.

        Use it in sync and async handlers as `if ctx.patched("name"):`. A run gets the same answer at each resume.

        Args:
            name: the name of the change. All places with this name get the answer of the first.
        """

    def sleep(self, name: str, duration: Duration) -> None:
        """Lets the run sleep, without a worker. Afterwards the handler starts from its first line, and this call returns.

        Args:
            name: the name of this sleep among the steps of the run.
            duration: seconds, a timedelta, or text such as "14d". It counts from the first call. A negative number or timedelta
                counts as zero.
        """

    async def asleep(self, name: str, duration: Duration) -> None:
        """Sleeps in an async handler, as `sleep` does. The run keeps its worker while another of its tasks works."""

    def wait_for(
        self,
        signal: str | Sequence[str],
        *,
        timeout: Duration | None = None,
        default: Any = ...,
        name: str | None = None,
    ) -> Any:
        """Returns the value of a signal of `Client.signal`. Until it comes, the run sleeps, as with `sleep`.

        Args:
            signal: its name. With a list of names, the call returns the first signal that comes, as a pair of its name and its value.
            timeout: the longest wait, counted from the first call. Default: for ever.
            default: what the call returns after the timeout. It needs a `timeout`. Without a default, the call raises NoSignal.
            name: the name of this wait among the steps of the run. Default: that of the signal. Give one to wait for a signal again.
        """

    async def await_for(
        self,
        signal: str | Sequence[str],
        *,
        timeout: Duration | None = None,  # noqa: ASYNC109 - the store keeps it
        default: Any = ...,
        name: str | None = None,
    ) -> Any:
        """Waits for a signal in an async handler, as `wait_for` does."""

    def call(
        self,
        name: str,
        /,
        call: Submittable,
        when: When | None = None,
        *,
        return_exceptions: bool = False,
        **options: Unpack[Options],
    ) -> Any:
        """Submits a child exactly once, and returns its result. Meanwhile the run sleeps, as with `sleep`.

        Args:
            name: the name of this call among the steps of the run.
            call: `handler.call(...)`, whose result gets the type of the return annotation. `Call("app.handler", args)`
                names a handler that a worker has announced.
            when: the time of the child. Default: now.
            return_exceptions: return the error instead of raising it.
            options: those of `Client.submit`, except `signal` and `max_delay`. But `timeout` limits the wait for the child. Rota
                then cancels the child, unless it existed before the call, or another job waits for it. The call still waits for the end of
                an attempt that it has cancelled. To limit each attempt of the child, pass `Submission(call, timeout=...)`.

        Raises:
            ChildFailed: the child is dead, or was cancelled, discarded or has expired. CallTimedOut after the timeout.
            NoRetry: the call is invalid, or would wait for itself. The attempt ends even if you catch it.
        """

    async def acall(
        self,
        name: str,
        /,
        call: Submittable,
        when: When | None = None,
        *,
        return_exceptions: bool = False,
        **options: Unpack[Options],
    ) -> Any:
        """Calls a child in an async handler, as `call` does. If you cancel the task, the child runs on."""

    def call_all(
        self, name: str, /, calls: Iterable[Submittable], *, return_exceptions: bool = False, **options: Unpack[Options]
    ) -> list[Any]:
        """Calls up to 10,000 children at once, as `call` does, and returns their results in the order of the calls.

        It waits until all have ended, and then raises the error of the first that has failed.

        Args:
            name: the name of this call among the steps of the run.
            calls: the items of `Client.submit_many`.
            return_exceptions: return each error in the place of its child's result.
            options: as for `call`. `timeout` limits the whole wait, and several children cannot share a `key`. The other options
                apply to each child whose `Submission` does not set them.
        """

    async def acall_all(
        self, name: str, /, calls: Iterable[Submittable], *, return_exceptions: bool = False, **options: Unpack[Options]
    ) -> list[Any]:
        """Calls children in an async handler, as `call_all` does."""

    def members(self) -> Iterator[BatchMember]:
        """Lists the jobs that this one has needed, with their outcomes and results, in a sync handler. It reads them page by page.

        They come in the order of `needs`, and then those that members have added.
        """

    def amembers(self) -> AsyncIterator[BatchMember]:
        """Lists the members in an async handler, as `members` does. Use `async for`."""

    @overload
    def transaction(
        self, *, raw: Literal[False] = False, checkpoint: Any = ...
    ) -> BothTransaction[sa.Connection, AsyncConnection]: ...
    @overload
    def transaction(
        self, *, raw: Literal[True], checkpoint: Any = ...
    ) -> BothTransaction[psycopg.Connection[Any], psycopg.AsyncConnection[Any]]: ...
    def transaction(self, *, raw: bool = False, checkpoint: Any = ...) -> Any:
        """Opens a database transaction that commits the handler's writes together with the run's completion.

        Use `with` in a sync handler and `async with` in an async one. The transaction commits when the handler returns, and
        rolls back if the block or the handler raises. The handler has 30 seconds to return after the block, and a later block
        continues it. But a block that has neither written nor locked ends at its `with`.
        An ORM session on the connection may commit and roll back as usual.
        Inside a step, a block without `checkpoint` commits with the step's result instead, and the run goes on.

        Args:
            raw: return a psycopg connection instead of an SQLAlchemy connection.
            checkpoint: commit at the end of the block, together with this JSON value. Later attempts find
                the value in `last_checkpoint`, also after a redrive. The value has the size limit of `checkpoint`, and
                cannot be None.

        Raises:
            Superseded: the run was taken from this attempt, so nothing was committed.
            Refused: another block is open, an earlier one that has written is followed by a `checkpoint`, or the handler tried to commit or roll back by itself.
            UsageError: `raw` is set, but the store is not Postgres.
        """

    def result(self, value: Any) -> None:
        """Sets the run's result, in place of the return value. A call inside a step makes the run dead.

        Raises UsageError unless the value reads back unchanged, by the return annotation, and has at most 1 MiB of JSON.
        """

    def submit(self, call: Call, when: When | None = None, **options: Unpack[Options]) -> JobRef:
        """Submits a job from a sync handler. Inside `ctx.transaction()`, the job is stored only if that transaction commits.

        A retry that makes an equal call gets the same job. Takes the same arguments as `Client.submit`, except `connection`.
        The call raises UsageError inside an
        asynchronous `ctx.transaction()`. Outside a transaction, it raises Refused if `write` has recorded
        something that is not yet committed: use `follow` then.
        """

    async def asubmit(self, call: Call, when: When | None = None, **options: Unpack[Options]) -> JobRef:
        """Submits a job from an async handler, as `submit` does."""

    def submit_many(self, items: Iterable[Submittable]) -> list[JobRef]:
        """Submits many jobs from a sync handler. It takes the items of `Client.submit_many`, and otherwise works like `submit`.

        Outside `ctx.transaction()`, each batch of 1000 is stored on its own.
        """

    async def asubmit_many(self, items: Iterable[Submittable]) -> list[JobRef]:
        """Submits many jobs from an async handler, as `submit_many` does."""

    def progress(self, fraction: float, note: str = "") -> None:
        """Reports the progress of the run, which `rota show` prints.

        Args:
            fraction: the part of the work that is done, from 0 to 1.
            note: a short text for people. Rota masks its secrets, as in a log.
        """

    def spend(self, limit: Limit, amount: float) -> None:
        """Reports that the run has used an amount of a limit's rate, such as the tokens of a model's answer. Later starts wait for it.

        The amounts of an attempt first use up the `cost` that it has paid at its start. The call never waits, and is the same in
        `def` and `async def`. It counts at once, even if its step or attempt then fails. A resume does not count it again.

        Args:
            limit: a limit with a `cost`, of this handler or another one of its app. The amount also counts for the run's limit key.
            amount: a number from 0 to 1,000,000,000.

        Raises:
            UsageError: the amount is invalid, the limit has no `cost`, or no handler of the app has the limit.
        """

    def emit(self, value: Any) -> None:
        """Adds a JSON value to the run's stream, which `Client.stream` and `rota tail` read. It does not wait, so never await it.

        Rota stores the value within about 10 ms, and before the next step, checkpoint or end of the run. A resume repeats no
        value. If a step or an attempt runs again, readers forget the values that it has emitted since its checkpoint.

        A value can have 1 MiB of JSON, and a stream a million values and 64 MiB. Beyond that, and for a value that is not JSON,
        this raises NoRetry. A run whose stream is full is dead, even if it catches that. The job's secret arguments become `***`.
        """

    def checkpoint(self, value: Any) -> None:
        """Stores a JSON value of at most 64 KiB for later attempts, which read it from `last_checkpoint`. For sync handlers.

        The checkpoint survives the death of the worker, and a redrive.
        Raises Superseded if the run was taken from this attempt. Inside `ctx.transaction()`, the checkpoint is
        rolled back if the block raises. Outside a transaction, raises Refused if `write` or `follow` has recorded something that is
        not yet committed.
        """

    async def acheckpoint(self, value: Any) -> None:
        """Stores a checkpoint from an async handler, as `checkpoint` does."""

    @property
    def last_checkpoint(self) -> Any:
        """The latest checkpoint of this run, from this attempt or an earlier one, or None. Inside a step, that of the step."""


CURRENT: ContextVar[Context | None] = ContextVar("run", default=None)
"""The context of the handler that is running in this thread or task. Tasks that a handler starts inherit it."""
AS_CALLER: ContextVar[Callable[..., Any]] = ContextVar("as caller", default=operator.call)
"""Calls a function that makes a request. In a pool's thread, it lends it the context variables of the handler that uses the pool."""
REPORTING = ContextVar("reporting", default=False)
"""True while Rota logs the outcome of the current run.

If a `logging.Handler` submits a job at that time, the job goes to the default client, and not through the run's `ctx`.
"""


def current_run() -> Context | None:
    """Returns the context of the run that is calling this function. None outside a run.

    It works in the handler's thread or task, in the tasks that the handler starts, and in `asyncio.to_thread`, but not in plain
    threads.
    """
    return CURRENT.get()


class RunFilter(logging.Filter):
    """A filter for log handlers. It adds the current run to each record, for formats with `%(run)s` and `%(handler)s`.

        import logging

        handler = logging.StreamHandler()
        handler.addFilter(RunFilter())
        handler.setFormatter(logging.Formatter("%(levelname)s %(run)s %(handler)s %(message)s"))

    Outside a run, both are `-`. `rota worker` logs them without this filter.
    """

    def filter(self, record: logging.LogRecord) -> bool:
        """Adds the attributes `run` and `handler`."""
        ctx = current_run()
        record.run, record.handler = ("-", "-") if ctx is None else (ctx.idempotency_key.partition("/")[0], ctx.handler)
        return True
