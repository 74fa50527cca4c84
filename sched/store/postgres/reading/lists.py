"""Lists and the status. None of these statements counts a large table.

A scan of a lane starts at its low watermark, before which it has no due jobs left (`sched/scheduler/lanes.py`).
"""

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from datetime import date
from typing import Any, NamedTuple

from rota.sched.base.errors import NotFound
from rota.sched.base.ids import PARTITIONS
from rota.sched.model.states import STATES
from rota.sched.store.common.find_job import find_job
from rota.sched.store.common.late_lists import late_now
from rota.sched.store.common.limits import limits_in_use
from rota.sched.store.common.limits.next_starts import held_queues
from rota.sched.store.common.order import blocked_lines, stuck_lines
from rota.sched.store.lane_store import share
from rota.sched.store.postgres import pauses
from rota.sched.store.postgres.create_history_days import ATTACHED, DAY, TABLES
from rota.sched.store.postgres.filters import conditions
from rota.sched.store.postgres.fragments.arrays import array, quoted
from rota.sched.store.postgres.fragments.columns import tick
from rota.sched.store.postgres.fragments.conditions import ALIVE, HELD
from rota.sched.store.postgres.jobs.order import heads
from rota.sched.store.postgres.reading.list_tables import (
    HAS_NO_JOB,
    IS_WAITING,
    LINE,
    LISTS,
    columns_of,
    pause_columns,
    read,
    table_of,
    tests_of,
    values_of,
)
from rota.sched.store.postgres.reading.search import search_window
from rota.sched.store.postgres.reading.timeline import AFTER, timeline
from rota.sched.store.postgres.runs.overtaking import REACHED
from rota.sched.store.postgres.upkeep.overdue import STATUS
from rota.sched.store.status import StatusView, node_state, summary
from rota.sched.store.transaction import Queries, Query, transaction
from rota.sched.store.views import Filter, Page, Row, RowKind
lazy from rota.sched.store.postgres.base import Base

COUNTED = 10_000
"""Exact counts of `job` and `dead` stop here. Above this, the status shows the planner's estimate."""

COUNTED_DEAD = 1_000
"""Counts of a queue's dead runs stop here."""

COUNTED_ASLEEP = 1_000
"""Exact counts of sleeping runs stop here."""

LATE = "interval '5 min'"
"""A day of history is late this long after it should have been dropped. By then, several rounds of maintenance have failed."""

BLOCKS = 16
"""The number of table blocks in one page of a day's history, a few hundred runs."""


STATUS_PAUSED = f"""
select count(*)::int from (
  select distinct job_id from (select job_id from {pauses.PAUSED_RUNS} where p.kind = 'run' limit {COUNTED + 1}) x) run
where {HAS_NO_JOB}
"""
_NODE = {
    **{name: f"m.{name}" for name in ("id", "kind", "host", "pid", "version", "state", "lease_s", "stats")},
    "started_at": tick("m.started_at"),
    "beat_s": "round(extract(epoch from clock_timestamp() - m.beat_at)::numeric, 3)::float8",
}
# This includes nodes that ended today or in the last hour, because the status adds their counts of runs to its totals
# for the day and the hour.
NODES = """rota.member m
where m.state = 'live' or m.ended_at >= least(clock_timestamp() - interval '1 hour',
  date_trunc('day', clock_timestamp() at time zone 'utc') at time zone 'utc')
order by m.id"""
TRENDS = """
select trends - %(unwanted)s::text[] from rota.member
where kind = 'worker' and (state = 'live' or ended_at >= clock_timestamp() - make_interval(secs => %(seconds)s))
"""


def _jobs(rest: str) -> str:
    """SQL for jobs that wait only for their time, by lane. `rest` limits the rows that are read in each lane.

    One-off jobs are read from the low watermark on. Schedules are read once per queue, with partition 0.
    """
    once = "j.part = lane.part and j.queue = lane.queue and j.schedule is null and not j.paused and j.next_run_at >= lane.low"
    schedules = (
        "lane.part = 0 and j.queue = lane.queue and j.schedule is not null and not j.paused and j.waits_for is null"
    )
    branches = (f"(select j.next_run_at from rota.job j where {where} {rest})" for where in (once, schedules))
    return f"""unnest(%(parts)s::smallint[], %(queues)s::text[], %(lows)s::timestamptz[]) lane(part, queue, low)
  cross join lateral ({" union all ".join(branches)}) due"""


