"""The methods of both clients that list, show and wait for jobs and runs."""

from collections.abc import Iterable
from datetime import date, datetime
from typing import Any, Literal, Unpack

from rota.sched.client import plans
from rota.sched.client.base import Base, listing, request
from rota.sched.client.plans import Plan, named
lazy from rota.sched.base.ids import RunKey
lazy from rota.sched.client import lists, trends
lazy from rota.sched.client.approvals import Approvals
lazy from rota.sched.client.explain import Reason, explaining
lazy from rota.sched.client.lists import Listing
lazy from rota.sched.client.members import Members
lazy from rota.sched.client.next_ticks import coming_ticks
lazy from rota.sched.client.show import naming, showing
lazy from rota.sched.client.wait import waiting
lazy from rota.sched.handlers.handler import Handler
lazy from rota.sched.model.approvals import Approval
lazy from rota.sched.model.filters import JobKeywords, RunKeywords
lazy from rota.sched.model.job import JobRef
lazy from rota.sched.model.needs import BatchMember
lazy from rota.sched.model.retry_and_policy import Duration
lazy from rota.sched.model.states import Outcome, State
lazy from rota.sched.model.trends import HandlerFigures
lazy from rota.sched.store.status import StatusView
lazy from rota.sched.store.views import CauseRow, DayRow, EndedScheduleRow, JobRow, JobState, JobView, RunRow, Timeline


