"""The policies of a schedule and their values (docs/explanation/time.md, docs/guides/scheduling.md)."""

from collections.abc import Callable
from datetime import datetime
from typing import Any, Literal

from rota.sched.base import user_warnings

DstGap = Literal["run_after", "shift", "skip"]
"""Decides when a tick runs whose local time does not exist, because the clock is put forward."""
DstOverlap = Literal["first", "last", "both", "skip"]
"""Decides when a tick runs whose local time occurs twice, because the clock is put back."""
Roll = Literal["previous", "next", "skip"]
"""Decides about a tick on a day that its calendar closes."""
Overlap = Literal["allow", "skip", "wait", "cancel_other"]
"""Decides about a tick that is due while another run of the same job is still alive."""

MOST_CATCHUP = 1000
"""The largest `catchup_limit` that takes effect.

The limit exists because a scheduler computes the missed ticks one by one while it holds the lock on their job.
"""

MISFIRE: dict[str, tuple[str, Callable[[Any, int, bool], list[datetime]]]] = {
    "run_latest": ("only the latest", lambda due, _limit, _on_time: due.latest(1)),
    "run_earliest": ("only the earliest", lambda due, _limit, _on_time: [due.cursor]),
    "run_all": ("all, but at most the latest catchup_limit", lambda due, limit, _on_time: due.latest(limit)),
    "skip": (
        "the latest if it is within grace, otherwise none",
        lambda due, _limit, on_time: due.latest(1) if on_time else [],
    ),
}
"""The misfire policies, which decide which missed ticks run. Each has a description and a function that selects the ticks.

The function takes the due ticks within `catchup_window` (a `Backlog`), the `catchup_limit`, and whether the latest tick is within
`grace`. To add a policy, add it here and to the table in docs/guides/scheduling.md. Error messages, the command line's help, previews and
message schemas all use this table.
"""


def warn_about(catchup_limit: object) -> None:
    """Warns if a user asks for too many missed ticks. Stored schedules cause no warning."""
    if isinstance(catchup_limit, int) and catchup_limit > MOST_CATCHUP:
        user_warnings.warn_user(
            f"catchup_limit is {catchup_limit}, but Rota runs at most the latest {MOST_CATCHUP} missed ticks: "
            f"give {MOST_CATCHUP} or less, and let the handler make up for the others with ctx.missed"
        )


def misfires() -> str:
    """Lists all misfire policies with their descriptions."""
    return ", ".join(f"{name} ({text})" for name, (text, _) in MISFIRE.items())
