"""The store as a tenant's client sees it (`Client.for_tenant`).

A request reaches jobs by a text that names one, or by a filter. `find_job` resolves each text, and looks only within
`store.tenant`. This wrapper adds the tenant to each filter.

Other clients can tie the jobs of several tenants together: as members, as children, or by an order key. The store's own rules
still follow these ties, so a job's parts follow its cancel and its redrive. But the results leave out their ids.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from itertools import batched
from typing import Any, cast

from rota.sched.store.common.find_job import find_job
from rota.sched.store.transaction import Queries, Transaction, transaction
lazy from rota.sched.model.dead import DeadFilter, DeadResult, Redrive
lazy from rota.sched.model.edits import Cancelled, Change
lazy from rota.sched.model.needs import UNKNOWN
lazy from rota.sched.store.protocol import Store
lazy from rota.sched.store.views import Filter, JobView, Page, RowKind

PORTION = 1000
"""The most ids that one statement checks."""


def of_tenant(store: Store, tenant: str) -> Store:
    """Wraps a store, so that it finds only the jobs of one tenant."""
    return cast("Store", _TenantStore(store, tenant))


def visible(store: Store, ids: Iterable[str]) -> Queries[set[str]]:
    """The ids that a store may show: all, or for a tenant's store those of its tenant's jobs."""
    if store.tenant is None:
        return {*ids}
    found: set[str] = set()
    for some in batched(sorted({*ids}), PORTION, strict=False):
        found.update((yield from store.jobs_of_tenant(some, store.tenant)))
    return found


@transaction(reads=True)
def without_others(store: Store, view: JobView) -> Queries[JobView]:
    """Removes the ids of other tenants' jobs from a job's view. Their numbers stay, because the job waits for them."""
    needs, order = view.needs, view.order
    calls = [step["children"] for step in view.steps if "children" in step]
    ids = [job for each in filter(None, (needs, *calls)) for job in (*each["dead"], *each["open"])]
    ids += [row["job_id"] for rows in (view.parents, *(call["listed"] for call in calls)) for row in rows]
    own = yield from visible(store, [*ids, order["first"]] if order else ids)

    def of_members(members: dict[str, Any]) -> dict[str, Any]:
        kept = {name: [job for job in members[name] if job in own] for name in ("dead", "open")}
        if "listed" in members:
            return members | kept | {"listed": [row for row in members["listed"] if row["job_id"] in own]}
        return members | kept

    return replace(
        view,
        needs=needs and of_members(needs),
        order=order | {"first": None} if order and order["first"] not in own else order,
        steps=[
            step | {"children": of_members(step["children"])} if "children" in step else step for step in view.steps
        ],
        parents=[row for row in view.parents if row["job_id"] in own],
    )


@dataclass(frozen=True, eq=False)
class _TenantStore:
    whole: Store
    tenant: str

    def __getattr__(self, name: str) -> Any:
        return getattr(self.whole, name)

    def _call(self, name: str, *args: object) -> Transaction[Any]:
        """Calls a method of the store with this wrapper as its `self`, so that its `find_job` gets the tenant."""
        txn: Transaction[Any] = getattr(type(self.whole), name)(self, *args)
        return txn

    def _visible(self, ids: Iterable[str]) -> Queries[set[str]]:
        return visible(cast("Store", self), ids)

    def show(self, job: str, tick: str | None = None, past: int = 20) -> Transaction[JobView]:
        return self._call("show", job, tick, past)

    def find(self, kind: RowKind, which: Filter) -> Transaction[Page]:
        by_id = which.job is not None or which.jobs is not None  # the index of ids is quicker than that of the tenant
        txn = self._call("find", kind, which if by_id else replace(which, tenant=self.tenant))

        def queries() -> Queries[Page]:
            page: Page = yield from txn.queries()
            return page._replace(rows=[row for row in page.rows if row.get("tenant", self.tenant) == self.tenant])

        return txn.with_queries(queries)

    def unfit(self, ids: Sequence[str]) -> Queries[dict[str, str]]:
        own = yield from self._visible(ids)
        unfit = (yield from self.whole.unfit(sorted(own))) if own else {}
        return {job: unfit.get(job, UNKNOWN) for job in ids if job in unfit or job not in own}

    def change(self, target: str, change: Change[Any]) -> Transaction[Any]:
        return self._changing(self._call("change", target, change))

    def borrowed_change(self, target: str, change: Change[Any]) -> Transaction[Any]:
        return self._changing(self._call("borrowed_change", target, change))

    def _changing(self, txn: Transaction[Any]) -> Transaction[Any]:
        def queries() -> Queries[Any]:
            if not isinstance(done := (yield from txn.queries()), Cancelled):
                return done
            is_own = (yield from self._visible([*done.children, *done.members])).__contains__
            return replace(done, children=(*filter(is_own, done.children),), members=(*filter(is_own, done.members),))

        return txn.with_queries(queries)

    def redrive(self, which: DeadFilter, how: Redrive) -> Transaction[DeadResult]:
        return self._taking(which, self.whole.redrive(replace(which, tenant=self.tenant), how))

    def discard(self, which: DeadFilter, why: str) -> Transaction[DeadResult]:
        return self._taking(which, self.whole.discard(replace(which, tenant=self.tenant), why))

    def _taking(self, which: DeadFilter, txn: Transaction[DeadResult]) -> Transaction[DeadResult]:
        def queries() -> Queries[DeadResult]:
            if which.job is not None:  # the filter would only select nothing, which shows that the job exists
                yield from find_job(self.whole, which.job, tenant=self.tenant)
            done = yield from txn.queries()
            left = [key for key in done.left if done.kinds.get(key) != "no_job"]  # these have the user's own text
            own = yield from self._visible(key.job_id for key in (*done.children, *done.discarded, *left))
            for key in (key for key in left if key.job_id not in own):
                del done.left[key], done.kinds[key]
            done.children = [key for key in done.children if key.job_id in own]
            done.discarded = [key for key in done.discarded if key.job_id in own]
            return done

        return txn.with_queries(queries)
