"""The rule by which queues with weights share the starts of a worker. It reads no clock and does no I/O.

This is stride scheduling. Each queue is due at a point of a virtual time, and the queue that is due first is picked to
start one run. Each pick moves the queue ahead by a stride, which is inversely proportional to its weight. So the picks
of a queue are evenly spread, and every queue is picked sooner or later.

A queue without a waiting run is in one of two states:

    idle      it has no work. The others get its picks, and it saves none for later
    expected  it has a backlog whose next messages have not arrived yet. The others wait when it is due first

Short runs need the state `expected`. They end as fast as they arrive, so few ever wait in the worker. Without that
state, the broker's order of delivery would decide the shares, and not the weights.
"""

import heapq
import math
from collections import Counter
from collections.abc import Collection, Iterable, Mapping


class Strides:
    """Picks queues by their weights.

    >>> Strides({"urgent": 3, "bulk": 1}).deal(5, {"urgent": 9, "bulk": 9})
    (['urgent', 'bulk', 'urgent', 'urgent', 'urgent'], None)
    """

    def __init__(self, weights: Mapping[str, int]) -> None:
        whole = math.lcm(*weights.values())
        self._stride = {queue: whole // weight for queue, weight in weights.items()}
        self._due = dict.fromkeys(weights, 0)

    def deal(
        self, most: int, waiting: Mapping[str, int], expected: Collection[str] = ()
    ) -> tuple[list[str], str | None]:
        """Returns up to `most` picks, and the expected queue for which the next pick has to wait, if any.

        waiting: the number of runs that each queue can start now.
        """
        left = Counter(waiting)
        line = [
            (due, self._stride[queue], queue) for queue, due in self._due.items() if left[queue] or queue in expected
        ]
        heapq.heapify(line)  # of two queues that are due together, the heavier one comes first
        picks: list[str] = []
        now, awaited = None, None
        while line and len(picks) < most:
            due, stride, queue = line[0]
            if not left[queue]:
                awaited = queue
                break
            picks.append(queue)
            left[queue] -= 1
            now, self._due[queue] = due, due + stride
            if left[queue] or queue in expected:
                heapq.heapreplace(line, (due + stride, stride, queue))
            else:
                heapq.heappop(line)
        if now is not None:
            self._due = {queue: max(due, now) for queue, due in self._due.items()}
        return picks, awaited

    def refund(self, picks: Iterable[str]) -> None:
        """Takes back picks whose runs have not started."""
        unused = Counter(picks)
        for queue, number in unused.items():
            self._due[queue] -= number * self._stride[queue]
        if unused:  # the virtual time goes back for all queues, or an idle one would have to wait for these picks
            now = min(self._due[queue] for queue in unused)
            self._due = {queue: min(due, now + self._stride[queue]) for queue, due in self._due.items()}
