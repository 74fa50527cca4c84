"""Says what a job or a live run waits for. Pure.

The stores keep that in the column `waits_for` of `job` and `run`. It is null if the row waits only for its time, or for
nothing. `explain` and the screens call the function `waits_for`, which also tells these two cases apart.
"""

from collections.abc import Mapping
from typing import Any, Literal, cast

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
AWAITED: dict[WaitsFor, str] = {"jobs": "other jobs", "turn": "its turn"}
"""The kinds in which a job has no due time, with their words, as in `waits for its turn`."""
WAITING: dict[WaitsFor, str] = {"turn": "behind an order key"}
"""The kinds that the status, the filters and the screens count as `waiting`, with the words of the console's count."""


def waits_for(row: Mapping[str, Any]) -> WaitsFor:
    """Says what a job or a live run waits for. `row` is its row in a list."""
    if "next_run_at" in row:
        # During a pause, no scheduler checks whether the run for which a schedule waits has ended.
        return "time" if row["held"] and row["paused"] else row["waits_for"] or "time"
    if (stored := row.get("waits_for")) in {"turn", "signal", "pause"}:
        return cast("WaitsFor", stored)
    if row.get("state") in {"sleeping", "retrying"}:
        return "time"
    # No scheduler has published it since its redrive or backfill, whose rate may delay it.
    if row.get("state") == "waiting" and row.get("ready_at") and (row.get("lineage") or row.get("backfill")):
        return "time"
    return "limit" if row.get("state") == "held" else "nothing"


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
    return {**row, "waits_for": waits_for(row)}
