"""Results for people and scripts: rows that are ready for JSON and have stable keys. Times are RFC 3339, UTC."""

from __future__ import annotations

from dataclasses import asdict, dataclass, field
from operator import itemgetter
from typing import TYPE_CHECKING, Any, Literal, NamedTuple

from rota.sched.model.dead import cause_of, one_line

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence
    from datetime import datetime

Row = dict[str, Any]

RowKind = Literal["job", "schedule", "run", "dead", "cause", "history", "day"]
"""The kinds of rows that `Store.find` lists.

job: jobs that have not ended, by due time.
schedule: those of them that have a schedule.
run: live runs, the latest claim first.
dead: dead runs, the latest death first.
cause: the causes of the latest deaths, by queue and handler (`causes`).
history: ended runs, the latest end first.
day: days of history up to today, the oldest first. Each has estimates of its `rows` and `bytes`, and `goes_at`, the time when
it is dropped.
"""


RECENT = 20_000
"""A search with `Filter.recent` covers about this many rows of each kind."""

_JOB = (
    "id name handler queue tenant submitter args schedule policy scheduled_for next_run_at runs_left held paused paused_reason"
    " paused_by paused_at queue_paused version created_at changes overdue"
)
_PAST = (
    "job_id scheduled_for handler queue tenant submitter args attempt losses fence owner due_at claimed_at begun_at errors"
    " lineage redrives reason"
)
COLUMNS: dict[RowKind, str] = {
    "job": _JOB,
    "schedule": _JOB,
    "run": "job_id scheduled_for state handler queue tenant submitter args attempt losses dispatch fence scheduler owner due_at"
    " claimed_at begun_at retry_at ready_at expires_at unknown_since policy progress checkpoint cancel_requested"
    " cancel_reason errors lineage redrives catchup missed limits",
    "dead": f"{_PAST} died_at",
    "cause": "queue handler cause reason runs first_at last_at",
    "history": f"{_PAST} outcome ended_at result late_result",
}
"""The keys of the rows of each kind, in order. `overdue` has the fields of an `Expected`, or is None.

`late_result` is None, unless a handler's transaction has completed the run and the handler's result has not followed. It is then
`pending` while the worker can still store the result, and `lost` afterwards.
"""


@dataclass(frozen=True, slots=True)
class Filter:
    """Selects the rows that match every given field, `limit` at most (None: all).

    queue, handler, tenant: names. A handler may be given by its full name, APP.HANDLER.
    state: `scheduled` or `paused` for jobs, the state for live runs, the outcome for ended runs.
    job: an id, a unique prefix of one, a name or an idempotency key.
    jobs: the full ids of several jobs. `limit` then counts for each of them.
    tick: the time that identifies a run, as `split_run` returns it.
    args: the values of arguments by name. They are compared as text, so "7" finds the number 7, too.
    cause: what killed dead runs, as `rota.sched.model.dead.cause_of` returns it.
    error: text within the reason or the errors of a dead or ended run.
    since, until: bounds for the time when a job was created, or when a run was claimed, died or ended.
    day: a day of history (YYYY-MM-DD, UTC), read page by page, roughly in the order in which runs ended.
    after: the `after` of the previous page.
    recent: search only the latest rows, about RECENT of them, which takes a bounded time. With `until`, only those before it.
    """

    queue: str | None = None
    handler: str | None = None
    tenant: str | None = None
    state: str | None = None
    job: str | None = None
    jobs: Sequence[str] | None = None
    tick: str | None = None
    args: Mapping[str, str] | None = None
    cause: str | None = None
    error: str | None = None
    since: datetime | None = None
    until: datetime | None = None
    day: str | None = None
    after: str | None = None
    recent: bool = False
    limit: int | None = 50

    def __post_init__(self) -> None:
        if self.cause is not None:
            object.__setattr__(self, "cause", one_line(self.cause))


def causes(deaths: Iterable[Sequence[Any]]) -> list[Row]:
    """Groups deaths whose reasons differ only in numbers and ids. The cause of the latest death comes first.

    deaths: the queue, handler, reason and time of each.

    A redrive can select the runs of a cause with `cause`. `reason` is that of the latest death.
    """
    found: dict[tuple[str, str, str], Row] = {}
    for queue, handler, reason, at in sorted(deaths, key=itemgetter(3), reverse=True):
        key = queue, handler, cause_of(reason)
        cause = found.get(key)
        if cause is None:
            cause = {"queue": queue, "handler": handler, "cause": key[2], "reason": reason, "runs": 0, "last_at": at}
            found[key] = cause
        cause["runs"] += 1
        cause["first_at"] = at
    return list(found.values())


class Page(NamedTuple):
    """A list of rows.

    after: an opaque marker of the next page of a day of history. None on the last page.
    since: a search of recent rows covers the runs that ended after this time. None if there are no earlier ones.
    """

    rows: list[Row]
    after: str | None = None
    since: str | None = None


@dataclass(frozen=True, slots=True)
class Check:
    """One result of `rota doctor`. A remedy is dropped if the state is ok. `figures` are for scripts."""

    name: str
    state: Literal["ok", "warning", "failed"]
    text: str
    remedy: str = ""
    figures: Any = None

    def __post_init__(self) -> None:
        if self.state == "ok":
            object.__setattr__(self, "remedy", "")

    def to_json(self) -> Row:
        """The keys are name, state, text, remedy and figures. `told` is the deprecated name of `text`."""
        return {**asdict(self), "told": self.text}


@dataclass(frozen=True, slots=True)
class JobView:
    """Everything about a job: its row until it ends, its live runs, its dead runs, and its latest history."""

    id: str
    job: Row | None
    runs: list[Row] = field(default_factory=list)
    dead: list[Row] = field(default_factory=list)
    history: list[Row] = field(default_factory=list)

    @property
    def state(self) -> str:
        """The state of its latest live run, or else scheduled, paused, dead, or the last outcome."""
        if self.runs:
            return str(next((run["state"] for run in self.runs if run["state"] != "held"), "held"))
        if self.job:
            return "paused" if self.job["paused"] or self.job["queue_paused"] else "scheduled"
        if self.dead:
            return "dead"
        return str(self.history[0]["outcome"]) if self.history else "unknown"

    def to_json(self) -> Row:
        """The keys are id, state, job, runs, dead and history."""
        return {"id": self.id, "state": self.state, **asdict(self)}
