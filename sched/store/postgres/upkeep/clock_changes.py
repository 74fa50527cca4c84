"""Recomputes stored times after zone rules changed or the store's clock was set back.

A job stores its next tick (`scheduled_for`), and a due time (`next_run_at`) that may add jitter.

Jobs are corrected in batches. Each batch is a transaction that locks its rows, so no scheduler turns them into runs
meanwhile. Correct rows stay unchanged, so the work can be repeated, and several schedulers can do it at the same time.
"""

from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Any, NamedTuple
from uuid import UUID

from rota.sched.base.durations import count_text, rough_text
from rota.sched.model.planning import not_computed
from rota.sched.store.common.calendars import parsed_calendar
from rota.sched.store.postgres import pauses
from rota.sched.store.postgres.fragments.conditions import ASLEEP, SAME_RUN
from rota.sched.store.postgres.jobs.changes import WAKE
from rota.sched.store.transaction import Queries, Query, transaction
from rota.sched.timing.recompute import MOST_RAN, corrected
from rota.sched.timing.schedule import Schedule
from rota.sched.timing.zones import zone_source
lazy from rota.sched.store.protocol import AsyncStoreConnection

PORTION = 500

OLD_RULES = "j.schedule ? 'tz' and coalesce(j.zone_data, '') < %(release)s"
"""Selects jobs whose next tick was computed with older zone rules than this process has. The index job_zone_data serves it."""

_COLUMNS = "j.id::text, j.name, j.schedule, j.scheduled_for, j.next_run_at, j.zone_data, clock_timestamp()"
_COLUMNS += ", (select c.definition from rota.calendar c where c.name = j.schedule ->> 'calendar')"

OUTDATED = f"""
select {_COLUMNS} from rota.job j where {OLD_RULES}
order by coalesce(j.zone_data, '') limit {PORTION} for update skip locked
"""

# The jobs whose due time may come from a clock that was ahead: schedules, and one-off jobs that were to run at once.
# Any other one-off job may be meant for exactly its time.
AHEAD = f"""
select {_COLUMNS} from rota.job j
where j.id > %(after)s::uuid and j.next_run_at > clock_timestamp() and (j.schedule is not null
  or j.created_at > clock_timestamp() and j.next_run_at < j.created_at + interval '10 ms')
order by j.id limit {PORTION} for update skip locked
"""

# Ticks that ran while the clock was ahead. Their times are in the future now.
RAN = f"""
select x.id::text, array_agg(o.tick) from unnest(%(ids)s::uuid[]) x(id) cross join lateral (
  select scheduled_for as tick from rota.run where job_id = x.id and scheduled_for > clock_timestamp()
  union all select scheduled_for from rota.dead where job_id = x.id and scheduled_for > clock_timestamp()
  union all select scheduled_for from rota.history where job_id = x.id and scheduled_for > clock_timestamp()
    and ended_at > clock_timestamp() - interval '1 hour' and outcome <> 'skipped'
  order by 1 limit {MOST_RAN}) o
group by x.id
"""

# A range of early ticks that the schedule has passed gives way to the new one, as in `retimed`.
MOVE = """
update rota.job set scheduled_for = %(tick)s, next_run_at = %(due)s, zone_data = %(zone_data)s,
  ahead = case when %(ran)s::timestamptz is null then ahead
    when ahead[2] <= %(tick)s then array[%(ran)s::timestamptz, scheduled_for]
    else array[least(%(ran)s::timestamptz, ahead[1]), greatest(scheduled_for, ahead[2])] end,
  created_at = least(created_at, clock_timestamp())
where id = %(id)s
"""

BROKEN = f"""
with explained as (
  {pauses.INSERT} select 'job', id::text, {pauses.of_job("j", "paused_by")}, {pauses.of_job("j", "paused_at")},
    coalesce({pauses.of_job("j", "paused_reason")}, %(reason)s), null from rota.job j where id = %(id)s {pauses.REPLACING}
)
update rota.job set paused = true, zone_data = %(release)s where id = %(id)s
"""

# Corrects the times of live runs after the clock was set back. A retry keeps its backoff, counted from now. Its message
# may be deferred until the wrong time, so the run gets a new one. A sleeping run keeps its wake-up time.
RUNS = f"""
with x as materialized (
  select job_id as id, scheduled_for as tick, clock_timestamp() as now,
    greatest(begun_at, (jsonb_path_query_array(errors, '$[*] ? (!(@.type == "MessageLost")).at') ->> -1)::timestamptz) as failed
  from rota.run where greatest(claimed_at, dispatched_at, ready_at, retry_at) > clock_timestamp() and not {ASLEEP}
  order by 1, 2 for update skip locked
),
y as materialized (
  select x.*, coalesce(x.failed > x.now and r.retry_at > x.failed, false) as wrong, x.now + (r.retry_at - x.failed) as again
  from x join rota.run r on {SAME_RUN}
)
update rota.run r set claimed_at = least(r.claimed_at, x.now),
  dispatched_at = case when r.dispatched_at is not null then least(r.dispatched_at, x.now) end,
  retry_at = case when x.wrong then x.again else r.retry_at end,
  ready_at = case when x.wrong then x.again when r.state = 'waiting' and r.ready_at > x.now then x.now else r.ready_at end
from y x where {SAME_RUN}
"""


