"""The clients that programs and the command line use to submit, inspect and change jobs.

`Requests` defines each request once, as a plan. `Client` and `AsyncClient` differ only in how they run a plan.
"""

from __future__ import annotations

import asyncio
import inspect
import socket
import time
from functools import partial, wraps
from typing import TYPE_CHECKING, Any, Concatenate, ParamSpec, Protocol, TypeVar, cast, overload

from rota.sched.base.arguments import check_text, quoted
from rota.sched.base.durations import seconds
from rota.sched.base.errors import RotaError, UsageError
from rota.sched.base.ids import split_run
from rota.sched.client import dead, lists, plans
from rota.sched.client.cancel import cancelling
from rota.sched.client.declared import applying
from rota.sched.client.waiting import waiting
from rota.sched.handlers.unannotated_args import by_name
from rota.sched.model import request as requests
from rota.sched.model.edits import Cancel, Pause, Resume, Trigger, Update
from rota.sched.model.job import JobRef
from rota.sched.model.request import Submission
from rota.sched.store import open_store
from rota.sched.store.protocol import PATIENCE
from rota.sched.store.shared_links import SharedAsyncLink, SharedLink
from rota.sched.store.transaction import run_awaited, run_now
from rota.sched.timing.schedule import Once

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Coroutine, Iterable, Iterator, Mapping
    from typing import Self, Unpack

    from rota.sched.base.ids import RunKey
    from rota.sched.client.dead import Progress, Which
    from rota.sched.client.declared import Applied
    from rota.sched.client.explain import Reason
    from rota.sched.client.lists import Listing
    from rota.sched.client.plans import Plan
    from rota.sched.handlers.app import App
    from rota.sched.handlers.handler import Handler
    from rota.sched.model.dead import DeadResult
    from rota.sched.model.edits import Cancelled, Edited, PauseResult, Triggered
    from rota.sched.model.job import Call
    from rota.sched.model.policy import Duration
    from rota.sched.model.request import Options, Parts, Submittable
    from rota.sched.model.selection import JobKeywords, RunKeywords
    from rota.sched.model.states import Outcome, State
    from rota.sched.store.protocol import Store
    from rota.sched.store.status import StatusView
    from rota.sched.store.transaction import Transaction, Work
    from rota.sched.store.views import JobRow, JobState, JobView, RunRow
    from rota.sched.timing.schedule import When

__all__ = ["AsyncClient", "Client", "JobRef", "Submission"]

P = ParamSpec("P")
T = TypeVar("T")
T_co = TypeVar("T_co", covariant=True)


class _Request(Protocol[P, T_co]):
    """The type of a request method. `Client` returns the result, and `AsyncClient` returns a coroutine."""

    @overload
    def __get__(self, client: Client, owner: type[Client]) -> Callable[P, T_co]: ...
    @overload
    def __get__(self, client: AsyncClient, owner: type[AsyncClient]) -> Callable[P, Coroutine[Any, Any, T_co]]: ...


def _request(plan: Callable[Concatenate[Any, P], Plan[T]]) -> _Request[P, T]:
    """Turns a plan into a method that runs it."""

    @wraps(plan)
    def run(client: Any, *args: P.args, **kwargs: P.kwargs) -> Any:
        return client._do(plan(client, *args, **kwargs))  # noqa: SLF001 - this is part of both classes

    return cast("_Request[P, T]", run)


class _List(Protocol[P, T_co]):
    """The type of a method that lists rows. `Client` returns an iterator, and `AsyncClient` returns an async iterator."""

    @overload
    def __get__(self, client: Client, owner: type[Client]) -> Callable[P, Iterator[T_co]]: ...
    @overload
    def __get__(self, client: AsyncClient, owner: type[AsyncClient]) -> Callable[P, AsyncIterator[T_co]]: ...


def _list(listing: Callable[Concatenate[Any, P], Listing[T]]) -> _List[P, T]:
    """Turns the request for a first page into a method that checks its arguments at once, and reads pages when they are needed."""

    @wraps(listing)
    def run(client: Any, *args: P.args, **kwargs: P.kwargs) -> Any:
        return client._rows(listing(client, *args, **kwargs))  # noqa: SLF001 - this is part of both classes

    return cast("_List[P, T]", run)


