"""Statements for `on_conflict` (`sched/store/common/on_conflict.py`).

The row of a job key in the table `key` names the job that has it. Replaced jobs and cancelled runs get no
further attempt.
"""

from collections.abc import Collection, Iterable, Sequence

from rota.sched.base.ids import RunKey
from rota.sched.model.edits import Cancel
from rota.sched.model.job import KEY_SECONDS, NewJob, replacing
from rota.sched.store.postgres.ends import cancelled_to_history
from rota.sched.store.postgres.fragments.arrays import array
from rota.sched.store.postgres.fragments.columns import CANCELLED_FOR, tick
from rota.sched.store.postgres.fragments.conditions import PENDING, SAME_RUN
from rota.sched.store.postgres.fragments.notify import SLOT_NOTE, WAKE_CHANNEL
from rota.sched.store.postgres.jobs.submit import reserve_keys
from rota.sched.store.transaction import Queries, Query, first_value

_OF_KEY = "where scope = %s and key = %s and tenant = %s"
# Under SERIALIZABLE, a search for a missing key would conflict with every transaction that stores a nearby key. So the
# statement first inserts an expired row, which conflicts with none of them.
LOCK_KEY = """
with free as (
  insert into rota.key as k (scope, key, tenant, job_id, request, until)
  select %(scope)s, %(key)s, %(tenant)s, %(id)s::uuid, '', 'epoch' where current_setting('transaction_isolation') = 'serializable'
  on conflict (scope, key, tenant) do update set until = k.until where k.until = 'epoch' returning true
)
select job_id::text from rota.key
where scope = %(scope)s and key = %(key)s and tenant = %(tenant)s and until > 'epoch' and not exists (select from free) for update
"""
FREE_KEY = f"update rota.key set until = 'epoch' {_OF_KEY}"
IS_THERE = """
select exists (select from rota.job where id = %(id)s) or exists (select from rota.run where job_id = %(id)s)
  or exists (select from rota.dead where job_id = %(id)s)
"""

NOTE_REPLACED = """
insert into rota.replaced_job (job_id, replacement) values (%s, %s) on conflict (job_id) do update set replacement = excluded.replacement
"""

REPLACEMENTS = "select job_id::text, replacement::text from rota.replaced_job where job_id = any(%s::uuid[])"
REPLACED_BY = "select job_id::text, replacement::text from rota.replaced_job where replacement = any(%s::uuid[])"

NOTE_RUNNER = """
insert into rota.key_runner (scope, key, tenant, job_id) values (%s, %s, %s, %s)
on conflict (scope, key, tenant) do update set job_id = excluded.job_id
"""

RUNNER = f"select job_id::text from rota.key_runner {_OF_KEY}"
HAS_FUTURE = """
select exists (select from rota.job where id = %(id)s) or exists (select from rota.run where job_id = %(id)s),
  current_setting('transaction_isolation') <> 'read committed'
    and has_table_privilege('rota.job', 'update') and has_table_privilege('rota.run', 'update')
"""

# In the old snapshot of a caller's transaction, a job that has ended still seems alive. This statement then raises a
# serialization failure. Its locks need the UPDATE privilege, so HAS_FUTURE checks for that first.
STILL_ALIVE = """
select (select count(*) from (select from rota.job where id = %(id)s for key share) j),
  (select count(*) from (select from rota.run where job_id = %(id)s for key share) r)
"""


_REPLACED = Cancel(*replacing("{}")).why
_WHY = f"""coalesce(
    (select replace('{_REPLACED}', '{{}}', k.replacement::text) from rota.replaced_job k where k.job_id = r.job_id), {CANCELLED_FOR.format("r")})"""
IS_STOPPED = f"{_WHY} is not null"
"""SQL that is true if run `r` gets no further attempt. With `exists`, the planner could read all rows into a hash table."""

DROP = f"""
with x as materialized (
  select r.job_id as id, r.scheduled_for as tick, {_WHY} as why
  from unnest(%(ids)s::uuid[]) j(id) join rota.run r on r.job_id >= j.id and r.job_id <= j.id
  where r.{PENDING} and {IS_STOPPED} for update of r skip locked
),
gone as (delete from rota.run r using x where {SAME_RUN} returning r.*, x.why),
past as ({cancelled_to_history("gone", "why")})
select job_id::text, {tick("scheduled_for")}, pg_notify('{WAKE_CHANNEL}', '{SLOT_NOTE}')::text from gone
"""

