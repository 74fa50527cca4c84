"""Waits until a run has ended, and returns its result. This is a plan (`sched/client/plans.py`).

The plan polls the store with growing pauses. So it works with every store, and continues after an outage. A store that
can send notifications (its `end_watcher`) cuts the pause short when the run ends.
"""

import math
import time
from contextlib import ExitStack
from functools import partial
from typing import Any

from rota.sched.base.durations import duration_text, seconds
from rota.sched.base.errors import NotFound, NotMigrated, RotaError, TimedOut, Unreachable, UsageError
from rota.sched.base.ids import RunKey
from rota.sched.base.shell import argument
from rota.sched.client.alarm import Alarm, Nap
from rota.sched.client.plans import Plan, joining
from rota.sched.client.show import naming, showing
from rota.sched.model.attempts import NEVER_CAME, has_failed_after_commit, result_of
from rota.sched.model.hosted_tasks import task_of
from rota.sched.model.results import FIRST, GROWTH, LONGEST, check_handler, name_of, typed
from rota.sched.store.transaction import Queries, transaction
from rota.sched.store.views import Filter, JobView, Row
lazy from rota.sched.client.explain import explaining
lazy from rota.sched.handlers.handler import Handler
lazy from rota.sched.model.job import JobRef
lazy from rota.sched.model.retry_and_policy import Duration
lazy from rota.sched.store.features import Watcher
lazy from rota.sched.store.protocol import Store


def waiting(
    store: Store,
    target: str | JobRef | RunKey,
    timeout: Duration | None,
    handler: Handler[..., Any] | None = None,
    watcher: Watcher | None = None,
) -> Plan[Any]:
    """Returns the result of a run once it has ended. Raises as `Client.wait`."""
    name = name_of(target)
    check_handler(handler)
    end = math.inf if timeout is None else time.monotonic() + seconds(timeout, "timeout")
    looks, pause, alarm, watched = Looks(store, name), FIRST, Alarm(), False
    with ExitStack() as stack:
        while True:
            outage, ended = None, None
            try:
                ended = yield from looks.ended()
            except NotMigrated:
                raise
            except NotFound as error:
                if joining(store, None):
                    error.args = (f"{error}. A job of the handler's block exists only once the handler has returned",)
                raise
            except Unreachable as error:
                outage = error
            if ended:
                return typed(ended, partial(_result, ended), target, handler)
            left = end - time.monotonic()
            if left <= 0:
                raise outage or (yield from _late(store, name, timeout))
            if watcher and looks.which and not watched:
                watched = True
                stack.enter_context(watcher.watching(looks.view.id, alarm.ring))
            yield Nap(min(pause, left), alarm)
            pause = min(GROWTH * pause, LONGEST)


class Looks:
    """Polls for the end of one run.

    It resolves the target once, and after that only checks whether the run has ended.
    """

    def __init__(self, store: Store, name: str) -> None:
        self._store, self._name = store, name
        self.tick: str | None = None
        self.view = JobView(name, None)
        self.which: Filter | None = None

    def ended(self) -> Plan[Row | None]:
        if self.which is None:
            job, self.tick = yield from naming(self._store, self._name)
            self.view = JobView(job, None)
        tick = self.tick
        # The schedule may still skip this run. History has only one row for consecutive skipped runs, so this one may
        # get no row of its own. `showing` finds the shared row.
        if self.which is None or (tick and self.view.job):
            self.view = yield from showing(self._store, self.view.id, tick, past=2, steps=False)
            self.which = _run_of(self.view, tick)
            if (self.view.job or self.view.runs) and not (self.view.dead or self.view.history):
                return None
        skipped = (row for row in self.view.history if tick and not self.view.runs and row["outcome"] == "skipped")
        row: Row | None = next(iter((yield _ended(self._store, self.which)) or skipped), None)
        if row and task_of(row).id == self._name:  # it may have been retried as another job meanwhile
            self.view = yield from showing(self._store, self._name, None, past=2, steps=False)
            self.which = _run_of(self.view, None)
            return row if self.view.id == row["job_id"] else (yield from self.ended())
        return row


def _run_of(view: JobView, tick: str | None) -> Filter:
    """Selects the run to wait for. Raises UsageError if the job has several."""
    ticks = {row["scheduled_for"] for row in (*view.runs, *view.dead, *view.history)}
    if tick is None and (len(ticks) > 1 or (view.job and view.job["schedule"])):
        example = f"{view.id}@{max(ticks) if ticks else view.job and view.job['scheduled_for']}"
        raise UsageError(f"job {view.id} is a schedule, which has many runs: give one of them, such as {example}")
    return Filter(jobs=[view.id], tick=tick, limit=1)


@transaction(use_indexes=True, reads=True, single=True, again=True)
def _ended(store: Store, which: Filter) -> Queries[list[Row]]:
    """The row of the run if it is dead or has ended. Needs only an index, and does not resolve the job again."""
    if which.tick and (yield from store.find("run", which).queries()).rows:
        return []  # a backfill runs the tick again
    dead = yield from store.find("dead", which).queries()
    return dead.rows or (yield from store.find("history", which).queries()).rows


def _result(row: Row) -> Any:
    reason = row["reason"] or (NEVER_CAME if row.get("late_result") else None)
    run = RunKey(row["job_id"], row["scheduled_for"])
    failed_after_commit = has_failed_after_commit(row.get("errors"))
    return result_of(
        str(run), row.get("outcome", "dead"), reason, row.get("result"), failed_after_commit=failed_after_commit
    )


def _late(store: Store, name: str, timeout: Duration | None) -> Plan[TimedOut]:
    """The error for a run that has no result in time. It says what the run waits for, if the store still answers."""
    waited = duration_text(seconds(timeout or 0, "timeout"))
    try:
        (reason, *_) = yield from explaining(store, name)
        why = f"{reason.text} `rota explain {argument(name)}` says more"
    except RotaError as error:
        why = str(error)
    return TimedOut(f"{name} has not ended after {waited}: {why}")
