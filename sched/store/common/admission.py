"""Decides which held runs start, and says what the others wait for. Every store uses this, and provides the statements."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Protocol

from rota.sched.model.admission import AGAIN, HeldGroup, Turns, held_by, overview, plan

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Sequence
    from datetime import datetime

    from rota.sched.model.admission import Slot
    from rota.sched.model.limits import StoredLimit
    from rota.sched.store.transaction import Steps
    from rota.sched.store.views import Row

COUNTED = 10_000
"""Held runs with the same limits are counted up to this number."""


class Admitting(Protocol):
    """The statements that a store provides for held runs."""

    def clock(self) -> Steps[datetime]:
        """The store's time."""

    def known_limits(self) -> Steps[dict[str, StoredLimit]]:
        """All limits by name."""

    def occupied(self) -> Steps[list[Slot]]:
        """The published runs that have limits, except those that wait for a worker with their handler."""

    def free_jobs(self, ids: Sequence[str]) -> Steps[set[str]]:
        """Locks jobs, so that no new tick of them starts. Returns those without a run that is published or waits for a retry."""

    def lanes(self, most: int) -> Steps[list[HeldGroup]]:
        """The held runs, counted up to `most` in each group. Stores of other people implement it under this name."""

    def ahead(self, limits: str, due_at: str, most: int) -> Steps[int]:
        """The number of held runs with the same limits that were due before this time, up to `most`."""


def next_turns(
    store: Admitting, groups: Sequence[HeldGroup], queues: Collection[str], now: datetime, most: int
) -> Steps[Turns]:
    """Decides which held runs start now, at most `most`. Skips groups whose queue is not in `queues`."""
    jobs = [group.job for group in groups if group.job]
    free = (yield from store.free_jobs(jobs)) if jobs else set()
    ours = [group for group in groups if group.queue in queues and (group.job is None or group.job in free)]
    if not ours:
        return Turns({}, {}, AGAIN)
    return plan((yield from store.known_limits()), (yield from store.occupied()), ours, now, most)


def limits_in_use(store: Admitting) -> Steps[list[Row]]:
    """All limits, with what waits for them."""
    known, now = (yield from store.known_limits()), (yield from store.clock())
    return overview(known, (yield from store.occupied()), (yield from store.lanes(COUNTED)), now)


def add_waits(store: Admitting, runs: Iterable[Row]) -> Steps[None]:
    """Adds `waits` to held runs: the limit that holds them, why, and how many runs are ahead."""
    for run in runs:
        if run["state"] == "held":
            limits, due_at = json.dumps(run["limits"], ensure_ascii=False), run["due_at"]
            known, now = (yield from store.known_limits()), (yield from store.clock())
            found = held_by(known, (yield from store.occupied()), HeldGroup(limits, 1, due_at), now)
            run["waits"] = {**found, "ahead": (yield from store.ahead(limits, due_at, COUNTED))}
