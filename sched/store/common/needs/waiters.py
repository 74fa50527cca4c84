"""Records how members have ended, and releases their waiters (`sched/model/needs.py`).

A waiter without open edges becomes due. A waiter that is `regardless` accepts any outcome. Other waiters need each
member to succeed. If a member is dead, they wait for its redrive.

`poll` only reads. If it finds members that have ended, `settle` locks their waiters and records the outcomes. It then
checks in a separate statement whether open edges are left. So several schedulers can poll the same waiter, and any of
them can die at any point.
"""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from rota.sched.model.needs import OPEN, UNKNOWN, BatchMember, Branch, Failure, OpenEdge
from rota.sched.store.common.find_job import find_job
from rota.sched.store.common.needs.graph import above, reached
from rota.sched.store.common.tenant_store import visible
from rota.sched.store.transaction import Queries, transaction
lazy from rota.sched.model.job import ResultType
lazy from rota.sched.store.protocol import AsyncStoreConnection, Store
lazy from rota.sched.store.views import Filter, Row

PAGE = 1000
"""The most edges of one step of a scan, and the most members of one page."""
RESULT_PAGE = 200
"""The most members of a page with results, which have up to 64 KiB each."""
RECHECK_SECONDS = 86_400.0
"""The interval at which housekeeping checks that a waiter still exists, if only in history.

It deletes the edges of a waiter that is gone.
"""
NAMED = 5
"""For each state, `progress` reads the ids of this many members. It also lists this many dead ones at most."""

_ALL = 2**31 - 1

Counted = dict[str, tuple[int, list[str]]]
"""For each state, the number of members, and the ids of the first few."""
EdgeKey = tuple[str, int, str]
"""The key of an edge: the waiter, the member's position in the waiter's `needs`, and the member."""
START: EdgeKey = ("00000000-0000-0000-0000-000000000000", -1, "00000000-0000-0000-0000-000000000000")


class Settled(NamedTuple):
    """The waiters that have become due, those that were cancelled, and those that another transaction has locked.

    noted: the number of edges that were closed.
    """

    released: Collection[str] = ()
    cancelled: Collection[str] = ()
    locked: Collection[str] = ()
    noted: int = 0


@transaction(use_indexes=True, generic=True, single=True, again=True, reads=True)
def waiting_for(store: Store, members: Sequence[str]) -> Queries[list[str]]:
    return (yield from store.waiting_for(members))


@transaction(use_indexes=True, generic=True, single=True, again=True, reads=True)
def poll(store: Store, waiters: Sequence[str], each: int) -> Queries[list[OpenEdge]]:
    return (yield from store.first_open(waiters, each))


@transaction(use_indexes=True, generic=True, single=True, again=True, reads=True)
def scan(store: Store, after: EdgeKey | None, most: int = PAGE) -> Queries[list[OpenEdge]]:
    return (yield from store.open_after(after, most))


@transaction(use_indexes=True, generic=True, again=True)
def settle(store: Store, ended: Sequence[OpenEdge]) -> Queries[Settled]:
    """Records the outcomes of the ended members that a poll has found.

    Then cancels each waiter that needed the success of a failed member, and releases those without open edges.
    """
    ids = sorted({edge.waiter for edge in ended})
    waits = yield from store.lock_waiters(ids)
    noted, failures = yield from store.note_ends([edge for edge in ended if edge.waiter in waits])

    lenient = {edge.waiter for edge in ended if edge.regardless}
    return (yield from _decide(store, waits, failures, lenient))._replace(locked=set(ids) - waits.keys(), noted=noted)


@transaction(use_indexes=True, generic=True, again=True)
def advance(store: Store, waiter: str) -> Queries[Settled]:
    """Does `poll` and `settle` for one large batch in one step.

    The store need not send the edges to the scheduler and back, which halves the cost.
    """
    waits = yield from store.lock_waiters([waiter])
    if not waits:
        return Settled(locked=[waiter])
    noted, failures = yield from store.note_first(waiter, PAGE)
    return (yield from _decide(store, waits, failures, {waiter}))._replace(noted=noted)


