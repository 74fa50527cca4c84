"""Statements for redrives and discards (`sched/store/common/redrive.py`)."""

import json
from collections.abc import Sequence
from datetime import datetime
from functools import partial
from typing import Any

from rota.sched.base.ids import RunKey
from rota.sched.base.storable import for_jsonb
from rota.sched.model.attempts import ACTED_OUTSIDE
from rota.sched.model.dead import DeadFilter, DeadResult, DeadRow, Redrive
from rota.sched.model.retry_and_policy import stored_field
from rota.sched.store.common import redrive as dead
from rota.sched.store.postgres.access import may, rights_of
from rota.sched.store.postgres.causes import HAS_CAUSE
from rota.sched.store.postgres.ends import to_history
from rota.sched.store.postgres.filters import conditions, mentions, parameters
from rota.sched.store.postgres.fragments.columns import COPIED, JOB_TO_RUN, brief, columns, tick
from rota.sched.store.postgres.fragments.conditions import FAILED_AFTER_COMMIT
from rota.sched.store.postgres.fragments.notify import WAKE_CHANNEL
from rota.sched.store.postgres.json_order import job_order, job_texts_in_order
from rota.sched.store.postgres.pauses import run_target
from rota.sched.store.transaction import Queries, Query, first_value, transaction
lazy from rota.sched.store.postgres.base import Base

_ORDER = "died_at, job_id, scheduled_for"
_QUEUES = "(select name from rota.queue where %(queue)s::text is null or name = %(queue)s) q"


def _matches(which: DeadFilter) -> str:
    return " and ".join(["d.queue = q.name", may("d"), *conditions(which, "died_at", without=("error", "cause"))])


def _select(rows: str) -> str:
    """The statement that reads one batch. Only here are the errors searched, because reading their text is expensive."""
    return f"""
select d.job_id::text, {tick("d.scheduled_for")}, d.died_at, d.handler,
  (%(error)s::text is null or {mentions()})
    and (%(cause)s::text is null or {HAS_CAUSE}),
  coalesce(jsonb_array_length(d.lineage), 0),
  exists (select from rota.run r where r.job_id = d.job_id and r.scheduled_for = d.scheduled_for), {FAILED_AFTER_COMMIT},
  {brief("d.args", "text")}, d.order_key, d.errors -> -1 -> '{ACTED_OUTSIDE}' is not null,
  (select true from rota.run_checkpoint c where c.job_id = d.job_id and c.scheduled_for = d.scheduled_for) is not null
from ({rows}) d order by {_ORDER}
"""


def _select_next(which: DeadFilter) -> str:
    """The statement for the next batch.

    The index dead_queue serves each queue, and the outer limit merges the queues.
    """
    return _select(f"""select d.* from {_QUEUES} cross join lateral (
    select * from rota.dead d where {_matches(which)} and (%(after_id)s::uuid is null or (
      died_at >= %(after_at)s and ({_ORDER}) > (%(after_at)s, %(after_id)s::uuid, %(after_tick)s::timestamptz)))
    order by {_ORDER} limit %(portion)s) d
  order by {_ORDER} limit %(portion)s""")


SELECT_NAMED = _select(f"""select d.* from unnest(%(ids)s::uuid[], %(ticks)s::timestamptz[]) x(id, tick)
  join rota.dead d on d.job_id = x.id and d.scheduled_for = x.tick and {may("d")}""")

_LOCKED = """locked as materialized (
  select d.*, x.n from unnest(%(ids)s::uuid[], %(ticks)s::timestamptz[]) with ordinality x(id, tick, n)
  join rota.dead d on d.job_id = x.id and d.scheduled_for = x.tick
  order by d.job_id, d.scheduled_for for update of d skip locked
)"""

_POLICY = """case when k.policy ? 'expires' and (
  select true from rota.step s where s.job_id = k.job_id and s.scheduled_for = k.scheduled_for
    and num_nonnulls(s.ended_at, s.until, s.waits_for) > 0 and not starts_with(s.step_name, ' timer ') limit 1
) then nullif(k.policy - 'expires', '{}') else k.policy end"""
"""The policy of the redriven run `k`, as in `Run.redriven`."""
_ORDER_OF_KEYS = "case when %(orders)s::text[] is null then k.json_order else (%(orders)s::text[])[k.n] end"
OLD_VALUES = """
select d.args::text, d.policy::text, d.json_order from unnest(%(ids)s::uuid[], %(ticks)s::timestamptz[]) with ordinality x(id, tick, n)
left join rota.dead d on d.job_id = x.id and d.scheduled_for = x.tick order by x.n
"""

