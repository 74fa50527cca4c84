"""The store's interface: one protocol for each role, and `Store`, which combines them.

A store starts from `BaseStore` (base.py). That class has the calls that are the same in every store. statements.py lists the
smaller operations from which the rules in `common` build the other calls, and features.py has the calls of single features.

Each method is one transaction. It returns a `Transaction`, which does nothing until a connection runs it, and then
takes effect as a whole or not at all. Writes that must be atomic therefore share a method. Methods take and return
batches. All times come from the store's clock.

docs/glossary.md defines terms such as node, tick and fence.

**Zero rows have a meaning**, and each method documents its own. A conditional write returns exactly the rows that it wrote. If
a key is missing, its row was gone or had another state or fence. That is not an error, and never a reason to acknowledge a
message: `begin` and `settle` return the current state of such a run, and the worker settles the message accordingly.

Every transaction can be sent again if its response was lost.

A run that has limits is `held` until each of them has room. `fire` then starts it (docs/guides/limits.md).
"""

from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from typing import Any, Protocol

from rota.sched.store.features import Features
from rota.sched.store.statements import Statements
lazy from rota.sched.base.errors import Refused
lazy from rota.sched.base.ids import RunKey
lazy from rota.sched.model.access import Right
lazy from rota.sched.model.attempts import Begins, Dispatch, End, Standing
lazy from rota.sched.model.dead import DeadFilter, DeadResult, Redrive
lazy from rota.sched.model.edits import Change
lazy from rota.sched.model.job import JobRef, NewJob
lazy from rota.sched.model.limits import LimitChange
lazy from rota.sched.model.names import Clash, HandlerRow
lazy from rota.sched.store.status import StatusView
lazy from rota.sched.store.transaction import Queries, Transaction
lazy from rota.sched.store.values import Claimed, Fired, NewNode, Swept
lazy from rota.sched.store.views import Check, Filter, JobView, Page, Row, RowKind

DropQueues = Callable[[Sequence[str]], Awaitable[Sequence[str]]]
"""Deletes the named queues from the broker if they are empty and have no consumers.

Returns the names that the broker no longer has, including those that it never had.
"""

PATIENCE = 40.0
"""The default time limit of a transaction on a connection, in seconds. The store cancels its own statements earlier."""
MAX_PAUSE = 5.0
"""The longest time between two queries of a scheduler for due jobs, in seconds."""


class StoreConnection(Protocol):
    """A connection that runs one transaction at a time. Do not share it between threads."""

    def run[T](self, txn: Transaction[T]) -> T:
        """Runs a transaction and commits it.

        Raises Unreachable if the outcome is unknown. After any other RotaError, nothing was written.
        """

    def close(self) -> None:
        """Closes the connection. The next `run` opens it again."""


class AsyncStoreConnection(Protocol):
    """The asyncio twin of StoreConnection. Tasks can share it: their transactions run one after the other."""

    async def run[T](self, txn: Transaction[T]) -> T:
        """Runs a transaction and commits it.

        Raises Unreachable if the outcome is unknown. After any other RotaError, nothing was written.
        """

    async def close(self) -> None:
        """Closes the connection. The next `run` opens it again."""


class Requests(Protocol):
    """Requests from programs, people and AMQP users: new jobs, changes to jobs, and access rights."""

    def submit(
        self, jobs: Sequence[NewJob], *, repeated: bool = False, own_transaction: bool = True
    ) -> Transaction[list[JobRef | Refused]]:
        """Stores jobs. Returns a reference for each, in order, or the reason why the job was not stored.

        The reason is Conflict if the job's key or name belongs to another request, Refused if the submitter lacks the right,
        and NotFound if the submitter named an unknown queue.

        Set `repeated` if an earlier try with the same ids has an unknown outcome. Jobs that were claimed since are then not stored
        again. Set `own_transaction` to False if the caller commits later.
        """

    def change[T](self, target: str, change: Change[T]) -> Transaction[T]:
        """Changes a job (given by id or name), a run (JOB@T) or a queue.

        A change that is sent twice takes effect once. If it fails, nothing has changed:

        - NotFound: the target does not exist, or the sender may not change it.
        - UsageError: the change is invalid.
        - Conflict: the update was meant for another version of the job.
        - Refused: an extra run is not possible, because the job runs only once or must not overlap a run that is still alive.
        """

    def retry_now(
        self, job_id: str, begun: Mapping[str, str | None], *, repeated: bool = False
    ) -> Transaction[list[str]]:
        """Makes retrying runs due now, and returns their ticks."""

    def borrowed_change[T](self, target: str, change: Change[T]) -> Transaction[T]:
        """The same as `change`, for use in the caller's transaction (`run_on`)."""

    def limits(self, change: LimitChange | None = None) -> Transaction[list[Row]]:
        """Changes a limit, or raises NotFound. Without a change, returns all limits, with their rules and what waits for them."""

    def borrowed_limits(self, change: LimitChange) -> Transaction[list[Row]]:
        """The same as `limits`, for use in the caller's transaction."""

    def access(self, allow: Sequence[Right] = (), revoke: Sequence[Right] = ()) -> Transaction[list[Right]]:
        """Adds rights, or removes all rights that `revoke` covers, and returns them. Without arguments, returns all rights."""