def _decide(
    store: Store, waits: Mapping[str, bool], failures: Sequence[Failure], regardless: set[str]
) -> Queries[Settled]:
    reasons = {each.waiter: each.why for each in reversed(failures) if waits[each.waiter]}
    if reasons:
        yield from store.give_up(reasons)
    free = {waiter for waiter, waiting in waits.items() if waiting} - reasons.keys()
    if free:
        free -= yield from store.still_open(sorted(free))
    if lenient := sorted(free & regardless):
        free -= yield from store.reopen(lenient)
        free -= yield from store.still_open(lenient)  # a redriven member may have added members
    if free:
        yield from _release(store, sorted(free))
    return Settled(free, reasons.keys())


def _release(store: Store, waiters: Sequence[str]) -> Queries[None]:
    yield from store.release(waiters)
    yield from store.wake_callers(waiters)


@transaction(use_indexes=True, again=True)
def unblock(store: Store, dead: Sequence[OpenEdge]) -> Queries[Settled]:
    """Releases the waiters above these dead members that accept any outcome (`regardless`).

    A waiter is released if each of its remaining members waits for a dead job, so that only a redrive could start the
    member.
    """
    edges, released = (yield from above(store, {edge.waiter for edge in dead})), []
    for waiter in sorted({edge.waiter for edge in edges if edge.regardless}):
        # The first edge of each job nearly always shows that the waiter is not blocked.
        if (yield from blocked_by_dead(store, waiter, 1)) and (yield from blocked_by_dead(store, waiter)):
            if not (yield from store.lock_waiters([waiter])).get(waiter):
                continue
            yield from store.reopen([waiter])
            if found := (yield from blocked_by_dead(store, waiter)):
                yield from store.note_blocked(found[0], f"it needs job {found[1]}, which is dead")
                yield from _release(store, [waiter])
                released.append(waiter)
    return Settled(released)


def blocked_by_dead(
    store: Store, waiter: str, most: int = _ALL, *, regardless: bool = True
) -> Queries[tuple[list[OpenEdge], str] | None]:
    """Checks whether all remaining members of a waiter are stuck, because they need the success of dead jobs.

    If so, returns the waiter's open edges and the id of one of the dead jobs. Reads at most `most` edges of each job.
    """
    own, dead, todo, seen = list["OpenEdge"](), "", [waiter], {waiter}
    while todo:
        job = todo.pop()
        edges = yield from store.first_open([job], most)
        lenient = regardless and job == waiter
        stuck = ("scheduled",) if lenient else ("scheduled", "dead")
        if not edges or any(edge.state not in stuck or (edge.regardless and not lenient) for edge in edges):
            return None
        own = own or edges
        dead = dead or next((edge.member for edge in edges if edge.state == "dead"), "")
        todo += (below := {edge.member for edge in edges if edge.state == "scheduled"} - seen)
        seen |= below
    return own, dead


def blocking(edges: Iterable[OpenEdge]) -> list[OpenEdge]:
    """The edges that keep their waiters waiting until a redrive."""
    return [edge for edge in edges if edge.state == "dead" and not edge.regardless]


def next_place(edges: Sequence[OpenEdge]) -> EdgeKey | None:
    """Where a scan continues. None at its end."""
    return edges[-1][:3] if len(edges) == PAGE else None


async def settle_all(store: Store, connection: AsyncStoreConnection) -> Settled:
    """Scans all open edges once, and records the outcomes of ended members.

    Housekeeping calls this before it drops old history, which is the only other record of these outcomes. A waiter that
    another transaction has locked is skipped. The history then has to stay.
    """
    done: list[Settled] = []
    after: EdgeKey | None = START
    while after is not None:
        edges = await connection.run(scan(store, after))
        if ended := [edge for edge in edges if edge.ended]:
            done.append(await connection.run(settle(store, ended)))
        if dead := blocking(edges):
            done.append(await connection.run(unblock(store, dead)))
        after = next_place(edges)
    return Settled(
        [waiter for each in done for waiter in each.released],
        [waiter for each in done for waiter in each.cancelled],
        [waiter for each in done for waiter in each.locked],
        sum(each.noted for each in done),
    )


async def forget_edges(store: Store, connection: AsyncStoreConnection) -> None:
    """Deletes the edges of waiters that have ended, and whose history has been dropped."""
    while await connection.run(_forget(store)):
        pass


