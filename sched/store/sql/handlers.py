"""Handlers and queues in the SQL store. These tables are small, so they are read as a whole."""

import json
from collections import defaultdict
from collections.abc import Collection, Sequence
from datetime import datetime

import sqlalchemy as sa
from rota.sched.base.durations import shifted
from rota.sched.model.names import LATELY, Announced, Clash, HandlerRow, clashes, latest, unknown
from rota.sched.model.states import is_queued, states_that
from rota.sched.store.sql import tables as t
from rota.sched.store.sql.by_primary_key import insert_missing
from rota.sched.store.sql.drivers import MYSQL
from rota.sched.store.transaction import Queries, Query, apart, transaction
lazy from rota.sched.base.errors import NotFound
lazy from rota.sched.store.sql.base import Base

CAP = 20_000
"""The default cap of a queue on runs that are published but have not begun."""


def missing_queues(names: Collection[str]) -> Queries[list[str]]:
    known = {name for (name,) in (yield Query(sa.select(t.queue.c.queue).where(t.queue.c.queue.in_(names))))}
    return sorted({*names} - known)


def add_queues(store: Base, names: Collection[str]) -> Queries[bool]:
    """Creates queues that do not exist yet. Returns True."""
    new = [{"queue": name, "paused": False, "cap": CAP} for name in (yield from missing_queues(names))]
    if new and store.dialect in MYSQL:  # the snapshot of a caller's transaction may lack a queue
        yield from insert_missing(t.queue, new)
    elif new:
        yield Query(sa.insert(t.queue), new)
    return True


def add_queues_apart(store: Base, names: Collection[str]) -> Queries[bool]:
    """Creates missing queues on a separate connection. Returns whether all queues exist now.

    An uncommitted queue row in the caller's transaction would block the queue's workers.
    """
    missing = yield from missing_queues(names)
    return not missing or bool(apart(store, transaction()(add_queues)(store, missing)))


def write_handlers(store: Base, handlers: Sequence[HandlerRow], queues: Sequence[str]) -> Queries[None]:
    now = yield from store.now()
    yield from add_queues(store, {*queues, *(h.queue for h in handlers)})
    rows = [
        {
            "name": h.name,
            "app": h.app,
            "queue": h.queue,
            "seen_at": now,
            "args_schema": json.dumps(dict(h.schema)),
            "options": json.dumps(dict(h.options)),
            "declarations": json.dumps(h.declarations),
        }
        for h in handlers
    ]
    served = [{"queue": queue, "app": app, "seen_at": now} for queue in queues for app in {h.app for h in handlers}]
    for table, new in ((t.handler, rows), (t.served, served)):
        keys = [tuple(row[column.name] for column in table.primary_key) for row in new]
        if new:
            yield Query(sa.delete(table).where(sa.tuple_(*table.primary_key).in_(sorted(keys))))
            yield Query(sa.insert(table), new)


def write_declarations_of(row: Announced) -> Queries[None]:
    mine = (t.handler.c.name == row.name, t.handler.c.app == row.app)
    options, declarations = json.dumps(dict(row.options)), json.dumps(row.declarations)
    yield Query(sa.update(t.handler).where(*mine).values(options=options, declarations=declarations))


def live_workers() -> Queries[list[int]]:
    m = t.member.c
    return [node for (node,) in (yield Query(sa.select(m.id).where(m.state == "live", m.kind == "worker")))]


def known_handlers(names: Sequence[str] | None) -> Queries[dict[str, HandlerRow]]:
    return latest((yield from announced(None)), names)


def clashes_now(store: Base) -> Queries[list[Clash]]:
    since = shifted((yield from store.now()), -LATELY.total_seconds())
    return clashes((yield from announced(None, since)))


def announced(names: Sequence[str] | None, since: str = "") -> Queries[list[Announced]]:
    """The handlers that apps have announced since then, the latest first."""
    queues, h = {app: sorted(own) for app, own in (yield from served(since)).items()}, t.handler.c
    named = [] if names is None else [h.name.in_(names)]
    rows = yield Query(sa.select(t.handler).where(h.seen_at > since, *named).order_by(h.seen_at.desc(), h.app))
    return [
        Announced(
            row.name,
            row.app,
            row.queue,
            json.loads(row.args_schema),
            json.loads(row.options),
            datetime.fromisoformat(row.seen_at),
            queues.get(row.app, []),
            json.loads(row.declarations or "null"),
        )
        for row in rows
    ]


def served(since: str = "") -> Queries[defaultdict[str, set[str]]]:
    """The queues that the workers of each app have served since then."""
    queues: defaultdict[str, set[str]] = defaultdict(set)
    for app, queue in (yield Query(sa.select(t.served.c.app, t.served.c.queue).where(t.served.c.seen_at > since))):
        queues[app].add(queue)
    return queues


def no_such_queue(name: str) -> Queries[NotFound]:
    return unknown("queue", name, sorted(set().union(*(yield from served()).values())))


def has_queue(name: str) -> Queries[bool]:
    return bool((yield Query(sa.select(t.queue.c.queue).where(t.queue.c.queue == name))))


@transaction(reads=True)
def queue_length(store: Base, queue: str) -> Queries[int]:
    j, r, count, now = t.job.c, t.run.c, sa.select(sa.func.count()), (yield from store.now())
    jobs = count.where(j.queue == queue, ~j.is_schedule, ~j.paused, j.waits_for.is_(None), j.next_run_at <= now)
    runs = count.where(r.queue == queue, r.state.in_(states_that(is_queued)))
    return sum(number for (number,) in (yield Query(sa.union_all(jobs, runs))))
