"""Statements that record the latest attempt of a run whose hosted task has really started."""

from collections.abc import Sequence

from rota.sched.base.ids import RunKey
from rota.sched.store.transaction import Queries, Query, transaction

NOTE = """
insert into rota.run_start (job_id, scheduled_for, attempt) select * from unnest(%s::uuid[], %s::timestamptz[], %s::int[]) order by 1, 2
on conflict (job_id, scheduled_for) do update set attempt = excluded.attempt
"""
STARTED = "select from rota.run_start where job_id = %s and scheduled_for = %s and attempt = %s"
AT_ONCE = 1000
FORGET = f"""
delete from rota.run_start where ctid = any(array(
  select ctid from rota.run_start s where not exists (select from rota.run r where r.job_id = s.job_id and r.scheduled_for = s.scheduled_for)
  limit {AT_ONCE} for update skip locked)) returning 1
"""


@transaction(use_indexes=True, single=True, again=True)
def note_starts(starts: Sequence[tuple[RunKey, int]]) -> Queries[None]:
    if rows := [(*key, attempt) for key, attempt in dict(starts).items()]:
        yield Query(NOTE, [list(column) for column in zip(*rows, strict=True)])


@transaction(use_indexes=True, single=True, again=True, reads=True)
def has_started(key: RunKey, attempt: int) -> Queries[bool]:
    return bool((yield Query(STARTED, [*key, attempt])))


@transaction()
def forget() -> Queries[bool]:
    """Deletes a batch of the records of ended runs. Returns whether more may be left."""
    return len((yield Query(FORGET))) == AT_ONCE
