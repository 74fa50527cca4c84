"""The weights of queues that share a limit, and whether they have workers.

`next_starts.look` divides the free slots among queues by weight, and takes slots back from queues without workers. The
weights and the numbers of consumers come from the figures that nodes report with their heartbeats.
"""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field
from datetime import datetime, timedelta

from rota.sched.base.durations import rfc3339
from rota.sched.model.limits.groups import Slot, gates_in, queue_in
lazy from rota.sched.model.limits import StoredLimit
lazy from rota.sched.store.protocol import Store
lazy from rota.sched.store.transaction import Queries

FRESH = timedelta(seconds=1)
"""A scheduler reads the figures of nodes at most this often."""
PATIENCE = timedelta(seconds=3)
"""In a queue without workers, a published run keeps its slot for this long, because the figures may not include a new worker yet.
"""


@dataclass
class SharedQueues:
    """The state of queues, as nodes have reported it.

    unserved: the queues for which the broker has no consumer.
    yielding: the unserved queues whose runs have given their slots to other queues. They get no slot until they have a
    worker.
    """

    weights: dict[str, int] = field(default_factory=dict)
    unserved: set[str] = field(default_factory=set)
    yielding: set[str] = field(default_factory=set)
    _read_at: datetime | None = None

    def refresh(self, store: Store, now: datetime) -> Queries[None]:
        if self._read_at is None or abs(now - self._read_at) >= FRESH:
            figures, self._read_at = (yield from store.figures().queries()), now
            self.weights = {queue: weight for each in figures for queue, weight in each.get("weights", {}).items()}
            consumers = [
                (queue, depth["consumers"]) for each in figures for queue, depth in each.get("queues", {}).items()
            ]
            self.unserved = {queue for queue, _ in consumers} - {queue for queue, number in consumers if number}
            self.yielding &= self.unserved

    def in_the_way(
        self, slots: Iterable[Slot], held: Collection[str], limits: Mapping[str, StoredLimit], now: datetime
    ) -> list[Slot]:
        """The slots that queues without workers occupy, in limits that runs of other queues wait for.

        `held` has the limit groups of the held runs.
        """
        wanted = {
            name
            for gates in held
            for name, key in gates_in(gates)
            if queue_in(gates) not in self.unserved and name in limits and limits[name].counts_running(key)
        }
        idle = (slot for slot in slots if not slot.running and queue_in(slot.limit_group) in self.unserved)
        old = rfc3339(now - PATIENCE)
        return [
            slot for slot in idle if slot.newest < old and any(name in wanted for name, _ in gates_in(slot.limit_group))
        ]
