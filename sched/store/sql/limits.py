"""Limits in the SQL store, and the gates of each run (`sched/store/common/limits`)."""

import json
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import asdict
from datetime import datetime
from typing import Any

import sqlalchemy as sa
from rota.sched.model.limits.gates import JOB, StoredLimit, gates, is_alone, outside, place_limits
from rota.sched.model.planning import forbids_overlap
from rota.sched.model.run import Run
from rota.sched.model.states import is_admitted, states_that
from rota.sched.store.common.limits.renew_gates import Progress
from rota.sched.store.pauses import StoredPause, joined_state, split_state
from rota.sched.store.sql import pauses
from rota.sched.store.sql import tables as t
from rota.sched.store.sql.by_primary_key import KEYS, in_portions
from rota.sched.store.transaction import Queries, Query
lazy from rota.sched.base.ids import RunKey
lazy from rota.sched.model.limits.admission import HeldGroup
lazy from rota.sched.store.sql.base import Base

_j, _r = t.job.c, t.run.c
_LIMITS = sa.select(t.limit.c.name, t.limit.c.definition, t.pause.c.kind, *pauses.FIELDS)
_LIMITS = _LIMITS.outerjoin(t.pause, (t.pause.c.kind == "limit") & (t.pause.c.target == t.limit.c.name))
_NAMED = _LIMITS.where(t.limit.c.name.in_(KEYS))
_OPTIONS = sa.select(t.handler.c.name, t.handler.c.options, t.handler.c.declarations)
_OPTIONS = _OPTIONS.where(t.handler.c.name.in_(KEYS))
_SCHEDULES = sa.select(_j.id, _j.schedule).where(_j.id.in_(sa.bindparam("ids", expanding=True)), _j.is_schedule)
_HAS_MESSAGE = sa.or_(t.PUBLISHED, _r.dispatch.is_not(None))
"""Selects runs that may have a valid message.

A `ready_at` normally means that the run waits for a new message. But if the run has lost its worker, its old message
can still arrive.
"""
_ALONE = sa.select(_r.job_id).where(_r.job_id.in_(sa.bindparam("ids", expanding=True)), _r.ended_at.is_(None))
_ALONE = _ALONE.where(_r.limit_group.contains(f'["{JOB}' + _r.job_id))
"""The jobs whose runs must not overlap. Once a schedule has ended, only the gates of its runs show that.

A dead run keeps its gates, so that the rule still holds after a redrive.
"""
_HELD = sa.select(*t.RUN).where(_r.waits_for == "limit")


def clock(store: Base) -> Queries[datetime]:
    return datetime.fromisoformat((yield from store.now()))


def lock_limits(store: Base) -> Queries[datetime]:
    yield Query(sa.select(t.store.c.id).with_for_update())
    return (yield from store.clock())


def known_limits() -> Queries[dict[str, StoredLimit]]:
    return _by_name((yield Query(_LIMITS)))


def named_limits(names: Collection[str]) -> Queries[dict[str, StoredLimit]]:
    return _by_name((yield from in_portions(_NAMED, names)))


def read_and_lock(names: Collection[str] | None) -> Queries[dict[str, StoredLimit]]:
    """Reads these limits, or all. With the lock, it also sees past the snapshot of a caller's transaction."""
    if names is None:
        return _by_name((yield Query(_LIMITS.with_for_update())))
    return _by_name((yield from in_portions(_NAMED.with_for_update(), names)))


def _by_name(rows: Sequence[Any]) -> dict[str, StoredLimit]:
    found = {}
    for name, definition, paused, *pause in rows:
        fields = json.loads(definition)
        fields["state"] = joined_state(fields.get("state", {}), StoredPause(*pause) if paused else None)
        found[name] = StoredLimit(name, **fields)
    return found


def limits_of(store: Base, runs: Iterable[Any]) -> Queries[Callable[[Any], list[StoredLimit]]]:
    """Reads the limits that these runs or jobs may have. Returns a function that gives them for each."""
    kinds = {(run.queue, run.handler, run.tenant) for run in runs}
    declared: defaultdict[str, set[str]] = defaultdict(set)
    for handler, options, versions in (yield from in_portions(_OPTIONS, {handler for _, handler, _ in kinds})):
        found = json.loads(versions or f"[{options}]")
        declared[handler] |= {each["limit"]["name"] for each in found if each.get("limit")}
    names = {(q, handler, tenant): [*declared[handler], *place_limits(q, tenant)] for q, handler, tenant in kinds}
    known = yield from store.named_limits({name for some in names.values() for name in some})
    return lambda run: [known[name] for name in names[run.queue, run.handler, run.tenant] if name in known]


