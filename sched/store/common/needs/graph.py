"""Follows the graph of `needs` through all its levels, to cancel or reopen jobs (`sched/model/needs.py`)."""

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from graphlib import CycleError, TopologicalSorter

from rota.sched.base.errors import Refused
from rota.sched.base.ids import RunKey
from rota.sched.model.dead import PORTION, DeadFilter
from rota.sched.model.edits import Cancel
from rota.sched.model.needs import ADDED, OPEN, Edge, OpenEdge
from rota.sched.store.views import Filter
lazy from rota.sched.model.steps import Step
lazy from rota.sched.store.protocol import Store
lazy from rota.sched.store.transaction import Queries

MOST_REPLACED = 10_000
"""The most members that `on_conflict="replace"` cancels along with their waiter.

It cancels them in the transaction of the submit.
"""
ANY_NUMBER = 2**30
"""The limit of `parts_of` for a cancel and a pause."""


def above(store: Store, ids: Iterable[str], *, until_regardless: bool = False) -> Queries[list[Edge]]:
    """All edges above these jobs: those to their waiters, to the waiters of these waiters, and so on."""
    found, seen = list["Edge"](), set(ids)
    level = seen
    while level:
        edges = yield from store.edges_to(sorted(level))
        found += edges
        level = {edge.waiter for edge in edges if not (until_regardless and edge.regardless)} - seen
        seen = seen | level
    return found


def top_down(edges: Iterable[tuple[str, str]]) -> list[str]:
    """Sorts the jobs in these (waiter, member) pairs, so that each job comes after all of its waiters."""
    order, pairs = TopologicalSorter[str](), list(edges)
    for waiter, member in pairs:
        order.add(member, waiter)
    try:
        return list(order.static_order())
    except CycleError:  # earlier releases could store a cycle, and users must be able to cancel its jobs
        return list(dict.fromkeys(job for pair in pairs for job in pair))


def reached(start: Iterable[str], pairs: Iterable[tuple[str, str]]) -> list[str]:
    """The jobs in `start`, and all jobs that the (from, to) `pairs` lead to, in breadth-first order."""
    following, found = defaultdict(list), list(dict.fromkeys(start))
    for here, there in pairs:
        following[here].append(there)
    seen = set(found)
    for job in found:
        found += (new := sorted({*following[job]} - seen))
        seen.update(new)
    return found


def abandoned(store: Store, waiters: Collection[str], edges: Sequence[Edge]) -> Queries[set[str]]:
    """The waiters that are cancelled, or that belong only to cancelled batches.

    `edges` is the result of `above` for them.
    """
    of_member = defaultdict(list)
    over = yield from store.cancelled_among(sorted({*waiters, *(edge.waiter for edge in edges)}))
    for edge in edges:
        of_member[edge.member].append(edge)
    for job in top_down((edge.waiter, edge.member) for edge in edges):
        its = of_member[job]
        if any(edge.own or edge.place == ADDED for edge in its) and all(edge.waiter in over for edge in its):
            over.add(job)
    return over.intersection(waiters)


def parts_of(store: Store, batch: str, most: int = MOST_REPLACED) -> Queries[list[str]]:
    """The members and children at all depths that exist only for a job, and have not ended.

    A cancel, a pause and a replacement reach these jobs, too. Raises Refused if there are more than `most`.
    """
    parts, level, calls = {batch}, [batch], dict[str, str]()
    while level:
        calls.update(own := {call.id: call.run.job_id for call in (yield from store.calls_of(level))})
        parts.update(level := sorted({*(yield from store.own_members([*level, *own], most + 1))} - parts))
        if len(parts) > most + 1:
            raise Refused(
                f"job {batch} has more than {most} members that have not ended, which are too many to replace: "
                f"run `rota cancel {batch} --members` first"
            )
    return (yield from _unshared(store, batch, parts - {batch}, calls))


def left_of(store: Store, call_id: str, wanted: Collection[str] = (*OPEN, "dead")) -> Queries[dict[str, str]]:
    """The jobs in the `wanted` states that exist only for a call. It looks below each job that has not succeeded.

    It leaves out the successes of a level whose edges are all closed, because their handlers have ended.
    """
    states, level, calls = dict[str, str](), {call_id}, dict[str, str]()
    while level:
        counted = yield from store.states_of_all(sorted(level), 2**30)
        if not ("succeeded" in wanted and (yield from store.still_open(sorted(level)))):
            counted.pop("succeeded", None)
        found = {job: state for state, (_, ids) in counted.items() for job in ids}
        edges = yield from store.edges_to(sorted(found.keys() - states.keys()))
        states |= (own := {edge.member: found[edge.member] for edge in edges if edge.own and edge.waiter in level})
        unfinished = sorted(job for job, state in own.items() if state != "succeeded")
        calls |= (theirs := {call.id: call.run.job_id for call in (yield from store.calls_of(unfinished))})
        level = {*unfinished, *theirs}
    parts = yield from _unshared(store, call_id, {*states}, calls)
    return {job: states[job] for job in parts if states[job] in wanted}


