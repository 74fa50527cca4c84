"""Builds the status summary. It does no I/O.

It combines the store's own counts with the figures that nodes send with their heartbeats.
"""

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, field, fields, replace
from datetime import datetime
from typing import Any, get_args

from rota.sched.base.durations import count_text, rough_text, seconds_between
from rota.sched.model.declared_schedules import DECLARES, UNSTORED
from rota.sched.model.limits.gates import ALL_QUEUES
from rota.sched.model.metrics import COUNTERS, Lag, last_hour, percentiles, run_seconds, totals
from rota.sched.model.states import OUTCOMES
lazy from rota.sched.model.names import Clash
lazy from rota.sched.store.views import Row

STALLED_SECONDS = 30.0
"""If a job has been due for longer than this and its queue is below its cap, the schedulers have stopped claiming."""

DEGRADED = {
    "no_scheduler": ("no scheduler is running, so no job starts", "start one with `rota scheduler`"),
    "no_worker": ("no worker is running, so nothing is executed", "start one with `rota worker`"),
    "read_only": (
        "the store is read-only or a standby, so no job is stored or run",
        "run `rota doctor`, which says why",
    ),
    "lease": (
        "a scheduler or worker cannot reach the store and has stopped starting and publishing runs",
        "read its log",
    ),
    "silent_connection": (
        "a connection of a scheduler or worker has stopped answering without being closed",
        "the process replaces it by itself; if this repeats, check the proxies, firewalls and NATs on the way",
    ),
    "connection_limit": (
        "the store is out of connections, so runs wait for one",
        "run `rota doctor`, which compares the need with the limit",
    ),
    "broker": ("a scheduler or worker cannot use the broker, so jobs may wait", "run `rota doctor`"),
    "foreign_vhost": (
        "the broker's vhost belongs to another Rota store",
        "run `rota doctor` to see whose it is and what to do",
    ),
    "broker_blocked": (
        "RabbitMQ blocks publishers, so due jobs wait in the store",
        "clear its memory or disk alarm",
    ),
    "broker_limit": (
        "a scheduler or worker has reached one of RabbitMQ's limits, such as on connections or queues",
        "raise the limit, and the process recovers by itself",
    ),
    "broker_refuses": (
        "RabbitMQ keeps rejecting the messages of a process, so their runs wait",
        "`rota doctor` finds policies such as `max-length`. After you have removed one, restart the process if this goes on",
    ),
    "unroutable": (
        "RabbitMQ keeps returning the messages of a process, so their runs wait",
        "run `rota doctor` to see why the process cannot declare what is missing",
    ),
    "unconfirmed": (
        "a queue does not answer, so the runs that need it wait",
        "check RabbitMQ's nodes, and `rabbitmqctl list_unresponsive_queues`",
    ),
    "unsettled": (
        "a worker's calls to the store keep failing, so its messages stay unacknowledged",
        "remove the cause, and the worker recovers by itself",
    ),
    "unknown_handler": (
        "a worker received runs of a handler that its app does not have",
        "deploy a worker that has the handler before the runs are marked dead",
    ),
    "unknown_argument": (
        "a worker received runs whose arguments or steps it cannot read",
        "deploy a worker with the code and the ROTA_SECRET_KEYS that they need, before the runs are marked dead",
    ),
    "handler_clash": (
        "apps that serve the same queue have handlers of the same name, so one may run the other's jobs",
        "run `rota doctor` to see which, and rename one of the handlers or separate the queues",
    ),
    UNSTORED: (
        "a worker cannot store the schedules that its app declares, so the stored ones may differ from its code",
        "remove the cause; if workers disagree after a deploy, look for a schedule that depends on the clock or the host",
    ),
    "stuck_threads": (
        "threads are still running after their attempts have timed out or ended, and other runs may wait for them",
        "make the handler stop, or isolate it in a process",
    ),
    "stuck_coroutines": (
        "async handlers are still running after they were cancelled, and have lost their runs",
        "make the handler end when it is cancelled",
    ),
    "stuck_loop": (
        "a handler blocks the event loop of its worker, so the worker's other runs wait",
        "the worker's log shows the blocking line; make that handler a plain `def`",
    ),
    "stalled": (
        f"jobs have been due for more than {rough_text(STALLED_SECONDS)} and no scheduler claims them",
        "see the logs of the schedulers, and look for an open transaction that has changed such a job or a limit",
    ),
    "numbers_back": (
        "the store repeats dispatch numbers, as after a restore from a backup",
        "run `rota doctor` and do what it says",
    ),
    "history_late": (
        "a day of history should have been dropped and still exists",
        "run `rota doctor` to see why",
    ),
    "order_blocked": (
        "a dead job blocks its order key, so the later jobs of that order key wait",
        "redrive the job, or discard it to let the next one start",
    ),
    "parked": ("Rota could not use some messages and parked them", "`rota parked list` shows them with their reasons"),
    "idle_worker": (
        "a worker with an idle pool starts no task, although tasks wait for it",
        "read its log, or restart it",
    ),
    "no_consumers": ("a queue has waiting runs but no worker", "start one with `rota worker --queue`"),
}
"""The codes in `degraded`, each with its meaning and a remedy."""


