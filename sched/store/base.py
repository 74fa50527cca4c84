"""BaseStore: the calls that are the same in every store."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, Protocol, TypeVar

from rota.sched.base.errors import NotFound
from rota.sched.base.ids import short
from rota.sched.store.common.changes import Changing, carry_out
from rota.sched.store.common.find_job import find_job
from rota.sched.store.common.limits import Limiting, add_waits, change_limits
from rota.sched.store.optional import Events, Notifications, SqlConnections
from rota.sched.store.transaction import Steps, transaction
from rota.sched.store.views import Filter, JobView

if TYPE_CHECKING:
    from collections.abc import Sequence

    from rota.sched.model.edits import Change
    from rota.sched.model.limits import LimitChange
    from rota.sched.model.names import HandlerRow
    from rota.sched.store.views import Row, RowKind

T = TypeVar("T")


class Statements(Changing, Limiting, Protocol):
    """The statements that a store provides for `BaseStore`."""

    def rows(self, kind: RowKind, which: Filter) -> Steps[list[Row]]:
        """Lists jobs or runs as `find` does. The filter's `job` is a full id."""


class BaseStore(Notifications, Events, SqlConnections):
    """The base class of stores. It has none of the optional capabilities."""

    @transaction()
    def change(self: Statements, target: str, change: Change[T]) -> Steps[T]:
        """Applies a change to the job, run or queue `target`."""
        answer: T = yield from carry_out(self, target, change)
        return answer

    @transaction()
    def limits(self: Statements, change: LimitChange | None = None) -> Steps[list[Row]]:
        """Carries out a change. Without one, returns all limits, with what waits for them."""
        return (yield from change_limits(self, change))

    @transaction()
    def handlers(self: Statements, names: Sequence[str] | None = None) -> Steps[dict[str, HandlerRow]]:
        """Looks announced handlers up by short or full name. Returns the latest announcement of a short name."""
        return (yield from self.known_handlers(names))

    @transaction(reads=True)
    def show(self: Statements, job: str, tick: str | None = None, past: int = 20) -> Steps[JobView]:
        """Everything about a job, or about its run `tick`, with at most `past` ended runs. Raises NotFound."""
        job_id = yield from find_job(self, job)
        which = Filter(job=job_id, tick=tick, limit=None)
        jobs = yield from self.rows("job", which)
        runs = yield from self.rows("run", which)
        dead = yield from self.rows("dead", which)
        history = yield from self.rows("history", replace(which, limit=past))
        yield from add_waits(self, runs)
        if tick and not (jobs or runs or dead or history):
            name = short(job_id)
            raise NotFound(f"job {name} has no run at {tick}: `rota show {name}` lists its runs")
        return JobView(job_id, jobs[0] if jobs else None, runs, dead, history)
