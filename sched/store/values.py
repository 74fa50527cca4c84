"""Arguments and results of the store. Times come from the store's clock unless stated otherwise. Ids are text."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from rota.sched.base.errors import Refused
lazy from rota.sched.model.attempts import Death, Dispatch
lazy from rota.sched.model.states import NodeKind


@dataclass(frozen=True, slots=True)
class NewNode:
    """A process that wants to join. `lease` is in seconds.

    broker: the name of its broker, if it has one.
    waited: the process has already waited one lease for a heartbeat from the silent nodes that use another broker.
    """

    kind: NodeKind
    host: str
    pid: int
    version: str
    lease: float = 15.0
    broker: str | None = None
    waited: bool = False


class OtherBroker(Refused):
    """A process cannot join, because the current nodes use another broker.

    wait: if these nodes are all silent, their lease in seconds. The process may try again after that time.
    """

    wait = 0.0


@dataclass(frozen=True, slots=True)
class Claimed:
    """The result of `claim`.

    dispatches: runs to publish, by dispatch number.
    wait: seconds until the next claim is worthwhile, unless a notification arrives earlier.
    firing: schedules are due, or runs that wait for a limit may start, so call `fire`.
    queues: queues that are not paused, with their caps on runs that are published but have not begun. None: not read this time.
    quiet: nothing has happened for a while, so the scheduler checks events and queues only after each claim.
    """

    dispatches: list[Dispatch]
    wait: float
    firing: bool
    queues: Mapping[str, int] | None
    quiet: bool = False


@dataclass(frozen=True, slots=True)
class Fired:
    """The result of `fire`.

    dispatches: runs to publish, by dispatch number.
    broken: jobs (id, reason) that were paused because their schedule cannot be computed.
    skipped: the number of history rows written for skipped ticks.
    cancelled: the number of runs that a later tick replaced.
    """

    dispatches: list[Dispatch]
    broken: list[tuple[str, str]]
    skipped: int
    cancelled: int


@dataclass(frozen=True, slots=True)
class Swept:
    """The result of `sweep`: the nodes that it declared dead, and how many stuck runs it recovered or ended.

    - `requeued`: runs that lost their worker and wait again.
    - `adopted`: runs whose scheduler died before the broker confirmed them, or whose message is in a former broker. They are published again.
    - `missing`: runs whose message seems lost. They are published again.
    - `cancelled`: runs that lost their worker after a cancel request.
    - `expired`: runs that did not begin in time.
    - `deaths`: runs that lost too many workers.
    """

    dead_nodes: list[int] = field(default_factory=list)
    requeued: int = 0
    adopted: int = 0
    missing: int = 0
    cancelled: int = 0
    expired: int = 0
    deaths: list[Death] = field(default_factory=list)

    @classmethod
    def of(cls, dead_nodes: list[int], moves: Mapping[str, int], deaths: list[Death]) -> Swept:
        """The result of a sweep. `moves` counts runs by the names that `Run.recovered` returns."""
        return cls(
            dead_nodes,
            requeued=moves.get("lose", 0),
            adopted=moves.get("adopt", 0) + moves.get("moved", 0),
            missing=moves.get("missing", 0),
            cancelled=moves.get("cancel", 0),
            expired=moves.get("expire", 0),
            deaths=deaths,
        )


ALWAYS_ON = ("run.dead", "job.overdue", "run.late")
"""Events that are rare enough to be always on. A store with events adds them in the transaction of the change."""
MOST_EVENTS = 1_000_000
"""The most unpublished events that a store keeps, about 200 MB. Housekeeping deletes the oldest ones above this number."""


def dropped_events(count: int) -> list[str]:
    """The lines for the log after housekeeping has deleted this many events."""
    return [f"events: more than {MOST_EVENTS:,} wait to be published, so the oldest {count:,} are dropped"] * bool(
        count
    )


class Event(NamedTuple):
    """An event that waits to be published. A field that does not apply to its type is None.

    number: identifies the event. Later changes of a job or run have higher numbers.
    scheduled_for: the tick of the run, or of the job's next run.
    name: the name of the schedule.
    attempts: the number of attempts since the claim or the last redrive.
    reason: at most 2,000 characters.
    """

    number: int
    type: str
    at: str
    job_id: str | None
    scheduled_for: str | None
    name: str | None
    queue: str
    handler: str | None
    tenant: str | None
    attempts: int | None
    reason: str | None


class Recipient(NamedTuple):
    """An AMQP sender who has submitted a job with `notify`.

    reply_to, correlation_id, sender_key: the properties and the job key of that submit.
    notified: the time of the job's latest death whose notice the broker has confirmed.
    pause_s: the seconds until a scheduler checks the job, unless the job ends sooner.
    """

    id: str
    job_id: str
    reply_to: str
    correlation_id: str | None
    sender_key: str
    notified: str | None = None
    pause_s: float = 0.0


class EventView(NamedTuple):
    """Events as people see them.

    types: the state of each type: `on`, `off` or `always`.
    waiting: the number of events that wait to be published.
    oldest_s: the time for which the oldest of them has waited, in seconds.
    """

    types: dict[str, str]
    waiting: int
    oldest_s: float | None
