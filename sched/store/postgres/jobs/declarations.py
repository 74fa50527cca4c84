"""Statements for the memory of `rota apply` (`sched/store/common/apply.py`), which is kept among the keys."""

from __future__ import annotations

from typing import TYPE_CHECKING

from rota.sched.model.declared_schedules import DECLARED, FOR_EVER, NO_JOB
from rota.sched.model.job import FORMER
from rota.sched.store.postgres.jobs.submit import CANCEL_JOB
from rota.sched.store.transaction import Query, Steps

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

LOCK = f"select from pg_advisory_xact_lock(hashtext('rota'), hashtext('{DECLARED}'))"
READ = f"select key, request from rota.key where scope = '{DECLARED}' and key = any(%s::text[])"
WRITE = f"""
insert into rota.key (scope, key, job_id, request, until)
select '{DECLARED}', name, '{NO_JOB}', memory, '{FOR_EVER}' from unnest(%s::text[], %s::text[]) x(name, memory) order by name
on conflict (scope, key) do update set request = excluded.request
"""
FORMER_JOBS = f"select key, job_id::text from rota.key where scope = '{FORMER}' and key = any(%s::text[])"


class DeclaredSchedules:
    """The memory of `rota apply`."""

    @staticmethod
    def lock_declarations() -> Steps[None]:
        yield Query(LOCK)

    @staticmethod
    def declarations(names: Sequence[str]) -> Steps[dict[str, str]]:
        return dict((yield Query(READ, [list(names)])))

    @staticmethod
    def write_declarations(texts: Mapping[str, str]) -> Steps[None]:
        yield Query(WRITE, [list(texts), list(texts.values())])

    @staticmethod
    def former_jobs(names: Sequence[str]) -> Steps[dict[str, str]]:
        return dict((yield Query(FORMER_JOBS, [list(names)])))

    @staticmethod
    def end_schedule(job_id: str, why: str) -> Steps[bool]:
        return bool((yield Query(CANCEL_JOB, {"id": job_id, "reason": why})))
