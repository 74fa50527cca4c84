"""A scheduler's claims: one-off jobs that are due, and runs that are ready to be published again.

POLL finds out what is due now and when something is due next. With many queues, PROBE first leaves out the empty ones.
CLAIM turns due jobs into runs. READY takes the runs whose `ready_at` has come: redriven runs, retries, woken runs and
runs that lost their worker. CLAIM and READY give each run a dispatch number. But they hold the runs that have limits,
until these have room (limits/admission.py).

The scheduler decides when each statement runs, and on which lanes (`sched/scheduler/claims.py`).

A poll stores in `member.wakes_at` whether the scheduler is asleep. Clients send a NOTIFY only then, because a NOTIFY locks
the whole database at commit. It names the queue of the job, so that a claim costs the same with any number of queues. A
submit may read `wakes_at` just before the scheduler falls asleep. It then sends no NOTIFY, but the next poll finds the job.
"""

from collections.abc import Collection, Mapping, Sequence
from datetime import datetime
from functools import cache, lru_cache

from rota.sched.base.errors import Superseded
from rota.sched.base.sizes import HIGHEST_LIMIT
from rota.sched.model.attempts import Dispatch
from rota.sched.model.urgent import Rooms
from rota.sched.store.lane_store import START, Hint, Most, Poll, Taken, Walk
from rota.sched.store.postgres.fragments.arrays import array, quoted
from rota.sched.store.postgres.fragments.clauses import LIVE_NODE
from rota.sched.store.postgres.fragments.columns import JOB_TO_RUN, tick
from rota.sched.store.postgres.fragments.conditions import HELD, PENDING, SAME_JOB, SAME_RUN, is_urgent
from rota.sched.store.postgres.fragments.gates import alone, gates, job_gate, kinds, tenant_limit
from rota.sched.store.postgres.fragments.overlap import NO_OWN_RUN
from rota.sched.store.postgres.jobs.order import GIVE_TURNS
from rota.sched.store.postgres.limits.limits import RENEWAL
from rota.sched.store.postgres.notifications import hint_kind
from rota.sched.store.postgres.runs.urgent import DUE_JOB, LANES, READY_RUN, lane_arrays
from rota.sched.store.transaction import Queries, Query, Rows

DISPATCH = f"dispatch, job_id::text, {tick('scheduled_for')}, queue, left(handler, 100), left(tenant, 100)"


def expires(due: str) -> str:
    """SQL for the time after which a run may not begin, from its job's policy."""
    return f"{due} + make_interval(secs => (policy ->> 'expires')::float8)"


_LANES = "unnest(%(parts)s::smallint[], %(queues)s::text[], %(lows)s::timestamptz[])"


def _since(at: str) -> str:
    """SQL for the time when a lane's first row became due, or null if it is not due. Python's dates start in year 1."""
    return f"case when {at} <= now() then greatest({at}, '0001-01-02') end"


_SOON = "(select now() + interval '1 min')"
"""SQL for the latest due time that a poll reads.

Without this bound, Postgres checks every entry of an index page in each lane, although it needs only the first.
"""

