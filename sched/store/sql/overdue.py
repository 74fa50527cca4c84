"""Schedules that have stopped succeeding, in the SQL store (`sched/store/common/overdue.py`).

A schedule's `expect` is the longest time that may pass without a successful run.
"""

import json
from collections.abc import Mapping

import sqlalchemy as sa
from rota.sched.model.overdue import Expected
from rota.sched.store.common.overdue import Expecting, find_overdue
from rota.sched.store.sql import tables as t
from rota.sched.store.transaction import Queries, Query, transaction
lazy from rota.sched.store.sql.base import Base

EXPECTING = sa.select(t.job.c.id).where(t.job.c.is_schedule, t.job.c.policy.like('%"expect"%'))
"""The schedules that have an `expect`. It matches the text of the policy, so it can also find others."""


@transaction()
def check_expected(store: Base) -> Queries[list[str]]:
    """Checks all schedules that have an `expect`. Returns lines for the log."""
    any_ = EXPECTING.union_all(sa.select(t.expected.c.job_id)).limit(1)
    return (yield from find_overdue(store)) if (yield Query(any_)) else []


def lock_expected(store: Base) -> Queries[tuple[str, str]]:
    ((kept_at,),) = yield Query(sa.select(t.store.c.kept_at).with_for_update())
    now = yield from store.now()
    return now, kept_at or now


def expecting(after: str, now: str) -> Queries[list[Expecting]]:
    known = {job_id: Expected(*rest) for job_id, *rest in (yield Query(sa.select(t.expected)))}
    jobs = {row.id: row for row in (yield Query(sa.select(t.job).where(t.job.c.id.in_(EXPECTING))))}
    r = t.run.c
    mine = (r.state == "succeeded", ~t.BACKFILLED, r.ended_at > after, r.ended_at <= now, r.job_id.in_(EXPECTING))
    ends = dict((yield Query(sa.select(r.job_id, sa.func.max(r.ended_at)).where(*mine).group_by(r.job_id))))
    found = [Expecting(job_id, None, None, "", known[job_id], None) for job_id in known.keys() - jobs.keys()]
    for job_id, row in jobs.items():
        expect = json.loads(row.policy).get("expect")
        found.append(Expecting(job_id, row.name, expect, row.scheduled_for, known.get(job_id), ends.get(job_id)))
    return found


def write_expected(found: Mapping[str, Expected | None]) -> Queries[None]:
    yield Query(sa.delete(t.expected).where(t.expected.c.job_id.in_(found)))
    if rows := [{"job_id": job_id, **each._asdict()} for job_id, each in found.items() if each]:
        yield Query(sa.insert(t.expected), rows)


def add_overdue_events(store: Base, reasons: Mapping[str, str]) -> Queries[None]:
    jobs = yield Query(sa.select(t.job).where(t.job.c.id.in_(reasons)))
    numbers, now = (yield from store.numbers(len(jobs))), (yield from store.now())
    shared = ("scheduled_for", "name", "queue", "handler", "tenant")
    rows = [
        {name: getattr(job, name) for name in shared}
        | {"number": number, "type": "job.overdue", "at": now, "job_id": job.id, "reason": reasons[job.id]}
        for job, number in zip(jobs, numbers, strict=True)
    ]
    yield Query(sa.insert(t.event), rows)
