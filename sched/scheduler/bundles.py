"""Decides which runs share a message.

A message costs more than a short run. So if a queue has a backlog, the scheduler publishes its runs in bundles. The size is only a
guess: a worker publishes runs one by one if it cannot start them soon (`workers/inbox/messages.py`).
"""

from __future__ import annotations

from collections import defaultdict
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping

    from rota.sched.model.attempts import Dispatch
    from rota.sched.scheduler.queue_depths import Depths

LARGEST = 50
"""Larger bundles save little more."""
TRICKLE = 64
"""Fewer runs than this are not a backlog."""
SHARES = 4
"""A backlog becomes at least this many messages for each worker."""
BUNDLE_SECONDS = 0.2
"""The runs of a bundle should take at most this long together."""


def size(backlog: int, workers: int, run_seconds: float | None) -> int:
    """Returns the number of runs for each message. `run_seconds` is the mean length of recent runs, if there were any."""
    if backlog < TRICKLE:
        return 1
    by_length = BUNDLE_SECONDS / run_seconds if run_seconds else LARGEST
    return max(1, int(min(LARGEST, backlog / (SHARES * max(1, workers)), by_length)))


@dataclass
class Bundler:
    """Groups the runs of a claim into messages.

    fixed: the setting `bundle`.
    run_seconds: the mean length of recent runs by queue, as workers report it.
    busy: set when a queue has a backlog. The scheduler reads `run_seconds` only then.
    """

    depths: Depths
    fixed: int = 0
    run_seconds: Mapping[str, float | None] = field(default_factory=dict)
    busy: bool = False

    def pack(self, runs: Iterable[Dispatch]) -> Iterator[list[Dispatch]]:
        """Yields the runs of each message. The runs of a queue keep their order."""
        queues: defaultdict[str, list[Dispatch]] = defaultdict(list)
        for run in runs:
            queues[run.queue].append(run)
        for queue, new in queues.items():
            waiting, workers = self.depths.of(queue)
            self.busy |= waiting + len(new) >= TRICKLE
            step = self.fixed or size(waiting + len(new), workers, self.run_seconds.get(queue))
            for first in range(0, len(new), step):
                yield new[first : first + step]