# The dispatch number identifies a run's current message, so a redriven run has none. A scheduler gives it one
# when it publishes the run. The run's due time and expiry count from the redrive. Only redriven runs leave `dead`: if
# `run` already has a row for the same job and time, the dead row stays.
REDRIVE = f"""
with {_LOCKED},
start as materialized (
  select greatest(clock_timestamp(), %(ready_from)s::timestamptz) as at
),
again as (
  insert into rota.run (job_id, scheduled_for, part, state, {JOB_TO_RUN}, errors,
    lineage, due_at, claimed_at, ready_at, expires_at, catchup, missed, backfill, limit_group)
  select k.job_id, k.scheduled_for, k.part, 'waiting', {columns(COPIED, "k", json_order=_ORDER_OF_KEYS, args="coalesce(%(args)s::jsonb, k.args || %(arg)s::jsonb, k.args)", policy="t.policy")}, k.errors,
    coalesce(k.lineage, '[]') || (
      jsonb_build_object('at', {tick("clock_timestamp()")}, 'by', %(by)s::text, 'died_at', {tick("k.died_at")},
        'reason', k.reason, 'attempts', k.attempt)
      || case when coalesce(%(args)s::jsonb, %(arg)s::jsonb) is null then '{{}}' else jsonb_build_object('args', {brief("k.args")}) end),
    ready, ready, ready, ready + make_interval(secs => (t.policy ->> 'expires')::float8), k.catchup, k.missed, k.backfill, k.limit_group
  from locked k cross join lateral (select start.at + make_interval(secs => %(spacing)s * (k.n - 1)) as ready, {_POLICY} as policy from start) t
  on conflict do nothing
  returning job_id, scheduled_for, queue, claimed_at
),
gone as (
  delete from rota.dead d using again a where d.job_id = a.job_id and d.scheduled_for = a.scheduled_for
),
uncancelled as (
  delete from rota.cancelled_run c using again a where c.job_id = a.job_id and c.scheduled_for = a.scheduled_for
),
unpaused as (
  delete from rota.pause where kind = 'run' and target = any(array(select {run_target("a")} from again a))
),
woken as materialized (select pg_notify('{WAKE_CHANNEL}', '') from again limit 1)
select job_id::text, {tick("scheduled_for")}, claimed_at from again, woken
"""

DISCARD = f"""
with {_LOCKED},
gone as (
  delete from rota.dead d using locked k where d.job_id = k.job_id and d.scheduled_for = k.scheduled_for returning d.*
)
{to_history("gone", "'discarded'", "concat(%(why)s::text, '; it died of: ', reason)")}
returning job_id::text, {tick("scheduled_for")}, ended_at
"""

WHERE_IT_IS = """
select coalesce(
  (select state from rota.run where job_id = %(job_id)s and scheduled_for = %(scheduled_for)s),
  (select outcome from rota.history where job_id = %(job_id)s and scheduled_for = %(scheduled_for)s
   order by ended_at desc limit 1))
"""


@transaction(use_indexes=True)
def redrive(store: Base, which: DeadFilter, how: Redrive) -> Queries[DeadResult]:
    spacing = 1 / how.per_second if how.per_second else 0.0
    values = {
        "by": how.by,
        "args": how.args and for_jsonb(how.args),
        "arg": how.arg and for_jsonb(how.arg),
        "spacing": spacing,
        "ready_from": which.ready_from,
    }

    def write(keys: Sequence[RunKey]) -> Queries[dict[RunKey, datetime]]:
        orders = (
            [_new_order(how, *row) for row in (yield Query(OLD_VALUES, _keys(keys)))] if how.args or how.arg else None
        )
        return (yield from _write(REDRIVE, values | {"orders": orders}, keys))

    return (yield from dead.redrive(store, which, how, write))


def _new_order(how: Redrive, args: str | None, policy: str | None, order: str | None) -> str | None:
    args, policy = job_texts_in_order(args or "{}", policy, order)
    return job_order(str(how.args_after(args)), stored_field(policy and json.loads(policy), "meta"))


@transaction(use_indexes=True)
def discard(store: Base, which: DeadFilter, why: str) -> Queries[DeadResult]:
    return (yield from dead.discard(store, which, partial(_write, DISCARD, {"why": why})))


def count_dead(which: DeadFilter) -> Queries[tuple[datetime, int]]:
    count = f"select clock_timestamp(), count(*)::int from {_QUEUES} join rota.dead d on {_matches(which)}"
    ((now, total),) = yield Query(count, _params(which))
    return now, total


def next_dead(which: DeadFilter) -> Queries[list[DeadRow]]:
    return [DeadRow(*row) for row in (yield Query(_select_next(which), _params(which)))]


def named_dead(keys: Sequence[RunKey], which: DeadFilter) -> Queries[list[DeadRow]]:
    return [DeadRow(*row) for row in (yield Query(SELECT_NAMED, _params(which) | _keys(keys)))]


def place_of(key: RunKey) -> Queries[str | None]:
    return first_value(WHERE_IT_IS, key._asdict())


def has_queue(name: str) -> Queries[bool]:
    return bool((yield Query("select 1 from rota.queue where name = %s", [name])))


def _write(sql: str, values: dict[str, Any], keys: Sequence[RunKey]) -> Queries[dict[RunKey, datetime]]:
    return {RunKey(job_id, at): when for job_id, at, when in (yield Query(sql, values | _keys(keys)))}


def _keys(keys: Sequence[RunKey]) -> dict[str, Any]:
    return {"ids": [key.job_id for key in keys], "ticks": [key.scheduled_for for key in keys]}


def _params(which: DeadFilter) -> dict[str, Any]:
    died_at, key = which.after or (None, RunKey("", ""))
    return {
        **parameters(which),
        "portion": which.portion,
        **rights_of(which.sender),
        "after_at": died_at,
        "after_id": key.job_id or None,
        "after_tick": key.scheduled_for or None,
    }