POLL = f"""
with me as materialized (select id from rota.member where id = %(node)s and state = 'live'),
head as materialized (
  select lane.part, lane.queue, j.at as due, r.at as ready
  from unnest(%(parts)s::smallint[], %(queues)s::text[], %(lows)s::timestamptz[], %(ready_lows)s::timestamptz[])
    lane(part, queue, low, ready_low)
  left join lateral (
    select j.next_run_at as at from rota.job j
    where j.part = lane.part and j.queue = lane.queue and j.next_run_at < {_SOON}
      and j.schedule is null and not j.paused and j.next_run_at >= lane.low
    order by j.next_run_at limit 1) j on true
  left join lateral (
    select r.ready_at as at from rota.run r
    where r.part = lane.part and r.queue = lane.queue and r.ready_at < {_SOON} and r.ready_at >= lane.ready_low
    order by r.ready_at limit 1) r on true
),
schedule as materialized (
  select min(j.at) as at from unnest(%(names)s::text[], %(schedule_lows)s::timestamptz[]) lane(queue, low) cross join lateral (
    select j.next_run_at as at from rota.job j
    where j.queue = lane.queue and j.schedule is not null and not j.paused and j.waits_for is null and j.part = any(%(mine)s::smallint[])
      and j.next_run_at >= lane.low
    order by j.next_run_at limit 1) j
),
soon as materialized (
  select queue, min(least(case when due > now() then due end, case when ready > now() then ready end)) as at
  from head where greatest(due, ready) > now() group by queue
),
promised as (
  update rota.member m set wakes_at = case when %(asleep)s then timestamptz 'infinity' end
  from me where m.id = me.id and m.wakes_at is distinct from case when %(asleep)s then timestamptz 'infinity' end
)
select now(), (select json_object_agg(queue, extract(epoch from at - clock_timestamp())) from soon),
  extract(epoch from (select at from schedule) - clock_timestamp())::float8,
  exists (select from rota.run where {HELD}) or exists ({RENEWAL}),
  exists (
    select from rota.job j where j.waits_for = 'limit' and not j.paused and j.part = any(%(mine)s::smallint[])
      and j.queue = any(%(names)s::text[]) and {NO_OWN_RUN}),
  (select json_agg(json_build_array(part, queue, {_since("due")}, {_since("ready")}))
   from head where least(due, ready) <= now()),
  (select json_object_agg(name, cap) from rota.queue where not paused),
  array(select id from rota.member where kind = 'scheduler' and state = 'live'),
  exists (select from rota.member where state = 'live' and stats -> 'running' > '0'),
  exists (select from rota.order_line), exists (select from rota.order_note where due_at <= now()),
  array(select pg_snapshot_xip(pg_current_snapshot())::text)
from me
"""

# One scan of each index covers all partitions of a queue. That is several times as fast as one scan for each lane.
PROBE = f"""
select now(), array(
  select q.name from unnest(%(names)s::text[], %(lows)s::timestamptz[], %(ready_lows)s::timestamptz[]) q(name, low, ready_low)
  where (select true from rota.job j
      where j.part = any(%(mine)s::smallint[]) and j.queue = q.name and j.next_run_at >= q.low and j.next_run_at < {_SOON}
        and j.schedule is null and not j.paused order by j.part limit 1)
    or (select true from rota.run r
      where r.part = any(%(mine)s::smallint[]) and r.queue = q.name and r.ready_at >= q.ready_low and r.ready_at < {_SOON}
      order by r.part limit 1))
"""

_HAS_ROOM = f"""cardinality(%(roomy)s::text[]) > 0 and gone.predecessor is null
    and (gone.queue, gone.handler) not in (select queue, handler from kinds where name <> all(%(roomy)s::text[]))
    and coalesce({tenant_limit("gone")} = any(%(roomy)s::text[]), true)"""
"""Whether all limits of a claimed job have room for the whole claim."""

_ANY_LIMIT = "exists (select from rota.limits)"

_DUE_JOB = f"""j.part = lane.part and j.queue = lane.queue and j.schedule is null and not j.paused
      and j.next_run_at >= lane.low and j.next_run_at <= now()
      and ({is_urgent("j")} and lane.queue = any(%(crowded)s::text[])) is not true"""