class DeadSet(Protocol):
    """The runs that failed for good.

    Both methods take one batch of the matching runs, the oldest death first. The result has the filter for the next batch.

    They raise NotFound if nothing matches and the filter names an unknown queue or handler. They raise Refused if several apps
    have the handler and the filter names no queue.
    """

    def redrive(self, which: DeadFilter, how: Redrive) -> Transaction[DeadResult]:
        """Runs dead runs again. Their counts of attempts and of lost workers restart at 0. Errors are kept."""

    def discard(self, which: DeadFilter, why: str) -> Transaction[DeadResult]:
        """Moves dead runs to history, with `why` and the error that killed them."""


class Scheduling(Protocol):
    """A scheduler's transactions, which turn due jobs into runs to publish.

    Both transactions raise Superseded if the node is no longer live. If a response is lost, the scheduler does not
    know which runs it has to publish. It must join again under a new id, so that `sweep` recovers those runs.
    """

    def claim(self, node: int, closed: Collection[str], limit: int) -> Transaction[Claimed]:
        """Turns due one-off jobs into runs, and gives new dispatch numbers to runs that need a new message.

        Takes at most `limit` in total. Runs that have limits are held. Skips the `closed` queues, which already have as
        many published runs as their cap allows, except for their urgent jobs (`sched/model/urgent.py`).
        """

    def fire(self, node: int, limit: int) -> Transaction[Fired]:
        """Advances up to `limit` due schedules: their ticks become runs or are skipped. Also starts held runs whose limits have room."""

    async def listen(self, wake: Callable[[], None], cancelled: Callable[[str], None]) -> None:
        """Listens for notifications until the task is cancelled. Returns at once if the store has none.

        Calls `wake` when a job is due earlier than the last claim expected, and `cancelled` with the id of each job whose
        running runs should stop.
        """


class Working(Protocol):
    """A worker's transactions, which begin attempts and store their ends. A write needs the attempt's current fence."""

    def holds(self, key: RunKey, fence: int) -> Queries[bool]:
        """Whether the run is still running under this fence."""

    def begin(
        self,
        node: int,
        refs: Sequence[tuple[RunKey, int]],
        handlers: Collection[str] | None = None,
        unknown_after: float = 3600.0,
        *,
        suspects: bool = True,
    ) -> Transaction[Begins]:
        """Begins runs if the worker has their handler. `refs` are (key, dispatch number), with each key once. `handlers` None means all.

        Ends runs that are too late to begin, and runs whose handler no worker has had for `unknown_after` seconds. Raises
        Superseded if the worker is no longer a live node.

        If `suspects` is False, the store refuses and marks runs that have lost two workers, so that the worker can run them alone.

        With more than `sizes.FEW` refs, a store may refuse the runs that have large arguments, and mark them as
        `large`. That bounds the size of its response.
        """

    def earlier_runs(
        self, queue: str, until: str | None, handlers: Collection[str], most: int, *, above: int = 0
    ) -> Transaction[list[Dispatch]]:
        """The first published runs that could begin now, ahead of their messages.

        First come the runs whose priority is higher than `above`, the highest first. Then come, unless `until` is None,
        those with limits or an order key whose tick is not after that time.

        Leaves out suspects, and runs of other handlers than `handlers`.
        """

    def settle(self, ends: Sequence[End]) -> Transaction[dict[RunKey, Standing]]:
        """Stores the ends and the progress of attempts. Returns only the refused ones, with the current state of their runs.

        An entry is refused if the attempt has lost its fence, if an earlier try has already stored it, or if it would continue
        a run that should be cancelled. The store may also refuse an entry as `locked`, if another transaction has
        locked its run. An entry that has `waits` waits for that lock instead.
        """

    def compare(
        self,
        node: int,
        executing: Collection[tuple[RunKey, int]],
        doubtful: Collection[RunKey] = (),
        progress: Sequence[End] = (),
    ) -> Transaction[set[tuple[RunKey, int]]]:
        """Compares the worker's runs with the store's, and stores progress. Returns the runs that the worker should cancel.

        `executing` are the runs that the worker executes, as (key, fence). The `doubtful` runs come from a `begin` whose response was
        lost. If the store gave one to this worker, which does not execute it, the run becomes ready again without spending an attempt.
        """


class Registration(Protocol):
    """The registration and the heartbeats of nodes."""

    def join(self, new: NewNode) -> Transaction[int]:
        """Adds a process as a live node and returns its new id."""

    def beat(self, node: int, stats: Mapping[str, Any], watermark: int | None = None) -> Transaction[str | None]:
        """Records a heartbeat, and adds the day to `stats`. Returns the store's time (RFC 3339, UTC).

        watermark: the dispatch number up to which the broker has confirmed all messages of this scheduler.

        Returns None if the node is no longer live. It must then drop all its work and join under a new id.
        """

    def leave(
        self, node: int, stats: Mapping[str, Any] | None = None, watermark: int | None = None
    ) -> Transaction[None]:
        """Ends a membership. Does nothing if it has ended already."""

    def identity(self) -> Transaction[str]:
        """The store's unique and permanent id. Nodes read it first, so it raises NotMigrated if they cannot use the schema."""


