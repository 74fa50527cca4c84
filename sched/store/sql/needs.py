"""Statements for jobs that wait for other jobs, in the SQL store (`sched/store/common/needs`).

A row of `need` is an edge, which is open while its `outcome` is null.
"""

from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from operator import itemgetter
from typing import Any

import sqlalchemy as sa
from rota.sched.base.durations import seconds_between, shifted
from rota.sched.model.needs import ADDED, UNKNOWN, Branch, Edge, Failure, OpenEdge
from rota.sched.model.states import STATES, is_admitted
from rota.sched.store.sql import tables as t
from rota.sched.store.sql.by_primary_key import KEYS, Delete, in_portions, locking, portions
from rota.sched.store.sql.changes import cancel_job
from rota.sched.store.transaction import Queries, Query
lazy from rota.sched.store.common.needs.waiters import EdgeKey
lazy from rota.sched.store.sql.base import Base

_e, _j, _r = t.need.c, t.job.c, t.run.c
_KEY = (_e.waiter, _e.place, _e.member)
_IS_OPEN = _e.outcome.is_(None)
_SAME = sa.and_(*(column == sa.bindparam(f"its_{column.name}") for column in _KEY))


def _of_run(column: Any) -> Any:
    return sa.select(column).where(_r.job_id == _e.member).limit(1).scalar_subquery()


_SCHEDULED = sa.select(sa.case((_j.paused, "paused"), else_="scheduled")).where(_j.id == _e.member).scalar_subquery()
_STATE = sa.func.coalesce(_SCHEDULED, _of_run(_r.state), UNKNOWN)
"""The state or outcome of an edge's member. One statement reads both tables, because a job moves between them."""
_BOTH_RUN = sa.and_(*(sa.exists().where(_r.job_id == each, _r.ended_at.is_(None)) for each in (_e.waiter, _e.member)))
_WAITS = sa.exists().where(_j.id == _e.member, _j.needs.is_not(None))
"""Whether the member itself still waits. If its edge says `dead`, that is because the member needs a dead job."""
_UNDECIDED = sa.or_(_IS_OPEN, sa.and_(_e.outcome == "dead", _STATE != UNKNOWN, ~_BOTH_RUN, ~_WAITS))
"""Whether to show the member's current state instead of the outcome on its edge.

The outcome `dead` (failed for good) may be outdated by a redrive. But a waiter that already has a live run keeps seeing
`dead` until the redriven member ends again.
"""
_SHOWN = sa.case((_UNDECIDED, sa.func.coalesce(_SCHEDULED, _of_run(_r.state), UNKNOWN)), else_=_e.outcome)
_OPEN = sa.select(*_KEY, _e.regardless, _STATE, _of_run(_r.retry_at)).where(_IS_OPEN).limit(sa.bindparam("most"))
_FIRST_OPEN = _OPEN.where(_e.waiter == sa.bindparam("waiter")).order_by(*_KEY)
_HAS_OPEN = sa.select(_e.waiter).where(_IS_OPEN, _e.waiter == sa.bindparam("waiter")).limit(1)
_n = t.need.alias("its").c
_ITS_REGARDLESS = sa.select(_n.regardless).where(_n.waiter == _e.member, _n.place == 0).limit(1).scalar_subquery()
_BRANCHES = sa.select(_e.waiter, _e.member, _e.outcome, _ITS_REGARDLESS).where(
    _e.waiter.in_(KEYS),
    _e.leaf.is_not(True),
    sa.or_(_e.own, _e.place == ADDED, sa.func.coalesce(_e.outcome, "dead") == "dead"),
)
_STATES = sa.select(_e.member, _SHOWN, _e.outcome).where(_e.waiter.in_(KEYS)).order_by(*_KEY)
_NOT_ENDED = {*STATES, "scheduled", "paused", "dead"}


def _after(after: EdgeKey) -> sa.ColumnElement[bool]:
    """The edges of a waiter that follow a key, in a form for which every database uses a range of the index."""
    waiter, place, member = after
    return sa.and_(_e.waiter == waiter, _e.place >= place, sa.or_(_e.place > place, _e.member > member))


def _key(edge: Sequence[Any]) -> dict[str, Any]:
    return {f"its_{column.name}": value for column, value in zip(_KEY, edge, strict=False)}


def with_edges(waiters: Sequence[str]) -> Queries[set[str]]:
    rows = yield from in_portions(sa.select(_e.waiter).where(_e.waiter.in_(KEYS), _e.place == 0), waiters)
    return {waiter for (waiter,) in rows}


def unfit(ids: Sequence[str]) -> Queries[dict[str, str]]:
    """The ids that name no one-off job.

    A schedule that has ended has no row in `job`, so it is recognized only by having several runs.
    """
    jobs = sa.select(_j.id, sa.case((_j.is_schedule, 2), else_=1)).where(_j.id.in_(KEYS))
    counts = sa.select(_r.job_id, sa.func.count()).where(_r.job_id.in_(KEYS)).group_by(_r.job_id)
    found = Counter[str]()
    for job_id, runs in (yield from in_portions(sa.union_all(jobs, counts), ids)):
        found[job_id] += runs
    return {job_id: "schedule" if found[job_id] else UNKNOWN for job_id in ids if found[job_id] != 1}


