"""Holds runs that have limits in the SQL store, and admits them when their limits have room."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

import sqlalchemy as sa
from rota.sched.base.durations import rfc3339
from rota.sched.model.limits import JOB, gates
from rota.sched.model.planning import takes_turns
from rota.sched.model.run import Run
from rota.sched.store.common.limits import next_turns
from rota.sched.store.sql import tables as t
from rota.sched.store.sql.base import Base
from rota.sched.store.sql.claim import GOING
from rota.sched.store.transaction import Query, Steps

if TYPE_CHECKING:
    from collections.abc import Collection, Sequence
    from datetime import datetime

    from rota.sched.base.ids import RunKey
    from rota.sched.model.admission import Turns


_j, _r = t.job.c, t.run.c
_HELD = sa.select(*t.RUN).where(_r.state == "held").order_by(_r.due_at).with_for_update(skip_locked=True)
_SCHEDULES = sa.select(_j.id, _j.schedule).where(_j.id.in_(sa.bindparam("ids", expanding=True)), _j.recurring)
_IN_TURNS = sa.select(_r.job_id).where(_r.job_id.in_(sa.bindparam("ids", expanding=True)), _r.state == "held")
_IN_TURNS = _IN_TURNS.where(_r.limits.contains(f'["{JOB}', autoescape=True))
"""Once a schedule has ended, only its runs know that they take turns: each run for itself, and those that are held for all."""


class Admission(Base):
    """Decides which runs are held, and which held runs start."""

    def hold(self, runs: Sequence[Run], new: Collection[RunKey]) -> Steps[list[Run]]:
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

    def turns(self, now: datetime, most: int) -> Steps[Turns]:
        """The held runs that may start now."""
        groups = yield from self.lanes(most)
        going = {name for name, _ in (yield Query(GOING))} - {*self.closed} if groups else set()
        return (yield from next_turns(self, groups, going, now, most))

    def admit(self, member: int, most: int) -> Steps[list[Run]]:
        """Starts held runs whose limits have room. If the limits of a run have changed, it has to pass them again."""
        at = yield from self.lock_turns()
        turns, runs, limits = (yield from self.turns(at, most)), [], (yield from self.known_limits())
        for group, number in turns.take.items():
            runs += [Run(*row) for row in (yield Query(_HELD.where(_r.limits == group.limits).limit(number)))]
        if turns.states:
            yield from self.write_limits({name: replace(limits[name], state=s) for name, s in turns.states.items()})
        passed = yield from self._gates(runs)
        yield from self.write(run.withdrawn(rfc3339(at)) for run in runs if passed[run.key] != run.limits)
        starting = [run for run in runs if passed[run.key] == run.limits]
        return (yield from self.dispatch(starting, member, rfc3339(at)))
