"""Statements that turn the due ticks of schedules into runs, or skip them.

Under some overlap policies, a schedule has to wait until its previous run has ended. Its `waits_for` is then
`limit`, and FIRE skips the row. FREE finds it once the run has ended. A worker that ends such a run notifies the
schedulers. After any other end, their next poll notices, usually within a second.

A run in the state `held` is something else: it waits for room in its limits, or for another run of its job.

A job's row stays locked while its ticks are planned, so two schedulers never plan the same tick. ALIVE_JOBS is a
separate statement after the lock, so that its snapshot includes the work of the previous lock holder.
"""

from collections.abc import Mapping, Sequence
from datetime import datetime, timedelta
from operator import itemgetter

from rota.sched.model.attempts import Dispatch
from rota.sched.model.backfill import GIVE_WAY
from rota.sched.model.planning import Beside, Due, TickPlan, forbids_overlap, own_calendar, replaced_by
from rota.sched.model.states import follows_claim, is_admitted
from rota.sched.model.urgent import Rooms
from rota.sched.store.common.calendars import read_calendars
from rota.sched.store.common.needs.graph import cancel_children
from rota.sched.store.lane_store import Advanced, Lane, Walk
from rota.sched.store.postgres import pauses
from rota.sched.store.postgres.ends import ticks_to_history
from rota.sched.store.postgres.fragments.arrays import array, quoted, repeating, text_array
from rota.sched.store.postgres.fragments.clauses import KEEP_ENDED, LIVE_NODE, REMEMBER
from rota.sched.store.postgres.fragments.columns import COPIED, JOB_TO_RUN, columns, tick, with_nominal
from rota.sched.store.postgres.fragments.conditions import ASLEEP, SAME_JOB, state_that
from rota.sched.store.postgres.fragments.gates import ALONE, gates, kinds, only_alone
from rota.sched.store.postgres.fragments.overlap import GOES_NEXT, NO_OWN_RUN
from rota.sched.store.postgres.jobs.changes import CANCEL_RUNS
from rota.sched.store.postgres.runs.claim import DISPATCH, expires, if_live
from rota.sched.store.postgres.runs.urgent import DUE_SCHEDULE, LANES, lane_arrays
from rota.sched.store.transaction import Queries, Query, Rows
from rota.sched.store.values import Fired
lazy from rota.sched.store.postgres.base import Base

_DUE = f"""j.queue, j.next_run_at, j.waits_for, j.id::text, {tick("j.scheduled_for")}, j.schedule::text, j.runs_left, j.missed,
    j.zone_data, j.ahead"""
FIRE = f"""
with {LIVE_NODE}
select now(), due.* from me left join (
  select {_DUE}
  from unnest(%(queues)s::text[], %(lows)s::timestamptz[]) lane(queue, low) cross join lateral (
    select * from rota.job j
    where j.queue = lane.queue and j.schedule is not null and not j.paused and j.waits_for is null and j.part = any(%(parts)s::smallint[])
      and j.next_run_at >= lane.low and j.next_run_at <= now()
    order by j.next_run_at limit %(limit)s for update skip locked) j
  limit %(limit)s) due on true
"""
URGENT = f"""
with {LIVE_NODE}
select now(), due.* from me left join (
  select {_DUE} from {LANES} cross join lateral (
    select * from rota.job j where {DUE_SCHEDULE} order by j.next_run_at limit lane.room for update skip locked) j
  ) due on true
"""
FREE = f"""
select {_DUE} from rota.job j
where j.waits_for = 'limit' and not j.paused and j.queue = any(%(queues)s::text[]) and j.part = any(%(parts)s::smallint[])
  and {NO_OWN_RUN}
limit %(limit)s for update skip locked
"""

ALIVE_JOBS = f"""
select id, count(*) filter (where own)::int, bool_or(not own), min(since) filter (where own), bool_or(goes_next and not own) from (
  select job_id::text as id, backfill is null as own, {GOES_NEXT} as goes_next,
    case when {state_that(is_admitted)} then case when {ASLEEP} then scheduled_for else claimed_at end end as since
  from rota.run r where job_id = any(%(ids)s::uuid[])) r
group by 1
"""
OWN_RUNS = (
    f"select {tick('scheduled_for')} from rota.run where job_id = %(id)s and backfill is null order by scheduled_for"
)

# Lets the held regular runs of these schedules start before the runs that a backfill has added for past ticks. Held
# runs start in the order of their due times, so this moves the due times of the backfilled runs into the future.
POSTPONE = f"""
with behind as materialized (
  select job_id as id, scheduled_for as tick, ctid as place from rota.run r
  where job_id = any(%(ids)s::uuid[]) and backfill is not null and not {GOES_NEXT} and due_at <= now()
  order by 1, 2 for update skip locked
)
update rota.run r set due_at = x.at, expires_at = r.expires_at + (x.at - r.due_at)
from (
  select place, now() + count(*) over (partition by id) * interval '{GIVE_WAY} s'
    + row_number() over (partition by id order by tick) * interval '1 us' as at
  from behind) x
where r.ctid = x.place
"""

