"""The calls between the parts of the Postgres store. mypy checks that a part implements each of them."""

from __future__ import annotations

from abc import abstractmethod
from typing import TYPE_CHECKING

from rota.sched.store.common.find_job import Finding
from rota.sched.store.common.limits import Limiting
from rota.sched.store.common.limits.declarations import Declaring

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from rota.sched.base.errors import NotFound, Refused
    from rota.sched.model.attempts import Dispatch
    from rota.sched.model.edits import Cancel, Cancelled
    from rota.sched.model.names import HandlerRow
    from rota.sched.store.postgres.connections.link import AsyncLink
    from rota.sched.store.postgres.jobs.scheduler_state import SchedulerState
    from rota.sched.store.transaction import Steps


class Shared(Finding, Limiting, Declaring):
    """The methods that a part may call on the others, by the file that has it.

    `Finding` is in access.py, `Limiting` in limits.py and admission.py, and `Declaring` in handlers.py and limits.py.
    """

    listening = False
    """Whether notifications arrive."""
    on_waiters: Callable[[Sequence[str]], None]
    """As in `Needs`."""
    schedulers: dict[int, SchedulerState]
    """The state of each scheduler by member id. Only tests have more than one."""

    # access.py

    @abstractmethod
    def unsubmittable(self, jobs: Sequence[tuple[str, str, str, str | None]]) -> Steps[dict[int, Refused]]: ...

    # admission.py

    @abstractmethod
    def admit(self, me: SchedulerState, most: int) -> Steps[list[Dispatch]]: ...

    # changes.py

    @abstractmethod
    def cancel(self, job_id: str, tick: str | None, change: Cancel) -> Steps[Cancelled]: ...

    # claim.py

    @abstractmethod
    def scheduler(self, member: int) -> SchedulerState: ...

    # handlers.py

    @abstractmethod
    def known_handlers(self, names: Sequence[str] | None) -> Steps[dict[str, HandlerRow]]: ...

    @abstractmethod
    def no_such_queue(self, name: str) -> Steps[NotFound]: ...

    # ../store.py

    @abstractmethod
    def async_link(self, purpose: str) -> AsyncLink: ...
