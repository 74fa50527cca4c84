"""The SQL statements of the Postgres broker.

A message is a row that can be delivered from the time `visible_at`. Its `holder` is the consumer that has taken it. A
consumer lists a queue in its column `room` while its prefetch is not full, and in `spare` while several more messages
fit.

In the index of messages, each queue has two ranges: one for redelivered messages, and one for all others. Consumers
read the range of redelivered messages first. So a message that returns to its queue goes to the front, although its
`visible_at` is the current time. An earlier time would not work, because a consumer usually starts its scan at the
oldest time at which it still expects a message (`marks.py`).
"""

from typing import Any
from uuid import UUID

from rota.sched.broker.topology import PARKED
from rota.sched.store.transaction import Queries, Query, Rows, Transaction

CHANNEL = "rota_consumer_"
"""The prefix of a consumer's notification channel. The consumer's id follows it."""
BROADCAST = "rota_broadcast"
"""The channel for fanout exchanges."""

_NOW = "statement_timestamp()"
_LISTENER = 1919906914
"""The first key of the advisory lock that a consumer holds while it listens.

Publishers notify only consumers that hold this lock, so they waste no notification on a process that was killed.
"""
_LISTENS = f"not pg_try_advisory_xact_lock_shared({_LISTENER}, uuid_hash(c.id))"
_MINE = "(m.holder = %(me)s or m.holder is null)"
"""Matches the messages of a consumer. If it received a message as a copy (see HAND), `holder` may still be null."""
_LAZY = "set_config('synchronous_commit', 'off', true)"
"""Makes the commit return without waiting for the disk. If a crash undoes the commit, messages are delivered twice."""


def run(name: str, sql: str, *, again: bool = True, **params: Any) -> Transaction[Rows]:
    """One statement as a transaction. `again`: the connection may repeat it on a new connection."""

    def queries() -> Queries[Rows]:
        return (yield Query(sql, params))

    return Transaction(name, queries, use_indexes=True, single=True, again=again, generic=True)


def _seconds(time: str) -> str:
    return f"date_part('epoch', {time})"


def _wake(messages: str) -> str:
    """Returns SQL that notifies, for each queue, up to one consumer with room per row of `messages`.

    The payload has three parts: the current time, the number of messages that the consumer should take, and the queue.
    The number is 0, meaning no limit, if only one consumer is notified.
    """
    return f"""(
  select count(pg_notify('{CHANNEL}' || id, concat_ws(' ', {_seconds(_NOW)}, share, queue))) from (
    select c.id, w.queue, case count(*) over peers when 1 then 0 else ceil(w.n::float8 / count(*) over peers) end as share
    from (select queue, count(*) as n from {messages} group by queue) w cross join lateral (
      select c.id from rota.broker_consumer c
      where case when c.room ? w.queue then {_LISTENS} end
      order by (c.room ->> w.queue)::int desc, random() limit w.n) c
    window peers as (partition by w.queue)) woken)"""


def _lanes(select: str, since: str = "between to_timestamp(q.low) and", rest: str = "") -> str:
    """Returns SQL that reads the messages of the queue `q` that have no holder, the redelivered ones first."""
    return " union all ".join(
        f"select * from (select {select} from rota.broker_message m where m.queue = q.name and {range_} and m.holder is null "
        f"and m.visible_at {since} {_NOW} {rest}) part"
        for range_ in ("m.redelivered", "not m.redelivered")
    )


def _earliest(since: str = "between to_timestamp(q.low) and") -> str:
    return f"(select {_seconds('min(visible_at)')} from ({_lanes('visible_at', since, 'order by 1 limit 1')}) earliest)"


DECLARE = "insert into rota.broker_queue select unnest(%(queues)s::text[]) order by 1 on conflict do nothing"

