"""Deletes queues that have no jobs, runs or workers.

A submit may add a job to a queue while the queue's row is being deleted. The job then waits until a worker serves the queue,
which stores the row again. Without a worker the job could not run anyway.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from rota.sched.base.ids import PARTITIONS
from rota.sched.store.transaction import Query, Steps, transaction

if TYPE_CHECKING:
    from collections.abc import Sequence

    from rota.sched.store.protocol import AsyncLink, DropQueues

SERVED = "interval '7 days'"
"""A queue is kept this long after a worker last served it. A handler's default queue is kept as long as the handler."""


def _unused(which: str) -> str:
    """SQL for queues without jobs, runs and workers.

    Each condition on jobs matches a partial index. Runs have no index by queue, so they are read last, and only if needed.
    """
    return f"""
with idle as materialized (
  select q.name from rota.queue q
  where {which} and not q.paused and (select 1 from rota.handler h where h.queue = q.name limit 1) is null
    and (select 1 from rota.served s where s.queue = q.name and s.seen_at > clock_timestamp() - {SERVED} limit 1) is null
    and (select 1 from rota.dead d where d.queue = q.name limit 1) is null
    and (select 1 from rota.job j where j.queue = q.name and j.paused limit 1) is null
    and (select 1 from rota.job j where j.queue = q.name and j.held limit 1) is null
    and (select 1 from rota.job j where j.queue = q.name and j.schedule is not null and not (j.paused or j.held) limit 1) is null
    and not exists (
      select from generate_series(0, {PARTITIONS - 1}) p(part) cross join lateral (
        select from rota.job j where j.part = p.part and j.queue = q.name and j.schedule is null and not j.paused limit 1) due)
),
unused as (select name from idle where name not in (select r.queue from rota.run r))"""


UNUSED = f"{_unused('true')} select name from unused order by name"
FORGET = f"""{_unused("q.name = any(%s)")}
delete from rota.queue q using unused where q.name = unused.name and not q.paused returning q.name
"""


async def drop_queues(link: AsyncLink, drop: DropQueues) -> list[str]:
    """Deletes unused queues. The broker's queues go first, so that none is left behind if this process dies halfway."""
    unused = await link.run(_find())
    gone = await link.run(_forget(await drop(unused))) if unused else []
    return [f"deleted queues without jobs or workers: {', '.join(gone)}"] if gone else []


@transaction(pinned=True)
def _find() -> Steps[list[str]]:
    return [name for (name,) in (yield Query(UNUSED))]


@transaction(pinned=True)
def _forget(names: Sequence[str]) -> Steps[list[str]]:
    """Deletes the rows of queues that are still unused. Returns their names."""
    return sorted([name for (name,) in (yield Query(FORGET, [list(names)]))])
