"""Detects overdue schedules. A schedule with the option `expect` is overdue after that long without a success. Pure.

Once a minute, a scheduler finds the latest success of each such schedule, and stores an `Expected`. That record
remembers the success even after the store has deleted old history.
"""

from collections.abc import Mapping
from typing import Any, NamedTuple

from rota.sched.base.durations import duration_text, shifted


class Expected(NamedTuple):
    """The result of a check.

    expect: the longest time without a success, in seconds.
    since: the start of the period without a success. It is the end of the latest successful run, or the time when Rota
        began to wait for one.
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

    A new or changed `expect` counts from now, unless the schedule is overdue already. If the next scheduled time
    (`next_tick`) is further away than `expect`, as for a schedule that starts next month, `expect` counts from that
    time.

    known: the result of the last check. None for the first one.
    succeeded_at: the end of the latest successful run since the last check, if there was one.
    """
    since = now if next_tick <= shifted(now, expect) else next_tick
    if known is not None and (known.expect == expect or known.overdue_at):
        since = min(known.since, max(now, next_tick))  # `known.since` is later only if the clock was set back
    since = max(since, succeeded_at or since)
    late_at = shifted(since, expect)
    return Expected(expect, since, late_at if late_at <= now else None)
