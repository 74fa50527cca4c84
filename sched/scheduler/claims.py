"""Claims due jobs for a scheduler, from a store with lanes.

1. If an order key has changed, the next job of that key becomes due.
2. If it is time, a poll finds out what is due now, and when something is due next.
3. The scheduler takes due jobs, and then the runs that need a new message (`ready_at`). Under a backlog, urgent ones
   come first, and get up to half of the claim.
4. It works out how long it may sleep, and whether it has to call `fire` first.

Each statement commits on its own. pacing.py has the timers, lanes.py the watermarks, and the store the statements
(`sched/store/lane_store.py`).

Runs that have limits become held runs, and `fire` starts them later. That doubles their cost. So a busy scheduler first
checks whether the limits of the jobs that it claimed last have room for a whole claim of further jobs. It checks under
the lock that guards all starts of held runs (`lock_limits`), and then starts the runs of these limits in the same
transaction.
"""

import math
import time
from collections.abc import Callable, Collection, Iterable
from dataclasses import replace
from datetime import datetime
from functools import lru_cache, partial
from typing import Any, cast

from rota.sched.base.ids import partition_of
from rota.sched.model.limits.groups import gates_in
from rota.sched.model.urgent import shares
from rota.sched.scheduler import pacing
from rota.sched.scheduler.pacing import SchedulerState
from rota.sched.store.common.limits.declarations import catch_up
from rota.sched.store.common.limits.next_starts import BUSY_SCAN_PAUSE, SCAN_PAUSE, free_room
from rota.sched.store.common.urgent import due_lanes
from rota.sched.store.lane_store import Advanced, Hint, Lane, LaneStore, Most, Poll, Taken, Walk, share
from rota.sched.store.transaction import Queries, Transaction, transaction
from rota.sched.store.values import Claimed, Fired
lazy from rota.sched.model.attempts import Dispatch
lazy from rota.sched.scheduler.lanes import LaneBook
lazy from rota.sched.store.protocol import Scheduling, Store

FEW_QUEUES = 4
"""Up to this many queues, reading all lanes costs less than the round trip of a probe."""


def scheduling_of(store: Store) -> Scheduling:
    """The claims of a scheduler's process. A store without lanes claims in one transaction, which needs no pacing."""
    return Pacer(cast("LaneStore", store)) if store.has_lanes else cast("Scheduling", store)


def watermarks(scheduling: Scheduling, node: int) -> dict[str, Any]:
    """The figures of a heartbeat that tell the status from which time to read each queue. Any thread may call this."""
    me = scheduling.schedulers.get(node) if isinstance(scheduling, Pacer) else None
    lows = {queue: low for queue, low in me.due.lowest.items() if queue not in me.urgent.crowded} if me else {}
    return {"seen": lows} if lows else {}


class Pacer:
    """Implements `Scheduling` with the statements of a store that has lanes."""

    def __init__(self, store: LaneStore) -> None:
        self._store = store
        self.schedulers: dict[int, SchedulerState] = {}
        """The state of each scheduler by node id. Only tests have more than one at a time."""

    def scheduler(self, node: int) -> SchedulerState:
        return self.schedulers.get(node) or self.schedulers.setdefault(node, SchedulerState(node))

    def claim(self, node: int, closed: Collection[str], limit: int) -> Transaction[Claimed]:
        store, me = self._store, self.scheduler(node)
        me.before_claim(closed)
        if limit and me.may_find_room:
            return Transaction("claim", partial(_claim_with_room, store, me, limit), use_indexes=True, generic=True)
        return Transaction(
            "claim", partial(_claim, store, me, closed, limit), use_indexes=True, generic=True, single=True
        )

    @transaction(use_indexes=True, generic=True)
    def fire(self, node: int, limit: int) -> Queries[Fired]:
        store, me = self._store, self.scheduler(node)
        admitted = (yield from _admit(store, me, limit)) if me.held.any else []
        if me.urgent.ticks:  # other schedules that are due follow in the next round
            fired = yield from _advance_urgent(store, me)
        else:
            fired = (yield from _advance(store, me, limit)) if me.ticks.due else Fired([], [], 0, 0)
        return replace(fired, dispatches=sorted([*admitted, *fired.dispatches]))

    async def listen(self, wake: Callable[[], None], cancelled: Callable[[str], None]) -> None:
        await self._store.follow(partial(self.hear, wake), self._asleep, cancelled)

    def hear(self, wake: Callable[[], None], hint: Hint) -> None:
        for me in self.schedulers.values():
            if me.hear(hint):
                wake()

    def _asleep(self) -> bool:
        return not all(me.load.awake for me in self.schedulers.values())


