"""The statements of a store whose claims the scheduler paces (`sched/scheduler/claims.py`). The Postgres store is one.

A job's id assigns it to one of 64 partitions, which the schedulers divide among them. A statement reads each lane from
its low watermark, a due time that the scheduler gives. The store remembers nothing of a scheduler between two
statements.
"""

from collections.abc import Callable, Collection, Sequence
from datetime import UTC, datetime
from typing import Literal, NamedTuple, Protocol

from rota.sched.base.ids import PARTITIONS
from rota.sched.model.attempts import Dispatch
from rota.sched.store.protocol import Store
from rota.sched.store.values import Fired
lazy from rota.sched.model.urgent import Rooms
lazy from rota.sched.store.common.limits.next_starts import Bookmarks
lazy from rota.sched.store.transaction import Queries

START = datetime.min.replace(tzinfo=UTC)
"""The watermark of a lane that is read from its start."""

Lane = tuple[int, str]


def share(node: int, schedulers: Sequence[int]) -> list[int]:
    """The partitions of a scheduler: every n-th, if n schedulers are live.

    Schedulers may disagree for a moment, and then claim from the same partitions. That is safe, because each claim locks its
    rows and skips locked ones.
    """
    if node not in schedulers:
        return []
    return list(range(sorted(schedulers).index(node), PARTITIONS, len(schedulers)))


class Walk(NamedTuple):
    """The lanes in the order in which a claim reads them, each with its low watermark."""

    parts: tuple[int, ...]
    queues: tuple[str, ...]
    lows: list[datetime]


class Most(NamedTuple):
    """The most rows that a statement takes.

    crowded: the queues from which `take_jobs` takes no urgent job, because `take_urgent` takes these.
    """

    limit: int
    per_lane: int
    crowded: Collection[str] = ()


class Poll(NamedTuple):
    """The result of `poll`.

    now: the store's time.
    soon: for each queue with a job or run that is due within a minute, the seconds until then.
    schedule_s: the seconds until a schedule is due. None if the scheduler has none.
    any_held: whether a run waits for its limits.
    any_free: whether a schedule that had to wait for its previous run can continue.
    due: the partition and queue of each lane that has due rows, and since when a job is due and a run is ready there.
    queues: the queues that are not paused, with their caps.
    schedulers: the ids of the live schedulers.
    any_running: whether a worker executes a run.
    any_line, any_note: whether an order key is in use, and whether the next job of such a key may have to become due.
    writers: the ids of the server's open transactions that have written or locked a row.
    """

    now: datetime
    soon: dict[str, float] | None
    schedule_s: float | None
    any_held: bool
    any_free: bool
    due: list[tuple[int, str, str | None, str | None]] | None
    queues: dict[str, int] | None
    schedulers: list[int]
    any_running: bool
    any_line: bool = False
    any_note: bool = False
    writers: Sequence[str] = ()


class Taken(NamedTuple):
    """The result of `take_jobs` and `take_ready`.

    runs: each run with its due time, which ascends in each lane. A held run has the dispatch number 0.
    gates: the limit group of these runs. `held` has that of each held one.
    full: the size of the arguments has ended the statement before its limit.
    any_limit: whether the store has a limit.
    """

    now: datetime
    runs: list[tuple[Dispatch, datetime]]
    gates: set[str]
    held: list[str]
    full: bool
    any_limit: bool


class Admitted(NamedTuple):
    """The result of `admit`.

    wait: the seconds until further held runs may start.
    any_ready: the limits of some runs have changed, so these runs are ready again.
    """

    dispatches: list[Dispatch]
    wait: float
    any_ready: bool


class Advanced(NamedTuple):
    """The result of `advance_schedules`.

    due: the queue (as a lane of partition 0) and due time of each schedule that was due. None if none could be advanced.
    any_held: some of the new runs are held.
    """

    now: datetime
    fired: Fired
    due: list[tuple[Lane, datetime]] | None
    any_held: bool


class Hint(NamedTuple):
    """Tells a scheduler where to look. Any role can forge a notification, so a hint proves nothing.

    | kind | meaning |
    |---|---|
    | `jobs`, `ready` | A job is due, or a run is ready, in `queue` after `seconds`. Without `part`, it may be in any partition. |
    | `turns` | The next job of an order key may have to become due. |
    | `room` | A limit has got room. |
    | `anything` | Anything may be due. |
    | `commit` | Behind a pooler, which passes no notifications: some transaction has committed. |

    since: the due time from which to read, because claims may have passed the row during a slow commit.
    """

    kind: Literal["jobs", "ready", "turns", "room", "anything", "commit"]
    part: int | None = None
    queue: str = ""
    seconds: float = 0.0
    since: datetime | None = None


class LaneStore(Store, Protocol):
    """A store with `has_lanes`.

    `parts` are the partitions of the scheduler `node`. `poll`, both takes and `advance_schedules` raise Superseded if
    that scheduler is no longer live.
    """

    def give_turns(self, parts: Sequence[int], closed: Collection[str]) -> Queries[list[Hint]]:
        """Makes the next job of each changed order key due. A hint of the kind `turns` means that more keys are left."""

    def probe(
        self, parts: Sequence[int], queues: Sequence[str], lows: Sequence[datetime], ready_lows: Sequence[datetime]
    ) -> Queries[tuple[datetime, list[str]]]:
        """Returns the store's time, and those queues that have a job or a ready run that is due within a minute."""

    def poll(  # noqa: PLR0913 - one statement
        self,
        node: int,
        parts: Sequence[int],
        due: Walk,
        ready_lows: Sequence[datetime],
        schedules: Walk,
        *,
        asleep: bool,
    ) -> Queries[Poll]:
        """Finds out what is due in these lanes, and stores whether the scheduler is asleep. Clients notify it only then."""

    def take_jobs(self, node: int, walk: Walk, most: Most, roomy: Collection[str], *, limits: bool) -> Queries[Taken]:
        """Turns due jobs into runs. Holds each that has a limit outside of `roomy`.

        Without `limits`, it is faster, but takes nothing if the store has a limit.
        """

    def take_ready(self, node: int, walk: Walk, most: Most) -> Queries[Taken]:
        """Gives ready runs new dispatch numbers, or holds them if they have limits."""

    def take_urgent(self, node: int, rooms: Rooms, *, ready: bool) -> Queries[Taken]:
        """Like `take_jobs` or `take_ready` for urgent lanes, in all partitions."""

    def advance_urgent(self, node: int, rooms: Rooms) -> Queries[Advanced]:
        """Like `advance_schedules` for urgent lanes, in all partitions."""

    def admit(
        self, node: int, bookmarks: Bookmarks, queues: Collection[str], now: datetime, most: int
    ) -> Queries[Admitted]:
        """Starts held runs whose limits have room. `now` is the result of `lock_limits`."""

    def advance_schedules(
        self, node: int, parts: Sequence[int], walk: Walk, limit: int, *, any_free: bool
    ) -> Queries[Advanced]:
        """Turns the ticks of up to `limit` due schedules into runs, or skips them. `any_free` is that of the latest poll."""

    async def follow(
        self, hear: Callable[[Hint], None], asleep: Callable[[], bool], cancelled: Callable[[str], None]
    ) -> None:
        """Like `Scheduling.listen`, but says where to look. It looks for commits only while the scheduler is `asleep`."""
