"""The pause of a held run. Pure.

The limits of a held run begin with its queue, and schedulers admit only the runs of queues that they serve. A pause replaces that
queue by NO_QUEUE, so the run stays held, and keeps its place among the runs that wait for the same limits.
"""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Mapping

NO_QUEUE = ""
PAUSED_PREFIX = f'["{NO_QUEUE}",'
"""The limits of a paused run begin with this text."""


class HeldRun(NamedTuple):
    """The columns of a held run that a pause changes.

    limits: JSON text.
    by, at, reason: a pause that no job's row records.
    again: the run has to pass its limits again, so it waits for a claim.
    """

    tick: str
    limits: str
    by: str | None = None
    at: str | None = None
    reason: str | None = None
    again: bool = False


def with_queue(limits: list[Any], queue: str) -> str:
    """The limits of a run with another queue, as JSON text."""
    return json.dumps([queue, *limits[1:]], ensure_ascii=False)


def is_paused(run: Mapping[str, Any]) -> bool:
    """Whether the row of a live run is paused."""
    return bool(run["state"] == "held" and run["limits"] and run["limits"][0] == NO_QUEUE)


def waits_for_resume(run: Mapping[str, Any]) -> bool:
    """Whether a live run is paused, or will be when its start comes."""
    return is_paused(run) or bool(run.get("paused_by") and run["state"] != "running" and not is_first_attempt(run))


def is_first_attempt(run: Mapping[str, Any]) -> bool:
    """Whether the first attempt of a run is on its way to a worker, or runs. A pause does not recall it."""
    if run["state"] == "running":
        return not run["errors"] and run["attempt"] <= 1
    return run["state"] == "waiting" and not (run["begun_at"] or run["lineage"])


def paused(run: Mapping[str, Any], by: str | None = None, at: str | None = None, reason: str | None = None) -> HeldRun:
    """A held run that is paused. Only a run whose job has no row records who has paused it, when and why."""
    return HeldRun(run["scheduled_for"], with_queue(run["limits"], NO_QUEUE), by, at, reason)


def resumed(run: Mapping[str, Any]) -> HeldRun:
    """A run that passes its limits again, because a change of limits leaves paused runs out, and an update can change their keys."""
    return HeldRun(run["scheduled_for"], with_queue(run["limits"], run["queue"]), again=True)


def is_untouched(run: Mapping[str, Any]) -> bool:
    """Whether a run has neither a message nor an attempt, and has never died. Its job's definition can still change it."""
    unpublished = run["state"] == "held" or (run["state"] == "waiting" and run["ready_at"] and not run["dispatch"])
    return bool(unpublished and run["begun_at"] is None and not run["lineage"])