@transaction(use_indexes=True)
def _forget(store: Store) -> Queries[bool]:
    old = yield from store.unchecked(RECHECK_SECONDS, 250)
    if not old:
        return False
    gone = {job_id for job_id, what in (yield from store.unfit(old)).items() if what == UNKNOWN}
    gone -= {call.id for call in (yield from store.callers(sorted(gone)))}
    yield from store.checked([job_id for job_id in old if job_id not in gone])
    yield from store.drop_edges(sorted(gone), 5 * PAGE)
    return True


@transaction(use_indexes=True, reads=True)
def members(
    store: Store,
    job: str,
    after: EdgeKey | None,
    *,
    results: bool = True,
    typed: Mapping[str, ResultType] | None = None,
) -> Queries[tuple[list[BatchMember], EdgeKey | None]]:
    """A page of the members of a job, and the key after which the next page begins. Raises NotFound for an unknown job.

    typed: the handlers whose results are to be converted.
    """
    if after is None:
        after = ((yield from find_job(store, job)), *START[1:])
    most = RESULT_PAGE if results else PAGE
    rows = yield from store.member_rows(after, most, results=results)
    rest = (after[0], rows[-1][0], rows[-1][1]) if len(rows) == most else None
    own = yield from visible(store, (row[1] for row in rows))
    rows = [row for row in rows if row[1] in own]
    page = [BatchMember.stored(*row[1:]) for row in rows]
    if typed and (ids := [row[1] for row in rows if row[4] is not None]):
        ended = yield from store.rows("history", Filter(jobs=ids, limit=None))
        types = {row["job_id"]: typed.get(row["handler"]) for row in ended}
        page = [replace(each, _returns=types.get(each.job_id)) for each in page]
    return page, rest


class Tally:
    """Counts the members of a job at all depths.

    Caches the counts, so a job without nested batches needs only one query.
    """

    def __init__(self, store: Store, job: str, branches: Sequence[Branch] = (), named: int = NAMED) -> None:
        self._store, self._job, self._branches, self._named = store, job, branches, named
        self._known: dict[frozenset[str], Counted] = {}

    def waiters(self, through: Callable[[Branch], bool] = lambda _: True) -> list[str]:
        """The job, and the waiters below it that are reached through the branches which `through` accepts."""
        return reached([self._job], ((each.waiter, each.member) for each in self._branches if through(each)))

    def count(self, through: Callable[[Branch], bool] = lambda _: True) -> Queries[Counted]:
        """Counts the members of the jobs that `waiters(through)` returns."""
        if (ids := frozenset(self.waiters(through))) not in self._known:
            self._known[ids] = yield from (
                self._store.states_of_all(sorted(ids), self._named)
                if len(ids) > 1
                else self._store.member_states(self._job, self._named)
            )
        return self._known[ids]

    def direct(self) -> Queries[Counted]:
        return self.count(lambda _: False)


def summary(found: Counted) -> Row:
    return {
        "members": sum(count for count, _ in found.values()),
        "states": {state: count for state, (count, _) in sorted(found.items())},
        "dead": found.get("dead", (0, []))[1],
        "open": [found[state][1][0] for state in reversed(OPEN) if state in found],
    }


def progress(store: Store, waiter: str, *, regardless: bool = False) -> Queries[Row]:
    """Counts a waiter's members by state, for the field `needs` that `Client.get` returns (`JobView`)."""
    tally = Tally(store, waiter, (yield from store.branches(waiter)))
    every, direct = summary((yield from tally.count())), summary((yield from tally.direct()))
    awaited = yield from tally.count(lambda branch: branch.outcome in {None, "succeeded"})
    blocking, first = 0, list[str]()
    if every["dead"] and not regardless:
        strict = yield from tally.count(lambda branch: branch.outcome is None and not branch.regardless)
        blocking, first = strict.get("dead", (0, []))
    return every | {
        "dead": list(dict.fromkeys([*first, *every["dead"]]))[:NAMED],
        "open": direct["open"],
        "left": blocking + sum(awaited[state][0] for state in OPEN if state in awaited),
        "blocking": blocking,
        "direct": {name: direct[name] for name in ("members", "states")},
    }