def edges_to(members: Sequence[str]) -> Queries[list[Edge]]:
    rows = yield from in_portions(sa.select(*_KEY, _e.regardless, _e.own).where(_e.member.in_(KEYS)), members)
    return [Edge(*row) for row in rows]


def own_members(waiters: Sequence[str], most: int) -> Queries[list[str]]:  # noqa: ARG001 - it may read more
    own = sa.select(_e.member).where(_e.own, sa.func.coalesce(_e.outcome, "dead") == "dead")
    return [member for (member,) in (yield from in_portions(own.where(_e.waiter.in_(KEYS)), waiters))]


def cancelled_among(ids: Sequence[str]) -> Queries[set[str]]:
    rows = yield from in_portions(sa.select(_r.job_id, _r.state).where(_r.job_id.in_(KEYS)), ids)
    return {job_id for job_id, state in rows if state == "cancelled"}


def note_members_paused(waiter: str) -> Queries[None]:
    yield Query(sa.update(t.job).where(_j.id == waiter).values(members_paused=True))


def paused_waiters(ids: Sequence[str]) -> Queries[dict[str, bool]]:
    rows = yield from in_portions(sa.select(_j.id, _j.members_paused).where(_j.id.in_(KEYS), _j.paused), ids)
    return {job_id: bool(whole) for job_id, whole in rows}


def lock_edges(store: Base) -> Queries[None]:
    yield from store.numbers(1)


def add_edges(store: Base, edges: Sequence[Edge]) -> Queries[None]:
    now = yield from store.now()
    for some in portions(edges):
        yield Query(sa.insert(t.need), [e._asdict() | {"checked_at": None if e.place else now} for e in some])


def waiting_for(members: Sequence[str]) -> Queries[list[str]]:
    rows = yield from in_portions(sa.select(_e.waiter, _e.outcome).where(_e.member.in_(KEYS)), members)
    return list({waiter for waiter, outcome in rows if outcome is None})


def first_open(store: Base, waiters: Sequence[str], each: int) -> Queries[list[OpenEdge]]:
    rows = []
    for waiter in waiters:
        rows += yield Query(_FIRST_OPEN, {"waiter": waiter, "most": each})
    return (yield from _open_edges(store, rows))


def open_after(store: Base, after: EdgeKey | None, most: int) -> Queries[list[OpenEdge]]:
    if after is None:
        rows = yield Query(_OPEN.order_by(*(column.desc() for column in _KEY)), {"most": most})
    else:
        rows = (yield Query(_OPEN.where(_after(after)).order_by(*_KEY), {"most": most})) if after[1] >= 0 else []
        rows += yield Query(_OPEN.where(_e.waiter > after[0]).order_by(*_KEY), {"most": most - len(rows)})
    return (yield from _open_edges(store, rows))


def _open_edges(store: Base, rows: Sequence[Any]) -> Queries[list[OpenEdge]]:
    now, edges = (yield from store.now()) if any(row[-1] for row in rows) else "", []
    for *edge, state, retry_at in rows:
        seconds = max(seconds_between(now, retry_at), 0) if retry_at else 0
        published = state in STATES and is_admitted(state) and (retry_at or state != "sleeping")
        edges.append(OpenEdge._make((*edge, state if state in _NOT_ENDED else None, seconds if published else None)))
    return edges


def lock_waiters(store: Base, ids: Sequence[str]) -> Queries[dict[str, bool]]:
    calls = yield from store.callers(ids)
    runs, busy = yield from store.free_runs_of({call.run for call in calls}, whole=False)
    # A redrive and a pause can make a parent a job again.
    jobs_of = {each: each for each in ids} | {call.id: call.run.job_id for call in calls}
    own = {call.id: runs[call.run].live or runs[call.run].state == "dead" for call in calls if call.run in runs}
    left = set(ids) - own.keys() - {call.id for call in calls if call.run in busy}
    jobs = sa.select(_j.id, _j.needs).where(_j.id.in_(KEYS))
    mine = dict((yield from in_portions(locking(jobs, t.job, skip_locked=True), {jobs_of[each] for each in left})))
    locked = dict((yield from in_portions(jobs, {jobs_of[each] for each in left} - mine.keys())))
    return own | {each: mine.get(each) is not None for each in left if jobs_of[each] not in locked}


def note_ends(edges: Sequence[OpenEdge]) -> Queries[tuple[int, list[Failure]]]:
    ends = sa.select(_r.job_id, _r.state, _r.reason, _r.result).where(_r.job_id.in_(KEYS))
    found = {job_id: end for job_id, *end in (yield from in_portions(ends, {edge.member for edge in edges}))}
    notes, failures = [], []
    for edge in sorted(edges, key=itemgetter(0, 1, 2)):
        # A member that was dead a moment ago has no run if a redrive and a pause have made it a job again.
        missing = ["scheduled" if edge.state else UNKNOWN, None, None]
        outcome, reason, result = found.get(edge.member, missing)
        if edge._replace(state=outcome if outcome in _NOT_ENDED else None).ended:
            notes.append({**_key(edge), "outcome": outcome, "reason": reason, "result": result})
            if outcome != "succeeded" and not edge.regardless:
                failures.append(Failure(edge.waiter, edge.member, outcome, reason))
    if notes:
        yield Query(sa.update(t.need).where(_SAME, _IS_OPEN), notes)
    return len(notes), failures


