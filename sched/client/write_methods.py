"""The methods of both clients that submit and change jobs and runs."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import nullcontext
from datetime import date, datetime
from typing import Any, Unpack

from rota.sched.base.ids import RunKey
from rota.sched.base.user_warnings import warn_user
from rota.sched.client import plans
from rota.sched.client.base import Base, request
from rota.sched.client.plans import Plan, named
from rota.sched.model import request as requests
from rota.sched.timing.schedule import Once, When
lazy from rota.sched.client.apply import AnyApp, Applied, applying
lazy from rota.sched.client.approvals import Decision, deciding
lazy from rota.sched.client.backfill import backfilling
lazy from rota.sched.client.cancel import cancelling
lazy from rota.sched.client.erase import erasing
lazy from rota.sched.client.members import pausing, pausing_queue
lazy from rota.sched.client.redrive import Progress, discarding, how_to_redrive, redriving, selecting
lazy from rota.sched.client.retry import retrying
lazy from rota.sched.client.show import naming
lazy from rota.sched.handlers.signature import by_name
lazy from rota.sched.model.approvals import Decided
lazy from rota.sched.model.backfill import Backfill, Backfilled
lazy from rota.sched.model.dead import DeadResult
lazy from rota.sched.model.edits import (
    Cancel,
    Cancelled,
    Edited,
    Pause,
    PauseResult,
    Resume,
    Trigger,
    Triggered,
    Update,
)
lazy from rota.sched.model.erase_report import Erased, EraseProgress
lazy from rota.sched.model.filters import RunKeywords, Which
lazy from rota.sched.model.job import Call, JobRef
lazy from rota.sched.model.request import Options, Parts, Submittable
lazy from rota.sched.model.retry_and_policy import Duration
lazy from rota.sched.model.states import State
lazy from rota.sched.model.steps import Signalled, new_signal
lazy from rota.sched.store.common.steps import send_signal
lazy from rota.sched.store.views import JobState


def _warn_if_dropped(change: str, names: Sequence[str], keyword: str) -> None:
    if names:
        warn_user(
            f"{change} has dropped the stored {', '.join(names)}, because args replaces all "
            f"arguments: to keep the others, give {keyword} (--{keyword.replace('_', '-')} NAME=VALUE)"
        )


class WriteMethods(Base):
    """The requests that change the store."""

    @request
    def submit(
        self,
        call: Call,
        when: When = Once(),  # noqa: B008 - immutable
        *,
        connection: object | None = None,
        **options: Unpack[Options],
    ) -> Plan[JobRef]:
        """Submits a job and returns a reference to it. Without `connection`, the job is stored once this returns.

            client.submit(send_invoice.call(invoice_id=7), after("5m"), key="invoice-7")

        Args:
            call: the handler and its arguments, from `handler.call(...)`.
            when: the time or schedule, from `at`, `after`, `cron` or `every`. Default: now.
            connection: stores the job in a transaction of yours. Pass an SQLAlchemy connection or session, or a connection of
                psycopg, psycopg2 or sqlite3. The job exists once you commit. `AsyncClient` takes the asyncio versions of
                SQLAlchemy and psycopg, and asyncpg.
            key: a job key. While the job lives, and for 7 days after its end, the same request with this job key returns
                the same job, unless `on_conflict` is "keep" or "replace". If that job was cancelled, the submit raises Conflict.
            on_conflict: what to do if another job has this job key. "refuse" is the default: raise Conflict unless the request is the
                same, apart from its `meta`. "keep" returns the other job while it waits or runs, even if its request differs.
                "replace" cancels the other job and stores this one. If that job is running, it gets no further attempt, and this one waits for it.
                This one also waits until the other job's clean-up has ended or is dead.
                With `name`, "replace" creates the schedule, or updates it to this whole definition without losing or repeating a tick.
            max_delay: with "replace", the job is due at most this long after the first submit that it has replaced. From then on, a
                submit usually gives its arguments to the job that waits, and returns that job.
            signal: with "keep" or "replace", a name and a value, such as `("message", text)`. The job that has the job key afterwards gets
                this signal. If that job ends without taking it, Rota starts another for it. That does not apply if the job was
                cancelled before it began. If it was started for a signal, and has run without taking any, the handler does not
                run again by itself.
            signal_key: a signal key. For 7 days, a repeated submit sends nothing, and starts no job.
            meta: JSON values by name, such as a request id, which the run finds in `ctx.meta`. For jobs that run once.
            needs: the job's members, at most 100,000: new jobs as for `submit_many`, and stored jobs by reference, id or job key. The job
                runs once all have succeeded. It waits while one is dead, and is cancelled if one is cancelled, expires or is discarded.
                The other options do not apply to the members.
            regardless: run the job once its members have ended or died, even if they did not succeed.
            order_key: jobs with the same order key run one at a time, in the order in which their submits have committed. Other
                submits of this order key wait for the commit. A dead job blocks the later ones until you redrive or discard it.
            release_on_dead: let the later jobs of the order key run if this one dies.
            name: a unique name for a schedule. While the schedule exists, a submit with its current definition returns it.
                Any other raises Conflict, unless `on_conflict` is "replace".
            queue: the queue of the job. Default: the handler's.
            tenant: the tenant that the job belongs to. Each tenant has its own job keys and names. A key or name that is in
                use with a tenant raises Conflict without one, and the reverse.
            retry: a `Retry`, or some of its numbers, such as `{"attempts": 3}`. The handler's other numbers still apply.
            timeout: the time limit of each attempt. Overrides the handler's.
            expires: the time after the run's due time within which each attempt has to start. Otherwise the run expires. The limit
                no longer applies once the run has stored a step or waited. A time in the past is due at the submit, a paused
                one-off job at the resume, and a job with `needs` or an `order_key` once it no longer waits for other jobs.
            expect: the longest time that a schedule may be without a successful run, such as "26h". After that, it is overdue, and
                `rota status` says so.
            priority: from 0 to 9, the most urgent. An urgent job passes the backlog of its queue, but no earlier job of its order
                key. Default: the handler's, or else that of the run that submits a one-off job, or else 0.
            deadline: the time from a run's tick within which the run has to succeed, such as "1h". A job that runs once can have an
                aware datetime instead. A late run goes on. Default: the handler's.
            on_late: a handler that takes a `LateRun`, or its name. It gets one job when a run misses its deadline, or the schedule is
                overdue. Default: the `on_late` of the job's handler, or else of its app.

        Raises:
            UsageError: an argument is invalid.
            Conflict: the job key or name belongs to another request, or the job key to a cancelled job.
            Refused: a stored member is a schedule, or a member would close a cycle. It is NotFound if the member does not
                exist. Nothing is stored.
            Unreachable: the store did not answer in time, or could not be reached. If `unknown` is true, the job may have been
                stored. With a name, or a job key without "keep" or "replace", you can safely submit it again.
        """
        job, shared = requests.new_job(call, when, **options), self._commits.get() if self._commits else None
        shares = connection is None and plans.calling_run() is None
        first = shared.first_try(job) if shared and shares and shared.accepts(job) else None
        (ref,) = yield from plans.submitting(self.store, [job], connection, first)
        return ref

    @request
    def submit_many(self, items: Iterable[Submittable], *, connection: object | None = None) -> Plan[list[JobRef]]:
        """Submits many jobs and returns their references in the same order. Each batch of 1000 takes one transaction.

            client.submit_many(send_invoice.call(invoice_id=n) for n in range(5000))

        Jobs with large arguments form smaller batches, of about 16 MiB. Each batch is stored completely or not at all.
        Raises the same errors as `submit`.

        Args:
            items: calls, (call, when) tuples, or `Submission` objects for jobs with options.
            connection: stores all jobs or none in a transaction of yours, as for `submit`.
        """
        jobs = requests.new_jobs(items, tenant=self.store.tenant)
        return (yield from plans.submitting(self.store, jobs, connection))

    @request
    def cancel(  # noqa: PLR0913 - the fields of the request
        self,
        target: str | JobRef | None = None,
        *,
        future_only: bool = False,
        running: bool = False,
        members: bool = False,
        reason: str | None = None,
        everything: bool = False,
        schedules: bool = False,
        state: JobState | State | None = None,
        limit: int | None = None,
        dry_run: bool = False,
        progress: Callable[[Cancelled], object] | None = None,
        connection: object | None = None,
        **which: Unpack[RunKeywords],
    ) -> Plan[Cancelled]:
        """Cancels a job and its live runs, or a single run, or all jobs and live runs that match the filters.

            client.cancel(handler="send_invoice", arg={"invoice_id": 7}, dry_run=True)

        Runs that wait, retry, sleep or are held end at once, and so do the members and children that exist only for them. The
        result names these in `members` and `children`. If the job has already ended, `nothing` is true in the result. A dead job
        stays dead, but one that blocks its order key is discarded. Filters select what `jobs` and `runs` list, except schedules.
        If the call is interrupted, the same call continues with the rest.

        Args:
            target: the result of `submit`, the job's id, its name or its job key. `JOB@TIME` cancels a single run.
            future_only: end a schedule, and let its current runs go on, with their retries, sleeps and children. If the schedule
                is paused, its runs stay paused until you resume them. With filters, give `schedules`, too: the call then ends
                the schedules that match, and nothing else.
            members: also cancel the jobs that it needs or has called, at all depths, even if other jobs need them, too. Dead ones
                stay dead, but one that blocks its order key is discarded.
            running: also stop runs that are running. Async handlers are cancelled, isolated ones are killed, and others see
                `ctx.cancelled`.
            reason: a text for the history of the job.
            everything: select all jobs and live runs, without a filter.
            schedules: also end the schedules that match. Without it, filters and `everything` cancel only their live runs.
            state: select only jobs or only live runs in this state. A selected schedule still ends with its waiting runs. "waiting"
                with `order_key` also selects the jobs that wait for their turn. Without `order_key` it selects only runs, so the jobs
                behind them go on. It never selects a job that is paused or needs other jobs. If matching jobs stay in a line,
                `left_in_line` is true in the result, and the call logs a warning.
            limit: the most jobs and single runs to cancel.
            dry_run: change nothing, and return what would be done.
            progress: a function that is called with the result of each batch. If it raises an exception, the
                call stops.
            connection: cancels in a transaction of yours, as for `submit`. The cancel takes effect when you commit.
            which: further keywords are the filters of `runs`, except `cause`. `error` selects only runs.

        Raises:
            UsageError: the call has no target, filter or `everything`, has both a target and filters, or a filter is empty.
                Or you combine `future_only` with `running`, `members`, a single run or a filter of runs.
            NotFound: the job, queue or handler does not exist.
            Refused: you give `future_only` for a job that runs once. Once a scheduler has claimed that job, `nothing` is true instead.
        """
        change = Cancel(self.name, reason, running=running, future_only=future_only)
        how: dict[str, Any] = {"everything": everything, "dry_run": dry_run, "progress": progress, "members": members}
        how["schedules"], borrowed = schedules, (connection := plans.joining(self.store, connection)) is not None
        plan = cancelling(self.store, named(target), change, which, state=state, limit=limit, borrowed=borrowed, **how)
        return (yield from plans.relay(plan, lambda txn: (connection, txn)) if borrowed else plan)

    @request
    def update(  # noqa: PLR0913 - the fields of the request
        self,
        /,
        target: str | JobRef,
        when: When | None = None,
        *,
        args: Mapping[str, Any] | None = None,
        arg: Mapping[str, Any] | None = None,
        version: int | None = None,
        run_now: bool = False,
        dry_run: bool = False,
        by: str | None = None,
        reason: str | None = None,
        connection: object | None = None,
        **parts: Unpack[Parts],
    ) -> Plan[Edited]:
        """Changes a stored job. Everything that you do not name stays the same.

            client.update("nightly-refresh", tz="Europe/Rome", misfire="skip", reason="moved")

        If you change a schedule's times, the current day, week or month keeps its one run, and the answer has the next ticks. Ticks
        that are already due follow the old definition, or are left for a backfill if the schedule is paused. Repeating an update
        changes nothing, except with `run_now` or `after`.

        Args:
            target: the result of `submit`, the job's id, its name or its job key.
            when: a new schedule, which replaces the old one with all its policies. For a job that runs once, a new time.
            args: all new arguments, by name. Dates, UUIDs and other types are converted, as by `handler.call`. Rota warns if that
                drops a stored argument.
            arg: new values for some arguments, by name. The others stay.
            version: the version that you based your change on, from `get`. If someone has changed the job since, the update
                fails.
            run_now: also start an extra run of a schedule now, as `trigger` does.
            dry_run: change nothing, and return the same answer.
            by: the name for the job's record of changes. Default: the name of this client.
            reason: the reason for the record.
            connection: changes the job in a transaction of yours, as for `submit`. The change takes effect when you commit.
            parts: new values for single fields: `cron`, `every` or `rrule`, their parameters, and `retry`, `timeout`,
                `expires`, `expect`, `priority`, `deadline`, `on_late` and `queue`.
                None restores the default, if the field has one: `queue`, `cron`, `every` and
                `rrule` do not. `roll` and `business_day` replace each other, and `calendar=None` removes both. A `retry` given as
                a dict changes only the numbers in it.

        Raises:
            UsageError: the change is invalid.
            Refused: you change the time of a job that waits for its `needs`, or give `run_now` where `trigger` is refused.
            NotFound: the job does not exist or has ended, or its last run is already in the broker or has begun.
            Conflict: the job has another version. The message says who changed it.
        """
        args, arg = by_name(args), by_name(arg)
        change = Update(
            self._by(by),
            reason,
            when=when,
            args=args,
            arg=arg,
            parts=parts,
            version=version,
            run_now=run_now,
            dry_run=dry_run,
        )
        if (connection := plans.joining(self.store, connection)) is not None:
            edited: Edited = yield connection, self.store.borrowed_change(named(target), change)
        else:
            edited = yield from plans.retry_in_doubt(lambda _: self.store.change(named(target), change))
        _warn_if_dropped(f"the update of job {named(target)}", edited.dropped, "arg")
        return edited

    @request
    def pause(
        self,
        target: str | JobRef,
        *,
        members: bool = False,
        by: str | None = None,
        reason: str | None = None,
        connection: object | None = None,
    ) -> Plan[PauseResult]:
        """Pauses a job, with the members and children that exist only for it.

        No attempt of these jobs starts after this call has returned. A running attempt continues.

        Args:
            target: the result of `submit`, the job's id, its name or its job key.
            members: also pause the jobs that it needs or has called, at all depths, even if other jobs need them, too. If the job
                waits for its `needs`, members that are added later are stored as paused. If the call is interrupted, the same
                call continues with the rest.
            by: the name for the job's record of changes. Default: the name of this client.
            reason: the reason for the record.
            connection: pauses in a transaction of yours, as for `submit`. The pause takes effect when you commit.

        Raises:
            NotFound: the job does not exist or has already ended.
        """
        return (yield from self._pausing(target, Pause(self._by(by), reason, members=members), connection))

    @request
    def resume(
        self,
        target: str | JobRef,
        *,
        members: bool = False,
        by: str | None = None,
        reason: str | None = None,
        connection: object | None = None,
    ) -> Plan[PauseResult]:
        """Resumes a paused job. The misfire policy of a schedule decides which of the missed ticks run.

        A job that runs once starts now if it is late. The members and children that its pause has paused are resumed with it. If a job
        with `needs` was paused with `members`, this resumes all its paused members. If a parent was, give `members` again. Takes the same
        arguments as `pause`, and raises the same errors.
        """
        return (yield from self._pausing(target, Resume(self._by(by), reason, members=members), connection))

    def _pausing(self, target: str | JobRef, change: Pause | Resume, connection: object | None) -> Plan[PauseResult]:
        plan = pausing(self.store, named(target), change, borrowed=connection is not None)
        return plan if connection is None else plans.relay(plan, lambda txn: (connection, txn))

    @request
    def trigger(self, target: str | JobRef, *, by: str | None = None, reason: str | None = None) -> Plan[Triggered]:
        """Starts an extra run of a schedule now, even if the schedule is paused. The schedule itself does not change.

        Args:
            target: the result of `submit`, the job's id, its name or its job key.
            by: the name for the job's record of changes. Default: the name of this client.
            reason: the reason for the record.

        Raises:
            NotFound: the job does not exist or has no further tick.
            Refused: the job runs only once, or another run is alive and the overlap policy is not "allow".
        """
        change = Trigger(self._by(by), reason)
        return (yield from plans.retry_in_doubt(lambda _: self.store.change(named(target), change)))

    @request
    def retry(self, target: str | JobRef | RunKey) -> Plan[list[RunKey]]:
        """Ends the wait of a retrying or snoozed run, as `rota retry` does. Returns the runs whose wait has ended.

        The run spends no extra attempt. It still waits for its limits, and for the end of a pause of its job or queue.

        Args:
            target: a run, as `JOB@TIME` or a `RunKey`. A job, in the forms of `get`, stands for all its retrying runs.

        Raises:
            NotFound: the job or run does not exist.
            Refused: no such run waits for a retry. The message names the state and the command that helps.
        """
        return (yield from retrying(self.store, named(target)))

    @request
    def backfill(  # noqa: PLR0913 - keywords
        self,
        target: str | JobRef,
        start: datetime | date | str,
        end: datetime | date | str,
        *,
        per_second: float | None = None,
        unknown: bool = False,
        still_wanted: bool = False,
        dry_run: bool = False,
        progress: Callable[[Backfilled, int], object] | None = None,
    ) -> Plan[Backfilled]:
        """Runs the ticks that a schedule has missed, each under its original time.

            client.backfill("nightly-refresh", "2026-11-01", "2026-11-30", dry_run=True)

        It leaves out ticks that have succeeded, are alive or dead, have not been claimed yet, or that someone has cancelled or
        discarded. Rota commits after each batch of 1,000 ticks, and does not wait for the runs. If the backfill is interrupted, the
        same call continues with the rest.

        Args:
            target: the result of `submit`, or the id, name or job key of the schedule.
            start, end: the range, including both ends: aware datetimes, dates, or text. A date is that whole day in the
                schedule's zone.
            per_second: the rate at which the runs start. Default: all at once.
            unknown: also run ticks that have no record in the store. They may have run before.
            still_wanted: also run ticks that someone has cancelled or discarded.
            dry_run: change nothing, and return the gaps with their reasons.
            progress: a function that is called after each batch, with the result of the batch and the number of ticks in the
                range. If it raises an exception, the backfill stops.

        Raises:
            NotFound: the job does not exist or has no further tick.
            Refused: the job runs only once, or the range has unknown ticks without `unknown` or `dry_run`. Then nothing has changed.
            UsageError: the range is invalid or has more than 100,000 ticks, or the store cannot backfill.
        """
        how = Backfill(named(target), start, end, self.name, unknown=unknown, still_wanted=still_wanted, dry=dry_run)
        return (yield from backfilling(self.store, how, per_second, progress))

    @request
    def pause_queue(
        self, queue: str, *, by: str | None = None, reason: str | None = None, connection: object | None = None
    ) -> Plan[PauseResult]:
        """Pauses a queue, including jobs that are submitted later. No attempt starts after this call has returned.

        This pauses the limit `queue:NAME`, as `rota limits pause` does. Running attempts continue.

        Args:
            queue: the name of the queue.
            by: the name of the user who pauses it. Default: the name of this client.
            reason: the reason, as `rota status` shows it.
            connection: as for `set_limit`.
        """
        return (yield from pausing_queue(self.store, queue, Pause(self._by(by), reason, queue=True), connection))

    @request
    def resume_queue(
        self, queue: str, *, by: str | None = None, reason: str | None = None, connection: object | None = None
    ) -> Plan[PauseResult]:
        """Resumes a paused queue. Its late jobs run as after an outage. Takes the same arguments as `pause_queue`."""
        return (yield from pausing_queue(self.store, queue, Resume(self._by(by), reason, queue=True), connection))

    @request
    def apply(self, app: AnyApp, *, prune: bool | None = None, dry_run: bool = False) -> Plan[list[Applied]]:
        """Stores the schedules that an app declares with `app.schedule`, and removes its other ones, as `rota apply` does.

        Returns what has changed: for each schedule its `name`, `what` was done, and the differing fields `before` and `after`. It
        changes all schedules or none, never undoes a pause, and does not restart a schedule that has reached its `end` or
        `max_runs`. It does store a cancelled schedule again. It first stores the calendars of `app.calendar`, and reports each as
        `calendar NAME`. It never removes a calendar.

        Args:
            app: the app.
            prune: True removes schedules even if the app declares none at all. False removes no schedule.
            dry_run: change nothing, and return what would be done.

        Raises:
            Conflict: the name of a schedule belongs to another app or to a submitted schedule. Then nothing has changed.
            Refused: the app has stored schedules but declares none, and `prune` is not given.
        """
        return (yield from applying(self.store, app, self.name, prune=prune, dry_run=dry_run))

    @request
    def signal(
        self,
        target: str | JobRef | RunKey,
        name: str,
        value: Any = None,
        *,
        key: str | None = None,
        connection: object | None = None,
    ) -> Plan[Signalled]:
        """Sends a signal to a job, which receives it with `ctx.wait_for`. The store keeps a signal that comes before the wait.

            job = client.submit(refresh.call(), after("1h"))
            client.signal(job, "approved", True)

        Args:
            target: the job, in the forms of `get`. For a schedule, name one of its runs, as `JOB@TIME`.
            name: the name of the signal.
            value: a JSON value of at most 1 MiB, which the wait returns.
            key: a signal key. The job gets only one signal with it.
            connection: sends the signal in a transaction of yours, as for `submit`. The job gets it once you commit.

        Raises:
            UsageError: an argument is invalid.
            NotFound: the job or the run does not exist.
            Refused: the job has ended, is a schedule, or has 10,000 signals. A dead run keeps the signal for its redrive.
            Conflict: the signal key belongs to another signal of the job.
        """
        signal = new_signal(name, value, key, self.name)
        job, tick = yield from naming(self.store, str(target) if isinstance(target, RunKey) else named(target))
        send = send_signal(self.store, job, tick, signal)
        remedy = "send it again with the same signal key" if key else "`rota show` lists the signals of the job"
        run, connection = plans.calling_run(), plans.joining(self.store, connection)
        call = [str(named(target)), name, value]
        with run._signalling(self.store, send, call, connection) if run and not key else nullcontext(send) as send:  # noqa: SLF001
            sent: Signalled = (
                (yield from plans.signalling(send, remedy)) if connection is None else (yield connection, send)
            )
        return sent if key else sent._replace(duplicate=False)

    @request
    def approve(
        self, target: str | JobRef, approval: str, *, by: str | None = None, connection: object | None = None
    ) -> Plan[Decided]:
        """Approves one call of an agent's tool. The tool runs once all calls of the same model response have an answer.

        A decision is final, and it is safe to repeat it.

        Args:
            target: the job, in the forms of `get`.
            approval: the `id` of one of its `approvals`.
            by: the name to record with the decision. Default: the name of this client.
            connection: decides in a transaction of yours, as for `signal`. Commit it before the approval's time runs out.

        Raises:
            NotFound: the job does not exist, or has no such approval.
            Conflict: the call already has the opposite decision.
            Refused: the time of the approval has run out, or its job has ended.
        """
        given = Decision(approval, approved=True, by=self._by(by))
        return (yield from deciding(self.store, named(target), given, self.name, connection))

    @request
    def deny(
        self,
        target: str | JobRef,
        approval: str,
        reason: str | None = None,
        *,
        by: str | None = None,
        connection: object | None = None,
    ) -> Plan[Decided]:
        """Denies one call of an agent's tool. The model gets the `reason` instead of a result. Otherwise it is like `approve`."""
        given = Decision(approval, approved=False, by=self._by(by), reason=reason)
        return (yield from deciding(self.store, named(target), given, self.name, connection))

    @request
    def redrive(  # noqa: PLR0913 - the fields of the request
        self,
        *runs: str | RunKey | JobRef,
        everything: bool = False,
        members_of: str | JobRef | None = None,
        args: Mapping[str, Any] | None = None,
        set_arg: Mapping[str, Any] | None = None,
        from_step: str | None = None,
        still_wanted: bool = False,
        per_second: float | None = None,
        dry_run: bool = False,
        progress: Progress | None = None,
        **which: Unpack[Which],
    ) -> Plan[DeadResult]:
        """Runs dead runs again: either the named runs, or all runs that match the filters. With filters, the oldest death comes first.

            client.redrive(handler="send_invoice", error="timeout", per_second=10)

        A redriven run gets all its attempts again. `expires` counts from the redrive, unless the run has stored a step or a wait,
        after which it never expires. Rota commits after each batch of up to 500 runs. If a redrive with filters is interrupted,
        the same call continues with the rest.

        Args:
            runs: the runs to redrive, as `JOB@TIME`. A job stands for all its dead runs, and is refused with more than 500.
            everything: select all dead runs, without a filter.
            members_of: select the dead members of this job at all depths, instead of runs or filters.
            args: all new arguments for the runs, as for `update`. Rota warns if that drops a stored argument.
            set_arg: new values for some arguments, by name. The others stay. (`arg` is a filter here.)
            from_step: repeat this step, and those that began after the handler had got its outcome. Default:
                continue after the last step.
            still_wanted: also redrive the runs that Rota refuses because they may do work twice, or work that was undone.
                Pass this only after you have checked what the refusal names.
            per_second: the rate at which the runs start. Default: all at once.
            dry_run: change nothing, and return what would be done.
            progress: a function that is called after each batch, with the result of the batch and the total number of dead runs
                to read. If it raises an exception, the redrive stops.
            queue, handler, tenant, order_key: only runs with these values.
            backfilled, awaits: as for `runs`.
            job, arg: only runs of this job, or with these arguments, as for `jobs`.
            error: only runs with this text in their reason or errors.
            cause: only runs with this cause, as `rota dead --causes` prints it.
            since, until: only runs that died in this period. `until` also works together with the names of jobs.
            limit: the most runs to redrive.
            max_redrives: skip runs that were already redriven this many times.

        Raises:
            UsageError: the call has no runs, filter, `members_of` or `everything`, a filter is empty, or no handler accepts the new
                arguments.
        """
        chosen = yield from selecting(self.store, runs, which, everything=everything, members_of=members_of)
        how = how_to_redrive(
            self.name, by_name(args), per_second, by_name(set_arg), from_step, still_wanted=still_wanted
        )
        done = yield from redriving(self.store, chosen, how, progress=progress, dry_run=dry_run)
        _warn_if_dropped("the dry run of the redrive" if dry_run else "the redrive", sorted(done.dropped), "set_arg")
        return done

    @request
    def discard(
        self,
        *runs: str | RunKey | JobRef,
        everything: bool = False,
        members_of: str | JobRef | None = None,
        reason: str | None = None,
        dry_run: bool = False,
        progress: Progress | None = None,
        **which: Unpack[Which],
    ) -> Plan[DeadResult]:
        """Discards dead runs. They move to history with `reason` and the name of this client.

        Selects the runs in the same way as `redrive`, and takes the same `dry_run` and `progress`.
        """
        chosen = yield from selecting(self.store, runs, which, everything=everything, members_of=members_of)
        return (yield from discarding(self.store, chosen, self.name, reason, progress=progress, dry_run=dry_run))

    @request
    def erase(
        self, *, tenant: str, timeout: Duration = "60s", dry_run: bool = False, progress: EraseProgress | None = None
    ) -> Plan[Erased]:
        """Cancels the jobs of a tenant, waits for its running attempts, and deletes all that the store has of it.

            client.erase(tenant="acme")

        That includes history, dead runs, steps, streams, signals, logs, job keys, names, events, calendars, limits and the rights
        of AMQP users. No `on_cancel` or `on_dead` runs. A job of another tenant that needs the success of an unfinished or dead job
        is cancelled. If it reads the result of an erased job, it gets `ResultLost`.

        Rota commits in small batches, and keeps the tenant paused until the end. If an erase is interrupted, repeat it.

        Args:
            tenant: the tenant's name. A tenant's client can erase only its own tenant.
            timeout: the longest time to wait for the running attempts to stop.
            dry_run: change nothing, and return what the tenant has.
            progress: a function that gets a step and a number: "cancelling" or "deleting" with the jobs and runs of each batch,
                and "waiting" with the runs that are still running. If it raises an exception, the erase stops.

        Raises:
            TimedOut: an attempt has not stopped in time.
            Refused: an app declares a schedule for the tenant, a program keeps submitting jobs for it, or the caller is one of its jobs.
        """
        store = (self._parent or self).store  # an erase also unties the jobs of other tenants
        return (yield from erasing(store, tenant, self.name, timeout=timeout, dry_run=dry_run, progress=progress))
