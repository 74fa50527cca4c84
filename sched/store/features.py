"""The part of the store's interface that single features use. `protocol.py` has the rest."""

from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from typing import Any, Protocol

lazy import sqlalchemy as sa
lazy from rota.sched.base.ids import RunKey
lazy from rota.sched.model.attempts import End, Standing
lazy from rota.sched.model.backfill import Fill, Recorded
lazy from rota.sched.model.job import NewJob
lazy from rota.sched.model.names import Clash, HandlerRow
lazy from rota.sched.model.streams import Batch, Entry, Page, StreamPosition, Total
lazy from rota.sched.store.transaction import Queries, Transaction
lazy from rota.sched.store.user_writes import Patience, Write
lazy from rota.sched.store.values import Event, EventView, Recipient
lazy from rota.sched.store.views import Check, RowKind
lazy from rota.sched.timing.schedule import Schedule
lazy from sqlalchemy.ext.asyncio import AsyncConnection, AsyncEngine

Binding = tuple[str, str]
"""An exchange, and the key or pattern with which a mailbox listens to it."""


class Watcher:
    """Notifies a client of the ends of runs. This base class never hears of one."""

    def watching(self, job_id: str, hear: Callable[[], None]) -> AbstractContextManager[None]:  # noqa: ARG002
        """Calls `hear` whenever a run of the job ends during the block."""
        return nullcontext()

    def close(self) -> None: ...


