"""Turns the due ticks of schedules into runs in the SQL store. The rules are in `rota.sched.model.planning`.

A tick's run is held if it has to wait for a limit, or for another run of its job.
"""

import json
from collections.abc import Collection, Mapping
from datetime import datetime
from typing import Any

import sqlalchemy as sa
from rota.sched.base.durations import rfc3339, shifted
from rota.sched.model.backfill import GIVE_WAY
from rota.sched.model.limits import gates, only_alone
from rota.sched.model.planning import Beside, Due, TickPlan, forbids_overlap, own_calendar, replaced_by
from rota.sched.model.retry_and_policy import with_nominal
from rota.sched.model.run import Run, claimed, expiry, never_ran
from rota.sched.store.common.calendars import read_calendars
from rota.sched.store.common.needs.graph import cancel_children
from rota.sched.store.pauses import StoredPause
from rota.sched.store.sql import tables as t
from rota.sched.store.sql.admission import FREE_SCHEDULES, GOING, admit
from rota.sched.store.sql.changes import cancel_runs, end_jobs
from rota.sched.store.sql.claim import DUE
from rota.sched.store.sql.limits import limits_of
from rota.sched.store.sql.pauses import write_pauses
from rota.sched.store.transaction import Queries, Query, transaction
from rota.sched.store.values import Fired
lazy from rota.sched.store.sql.base import Base

_j, _r = t.job.c, t.run.c
_DUE_SCHEDULES = DUE.where(_j.is_schedule, _j.queue.in_(sa.bindparam("queues", expanding=True))).with_for_update(
    skip_locked=True
)
_LIVE = (_r.ended_at.is_(None), _r.job_id == sa.bindparam("job"))
_SINCE = sa.case((_r.state == "sleeping", _r.scheduled_for), else_=_r.claimed_at).label("since")
_OWN = sa.select(_r.scheduled_for, _r.state, _SINCE).where(*_LIVE, ~t.BACKFILLED).order_by(_r.scheduled_for)
_ANY_BACKFILLED = sa.select(_r.job_id).where(*_LIVE, t.BACKFILLED).limit(1)
_FIRST_HELD = sa.select(_r.scheduled_for).where(*_LIVE, t.BACKFILLED, _r.state == "held").order_by(_r.due_at).limit(1)


def _alive(job_id: str) -> Queries[tuple[int, Beside | None]]:
    """The arguments `live` and `beside` of `TickPlan.add`.

    `live` counts the schedule's live runs, without backfilled ones. `beside` is None unless it has backfilled ones.
    """
    own = yield Query(_OWN, {"job": job_id})
    if not (yield Query(_ANY_BACKFILLED, {"job": job_id})):
        return len(own), None
    admitted = [datetime.fromisoformat(run.since) for run in own if run.state != "held"]
    goes_next = yield Query(_ANY_BACKFILLED.where(t.GOES_NEXT), {"job": job_id})
    return len(own), Beside(min(admitted, default=None), bool(goes_next))


@transaction()
def fire(store: Base, node: int, limit: int) -> Queries[Fired]:
    yield from store.check_live(node)
    admitted = yield from admit(store, node, limit)
    now = yield from store.now()
    queues = [name for name, _ in (yield Query(GOING)) if name not in store.closed]
    rows = yield from _urgent(store, now)
    rows += yield Query(_DUE_SCHEDULES, {"now": now, "limit": limit, "queues": queues})
    rows += yield Query(FREE_SCHEDULES.where(_j.queue.in_(queues)).with_for_update(skip_locked=True))
    rows = [*{row.id: row for row in rows}.values()]
    ticks = TickPlan(datetime.fromisoformat(now))
    calendars = yield from read_calendars(store, {name for row in rows if (name := own_calendar(row.schedule))})
    for row in rows:
        calendar = calendars.get(own_calendar(row.schedule) or "")
        ahead = [datetime.fromisoformat(at) for at in json.loads(row.ahead or "[]")]
        job = Due(row.id, row.scheduled_for, row.schedule, row.runs_left, row.missed, row.zone_data, ahead, calendar)
        live, beside = (yield from _alive(row.id)) if forbids_overlap(row.schedule) else (0, None)
        ticks.add(job, live=live, beside=beside)
    runs, cancelled = yield from apply(store, ticks, node)
    dispatches = sorted(run.to_dispatch() for run in (*admitted, *runs))
    return Fired(dispatches, ticks.broken, len(ticks.skipped), cancelled)


def _urgent(store: Base, now: str) -> Queries[list[Any]]:
    """Locks the urgent schedules that are due."""
    rows = []
    for (queue, priority), room in store.urgent_ticks.items():
        params = {"now": now, "limit": room, "queues": [queue]}
        rows += yield Query(_DUE_SCHEDULES.where(_j.urgency == priority), params)
        free = FREE_SCHEDULES.where(_j.queue == queue, _j.urgency == priority)
        rows += yield Query(free.limit(room).with_for_update(skip_locked=True))
    return rows