_DUE = "and j.next_run_at <= (select clock_timestamp()) order by j.next_run_at"
STATUS_OLDEST = f"""
select lane.queue, round(extract(epoch from clock_timestamp() - min(due.next_run_at))::numeric, 3)::float8
from {_jobs(f"{_DUE} limit 1")} group by lane.queue
"""
STATUS_DUE = f"select count(*)::int from (select from {_jobs(f'{_DUE} limit %(each)s')} limit %(each)s) x"
STATUS_SCHEDULED = f"select count(*)::int from (select from {_jobs('limit %(each)s')} limit %(each)s) x"
STATUS_HELD = f"""
select q.name, n, n = %(each)s from unnest(%(queues)s::text[]) q(name), lateral (select count(*)::int as n from (
  select from rota.run where {HELD} and limit_group > '["' || q.name || '"' and limit_group < '["' || q.name || '#' limit %(each)s) x) y
union all select queue, count(*)::int, sum(count(*)) over () > {COUNTED}
from (select queue from rota.run where waits_for = 'pause' limit {COUNTED + 1}) x group by queue
"""
"""The held runs of each queue, and whether the count has stopped early.

A run's `limit_group` is a JSON array that begins with its queue.
"""
_RUN = f"state, queue, begun_at, {REACHED} as reached, coalesce(ready_at, retry_at) as at, waits_for"
STATUS_RUNS = f"""
select state, queue, count(*)::int, round(extract(epoch from clock_timestamp() - min(begun_at))::numeric, 3)::float8,
  bool_or(claimed or waits_for is null), count(*) filter (where coalesce(at <= (select clock_timestamp()), waits_for is null))::int,
  {tick("max(reached)")}
from (
  select {_RUN}, true as claimed from rota.run where {ALIVE}
  union all select {_RUN}, true from rota.run where waits_for = 'turn'
  union all select {_RUN}, true from rota.run where waits_for = 'time' and ready_at <= now()
  union all (select {_RUN}, false from rota.run where waits_for = 'time' and ready_at > now() order by ready_at limit {COUNTED_ASLEEP + 1})
  union all (select {_RUN}, false from rota.run where waits_for = 'signal' limit {COUNTED_ASLEEP + 1})
  union all (select {_RUN}, false from rota.run
    where claimed_at > (select clock_timestamp()) and waits_for is null order by claimed_at limit {COUNTED_ASLEEP + 1})) r
group by state, queue
"""


class _Runs(NamedTuple):
    """A row of STATUS_RUNS: the live runs of one state and queue. `due` counts those that wait for no time."""

    state: str
    queue: str
    n: int
    oldest_s: float | None
    need_worker: bool
    due: int
    reached: str


_QUEUE = {
    **{name: f"q.{name}" for name in ("name", "paused", "cap")},
    **pause_columns(lambda name: pauses.of_queue("q", name)),
    "dead": "(select count(*)::int from (select from rota.dead d where d.queue = q.name limit %(counted)s) x)",
    "last_death": f"""case when newest.job_id is not null then jsonb_build_object('queue', q.name,
      'job_id', newest.job_id, 'scheduled_for', {tick("newest.scheduled_for")}, 'handler', newest.handler,
      'reason', newest.reason, 'died_at', {tick("newest.died_at")}) end""",
}
# The index dead_queue serves this: a limited number of entries for each queue, and the newest one.
QUEUES = """rota.queue q left join lateral (
  select * from rota.dead d where d.queue = q.name order by d.died_at desc limit 1) newest on true order by q.name"""

_DAY = {
    "day": "to_char(day, 'YYYY-MM-DD')",
    # Use the planner's estimate if the server's row count is 0. A crash resets that count.
    "rows": "coalesce(nullif(pg_stat_get_live_tuples(oid), 0), greatest(reltuples, 0))::bigint",
    "open": "day = today",
    "goes_at": tick("goes_at"),
    "late": f"coalesce(goes_at < clock_timestamp() - {LATE}, false)",
    "why": "told->'why'->>to_char(day, 'YYYYMMDD')",
}
# The column `told` of the row `retention` in `rota.duty` stores the results of the last round of maintenance: how long
# a day is kept, and why a day could not be dropped.
DAYS = f"""(
  select *, case when attached then (day + 1 + make_interval(secs => (told->>'keep_s')::float8)) at time zone 'utc' end as goes_at
  from (select {ATTACHED} as attached, c.oid, c.reltuples, to_date({DAY}, 'YYYYMMDD') as day, (clock_timestamp() at time zone 'utc')::date as today,
    (select told from rota.duty where name = 'retention') as told from {TABLES}) x
) x where day <= today order by day"""

