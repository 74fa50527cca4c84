"""Statements for submits with a `signal` or a `max_delay` (`start_signals.py` and `debounce.py` in `sched/store/common`)."""

import json
from collections.abc import Sequence

from rota.sched.base.storable import for_jsonb
from rota.sched.model.job import KEY_SECONDS, NewJob
from rota.sched.model.states import takes_slot
from rota.sched.model.steps import Unread
from rota.sched.store.common.debounce import Unbegun
from rota.sched.store.postgres.fragments.arrays import text_array
from rota.sched.store.postgres.fragments.columns import tick
from rota.sched.store.postgres.fragments.conditions import state_that
from rota.sched.store.postgres.json_order import job_order
from rota.sched.store.postgres.steps.steps import waking
from rota.sched.store.transaction import Queries, Query, first_value

_OF_KEY = "rota.key where scope = %(scope)s and key = %(key)s and tenant = %(tenant)s"
READ_KEY = f"select job_id::text, request from {_OF_KEY} and until > clock_timestamp() and job_id is not null"
WRITE_KEY = f"""
update rota.key set job_id = %(id)s, request = %(request)s, until = clock_timestamp() + interval '{KEY_SECONDS} s'
where scope = %(scope)s and key = %(key)s and tenant = %(tenant)s
"""
_WITH_GUARD = "rota.key where scope = %(scope)s and key = %(key)s and tenant in ('', %(tenant)s)"
KEY_IS_LOCKED = f"""
select (select count(*) from {_WITH_GUARD}) > (select count(*) from (select from {_WITH_GUARD} for update skip locked) k)
"""

_UNREAD = "g.follows and g.taken_by is null"
UNREAD = f"""
select signal_name, start, {tick("sent_at")}, exists (select from rota.signal g where job_id = %(id)s and {_UNREAD} and founder)
  and not exists (select from rota.signal where job_id = %(id)s and taken_by is not null)
from rota.signal where job_id = %(id)s and key = (
  select key from rota.signal g where job_id = %(id)s and {_UNREAD} order by sent_at desc limit 1)
"""
MOVE = f"""
update rota.signal g set job_id = %(to)s, founder = %(founders)s where job_id = %(id)s and {_UNREAD} and sent_at > %(after)s
  and (select true from rota.signal o where o.job_id = %(to)s and o.key = g.key) is null
"""
TAKEN = "select taken_by is not null from rota.signal where job_id = %s and start is not null order by taken_by limit 1"
LEAVE = f"update rota.signal g set follows = false where job_id = %(id)s and {_UNREAD}"
# The lock makes a run that is just going to sleep see the signals, or else be asleep already.
LOCK_RUN = "select from rota.run where job_id = %(to)s for no key update"
WAKE = waking("rota.run where job_id = %(to)s")
REVIVE = (
    "update rota.signal set follows = true where job_id = any(%s::uuid[]) and start is not null and taken_by is null"
)
SIGNALLED = f"""
select job_id::text, coalesce(
  (select case when {state_that(takes_slot)} or retry_at <= now() then 'busy' else 'idle' end from rota.run r where r.job_id = g.job_id limit 1),
  (select case when next_run_at <= now() and not paused then 'busy' else 'idle' end from rota.job j where j.id = g.job_id), 'ended'), count(*)::int
from (select job_id from rota.signal g where {_UNREAD} and job_id > %s order by job_id limit %s) g group by job_id order by g.job_id
"""

LOCK_UNBEGUN = f"""
select {tick("scheduled_for")}, {tick("due_at")}, policy, handler, queue, tenant, waits_for is not distinct from 'pause' from rota.run
where job_id = %s and begun_at is null and lineage is null and order_key is null for no key update
"""


def _key(job: NewJob) -> dict[str, str | None]:
    return {"scope": job.scope, "key": job.key, "tenant": job.tenant or "", "id": job.id, "request": job.request}


def read_key(job: NewJob) -> Queries[tuple[str, str] | None]:
    return next(iter((yield Query(READ_KEY, _key(job)))), None)


def write_key(job: NewJob) -> Queries[None]:
    yield Query(WRITE_KEY, _key(job))


def key_is_locked(job: NewJob) -> Queries[bool]:
    return first_value(KEY_IS_LOCKED, _key(job))


def unread_signals(job_id: str) -> Queries[Unread | None]:
    return next(map(Unread._make, (yield Query(UNREAD, {"id": job_id}))), None)


def has_taken_signals(job_id: str) -> Queries[bool]:
    if (taken := (yield from first_value(TAKEN, [job_id]))) is False:
        yield Query(LOCK_RUN, {"to": job_id})
        taken = yield from first_value(TAKEN, [job_id])
    return bool(taken)


def pass_signals(job_id: str, successor: str | None, *, after: str = "", founders: bool = False) -> Queries[None]:
    values = {"id": job_id, "to": successor, "after": after or "-infinity", "founders": founders}
    for statement in (MOVE, LEAVE) if successor else (LEAVE,):
        yield Query(statement, values)


def wake_run(job_id: str) -> Queries[None]:
    yield Query(LOCK_RUN, {"to": job_id})
    yield Query(WAKE, {"to": job_id})


def revive_signals(ids: Sequence[str]) -> Queries[None]:
    yield Query(REVIVE, [text_array(ids)])


def signalled_jobs(after: str | None, most: int) -> Queries[list[tuple[str, str, int]]]:
    return (yield Query(SIGNALLED, [after or "00000000-0000-0000-0000-000000000000", most]))


def lock_unbegun(job_id: str) -> Queries[Unbegun | None]:
    return next(map(Unbegun._make, (yield Query(LOCK_UNBEGUN, [job_id]))), None)


def rewrite(job_id: str, at: str | None, args: str, policy: str | None) -> Queries[None]:
    table, column = ("job", "id") if at is None else ("run", "job_id")
    yield Query(
        f"update rota.{table} set args = %s::jsonb, policy = %s::jsonb, json_order = %s where {column} = %s",
        [for_jsonb(args), policy, job_order(args, json.loads(policy or "{}").get("meta")), job_id],
    )
