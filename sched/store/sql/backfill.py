"""Backfills in the SQL store (`sched/store/common/backfill.py`).

This store has one row for each tick, so the new run replaces an ended one.
"""

from collections.abc import Sequence

import sqlalchemy as sa
from rota.sched.base.ids import RunKey
from rota.sched.base.stored_words import SERIES, Skip
from rota.sched.model.attempts import ACTED_OUTSIDE, AFTER_COMMIT
from rota.sched.model.backfill import Fill, Recorded, rest_of_series
from rota.sched.model.limits.gates import gates
from rota.sched.model.planning import forbids_overlap
from rota.sched.model.retry_and_policy import with_nominal
from rota.sched.model.run import Run, claimed
from rota.sched.store.sql import tables as t
from rota.sched.store.sql.limits import limits_of
from rota.sched.store.sql.steps import clear_expiry
from rota.sched.store.transaction import Queries, Query, first_value
lazy from rota.sched.store.sql.base import Base
lazy from rota.sched.timing.schedule import Schedule

_r = t.run.c
_STATE = sa.case(
    ((_r.state == "discarded") & _r.errors.contains(f'"{AFTER_COMMIT}": true'), "succeeded"),
    ((_r.state == "discarded") & _r.errors.contains(f'"{ACTED_OUTSIDE}": true'), ACTED_OUTSIDE),
    else_=_r.state,
)
_RECORDED = sa.select(_r.scheduled_for, _STATE, _r.reason, sa.func.coalesce(_r.ended_at, _r.due_at), t.BACKFILLED)


def recorded(job_id: str, first: str, last: str, *, glance: bool) -> Queries[list[Recorded]]:  # noqa: ARG001 - ticks have an index
    mine = _RECORDED.where(_r.job_id == job_id)
    earlier = mine.where(_r.scheduled_for < first, _r.state == "skipped", _r.reason.contains(SERIES))
    rows = yield Query(earlier.order_by(_r.scheduled_for.desc()).limit(1))  # the schedule's lock keeps it in place
    rows += yield Query(mine.where(_r.scheduled_for.between(first, last)))
    return [Recorded(*row) for row in rows]


def kept_seconds() -> Queries[float | None]:
    return first_value(sa.select(t.store.c.keep_s))


def add_fills(store: Base, job_id: str, schedule: Schedule, fills: Sequence[Fill]) -> Queries[None]:
    (job,) = yield Query(sa.select(t.job).where(t.job.c.id == job_id))
    runs = [
        claimed(job, fill.tick, fill.due_at, fill.ready_at)._replace(
            ready_at=fill.ready_at, catchup=True, backfill=fill.backfill, policy=with_nominal(job.policy, fill.nominal)
        )
        for fill in fills
    ]
    # The runs get their limit group at once, because it also records that they must not overlap. That rule comes from
    # the schedule's `overlap` policy, and the schedule may have ended by the time that they are due.
    mine = gates((yield from limits_of(store, [job]))(job), runs[0], alone=forbids_overlap(job.schedule))
    replaced = yield from store.runs_of([run.key for run in runs])
    yield from store.replace_rows([run._replace(limit_group=mine) for run in runs])
    s = t.step.c
    if begun := [old.scheduled_for for old in replaced.values() if old.begun_at or old.lineage or old.backfill]:
        waits = (s.ended_at.is_(None), s.call_of.is_(None))
        yield Query(sa.delete(t.step).where(s.job_id == job_id, s.scheduled_for.in_(begun), *waits))
        with_calls = (s.job_id == job_id, s.scheduled_for.in_(begun), s.step_name.like(" %"))
        for (at,) in (yield Query(sa.select(s.scheduled_for).where(*with_calls).distinct())):
            yield from clear_expiry(RunKey(job_id, at))
    for old in replaced.values():
        yield from _move_series(store, schedule, old)


def _move_series(store: Base, schedule: Schedule, old: Run) -> Queries[None]:
    """Keeps the record of a series of skipped ticks, after a backfilled run has replaced its row.

    One row stands for the whole series. This stores the rest of the series under its first tick that has no row.
    """
    last = Skip.of(old.reason).last if old.state == "skipped" else None
    if last is None:
        return
    within = (_r.job_id == old.job_id, _r.scheduled_for.between(old.scheduled_for, last))
    taken = {tick for (tick,) in (yield Query(sa.select(_r.scheduled_for).where(*within)))}
    if rest := rest_of_series(schedule, old.scheduled_for, str(old.reason), taken):
        tick, reason = rest
        yield from store.add([old._replace(scheduled_for=tick, due_at=tick, reason=reason)])
