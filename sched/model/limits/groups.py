"""The counts of runs from which `admission.py` decides which runs may start. Pure.

The store groups runs by their column `limit_group`, which is JSON text (`gates.py`).
"""

import json
from functools import lru_cache
from typing import NamedTuple

from rota.sched.model.limits.gates import JOB

TENANT = "tenant:"
"""The prefix of the limit of a tenant."""


class HeldGroup(NamedTuple):
    """Held runs with the same queue, limits and priority. Any of them can take a free slot.

    limit_group: the queue and the gates, as the function `gates` returns them.
    held: the number of these runs. The store may stop counting early, so there can be more.
    since: when the first of them was due.
    begun: they must not overlap, and one of them has begun, and so goes first. Finding it takes a sort of all.
    costs: the costs of the first of them, if one of their limits has a cost (`cost.py`).
    paused: they wait for the resume of their jobs. Only `Store.held_groups` returns such groups.
    """

    limit_group: str
    held: int
    since: str
    begun: bool = False
    costs: tuple[float, ...] = ()
    paused: bool = False
    priority: int = 0

    @property
    def queue(self) -> str:
        return queue_in(self.limit_group)

    @property
    def jobs(self) -> list[str]:
        """The jobs whose other runs these runs must not overlap.

        A store locks their rows while it starts held runs, so that no scheduler starts a new run of them meanwhile.
        """
        return [name.removeprefix(JOB) for name, _ in gates_in(self.limit_group) if name.startswith(JOB)]

    @property
    def job(self) -> str | None:
        """The last of `jobs`."""
        return next(reversed(self.jobs), None)


class Slot(NamedTuple):
    """A count of published runs that have the same limit group, and so use slots of the same limits.

    running: whether the runs are running, or still wait for a worker.
    newest: the latest time at which one of them was claimed.
    cost: the sum of their costs, if they wait for a worker and one of their limits has a cost (`cost.py`).
    """

    limit_group: str
    running: bool
    number: int
    newest: str
    cost: float = 0.0


@lru_cache(maxsize=20_000)
def gates_in(limit_group: str) -> tuple[tuple[str, str], ...]:
    """Parses the gates in a run's `limit_group`: the name of each limit, with the run's key."""
    return tuple((name, key) for name, key in json.loads(limit_group)[1:])


@lru_cache(maxsize=20_000)
def queue_in(limit_group: str) -> str:
    return str(json.loads(limit_group)[0])


def shared_in(limit_group: str) -> list[str]:
    """Returns the names of the limits that a group shares with many others: its handler's and its queue's.

    Of a handler's limits, it returns only the first. It leaves out the gates of tenants and jobs.
    """
    first, *others = (name for name, _ in gates_in(limit_group))
    return [first] * (not first.startswith((TENANT, JOB))) + [name for name in others if name.startswith("queue:")]


@lru_cache(maxsize=20_000)
def rotation_gate(limit_group: str) -> tuple[str, str]:
    """Returns the gate in whose round-robin a run waits: its first gate with a key, or else its first gate."""
    gates = gates_in(limit_group)
    return next((gate for gate in gates if gate[1]), gates[0])


def place_of(limit_group: str) -> str:
    """The text of the gates without the queue. A store's index sorts the groups of each queue by it."""
    return limit_group[limit_group.index('", [') + 3 :]


@lru_cache(maxsize=20_000)
def rotation_position(limit_group: str) -> str:
    """Returns the prefix of `place_of` that ends with the `rotation_gate`. Groups with this prefix rotate as one."""
    gates, gate = gates_in(limit_group), rotation_gate(limit_group)
    return json.dumps(gates[: gates.index(gate) + 1], ensure_ascii=False)[1:-1] if gate[1] else place_of(limit_group)