def write_limits(store: Base, limits: Mapping[str, StoredLimit]) -> Queries[None]:
    rows, old = [], (yield from pauses.read_pauses("limit", limits))
    for name, limit in limits.items():
        state, pause = split_state(limit.state)
        if pause != old.get(name):
            yield from pauses.write_pauses(store, "limit", {name: pause})
        yield Query(sa.delete(t.limit).where(t.limit.c.name == name))
        if not limit.useless:
            rules = asdict(limit) | {"state": state}
            del rules["name"], rules["starts"], rules["calendars"]
            rows.append({"name": name, "definition": json.dumps(rules)})
    if rows:
        yield Query(sa.insert(t.limit), rows)


def withdraw(store: Base, name: str | None) -> Queries[None]:
    # A scheduler locks its own row while it turns due jobs into runs. So this waits for those transactions, which may
    # not have seen a new limit.
    live = (t.member.c.kind == "scheduler", t.member.c.state == "live")
    yield Query(sa.select(t.member.c.id).where(*live).order_by(t.member.c.id).with_for_update())
    runs = yield from store.lock_free_runs(_r.state.in_(states_that(is_admitted)), _HAS_MESSAGE)
    limits, now = (yield from limits_of(store, runs)), (yield from store.now())
    outside_ = [run for run in runs if outside(limits(run), run, name)]
    yield from store.write(run.withdrawn(now) for run in outside_ if run.state != "running")
    # Running runs continue, but count from now on.
    counted = [run for run in outside_ if run.state == "running"]
    yield from store.write(run._replace(limit_group=gates(limits(run), run, alone=is_alone(run))) for run in counted)


def renewal() -> Queries[Progress | None]:
    rows: list[Any] = yield Query(sa.select(t.regating))
    return next((Progress(row.after_job and (row.after_job, row.after_tick), row.again) for row in rows), None)


def note_renewal(progress: Progress | None) -> Queries[None]:
    yield Query(sa.delete(t.regating))
    if progress is not None:
        job, tick = progress.after or (None, None)
        yield Query(sa.insert(t.regating).values(name="pass", again=progress.again, after_job=job, after_tick=tick))


def renew_gates(store: Base, after: Sequence[str] | None, most: int) -> Queries[Progress]:
    job_id, tick = after or ("", "")
    later = (_r.ended_at.is_(None), _r.job_id >= job_id, sa.or_(_r.job_id > job_id, _r.scheduled_for > tick))
    runs = [Run(*row) for row in (yield Query(_HELD.where(*later).order_by(_r.job_id, _r.scheduled_for).limit(most)))]
    locked, skipped = yield from store.free_runs_of((yield from _new_gates(store, runs)))
    new, now = (yield from _new_gates(store, list(locked.values()))), (yield from store.now())
    yield from store.write(locked[key].held(mine) if mine else locked[key].withdrawn(now) for key, mine in new.items())
    return Progress(runs[-1].key if len(runs) == most else None, bool(skipped))


def outdated(store: Base, take: Mapping[HeldGroup, int]) -> Queries[set[str]]:
    runs = []
    for group, number in take.items():
        rows = yield Query(_HELD.where(t.in_group(group.limit_group, group.priority)).order_by(_r.due_at).limit(number))
        runs += [Run(*row) for row in rows]
    new = yield from _new_gates(store, runs)
    return {str(run.limit_group) for run in runs if run.key in new}


def _new_gates(store: Base, runs: Sequence[Run]) -> Queries[dict[RunKey, str | None]]:
    """The new gates of the held runs whose stored gates are out of date.

    Skips paused runs, which get theirs when they are resumed.
    """
    held = [run for run in runs if run.waits_for == "limit"]
    new = yield from gates_of(store, held)
    return {run.key: new[run.key] for run in held if new[run.key] != run.limit_group}


def hold(store: Base, runs: Sequence[Run], new: Collection[RunKey]) -> Queries[list[Run]]:
    """Holds the runs that have limits. Returns the others."""
    groups = yield from gates_of(store, runs, new)
    yield from store.write(run.held(mine) for run in runs if (mine := groups[run.key]))
    store.bookmarks.note(filter(None, groups.values()))
    return [run._replace(limit_group=None) for run in runs if not groups[run.key]]


def gates_of(store: Base, runs: Sequence[Run], new: Collection[RunKey] = ()) -> Queries[dict[RunKey, str | None]]:
    """The gates of each run.

    `new` has the runs that were just claimed from one-off jobs, which need no check for overlap.
    """
    if not runs:
        return {}
    limits = yield from limits_of(store, runs)
    schedules: dict[str, str] = dict((yield Query(_SCHEDULES, {"ids": sorted({run.job_id for run in runs})})))
    alone = {job for job, schedule in schedules.items() if forbids_overlap(schedule)}
    if ended := {run.job_id for run in runs if run.key not in new} - schedules.keys():
        alone |= {job for (job,) in (yield Query(_ALONE, {"ids": sorted(ended)}))}
    return {run.key: gates(limits(run), run, alone=run.job_id in alone) for run in runs}