# Promotes the first held backfilled run of each of these schedules, so that it goes before the next tick.
PROMOTE = """
update rota.run r set promoted_at = now() from unnest(%(ids)s::uuid[]) j(id) cross join lateral (
  select ctid as place from rota.run where job_id = j.id and backfill is not null and state = 'held'
  order by due_at limit 1 for update skip locked) x
where r.ctid = x.place
"""

_SKIPPED = f"""unnest(%(skip_ids)s::uuid[], %(skip_at)s::timestamptz[], %(skip_reasons)s::text[]) x(id, at, reason)
  join rota.job j on {SAME_JOB}"""

# Applies the plans for due schedules: moves each schedule to its next tick, and turns ticks into runs or rows of
# history.
ADVANCE = f"""
with ticks as materialized (
  select j.*, x.at, x.catchup, x.missed as n_missed, x.waits, x.nominal, x.n,
    case when x.at = j.scheduled_for and not x.several then j.next_run_at else x.at end as due_at
  from unnest(%(fire_ids)s::uuid[], %(fire_at)s::timestamptz[], %(fire_catchup)s::boolean[], %(fire_missed)s::int[],
    %(fire_waits)s::boolean[], %(fire_several)s::boolean[], %(fire_nominal)s::text[])
    with ordinality x(id, at, catchup, missed, waits, several, nominal, n)
  join rota.job j on {SAME_JOB}
),
{kinds("ticks")},
fired as (
  insert into rota.run (job_id, scheduled_for, part, state, dispatch, scheduler, {JOB_TO_RUN},
    due_at, claimed_at, expires_at, catchup, missed, waits_for, limit_group)
  select id, at, part, case when free then 'waiting' else 'held' end, case when free then nextval('rota.number') end,
    %(node)s::bigint, {columns(COPIED, policy=with_nominal("policy", "nominal"))},
    due_at, now(), {expires("due_at")}, catchup, n_missed,
    case when not free then 'limit' end, limit_group
  from (
    select y.*, {only_alone("limit_group")} and not waits as free from (
      select j.*, {gates("j", "j.id", ALONE, batch=True)} as limit_group from ticks j offset 0) y offset 0) z
  order by n
  on conflict do nothing
  returning *
),
skipped as ({ticks_to_history(_SKIPPED, "'skipped'", "x.reason", tick="x.at", due="x.at")}),
moved as (
  update rota.job j set scheduled_for = x.next, next_run_at = x.next + x.delay * interval '1 us', runs_left = j.runs_left - x.runs,
    runs = coalesce(j.runs, 0) + x.runs, missed = x.missed, zone_data = x.zone_data, waits_for = null
  from unnest(%(move_ids)s::uuid[], %(move_next)s::timestamptz[], %(move_delays)s::bigint[], %(move_runs)s::int[],
    %(move_missed)s::int[], %(move_zone_data)s::text[]) x(id, next, delay, runs, missed, zone_data)
  where {SAME_JOB}
),
gone as (delete from rota.job where id = any(%(over_ids)s::uuid[]) returning *),
remembered as ({REMEMBER}),
kept as ({KEEP_ENDED}),
blocked as (
  update rota.job set waits_for = 'limit' where id = any(%(blocked_ids)s::uuid[])
),
broken as (
  update rota.job j set paused = true, waits_for = null from unnest(%(broken_ids)s::uuid[]) x(id) where {SAME_JOB}
),
explained as (
  {pauses.INSERT} select 'job', id::text, null, null, reason, null
  from unnest(%(broken_ids)s::uuid[], %(broken_reasons)s::text[]) x(id, reason) {pauses.REPLACING}
)
select {DISPATCH} from fired where state = 'waiting'
"""


# An update of a schedule turns the ticks that were already due into runs. Only schedulers publish, so these runs get a
# `ready_at`. A scheduler publishes each at that time, if its limits have room.
READY = f"""
update rota.run r set state = 'waiting', waits_for = null, ready_at = x.at, scheduler = null, claimed_at = greatest(r.claimed_at, x.at)
from unnest(%(ticks)s::timestamptz[], %(ats)s::timestamptz[]) x(tick, at)
where r.job_id = %(id)s and r.scheduled_for = x.tick and r.{state_that(follows_claim)}
"""


def advance_schedules(  # noqa: PLR0913 - as `LaneStore` declares it
    store: Base, node: int, parts: Sequence[int], walk: Walk, limit: int, *, any_free: bool
) -> Queries[Advanced]:
    params = {
        "node": node,
        "parts": array(parts),
        "queues": quoted(walk.queues),
        "lows": [low.isoformat() if low.year > 1 else "-infinity" for low in walk.lows],
        "limit": limit,
    }
    rows = if_live(node, (yield Query(FIRE, params)))
    return (yield from _advance(store, node, rows, (yield Query(FREE, params)) if any_free else []))


