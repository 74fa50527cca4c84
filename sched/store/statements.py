"""The statements that a store provides for the rules in `common`. Each is a part of a transaction."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from datetime import datetime
from typing import Any, Protocol

lazy from rota.sched.base.errors import NotFound, Refused
lazy from rota.sched.base.ids import IdRange, RunKey
lazy from rota.sched.model.access import Sender
lazy from rota.sched.model.children import ChildCall
lazy from rota.sched.model.dead import DeadFilter, DeadRow
lazy from rota.sched.model.edits import Cancel, Cancelled, Paused
lazy from rota.sched.model.job import JobRef, NewJob
lazy from rota.sched.model.limits import StoredLimit
lazy from rota.sched.model.limits.admission import HeldGroup, Slot
lazy from rota.sched.model.limits.held_runs import HeldRun
lazy from rota.sched.model.limits.rates_at_start import LatestStart
lazy from rota.sched.model.names import Announced, Clash, HandlerRow
lazy from rota.sched.model.needs import Branch, Edge, Failure, OpenEdge
lazy from rota.sched.model.order import First, LineEntry
lazy from rota.sched.model.overdue import Expected
lazy from rota.sched.model.planning import TickPlan
lazy from rota.sched.model.steps import NewSignal, Step, Unread, Verdict
lazy from rota.sched.model.urgent import Kind, Rooms, UrgentLane
lazy from rota.sched.store.common.changes.statements import StoredJob, Target
lazy from rota.sched.store.common.limits.renew_gates import Progress
lazy from rota.sched.store.common.needs.waiters import Counted, EdgeKey
lazy from rota.sched.store.common.overdue import Expecting
lazy from rota.sched.store.common.recompute_cursors import Cursor
lazy from rota.sched.store.table_names import Table
lazy from rota.sched.store.transaction import Queries, Query, Transaction
lazy from rota.sched.store.views import Filter, Row, RowKind


class Statements(Protocol):
    """The small operations on the database, by the rule that needs them."""

    prefix: str
    """The beginning of each table's name in SQL."""

    # For changes of jobs (`common/changes`).

    def cancel(self, job_id: str, tick: str | None, change: Cancel) -> Queries[Cancelled]:
        """Cancels a job, or one of its runs.

        Runs that have not begun end at once and get a row in history. Running runs get no further attempt, and a stop request
        if `change.running` is set.
        """

    def lock_idle(self, targets: Sequence[Target]) -> Queries[set[Target]]:
        """Locks and returns the runs that are not running, and the jobs without a live run. Skips locked ones."""

    def end_idle(self, targets: Sequence[Target], why: str) -> Queries[None]:
        """Moves targets that `lock_idle` has returned to history, as cancelled."""

    def lock_job(self, job_id: str, sender: Sender | None) -> Queries[StoredJob | None]:
        """Locks the row of a job that has not ended. Waits for a scheduler that is turning the job into a run.

        Returns None if there is no such row, or if the AMQP user `sender` may not change the job.
        """

    def redefine(self, job_id: str, columns: Mapping[str, Any]) -> Queries[None]:
        """Changes the row of a locked job, and creates its queue if necessary.

        The job is no longer paused if a scheduler had paused it. If its queue changes, its due time becomes now at the
        earliest. Schedulers read each queue forward by due time, and could miss a job that appears behind them.

        A job without a due time gets none. A schedule no longer waits for the end of its run.
        """

    def settle_ticks(self, job_id: str, plan: TickPlan, ready: Mapping[datetime, datetime]) -> Queries[None]:
        """Runs or skips the scheduled times (ticks) that were due before a change, as `plan` says.

        ready: for each tick that gets a run, the time at which a scheduler may publish that run.
        """

    def add_run(self, job_id: str, at: datetime) -> Queries[None]:
        """Adds a run that is scheduled for `at`, the current time. Schedulers publish it at once."""

    def note(self, job_id: str, entry: Mapping[str, Any], kept: int) -> Queries[None]:
        """Adds an entry to the job's record of changes, which keeps the latest `kept`."""

    def wake(self, job_id: str, *, at_once: bool) -> Queries[None]:
        """Wakes a scheduler for a changed job. Without `at_once`, only if it would sleep past the job's due time."""

    def lock_pause(self, name: str, *, queue: bool) -> Queries[tuple[datetime, Paused] | None]:
        """Locks a queue or job. Returns the store's time, and whether it is paused. None if it does not exist."""

    def write_pause(self, name: str, state: Paused, *, queue: bool) -> Queries[None]:
        """Pauses or resumes a queue or job. A resumed job is due now at the earliest.

        For a queue, it only sets the flag. `write_limits` has stored the pause before, as that of the limit `queue:NAME`.
        """

    def unsubmittable(self, jobs: Sequence[tuple[str, str, str, str | None]]) -> Queries[dict[int, Refused]]:
        """Finds the jobs (user, handler, queue, tenant) that AMQP users may not submit, or whose queue is unknown. Returns the reasons by index."""

    def known_handlers(self, names: Sequence[str] | None) -> Queries[dict[str, HandlerRow]]:
        """Looks up announced handlers by short or full name. None returns all."""

    def no_such_queue(self, name: str) -> Queries[NotFound]:
        """The error for an unknown queue. It suggests similar names."""

    # For calls (`common/children.py`).

    def is_stopped(self, key: RunKey) -> Queries[bool]:
        """Whether a run gets no further attempt, because it was cancelled or its job was replaced."""

    # For `find_job` (`common/find_job.py`).

    def jobs_named(self, name: str, tenant: str | None = None) -> Queries[Mapping[str, str]]:
        """The ids of the jobs with this name, each with its tenant. The empty text stands for no tenant.

        tenant: only this one. None searches all.
        """

    def jobs_with_key(self, key: str, scope: str = "", tenant: str | None = None) -> Queries[Mapping[str, str]]:
        """Like `jobs_named`, for the jobs that have this job key, or else for the ended schedules with this name.

        The keys that clients and the command line submit have the empty scope.
        """

    def jobs_between(self, span: IdRange) -> Queries[Sequence[str]]:
        """Up to five ids of jobs in this range, in order. Also finds jobs that have ended, by their runs."""

    def tenant_of(self, job_id: str) -> Queries[str | None]:
        """The tenant of a job, also of one that has ended. None if it has none, or if the job is unknown."""

    def jobs_of_tenant(self, ids: Sequence[str], tenant: str) -> Queries[Sequence[str]]:
        """The ids among these whose jobs belong to a tenant, also if they have ended."""

    def permitted(self, sender: Sender | None, job_id: str) -> Queries[bool]:
        """Whether the sender has the required rights on a job or on any of its remaining runs."""

    # For held runs (`common/limits/admission.py`).

    def known_limits(self) -> Queries[dict[str, StoredLimit]]:
        """All limits by name."""

    def occupied(self) -> Queries[list[Slot]]:
        """The runs that use up room in their limits, because they are published or running. Counted by group."""

    def latest_starts(self, scopes: Collection[str]) -> Queries[dict[str, tuple[float, float]]]:
        """The Unix time and the cost of the latest start in each scope: a rate limit, or one key of it (`rates_at_start.py`).

        Leaves out future times.
        """

    def lock_starts(self, scopes: Sequence[str]) -> Queries[None]:
        """Keeps others from recording a start in these scopes until the commit, also in those that have none yet."""

    def write_starts(self, starts: Sequence[LatestStart]) -> Queries[None]:
        """Replaces the latest starts of locked scopes."""

    def cost_arguments(
        self, gates: Sequence[str], most: int | None, priority: int
    ) -> Queries[list[tuple[str, str, str | None]]]:
        """The gates, handler and arguments (JSON text, with at least the numbers) of runs with these gates.

        These are the first `most` held runs of this priority in each group, by their due time. With None, they are all
        published runs that no worker has begun.
        """

    def free_jobs(self, ids: Sequence[str]) -> Queries[set[str]]:
        """Locks jobs, so that no scheduler creates a further run of them meanwhile.

        Returns those that have no run that is published or has begun. If such a run is held, only that run may go on,
        so the result has its limit group in place of its job.
        """

    def held_groups(self, most: int) -> Queries[list[HeldGroup]]:
        """All groups of held runs, each counted up to `most`. Only this statement also finds those that a pause holds."""

    def ahead(self, limit_group: str, due_at: str, most: int, priority: int) -> Queries[int]:
        """The number of held runs with the same limits and priority that were due before this time, up to `most`."""

    # For handlers (`BaseStore.announce`).

    def write_handlers(self, handlers: Sequence[HandlerRow], queues: Sequence[str]) -> Queries[None]:
        """Stores handlers, creates their queues, and records that the handlers' apps serve `queues`."""

    def clashes_now(self) -> Queries[list[Clash]]:
        """Handler names that several apps use at present."""

    # For the limits that workers declare (`common/limits/declarations.py`).

    def announced(self, names: Sequence[str] | None) -> Queries[list[Announced]]:
        """The rows of the handlers with these short names, or of all handlers."""

    def write_declarations_of(self, row: Announced) -> Queries[None]:
        """Stores the options and the declarations of a handler."""

    def live_workers(self) -> Queries[list[int]]:
        """The ids of the live workers."""

    # For the search for runs whose limits have room (`common/limits/next_starts.py`).

    def held_between(self, low: str, high: str, most: int) -> Queries[list[str]]:
        """The gates of the first `most` groups that sort strictly between `low` and `high`, by code point."""

    def held_in(self, gates: Sequence[str], most: int) -> Queries[list[HeldGroup]]:
        """The groups with these gates, one for each priority, counted up to `most`."""

    # For urgent jobs (`sched/model/urgent.py`).

    def urgent_lanes(self) -> Queries[list[tuple[Kind, UrgentLane]]]:
        """The urgent lanes in which something is due, each with its kind."""

    def urgent_rooms(self, lanes: Collection[UrgentLane]) -> Queries[Rooms]:
        """The room in these lanes. Leaves out those of paused queues."""

    def urgent_groups(self, after: Mapping[int, str], most: int) -> Queries[list[tuple[int, str]]]:
        """For each of these priorities, the first `most` gates after the given ones that hold a run of that priority."""

    # For changes to held runs (`common/limits/held.py`).

    def rows(self, kind: RowKind, which: Filter) -> Queries[list[Row]]:
        """Lists jobs or runs as `find` does. The filter's `job` is a full id."""

    # For pauses (`common/limits/pauses.py`).

    def withdraw_groups(self, name: str, gates: Sequence[str]) -> Queries[None]:
        """Invalidates the messages of published runs of the limit `name`, so that their limits are checked again.

        It selects the runs whose limit group is one of `gates`. Runs that have begun continue.
        """

    # For changes of limits (`common/limits/renew_gates.py`).

    def clock(self) -> Queries[datetime]:
        """The store's time."""

    def lock_limits(self) -> Queries[datetime]:
        """Waits until no other transaction changes limits or starts held runs. Returns the store's time."""

    def write_limits(self, limits: Mapping[str, StoredLimit]) -> Queries[None]:
        """Stores limits. Deletes those that nothing uses any more."""

    def withdraw(self, name: str | None) -> Queries[None]:
        """Invalidates the messages of published runs, so that their limits are checked again.

        This affects the runs of the limit `name`, and the runs that were published before a limit applied to them. A
        run that a worker has already begun continues, and counts towards its limits from now on.
        """

    def keep_starts(self, seconds: float) -> Queries[None]:
        """Keeps each latest start (`rates_at_start.py`) until it is at least this old, because a rate may have become slower."""

    def named_limits(self, names: Collection[str]) -> Queries[dict[str, StoredLimit]]:
        """The limits with these names, as far as they exist."""

    def renewal(self) -> Queries[Progress | None]:
        """The progress of the pass. None if all gates are up to date."""

    def note_renewal(self, progress: Progress | None) -> Queries[None]:
        """Stores the progress of the pass."""

    def renew_gates(self, after: Sequence[str] | None, most: int) -> Queries[Progress]:
        """Renews the gates of the held runs among the next `most` runs, ordered by job id and scheduled time.

        A run that has no limits left returns to the schedulers, which publish it.

        In the result, `after` is None at the end of the runs. `again` is True if a locked run was skipped.
        """

    def outdated(self, take: Mapping[HeldGroup, int]) -> Queries[set[str]]:
        """Finds the limit groups in which one of the oldest held runs has outdated gates.

        Returns the stored gates of these groups. `take` has the number of runs to check in each group.
        """

    # For the edges between waiters and their members (`common/needs/graph.py`).

    def edges_to(self, members: Sequence[str]) -> Queries[list[Edge]]:
        """The edges of these members, open or not."""

    def own_members(self, waiters: Sequence[str], most: int) -> Queries[list[str]]:
        """The members that were stored only for these waiters (`Edge.own`), and whose edge is open or says `dead`.

        The store may stop at `most` members for each waiter.
        """

    def cancelled_among(self, ids: Sequence[str]) -> Queries[set[str]]:
        """The cancelled jobs among `ids`."""

    def note_members_paused(self, waiter: str) -> Queries[None]:
        """Notes on a locked, paused waiter that its members are paused with it.

        The next pause or resume of the waiter (`write_pause`) removes the note.
        """

    def paused_waiters(self, ids: Sequence[str]) -> Queries[dict[str, bool]]:
        """The paused jobs among `ids`, each with whether all its members are paused with it (`note_members_paused`)."""

    def lock_waiters(self, ids: Sequence[str]) -> Queries[dict[str, bool]]:
        """Locks the jobs that still wait for members. Returns for each job whether it still waits.

        The result leaves out the jobs that another transaction has locked. For the id of a call (`children.py`), this
        locks the parent, and the call waits for as long as that has not ended.
        """

    def note_ends(self, edges: Sequence[OpenEdge]) -> Queries[tuple[int, list[Failure]]]:
        """Copies outcome, reason and result of members to their edges.

        Returns how many edges it has closed, and the members that did not succeed although their waiter requires it.
        """

    def reopen(self, waiters: Sequence[str]) -> Queries[set[str]]:
        """Reopens the edges that record a member as dead, if that member has since been redriven or discarded.

        Returns the waiters of these edges.
        """

    def give_up(self, reasons: Mapping[str, str]) -> Queries[None]:
        """Cancels locked waiters. `reasons` has the reason for each, by id."""

    # For `with_members` (`common/needs/submit.py`).

    def submit(
        self, jobs: Sequence[NewJob], *, repeated: bool = False, own_transaction: bool = True
    ) -> Transaction[list[JobRef | Refused]]:
        """Stores jobs, as in `Requests`. A waiter gets no due time, so that it does not run yet."""

    def with_edges(self, waiters: Sequence[str]) -> Queries[set[str]]:
        """The jobs among `waiters` that already have edges to members."""

    def unfit(self, ids: Sequence[str]) -> Queries[dict[str, str]]:
        """The ids that cannot be members, because they name no one-off job.

        The value of each is `schedule`, or UNKNOWN if the store has no such job.
        """

    def lock_edges(self) -> Queries[None]:
        """Serializes the transactions that call this method, so that two of them cannot close a cycle between them.

        Fails if another of them has committed since this transaction's snapshot.
        """

    def add_edges(self, edges: Sequence[Edge]) -> Queries[None]:
        """Stores edges, and notifies the schedulers, with the ids of the waiters."""

    # For waiters (`common/needs/waiters.py`).

    def waiting_for(self, members: Sequence[str]) -> Queries[list[str]]:
        """The waiters that have an open edge to one of these jobs."""

    def first_open(self, waiters: Sequence[str], each: int) -> Queries[list[OpenEdge]]:
        """The first open edges of each waiter."""

    def open_after(self, after: EdgeKey | None, most: int) -> Queries[list[OpenEdge]]:
        """The open edges that follow the key `after`, in order. With None, those of the newest waiters."""

    def note_first(self, waiter: str, most: int) -> Queries[tuple[int, list[Failure]]]:
        """Records the outcomes of the ended members among a waiter's first `most` open edges, as `note_ends` does.

        It may skip rare cases, such as dead members. A later `note_ends` records those.
        """

    def still_open(self, waiters: Sequence[str]) -> Queries[set[str]]:
        """The waiters among these that still have an open edge."""

    def note_blocked(self, edges: Sequence[OpenEdge], reason: str) -> Queries[None]:
        """Marks open edges as dead. Their members have not died, but wait for a dead job."""

    def release(self, waiters: Sequence[str]) -> Queries[None]:
        """Makes locked waiters ordinary jobs, which are due now or at their own time."""

    def member_rows(self, after: EdgeKey, most: int, *, results: bool) -> Queries[list[Any]]:
        """The members of a waiter that follow a key: place, id, state, reason, and the result as JSON text."""

    def member_states(self, waiter: str, named: int) -> Queries[dict[str, tuple[int, list[str]]]]:
        """For each state, the number of a waiter's members, and the ids of the first `named`."""

    def states_of_all(self, waiters: Sequence[str], named: int) -> Queries[Counted]:
        """Like `member_states`, for several waiters. A member that they share counts once."""

    def branches(self, waiter: str) -> Queries[list[Branch]]:
        """The edges below a waiter, at all depths, whose members are waiters themselves.

        The search follows only edges that are open or record a death, and those whose member was submitted only for its
        waiter (`own`) or added with `ctx.add_members`. So the finished steps of a long chain cost nothing.
        """

    def await_end(self, job_id: str) -> Queries[None]:
        """Waits for a transaction that is ending a run of this job, or is storing its children."""

    def unchecked(self, seconds: float, most: int) -> Queries[list[str]]:
        """Up to `most` waiters that housekeeping has not checked for `seconds`."""

    def checked(self, waiters: Sequence[str]) -> Queries[None]:
        """Records that housekeeping has checked these waiters."""

    def drop_edges(self, waiters: Sequence[str], most: int) -> Queries[None]:
        """Deletes about `most` edges of these waiters.

        The first edge of each waiter is deleted last, because `unchecked` finds the waiter by that edge.
        """

    # For `take_over` (`common/on_conflict.py`).

    def lock_key(self, job: NewJob) -> Queries[str | None]:
        """Locks the key of a new job.

        Returns the id of the job that has the key, even if the key has expired. None if it is free.
        """

    def free_key(self, job: NewJob) -> Queries[None]:
        """Frees the locked key of a new job."""

    def has_future(self, job_id: str) -> Queries[bool]:
        """Whether a job has not ended: it is scheduled, or has a live run."""

    def is_there(self, job_id: str) -> Queries[bool]:
        """Whether a job has not ended, or has a dead run."""

    def note_replaced(self, job_id: str, replacement: str) -> Queries[None]:
        """Records that a job is replaced. The record lasts while `is_there` is true for the job."""

    def note_runner(self, job: NewJob, runner: str) -> Queries[None]:
        """Records the runner of a new job's key. The record lasts while `is_there` is true for the runner."""

    def runner(self, job: NewJob) -> Queries[str | None]:
        """The latest runner of a new job's key, if it has one."""

    # For order keys (`common/order.py`).

    swept_line: str
    """The order key after which this process continues its next sweep."""

    def line_entries_of(self, ids: Sequence[str]) -> Queries[list[LineEntry]]:
        """As in `OrderKeys`."""

    def lock_lines(self, added: Mapping[str, int]) -> Queries[dict[str, int]]:
        """Locks lines in the order of their keys, and adds these numbers to their last positions. Returns the new last positions."""

    def add_line_entries(self, places: Sequence[LineEntry], *, redriven: bool = False) -> Queries[None]:
        """Stores entries, and notes their lines. Skips jobs that have no row in `job`, or that already have an entry.

        redriven: each job has a run instead of a row in `job`. That run then waits until it is first in its line.
        """

    def revive_places(self, ids: Sequence[str]) -> Queries[set[str]]:
        """Clears the mark `died` (see `leave_lines`) of these redriven jobs.

        Returns the jobs that still have an entry.
        """

    def lock_first_waiter(self, key: str) -> Queries[int | None]:
        """Locks the first job in a line that still waits for its `needs`. Returns its position, or None."""

    def leave_lines(self, ids: Sequence[str], *, dead: bool) -> Queries[None]:
        """Deletes the entries of ended jobs.

        `dead` says that the jobs have failed for good. The entry of such a job stays, is marked as `died`, and blocks
        its line, unless the job has the option `release_on_dead`, or was cancelled or replaced.
        """

    def note_lines(self, keys: Collection[str]) -> Queries[None]:
        """Adds a note for each of these lines, so that a scheduler makes its first job due after the commit."""

    def lines_after(self, key: str, most: int) -> Queries[list[str]]:
        """The keys of the next lines, in order."""

    def first_jobs(self, keys: Collection[str]) -> Queries[list[First]]:
        """The first job of each line. Its state must be read in one statement, because a job moves between tables."""

    def drop_lines(self, lasts: Mapping[str, int]) -> Queries[None]:
        """Deletes the empty lines that still have these last positions. Skips those that a submit has locked."""

    def count_places(self, key: str, above: int, below: int) -> Queries[tuple[int, int, int]]:
        """The number of entries between two positions, up to COUNTED + 1, and their lowest and highest position."""

    def dead_line_entries(self, most: int) -> Queries[list[tuple[LineEntry, int]]]:
        """Some entries of dead jobs, each with the last position of its line."""

    # For `find_overdue` (`common/overdue.py`).

    def lock_expected(self) -> Queries[tuple[str, str]]:
        """Waits until no other scheduler checks for overdue schedules.

        Returns the store's time, and the time of the last housekeeping.
        """

    def expecting(self, after: str, now: str) -> Queries[list[Expecting]]:
        """All schedules that have an `expect`, or had one at the last check. Searches for successes from `after` to `now`."""

    def write_expected(self, found: Mapping[str, Expected | None]) -> Queries[None]:
        """Stores the new results by job id. Deletes those that are None."""

    def add_overdue_events(self, reasons: Mapping[str, str]) -> Queries[None]:
        """Adds an event for each schedule that has become overdue, with the reason, by job id."""

    # For deadlines (`common/late_runs.py`). The store also adds the watch of each new job that has one (`common/watches.py`).

    ends_apart: bool
    """Whether dead and ended runs are in the tables `dead` and `history`, and not in `run`."""

    def skipping_locked(self, *, shared: bool = False) -> str:
        """The end of a select that locks its rows, and skips the locked ones. If `shared`, it need only skip rows that are being deleted."""

    def policy_field(self, name: str) -> str:
        """SQL for a field of the column `policy`, as a number or as JSON text. It is null if the field is missing."""

    def numbers(self, count: int) -> Queries[list[int]]:
        """The numbers for new events."""

    # For redrives and discards (`common/redrive.py`).

    def count_dead(self, which: DeadFilter) -> Queries[tuple[datetime, int]]:
        """The store's time, and the number of dead runs that the filter selects.

        Ignores the filter's conditions on errors (`error` and `cause`).
        """

    def next_dead(self, which: DeadFilter) -> Queries[Sequence[DeadRow]]:
        """The next dead runs that the filter selects, by time of death.

        The filter's conditions on errors (`error` and `cause`) exclude no rows. They only set `DeadRow.matches`.
        """

    def named_dead(self, keys: Sequence[RunKey], which: DeadFilter) -> Queries[Sequence[DeadRow]]:
        """The runs among `keys` that are dead, and that the filter's sender may redrive, by time of death."""

    def place_of(self, key: RunKey) -> Queries[str | None]:
        """The state of a live run, as lists show it, or the outcome of an ended one. None if there is no such run."""

    def has_queue(self, name: str) -> Queries[bool]:
        """Whether a queue exists."""

    # For start signals (`common/start_signals.py`).

    def read_key(self, job: NewJob) -> Queries[tuple[str, str] | None]:
        """The job and the request that a locked key has. None if the key is free or has expired."""

    def write_key(self, job: NewJob) -> Queries[None]:
        """Gives a locked key to a job."""

    def read_receipt(self, run: RunKey, key: str) -> Queries[str | None]:
        """The value of one of a run's receipts (`run_receipts.py`)."""

    def keep_receipts(self, run: RunKey, values: Mapping[str, str], *, replace: bool) -> Queries[dict[str, str]]:
        """Locks receipts of a run, and stores the missing ones, or all with `replace`. Returns their values by key."""

    def key_is_locked(self, job: NewJob) -> Queries[bool]:
        """Whether another transaction has locked the key of a job."""

    def pass_signals(
        self, job_id: str, successor: str | None, *, after: str = "", founders: bool = False
    ) -> Queries[None]:
        """Gives a job's unread start signals to another job. Those that stay no longer follow the key.

        after: only those that were sent after this time.
        founders: the other job was started for them.
        """

    def wake_run(self, job_id: str) -> Queries[None]:
        """Locks the run of a job, and wakes it if it sleeps."""

    def signalled_jobs(self, after: str | None, most: int) -> Queries[list[tuple[str, str, int]]]:
        """The jobs of the next `most` unread start signals, by id. Each has its state, and the number of these signals.

        The state is `busy` if the job is due or running, `idle` if it waits for anything else, and `ended` or dead.
        """

    def lock_unbegun(self, job_id: str) -> Queries[Any]:
        """Locks the run of a job, if it has never begun and has no order key. Returns it as `debounce.Unbegun`, or None."""

    def rewrite(self, job_id: str, at: str | None, args: str, policy: str | None) -> Queries[None]:
        """Changes the arguments and the column `policy` of a locked job, or of its run that is scheduled for `at`."""

    # For steps and signals (`common/steps.py`).

    def lock_attempt(self, key: RunKey, fence: int) -> Queries[str | None]:
        """Locks a run, and returns the store's time. None unless the attempt that `fence` identifies is running."""

    def write_wait(self, key: RunKey, step: Step, *, renews: bool) -> Queries[None]:
        """Stores a wait, a call or a timer, and replaces any row of the same name.

        If a wait or call has ended, this resets the run's attempts, count of lost workers and expiry, as any finished
        step does. With `renews`, it also sets the run's due time to now. That restarts the period in which the run may
        be retried (`retry_for`).
        """

    def add_waits(self, key: RunKey, steps: Sequence[Step]) -> Queries[None]:
        """Stores new waits or calls that have not ended. Fails if one of them has a row."""

    def clear_expiry(self, key: RunKey) -> Queries[None]:
        """Keeps a locked run from expiring, because it has stored calls."""

    def first_signals(self, key: RunKey, most: Mapping[str, int]) -> Queries[list[tuple[str, str]]]:
        """The names and times of a run's unread signals, oldest first. Of each name in `most`, it may leave out all after that many."""

    def has_signals(self, key: RunKey) -> Queries[bool]:
        """Whether a run has any signal, taken or not."""

    def move_signals(self, key: RunKey, successor: str) -> Queries[None]:
        """Gives the signals that a run has not taken to another job, except those whose keys that job already has.

        That job also gets copies of the latest taken signals (KEPT_KEYS), marked as EARLIER, so that it knows their keys.
        """

    def take_signal(self, key: RunKey, wait: Step) -> Queries[tuple[str, str] | None]:
        """Marks the oldest signal that matches a wait, and was sent before its deadline, as taken.

        Returns the signal's name and value.
        """

    def add_signal(self, job_id: str, tick: str | None, signal: NewSignal) -> Queries[Verdict]:
        """Stores a signal. If a sleeping run waits for it, wakes that run, at the commit at the latest."""

    def latest_steps(self, job_id: str, ticks: Sequence[str], skip: int = 0) -> Queries[tuple[list[Row], list[Row]]]:
        """The latest steps of the runs that are scheduled for `ticks`, and the latest signals of their job.

        Each list has at most 100 rows (SHOWN), the oldest first. A large result or value is None, and the column
        `bytes` has its size. Each list leaves out its latest `skip` rows.
        """

    def forget_steps(self, key: RunKey, names: Sequence[str], *, give_back: bool) -> Queries[None]:
        """Deletes steps with the signals that they have taken. With `give_back`, other waits can take those instead.

        A start signal is always given back, because its receipt would keep its sender from sending it again.
        """

    # Statements that pause and update held runs (`sched/store/common/limits/held.py`).

    def lock_pending(self, job_id: str) -> Queries[list[str]]:
        """Locks the live runs of a job that are not running, and returns their ticks.

        Waits for a node that is starting them.
        """

    def unclaim(self, job_id: str, tick: str) -> Queries[None]:
        """Turns a locked run into a one-off job with the same id, tick and due time."""

    def write_held(self, job_id: str, runs: Sequence[HeldRun]) -> Queries[None]:
        """Makes locked runs wait for the resume of their job, or hands them back to the schedulers (`again`)."""

    def note_pause(self, job_id: str, who: tuple[str, str, str | None] | None) -> Queries[bool]:
        """Records a pause on the live runs of a job that no longer has a row in `job`. Returns whether any run changed.

        who: the user, the time and the reason of the pause. None removes the pause.

        A run that already has a pause keeps it, until a redrive. Lists show the pause in the run's row. When the run
        would next start, the store holds it as paused instead.
        """

    def inherit(self, job_id: str, ticks: Sequence[str]) -> Queries[None]:
        """Copies the queue, arguments and policy of a locked job to these locked runs."""

    # Remembers the job keys that `on_conflict="keep"` has taken from dead jobs.

    def note_former(self, job: NewJob, former: str) -> Queries[None]:
        """If job `former` is dead, records that it has lost its key to the new `job`. The caller has locked the key.

        The record lasts while `former` is live or dead.
        """

    def lock_former_keys(self, ids: Sequence[str]) -> Queries[dict[str, tuple[object, str | None]]]:
        """Locks the keys that these jobs have lost.

        Returns, by job id, a value that identifies the key, and the key's current job.
        """

    def key_holders(self, ids: Sequence[str]) -> Queries[dict[str, tuple[object, str | None]]]:
        """Like `lock_former_keys`, but takes no lock."""

    def replacements(self, ids: Iterable[str]) -> Queries[dict[str, str]]:
        """The id of the replacement for each of these jobs that `on_conflict="replace"` replaced while it was running or dead."""

    def replaced_by(self, ids: Sequence[str]) -> Queries[dict[str, str]]:
        """The inverse of `replacements`: the same pairs, for these replacements."""

    def give_key_back(self, job_id: str) -> Queries[None]:
        """Gives a job back its former key, which is locked.

        For the job that had the key until now, it becomes a former key.
        """

    # Stores what `rota apply` remembers about declared schedules (`sched/store/common/apply.py`).

    def lock_declarations(self) -> Queries[None]:
        """Waits for other applies, and keeps them waiting until the end of the transaction."""

    def declared_jobs(self, app: str, names: Sequence[str]) -> Queries[list[str]]:
        """The ids of the named jobs that this app has declared, or that have one of these names."""

    def declaring_workers(self, app: str, seconds: float) -> Queries[list[tuple[int, bool]]]:
        """The workers that report this app under `declares`, and are live or have ended within `seconds`.

        Returns the id of each, and whether it is live.
        """

    def declarations(self, names: Sequence[str], tenant: str | None = None) -> Queries[dict[str, str]]:
        """The texts that `write_declarations` has stored under these names and this tenant."""

    def write_declarations(self, texts: Mapping[str, str], tenant: str | None = None) -> Queries[None]:
        """Stores a text under each name, for ever."""

    def former_jobs(self, names: Sequence[str], tenant: str | None = None) -> Queries[dict[str, str]]:
        """The ids of this tenant's ended schedules that had these names, as far as the store still knows them."""

    def end_schedule(self, job_id: str, why: str) -> Queries[bool]:
        """Ends a locked schedule, and lets its live runs go on. Returns whether it was there."""

    # Reads steps and signals.

    def newer_workers(self, key: RunKey) -> Queries[list[Mapping[str, Any]]]:
        """The `stats` of the live workers that have joined after a run's own, and before one of its calls has begun."""

    def steps_of(self, key: RunKey, name: str | None = None) -> Queries[list[Step]]:
        """All steps of a run, or the one with this name."""

    def requests_of(self, runs: Sequence[RunKey]) -> Queries[list[tuple[Any, ...]]]:
        """The waits of these runs that have a checkpoint, in their order, with the unread signals of those that have not ended.

        A row has the run, the wait's name, begin and end, whether it listens, its checkpoint, and the value of one signal or None.
        One statement reads both, because a worker moves the signals into the checkpoint.
        """

    # Reads the calls of `ctx.call`.

    def calls_of(self, parents: Sequence[str]) -> Queries[list[ChildCall]]:
        """The stored calls of these jobs."""

    def callers(self, ids: Sequence[str]) -> Queries[list[ChildCall]]:
        """The stored calls that have these ids."""

    def wake_callers(self, ids: Sequence[str]) -> Queries[None]:
        """Wakes the sleeping runs that wait for one of these calls, if it has no open edge."""

    # Reads the signals of submits.

    def unread_signals(self, job_id: str) -> Queries[Unread | None]:
        """The start signals that a job has not taken, and that follow its key. None if it has none."""

    def has_taken_signals(self, job_id: str) -> Queries[bool]:
        """Whether a job has taken a start signal. If it has only unread ones, this locks its run, so that it takes none meanwhile."""

    def revive_signals(self, ids: Sequence[str]) -> Queries[None]:
        """Lets the unread start signals of these redriven jobs follow their keys again."""

    # For calendars (`common/calendars.py` and `common/recompute_cursors.py`).

    def lock_calendars(self, names: Sequence[str]) -> Queries[list[Any]]:
        """Returns the name and definition of stored calendars. Nobody can delete them until the transaction ends."""

    def write_calendar(self, name: str, definition: str) -> Queries[None]:
        """Adds or replaces a calendar."""

    def used_calendars(self) -> Queries[list[str]]:
        """The calendars and codes that schedules name."""

    def cursors_of(self, calendar: str, without: str | None, after: str | None, most: int) -> Queries[list[Cursor]]:
        """The schedules of a calendar in the order of their ids, after the id `after`. It locks none.

        without: leave out those whose mark contains this text.
        """

    def move_cursors(self, moves: Sequence[tuple[Cursor, Cursor]]) -> Queries[set[str]]:
        """Replaces old cursors by new ones, and returns their ids. Skips schedules that are locked, or have changed."""

    # Erases a tenant (`common/erase.py`).

    def tables(self) -> Queries[dict[str, Table]]:
        """The store's own tables, by their names without the prefix."""

    def query(self, sql: str, **params: Any) -> Query:
        """A statement in the SQL that all stores share. Parameters are written `:name`. A list or tuple follows `in`, and is not empty."""

    def drop_guards(self, keys: Sequence[Sequence[Any]]) -> Queries[None]:
        """Deletes the guards of these deleted rows of the table `key`, if they have the text of a key that no tenant uses any more."""

    def unname_messages(self, tenant: str, most: int) -> Queries[bool]:
        """Removes a tenant's name from up to `most` messages, if the store is also the broker. Returns whether it has found any."""
