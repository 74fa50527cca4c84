"""Drops old history, expired job keys, and the rows of former nodes.

A day of history is dropped with its table. DROP TABLE briefly needs an exclusive lock on all of history. While it waits for a
reader, ending runs wait behind it. So a day stays if a transaction older than a second has history open, and DROP TABLE waits
at most 0.1 s for its lock. The drop is one transaction, so an interrupted one leaves the day attached for the next round.
"""

import json
from collections.abc import Mapping

from psycopg import errors
from rota.sched.base.durations import duration_text
from rota.sched.base.errors import RotaError
from rota.sched.model.job import KEY_RECHECK_SECONDS, KEY_SECONDS
from rota.sched.store.common.needs.waiters import forget_edges, settle_all
from rota.sched.store.postgres.create_history_days import AHEAD, ATTACHED, DAY, TABLES, make_days, older_than
from rota.sched.store.postgres.fragments.columns import tick
from rota.sched.store.postgres.pauses import FORGET_ENDED
from rota.sched.store.postgres.runs.receipts import OF_RUN
from rota.sched.store.transaction import Queries, Query, transaction
lazy from rota.sched.store.protocol import AsyncStoreConnection, Store

KEYS_AT_ONCE = 5_000

FORGET_NODES = "delete from rota.member where state <> 'live' and ended_at < clock_timestamp() - interval '2 days'"

_NEEDED = """coalesce((select true from rota.job j where j.id = k.job_id),
    (select true from rota.run r where r.job_id = k.job_id limit 1),
    (select true from rota.dead d where d.job_id = k.job_id limit 1),
    (select true from rota.order_place p where p.job_id = k.job_id), false)"""
_ENDED_LATELY = f"""coalesce((select true from rota.history h
    where h.job_id = k.job_id and h.ended_at >= now() - interval '{KEY_SECONDS} s' limit 1), false)"""
# The receipt of a run (`run_receipts.py`) does not last for the life of a schedule.
_ITS_RUN = f"job_id = k.job_id and k.scope = concat('{OF_RUN}', job_id, '@', {tick('scheduled_for')}) limit 1"
FORGET_KEYS = f"""
with old as materialized (
  select ctid as place, case when k.job_id is null then coalesce((
      select true from rota.key o where o.scope = k.scope and o.key = k.key and o.tenant > '' limit 1), false)
    when not starts_with(k.scope, '{OF_RUN}') then {_NEEDED} or {_ENDED_LATELY}
    else coalesce((select true from rota.run where {_ITS_RUN}), (select true from rota.dead where {_ITS_RUN}), false) end as needed
  from rota.key k where until < (select clock_timestamp() - interval '{KEY_RECHECK_SECONDS} s')
  order by until limit %s for update of k skip locked
),
kept as (update rota.key set until = clock_timestamp() where ctid = any(array(select place from old where needed))),
gone as (delete from rota.key where ctid = any(array(select place from old where not needed)))
select 1 from old
"""

_SAME_TICK = "job_id = k.job_id and scheduled_for = k.scheduled_for"
# Deletes the checkpoints of ended runs. While its schedule exists, a run that has not succeeded keeps its checkpoint,
# because a backfill may repeat the run. Only successes of the last hour are searched. Older ones would take long to
# find, and a missed one only leaves a row behind.
FORGET_CHECKPOINTS = f"""
delete from rota.run_checkpoint k
where not exists (select from rota.run where {_SAME_TICK}) and not exists (select from rota.dead where {_SAME_TICK})
  and (not exists (select from rota.job j where j.id = k.job_id)
    or exists (select from rota.history where {_SAME_TICK} and outcome = 'succeeded' and ended_at > now() - interval '1 hour'))
"""
FORGET_PROGRESS = "delete from rota.run_progress k where not exists (select from rota.run r where r.job_id = k.job_id and r.fence = k.fence)"

FORGET_WITH_JOBS = [
    f"delete from rota.{table} where ctid = any(array(select ctid from rota.{table} k where {old}not {_NEEDED} for update skip locked))"
    for table, old in (
        # A replacement finds the clean-ups that it waits for through these rows.
        ("replaced_job", f"not {_NEEDED.replace('k.job_id', 'k.replacement')} and "),
        *((table, "") for table in ("cancelled_run", "key_runner", "former_key")),
        ("former_name", "until < clock_timestamp() and "),
    )
] + [FORGET_ENDED]

