"""Housekeeping in the SQL store, and what it deletes: old history, expired keys and unused queues."""

from collections.abc import Sequence
from datetime import datetime
from typing import Any

import sqlalchemy as sa
from rota.sched.base.durations import count_text, shifted
from rota.sched.model.job import HISTORY_SECONDS, KEY_RECHECK_SECONDS
from rota.sched.store.common.late_lists import forget_late
from rota.sched.store.common.limits.pauses import forget_pause_of_all
from rota.sched.store.common.needs.waiters import forget_edges, settle_all
from rota.sched.store.common.recompute_cursors import sweep_all
from rota.sched.store.sql import mailboxes, run_starts, steps, streams
from rota.sched.store.sql import tables as t
from rota.sched.store.sql.by_primary_key import Delete, portions
from rota.sched.store.sql.clock_changes import follow_clock
from rota.sched.store.sql.events import drop_excess
from rota.sched.store.sql.find_job import keeping_keys
from rota.sched.store.sql.overdue import check_expected
from rota.sched.store.sql.pauses import forget_ended
from rota.sched.store.sql.receipts import tick_of
from rota.sched.store.sql.tables import LIVE_OR_DEAD
from rota.sched.store.transaction import Queries, Query, transaction
lazy from rota.sched.store.protocol import AsyncStoreConnection, DropQueues
lazy from rota.sched.store.sql.base import Base

SERVED_SECONDS = 7 * 86_400.0
"""A queue without jobs is kept this long after a worker last served it, or after its app has lost its handler."""
PORTION = 1000
"""The most ended runs that one transaction deletes."""
SHORTER_SECONDS = 150
"""The store reports a scheduler's shorter `history_keep` for this long after that scheduler's last round."""
NODE_SECONDS = 2 * 86_400.0
"""The row of a node is kept this long after its process has ended."""


async def run_housekeeping(
    store: Base, connection: AsyncStoreConnection, keep: float | None, drop: DropQueues
) -> list[str]:
    keep = await connection.run(_note_keep(store, keep))
    lines = [
        *await connection.run(follow_clock(store)),
        *await sweep_all(store, connection),
        *await connection.run(check_expected(store)),
        *await connection.run(drop_excess()),
    ]
    await connection.run(forget_pause_of_all(store))
    unused = await connection.run(_unused(store))
    gone = await connection.run(_forget_queues(store, await drop(unused))) if unused else []
    if gone:
        lines.append(f"deleted queues without jobs or workers: {', '.join(gone)}")
    ended, before = 0, await connection.run(_old_before(store, keep))
    if before and (await settle_all(store, connection)).locked:  # a job with `needs` still lacks an old outcome
        before = ""
    while gone_now := await connection.run(_forget(store, before)):
        ended += gone_now
    await forget_edges(store, connection)
    for forget in (
        mailboxes.forget(store),
        run_starts.forget(),
        steps.forget(store, keep),
        streams.forget(store, keep),
        forget_late(store, keep),
    ):
        while await connection.run(forget):
            pass
    return [*lines, f"deleted {count_text(ended, 'ended run')}"] if ended else lines


@transaction()
def _note_keep(store: Base, keep: float | None) -> Queries[float]:
    """Stores a scheduler's `history_keep`, unless a shorter one applies. Returns it, or the stored one if it is None."""
    now, s = (yield from store.now()), t.store.c
    ((stored, since),) = yield Query(sa.select(s.keep_s, s.keep_set_at).with_for_update())
    if keep is None:
        if stored is None:
            yield Query(sa.update(t.store).values(keep_s=HISTORY_SECONDS))
        return float(stored or HISTORY_SECONDS)
    if since is None or stored >= keep * 0.999 or not shifted(now, -SHORTER_SECONDS) <= since <= now:
        yield Query(sa.update(t.store).values(keep_s=keep, keep_set_at=now))
    return keep


@transaction(reads=True)
def _old_before(store: Base, keep: float) -> Queries[str]:
    """The oldest day of history to keep, as YYYY-MM-DD. Empty if history has no run from before that day."""
    before = shifted((yield from store.now()), -keep)[:10]
    return before if (yield Query(_ended_before(before).limit(1))) else ""


@transaction()
def _forget(store: Base, before: str) -> Queries[int]:
    """Deletes up to PORTION runs that ended before the day `before`, and returns their number.

    It also deletes expired keys, old nodes, and other rows that no job needs any more.
    """
    now, m = (yield from store.now()), t.member.c
    if gone := [(job_id, tick) for job_id, tick in (yield Query(_ended_before(before).limit(PORTION)))]:
        yield from store.forget(gone)
    yield from _forget_keys(now)
    yield from _forget_checkpoints()
    yield from _forget_schedules()
    yield from forget_ended()
    yield Query(sa.delete(t.latest_start).where(t.latest_start.c.matters < datetime.fromisoformat(now).timestamp()))
    # A replacement finds the clean-ups that it waits for through these rows.
    yield from _forget_with_jobs(t.replaced_job, ~_is_there(t.replaced_job.c.replacement))
    for table in (t.key_runner, t.former_key):
        yield from _forget_with_jobs(table)
    yield from _forget_with_jobs(t.former_name, t.former_name.c.until < now)
    yield Query(sa.delete(t.member).where(m.state != "live", m.ended_at < shifted(now, -NODE_SECONDS)))
    yield Query(sa.update(t.store).values(kept_at=now))
    return len(gone)


