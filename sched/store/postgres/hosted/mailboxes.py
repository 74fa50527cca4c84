"""Statements for mailboxes: temporary queues for commands, replies and events (`sched/store/common/mailboxes.py`)."""

from collections.abc import Callable, Sequence

from rota.sched.store.common.mailboxes import check_names, fitting
from rota.sched.store.transaction import Queries, Query, transaction
lazy from rota.sched.store.features import Binding

AT_ONCE = 1000
"""The most rows that one transaction deletes from each table."""

_UNTIL = "now() + make_interval(secs => %(seconds)s)"
_LAZY = "set_config('synchronous_commit', 'off', true)"
"""Lets the commit skip the wait for the disk. Mail is short-lived, so it need not survive a crash."""

KEEP = f"""
with kept as (
  insert into rota.mailbox_lease as m (name, until) values (%(name)s, {_UNTIL})
  on conflict (name) do update set until = excluded.until, lease = case when m.until > now() then m.lease else excluded.lease end
  returning lease
),
bound as (
  insert into rota.mailbox_binding (lease, exchange, routing_key)
  select * from kept, unnest(%(exchanges)s::text[], %(keys)s::text[]) on conflict do nothing
)
select {_LAZY}
"""
DROP = f"""
with gone as (delete from rota.mailbox_lease where name = %s returning lease),
messages as (delete from rota.mailbox_message where lease = (select lease from gone))
select {_LAZY}
"""
NAMED = "select lease::text, name from rota.mailbox_lease where name = %s and until > now()"
BOUND = """
select lease::text, routing_key from rota.mailbox_binding join rota.mailbox_lease using (lease) where exchange = %s and until > now()
"""
POST = f"""
with posted as (insert into rota.mailbox_message (lease, until, body) select unnest(%(leases)s::uuid[]), {_UNTIL}, %(body)s)
select {_LAZY}
"""
TAKE = f"""
with oldest as materialized (
  select l.place from rota.mailbox_lease m cross join lateral (
    select id, ctid as place from rota.mailbox_message where lease = m.lease and until > now()
    order by id limit %(most)s for update skip locked) l
  where m.name = any(%(names)s::text[]) and m.until > now() order by l.id limit %(most)s
),
taken as (delete from rota.mailbox_message where ctid = any(array(select place from oldest)) returning id, lease, body)
select (select name from rota.mailbox_lease m where m.lease = taken.lease), body, {_LAZY} from taken order by id
"""
COUNT = """
select count(*) from rota.mailbox_lease m join rota.mailbox_message l using (lease) where name = %s and m.until > now() and l.until > now()
"""

_ORPHAN = "not exists (select from rota.mailbox_lease m where m.lease = k.lease)"
FORGET = {
    table: f"""delete from rota.{table}
where ctid = any(array(select ctid from rota.{table} k where {over} limit {AT_ONCE} for update skip locked)) returning 1"""
    for table, over in {
        "mailbox_lease": "until <= now()",
        "mailbox_binding": _ORPHAN,
        "mailbox_message": f"(until <= now() or {_ORPHAN})",
    }.items()
}


@transaction()
def keep_mailbox(name: str, bindings: Sequence[Binding], seconds: float) -> Queries[None]:
    check_names(name, bindings=bindings)
    exchanges, keys = [exchange for exchange, _ in bindings], [key for _, key in bindings]
    yield Query(KEEP, {"name": name, "seconds": seconds, "exchanges": exchanges, "keys": keys})
    yield Query(FORGET["mailbox_lease"])


@transaction(use_indexes=True, single=True, again=True)
def drop_mailbox(name: str) -> Queries[None]:
    check_names(name)
    yield Query(DROP, [name])


@transaction(use_indexes=True, single=True)
def post(exchange: str, fits: Callable[[str], bool] | str, body: str, seconds: float) -> Queries[int]:
    check_names(target := exchange or str(fits))
    if leases := fitting((yield Query(BOUND if exchange else NAMED, [target])), fits):
        yield Query(POST, {"leases": leases, "seconds": seconds, "body": body})
    return len(leases)


@transaction(use_indexes=True, single=True)
def take_messages(names: Sequence[str], most: int) -> Queries[list[tuple[str, str]]]:
    check_names(*names)
    return [(name, body) for name, body, _ in (yield Query(TAKE, {"names": list(names), "most": most}))]


@transaction(use_indexes=True, single=True, again=True, reads=True)
def count_messages(name: str) -> Queries[int]:
    check_names(name)
    return int((yield Query(COUNT, [name]))[0][0])


@transaction()
def forget() -> Queries[bool]:
    """Deletes a batch of expired mail. Returns whether more may be left."""
    more = False
    for statement in FORGET.values():
        more |= len((yield Query(statement))) == AT_ONCE
    return more
