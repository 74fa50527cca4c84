"""Order keys in the SQL store (`sched/store/common/order.py`).

Only the first job of a line may run: the others wait for their turn, and have no due time.
"""

from collections.abc import Collection, Mapping, Sequence
from typing import Any

import sqlalchemy as sa
from rota.sched.base.durations import seconds_between
from rota.sched.model.order import COUNTED, RETRY_SECONDS, SEARCHED, First, Head, LineEntry
from rota.sched.model.run import Run, expiry
from rota.sched.store.sql import tables as t
from rota.sched.store.sql.by_primary_key import KEYS, Delete, in_portions, insert_missing, locking
from rota.sched.store.sql.drivers import MYSQL
from rota.sched.store.sql.pauses import paused_at
from rota.sched.store.transaction import Queries, Query
lazy from rota.sched.store.sql.base import Base

NOTES = 1000
"""The most notes that a scheduler reads at a time."""

_l, _p, _n, _j, _r = t.order_line.c, t.order_place.c, t.order_note.c, t.job.c, t.run.c
_PLACE = [_p[name] for name in LineEntry._fields]
_PLACES = sa.select(*_PLACE).where(_p.job_id.in_(KEYS))
_LOCK_LINES = locking(sa.select(_l.order_key, _l.last).where(_l.order_key.in_(KEYS)), t.order_line)
_LOCK_FREE_LINES = _LOCK_LINES.with_for_update(skip_locked=True)
_NOTES = sa.select(_n.id, _n.order_key).order_by(_n.id).limit(NOTES).with_for_update(skip_locked=True)
_BEHIND = sa.select(_j.id, _j.scheduled_for, _j.queue, _j.policy).where(_j.id.in_(KEYS), _j.waits_for == "turn")
_LOCK_BEHIND = locking(_BEHIND, t.job, skip_locked=True)
_MAKE_DUE = sa.update(t.job).where(_j.id == sa.bindparam("its_id"))
_CALLED_OFF = _r.cancel_reason.is_not(None) | sa.exists().where(t.replaced_job.c.job_id == _r.job_id)
"""Whether a run was cancelled during an attempt, or its job was replaced. Such a job never blocks its line."""


def _first_jobs() -> sa.Select[Any]:
    line = sa.select(_p.job_id).where(_p.order_key == _l.order_key).order_by(_p.position, _p.job_id).limit(1)
    first = (
        sa.select(_l.order_key, _l.last, line.scalar_subquery().label("id")).where(_l.order_key.in_(KEYS)).subquery()
    )
    state = sa.case(
        (sa.or_(_j.waits_for == "turn", _r.waits_for == "turn"), "behind"),
        (_r.state == "dead", "dead"),
        (sa.or_(_j.id.is_not(None), _r.state.is_not(None) & _r.ended_at.is_(None)), "busy"),
        else_="ended",
    )
    rows = first.outerjoin(t.order_place, _p.job_id == first.c.id).outerjoin(t.job, _j.id == first.c.id)
    return sa.select(*first.c, state, _p.died & ~_CALLED_OFF).select_from(
        rows.outerjoin(t.run, _r.job_id == first.c.id)
    )


def _heads() -> sa.Executable:
    places, other, q = sa.select(_p.order_key), t.order_place.alias().c, t.queue.c
    some = (
        sa.select(_l.order_key).order_by(_l.order_key),
        places.order_by(_p.job_id),
        places.where(_p.died == sa.true()),
    )
    keys = sa.union(*(sa.select(each.limit(SEARCHED).subquery()) for each in some)).subquery()
    line = sa.select(other.job_id).where(other.order_key == keys.c.order_key)
    first = line.order_by(other.position, other.job_id).limit(1).scalar_subquery()
    state = sa.case(
        (_j.needs.is_not(None), "needs"),
        (sa.or_(_j.waits_for == "turn", _r.waits_for == "turn"), "behind"),
        (_j.id.is_not(None), "scheduled"),
        (_r.ended_at.is_(None) | (_r.state == "dead"), _r.state),
    )
    of_run = sa.case((_r.state == "sleeping", _r.retry_at), else_=_r.due_at)
    due = sa.func.coalesce(_j.next_run_at, _j.scheduled_for, of_run)
    since = sa.case(
        (_r.state == "dead", _r.ended_at),
        (_r.state == "sleeping", _r.scheduled_for),
        else_=sa.func.coalesce(_j.created_at, _r.begun_at, _r.due_at),
    )
    stored = ~t.PUBLISHED
    own = sa.func.coalesce(
        sa.case((_j.paused, paused_at("job", _j.id))),
        sa.case((_r.ended_at.is_(None), paused_at("run", _r.job_id + "@" + _r.scheduled_for))),
    )
    queue = sa.case((own.is_(None), sa.func.coalesce(_j.queue, sa.case((stored, _r.queue)))))
    of_queue = sa.select(paused_at("limit", "queue:" + q.queue)).where(q.queue == queue, q.paused)
    paused = sa.func.coalesce(own, of_queue.scalar_subquery())
    rows = keys.join(t.order_place, _p.job_id == first).outerjoin(t.job, _j.id == _p.job_id)
    followed = line.where(other.position > _p.position).exists()
    facts = sa.select(_p.order_key, _p.job_id, _p.position, followed, state, due, since, paused, queue)
    return facts.select_from(rows.outerjoin(t.run, _r.job_id == _p.job_id))


