"""Statements that store what `rota apply` remembers about declared schedules (`sched/store/common/apply.py`)."""

from collections.abc import Mapping, Sequence

from rota.sched.store.postgres.jobs.changes import CANCEL_JOBS
from rota.sched.store.transaction import Queries, Query

LOCK = "select from pg_advisory_xact_lock(hashtext('rota'), hashtext('declared schedules'))"
READ = "select name, memories::text from rota.applied_schedule where name = any(%s::text[]) and tenant = %s"
WRITE = """
insert into rota.applied_schedule (tenant, name, memories) select %s::text, * from unnest(%s::text[], %s::jsonb[]) order by 2
on conflict (name, tenant) do update set memories = excluded.memories
"""
FORMER_JOBS = "select name, job_id::text from rota.former_name where name = any(%s::text[]) and tenant = %s"
DECLARED = "select id::text from rota.job where name is not null and (app = %s or name = any(%s::text[]))"
WORKERS = """
select id, state = 'live' from rota.member
where (state = 'live' or (state <> 'live' and ended_at > now() - make_interval(secs => %s))) and stats -> 'declares' ? %s
"""


def lock_declarations() -> Queries[None]:
    yield Query(LOCK)


def declared_jobs(app: str, names: Sequence[str]) -> Queries[list[str]]:
    return [job_id for (job_id,) in (yield Query(DECLARED, [app, list(names)]))]


def declaring_workers(app: str, seconds: float) -> Queries[list[tuple[int, bool]]]:
    return [(node, live) for node, live in (yield Query(WORKERS, [seconds, app]))]


def declarations(names: Sequence[str], tenant: str | None = None) -> Queries[dict[str, str]]:
    return dict((yield Query(READ, [list(names), tenant or ""])))


def write_declarations(texts: Mapping[str, str], tenant: str | None = None) -> Queries[None]:
    yield Query(WRITE, [tenant or "", list(texts), list(texts.values())])


def former_jobs(names: Sequence[str], tenant: str | None = None) -> Queries[dict[str, str]]:
    return dict((yield Query(FORMER_JOBS, [list(names), tenant or ""])))


def end_schedule(job_id: str, why: str) -> Queries[bool]:
    return bool((yield Query(CANCEL_JOBS, {"ids": [job_id], "reason": why})))
