"""Starts held runs in the SQL store when their limits have room. `rota.sched.model.limits.admission` decides which.

`sched/store/common/limits` defines the terms.
"""

from collections.abc import Sequence
from dataclasses import replace
from datetime import datetime

import sqlalchemy as sa
from rota.sched.base.durations import rfc3339
from rota.sched.model.limits.admission import AGAIN, Admission, HeldGroup, Slot
from rota.sched.model.run import Run
from rota.sched.model.states import is_pending, is_under_way, states_that, takes_slot
from rota.sched.store.common.limits.admission import free_of
from rota.sched.store.common.limits.next_starts import look
from rota.sched.store.sql import tables as t
from rota.sched.store.sql.by_primary_key import KEYS, in_portions
from rota.sched.store.sql.held import hold_paused
from rota.sched.store.sql.limits import gates_of
from rota.sched.store.sql.on_conflict import replacements, without_stopped
from rota.sched.store.transaction import Queries, Query
lazy from rota.sched.store.sql.base import Base

_j, _r = t.job.c, t.run.c
GOING = sa.select(t.queue.c.queue, t.queue.c.cap).where(~t.queue.c.paused)
"""The queues that are not paused, each with its cap on runs that are published but have not begun."""

_ALIVE = sa.exists().where(_r.ended_at.is_(None), _r.job_id == _j.id, ~t.BACKFILLED | t.GOES_NEXT)
FREE_SCHEDULES = sa.select(t.job).where(_j.is_schedule, _j.waits_for == "limit", ~_j.paused, ~_ALIVE)
"""Schedules that have waited for their runs to end, and can continue. A backfilled run counts only if it goes next."""

_HELD = sa.select(*t.RUN).where(_r.waits_for == "limit").order_by(_r.due_at).with_for_update(skip_locked=True)
_PUBLISHED = sa.and_(_r.state.in_(states_that(takes_slot)), t.PUBLISHED)
_COUNTS = sa.select(_r.limit_group, _r.state, sa.func.count(), sa.func.max(_r.claimed_at)).group_by(
    _r.limit_group, _r.state
)
_SLOTS = _COUNTS.where(_r.limit_group.is_not(None), _PUBLISHED)
_GROUPS = sa.select(_r.limit_group, sa.func.count(), sa.func.min(_r.due_at)).group_by(_r.limit_group)
_GROUPS_IN = (
    _GROUPS.add_columns(_r.urgency).group_by(_r.urgency).where(_r.waits_for == "limit", _r.limit_group.in_(KEYS))
)
_ANY_HELD = sa.select(_r.waits_for).where(_r.waits_for == "limit").limit(1)
_ROWS = 200
"""`held_between` reads this many index entries at a time, and then jumps to the next group."""
_BETWEEN = sa.select(_r.limit_group).where(_r.waits_for == "limit", _r.limit_group > sa.bindparam("low"))
_BETWEEN = _BETWEEN.where(_r.limit_group < sa.bindparam("high")).order_by(_r.limit_group).limit(_ROWS)
_PROBES = _HELD.order_by(None).order_by(sa.func.coalesce(_r.begun_at, ""), _r.due_at)
_BEGUN_FIRST = _HELD.order_by(None).order_by(_r.begun_at.is_(None), _r.due_at)
"""For runs that must not overlap. One that has begun goes on first, although a sleep has made it due later."""


def occupied() -> Queries[list[Slot]]:
    return [Slot(limits, state != "waiting", *rest) for limits, state, *rest in (yield Query(_SLOTS))]


def free_jobs(store: Base, ids: Sequence[str]) -> Queries[set[str]]:
    jobs = sa.select(t.job.c.id).where(t.job.c.id.in_(ids))
    locked = {job_id for (job_id,) in (yield Query(jobs))} - {
        job_id for (job_id,) in (yield Query(jobs.with_for_update(skip_locked=True)))
    }
    under_way = _r.state.in_(states_that(is_under_way)) | (_r.ended_at.is_(None) & _r.begun_at.is_not(None))
    of_jobs = sa.select(_r.job_id, sa.case((_r.waits_for == "limit", _r.limit_group))).where(_r.job_id.in_(ids))
    busy = yield Query(of_jobs.where(sa.or_(_PUBLISHED, under_way)))
    # The attempt of a replaced job may have ended before the replacement was committed.
    if replaced := (yield from replacements({job for job, _ in busy})):
        runs = yield from store.lock_free_runs(_r.job_id.in_(replaced), _r.state.in_(states_that(is_pending)))
        yield from store.write((yield from without_stopped(runs, (yield from store.now()))).values())
    # These schedules are about to get their next regular run, which goes before the runs that a backfill has added.
    firing = {job.id for job in (yield Query(FREE_SCHEDULES.where(t.job.c.id.in_(ids))))}
    return free_of({*ids} - locked - firing, busy)


