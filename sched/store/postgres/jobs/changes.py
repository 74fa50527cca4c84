"""Statements for users' changes to stored jobs and queues (`sched/store/common/changes`).

All times come from the store's clock. A scheduler's claims read forward in time, so they can miss a job or run whose
due time is set to the past (`sched/scheduler/lanes.py`).
"""

import json
from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Any

from psycopg.types.json import Jsonb
from rota.sched.base.storable import for_jsonb
from rota.sched.model.edits import Cancel, Cancelled
from rota.sched.model.retry_and_policy import stored_field
from rota.sched.store.common.changes import Paused, StoredJob
from rota.sched.store.pauses import StoredPause, flagged_by
from rota.sched.store.postgres import pauses
from rota.sched.store.postgres.access import may, rights_of
from rota.sched.store.postgres.ends import cancelled_to_history, ticks_to_history
from rota.sched.store.postgres.fragments.arrays import text_array
from rota.sched.store.postgres.fragments.clauses import ADD_QUEUES, KEEP_ENDED, REMEMBER
from rota.sched.store.postgres.fragments.columns import JOB_TO_RUN, tick, whole_policy
from rota.sched.store.postgres.fragments.conditions import PENDING, SAME_JOB, SAME_RUN
from rota.sched.store.postgres.fragments.notify import CANCEL_NOTE, WAKE_CHANNEL, late, sleeps_past
from rota.sched.store.postgres.json_order import job_in_order, job_order
from rota.sched.store.transaction import Queries, Query
lazy from rota.sched.model.access import Sender
lazy from rota.sched.store.common.changes.statements import Target

_GONE_TO_HISTORY = cancelled_to_history("gone", "%(reason)s")

# A run can begin or stop running after this statement took its snapshot, so only the state in `locked` decides its
# fate. Unless `running` asks to stop running handlers, the statement does not lock runs that were already running. A
# caller who replaces a job may keep its transaction open, and must not keep these runs from ending.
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
past as ({_GONE_TO_HISTORY} returning 1),
stopping as (
  update rota.run set cancel_requested = true, cancel_reason = coalesce(cancel_reason, %(reason)s)
  where %(running)s and job_id = %(id)s and scheduled_for = any(array(select scheduled_for from locked where runs)) returning 1
),
noted as (
  insert into rota.cancelled_run (job_id, scheduled_for, reason)
  select %(id)s, scheduled_for, %(reason)s from (select scheduled_for from seen where spared union select scheduled_for from locked where runs) x
  on conflict do nothing
),
notified as (select rota.notify_at_commit('{CANCEL_NOTE}' || %(id)s) where exists (select from stopping))
select (select count(*) from past), (select count(*) from stopping) + 0 * (select count(*) from notified),
  (select count(*) from seen where spared) + (select count(*) from locked where runs)
"""

_RUNS = "unnest(%(ids)s::uuid[], %(ticks)s::timestamptz[]) x(id, tick)"
LOCK_IDLE_RUNS = f"""
select x.id::text, {tick("x.tick")} from {_RUNS} cross join lateral (
  select from rota.run r where {SAME_RUN} and r.{PENDING} for update skip locked) locked
"""
END_IDLE_RUNS = f"""
with gone as (
  delete from rota.run where ctid = any(array(
    select r.ctid from {_RUNS} cross join lateral (select ctid from rota.run r where {SAME_RUN} offset 0) r)) returning *
)
{_GONE_TO_HISTORY}
"""
LOCK_IDLE_JOBS = f"""
select x.id::text from unnest(%(ids)s::uuid[]) x(id) cross join lateral (
  select from rota.job j where {SAME_JOB} for update skip locked) locked
"""
WITH_RUNS = """
select x.id::text from unnest(%(ids)s::uuid[]) x(id) cross join lateral (select from rota.run r where r.job_id = x.id limit 1) r
"""

_DUE = "coalesce(next_run_at, scheduled_for)"
CANCEL_JOBS = f"""
with gone as (delete from rota.job where id = any(%(ids)s::uuid[]) returning *),
remembered as ({REMEMBER}),
kept as ({KEEP_ENDED})
{ticks_to_history("gone j", "'cancelled'", "%(reason)s", tick="scheduled_for", due=_DUE)} returning 1
"""


# This waits for a claim that has locked the row. Later claims skip the row.
LOCK = f"""
select zone_data, handler, queue, tenant, args, schedule, {whole_policy("job", job=True)},
  name, version, coalesce(changes, '[]'), created_at,
  scheduled_for, next_run_at, paused, runs_left, missed, ahead, runs, json_order
