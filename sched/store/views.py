"""Results for people and scripts: rows that are ready for JSON and have stable keys. Times are RFC 3339, UTC."""

from collections.abc import Iterable, Sequence
from dataclasses import asdict, dataclass, field
from operator import itemgetter
from typing import Any, Literal, NamedTuple, NotRequired, TypedDict, get_args

from rota.sched.base.check import Check as Check  # noqa: PLC0414 - stores import it from here
from rota.sched.model.dead import EXACT, cause_of, numbered
from rota.sched.model.filters import Selection
from rota.sched.model.limits.held_runs import waits_for_resume
lazy from rota.sched.model.states import Outcome, State

Row = dict[str, Any]

RowKind = Literal["job", "schedule", "run", "dead", "cause", "history", "day", "timeline", "ended_schedule"]
"""The kinds of rows that `Store.find` lists.

job: jobs that have not ended, by due time.
schedule: those of them that have a schedule.
run: live runs, the latest claim first.
dead: dead runs, the latest death first.
cause: the causes of the deaths in one step of a search, by queue and handler (`causes`).
history: ended runs, the latest end first.
day: days of history up to today, the oldest first. Each has estimates of its `rows` and `bytes`, and `goes_at`, the time when
it is dropped, which is None for a table that someone has detached.
timeline: the live, dead and ended runs of one tenant, by `scheduled_for` and `job_id`, descending. Each run has one row, with
its latest state. The filter has a `tenant` and a `limit`, and may have a `job`, `queue` and `handler`. With `after`, which is
JOB@TICK, the list begins behind that run.
ended_schedule: schedules that have ended, the latest end first. The filter has no `args`, `order_key` or `state`.
"""


RECENT = 20_000
"""One step of a search (`Filter.recent`) tests this many rows."""

_JOB = (
    "id name handler queue tenant submitter args schedule policy scheduled_for next_run_at runs_left held paused paused_reason"
    " paused_by paused_at queue_paused version created_at changes overdue order_key waits_for"
)
_PAST = (
    "job_id scheduled_for handler queue tenant submitter args attempt losses fence owner due_at claimed_at begun_at errors"
    " lineage redrives backfill reason order_key"
)
COLUMNS: dict[RowKind, str] = {
    "job": _JOB,
    "schedule": _JOB,
    "run": "job_id scheduled_for state handler queue tenant submitter args attempt losses dispatch fence scheduler owner due_at"
    " claimed_at dispatched_at begun_at retry_at ready_at expires_at unknown_since policy progress checkpoint cancel_requested"
    " cancel_reason errors lineage redrives catchup missed backfill paused_by paused_reason paused_at limits order_key"
    " waits_for woken",
    "dead": f"{_PAST} died_at",
    "cause": "queue handler cause reason runs first_at last_at",
    "history": f"{_PAST} outcome ended_at result late_result",
    "timeline": "job_id scheduled_for state schedule_name handler queue tenant args attempt begun_at ended_at reason result",
    "ended_schedule": "job_id name handler queue tenant schedule ended_at",
}
"""The keys of the rows of each kind, in order. `overdue` has the fields of an `Expected`, or is None.

`late_result` is `lost` if a worker of 0.6 has completed the run, but never stored its result. Otherwise it is None.
"""


STEP_COLUMNS = "scheduled_for step_name number begun_at ended_at result bytes until signals signal_name call_of error attempts call_id"
SIGNAL_COLUMNS = "scheduled_for signal_name value bytes key sent_at sent_by taken_by"
"""The keys of a job's steps and signals."""

JobState = Literal["scheduled", "paused"]
JOB_STATES: tuple[JobState, ...] = get_args(JobState)
LISTED_JOB_STATES = (*JOB_STATES, "waiting", "due")
"""A list can also select the scheduled jobs that are `waiting` behind other jobs of their order key, or that are `due`."""


