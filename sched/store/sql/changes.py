"""Users' changes to jobs, runs and queues in the SQL store (`sched/store/common/changes`)."""

import json
from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Any

import sqlalchemy as sa
from rota.sched.base.durations import rfc3339, shifted
from rota.sched.base.ids import RunKey
from rota.sched.model.edits import Cancel, Cancelled
from rota.sched.model.job import FORMER_SECONDS
from rota.sched.model.retry_and_policy import from_columns, to_columns
from rota.sched.model.run import claimed, never_ran
from rota.sched.model.states import is_pending
from rota.sched.store.common.changes import Paused, StoredJob
from rota.sched.store.pauses import StoredPause, flagged_by
from rota.sched.store.sql import pauses
from rota.sched.store.sql import tables as t
from rota.sched.store.sql.access import allowed
from rota.sched.store.sql.by_primary_key import KEYS, Delete, in_portions, locking, portions
from rota.sched.store.sql.handlers import add_queues
from rota.sched.store.sql.large_args import check_packet
from rota.sched.store.transaction import Queries, Query
lazy from rota.sched.model.access import Sender
lazy from rota.sched.store.common.changes.statements import Target
lazy from rota.sched.store.sql.base import Base

_j, _r = t.job.c, t.run.c
_LOCK_JOBS = locking(sa.select(t.job).where(_j.id.in_(KEYS)), t.job)
_LOCK_IDLE = locking(sa.select(_j.id).where(_j.id.in_(KEYS)), t.job, skip_locked=True)
_WITH_RUNS = sa.select(_r.job_id).where(_r.job_id.in_(KEYS), _r.ended_at.is_(None))


def cancel(store: Base, job_id: str, tick: str | None, change: Cancel) -> Queries[Cancelled]:
    now = yield from store.now()
    job = tick is None and (yield from cancel_job(store, job_id, change.why, now))
    runs, asked, running = yield from cancel_runs(store, job_id, change.why, now, tick, running=change.running)
    return Cancelled(job, runs, asked, running)


def cancel_job(store: Base, job_id: str, why: str, now: str) -> Queries[bool]:
    """Deletes a job's row, so that it gets no further runs. Returns whether the row existed."""
    rows = yield Query(sa.select(t.job).where(t.job.c.id == job_id).with_for_update())
    yield from _cancel_locked(store, rows, why, now)
    return bool(rows)


def _cancel_locked(store: Base, jobs: Sequence[Any], why: str, now: str) -> Queries[None]:
    if jobs:
        yield from end_jobs([job.id for job in jobs], now)
        runs = [never_ran(job, "cancelled", why, now) for job in jobs]
        yield from store.after_ends([run for run in (yield from store.add(runs)) if run.order_key is not None])
        yield from store.add_clean_ups([run for run, job in zip(runs, jobs, strict=True) if not job.is_schedule])


def lock_idle(store: Base, targets: Sequence[Target]) -> Queries[set[Target]]:
    ids = [job for job, tick in targets if tick is None]
    jobs = {*(yield from in_portions(_LOCK_IDLE, ids))} - {*(yield from in_portions(_WITH_RUNS, ids))}
    runs, _ = yield from store.free_runs_of([RunKey(job, tick) for job, tick in targets if tick], whole=False)
    idle = (key for key, run in runs.items() if run.live and is_pending(run.live_state))
    return {*((job, None) for (job,) in jobs), *idle}


def end_idle(store: Base, targets: Sequence[Target], why: str) -> Queries[None]:
    now = yield from store.now()
    for ids in portions(job for job, tick in targets if tick is None):
        yield from _cancel_locked(store, (yield Query(_LOCK_JOBS, {"keys": ids})), why, now)
    runs = yield from store.runs_of([RunKey(job, tick) for job, tick in targets if tick])
    yield from store.write(run.cancelled(why, now, running=False) for run in runs.values())


def _keep_ended(ids: Sequence[str], now: str) -> Queries[None]:
    """Stores the schedules among these jobs, so that lists can still show them."""
    j, names = t.job.c, ("job_id", "name", "tenant", "queue", "handler", "schedule")
    known = sa.exists().where(t.ended_schedule.c.job_id == j.id)
    found = yield Query(sa.select(j.id, *(j[name] for name in names[1:])).where(j.id.in_(ids), j.is_schedule, ~known))
    if rows := [dict(zip(names, row, strict=True), ended_at=now) for row in found]:
        yield Query(sa.insert(t.ended_schedule), rows)


def end_jobs(ids: Sequence[str], now: str) -> Queries[None]:
    """Deletes jobs. Keeps their names, so that people can still find them."""
    yield from _keep_ended(ids, now)
    j, until = t.job.c, shifted(now, FORMER_SECONDS)
    named = yield Query(sa.select(j.name, j.tenant, j.id).where(j.id.in_(ids), j.name.is_not(None)))
    yield Query(Delete(t.job).where(j.id.in_(ids)))
    rows = [{"id": t.former_id(name, tenant), "job_id": id_, "until": until} for name, tenant, id_ in named]
    if rows:
        yield Query(Delete(t.former_name).where(t.former_name.c.id.in_([row["id"] for row in rows])))
        yield Query(sa.insert(t.former_name), rows)


def cancel_runs(  # noqa: PLR0913 - a cancel, and its time
    store: Base, job_id: str, why: str, now: str, tick: str | None = None, *, running: bool
) -> Queries[tuple[int, int, int]]:
    """Cancels live runs of a job. Returns the numbers of ended runs, of stop requests, and of runs that are still running."""
    which = [] if tick is None else [t.run.c.scheduled_for == tick]
    runs = yield from store.lock_runs(t.run.c.ended_at.is_(None), *which, job=job_id)
    after = [run.cancelled(why, now, running=running) for run in runs]
    yield from store.write(run for run, old in zip(after, runs, strict=True) if run != old)
    busy = sum(run.live for run in after)
    return len(runs) - busy, busy if running else 0, busy


