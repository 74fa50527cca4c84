"""The statements that a store provides for changes, and their values."""

from datetime import datetime
from typing import Any, NamedTuple

from rota.sched.model.declared_schedules import runs_so_far


class StoredJob(NamedTuple):
    """A job whose row is locked until the end of the transaction. JSON columns are decoded.

    now: the store's time, read after the row was locked.
    live: the number of its live runs.
    next_run_at: None while it waits for other jobs or for its turn.
    """

    now: datetime
    live: int
    zone_data: str | None
    handler: str
    queue: str
    tenant: str | None
    args: Any
    schedule: dict[str, Any] | None
    policy: dict[str, Any] | None
    name: str | None
    version: int
    changes: list[dict[str, Any]]
    created_at: datetime
    scheduled_for: datetime
    next_run_at: datetime | None
    paused: bool
    runs_left: int | None
    missed: int | None
    ahead: list[datetime] | None = None
    runs: int | None = None
    paused_by: str | None = None
    paused_reason: str | None = None

    @property
    def runs_so_far(self) -> int:
        return runs_so_far(self.schedule, self.runs_left, self.runs)


Target = tuple[str, str | None]
"""The id of a job, with the tick of one of its runs, or with None for the job itself."""
