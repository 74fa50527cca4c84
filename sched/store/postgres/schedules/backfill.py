"""Statements for backfills (`sched/store/common/backfill.py`)."""

from collections.abc import Sequence

from rota.sched.base.ids import RunKey
from rota.sched.base.stored_words import SERIES
from rota.sched.model.attempts import ACTED_OUTSIDE
from rota.sched.model.backfill import Fill, Recorded
from rota.sched.store.postgres.create_history_days import ATTACHED, TABLES
from rota.sched.store.postgres.fragments.columns import COPIED, JOB_TO_RUN, columns, tick, with_nominal
from rota.sched.store.postgres.fragments.conditions import FAILED_AFTER_COMMIT
from rota.sched.store.postgres.fragments.gates import ALONE, gates
from rota.sched.store.postgres.fragments.notify import WAKE_CHANNEL, late
from rota.sched.store.postgres.runs.claim import expires
from rota.sched.store.postgres.steps.steps import clear_expiry
from rota.sched.store.transaction import Queries, Query, first_value
lazy from rota.sched.timing.schedule import Schedule

_WITHIN = "job_id = %(id)s and scheduled_for between %(first)s and %(last)s"
RECORDED = f"""
select {tick("scheduled_for")}, state, reason, {tick("at")}, backfilled from (
  select scheduled_for, state, null as reason, due_at as at, backfill is not null as backfilled from rota.run where {_WITHIN}
  union all select scheduled_for, 'dead', null, died_at, false from rota.dead where {_WITHIN}
  union all select scheduled_for, case when {FAILED_AFTER_COMMIT} then 'succeeded'
      when outcome = 'discarded' and errors @> '[{{"{ACTED_OUTSIDE}": true}}]' then '{ACTED_OUTSIDE}' else outcome end, reason, ended_at, false
    from rota.history where {_WITHIN} and ended_at >= %(since)s
  union all (
    select scheduled_for, outcome, reason, ended_at, false from rota.history
    where job_id = %(id)s and ended_at >= %(first)s and scheduled_for < %(first)s and outcome = 'skipped'
      and strpos(reason, '{SERIES}') > 0
    order by scheduled_for desc limit 1)) x
"""

# A detached day may hold the success of a tick that an earlier day records as skipped. So only the days after the last gap
# count. An operator may have moved the detached table, and Rota renames it if it needs that day again.
KEPT = f"""
with days as (select substr(c.relname, 9) as day from {TABLES} and {ATTACHED})
select least(
  (select (told ->> 'keep_s')::float8 from rota.duty where name = 'retention'),
  extract(epoch from (clock_timestamp() at time zone 'utc') - (max(d) + interval '36 hours'))::float8)
from (select min(day)::timestamp as oldest, max(day)::timestamp as newest from days) span, generate_series(oldest, newest, '1 day') d
where to_char(d, 'YYYYMMDD') not in (select day from days) or to_char(d, 'YYYYMMDD') in (
  select substr(relname, 9, 8) from pg_class where relnamespace = 'rota'::regnamespace and relname ~ '^history_[0-9]+_kept_')
"""

# Each run gets its limit group now, and not when it is due to start. The limit group also records that the job's runs
# must not overlap, so the rule still applies if the schedule ends in between.
ADD = f"""
with added as (
  insert into rota.run (job_id, scheduled_for, part, state, {JOB_TO_RUN},
    due_at, claimed_at, ready_at, expires_at, catchup, backfill, limit_group)
  select j.id, x.tick, j.part, 'waiting', {columns(COPIED, "j", policy=with_nominal("j.policy", "x.nominal"))},
    x.due_at, x.ready_at, x.ready_at, {expires("x.due_at")}, true, x.backfill, j.limit_group
  from (select j.*, {gates("j", "j.id", ALONE)} as limit_group from rota.job j where j.id = %(id)s offset 0) j,
    unnest(%(tick)s::timestamptz[], %(due_at)s::timestamptz[], %(ready_at)s::timestamptz[], %(backfill)s::text[],
      %(nominal)s::text[]) x(tick, due_at, ready_at, backfill, nominal)
  returning ready_at
),
unwaited as (delete from rota.step where job_id = %(id)s and scheduled_for = any(%(tick)s::timestamptz[]) and ended_at is null and call_of is null),
uncancelled as (delete from rota.cancelled_run where job_id = %(id)s and scheduled_for = any(%(tick)s::timestamptz[]))
select pg_notify('{WAKE_CHANNEL}', {late("min(ready_at)", "true")}) from added
"""
WITH_CALLS = f"""
select distinct {tick("scheduled_for")} from rota.step
where job_id = %(id)s and scheduled_for = any(%(tick)s::timestamptz[]) and starts_with(step_name, ' ')
"""


def recorded(job_id: str, first: str, last: str, *, glance: bool) -> Queries[list[Recorded]]:
    values = {"id": job_id, "first": first, "last": last, "since": first if glance else "-infinity"}
    return [Recorded(*row) for row in (yield Query(RECORDED, values))]


def kept_seconds() -> Queries[float | None]:
    return first_value(KEPT)


def add_fills(job_id: str, schedule: Schedule, fills: Sequence[Fill]) -> Queries[None]:  # noqa: ARG001 - history keeps each series
    arrays = {name: [getattr(fill, name) for fill in fills] for name in Fill._fields}
    yield Query(ADD, {"id": job_id, **arrays})
    for (at,) in (yield Query(WITH_CALLS, {"id": job_id, **arrays})):
        yield from clear_expiry(RunKey(job_id, at))
