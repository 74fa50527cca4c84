"""BaseStore: the calls that are the same in every store."""

from __future__ import annotations

import inspect
from abc import abstractmethod
from dataclasses import replace
from importlib import import_module
from typing import TYPE_CHECKING, Any, TypeVar, cast

from rota.sched.base.errors import NotFound
from rota.sched.base.ids import short
from rota.sched.model.job import REPLACED, NewJob
from rota.sched.model.waits import waits_for
from rota.sched.store.first_use import on_first_use
from rota.sched.store.optional import Capabilities
from rota.sched.store.transaction import Steps, Transaction, transaction

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping, Sequence

    from rota.sched.base.ids import RunKey
    from rota.sched.model.edits import Change
    from rota.sched.model.limits import LimitChange
    from rota.sched.model.limits.gates import StoredLimit
    from rota.sched.model.limits.groups import HeldGroup
    from rota.sched.model.names import Clash, HandlerRow
    from rota.sched.store.common.limits.renew_gates import Progress
    from rota.sched.store.statements import AllStatements, Statements
    from rota.sched.store.views import JobView, Row

    _Checked = AllStatements
else:
    _Checked = object  # only type checkers need the protocols, and importing them loads all of `common`

T = TypeVar("T")

_FORMER_METHODS = {
    "lanes": "held_groups",
    "regate": "renew_gates",
    "regating": "renewal",
    "note_regating": "note_renewal",
}
"""A store that was written for an earlier release may define these methods by their former names."""

if not TYPE_CHECKING:

    def __getattr__(name: str) -> type:
        if name in {"Statements", "AllStatements"}:
            return getattr(import_module("rota.sched.store.statements"), name)
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")


