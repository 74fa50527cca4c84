"""The rows of the table `pause`, in which each store keeps all pauses. Pure.

| `kind` | `target` | applies |
|---|---|---|
| job | the job's id | while `job.paused` is true |
| run | `JOB@TICK` | to a live run whose job has no row any more |
| limit | the name of a row of the limits: a limit, `queue:NAME`, `tenant:NAME`, or a key | until `paused_until` |

The flags `job.paused` and `queue.paused` only spare claims a look at this table. Housekeeping deletes the pauses of
jobs and runs that have ended.
"""

from collections.abc import Mapping
from typing import Any, Literal, NamedTuple

PauseKind = Literal["job", "run", "limit"]


class StoredPause(NamedTuple):
    """Who has paused something, when, why, and until when.

    by, at: None if a scheduler has paused a job, because it could not compute the job's schedule.
    until: None if the pause lasts until a resume.
    """

    by: str | None = None
    at: str | None = None
    reason: str | None = None
    until: str | None = None


COLUMNS = tuple(f"paused_{name}" for name in StoredPause._fields)
"""The columns of a `StoredPause`."""
_IN_STATE = ("by", "since", "why", "until")
"""The same fields in the state of a `StoredLimit`."""


def run_target(job_id: str, tick: str) -> str:
    return f"{job_id}@{tick}"


def flagged_by(name: str, *, queue: bool) -> tuple[PauseKind, str]:
    """The kind and target of the pause for which the flag of a queue or job stands."""
    return ("limit", f"queue:{name}") if queue else ("job", name)


def split_state(state: Mapping[str, Any]) -> tuple[dict[str, Any], StoredPause | None]:
    """Splits the state of a limit into the part that the limit's row keeps, and its pause."""
    rest = {name: value for name, value in state.items() if name not in _IN_STATE}
    return rest, StoredPause(*map(state.get, _IN_STATE)) if "until" in state else None


def joined_state(rest: Mapping[str, Any], pause: StoredPause | None) -> dict[str, Any]:
    """The inverse of `split_state`."""
    return {**rest, **dict(zip(_IN_STATE, pause or (), strict=False))}
