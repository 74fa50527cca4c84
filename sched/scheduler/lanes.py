"""The order in which a scheduler's claims read lanes, and the time from which they read each lane. Pure.

A `Walk` lists the lanes in the order in which one claim reads them. Each walk starts after the lane that was served
last, so no lane starves under overload.

Claims read each lane from its low watermark, a due time. All rows that were due earlier are gone, so claims skip their
dead index entries, which an old snapshot can keep for hours. The watermark trails the claims by TRAIL, because a submit
may commit late. Polls only check what is due, and some start further back. If a poll finds a row below the watermark,
the watermark moves back to that row.
"""

from bisect import bisect_left
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from datetime import datetime, timedelta

from rota.sched.store.lane_store import START, Lane, Walk

TRAIL = timedelta(seconds=2)


class LaneBook:
    """The low watermarks of a set of lanes, and the lane where the next walk starts."""

    def __init__(self) -> None:
        self._lows: dict[Lane, datetime] = {}
        self._passed: dict[Lane, datetime] = {}
        """The due times of rows that a poll has found below the watermark. Claims pass a locked row, but the status must count it."""
        self._places: dict[Lane, int] = {}
        self._of_queue: dict[str, list[Lane]] = {}
        self._first = 0
        """The place of the lane where the next walk starts."""
        self._latest = START
        self._lowered = False
        """Whether a notification or a poll has moved a watermark back since the current statement read the watermarks.

        That statement has not read from the new watermark, so its result must not move watermarks forward.
        """
        self.sought: set[str] = set()
        """The queues that may have due rows, as a notification, a poll or an earlier claim has shown.

        A claim reads all lanes of such a queue. Otherwise a job could overtake one whose notification is on its way.
        """

    def __iter__(self) -> Iterator[Lane]:
        return iter(self._lows)

    def __contains__(self, lane: Lane) -> bool:
        return lane in self._lows

    @property
    def queues(self) -> Collection[str]:
        return self._of_queue.keys()

    def of_queues(self, queues: Iterable[str]) -> list[Lane]:
        return [lane for queue in queues for lane in self._of_queue.get(queue, ())]

    def set(self, lanes: Sequence[Lane]) -> bool:
        """Replaces the lanes. Returns whether there are new ones, which are read from the start."""
        new = not all(map(self.__contains__, lanes))
        if lanes != list(self._lows):
            self._lows = {lane: self._lows.get(lane, START) for lane in lanes}
            self._places, self._of_queue, self._first = {lane: n for n, lane in enumerate(lanes)}, {}, 0
            for lane in lanes:
                self._of_queue.setdefault(lane[1], []).append(lane)
            self.sought &= self._of_queue.keys()
        return new

    def walk(
        self, latest: datetime | None = None, only: Iterable[Lane] | None = None, first: Sequence[Lane] = ()
    ) -> Walk:
        """The next walk through all lanes or `only` some, with no low watermark above `latest`. The lanes `first` lead."""
        lanes = sorted(self._lows if only is None else only, key=self._places.__getitem__)
        n = bisect_left(lanes, self._first, key=self._places.__getitem__)
        lanes = [*first, *lanes[n:], *lanes[:n]]
        return Walk(tuple(part for part, _ in lanes), tuple(queue for _, queue in lanes), self.lows(lanes, latest))

    def lows(self, lanes: Iterable[Lane], latest: datetime | None = None) -> list[datetime]:
        """The low watermarks of these lanes, none above `latest`. Call this just before the statement that uses them."""
        self._lowered = False
        lows = [self._lows[lane] for lane in lanes]
        return lows if latest is None else [min(low, latest) for low in lows]

    def lows_of(self, queues: Iterable[str], latest: datetime | None = None) -> list[datetime]:
        """Like `lows`, with the lowest watermark of each queue."""
        self._lowered = False
        lows = [min(map(self._lows.__getitem__, self._of_queue[queue])) for queue in queues]
        return lows if latest is None else [min(low, latest) for low in lows]

    def walked(
        self, walk: Walk, found: Iterable[tuple[Lane, datetime]], now: datetime, limit: int, per_lane: int
    ) -> list[Lane]:
        """Updates the watermarks after a walk at `now` that took the rows `found` (lane, due time), ascending in each lane.

        Returns the lanes that may have more due rows.
        """
        self._advance(now)
        taken: Counter[Lane] = Counter()
        last: dict[Lane, datetime] = {}
        for lane, at in found:
            taken[lane] += 1
            last[lane] = at
        lanes, left = list(zip(walk.parts, walk.queues, strict=True)), []
        if taken and taken.total() >= limit:  # the walk did not read the lanes after the last served one
            end = max(n for n, lane in enumerate(lanes) if lane in taken)
            self._first = self._places.get(lanes[end], -1) + 1
            lanes, left = lanes[:end], lanes[end:]
        emptied = now - TRAIL
        for lane in () if self._lowered else lanes:
            low = last[lane] - TRAIL if lane in last and taken[lane] >= per_lane else emptied
            if low > self._lows.get(lane, low):
                self._lows[lane] = low
        return left + [lane for lane, number in taken.items() if number >= per_lane]

    def polled(self, due: Collection[Lane], now: datetime, lanes: Iterable[Lane] | None = None) -> None:
        """Updates the watermarks after a poll of some `lanes` or of all, which found due rows only in the lanes `due`."""
        if self._advance(now) and not self._lowered:
            latest, lows = now - TRAIL, self._lows
            lows.update(
                {lane: latest for lane in (lows if lanes is None else lanes) if lows[lane] < latest and lane not in due}
            )

    def found(self, due: Mapping[Lane, datetime], read_from: datetime | None) -> None:
        """Takes in the oldest due row of each lane, from a poll that has started at `read_from` or at the watermarks."""
        passed = {lane: at for lane, at in self._passed.items() if read_from is None or at < read_from}
        for lane, at in due.items():
            if at < self._lows.get(lane, at):
                passed[lane] = min(at, passed.get(lane, at))
            self.lower(at, lane)
            self.sought.add(lane[1])
        self._passed = passed

    def _advance(self, now: datetime) -> bool:
        """Whether the clock moved forward. If it was set back, rows below the watermarks may be due again, so all start over."""
        back = now < self._latest
        if back:
            self._lows = dict.fromkeys(self._lows, START)
        self._latest = now
        return not back

    def lower(self, at: datetime, lane: Lane | None = None) -> None:
        """Moves watermarks back to `at`, in one lane or in all, because claims may have passed a row that was due then."""
        self._lowered = True
        for each in self._lows if lane is None else [lane]:
            self._lows[each] = min(at, self._lows.get(each, at))

    @property
    def lowest(self) -> dict[str, str]:
        """The time from which the status has to read each queue, in ISO format."""
        found: dict[str, datetime] = {}
        for (_, queue), low in [*self._lows.items(), *self._passed.items()]:
            found[queue] = min(low, found.get(queue, low))
        return {queue: low.isoformat() for queue, low in found.items() if low > START}
