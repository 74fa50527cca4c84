"""When a scheduler polls, how far back the poll reads, and how long the scheduler sleeps. Pure.

The functions update a `SchedulerState`. `began` and `ended` are times of the monotonic clock, which claim.py reads.
"""

from __future__ import annotations

import math
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, NamedTuple

from rota.sched.store.postgres.fragments import MAX_PAUSE
from rota.sched.store.postgres.jobs.lanes import START, TRAIL
from rota.sched.store.postgres.jobs.scheduler_state import LOCKED_SECONDS

if TYPE_CHECKING:
    from collections.abc import Iterable

    from rota.sched.store.postgres.jobs.scheduler_state import SchedulerState

POLL_SECONDS, POLL_SHARE = 1.0, 0.05
"""The usual time between polls. With thousands of lanes, polls may take up to a twentieth of the scheduler's time."""
QUIET_SECONDS = 10.0
"""If nothing has happened for this long, and nothing is due within this time, polls come only every MAX_PAUSE seconds."""
DEEP_SECONDS, DEEP = 5.0, timedelta(seconds=20)
"""Polls start at the watermarks of claims. Every five seconds, one starts 20 s earlier to find submits that committed late."""
WHOLE_SECONDS, WHOLE_SHARE = 60.0, 0.001
"""Every minute, a poll reads all lanes from the start to find rows that were changed by hand. Slow polls do so less often."""
DEAF_SECONDS = 5.0
"""Replaces WHOLE_SECONDS while notifications do not arrive."""
BUSY_SECONDS = 5.0
"""For this long after a full claim, a scheduler counts as busy. A full queue interrupts the claims of a backlog."""
LONG_AGO = 86_400.0
"""If a schedule has been due for longer than this many seconds, schedules are read from the start."""


class Poll(NamedTuple):
    """The row that POLL returns.

    now: the store's time.
    next_s: the seconds until anything is due.
    schedule_s: the seconds until a schedule is due. None if the scheduler has none.
    any_held, any_free: as in `SchedulerState`.
    due: the partition and queue of each lane that has due rows, and since when a job is due and a run is ready there.
    queues: the queues that are not paused, with their caps.
    schedulers: the ids of the live schedulers.
    any_running: whether a worker executes a run.
    """

    now: datetime
    next_s: float
    schedule_s: float | None
    any_held: bool
    any_free: bool
    due: list[tuple[int, str, str | None, str | None]] | None
    queues: dict[str, int] | None
    schedulers: list[int]
    any_running: bool


def reads_from(me: SchedulerState, began: float) -> datetime | None:
    """The latest time from which a poll reads its lanes. None if it starts at their watermarks."""
    if began >= me.whole_at:
        return START
    return me.latest - DEEP if began >= me.deep_at else None


def plan_polls(me: SchedulerState, poll: Poll, began: float, ended: float, *, deaf: bool, any_closed: bool) -> None:  # noqa: PLR0913 - all that a poll knows
    """Sets the times of the next polls, and of the next look at schedules.

    deaf: notifications do not arrive.
    any_closed: the scheduler skips a queue.
    """
    took = ended - began
    if not me.quiet_at or deaf or any_closed or poll.any_running or poll.any_held or poll.next_s < QUIET_SECONDS:
        me.quiet_at = ended + QUIET_SECONDS
    usual = min(MAX_PAUSE, max(POLL_SECONDS, took / POLL_SHARE))
    me.poll_at = ended + (MAX_PAUSE if me.quiet_at <= ended else usual)
    if began >= min(me.deep_at, me.whole_at):
        me.deep_at = ended + DEEP_SECONDS
    if began >= me.whole_at:
        me.whole_at = ended + max(DEAF_SECONDS if deaf else WHOLE_SECONDS, took / WHOLE_SHARE)
    me.fire_at = math.inf if poll.schedule_s is None else ended + poll.schedule_s


def move_watermarks(me: SchedulerState, poll: Poll, queues: Iterable[str]) -> None:
    """Moves the watermarks forward where a poll found nothing due, and back to what it found. `queues` are those that it read."""
    due = poll.due or ()
    me.due.polled({(part, queue) for part, queue, since, _ in due if since}, poll.now)
    me.ready.polled({(part, queue) for part, queue, _, since in due if since}, poll.now)
    if poll.schedule_s is None or poll.schedule_s > 0:
        me.schedules.polled((), poll.now)
    else:
        late = poll.now + timedelta(seconds=poll.schedule_s) - TRAIL if poll.schedule_s > -LONG_AGO else START
        for queue in queues:
            me.schedules.lower(late, (0, queue))
    for part, queue, job_since, ready_since in due:
        if job_since is not None:
            me.due.lower(datetime.fromisoformat(job_since), (part, queue))
        if ready_since is not None:
            me.ready.lower(datetime.fromisoformat(ready_since), (part, queue))
            me.any_ready = True


def wait_after_poll(me: SchedulerState, poll: Poll, ended: float) -> float:
    """The seconds until something is due, held runs may start, or the next poll comes."""
    turn_s = me.turn_at - ended if me.any_held else math.inf
    return max(0.0, min(poll.next_s, turn_s, me.poll_at - ended))


def wait_after_claim(me: SchedulerState, wait: float, *, busy: bool, firing: bool) -> float:
    """Ends a claim, and returns the seconds for which the scheduler sleeps.

    wait: the result of `wait_after_poll`, if the claim has polled.
    busy: the claim has tried to take rows.
    firing: schedules are due, or held runs may start.
    """
    announced = me.idle  # only the poll of an idle scheduler sets `wakes_at`
    me.idle, me.moved = not me.moved, False
    if not me.idle:
        me.pause, me.quiet_at = LOCKED_SECONDS, 0.0
    if not me.idle or firing or not announced:
        return 0.0
    if busy:  # the poll found due rows, so other sessions must have locked them
        wait, me.pause = me.pause, min(POLL_SECONDS, me.pause * 2)
    return wait