NOW = f"""
select {tick("clock_timestamp()")}, (select (told->>'keep_s')::float8 from rota.duty where name = 'retention'), (select name from rota.broker_in_use),
  current_setting('transaction_read_only')::boolean
"""
EXTENT = """
select to_regclass(%(table)s) is not null,
  coalesce(pg_relation_size(to_regclass(%(table)s)) / current_setting('block_size')::int, 0)
"""


@transaction()
def find(store: Base, kind: RowKind, which: Filter) -> Queries[Page]:
    if kind == "day":
        return Page((yield from past_days(sizes=True)))
    if which.job is not None:
        which = replace(which, job=(yield from find_job(store, which.job, prefer=which.tenant)))
    if kind == "timeline":
        return Page((yield from _timeline(which)))
    if which.day is not None:
        return (yield from _page(which.day, which.after or ""))
    if which.page is not None:
        return (yield from _next_page(kind, which))
    if kind == "cause" or (which.recent and which.jobs is None):
        return (yield from search_window(kind, which))
    return Page((yield from rows(kind, which)))


@transaction()
def trends(part: str, seconds: float) -> Queries[tuple[str, list[Mapping[str, Any]]]]:
    ((now, *_),) = yield Query(NOW)
    unwanted = [each for each in ("handlers", "delays") if each != part]
    rows = yield Query(TRENDS, {"unwanted": array(unwanted), "seconds": seconds})
    return now, [found for (found,) in rows if found]


@transaction(use_indexes=True)
def status(store: Base) -> Queries[StatusView]:
    """The status.

    Reads jobs and runs only from their low watermarks on, and so skips deleted rows that an old snapshot keeps.
    """
    ((now, keep, broker, read_only),) = yield Query(NOW)
    nodes = yield from read(_NODE, NODES)
    for each in nodes:
        each["state"] = node_state(each["state"], each["beat_s"], each["lease_s"])
    live = {each["id"]: each["stats"] for each in nodes if each["state"] == "live"}
    schedulers = [each["id"] for each in nodes if each["state"] == "live" and each["kind"] == "scheduler"]
    owners = {part: node for node in schedulers for part in share(node, schedulers)}
    for each in nodes:
        each["partitions"] = sum(owner == each["id"] for owner in owners.values())
    alive = [_Runs(*row) for row in (yield Query(STATUS_RUNS))]
    running = {each.queue: each for each in alive if each.state == "running"}
    runs, backlog = Counter[str](dict.fromkeys(STATES, 0)), Counter[str]()
    for group in alive:
        runs[group.state] += group.n
        backlog[group.queue] += 0 if group.state == "running" else group.due
    limited, paused = (yield from _count("run", HELD)), (yield from _count("run", "waits_for = 'pause'"))
    held = _Total(limited.n + paused.n, limited.estimated or paused.estimated)
    runs["held"] = held.n
    if many_asleep := runs["sleeping"] > COUNTED_ASLEEP:
        runs["sleeping"] += max(0, (yield from _estimate("run")) - runs.total())
    queues = yield from read(_QUEUE, QUEUES, {"counted": COUNTED_DEAD})
    deaths = [death for queue in queues if (death := queue.pop("last_death"))]
    walk = _Walk(owners, {node: stats.get("seen", {}) for node, stats in live.items()})
    oldest: dict[str, float] = dict((yield Query(STATUS_OLDEST, walk.lanes([queue["name"] for queue in queues]))))
    due = yield from _due_jobs(walk, list(oldest))
    held_in = yield from _held_runs([queue["name"] for queue in queues], held.n)
    for queue in queues:
        name = queue["name"]
        queue["held"] = held_in[name].n
        queue["backlog"] = backlog[name] + (due[name].n if name in due else 0) + queue["held"]
        queue["running"], queue["reached_at"] = (
            (running[name].n, running[name].reached) if name in running else (0, None)
        )
    going = {queue["name"] for queue in queues if not queue["paused"]}
    jobs, estimated = yield from _count_jobs(walk, [queue["name"] for queue in queues], due.values())
    waiting = yield from _count("job", IS_WAITING)
    dead = yield from _count("dead")
    days = yield from past_days()
    clashes = yield from store.clashes_now()
    return summary(
        now=now,
        nodes=nodes,
        partitions={"owned": len(owners), "unowned": PARTITIONS - len(owners)},
        jobs={**jobs, "estimated": bool(estimated)},
        runs=dict(runs),
        dead=dead.n,
        queues=queues,
        due_s={queue: seconds for queue, seconds in oldest.items() if queue in going},
        overdue=[row for (row,) in (yield Query(STATUS))],
        late=(yield from late_now(store, now)),
        oldest_running=max((each.oldest_s or 0.0 for each in running.values()), default=None),
        estimated=[
            *estimated,
            *(f"queues.{queue['name']}.dead" for queue in queues if queue["dead"] >= COUNTED_DEAD),
            *{f"queues.{queue}.backlog": 0 for queue, total in (*due.items(), *held_in.items()) if total.estimated},
            *(f"queues.{queue}.held" for queue, total in held_in.items() if total.estimated),
            *["jobs_waiting"] * waiting.estimated,
            *["dead"] * dead.estimated,
            *["runs.held"] * held.estimated,
            *["runs.sleeping"] * many_asleep,
        ],
        deaths=deaths,
        days=days,
        keep=keep,
        broker=broker,
        read_only=read_only,
        clashes=clashes,
        waiting={each.queue for each in alive if each.state != "running" and each.need_worker},
        held=(yield from held_queues(store)),
        limits=(yield from limits_in_use(store)),
        blocked_keys=(yield from blocked_lines(store)),
        stuck_keys=(yield from stuck_lines(store, (yield from heads()), now)),
        jobs_waiting=waiting.n,
    )


