"""Finds the lanes of urgent jobs, and the room in them (`sched/model/urgent.py`).

The statements read only partial indexes, in which other jobs have no entries. They jump from lane to lane, so their cost
does not depend on the number of urgent jobs.
"""

from collections.abc import Collection, Mapping

from rota.sched.model.urgent import MOST_WAITING, Kind, Rooms, UrgentLane, room
from rota.sched.store.postgres.fragments.arrays import array, quoted
from rota.sched.store.postgres.fragments.conditions import HELD, IDLE, PENDING, is_urgent, urgency
from rota.sched.store.postgres.fragments.overlap import NO_OWN_RUN
from rota.sched.store.transaction import Queries, Query

LANES = "unnest(%(queues)s::text[], %(priorities)s::int[], %(rooms)s::int[]) lane(queue, priority, room)"

_JOBS = f"{is_urgent('j')} and not j.paused and j.next_run_at is not null"
_DUE = f"{_JOBS} and j.queue = lane.queue and {urgency('j')} = lane.priority and j.next_run_at <= now()"
_READY = f"{is_urgent('r')} and r.ready_at is not null"
# The planner would rewrite `schedule is null`, and then miss that column of the index job_urgent.
DUE_JOB = f"{_DUE} and num_nulls(j.schedule) = 1"
DUE_SCHEDULE = f"{_DUE} and num_nulls(j.schedule) = 0 and (j.waits_for is null or {NO_OWN_RUN})"
READY_RUN = (
    f"{_READY} and r.queue = lane.queue and {urgency('r')} = lane.priority and r.ready_at <= now() and r.{PENDING}"
)
"""The conditions that a claim takes job `j` or run `r` from an urgent `lane`."""


def _lanes(name: str, table: str, where: str) -> str:
    """SQL for a recursive CTE with the lanes that have entries in an index."""
    key = f"{table[0]}.queue, {urgency(table[0])}"
    first = f"select {key} from rota.{table} {table[0]} where {where}"
    return f"""{name}(queue, priority) as (
  ({first} order by 1, 2 limit 1)
  union all
  select x.* from {name} lane cross join lateral ({first} and ({key}) > (lane.queue, lane.priority) order by 1, 2 limit 1) x
)"""


DUE_LANES = f"""
with recursive {_lanes("of_jobs", "job", _JOBS)},
{_lanes("of_runs", "run", _READY)}
select 'jobs', * from of_jobs lane where (select true from rota.job j where {DUE_JOB} order by j.next_run_at limit 1)
union all
select 'ticks', * from of_jobs lane where (select true from rota.job j where {DUE_SCHEDULE} order by j.next_run_at limit 1)
union all
select 'ready', * from of_runs lane where (select true from rota.run r where {READY_RUN} order by r.ready_at limit 1)
"""

WAITING = f"""
select lane.queue, lane.priority, q.cap, (select count(*)::int from (
  select from rota.run r where {is_urgent("r")} and r.ready_at is null and r.dispatch > 0 and r.queue = lane.queue
    and {urgency("r")} = lane.priority and r.{IDLE} and (r.retry_at is null or r.retry_at <= now()) and r.unknown_since is null
  order by r.scheduled_for limit lane.room) x)
from {LANES} join rota.queue q on q.name = lane.queue and not q.paused
"""

_NEXT_GROUP = f"""(select r.limit_group from rota.run r where {is_urgent("r")} and r.{HELD} and {urgency("r")} = g.priority
    and r.limit_group > g.limit_group order by {urgency("r")}, r.limit_group limit 1)"""
HELD_GROUPS = f"""
with recursive g(priority, limit_group, n) as (
  select priority, limit_group collate "C", 0 from unnest(%(priorities)s::int[], %(after)s::text[]) x(priority, limit_group)
  union all
  select g.priority, {_NEXT_GROUP}, n + 1 from g where g.limit_group is not null and n < %(most)s
)
select priority, limit_group from g where n > 0 and limit_group is not null order by n
"""


def lane_arrays(rooms: Rooms) -> dict[str, str]:
    """The parameters of LANES."""
    return {
        "queues": quoted(lane.queue for lane in rooms),
        "priorities": array(lane.priority for lane in rooms),
        "rooms": array(rooms.values()),
    }


def urgent_lanes() -> Queries[list[tuple[Kind, UrgentLane]]]:
    return [(kind, UrgentLane(*lane)) for kind, *lane in (yield Query(DUE_LANES, {}))]


def urgent_rooms(lanes: Collection[UrgentLane]) -> Queries[Rooms]:
    rows = yield Query(WAITING, lane_arrays(dict.fromkeys(lanes, MOST_WAITING)))
    return {UrgentLane(*lane): room(cap, waiting) for *lane, cap, waiting in rows}


def urgent_groups(after: Mapping[int, str], most: int) -> Queries[list[tuple[int, str]]]:
    return list((yield Query(HELD_GROUPS, {"priorities": array(after), "after": quoted(after.values()), "most": most})))