_FIRST_JOBS, _HEADS = _first_jobs(), _heads()


def lock_lines(store: Base, added: Mapping[str, int]) -> Queries[dict[str, int]]:
    if store.dialect in MYSQL:  # a locking read of a missing row would lock a gap
        yield from insert_missing(t.order_line, [{"order_key": key} for key in sorted(added)])
    known = dict((yield from in_portions(_LOCK_LINES, added)))
    lasts = {key: known.get(key, 0) + number for key, number in added.items()}
    if new := [{"order_key": key, "last": last} for key, last in lasts.items() if key not in known]:
        yield Query(sa.insert(t.order_line), new)
    if known:
        moved = sa.update(t.order_line).where(_l.order_key == sa.bindparam("its_key"))
        yield Query(moved, [{"its_key": key, "last": lasts[key]} for key in known])
    return lasts


def add_line_entries(store: Base, places: Sequence[LineEntry], *, redriven: bool = False) -> Queries[None]:
    ids = [entry.job_id for entry in places]
    if redriven:
        yield from in_portions(
            sa.update(t.run).where(_r.job_id.in_(KEYS)).values(waits_for="turn", ready_at=None, expires_at=None), ids
        )
    else:
        stored = {job_id for (job_id,) in (yield from in_portions(sa.select(_j.id).where(_j.id.in_(KEYS)), ids))}
        places = [entry for entry in places if entry.job_id in stored]
    if places:  # a search for the places of an earlier try would lock a gap in a caller's SERIALIZABLE transaction
        if store.dialect in MYSQL:
            yield from insert_missing(t.order_place, [entry._asdict() for entry in places])
        else:
            placed = {entry.job_id for entry in (yield from line_entries_of(ids))}
            if new := [entry._asdict() for entry in places if entry.job_id not in placed]:
                yield Query(sa.insert(t.order_place), new)
        yield from note_lines({entry.order_key for entry in places})


def line_entries_of(ids: Sequence[str]) -> Queries[list[LineEntry]]:
    return [LineEntry(*row) for row in (yield from in_portions(_PLACES, ids))]


def revive_places(ids: Sequence[str]) -> Queries[set[str]]:
    kept = {row.job_id for row in (yield from in_portions(locking(_PLACES, t.order_place), ids))}
    yield from in_portions(sa.update(t.order_place).where(_p.job_id.in_(KEYS)).values(died=False), kept)
    return kept


def lock_first_waiter(key: str) -> Queries[int | None]:
    waiters = sa.select(_p.job_id, _p.position).join(t.job, _j.id == _p.job_id).where(_j.needs.is_not(None))
    for job_id, position in (yield Query(waiters.where(_p.order_key == key).order_by(_p.position))):
        if (yield Query(locking(sa.select(_j.id).where(_j.id == job_id, _j.needs.is_not(None)), t.job))):
            return int(position)
    return None


def after_ends(runs: Sequence[Run]) -> Queries[None]:
    """Removes ended runs from their lines. In the Postgres store, the trigger `leave_line` does this work."""
    for dead in (False, True):
        if ids := [run.job_id for run in runs if not run.live and (run.state == "dead") is dead]:
            yield from _leave(ids, dead=dead)


def leave_lines(ids: Sequence[str], *, dead: bool) -> Queries[None]:
    if dead:  # the job may have been redriven since the sweep read it
        still = locking(sa.select(_r.job_id).where(_r.job_id.in_(KEYS), _r.state == "dead"), t.run, skip_locked=True)
        ids = [job_id for (job_id,) in (yield from in_portions(still, ids))]
    yield from _leave(ids, dead=dead)