def past_days(*, sizes: bool = False) -> Queries[list[Row]]:
    """The days of history up to today. Reading their sizes locks each table for a moment."""
    size = {"bytes": "pg_total_relation_size(oid)"} if sizes else {}
    return (yield from read({**_DAY, **size}, DAYS))


def rows(kind: RowKind, which: Filter) -> Queries[list[Row]]:
    of = LISTS[kind]._replace(table=table_of(kind, which))
    if kind == "job" and which.order_key is not None:
        of = of._replace(table=LINE.format(of.table), order="position")
    rest = f"{tests_of(of, which)} order by {of.order} limit %(limit)s"
    rows = f"select * from {of.table} where {rest}"
    if which.jobs is not None:
        mine = f"select * from {of.table} where {of.key} = one and {rest}"
        rows = f"select y.* from unnest(%(jobs)s::uuid[]) j(one), lateral ({mine}) y"
    # Formatting takes longer than finding, so only the listed rows are formatted.
    return (yield from read(columns_of(kind, whole=which.whole), f"({rows}) x order by {of.order}", values_of(which)))


def _next_page(kind: RowKind, which: Filter) -> Queries[Page]:
    """The page that follows `which.after`. The latest job comes first, so new jobs do not keep a list from ending."""
    of, marks = LISTS[kind], {f"after_{n}": mark for n, mark in enumerate((which.after or "").split())}
    tests, order = tests_of(of, which), ", ".join(f"x.{name} desc" for name in of.paged)
    if marks:
        tests += f" and ({', '.join(of.paged)}) < ({', '.join(f'%({name})s' for name in marks)})"
    page = f"select * from (select * from {table_of(kind, which)} where {tests}) x order by {order} limit %(page)s"
    rows = yield from read(columns_of(kind), f"({page}) x order by {order}", values_of(which) | marks)
    return Page(rows, " ".join(rows[-1][name] for name in of.paged) if len(rows) == which.page else None)


def _timeline(which: Filter) -> Queries[list[Row]]:
    job, _, at = (which.after or "").partition("@")
    page = timeline([*conditions(which, "scheduled_for"), *[AFTER] * bool(job)])
    values = values_of(which) | {"after_job": job, "after_tick": at}
    return (yield from read(columns_of("timeline"), f"({page}) x order by x.scheduled_for desc, x.job_id desc", values))


def _page(day: str, after: str) -> Queries[Page]:
    """A page of a day's table. The rows come in storage order, from the block `after` on."""
    table = f"rota.history_{date.fromisoformat(day):%Y%m%d}"
    ((there, blocks),) = yield Query(EXTENT, {"table": table})
    if not there:
        raise NotFound(f"there is no history of {day}: `rota export --list` shows the days that are kept")
    first = int(after or 0)
    last = min(first + BLOCKS, blocks)
    within = f"{table} where ctid >= %(first)s::tid and ctid < %(last)s::tid"
    rows = yield from read(columns_of("history"), within, {"first": f"({first},0)", "last": f"({last},0)"})
    return Page(rows, str(last) if last < blocks else None)


class _Total(NamedTuple):
    n: int
    estimated: bool


