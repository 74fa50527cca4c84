"""SQL for the runs that keep the next tick of a schedule with an `overlap` policy from starting."""

from rota.sched.model.limits.gates import JOB
from rota.sched.store.postgres.fragments import RESULT_MAY_COME

GOING_ON = f"""(
  select nullif(left(split_part(limits, '["{JOB}', 2), 36), '')::uuid as job_id, claimed_at
  from rota.going_on where {RESULT_MAY_COME})"""
"""The runs whose handlers still work after their `ctx.transaction()`. `job_id` is the job whose runs they must not overlap."""

NO_OWN_RUN = f"""not exists (select from rota.run r where r.job_id = j.id and r.backfill is null)
  and not exists (select from {GOING_ON} g where g.job_id = j.id)"""
"""SQL that is true if schedule `j` has no run that goes on, and no live runs except backfilled ones."""
