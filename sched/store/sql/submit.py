"""New jobs in the SQL store, with their names and job keys."""

from collections.abc import Collection, Sequence
from datetime import datetime
from functools import partial
from types import SimpleNamespace
from typing import Any

import sqlalchemy as sa
from rota.sched.base.durations import rfc3339, shifted
from rota.sched.base.errors import Refused
from rota.sched.model.access import Sender
from rota.sched.model.job import KEY_SECONDS, SUBMITTED, JobRef, NewJob, crossed, repetition
from rota.sched.model.planning import first_due
from rota.sched.model.retry_and_policy import to_columns
from rota.sched.store.common.calendars import with_calendars
from rota.sched.store.common.on_conflict import take_over
from rota.sched.store.common.submit import refusals
from rota.sched.store.common.upsert import upsert
from rota.sched.store.sql import gap_locks
from rota.sched.store.sql import tables as t
from rota.sched.store.sql.access import allowed
from rota.sched.store.sql.by_primary_key import MOST_KEYS, Delete, insert_missing, locking, portions
from rota.sched.store.sql.drivers import MYSQL
from rota.sched.store.sql.find_job import keeping_keys
from rota.sched.store.sql.handlers import add_queues, add_queues_apart
from rota.sched.store.sql.large_args import check_packet
from rota.sched.store.sql.on_conflict import guard_of, key_of
from rota.sched.store.transaction import Queries, Query, apart, transaction
from rota.sched.timing.schedule import Once, Schedule
lazy from rota.sched.model.deadlines import new_watch
lazy from rota.sched.store.common.watches import add_watches
lazy from rota.sched.store.sql.base import Base


@transaction()
def submit(
    store: Base, jobs: Sequence[NewJob], *, repeated: bool = False, own_transaction: bool = True
) -> Queries[list[JobRef | Refused]]:
    yield from check_packet(store.dialect, (job.args for job in jobs))
    jobs = yield from with_calendars(store, jobs)
    borrowed = not own_transaction and store.dialect in MYSQL
    if borrowed or any(job.name for job in jobs):
        yield from reserve_keys(store, jobs)
    if all(job.on_conflict == "refuse" for job in jobs):
        return (yield from _submit(store, jobs, repeated=repeated, borrowed=borrowed))
    answers: list[JobRef | Refused] = []
    for job in jobs:  # one by one, because a job can replace an earlier one of the batch
        answers += [(yield from _take_key(store, job, repeated=repeated, borrowed=borrowed))]
    return answers


def reserve_keys(store: Base, jobs: Sequence[NewJob]) -> Queries[None]:
    """Locks the job keys of jobs, and the names of schedules.

    A missing key gets a row that counts as expired, so that there is a row to lock (see `gap_locks.py`). SQLite needs
    no locks, because it has only one writer.

    The lock on a name makes the second of two concurrent callers find the job of the first.
    """
    if store.dialect in MYSQL:
        names = {t.key_id(job.name, "names of schedules") for job in jobs if job.name}
        if ids := names | _key_ids(jobs):
            yield from insert_missing(t.key, [{"id": each} for each in sorted(ids)])


def _key_ids(jobs: Sequence[NewJob]) -> set[str]:
    """The ids of the job keys of jobs, and of their guards."""
    return {each for job in jobs if (key := key_of(job)) for each in (key, guard_of(job) if job.tenant else key)}


def _take_key(store: Base, job: NewJob, *, repeated: bool, borrowed: bool) -> Queries[JobRef | Refused]:
    """Stores a job as its `on_conflict` says. Tries again if another submit has just stored a job with the same key."""
    if refused := (yield from refusals(store, [job])):  # before it replaces anything
        return refused[0]
    latest = gap_locks.latest(store) if borrowed else store
    while True:
        if _upserts(job):
            find = _named([job])  # a caller's snapshot may be old, but only it has the caller's own jobs
            seen = [(yield from find.queries()), (apart(store, find) if borrowed else None) or {}]
            named = [job_id for each in seen for (_, its), (job_id, *_) in each.items() if its == job.tenant]
            add = partial(_submit, store, repeated=False, borrowed=borrowed)
            taken = yield from upsert(latest, job, named, add, repeated=repeated)
        else:
            taken = yield from take_over(latest, job, repeated=repeated)
        if isinstance(taken, JobRef):
            return taken
        (answer,) = yield from _submit(store, [taken], repeated=repeated, borrowed=borrowed)
        if job.on_conflict == "refuse" or (isinstance(answer, JobRef) and answer.id == job.id):
            return answer
        if isinstance(answer, Refused) and answer.args == crossed(job).args:  # no further try would free it
            return answer


def _upserts(job: NewJob) -> bool:
    return job.name is not None and job.on_conflict == "replace"