def _count(table: str, where: str = "true") -> Queries[_Total]:
    ((n,),) = yield Query(f"select count(*)::int from (select from rota.{table} where {where} limit {COUNTED + 1}) x")
    return (yield from _total(table, n, where))


def _total(table: str, n: int, where: str = "true") -> Queries[_Total]:
    """The number of rows, or the planner's estimate if there are more than COUNTED."""
    if n <= COUNTED:
        return _Total(n, estimated=False)
    return _Total(max(n, (yield from _estimate(table, where))), estimated=True)


def _estimate(table: str, where: str = "true") -> Queries[int]:
    """The planner's estimate of the number of rows."""
    if where != "true":
        ((plan,),) = yield Query(f"explain (format json) select from rota.{table} where {where}")
        return int(plan[0]["Plan"]["Plan Rows"])
    ((estimate,),) = yield Query("select reltuples::bigint from pg_class where oid = %s::regclass", [f"rota.{table}"])
    return int(estimate)


def _due_jobs(walk: _Walk, queues: Sequence[str]) -> Queries[dict[str, _Total]]:
    """The numbers of due jobs in these queues."""
    found, most = {}, _most(queues)
    for queue in queues:
        found[queue] = yield from _in_lanes(STATUS_DUE, walk, [queue], most)
    return found


def _held_runs(queues: Sequence[str], total: int) -> Queries[dict[str, _Total]]:
    """The numbers of held runs in these queues. Queues with too many to count share the rest of the `total`."""
    most, counted, many = _most(queues), Counter[str](), set()
    for queue, n, stopped in (yield Query(STATUS_HELD, {"queues": quoted(queues), "each": most + 1})) if total else ():
        counted[queue] += n
        many |= {queue} if stopped else set()
    rest = max(0, total - counted.total()) // max(1, len(many))
    return {queue: _Total(counted[queue] + rest * (queue in many), estimated=queue in many) for queue in queues}


def _most(queues: Sequence[str]) -> int:
    """The most rows to count in each queue. With many queues, the status estimates sooner."""
    return min(COUNTED, max(COUNTED // 10, 5 * COUNTED // max(1, len(queues))))


def _count_jobs(
    walk: _Walk, queues: Sequence[str], due: Collection[_Total]
) -> Queries[tuple[dict[str, int], list[str]]]:
    """The numbers of scheduled, paused and due jobs, and the names of the estimated ones."""
    paused, waiting = (
        (yield from _count("job", "paused")),
        (yield from _count("job", "waits_for is not null and not paused")),
    )
    ((timed,),) = yield Query(STATUS_SCHEDULED, {**walk.lanes(queues), "each": COUNTED + 1})
    scheduled = yield from _total("job", timed + paused.n + waiting.n)
    claimed = yield from _total("pause", (yield Query(STATUS_PAUSED))[0][0])
    paused = _Total(paused.n + claimed.n, paused.estimated or claimed.estimated)
    all_due = _Total(sum(each.n for each in due), any(each.estimated for each in due))
    totals = {"scheduled": scheduled, "paused": paused, "due": all_due}
    estimated = [f"jobs.{name}" for name, total in totals.items() if total.estimated]
    return {name: total.n for name, total in totals.items()}, estimated


def _in_lanes(count: str, walk: _Walk, queues: Sequence[str], most: int) -> Queries[_Total]:
    """The result of a statement that counts jobs by lane, or an estimate if there are more than `most`."""
    ((n,),) = yield Query(count, {**walk.lanes(queues), "each": most + 1})
    if n > most:  # extrapolate from partition 1: ids spread evenly, and it has no schedules
        ((sample,),) = yield Query(count, {**walk.lanes(queues, parts=[1]), "each": 10 * most})
        n = max(n, PARTITIONS * sample)
    return _Total(n, estimated=n > most)


class _Walk(NamedTuple):
    """The low watermarks of lanes.

    owners: the scheduler of each partition.
    seen: each scheduler's low watermarks by queue. Lanes without one are read from the start.
    """

    owners: Mapping[int, int]
    seen: Mapping[int, Mapping[str, str]]

    def lanes(self, queues: Sequence[str], parts: Sequence[int] = range(PARTITIONS)) -> dict[str, str]:
        """Returns the lanes of these queues and partitions as parameters for a query."""
        pairs = [(part, queue) for part in parts for queue in queues]
        lows = [self.seen.get(self.owners.get(part, 0), {}).get(queue, "-infinity") for part, queue in pairs]
        return {"parts": array(p for p, _ in pairs), "queues": quoted(q for _, q in pairs), "lows": array(lows)}
