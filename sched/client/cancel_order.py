"""Puts the jobs of a cancel into an order in which the end of one starts none of the others.

The cancels take several transactions. The commit of one wakes the job's parent, can release a job that `needs` it regardless, and
gives the next job of its order key the turn. So parents and waiters go first, and the first job of a line goes last.
"""

from collections.abc import Collection, Sequence
from contextlib import suppress
from dataclasses import dataclass, field

from rota.sched.base.errors import NotFound, Refused, UsageError
from rota.sched.base.ids import split_run
from rota.sched.store.common.find_job import find_job
from rota.sched.store.common.needs.graph import above, top_down
from rota.sched.store.transaction import Steps, transaction
lazy from rota.sched.model.order import Place
lazy from rota.sched.store.protocol import Store


@dataclass
class Dependents:
    """The places of jobs in their lines, and pairs of a job or call and one for which it waits."""

    pairs: list[tuple[str, str]] = field(default_factory=list)
    places: list[Place] = field(default_factory=list)

    def extend(self, other: Dependents) -> None:
        self.pairs += other.pairs
        self.places += other.places

    def awaited(self) -> set[str]:
        """The jobs whose end may start another."""
        return {job for _, job in self.pairs} | {place.job_id for place in self.places}

    def ordered(self, ids: Collection[str]) -> list[str]:
        places = sorted(self.places, key=lambda place: -place.position)
        first = {place.order_key: place.job_id for place in places}
        lines = ((place.job_id, first[place.order_key]) for place in places)
        tied = dict.fromkeys(top_down([*self.pairs, *(pair for pair in lines if pair[0] != pair[1])]))
        return [*(job for job in ids if job not in tied), *(job for job in tied if job in ids)]


def dependents_of(store: Store, ids: Sequence[str]) -> Steps[Dependents]:
    """Reads all that waits for these jobs, at any height, and the places of both."""
    dependents = Dependents()
    seen = level = {*ids}
    while edges := (yield from above(store, level)):
        calls = yield from store.callers(sorted({edge.waiter for edge in edges}))
        dependents.pairs += [
            *((edge.waiter, edge.member) for edge in edges),
            *((call.run.job_id, call.id) for call in calls),
        ]
        level = {call.run.job_id for call in calls} - seen
        seen = seen | level
    # The cancel of a member also ends its waiters, which may lead lines.
    dependents.places = yield from store.places_of(sorted({*ids, *(waiter for waiter, _ in dependents.pairs)}))
    return dependents


@transaction(reads=True)
def in_cancel_order(store: Store, targets: Sequence[str]) -> Steps[list[str]]:
    """Sorts the names of jobs and runs. Unrelated ones keep their order, also if they name nothing."""
    ids: dict[str, str] = {}
    for target in targets:
        with suppress(NotFound, Refused, UsageError):
            ids[target] = yield from find_job(store, split_run(target)[0])
    jobs = dict.fromkeys(ids.get(target, target) for target in targets)
    ranks = {job: n for n, job in enumerate((yield from dependents_of(store, [*{*ids.values()}])).ordered(jobs))}
    return sorted(targets, key=lambda target: ranks[ids.get(target) or target])