@dataclass(frozen=True, slots=True)
class StatusView:
    """The status of the whole system, as `rota status --json` prints it.

    members: live and silent nodes (see `node_state`). All other figures count only live ones.
    runs: live runs by state.
    ended: runs that ended since midnight UTC, by outcome. Like all counters of nodes, it misses the work that a killed
    node did after its last heartbeat.
    returned: attempts after which the run continues: retry, snooze, release.
    superseded: writes that were refused because the attempt had lost its run.
    republished: publishes that were repeated because the broker had not confirmed them.
    parked: messages in `rota.parked`, as last seen by a scheduler.
    estimated: the names of totals that are too large to count. A queue's `dead` is then a lower bound.
    overdue: schedules without a successful run for longer than their `expect` (`rota.sched.store.common.overdue`).
    late: up to 100 late runs: first those that have not ended or are dead, then those that were reported in the last hour. Each has
    `job_id`, `scheduled_for`, `deadline`, `reported_at`, `handler`, `queue`, `tenant`, `ticks`, `reason`, and whether it has `ended`.
    last_death: the newest dead run. It died `age_s` seconds ago.
    limits: all limits, with the number of their active and held runs.
    hour: the last hour, minute by minute (`rota.sched.model.metrics.last_hour`).
    history: how long a day is kept (`keep_s`), the `oldest` day, and the days that are `late`.
    causes: what a node has said about a code in `degraded`, or the queues, order keys or days that have the problem.
    broker: the broker that the latest node has used. Only a Postgres store knows it.
    blocked_keys: the `count` of the order keys that dead jobs block, which stops at 1,001. `longest` has up to 20 with long lines, each
    with its `order_key`, the `job_id` of the dead job, and the number of jobs `behind` it. Numbers above 1,000 are estimates.
    stuck_keys: the 20 order keys whose first job has been stuck longest, each with its `order_key`, that job's `job_id`, `why` it is
    stuck, for how long (`stuck_s`), and the number of jobs `behind` it. If only its queue is paused, `paused_queue` names it.
    jobs_waiting: how many of the scheduled jobs wait behind other jobs of their order key, and are not paused themselves.
    """

    now: str
    members: list[Row]
    partitions: dict[str, int]
    jobs: Row
    runs: dict[str, int]
    ended: dict[str, int]
    dead: int
    queues: list[Row]
    lag: Row
    degraded: list[str]
    returned: dict[str, int] = field(default_factory=dict)
    superseded: dict[str, int] = field(default_factory=dict)
    republished: dict[str, int] = field(default_factory=dict)
    parked: int = 0
    estimated: list[str] = field(default_factory=list)
    overdue: list[Row] = field(default_factory=list)
    last_death: Row | None = None
    limits: list[Row] = field(default_factory=list)
    hour: list[Row] = field(default_factory=list)
    history: Row = field(default_factory=dict)
    causes: dict[str, str] = field(default_factory=dict)
    broker: str | None = None
    blocked_keys: Row = field(default_factory=lambda: {"count": 0, "longest": []})
    stuck_keys: list[Row] = field(default_factory=list)
    jobs_waiting: int = 0
    late: list[Row] = field(default_factory=list)

    def problem(self, code: str) -> tuple[str, str]:
        """The meaning of a code in `degraded`, with its cause if a node has named one, and the remedy."""
        meaning, remedy = DEGRADED.get(code, ("a scheduler or worker reports this problem", "see its log"))
        return f"{meaning} ({self.causes[code]})" if code in self.causes else meaning, remedy

    @property
    def standstill(self) -> str | None:
        """Says in a few words what stands still on purpose: all queues, or limits outside their hours. None if nothing does."""
        if any(limit["name"] == ALL_QUEUES for limit in self.limits):
            return "all queues are paused"
        closed = sum(bool(limit.get("closed")) for limit in self.limits)
        return f"{count_text(closed, 'limit is', 'limits are')} closed" if closed else None

    @property
    def any_late(self) -> bool:
        """Whether a late run has yet to end, or is dead."""
        return not all(each["ended"] for each in self.late)

    def to_json(self) -> Row:
        """The keys are the fields and `why`, which explains each code in `degraded`."""
        why = {word: "; ".join(self.problem(word)) for word in self.degraded}
        return {**{f.name: getattr(self, f.name) for f in fields(self)}, "why": why}


