"""A scheduler's claims in the SQL store: one-off jobs that are due, and runs that are ready.

A run is ready if it needs a new message, for example after a redrive, and its `ready_at` has come.
"""

from collections import defaultdict
from collections.abc import Callable, Collection, Sequence
from datetime import datetime
from functools import lru_cache
from operator import attrgetter
from typing import Any

import sqlalchemy as sa
from rota.sched.base.durations import seconds_between
from rota.sched.base.ids import NAME, RunKey
from rota.sched.base.random_generator import CHANCE
from rota.sched.base.sizes import LARGE, LEFT_OUT_JSON, up_to_few
from rota.sched.model.run import Run, claimed
from rota.sched.model.urgent import Rooms, shares
from rota.sched.store.common.limits.declarations import catch_up
from rota.sched.store.common.urgent import due_lanes
from rota.sched.store.sql import tables as t
from rota.sched.store.sql.admission import FREE_SCHEDULES, GOING, next_starts
from rota.sched.store.sql.by_primary_key import KEYS, Delete, in_portions
from rota.sched.store.sql.large_args import args_of, brief
from rota.sched.store.sql.limits import hold
from rota.sched.store.sql.order import give_turns
from rota.sched.store.sql.urgent import ANY_URGENT
from rota.sched.store.transaction import Queries, Query, transaction
from rota.sched.store.values import Claimed
lazy from rota.sched.store.sql.base import Base

POLL_SECONDS = 1.0
"""The longest pause between two claims of a scheduler."""
BACKLOG_SECONDS = 0.25
"""The pause between two claims while a queue is at its cap, or urgent jobs wait for room in their lanes."""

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
_PLAIN_READY = _READY.where(_r.urgency.is_(None))
_PLAIN_JOBS = _DUE_JOBS.where(_j.urgency.is_(None))
_URGENT_JOBS = _DUE_JOBS.where(_j.urgency == sa.bindparam("priority"))
_URGENT_READY = _READY.where(_r.urgency == sa.bindparam("priority"))
_CLAIMED = Delete(t.job).where(_j.id.in_(KEYS))
_URGENT = "urgent", ""
"""The entry in the result of `_due_times` that says that the store has urgent jobs. It has no time."""


@lru_cache(maxsize=100)
def _next_due(queues: tuple[str, ...]) -> sa.CompoundSelect[Any]:
    """The statement that reads when the next job, schedule and ready run of each queue is due, and whether any is urgent."""
    parts: list[Any] = [*ANY_URGENT]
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
def claim(store: Base, node: int, closed: Collection[str], limit: int) -> Queries[Claimed]:
    renewing = yield from catch_up(store)
    yield from store.check_live(node)
    store.closed = closed
    now = yield from store.now()
    notes_s = yield from give_turns(store, now)
    caps = dict((yield Query(GOING)))
    queues = [name for name in caps if name not in closed and NAME.fullmatch(name)]
    next_due = yield from _due_times(queues)
    urgent = (yield from due_lanes(store)) if next_due.pop(_URGENT, None) is not None else defaultdict(dict)
    store.urgent_ticks = shares(urgent["ticks"], limit)
    due = {queue for (_, queue), at in next_due.items() if at <= now}
    runs, new = yield from _claim_urgent(store, urgent["jobs"], urgent["ready"], now, (limit + 1) // 2)
    for queue in CHANCE.sample(sorted(due), len(due)):  # no queue always comes first
        share = max(16, limit // len(due))
        jobs = yield from _claim_jobs(store, _PLAIN_JOBS, now, min(share, limit - len(runs)), queue=queue)
        new.update(run.key for run in jobs)
        runs += jobs
        ready = yield from _claim_runs(_PLAIN_READY, now, min(share, limit - len(runs)), queue=queue)
        runs += ready
        if any(len(run.args) > LARGE for run in (*jobs, *ready)):
            break
    claims = len(runs)
    runs = yield from store.dispatch((yield from hold(store, runs, new)), node, now)
    admission = yield from next_starts(store, datetime.fromisoformat(now), limit)
    firing = any(kind == "schedule" and at <= now for (kind, _), at in next_due.items())
    firing = firing or bool(admission.take) or bool((yield Query(FREE_SCHEDULES.where(_j.queue.in_(queues)))))
    firing = firing or any(urgent["ticks"].values())
    poll, soonest = BACKLOG_SECONDS if closed else POLL_SECONDS, BACKLOG_SECONDS if any(urgent.values()) else 0.02
    later = min((seconds_between(now, at) for at in next_due.values()), default=POLL_SECONDS)
    wait = 0.0 if claims or firing or renewing else min(poll, admission.wait, notes_s, max(later, soonest))
    return Claimed(sorted(run.to_dispatch() for run in runs), wait, firing or bool(admission.states), caps)


@transaction()
def next_due() -> Queries[str | None]:
    """The time when something is due next. Only for tests that move the store's clock."""
    found = yield from _due_times([name for name, _ in (yield Query(GOING))])
    return min(filter(None, found.values()), default=None)


def _due_times(queues: Sequence[str]) -> Queries[dict[tuple[str, str], str]]:
    found: dict[tuple[str, str], str] = {}
    for some in (tuple(queues[n : n + 100]) for n in range(0, len(queues) or 1, 100)):
        found |= {(kind, queue): at for kind, queue, at in (yield Query(_next_due(some))) if at is not None}
    return found


def _claim_urgent(
    store: Base, jobs: Rooms, ready: Rooms, now: str, most: int
) -> Queries[tuple[list[Run], set[RunKey]]]:
    """Returns the runs that it has taken from these urgent lanes, and the keys of the new ones."""
    runs: list[Run] = []
    for lane, room in shares(jobs, most).items():
        if not any(len(run.args) > LARGE for run in runs):
            runs += yield from _claim_jobs(store, _URGENT_JOBS, now, room, **lane._asdict())
    new = {run.key for run in runs}
    for lane, room in shares(ready, most - len(runs)).items():
        runs += yield from _claim_runs(_URGENT_READY, now, room, **lane._asdict())
    return runs, new


def _claim_jobs(store: Base, jobs: sa.Select[Any], now: str, limit: int, **lane: object) -> Queries[list[Run]]:
    rows = yield Query(jobs, {**lane, "now": now, "limit": max(0, limit)})
    if not rows:
        return []
    runs = yield from _few_whole(rows, lambda row: claimed(row, row.scheduled_for, row.next_run_at, now), job=True)
    yield from in_portions(_CLAIMED, (run.job_id for run in runs))
    return (yield from store.add(runs))


def _claim_runs(runs: sa.Select[Any], now: str, limit: int, **lane: object) -> Queries[list[Run]]:
    rows = yield Query(runs, {**lane, "now": now, "limit": max(0, limit)})
    return (yield from _few_whole(rows, Run._make))


def _few_whole(rows: Sequence[Any], make: Callable[[Any], Run], *, job: bool = False) -> Queries[list[Run]]:
    """Makes runs from the first rows, and reads the large arguments that the rows have left out.

    To bound the size of a claim, it stops after a few rows with large arguments.
    """
    runs = list(map(make, up_to_few(rows, attrgetter("args"))))
    for n in [n for n, run in enumerate(runs) if run.args == LEFT_OUT_JSON]:
        runs[n] = runs[n]._replace(args=(yield from args_of(rows[n], job=job)))
    return runs