def _with_coroutines(cls: type[T]) -> type[T]:
    """Gives a class each request as a coroutine function, by which mocks and frameworks know that they have to await it."""

    def coroutine(request: Callable[..., Any]) -> Callable[..., Any]:
        @wraps(request)
        async def run(client: Any, /, *args: Any, **kwargs: Any) -> Any:
            return await request(client, *args, **kwargs)

        return run

    for name, request in vars(Requests).items():
        if not name.startswith("_") and inspect.isgeneratorfunction(inspect.unwrap(request)):
            setattr(cls, name, coroutine(request))
    return cls


class Requests:
    """The requests of both clients.

    Every request raises Unreachable if the store does not answer, and NotMigrated if its schema does not fit this version of
    Rota.
    """

    def __init__(self, store: Store, name: str | None = None, timeout: Duration = PATIENCE) -> None:
        if name is not None:
            check_text(name, "name", requests.SCOPE_LIMIT)
        self.store = store
        self.name = name or f"client@{socket.gethostname()}"
        self._timeout = seconds(timeout, "timeout")
        if not self._timeout:
            raise UsageError(f"timeout is {quoted(timeout)}: give more than 0 seconds, or leave it out")

    @classmethod
    def open(cls, store_url: str, name: str | None = None, *, timeout: Duration = PATIENCE) -> Self:
        """Creates a client for a store. It connects with its first request.

            with Client.open("postgresql://rota:secret@127.0.0.1/rota") as client:
                client.submit(send_invoice.call(invoice_id=7))

        Args:
            store_url: the URL of the store, as in ROTA_STORE.
            name: the name of this client in the records of changes and redrives. Default: `client@HOST`.
            timeout: the time after which a request without an answer raises Unreachable. An attempt to connect to Postgres gets
                at least two seconds.

        Raises:
            UsageError: the URL is invalid.
        """
        return cls(open_store(store_url), name, timeout)

    def _by(self, by: str | None) -> str:
        """The name for the record of a change."""
        return self.name if by is None or by == "" else by

    def _work(self, plan: Plan[T], carry_out: Callable[[Any], Any]) -> Work[T]:
        step = partial(next, plan)
        while True:
            try:
                order = step()
            except StopIteration as done:
                answer: T = done.value
                return answer
            try:
                step = partial(plan.send, (yield carry_out(order)))
            except RotaError as error:
                step = partial(plan.throw, error)

    @_request
    def submit(
        self,
        call: Call,
        when: When = Once(),  # noqa: B008 - immutable
        *,
        connection: object | None = None,
        **options: Unpack[Options],
    ) -> Plan[JobRef]:
        """Submits a job and returns a reference to it. Once this returns, the job is stored and will run.

            client.submit(send_invoice.call(invoice_id=7), after("5m"), key="invoice-7")

        Args:
            call: the handler and its arguments, from `handler.call(...)`.
            when: the time or schedule, from `at`, `after`, `cron` or `every`. Default: now.
            connection: stores the job in a transaction of yours. Pass an SQLAlchemy connection or session, or a psycopg
                connection. The job exists once you commit. `AsyncClient` takes the asyncio versions.
            key: an idempotency key. For 7 days, the same request with this key returns the same job instead of a new one.
            on_conflict: what to do if another job has this key. "refuse" is the default: raise Conflict unless the request is the
                same. "keep" returns the other job while it waits or runs, even if its request differs. "replace" cancels the other job
                if it has not started, and stores this one.
            name: a unique name for a schedule. It works like a key, but for as long as the schedule exists.
            queue: the queue of the job. Default: the handler's.
            tenant: the tenant that the job belongs to. You can filter jobs and restrict access by tenant.
            retry: a `Retry`, or some of its numbers, such as `{"attempts": 3}`. Overrides the handler's policy.
            timeout: the time limit of each attempt. Overrides the handler's.
            expires: the time after the run's due time within which each attempt has to start. Otherwise the run expires.
            expect: the longest time that a schedule may be without a successful run, such as "26h". After that, it is overdue, and
                `rota status` says so.

        Raises:
            UsageError: an argument is invalid.
            Conflict: the key or name belongs to another request.
            Unreachable: the store did not answer, even after three more tries. The message says whether the job may have been
                stored. With a key or a name, you can safely submit it again.
        """
        (ref,) = yield from plans.submitting(self.store, [requests.new_job(call, when, **options)], connection)
        return ref

    @_request
    def submit_many(self, items: Iterable[Submittable], *, connection: object | None = None) -> Plan[list[JobRef]]:
        """Submits many jobs and returns their references in the same order. Each batch of 1000 takes one round trip.

            client.submit_many(send_invoice.call(invoice_id=n) for n in range(5000))

        Each batch is stored completely or not at all. Raises the same errors as `submit`.

        Args:
            items: calls, (call, when) tuples, or `Submission` objects for jobs with options.
            connection: stores all jobs or none in a transaction of yours, as for `submit`.
        """
        return (yield from plans.submitting(self.store, requests.new_jobs(items), connection))

    @_request
    def cancel(  # noqa: PLR0913 - the fields of the request
        self,
        target: str | None = None,
        *,
        running: bool = False,
        reason: str | None = None,
        everything: bool = False,
        state: JobState | State | None = None,
        limit: int | None = None,
        dry_run: bool = False,
        progress: Callable[[Cancelled], object] | None = None,
        **which: Unpack[RunKeywords],
    ) -> Plan[Cancelled]:
        """Cancels a job and its runs that have not started, or a single run, or all jobs and live runs that match the filters.

            client.cancel(handler="send_invoice", arg={"invoice_id": 7}, dry_run=True)

        If the job has already ended, `nothing` is true in the result. Filters select what `jobs` and `runs` list, so a schedule that
        matches ends, too. If the call is interrupted, the same call continues with the rest.

        Args:
            target: the job's id, a unique prefix of the id, its name or its key. `JOB@TIME` cancels a single run.
            running: also stop runs that are running. Async handlers are cancelled, and sync handlers see `ctx.cancelled`.
            reason: a text for the history of the job.
            everything: select all jobs and live runs, without a filter.
            state: only jobs or only live runs in this state.
            limit: the most jobs and single runs to cancel.
            dry_run: change nothing, and return what would be done.
            progress: a function that is called with the result of each batch of up to 500 matches. If it raises an exception, the
                call stops.
            which: the filters of `runs`, except `cause`. `error` selects only runs.

        Raises:
            UsageError: the call selects nothing, has both a target and filters, or a filter is empty.
            NotFound: the job, queue or handler does not exist.
        """
        change = Cancel(self.name, reason, running=running)
        how: dict[str, Any] = {"everything": everything, "dry_run": dry_run, "progress": progress}
        return (yield from cancelling(self.store, target, change, which, state=state, limit=limit, **how))

    @_request
    def update(  # noqa: PLR0913 - the fields of the request
        self,
        /,
        target: str,
        when: When | None = None,
        *,
        args: Mapping[str, Any] | None = None,
        version: int | None = None,
        run_now: bool = False,
        by: str | None = None,
        reason: str | None = None,
        **parts: Unpack[Parts],
    ) -> Plan[Edited]:
        """Changes a stored job. Everything that you do not name stays the same.

            client.update("nightly-refresh", tz="Europe/Rome", misfire="skip", reason="moved")

        No run is lost or doubled. The old definition decides about ticks that are already due, and the new schedule starts with
        its first tick after now. You can safely send the same update again.

        Args:
            target: the job's id, a unique prefix of the id, its name or its key.
            when: a new schedule, which replaces the old one with all its policies. For a job that runs once, a new time.
            args: new arguments, by name. Dates, UUIDs and other types are converted, as by `handler.call`.
            version: the version that you based your change on, from `get`. If someone has changed the job since, the update
                fails.
            run_now: also start an extra run now.
            by: the name for the job's record of changes. Default: the name of this client.
            reason: the reason for the record.
            parts: new values for single fields: the parameters of `cron` and `every`, and `retry`, `timeout`, `expires`,
                `expect` and `queue`. None restores the default. A `retry` given as a dict changes only the numbers in it.

        Raises:
            UsageError: the change is invalid or impossible.
            NotFound: the job does not exist or has already ended.
            Conflict: the job has another version. The message says who changed it.
        """
        args = by_name(args)
        change = Update(self._by(by), reason, when=when, args=args, parts=parts, version=version, run_now=run_now)
        return (yield from plans.surely(lambda _: self.store.change(target, change)))

    @_request
    def pause(self, target: str, *, by: str | None = None, reason: str | None = None) -> Plan[PauseResult]:
        """Pauses a job. Runs that schedulers have already claimed continue.

        Args:
            target: the job's id, a unique prefix of the id, its name or its key.
            by: the name for the job's record of changes. Default: the name of this client.
            reason: the reason for the record.

        Raises:
            NotFound: the job does not exist or has already ended.
        """
        return (yield from plans.single(self.store.change(target, Pause(self._by(by), reason))))

    @_request
    def resume(self, target: str, *, by: str | None = None, reason: str | None = None) -> Plan[PauseResult]:
        """Resumes a paused job. The misfire policy of a schedule decides which of the missed ticks run.

        A job that runs once starts now if it is late. Takes the same arguments as `pause`, and raises the same errors.
        """
        return (yield from plans.single(self.store.change(target, Resume(self._by(by), reason))))

    @_request
    def trigger(self, target: str, *, by: str | None = None, reason: str | None = None) -> Plan[Triggered]:
        """Starts an extra run of a schedule now, even if the schedule is paused. The schedule itself does not change.

        Args:
            target: the job's id, a unique prefix of the id, its name or its key.
            by: the name for the job's record of changes. Default: the name of this client.
            reason: the reason for the record.

        Raises:
            NotFound: the job does not exist or has already ended.
            Refused: the job runs only once, or another run is alive and the overlap policy is not "allow".
        """
        change = Trigger(self._by(by), reason)
        return (yield from plans.surely(lambda _: self.store.change(target, change)))

    @_request
    def pause_queue(self, queue: str, *, by: str | None = None, reason: str | None = None) -> Plan[PauseResult]:
        """Pauses a queue, including jobs that are submitted later. Runs that the broker already has continue.

        The pause takes effect within seconds.

        Args:
            queue: the name of the queue.
            by: the name of the user who pauses it. Default: the name of this client.
            reason: the reason, as `rota status` shows it.
        """
        return (yield from plans.single(self.store.change(queue, Pause(self._by(by), reason, queue=True))))

    @_request
    def resume_queue(self, queue: str, *, by: str | None = None, reason: str | None = None) -> Plan[PauseResult]:
        """Resumes a paused queue. Its late jobs run as after an outage. Takes the same arguments as `pause_queue`."""
        return (yield from plans.single(self.store.change(queue, Resume(self._by(by), reason, queue=True))))

    @_request
    def get(self, target: str) -> Plan[JobView]:
        """Returns a job with its live, dead and ended runs.

        Args:
            target: the job's id, a unique prefix of the id, its name or its key. `JOB@TIME` returns only that run.

        Raises:
            NotFound: the job does not exist.
        """
        return (yield from plans.single(self.store.show(*split_run(target))))

    @_list
    def jobs(
        self, *, state: JobState | None = None, limit: int | None = None, **which: Unpack[JobKeywords]
    ) -> Listing[JobRow]:
        """Lists the jobs that have not started, and the schedules that have not ended, as `rota jobs` does.

            for job in client.jobs(queue="mail", state="paused"):
                print(job["id"], job["next_run_at"])

        Without a limit, this reads any number of rows page by page, in no particular order. With `AsyncClient`, use `async for`.

        Args:
            state: only jobs in this state.
            limit: read only this many rows, in one request. The next job to run then comes first.
            queue, handler, tenant: only jobs with these values.
            job: only this job, by id, unique prefix of the id, name or key.
            arg: only jobs with these arguments, by name. They are compared as text, so "7" finds the number 7, too.
            since, until: only jobs that were submitted in this period.

        Raises:
            UsageError: a filter is unknown, empty or invalid.
            NotFound: `job` does not exist. The iterator raises this.
        """
        return lists.of_jobs(which, state, limit)

    @_list
    def runs(
        self,
        *,
        state: State | Outcome | None = None,
        history: bool = False,
        limit: int | None = None,
        **which: Unpack[RunKeywords],
    ) -> Listing[RunRow]:
        """Lists live runs, or ended ones, as `rota runs` does. It pages like `jobs`, takes its filters, and raises the same errors.

        Args:
            state: only runs in this state. An outcome, such as "succeeded" or "dead", lists runs that have ended in this way.
            history: list ended runs instead of live ones. Dead runs are not part of history.
            limit: read only this many rows, in one request. The latest run then comes first.
            error: only runs with this text in their reason or errors. Case does not matter.
            cause: only dead runs with this cause, as `rota dead --causes` prints it.
            since, until: only runs that a scheduler claimed in this period, or for ended runs, that ended in it.
        """
        return lists.of_runs(which, state, limit, history=history)

    @_list
    def dead(self, *, limit: int | None = None, **which: Unpack[RunKeywords]) -> Listing[RunRow]:
        """Lists dead runs, as `rota dead` does. This is the same as `runs(state="dead")`."""
        return lists.of_runs(which, "dead", limit, history=False)

    @_request
    def status(self) -> Plan[StatusView]:
        """Returns the status of members, jobs, runs and queues, as `rota status` shows it."""
        return (yield from plans.single(self.store.status()))

    @_request
    def wait(
        self,
        target: str | JobRef | RunKey,
        timeout: Duration | None = None,
        *,
        handler: Handler[..., Any] | None = None,
    ) -> Plan[Any]:
        """Waits until a run has ended, and returns its result: the handler's return value, or what it passed to `ctx.result`.

        If `wait` knows the handler, the result has the type of the handler's return annotation. Otherwise it is JSON.

        Reads the store again after 50 ms, and then less often, down to once a second. It continues after an outage of the store.
        A dead run raises RunFailed at once. If you redrive the run, call `wait` again.

        Args:
            target: the result of `submit`, or the id or key of a job that runs once. For a schedule, one of its runs as `JOB@TIME`.
            timeout: the longest time to wait. Default: without end. If the store does not answer, a request can take longer, up to
                the timeout of this client.
            handler: the job's handler. The result of `submit` already knows it.

        Raises:
            RunFailed: the run is dead, or was cancelled, skipped or discarded, or has expired. `outcome` and `reason` say why.
            ResultLost: the run has succeeded, but the store does not have its result, or not unchanged. `reason` says why.
            TimedOut: the run has not ended in time. This is also a `TimeoutError`. The message says what the run waits for.
            UsageError: the job is a schedule, and you have not named a run.
            NotFound: the job does not exist. A job that you submitted with `connection` exists after your commit.
        """
        return (yield from waiting(self.store, target, timeout, handler))

    @_request
    def explain(self, target: str) -> Plan[list[Reason]]:
        """Explains why a job has not run, or what happened to it.

            for reason in client.explain("nightly-refresh"):
                print(reason.text, reason.remedy)

        The reason that matters most comes first. Each has a `code` for scripts, a `text`, and the command that helps as `remedy`.

        Args:
            target: the job's id, a unique prefix of the id, its name or its key. `JOB@TIME` explains only that run.

        Raises:
            NotFound: the job does not exist. A full id always gets an explanation.
        """
        return (yield from plans.explaining(self.store, target))

    @_request
    def apply(self, app: App, *, prune: bool = False, dry_run: bool = False) -> Plan[list[Applied]]:
        """Stores the schedules that an app declares with `app.schedule`, as `rota apply` does.

        Returns what has changed: for each schedule its `name`, `what` was done, and the differing fields `before` and `after`.

        Args:
            app: the app.
            prune: also cancel its schedules that are no longer in the code.
            dry_run: change nothing, and return what would be done.

        Raises:
            Conflict: the name of a schedule belongs to another app or to a submitted schedule. Then nothing has changed.
        """
        return (yield from applying(self.store, app, self.name, prune=prune, dry_run=dry_run))

    @_request
    def redrive(
        self,
        *runs: str | RunKey,
        everything: bool = False,
        args: Mapping[str, Any] | None = None,
        per_second: float | None = None,
        dry_run: bool = False,
        progress: Progress | None = None,
        **which: Unpack[Which],
    ) -> Plan[DeadResult]:
        """Runs dead runs again: either the named runs, or all runs that match the filters. The oldest death comes first.

            client.redrive(handler="send_invoice", error="timeout", per_second=10)

        A redriven run gets all its attempts again, and `expires` counts from the redrive. Rota commits after each batch of up to
        500 runs. If the redrive is interrupted, the same call continues with the rest.

        Args:
            runs: the runs to redrive, as `JOB@TIME`. A job stands for all its dead runs.
            everything: select all dead runs, without a filter.
            args: new arguments for the runs, as for `update`.
            per_second: the rate at which the runs start. Default: all at once.
            dry_run: change nothing, and return what would be done.
            progress: a function that is called after each batch, with the result of the batch and the total number of dead runs
                to read. If it raises an exception, the redrive stops.
            queue, handler, tenant: only runs with these values.
            job, arg: only runs of this job, or with these arguments, as for `jobs`.
            error: only runs with this text in their reason or errors.
            cause: only runs with this cause, as `rota dead --causes` prints it.
            since, until: only runs that died in this period. `until` also works together with the names of jobs.
            limit: the most runs to redrive.
            max_redrives: skip runs that were already redriven this many times.

        Raises:
            UsageError: the call selects no runs, a filter is empty, or no handler accepts the new arguments.
        """
        chosen = yield from dead.selecting(self.store, runs, which, everything=everything)
        how = dead.how_to_redrive(self.name, by_name(args), per_second)
        return (yield from dead.redriving(self.store, chosen, how, progress=progress, dry_run=dry_run))

    @_request
    def discard(
        self,
        *runs: str | RunKey,
        everything: bool = False,
        reason: str | None = None,
        dry_run: bool = False,
        progress: Progress | None = None,
        **which: Unpack[Which],
    ) -> Plan[DeadResult]:
        """Discards dead runs. They move to history with `reason` and the name of this client.

        Selects the runs in the same way as `redrive`, and takes the same `dry_run` and `progress`.
        """
        chosen = yield from dead.selecting(self.store, runs, which, everything=everything)
        why = dead.why_discarded(self.name, reason)
        return (yield from dead.discarding(self.store, chosen, why, progress=progress, dry_run=dry_run))