REMOVE = f"""
with gone as (
  delete from rota.broker_queue q where q.name = any(%(queues)s::text[])
    and not exists (select from rota.broker_message m where m.queue = q.name)
    and not exists (select from rota.broker_consumer c where q.name = any(c.queues) and c.until > {_NOW})
  returning q.name
)
select name from rota.broker_queue where name = any(%(queues)s::text[]) except select name from gone
"""
"""Deletes those of the queues that have neither messages nor consumers, and returns the queues that remain.

If a publish races with this statement, its message waits until a consumer consumes that queue again.
"""

DEPTHS = f"""
select exists (select from rota.broker_queue where name = q.name), w.messages, coalesce((
    select jsonb_object_agg(name, n) from (
      select name, count(*) as n from rota.broker_consumer c, unnest(c.queues) name where c.until > {_NOW} group by name) counts
  ) ->> q.name, '0')::int, w.first, {_seconds(_NOW)}
from unnest(%(queues)s::text[], %(lows)s::float8[]) with ordinality q(name, low, n) cross join lateral (
  select count(*) as messages, {_seconds("min(visible_at)")} as first from ({_lanes("visible_at")}) waiting) w
order by q.n
"""

PUBLISH = f"""
with sent as (
  select s.*, exists (select from rota.broker_queue where name = s.queue) as known
  from unnest(%(queues)s::text[], %(delays)s::int[], %(bodies)b::bytea[], %(properties)s::text[])
    with ordinality s(queue, delay, body, properties, n)
),
added as (
  insert into rota.broker_message (queue, visible_at, body, properties)
  select case when known then queue else '{PARKED}' end, {_NOW} + make_interval(secs => delay), body, properties::json
  from sent where known or delay > 0 order by n returning queue
)
select array(select n - 1 from sent where not known and delay = 0), {_wake("added")}
"""
"""Inserts messages. Drops each message whose queue does not exist, and returns the positions (from 0) of these.

A delayed message for such a queue is parked instead, as RabbitMQ would do when the delay ends.
"""

HAND = f"""
with c as materialized (
  select id from rota.broker_consumer c where case when %(queue)s::text = any(c.spare) then {_LISTENS} end order by random() limit 1
)
insert into rota.broker_message as m (queue, visible_at, body, properties)
select name, {_NOW} + interval '2 s', %(body)s, %(properties)s::json from rota.broker_queue, c where name = %(queue)s::text
returning (select pg_notify('{CHANNEL}' || c.id, concat_ws(' ', 'copy', m.id, m.queue, encode(m.body, 'hex'), m.properties)) from c)
"""
"""Publishes one message, and sends a copy of it inside a notification to a consumer that has spare room.

The copy saves the consumer a poll, and about a millisecond. If no consumer has spare room, the statement inserts
nothing and returns no row.

The row is invisible to polls for two seconds, in which the consumer has to become its holder. After that, any consumer
can take it, so a lost copy does no harm.
"""

TELL = f"select pg_notify('{BROADCAST}', note) from unnest(%(notes)s::text[]) note"

JOIN = f"insert into rota.broker_consumer (id, until) values (%(me)s, {_NOW} + make_interval(secs => %(lease)s))"


def listening(consumer: str) -> str:
    """Returns the statement that takes the advisory lock which shows that a session listens for this consumer."""
    return f"select pg_advisory_lock({_LISTENER}, uuid_hash('{UUID(consumer)}'))"


ANNOUNCE = f"""
with me as (
  update rota.broker_consumer set until = {_NOW} + make_interval(secs => %(lease)s), queues = %(queues)s::text[], room = %(room)s::jsonb,
    spare = %(spare)s::text[]
  where id = %(me)s returning id
)
select exists (select from me), array(select id::text from rota.broker_consumer where until < {_NOW} and id <> %(me)s), {_LAZY}
"""
"""Renews a consumer's lease, and stores its queues and its room.

Returns whether the consumer still exists, and the ids of other consumers whose leases have expired.
"""

PASS_ON = f"select {_wake('unnest(%(queues)s::text[]) queue')}, {_LAZY}"

