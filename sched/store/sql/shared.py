"""The calls between the parts of the SQL store. mypy checks that a part implements each of them."""

from __future__ import annotations

from abc import abstractmethod
from typing import TYPE_CHECKING, Any

from rota.sched.store.common.find_job import Finding
from rota.sched.store.common.limits import Limiting
from rota.sched.store.common.limits.declarations import Declaring

if TYPE_CHECKING:
    from collections import defaultdict
    from collections.abc import Callable, Collection, Iterable, Sequence
    from datetime import datetime

    from rota.sched.base.errors import NotFound, Refused
    from rota.sched.base.ids import RunKey
    from rota.sched.model.access import Right, Sender
    from rota.sched.model.edits import Cancel, Cancelled
    from rota.sched.model.filters import Selection
    from rota.sched.model.limits.admission import Turns
    from rota.sched.model.limits.gates import StoredLimit
    from rota.sched.model.names import Clash, HandlerRow
    from rota.sched.model.run import Run
    from rota.sched.store.transaction import Steps, Transaction


class Shared(Finding, Limiting, Declaring):
    """The methods that a part may call on the others, by the file that has it.

    `Finding` is in find_job.py, `Limiting` in limits.py and admission.py, and `Declaring` in handlers.py and limits.py.
    """

    # access.py

    @abstractmethod
    def _rights(self) -> Steps[list[Right]]: ...

    @abstractmethod
    def allowed(self, sender: Sender | None, job: Any) -> Steps[bool]: ...

    @abstractmethod
    def unsubmittable(self, jobs: Sequence[tuple[str, str, str, str | None]]) -> Steps[dict[int, Refused]]: ...

    # admission.py

    @abstractmethod
    def turns(self, now: datetime, most: int) -> Steps[Turns]: ...

    @abstractmethod
    def admit(self, member: int, most: int) -> Steps[list[Run]]: ...

    # changes.py

    @abstractmethod
    def cancel(self, job_id: str, tick: str | None, change: Cancel) -> Steps[Cancelled]: ...

    @abstractmethod
    def cancel_job(self, job_id: str, why: str, now: str) -> Steps[bool]: ...

    @abstractmethod
    def end_jobs(self, ids: Sequence[str], now: str) -> Steps[None]: ...

    @abstractmethod
    def cancel_runs(
        self, job_id: str, why: str, now: str, tick: str | None = None, *, running: bool
    ) -> Steps[tuple[int, int, int]]: ...

    # claim.py

    @abstractmethod
    def dispatch(self, runs: Sequence[Run], member: int, now: str) -> Steps[list[Run]]: ...

    # clock_changes.py

    @abstractmethod
    def follow_clock(self) -> Transaction[list[str]]: ...

    # dead.py

    @abstractmethod
    def chosen(self, columns: Any, at: Any, which: Selection) -> Steps[list[Any]]: ...

    @abstractmethod
    def react(self, dead: Sequence[Run]) -> Steps[None]: ...

    # handlers.py

    @abstractmethod
    def missing_queues(self, names: Collection[str]) -> Steps[list[str]]: ...

    @abstractmethod
    def add_queues(self, names: Collection[str]) -> Steps[bool]: ...

    @abstractmethod
    def known_handlers(self, names: Sequence[str] | None) -> Steps[dict[str, HandlerRow]]: ...

    @abstractmethod
    def clashes(self) -> Steps[list[Clash]]: ...

    @abstractmethod
    def _served(self, since: str = "") -> Steps[defaultdict[str, set[str]]]: ...

    @abstractmethod
    def no_such_queue(self, name: str) -> Steps[NotFound]: ...

    @abstractmethod
    def has_queue(self, name: str) -> Steps[bool]: ...

    # limits.py

    @abstractmethod
    def limits_of(self, runs: Iterable[Any]) -> Steps[Callable[[Any], list[StoredLimit]]]: ...

    @abstractmethod
    def hold(self, runs: Sequence[Run], new: Collection[RunKey]) -> Steps[list[Run]]: ...

    @abstractmethod
    def gates_of(self, runs: Sequence[Run], new: Collection[RunKey] = ()) -> Steps[dict[RunKey, str | None]]: ...

    # overdue.py

    @abstractmethod
    def check_expected(self) -> Transaction[list[str]]: ...