def node_state(stored: str, beat_s: float, lease_s: float) -> str:
    """The state to display: `silent` if a live node's last heartbeat is older than its lease.

    Only a running scheduler declares nodes dead. If all schedulers were killed, the stored state stays `live`.
    """
    return "silent" if stored == "live" and beat_s > lease_s else stored


def late_days(days: Iterable[Row]) -> list[Row]:
    """The days that should have been dropped: `day`, `since` when, and `why` they still exist, if known."""
    return [{"day": day["day"], "since": day["goes_at"], "why": day["why"]} for day in days if day["late"]]


def summary(  # noqa: PLR0913 - one for each part of the status
    *,
    now: str,
    nodes: Sequence[Row],
    queues: Iterable[Row],
    due_s: dict[str, float],
    oldest_running: float | None,
    deaths: Iterable[Row],
    days: Sequence[Row],
    keep: float | None,
    clashes: Iterable[Clash],
    waiting: Collection[str] | None = None,
    held: Collection[str] = (),
    read_only: bool = False,
    **counted: Any,
) -> StatusView:
    """Combines the nodes' figures with the totals that the store has `counted`.

    queues: the rows of the queues, with the figures `backlog`, `held`, `running` and `reached_at` (docs/reference/status.md).
    nodes: live nodes and those that ended today, each with its figures under `stats`.
    due_s: how many seconds ago the oldest due job of each queue became due.
    deaths: dead runs, among them the newest.
    days, keep: the days of history, the oldest first, and how long a day is kept.
    waiting: the queues that have waiting or retrying runs. Messages in other queues without consumers are leftovers,
    and do not count unless a job is due there. With None, all messages count.
    held: the queues with runs that wait for a limit. They need a worker, although they have no message.
    read_only: the session may not write. If a node is live, that concerns only the reader's role or server.
    """
    live = [m["stats"] for m in nodes if m["state"] == "live"]
    rows = [_node(m, now[:10]) for m in nodes]
    ended = totals(rows, "ended")
    depths = {name: depth for figures in live for name, depth in figures.get("queues", {}).items()}
    workers = [m["stats"] for m in nodes if m["state"] == "live" and m["kind"] == "worker"]
    wanted = depths if waiting is None else {*waiting, *due_s}
    depths = {name: _corrected(name, depth, workers, wanted=name in wanted) for name, depth in depths.items()}
    queues, unknown = list(queues), {"ready": None, "consumers": None, "capped": False}
    for name in (queue["name"] for queue in queues if queue.get("paused")):  # schedulers do not watch these
        depths.setdefault(name, _corrected(name, unknown | {"consumers": 0}, workers, wanted=True))
    late, newest = late_days(days), max(deaths, key=lambda run: str(run["died_at"]), default=None)
    names = ("queue", "job_id", "scheduled_for", "handler", "reason", "died_at")
    age = round(seconds_between(newest["died_at"], now), 3) if newest else 0.0
    blocked = counted.get("blocked_keys", {}).get("longest", ())  # a third party's store may know only these
    counted.setdefault("stuck_keys", [{**each, "why": "dead", "stuck_s": 0.0} for each in blocked])
    counted["runs"] = {state: n for state, n in counted["runs"].items() if n or state != "sleeping"}
    view = StatusView(
        now=now,
        members=[row for row in rows if row["state"] in {"live", "silent"}],
        queues=[
            _queue(queue, depths.get(queue["name"], unknown), run_seconds(live, queue["name"])) for queue in queues
        ],
        lag={
            "oldest_due_s": max([0.0, *due_s.values()]),
            "oldest_running_s": oldest_running or 0.0,
            **{lag: percentiles(live, lag) for lag in get_args(Lag)},
        },
        ended={outcome: ended.pop(outcome) for outcome in OUTCOMES},
        returned=ended,
        superseded=totals(rows, "superseded"),
        republished=totals(rows, "republished"),
        parked=max((int(figures.get("parked", 0)) for figures in live), default=0),
        degraded=[],
        last_death=newest and {**{name: newest[name] for name in names}, "age_s": age},
        hour=last_hour([m["stats"] for m in nodes], datetime.fromisoformat(now)),
        history={"keep_s": keep, "oldest": days[0]["day"] if days else None, "late": late},
        **counted,
    )
    words = {word for figures in live for word in figures.get("degraded", [])}
    words |= {"read_only"} if read_only and not live else set()
    causes = {
        code: f"{m['kind']} {m['id']}: {cause}"
        for m in nodes
        if m["state"] == "live"
        for code, cause in m["stats"].get("causes", {}).items()
    }
    for m in nodes:  # not among a node's own problems, which would make it fail its readiness check
        if m["state"] == "live" and (cause := m["stats"].get(UNSTORED)):
            words.add(UNSTORED)
            causes[UNSTORED] = f"worker {m['id']}: {cause}"
    own = dict(_degraded(view, due_s, held))
    if shared := [clash for clash in clashes if clash.queues]:
        own["handler_clash"] = _named("handler", (f"{each.handler} in queue {each.queues[0]}" for each in shared))
    causes = {code: cause for code, cause in own.items() if cause} | causes
    return replace(view, causes=causes, degraded=sorted({*words, *own}))