class Features(Protocol):
    """The calls of a store, by the feature that needs them."""

    # Tells schedulers of new jobs, and workers of cancels, sooner than their next poll.

    listening: bool
    """Whether `Scheduling.listen` hears notifications now."""
    on_waiters: Callable[[Sequence[str]], None]
    """A callback that a scheduler sets.

    `listen` calls it with the ids of jobs that have started to wait for other jobs (`needs`).
    """

    def check_direct(self) -> Check | None:
        """Tries the URL that leads notifications past a pooler (ROTA_STORE_DIRECT). None if the store uses none. Blocks."""

    # Supports `Client.retry`.

    def hasten(self, job_id: str, begun: Mapping[str, str | None]) -> Queries[list[str]]:
        """Makes retrying runs of a job due now (`Run.hastened`), wakes a scheduler, and returns their ticks.

        begun: the `begun_at` of each run by its tick. A run that has begun again since stays as it is.
        """

    # Finds job keys and tenants for the console's lists.

    def tenants(self, kind: RowKind, most: int) -> Transaction[list[str]]:
        """Up to `most` distinct tenants that have rows of a kind, as suggestions for a filter."""

    def keys_of(self, ids: Sequence[str]) -> Queries[dict[str, str]]:
        """The job keys of these jobs by id, as far as a bounded search finds them."""

    # Supports backfills (`sched/store/common/backfill.py`).
    #
    # The store's claims also have to let a schedule's regular and backfilled runs alternate (`planning.Beside`).

    def recorded(self, job_id: str, first: str, last: str, *, glance: bool) -> Queries[list[Recorded]]:
        """The runs of a job from tick `first` to `last`, all read in one snapshot.

        The result also has the last series of skipped ticks that begins before `first`, because that series may reach
        into the range. With `glance`, the store may leave out the runs that ended before `first`.
        """

    def kept_seconds(self) -> Queries[float | None]:
        """The age in seconds up to which the store still has every ended run. None if it has never dropped any."""

    def add_fills(self, job_id: str, schedule: Schedule, fills: Sequence[Fill]) -> Queries[None]:
        """Adds runs to a locked schedule, and wakes the schedulers. They dispatch each run at its `ready_at`."""

    # Notifies clients when a run ends.

    def end_watcher(self) -> Watcher:
        """A new watcher, which its caller closes."""

    # The streams of runs (`rota.sched.model.streams`). Housekeeping deletes a stream once the history of its run is gone.

    def append_entries(self, batches: Sequence[Batch]) -> Transaction[list[bool | None]]:
        """Adds the entries that lie after each stream's last position, and deletes the values that their resets name.

        Returns for each batch True if it is stored, False if another transaction has locked its run, and None if its fence is stale.
        """

    def stream_totals(self, key: RunKey) -> Transaction[list[Total]]:
        """The totals of each source that has entries."""

    def stream_entries(self, key: RunKey, sources: Sequence[str]) -> Transaction[list[Entry]]:
        """The values and marks of these sources, in their order."""

    def stream_pages(self, places: Sequence[StreamPosition], most: int) -> Transaction[list[Page]]:
        """A page of at most `most` items for each position."""

    # The store of a sandbox, which is a temporary file and never a database of the application.

    throwaway: bool

    # The figures that workers have counted for each handler and queue (`rota.sched.model.trends`).

    def trends(self, part: str, seconds: float) -> Transaction[tuple[str, list[Mapping[str, Any]]]]:
        """The store's time, and `stats["trends"]` of each worker that is live or has ended within the last `seconds`.

        The caller needs only two keys of each: `app`, and the one that `part` names, such as `handlers`.
        """

    # Combines the limits that all live workers declare, and applies the strictest value of each.

    def declare(
        self, node: int | None, handlers: Sequence[HandlerRow], queues: Sequence[str]
    ) -> Transaction[list[Clash]]:
        """Like `announce`, but the limits count while this worker is live. `node` is None before it has joined."""

    # The figures that live nodes report, such as how long runs take.

    def figures(self) -> Transaction[list[Mapping[str, Any]]]:
        """The `stats` of the live nodes' last heartbeats. The caller needs only `run_s`."""

    def live_nodes(self) -> Queries[list[Any]]:
        """The kind, host, pid and version of each live node."""

    # Short-lived messages between the processes of another framework, such as its commands, replies and events.
    #
    # A mailbox expires at the end of its lease, together with its messages. A message is delivered at most
    # once.

    def keep_mailbox(self, name: str, bindings: Sequence[Binding], seconds: float) -> Transaction[None]:
        """Creates a mailbox or renews it, for `seconds` from now, and adds bindings to it. Deletes some mailboxes whose lease has ended."""

    def drop_mailbox(self, name: str) -> Transaction[None]:
        """Deletes a mailbox with its messages."""

    def post(self, exchange: str, fits: Callable[[str], bool] | str, body: str, seconds: float) -> Transaction[int]:
        """Puts a message, which expires after `seconds`, into live mailboxes. Returns the number of these mailboxes.

        fits: a function that takes the key of a binding to `exchange`, and says whether its mailbox gets the message. If
        `exchange` is empty, `fits` is the name of one mailbox.
        """

    def take_messages(self, names: Sequence[str], most: int) -> Transaction[list[tuple[str, str]]]:
        """Deletes and returns the oldest messages of these mailboxes, in order, each as its mailbox and its body."""

    def count_messages(self, name: str) -> Transaction[int]:
        """The number of messages in a mailbox."""

    def queue_length(self, queue: str) -> Transaction[int]:
        """The number of due jobs and of runs in a queue that wait for their start. Delays and retries that lie ahead do not count."""

    def used_keys(self: Any, keys: Sequence[str]) -> Transaction[list[str]]:
        """Those of these job keys that name a job, in the given order. It may also return keys that have expired."""

    # Records when the user's code really starts.
    #
    # Another framework's worker begins runs in the store before it executes them (`workers/hosted`).

    def note_starts(self, starts: Sequence[tuple[RunKey, int]]) -> Transaction[None]:
        """Stores that these attempts have started, each given by its run and its number. The store forgets that after the run's end."""

    def has_started(self, key: RunKey, attempt: int) -> Transaction[bool]:
        """Whether the latest start that was noted for a run is that of this attempt."""

    # Locks job keys in a fixed order.
    #
    # Otherwise two large submits with the same keys in different orders can deadlock.

    def reserve_keys(self, jobs: Sequence[NewJob]) -> Queries[None]:
        """Locks the keys of these jobs, whether they are in use or not, in the order in which every submit locks keys."""

    # Lets a transaction fail instead of waiting for a lock.
    #
    # A client can then commit concurrent submits together, and one locked job key does not block them all.

    bounds_lock_waits: bool
    """False if `without_lock_waits` changes nothing. A client then commits each job that has a key separately."""

    def without_lock_waits[T](self, txn: Transaction[T]) -> Transaction[T]:
        """Returns a version of `txn` that raises Unreachable after a short time, instead of waiting for a lock."""

    # Supports `rota migrate`.

    def keep_users_tables(self) -> str | None:
        """Keeps the store's schema from hiding the user's own tables. Returns a sentence if it has changed a setting for that."""

    def side_effects(self) -> list[Check]:
        """Warnings about what the store's schema does to the user's own tables."""

    # Events for other services. Each is stored in the transaction of the change that it reports, and waits to be published.

    def events(self, switch: Mapping[str, bool] | None = None) -> Transaction[EventView]:
        """Switches types of events on or off. Returns the state of each type, and how many events wait."""

    def next_events(self, node: int, published: Sequence[int] = ()) -> Transaction[list[Event]]:
        """Deletes `published` events, given by number, and returns the next ones, the oldest first.

        One scheduler publishes all events. For the others, this returns none.
        """

    # Notices to AMQP senders (`sched/gateway/notices.py`). A transaction that ends a run, or lets it die, makes its recipients due.

    def keep_recipients(self, kept: Sequence[Recipient], forgotten: Sequence[str] = ()) -> Transaction[None]:
        """Stores or replaces `kept`, each due after its pause. Deletes `forgotten`, given by id."""

    def due_recipients(self, node: int, most: int) -> Transaction[list[Recipient]]:
        """Up to `most` due recipients, if this scheduler publishes the events. Those whose job has just ended come first, with no pause."""

    # Transactions that the store shares with the user's code: `ctx.transaction()`, `ctx.write` and `submit(connection=...)`.

    dialect: str
    """SQLAlchemy's name of the database. It decides what counts as quoted in the SQL text of `ctx.write`."""

    def engine(self, purpose: str, size: int) -> sa.Engine:
        """A pool of `size` connections for the transactions of handlers."""

    def async_engine(self, purpose: str, size: int) -> AsyncEngine:
        """The asyncio twin of `engine`."""

    def forbid_commit(self, connection: sa.Connection) -> AbstractContextManager[None]:
        """Keeps a handler from ending the transaction on `connection` with SQL text, or through the driver.

        The connection comes from `engine`, or is the synchronous side of one from `async_engine`. The transaction may commit at the end
        of the block.
        """

    def run_on[T](self, connection: object, txn: Transaction[T]) -> T:
        """Runs a transaction inside the caller's open transaction, and commits nothing.

        If it fails, its writes are undone. An error that belongs to the caller's transaction, such as a deadlock, reaches the caller
        as its own statements would raise it. Raises UsageError if the store does not support this kind of connection.
        """

    async def arun_on[T](self, connection: object, txn: Transaction[T]) -> T:
        """The asyncio twin of `run_on`."""

    def drive[T](self, connection: sa.Connection, txn: Transaction[T]) -> T:
        """Runs a transaction's statements inside the transaction that is open on `connection`.

        Unlike `run_on`, this sets no savepoint and raises the driver's own errors.
        """

    async def adrive[T](self, connection: AsyncConnection, txn: Transaction[T]) -> T:
        """The asyncio twin of `drive`."""

    def complete(self, connection: sa.Connection, ends: Sequence[End], patience: Patience) -> dict[RunKey, Standing]:
        """Stores the ends of a group of runs, whose `ctx.write` statements commit together.

        This is the first step of the transaction on `connection`. It also sets the time limits of the writes that
        follow.
        """

    def between_runs(self, connection: sa.Connection) -> list[Write]:
        """The statements that reset the session after the writes of one run, before the next run of the group writes."""

    def execute_writes(self, connection: sa.Connection, writes: Sequence[Write]) -> None:
        """Executes the statements of `ctx.write` in order. Raises WriteFailed."""

    def is_contention(self, error: BaseException) -> bool:
        """Whether a statement has failed because another transaction was in the way, so that it may succeed later."""

    def outages(
        self, connection: sa.Connection | AsyncConnection | None = None, error: BaseException | None = None
    ) -> AbstractContextManager[None]:
        """Raises Unreachable if an error in the block was caused by an outage of the store.

        Also checks `error`, which was raised earlier, inside the transaction that is open on `connection`.
        """
