"""Periodic maintenance of the store that can wait for a minute."""

from collections.abc import Sequence

from rota.sched.base.ids import PARTITIONS
from rota.sched.model.job import HISTORY_SECONDS
from rota.sched.model.run import STEP_SECONDS
from rota.sched.store.common.late_lists import forget_late
from rota.sched.store.common.limits.pauses import forget_pause_of_all
from rota.sched.store.common.overdue import find_overdue
from rota.sched.store.common.recompute_cursors import sweep_all
from rota.sched.store.postgres.hosted import mailboxes, run_starts
from rota.sched.store.postgres.limits import rates
from rota.sched.store.postgres.steps import steps, streams
from rota.sched.store.postgres.upkeep.clock_changes import OLD_RULES, apply_zone_rules, follow_clock
from rota.sched.store.postgres.upkeep.drop_old_history import drop_history
from rota.sched.store.postgres.upkeep.events import drop_excess
from rota.sched.store.transaction import Queries, Query, transaction
from rota.sched.timing.zones import zone_source
lazy from rota.sched.store.postgres.base import Base
lazy from rota.sched.store.protocol import AsyncStoreConnection, DropQueues

# Deletes queues that have no jobs, runs or workers.
# A submit may add a job to a queue while the queue's row is being deleted. Claims and the status would then miss the
# job, so the next round stores the row again.

SERVED = "interval '7 days'"
"""A queue is kept this long after a worker last served it. A handler's default queue is kept until its app has lacked the handler for this long."""


def _queues_in(columns: str, which: str) -> str:
    """SQL for the queues in a partial index of the jobs. It reads one entry for each value of the index's first columns."""
    first = f"select {columns} from rota.job j where {which} and {{}} order by {columns} limit 1"
    after = f"({columns}) > ({', '.join(f'seen.{each}' for each in columns.split(', '))})"
    return f"""(with recursive seen as (({first.format("true")})
  union all select later.* from seen cross join lateral ({first.format(after)}) later) select queue from seen)"""


_IN_JOB_DUE = "schedule is null and not paused and next_run_at is not null"
_WITH_WAITING = _queues_in("waits_for, queue", "waits_for is not null and not paused")


def _unused(which: str) -> str:
    """SQL for queues without jobs, runs and workers.

    Each condition on jobs matches a partial index. Runs have no index by queue, so they are read last, and only if needed.
    """
    return f"""
with idle as materialized (
  select q.name from rota.queue q
  where {which} and not q.paused
    and (select 1 from rota.handler h where h.queue = q.name
      and h.seen_at > (select max(a.seen_at) from rota.handler a where a.app = h.app) - {SERVED} limit 1) is null
    and (select 1 from rota.served s where s.queue = q.name and s.seen_at > clock_timestamp() - {SERVED} limit 1) is null
    and (select 1 from rota.dead d where d.queue = q.name limit 1) is null
    and (select 1 from rota.job j where j.queue = q.name and j.paused limit 1) is null
    and q.name not in {_WITH_WAITING}
    and (select 1 from rota.job j where j.queue = q.name and j.schedule is not null and not j.paused and j.waits_for is null limit 1) is null
    and not exists (
      select from generate_series(0, {PARTITIONS - 1}) p(part) cross join lateral (
        select from rota.job j where j.part = p.part and j.queue = q.name and {_IN_JOB_DUE} limit 1) due)
),
unused as (select name from idle where name not in (select r.queue from rota.run r))"""


UNUSED = f"{_unused('true')} select name from unused order by name"
FORGET = f"""{_unused("q.name = any(%s)")}
delete from rota.queue q using unused where q.name = unused.name and not q.paused returning q.name
"""
RESTORE = f"""
insert into rota.queue (name)
({_queues_in("part, queue", _IN_JOB_DUE)}
  union {_queues_in("queue", "schedule is not null and not paused and waits_for is null")}
  union {_WITH_WAITING})
except select name from rota.queue order by 1 on conflict do nothing
"""


