"""The recipients of notices in the SQL store (`sched/gateway/notices.py`). `Base.write` stores the ends of their jobs."""

from collections.abc import Sequence

import sqlalchemy as sa
from rota.sched.base.durations import shifted
from rota.sched.store.sql import tables as t
from rota.sched.store.sql.by_primary_key import KEYS, Delete, in_portions
from rota.sched.store.sql.events import publishes
from rota.sched.store.transaction import Queries, Query, transaction
from rota.sched.store.values import Recipient
lazy from rota.sched.store.sql.base import Base

_r = t.recipient.c
_WAKE = sa.update(t.recipient).where(_r.job_id.in_(KEYS)).values(due_at="1970-01-01T00:00:00.000000Z", pause_s=0)


@transaction()
def keep_recipients(store: Base, kept: Sequence[Recipient], forgotten: Sequence[str] = ()) -> Queries[None]:
    yield from in_portions(Delete(t.recipient).where(_r.id.in_(KEYS)), [*(each.id for each in kept), *forgotten])
    if kept:
        now = yield from store.now()
        yield Query(sa.insert(t.recipient), [{**each._asdict(), "due_at": shifted(now, each.pause_s)} for each in kept])


@transaction()
def due_recipients(store: Base, node: int, most: int) -> Queries[list[Recipient]]:
    if not (yield from publishes(node)):
        return []
    ends = dict((yield Query(sa.select(t.job_end.c.id, t.job_end.c.job_id))))
    yield from in_portions(_WAKE, {*ends.values()})
    yield from in_portions(Delete(t.job_end).where(t.job_end.c.id.in_(KEYS)), ends)
    due = sa.select(*(_r[name] for name in Recipient._fields)).where(_r.due_at <= (yield from store.now()))
    return [Recipient(*row) for row in (yield Query(due.order_by(_r.due_at).limit(most)))]
