"""Statements that pause and update held runs (`sched/store/common/limits/held.py`). admission.py starts them."""

from collections.abc import Sequence

from rota.sched.base.ids import RunKey
from rota.sched.model.limits import JOB
from rota.sched.model.limits.held_runs import HeldRun
from rota.sched.store.postgres import pauses
from rota.sched.store.postgres.fragments.arrays import array
from rota.sched.store.postgres.fragments.columns import JOB_TO_RUN, tick, with_nominal
from rota.sched.store.postgres.fragments.conditions import IDLE, PENDING, SAME_RUN
from rota.sched.store.transaction import Queries, Query
lazy from rota.sched.model.attempts import Dispatch

# This waits for a worker that is beginning a run, and then leaves that run out. Schedulers and workers skip the locked runs.
LOCK_PENDING = f"""
select {tick("scheduled_for")} from rota.run where job_id = %(id)s and {PENDING} order by scheduled_for for update
"""

# Turns a run back into a job. The trigger of the event `job.submitted` skips rows whose `changes` is not null, so this
# does not count as a new submit.
UNCLAIM = f"""
with gone as (delete from rota.run where job_id = %(id)s and scheduled_for = %(tick)s returning *)
insert into rota.job (id, part, {JOB_TO_RUN}, scheduled_for, next_run_at, created_at, changes)
select job_id, part, {JOB_TO_RUN}, scheduled_for, due_at, least(due_at, claimed_at), '[]' from gone
"""

# Pauses or resumes held runs. With `again`, a run is no longer held, and a scheduler checks its limits again once it is
# due. `claimed_at` moves to that time, because the search for stuck runs skips old claims (ALIVE in fragments/conditions.py).
WRITE_HELD = """
update rota.run r set limit_group = x.limit_group, dispatch = null, promoted_at = null,
  state = case when x.again then 'waiting' else 'held' end, waits_for = case when not x.again then 'pause' end,
  ready_at = case when x.again then greatest(clock_timestamp(), r.due_at) end,
  claimed_at = case when x.again then greatest(clock_timestamp(), r.due_at) else r.claimed_at end
from unnest(%(tick)s::timestamptz[], %(limit_group)s::text[], %(again)s::boolean[]) x(tick, limit_group, again)
where r.job_id = %(id)s and r.scheduled_for = x.tick
"""

INHERIT = f"""
update rota.run r set queue = j.queue, args = j.args, json_order = j.json_order,
  policy = {with_nominal("j.policy", "r.policy -> 'nominal_date'")},
  expires_at = r.due_at + make_interval(secs => (j.policy ->> 'expires')::float8)
from rota.job j where j.id = %(id)s and r.job_id = %(id)s and r.scheduled_for = any(%(ticks)s::timestamptz[])
"""

_ASKED_AT = "least(r.due_at, coalesce((r.lineage -> -1 ->> 'at')::timestamptz, r.scheduled_for))"
"""SQL for the time at which run `r` was scheduled, triggered or last redriven (`Run.asked_at`)."""
_PAUSES = f"""case when j.paused then (
  select p.paused_by is not null and ({_ASKED_AT} < p.paused_at or r.backfill is not null)
  from rota.pause p where p.kind = 'job' and p.target = j.id::text) end"""
"""Whether the pause of schedule `j` stops its run `r`.

A run that was triggered or redriven during the pause is not stopped.
"""
IS_PAUSED = f"(select {_PAUSES} from rota.job j where j.id = r.job_id) is true"
IS_NOTED = f"{pauses.of_run('r', 'kind')} is not null"
"""Whether run `r` has a pause of its own."""

NOTE_PAUSE = f"""
{pauses.INSERT} select 'run', {pauses.run_target("r")}, %(by)s, %(at)s, %(reason)s, null from rota.run r where job_id = %(id)s
order by scheduled_for on conflict do nothing returning 1
"""
FORGET_PAUSE = f"""
delete from rota.pause where kind = 'run'
  and target = any(array(select {pauses.run_target("r")} from rota.run r where job_id = %(id)s)) returning 1
"""

# If another transaction has locked the schedule or the run's own pause, it may be a resume that has not seen this
# run. The run then waits for its limits, so the next admission checks the pause again.
# A held run needs at least one gate. A run without limits gets the gate that keeps the runs of its job from
# overlapping, until its gates are computed again.
_GATES = f"coalesce(r.limit_group::jsonb, jsonb_build_array(r.queue, jsonb_build_array('{JOB}' || r.job_id, '')))"
HOLD_PAUSED = f"""
with stopped as materialized (
  select x.id, x.tick, target from unnest(%(ids)s::uuid[], %(ticks)s::timestamptz[]) x(id, tick) cross join lateral (
    select {pauses.run_target("r")} as target from rota.run r
    where {SAME_RUN} and r.{IDLE} and ({IS_PAUSED} or {IS_NOTED}) for update of r skip locked) found
),
locked as materialized (
  select id from rota.job where id = any(array(select id from stopped)) and paused for share skip locked
),
noted as materialized (
  select left(target, 36)::uuid as job_id from rota.pause
  where kind = 'run' and target = any(array(select target from stopped)) for share skip locked
)
update rota.run r set state = 'held', ready_at = null, dispatch = null, retry_at = null, limit_group = {_GATES}::text,
  waits_for = case when x.id in (select id from locked union all select job_id from noted) then 'pause' else 'limit' end
from stopped x where {SAME_RUN} returning r.job_id::text, {tick("r.scheduled_for")}
"""


def lock_pending(job_id: str) -> Queries[list[str]]:
    return [at for (at,) in (yield Query(LOCK_PENDING, {"id": job_id}))]


def unclaim(job_id: str, tick: str) -> Queries[None]:
    yield Query(UNCLAIM, {"id": job_id, "tick": tick})


def write_held(job_id: str, runs: Sequence[HeldRun]) -> Queries[None]:
    if runs:
        yield Query(
            WRITE_HELD, {"id": job_id, **{name: [getattr(run, name) for run in runs] for name in runs[0]._fields}}
        )


def note_pause(job_id: str, who: tuple[str, str, str | None] | None) -> Queries[bool]:
    by, at, reason = who or (None, None, None)
    return bool(
        (yield Query(NOTE_PAUSE if who else FORGET_PAUSE, {"id": job_id, "by": by, "at": at, "reason": reason}))
    )


def inherit(job_id: str, ticks: Sequence[str]) -> Queries[None]:
    yield Query(INHERIT, {"id": job_id, "ticks": array(ticks)})


def hold_paused(runs: Sequence[Dispatch | RunKey]) -> Queries[set[RunKey]]:
    """Holds those of these runs that the pause of their job stops, and returns them."""
    keys = {"ids": array(run.job_id for run in runs), "ticks": array(run.scheduled_for for run in runs)}
    return {RunKey(*row) for row in (yield Query(HOLD_PAUSED, keys))} if runs else set()