class Names(Protocol):
    """Handlers and queues that workers announce. A handler has a short name and a full name, `APP.HANDLER`."""

    def announce(self, handlers: Sequence[HandlerRow], queues: Sequence[str]) -> Transaction[list[Clash]]:
        """Stores the handlers that a worker has, their limits, and the queues that it serves. Returns name clashes of these handlers."""

    def handlers(self, names: Sequence[str] | None = None) -> Transaction[dict[str, HandlerRow]]:
        """Looks handlers up by their short or full names. None returns all handlers, under both names.

        A name is missing from the result if no worker has ever announced it. If several apps have a short name, the result is
        the latest announcement, with the other apps as its `rivals`.
        """


class Duties(Protocol):
    """Background work that one scheduler does for all."""

    def sweep(self, lease: float, empty: Sequence[str], after: float) -> Transaction[Swept]:
        """Declares nodes dead that sent no heartbeat for `lease` seconds, and recovers runs that lost their worker or message.

        `empty` lists the queues in which the broker has no message. `after` is the longest time, in seconds, that a message
        normally takes until its run begins. Concurrent sweeps are safe. If the last sweep was more than a lease ago, all live
        nodes get a new lease. A shorter gap between sweeps uses up at most half of `lease`. A node that has joined with a
        longer lease keeps that one.
        """

    def redispatch(self, refs: Sequence[tuple[RunKey, int]]) -> Transaction[int]:
        """Publishes the runs of dead-lettered messages again. Returns their number. `refs` are (key, dispatch number).

        Skips runs that have ended, are running, or have a newer dispatch number.
        """

    async def run_housekeeping(
        self, connection: AsyncStoreConnection, keep: float | None, drop: DropQueues
    ) -> list[str]:
        """Does periodic maintenance, such as dropping history that ended more than `keep` seconds ago. Returns log lines.

        It stores `keep`. None stands for the stored value, or else `HISTORY_SECONDS`, and never overrides another scheduler's value.
        Before that, it finds the schedules that are overdue (`rota.sched.store.common.overdue`).
        Runs several transactions on `connection` and may take minutes. Concurrent calls are safe.
        """


class Reading(Protocol):
    """Lists and summaries for people and scripts. No method locks rows or counts a large table."""

    def find(self, kind: RowKind, which: Filter) -> Transaction[Page]:
        """Lists rows of one kind. Raises NotFound if the filter names an unknown job or day."""

    def show(self, job: str, tick: str | None = None, past: int = 20) -> Transaction[JobView]:
        """Everything about a job, given by id or schedule name, or only about its run `tick`.

        Includes at most `past` ended runs. Raises NotFound, or Refused if several jobs match.
        """

    def described(self, rows: Sequence[Row]) -> Transaction[list[Row]]:
        """Adds to the rows of a list the names or keys of their jobs, and to each held run the limit that it waits for."""

    def status(self) -> Transaction[StatusView]:
        """A summary of the whole system. Ended runs, lags and the broker's queues come from the figures that nodes report."""

    def checkup(self, seen: int = 0, *, renumber: bool = False) -> Transaction[list[Check]]:
        """Checks the store's health for `rota doctor`. If the schema has another version, returns only the check `store`.

        `seen` is the highest dispatch number that `rota doctor` has found in the broker's queues. `renumber` repairs a
        store that was restored from a backup: dispatch numbers and fences then continue far above `seen` and all other
        known numbers.
        """


class Store(Requests, DeadSet, Working, Registration, Names, Duties, Reading, Features, Statements, Protocol):
    """The roles, the connections that run their transactions, and schema migrations.

    A store also implements `Scheduling`, unless it has lanes.
    """

    has_lanes: bool
    """Whether the store is a `LaneStore` (lane_store.py). The scheduler then implements `Scheduling` for it."""
    tenant: str | None
    """None, except in the wrapper for a tenant's client (common/tenant_store.py)."""

    @property
    def masked_url(self) -> str:
        """The URL without its password, for people and logs."""

    def connection(self, purpose: str, seconds: float = PATIENCE) -> StoreConnection:
        """A new connection, opened at first use. It gives up a transaction after `seconds`."""

    def async_connection(self, purpose: str, seconds: float = PATIENCE) -> AsyncStoreConnection:
        """The asyncio twin of `connection`."""

    def migrate(self) -> str:
        """Upgrades the schema under a lock, and returns its version. Idempotent, and safe to run on many hosts at once."""

    def migration_sql(self) -> str:
        """The statements that `migrate` would run on an empty store."""

    def close(self) -> None:
        """Releases what the store itself holds. Callers close the connections and engines that they opened."""
