"""Statements for the workers of other frameworks: mailboxes, queue lengths, and records of starts.

A *mailbox* is a temporary queue for their commands, replies and events (`sched/store/common/mailboxes.py`). A
*record of a start* has the latest attempt of a run whose hosted task has really started.
"""

from collections.abc import Callable, Sequence

from rota.sched.base.ids import PARTITIONS, RunKey
from rota.sched.model.states import is_queued
from rota.sched.store.common.mailboxes import check_names, fitting
from rota.sched.store.postgres.fragments import state_that
from rota.sched.store.transaction import Query, Steps, transaction
lazy from rota.sched.store.features import Binding

AT_ONCE = 1000
"""The most rows that one transaction deletes from each table."""

_NOW = "now()"
_UNTIL = f"{_NOW} + make_interval(secs => %(seconds)s)"
_LAZY = "set_config('synchronous_commit', 'off', true)"
"""Lets the commit skip the wait for the disk. Mail is short-lived, so it need not survive a crash."""

KEEP = f"""
with kept as (
  insert into rota.mailbox_lease as m (name, until) values (%(name)s, {_UNTIL})
  on conflict (name) do update set until = excluded.until, lease = case when m.until > {_NOW} then m.lease else excluded.lease end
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
letters as (delete from rota.mailbox_letter where lease = (select lease from gone))
select {_LAZY}
"""
NAMED = f"select lease::text, name from rota.mailbox_lease where name = %s and until > {_NOW}"
BOUND = f"""
select lease::text, routing_key from rota.mailbox_binding join rota.mailbox_lease using (lease) where exchange = %s and until > {_NOW}
"""
POST = f"""
with posted as (insert into rota.mailbox_letter (lease, until, body) select unnest(%(leases)s::uuid[]), {_UNTIL}, %(body)s)
select {_LAZY}
"""
TAKE = f"""
with oldest as materialized (
  select l.place from rota.mailbox_lease m cross join lateral (
    select id, ctid as place from rota.mailbox_letter where lease = m.lease and until > {_NOW}
    order by id limit %(most)s for update skip locked) l
  where m.name = any(%(names)s::text[]) and m.until > {_NOW} order by l.id limit %(most)s
),
taken as (delete from rota.mailbox_letter where ctid = any(array(select place from oldest)) returning id, lease, body)
select (select name from rota.mailbox_lease m where m.lease = taken.lease), body, {_LAZY} from taken order by id
"""
COUNT = f"""
select count(*) from rota.mailbox_lease m join rota.mailbox_letter l using (lease) where name = %s and m.until > {_NOW} and l.until > {_NOW}
"""
# One statement, because a scheduler may move a due job from `job` to `run` between two statements.
LENGTH = f"""
select (select count(*) from rota.run where queue = %(queue)s and {state_that(is_queued)}) + (
  select count(*) from rota.job where part = any(array(select generate_series(0, {PARTITIONS - 1})::smallint))
    and queue = %(queue)s and schedule is null and not paused and next_run_at <= {_NOW})
"""
NOTE = """
insert into rota.run_start (job_id, scheduled_for, attempt) select * from unnest(%s::uuid[], %s::timestamptz[], %s::int[]) order by 1, 2
on conflict (job_id, scheduled_for) do update set attempt = excluded.attempt
"""
STARTED = "select from rota.run_start where job_id = %s and scheduled_for = %s and attempt = %s"

_ORPHAN = "not exists (select from rota.mailbox_lease m where m.lease = k.lease)"
FORGET = {
    table: f"""delete from rota.{table}
where ctid = any(array(select ctid from rota.{table} k where {over} limit {AT_ONCE} for update skip locked)) returning 1"""
    for table, over in {
        "mailbox_lease": f"until <= {_NOW}",
        "mailbox_binding": _ORPHAN,
        "mailbox_letter": f"(until <= {_NOW} or {_ORPHAN})",
        "run_start": "not exists (select from rota.run r where r.job_id = k.job_id and r.scheduled_for = k.scheduled_for)",
    }.items()
}


@transaction()
def keep_mailbox(name: str, bindings: Sequence[Binding], seconds: float) -> Steps[None]:
    check_names(name, bindings=bindings)
    exchanges, keys = [exchange for exchange, _ in bindings], [key for _, key in bindings]
    yield Query(KEEP, {"name": name, "seconds": seconds, "exchanges": exchanges, "keys": keys})
    yield Query(FORGET["mailbox_lease"])


@transaction(pinned=True, single=True, again=True)
def drop_mailbox(name: str) -> Steps[None]:
    check_names(name)
    yield Query(DROP, [name])


@transaction(pinned=True, single=True)
def post(exchange: str, fits: Callable[[str], bool] | str, body: str, seconds: float) -> Steps[int]:
    check_names(target := exchange or str(fits))
    if leases := fitting((yield Query(BOUND if exchange else NAMED, [target])), fits):
        yield Query(POST, {"leases": leases, "seconds": seconds, "body": body})
    return len(leases)


@transaction(pinned=True, single=True)
def take_letters(names: Sequence[str], most: int) -> Steps[list[tuple[str, str]]]:
    check_names(*names)
    return [(name, body) for name, body, _ in (yield Query(TAKE, {"names": list(names), "most": most}))]


@transaction(pinned=True, single=True, again=True, reads=True)
def count_letters(name: str) -> Steps[int]:
    check_names(name)
    return int((yield Query(COUNT, [name]))[0][0])


@transaction(single=True, again=True, reads=True)
def used_keys(keys: Sequence[str]) -> Steps[list[str]]:
    used = yield Query(
        "select key from rota.key where scope = '' and key = any(%s) and job_id is not null", [list(keys)]
    )
    return [key for key in keys if (key,) in used]


@transaction(single=True, again=True, reads=True)
def queue_length(queue: str) -> Steps[int]:
    return int((yield Query(LENGTH, {"queue": queue}))[0][0])


@transaction(pinned=True, single=True, again=True)
def note_starts(starts: Sequence[tuple[RunKey, int]]) -> Steps[None]:
    if rows := [(*key, attempt) for key, attempt in dict(starts).items()]:
        yield Query(NOTE, [list(column) for column in zip(*rows, strict=True)])


@transaction(pinned=True, single=True, again=True, reads=True)
def has_started(key: RunKey, attempt: int) -> Steps[bool]:
    return bool((yield Query(STARTED, [*key, attempt])))


@transaction()
def forget() -> Steps[bool]:
    """Deletes a batch of expired mail, and of the start records of ended runs. Returns whether more may be left."""
    more = False
    for statement in FORGET.values():
        more |= len((yield Query(statement))) == AT_ONCE
    return more
