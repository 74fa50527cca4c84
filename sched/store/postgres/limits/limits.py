"""Reads and writes limits, and applies their changes to live runs (`sched/store/common/limits`)."""

from collections.abc import Collection, Mapping, Sequence
from datetime import datetime
from typing import Any

from psycopg.types.json import Jsonb
from rota.sched.model.limits import JOB, StoredLimit
from rota.sched.store.common.limits.renew_gates import Progress
from rota.sched.store.pauses import StoredPause, joined_state, split_state
from rota.sched.store.postgres.fragments.columns import tick
from rota.sched.store.postgres.fragments.conditions import ALIVE, HELD, SAME_RUN, any_priority
from rota.sched.store.postgres.fragments.gates import alone, covers, gates, key_of
from rota.sched.store.postgres.fragments.notify import WAKE_CHANNEL
from rota.sched.store.postgres.pauses import FIELDS, write_pauses
from rota.sched.store.transaction import Queries, Query, first_value
lazy from rota.sched.model.limits.admission import HeldGroup

LOCK = "select clock_timestamp() from rota.duty where name = 'turns' for update"
LIMITS = f"""
select name, handlers, code, own, gauge_state,
  (select array[{FIELDS}] from rota.pause p where p.kind = 'limit' and p.target = l.name) from rota.limits l"""
WRITE = """
insert into rota.limits (name, handlers, key, code, own, gauge_state) values (%s, %s, %s, %s, %s, %s)
on conflict (name) do update set handlers = excluded.handlers, key = excluded.key, code = excluded.code, own = excluded.own,
  gauge_state = excluded.gauge_state
"""

# A scheduler locks its own row while it claims jobs. So CLAIMS waits for the claims that do not know a new limit yet.
# WITHDRAW then invalidates the messages of published runs, so that their limits are checked again. Running runs
# continue, but count towards their limits from now on. WITHDRAW also covers a run that has lost its worker: that run
# waits for a new message (it has a `ready_at`), but the broker can still deliver the old one.
CLAIMS = "select id from rota.member where kind = 'scheduler' and state = 'live' order by id for update"
WITHDRAW = f"""
with x as materialized (
  select r.job_id as id, r.scheduled_for as tick, queue, handler, tenant, args, predecessor, state = 'running' as runs from rota.run r
  where r.{ALIVE} and (r.ready_at is null or r.dispatch is not null) and (exists (
    select from rota.limits l where {covers("r")}
      and (l.name = %(name)s or strpos(coalesce(r.limit_group, ''), jsonb_build_array(l.name, {key_of("r")})::text) = 0))
    or r.limit_group is not null and exists (
      select from jsonb_array_elements(r.limit_group::jsonb - 0) g where not starts_with(g ->> 0, '{JOB}')
        and not exists (select from rota.limits l where l.name = g ->> 0 and {covers("r")})))
  order by 1, 2 for update skip locked
)
update rota.run r set ready_at = case when not x.runs then greatest(clock_timestamp(), r.retry_at) end,
  dispatch = case when x.runs then r.dispatch end, limit_group = case when x.runs then {gates("x", "x.id", alone("x"))} end
from x where {SAME_RUN}
"""

# After a change of limits, schedulers renew the gates of all held runs, batch by batch. The table `regating` stores
# their progress (sched/store/common/limits/renew_gates.py). REQUEST_RENEWAL asks for another round over all held runs.
# Unlike NOTE_RENEWAL, it keeps the stored progress, so it can run without LOCK.
RENEWAL = f"select case when after_job is not null then array[after_job::text, {tick('after_tick')}] end, again from rota.regating"
NOTE_RENEWAL = """
insert into rota.regating (after_job, after_tick, again) values (%s, %s, %s)
on conflict (only_row) do update set after_job = excluded.after_job, after_tick = excluded.after_tick, again = excluded.again
"""
REQUEST_RENEWAL = "insert into rota.regating (again) values (true) on conflict (only_row) do update set again = true"

_RUN = "r.job_id as id, r.scheduled_for as tick, r.queue, r.handler, r.tenant, r.args, r.predecessor, r.limit_group, r.state, r.waits_for"
_OUTDATED = f"""{gates("x", "x.id", alone("x"))} is distinct from x.limit_group collate "C\""""

