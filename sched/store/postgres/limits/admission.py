"""Statements that start held runs once their limits have room.

`rota.sched.model.limits.admission` decides which runs start.

A held run has no message and takes no slot. The index run_held finds a limit group, however many other runs are held.

Only one transaction at a time starts held runs or changes limits. It locks a row that exists for this purpose (`limits`
in `rota.duty`), and only then reads which slots are free. If one statement did both, its snapshot would be older than
the lock, and two schedulers could give away the same slot.
"""

from collections.abc import Collection, Sequence
from datetime import datetime

from psycopg.types.json import Jsonb
from rota.sched.model.attempts import Dispatch
from rota.sched.model.limits import JOB
from rota.sched.model.limits.admission import HeldGroup, Slot
from rota.sched.model.states import is_under_way, takes_slot
from rota.sched.store.common.limits.admission import free_of
from rota.sched.store.common.limits.next_starts import Bookmarks, look
from rota.sched.store.lane_store import Admitted
from rota.sched.store.pauses import split_state
from rota.sched.store.postgres.fragments.arrays import array, quoted
from rota.sched.store.postgres.fragments.clauses import LIVE_NODE
from rota.sched.store.postgres.fragments.columns import tick
from rota.sched.store.postgres.fragments.conditions import FREE, HELD, IDLE, SAME_RUN, any_priority, state_that
from rota.sched.store.postgres.fragments.gates import ALONE, gates, kinds
from rota.sched.store.postgres.fragments.overlap import NO_OWN_RUN
from rota.sched.store.postgres.jobs.on_conflict import drop_stopped
from rota.sched.store.postgres.limits.held import IS_NOTED, hold_paused
from rota.sched.store.postgres.limits.rates import NUMBERS
from rota.sched.store.transaction import Queries, Query, first_value
lazy from rota.sched.store.postgres.base import Base

# Counts the slots in use. `ready_at` is the time at which a scheduler is to publish a run. A run that has one takes no
# slot, and neither does a run that has a `waits_for`.
SLOTS = f"""
select limit_group, state = 'running', count(*)::int, {tick("max(claimed_at)")} from rota.run
where limit_group is not null and waits_for is null and ready_at is null and {state_that(takes_slot)}
group by 1, 2
"""

_PRIORITY = any_priority("r")

# Counts the runs of each priority, up to the highest that these limit groups have.
_COUNTED = f"""
select g.limit_group, x.held, {tick("x.since")}, p.priority from g cross join lateral generate_series(0, (
  select {_PRIORITY} from rota.run r where r.{HELD} and r.limit_group = g.limit_group order by 1 desc limit 1)) p(priority)
cross join lateral (
  select count(*)::int as held, min(due_at) as since from (
    select due_at from rota.run r where r.{HELD} and r.limit_group = g.limit_group and {_PRIORITY} = p.priority
    order by r.due_at limit %(most)s) r) x
where x.held > 0
"""


def _first_group(condition: str) -> str:
    """SQL for the first limit group that meets a condition.

    With `min()`, the planner was seen to read all held runs.
    """
    return f"(select r.limit_group from rota.run r where r.{HELD} and {condition} order by r.limit_group limit 1)"


# This reads one index entry for each group, and then up to `most` of its runs.
GROUPS = f"""
with recursive g as (
  select {_first_group("true")} as limit_group
  union all
  select {_first_group("r.limit_group > g.limit_group")} from g
  where g.limit_group is not null
)
{_COUNTED}"""

PAUSED_GROUPS = f"""
select limit_group, least(count(*), %(most)s)::int, {tick("min(due_at)")} from rota.run where waits_for = 'pause' group by limit_group
"""

# This reads one index entry for each group.
BETWEEN = f"""
with recursive g as (
  select {_first_group("r.limit_group > %(low)s and r.limit_group < %(high)s")} as limit_group
  union all
  select {_first_group("r.limit_group > g.limit_group and r.limit_group < %(high)s")} from g
  where g.limit_group is not null
)
select limit_group from g where limit_group is not null limit %(most)s
"""

GROUPS_IN = f"with g(limit_group) as (select unnest(%(gates)s::text[])) {_COUNTED}"