class ReadMethods(Base):
    """The requests that change nothing."""

    @request
    def get(self, target: str | JobRef) -> Plan[JobView]:
        """Returns a job with its live and dead runs, and its latest 20 ended ones.

        Args:
            target: the result of `submit`, the job's id, its name or its job key. `JOB@TIME` returns only that run.

        Raises:
            NotFound: the job does not exist.
        """
        job, tick = yield from naming(self.store, named(target))
        return (yield from showing(self.store, job, tick))

    @request
    def next_ticks(self, target: str | JobRef, count: int) -> Plan[list[datetime]]:
        """Returns the next ticks of a stored schedule, with its end, its runs left and its edits.

            client.next_ticks("nightly-refresh", 5)

        The ticks are aware datetimes in UTC, without jitter. The list is shorter if the schedule ends first, and empty if it has
        ended. A paused schedule answers as if you resumed it now. If a schedule has missed ticks, those that its `misfire`
        policy would run now come first, so they lie in the past. A job that runs once has one tick, until a scheduler claims it.

        Args:
            target: the result of `submit`, the job's id, its name or its job key.
            count: the number of ticks, from 1 to 1,000.

        Raises:
            UsageError: `count` is out of range, `target` is a run, or the stored schedule is invalid.
            NotFound: the job does not exist.
        """
        return (yield from coming_ticks(self.store, named(target), count))

    @listing
    def jobs(
        self,
        *,
        state: JobState | Literal["waiting", "due"] | None = None,
        limit: int | None = None,
        recent: bool = False,
        **which: Unpack[JobKeywords],
    ) -> Listing[JobRow]:
        """Lists the jobs that no scheduler has claimed yet, and the schedules that have not ended, as `rota jobs` does.

            for job in client.jobs(queue="mail", state="paused"):
                print(job["id"], job["next_run_at"])

        Without a limit, this reads any number of rows page by page, in no particular order. With `AsyncClient`, use `async for`.

        Args:
            state: only jobs in this state. "waiting" selects the jobs that wait behind others of their order key.
                "due" selects those whose time has come. "paused" also lists claimed jobs that are paused, but not those that only their queue holds up.
                Such a row has the `scheduled_for` of its run as its `created_at`.
            limit: read only this many rows. They then come by due time, or with `order_key` in the order of that line.
            recent: test only about 20,000 rows, usually those that are due first, to save time in a large store.
            queue, handler, tenant, order_key: only jobs with these values.
            job: only this job, by id, name or job key.
            arg: only jobs with these arguments, by name. They are compared as text, so "7" finds the number 7, too.
            search: only jobs with this text in their name, handler or tenant, or in a value at any depth of their arguments.
                Case does not matter. In arguments, a number must be whole: "1234" finds "ORD-1234", but not 12345.
            since, until: only jobs that were submitted in this period.

        Raises:
            UsageError: a filter is unknown, empty or invalid.
            NotFound: `job` does not exist. The iterator raises this.
        """
        return lists.of_jobs("job", which, state, limit, recent=recent)

    @listing
    def schedules(
        self,
        *,
        state: JobState | None = None,
        limit: int | None = None,
        recent: bool = False,
        **which: Unpack[JobKeywords],
    ) -> Listing[JobRow]:
        """Lists only the schedules among `jobs`, as `rota jobs --schedules` does. It takes the same arguments."""
        return lists.of_jobs("schedule", which, state, limit, recent=recent)

    @listing
    def ended_schedules(
        self,
        *,
        job: str | JobRef | None = None,
        queue: str | None = None,
        handler: str | None = None,
        tenant: str | None = None,
        limit: int | None = None,
    ) -> Listing[EndedScheduleRow]:
        """Lists the schedules that were cancelled or have had their last tick, the latest end first, as `rota jobs --ended` does.

        Rota keeps an ended schedule as long as it keeps one of its runs.

        Args:
            job, queue, handler, tenant: as for `jobs`.
            limit: list at most this many schedules.

        Raises:
            NotFound: `job` does not exist. The iterator raises this.
        """
        return lists.of_ended_schedules({"job": job, "queue": queue, "handler": handler, "tenant": tenant}, limit)

    @request
    def timeline(  # noqa: PLR0913 - the fields of the request
        self,
        *,
        tenant: str | None = None,
        job: str | JobRef | None = None,
        queue: str | None = None,
        handler: str | None = None,
        limit: int = 50,
        after: str | None = None,
    ) -> Plan[Timeline]:
        """Returns a page of a tenant's live, dead and ended runs, as `rota runs --all` does.

            page = client.timeline(tenant="acme", limit=20)
            for run in page.runs:
                print(run["scheduled_for"], run["schedule_name"], run["state"])

        The latest `scheduled_for` comes first. So a run keeps its place when its state changes, and no page repeats it.
        The cost of a page does not depend on other tenants. Large arguments may be left out: `get` returns them.

        Args:
            tenant: the tenant. Only the client of a tenant can leave it out.
            job, queue, handler: as for `jobs`.
            limit: the most runs in the page.
            after: the `after` of the previous page. It is a text that never expires, so a later request can bring it.

        Raises:
            UsageError: the tenant is missing, or an argument is invalid.
            NotFound: `job` does not exist.
        """
        which = {"tenant": tenant, "job": job, "queue": queue, "handler": handler}
        return (yield from lists.timeline(self.store, which, limit, after))

    @listing
    def runs(
        self,
        *,
        state: State | Outcome | None = None,
        history: bool = False,
        day: date | str | None = None,
        limit: int | None = None,
        recent: bool = False,
        **which: Unpack[RunKeywords],
    ) -> Listing[RunRow]:
        """Lists live runs, or ended ones, as `rota runs` does. It pages like `jobs`, takes its filters, and raises the same errors.

        Args:
            state: only runs in this state. An outcome, such as "succeeded" or "dead", lists runs that have ended in this way.
            history: list ended runs instead of live ones. Dead runs are not part of history.
            day: list the history of this day (UTC), such as "2026-11-30", as `rota export` does. The iterator raises NotFound if
                Rota does not keep that day, or deletes it meanwhile.
            limit: read only this many rows. The latest run then comes first, but sleeping runs come last.
            recent: test only about 20,000 runs, usually the latest, or the latest before `until`. If the search has stopped
                before it had `limit` ended or dead runs, `searched_since` of the iterator is the earliest time that it covered.
            error: only runs with this text in their stored reason, their errors or their backfill note. Case does not matter.
            backfilled: True selects only the runs of backfills, and False only the others.
            awaits: only runs with a wait that this signal would end now. A dead or ended run is judged at its end.
            cause: only dead runs with this cause, as `rota dead --causes` prints it.
            since, until: only runs that a scheduler claimed in this period, or for ended runs, that ended in it. For a sleeping
                run, the begin of its latest attempt counts.
        """
        return lists.of_runs(which, state, limit, history=history, day=day, recent=recent)

    @listing
    def dead(self, *, limit: int | None = None, recent: bool = False, **which: Unpack[RunKeywords]) -> Listing[RunRow]:
        """Lists dead runs, as `rota dead` does. This is the same as `runs(state="dead")`."""
        return lists.of_runs(which, "dead", limit, recent=recent)

    @listing
    def causes(self, *, limit: int | None = None, **which: Unpack[RunKeywords]) -> Listing[CauseRow]:
        """Groups the latest 20,000 dead runs by queue, handler and cause, as `rota dead --causes` does.

        The cause of the latest death comes first. It takes the filters of `runs`, and returns at most `limit` causes. If there are
        older dead runs, `searched_since` of the iterator is the earliest time that it covered. Pass it as `until` to go on.
        """
        return lists.of_causes(which, limit)

    @listing
    def members(self, target: str | JobRef, *, state: str | None = None, deep: bool = False) -> Listing[BatchMember]:
        """Lists the jobs that a job needs, in the order of `needs`, and those that it has called, as `rota members` does. It pages like `jobs`.

        Rota keeps this list as long as it keeps the job or its history. While the job waits, `get(...).needs` counts
        its members by state.

        Args:
            target: the result of `submit`, or the id or job key of the job.
            state: only members in this state, such as "dead".
            deep: also list their members and children, at all depths and each once.

        Raises:
            NotFound: the job does not exist. The iterator raises this.
        """
        return Members(target, state, deep=deep)

    @listing
    def approvals(
        self,
        *,
        job: str | JobRef | None = None,
        queue: str | None = None,
        handler: str | None = None,
        tenant: str | None = None,
        limit: int | None = None,
    ) -> Listing[Approval]:
        """Lists the tool calls of agents that wait for an approval, as `rota approvals` does. It pages like `jobs`.

            for approval in client.approvals():
                print(approval.job_id, approval.id, approval.tool, approval.args)

        A call leaves the list as soon as it has a decision or its time has run out, and while its run is dead.

        Args:
            job, queue, handler, tenant: as for `jobs`.
            limit: list at most this many calls.

        Raises:
            NotFound: `job` does not exist. The iterator raises this.
        """
        return Approvals({"job": named(job), "queue": queue, "handler": handler, "tenant": tenant}, limit)

    @request
    def last_runs(self, jobs: Iterable[str | JobRef], limit: int = 20) -> Plan[dict[str, list[RunRow]]]:
        """Returns the runs that have ended or died last, for each of several jobs by its id. Of these, the latest tick comes first.

        Large arguments may be left out.

            past = client.last_runs(job["id"] for job in client.schedules(queue="mail"))

        Args:
            jobs: the full ids of the jobs.
            limit: the most runs of each job.
        """
        return (yield from lists.last_runs(self.store, jobs, limit))

    @request
    def history_days(self) -> Plan[list[DayRow]]:
        """Returns the days of history that Rota keeps, the oldest first, as `rota export --list` does."""
        return (yield from lists.history_days(self.store))

    @request
    def status(self) -> Plan[StatusView]:
        """Returns the status of jobs, runs, schedulers, workers and queues, as `rota status` shows it."""
        return (yield from plans.single(self.store.status()))

    @request
    def handler_figures(self) -> Plan[list[HandlerFigures]]:
        """Returns each handler's rate, failures and durations in the last hour and day, as the console's screen Handlers shows them.

            slow = [row["handler"] for row in client.handler_figures() if "slower" in row["changes"]]

        Handlers that have changed come first. Workers count the figures, so this reads no history.
        """
        return (yield from trends.counted(self.store))()

    @request
    def wait(
        self,
        target: str | JobRef | RunKey,
        timeout: Duration | None = None,
        *,
        handler: Handler[..., Any] | None = None,
    ) -> Plan[Any]:
        """Waits until a run has ended, and returns its result: the handler's return value, or what it passed to `ctx.result`.

        If `wait` knows the handler, and the result fits its return annotation, the result has that type. Otherwise it is JSON.

        On Postgres, a second connection is notified of the end at once, for up to 64 jobs of a client. `wait` also
        polls the store: after 20 ms, and then less often, down to once a second. Polling finds the end on other stores,
        behind a connection pooler without ROTA_STORE_DIRECT, and if the transaction that ends the run was already open
        when `wait` began. `wait` continues after an outage of the store. A dead run raises RunFailed at once. If you
        redrive the run, call `wait` again.

        Args:
            target: the result of `submit`, or the id or job key of a job that runs once. For a schedule, its next run or an earlier one, as
                `JOB@TIME`.
            timeout: the longest time to wait. Default: no limit. If the store does not answer, a request can take
                longer, up to the timeout of this client.
            handler: the job's handler. The result of `submit` already knows it.

        Raises:
            RunFailed: the run is dead, or was cancelled, skipped or discarded, or has expired. `outcome` and `reason` say why.
            ResultLost: a worker of Rota 0.6 or earlier has let the run succeed without its result.
            TimedOut: the run has not ended in time. This is also a `TimeoutError`. The message says what the run waits for.
            UsageError: the job is a schedule, and you have not named a run.
            NotFound: the job does not exist. A job that you submitted with `connection` exists after your commit.
        """
        return (yield from waiting(self.store, target, timeout, handler, self._ends.get()))

    @request
    def explain(self, target: str | JobRef) -> Plan[list[Reason]]:
        """Explains why a job has not run, or what happened to it.

            for reason in client.explain("nightly-refresh"):
                print(reason.text, reason.remedy)

        The reason that matters most comes first. Each has a `code` for scripts, a `text`, and as `remedy` the command that helps,
        if there is one.

        Args:
            target: the result of `submit`, the job's id, its name or its job key. `JOB@TIME` explains only that run.

        Raises:
            NotFound: the job does not exist. A full id always gets an explanation.
        """
        return (yield from explaining(self.store, named(target)))
