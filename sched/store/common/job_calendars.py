"""Reads the calendars that are needed to compute the ticks of jobs from their rows."""

from collections.abc import Sequence

from rota.sched.model.declared_schedules import calendar_names
from rota.sched.store.common.calendars import read_calendars
lazy from rota.sched.store.protocol import Store
lazy from rota.sched.store.transaction import Queries
lazy from rota.sched.store.views import Row


def with_calendars(store: Store, jobs: Sequence[Row]) -> Queries[list[Row]]:
    """Returns copies of the rows with `calendars`, for `schedule_in`. They are not for users."""
    calendars = yield from read_calendars(store, {name for job in jobs for name in calendar_names(job)})
    return [{**job, "calendars": calendars} for job in jobs]
