"""Finds overdue schedules, once a minute. Every store uses this, and provides the statements.

A schedule is overdue if it has had no successful run for longer than its policy's `expect`. It is then reported as a late run is
(`late_runs.py`).
"""

from typing import Any, NamedTuple

from rota.sched.base.durations import shifted
from rota.sched.base.errors import UsageError
from rota.sched.base.ids import short
from rota.sched.model.overdue import Expected, expected, overdue_text
from rota.sched.model.retry_and_policy import positive
from rota.sched.store.common.late_runs import add_overdue
lazy from rota.sched.store.protocol import Store
lazy from rota.sched.store.transaction import Queries

LISTED = 100
"""`rota status` lists at most this many overdue schedules: those that have been overdue for longest."""
OVERLAP = 3600.0
"""A check searches for successes from this many seconds before the previous check, because a success may commit late."""


class Expecting(NamedTuple):
    """A schedule that has an `expect`, or had one at the last check.

    expect: the seconds within which it has to succeed, from its stored policy. None if it has none any more. If someone
    has edited the row by hand, this can be any JSON value.
    next_tick: the next time for which it is scheduled. "" if the schedule has ended.
    known: the result of the last check. None if this is the first one.
    succeeded_at: the latest success since the last check.
    """

    job_id: str
    name: str | None
    expect: Any
    next_tick: str
    known: Expected | None
    succeeded_at: str | None


def find_overdue(store: Store) -> Queries[list[str]]:
    """Checks the schedules that have an `expect`. Returns a line for each that has become overdue, or no longer is."""
    now, last = yield from store.lock_expected()
    found: dict[str, Expected | None] = {}
    late: dict[str, str] = {}
    lines = []
    for row in (yield from store.expecting(shifted(min(last, now), -OVERLAP), now)):
        expect = _valid(row.expect)
        new = expected(row.known, expect, row.succeeded_at, row.next_tick, now) if expect else None
        if new != row.known:
            found[row.job_id] = new
        was, name = row.known and row.known.overdue_at, row.name or short(row.job_id)
        if new and new.overdue_at and not was:
            late[row.job_id] = overdue_text(new._asdict())
            yield from add_overdue(store, row.job_id, row.next_tick, new.overdue_at)
            lines.append(f"schedule {name} is overdue: {late[row.job_id]}")
        elif new and was and not new.overdue_at:
            lines.append(f"schedule {name} is no longer overdue")
    if found:
        yield from store.write_expected(found)
    if late:
        yield from store.add_overdue_events(late)
    return lines


def _valid(expect: Any) -> float | None:
    try:
        return positive(expect, "expect")
    except UsageError:
        return None
