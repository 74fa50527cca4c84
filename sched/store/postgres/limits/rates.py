"""Enforces the rates and hours of limits when a worker begins runs (`sched/model/limits/rates_at_start.py`).

Messages can wait in the broker and then arrive together, so the schedulers' check of the rate is not enough. The
statements of `count_starts` need no transaction block.
"""

from collections.abc import Collection, Mapping, Sequence
from datetime import UTC, datetime

from rota.sched.model.limits.groups import gates_in
from rota.sched.model.limits.hours import shut_out
from rota.sched.model.limits.rates_at_start import TOLERANCE, LatestStart, costs_of, pace, rates_of
from rota.sched.store.common.limits.hours import with_hours
from rota.sched.store.postgres.fragments.arrays import array
from rota.sched.store.postgres.limits.limits import named_limits
from rota.sched.store.transaction import Queries, Query
lazy from rota.sched.store.postgres.base import Base

NUMBERS = """(select jsonb_object_agg(key, value)::text
  from jsonb_each(case jsonb_typeof(r.args) when 'object' then r.args end) where jsonb_typeof(value) = 'number')"""
"""SQL for the arguments of run `r` that can be its cost, as JSON text. The others may be large."""

READ = """
with new as (
  insert into rota.latest_start (scope, began, matters)
  select unnest(%(scopes)s::text[]), 'epoch', now() + interval '1 min' on conflict do nothing
)
select extract(epoch from clock_timestamp())::float8,
  (select json_object_agg(scope, json_build_array(extract(epoch from began), cost)) from rota.latest_start
    where scope = any(%(scopes)s::text[]))
"""

# Records the latest start under each rate, in all rows or in none. It writes none if another worker has recorded a
# start in one of them since READ.
COUNT = """
with x as (select * from unnest(%(scopes)s::text[], %(before)s::float8[], %(began)s::float8[], %(matters)s::float8[],
  %(costs)s::float8[]) x(scope, before, began, matters, cost)),
locked as materialized (
  select scope, extract(epoch from began)::float8 as began from rota.latest_start where scope = any(%(scopes)s::text[])
  order by scope for update
)
update rota.latest_start s set began = to_timestamp(x.began), matters = to_timestamp(x.matters), cost = x.cost from x
where s.scope = any(%(scopes)s::text[]) and s.scope = x.scope
  and (select count(*) from locked l join x y on (y.scope, y.before) = (l.scope, l.began)) = (select count(*) from x)
returning 1
"""
LATEST = """
select scope, extract(epoch from began)::float8, cost from rota.latest_start
where scope = any(%s::text[]) and began > 'epoch' and began < clock_timestamp() + interval '1 s'
"""
# A row with the time 'epoch' stands for no start. WRITE moves `began`, so a COUNT whose READ came before it writes nothing.
LOCK = """
insert into rota.latest_start as s (scope, began, matters)
select scope, 'epoch', now() from unnest(%s::text[]) scope order by scope on conflict (scope) do update set cost = s.cost where false
"""
WRITE = """
update rota.latest_start s set began = to_timestamp(x.began), matters = to_timestamp(x.matters), cost = x.cost
from unnest(%(scopes)s::text[], %(began)s::float8[], %(matters)s::float8[], %(costs)s::float8[]) x(scope, began, matters, cost)
where s.scope = any(%(scopes)s::text[]) and s.scope = x.scope
"""
KEEP = """
update rota.latest_start set matters = began + make_interval(secs => %(seconds)s) where scope = any(array(
  select scope from rota.latest_start where matters < began + make_interval(secs => %(seconds)s) order by scope for update))
"""
FORGET = """
delete from rota.latest_start where scope = any(array(select scope from rota.latest_start where matters < now() for update skip locked))
"""


def latest_starts(scopes: Collection[str]) -> Queries[dict[str, tuple[float, float]]]:
    return {scope: (began, cost) for scope, began, cost in (yield Query(LATEST, [array(scopes)]))}


def lock_starts(scopes: Sequence[str]) -> Queries[None]:
    yield Query(LOCK, [array(scopes)])


def write_starts(starts: Sequence[LatestStart]) -> Queries[None]:
    scopes, began, matters, costs = map(array, zip(*starts, strict=True))
    yield Query(WRITE, {"scopes": scopes, "began": began, "matters": matters, "costs": costs})


def keep_starts(seconds: float) -> Queries[None]:
    yield Query(KEEP, {"seconds": seconds})


def count_starts[K](store: Base, starting: Mapping[K, tuple[str, str, str | None]]) -> Queries[dict[K, float]]:
    """Records the starts of runs against their rate limits.

    starting: each run's limit group, handler and NUMBERS.

    Returns the runs that are too early or have a closed limit, with the seconds that they have to wait.
    """
    limits = yield from named_limits({name for group, *_ in starting.values() for name, _ in gates_in(group)})
    limits = yield from with_hours(store, limits)
    runs = {run: rates_of(limits, group) for run, (group, *_) in starting.items()}
    ((now, latest),) = yield Query(READ, {"scopes": array(sorted({scope for each in runs.values() for scope in each}))})
    closed = shut_out(limits, {run: group for run, (group, *_) in starting.items()}, datetime.fromtimestamp(now, UTC))
    runs = {run: rates for run, rates in runs.items() if run not in closed}
    early, starts = pace(runs, latest or {}, now, {run: costs_of(limits, *each) for run, each in starting.items()})
    early |= closed
    if not starts:
        return early
    scopes, began, matters, costs = map(array, zip(*starts, strict=True))
    before = array((latest or {}).get(each.scope, [0])[0] for each in starts)
    params = {"scopes": scopes, "before": before, "began": began, "matters": matters, "costs": costs}
    counted = yield Query(COUNT, params)
    return early if counted else dict.fromkeys(runs, TOLERANCE / 4) | early
