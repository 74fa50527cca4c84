"""When a scheduler polls, how far back the poll reads, and how long the scheduler sleeps.

A *poll* finds out what is due, and a *claim* takes it (claim.py). A *lane* is one partition of one queue, and its
*watermark* is the due time from which claims read it (lanes.py). A *held* run waits until its limits have room. A
*ready* run waits to be published again. A queue's *cap* limits its runs that are published but have not begun. A queue
that has reached its cap is *closed*, and claims skip it.

The functions update a `SchedulerState`. `began` and `ended` are the start and end of a poll on the monotonic clock.
"""

from __future__ import annotations

import math
import time
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, NamedTuple

from rota.sched.base.ids import NAME
from rota.sched.store.common.limits.find_turns import Bookmarks
from rota.sched.store.postgres.fragments import MAX_PAUSE
from rota.sched.store.postgres.jobs.lanes import START, TRAIL, Lane, LaneBook

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Mapping, Sequence

    from rota.sched.model.attempts import Dispatch


POLL_SECONDS, POLL_SHARE = 1.0, 0.05
"""The usual time between polls. With thousands of lanes, polls may take up to a twentieth of the scheduler's time."""
QUIET_SECONDS = 10.0
"""If nothing has happened for this long, and nothing is due within this time, polls come only every MAX_PAUSE seconds."""
DEEP_SECONDS, DEEP = 5.0, timedelta(seconds=20)
"""Polls start at the watermarks of claims. Every five seconds, one starts 20 s earlier to find submits that committed late."""
WHOLE_SECONDS, WHOLE_SHARE = 60.0, 0.001
"""Every minute, a poll reads all lanes from the start to find rows that were changed by hand.

If that poll is slow, the interval grows, so that such polls take at most WHOLE_SHARE of the time.
"""
DEAF_SECONDS = 5.0
"""Replaces WHOLE_SECONDS while notifications do not arrive."""
BUSY_SECONDS = 5.0
"""A scheduler counts as busy for this long after a claim that took as many runs as it could.

The next claim alone would not show a backlog, because claims pause while a queue is at its cap.
"""
HEAD_START = 0.01
"""After a claim that skipped its poll, the poll waits this many seconds.

An immediate poll would compete for CPU with the delivery of the claimed runs.
"""
TIGHT_SECONDS = 0.25
"""A busy scheduler checks whether limits have room for a whole claim, so that it need not hold those runs.

If no limit had that much room, claims skip the check for this many seconds.
"""
LONG_AGO = 86_400.0
"""If a schedule has been due for longer than this many seconds, schedules are read from the start."""


LOCKED_SECONDS = 0.02
"""The pause before the next claim if other sessions have locked all due rows. It doubles up to the time between polls."""


