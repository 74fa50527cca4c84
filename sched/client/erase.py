"""Implements `Client.erase`, as a plan (`plans.py`). `sched/store/common/erase.py` has its transactions.

An erase first pauses the limit `tenant:NAME`, and deletes that limit last. Meanwhile no run of the tenant begins. That includes
the jobs for `on_cancel` and `on_dead`, and the jobs that running attempts still submit. The erase cancels these like all others.

An erase stores no progress. It deletes a job's runs after all rows that it finds through them, so a repeat finds what is left.
"""

import time
from dataclasses import dataclass, replace
from itertools import batched

from rota.sched.base.arguments import check_callback, check_flags
from rota.sched.base.durations import count_text, duration_text, seconds
from rota.sched.base.errors import Refused, TimedOut
from rota.sched.base.ids import check_name
from rota.sched.handlers.context import CURRENT
from rota.sched.model.edits import Cancel
from rota.sched.model.limits import EnforceLimits, PauseLimit
from rota.sched.store.common.erase import BATCH, Erasure, Selection
from rota.sched.store.transaction import transaction
lazy from rota.sched.client.plans import Plan
lazy from rota.sched.model.erase_report import Erased, EraseProgress
lazy from rota.sched.model.retry_and_policy import Duration
lazy from rota.sched.store.protocol import Store

ROUNDS = 10
"""The most rounds of an erase. It starts another round if the tenant has new jobs."""
POLL = 0.1
"""The seconds between two checks while the erase waits."""
_PAUSE = "an erase has begun; if it was interrupted, repeat it"
_AGAIN = ", and repeat the erase. Until then, the tenant stays paused"


def erasing(  # noqa: PLR0913 - the fields of the request
    store: Store, tenant: str, by: str, *, timeout: Duration, dry_run: bool, progress: EraseProgress | None
) -> Plan[Erased]:
    check_name(tenant, "tenant")
    check_flags(dry_run=dry_run)
    check_callback(progress, "progress")
    patience = seconds(timeout, "timeout")
    if (run := CURRENT.get()) is not None and run.tenant == tenant:
        raise Refused(
            f"this job belongs to tenant {tenant}, so the erase would cancel it and wait for it: "
            "submit it without a tenant, and not from one of the tenant's jobs"
        )
    erasure = Erasure(store, (yield transaction(reads=True)(store.tables)()), tenant)
    for app, name in (yield erasure.declared()):
        raise Refused(
            f"app {app} declares schedule {name} for tenant {tenant}, so its workers would store it again: "
            "remove it from the code, deploy that, and then erase the tenant"
        )
    for limit, calendar in (yield erasure.lent_calendars()):
        raise Refused(
            f"the hours of limit {limit} use calendar {calendar}, so the erase would close that limit: "
            "give them another calendar, and then erase the tenant"
        )
    rights = [right for right in (yield store.access()) if right.tenant == tenant]
    found: Erased = yield erasure.census()
    if not dry_run:
        if rights:  # first, because only the owner of the tables may do this
            yield store.access(revoke=rights)
        yield from _Erase(store, erasure, tenant, by, patience, progress or (lambda *_: None)).rounds()
    return replace(found, other=found.other + len(rights))


@dataclass(frozen=True)
class _Erase:
    store: Store
    erasure: Erasure
    tenant: str
    by: str
    patience: float
    progress: EraseProgress

    def rounds(self) -> Plan[None]:
        for _ in range(ROUNDS):
            yield self.store.limits(PauseLimit(f"tenant:{self.tenant}", None, self.by, _PAUSE, recorded=False))
            yield self.store.limits(EnforceLimits())
            yield self.erasure.adopt_alerts()
            yield from self._cancel()
            yield from self._wait()
            while jobs := (yield self.erasure.ended_jobs()):
                yield from self._forget(jobs)
            yield self.erasure.adopt_alerts()  # those that schedulers have submitted meanwhile
            for rows in self.erasure.labelled():
                yield from self._delete(rows)
            while (yield transaction()(self.store.unname_messages)(self.tenant, BATCH)):
                pass
            if (yield self.erasure.finish()):
                return
        raise Refused(f"tenant {self.tenant} keeps getting new jobs: stop the program that submits them{_AGAIN}")

    def _cancel(self) -> Plan[None]:
        change = Cancel(self.by, "its tenant is erased", running=True)
        while targets := (yield self.erasure.uncancelled()):
            idle = yield self.erasure.cancel_idle(targets, change)
            for target in targets:
                if target not in idle:
                    yield self.erasure.cancel(target, change)
            self.progress("cancelling", len(targets))

    def _wait(self) -> Plan[None]:
        deadline = time.monotonic() + self.patience
        while jobs := (yield self.erasure.running()):
            self.progress("waiting", len(jobs))
            if time.monotonic() >= deadline:
                raise TimedOut(
                    f"{count_text(len(jobs), 'cancelled run')} of tenant {self.tenant} did not stop within "
                    f"{duration_text(self.patience)} (`rota explain {jobs[0]}`): wait or stop the worker{_AGAIN}"
                )
            yield POLL
            yield from self._cancel()  # a run may have begun just before the pause

    def _forget(self, jobs: list[str]) -> Plan[None]:
        """Deletes ended jobs."""
        deadline = time.monotonic() + self.patience
        while (calls := (yield self.erasure.untie(jobs))) is None:
            if time.monotonic() >= deadline + 10 * POLL:  # schedulers take such locks for a moment
                raise TimedOut(f"another transaction locks a job that needs tenant {self.tenant}: end it{_AGAIN}")
            yield POLL
        for some in batched(calls, BATCH, strict=False):
            yield from self._delete(self.erasure.edges_of(some))
        for rows in self.erasure.details_of(jobs):
            yield from self._delete(rows)
        for rows in self.erasure.runs_of(jobs):
            yield from self._delete(rows, reported=True)

    def _delete(self, rows: Selection, *, reported: bool = False) -> Plan[None]:
        while keys := (yield self.erasure.keys_of(rows)):
            for some in batched(keys, BATCH, strict=False):
                yield self.erasure.delete(rows, some, whole=len(keys) <= BATCH)
                if reported:
                    self.progress("deleting", len(some))
