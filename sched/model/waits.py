"""Says what a job or a live run waits for. Pure.

A store has no column for that. It keeps a time in the year 9999, which never comes, in the column by which schedulers
find due rows. So one index serves all kinds of waiting. The stores write these times. `explain` and the screens ask
`waits_for`. The status and the filters ask its twins in SQL, `job_waits_for` and `run_waits_for` of each store.
"""

from collections.abc import Mapping
from datetime import datetime
from typing import Any, Literal

from rota.sched.base.durations import rfc3339, shifted
from rota.sched.base.errors import UsageError
from rota.sched.model.states import SLEEPING

FOREVER = "9999-12-01T00:00:00.000000Z"
"""The end of a wait without a timeout. A run that sleeps in such a wait has it as its `retry_at`."""
BEHIND = "9999-12-29T00:00:00.000000Z"
"""The due time of a job that waits behind others with its order key."""
NEEDS = "9999-12-30T00:00:00.000000Z"
"""The due time of a job that waits for other jobs."""

WaitsFor = Literal["time", "limit", "jobs", "turn", "signal", "pause", "nothing"]
"""The kinds of things for which a job or run can wait. A job of any kind can also be paused.

time: its due time, its retry, or the timeout of its wait. A signal or a child may end such a wait earlier.
limit: room in a limit, or the end of an earlier run that it must not overlap.
jobs: the end of the jobs that it `needs`.
turn: the end of the earlier jobs of its order key.
signal: a signal or the end of a child, without a timeout.
pause: the resume of its job. Only a run that would start otherwise waits for that.
nothing: it is running, or on its way to a worker.
"""
DUE: dict[WaitsFor, str] = {"jobs": NEEDS, "turn": BEHIND}
"""The due time of a job that waits for each of these."""
AWAITED: dict[WaitsFor, str] = {"jobs": "other jobs", "turn": "its turn"}
"""The words for each kind in DUE, as in `waits for its turn`."""
WAITING: dict[WaitsFor, str] = {"turn": "behind an order key"}
"""The kinds in DUE that the status, the filters and the screens count as `waiting`, with the words of the console's count."""


def waits_for(row: Mapping[str, Any]) -> WaitsFor:
    """Says what a job or a live run waits for. `row` is its row in a list."""
    if "next_run_at" in row:
        needs = isinstance(row["policy"], dict) and "needs" in row["policy"]
        due = None if row["next_run_at"] == NEEDS else row["next_run_at"]  # without needs, it is the job's own time
        return "jobs" if needs else "limit" if row["held"] and not row.get("paused") else due_waits_for(due)
    if row.get("waits_for") == "turn":
        return "turn"
    if row.get("state") in {SLEEPING, "retrying"}:
        return "signal" if row["retry_at"] == FOREVER else "time"
    # No scheduler has published it since its redrive or backfill, whose rate may delay it.
    if row.get("state") == "waiting" and row.get("ready_at") and (row.get("lineage") or row.get("backfill")):
        return "time"
    return "pause" if row.get("waits_for") == "pause" else "limit" if row.get("state") == "held" else "nothing"


def is_unpublished(run: Mapping[str, Any]) -> bool:
    """Whether a live run stays in the store until a scheduler publishes it."""
    return bool(run.get("ready_at") or run.get("waits_for"))


def is_just_redriven(run: Mapping[str, Any]) -> bool:
    """Whether a live run was redriven, and no scheduler has published it since."""
    return bool(run.get("state") == "waiting" and is_unpublished(run) and run.get("lineage"))


def is_waiting(row: Mapping[str, Any]) -> bool:
    return waits_for(row) in WAITING


def with_waits_for(row: Mapping[str, Any]) -> dict[str, Any]:
    """The row of a job or live run as --json prints it."""
    return {**row, "waits_for": waits_for(row) if "job_id" in row else row.get("waits_for") or waits_for(row)}


def due_waits_for(due: str | None) -> WaitsFor:
    """Says what a job waits for, given its stored due time."""
    return next((what for what, its in DUE.items() if its == due), "time")


def check_unreserved(time: datetime | None, what: str) -> None:
    """Raises UsageError if a job with this due time would seem to wait for something else.

    The whole second of each time in DUE is reserved, so a new kind can take one of its microseconds, which `rota.submit` refuses, too.
    """
    if time and time.year == 9999 and rfc3339(time.replace(microsecond=0)) in DUE.values():
        raise UsageError(
            f"{what} is {rfc3339(time)}, which Rota reserves for jobs that wait for others: give another time"
        )


def waiting_due(*, needs: object, order_key: str | None) -> str | None:
    """The due time to store for a new one-off job. None if it waits only for its time."""
    return NEEDS if needs else BEHIND if order_key else None


def wait_end(now: str, timeout: float | None) -> str:
    """The end to store for a wait that begins now."""
    return FOREVER if timeout is None else shifted(now, timeout)


def deadline_of(end: str | None) -> str | None:
    """The time at which a wait with this stored end times out. None if it has no timeout."""
    return None if end == FOREVER else end