def _submit(store: Base, jobs: Sequence[NewJob], *, repeated: bool, borrowed: bool) -> Queries[list[JobRef | Refused]]:
    """Stores jobs. `borrowed` means that the transaction is the caller's, in MariaDB or MySQL (see `gap_locks.py`)."""
    now = yield from store.now()
    answers: dict[int, JobRef | Refused] = dict((yield from refusals(store, jobs)))
    keys, guards = yield from _known_keys(jobs, now)
    named, with_tenant = yield from _known_names(store, jobs, borrowed=borrowed)
    with_tenant |= yield from _used_with_tenant(jobs, keys, guards, now)
    # In a caller's transaction, skip the search for ids that are already stored: a caller submits each id only once.
    # Under SERIALIZABLE, the search would lock the gap in which all new jobs arrive.
    ids = set() if borrowed else (yield from _stored(jobs, repeated=repeated))
    new: list[dict[str, Any]] = []
    for n, job in enumerate(jobs):
        if n in answers:
            continue
        key = key_of(job)
        taken = keys.get(key or "") or named.get((job.name, job.tenant))
        if taken is None and job.id not in ids:
            shared = job.name or (key and guard_of(job))
            if shared and with_tenant.setdefault(shared, bool(job.tenant)) != bool(job.tenant):
                answers[n] = crossed(job)
                continue
            answers[n] = JobRef(job.id, duplicate=False)
            new.append(job_row(job, now))
            ids.add(job.id)
            if key is not None:
                keys[key] = (job.id, job.request, None)
            if job.name is not None:
                named[job.name, job.tenant] = (job.id, job.request, job.submitter)
            continue
        known, request, other = taken or (job.id, None, None)
        cancelled = (yield from _cancelled(known, job)) if key in keys and known != job.id else None
        foreign = job.name is not None and other != job.submitter and not (yield from _may_change(known, job, new))
        answers[n] = repetition(job, known, request, cancelled, foreign)
    queues = {row["queue"] for row in new}
    if not (borrowed and (yield from add_queues_apart(store, queues))):
        yield from add_queues(store, queues)
    if new:
        yield from insert_jobs(store, new)
    yield from _remember(jobs, {row["id"] for row in new}, guards, now)
    return [answers[n] for n in range(len(jobs))]


def _known_names(
    store: Base, jobs: Sequence[NewJob], *, borrowed: bool
) -> Queries[tuple[dict[Any, Any], dict[Any, bool]]]:
    """The result of `_named`, and for each name in use, whether its jobs have a tenant."""
    named = yield from _named(jobs).queries()
    if borrowed and any(job.name and (job.name, job.tenant) not in named for job in jobs):
        named |= apart(store, _named(jobs)) or {}
    with_tenant = {name: tenant is not None for name, tenant in named}
    for job in filter(_upserts, jobs):  # an upsert has found its name free
        named.pop((job.name, job.tenant), None)
    return named, with_tenant


def _known_keys(jobs: Sequence[NewJob], now: str) -> Queries[tuple[dict[str, Any], set[str]]]:
    """Finds the jobs that already use the keys of new ones, as (job id, request, None), and the ids of guards.

    Deletes expired keys.
    """
    by_key: dict[str, Any] = {}
    guards: set[str] = set()
    for some in portions(_key_ids(jobs)):
        rows = yield Query(locking(sa.select(t.key).where(t.key.c.id.in_(some)), t.key))
        guards |= {row.id for row in rows if row.until and not row.job_id}
        by_key |= {row.id: (row.job_id, row.request, None) for row in (yield from _taken(rows, now))}
        if expired := [row.id for row in rows if row.id not in by_key and row.id not in guards]:
            yield Query(Delete(t.key).where(t.key.c.id.in_(expired)))
    return by_key, guards


def _taken(rows: Sequence[Any], now: str) -> Queries[list[Any]]:
    """Those rows of the table `key` whose job still has its key."""
    alive = yield from keeping_keys([row.job_id for row in rows if row.until < now and row.job_id], now)
    return [row for row in rows if row.job_id and (row.until >= now or row.job_id in alive)]


def _used_with_tenant(
    jobs: Sequence[NewJob], keys: Collection[str], guards: set[str], now: str
) -> Queries[dict[str, bool]]:
    """By the id of its guard, whether a key is in use with a tenant or without one. It has the keys that could be crossed."""
    found = {key: False for key in keys if not t.tenant_in(key)}
    for guard in sorted(guards & {key_of(job) for job in jobs}):
        rows = yield Query(locking(sa.select(t.key).where(t.of_tenants(t.key, guard)), t.key))
        for n in range(0, len(rows), MOST_KEYS):
            found |= {guard: True} if guard not in found and (yield from _taken(rows[n : n + MOST_KEYS], now)) else {}
    return found