class JobRow(TypedDict):
    """A job that has not ended, with the fields of `rota jobs --json`. Times are RFC 3339 text in UTC.

    `next_run_at` is None while the job waits for other jobs or for its turn. `waits_for` is None if it waits only for its time.
    """

    id: str
    name: str | None
    handler: str
    queue: str
    tenant: str | None
    submitter: str | None
    args: dict[str, Any]
    schedule: dict[str, Any] | None
    policy: dict[str, Any] | None
    scheduled_for: str
    next_run_at: str | None
    runs_left: int | None
    held: bool
    paused: bool
    paused_reason: str | None
    paused_by: str | None
    paused_at: str | None
    queue_paused: bool
    version: int
    created_at: str
    changes: list[dict[str, Any]]
    overdue: dict[str, Any] | None
    order_key: str | None
    waits_for: str | None


class RunRow(TypedDict):
    """A run, with its `state` and the fields of `rota runs --json`. Times are RFC 3339 text in UTC.

    Only live runs have the fields from `dispatch` to `woken`. Dead runs have `reason` and `died_at`. Other ended runs have `reason`
    and the fields from `outcome` on. A sleeping run is `woken` once its wait has ended, until it resumes.
    A sleep without a timeout has no `retry_at`. `waits_for` is None unless the run is held, sleeps, or waits for its turn.
    """

    job_id: str
    scheduled_for: str
    state: State | Outcome
    handler: str
    queue: str
    tenant: str | None
    submitter: str | None
    args: dict[str, Any]
    attempt: int
    losses: int
    fence: int | None
    owner: int | None
    due_at: str
    claimed_at: str | None
    begun_at: str | None
    errors: list[dict[str, Any]] | None
    lineage: list[dict[str, Any]] | None
    redrives: int
    backfill: str | None
    order_key: str | None
    dispatch: NotRequired[int]
    scheduler: NotRequired[int | None]
    dispatched_at: NotRequired[str | None]
    retry_at: NotRequired[str | None]
    ready_at: NotRequired[str | None]
    expires_at: NotRequired[str | None]
    unknown_since: NotRequired[str | None]
    policy: NotRequired[dict[str, Any] | None]
    progress: NotRequired[Any]
    checkpoint: NotRequired[Any]
    cancel_requested: NotRequired[bool]
    cancel_reason: NotRequired[str | None]
    catchup: NotRequired[bool]
    missed: NotRequired[int | None]
    paused_by: NotRequired[str | None]
    paused_reason: NotRequired[str | None]
    paused_at: NotRequired[str | None]
    limits: NotRequired[Any]
    waits_for: NotRequired[str | None]
    woken: NotRequired[bool]
    reason: NotRequired[str | None]
    died_at: NotRequired[str]
    outcome: NotRequired[Outcome]
    ended_at: NotRequired[str]
    result: NotRequired[Any]
    late_result: NotRequired[Literal["lost"] | None]


class TimelineRow(TypedDict):
    """A live, dead or ended run, with the fields of `rota runs --all --json`. Times are RFC 3339 text in UTC."""

    job_id: str
    scheduled_for: str
    state: State | Outcome
    schedule_name: str | None
    """The name of its schedule, even if that has ended. None for a job that runs once, and for a schedule without a name."""
    handler: str
    queue: str
    tenant: str
    args: dict[str, Any]
    attempt: int
    begun_at: str | None
    ended_at: str | None
    """The time of its end or death. None while the run is live."""
    reason: str | None
    result: Any


@dataclass(frozen=True, slots=True)
class Timeline:
    """A page of a tenant's runs, which `Client.timeline` returns."""

    runs: list[TimelineRow]
    after: str | None
    """Pass this as `after` to get the next page. None on the last page."""


class EndedScheduleRow(TypedDict):
    """A schedule that has ended, with the fields of `rota jobs --ended --json`."""

    job_id: str
    name: str | None
    handler: str
    queue: str
    tenant: str | None
    schedule: dict[str, Any] | None
    """Its last definition. None if it has ended before the upgrade to Rota 0.8."""
    ended_at: str
    """When it was cancelled, or when a scheduler claimed its last tick."""


