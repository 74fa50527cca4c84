"""Mailboxes in the SQL store: temporary queues for commands, replies and events (`sched/store/common/mailboxes.py`).

`post` and `take_messages` begin without SQLite's write lock, because most calls write nothing. If SQLite refuses a
later write, the transaction is repeated.
"""

import uuid
from collections.abc import Callable, Sequence
from typing import Any

import sqlalchemy as sa
from rota.sched.base.durations import shifted
from rota.sched.store.common.mailboxes import check_names, fitting
from rota.sched.store.sql import tables as t
from rota.sched.store.sql.by_primary_key import KEYS, MOST_KEYS, Delete, delete_some, in_portions, locking
from rota.sched.store.transaction import Queries, Query, transaction
lazy from rota.sched.store.features import Binding
lazy from rota.sched.store.sql.base import Base

_m, _b, _l = t.mailbox_lease.c, t.mailbox_binding.c, t.mailbox_message.c
_NOW: Any = sa.bindparam("now")
_NAMED = sa.select(_m.lease, _m.name).where(_m.id == sa.bindparam("target"), _m.until > _NOW)
_BOUND = sa.select(_m.lease, _b.routing_key).where(
    _b.exchange == sa.bindparam("target"), _b.lease == _m.lease, _m.until > _NOW
)
_MESSAGES = sa.select(_l.id, _m.name).where(_m.id.in_(KEYS), _l.lease == _m.lease)
_ANY = _MESSAGES.limit(1)
_LIVE = _MESSAGES.where(_m.until > _NOW, _l.until > _NOW)
# With a plain `id`, the planner may read the messages of all mailboxes.
_OLDEST = _LIVE.order_by(_l.id + 0).limit(sa.bindparam("most"))
_LOCK = locking(sa.select(_l.id, _l.body).where(_l.id.in_(KEYS)), t.mailbox_message, skip_locked=True)
_TAKEN = Delete(t.mailbox_message).where(_l.id.in_(KEYS))


@transaction()
def keep_mailbox(store: Base, name: str, bindings: Sequence[Binding], seconds: float) -> Queries[None]:
    check_names(name, bindings=bindings)
    mine = _m.id == t.key_id(name)
    old = yield Query(locking(sa.select(_m.lease, _m.until).where(mine), t.mailbox_lease))
    now = yield from store.now()
    lease = old[0].lease if old and old[0].until > now else str(uuid.uuid4())
    write = sa.update(t.mailbox_lease).where(mine) if old else sa.insert(t.mailbox_lease).values(id=t.key_id(name))
    yield Query(write.values(name=name, lease=lease, until=shifted(now, seconds)))
    known = {id_ for (id_,) in (yield Query(sa.select(_b.id).where(_b.lease == lease)))}
    if new := [
        {"id": id_, "lease": lease, "exchange": t.key_id(exchange), "routing_key": key}
        for exchange, key in dict.fromkeys(bindings)
        if (id_ := t.key_id(key, f"{lease}{exchange}")) not in known
    ]:
        yield Query(sa.insert(t.mailbox_binding), new)
    yield from delete_some(t.mailbox_lease, _m.until <= now)


@transaction()
def drop_mailbox(name: str) -> Queries[None]:
    check_names(name)
    messages = yield Query(_MESSAGES, {"keys": [t.key_id(name)]})
    yield Query(sa.delete(t.mailbox_lease).where(_m.id == t.key_id(name)))
    yield from in_portions(_TAKEN, [id_ for id_, _ in messages])


@transaction(reads=True)
def post(store: Base, exchange: str, fits: Callable[[str], bool] | str, body: str, seconds: float) -> Queries[int]:
    check_names(target := exchange or str(fits))
    now = yield from store.now()
    if leases := fitting((yield Query(_BOUND if exchange else _NAMED, {"target": t.key_id(target), "now": now})), fits):
        message = {"until": shifted(now, seconds), "body": body}
        yield Query(sa.insert(t.mailbox_message), [message | {"lease": lease} for lease in leases])
    return len(leases)


@transaction(reads=True)
def take_messages(store: Base, names: Sequence[str], most: int) -> Queries[list[tuple[str, str]]]:
    check_names(*names)
    mailboxes = {"keys": [t.key_id(name) for name in names]}
    if not (yield Query(_ANY, mailboxes)):  # saves the statement that reads the clock
        return []
    oldest = dict((yield Query(_OLDEST, {**mailboxes, "now": (yield from store.now()), "most": most})))
    bodies = dict((yield from in_portions(_LOCK, oldest)))
    yield from in_portions(_TAKEN, bodies)
    return [(name, bodies[id_]) for id_, name in oldest.items() if id_ in bodies]


@transaction(reads=True)
def count_messages(store: Base, name: str) -> Queries[int]:
    check_names(name)
    count = _LIVE.with_only_columns(sa.func.count(_l.id))
    return int((yield Query(count, {"keys": [t.key_id(name)], "now": (yield from store.now())}))[0][0])


@transaction()
def forget(store: Base) -> Queries[bool]:
    """Deletes a batch of expired messages. Returns whether more may be left."""
    now, more = (yield from store.now()), False
    for table, over in (
        (t.mailbox_lease, _m.until <= now),
        (t.mailbox_binding, ~sa.exists().where(_m.lease == _b.lease)),
        (t.mailbox_message, (_l.until <= now) | ~sa.exists().where(_m.lease == _l.lease)),
    ):
        more |= (yield from delete_some(table, over)) == MOST_KEYS
    return more