@cache
def claim_text(*, limits: bool, urgent: bool = False) -> str:
    """CLAIM, which turns due jobs into runs. Without `limits`, it takes nothing if the store has a limit.

    The index job_due serves each lane, and no lane is read beyond its limit. A claim copies the arguments, so it also
    stops when their total size reaches HIGHEST_LIMIT bytes. The last two columns say whether it has stopped for that reason,
    and whether the store has a limit. The dispatch numbers follow the due times, because the scheduler publishes by those numbers.

    With `urgent`, it reads urgent lanes. Without, it leaves out the urgent jobs of the `crowded` queues.
    """
    lanes, most = (LANES, "lane.room") if urgent else (f"{_LANES} lane(part, queue, low)", "%(per_lane)s")
    its_gates = gates("gone", "id", "false", batch=True) if limits else job_gate("gone", "id", "false")
    return f"""
with {LIVE_NODE},
due as materialized (
  select d.id, d.size, sum(d.size) over (rows unbounded preceding) as total
  from me cross join {lanes} cross join lateral (
    select j.id, pg_column_size(j.args) as size from rota.job j
    where {DUE_JOB if urgent else _DUE_JOB}
      and lane.queue <> all(array(select name from rota.queue where paused))
    order by j.next_run_at limit {most} for update skip locked) d
  {"" if limits else f"where not {_ANY_LIMIT}"}
  limit %(limit)s
),
gone as (
  delete from rota.job j using due x where {SAME_JOB} and x.total - x.size < {HIGHEST_LIMIT}
  returning j.id, scheduled_for, part, {JOB_TO_RUN}, next_run_at
),
{f"{kinds('gone')}," if limits else ""}
live as (
  insert into rota.run (job_id, scheduled_for, part, state, dispatch, scheduler, {JOB_TO_RUN},
    due_at, claimed_at, expires_at, limit_group, waits_for)
  select id, scheduled_for, part, case when limit_group is null or room then 'waiting' else 'held' end,
    case when limit_group is null or room then nextval('rota.number') end, %(node)s, {JOB_TO_RUN},
    next_run_at, now(), {expires("next_run_at")}, limit_group, case when limit_group is not null and not room then 'limit' end
  from (select *, {its_gates} as limit_group, {_HAS_ROOM if limits else "false"} as room from gone order by next_run_at, id offset 0) x
  on conflict do nothing
  returning due_at, limit_group, dispatch, job_id, scheduled_for, queue, handler, tenant
)
select now(), due_at, limit_group, {DISPATCH}, exists (select from due where total >= {HIGHEST_LIMIT}), {_ANY_LIMIT}
from me left join live on true
"""


# This also moves an old `claimed_at` forward, because the search for stuck runs skips old claims (ALIVE in
# fragments/conditions.py). A new run can have an old `claimed_at` if an update created it in a caller's transaction that committed
# late. After a sleep, a run's claim counts from the end of its wait.
def _ready(lanes: str, where: str, most: str) -> str:
    return f"""
with {LIVE_NODE},
ready as materialized (
  select r.* from me cross join {lanes} cross join lateral (
    select job_id as id, scheduled_for as tick, ready_at, queue, handler, tenant, args, predecessor from rota.run r
    where {where}
    order by r.ready_at limit {most} for update skip locked) r
  limit %(limit)s
),
{kinds("ready")},
gated as materialized (
  select ready.*, {gates("ready", "id", alone("ready"), batch=True)} as limit_group from ready
),
given as (
  update rota.run r set state = case when x.limit_group is null then 'waiting' else 'held' end,
    dispatch = case when x.limit_group is null then nextval('rota.number') end, scheduler = %(node)s, fence = null,
    owner = null, retry_at = null, ready_at = null, waits_for = case when x.limit_group is not null then 'limit' end,
    dispatched_at = clock_timestamp(), limit_group = x.limit_group, promoted_at = null,
    claimed_at = greatest(case when r.state = 'sleeping' then r.ready_at else r.claimed_at end, case when r.attempt = 0 then now() - interval '1 min' end)
  from gated x where {SAME_RUN} returning x.ready_at as was_ready, r.*
)
select now(), was_ready, limit_group, {DISPATCH}, false, {_ANY_LIMIT} from me left join given on true
"""


