"""Statements that pause and update held runs in the SQL store (`sched/store/common/limits/held.py`)."""

import json
from collections.abc import Sequence

import sqlalchemy as sa
from rota.sched.base.ids import RunKey
from rota.sched.model.job import INHERITED
from rota.sched.model.limits.gates import gates
from rota.sched.model.limits.held_runs import HeldRun
from rota.sched.model.retry_and_policy import stored_field, with_nominal
from rota.sched.model.run import Run, expiry
from rota.sched.store.pauses import StoredPause, run_target
from rota.sched.store.sql import pauses
from rota.sched.store.sql import tables as t
from rota.sched.store.sql.base import Base
from rota.sched.store.sql.by_primary_key import KEYS, in_portions
from rota.sched.store.transaction import Queries, Query

_j, _r = t.job.c, t.run.c
_PAUSED = sa.select(_j.id, pauses.paused_at("job", _j.id)).where(_j.id.in_(KEYS), _j.paused)


def lock_pending(store: Base, job_id: str) -> Queries[list[str]]:
    runs = yield from store.lock_runs(_r.ended_at.is_(None), _r.state != "running", job=job_id)
    return [run.scheduled_for for run in runs]


def unclaim(store: Base, job_id: str, tick: str) -> Queries[None]:
    (run,) = (yield from store.runs_of([RunKey(job_id, tick)])).values()
    yield from store.forget([run.key])
    row = {
        **{name: getattr(run, name) for name in INHERITED},
        **dict.fromkeys(("is_schedule", "paused"), False),
        "id": job_id,
        "scheduled_for": tick,
        "next_run_at": run.due_at,
        "created_at": min(run.due_at, str(run.claimed_at)),
        "version": 1,
        "missed": None,
    }
    yield Query(sa.insert(t.job), [row])


def write_held(store: Base, job_id: str, runs: Sequence[HeldRun]) -> Queries[None]:
    if not runs:
        return
    changes, now = {RunKey(job_id, run.tick): run for run in runs}, (yield from store.now())
    changed = []
    for key, run in (yield from store.runs_of(changes)).items():
        _, limit_group, again = changes[key]
        changed.append(
            run.withdrawn(max(now, run.due_at))._replace(limit_group=limit_group)
            if again
            else run.held(limit_group, "pause")
        )
    yield from store.write(changed)


def note_pause(store: Base, job_id: str, who: tuple[str, str, str | None] | None) -> Queries[bool]:
    keys = [run.key for run in (yield from store.lock_runs(_r.ended_at.is_(None), job=job_id))]
    paused = yield from pauses.of_runs(keys)
    changed = {run_target(*key): who and StoredPause(*who) for key in keys if (key in paused) == (who is None)}
    yield from pauses.write_pauses(store, "run", changed)
    return bool(changed)


def inherit(store: Base, job_id: str, ticks: Sequence[str]) -> Queries[None]:
    ((queue, args, policy),) = yield Query(sa.select(_j.queue, _j.args, _j.policy).where(_j.id == job_id))
    runs = (yield from store.runs_of([RunKey(job_id, tick) for tick in ticks])).values()
    yield from store.write(
        run._replace(queue=queue, args=args, policy=with_nominal(policy, day), expires_at=expiry(run.due_at, policy))
        for run in runs
        for day in [stored_field(json.loads(run.policy or "{}"), "nominal_date")]
    )


def hold_paused(runs: Sequence[Run]) -> Queries[dict[RunKey, Run]]:
    """Keeps locked runs from starting if their job is paused: puts them into the state `held`, and returns them.

    A run that was triggered or redriven during the pause is not stopped. If another transaction has locked the
    schedule, that may be a resume that has not seen the run. The run then waits for its limits instead of the
    resume. So a scheduler checks the pause again before it starts the run.
    """
    since = dict((yield from in_portions(_PAUSED, {run.job_id for run in runs})))
    own = yield from pauses.of_runs(run.key for run in runs)
    stopped = [
        run for run in runs if run.key in own or ((at := since.get(run.job_id)) and (run.asked_at < at or run.backfill))
    ]
    if not stopped:
        return {}
    locked = dict((yield Query(_PAUSED.with_for_update(skip_locked=True), {"keys": sorted(since)})))
    held = {}
    # The limit group of a held run must name at least one limit. So a run without any gets the one that forbids
    # overlapping runs of its job, until a scheduler computes the limit group again.
    for run in stopped:
        limit_group = str(run.limit_group or gates((), run, alone=True))
        held[run.key] = run.held(limit_group, "pause" if run.key in own or run.job_id in locked else "limit")
    yield from Base.replace_rows([*held.values()])
    return held