def hasten(store: Base, job_id: str, begun: Mapping[str, str | None]) -> Queries[list[str]]:
    runs = yield from store.lock_runs(t.run.c.scheduled_for.in_(list(begun)), job=job_id)
    runs = [run for run in runs if run.state == "retrying" and run.begun_at == begun[run.scheduled_for]]
    now = yield from store.now()
    yield from store.write(run.hastened(now) for run in runs)
    return [run.scheduled_for for run in runs]


def lock_job(store: Base, job_id: str, sender: Sender | None) -> Queries[StoredJob | None]:
    rows = yield Query(sa.select(t.job).where(t.job.c.id == job_id).with_for_update())
    if not rows or not (yield from allowed(sender, rows[0])):
        return None
    row: Any = rows[0]
    now = yield from store.now()
    states = yield Query(sa.select(t.run.c.state).where(t.run.c.job_id == job_id, t.run.c.ended_at.is_(None)))
    values = {name: getattr(row, name) for name in StoredJob._fields if name in t.job.c}
    if row.paused:
        pause = yield from pauses.lock_stored("job", job_id)
        values |= {"paused_by": pause.by, "paused_reason": pause.reason}
    values["policy"] = from_columns(row)
    for name in ("args", "schedule", "policy", "changes"):
        values[name] = json.loads(values[name] or "null")
    for name in ("created_at", "scheduled_for", "next_run_at"):
        values[name] = values[name] and datetime.fromisoformat(values[name])
    values["changes"] = values["changes"] or []
    values["ahead"] = [*map(datetime.fromisoformat, json.loads(row.ahead or "[]"))]
    return StoredJob(datetime.fromisoformat(now), live=len(states), **values)


def redefine(store: Base, job_id: str, columns: Mapping[str, Any]) -> Queries[None]:
    yield from check_packet(store.dialect, [columns["args"]])
    yield from add_queues(store, {columns["queue"]})
    now = yield from store.now()
    ((queue, paused),) = yield Query(sa.select(_j.queue, _j.paused).where(_j.id == job_id).with_for_update())
    if paused and (yield from pauses.lock_stored("job", job_id)).by is None:
        paused = False
        yield from pauses.delete_pauses("job", [job_id])
    due = rfc3339(columns["next_run_at"])
    changed = {
        **columns,
        "schedule": t.json_text(columns["schedule"]),
        "calendar": (columns["schedule"] or {}).get("calendar"),
        **to_columns(columns["policy"]),
        "scheduled_for": rfc3339(columns["scheduled_for"]),
        "next_run_at": sa.case((_j.next_run_at.is_not(None), due if queue == columns["queue"] else max(due, now))),
        "paused": paused,
        "waits_for": sa.func.nullif(_j.waits_for, "limit"),
        "urgency": t.urgency_of(columns),
    }
    yield Query(sa.update(t.job).where(t.job.c.id == job_id).values(changed))
    # An earlier edit may have skipped a tick that is to come after all. Its row would take the place of the run's.
    early = (_r.job_id == job_id, _r.state == "skipped", _r.scheduled_for >= changed["scheduled_for"])
    for (tick,) in (yield Query(sa.select(_r.scheduled_for).where(*early))):
        yield Query(Delete(t.run).where(_r.job_id == job_id, _r.scheduled_for == tick))


def add_run(store: Base, job_id: str, at: datetime) -> Queries[None]:
    ((row,), tick) = (yield Query(sa.select(t.job).where(t.job.c.id == job_id).with_for_update())), rfc3339(at)
    yield from store.add([claimed(row, tick, tick, tick)._replace(ready_at=tick)])


def note(job_id: str, entry: Mapping[str, Any], kept: int) -> Queries[None]:
    ((known,),) = yield Query(sa.select(t.job.c.changes).where(t.job.c.id == job_id).with_for_update())
    changes = json.dumps([*json.loads(known or "[]"), entry][-kept:], ensure_ascii=False)
    yield Query(sa.update(t.job).where(t.job.c.id == job_id).values(changes=changes))


def wake(job_id: str, *, at_once: bool) -> Queries[None]:  # noqa: ARG001 - other stores need them
    """Does nothing: schedulers look for due jobs at least once a second."""
    yield from ()


def lock_pause(store: Base, name: str, *, queue: bool) -> Queries[tuple[datetime, Paused] | None]:
    table, key = (t.queue, t.queue.c.queue) if queue else (t.job, t.job.c.id)
    rows = yield Query(sa.select(table.c.paused).where(key == name).with_for_update())
    if not rows:
        return None
    ((paused,),) = rows
    pause = (yield from pauses.lock_stored(*flagged_by(name, queue=queue))) if paused else StoredPause()
    return (yield from store.clock()), Paused(paused, pause.by, pause.at, pause.reason)


def write_pause(store: Base, name: str, state: Paused, *, queue: bool) -> Queries[None]:
    if queue:
        yield Query(sa.update(t.queue).where(t.queue.c.queue == name).values(paused=state.paused))
        return
    yield Query(sa.update(t.job).where(_j.id == name).values(paused=state.paused, members_paused=None))
    yield from pauses.write_pauses(store, "job", {name: StoredPause(*state[1:]) if state.paused else None})
    if not state.paused:
        late, now = t.job.c.next_run_at, (yield from store.now())
        yield Query(sa.update(t.job).where(_j.id == name, late < now).values(next_run_at=now))
