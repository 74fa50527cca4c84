"""Admits held runs of the SQL store when their limits have room. `rota.sched.model.admission` decides which of them start."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

import sqlalchemy as sa
from rota.sched.base.durations import rfc3339
from rota.sched.model.admission import HeldGroup, Slot
from rota.sched.model.run import Run
from rota.sched.model.states import is_under_way, states_that, takes_slot
from rota.sched.store.common.admission import next_turns
from rota.sched.store.sql import tables as t
from rota.sched.store.sql.base import Base
from rota.sched.store.sql.claim import GOING
from rota.sched.store.transaction import Query, Steps

if TYPE_CHECKING:
    from collections.abc import Sequence
    from datetime import datetime

    from rota.sched.model.admission import Turns


_r = t.run.c
_HELD = sa.select(*t.RUN).where(_r.state == "held").order_by(_r.due_at).with_for_update(skip_locked=True)
_PUBLISHED = sa.and_(_r.state.in_(states_that(takes_slot)), _r.ready_at.is_(None))
_SLOTS = sa.select(_r.limits, _r.state, sa.func.count(), sa.func.max(_r.claimed_at)).group_by(_r.limits, _r.state)
_SLOTS = _SLOTS.where(_r.limits.is_not(None), _PUBLISHED)
_GROUPS = sa.select(_r.limits, sa.func.count(), sa.func.min(_r.due_at)).where(_r.state == "held").group_by(_r.limits)


class Admission(Base):
    """The runs that wait for their limits."""

    @staticmethod
    def occupied() -> Steps[list[Slot]]:
        return [Slot(limits, state == "running", *rest) for limits, state, *rest in (yield Query(_SLOTS))]

    @staticmethod
    def free_jobs(ids: Sequence[str]) -> Steps[set[str]]:
        jobs = sa.select(t.job.c.id).where(t.job.c.id.in_(ids))
        locked = {job_id for (job_id,) in (yield Query(jobs))} - {
            job_id for (job_id,) in (yield Query(jobs.with_for_update(skip_locked=True)))
        }
        under_way = _r.state.in_(states_that(is_under_way))
        busy = sa.select(_r.job_id).where(_r.job_id.in_(ids), sa.or_(_PUBLISHED, under_way))
        return {*ids} - locked - {job_id for (job_id,) in (yield Query(busy))}

    @staticmethod
    def ahead(limits: str, due_at: str, most: int) -> Steps[int]:
        held = sa.select(sa.func.count()).where(_r.state == "held", _r.limits == limits, _r.due_at < due_at)
        return min(most, (yield Query(held))[0][0])

    @staticmethod
    def lanes(most: int) -> Steps[list[HeldGroup]]:
        return [HeldGroup(limits, min(most, held), since) for limits, held, since in (yield Query(_GROUPS))]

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
        passed = yield from self.gates_of(runs)
        yield from self.write(run.withdrawn(rfc3339(at)) for run in runs if passed[run.key] != run.limits)
        starting = [run for run in runs if passed[run.key] == run.limits]
        return (yield from self.dispatch(starting, member, rfc3339(at)))