def cancel_children(store: Store, parents: Collection[str], *, running: bool = False) -> Queries[tuple[str, ...]]:
    """Cancels the live jobs that exist only for the calls of these jobs' cancelled runs, and returns their ids.

    Call it in the transaction of the cancel, after the cancel. Dead children stay dead.
    """
    calls = (yield from store.calls_of(sorted(parents))) if parents else []
    busy, cancelled = (yield from store.still_open([call.id for call in calls])) if calls else (), []
    for call in (call for call in calls if call.open or call.id in busy):
        if (yield from _is_cancelled(store, call.run)):
            change = Cancel(f"job {call.run.job_id}", "its parent was cancelled", running=running)
            for child in (yield from left_of(store, call.id, OPEN)):
                done = yield from store.cancel(child, None, change)
                if done.nothing:  # a pause may have turned its run into a job meanwhile
                    done = yield from store.cancel(child, None, change)
                cancelled += [] if done.nothing else [child]
    return tuple(cancelled)


def _is_cancelled(store: Store, run: RunKey) -> Queries[bool]:
    """Whether a run has ended as cancelled, or gets no further attempt."""
    for kind in ("run", "dead", "history"):
        for row in (yield from store.rows(kind, Filter(jobs=[run.job_id], tick=run.scheduled_for, limit=1))):
            return bool(row["cancel_reason"]) if kind == "run" else row.get("outcome") == "cancelled"
    return False


def unfinished_below(store: Store, call_id: str) -> Queries[set[str]]:
    """The jobs at all depths that a call waits for, and that have not succeeded. Other jobs may wait for them, too."""
    found, level = set[str](), {call_id}
    while level:
        counted = yield from store.states_of_all(sorted(level), 2**30)
        level = {job for state, (_, ids) in counted.items() if state != "succeeded" for job in ids} - found
        found |= level
        level |= {call.id for call in (yield from store.calls_of(sorted(level))) if call.open} if level else set()
    return found


def _unshared(store: Store, top: str, parts: set[str], calls: Mapping[str, str]) -> Queries[list[str]]:
    """The parts of `top` that no other job waits for, directly or not. `calls` has the parent of each of their calls."""
    pairs = [(calls.get(edge.waiter, edge.waiter), edge.member) for edge in (yield from store.edges_to(sorted(parts)))]
    others = {waiter for waiter, _ in pairs} - parts - {top}
    others -= yield from store.cancelled_among(sorted(others))
    return sorted(parts.difference(reached(others, pairs)))


def has_finished_work(store: Store, rows: Sequence[Step]) -> Queries[bool]:
    """Whether a step or a child of a run has finished. Only a person knows whether the run then owes an undoing."""
    for row in rows:
        states = (yield from store.member_states(row.call_id, 1)) if row.call_id else {}
        if "succeeded" in states or (row.ended_at and not row.is_timer):
            return True
    return False


def drop_children(store: Store, call_id: str, parent: str, why: str = "its call has failed") -> Queries[list[RunKey]]:
    """Cancels or discards the jobs that exist only for a call whose parent has gone on without them. Returns the discarded runs.

    Such a job would do work that its parent has given up, or has given to a new child in a redrive.
    A half-done dead job stays, together with the dead jobs below it, because it may owe an undoing.
    """
    states, kept, discarded = (yield from left_of(store, call_id)), set[str](), []
    dead = [job for job, state in states.items() if state == "dead"]
    for n in range(0, len(dead), PORTION):
        for run in (yield from store.rows("dead", Filter(jobs=dead[n : n + PORTION], limit=None))):
            rows = yield from store.steps_of(RunKey(run["job_id"], run["scheduled_for"]))
            if (yield from has_finished_work(store, rows)):
                kept.add(run["job_id"])
                for call in (row.call_id for row in rows if row.call_id and not row.ended_at):
                    kept.update((yield from left_of(store, call, ["dead"])))
    parts = [job for job in states if job not in kept]
    for n in range(0, len(parts), PORTION):
        runs = yield from store.rows("dead", Filter(jobs=parts[n : n + PORTION], limit=None))
        keys = [RunKey(run["job_id"], run["scheduled_for"]) for run in runs]
        for part in sorted({*parts[n : n + PORTION]} - {key.job_id for key in keys}):
            yield from store.cancel(part, None, Cancel(f"job {parent}", why, running=True))
        which = DeadFilter(keys=keys, limit=len(keys)) if keys else None
        while which:
            done = yield from store.discard(which, f"job {parent} has gone on without it").queries()
            which = done.rest
            discarded += done.runs
    return discarded


def pass_on_end(store: Store, ids: Collection[str]) -> Queries[None]:
    """Cancels the waiters that need the success of these cancelled or discarded jobs, and then their waiters in turn.

    A scheduler would do the same, but only at its next scan of the edges. Waiters that another transaction has locked
    are left to that scan.
    """
    while ids and (strict := [edge for edge in (yield from store.edges_to(sorted(ids))) if not edge.regardless]):
        waits = yield from store.lock_waiters(sorted({edge.waiter for edge in strict}))
        ended = [OpenEdge(*edge[:4], None, None) for edge in strict if waits.get(edge.waiter)]
        reasons = {each.waiter: each.why for each in reversed((yield from store.note_ends(ended))[1])}
        if ids := reasons.keys():
            yield from store.give_up(reasons)


def after_death(store: Store, ids: Sequence[str]) -> Queries[None]:
    """Reopens the edges of redriven or discarded jobs and of the jobs that they have blocked, for waiters that accept any outcome.

    A scheduler then copies the job's final outcome to the edge, before the job's history is dropped.
    """
    edges = yield from above(store, ids, until_regardless=True)
    if lenient := sorted({edge.waiter for edge in edges if edge.regardless}):
        waits = yield from store.lock_waiters(lenient)
        yield from store.reopen([waiter for waiter in lenient if waits.get(waiter)])
