"""The handlers that report to Celery the outcomes that only Rota knows. They are no tasks, but use the tasks' default queue."""

from collections.abc import Mapping
from typing import Any

from rota.sched.base.adapters import ADAPTERS

REPORTS = FAILED, REVOKED, SUCCEEDED, FIND_CANCELS = tuple(
    f"celery-{name}" for name in ("failed", "revoked", "succeeded", "find-cancels")
)
_ENVELOPE = next(each.envelope for each in ADAPTERS if each.framework == "Celery")


def is_of_host(schedule: Mapping[str, Any]) -> bool:
    """Whether a stored schedule comes from Celery's adapter: an entry of beat, or the search for cancels."""
    return schedule["handler"] in REPORTS or _ENVELOPE in schedule["args"]