def _queue(queue: Row, depth: Row, run_s: float | None) -> Row:
    uncounted = {"backlog": depth["ready"] or 0, "held": 0, "running": None, "reached_at": None}  # by other stores
    return {**queue, **(uncounted | queue), **depth, "run_s": run_s}


def _corrected(queue: str, depth: Row, workers: Sequence[Row], *, wanted: bool) -> Row:
    """Corrects a scheduler's last view of a broker queue (`depth`) with the figures that workers report.

    A scheduler sees a new consumer only after seconds, and a new worker has no figures until its first heartbeat. The message of a
    run that has ended or moved stays in its queue until a worker drops it. It counts only if a run or a due job needs the queue.
    A busy worker has several consumers on one queue.
    """
    if counted := depth.get("consumers"):
        may_serve = sum(queue in each.get("serves", [queue]) for each in workers)
        return {**depth, "consumers": min(counted, max(may_serve, 1))}
    if counted != 0:
        return depth
    serving = sum(queue in each.get("serves", ()) for each in workers if not each.get("degraded"))
    consumers = serving or (0 if all(each.keys() - {"day", "weights", DECLARES} for each in workers) else None)
    return {**depth, "consumers": consumers, **({} if serving or wanted else {"ready": 0})}


def _node(row: Row, today: str) -> Row:
    """A node for display. Ignores counters of an earlier day."""
    figures = row["stats"]
    counters: Row = {name: figures.get(name, {}) if figures.get("day") == today else {} for name in COUNTERS}
    own = {name: value for name, value in row.items() if name != "stats"}
    host = {name: figures.get(name) for name in ("zones", "clock_s")}
    return {**own, "running": figures.get("running", 0), **host, **counters}


def _degraded(view: StatusView, due_s: dict[str, float], held: Collection[str]) -> Iterable[tuple[str, str]]:
    """Yields the problems that the totals show. Each comes with the queues, order keys or days that have it, if any."""
    kinds = {node["kind"] for node in view.members if node["state"] == "live"}
    yield from ((f"no_{kind}", "") for kind in ("scheduler", "worker") if kind not in kinds)
    if view.parked:
        yield "parked", ""
    if count := view.blocked_keys["count"]:
        keys = [repr(each["order_key"]) for each in view.blocked_keys.get("longest", ())]
        yield "order_blocked", _named("order key", keys, more=count > len(keys))
    if view.history["late"]:
        yield "history_late", _named("day", (each["day"] for each in view.history["late"]))
    unserved = {queue["name"] for queue in view.queues if queue["consumers"] == 0 and not queue.get("paused")}
    unread = {queue["name"] for queue in view.queues if queue["ready"] and not queue["consumers"]}
    if queues := unserved.intersection(held) | unread:
        yield "no_consumers", _named("queue", queues)
    uncapped = (queue["name"] for queue in view.queues if not queue["capped"])
    if stalled := [name for name in uncapped if due_s.get(name, 0.0) > STALLED_SECONDS]:
        yield "stalled", _named("queue", stalled)


def _named(noun: str, names: Iterable[str], *, more: bool = False) -> str:
    """Names up to five things, as in `queues mail, sms`. `more` says that there are others besides `names`."""
    if not (names := sorted(names)):
        return ""
    return f"{noun}{'s' * (more or len(names) > 1)} {', '.join(names[:5])}{' and others' * (more or len(names) > 5)}"