@transaction()
def _unused(store: Base) -> Queries[list[str]]:
    """The queues without jobs, runs and workers."""
    served = sa.select(t.served.c.queue).where(t.served.c.seen_at > shifted((yield from store.now()), -SERVED_SECONDS))
    live = sa.select(t.run.c.queue).where(LIVE_OR_DEAD)
    handlers = yield Query(
        sa.select(t.handler.c.app, t.handler.c.seen_at, t.handler.c.queue).order_by(t.handler.c.seen_at)
    )
    latest = {app: seen_at for app, seen_at, _ in handlers}
    declared = {queue for app, seen_at, queue in handlers if seen_at > shifted(latest[app], -SERVED_SECONDS)}
    used: list[Any] = [served, live, sa.select(t.job.c.queue), declared]
    idle = (~t.queue.c.paused, *(t.queue.c.queue.not_in(names) for names in used))
    return sorted(name for (name,) in (yield Query(sa.select(t.queue.c.queue).where(*idle))))


@transaction()
def _forget_queues(store: Base, names: Sequence[str]) -> Queries[list[str]]:
    gone = sorted({*names} & {*(yield from _unused(store).queries())})
    yield Query(Delete(t.queue).where(t.queue.c.queue.in_(gone)))
    return gone


def _ended_before(day: str) -> sa.Select[Any]:
    r = t.run.c
    return sa.select(r.job_id, r.scheduled_for).where(r.ended_at < day, r.state != "dead")


def _is_there(job: sa.ColumnElement[str]) -> sa.ColumnElement[bool]:
    return sa.exists().where(t.job.c.id == job) | sa.exists().where(t.run.c.job_id == job, LIVE_OR_DEAD)


def _forget_with_jobs(table: sa.Table, *where: sa.ColumnElement[bool]) -> Queries[None]:
    """Deletes the rows whose job is neither scheduled, nor alive or dead, nor in the line of an order key."""
    key, job = table.c[0], table.c.job_id
    gone = sa.select(key, job).where(~_is_there(job), ~sa.exists().where(t.order_place.c.job_id == job), *where)
    for each, job_id in (yield Query(gone)):
        yield Query(sa.delete(table).where(key == each, job == job_id, *where))


def _forget_keys(now: str) -> Queries[None]:
    """Deletes the keys that have expired, except those whose job still keeps its key."""
    k, old = t.key.c, shifted(now, -KEY_RECHECK_SECONDS)
    expired = yield Query(sa.select(k.id, k.job_id, k.request).where(k.until < old).with_for_update(skip_locked=True))
    runs = sa.select(t.run.c.job_id, t.run.c.scheduled_for).where(LIVE_OR_DEAD)
    for some in portions((key, job_id, tick_of(request)) for key, job_id, request in expired):
        jobs = [job_id for _, job_id, _ in some]
        there = {(job_id, None) for job_id in (yield from keeping_keys(jobs, now))}
        there |= set(map(tuple, (yield Query(runs.where(t.run.c.job_id.in_(jobs))))))  # for the receipts of runs
        kept = [key for key, *its in some if tuple(its) in there]
        for key in (key for key, job_id, _ in some if not job_id and not t.tenant_in(key)):  # it may be a guard
            kept += [key] if (yield Query(sa.select(k.id).where(t.of_tenants(t.key, key)).limit(1))) else []
        if kept:
            yield Query(sa.update(t.key).where(k.id.in_(kept)).values(until=now))
        if gone := [key for key, *_ in some if key not in kept]:
            yield Query(Delete(t.key).where(t.key.c.id.in_(gone)))


def _forget_schedules() -> Queries[None]:
    """Deletes the ended schedules that have no run left."""
    job = t.ended_schedule.c.job_id
    gone = yield Query(sa.select(job).where(~sa.exists().where(t.run.c.job_id == job)))
    for ids in portions(job_id for (job_id,) in gone):
        yield Query(Delete(t.ended_schedule).where(job.in_(ids)))


def _forget_checkpoints() -> Queries[None]:
    """Deletes the checkpoints of ended runs that neither a redrive nor a backfill can run again."""
    c, r = t.run_checkpoint.c, t.run.c
    run = sa.exists().where(r.job_id == c.job_id, r.scheduled_for == c.scheduled_for)
    gap = sa.exists().where(t.job.c.id == c.job_id) & ~run.where(r.state == "succeeded")
    for job_id, tick in (yield Query(sa.select(c.job_id, c.scheduled_for).where(~run.where(LIVE_OR_DEAD), ~gap))):
        yield Query(sa.delete(t.run_checkpoint).where(c.job_id == job_id, c.scheduled_for == tick))
