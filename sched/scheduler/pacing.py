"""When a scheduler polls, which lanes it claims from, and how long it sleeps.

A poll finds out what is due, and a claim takes it (claims.py), from the watermark of each lane on (lanes.py). Claims
also take the runs that are ready to be published again. They skip the `closed` queues, which have reached their cap on
runs that are published but have not begun (queue_depths.py).

While little is due, a scheduler sleeps. Clients then notify it of each job, and it claims only from the queues that
notifications and polls name. Under load it stays awake: clients stop notifying, and it claims again and again.

All `*_at` and `*_until` are times of the monotonic clock.
"""

import math
import time
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta

from rota.sched.base.ids import NAME, PARTITIONS
from rota.sched.scheduler.lanes import TRAIL, LaneBook
from rota.sched.store.common.limits.next_starts import Bookmarks
from rota.sched.store.lane_store import START, Hint, Lane, Poll
from rota.sched.store.protocol import MAX_PAUSE
lazy from rota.sched.model.attempts import Dispatch
lazy from rota.sched.model.urgent import Rooms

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
AGAIN_SECONDS = 0.05
"""A scheduler that has just fallen asleep polls again after this time, for the submits that have still seen it awake."""
HEAD_START = 0.005
"""A poll that is due waits this long after a notified claim, so that it does not compete with the delivery of the runs."""
LOCKED_SECONDS = 0.02
"""The pause before the next claim if other sessions have locked all due rows. It doubles up to the time between polls."""
LONG_AGO = 86_400.0
"""If a schedule has been due for longer than this many seconds, schedules are read from the start."""

WAKES, SLEEPS, RATE_SECONDS = 300.0, 150.0, 0.25
"""Schedulers wake above this many runs a second, and fall asleep below that many. The rate covers about RATE_SECONDS."""
SPIN_SECONDS = 0.002
"""The pause of an awake scheduler after a claim that has found nothing."""
HOT_SECONDS, COLD_SHARE = 2.0, 0.1
"""An awake scheduler claims from a queue for HOT_SECONDS after its last run.

It reads the other queues only now and then, so that they take at most COLD_SHARE of its time.
"""
LANES_A_JOB, MAX_COLD_SECONDS = 10, 2.0
"""Claiming a job takes about as long as reading this many empty lanes. No queue goes unread for longer than those seconds."""
BUSY_SECONDS = 5.0
"""A scheduler has a backlog for this long after a claim that took as many runs as it could.

The next claim alone would not show a backlog, because claims pause while a queue is at its cap.
"""
TIGHT_SECONDS = 0.25
"""An awake scheduler checks whether limits have room for a whole claim, so that it need not hold those runs.

If no limit had that much room, claims skip the check for this many seconds.
"""
URGENT_SECONDS, CROWDED_SECONDS = 0.2, 0.05
"""A scheduler with a backlog looks for urgent jobs this often, and more often while some wait for room in their lanes."""


