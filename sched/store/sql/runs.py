"""Runs in the SQL store, from their claim to their end. The rules are in `rota.sched.model.run`."""

from __future__ import annotations

import json
import random
from dataclasses import replace
from datetime import datetime
from functools import lru_cache
from typing import TYPE_CHECKING, Any

import sqlalchemy as sa
from rota.sched.base.durations import rfc3339
from rota.sched.base.ids import NAME, RunKey
from rota.sched.model.attempts import Begins, End, Standing
from rota.sched.model.limits import JOB, gates, only_alone
from rota.sched.model.planning import Due, TickPlan, replaced_by, takes_turns
from rota.sched.model.run import (
    Run,
    claimed,
    never_ran,
    pause_without_handler,
    seconds_between,
    shifted,
    unknown_to_worker,
    with_limits,
)
from rota.sched.store.common.limits import next_turns
from rota.sched.store.sql import tables as t
from rota.sched.store.sql.jobs import Jobs
from rota.sched.store.sql.primary import Delete, portions
from rota.sched.store.transaction import Query, Steps, transaction
from rota.sched.store.values import Claimed, Fired

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Mapping, Sequence

    from rota.sched.model.admission import Turns

POLL_SECONDS = 1.0
"""The longest pause between two claims of a scheduler."""

_j, _r = t.job.c, t.run.c
_GOING = sa.select(t.queue.c.name, t.queue.c.cap).where(~t.queue.c.paused)
_NOW: Any = sa.bindparam("now")
_LIMIT: Any = sa.bindparam("limit")
_QUEUE: Any = sa.bindparam("queue")
# Do not write `.is_(False)`: MariaDB uses no index for it.
_DUE = sa.select(t.job).where(~_j.paused, ~_j.held, _j.next_run_at <= _NOW)
_DUE = _DUE.order_by(_j.next_run_at).limit(_LIMIT)
_DUE_JOBS = _DUE.where(_j.queue == _QUEUE, ~_j.recurring).with_for_update(skip_locked=True)
_DUE_SCHEDULES = _DUE.where(_j.recurring, _j.queue.in_(sa.bindparam("queues", expanding=True))).with_for_update(
    skip_locked=True
)
_READY = sa.select(*t.RUN).where(_r.queue == _QUEUE, _r.ready_at <= _NOW).order_by(_r.ready_at).limit(_LIMIT)
_READY = _READY.with_for_update(skip_locked=True)
_CLAIMED = Delete(t.job).where(_j.id.in_(sa.bindparam("ids", expanding=True)))
_LIVE = sa.select(_r.job_id).where(_r.ended_at.is_(None), _r.job_id == sa.bindparam("job"))
_ALIVE = sa.exists().where(_r.ended_at.is_(None), _r.job_id == _j.id)
_FREE = sa.select(t.job).where(_j.recurring, _j.held, ~_j.paused, ~_ALIVE)
"""Schedules that can continue, because their runs have ended."""
_HELD = sa.select(*t.RUN).where(_r.state == "held").order_by(_r.due_at).with_for_update(skip_locked=True)
_SCHEDULES = sa.select(_j.id, _j.schedule).where(_j.id.in_(sa.bindparam("ids", expanding=True)), _j.recurring)
_IN_TURNS = sa.select(_r.job_id).where(_r.job_id.in_(sa.bindparam("ids", expanding=True)), _r.state == "held")
_IN_TURNS = _IN_TURNS.where(_r.limits.contains(f'["{JOB}', autoescape=True))
"""Once a schedule has ended, only its runs know that they take turns: each run for itself, and those that are held for all."""


@lru_cache(maxsize=100)
def _next_due(queues: tuple[str, ...]) -> sa.CompoundSelect[Any]:
    """The statement that reads when the next job, schedule and ready run of each queue is due."""
    parts = []
    for queue in queues:
        mine = (_j.queue == queue, ~_j.paused, ~_j.held)
        for kind, column, where in (
            ("job", _j.next_run_at, (*mine, ~_j.recurring)),
            ("schedule", _j.next_run_at, (*mine, _j.recurring)),
            ("run", _r.ready_at, (_r.queue == queue, _r.ready_at.is_not(None))),
        ):
            parts.append(sa.select(sa.literal(kind), sa.literal(queue), sa.func.min(column)).where(*where))
    return sa.union_all(*parts)


