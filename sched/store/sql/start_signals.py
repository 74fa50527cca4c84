"""Submits with a `signal` or a `max_delay` in the SQL store (`start_signals.py` and `debounce.py` in `sched/store/common`)."""

import json
from collections.abc import Iterable, Sequence

import sqlalchemy as sa
from rota.sched.base.durations import shifted
from rota.sched.model.job import KEY_SECONDS, NewJob
from rota.sched.model.states import states_that, takes_slot
from rota.sched.model.steps import Unread
from rota.sched.store.common.debounce import Unbegun
from rota.sched.store.sql import tables as t
from rota.sched.store.sql.by_primary_key import KEYS, Delete, in_portions, locking, portions
from rota.sched.store.sql.on_conflict import guard_of, key_of
from rota.sched.store.transaction import Queries, Query
lazy from rota.sched.model.run import Run
lazy from rota.sched.store.sql.base import Base

_g, _k, _j, _r = t.signal.c, t.key.c, t.job.c, t.run.c
_UNREAD = (_g.follows == sa.true(), _g.taken_by.is_(None))


def read_key(store: Base, job: NewJob) -> Queries[tuple[str, str] | None]:
    rows = yield Query(locking(sa.select(_k.job_id, _k.request, _k.until).where(_k.id == key_of(job)), t.key))
    return (
        (rows[0].job_id, rows[0].request)
        if rows and rows[0].job_id and rows[0].until > (yield from store.now())
        else None
    )


def write_key(store: Base, job: NewJob) -> Queries[None]:
    yield Query(Delete(t.key).where(_k.id == key_of(job)))
    until = shifted((yield from store.now()), KEY_SECONDS)
    yield Query(sa.insert(t.key), [{"id": key_of(job), "job_id": job.id, "request": job.request, "until": until}])


def key_is_locked(job: NewJob) -> Queries[bool]:
    row = sa.select(_k.id).where(_k.id.in_([guard_of(job), key_of(job)]))
    there = yield Query(row)
    return bool(there) and len((yield Query(locking(row, t.key, skip_locked=True)))) < len(there)


def unread_signals(job_id: str) -> Queries[Unread | None]:
    own = sa.select(_g.signal_name, _g.start, _g.sent_at).where(_g.job_id == job_id).limit(1)
    for row in (yield Query(own.where(*_UNREAD).order_by(_g.sent_at.desc()))):
        ignored = (yield Query(own.where(*_UNREAD, _g.founder))) and not (
            yield Query(own.where(_g.taken_by.is_not(None)))
        )
        return Unread._make((*row, bool(ignored)))
    return None


def has_taken_signals(store: Base, job_id: str) -> Queries[bool]:
    own = sa.select(_g.taken_by).where(_g.job_id == job_id, _g.start.is_not(None))
    if not (yield Query(own.limit(1))):
        return False
    yield from store.lock_runs(job=job_id)
    return bool((yield Query(own.where(_g.taken_by.is_not(None)).limit(1).with_for_update(read=True))))


def pass_signals(
    store: Base, job_id: str, successor: str | None, *, after: str = "", founders: bool = False
) -> Queries[None]:
    yield from store.lock_runs(job=job_id)  # a replaced job may be taking one
    unread = sa.update(t.signal).where(_g.job_id == job_id, *_UNREAD)
    if successor:
        known = [each for (each,) in (yield Query(sa.select(_g.signal_key).where(_g.job_id == successor)))]
        yield Query(
            unread.where(_g.sent_at > after, _g.signal_key.not_in(known)).values(job_id=successor, founder=founders)
        )
    yield Query(unread.values(follows=False))


def wake_run(store: Base, job_id: str) -> Queries[None]:
    runs, now = (yield from store.lock_runs(job=job_id)), (yield from store.now())
    yield from store.write(run.sleeping_until(now) for run in runs if run.sleeps_past(now))


def revive_signals(ids: Sequence[str]) -> Queries[None]:
    stayed = sa.select(_g.job_id).where(_g.job_id.in_(KEYS), _g.start.is_not(None), _g.taken_by.is_(None)).distinct()
    for some in portions(job_id for (job_id,) in (yield from in_portions(stayed, ids))):
        yield Query(sa.update(t.signal).where(_g.job_id.in_(some), _g.start.is_not(None)).values(follows=True))


def signalled_jobs(store: Base, after: str | None, most: int) -> Queries[list[tuple[str, str, int]]]:
    g = sa.select(_g.job_id).where(*_UNREAD, _g.job_id > (after or "")).order_by(_g.job_id).limit(most).subquery()
    now = yield from store.now()
    busy = _r.state.in_(states_that(takes_slot)) | (_r.retry_at <= now)
    run = (
        sa.select(sa.case((busy, "busy"), else_="idle")).where(_r.job_id == g.c.job_id, _r.ended_at.is_(None)).limit(1)
    )
    job = sa.select(sa.case(((_j.next_run_at <= now) & ~_j.paused, "busy"), else_="idle")).where(_j.id == g.c.job_id)
    state = sa.func.coalesce(run.scalar_subquery(), job.scalar_subquery(), "ended")
    return (yield Query(sa.select(g.c.job_id, state, sa.func.count()).group_by(g.c.job_id).order_by(g.c.job_id)))


def lock_unbegun(store: Base, job_id: str) -> Queries[Unbegun | None]:
    return unbegun((yield from store.lock_runs(job=job_id)))


def unbegun(runs: Iterable[Run]) -> Unbegun | None:
    for run in (run for run in runs if run.live and not (run.begun_at or run.lineage or run.order_key)):
        policy = json.loads(run.policy or "{}")
        return Unbegun(
            run.scheduled_for, run.due_at, policy, run.handler, run.queue, run.tenant, run.waits_for == "pause"
        )
    return None


def rewrite(job_id: str, at: str | None, args: str, policy: str | None) -> Queries[None]:
    row = (
        sa.update(t.job).where(_j.id == job_id)
        if at is None
        else sa.update(t.run).where(_r.job_id == job_id, _r.scheduled_for == at)
    )
    yield Query(row.values(args=args, policy=policy, urgency=t.urgency_of({"policy": policy})))
