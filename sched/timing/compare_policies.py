"""Previews what each policy would do to a schedule's ticks near clock changes, and after an outage. Pure."""

from dataclasses import replace
from datetime import datetime, timedelta
from itertools import takewhile
from typing import NamedTuple, get_args

from rota.sched.timing.backlog import Backlog
from rota.sched.timing.due_ticks import Advance, advance_all
from rota.sched.timing.schedule_policies import MISFIRE, DstGap, DstOverlap
from rota.sched.timing.ticks import Fire, fires, next_tick
from rota.sched.timing.zones import changes
lazy from rota.sched.timing.schedule import Schedule


class ClockChange(NamedTuple):
    """A clock change, and its effect on a schedule under each value of the policy that applies.

    at: the instant of the change, in UTC.
    moved: how far the clock moves. Negative if it is put back.
    policy: the policy that applies, `dst_gap` or `dst_overlap`.
    fires: the times at which the job runs within `moved` before and after the change, for each value of the policy.
    """

    at: datetime
    moved: timedelta
    policy: str
    fires: dict[str, list[Fire]]


def clock_changes(schedule: Schedule, after: datetime, most: int = 100) -> list[ClockChange]:
    """Returns the next two clock changes in the schedule's zone within three years. `most` limits the fires per policy value."""
    found = changes(schedule.tz, after, after + timedelta(days=3 * 366))[:2]
    return [_change(schedule, new.start, new.offset - old.offset, most) for old, new in found]


def _change(schedule: Schedule, at: datetime, moved: timedelta, most: int) -> ClockChange:
    policy, values = ("dst_gap", get_args(DstGap)) if moved > timedelta(0) else ("dst_overlap", get_args(DstOverlap))
    begin, end = at - abs(moved) - timedelta(seconds=1), at + abs(moved)
    near = {value: fires(replace(schedule, **{policy: value}), begin, most) for value in values}
    return ClockChange(
        at, moved, policy, {value: list(takewhile(lambda f: f.utc < end, near[value])) for value in values}
    )


def outage(schedule: Schedule, since: datetime, until: datetime) -> tuple[int | None, dict[str, Advance]]:
    """Returns the number of ticks that an outage from `since` to `until` misses, and the plan of each misfire policy for them.

    The number is None if there are too many to count.
    """
    first = next_tick(schedule, since, since)
    plans = {
        policy: advance_all(replace(schedule, misfire=policy), "", first, first, until, left=schedule.max_runs)
        for policy in MISFIRE
    }
    return 0 if first is None or first > until else Backlog(schedule, first, until).count(), plans