@dataclass
class Polls:
    """When a scheduler polls all its queues, and when single ones."""

    at: float = 0.0
    of_queue: dict[str, float] = field(default_factory=dict)
    rested_at: float = 0.0
    """The earliest time at which a mere guess may cause the next poll of all queues. This keeps those within POLL_SHARE."""
    usual_at: float = math.inf
    """When that poll comes at the latest, unless the scheduler is quiet."""
    deep_at: float = 0.0
    whole_at: float = 0.0
    quiet_at: float = 0.0
    """The time from which polls may slow down. 0 if something has happened since the last poll."""
    put_off: bool = False
    """Whether the latest claim has gone ahead of a poll that was due."""
    pause: float = LOCKED_SECONDS
    asleep: bool | None = None
    """Whether the latest poll has stored that the scheduler is asleep. None before the first poll."""
    latest: datetime = START
    """The store's time at the latest poll."""
    writers: dict[str, datetime] = field(default_factory=dict)
    """The open transactions, each with about the earliest due time of the rows that it may hide."""
    ended_since: datetime | None = None
    """The earliest such time among those that have ended since the latest deep poll. They may have sent no notification."""

    @property
    def quiet(self) -> bool:
        """Whether nothing has happened for `QUIET_SECONDS`."""
        return 0 < self.quiet_at <= time.monotonic()

    @property
    def next_at(self) -> float:
        return min(self.at, min(self.of_queue.values(), default=math.inf))

    def stir(self) -> None:
        """Notes that something has happened, which ends a quiet time."""
        self.at, self.quiet_at = min(self.at, self.usual_at), 0.0

    def expect(self, queue: str, at: float) -> None:
        """Plans a poll of one queue."""
        self.of_queue[queue] = min(at, self.of_queue.get(queue, at))

    def reads_from(self, began: float) -> datetime | None:
        """The time from which a poll of all queues reads, unless a lane's watermark is earlier. None for the watermarks."""
        if began >= self.whole_at:
            return START
        return min(self.latest, self.ended_since or self.latest) - DEEP if began >= self.deep_at else None

    def note_writers(self, poll: Poll) -> None:
        """Makes the next deep poll read back to the rows that were hidden by the transactions that have just ended.

        A transaction hides the rows that it has stored since it was first seen, and may have locked those that are due.
        An awake scheduler ignores locks, or all lanes would be read from the beginning of its backlog.
        """
        due = [datetime.fromisoformat(at) for lane in poll.due or () for at in lane[2:] if at and self.asleep]
        since = min([poll.now, *due]) if self.latest > START else START + DEEP  # the first poll cannot know their age
        before, self.writers = self.writers, {xid: min(since, self.writers.get(xid, since)) for xid in poll.writers}
        for xid in before.keys() - self.writers.keys():
            self.ended_since = min(before[xid], self.ended_since or poll.now)

    def plan(self, began: float, ended: float, *, deaf: bool, active: bool) -> None:
        """Plans the next poll of all queues after one. `deaf` means that notifications do not arrive."""
        took = ended - began
        if not self.quiet_at or deaf or active:
            self.quiet_at = ended + QUIET_SECONDS
        self.usual_at = ended + min(MAX_PAUSE, max(POLL_SECONDS, took / POLL_SHARE))
        self.at = min(self.at, ended + MAX_PAUSE if self.quiet_at <= ended else self.usual_at)
        self.rested_at = ended + min(POLL_SECONDS, took / POLL_SHARE)
        if began >= min(self.deep_at, self.whole_at):
            self.deep_at, self.ended_since = ended + DEEP_SECONDS, None
        if began >= self.whole_at:
            self.whole_at = ended + max(DEAF_SECONDS if deaf else WHOLE_SECONDS, took / WHOLE_SHARE)


@dataclass
class Load:
    """How many runs a scheduler has lately taken, and from which queues."""

    awake: bool = False
    rate: float = 0.0
    """The runs that all schedulers take each second, as of `rate_at`."""
    rate_at: float = 0.0
    hot_until: dict[str, float] = field(default_factory=dict)
    cold_at: float = 0.0
    """When a claim reads the other queues again."""
    backlog_until: float = 0.0

    def note(self, runs: float, *, full: bool) -> None:
        now = time.monotonic()
        faded = self.rate * math.exp((self.rate_at - now) / RATE_SECONDS)
        self.rate, self.rate_at = 2 * WAKES if full else min(2 * WAKES, faded + runs / RATE_SECONDS), now
        self.awake = self.rate > (SLEEPS if self.awake else WAKES)
        if full:
            self.backlog_until = now + BUSY_SECONDS

    def rest_cold(self, began: float, took: float) -> None:
        """Plans the next read of the other queues, after one that has taken these seconds."""
        self.cold_at = began + min(MAX_COLD_SECONDS, took / COLD_SHARE)

    def hot(self) -> list[str]:
        now = time.monotonic()
        self.hot_until = {queue: until for queue, until in self.hot_until.items() if until > now}
        return list(self.hot_until)


@dataclass
class Held:
    """When a scheduler lets held runs start."""

    any: bool = False
    any_limit: bool = False
    """Whether the store had a limit at the latest claim."""
    at: float = 0.0
    bookmarks: Bookmarks = field(default_factory=Bookmarks)
    limits: Collection[str] = ()
    claimed: int = 0
    """The limits of the jobs in the last claim, and the number of these jobs."""
    tight_until: float = 0.0

    @property
    def next_at(self) -> float:
        return self.at if self.any else math.inf


@dataclass
class Ticks:
    """When a scheduler advances its schedules."""

    at: float = math.inf
    any_free: bool = False
    """Whether a schedule that had to wait for its previous run can continue, because that run has ended."""

    @property
    def due(self) -> bool:
        return self.any_free or time.monotonic() >= self.at


@dataclass
class Urgent:
    """When a scheduler looks for urgent jobs (`sched/model/urgent.py`). Without a backlog, claims take them like any others."""

    at: float = 0.0
    crowded: Collection[str] = ()
    """The queues in which the last look has found urgent jobs. Other claims leave these jobs out."""
    ticks: Rooms = field(default_factory=dict)
    """The lanes in which the last look has found due schedules."""
    any_closed: bool = False
    found: bool = False
    """Whether a claim under the lock of limits has seen urgent jobs, which the next claim has to take."""