NOTE_FORMER = f"""
insert into rota.former_key select job_id, scope, key, request, tenant from rota.key k
{_OF_KEY} and exists (select from rota.dead d where d.job_id = k.job_id) on conflict do nothing
"""
HOLDERS = """
select f.job_id::text, f.scope, f.key, f.tenant,
  (select k.job_id::text from rota.key k where (k.scope, k.key, k.tenant) = (f.scope, f.key, f.tenant) for update)
from unnest(%s::uuid[]) x(id) join rota.former_key f on f.job_id = x.id order by f.scope, f.key, f.tenant
"""
READ_HOLDERS = HOLDERS.replace(" for update", "")
GIVE_BACK = f"""
with back as (delete from rota.former_key where job_id = %s returning *),
former as (
  insert into rota.former_key select k.job_id, scope, key, k.request, tenant from rota.key k join back using (scope, key, tenant)
  where k.job_id is not null on conflict do nothing),
guard as (
  insert into rota.key (scope, key, request, until) select scope, key, '', clock_timestamp() from back
  where tenant <> '' and not exists (select from rota.key k where (k.scope, k.key, k.tenant) = (back.scope, back.key, ''))
  on conflict do nothing)
insert into rota.key (scope, key, tenant, job_id, request, until)
select scope, key, tenant, job_id, request, clock_timestamp() + interval '{KEY_SECONDS} s' from back
on conflict (scope, key, tenant) do update set job_id = excluded.job_id, request = excluded.request, until = excluded.until
"""


def drop_stopped(jobs: Collection[str]) -> Queries[list[RunKey]]:
    """Cancels the waiting runs of these jobs, if the job was replaced or the run was cancelled during an attempt.

    Returns the runs that it has cancelled.
    """
    rows = (yield Query(DROP, {"ids": array(sorted({*jobs}))})) if jobs else []
    return [RunKey(job_id, at) for job_id, at, _ in rows]


def is_stopped(key: RunKey) -> Queries[bool]:
    return bool(
        (yield Query(f"select 1 from rota.run r where job_id = %s and scheduled_for = %s and {IS_STOPPED}", key))
    )


def _key(job: NewJob) -> list[str | None]:
    return [job.scope, job.key, job.tenant or ""]


def lock_key(job: NewJob) -> Queries[str | None]:
    if job.tenant:  # every submit locks the guard first
        yield from reserve_keys([job])
    values = {"scope": job.scope, "key": job.key, "tenant": job.tenant or "", "id": job.id}
    holder: str | None = yield from first_value(LOCK_KEY, values)
    return holder


def free_key(job: NewJob) -> Queries[None]:
    yield Query(FREE_KEY, _key(job))


def has_future(job_id: str) -> Queries[bool]:
    ((found, old_snapshot),) = yield Query(HAS_FUTURE, {"id": job_id})
    if found and old_snapshot:
        yield Query(STILL_ALIVE, {"id": job_id})
    return bool(found)


def is_there(job_id: str) -> Queries[bool]:
    return first_value(IS_THERE, {"id": job_id})


def note_replaced(job_id: str, replacement: str) -> Queries[None]:
    yield Query(NOTE_REPLACED, [job_id, replacement])


def replacements(ids: Iterable[str]) -> Queries[dict[str, str]]:
    return dict((yield Query(REPLACEMENTS, [array(ids)])))


def replaced_by(ids: Sequence[str]) -> Queries[dict[str, str]]:
    return dict((yield Query(REPLACED_BY, [array(ids)])))


def note_runner(job: NewJob, runner: str) -> Queries[None]:
    yield Query(NOTE_RUNNER, [*_key(job), runner])


def runner(job: NewJob) -> Queries[str | None]:
    return first_value(RUNNER, _key(job))


def note_former(job: NewJob, former: str) -> Queries[None]:  # noqa: ARG001 - the key has it
    yield Query(NOTE_FORMER, _key(job))


def key_holders(ids: Sequence[str], *, lock: bool = False) -> Queries[dict[str, tuple[object, str | None]]]:
    rows = yield Query(HOLDERS if lock else READ_HOLDERS, [array(ids)])
    return {job_id: (tuple(key), holder) for job_id, *key, holder in rows}


def lock_former_keys(ids: Sequence[str]) -> Queries[dict[str, tuple[object, str | None]]]:
    return key_holders(ids, lock=True)


def give_key_back(job_id: str) -> Queries[None]:
    yield Query(GIVE_BACK, [job_id])
