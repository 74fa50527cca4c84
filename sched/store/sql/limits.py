"""Limits and held runs in the SQL store. `rota.sched.model.admission` decides which of them start."""

from __future__ import annotations

import json
from dataclasses import asdict
from datetime import datetime
from typing import TYPE_CHECKING

import sqlalchemy as sa
from rota.sched.model.admission import HeldGroup, Slot
from rota.sched.model.limits import JOB, StoredLimit, gates, outside
from rota.sched.model.states import is_admitted, is_under_way, states_that, takes_slot
from rota.sched.store.sql import tables as t
from rota.sched.store.sql.base import Base
from rota.sched.store.transaction import Query, Steps

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence


_r = t.run.c
_LIMITS = sa.select(t.limit.c.name, t.limit.c.rules)
_PUBLISHED = sa.and_(_r.state.in_(states_that(takes_slot)), _r.ready_at.is_(None))
_SLOTS = sa.select(_r.limits, _r.state, sa.func.count(), sa.func.max(_r.claimed_at)).group_by(_r.limits, _r.state)
_SLOTS = _SLOTS.where(_r.limits.is_not(None), _r.unknown_since.is_(None), _PUBLISHED)
_GROUPS = sa.select(_r.limits, sa.func.count(), sa.func.min(_r.due_at)).where(_r.state == "held").group_by(_r.limits)


class Limits(Base):
    """Limits, and the runs that wait for them."""

    def clock(self) -> Steps[datetime]:
        return datetime.fromisoformat((yield from self.now()))

    def lock_turns(self) -> Steps[datetime]:
        yield Query(sa.select(t.store.c.id).with_for_update())
        return (yield from self.clock())

    @staticmethod
    def known_limits() -> Steps[dict[str, StoredLimit]]:
        return {name: StoredLimit(name, **json.loads(rules)) for name, rules in (yield Query(_LIMITS))}

    @staticmethod
    def write_limits(limits: Mapping[str, StoredLimit]) -> Steps[None]:
        rows = []
        for name, limit in limits.items():
            yield Query(sa.delete(t.limit).where(t.limit.c.name == name))
            if not limit.useless:
                rules = asdict(limit)
                del rules["name"]
                rows.append({"name": name, "rules": json.dumps(rules)})
        if rows:
            yield Query(sa.insert(t.limit), rows)

    def withdraw(self, name: str | None) -> Steps[None]:
        # Waits for claims that do not know a new limit yet.
        live = (t.member.c.kind == "scheduler", t.member.c.state == "live")
        yield Query(sa.select(t.member.c.id).where(*live).order_by(t.member.c.id).with_for_update())
        limits, now = (yield from self.known_limits()), (yield from self.now())
        runs = yield from self.lock_free_runs(_r.state.in_(states_that(is_admitted)), _r.ready_at.is_(None))
        outside_ = [run for run in runs if outside(limits.values(), run, name)]
        yield from self.write(run.withdrawn(now) for run in outside_ if run.state != "running")
        # Running runs continue, but count from now on.
        counted = [run for run in outside_ if run.state == "running"]
        yield from self.write(
            run._replace(limits=gates(limits.values(), run, alone=f'["{JOB}' in (run.limits or ""))) for run in counted
        )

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