# TAKE locks the consumer's row, so that a concurrent `end` waits. Otherwise `end` would not release the messages that
# are being taken. A poll that finds nothing writes nothing.
TAKE = f"""
with q as materialized (
  select * from json_to_recordset(%(queues)s::json) q(name text, most int, priority int, low float8)
),
acked as (delete from rota.broker_message m where id = any(%(acks)s::bigint[]) and {_MINE}),
picked as materialized (
  select x.id from q cross join lateral (
    select id from ({_lanes("m.id", rest="order by m.visible_at, m.id + 0 limit q.most for update skip locked")}) waiting limit q.most) x
  where case when q.priority >= 0 then true else not exists (
    select from rota.broker_consumer c where (c.room ->> q.name)::int > q.priority and c.until > {_NOW} and c.id <> %(me)s) end
),
wanted as materialized (select array(select id from picked) || %(copies)s::bigint[] as ids),
taken as (
  update rota.broker_message set holder = %(me)s where id = any((select ids from wanted)::bigint[]) and holder is null
    and id <> all(%(acks)s::bigint[]) and exists (select from rota.broker_consumer where id = %(me)s and (select ids <> '{{}}' from wanted) for key share)
  returning *
),
looked as materialized (select q.name, {_earliest()} as first, {_earliest(">")} as next from q)
select l.name, l.first, l.next, {_seconds(_NOW)}, t.id, t.body, t.properties::text, t.redelivered
from (select {_LAZY}) lazy left join looked l on true left join taken t on t.queue = l.name and t.id <> all(%(copies)s::bigint[])
order by l.name, t.redelivered desc, t.visible_at, t.id
"""
"""Deletes acknowledged messages, makes the consumer the holder of its `copies` (see HAND), and takes waiting messages.

Returns a row for each newly taken message, and one row without a message for each queue that yielded none.
"""

_RETURNED = f"holder = null, redelivered = true, visible_at = {_NOW}"

GIVE_BACK = f"""
with back as (
  update rota.broker_message m set {_RETURNED}, queue = x.queue, properties = x.properties::json
  from unnest(%(ids)s::bigint[], %(queues)s::text[], %(properties)s::text[]) x(id, queue, properties)
  where m.id = x.id and {_MINE} returning m.queue
)
select {_wake("back")}
"""
"""Requeues or dead-letters messages.

This commit waits for the disk. If a crash undid it, the consumer would still be the holder without knowing it.
"""

_END = "delete from rota.broker_consumer where id = any(%(ids)s::uuid[]) and (id = %(me)s or until < statement_timestamp()) returning id::text"

# `holder` is in no index, so that taking a message is a heap-only (HOT) update.
_RELEASE = f"""
with back as (update rota.broker_message set {_RETURNED} where holder = any(%(ids)s::uuid[]) returning queue)
select {_wake("back")}
"""


def end(ids: list[str], me: str) -> Transaction[None]:
    """Removes the consumers `ids`, and returns their messages to their queues.

    A consumer other than `me` is removed only if its lease has expired.
    """

    def queries() -> Queries[None]:
        ended = {each for (each,) in (yield Query(_END, {"ids": ids, "me": me}))}
        if gone := [each for each in ids if each in ended or each == me]:
            yield Query(_RELEASE, {"ids": gone})

    return Transaction("end_consumers", queries, use_indexes=False)


ONLY_READER = """
select pg_try_advisory_xact_lock(hashtext('rota reader'), hashtext(%s)), count(set_config(name, '0', true))
from pg_settings where name in ('idle_in_transaction_session_timeout', 'transaction_timeout')
"""
"""Takes the lock of a queue's reader, and lifts the server's limits that would end its transaction."""
BROWSE = f"""
select id, body, properties::text from rota.broker_message
where queue = %(queue)s and holder is null and visible_at <= {_NOW} and id > %(after)s order by id limit %(most)s
"""

DROP = "delete from rota.broker_message where id = any(%(ids)s::bigint[])"