def _leave(ids: Sequence[str], *, dead: bool) -> Queries[None]:
    entries = [LineEntry(*row) for row in (yield from in_portions(locking(_PLACES, t.order_place), ids))]
    blocking = sa.select(_r.job_id).where(_r.job_id.in_(KEYS), ~_CALLED_OFF)
    blocks = {job_id for (job_id,) in (yield from in_portions(blocking, ids))} if dead else set()
    leaving = {each.job_id: each.order_key for each in entries if each.release_on_dead or each.job_id not in blocks}
    staying = [entry.job_id for entry in entries if entry.job_id not in leaving]
    yield from in_portions(sa.update(t.order_place).where(_p.job_id.in_(KEYS)).values(died=True), staying)
    yield from in_portions(Delete(t.order_place).where(_p.job_id.in_(KEYS)), leaving)
    yield from note_lines(set(leaving.values()))


def note_lines(keys: Collection[str]) -> Queries[None]:
    if keys:
        yield Query(sa.insert(t.order_note), [{"order_key": key} for key in keys])


def give_turns(store: Base, now: str) -> Queries[float]:
    """Makes the first job of each noted line due. Returns the seconds after which the scheduler should look for notes again.

    MariaDB and MySQL cannot notify a scheduler when such a job ends. So the scheduler checks often just after it has
    made a job due, and then less and less often.
    """
    notes = yield Query(_NOTES)
    if notes:
        yield from in_portions(Delete(t.order_note).where(_n.id.in_(KEYS)), [note.id for note in notes])
        firsts = yield from first_jobs({note.order_key for note in notes})
        behind = {str(first.job_id): first.order_key for first in firsts if first.state == "behind"}
        jobs = yield from in_portions(_LOCK_BEHIND, behind)
        if jobs:
            yield Query(
                _MAKE_DUE, [{"its_id": job.id, "waits_for": None, "next_run_at": _due(store, job, now)} for job in jobs]
            )
        for job_id, *_ in jobs:
            del behind[job_id]
        runs = (yield from store.lock_free_runs(_r.job_id.in_(behind), _r.waits_for == "turn")) if behind else []
        yield from store.write(_with_turn(run, max(run.due_at, now)) for run in runs)
        yield from note_lines([behind[job_id] for job_id in behind.keys() - {run.job_id for run in runs}])
        if jobs or runs:
            store.latest_turn = now
        if len(notes) == NOTES and len(behind) < NOTES:
            return 0.0
    quiet = abs(seconds_between(store.latest_turn, now)) / 4 if store.latest_turn else float("inf")
    return max(0.01, min(quiet, RETRY_SECONDS if notes else quiet))


def _due(store: Base, job: Any, now: str) -> str:
    """In a queue that has reached its cap, a job keeps its place among the unclaimed jobs, unless it can expire."""
    keeps_place = job.queue in store.closed and expiry(now, job.policy) is None
    return str(job.scheduled_for if keeps_place else max(job.scheduled_for, now))


def _with_turn(run: Run, at: str) -> Run:
    """Makes a redriven run due `at`, now that it is first in its line. Its expiry counts from then."""
    return run._replace(waits_for=None, ready_at=at, due_at=at, claimed_at=at, expires_at=expiry(at, run.policy))


def lines_after(key: str, most: int) -> Queries[list[str]]:
    rows = yield Query(sa.select(_l.order_key).where(_l.order_key > key).order_by(_l.order_key).limit(most))
    return [each for (each,) in rows]


def first_jobs(keys: Collection[str]) -> Queries[list[First]]:
    rows = yield from in_portions(_FIRST_JOBS, keys)
    return [First(key, last, job_id, state, bool(died)) for key, last, job_id, state, died in rows]


def drop_lines(lasts: Mapping[str, int]) -> Queries[None]:
    same = [key for key, last in (yield from in_portions(_LOCK_FREE_LINES, lasts)) if last == lasts[key]]
    yield from in_portions(Delete(t.order_line).where(_l.order_key.in_(KEYS)), same)


def count_places(key: str, above: int, below: int) -> Queries[tuple[int, int, int]]:
    between = sa.select(_p.position).where(_p.order_key == key, _p.position > above, _p.position < below)
    lowest = yield Query(between.order_by(_p.position).limit(COUNTED + 1))
    highest = (yield Query(between.order_by(_p.position.desc()).limit(1))) if len(lowest) > COUNTED else lowest
    return (len(lowest), lowest[0][0], highest[-1][0]) if lowest else (0, 0, 0)


def dead_line_entries(most: int) -> Queries[list[tuple[LineEntry, int]]]:
    dead = sa.select(*_PLACE, _l.last).join(t.order_line, _l.order_key == _p.order_key).where(_p.died == sa.true())
    return [(LineEntry(*entry), last) for *entry, last in (yield Query(dead.limit(most)))]


def heads() -> Queries[list[Head]]:
    return [Head(*row) for row in (yield Query(_HEADS))]
