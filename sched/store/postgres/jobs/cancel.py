"""The statements that cancel a job and its runs: for users, for `on_conflict`, and for schedules that replace their runs."""

from __future__ import annotations

from rota.sched.store.postgres.fragments import CANCEL_NOTE, JOB_TO_HISTORY, PAST, REMEMBER, WAKE_CHANNEL

# A run can begin or stop running after this statement took its snapshot, so only the state in `locked` decides its fate. Without
# `running`, runs that were already running stay unlocked: the transaction of a caller who replaces a job must not delay their end.
CANCEL_RUNS = f"""
with seen as materialized (
  select scheduled_for, state = 'running' and not %(running)s as spared from rota.run
  where job_id = %(id)s and (%(tick)s::timestamptz is null or scheduled_for = %(tick)s)
),
locked as materialized (
  select scheduled_for, state = 'running' as runs from rota.run
  where job_id = %(id)s and scheduled_for = any(array(select scheduled_for from seen where not spared))
  order by scheduled_for for update
),
gone as (
  delete from rota.run
  where job_id = %(id)s and scheduled_for = any(array(select scheduled_for from locked where not runs)) returning *
),
past as (
  insert into rota.history ({PAST}, ended_at, outcome, reason, errors)
  select {PAST}, clock_timestamp(), 'cancelled', %(reason)s, errors from gone returning 1
),
stopping as (
  update rota.run set cancel_requested = true, cancel_reason = coalesce(cancel_reason, %(reason)s)
  where %(running)s and job_id = %(id)s and scheduled_for = any(array(select scheduled_for from locked where runs)) returning 1
),
notified as (select pg_notify('{WAKE_CHANNEL}', '{CANCEL_NOTE}' || %(id)s) where exists (select from stopping))
select (select count(*) from past), (select count(*) from stopping) + 0 * (select count(*) from notified),
  (select count(*) from seen where spared) + (select count(*) from locked where runs)
"""

CANCEL_JOB = f"""
with gone as (delete from rota.job where id = %(id)s returning *),
remembered as ({REMEMBER})
insert into rota.history (ended_at, job_id, scheduled_for, outcome, reason, {JOB_TO_HISTORY}, attempt, losses, due_at)
select clock_timestamp(), id, scheduled_for, 'cancelled', %(reason)s, {JOB_TO_HISTORY}, 0, 0,
  case when policy ? 'needs' then scheduled_for else next_run_at end
from gone returning 1
"""
