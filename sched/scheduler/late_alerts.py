"""Reports late runs and overdue schedules to the user's `on_late` handlers (`sched/store/common/late_runs.py`)."""

import logging
import sys
from collections import Counter
from collections.abc import Sequence
from dataclasses import replace
from datetime import datetime

from rota.sched.base.durations import rfc3339
from rota.sched.base.errors import Unreachable
from rota.sched.base.sizes import LEFT_OUT
from rota.sched.client.explain import examining, explain
from rota.sched.client.plans import Plan, relay
from rota.sched.client.show import showing
from rota.sched.model.on_late import Found, alert_for, on_late_of
from rota.sched.model.request import args_text
from rota.sched.store.common import late_runs
from rota.sched.store.common.late_runs import Report
from rota.sched.store.common.limits import add_waits
from rota.sched.store.transaction import Queries, run_awaited, transaction
from rota.sched.store.views import Filter, JobView, RowKind
lazy from rota.sched.store.protocol import AsyncStoreConnection, Store

log = logging.getLogger(__name__)

FOLLOWED = 5
"""In each batch, this many explanations also follow the jobs for which their run waits. More would delay the other alerts."""
_UNKNOWN = "It has not succeeded by its deadline."


async def check_deadlines(store: Store, connection: AsyncStoreConnection) -> None:
    """Finds and reports all runs that are late by now."""
    await run_awaited(relay(_checking(store), connection.run))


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
    views = (yield _views(store, found[FOLLOWED:])) if found[FOLLOWED:] else {}
    reports = []
    for n, each in enumerate(found):
        reason, args = _UNKNOWN, "{}"
        target, tick = (each.job_id, None) if each.overdue else (each.run, each.scheduled_for)
        try:
            if n < FOLLOWED:
                view, reasons = yield from examining(store, target, status)
            else:
                view = views.get(target) or (yield from showing(store, each.job_id, tick, 1, steps=False))
                reasons = explain(view, status, target)
            reason = " ".join(one.text for one in reasons) or _UNKNOWN
            rows = (view.job,) if each.overdue else (*view.runs, *view.dead, *view.history, view.job)
            args = args_text(next(filter(None, rows))["args"], sys.maxsize)
        except Unreachable:
            raise
        except Exception as error:  # noqa: BLE001 - a run that is gone or damaged must not hold up the alerts
            log.warning("cannot explain why run %s is late: %r", each.run, error)
        to, name = on_late_of(each, announced), names.get(each.job_id)
        reports.append(Report(each, name, reason, alert_for(each, to, args, name, reason) if to else None))
    return reports


@transaction(reads=True)
def _views(store: Store, found: Sequence[Found]) -> Queries[dict[str, JobView]]:
    """Reads many late runs at once. It leaves out those with large arguments, and jobs that may have very many runs."""
    jobs = [job for job, runs in Counter(each.job_id for each in found).items() if runs == 1]
    if not jobs:
        return {}
    which, wanted = Filter(jobs=jobs, limit=None), {each.run for each in found}
    ended = replace(which, since=datetime.fromisoformat(min(each.deadline_at for each in found)))
    views: dict[str, JobView] = {}
    kinds: tuple[RowKind, ...] = ("job", "run", "dead", "history")  # the order in which a run moves
    for kind in kinds:
        for row in (yield from store.rows(kind, ended if kind == "history" else which)):
            job = row.get("job_id") or row["id"]
            if (run := f"{job}@{row['scheduled_for']}") in wanted and run not in views and row["args"] != LEFT_OUT:
                runs, dead, history = ([row] * (kind == each) for each in kinds[1:])
                views[run] = JobView(job, row if kind == "job" else None, runs, dead, history)
    yield from add_waits(store, [run for view in views.values() for run in view.runs])
    return views