class Client(Requests):
    """A client for submitting and managing jobs. `Client.open` creates one.

    Threads can share a client: it sends one request at a time. After a fork, the child process opens its own connection.
    If a proxy or a restart has closed the connection, the next request opens a new one.
    """

    def __init__(self, store: Store, name: str | None = None, timeout: Duration = PATIENCE) -> None:
        super().__init__(store, name, timeout)
        self._link = SharedLink(store, "client", self._timeout)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Closes the connection. The next request opens a new one."""
        self._link.close()

    def run(self, txn: Transaction[T]) -> T:
        """Runs one of the store's transactions on this client's connection."""
        return self._do(plans.single(txn))

    def _rows(self, listing: Listing[T] | None) -> Iterator[T]:
        while listing is not None:
            page = self.run(self.store.find(listing.kind, listing.which))
            yield from listing.rows(page)
            listing = listing.following(page)

    def _do(self, plan: Plan[T]) -> T:
        return run_now(self._work(plan, self._carry_out))

    def _carry_out(self, order: Transaction[Any] | tuple[object, Transaction[Any]] | float) -> Any:
        if isinstance(order, float):
            return time.sleep(order)
        if isinstance(order, tuple):
            return self.store.run_on(*order)
        return self._link.run(order)


@_with_coroutines
class AsyncClient(Requests):
    """The asyncio version of `Client`. It has the same methods, which have to be awaited. Read lists with `async for`.

        async with AsyncClient.open("postgresql://rota:secret@127.0.0.1/rota") as client:
            await client.submit(send_invoice.call(invoice_id=7))

    Tasks can share a client, but it belongs to one event loop. After a fork, the child process opens its own connection.
    """

    def __init__(self, store: Store, name: str | None = None, timeout: Duration = PATIENCE) -> None:
        super().__init__(store, name, timeout)
        self._link = SharedAsyncLink(store, "client", self._timeout)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Closes the connection. The next request opens a new one."""
        await self._link.close()

    async def run(self, txn: Transaction[T]) -> T:
        return await self._do(plans.single(txn))

    async def _rows(self, listing: Listing[T] | None) -> AsyncIterator[T]:
        while listing is not None:
            page = await self.run(self.store.find(listing.kind, listing.which))
            for row in listing.rows(page):
                yield row
            listing = listing.following(page)

    async def _do(self, plan: Plan[T]) -> T:
        return await run_awaited(self._work(plan, self._carry_out))

    async def _carry_out(self, order: Transaction[Any] | tuple[object, Transaction[Any]] | float) -> Any:
        if isinstance(order, float):
            return await asyncio.sleep(order)
        if isinstance(order, tuple):
            return await self.store.arun_on(*order)
        return await self._link.run(order)
