"""Carries a change through all depths of a graph of jobs (`sched/model/needs.py`). Every store uses this, and provides the statements."""

from __future__ import annotations

from collections import defaultdict
from graphlib import CycleError, TopologicalSorter
from typing import TYPE_CHECKING, Protocol

from rota.sched.base.errors import Refused
from rota.sched.model.needs import ADDED, OpenEdge

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Mapping, Sequence

    from rota.sched.model.needs import Edge, Failure
    from rota.sched.store.transaction import Steps

MOST_REPLACED = 10_000
"""The most members that a replacement cancels. It does so in the transaction of its submit."""


class Edges(Protocol):
    """The statements that a store provides for the functions here."""

    def edges_to(self, members: Sequence[str]) -> Steps[list[Edge]]:
        """The edges of these members, open or not."""

    def own_members(self, waiters: Sequence[str], most: int) -> Steps[list[str]]:
        """The members of these waiters whose edge is `own`, and is open or notes a death. It may stop at `most` of each."""

    def cancelled_among(self, ids: Sequence[str]) -> Steps[set[str]]:
        """Those of these jobs that were cancelled."""

    def note_members_paused(self, waiter: str) -> Steps[None]:
        """Notes on a locked, paused waiter that its members are paused with it. `write_pause` removes the note."""

    def paused_with_members(self, ids: Sequence[str]) -> Steps[set[str]]:
        """Those of these jobs that are paused, and have that note."""

    def lock_waiters(self, ids: Sequence[str]) -> Steps[dict[str, bool]]:
        """Locks the jobs that still wait, and says for each job whether it does. Leaves out those that another transaction has locked."""

    def note_ends(self, edges: Sequence[OpenEdge]) -> Steps[tuple[int, list[Failure]]]:
        """Copies outcome, reason and result of members to their edges. Returns how many edges it has closed, and the failures.

        An edge stays open while the result of a `ctx.transaction()` may still arrive.
        """

    def reopen(self, waiters: Sequence[str]) -> Steps[set[str]]:
        """Opens the edges of members that were noted as dead, and are dead no more. Returns their waiters."""

    def give_up(self, reasons: Mapping[str, str]) -> Steps[None]:
        """Cancels locked waiters."""


def above(store: Edges, ids: Iterable[str]) -> Steps[list[Edge]]:
    """The edges of these jobs to their waiters, those of the waiters to theirs, and so on."""
    found, seen = list["Edge"](), set(ids)
    level = seen
    while level:
        edges = yield from store.edges_to(sorted(level))
        found += edges
        level = {edge.waiter for edge in edges} - seen
        seen = seen | level
    return found


def top_down(edges: Iterable[tuple[str, str]]) -> list[str]:
    """The jobs of these pairs of waiter and member, each after all of its waiters."""
    order, pairs = TopologicalSorter[str](), list(edges)
    for waiter, member in pairs:
        order.add(member, waiter)
    try:
        return list(order.static_order())
    except CycleError:  # earlier releases could store one, and users have to be able to cancel it
        return list(dict.fromkeys(job for pair in pairs for job in pair))


def reached(start: Iterable[str], steps: Iterable[tuple[str, str]]) -> list[str]:
    """These jobs, and all to which the pairs lead from them, the nearest first."""
    following, found = defaultdict(list), list(dict.fromkeys(start))
    for here, there in steps:
        following[here].append(there)
    seen = set(found)
    for job in found:
        found += (new := sorted({*following[job]} - seen))
        seen.update(new)
    return found


def abandoned(store: Edges, waiters: Collection[str], edges: Sequence[Edge]) -> Steps[set[str]]:
    """Those of these waiters that are cancelled, or that are a part only of cancelled batches. `edges` are those `above` them."""
    of_member = defaultdict(list)
    over = yield from store.cancelled_among(sorted({*waiters, *(edge.waiter for edge in edges)}))
    for edge in edges:
        of_member[edge.member].append(edge)
    for job in top_down((edge.waiter, edge.member) for edge in edges):
        its = of_member[job]
        if any(edge.own or edge.place == ADDED for edge in its) and all(edge.waiter in over for edge in its):
            over.add(job)
    return over.intersection(waiters)


def parts_of(store: Edges, batch: str) -> Steps[list[str]]:
    """The members at all depths that exist only for a batch, and have not ended. Raises Refused if there are too many."""
    parts, level = {batch}, [batch]
    while level := sorted({*(yield from store.own_members(level, MOST_REPLACED + 1))} - parts):
        parts.update(level)
        if len(parts) > MOST_REPLACED + 1:
            raise Refused(
                f"job {batch} has more than {MOST_REPLACED} members that have not ended, which are too many to replace: "
                f"run `rota cancel {batch} --members` first"
            )
    edges = yield from store.edges_to(sorted(parts - {batch}))
    wanted = {edge.waiter for edge in edges} - parts
    wanted -= yield from store.cancelled_among(sorted(wanted))
    while shared := {edge.member for edge in edges if edge.waiter in wanted} - wanted:
        wanted |= shared
    return sorted(parts - wanted - {batch})


def pass_on_end(store: Edges, ids: Collection[str]) -> Steps[None]:
    """Cancels the jobs that need the success of these cancelled or discarded ones, and those that need them in turn.

    A scheduler would do the same, but only when its scan comes by. It still has to for a waiter that another transaction has locked.
    """
    while ids and (strict := [edge for edge in (yield from store.edges_to(sorted(ids))) if not edge.regardless]):
        waits = yield from store.lock_waiters(sorted({edge.waiter for edge in strict}))
        ended = [OpenEdge(*edge[:4], None, None) for edge in strict if waits.get(edge.waiter)]
        reasons = {each.waiter: each.why for each in reversed((yield from store.note_ends(ended))[1])}
        if ids := reasons.keys():
            yield from store.give_up(reasons)


def after_death(store: Edges, ids: Sequence[str]) -> Steps[None]:
    """Lets the waiters of these redriven or discarded jobs wait for their last outcome, so that it is noted before its history goes."""
    if lenient := sorted({edge.waiter for edge in (yield from store.edges_to(ids)) if edge.regardless}):
        waits = yield from store.lock_waiters(lenient)
        yield from store.reopen([waiter for waiter in lenient if waits.get(waiter)])
