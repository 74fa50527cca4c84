"""Schedules with an `expect`: each has to succeed again within this time, or it is overdue. Pure.

Once a minute, a scheduler looks for the latest success of each of them, and stores an `Expected`. The store deletes old history, so
this is what remembers a success from long ago.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NamedTuple

from rota.sched.base.durations import duration_text, shifted

if TYPE_CHECKING:
    from collections.abc import Mapping


class Expected(NamedTuple):
    """The result of a check.

    expect: the longest time without a success, in seconds.
    since: the schedule has had no success after this time. It is the end of its latest successful run, or the time when Rota began to
        wait for one.
    overdue_at: when the schedule became overdue. None if it is not.
    """

    expect: float
    since: str
    overdue_at: str | None = None


def overdue_text(row: Mapping[str, Any]) -> str:
    """Says why a schedule is overdue. `row` has the fields of an `Expected`."""
    since = row["since"][:19].replace("T", " ")
    return f"no run has succeeded since {since} UTC, but one is expected every {duration_text(row['expect'])}"


def expected(known: Expected | None, expect: float, succeeded_at: str | None, next_tick: str, now: str) -> Expected:
    """Decides whether a schedule is overdue.

    A new or changed `expect` counts from now, unless the schedule is overdue already. If the next tick is further away than `expect`, as
    for a schedule that starts next month, it counts from that tick.

    known: the result of the last check. None for the first one.
    succeeded_at: the end of the latest successful run since the last check, if there was one.
    """
    since = now if next_tick <= shifted(now, expect) else next_tick
    if known is not None and (known.expect == expect or known.overdue_at):
        since = min(known.since, max(now, next_tick))  # it can only be later if the clock was set back
    since = max(since, succeeded_at or since)
    late_at = shifted(since, expect)
    return Expected(expect, since, late_at if late_at <= now else None)