def apply(store: Base, ticks: TickPlan, node: int | None) -> Queries[tuple[list[Run], int]]:
    """Applies a plan for due schedules. Returns the runs to dispatch, and the number of runs that it cancelled."""
    now, j, cancelled = rfc3339(ticks.now), t.job.c, 0
    for job_id, at in sorted(ticks.replaced):
        for own, *_ in (yield Query(_OWN, {"job": job_id})):
            cancelled += (yield from cancel_runs(store, job_id, replaced_by(at), now, own, running=True))[0]
    yield from cancel_children(store, {job_id for job_id, _ in ticks.replaced}, running=True)
    for job_id in ticks.promoting:
        for (tick,) in (yield Query(_FIRST_HELD, {"job": job_id})):
            first = yield from store.lock_free_runs(_r.job_id == job_id, _r.scheduled_for == tick)
            yield from store.write(run._replace(promoted_at=now) for run in first if run.state == "held")
    ids = {each.job_id for some in (ticks.moved, ticks.skipped, ticks.fired) for each in some}
    rows: list[Any] = yield Query(sa.select(t.job).where(j.id.in_(ids)))
    jobs, limits = {row.id: row for row in rows}, (yield from limits_of(store, rows))
    new = []
    for fire in ticks.fired:
        job, tick = jobs[fire.job_id], rfc3339(fire.at)
        run = claimed(job, tick, job.next_run_at if tick == job.scheduled_for and not fire.several else tick, now)
        run = run._replace(catchup=fire.catchup, missed=fire.missed, policy=with_nominal(run.policy, fire.nominal))
        mine = gates(limits(job), run, alone=forbids_overlap(job.schedule))
        # `fire.waits` says that the run has to wait for earlier runs of its job. Without it, only real limits can hold
        # the run, and the rule against overlap cannot. If a user's change has created the run (`node` is None), a
        # scheduler checks its limits later.
        if mine is None or node is None or (only_alone(mine) and not fire.waits):
            new.append(run._replace(limit_group=mine))
        else:
            new.append(run.held(mine))
    yield from store.add(
        [never_ran(jobs[skip.job_id], "skipped", skip.reason, now, rfc3339(skip.at)) for skip in ticks.skipped]
    )
    runs = [run for run in (yield from store.add(new)) if run.state == "waiting"]
    yield from _give_way(store, {run.job_id for run in new if run.state == "held"}, now)
    for move in ticks.moved:
        left = jobs[move.job_id].runs_left
        values = {
            "scheduled_for": rfc3339(move.next),
            "next_run_at": rfc3339(move.due),
            "runs_left": None if left is None else left - move.runs,
            "runs": (jobs[move.job_id].runs or 0) + move.runs,
            "missed": move.missed,
            "zone_data": move.zone_data,
            "waits_for": None,
        }
        yield Query(sa.update(t.job).where(j.id == move.job_id).values(values))
    yield Query(sa.update(t.job).where(j.id.in_(ticks.blocked)).values(waits_for="limit"))
    yield from end_jobs(ticks.over, now)
    for job_id, reason in ticks.broken:
        yield Query(sa.update(t.job).where(j.id == job_id).values(paused=True, waits_for=None))
        yield from write_pauses(store, "job", {job_id: StoredPause(reason=reason)})
    return (runs if node is None else (yield from store.dispatch(runs, node, now))), cancelled


def _give_way(store: Base, jobs: Collection[str], now: str) -> Queries[None]:
    """Lets the held regular runs of these schedules start before the runs that a backfill has added for past ticks.

    Held runs start in the order of their due times, so this moves the due times of the backfilled runs into the future.
    """
    if not jobs:
        return
    due = (_r.ended_at.is_(None), _r.due_at <= now)
    runs = yield from store.lock_free_runs(_r.job_id.in_(jobs), t.BACKFILLED, ~t.GOES_NEXT, *due)
    later = ((run, shifted(now, len(runs) * GIVE_WAY + n / 1e6)) for n, run in enumerate(runs, 1))
    yield from store.write(run._replace(due_at=at, expires_at=expiry(at, run.policy)) for run, at in later)


def settle_ticks(store: Base, job_id: str, plan: TickPlan, ready: Mapping[datetime, datetime]) -> Queries[None]:
    yield from apply(store, plan, None)
    due = {rfc3339(tick): rfc3339(at) for tick, at in ready.items()}
    runs = yield from store.lock_runs(t.run.c.scheduled_for.in_(due), job=job_id)
    yield from store.write(
        run._replace(
            ready_at=due[run.scheduled_for] if run.state == "waiting" else None,
            claimed_at=max(str(run.claimed_at), due[run.scheduled_for]),
            scheduler=None,
        )
        for run in runs
    )
