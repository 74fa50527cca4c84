"""Statements that find overdue schedules (`sched/store/common/overdue.py`)."""

from collections.abc import Mapping

from rota.sched.model.overdue import Expected
from rota.sched.store.common.overdue import LISTED, Expecting
from rota.sched.store.postgres.fragments.columns import tick
from rota.sched.store.transaction import Queries, Query

LOCK = f"""
select {tick("clock_timestamp()")}, {tick("ran_at")} from rota.duty where name = 'retention' for update
"""

_EXPECTED = f"""jsonb_build_object(
    'expect', e.expect, 'since', {tick("e.since")}, 'overdue_at', {tick("e.overdue_at")})"""

# Reads the schedules that have to succeed within some time (`expect` in their policy), and their latest successes.
# Thanks to the index job_expect, it reads no other jobs.
EXPECTING = f"""
select coalesce(j.id, e.job_id)::text, j.name, j.policy -> 'expect', coalesce({tick("j.scheduled_for")}, ''),
  case when e.job_id is not null then {_EXPECTED} end,
  (select {tick("max(h.ended_at)")} from rota.history h
    where h.job_id = j.id and h.ended_at > %(after)s and h.ended_at <= %(now)s and h.outcome = 'succeeded' and backfill is null)
from (select * from rota.job where policy ? 'expect') j full join rota.expected e on e.job_id = j.id
"""

OVERDUE_JOB = f"""case when x.policy ? 'expect' then (
    select {_EXPECTED} from rota.expected e where e.job_id = x.id and e.overdue_at is not null) end"""
"""SQL for the `overdue` of job `x`."""

STATUS = f"""
select {_EXPECTED} || jsonb_build_object('job_id', j.id, 'name', j.name,
  'paused', j.paused or exists (select from rota.queue q where q.name = j.queue and q.paused))
from rota.expected e join rota.job j on j.id = e.job_id
where e.overdue_at is not null and j.policy ? 'expect' order by e.overdue_at, j.id limit {LISTED}
"""

WRITE = """
insert into rota.expected (job_id, expect, since, overdue_at)
select * from unnest(%(ids)s::uuid[], %(expect)s::float8[], %(since)s::timestamptz[], %(overdue_at)s::timestamptz[])
on conflict (job_id) do update set expect = excluded.expect, since = excluded.since, overdue_at = excluded.overdue_at
"""

ADD_EVENTS = """
insert into rota.event (type, job_id, scheduled_for, name, queue, handler, tenant, reason)
select 'job.overdue', j.id, j.scheduled_for, j.name, j.queue, j.handler, j.tenant, late.reason
from unnest(%s::uuid[], %s::text[]) late(id, reason) join rota.job j on j.id = late.id
"""


def lock_expected() -> Queries[tuple[str, str]]:
    ((now, last),) = yield Query(LOCK)
    return now, last


def expecting(after: str, now: str) -> Queries[list[Expecting]]:
    rows = yield Query(EXPECTING, {"after": after, "now": now})
    return [Expecting._make([*job, known and Expected(**known), end]) for *job, known, end in rows]


def write_expected(found: Mapping[str, Expected | None]) -> Queries[None]:
    if gone := [job_id for job_id, each in found.items() if each is None]:
        yield Query("delete from rota.expected where job_id = any(%s::uuid[])", [gone])
    if rows := [(job_id, *each) for job_id, each in found.items() if each]:
        names = ("ids", *Expected._fields)
        yield Query(WRITE, {name: [row[n] for row in rows] for n, name in enumerate(names)})


def add_overdue_events(reasons: Mapping[str, str]) -> Queries[None]:
    yield Query(ADD_EVENTS, [list(reasons), list(reasons.values())])