def advance_urgent(store: Base, node: int, rooms: Rooms) -> Queries[Advanced]:
    rows = if_live(node, (yield Query(URGENT, {"node": node, **lane_arrays(rooms)})))
    return (yield from _advance(store, node, rows, []))


def _advance(store: Base, node: int, rows: Rows, free: Rows) -> Queries[Advanced]:
    plan, due = yield from _plan(store, rows, free)
    cancelled, fired = 0, []
    if due is not None:
        cancelled = yield from _cancel_replaced(store, plan)
        if plan.promoting:
            yield Query(PROMOTE, {"ids": text_array(sorted(plan.promoting))})
        fired = yield Query(ADVANCE, {"node": node, **_arrays(plan)})
        if len(fired) < len(plan.fired):
            published = {job_id for _, job_id, *_ in fired}
            yield Query(POSTPONE, {"ids": sorted({each.job_id for each in plan.fired} - published)})
    result = Fired([Dispatch(*row) for row in fired], plan.broken, len(plan.skipped), cancelled)
    return Advanced(plan.now, result, due, any_held=len(fired) < len(plan.fired))


def _plan(store: Base, rows: Rows, free: Rows) -> Queries[tuple[TickPlan, list[tuple[Lane, datetime]] | None]]:
    """Plans the ticks of the locked schedules in the rows of FIRE and FREE. Also returns `Advanced.due`."""
    now, *_ = rows[0]
    rows = [*((queue, *rest) for _, queue, *rest in rows if queue is not None), *free]
    jobs, plan = [Due(*job) for _queue, _due_at, _waits, *job in rows], TickPlan(now)
    if names := {name for job in jobs if (name := own_calendar(job.schedule))}:
        calendars = yield from read_calendars(store, names)
        jobs = [job._replace(calendar=calendars.get(own_calendar(job.schedule) or "")) for job in jobs]
    live: dict[str, tuple[int, Beside | None]] = {}
    if without_overlap := [job.job_id for job in jobs if forbids_overlap(job.schedule)]:
        for job_id, own, backfilled, since, goes_next in (
            yield Query(ALIVE_JOBS, {"ids": text_array(without_overlap)})
        ):
            live[job_id] = own, Beside(since, goes_next) if backfilled else None
    for job in jobs:
        own, beside = live.get(job.job_id, (0, None))
        plan.add(job, live=own, beside=beside)
    return plan, [((0, queue), due_at) for queue, due_at, waits, *_ in rows if not waits] if rows else None


def _cancel_replaced(store: Base, plan: TickPlan) -> Queries[int]:
    """Cancels live runs of jobs with overlap=cancel_other, as a user would, except backfilled ones. Running handlers get a stop request.

    Returns the number of runs that ended.
    """
    ended = 0
    for job_id, at in sorted(plan.replaced):
        for (own,) in (yield Query(OWN_RUNS, {"id": job_id})):
            params = {"id": job_id, "tick": own, "running": True, "reason": replaced_by(at)}
            ((runs, _, _),) = yield Query(CANCEL_RUNS, params)
            ended += runs
    yield from cancel_children(store, {job_id for job_id, _ in plan.replaced}, running=True)
    return ended


def _arrays(plan: TickPlan) -> dict[str, str]:
    """The parameters of ADVANCE, sorted by key so that concurrent claims lock rows in the same order."""
    params = {"over_ids": text_array(plan.over), "blocked_ids": text_array(plan.blocked)}
    # With jitter, no two due times are equal, and a number is formatted much faster than a time.
    moved = [(job_id, at, (due - at) // timedelta.resolution, *rest) for job_id, at, due, *rest in plan.moved]
    for names, rows in (
        ("fire_ids fire_at fire_catchup fire_missed fire_waits fire_several fire_nominal", plan.fired),
        ("skip_ids skip_at skip_reasons", plan.skipped),
        ("move_ids move_next move_delays move_runs move_missed move_zone_data", moved),
        ("broken_ids broken_reasons", plan.broken),
    ):
        values = list(zip(*sorted(rows, key=itemgetter(0, 1)), strict=True))
        for n, name in enumerate(names.split()):
            params[name] = (repeating if n else text_array)(values[n] if rows else ())
    return params


def settle_ticks(store: Base, job_id: str, plan: TickPlan, ready: Mapping[datetime, datetime]) -> Queries[None]:
    yield from _cancel_replaced(store, plan)
    yield Query(ADVANCE, {"node": None, **_arrays(plan)})
    if ready:
        yield Query(READY, {"id": job_id, "ticks": list(ready), "ats": list(ready.values())})