@dataclass
class SchedulerState:
    """The store's memory of a scheduler between claims. `*_at` are times of the monotonic clock."""

    member: int
    parts: Sequence[int] = ()
    queues: Mapping[str, int] = field(default_factory=dict)
    """Queues that are not paused, with their caps."""
    lanes: list[Lane] = field(default_factory=list)
    due: LaneBook = field(default_factory=LaneBook)
    ready: LaneBook = field(default_factory=LaneBook)
    schedules: LaneBook = field(default_factory=LaneBook)
    """Schedules are few, so each queue has one watermark for all partitions, kept in the lane of partition 0."""
    idle: bool = True
    """Whether the last claim found nothing."""
    moved: bool = False
    """Whether the current claim has found something."""
    told: bool = False
    """Whether a notification has come since the last claim."""
    any_ready: bool = False
    any_held: bool = False
    any_free: bool = False
    """Whether a schedule that had to wait for its previous run can continue, because that run has ended."""
    any_line: bool = False
    """Whether an order key is in use."""
    any_asleep: bool = False
    """Whether a run may be waiting for a signal."""
    turn_at: float = 0.0
    """The time of the next check whether held runs can start."""
    bookmarks: Bookmarks = field(default_factory=Bookmarks)
    limits: Collection[str] = ()
    """The limits of the jobs in the last claim."""
    claimed: int = 0
    """The number of jobs in the last claim."""
    tight_until: float = 0.0
    busy_until: float = 0.0
    """The scheduler has a backlog until then, because a claim has published as many runs as it could."""
    poll_at: float = 0.0
    next_at: float = 0.0
    """The time when something is due next, if the scheduler was idle at its last poll. Otherwise 0.

    Such a poll also stores that time in `member.wakes_at`, so that clients notify the scheduler of any earlier job.
    """
    admitted: bool = False
    """Whether the last claim ran no statement, and only let the scheduler start held runs (`wait_without_poll`)."""
    rested_at: float = 0.0
    """The earliest time at which a commit may cause the next poll.

    Behind a pooler, any commit on the server causes one (notifications.py). This keeps those polls within POLL_SHARE of
    the scheduler's time.
    """
    deep_at: float = 0.0
    whole_at: float = 0.0
    quiet_at: float = 0.0
    """The time from which polls may slow down. 0 if something has happened since the last poll."""
    fire_at: float = math.inf
    """The time when the next schedule is due."""
    pause: float = LOCKED_SECONDS
    latest: datetime = START
    """The store's time at the last poll."""
    taken: list[Dispatch] = field(default_factory=list)
    """The runs that the current claim has taken so far. They are committed, even if a deadlock repeats the claim."""

    def set_lanes(self, closed: Collection[str]) -> bool:
        """Uses the queues that are not closed, in this scheduler's partitions. Returns whether there is a new lane.

        Skips queues whose names the broker would refuse. Such a name can only come from a direct insert.
        """
        names = [name for name in self.queues if name not in closed and NAME.fullmatch(name)]
        lanes = [(part, name) for part in self.parts for name in names]
        if lanes == self.lanes:
            return False
        new = not set(lanes) <= set(self.lanes)
        self.lanes, self.quiet_at = lanes, 0.0
        self.due.set(lanes)
        self.ready.set(lanes)
        self.schedules.set([(0, name) for name in names])
        if new:  # another scheduler may have left schedules behind that were due long ago
            self.schedules.lower(START)
        return new

    def lower(self, at: datetime) -> None:
        """Moves the watermarks back to `at`, and makes the next claim poll.

        Something that was due at `at` has just been committed.
        """
        self.poll_at = self.turn_at = 0.0
        for book in (self.due, self.ready, self.schedules):
            book.lower(at)

    @property
    def firing(self) -> bool:
        """Whether schedules are due or held runs may start."""
        return self.advancing or self.admitting

    @property
    def advancing(self) -> bool:
        """Whether schedules are due or can continue."""
        return self.any_free or time.monotonic() >= self.fire_at

    @property
    def admitting(self) -> bool:
        """Whether held runs may start."""
        return self.any_held and time.monotonic() >= self.turn_at

    @property
    def may_find_room(self) -> bool:
        """Whether the next claim is likely to take jobs with limits that have room, and has nothing else to do."""
        return (
            bool(self.limits)
            and not (self.idle or self.any_ready)
            and self.tight_until <= time.monotonic() < self.poll_at
        )

    @property
    def quiet(self) -> bool:
        """Whether nothing has happened for `QUIET_SECONDS`."""
        return 0 < self.quiet_at <= time.monotonic()

    @property
    def leads(self) -> bool:
        """Whether this is the one scheduler that starts held runs as soon as a limit gets room.

        The others check once a second.
        """
        return 0 in self.parts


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
    any_line, any_note: whether an order key is in use, and whether the next job of such a key may have to become due.
    any_asleep: as in `SchedulerState`.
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
    any_line: bool = False
    any_note: bool = False
    any_asleep: bool = False


def reads_from(me: SchedulerState, began: float) -> datetime | None:
    """The time from which a poll reads its lanes, unless a lane's watermark is earlier.

    None if it starts at the watermarks.
    """
    if began >= me.whole_at:
        return START
    return me.latest - DEEP if began >= me.deep_at else None


def plan_polls(me: SchedulerState, poll: Poll, began: float, ended: float, *, deaf: bool, any_closed: bool) -> None:  # noqa: PLR0913 - all that a poll knows
    """Sets the times of the next polls, and the time at which the next schedule is due.

    deaf: notifications do not arrive.
    any_closed: the scheduler skips a queue.
    """
    took = ended - began
    if not me.quiet_at or deaf or any_closed or poll.any_running or poll.any_held or poll.next_s < QUIET_SECONDS:
        me.quiet_at = ended + QUIET_SECONDS
    usual = min(MAX_PAUSE, max(POLL_SECONDS, took / POLL_SHARE))
    me.poll_at = ended + (MAX_PAUSE if me.quiet_at <= ended else usual)
    me.rested_at = ended + min(POLL_SECONDS, took / POLL_SHARE)
    if began >= min(me.deep_at, me.whole_at):
        me.deep_at = ended + DEEP_SECONDS
    if began >= me.whole_at:
        me.whole_at = ended + max(DEAF_SECONDS if deaf else WHOLE_SECONDS, took / WHOLE_SHARE)
    me.next_at = ended + poll.next_s if me.idle else 0.0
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


def wait_without_poll(me: SchedulerState) -> float | None:
    """The seconds to wait, if the claim can skip its poll because only held runs have woken the scheduler.

    Otherwise None.

    The first such call returns 0, so that the held runs start. The next one returns the rest of the interrupted sleep.
    """
    now, admitted = time.monotonic(), me.admitted
    asleep = me.idle and now < min(me.poll_at, me.next_at)
    me.admitted = asleep and me.any_held and now >= me.turn_at
    if me.admitted:
        return 0.0
    return min(me.poll_at, me.next_at, me.turn_at if me.any_held else math.inf) - now if asleep and admitted else None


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
