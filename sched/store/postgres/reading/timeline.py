"""The statement that lists a tenant's live, dead and ended runs together.

It is one statement, so its snapshot has each run, even one that is moving to another table. Each table's index of tenants has the
order of the list, so a page reads at most its own length from each table.
"""

from collections.abc import Sequence

_SHARED = "job_id, scheduled_for, handler, queue, tenant, args, json_order, attempt, begun_at"
_RUN, _ORDER = "scheduled_for, job_id", "scheduled_for desc, job_id desc"
AFTER = f"({_RUN}) < (%(after_tick)s::timestamptz, %(after_job)s::uuid)"
"""The condition for the runs behind the cursor."""


def timeline(conditions: Sequence[str]) -> str:
    """SQL for a page. A tick can have several rows, for example if it was skipped and then backfilled. The latest one counts."""
    where = " and ".join(conditions)
    return f"""
select *, coalesce((select name from rota.job where id = y.job_id),
  (select name from rota.ended_schedule e where e.job_id = y.job_id)) as schedule_name
from (
  select distinct on ({_RUN}) * from (
    (select {_SHARED}, state, null::timestamptz as ended_at, null::text as reason, null::jsonb as result, null::text as result_order
      from rota.run where {where} order by {_ORDER} limit %(limit)s)
    union all (select {_SHARED}, 'dead', died_at, reason, null, null from rota.dead where {where} order by {_ORDER} limit %(limit)s)
    union all (select distinct on ({_RUN}) {_SHARED}, outcome, ended_at, reason, result, result_order
      from rota.history where {where} order by {_ORDER}, ended_at desc limit %(limit)s)) found
  order by {_ORDER}, ended_at desc nulls first limit %(limit)s) y
"""
