"""The state that the Postgres store keeps for a scheduler between its claims."""

from __future__ import annotations

import math
import time
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from rota.sched.base.ids import NAME
from rota.sched.store.common.limits.find_turns import Bookmarks
from rota.sched.store.postgres.jobs.lanes import START, LaneBook

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping, Sequence
    from datetime import datetime

    from rota.sched.model.attempts import Dispatch
    from rota.sched.store.postgres.jobs.lanes import Lane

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
    """Schedules are few, so each queue is one lane."""
    idle: bool = True
    """Whether the last claim found nothing."""
    moved: bool = False
    """Whether the current claim has found something."""
    any_ready: bool = False
    any_held: bool = False
    any_free: bool = False
    """Whether a schedule can continue, because its runs have ended."""
    turn_at: float = 0.0
    """The time when held runs may start next."""
    bookmarks: Bookmarks = field(default_factory=Bookmarks)
    busy_until: float = 0.0
    """The scheduler has a backlog until then, because a claim has published as many runs as it could."""
    poll_at: float = 0.0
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
        """Makes the next claim poll, because something that was due at `at` has just been committed."""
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
    def quiet(self) -> bool:
        """Whether nothing has happened for `QUIET_SECONDS` of pacing.py."""
        return 0 < self.quiet_at <= time.monotonic()

    @property
    def leads(self) -> bool:
        """Whether this scheduler reacts to free slots at once. The others look at held runs once a second."""
        return 0 in self.parts
