"""Held runs and slots, as a store counts them: by their gates. Pure."""

from __future__ import annotations

import json
from functools import lru_cache
from typing import NamedTuple

from rota.sched.model.limits.gates import JOB

TENANT = "tenant:"
"""The prefix of the limit of a tenant."""


class HeldGroup(NamedTuple):
    """Held runs with the same queue and the same limits. Any of them can take a free slot.

    limits: as `rota.sched.model.limits.gates` returns them.
    held: their number. The store may stop counting.
    since: when the first of them was due.
    """

    limits: str
    held: int
    since: str

    @property
    def queue(self) -> str:
        return queue_in(self.limits)

    @property
    def jobs(self) -> list[str]:
        """The jobs that these runs must not overlap. A store locks their rows, so that no new tick starts meanwhile."""
        return [name.removeprefix(JOB) for name, _ in gates_in(self.limits) if name.startswith(JOB)]

    @property
    def job(self) -> str | None:
        """The last of `jobs`."""
        return next(reversed(self.jobs), None)


class Slot(NamedTuple):
    """The number of published runs that have these limits, and whether they are running. `newest` is the latest time of a claim."""

    limits: str
    running: bool
    number: int
    newest: str


@lru_cache(maxsize=20_000)
def gates_in(limits: str) -> tuple[tuple[str, str], ...]:
    """The names of limits, each with the key of the run."""
    return tuple((name, key) for name, key in json.loads(limits)[1:])


@lru_cache(maxsize=20_000)
def queue_in(limits: str) -> str:
    return str(json.loads(limits)[0])


def shared_in(limits: str) -> list[str]:
    """The first limit and that of the queue. Many groups share them, unlike those of a tenant or a job."""
    first, *others = (name for name, _ in gates_in(limits))
    return [first] * (not first.startswith((TENANT, JOB))) + [name for name in others if name.startswith("queue:")]


@lru_cache(maxsize=20_000)
def turn_in(limits: str) -> tuple[str, str]:
    """The limit whose keys take turns, and the key: the first limit that has a key."""
    gates = gates_in(limits)
    return next((gate for gate in gates if gate[1]), gates[0])


def place_of(limits: str) -> str:
    """The text of the gates without the queue. A store's index sorts the groups of each queue by it."""
    return limits[limits.index('", [') + 3 :]


@lru_cache(maxsize=20_000)
def turn_place(limits: str) -> str:
    """The start of `place_of` that all groups of the same turn have in common."""
    gates, turn = gates_in(limits), turn_in(limits)
    return json.dumps(gates[: gates.index(turn) + 1], ensure_ascii=False)[1:-1] if turn[1] else place_of(limits)