class BaseStore(Capabilities):
    """The base class of stores. It has none of the optional capabilities."""

    def __init_subclass__(cls) -> None:
        super().__init_subclass__()
        for former in _FORMER_METHODS.keys() & vars(cls).keys():
            setattr(cls, _FORMER_METHODS[former], vars(cls)[former])
        if "begin" in vars(cls) and "holds_suspects" not in vars(cls):
            cls.holds_suspects = "suspects" in inspect.signature(cast("Any", cls).begin).parameters

    @transaction()
    def change(self: Statements, target: str, change: Change[T]) -> Steps[T]:
        from rota.sched.store.common.changes import carry_out

        answer: T = yield from carry_out(self, target, change)
        return answer

    def borrowed_change(self: Any, target: str, change: Change[T]) -> Transaction[T]:
        """Like `change`, for use in the caller's own transaction (`run_on`), which may see an old snapshot and commits later."""
        txn: Transaction[T] = self.change(target, change)
        return txn

    @transaction()
    def retry_now(self, job_id: str, begun: Mapping[str, str | None], *, repeated: bool = False) -> Steps[list[str]]:
        """Makes retrying runs of a job due now, and returns their ticks (the times that identify the runs).

        begun: the `begun_at` of each run by its tick. A run that has begun again since stays as it is.

        A `repeated` request returns all ticks in `begun`, because its first try may already have started the runs.
        """
        ticks = yield from self.hasten(job_id, begun)
        return list(begun) if repeated else ticks

    @transaction(reads=True)
    def described(self, rows: Sequence[Row]) -> Steps[list[Row]]:
        from rota.sched.store.common.find_job import describe

        return (yield from describe(self, rows))

    @transaction()
    def limits(self: Statements, change: LimitChange | None = None) -> Steps[list[Row]]:
        from rota.sched.model.limits import PauseLimit, ReportOutcomes
        from rota.sched.store.common.limits import change_limits
        from rota.sched.store.common.limits.pauses import change_circuit, pause_limit

        if isinstance(change, ReportOutcomes) or (isinstance(change, PauseLimit) and change.key is not None):
            yield from change_circuit(self, change)
            return []
        if isinstance(change, PauseLimit):
            yield from pause_limit(self, change)
            return []
        return (yield from change_limits(self, change))

    def holds(self: Statements, key: RunKey, fence: int) -> Steps[bool]:
        from rota.sched.store.views import Filter

        rows = yield from self.rows("run", Filter(job=key.job_id, tick=key.scheduled_for))
        return any(row["state"] == "running" and row["fence"] == fence for row in rows)

    def note_replaced(self: Any, job_id: str, replacement: str) -> Steps[None]:
        """Records that a job was replaced (`common/on_conflict.py`).

        This default, and those of `note_runner` and `runner`, are for a store that has the methods `mark` and `marked`.
        """
        yield from self.mark(REPLACED, job_id, job_id, replacement)

    def note_runner(self: Any, job: NewJob, runner: str) -> Steps[None]:
        yield from self.mark(f"running job of {job.scope}", job.key, runner, "")

    def runner(self: Any, job: NewJob) -> Steps[str | None]:
        found: str | None = yield from self.marked(f"running job of {job.scope}", job.key)
        return found

    def named_limits(self: Any, names: Collection[str]) -> Steps[dict[str, StoredLimit]]:
        return {name: limit for name, limit in (yield from self.known_limits()).items() if name in names}

    @staticmethod
    def latest_starts(scopes: Collection[str]) -> Steps[dict[str, float]]:  # noqa: ARG004 - for overrides
        """By default, a store records no start times, so a rate limit counts a run when it is published."""
        yield from ()
        return {}

    @staticmethod
    def renewal() -> Steps[Progress | None]:
        """The progress of applying a changed limit to the runs that already wait for their limits.

        By default there is none: the store updates a run's limits only when that run is about to start.
        """
        yield from ()
        return None

    @staticmethod
    def note_renewal(progress: Progress | None) -> Steps[None]:  # noqa: ARG004 - for overrides
        yield from ()

    def renew_gates(self, after: Sequence[str] | None, most: int) -> Steps[Progress]:  # noqa: ARG002 - as above
        from rota.sched.store.common.limits.renew_gates import Progress

        yield from ()
        return Progress()

    def outdated(self, take: Mapping[HeldGroup, int]) -> Steps[set[str]]:  # noqa: ARG002 - as above
        yield from ()
        return set()

    def withdraw_groups(self: Statements, name: str, gates: Sequence[str]) -> Steps[None]:  # noqa: ARG002 - for overrides
        """Takes back published runs after one key of limit `name` was paused, so that their limits are checked again.

        By default, this takes back the runs of all keys of the limit.
        """
        yield from self.withdraw(name)

    @transaction()
    def handlers(self: Statements, names: Sequence[str] | None = None) -> Steps[dict[str, HandlerRow]]:
        return (yield from self.known_handlers(names))

    @transaction(reads=True)
    def show(self: Statements, job: str, tick: str | None = None, past: int = 20) -> Steps[JobView]:
        from rota.sched.store.common.find_job import find_job
        from rota.sched.store.common.large_args import first_whole
        from rota.sched.store.common.limits import add_waits
        from rota.sched.store.common.needs.waiters import progress
        from rota.sched.store.views import Filter, JobView

        job_id = yield from find_job(self, job)
        which = Filter(job=job_id, tick=tick, limit=None)
        jobs = yield from first_whole(self, "job", which)
        runs = yield from first_whole(self, "run", which)
        dead = yield from first_whole(self, "dead", which)
        history = yield from first_whole(self, "history", replace(which, limit=past))
        yield from add_waits(self, runs)
        if tick and not (jobs or runs or dead or history):
            name = short(job_id)
            raise NotFound(f"job {name} has no run at {tick}: `rota show {name}` lists its runs")
        needs = None
        if jobs and waits_for(jobs[0]) == "jobs":
            needs = yield from progress(cast("Any", self), job_id, regardless=jobs[0]["policy"]["needs"] != "success")
        return JobView(job_id, jobs[0] if jobs else None, runs, dead, history, needs)


def _run_filters() -> frozenset[str]:
    from rota.sched.model.filters import RUN_FILTERS

    return frozenset(RUN_FILTERS)


class FullStore(BaseStore, _Checked):
    """The base class of Rota's own stores, which have all capabilities."""

    masked_url: str
    dead_filters = on_first_use(_run_filters)
    keeps_needs = reacts_to_deaths = redrives_arg = True
    swept_line = ""

    @abstractmethod
    def write_handlers(self, handlers: Sequence[HandlerRow], queues: Sequence[str]) -> Steps[None]:
        """Stores handlers, creates their queues, and records that the handlers' apps serve `queues`."""

    @abstractmethod
    def clashes(self) -> Steps[list[Clash]]:
        """Handler names that several apps use at present."""

    def announce(self, handlers: Sequence[HandlerRow], queues: Sequence[str]) -> Transaction[list[Clash]]:
        return self._announce(None, handlers, queues)

    def declare(
        self, member: int | None, handlers: Sequence[HandlerRow], queues: Sequence[str]
    ) -> Transaction[list[Clash]]:
        return self._announce([] if member is None else [member], handlers, queues)

    @transaction()
    def _announce(
        self, members: list[int] | None, handlers: Sequence[HandlerRow], queues: Sequence[str]
    ) -> Steps[list[Clash]]:
        from rota.sched.store.common.limits.declarations import announce_handlers

        yield from announce_handlers(self, handlers, members, lambda rows: self.write_handlers(rows, queues), queues)
        names = {handler.name for handler in handlers}
        return [clash for clash in (yield from self.clashes()) if clash.handler in names]