def note_blocked(edges: Sequence[OpenEdge], reason: str) -> Queries[None]:
    yield Query(sa.update(t.need).where(_SAME), [{**_key(edge), "outcome": "dead", "reason": reason} for edge in edges])


def note_first(store: Base, waiter: str, most: int) -> Queries[tuple[int, list[Failure]]]:
    return (yield from store.note_ends([edge for edge in (yield from store.first_open([waiter], most)) if edge.ended]))


def still_open(waiters: Sequence[str]) -> Queries[set[str]]:
    found = set()
    for waiter in waiters:
        found |= {each for (each,) in (yield Query(_HAS_OPEN, {"waiter": waiter}))}
    return found


def reopen(waiters: Sequence[str]) -> Queries[set[str]]:
    revived = sa.select(*_KEY).where(_e.outcome == "dead", _STATE != "dead")
    if rows := (yield from in_portions(revived.where(_e.waiter.in_(KEYS)), waiters)):
        yield Query(sa.update(t.need).where(_SAME), [{**_key(row), "outcome": None, "reason": None} for row in rows])
    return {row[0] for row in rows}


def release(store: Base, waiters: Sequence[str]) -> Queries[None]:
    now, due = (yield from store.now()), []
    jobs = sa.select(_j.id, _j.scheduled_for, _j.order_key)
    rows = yield from in_portions(jobs.where(_j.id.in_(KEYS)), waiters)
    for job_id, tick, order_key in rows:
        waits_for, at = ("turn", None) if order_key else (None, max(tick, now))
        due.append({"its_id": job_id, "needs": None, "waits_for": waits_for, "next_run_at": at})
    yield from store.note_lines({row.order_key for row in rows if row.order_key})
    if due:
        yield Query(sa.update(t.job).where(_j.id == sa.bindparam("its_id")), due)


def give_up(store: Base, reasons: Mapping[str, str]) -> Queries[None]:
    now = yield from store.now()
    for job_id, why in reasons.items():
        yield from cancel_job(store, job_id, why, now)


def member_rows(after: EdgeKey, most: int, *, results: bool) -> Queries[list[Any]]:
    reason, result = (sa.case((_UNDECIDED, _of_run(_r[name])), else_=_e[name]) for name in ("reason", "result"))
    page = sa.select(_e.place, _e.member, _SHOWN, reason, result if results else sa.null())
    return (yield Query(page.where(_after(after)).order_by(*_KEY).limit(most)))


def member_states(waiter: str, named: int) -> Queries[dict[str, tuple[int, list[str]]]]:
    return states_of_all([waiter], named)


def states_of_all(waiters: Sequence[str], named: int) -> Queries[dict[str, tuple[int, list[str]]]]:
    found, states = defaultdict(list), dict[str, str]()
    for member, state, noted in (yield from in_portions(_STATES, waiters)):
        # Prefer a final outcome on an edge, which outlasts history.
        if member not in states or noted not in {None, "dead"}:
            states[member] = state
    for member, state in states.items():
        found[state].append(member)
    return {state: (len(ids), ids[:named]) for state, ids in found.items()}


def branches(waiter: str) -> Queries[list[Branch]]:
    """The edges below a waiter, at all depths, whose members are waiters themselves.

    Reads level by level, because MariaDB and MySQL end a recursive statement at a depth of 1,000.
    """
    found, level, seen = list[Branch](), {waiter}, {waiter}
    while level:
        new = [Branch(*row) for row in (yield from in_portions(_BRANCHES, level)) if row[-1] is not None]
        found += new
        level = {each.member for each in new} - seen
        seen |= level
    return found


def await_end(store: Base, job_id: str) -> Queries[None]:
    yield from store.lock_runs(job=job_id)


def unchecked(store: Base, seconds: float, most: int) -> Queries[list[str]]:
    old = sa.select(_e.waiter).where(_e.checked_at < shifted((yield from store.now()), -seconds))
    return [waiter for (waiter,) in (yield Query(old.limit(most)))]


def checked(store: Base, waiters: Sequence[str]) -> Queries[None]:
    first = sa.update(t.need).where(_e.waiter == sa.bindparam("its_waiter"), _e.place == 0)
    if waiters:
        yield Query(first.values(checked_at=(yield from store.now())), [{"its_waiter": each} for each in waiters])


def drop_edges(waiters: Sequence[str], most: int) -> Queries[None]:
    for waiter in waiters:
        last = sa.select(*_KEY).where(_e.waiter == waiter).order_by(*(each.desc() for each in _KEY))
        beyond = yield Query(last.offset(most).limit(1))
        yield Query(Delete(t.need).where(_after(beyond[0]) if beyond else _e.waiter == waiter))
        if beyond:
            return