HELD_ARGUMENTS = f"""
select g.limit_group, r.handler, {NUMBERS} from unnest(%(gates)s::text[]) g(limit_group) cross join lateral (
  select handler, args, due_at from rota.run r where r.{HELD} and r.limit_group = g.limit_group and {_PRIORITY} = %(priority)s
  order by r.due_at limit %(most)s) r
order by r.due_at
"""
PUBLISHED_ARGUMENTS = f"""
select limit_group, handler, {NUMBERS} from rota.run r
where limit_group = any(%(gates)s::text[]) and waits_for is null and ready_at is null and {IDLE}
"""

WITHDRAW_GROUPS = f"""
with x as materialized (
  select job_id as id, scheduled_for as tick from rota.run
  where limit_group = any(%(gates)s::text[]) and waits_for is null and ready_at is null and {IDLE}
  order by 1, 2 for update skip locked
)
update rota.run r set ready_at = greatest(clock_timestamp(), r.retry_at), dispatch = null, limit_group = null from x where {SAME_RUN}
"""

# An admission never pauses a limit. But it can close a breaker, which deletes the pause that has run out.
STATES = """
with closed as (delete from rota.pause where kind = 'limit' and target = any(%(unpaused)s::text[]))
update rota.limits l set gauge_state = x.state from jsonb_each(%(states)s) x(name, state) where l.name = x.name and l.name = any(%(names)s)
"""

AHEAD = f"""
select count(*) from (
  select from rota.run r where r.{HELD} and limit_group = %(limit_group)s and {_PRIORITY} = %(priority)s and due_at < %(due_at)s limit %(most)s) x
"""

# Locks jobs whose runs must not overlap, before one of their held runs starts. Returns the jobs that it could lock, and
# those that have no row any more. Leaves out a schedule whose next regular run is about to be claimed, because that run
# goes before the runs that a backfill has added for past times.
LOCK_JOBS = f"""
with locked as materialized (
  select id from rota.job j where id = any(%(ids)s::uuid[]) and (waits_for = 'limit' and not paused and {NO_OWN_RUN}) is not true
  order by id for update skip locked
)
select x.id::text from unnest(%(ids)s::uuid[]) x(id)
where x.id in (select id from locked) or not exists (select from rota.job j where j.id = x.id)
"""
BUSY_JOBS = f"""
select job_id::text, case when {HELD} then limit_group end from rota.run
where job_id = any(%(ids)s::uuid[]) and ({state_that(is_under_way)} or begun_at is not null or state = 'waiting' and ready_at is null and waits_for is null)
"""


def _admit(order: str, which: str = f"{_PRIORITY} = g.priority") -> str:
    """SQL that starts the first runs of the given groups, in this `order`.

    It sets `claimed_at` to now, because the search for stuck runs skips old claims (ALIVE in fragments/conditions.py).
    If the limits of a run have changed, the run does not start. It gets a `ready_at` of now, so that a scheduler takes
    it again and computes its new limit group (READY in runs/claim.py).

    The statement selects the runs without locking them. A lock would leave an `xmax` in the row, and a worker's
    statements then need an extra lookup to see whether the row is still locked (FREE in fragments/conditions.py).
    """
    return f"""
with {LIVE_NODE},
next as materialized (
  select r.*, j.paused or {IS_NOTED} as paused,
    coalesce(j.alone, strpos(r.limit_group, '["{JOB}' || r.id) > 0) as alone
  from me cross join unnest(%(groups)s::text[], %(numbers)s::int[], %(priorities)s::int[]) g(limit_group, n, priority) cross join lateral (
    select ctid as place, job_id, job_id as id, scheduled_for, queue, handler, tenant, args, predecessor, limit_group from rota.run r
    where r.{HELD} and r.limit_group = g.limit_group and {which} and {FREE}
    order by {order} limit g.n) r
  left join lateral (select j.paused, {ALONE} as alone from rota.job j where j.id = r.id offset 0) j on true
),
{kinds("next")},
checked as materialized (
  select place, paused, limit_group, coalesce({gates("next", "id", "alone", batch=True)} = limit_group collate "C", false) as starts from next
)
update rota.run r set state = 'waiting', waits_for = null, dispatch = case when x.starts then nextval('rota.number') end,
  promoted_at = null, scheduler = %(node)s, claimed_at = clock_timestamp(), due_at = least(r.due_at, clock_timestamp()), dispatched_at = null,
  ready_at = case when not x.starts then clock_timestamp() end, limit_group = case when x.starts then r.limit_group end,
  paced = x.limit_group = any(%(paced)s::text[])
from checked x where r.ctid = x.place and {FREE}
returning x.limit_group, dispatch, job_id::text, {tick("scheduled_for")}, queue, left(handler, 100), left(tenant, 100), x.paused
"""