from rota.job where id = %(id)s and {may("job")} for update
"""

# This runs after LOCK, so it sees the runs of a claim that LOCK waited for. Its time is the time of the change.
STANDING = """
select clock_timestamp(), count(*)::int from rota.run where job_id = %(id)s
"""

# Claims in the job's new queue may already have read past the job's due time. So a job that changes its queue is due
# now at the earliest. A new definition ends a pause that a scheduler has set.
REDEFINE = f"""
with mended as (delete from rota.pause where kind = 'job' and target = %(id)s::uuid::text and paused_by is null)
update rota.job j set queue = %(queue)s, args = %(args)s::jsonb, schedule = %(schedule)s, policy = %(policy)s, version = %(version)s,
  json_order = %(json_order)s, request = case when name is not null then %(request)s end, scheduled_for = %(scheduled_for)s,
  next_run_at = case when next_run_at is not null then greatest(%(next_run_at)s, case when queue <> %(queue)s then clock_timestamp() end) end,
  waits_for = nullif(waits_for, 'limit'),
  zone_data = %(zone_data)s, runs = %(runs)s, runs_left = %(runs_left)s, paused = {pauses.of_job("j", "paused_by")} is not null
where id = %(id)s
"""

NOTE = """
update rota.job set changes = case when jsonb_array_length(changes) >= %(kept)s then changes - 0
  else coalesce(changes, '[]') end || jsonb_build_array(%(note)s::jsonb)
where id = %(id)s
"""


EXTRA = f"""
insert into rota.run (job_id, scheduled_for, part, state, {JOB_TO_RUN}, due_at, claimed_at, ready_at, expires_at)
select id, %(at)s, part, 'waiting', {JOB_TO_RUN}, %(at)s, %(at)s, %(at)s,
  %(at)s + make_interval(secs => (policy ->> 'expires')::float8)
from rota.job where id = %(id)s
"""

# These two statements start a retry now, instead of after its backoff. LOCK_RETRYING waits for a worker that is
# beginning a run, and then leaves that run out. HASTEN sets `ready_at`, the time at which a scheduler publishes the
# run. It reads the clock after that wait, so claims have not yet read past this time.
LOCK_RETRYING = f"""
select {tick("scheduled_for")}, {tick("begun_at")} from rota.run
where job_id = %(id)s and scheduled_for = any(%(ticks)s::timestamptz[]) and state = 'retrying' order by scheduled_for for update
"""
HASTEN = """
update rota.run set dispatch = null, retry_at = least(retry_at, clock_timestamp()), ready_at = least(ready_at, clock_timestamp())
where job_id = %(id)s and scheduled_for = any(%(ticks)s::timestamptz[])
"""

# Like a submit, this wakes only schedulers that would sleep too long. If the job is already late, the notification
# carries its due time, because claims skipped the job while its row was locked.
_LATE = "j.next_run_at < clock_timestamp() - interval '1 s'"
WAKE = f"""
select count(rota.notify_at_commit({late("j.next_run_at", _LATE)})) from rota.job j
where j.id = %(id)s and (%(at_once)s or {sleeps_past("j.next_run_at")} or (not j.paused and {_LATE}))
"""

# When a caller's transaction commits, claims may be past the due time of the job, or of the runs that the change has
# added. So the notification carries the time from which the schedulers have to read again.
WAKE_AT_COMMIT = f"""
select rota.notify_at_commit({late("least((select next_run_at from rota.job where id = %(id)s::uuid), now())", "true")})
"""

LOCK_QUEUE_PAUSE = "select clock_timestamp(), paused from rota.queue where name = %(id)s for update"
LOCK_JOB_PAUSE = "select clock_timestamp(), paused from rota.job where id = %(id)s for update"

PAUSE_QUEUE = "update rota.queue set paused = %(paused)s where name = %(id)s"
# If a job's due time has passed during its pause, the resume makes it due now. Claims would miss the older time, and
# the period in which the run has to begin (`expires`) should count from the resume.
PAUSE_JOB = """
update rota.job set paused = %(paused)s, members_paused = null,
  next_run_at = case when %(paused)s or next_run_at is null then next_run_at else greatest(next_run_at, clock_timestamp()) end