class Ledger(Jobs):
    """Claims, and the work on runs."""

    closed: Collection[str] = ()
    """The queues that the latest claim skipped."""

    # From due to dispatched.

    @transaction()
    def claim(self, member: int, closed: Collection[str], limit: int) -> Steps[Claimed]:
        """Turns due one-off jobs into runs, and gives ready runs new dispatch numbers. Skips the `closed` queues."""
        yield from self.check_live(member)
        self.closed = closed
        now = yield from self.now()
        caps = dict((yield Query(_GOING)))
        queues = [name for name in caps if name not in closed and NAME.fullmatch(name)]
        next_due = yield from self._next_due(queues)
        due = {queue for (_, queue), at in next_due.items() if at <= now}
        runs: list[Run] = []
        new: set[RunKey] = set()
        for queue in random.sample(sorted(due), len(due)):  # no queue always comes first
            share = max(16, limit // len(due))
            jobs = yield from self._claim_jobs(queue, now, min(share, limit - len(runs)))
            new.update(run.key for run in jobs)
            runs += jobs
            runs += yield from self._claim_runs(queue, now, min(share, limit - len(runs)))
        claims = len(runs)
        runs = yield from self._dispatch((yield from self._hold(runs, new)), member, now)
        turns = yield from self._turns(datetime.fromisoformat(now), limit)
        firing = any(kind == "schedule" and at <= now for (kind, _), at in next_due.items())
        firing = firing or bool(turns.take) or bool((yield Query(_FREE.where(_j.queue.in_(queues)))))
        later = min((seconds_between(now, at) for at in next_due.values()), default=POLL_SECONDS)
        wait = 0.0 if claims or firing else min(POLL_SECONDS, turns.wait, max(later, 0.02))
        return Claimed(sorted(run.to_dispatch() for run in runs), wait, firing, caps)

    @transaction()
    def next_due(self) -> Steps[str | None]:
        """The time when something is due next. Only for tests that move the store's clock."""
        return min((yield from self._next_due([name for name, _ in (yield Query(_GOING))])).values(), default=None)

    @staticmethod
    def _next_due(queues: Sequence[str]) -> Steps[dict[tuple[str, str], str]]:
        found: dict[tuple[str, str], str] = {}
        for some in (tuple(queues[n : n + 100]) for n in range(0, len(queues), 100)):
            found |= {(kind, queue): at for kind, queue, at in (yield Query(_next_due(some))) if at is not None}
        return found

    def _claim_jobs(self, queue: str, now: str, limit: int) -> Steps[list[Run]]:
        rows = yield Query(_DUE_JOBS, {"queue": queue, "now": now, "limit": max(0, limit)})
        if not rows:
            return []
        for ids in portions(row.id for row in rows):
            yield Query(_CLAIMED, {"ids": ids})
        return (yield from self.add([claimed(row, row.scheduled_for, row.next_run_at, now) for row in rows]))

    @staticmethod
    def _claim_runs(queue: str, now: str, limit: int) -> Steps[list[Run]]:
        return [Run(*row) for row in (yield Query(_READY, {"queue": queue, "now": now, "limit": max(0, limit)}))]

    def _hold(self, runs: Sequence[Run], new: Collection[RunKey]) -> Steps[list[Run]]:
        """Holds the runs that have limits. Returns the others."""
        limits = yield from self._gates(runs, new)
        yield from self.write(run.held(mine) for run in runs if (mine := limits[run.key]))
        return [run._replace(limits=None) for run in runs if not limits[run.key]]

    def _gates(self, runs: Sequence[Run], new: Collection[RunKey] = ()) -> Steps[dict[RunKey, str | None]]:
        """The limits that each run has to pass. `new` has the runs that one-off jobs have just become."""
        if not runs:
            return {}
        known = (yield from self.known_limits()).values()
        schedules: dict[str, str] = dict((yield Query(_SCHEDULES, {"ids": sorted({run.job_id for run in runs})})))
        alone = {job for job, schedule in schedules.items() if takes_turns(schedule)}
        if ended := {run.job_id for run in runs if run.key not in new} - schedules.keys():
            alone |= {job for (job,) in (yield Query(_IN_TURNS, {"ids": sorted(ended)}))}
        own = {run.key for run in runs if run.job_id in ended and f'["{JOB}' in (run.limits or "")}
        return {run.key: gates(known, run, alone=run.job_id in alone or run.key in own) for run in runs}

    def _turns(self, now: datetime, most: int) -> Steps[Turns]:
        """The held runs that may start now."""
        lanes = yield from self.lanes(most)
        going = {name for name, _ in (yield Query(_GOING))} - {*self.closed} if lanes else set()
        return (yield from next_turns(self, lanes, going, now, most))

    def _admit(self, member: int, most: int) -> Steps[list[Run]]:
        """Starts held runs whose limits have room. If the limits of a run have changed, it has to pass them again."""
        at = yield from self.lock_turns()
        turns, runs, limits = (yield from self._turns(at, most)), [], (yield from self.known_limits())
        for lane, number in turns.take.items():
            runs += [Run(*row) for row in (yield Query(_HELD.where(_r.limits == lane.limits).limit(number)))]
        if turns.states:
            yield from self.write_limits({name: replace(limits[name], state=s) for name, s in turns.states.items()})
        passed = yield from self._gates(runs)
        yield from self.write(run.withdrawn(rfc3339(at)) for run in runs if passed[run.key] != run.limits)
        starting = [run for run in runs if passed[run.key] == run.limits]
        return (yield from self._dispatch(starting, member, rfc3339(at)))

    def _dispatch(self, runs: Sequence[Run], member: int, now: str) -> Steps[list[Run]]:
        """Gives each run a new dispatch number."""
        if not runs:
            return []
        numbers = yield from self.numbers(len(runs))
        given = [run.dispatched(number, member, now) for run, number in zip(runs, numbers, strict=True)]
        yield from self.write(given)
        return given

    @transaction()
    def fire(self, member: int, limit: int) -> Steps[Fired]:
        """Advances due schedules: their ticks become runs or are skipped. Also starts held runs whose limits have room."""
        yield from self.check_live(member)
        admitted = yield from self._admit(member, limit)
        now = yield from self.now()
        queues = [name for name, _ in (yield Query(_GOING)) if name not in self.closed]
        rows = yield Query(_DUE_SCHEDULES, {"now": now, "limit": limit, "queues": queues})
        rows += yield Query(_FREE.where(_j.queue.in_(queues)).with_for_update(skip_locked=True))
        ticks = TickPlan(datetime.fromisoformat(now))
        for row in rows:
            ahead = [datetime.fromisoformat(at) for at in json.loads(row.ahead or "[]")]
            job = Due(row.id, row.scheduled_for, row.schedule, row.runs_left, row.missed, row.zone_data, ahead)
            live = len((yield Query(_LIVE, {"job": row.id}))) if takes_turns(row.schedule) else 0
            ticks.add(job, live=live)
        runs, cancelled = yield from self.apply(ticks, member)
        dispatches = sorted(run.to_dispatch() for run in (*admitted, *runs))
        return Fired(dispatches, ticks.broken, len(ticks.skipped), cancelled)

    def apply(self, ticks: TickPlan, member: int | None) -> Steps[tuple[list[Run], int]]:
        """Applies a plan for due schedules. Returns the runs to dispatch, and the number of runs that it cancelled."""
        now, j, cancelled = rfc3339(ticks.now), t.job.c, 0
        for job_id, at in sorted(ticks.replaced):
            cancelled += (yield from self.cancel_runs(job_id, replaced_by(at), now, running=True))[0]
        ids = {each[0] for some in (ticks.moved, ticks.skipped, ticks.fired) for each in some}
        rows: list[Any] = yield Query(sa.select(t.job).where(j.id.in_(ids)))
        jobs, limits = {row.id: row for row in rows}, (yield from self.known_limits()).values()
        new = []
        for fire in ticks.fired:
            job, tick = jobs[fire.job_id], rfc3339(fire.at)
            run = claimed(job, tick, job.next_run_at if tick == job.scheduled_for else tick, now)
            run = run._replace(catchup=fire.catchup, missed=fire.missed)
            mine = gates(limits, run, alone=takes_turns(job.schedule))
            # Unless it waits, its job has no other live run, so only other limits can hold it. A change lets it pass them later.
            if mine is None or member is None or (only_alone(mine) and not fire.waits):
                new.append(run._replace(limits=mine))
            else:
                new.append(run.held(mine))
        yield from self.add(
            [never_ran(jobs[skip.job_id], "skipped", skip.reason, now, rfc3339(skip.at)) for skip in ticks.skipped]
        )
        runs = [run for run in (yield from self.add(new)) if run.state == "waiting"]
        for move in ticks.moved:
            left = jobs[move.job_id].runs_left
            values = {
                "scheduled_for": rfc3339(move.next),
                "next_run_at": rfc3339(move.due),
                "runs_left": None if left is None else left - move.runs,
                "missed": move.missed,
                "zone_data": move.zone_data,
                "held": False,
            }
            yield Query(sa.update(t.job).where(j.id == move.job_id).values(values))
        yield Query(sa.update(t.job).where(j.id.in_(ticks.held)).values(held=True))
        yield from self.end_jobs(ticks.over, now)
        for job_id, reason in ticks.broken:
            yield Query(sa.update(t.job).where(j.id == job_id).values(paused=True, held=False, paused_reason=reason))
        return (runs if member is None else (yield from self._dispatch(runs, member, now))), cancelled

    def settle_ticks(self, job_id: str, plan: TickPlan, ready: Mapping[datetime, datetime]) -> Steps[None]:
        yield from self.apply(plan, None)
        due = {rfc3339(tick): rfc3339(at) for tick, at in ready.items()}
        runs = yield from self.lock_runs(t.run.c.scheduled_for.in_(due), job=job_id)
        yield from self.write(
            run._replace(
                ready_at=due[run.scheduled_for] if run.state == "waiting" else None,
                claimed_at=max(str(run.claimed_at), due[run.scheduled_for]),
                scheduler=None,
            )
            for run in runs
        )

    # From begin to end.

    @transaction()
    def begin(
        self,
        member: int,
        refs: Sequence[tuple[RunKey, int]],
        handlers: Collection[str] | None = None,
        unknown_after: float = 3600.0,
    ) -> Steps[Begins]:
        """Begins runs under their dispatch numbers, if the worker has their handler."""
        yield from self.check_live(member)
        runs, locked = yield from self.free_runs_of([key for key, _ in refs])
        now = yield from self.now()
        ready, late, unknown = [], [], []
        for key, dispatch in refs:
            run = runs.get(key)
            if run is None or not run.live:
                continue
            if run.late(now):
                late.append(run.expired(now))
            elif handlers is not None and run.handler not in handlers and run.idle:
                unknown.append((run, dispatch))
            elif run.may_begin(dispatch, now):
                ready.append(run)
        fences = (yield from self.numbers(len(ready))) if ready else []
        begun = [run.begun(member, fence, now) for run, fence in zip(ready, fences, strict=True)]
        missing = yield from self._lack(
            [run for run, dispatch in unknown if run.dispatch == dispatch], now, unknown_after
        )
        yield from self.write([*begun, *late, *missing])
        runs |= {run.key: run for run in (*begun, *late, *missing)}
        taken = {run.key for run in begun}
        refused = yield from self._standings([key for key, _ in refs if key not in taken], runs | locked, now)
        refused |= {key: refused[key]._replace(locked=True) for key in locked}
        pause = pause_without_handler(unknown_after)
        for run, _ in unknown:
            if refused[run.key].state is not None:
                refused[run.key] = refused[run.key]._replace(seconds=max(pause, refused[run.key].seconds))
        deaths = [run.to_death() for run in missing if not run.live]
        return Begins([run.to_begun() for run in begun], refused, len(late), deaths)

    @staticmethod
    def _lack(runs: Iterable[Run], now: str, after: float) -> Steps[list[Run]]:
        """Notes that a worker lacks the handlers of these runs."""
        runs, h = list(runs), t.handler.c
        if not runs:
            return []
        latest = (
            sa.select(h.name, sa.func.max(h.seen_at)).where(h.name.in_({run.handler for run in runs})).group_by(h.name)
        )
        seen: dict[str, str] = dict((yield Query(latest)))
        return [run.without_handler(seen.get(run.handler), now, after) for run in runs]

    @transaction()
    def settle(self, ends: Sequence[End]) -> Steps[dict[RunKey, Standing]]:
        """Stores the ends and the progress of attempts. Returns only the refused ones, with the current state of their runs."""
        return (yield from self._settle(ends))

    def _settle(self, ends: Sequence[End]) -> Steps[dict[RunKey, Standing]]:
        keys, refused = {end.key for end in ends}, []
        if any(end.waits for end in ends):
            runs, locked = (yield from self.runs_of(keys)), dict[RunKey, Run]()
        else:
            runs, locked = yield from self.free_runs_of(keys)
        if any(end.kind in {"retry", "snooze"} for end in ends):
            limits = (yield from self.known_limits()).values()
            ends = [with_limits(end, runs.get(end.key), limits) for end in ends]
        now, before = (yield from self.now()), dict(runs)
        for end in ends:
            after = runs[end.key].settled(end, now) if end.key in runs else None
            if after is not None:
                runs[end.key] = after
            elif end.kind not in {"completed", "pardon"}:
                refused.append(end.key)
        yield from self.write(run for key, run in runs.items() if run is not before[key])
        standings = yield from self._standings([*refused, *locked], runs | locked, now)
        return standings | {key: standings[key]._replace(locked=True) for key in locked}

    @transaction()
    def compare(
        self,
        member: int,
        held: Collection[tuple[RunKey, int]],
        doubtful: Collection[RunKey] = (),
        progress: Sequence[End] = (),
    ) -> Steps[set[tuple[RunKey, int]]]:
        """Compares the worker's runs with the store's, and stores progress. Returns the held runs that should be cancelled."""
        free, locked = yield from self.free_runs_of({*doubtful, *(key for key, _ in held)})
        runs = free | locked
        owned = {
            (key, run.fence or 0): run for key, run in runs.items() if run.state == "running" and run.owner == member
        }
        lost = {ref: run for ref, run in owned.items() if ref not in held}
        back = [unknown_to_worker(*ref, run.attempt, run.cancel_requested) for ref, run in lost.items()]
        yield from self._settle([*back, *progress])
        return {ref for ref, run in owned.items() if run.cancel_requested and ref in held}

    @staticmethod
    def _standings(keys: Collection[RunKey], runs: dict[RunKey, Run], now: str) -> Steps[dict[RunKey, Standing]]:
        """The current state of runs whose begin or end was refused."""
        owners = {runs[key].owner for key in keys if key in runs and runs[key].state == "running"}
        m = t.member.c
        rows = (yield Query(sa.select(m.id, m.beat_at, m.lease_s).where(m.id.in_(owners)))) if owners else []
        leases = {member: shifted(beat_at, lease) for member, beat_at, lease in rows}
        return {
            key: runs[key].standing(now, leases.get(runs[key].owner)) if key in runs else Standing(None) for key in keys
        }

    @transaction()
    def redispatch(self, refs: Sequence[tuple[RunKey, int]]) -> Steps[int]:
        """Publishes the runs of dead-lettered messages again. Returns their number. `refs` are (key, dispatch number)."""
        (runs, _), now = (yield from self.free_runs_of({key for key, _ in refs})), (yield from self.now())
        lost = [run for key, number in refs if (run := runs.get(key)) and run.idle and run.dispatch == number]
        yield from self.write(run.published_again("given up", now) for run in lost)
        return len(lost)
