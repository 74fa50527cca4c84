"""`on_conflict` in the SQL store (`sched/store/common/on_conflict.py`). Replaced jobs and cancelled runs get no further attempt."""

from collections.abc import Iterable, Sequence
from operator import itemgetter

import sqlalchemy as sa
from rota.sched.base.durations import shifted
from rota.sched.model.edits import Cancel
from rota.sched.model.job import KEY_SECONDS, NewJob, replacing
from rota.sched.model.states import is_pending
from rota.sched.store.sql import tables as t
from rota.sched.store.sql.by_primary_key import KEYS, in_portions
from rota.sched.store.transaction import Queries, Query
lazy from rota.sched.base.ids import RunKey
lazy from rota.sched.model.run import Run
lazy from rota.sched.store.sql.base import Base

_f = t.former_key.c
_FORMER = sa.select(_f.job_id, _f.id, _f.request).where(_f.job_id.in_(KEYS))
_REPLACED_BY = sa.select(t.replaced_job).where(t.replaced_job.c.replacement.in_(KEYS))
_MARKS = sa.select(t.replaced_job).where(t.replaced_job.c.job_id.in_(KEYS))


def replacements(ids: Iterable[str]) -> Queries[dict[str, str]]:
    """The id of the replacement for each of these jobs that was replaced."""
    return dict((yield from in_portions(_MARKS, set(ids))))


def replaced_by(ids: Sequence[str]) -> Queries[dict[str, str]]:
    return dict((yield from in_portions(_REPLACED_BY, ids)))


def without_stopped(runs: Iterable[Run], now: str) -> Queries[dict[RunKey, Run]]:
    """Finds the runs that wait for another attempt although they were cancelled or replaced.

    Returns them in the state `cancelled`. The caller writes them.
    """
    again = [run for run in runs if is_pending(run.live_state) and (run.begun_at or run.lineage)]
    by = yield from replacements(run.job_id for run in again)
    whys = {job_id: Cancel(*replacing(replacement)).why for job_id, replacement in by.items()}
    return {
        run.key: run.ended("cancelled", why, now) for run in again if (why := whys.get(run.job_id, run.cancel_reason))
    }


def is_stopped(key: RunKey) -> Queries[bool]:
    cancelled = sa.select(t.run.c.job_id).where(t.of_run(t.run, key), t.run.c.cancel_reason.is_not(None))
    return bool((yield Query(cancelled)) or (yield from replacements([key.job_id])))


def lock_key(job: NewJob) -> Queries[str | None]:
    if job.tenant:  # every submit locks the guard first
        yield from _job_of(t.key, guard_of(job))
    return (yield from _job_of(t.key, str(key_of(job))))


def free_key(job: NewJob) -> Queries[None]:
    yield Query(sa.delete(t.key).where(t.key.c.id == key_of(job)))


def has_future(job_id: str) -> Queries[bool]:
    return (yield from _exists(job_id, t.run.c.ended_at.is_(None)))


def is_there(job_id: str) -> Queries[bool]:
    return (yield from _exists(job_id, t.LIVE_OR_DEAD))


def note_replaced(job_id: str, replacement: str) -> Queries[None]:
    return _put(t.replaced_job, job_id, replacement)


def note_runner(job: NewJob, runner: str) -> Queries[None]:
    return _put(t.key_runner, t.runner_id(job), runner)


def runner(job: NewJob) -> Queries[str | None]:
    return _job_of(t.key_runner, t.runner_id(job))


def note_former(job: NewJob, former: str) -> Queries[None]:
    if (yield from is_there(former)):
        yield from _archive(str(key_of(job)))


def key_holders(ids: Sequence[str], *, lock: bool = False) -> Queries[dict[str, tuple[object, str | None]]]:
    found: dict[str, tuple[object, str | None]] = {}
    for job_id, key, _ in sorted((yield from in_portions(_FORMER, ids)), key=itemgetter(1)):
        found[job_id] = key, (yield from _job_of(t.key, key, lock=lock))
    return found


def lock_former_keys(ids: Sequence[str]) -> Queries[dict[str, tuple[object, str | None]]]:
    return key_holders(ids, lock=True)


def give_key_back(store: Base, job_id: str) -> Queries[None]:
    ((_, key, request),) = yield from in_portions(_FORMER, [job_id])
    yield Query(sa.delete(t.former_key).where(t.former_key.c.job_id == job_id))
    yield from _archive(key)
    yield Query(sa.delete(t.key).where(t.key.c.id == key))
    until = shifted((yield from store.now()), KEY_SECONDS)
    yield Query(sa.insert(t.key).values(id=key, job_id=job_id, request=request, until=until))
    guard = key.removesuffix(t.tenant_in(key) or "")
    if not (yield Query(sa.select(t.key.c.id).where(t.key.c.id == guard))):
        yield Query(sa.insert(t.key).values(id=guard, job_id="", request="", until=until))


def _archive(key: str) -> Queries[None]:
    rows = yield Query(
        sa.select(t.key.c.job_id, t.key.c.id, t.key.c.request).where(t.key.c.id == key).with_for_update()
    )
    if rows and rows[0][0]:
        yield Query(sa.insert(t.former_key).values(job_id=rows[0].job_id, id=key, request=rows[0].request))


def _job_of(table: sa.Table, id_: str, *, lock: bool = True) -> Queries[str | None]:
    select = sa.select(table.c.job_id).where(table.c.id == id_)
    rows = yield Query(select.with_for_update() if lock else select)
    return (rows[0][0] or None) if rows else None  # a placeholder of `gap_locks.py` has no job


def _put(table: sa.Table, key: str, value: str) -> Queries[None]:
    """Stores a row, from the values of its first two columns."""
    yield Query(sa.delete(table).where(table.c[0] == key))
    yield Query(sa.insert(table).values({table.c[0].name: key, table.c[1].name: value}))


def _exists(job_id: str, runs: sa.ColumnElement[bool]) -> Queries[bool]:
    """Whether a job has a row in `job`, or a run that meets the condition `runs`.

    It is one statement, because a job can move between the two tables.
    """
    stored = sa.select(t.job.c.id).where(t.job.c.id == job_id)
    return bool((yield Query(sa.union_all(stored, sa.select(t.run.c.job_id).where(t.run.c.job_id == job_id, runs)))))


def key_of(job: NewJob) -> str | None:
    """The id of a job key."""
    return None if job.key is None else t.key_id(job.key, job.scope, job.tenant)


def guard_of(job: NewJob) -> str:
    """The id that a job key has without a tenant."""
    return t.key_id(str(job.key), job.scope)