ADMIT, PROBE = _admit("r.due_at"), _admit("r.begun_at nulls first, r.due_at")
BEGUN_FIRST = _admit("r.begun_at is null, r.due_at", "true")
"""For runs that must not overlap. One that has begun goes on first, although a sleep has made it due later."""


def occupied() -> Queries[list[Slot]]:
    return [Slot(*row) for row in (yield Query(SLOTS))]


def _group(limit_group: str, held: int, since: str, level: int) -> HeldGroup:
    return HeldGroup(limit_group, held, since, priority=level)


def held_groups(most: int) -> Queries[list[HeldGroup]]:
    paused = [HeldGroup(*row)._replace(paused=True) for row in (yield Query(PAUSED_GROUPS, {"most": most}))]
    return [_group(*row) for row in (yield Query(GROUPS, {"most": most}))] + paused


def held_between(low: str, high: str, most: int) -> Queries[list[str]]:
    return [limit_group for (limit_group,) in (yield Query(BETWEEN, {"low": low, "high": high, "most": most}))]


def held_in(gates: Sequence[str], most: int) -> Queries[list[HeldGroup]]:
    return [_group(*row) for row in (yield Query(GROUPS_IN, {"gates": quoted(gates), "most": most}))]


def cost_arguments(gates: Sequence[str], most: int | None, priority: int) -> Queries[list[tuple[str, str, str | None]]]:
    params = {"gates": quoted(gates), "most": most, "priority": priority}
    return list((yield Query(HELD_ARGUMENTS if most else PUBLISHED_ARGUMENTS, params)))


def withdraw_groups(name: str, gates: Sequence[str]) -> Queries[None]:  # noqa: ARG001 - the gates have the name
    yield Query(WITHDRAW_GROUPS, {"gates": list(gates)})


def ahead(limit_group: str, due_at: str, most: int, priority: int) -> Queries[int]:
    return first_value(AHEAD, {"limit_group": limit_group, "due_at": due_at, "most": most, "priority": priority})


def free_jobs(ids: Sequence[str]) -> Queries[set[str]]:
    free = {job for (job,) in (yield Query(LOCK_JOBS, {"ids": ids}))}
    busy = yield Query(BUSY_JOBS, {"ids": ids})
    yield from drop_stopped({job for job, _ in busy})  # an attempt may have ended before its job's replace committed
    return free_of(free, busy)


def admit(  # noqa: PLR0913, PLR0917 - as `LaneStore` declares it
    store: Base, node: int, bookmarks: Bookmarks, queues: Collection[str], now: datetime, most: int
) -> Queries[Admitted]:
    admission = yield from look(store, bookmarks, queues, now, most)
    rows = []
    ways = {
        group: BEGUN_FIRST if group.begun else PROBE if group in admission.probes else ADMIT for group in admission.take
    }
    for statement in (ADMIT, PROBE, BEGUN_FIRST):
        if take := {group: n for group, n in admission.take.items() if ways[group] is statement}:
            params = {
                "node": node,
                "groups": quoted(each.limit_group for each in take),
                "numbers": array(take.values()),
                "priorities": array(each.priority for each in take),
            }
            rows += yield Query(statement, params | {"paced": quoted(admission.paced)})
    given = {Dispatch(number, *run): limit_group for limit_group, number, *run, _ in rows if number}
    paused = yield from hold_paused([Dispatch(*run) for _, *run, doubtful in rows if doubtful and run[0]])
    found = [run for run in given if (run.job_id, run.scheduled_for) not in paused]
    if states := admission.states_after(given[run] for run in found):
        rests = Jsonb({name: split_state(state)[0] for name, state in states.items()})
        unpaused = [name for name, state in states.items() if "until" not in state]
        yield Query(STATES, {"states": rests, "names": list(states), "unpaused": unpaused})
    wait = 0.0 if len(found) < len(rows) or len(rows) >= most else admission.wait
    return Admitted(found, wait, any_ready=len(given) < len(rows))