class _Row(NamedTuple):
    """A job whose next tick may be wrong, the store's time, and the definition of its stored calendar."""

    id: str
    name: str | None
    schedule: dict[str, Any] | None
    tick: datetime
    due: datetime
    zone_data: str | None
    now: datetime
    calendar: str | None


async def apply_zone_rules(connection: AsyncStoreConnection) -> list[str]:
    """Recomputes ticks that were computed with older zone rules."""
    return _line(f"zone rules {zone_source().iana}", await _recompute_all(connection, OUTDATED))


async def follow_clock(connection: AsyncStoreConnection, seconds: float) -> list[str]:
    """Corrects schedules and retries that would wait for the old time, after the store's clock was set back by `seconds`."""
    await connection.run(_set_back_runs())
    why = f"the store's clock was set back by {rough_text(seconds)}"
    return _line(why, await _recompute_all(connection, AHEAD)) or [why]


def _line(why: str, moved: Sequence[str]) -> list[str]:
    named = [*moved[:5], "..."] if len(moved) > 5 else moved
    return (
        [f"{why}: {count_text(len(moved), 'job has', 'jobs have')} a new due time: {', '.join(named)}"] if moved else []
    )


async def _recompute_all(connection: AsyncStoreConnection, which: str) -> list[str]:
    moved: list[str] = []
    after: str | None = str(UUID(int=0))
    while after is not None:
        after, jobs = await connection.run(recompute(which, after))
        moved += jobs
    return moved


@transaction(use_indexes=True)
def _set_back_runs() -> Queries[None]:
    yield Query(RUNS)
    # Show all deferred messages now. If one comes too early, its worker defers it again.
    yield Query("update rota.broker_message set visible_at = clock_timestamp() where visible_at > clock_timestamp()")


@transaction(use_indexes=True)
def recompute(which: str, after: str) -> Queries[tuple[str | None, list[str]]]:
    """Recomputes the ticks of one batch of jobs, selected by OUTDATED or AHEAD.

    Returns the last id, after which the next batch starts, and the jobs whose due time changed. An empty batch returns no id.
    """
    rows = [_Row(*row) for row in (yield Query(which, {"after": after, "release": zone_source().iana}))]
    if not rows:
        return None, []
    ids = [row.id for row in rows if row.schedule]
    ran: dict[str, list[datetime]] | None = dict((yield Query(RAN, {"ids": ids}))) if which == AHEAD else None
    moved: list[str] = []
    for row in rows:
        moved += yield from _move(row, ran)
    return rows[-1].id, moved


def _move(row: _Row, ran: dict[str, list[datetime]] | None) -> Queries[list[str]]:
    """Corrects a job's next tick. Returns the job if its due time changed.

    `ran` is given if the clock was set back. It has the jobs with ticks that already ran and are in the future now.
    """
    try:
        tick, due, zone_data = _tick(row, ran)
    except Exception as error:  # noqa: BLE001 - a row may hold anything
        yield Query(BROKEN, {"id": row.id, "reason": not_computed(error), "release": zone_source().iana})
        return []
    if (tick, due, zone_data) != (row.tick, row.due, row.zone_data):
        later = [each for each in ran.get(row.id, ()) if each > tick] if ran and tick != row.tick else []
        ahead = min(later, default=None)
        yield Query(MOVE, {"id": row.id, "tick": tick, "due": due, "zone_data": zone_data, "ran": ahead})
    if due == row.due:
        return []
    yield Query(WAKE, {"id": row.id, "at_once": False})
    return [row.name or row.id]


def _tick(row: _Row, ran: dict[str, list[datetime]] | None) -> tuple[datetime, datetime, str | None]:
    """The correct next tick of a job, its due time, and its `zone_data`, which names the zone rules that were used."""
    if row.schedule is None:
        return row.tick, row.now, None
    schedule = Schedule.from_json(row.schedule)
    if row.calendar is not None:
        schedule = schedule.using(parsed_calendar(str(schedule.calendar), row.calendar))
    ticks = [each.astimezone(UTC) for each in (ran or {}).get(row.id, ())]
    tick, due, mark = corrected(
        schedule, row.id, row.tick, row.due, row.now, row.zone_data, ticks, back=ran is not None
    )
    if (
        ran is None and mark and mark < zone_source().iana
    ):  # it has no tick left, and OUTDATED must not find it for ever
        mark = " ".join((zone_source().iana, *mark.split()[1:]))
    return tick, due, mark
