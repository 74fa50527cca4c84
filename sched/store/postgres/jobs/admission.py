"""Held runs. `rota.sched.model.admission` decides which of them start.

A held run has no message and takes no slot. Its row is found by the index run_held, however many others there are. One transaction at
a time starts held runs or changes limits: it locks the row `turns` of `rota.duty`, and only then reads which slots are free. With the
older snapshot of a single statement, two schedulers could give away the same slot.
"""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

from psycopg.types.json import Jsonb
from rota.sched.model.admission import HeldGroup, Slot
from rota.sched.model.attempts import Dispatch
from rota.sched.model.states import is_under_way, takes_slot
from rota.sched.store.common.admission import next_turns
from rota.sched.store.postgres.fragments import (
    HELD,
    LIVE_MEMBER,
    SAME_RUN,
    alone,
    gates,
    state_that,
    tick,
)
from rota.sched.store.postgres.jobs.shared import Shared
from rota.sched.store.transaction import Query, Steps

if TYPE_CHECKING:
    from collections.abc import Sequence

    from rota.sched.store.postgres.jobs.scheduler_state import SchedulerState

MOST_GROUPS = 1000
"""The most groups that a scheduler looks at in one go. The next look continues after them."""

# Runs with a `ready_at` have given up their slots.
SLOTS = f"""
select limits, state = 'running', count(*)::int, {tick("max(claimed_at)")} from rota.run
where limits is not null and ready_at is distinct from {HELD} and ready_at is null and {state_that(takes_slot)}
group by 1, 2
"""

# This reads one index entry for each group, and then up to `most` of its runs.
GROUPS = f"""
with recursive g as (
  select min(limits) as limits from rota.run where ready_at = {HELD} and limits > %(after)s
  union all
  select (select min(r.limits) from rota.run r where r.ready_at = {HELD} and r.limits > g.limits) from g
  where g.limits is not null
)
select limits, (select count(*)::int from (select from rota.run r where r.ready_at = {HELD} and r.limits = g.limits limit %(most)s) x),
  (select {tick("r.due_at")} from rota.run r where r.ready_at = {HELD} and r.limits = g.limits order by r.due_at limit 1)
from g where limits is not null limit {MOST_GROUPS}
"""

AHEAD = f"""
select count(*) from (
  select from rota.run where ready_at = {HELD} and limits = %(limits)s and due_at < %(due_at)s limit %(most)s) x
"""

# Locks the rows of jobs whose runs must not overlap. Returns them, and the jobs that have ended.
LOCK_JOBS = """
with locked as materialized (
  select id from rota.job where id = any(%(ids)s::uuid[]) order by id for update skip locked
)
select x.id::text from unnest(%(ids)s::uuid[]) x(id)
where x.id in (select id from locked) or not exists (select from rota.job j where j.id = x.id)
"""
BUSY_JOBS = f"""
select distinct job_id::text from rota.run
where job_id = any(%(ids)s::uuid[]) and ({state_that(is_under_way)} or state = 'waiting' and ready_at is null)
"""

# A sweep reads the runs from a low watermark on, so the claim of a held run counts from here. If the limits of a run have changed, it
# does not start, but passes them again (READY).
ADMIT = f"""
with {LIVE_MEMBER},
next as materialized (
  select r.* from me cross join unnest(%(groups)s::text[], %(numbers)s::int[]) g(limits, n) cross join lateral (
    select job_id as id, scheduled_for as tick, queue, handler, tenant, args, limits from rota.run r
    where r.ready_at = {HELD} and r.limits = g.limits
    order by r.due_at limit g.n for update skip locked) r
),
turn as materialized (
  select id, tick, coalesce({gates("next", "id", alone("next"))} = limits collate "C", false) as starts from next
)
update rota.run r set state = 'waiting', dispatch = case when x.starts then nextval('rota.number') else 0 end,
  scheduler = %(member)s, claimed_at = clock_timestamp(), dispatched_at = null,
  ready_at = case when not x.starts then clock_timestamp() end, limits = case when x.starts then r.limits end
from turn x where {SAME_RUN}
returning dispatch, job_id::text, {tick("scheduled_for")}, queue, left(handler, 100), left(tenant, 100)
"""


class Admission(Shared):
    """The runs that wait for their limits."""

    @staticmethod
    def occupied() -> Steps[list[Slot]]:
        return [Slot(*row) for row in (yield Query(SLOTS))]

    @staticmethod
    def lanes(most: int, after: str = "") -> Steps[list[HeldGroup]]:
        return [HeldGroup(*row) for row in (yield Query(GROUPS, {"most": most, "after": after}))]

    @staticmethod
    def ahead(limits: str, due_at: str, most: int) -> Steps[int]:
        ((number,),) = yield Query(AHEAD, {"limits": limits, "due_at": due_at, "most": most})
        return int(number)

    @staticmethod
    def free_jobs(ids: Sequence[str]) -> Steps[set[str]]:
        free = {job for (job,) in (yield Query(LOCK_JOBS, {"ids": ids}))}
        return free - {job for (job,) in (yield Query(BUSY_JOBS, {"ids": ids}))}

    def admit(self, me: SchedulerState, most: int) -> Steps[list[Dispatch]]:
        """Starts held runs whose limits have room."""
        now = yield from self.lock_turns()
        groups = yield from self.lanes(most, me.last_group)
        turns = yield from next_turns(self, groups, {queue for _, queue in me.lanes}, now, most)
        for name, state in turns.states.items():
            yield Query("update rota.limits set state = %s where name = %s", [Jsonb(dict(state)), name])
        rows = []
        if turns.take:
            numbers = {"groups": [group.limits for group in turns.take], "numbers": list(turns.take.values())}
            rows = yield Query(ADMIT, {"member": me.member, **numbers})
        found = [Dispatch(number, *run) for number, *run in rows if number]
        full, again = len(groups) == MOST_GROUPS, len(found) < len(rows)
        me.any_held, me.last_group = bool(groups or me.last_group), groups[-1].limits if full else ""
        me.turn_at = time.monotonic() + (0.0 if full or again or len(rows) >= most else turns.wait)
        if again:  # some runs have to pass their limits again
            me.any_ready, me.poll_at = True, 0.0
        return found
