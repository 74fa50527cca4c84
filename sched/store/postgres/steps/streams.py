"""Statements for the streams of runs (`sched/model/streams.py`)."""

import json
from collections.abc import Sequence

from rota.sched.model.streams import Batch, Entry, Page, StreamPosition, Total
from rota.sched.store.postgres.fragments.clauses import DURABLE
from rota.sched.store.postgres.fragments.conditions import SAME_RUN
from rota.sched.store.postgres.steps.steps import HAS_RUN
from rota.sched.store.transaction import Queries, Query, first_value, transaction
lazy from rota.sched.base.ids import RunKey

_OF_X = "s.job_id = x.id and s.scheduled_for = x.tick"
_LAST = f"coalesce((select s.position from rota.stream s where {_OF_X} order by s.position desc limit 1), -1)"

# One statement, so a frozen worker holds no lock. The lock on the run keeps the next attempt from beginning before the commit.
APPEND = f"""
with attempts as materialized (
  select n, (b -> 0 ->> 0)::uuid as id, (b -> 0 ->> 1)::timestamptz as tick, (b ->> 1)::bigint as xfence, b -> 2 as entries
  from jsonb_array_elements(%s::jsonb) with ordinality batches(b, n)
),
mine as materialized (
  select x.*, {_LAST} as last from attempts x join rota.run r on {SAME_RUN} and r.fence = x.xfence and r.state = 'running'
  for no key update of r skip locked
),
added as (
  insert into rota.stream (job_id, scheduled_for, position, kind, source, value, checked_at)
  select id, tick, (e ->> 0)::bigint, e ->> 1, e ->> 2, e ->> 3, case when e ->> 1 = 'head' then clock_timestamp() end
  from mine, jsonb_array_elements(entries) e where (e ->> 0)::bigint > last
  on conflict do nothing returning job_id as id, scheduled_for as tick, case kind when 'reset' then value end as reset
),
forgotten as (
  delete from rota.stream s using added x
  where x.reset is not null and {_OF_X} and s.position = any(translate(x.reset, '[]', '{{}}')::bigint[])
)
select case when n in (select n from mine) then true
  when exists (select from rota.run r where {SAME_RUN} and r.fence = x.xfence and r.state = 'running') then false end
from attempts x where {DURABLE} order by n
"""

_OF_RUN = "from rota.stream where job_id = %s and scheduled_for = %s"
TOTALS = f"""
select source, count(*) filter (where kind = 'value'), coalesce(sum(octet_length(value)) filter (where kind = 'value'), 0), max(position)
{_OF_RUN} group by source
"""
ENTRIES = f"select position, kind, source, value {_OF_RUN} and source = any(%s) and kind <> 'reset' order by position"

PAGES = f"""
select (
    select '[' || string_agg('[' || position || ',"' || kind || '",' || value || ']', ',' order by position) || ']' from (
      select * from rota.stream s where {_OF_X} and s.position > x.after and s.kind in ('value', 'reset') order by s.position limit %(most)s) s),
  {_LAST},
  (select true from rota.run r where r.job_id = x.id and coalesce(r.scheduled_for = x.given, true) limit 1) is null
    and (select true from rota.job j where j.id = x.id and coalesce(j.scheduled_for <= x.given, true)) is null
from (
  select n, (p ->> 0)::uuid as id, (p ->> 1)::timestamptz as given, (p ->> 2)::bigint as after, coalesce((p ->> 1)::timestamptz,
    (select scheduled_for from rota.stream where job_id = (p ->> 0)::uuid order by scheduled_for limit 1)) as tick
  from jsonb_array_elements(%(places)s::jsonb) with ordinality places(p, n) offset 0) x
order by n
"""

# If the run of an old stream still exists, its head is checked again after a day. A head is deleted last.
FORGET = f"""
with old as materialized (
  select ctid as place, job_id as id, scheduled_for as tick, {HAS_RUN} as kept from rota.stream k
  where checked_at < (select clock_timestamp() - make_interval(secs => %(keep)s)) order by checked_at limit 1000 for update of k skip locked
),
kept as (
  update rota.stream set checked_at = clock_timestamp() - make_interval(secs => %(keep)s) + interval '1 day'
  where ctid = any(array(select place from old where kept))
),
gone as (
  delete from rota.stream where ctid = any(array(
    select place from (select id, tick from old where not kept) x,
      lateral (select ctid as place from rota.stream s where {_OF_X} order by s.position desc offset 0) s limit 50000))
)
select exists (select from old)
"""


@transaction(use_indexes=True, single=True, again=True)
def append_entries(batches: Sequence[Batch]) -> Queries[list[bool | None]]:
    return [stored for (stored,) in (yield Query(APPEND, [json.dumps(batches, ensure_ascii=False)]))]


@transaction(reads=True, use_indexes=True, single=True, again=True)
def stream_totals(key: RunKey) -> Queries[list[Total]]:
    return list(map(Total._make, (yield Query(TOTALS, key))))


@transaction(reads=True, use_indexes=True, single=True, again=True)
def stream_entries(key: RunKey, sources: Sequence[str]) -> Queries[list[Entry]]:
    return list(map(Entry._make, (yield Query(ENTRIES, [*key, list(sources)]))))


@transaction(reads=True, use_indexes=True, single=True, again=True)
def stream_pages(places: Sequence[StreamPosition], most: int) -> Queries[list[Page]]:
    return list(map(Page._make, (yield Query(PAGES, {"places": json.dumps(places), "most": most}))))


@transaction(use_indexes=True)
def forget(keep: float) -> Queries[bool]:
    """Deletes a batch of the streams whose history is gone. Returns whether more may be left."""
    return first_value(FORGET, {"keep": keep})