@dataclass
class SchedulerState:
    """What a scheduler remembers between claims."""

    node: int
    parts: Sequence[int] = ()
    queues: Mapping[str, int] = field(default_factory=dict)
    """Queues that are not paused, with their caps."""
    due: LaneBook = field(default_factory=LaneBook)
    ready: LaneBook = field(default_factory=LaneBook)
    schedules: LaneBook = field(default_factory=LaneBook)
    """Schedules are few, so each queue has one watermark for all partitions, kept in the lane of partition 0."""
    polls: Polls = field(default_factory=Polls)
    load: Load = field(default_factory=Load)
    held: Held = field(default_factory=Held)
    ticks: Ticks = field(default_factory=Ticks)
    urgent: Urgent = field(default_factory=Urgent)
    any_line: bool = False
    any_note: bool = False
    """Whether an order key is in use, and whether the next job of one may have to become due."""
    expected_at: float = 0.0
    """When the next claim has a known cause: a notification, or the end of its sleep. An earlier one has to poll."""
    taken: list[Dispatch] = field(default_factory=list)
    """The runs that the current claim has taken so far. They are committed, even if a deadlock repeats the claim."""
    _lanes_of: object = None

    def set_lanes(self, closed: Collection[str]) -> bool:
        """Uses the queues that are not closed, in this scheduler's partitions. Returns whether there is a new lane.

        Skips queues whose names the broker would refuse. Such a name can only come from a direct insert.
        """
        if self._lanes_of == (given := (self.parts, self.queues.keys() - closed)):
            return False
        self._lanes_of, names = given, sorted(filter(NAME.fullmatch, given[1]))
        lanes = [(part, name) for part in self.parts for name in names]
        new, self.polls.quiet_at = self.due.set(lanes), 0.0
        self.ready.set(lanes)
        self.schedules.set([(0, name) for name in names])
        if new:  # another scheduler may have left schedules behind that were due long ago
            self.schedules.lower(START)
        return new

    def lower(self, at: datetime) -> None:
        """Moves the watermarks back to `at`, and makes the next claim poll.

        Something that was due at `at` has just been committed.
        """
        self.polls.at = self.held.at = self.urgent.at = 0.0
        for book in (self.due, self.ready, self.schedules):
            book.lower(at)

    def seek(
        self, book: LaneBook, part: int | None, queue: str, seconds: float = 0.0, low: datetime | None = None
    ) -> bool:
        """Notes that something is due after `seconds` in a lane, or in any of a queue. Returns whether this scheduler has to act.

        low: the time from which to read those lanes, which claims may have passed during a slow commit.
        """
        if queue not in self.queues:  # it is new, or paused
            self.polls.at = min(self.polls.at, self.polls.rested_at)
            return True
        if not (lanes := book.of_queues([queue]) if part is None else [(part, queue)]) or lanes[0] not in book:
            return False
        if low is not None:
            for lane in lanes:
                book.lower(low, lane)
        if seconds > 0:
            self.polls.expect(queue, time.monotonic() + seconds)
        else:
            book.sought.add(queue)
        return True

    def take_in(self, hint: Hint) -> bool:
        """Notes where to look. Returns whether this scheduler has to act."""
        match hint.kind:
            case "jobs" | "ready":
                book = self.due if hint.kind == "jobs" else self.ready
                return self.seek(book, hint.part, hint.queue, hint.seconds, hint.since)
            case "turns":
                self.any_note = True
            case "room":
                if not (self.leads or self.polls.quiet):
                    return False
                self.held.at = 0.0
            case "anything":
                self.polls.at = self.held.at = self.urgent.at = 0.0
                if hint.since:
                    self.lower(hint.since)
            case "commit":  # poll the hot queues, and all queues as often as the scheduler can afford
                self.polls.at, self.held.at = min(self.polls.at, self.polls.rested_at), 0.0
                self.polls.of_queue |= dict.fromkeys(self.load.hot(), 0.0)
        return True

    def hear(self, hint: Hint) -> bool:
        """Takes in a notification. Returns whether the next claim has to begin at once."""
        if acts := self.take_in(hint):
            self.expected_at = 0.0
            if hint.kind != "commit":  # the commit may be of another database
                self.polls.stir()
        return acts

    def before_claim(self, closed: Collection[str]) -> None:
        """Makes the claim poll if it has new lanes, or no known cause."""
        self.urgent.any_closed = bool(closed)
        if self.set_lanes(closed) or time.monotonic() < self.expected_at:
            self.polls.at = 0.0
        self.expected_at = math.inf

    def decide_to_poll(self) -> bool:
        """Whether this claim polls. A sleeping scheduler puts a due poll off once, to take the jobs of a notification first."""
        polls, asleep = self.polls, not self.load.awake
        due = time.monotonic() >= polls.next_at or polls.asleep is not asleep
        notified = asleep and bool(self.due.sought or self.ready.sought)
        polls.put_off = due and notified and not polls.put_off and polls.at > 0
        return due and not polls.put_off

    def lanes_to_claim(self) -> list[Lane]:
        """The lanes from which an awake scheduler claims jobs unasked: those of its hot queues."""
        return self.due.of_queues(self.load.hot()) if self.load.awake else []

    def cold_queues(self) -> Collection[str]:
        """The other queues, if an awake scheduler has to read them now."""
        due = self.load.awake and time.monotonic() >= self.load.cold_at
        return {*self.due.queues}.difference(self.load.hot()) if due else ()

    @property
    def urgent_at(self) -> float:
        """When a claim looks for urgent jobs. Never, while there is no backlog that they would have to pass."""
        return self.urgent.at if self.load.awake or self.urgent.any_closed or self.urgent.crowded else math.inf

    @property
    def firing(self) -> bool:
        """Whether schedules are due or held runs may start."""
        return self.ticks.due or bool(self.urgent.ticks) or time.monotonic() >= self.held.next_at

    @property
    def may_find_room(self) -> bool:
        """Whether the next claim is likely to take jobs with limits that have room, and has nothing else to do."""
        free = self.load.awake and self.polls.asleep is False and not (self.ready.sought or self.any_note)
        free = free and not self.urgent.found
        return free and bool(self.held.limits) and self.held.tight_until <= time.monotonic() < self.polls.next_at

    @property
    def leads(self) -> bool:
        """Whether this is the one scheduler that starts held runs as soon as a limit gets room.

        The others check once a second.
        """
        return 0 in self.parts

    def after_poll(self, poll: Poll, lanes: Sequence[Lane], ended: float, read_from: datetime | None) -> None:
        """Takes in a poll of these lanes. Moves the watermarks forward where it found nothing due, and back to what it found."""
        due = poll.due or ()
        self.polls.note_writers(poll)
        self.polls.latest, self.held.any, self.ticks.any_free = poll.now, poll.any_held, poll.any_free
        self.any_line, self.any_note = poll.any_line, self.any_note or poll.any_note
        self.ticks.at = math.inf if poll.schedule_s is None else ended + poll.schedule_s
        self.due.polled({(part, queue) for part, queue, since, _ in due if since}, poll.now, lanes)
        self.ready.polled({(part, queue) for part, queue, _, since in due if since}, poll.now, lanes)
        if poll.schedule_s is None or poll.schedule_s > 0:
            self.schedules.polled((), poll.now)
        else:
            low = poll.now + timedelta(seconds=poll.schedule_s) - TRAIL if poll.schedule_s > -LONG_AGO else START
            for lane in self.schedules:
                self.schedules.lower(low, lane)
        for book, column in ((self.due, 2), (self.ready, 3)):
            book.found(
                {(row[0], row[1]): datetime.fromisoformat(str(row[column])) for row in due if row[column]}, read_from
            )
        for queue, seconds in (poll.soon or {}).items():
            self.polls.expect(queue, ended + max(seconds, AGAIN_SECONDS * self.load.awake))

    def poll_again(self, queues: Iterable[str], *, moved: bool) -> None:
        """Plans a poll of the queues in which one has found due rows, because these rows have hidden the later ones."""
        pause = AGAIN_SECONDS * self.load.awake if moved else self.polls.pause
        self.polls.pause = LOCKED_SECONDS if moved else min(POLL_SECONDS, 2 * pause)
        for queue in queues:
            self.polls.expect(queue, time.monotonic() + pause)

    def after_claim(self, runs: int, *, full: bool) -> float:
        """Ends a claim that has taken this many jobs and runs. Returns the seconds for which the scheduler sleeps."""
        self.load.note(runs * PARTITIONS / max(1, len(self.parts)), full=full)
        now = time.monotonic()
        if runs:
            self.polls.stir()
        if self.due.sought or self.ready.sought or self.any_note or self.firing or self.polls.asleep is self.load.awake:
            wait = 0.0
        elif self.load.awake:
            wait = 0.0 if runs else SPIN_SECONDS
        else:
            next_at = min(self.polls.next_at, self.ticks.at, self.held.next_at, self.urgent_at)
            wait = max(HEAD_START * self.polls.put_off, next_at - now)
        self.expected_at = min(self.expected_at, now + wait - 0.002)  # a timer can be a little early
        return wait