async def drop_queues(connection: AsyncStoreConnection, drop: DropQueues) -> list[str]:
    """Deletes unused queues. The broker's queues go first, so that none is left behind if this process dies halfway."""
    unused = await connection.run(_find())
    gone = await connection.run(_forget(await drop(unused))) if unused else []
    return [f"deleted queues without jobs or workers: {', '.join(gone)}"] if gone else []


@transaction(use_indexes=True)
def _find() -> Queries[list[str]]:
    yield Query(RESTORE)
    return [name for (name,) in (yield Query(UNUSED))]


@transaction(use_indexes=True)
def _forget(names: Sequence[str]) -> Queries[list[str]]:
    """Deletes the rows of queues that are still unused. Returns their names."""
    return sorted([name for (name,) in (yield Query(FORGET, [list(names)]))])


RECENT_SECONDS = 30
"""Skip dropping old data if a scheduler with the same `history_keep` did it within this time."""
SHORTER_SECONDS = 150
"""The same for a scheduler with a shorter one, which applies as long as that scheduler does a round each minute.

A scheduler without a `history_keep` waits as long for any scheduler that has one.
"""

# Schedulers lock these rows to coordinate their work. An operator or a restored backup may have removed them.
ROWS = "insert into rota.duty (name) values ('recovery'), ('retention'), ('turns') on conflict do nothing"
ROUND = f"""
select exists (select from rota.job j where {OLD_RULES}),
  exists (select from rota.job where policy ? 'expect') or exists (select from rota.expected),
  extract(epoch from clock_timestamp() - max(ran_at))::float8, max((told ->> 'keep_s')::float8), bool_or(told ? 'unset')
from rota.duty where name = 'retention' or name = 'recovery' and ran_at > clock_timestamp()
"""


async def run_housekeeping(
    store: Base, connection: AsyncStoreConnection, keep: float | None, drop: DropQueues
) -> list[str]:
    """Does one round of housekeeping, and returns lines for the log.

    Every scheduler corrects stored times, because only a host with the newest zone rules and holidays can apply them. The rest is
    skipped if another scheduler has just done it. If a scheduler dies halfway, the next round of any scheduler does the
    rest.
    """
    old_rules, expecting, since, last_keep, unset = await connection.run(_last_round())
    lines = await apply_zone_rules(connection) if old_rules else []
    if since < -STEP_SECONDS:
        lines += await follow_clock(connection, -since)
    lines += await sweep_all(store, connection)
    await connection.run(forget_pause_of_all(store))
    if last_keep is None or (keep is not None and (unset or keep < last_keep)):
        recent = 0
    else:
        recent = RECENT_SECONDS if unset or keep == last_keep else SHORTER_SECONDS
    if not 0 <= since < recent:
        if expecting:  # before old successes are dropped
            lines += await connection.run(transaction()(find_overdue)(store))
        lines += await drop_queues(connection, drop)
        used = keep or last_keep or HISTORY_SECONDS
        lines += await drop_history(store, connection, used, unset=keep is None)
        lines += await connection.run(drop_excess())
        for forget in (
            mailboxes.forget(),
            run_starts.forget(),
            steps.forget(used),
            streams.forget(used),
            forget_late(store, used),
        ):
            while await connection.run(forget):
                pass
    return lines


@transaction()
def _last_round() -> Queries[tuple[bool, bool, float, float | None, bool | None]]:
    """Returns five facts that decide what this round has to do.

    They are whether older zone rules computed the next time of any schedule, whether any schedule has an `expect` and
    so can be overdue, the seconds since the last round, that round's `history_keep`, and whether its scheduler had
    none and used the stored one. The seconds are below 0 if the clock was set back.
    """
    yield Query(ROWS)
    yield Query(rates.FORGET)
    ((old_rules, expecting, since, keep, unset),) = yield Query(ROUND, {"release": zone_source().iana})
    return old_rules, expecting, since, keep, unset