# Most schedules that have ended within `keep` still have history, so they are not checked.
FORGET_SCHEDULES = """
delete from rota.ended_schedule where ctid = any(array(
  select ctid from rota.ended_schedule k where ended_at < now() - make_interval(secs => %s) and (
    select true from rota.run where job_id = k.job_id
    union all select true from rota.dead where job_id = k.job_id
    union all select true from rota.history where job_id = k.job_id limit 1) is null
  for update skip locked))
"""

STALE = f"select {DAY} from {TABLES} and {ATTACHED} and {older_than('%s')} order by 1"
DETACHED = f"select 1 from {TABLES} and {DAY} = %s and not {ATTACHED}"

# Nodes that end runs also lock history, but for less than a second. Postgres may hide the start of another user's
# session.
READER = f"""
select concat('session ', a.pid, ' (', coalesce(nullif(a.application_name, ''), 'unnamed'), ', user ', a.usename,
  ') may still read it', ', in a transaction since ' || {tick("a.xact_start")})
from pg_locks l join pg_stat_activity a on a.pid = l.pid
where l.granted and l.relation = any(array['rota.history'::regclass::oid, to_regclass('rota.history_' || %s)::oid])
  and a.datname = current_database() and a.pid <> pg_backend_pid() and (a.xact_start < clock_timestamp() - interval '1 s') is not false
order by a.xact_start limit 1
"""

# A scheduler without a `history_keep` does not overwrite one that another scheduler has stored during its round.
NOTE = """
update rota.duty set ran_at = clock_timestamp(), told = %(told)s::jsonb
where name = 'retention' and not (%(unset)s and coalesce((told ->> 'keep_s')::float8 <> %(keep)s, false))
"""


async def drop_history(
    store: Store, connection: AsyncStoreConnection, keep: float, *, unset: bool = False
) -> list[str]:
    """Creates tables for the next days. Drops days that ended over `keep` seconds ago, expired keys and old nodes.

    unset: the scheduler has no `history_keep`, so `keep` is the stored one.
    """
    while await connection.run(_forget()) == KEYS_AT_ONCE:
        pass
    await forget_edges(store, connection)
    lines, why, days = [], {}, await connection.run(old_days(keep))
    locked = (await settle_all(store, connection)).locked if days else ()
    needed = next((f"job {waiter} may need an outcome from it, and is locked" for waiter in locked), None)
    for day in days:
        reason = needed or await _drop(connection, day)
        if reason is None:
            lines.append(f"history: day {day} ended more than {duration_text(keep)} ago: dropped")
        else:
            lines.append(f"history: day {day} should be dropped, but is still there: {reason}")
            why[day] = reason
    await connection.run(_forget_schedules(keep))
    await connection.run(_note(keep, why, unset=unset))
    return lines


@transaction()
def _forget_schedules(keep: float) -> Queries[None]:
    yield Query(FORGET_SCHEDULES, [keep])


async def _drop(connection: AsyncStoreConnection, day: str) -> str | None:
    """Drops a day. Returns the reason if it has to stay."""
    try:
        return await connection.run(_drop_unread(day))
    except RotaError as error:
        busy = isinstance(error.__cause__, errors.LockNotAvailable)
        return "it was in use just now" if busy else str(error)


@transaction()
def _drop_unread(day: str) -> Queries[str | None]:
    if readers := (yield Query(READER, [day])):
        return str(readers[0][0])
    yield Query("set local lock_timeout = '100ms'")
    yield Query("lock table only rota.history in share update exclusive mode")  # keeps out a concurrent detach
    if (yield Query(DETACHED, [day])):
        return "it was detached just now"
    yield Query(f"drop table if exists rota.history_{day}")
    return None


@transaction()
def _forget() -> Queries[int]:
    """Deletes old nodes, rows that belong to jobs which are gone, and a batch of expired keys.

    Returns the number of keys that it has checked.
    """
    for statement in (FORGET_CHECKPOINTS, FORGET_PROGRESS, *FORGET_WITH_JOBS, FORGET_NODES):
        yield Query(statement)
    return len((yield Query(FORGET_KEYS, [KEYS_AT_ONCE])))


@transaction()
def old_days(keep: float) -> Queries[list[str]]:
    """The days (YYYYMMDD) that should be dropped, the oldest first."""
    yield from make_days(0, AHEAD)
    return [day for (day,) in (yield Query(STALE, [keep]))]


@transaction()
def _note(keep: float, why: Mapping[str, str], *, unset: bool) -> Queries[None]:
    """Stores how long history is kept, and why some days could not be dropped, for `rota status`."""
    told = {"keep_s": keep, "why": why, **({"unset": True} if unset else {})}
    yield Query(NOTE, {"told": json.dumps(told), "unset": unset, "keep": keep})