# Renews the gates of one batch of held runs. It skips paused runs, which get their gates when they are resumed. A run
# that is no longer held gets `claimed_at` set to now, because the search for stuck runs skips old claims (ALIVE in
# fragments/conditions.py). With a test of `waits_for` instead of `state`, the planner was seen to read the whole index run_held for
# each run.
REGATE = f"""
with portion as materialized (
  select {_RUN} from rota.run r where (r.job_id, r.scheduled_for) > (%(id)s::uuid, %(tick)s::timestamptz)
  order by 1, 2 limit %(most)s
),
outdated as materialized (
  select id, tick from portion x where case when state = 'held' and waits_for is distinct from 'pause' then {_OUTDATED} end
),
locked as materialized (
  select r.* from outdated x cross join lateral (
    select {_RUN}, r.due_at from rota.run r
    where {SAME_RUN} and r.state = 'held' and r.waits_for is distinct from 'pause' for update skip locked) r
),
renewed as materialized (
  select id, tick, {gates("x", "x.id", alone("x"))} as limit_group, clock_timestamp() as at from locked x order by due_at, id
),
written as (
  update rota.run r set limit_group = x.limit_group, state = case when x.limit_group is null then 'waiting' else 'held' end,
    ready_at = case when x.limit_group is null then x.at end, waits_for = case when x.limit_group is not null then 'limit' end,
    claimed_at = case when x.limit_group is null then x.at else r.claimed_at end
  from renewed x where {SAME_RUN}
)
select (select array[id::text, {tick("tick")}] from portion order by id, tick offset %(most)s - 1),
  (select count(*) from locked), (select count(*) from outdated)
"""
_FIRST = ("00000000-0000-0000-0000-000000000000", "-infinity")

OUTDATED = f"""
select distinct x.limit_group from unnest(%(groups)s::text[], %(numbers)s::int[], %(priorities)s::int[]) g(limit_group, n, priority) cross join lateral (
  select {_RUN} from rota.run r where r.{HELD} and r.limit_group = g.limit_group and {any_priority("r")} = g.priority
  order by r.due_at limit g.n) x
where {_OUTDATED}
"""


def clock() -> Queries[datetime]:
    return first_value("select clock_timestamp()")


def lock_limits() -> Queries[datetime]:
    rows: list[tuple[datetime]] = yield Query(LOCK)
    return rows[0][0]


def known_limits() -> Queries[dict[str, StoredLimit]]:
    return _by_name((yield Query(LIMITS)))


def named_limits(names: Collection[str]) -> Queries[dict[str, StoredLimit]]:
    rows = (yield Query(f"{LIMITS} where name = any(%s::text[])", [list(names)])) if names else []
    return _by_name(rows)


def _by_name(rows: Sequence[Any]) -> dict[str, StoredLimit]:
    return {
        name: StoredLimit(name, handlers, code, own, joined_state(state, pause and StoredPause(*pause)))
        for name, handlers, code, own, state, pause in rows
    }


def write_limits(limits: Mapping[str, StoredLimit]) -> Queries[None]:
    pauses = {}
    for name, limit in sorted(limits.items()):
        state, pauses[name] = split_state(limit.state)
        rules = (Jsonb(dict(each)) for each in (limit.code, limit.own, state))
        yield Query(WRITE, [name, list(limit.handlers), limit.key, *rules])
    yield from write_pauses("limit", pauses)
    if useless := [name for name, limit in limits.items() if limit.useless]:
        yield Query("delete from rota.limits where name = any(%s)", [useless])


def withdraw(name: str | None) -> Queries[None]:
    yield Query(CLAIMS)
    yield Query(WITHDRAW, {"name": name})


def renewal() -> Queries[Progress | None]:
    rows = yield Query(RENEWAL)
    return Progress(*rows[0]) if rows else None


def note_renewal(progress: Progress | None) -> Queries[None]:
    if not (yield Query(RENEWAL)):
        yield Query(f"notify {WAKE_CHANNEL}")
    if progress is None:
        yield Query("delete from rota.regating")
    else:
        yield Query(NOTE_RENEWAL, [*(progress.after or (None, None)), progress.again])


def renew_gates(after: Sequence[str] | None, most: int) -> Queries[Progress]:
    job_id, at = after or _FIRST
    ((last, renewed, outdated),) = yield Query(REGATE, {"id": job_id, "tick": at, "most": most})
    if renewed:
        yield Query(f"notify {WAKE_CHANNEL}")
    return Progress(last, renewed < outdated)


def outdated(take: Mapping[HeldGroup, int]) -> Queries[set[str]]:
    groups = {"groups": [group.limit_group for group in take], "priorities": [group.priority for group in take]}
    rows = yield Query(OUTDATED, {**groups, "numbers": list(take.values())})
    return {limit_group for (limit_group,) in rows}
