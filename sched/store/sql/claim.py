"""A scheduler's claims in the SQL store: one-off jobs that are due, and *ready* runs.

A run is ready if it needs a new message, for example after a redrive, and its `ready_at` has come.
"""

from collections.abc import Callable, Collection, Sequence
from datetime import datetime
from functools import lru_cache
from operator import attrgetter
from typing import Any

import sqlalchemy as sa
from rota.sched.base.chance import CHANCE
from rota.sched.base.durations import seconds_between
from rota.sched.base.ids import NAME, RunKey
from rota.sched.base.sizes import LARGE, LEFT_OUT_JSON, up_to_few
from rota.sched.model.run import Run, claimed
from rota.sched.store.common.limits.declarations import catch_up
from rota.sched.store.sql import tables as t
from rota.sched.store.sql.admission import FREE_SCHEDULES, GOING, next_starts
from rota.sched.store.sql.by_primary_key import KEYS, Delete, in_portions
from rota.sched.store.sql.large_args import args_of, brief
from rota.sched.store.sql.limits import hold
from rota.sched.store.sql.order import give_turns
from rota.sched.store.transaction import Query, Steps, transaction
from rota.sched.store.values import Claimed
lazy from rota.sched.store.sql.base import Base

POLL_SECONDS = 1.0
"""The longest pause between two claims of a scheduler."""

_j, _r = t.job.c, t.run.c
_NOW: Any = sa.bindparam("now")
_LIMIT: Any = sa.bindparam("limit")
_QUEUE: Any = sa.bindparam("queue")
# Do not write `.is_(False)`: MariaDB uses no index for it.
DUE = sa.select(t.job).where(~_j.paused, _j.waits_for.is_(None), _j.next_run_at <= _NOW)
DUE = DUE.order_by(_j.next_run_at).limit(_LIMIT)
"""The first `limit` jobs and schedules that are due `now`."""
_DUE_JOBS = DUE.where(_j.queue == _QUEUE, ~_j.is_schedule).with_for_update(skip_locked=True)
_DUE_JOBS = _DUE_JOBS.with_only_columns(*brief(t.job.c))
_READY = sa.select(*brief(t.RUN)).where(_r.queue == _QUEUE, _r.ready_at <= _NOW).order_by(_r.ready_at).limit(_LIMIT)
_READY = _READY.with_for_update(skip_locked=True)
_CLAIMED = Delete(t.job).where(_j.id.in_(KEYS))


@lru_cache(maxsize=100)
def _next_due(queues: tuple[str, ...]) -> sa.CompoundSelect[Any]:
    """The statement that reads when the next job, schedule and ready run of each queue is due."""
    parts = []
    for queue in queues:
        mine = (_j.queue == queue, ~_j.paused, _j.waits_for.is_(None))
        for kind, column, where in (
            ("job", _j.next_run_at, (*mine, ~_j.is_schedule)),
            ("schedule", _j.next_run_at, (*mine, _j.is_schedule)),
            ("run", _r.ready_at, (_r.queue == queue, _r.ready_at.is_not(None))),
        ):
            parts.append(sa.select(sa.literal(kind), sa.literal(queue), sa.func.min(column)).where(*where))
    return sa.union_all(*parts)


@transaction()
def claim(store: Base, member: int, closed: Collection[str], limit: int) -> Steps[Claimed]:
    renewing = yield from catch_up(store)
    yield from store.check_live(member)
    store.closed = closed
    now = yield from store.now()
    notes_s = yield from give_turns(store, now)
    caps = dict((yield Query(GOING)))
    queues = [name for name in caps if name not in closed and NAME.fullmatch(name)]
    next_due = yield from _due_times(queues)
    due = {queue for (_, queue), at in next_due.items() if at <= now}
    runs: list[Run] = []
    new: set[RunKey] = set()
    for queue in CHANCE.sample(sorted(due), len(due)):  # no queue always comes first
        share = max(16, limit // len(due))
        jobs = yield from _claim_jobs(store, queue, now, min(share, limit - len(runs)))
        new.update(run.key for run in jobs)
        runs += jobs
        ready = yield from _claim_runs(queue, now, min(share, limit - len(runs)))
        runs += ready
        if any(len(run.args) > LARGE for run in (*jobs, *ready)):
            break
    claims = len(runs)
    runs = yield from store.dispatch((yield from hold(store, runs, new)), member, now)
    turns = yield from next_starts(store, datetime.fromisoformat(now), limit)
    firing = any(kind == "schedule" and at <= now for (kind, _), at in next_due.items())
    firing = firing or bool(turns.take) or bool((yield Query(FREE_SCHEDULES.where(_j.queue.in_(queues)))))
    later = min((seconds_between(now, at) for at in next_due.values()), default=POLL_SECONDS)
    wait = 0.0 if claims or firing or renewing else min(POLL_SECONDS, turns.wait, notes_s, max(later, 0.02))
    return Claimed(sorted(run.to_dispatch() for run in runs), wait, firing or bool(turns.states), caps)


@transaction()
def next_due() -> Steps[str | None]:
    """The time when something is due next. Only for tests that move the store's clock."""
    return min((yield from _due_times([name for name, _ in (yield Query(GOING))])).values(), default=None)


def _due_times(queues: Sequence[str]) -> Steps[dict[tuple[str, str], str]]:
    found: dict[tuple[str, str], str] = {}
    for some in (tuple(queues[n : n + 100]) for n in range(0, len(queues), 100)):
        found |= {(kind, queue): at for kind, queue, at in (yield Query(_next_due(some))) if at is not None}
    return found


def _claim_jobs(store: Base, queue: str, now: str, limit: int) -> Steps[list[Run]]:
    rows = yield Query(_DUE_JOBS, {"queue": queue, "now": now, "limit": max(0, limit)})
    if not rows:
        return []
    runs = yield from _few_whole(rows, lambda row: claimed(row, row.scheduled_for, row.next_run_at, now), job=True)
    yield from in_portions(_CLAIMED, (run.job_id for run in runs))
    return (yield from store.add(runs))


def _claim_runs(queue: str, now: str, limit: int) -> Steps[list[Run]]:
    rows = yield Query(_READY, {"queue": queue, "now": now, "limit": max(0, limit)})
    return (yield from _few_whole(rows, Run._make))


def _few_whole(rows: Sequence[Any], make: Callable[[Any], Run], *, job: bool = False) -> Steps[list[Run]]:
    """Makes runs from the first rows, and reads the large arguments that the rows have left out.

    To bound the size of a claim, it stops after a few rows with large arguments.
    """
    runs = list(map(make, up_to_few(rows, attrgetter("args"))))
    for n in [n for n, run in enumerate(runs) if run.args == LEFT_OUT_JSON]:
        runs[n] = runs[n]._replace(args=(yield from args_of(rows[n], job=job)))
    return runs
