"""Implements `Client.next_ticks`, as a plan (`plans.py`)."""

from datetime import datetime
from itertools import chain, islice

from rota.sched.base.errors import UsageError
from rota.sched.client.show import naming
from rota.sched.store.common.calendars import bound
from rota.sched.store.transaction import transaction
from rota.sched.timing.due_ticks import advance_all
from rota.sched.timing.schedule import Schedule
from rota.sched.timing.ticks import check_tick_count, ticks_from
lazy from rota.sched.client.plans import Plan
lazy from rota.sched.store.protocol import Store
lazy from rota.sched.store.views import JobView


def coming_ticks(store: Store, target: str, count: int) -> Plan[list[datetime]]:
    """Returns the due ticks that a claim would run now, and then the later ones."""
    check_tick_count(count)
    name, tick = yield from naming(store, target)
    if tick is not None:
        raise UsageError(f"{target!r} is a run, but only its job has next ticks: give {name!r}")
    view: JobView = yield store.show(name, None, 1)
    if (job := view.job) is None:
        return []
    cursor, left = datetime.fromisoformat(job["scheduled_for"]), job["runs_left"]
    if job["schedule"] is None:
        return [cursor]
    schedule, now = Schedule.from_json(job["schedule"]), (yield transaction(reads=True)(store.clock)())
    if schedule.own_calendar:
        schedule = yield transaction(reads=True)(bound)(store, schedule, job["tenant"])
    due = datetime.fromisoformat(job["next_run_at"] or job["scheduled_for"])
    plan = advance_all(schedule, view.id, cursor, due, now, live=len(view.runs), left=left)
    later = ticks_from(schedule, plan.next, None if left is None else left - len(plan.runs))
    return [*islice(chain(plan.fire, later), count)]
