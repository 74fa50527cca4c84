"""Order keys: the jobs of one key run one at a time, in the order in which their submits have committed. Pure.

The jobs of a key wait in line, each with a `LineEntry`. A submit locks the line until it commits, so the positions
follow the order of the commits. Every new job waits for its turn (`waits.py`). It has no due time, so no scheduler
claims it. A scheduler makes the first job in line due, and that job stays first until it has ended. So claims, retries
and limits need to know nothing about order.

A submit, and the end of a job, each ask a scheduler to check the first job in line. They store that request in their
own transaction. If a submit and an end race, the scheduler reads the later request after both have committed, and so
sees both. This is why the end of a job never has to wait for a submitter's lock.
"""

from collections.abc import Mapping
from typing import Any, Literal, NamedTuple

from rota.sched.base.arguments import check_flags, quoted
from rota.sched.base.durations import seconds_between
from rota.sched.base.errors import UsageError
from rota.sched.model.steps import check_name
from rota.sched.timing.schedule import Once, When

GAP = 1_000_000
"""The distance between the positions of two submits. It leaves room to insert a job (see `Continuing`)."""
COUNTED = 1000
"""Counts of the jobs in a line, and of blocked lines, are exact up to this number."""
LISTED = 20
"""The status names this many blocked lines, and this many stuck ones."""
SEARCHED = 2000
"""The status searches for stuck keys among this many lines, this many of the oldest jobs, and this many dead ones."""
SLOW_SECONDS = 10.0
"""A key counts as stuck once its first job has been running, retrying or queued for this long."""
STUCK = {
    "dead": "is dead",
    "paused": "is paused",
    "delayed": "is delayed",
    "sleeping": "is asleep",
    "needs": "waits for the jobs that it needs",
    "running": "is still running its code, or hangs",
    "retrying": "waits for a retry",
    "held": "is held by a limit",
    "queued": "waits for a worker",
}
"""The reasons why a key is stuck, each with the words that describe its first job."""
RETRY_SECONDS = 0.2
"""If a user's transaction has locked the first job of a line, a scheduler tries again after this time at the earliest."""


class LineEntry(NamedTuple):
    """The position of a job among the jobs of its order key.

    release_on_dead: the job leaves the line if it dies.
    died: the job is dead, and blocks the line.
    """

    job_id: str
    order_key: str
    position: int
    release_on_dead: bool = False
    died: bool = False


class First(NamedTuple):
    """The first job of a line.

    last: the highest position that a job in this line has received.
    job_id: None if the line is empty.
    state: `behind` while the job still waits for its turn. It is `busy` once a scheduler has made it due, until
        its handler has ended.
    died: its entry has the mark `died`, and the job was neither cancelled nor replaced.
    """

    order_key: str
    last: int
    job_id: str | None
    state: Literal["behind", "busy", "dead", "ended"]
    died: bool


class Head(NamedTuple):
    """The stored facts about the first job of a line, from which `stuck` decides whether the line stands still.

    followed: other jobs wait behind it.
    state: `behind`, `needs` or `scheduled` for a job without a run, and otherwise the state of its run as lists show it.
        Code after a `ctx.transaction()` is `running`. None if the job has ended.
    since: the time of its death, or else of its latest begin. For a job without a run, the time of its submit.
        For a sleeping run, its scheduled time, because a loop of short sleeps would otherwise never look stuck.
    paused_at: when the job or its queue was paused. None if neither is.
    queue: its queue. None if the job itself is paused.
    due_at: None for a run that sleeps without a timeout.
    """

    order_key: str
    job_id: str
    position: int
    followed: bool
    state: str | None
    due_at: str | None
    since: str
    paused_at: str | None
    queue: str | None = None


def stuck(head: Head, now: str) -> tuple[str, float] | None:
    """Why a line stands still (a key of STUCK), and for how many seconds. None if it is not stuck."""
    if head.state is None or not (head.followed or head.state == "dead"):
        return None
    if head.paused_at and head.state not in {"dead", "running"}:
        why, since = "paused", head.paused_at
    elif head.state == "sleeping" and head.due_at and seconds_between(head.due_at, now) >= SLOW_SECONDS:
        why, since = "queued", head.due_at  # its wait has ended
    elif head.state in {"dead", "running", "needs", "sleeping"} or head.due_at is None:
        why, since = head.state, head.since
    elif head.state in {"behind", "scheduled"} and head.due_at > now:
        why, since = "delayed", head.since
    elif head.state == "waiting" and head.due_at > now:  # by the rate of its redrive
        why, since = "delayed", now
    elif head.state == "behind":  # it has only just become first, however long ago it was due
        return None
    else:
        why, since = head.state if head.state in STUCK else "queued", head.due_at
    seconds = max(0.0, round(seconds_between(since, now), 3))
    return None if why in {"running", "retrying", "held", "queued"} and seconds < SLOW_SECONDS else (why, seconds)


def stuck_text(key: Mapping[str, Any]) -> str:
    """The words that describe the first job of an entry in `StatusView.stuck_keys`."""
    return f"is in the paused queue {key['paused_queue']}" if "paused_queue" in key else STUCK[key["why"]]


class Continuing(str):
    """An order key that puts the new job right behind the running job `job_id`, instead of at the end of the line.

    An adapter uses it for a retry with other arguments, which is a new job.
    """

    __slots__ = ("job_id",)
    job_id: str

    @classmethod
    def of(cls, order_key: str, job_id: str) -> Continuing:
        key = cls(order_key)
        key.job_id = job_id
        return key


def order_fields(order_key: object, release_on_dead: object, when: When) -> dict[str, Any]:
    """Returns the fields of a `NewJob` for these options. Raises UsageError if they are invalid."""
    check_flags(release_on_dead=False if release_on_dead is None else release_on_dead)
    if order_key is None:
        if release_on_dead:
            raise UsageError("release_on_dead is for jobs that run in order: give an order_key, or leave it out")
        return {}
    key = check_name(order_key, "order_key")
    if not isinstance(when, Once):
        raise UsageError(
            f"order_key {quoted(key)} is for jobs that run once, because a schedule would hold the order key forever: let the schedule's "
            'handler submit the job with ctx.follow, or give the schedule overlap="wait"'
        )
    continues = order_key.job_id if isinstance(order_key, Continuing) else None
    return {"order_key": key, "release_on_dead": bool(release_on_dead), "continues": continues}


def jobs_between(counted: int, low: int, high: int) -> int:
    """Returns the number of jobs from position `low` to `high`. `counted` is the store's count, which stops early.

    Above COUNTED, it is an estimate from the positions, which includes cancelled jobs.
    """
    return counted if counted <= COUNTED else max(counted, (high - low) // GAP + 1)


def behind_text(number: int) -> str:
    """Says how many jobs wait behind another one."""
    if number < 2:
        return f"{'one job waits' if number else 'no job waits'}"
    return f"{'about ' * (number > COUNTED)}{number:,} jobs wait"