READY = _ready(
    f"{_LANES} lane(part, queue, low)",
    f"r.part = lane.part and r.queue = lane.queue and r.ready_at >= lane.low and r.ready_at <= now() and r.{PENDING}",
    "%(per_lane)s",
)
URGENT_READY = _ready(LANES, READY_RUN, "lane.room")


def give_turns(parts: Sequence[int], closed: Collection[str]) -> Queries[list[Hint]]:
    rows = yield Query(GIVE_TURNS, {"parts": array(parts), "closed": quoted(closed)})
    return [Hint(hint_kind(kind), part, queue, seconds) for kind, part, queue, seconds, _ in rows]


def probe(
    parts: Sequence[int], queues: Sequence[str], lows: Sequence[datetime], ready_lows: Sequence[datetime]
) -> Queries[tuple[datetime, list[str]]]:
    params = {"mine": array(parts), "names": quoted(queues), "lows": _times(lows), "ready_lows": _times(ready_lows)}
    ((now, used),) = yield Query(PROBE, params)
    return now, used


def poll(  # noqa: PLR0913 - one statement
    node: int, parts: Sequence[int], due: Walk, ready_lows: Sequence[datetime], schedules: Walk, *, asleep: bool
) -> Queries[Poll]:
    params = {
        "node": node,
        "asleep": asleep,
        "mine": array(parts),
        **_lanes(due),
        "ready_lows": _times(ready_lows),
        "names": quoted(schedules.queues),
        "schedule_lows": _times(schedules.lows),
    }
    return Poll(*if_live(node, (yield Query(POLL, params)))[0])


def take_jobs(node: int, walk: Walk, most: Most, roomy: Collection[str], *, limits: bool) -> Queries[Taken]:
    return _take(claim_text(limits=limits), node, walk, most, roomy)


def take_ready(node: int, walk: Walk, most: Most) -> Queries[Taken]:
    return _take(READY, node, walk, most, ())


def take_urgent(node: int, rooms: Rooms, *, ready: bool) -> Queries[Taken]:
    params = {"node": node, "limit": sum(rooms.values()), "roomy": "{}", **lane_arrays(rooms)}
    return _taken(URGENT_READY if ready else claim_text(limits=True, urgent=True), node, params)


def _take(statement: str, node: int, walk: Walk, most: Most, roomy: Collection[str]) -> Queries[Taken]:
    params = {"node": node, **most._asdict(), "crowded": quoted(most.crowded), "roomy": quoted(roomy)}
    return _taken(statement, node, params | _lanes(walk))


def _taken(statement: str, node: int, params: Mapping[str, object]) -> Queries[Taken]:
    rows = if_live(node, (yield Query(statement, params)))
    now, *_, full, any_limit = rows[0]
    runs = [(Dispatch(*run), due_at) for _, due_at, _, *run, _, _ in rows if due_at is not None]
    held = [limit_group for _, due_at, limit_group, number, *_ in rows if due_at is not None and number is None]
    return Taken(now, runs, {row[2] for row in rows if row[2]}, held, full, any_limit)


def if_live(node: int, rows: Rows) -> Rows:
    """Returns the rows of a statement that gives a live scheduler at least one. Raises Superseded if there is none."""
    if not rows:
        raise Superseded(f"scheduler {node} was declared dead and cannot claim")
    return rows


def _lanes(walk: Walk) -> dict[str, str]:
    return {**_names(walk.parts, walk.queues), "lows": _times(walk.lows)}


@lru_cache(maxsize=8)  # an idle scheduler repeats a few short lists, a busy one repeats long ones
def _names(parts: tuple[int, ...], queues: tuple[str, ...]) -> dict[str, str]:
    return {"parts": array(parts), "queues": quoted(queues)}


def _times(lows: Sequence[datetime]) -> str:
    """Low watermarks as an array parameter. Most are equal, so each is formatted once. START becomes `-infinity`."""
    texts = {low: low.isoformat() if low > START else "-infinity" for low in set(lows)}
    return array(map(texts.__getitem__, lows))
