"""Stored times in the SQL store after a change of zone rules, or after the clock was set back."""

from typing import Any

import sqlalchemy as sa
from rota.sched.base.durations import shifted
from rota.sched.model.planning import own_calendar, retimed
from rota.sched.model.run import STEP_SECONDS
from rota.sched.store.common.calendars import read_calendars
from rota.sched.store.sql import tables as t
from rota.sched.store.transaction import Queries, Query, transaction
from rota.sched.timing.recompute import MOST_RAN
from rota.sched.timing.zones import zone_source
lazy from rota.sched.store.sql.base import Base


@transaction()
def follow_clock(store: Base) -> Queries[list[str]]:
    """Corrects times that older zone rules have computed, or that lie ahead because the clock was set back."""
    now, r = (yield from store.now()), t.run.c
    (seen,) = yield Query(sa.select(t.store.c.kept_at, t.store.c.swept_at))
    back = any(at and at > shifted(now, STEP_SECONDS) for at in seen)
    lines = [f"the store's clock was set back to {now}"] if back else []
    if back:
        runs = yield from store.lock_runs(r.ended_at.is_(None))
        yield from store.write(run.set_back(now) for run in runs)
    rules = zone_source().iana
    old = sa.and_(t.job.c.is_schedule, sa.func.coalesce(t.job.c.zone_data, "") < rules, t.job.c.schedule.like('%"tz"%'))
    ahead = t.job.c.next_run_at > now
    jobs: list[Any] = yield Query(sa.select(t.job).where(ahead if back else old).with_for_update(skip_locked=True))
    calendars = yield from read_calendars(store, (own_calendar(job.schedule) for job in jobs))
    moved = []
    for job in jobs:
        later = (r.job_id == job.id, r.scheduled_for > now, r.state != "skipped")
        ticks = sa.select(r.scheduled_for).where(*later).order_by(r.scheduled_for).limit(MOST_RAN)
        ran = [tick for (tick,) in (yield Query(ticks))] if back else []
        if changed := retimed(job, now, ran, back=back, calendar=calendars.get(job.calendar)):
            yield Query(sa.update(t.job).where(t.job.c.id == job.id).values(changed))
        if back and (tick := changed.get("scheduled_for")):  # the row of a skip has the key that the tick's run needs
            until = next((each for each in ran if each > tick), job.scheduled_for)
            again = (r.job_id == job.id, r.scheduled_for >= tick, r.scheduled_for < until)
            yield Query(sa.delete(t.run).where(*again, r.state == "skipped"))
        if changed.get("next_run_at", job.next_run_at) != job.next_run_at:
            moved.append(job.name or job.id)
    return [*lines, f"new due times: {', '.join(moved[:5])}{', ...' if len(moved) > 5 else ''}"] if moved else lines
