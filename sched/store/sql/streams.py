"""The streams of runs in the SQL store (`sched/model/streams.py`)."""

import json
from collections.abc import Sequence
from typing import Any

import sqlalchemy as sa
from rota.sched.base.durations import shifted
from rota.sched.base.ids import RunKey
from rota.sched.model.streams import Batch, Entry, Page, StreamPosition, Total
from rota.sched.store.sql import tables as t
from rota.sched.store.sql.by_primary_key import KEYS, Delete, in_portions
from rota.sched.store.transaction import Queries, Query, first_value, transaction
lazy from rota.sched.store.sql.base import Base

_s, _r = t.stream.c, t.run.c
_OF_RUN = _s.job_id == sa.bindparam("job_id"), _s.scheduled_for == sa.bindparam("scheduled_for")
_LAST = sa.select(sa.func.coalesce(sa.func.max(_s.position), -1)).where(*_OF_RUN)
_ITEMS = sa.select(_s.position, _s.kind, _s.value).order_by(_s.position).limit(sa.bindparam("most"))
_ITEMS = _ITEMS.where(*_OF_RUN, _s.position > sa.bindparam("after"), _s.kind.in_(["value", "reset"]))
_LIVE = sa.select(_r.job_id, _r.scheduled_for).where(_r.job_id.in_(KEYS), _r.ended_at.is_(None))
_DUE = sa.select(t.job.c.id, t.job.c.scheduled_for).where(t.job.c.id.in_(KEYS))
_FIRST_TICK = sa.select(sa.func.min(_s.scheduled_for)).where(_s.job_id == sa.bindparam("job_id"))


@transaction()
def append_entries(store: Base, batches: Sequence[Batch]) -> Queries[list[bool | None]]:
    free, locked = yield from store.free_runs_of({batch.key for batch in batches}, whole=False)
    answers: list[bool | None] = []
    for key, fence, entries in batches:
        run = free.get(key) or locked.get(key)
        answers.append(key in free if run and run.state == "running" and run.fence == fence else None)
        if answers[-1]:
            last = yield from first_value(_LAST, key._asdict())
            yield from _add(store, key, [entry for entry in entries if entry.position > last])
    return answers


def _add(store: Base, key: RunKey, entries: Sequence[Entry]) -> Queries[None]:
    rows: list[dict[str, Any]] = [{**key._asdict(), **entry._asdict(), "checked_at": None} for entry in entries]
    if rows and entries[0].kind == "head":
        rows[0]["checked_at"] = yield from store.now()
    if rows:
        yield Query(sa.insert(t.stream), rows)
    for reset in (entry for entry in entries if entry.kind == "reset"):
        forgotten = Delete(t.stream).where(t.of_run(t.stream, key), _s.position.in_(KEYS))
        yield from in_portions(forgotten, json.loads(reset.value))


@transaction(reads=True)
def stream_totals(store: Base, key: RunKey) -> Queries[list[Total]]:
    raw = sa.cast(_s.value, sa.LargeBinary) if store.dialect == "sqlite" else _s.value  # SQLite would count characters
    sizes = sa.case((_s.kind == "value", sa.func.length(raw)))
    totals = sa.select(_s.source, sa.func.count(sizes), sa.func.sum(sizes), sa.func.max(_s.position))
    rows = yield Query(totals.where(t.of_run(t.stream, key)).group_by(_s.source))
    return [Total(source, values, int(size or 0), last) for source, values, size, last in rows]


@transaction(reads=True)
def stream_entries(key: RunKey, sources: Sequence[str]) -> Queries[list[Entry]]:
    entries = sa.select(*(_s[name] for name in Entry._fields)).where(t.of_run(t.stream, key), _s.kind != "reset")
    return sorted(map(Entry._make, (yield from in_portions(entries.where(_s.source.in_(KEYS)), sources))))


@transaction(reads=True)
def stream_pages(places: Sequence[StreamPosition], most: int) -> Queries[list[Page]]:
    # Each query may see a later state. A claim turns a job into a run, and only a live run adds entries, so this order misses nothing.
    ids = {each.job_id for each in places}
    due = dict((yield from in_portions(_DUE, ids)))
    live = {(job_id, tick) for job_id, run in (yield from in_portions(_LIVE, ids)) for tick in (run, None)}
    pages = []
    for job_id, tick, after in places:
        over = (job_id, tick) not in live and not (job_id in due and (tick is None or due[job_id] <= tick))
        run = {"job_id": job_id, "scheduled_for": tick or (yield from first_value(_FIRST_TICK, {"job_id": job_id}))}
        last = (yield from first_value(_LAST, run)) if run["scheduled_for"] else -1
        rows = (yield Query(_ITEMS, {**run, "after": after, "most": most})) if last > after else ()
        items = ",".join(f'[{position},"{kind}",{value}]' for position, kind, value in rows)
        pages.append(Page(f"[{items}]" if items else None, last, over))
    return pages


@transaction()
def forget(store: Base, keep: float) -> Queries[bool]:
    """Deletes a batch of the streams whose history is gone. Returns whether more may be left."""
    before = shifted((yield from store.now()), -min(keep, 1e10))
    has_run = sa.exists().where(_r.job_id == _s.job_id, _r.scheduled_for == _s.scheduled_for)
    old = yield Query(sa.select(_s.job_id, _s.scheduled_for, has_run).where(_s.checked_at < before).limit(20))
    for job_id, tick, kept in old:
        own = t.of_run(t.stream, RunKey(job_id, tick))
        again = sa.update(t.stream).where(own, _s.position == 0).values(checked_at=shifted(before, 86_400.0))
        yield Query(again if kept else Delete(t.stream).where(own))
    return bool(old)