def _claim(store: LaneStore, me: SchedulerState, closed: Collection[str], limit: int) -> Queries[Claimed]:
    asleep = not me.load.awake
    if me.any_note or (me.any_line and not asleep):
        yield from _give_turns(store, me, closed)
    poll = (yield from _poll(store, me, closed, deaf=not store.listening)) if me.decide_to_poll() else None
    moved = (yield from _take_urgent(store, me, (limit + 1) // 2)) if limit and time.monotonic() >= me.urgent_at else 0
    if len(me.taken) < limit:
        moved += yield from _walk(store, me, me.due, limit - len(me.taken))
    if len(me.taken) < limit:
        moved += yield from _walk(store, me, me.ready, limit - len(me.taken))
    if poll and poll.due:
        me.poll_again({queue for _, queue, _, ready in poll.due if asleep or ready}, moved=bool(moved))
    return _claimed(me, limit, moved, polled=poll is not None)


def _claim_with_room(store: LaneStore, me: SchedulerState, limit: int) -> Queries[Claimed]:
    """Claims jobs under the lock of limits (`lock_limits`), and publishes at once those whose limits have room.

    It does not poll. A poll updates the scheduler's row in `member`, which a change of limits locks, too.
    """
    if time.monotonic() >= me.urgent_at:
        me.urgent.found = bool(me.urgent.crowded or (yield from due_lanes(store)))
        me.urgent.at = 0.0 if me.urgent.found else time.monotonic() + pacing.URGENT_SECONDS
    rooms = yield from free_room(store, me.held.limits, (yield from store.lock_limits()))
    roomy = {name: room for name, room in rooms.items() if room >= min(limit, 2 * me.held.claimed)}
    if not roomy:
        me.held.tight_until = time.monotonic() + pacing.TIGHT_SECONDS
    moved = yield from _walk(store, me, me.due, min([limit, *roomy.values()]), roomy)
    return _claimed(me, limit, moved, polled=False)


def _give_turns(store: LaneStore, me: SchedulerState, closed: Collection[str]) -> Queries[None]:
    me.any_note = False
    for hint in (yield from store.give_turns(me.parts, closed)):
        me.take_in(hint)
        if not me.load.awake:  # the job may be urgent, and in a closed queue
            me.urgent.at = 0.0


def _poll(store: LaneStore, me: SchedulerState, closed: Collection[str], *, deaf: bool) -> Queries[Poll]:
    """Finds the due rows of the queues whose poll is due, and the live schedulers."""
    polls, began, asleep = me.polls, time.monotonic(), not me.load.awake
    falls_asleep = asleep and polls.asleep is False
    whole = falls_asleep or began >= polls.at
    queues = [queue for queue, at in polls.of_queue.items() if whole or at <= began]
    latest = polls.reads_from(began) if whole else None
    # A notification that comes during the statements has to cause another poll.
    polls.of_queue = {} if whole else {queue: at for queue, at in polls.of_queue.items() if at > began}
    polls.at = math.inf if whole else polls.at
    try:
        lanes = yield from _lanes_in_use(store, me, me.due.queues if whole else queues, latest)
        due, ready_lows = Walk(*_columns(tuple(lanes)), me.due.lows(lanes, latest)), me.ready.lows(lanes, latest)
        poll = yield from store.poll(me.node, me.parts, due, ready_lows, me.schedules.walk(latest), asleep=asleep)
    except BaseException:
        polls.at = 0.0
        raise
    ended, polls.asleep = time.monotonic(), asleep
    if whole:
        nearest = min([*(poll.soon or {}).values(), math.inf if poll.schedule_s is None else poll.schedule_s])
        active = bool(closed or poll.any_running or poll.any_held or poll.due or nearest < pacing.QUIET_SECONDS)
        polls.plan(began, ended, deaf=deaf, active=active)
    if falls_asleep:
        polls.at = min(polls.at, ended + pacing.AGAIN_SECONDS)
    me.after_poll(poll, lanes, ended, latest)
    me.queues, me.parts = poll.queues or {}, share(me.node, poll.schedulers)
    if me.set_lanes(closed):  # the new lanes have not been read yet
        polls.at = 0.0
        return (yield from _poll(store, me, closed, deaf=deaf))
    return poll


def _lanes_in_use(
    store: LaneStore, me: SchedulerState, queues: Iterable[str], latest: datetime | None = None
) -> Queries[list[Lane]]:
    """The lanes of those queues that may have a row that is due soon. Moves the watermarks of the other lanes forward."""
    if len(names := [*{*queues}.intersection(me.due.queues)]) <= FEW_QUEUES:
        return me.due.of_queues(sorted(names))
    now, used = yield from store.probe(me.parts, names, me.due.lows_of(names, latest), me.ready.lows_of(names, latest))
    empty = me.due.of_queues({*names} - {*used})
    for book in (me.due, me.ready):
        book.polled((), now, empty)
    return me.due.of_queues(sorted(used))


@lru_cache(maxsize=4)
def _columns(lanes: tuple[Lane, ...]) -> tuple[tuple[int, ...], tuple[str, ...]]:
    return tuple(part for part, _ in lanes), tuple(queue for _, queue in lanes)


def _walk(
    store: LaneStore, me: SchedulerState, book: LaneBook, limit: int, roomy: Collection[str] = ()
) -> Queries[int]:
    """Takes the due jobs or the ready runs of the queues that may have some. Returns their number, held ones included."""
    began, (hot, others) = time.monotonic(), (me.lanes_to_claim(), me.cold_queues()) if book is me.due else ([], [])
    cold = (yield from _lanes_in_use(store, me, others)) if others else []
    probed = time.monotonic()
    if others:
        me.load.rest_cold(began, probed - began)
    sought, book.sought = book.sought, set()
    if not (sought or hot or cold):
        return 0
    walk = book.walk(only={*book.of_queues(sought), *hot}.difference(cold), first=cold)
    most = Most(limit, per_lane=max(16, limit // 8), crowded=me.urgent.crowded)
    try:
        taken = yield from (
            _take_jobs(store, me, walk, most, roomy) if book is me.due else store.take_ready(me.node, walk, most)
        )
    except BaseException:
        book.sought.update(sought)
        raise
    runs = taken.runs
    found = [((partition_of(run.job_id), run.queue), due_at) for run, due_at in runs]
    left = book.walked(walk, found, taken.now, len(runs) if taken.full else limit, most.per_lane)
    book.sought.update(sought.intersection(queue for _, queue in left))
    if cold:  # the claim's other work counts by its share of the lanes and rows
        part = len(cold) / (len(walk.parts) + pacing.LANES_A_JOB * len(runs))
        me.load.rest_cold(began, probed - began + (time.monotonic() - probed) * part)
    if book is me.due:
        me.load.hot_until |= dict.fromkeys({run.queue for run, _ in runs}, time.monotonic() + pacing.HOT_SECONDS)
        me.held.claimed = len(runs)
        me.held.limits = {name for gates in taken.gates for name, _ in gates_in(gates)}
    return _keep(me, taken)


def _keep(me: SchedulerState, taken: Taken) -> int:
    """Notes the runs that a statement has taken. Returns their number."""
    me.taken += [run for run, _ in taken.runs if run.dispatch]
    me.held.any_limit = taken.any_limit
    if taken.held:
        me.held.any, me.held.at = True, 0.0
        me.held.bookmarks.note(taken.held)
    return len(taken.runs)


def _take_urgent(store: LaneStore, me: SchedulerState, most: int) -> Queries[int]:
    """Takes urgent jobs and ready runs, also in closed queues, and finds urgent schedules. Returns the number of runs."""
    began, due, moved = time.monotonic(), (yield from due_lanes(store)), 0
    for kind in ("jobs", "ready"):
        if rooms := shares(due[kind], most - moved):
            moved += _keep(me, (yield from store.take_urgent(me.node, rooms, ready=kind == "ready")))
    crowded = {lane.queue for lane in due["jobs"]}
    for queue in {*me.urgent.crowded} - crowded:  # claims may have passed a job that has come since the look
        me.seek(me.due, None, queue)
    me.urgent.crowded, me.urgent.ticks, me.urgent.found = crowded, shares(due["ticks"], most), False
    pause = pacing.CROWDED_SECONDS if any(due.values()) else pacing.URGENT_SECONDS
    if not moved:  # with thousands of lanes, looks that find nothing must not slow the other claims
        pause = max(pause, (time.monotonic() - began) / pacing.COLD_SHARE)
    me.urgent.at = 0.0 if moved >= most else began + pause
    return moved


def _take_jobs(store: LaneStore, me: SchedulerState, walk: Walk, most: Most, roomy: Collection[str]) -> Queries[Taken]:
    """Uses the faster statement until that finds that the store has a limit."""
    if not me.held.any_limit:
        taken = yield from store.take_jobs(me.node, walk, most, roomy, limits=False)
        if not taken.any_limit:
            return taken
        me.held.any_limit = True
    return (yield from store.take_jobs(me.node, walk, most, roomy, limits=True))


def _claimed(me: SchedulerState, limit: int, moved: int, *, polled: bool) -> Claimed:
    dispatches, me.taken = me.taken, []
    wait = me.after_claim(moved, full=len(dispatches) >= limit > 0)
    return Claimed(dispatches, wait, me.firing, me.queues if polled else None, me.polls.quiet)


def _admit(store: LaneStore, me: SchedulerState, most: int) -> Queries[list[Dispatch]]:
    """Starts held runs whose limits have room."""
    held = me.held
    renewing = yield from catch_up(store)
    now = yield from store.lock_limits()
    held.bookmarks.scan_pause = BUSY_SCAN_PAUSE if time.monotonic() < me.load.backlog_until else SCAN_PAUSE
    admitted = yield from store.admit(me.node, held.bookmarks, {queue for _, queue in me.schedules}, now, most)
    held.any, held.at = (True, 0.0) if renewing else (held.bookmarks.any_held, time.monotonic() + admitted.wait)
    if renewing or admitted.any_ready:
        me.polls.at = 0.0
    return admitted.dispatches


def _advance(store: LaneStore, me: SchedulerState, limit: int) -> Queries[Fired]:
    """Turns the ticks of due schedules into runs."""
    walk = me.schedules.walk()
    done = yield from store.advance_schedules(me.node, me.parts, walk, limit, any_free=me.ticks.any_free)
    # Update the state last: after a deadlock, everything above runs again.
    me.schedules.walked(walk, done.due or [], done.now, limit, limit)
    _note_held(me, done)
    me.ticks.any_free, me.polls.at = False, 0.0
    if done.due is None and me.ticks.at <= time.monotonic():  # other sessions have locked all due rows
        me.polls.at = me.ticks.at = time.monotonic() + pacing.POLL_SECONDS
    return done.fired


def _advance_urgent(store: LaneStore, me: SchedulerState) -> Queries[Fired]:
    done = yield from store.advance_urgent(me.node, me.urgent.ticks)
    _note_held(me, done)
    me.urgent.ticks, me.polls.at = {}, 0.0
    return done.fired


def _note_held(me: SchedulerState, done: Advanced) -> None:
    """The held ticks may be able to start at once. So may a backfilled run that has waited for a tick which is now skipped."""
    if done.any_held or (me.ticks.any_free and done.fired.skipped):
        me.held.any, me.held.at = True, 0.0
