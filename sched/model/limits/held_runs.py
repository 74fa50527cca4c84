"""Pauses and resumes held runs. Pure.

Schedulers admit only the held runs whose `waits_for` is "limit". A pause changes it to "pause". So the run stays held,
and keeps its place among the runs that wait for the same limits.
"""

import json
from collections.abc import Mapping
from typing import Any, NamedTuple

from rota.sched.model.limits.gates import JOB

AHEAD_SECONDS = 1.0
"""A worker starts a run within this time after the store has begun it, or hands it back. A pause waits for that."""


class HeldRun(NamedTuple):
    """The columns of a held run that a pause changes.

    limit_group: JSON text.
    again: the run returns to the schedulers, and has to pass its limits again.
    """

    tick: str
    limit_group: str
    again: bool = False


def due_since(run: Mapping[str, Any]) -> str | None:
    """The time at which a held run became due. None for a retry, because the store clears its time when it holds the run."""
    return None if run["begun_at"] and run["begun_at"] >= run["due_at"] else run["due_at"]


def is_paused(run: Mapping[str, Any]) -> bool:
    """Whether the row of a live run is paused."""
    return run.get("waits_for") == "pause"


def waits_for_resume(run: Mapping[str, Any]) -> bool:
    """Whether a live run is paused, or will be paused when its next attempt is due."""
    return is_paused(run) or bool(run.get("paused_by") and run["state"] != "running")


def is_under_pause(run: Mapping[str, Any], paused_at: str) -> bool:
    """Whether the pause of its schedule applies to a live run. It spares later triggers and redrives (`Run.asked_at`)."""
    asked_at = min(run["due_at"], run["lineage"][-1]["at"] if run["redrives"] else run["scheduled_for"])
    return bool(asked_at < paused_at or run["backfill"])


def pauses_at_once(run: Mapping[str, Any]) -> bool:
    """Whether the pause of its job has to hold a run.

    A store's `begin` looks for a pause only if the run has begun before, or was backfilled or redriven (`start_rules.py`).
    """
    if run["state"] == "held":
        return not is_paused(run)
    return run["state"] == "waiting" and not (run["begun_at"] or run["backfill"] or run["lineage"])


def paused(run: Mapping[str, Any]) -> HeldRun:
    """Returns the columns that pause a run. A held run needs a gate, so one without limits gets that of its own job."""
    limit_group = run["limits"] or [run["queue"], [JOB + run["job_id"], ""]]
    return HeldRun(run["scheduled_for"], json.dumps(limit_group, ensure_ascii=False))


def resumed(run: Mapping[str, Any]) -> HeldRun:
    """Returns the columns that resume a held run.

    The run has to pass its limits again, because its stored limits may be outdated: changes of limits skip paused runs,
    and an update of the job can change its keys.
    """
    return HeldRun(run["scheduled_for"], json.dumps(run["limits"], ensure_ascii=False), again=True)


def is_untouched(run: Mapping[str, Any]) -> bool:
    """Whether a run has no message in the broker, has never started, and was never redriven.

    If a user updates the job, such a run gets the new values, too.
    """
    unpublished = run["state"] == "held" or (run["state"] == "waiting" and run["ready_at"] and not run["dispatch"])
    return bool(unpublished and run["begun_at"] is None and not run["lineage"])