where id = %(id)s
"""


def cancel(job_id: str, tick: str | None, change: Cancel) -> Queries[Cancelled]:
    params = {"id": job_id, "tick": tick, "running": change.running, "reason": change.why}
    jobs = [] if tick else (yield Query(CANCEL_JOBS, {"ids": text_array([job_id]), "reason": change.why}))
    ((runs, stopping, running),) = yield Query(CANCEL_RUNS, params)
    return Cancelled(bool(jobs), runs, stopping, running)


def _jobs_and_runs(targets: Sequence[Target]) -> tuple[dict[str, str], dict[str, str]]:
    """The parameters of the statements for the jobs, and of those for the runs. Empty if there are none."""
    jobs, runs = [job for job, at in targets if at is None], [(job, at) for job, at in targets if at is not None]
    of_runs = dict(zip(("ids", "ticks"), map(text_array, zip(*runs, strict=True)), strict=False))
    return {"ids": text_array(jobs)} if jobs else {}, of_runs


def lock_idle(targets: Sequence[Target]) -> Queries[set[Target]]:
    jobs, runs = _jobs_and_runs(targets)
    idle = {*(yield Query(LOCK_IDLE_JOBS, jobs))} - {*(yield Query(WITH_RUNS, jobs))} if jobs else set()
    return {*((job, None) for (job,) in idle), *((yield Query(LOCK_IDLE_RUNS, runs)) if runs else ())}


def end_idle(targets: Sequence[Target], why: str) -> Queries[None]:
    for statement, which in zip((CANCEL_JOBS, END_IDLE_RUNS), _jobs_and_runs(targets), strict=True):
        if which:
            yield Query(statement, {**which, "reason": why})


def lock_job(job_id: str, sender: Sender | None) -> Queries[StoredJob | None]:
    rows = yield Query(LOCK, {"id": job_id, **rights_of(sender)})
    if not rows:
        return None
    (standing,) = yield Query(STANDING, {"id": job_id})
    job = StoredJob(*standing, *rows[0][:-1])
    if job.paused:
        pause = yield from pauses.read_pause("job", job_id)
        job = job._replace(paused_by=pause.by, paused_reason=pause.reason)
    job_in_order(job.args, job.policy, rows[0][-1])
    return job


def redefine(job_id: str, columns: Mapping[str, Any]) -> Queries[None]:
    yield Query(ADD_QUEUES, [[columns["queue"]]])
    as_json = {name: columns[name] and Jsonb(columns[name]) for name in ("schedule", "policy")}
    order = job_order(columns["args"], stored_field(columns["policy"], "meta"))
    yield Query(REDEFINE, {"id": job_id, **columns, **as_json, "json_order": order, "args": for_jsonb(columns["args"])})


def add_run(job_id: str, at: datetime) -> Queries[None]:
    yield Query(EXTRA, {"id": job_id, "at": at})


def hasten(job_id: str, begun: Mapping[str, str | None]) -> Queries[list[str]]:
    locked = yield Query(LOCK_RETRYING, {"id": job_id, "ticks": list(begun)})
    ticks = [at for at, begun_at in locked if begun_at == begun[at]]
    if ticks:
        yield Query(HASTEN, {"id": job_id, "ticks": ticks})
        yield Query(f"notify {WAKE_CHANNEL}")
    return ticks


def note(job_id: str, entry: Mapping[str, Any], kept: int) -> Queries[None]:
    yield Query(NOTE, {"id": job_id, "note": Jsonb(entry, lambda value: for_jsonb(json.dumps(value))), "kept": kept})


def wake(job_id: str, *, at_once: bool) -> Queries[None]:
    yield Query(WAKE, {"id": job_id, "at_once": at_once})


def wake_at_commit(job_id: str | None) -> Queries[None]:
    yield Query(WAKE_AT_COMMIT, {"id": job_id})


def lock_pause(name: str, *, queue: bool) -> Queries[tuple[datetime, Paused] | None]:
    rows = yield Query(LOCK_QUEUE_PAUSE if queue else LOCK_JOB_PAUSE, {"id": name})
    if not rows:
        return None
    ((now, paused),) = rows
    pause = (yield from pauses.read_pause(*flagged_by(name, queue=queue))) if paused else StoredPause()
    return now, Paused(paused, pause.by, pause.at, pause.reason)


def write_pause(name: str, state: Paused, *, queue: bool) -> Queries[None]:
    if not queue:  # before the flag, whose trigger reads the pause
        yield from pauses.write_pauses("job", {name: StoredPause(*state[1:]) if state.paused else None})
    yield Query(PAUSE_QUEUE if queue else PAUSE_JOB, {"id": name, "paused": state.paused})
    if queue and not state.paused:
        yield Query(f"notify {WAKE_CHANNEL}")
