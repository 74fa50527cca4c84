"""Puts the jobs of a cancel into an order in which the end of one starts none of the others.

The cancels take several transactions. The commit of one wakes the job's parent, can release a job that `needs` it regardless, and
gives the next job of its order key the turn. So parents and waiters go first, and the first job of a line goes last.
"""

from collections.abc import Collection, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import batched

from rota.sched.base.errors import NotFound, Refused, UsageError
from rota.sched.base.ids import split_run
from rota.sched.client.lists import full_id
from rota.sched.model.dead import PORTION
from rota.sched.store.common.find_job import find_job
from rota.sched.store.common.needs.graph import ANY_NUMBER, above, parts_of, top_down
from rota.sched.store.transaction import Queries, transaction
from rota.sched.store.views import Filter
lazy from rota.sched.client.plans import Plan
lazy from rota.sched.model.order import LineEntry
lazy from rota.sched.store.protocol import Store


@dataclass
class Dependents:
    """The entries of jobs in the lines of their order keys, and pairs of a job or call and one for which it waits."""

    pairs: list[tuple[str, str]] = field(default_factory=list)
    entries: list[LineEntry] = field(default_factory=list)

    def extend(self, other: Dependents) -> None:
        self.pairs += other.pairs
        self.entries += other.entries

    def awaited(self) -> set[str]:
        """The jobs whose end may start another."""
        return {job for _, job in self.pairs} | {entry.job_id for entry in self.entries}

    def ordered(self, ids: Collection[str]) -> list[str]:
        entries = sorted(self.entries, key=lambda entry: -entry.position)
        first = {entry.order_key: entry.job_id for entry in entries}
        lines = ((entry.job_id, first[entry.order_key]) for entry in entries)
        tied = dict.fromkeys(top_down([*self.pairs, *(pair for pair in lines if pair[0] != pair[1])]))
        return [*(job for job in ids if job not in tied), *(job for job in tied if job in ids)]


def dependents_of(store: Store, ids: Sequence[str]) -> Queries[Dependents]:
    """Reads all that waits for these jobs, at any height, and the line entries of both."""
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
    dependents.entries = yield from store.line_entries_of(sorted({*ids, *(waiter for waiter, _ in dependents.pairs)}))
    return dependents


def in_cancel_order(store: Store, targets: Sequence[str]) -> Plan[list[str]]:
    """Sorts the names of jobs and runs. Unrelated ones keep their order, also if they name nothing."""
    ids, dependents = dict[str, str](), Dependents()
    for some in batched(targets, PORTION, strict=False):
        ids |= (found := (yield _ids_of(store, some)))
        dependents.extend((yield transaction(reads=True)(dependents_of)(store, [*{*found.values()}])))
    jobs = dict.fromkeys(ids.get(target, target) for target in targets)
    ranks = {job: n for n, job in enumerate(dependents.ordered(jobs))}
    return sorted(targets, key=lambda target: ranks[ids.get(target) or target])


@transaction(reads=True)
def _ids_of(store: Store, targets: Sequence[str]) -> Queries[dict[str, str]]:
    """The job id for each target that names a job. Two statements find all that have the full id of a live job."""
    ids, full = {}, Filter(jobs=sorted({*filter(None, (full_id(each.partition("@")[0]) for each in targets))}), limit=1)
    live = {row["id"] for row in (yield from store.rows("job", full))} if full.jobs else set()
    live |= {row["job_id"] for row in (yield from store.rows("run", full))} if full.jobs else set()
    for target in targets:
        with suppress(NotFound, Refused, UsageError):
            job = split_run(target)[0]
            ids[target] = job if job in live else (yield from find_job(store, job))
    return ids


@transaction(reads=True)
def affected_by_cancel(store: Store, jobs: Sequence[str]) -> Queries[tuple[set[str], set[str]]]:
    """The other jobs that end if these are cancelled: their own members and children, and the jobs that need them."""
    owners = {*(yield from store.with_edges(jobs)), *(call.run.job_id for call in (yield from store.calls_of(jobs)))}
    parts = set[str]()
    for job in sorted(owners):
        parts.update((yield from parts_of(store, job, ANY_NUMBER)))
    edges = yield from above(store, jobs, until_regardless=True)
    waiters = {edge.waiter for edge in edges if not edge.regardless}
    calls = (yield from store.callers(sorted(waiters))) if waiters else []
    return parts, waiters - {call.id for call in calls}