def ahead(limit_group: str, due_at: str, most: int, priority: int) -> Queries[int]:
    held = sa.select(sa.func.count()).where(
        _r.waits_for == "limit", t.in_group(limit_group, priority), _r.due_at < due_at
    )
    return min(most, (yield Query(held))[0][0])


def held_groups(most: int) -> Queries[list[HeldGroup]]:
    found = []
    for what in ("limit", "pause"):
        rows = yield Query(_GROUPS.where(_r.waits_for == what))
        found += [HeldGroup(limits, min(most, held), since, paused=what == "pause") for limits, held, since in rows]
    return found


def held_between(low: str, high: str, most: int) -> Queries[list[str]]:
    found: list[str] = []
    while len(found) < most:
        rows = yield Query(_BETWEEN, {"low": found[-1] if found else low, "high": high})
        found += dict.fromkeys(gates for (gates,) in rows)
        if len(rows) < _ROWS:
            break
    return found[:most]


def held_in(gates: Sequence[str], most: int) -> Queries[list[HeldGroup]]:
    rows = yield from in_portions(_GROUPS_IN, gates)
    return [HeldGroup(limits, min(most, held), since, priority=level or 0) for limits, held, since, level in rows]


def cost_arguments(gates: Sequence[str], most: int | None, priority: int) -> Queries[list[tuple[str, str, str | None]]]:
    runs = sa.select(_r.limit_group, _r.handler, _r.args)
    if most is None:
        return (yield from in_portions(runs.where(_PUBLISHED, _r.state != "running", _r.limit_group.in_(KEYS)), gates))
    found = []
    for each in gates:
        held = runs.where(_r.waits_for == "limit", t.in_group(each, priority))
        found += yield Query(held.order_by(_r.due_at).limit(most))
    return found


def withdraw_groups(store: Base, name: str, gates: Sequence[str]) -> Queries[None]:  # noqa: ARG001 - the gates have the name
    now = yield from store.now()
    runs = yield from store.lock_free_runs(_PUBLISHED, _r.state != "running", _r.limit_group.in_(gates))
    yield from store.write(run.withdrawn(now) for run in runs)


def next_starts(store: Base, now: datetime, most: int, *, dry: bool = True) -> Queries[Admission]:
    """Decides which held runs may start now, but does not start them.

    Unless `dry`, it also takes back runs that use up a limit in a queue without workers.
    """
    if not (yield Query(_ANY_HELD)):
        return Admission({}, {}, AGAIN)
    going = {name for name, _ in (yield Query(GOING))} - {*store.closed}
    return (yield from look(store, store.bookmarks, going, now, most, dry=dry))


def admit(store: Base, node: int, most: int) -> Queries[list[Run]]:
    """Starts held runs whose limits have room.

    A run whose gates are outdated does not start. It returns to the schedulers, whose next claim computes new gates.
    """
    at = yield from store.lock_limits()
    admission, runs = (yield from next_starts(store, at, most, dry=False)), []
    for group, number in admission.take.items():
        first = _BEGUN_FIRST if group.begun else _PROBES if group in admission.probes else _HELD
        which = _r.limit_group == group.limit_group if group.begun else t.in_group(group.limit_group, group.priority)
        runs += [Run(*row) for row in (yield Query(first.where(which).limit(number)))]
    passed = yield from gates_of(store, runs)
    yield from store.write(run.withdrawn(rfc3339(at)) for run in runs if passed[run.key] != run.limit_group)
    runs = [run for run in runs if passed[run.key] == run.limit_group]
    paused = yield from hold_paused(runs)
    starting = [run for run in runs if run.key not in paused]
    if states := admission.states_after(str(run.limit_group) for run in starting):
        limits = yield from store.named_limits(list(states))
        yield from store.write_limits({name: replace(limits[name], state=state) for name, state in states.items()})
    starting = [run._replace(due_at=min(run.due_at, rfc3339(at))) for run in starting]  # see backfill.GIVE_WAY
    return (yield from store.dispatch(starting, node, rfc3339(at)))
