"""Tells the user's `on_late` handlers of late runs and overdue schedules (`sched/store/common/late_runs.py`)."""

import logging
import sys
from collections.abc import Sequence

from rota.sched.base.durations import rfc3339
from rota.sched.base.errors import Unreachable
from rota.sched.client.explain import examining, explain
from rota.sched.client.plans import Plan, relay
from rota.sched.client.show import showing
from rota.sched.model.late import Found, alert_for, on_late_of
from rota.sched.model.request import args_text
from rota.sched.store.common import late_runs
from rota.sched.store.common.late_runs import Report
from rota.sched.store.transaction import run_awaited, transaction
lazy from rota.sched.store.protocol import AsyncLink, Store
lazy from rota.sched.store.status import StatusView
lazy from rota.sched.store.views import JobView

log = logging.getLogger(__name__)

FOLLOWED = 20
"""In each batch, this many explanations also follow the jobs for which their run waits. More would delay the other alerts."""
_UNKNOWN = "It has not succeeded by its deadline."


async def check_deadlines(store: Store, link: AsyncLink) -> None:
    """Finds and reports all runs that are late by now."""
    await run_awaited(relay(_checking(store), link.run))


def _checking(store: Store) -> Plan[None]:
    at = yield late_runs.next_check(store)
    more = at is not None and at <= rfc3339((yield transaction(reads=True)(store.clock)()))
    while more:
        more = yield late_runs.find_late(store)
        while found := (yield late_runs.unreported(store)):
            done = yield late_runs.report(store, (yield from _reports(store, found)))
            for each in done:
                if not each.found.overdue:
                    log.warning("run %s of %s is late: %s", each.found.run, each.found.handler, each.reason)
            if not done:  # another scheduler is at it
                break


def _reports(store: Store, found: Sequence[Found]) -> Plan[list[Report]]:
    status = yield store.status()
    announced = yield transaction(reads=True)(store.announced)(None)
    names = yield late_runs.schedule_names(store, sorted({each.job_id for each in found}))
    reports = []
    for n, each in enumerate(found):
        reason, args = _UNKNOWN, "{}"
        try:
            view, reason = yield from _explained(store, each, status, whole=n < FOLLOWED)
            row = next(
                filter(None, (*view.runs, *view.dead, *view.history, view.job) if not each.overdue else [view.job])
            )
            args = args_text(row["args"], sys.maxsize)
        except Unreachable:
            raise
        except Exception as error:  # noqa: BLE001 - a run that is gone or damaged must not hold up the alerts
            log.warning("cannot explain why run %s is late: %r", each.run, error)
        to, name = on_late_of(each, announced), names.get(each.job_id)
        reports.append(Report(each, name, reason, to and alert_for(each, to, args, name, reason)))
    return reports


def _explained(store: Store, found: Found, status: StatusView, *, whole: bool) -> Plan[tuple[JobView, str]]:
    """Returns the run, and what `rota explain` says about it."""
    target, tick = (found.job_id, None) if found.overdue else (found.run, found.scheduled_for)
    if whole:
        view, reasons = yield from examining(store, target, status)
    else:
        view = yield from showing(store, found.job_id, tick, 1, steps=False)
        reasons = explain(view, status, target)
    return view, " ".join(each.text for each in reasons) or _UNKNOWN