def _remember(jobs: Sequence[NewJob], new: set[str], guards: set[str], now: str) -> Queries[None]:
    """Stores the job keys of new jobs, and their guards. `guards` has the ids of the stored guards."""
    until, rows = shifted(now, KEY_SECONDS), {}
    for job in jobs:
        if job.id in new and (key := key_of(job)):
            rows[key] = {"id": key, "job_id": job.id, "request": job.request, "until": until}
            if job.tenant:
                rows[guard_of(job)] = {"id": guard_of(job), "job_id": "", "request": "", "until": until}
    for some in portions(guards & rows.keys()):
        yield Query(Delete(t.key).where(t.key.c.id.in_(some)))
    if rows:
        yield Query(sa.insert(t.key), [rows[key] for key in sorted(rows)])


def _cancelled(job_id: str, job: NewJob) -> Queries[str | None]:
    """Returns a text that says who has cancelled a job, why and when. None if it was not cancelled.

    Cancelling a schedule leaves a cancelled row in `run` without a `claimed_at`. That distinguishes it from a schedule
    of which only one run was cancelled.
    """
    if (yield Query(sa.select(t.job.c.id).where(t.job.c.id == job_id))):
        return None
    r = t.run.c
    whole = r.claimed_at.is_(None) if isinstance(job.when, Schedule) else sa.true()
    rows = yield Query(
        sa.select(r.reason, r.ended_at).where(r.job_id == job_id, r.state == "cancelled", whole).limit(1)
    )
    return next((f"{reason} ({ended_at})" for reason, ended_at in rows), None)


def _may_change(job_id: str, job: NewJob, new: Sequence[dict[str, Any]]) -> Queries[bool]:
    """Whether the submitter of a new job may change the job that has its name, which is stored or among the `new` rows."""
    sender = None if job.submitter is None else Sender(job.submitter, ["change"])
    unstored = [SimpleNamespace(**row) for row in new if row["id"] == job_id]
    (row,) = unstored or (yield Query(sa.select(t.job).where(t.job.c.id == job_id)))
    return (yield from allowed(sender, row))


@transaction()
def _named(jobs: Sequence[NewJob]) -> Queries[dict[tuple[str | None, str | None], Any]]:
    """Finds the jobs that could keep new ones from their names, as (job id, request, submitter) by name and tenant."""
    j, named = t.job.c, [job for job in jobs if job.name]
    columns, rows = sa.select(j.name, j.tenant, j.id, j.request, j.submitter), []
    if names := [str(job.name) for job in named if not job.tenant]:
        rows += yield Query(columns.where(j.name.in_(names)))
    if names := sorted({str(job.name) for job in named if job.tenant}):
        rows += yield Query(
            columns.where(j.name.in_(names), j.name_scope.in_({"", *(job.tenant or "" for job in named)}))
        )
    return {(name, tenant): tuple(rest) for name, tenant, *rest in rows}


def _stored(jobs: Sequence[NewJob], *, repeated: bool) -> Queries[set[str]]:
    """The ids of new jobs that an earlier try has stored."""
    ids = [job.id for job in jobs]
    stored = yield Query(sa.select(t.job.c.id).where(t.job.c.id.in_(ids)))
    claimed = (yield Query(sa.select(t.run.c.job_id).where(t.run.c.job_id.in_(ids)))) if repeated else []
    return {job_id for (job_id,) in [*stored, *claimed]}


def insert_jobs(store: Base, rows: list[dict[str, Any]]) -> Queries[None]:
    """Stores results of `job_row`, and the watches of those that have a deadline."""
    yield Query(sa.insert(t.job), rows)
    if timed := [row for row in rows if '"deadline"' in (row["policy"] or "")]:
        watches = (new_watch(row["id"], row["policy"], row["scheduled_for"], row["created_at"]) for row in timed)
        yield from add_watches(store, watches)


def job_row(job: NewJob, now: str) -> dict[str, Any]:
    """The row of a new job."""
    row = {
        **dict.fromkeys(column.name for column in t.job.c),
        **{name: getattr(job, name) for name in ("id", "name", *SUBMITTED)},
        **to_columns(job.policy.to_json() if job.policy else None),
        "request": job.request if job.name is not None else None,
        "name_scope": None if job.name is None else job.tenant or "",
        "created_at": now,
        "paused": False,
        "version": 1,
    }
    row["urgency"] = t.urgency_of(row)
    if isinstance(job.when, Once):
        tick = rfc3339(job.when.at) if job.when.at else shifted(now, job.when.after or 0.0)
        start = None if job.waits_for else max(tick, now)
        return row | {"is_schedule": False, "scheduled_for": tick, "next_run_at": start, "waits_for": job.waits_for}
    schedule = job.when.anchored(at := datetime.fromisoformat(now))
    first, due, mark = first_due(schedule, job.id, at)
    return row | {
        "is_schedule": True,
        "missed": 0,
        "schedule": t.json_text(schedule.to_json()),
        "scheduled_for": rfc3339(first),
        "next_run_at": max(rfc3339(due), now),
        "runs_left": job.when.max_runs,
        "calendar": schedule.calendar,
        "zone_data": mark,
    }
