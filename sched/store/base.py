"""BaseStore: the calls that are the same in every store."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

from rota.sched.base.errors import NotFound
from rota.sched.model.waits import waits_for
from rota.sched.store.transaction import Queries, Transaction, transaction
lazy from rota.sched.base.check import Check
lazy from rota.sched.model.edits import Change
lazy from rota.sched.model.limits import LimitChange
lazy from rota.sched.model.names import Clash, HandlerRow
lazy from rota.sched.store.common.changes import carry_out
lazy from rota.sched.store.common.find_job import describe, find_job
lazy from rota.sched.store.common.large_args import first_whole
lazy from rota.sched.store.common.limits import add_waits
lazy from rota.sched.store.common.limits.declarations import announce_handlers
lazy from rota.sched.store.common.limits.pauses import carry_out_limit
lazy from rota.sched.store.common.needs.waiters import progress
lazy from rota.sched.store.protocol import Store
lazy from rota.sched.store.views import Filter, JobView, Row

if TYPE_CHECKING:
    _Checked = Store
else:
    _Checked = object  # or else a call that a store lacks would do nothing


class BaseStore(_Checked):
    """The base class of stores."""

    masked_url: str
    tenant: str | None = None
    swept_line = ""
    throwaway = bounds_lock_waits = listening = has_lanes = False
    on_waiters: Callable[[Sequence[str]], None] = staticmethod(lambda _: None)

    def check_direct(self) -> Check | None:
        return None

    @transaction()
    def change[T](self, target: str, change: Change[T]) -> Queries[T]:
        answer: T = yield from carry_out(self, target, change)
        return answer

    def borrowed_change[T](self, target: str, change: Change[T]) -> Transaction[T]:
        """Like `change`, for use in the caller's own transaction (`run_on`), which may see an old snapshot and commits later."""
        txn: Transaction[T] = self.change(target, change)
        return txn

    @transaction()
    def retry_now(self, job_id: str, begun: Mapping[str, str | None], *, repeated: bool = False) -> Queries[list[str]]:
        """Makes retrying runs of a job due now, and returns their ticks (the times that identify the runs).

        begun: the `begun_at` of each run by its tick. A run that has begun again since stays as it is.

        A `repeated` request returns all ticks in `begun`, because its first try may already have started the runs.
        """
        ticks = yield from self.hasten(job_id, begun)
        return list(begun) if repeated else ticks

    @transaction(reads=True)
    def described(self, rows: Sequence[Row]) -> Queries[list[Row]]:
        return (yield from describe(self, rows))

    @transaction()
    def limits(self, change: LimitChange | None = None) -> Queries[list[Row]]:
        return (yield from carry_out_limit(self, change))

    def borrowed_limits(self, change: LimitChange) -> Transaction[list[Row]]:
        """Like `limits`, for use in the caller's own transaction."""
        return self.limits(change)

    @transaction()
    def handlers(self, names: Sequence[str] | None = None) -> Queries[dict[str, HandlerRow]]:
        return (yield from self.known_handlers(names))

    @transaction(reads=True)
    def show(self, job: str, tick: str | None = None, past: int = 20) -> Queries[JobView]:
        job_id = yield from find_job(self, job)
        which = Filter(job=job_id, tick=tick, limit=None)
        jobs = yield from first_whole(self, "job", which)
        runs = yield from first_whole(self, "run", which)
        dead = yield from first_whole(self, "dead", which)
        history = yield from first_whole(self, "history", replace(which, limit=past))
        yield from add_waits(self, runs)
        if tick and not (jobs or runs or dead or history):
            raise NotFound(f"job {job_id} has no run at {tick}: `rota show {job_id}` lists its runs")
        needs = None
        if jobs and waits_for(jobs[0]) == "jobs":
            needs = yield from progress(self, job_id, regardless=jobs[0]["policy"]["needs"] != "success")
        return JobView(job_id, jobs[0] if jobs else None, runs, dead, history, needs)

    def announce(self, handlers: Sequence[HandlerRow], queues: Sequence[str]) -> Transaction[list[Clash]]:
        return self._announce(None, handlers, queues)

    def declare(
        self, node: int | None, handlers: Sequence[HandlerRow], queues: Sequence[str]
    ) -> Transaction[list[Clash]]:
        return self._announce([] if node is None else [node], handlers, queues)

    @transaction()
    def _announce(
        self, nodes: list[int] | None, handlers: Sequence[HandlerRow], queues: Sequence[str]
    ) -> Queries[list[Clash]]:
        yield from announce_handlers(self, handlers, nodes, lambda rows: self.write_handlers(rows, queues), queues)
        names = {handler.name for handler in handlers}
        return [clash for clash in (yield from self.clashes_now()) if clash.handler in names]