class CauseRow(TypedDict):
    """The dead runs of a queue and a handler that have the same cause, with the fields of `rota dead --causes --json`."""

    queue: str
    handler: str
    cause: str
    reason: str
    """The reason of the latest death."""
    runs: int
    first_at: str
    last_at: str


class LimitRow(TypedDict):
    """A limit, with the fields of `rota limits list --json`."""

    name: str
    handlers: list[str]
    rules: str
    """Its numbers, as a text for people."""
    active: int
    held: int
    since: str | None
    """The time since which its oldest held run has been due."""
    paused: bool
    paused_until: str | None
    paused_by: str | None
    paused_reason: str | None
    trying: bool
    """Whether its breaker tests if the service is back."""
    closed: bool
    """Whether its opening hours keep runs from starting now."""
    closed_until: str | None
    closed_reason: str | None
    """Why it is closed without an end, such as a calendar that is missing."""
    paused_keys: list[dict[str, Any]]
    """The limit keys that are paused or tested, each with `key`, `held` and the fields of a pause."""


class DayRow(TypedDict):
    """A day (UTC) of history, with the fields of `rota export --list --json`. `rows` and `bytes` are estimates."""

    day: str
    rows: int
    bytes: int
    open: bool
    """Whether the day is not over yet."""
    goes_at: str | None
    """The time when Rota deletes the day."""
    late: bool
    """Whether Rota should have deleted the day by now."""
    why: str | None
    """The reason why Rota could not delete the day."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Filter(Selection):
    """Selects the rows of a list, `limit` at most (None: all).

    state: `scheduled` or `paused` for jobs, the state for live runs, the outcome for ended runs.
    jobs: the full ids of several jobs. `limit` then counts for each of them.
    tick: the `scheduled_for` of a run, as `split_run` returns it.
    asks: only live runs with an open wait for approvals. A store may ignore this field.
    day: a day of history (YYYY-MM-DD, UTC), read page by page, roughly in the order in which runs ended.
    page: read a list without a limit in pages of at most this many rows. The store chooses an order in which no row moves. A store
    that ignores this field returns all rows in one page.
    after: the `after` of the previous page.
    recent: take one step of a search, which tests at most about RECENT rows and so takes a bounded time. The page has an `after`
    unless the list has ended. Raises UsageError for an `after` that the store cannot have returned.
    count: with `recent`, count the matches of the step instead of listing them.
    """

    state: str | None = None
    jobs: Sequence[str] | None = None
    tick: str | None = None
    day: str | None = None
    page: int | None = None
    after: str | None = None
    recent: bool = False
    count: bool = False
    limit: int | None = 50
    asks: bool = False

    @property
    def whole(self) -> bool:
        """Whether the filter asks for a single row, which then has its full arguments.

        In longer lists, a store may replace large arguments by LEFT_OUT.
        """
        return self.limit == 1 and len(self.jobs or ()) <= 1


def causes(deaths: Iterable[Sequence[Any]], *, exact: bool = False) -> list[Row]:
    """Groups deaths whose reasons differ only in hosts, addresses, paths and ids. The cause of the latest death comes first.

    deaths: the queue, handler, reason and time of each.
    exact: the store filters with `has_cause`. A cause gets the suffix EXACT if, as a filter, it would also select the
    runs of another row.

    A redrive can select the runs of a cause with `cause`. `reason` is that of the latest death.
    """
    found: dict[tuple[str, str, str], Row] = {}
    ambiguous = set()
    for queue, handler, reason, at in sorted(deaths, key=itemgetter(3), reverse=True):
        key = queue, handler, cause_of(reason)
        cause = found.get(key)
        if cause is None:
            cause = {"queue": queue, "handler": handler, "cause": key[2], "reason": reason, "runs": 0, "last_at": at}
            found[key] = cause
        cause["runs"] += 1
        cause["first_at"] = at
        if exact and (older := numbered(reason)) != key[2]:
            ambiguous.add(older)
    for cause in found.values():
        cause["cause"] += EXACT if cause["cause"] in ambiguous else ""
    return list(found.values())


class Page(NamedTuple):
    """A list of rows.

    after: an opaque marker of the next page. None on the last page. An earlier page can be empty.
    searched: the number of rows that a step has tested, if it has used up its budget before it had `limit` rows. Otherwise 0.
    since: the time that such a step has reached. None if the list is not ordered by a time.
    matches: the result of `Filter.count`. It is a lower bound if the page has an `after`.
    """

    rows: list[Row]
    after: str | None = None
    since: str | None = None
    searched: int = 0
    matches: int | None = None


@dataclass(frozen=True, slots=True)
class JobView:
    """The details of a job: its row until its last tick is claimed, its live runs, its dead runs, and its latest history.

    needs: None unless the job waits for other jobs. It then has the number of its `members` at all depths, and their numbers by state
        in `states`. `direct` has both for the first level. `left` counts those that it waits for, and `blocking` the dead ones among
        these. `dead` has up to five ids, the blocking ones first. `open` has the id of one direct member in each state that is open.
    steps: the latest 100 steps of these runs, with the fields scheduled_for, step_name, number, begun_at, ended_at, result and bytes. For
        a wait, `signals` has the names, `until` its end if it has one, and `signal_name` the signal that has ended it. A result over 2,000 bytes is None.
        A step that has failed has its latest `error` and its `attempts`. It has an `ended_at` once the handler has acted on the error.
        A `ctx.call` has `children`: their number in `members`, their numbers by state in `states`, and a few in `listed`.
        An agent's wait has `calls`, each with call_id, tool, args, the `id` of its approval if it needs one, and its `verdict` and `by`
        once it has an answer. `left_aside` has the latest signals that did not fit, with the reasons.
    signals: the latest 100 signals, with signal_name, value, bytes, key, sent_at, sent_by, and the wait that it was `taken_by`.
    order: None unless the job is in the line of an order key. It then has the `order_key`, the id of the `first` job of the line, the
        numbers of jobs `ahead` of it and `behind` it, and its `release_on_dead`. Numbers above 1,000 are estimates. For a tenant's client,
        `first` is None if that job is not the tenant's.
    parents: up to 20 runs that have called the job, each with its job_id and scheduled_for, and the step_name of its call.
    clean_up: the id of the `on_cancel` job for its latest cancelled run. None if there is none.
    late: those of these runs that have missed their deadline, with the fields that the status has for them, except `ended`.
    earlier: has `steps` if the job has earlier steps than the listed ones, and `signals` if it has earlier signals.
    """

    id: str
    job: Row | None
    runs: list[Row] = field(default_factory=list)
    dead: list[Row] = field(default_factory=list)
    history: list[Row] = field(default_factory=list)
    needs: Row | None = None
    steps: list[Row] = field(default_factory=list)
    signals: list[Row] = field(default_factory=list)
    order: Row | None = None
    parents: list[Row] = field(default_factory=list)
    clean_up: str | None = None
    late: list[Row] = field(default_factory=list)
    earlier: list[str] = field(default_factory=list)

    @property
    def state(self) -> str:
        """The state of a live run, or else scheduled, dead, or the last outcome. `paused` if the job waits for a resume."""
        if self.runs and all(map(waits_for_resume, self.runs)):
            return "paused"
        if self.runs:
            return str(next((run["state"] for run in self.runs if run["state"] != "held"), "held"))
        if self.job:
            return "paused" if self.job["paused"] or self.job["queue_paused"] else "scheduled"
        if self.dead:
            return "dead"
        return str(self.history[0]["outcome"]) if self.history else "unknown"

    def to_json(self) -> Row:
        """The keys are id, state, job, runs, dead and history, and needs, steps, signals, order, parents, clean_up, late and earlier if it has any."""
        rare = {"needs", "steps", "signals", "order", "parents", "clean_up", "late", "earlier"}
        return {"id": self.id, "state": self.state} | {k: v for k, v in asdict(self).items() if k not in rare or v}
