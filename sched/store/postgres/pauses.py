"""Reads and writes the table `pause` (`sched/store/pauses.py`)."""

from collections.abc import Mapping

from rota.sched.store.pauses import COLUMNS, PauseKind, StoredPause
from rota.sched.store.postgres.fragments.columns import tick
from rota.sched.store.transaction import Queries, Query

FIELDS = f"p.paused_by, {tick('p.paused_at')}, p.paused_reason, {tick('p.paused_until')}"
"""SQL for the fields of a `StoredPause`, from the row `p`."""
INSERT = f"insert into rota.pause (kind, target, {', '.join(COLUMNS)})"
REPLACING = f"on conflict (kind, target) do update set {', '.join(f'{name} = excluded.{name}' for name in COLUMNS)}"

# `case` keeps Postgres from parsing the targets of other kinds.
JOB_ID = "case when p.kind <> 'limit' then left(p.target, 36)::uuid end"
TICK = "case when p.kind = 'run' then substr(p.target, 38)::timestamptz end"
"""SQL for the job and the tick that the row `p` pauses."""

PAUSED_RUNS = f"""rota.pause p cross join lateral (
  select * from rota.run r where p.kind = 'run' and r.job_id = {JOB_ID} and r.scheduled_for = {TICK} offset 0) run"""
"""SQL for the live runs `run` that have a pause `p` of their own."""

FORGET_ENDED = f"""
delete from rota.pause where ctid = any(array(
  select ctid from rota.pause p where kind in ('job', 'run') and case when kind = 'job'
    then (select j.paused from rota.job j where j.id = {JOB_ID})
    else (select true from rota.run r where r.job_id = {JOB_ID} and r.scheduled_for = {TICK}) end is not true
  for update skip locked))
"""

_READ = f"select {FIELDS} from rota.pause p where kind = %s and target = %s"
_WRITE = f"{INSERT} values (%s, %s, %s, %s, %s, %s) {REPLACING}"
_DELETE = "delete from rota.pause where kind = %s and target = any(%s::text[])"


def _column(column: str, kind: PauseKind, target: str) -> str:
    return f"(select p.{column} from rota.pause p where p.kind = '{kind}' and p.target = {target})"


def run_target(run: str) -> str:
    """SQL for the target of a run's pause."""
    return f"{run}.job_id::text || '@' || {tick(f'{run}.scheduled_for')}"


def of_run(run: str, column: str) -> str:
    """SQL for a column of a run's own pause. Null if it has none."""
    return _column(column, "run", run_target(run))


def of_job(job: str, column: str) -> str:
    """SQL for a column of a job's pause. Null if the job is not paused."""
    return f"case when {job}.paused then {_column(column, 'job', f'{job}.id::text')} end"


def of_queue(queue: str, column: str) -> str:
    """SQL for a column of a queue's pause. Null if the queue is not paused."""
    return f"case when {queue}.paused then {_column(column, 'limit', f"'queue:' || {queue}.name")} end"


def read_pause(kind: PauseKind, target: str) -> Queries[StoredPause]:
    """Call this after the statement that locks the target. That statement would not see a pause for which it has waited."""
    return next((StoredPause(*row) for row in (yield Query(_READ, [kind, target]))), StoredPause())


def write_pauses(kind: PauseKind, pauses: Mapping[str, StoredPause | None]) -> Queries[None]:
    """Stores pauses by their targets. None deletes a pause."""
    for target, pause in sorted(pauses.items()):
        if pause:
            yield Query(_WRITE, [kind, target, *pause])
    if ended := [target for target, pause in pauses.items() if pause is None]:
        yield Query(_DELETE, [kind, ended])
