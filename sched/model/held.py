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
_ENTRY = "Paused"


class HeldRun(NamedTuple):
    """The columns of a held run that a pause changes.

    limits: JSON text.
    again: the run has to pass its limits again, so it waits for a claim.
    """

    tick: str
    limits: str
    errors: list[Any] | None
    again: bool = False


def with_queue(limits: list[Any], queue: str) -> str:
    """The limits of a run with another queue, as JSON text."""
    return json.dumps([queue, *limits[1:]], ensure_ascii=False)


def is_paused(run: Mapping[str, Any]) -> bool:
    """Whether the row of a live run is paused."""
    return bool(run["state"] == "held" and run["limits"] and run["limits"][0] == NO_QUEUE)


def pause_of(run: Mapping[str, Any]) -> Mapping[str, Any]:
    """The fields `by`, `at` and `reason` of a pause that no job's row records. Empty if there is none."""
    last = (run["errors"] or [None])[-1]
    return last if isinstance(last, dict) and last.get("type") == _ENTRY and "by" in last else {}


def paused(run: Mapping[str, Any]) -> HeldRun:
    """A held run of a schedule that is paused."""
    return HeldRun(run["scheduled_for"], with_queue(run["limits"], NO_QUEUE), run["errors"])


def paused_by(run: Mapping[str, Any], by: str, at: str, reason: str | None) -> HeldRun:
    """A paused run whose job has no row. The run records the pause itself, as an interruption."""
    message = f"{by} paused it: {reason}" if reason else f"{by} paused it"
    entry = {"attempt": run["attempt"] + 1, "type": _ENTRY, "message": message, "interruption": True}
    return paused(run)._replace(errors=[*(run["errors"] or ()), {**entry, "by": by, "at": at, "reason": reason}])


def resumed(run: Mapping[str, Any]) -> HeldRun:
    """A paused run that only its limits hold again."""
    errors = (run["errors"][:-1] or None) if pause_of(run) else run["errors"]
    return HeldRun(run["scheduled_for"], with_queue(run["limits"], run["queue"]), errors)


def is_untouched(run: Mapping[str, Any]) -> bool:
    """Whether a run has neither a message nor an attempt, and has never died. Its job's definition can still change it."""
    unpublished = run["state"] == "held" or (run["state"] == "waiting" and run["ready_at"] and not run["dispatch"])
    return bool(unpublished and run["begun_at"] is None and not run["lineage"])
