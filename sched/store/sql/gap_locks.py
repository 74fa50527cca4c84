"""Submits and changes in a caller's transaction in MariaDB or MySQL, whose default isolation is REPEATABLE READ.

At that level, a plain read sees an old snapshot, and a locking read of a missing row or a range also locks the gaps
around it. Those locks would stall other jobs, and cause deadlocks between unrelated callers. So these functions insert
placeholder rows first. A locking read then finds a row, or covers only the range between two placeholders. No other
transaction ever sees a placeholder of a job or run.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, cast

import sqlalchemy as sa
from rota.sched.base.ids import RunKey
from rota.sched.model.edits import Cancel, Cancelled
from rota.sched.store.pauses import split_state
from rota.sched.store.sql import tables as t
from rota.sched.store.sql.by_primary_key import insert_missing, locking
from rota.sched.store.sql.changes import cancel_job, cancel_runs
from rota.sched.store.sql.handlers import add_queues_apart
from rota.sched.store.sql.limits import read_and_lock
from rota.sched.store.sql.pauses import write_pauses
from rota.sched.store.sql.start_signals import unbegun
from rota.sched.store.transaction import Queries, Query
lazy from rota.sched.model.access import Sender
lazy from rota.sched.model.job import NewJob
lazy from rota.sched.model.limits import StoredLimit
lazy from rota.sched.store.common.changes import StoredJob
lazy from rota.sched.store.common.changes.statements import Target
lazy from rota.sched.store.sql.base import Base

_FIRST, _LAST = "0", "z"
"""The `scheduled_for` of the two placeholder runs. They sort before and after all real times, which are text."""


def latest(store: Base) -> Base:
    """Wraps the store, so that its statements read the latest state of a job, and keep the job locked until the commit."""
    return cast("Base", _Latest(store))


@dataclass(frozen=True)
class _Latest:
    wrapped: Base

    def __getattr__(self, name: str) -> Any:
        return getattr(self.wrapped, name)

    def lock_job(self, job_id: str, sender: Sender | None) -> Queries[StoredJob | None]:
        if not (yield from _lock_job(job_id)):
            return None
        row = yield from self.wrapped.lock_job(job_id, sender)
        return row and row._replace(live=len((yield from _live_ticks(job_id))))

    def redefine(self, job_id: str, columns: Mapping[str, Any]) -> Queries[None]:
        yield from add_queues_apart(self.wrapped, {columns["queue"]})
        yield from self.wrapped.redefine(job_id, columns)

    # A change of limits holds `lock_limits`, for which schedulers wait in any case. So it may lock gaps.

    @staticmethod
    def known_limits() -> Queries[dict[str, StoredLimit]]:
        return read_and_lock(None)

    named_limits = staticmethod(read_and_lock)

    def write_limits(self, limits: Mapping[str, StoredLimit]) -> Queries[None]:
        """Always writes the pauses, because the snapshot does not show whether they change."""
        yield from self.wrapped.write_limits(limits)
        yield from write_pauses(
            self.wrapped, "limit", {name: split_state(new.state)[1] for name, new in limits.items()}
        )

    def note_replaced(self, job_id: str, replacement: str) -> Queries[None]:
        yield from insert_missing(t.replaced_job, [{"job_id": job_id}])
        yield from self.wrapped.note_replaced(job_id, replacement)

    def note_runner(self, job: NewJob, runner: str) -> Queries[None]:
        yield from insert_missing(t.key_runner, [{"id": t.runner_id(job)}])
        yield from self.wrapped.note_runner(job, runner)

    def runner(self, job: NewJob) -> Queries[str | None]:
        yield from insert_missing(t.key_runner, [{"id": (id_ := t.runner_id(job))}])
        if (job_id := (yield from self.wrapped.runner(job))) is None:
            yield Query(sa.delete(t.key_runner).where(t.key_runner.c.id == id_))
        return job_id

    @staticmethod
    def is_there(job_id: str) -> Queries[bool]:
        """Whether the job has a live or dead run. Callers first cancel the job, which deletes its row in `job`."""
        return any(ended_at is None or state == "dead" for _, ended_at, state in (yield from _lock_runs(job_id)))

    @staticmethod
    def has_future(job_id: str) -> Queries[bool]:
        return (yield from _lock_job(job_id)) or bool((yield from _live_ticks(job_id)))

    @staticmethod
    def lock_idle(targets: Sequence[Target]) -> Queries[set[Target]]:  # noqa: ARG004 - the signature of the store
        """Finds none, because only `cancel` locks no gap."""
        yield from ()
        return set()

    def lock_pending(self, job_id: str) -> Queries[list[str]]:
        """Also changes the live runs and changes them back, because a snapshot shows the latest state of its own writes."""
        for tick in (yield from _live_ticks(job_id)):
            for step in (1, -1):
                run = sa.update(t.run).filter_by(job_id=job_id, scheduled_for=tick)
                yield Query(run.values(attempt=t.run.c.attempt + step))
        return (yield from self.wrapped.lock_pending(job_id))

    def lock_unbegun(self, job_id: str) -> Queries[Any]:
        keys = [RunKey(job_id, tick) for tick in (yield from _live_ticks(job_id))]
        return unbegun((yield from self.wrapped.runs_of(keys)).values())

    def cancel(self, job_id: str, tick: str | None, change: Cancel) -> Queries[Cancelled]:
        now = yield from self.wrapped.now()
        job = (
            tick is None
            and (yield from _lock_job(job_id))
            and (yield from cancel_job(self.wrapped, job_id, change.why, now))
        )
        counts = [(0, 0, 0)]
        for each in (yield from _live_ticks(job_id)):
            if tick in {None, each}:
                counts += [
                    (yield from cancel_runs(self.wrapped, job_id, change.why, now, each, running=change.running))
                ]
        runs, asked, running = map(sum, zip(*counts, strict=True))
        return Cancelled(job, runs, asked, running)


def _lock_job(job_id: str) -> Queries[bool]:
    """Locks the row of a job. Returns whether it exists."""
    yield from insert_missing(t.job, [{"id": job_id}])
    return not (yield Query(sa.delete(t.job).where(t.job.c.id == job_id, t.job.c.created_at == "")))


def _live_ticks(job_id: str) -> Queries[list[str]]:
    """Locks the runs of a job. Returns the ticks of the live ones."""
    return [tick for tick, ended_at, _ in (yield from _lock_runs(job_id)) if ended_at is None]


def _lock_runs(job_id: str) -> Queries[list[Any]]:
    """Locks the runs of a job. Returns the tick, the time of the end, and the state of each."""
    r = t.run.c
    yield from insert_missing(t.run, [{"job_id": job_id, "scheduled_for": each} for each in (_FIRST, _LAST)])
    between = sa.select(r.scheduled_for, r.ended_at, r.state).where(
        r.job_id == job_id, r.scheduled_for > _FIRST, r.scheduled_for < _LAST
    )
    rows = yield Query(locking(between, t.run))
    for each in (_FIRST, _LAST):
        yield Query(sa.delete(t.run).where(r.job_id == job_id, r.scheduled_for == each))
    return list(rows)
