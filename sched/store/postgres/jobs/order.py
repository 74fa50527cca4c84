"""Statements for order keys (`sched/store/common/order.py`).

A job that waits for its turn has no due time. The trigger `leave_line` removes the place of a job that ends.
"""

from collections.abc import Collection, Mapping, Sequence

from rota.sched.model.order import COUNTED, RETRY_SECONDS, SEARCHED, First, Head, LineEntry
from rota.sched.store.postgres import pauses
from rota.sched.store.postgres.fragments.arrays import array, quoted, text_array
from rota.sched.store.postgres.fragments.columns import tick
from rota.sched.store.postgres.fragments.conditions import SAME_JOB, SAME_RUN
from rota.sched.store.postgres.fragments.notify import JOBS, RUNS, TURNS, naming, naming_at_commit
from rota.sched.store.transaction import Queries, Query, first_value

NOTES = 1000
"""The most notes that a scheduler reads at a time."""

_PLACE = "p.job_id::text, p.order_key, p.position, p.release_on_dead, p.died"
_WAKE = naming_at_commit(TURNS, "''", "clock_timestamp()")
_ITS_PLACE = "p.job_id >= x.id and p.job_id <= x.id"
_RUN_IS_BEHIND = "r.waits_for is not distinct from 'turn'"
"""With `=`, outdated statistics could make the planner read the index run_waiting for each lookup of a job."""
_FIRST = "select * from rota.order_place p where p.order_key = l.order_key order by position, uuid_send(job_id) limit 1"

LOCK_LINES = """
select order_key, rota.next_position(order_key, added) from (
  select * from unnest(%s::text[], %s::bigint[]) x(order_key, added) order by order_key collate "C" offset 0) x
"""


def _add_places(stored: str) -> str:
    """SQL that stores places, and notes their lines.

    `stored` is a statement that returns the rows of `x` whose jobs get a place.
    """
    return f"""
with x as materialized (
  select * from unnest((select %s::uuid[]), (select %s::text[]), (select %s::bigint[]), (select %s::boolean[]))
    x(id, order_key, position, release_on_dead)
),
stored as ({stored}),
placed as (
  insert into rota.order_place (job_id, order_key, position, release_on_dead) select * from stored on conflict do nothing returning order_key
),
noted as (insert into rota.order_note (order_key) select distinct order_key from placed)
select {_WAKE}
"""


ADD_PLACES = _add_places(f"select * from x where (select true from rota.job j where {SAME_JOB})")
ADD_REDRIVEN = _add_places(
    """update rota.run r set waits_for = 'turn', ready_at = null, expires_at = null
    from x where r.job_id >= x.id and r.job_id <= x.id returning x.*"""
)

# Makes the first job of each noted line due. If that is a redriven run, its due time and expiry count from now. It returns
# the lanes of these jobs, and a row of the kind TURNS if more notes may be left.
# In a queue that has reached its cap (`closed`), the job keeps its place among the unclaimed jobs, unless its `expires`
# has to count from now.
# A scheduler claims only from its own partitions, so the statement notifies the other schedulers of their jobs.
GIVE_TURNS = f"""
with noted as (
  delete from rota.order_note where ctid = any(array(
    select ctid from rota.order_note where due_at <= now() order by due_at limit {NOTES} for update skip locked)) returning order_key
),
first as materialized (
  select l.order_key, p.job_id as id, (select j.waits_for = 'turn' from rota.job j where j.id = p.job_id) as job,
    (select r.scheduled_for from rota.run r where r.job_id = p.job_id and {_RUN_IS_BEHIND} limit 1) as tick
  from (select distinct order_key from noted) l cross join lateral ({_FIRST}) p
),
jobs as (
  update rota.job j set waits_for = null, next_run_at = greatest(j.scheduled_for,
    case when j.queue <> all(%(closed)s::text[]) or j.policy ? 'expires' then clock_timestamp() end)
  from (select x.id from first x cross join lateral (
    select from rota.job j where x.job and {SAME_JOB} and j.waits_for = 'turn' for no key update skip locked) locked) x
  where {SAME_JOB} returning j.id, j.part, j.queue, j.next_run_at as at
),
runs as (
  update rota.run r set waits_for = null, ready_at = x.at, due_at = x.at, claimed_at = x.at,
    expires_at = x.at + make_interval(secs => (r.policy ->> 'expires')::float8)
  from (select x.id, x.tick, locked.at from first x cross join lateral (
    select greatest(r.due_at, clock_timestamp()) as at from rota.run r
    where x.tick is not null and {SAME_RUN} and {_RUN_IS_BEHIND} for no key update skip locked) locked) x
  where {SAME_RUN} returning r.job_id as id, r.part, r.queue, r.ready_at as at
),
again as (
  insert into rota.order_note select order_key, clock_timestamp() + interval '{RETRY_SECONDS} s' from first
  where (job or tick is not null) and id not in (select id from jobs union all select id from runs)
)
select kind, part, queue, extract(epoch from at - clock_timestamp())::float8,
  case when not mine then {naming("kind", "part", "queue", "at")} end::text
from (
  select kind, case when count(*) = 1 then min(part) end as part, queue, min(at) as at, bool_and(part = any(%(parts)s::smallint[])) as mine
  from (select '{JOBS}' as kind, * from jobs union all select '{RUNS}', * from runs) x group by kind, queue, at > clock_timestamp()) x
union all select '{TURNS}', null, null, null, null from noted having count(*) = {NOTES}
"""

FIRST_JOBS = f"""
select l.order_key, l.last, p.job_id::text, case when p.job_id is null then 'ended' else coalesce(
    (select case when j.waits_for = 'turn' then 'behind' else 'busy' end from rota.job j where j.id = p.job_id),
    (select case when {_RUN_IS_BEHIND} then 'behind' else 'busy' end from rota.run r where r.job_id = p.job_id limit 1),
    (select 'dead' from rota.dead d where d.job_id = p.job_id limit 1), 'ended') end,
  case when p.died then not rota.is_called_off(p.job_id) else false end
from unnest(%s::text[]) x(order_key) cross join lateral (select * from rota.order_line l where l.order_key = x.order_key offset 0) l
left join lateral ({_FIRST}) p on true
"""

DROP_LINES = """
delete from rota.order_line where ctid = any(array(
  select l.ctid from unnest(%s::text[], %s::bigint[]) x(order_key, last) cross join lateral (
    select ctid from rota.order_line l where l.order_key = x.order_key and l.last = x.last for update skip locked) l))
"""

_BETWEEN = "from rota.order_place where order_key = %(key)s and position > %(above)s and position < %(below)s"
COUNT_PLACES = f"""
select (select count(*)::int from (select {_BETWEEN} order by position limit {COUNTED + 1}) x),
  coalesce((select min(position) {_BETWEEN}), 0), coalesce((select max(position) {_BETWEEN}), 0)
"""

DEAD_PLACES = f"""
select {_PLACE}, (select l.last from rota.order_line l where l.order_key = p.order_key) from rota.order_place p where p.died limit %s
"""

HEADS = f"""
select l.order_key, p.job_id::text, p.position,
  (select true from rota.order_place n where n.order_key = l.order_key and n.position > p.position order by position limit 1) is true,
  x.state, {tick("x.due_at")}, {tick("x.since")},
  {tick(f"coalesce(x.paused_at, (select {pauses.of_queue('q', 'paused_at')} from rota.queue q where q.name = x.queue))")},
  case when x.paused_at is null then x.queue end
from ((select order_key from rota.order_line order by order_key limit {SEARCHED})
  union (select order_key from rota.order_place order by job_id limit {SEARCHED})
  union (select order_key from rota.order_place where died limit {SEARCHED})) l
cross join lateral ({_FIRST}) p cross join lateral (
  select case when needs is not null then 'needs' when waits_for = 'turn' then 'behind' else 'scheduled' end,
    coalesce(next_run_at, scheduled_for), created_at, {pauses.of_job("job", "paused_at")}, queue
  from rota.job where id = p.job_id
  union all select case when {_RUN_IS_BEHIND} then 'behind' else state end, case when state = 'sleeping' then retry_at else due_at end,
    case when state = 'sleeping' then scheduled_for else coalesce(begun_at, due_at) end,
    {pauses.of_run("r", "paused_at")},
    case when ready_at is not null or waits_for is not null then queue end from rota.run r where job_id = p.job_id
  union all select 'dead', due_at, died_at, null, queue from rota.dead where job_id = p.job_id
  limit 1) x(state, due_at, since, paused_at, queue)
"""

# This checks that the job is still dead, because it may have been redriven since the caller read it.
LEAVE_LINES = """
select count(rota.leave_line(id, %(dead)s)) from unnest(%(ids)s::uuid[]) x(id)
where not %(dead)s or exists (select from rota.dead d where d.job_id = x.id for update skip locked)
"""


def lock_lines(added: Mapping[str, int]) -> Queries[dict[str, int]]:
    return dict((yield Query(LOCK_LINES, [quoted(added), array(added.values())])))


def add_line_entries(places: Sequence[LineEntry], *, redriven: bool = False) -> Queries[None]:
    ids, keys, positions, releases, _ = zip(*places, strict=True)
    yield Query(
        ADD_REDRIVEN if redriven else ADD_PLACES, [text_array(ids), quoted(keys), array(positions), array(releases)]
    )


def line_entries_of(ids: Sequence[str]) -> Queries[list[LineEntry]]:
    found = f"select {_PLACE} from unnest(%s::uuid[]) x(id) join rota.order_place p on {_ITS_PLACE}"
    return [LineEntry(*row) for row in (yield Query(found, [text_array(ids)]))]


def revive_places(ids: Sequence[str]) -> Queries[set[str]]:
    revive = f"update rota.order_place p set died = false from unnest(%s::uuid[]) x(id) where {_ITS_PLACE} returning job_id::text"
    return {job_id for (job_id,) in (yield Query(revive, [text_array(ids)]))}


def lock_first_waiter(key: str) -> Queries[int | None]:
    return first_value(
        """select p.position from rota.order_place p join rota.job j on j.id = p.job_id
        where p.order_key = %s and j.needs is not null order by p.position limit 1 for no key update of j""",
        [key],
    )


def leave_lines(ids: Sequence[str], *, dead: bool) -> Queries[None]:
    yield Query(LEAVE_LINES, {"ids": text_array(ids), "dead": dead})


def note_lines(keys: Collection[str]) -> Queries[None]:
    noted = f"with noted as (insert into rota.order_note (order_key) select unnest(%s::text[])) select {_WAKE}"
    yield Query(noted, [quoted(keys)])


def lines_after(key: str, most: int) -> Queries[list[str]]:
    rows = yield Query(
        "select order_key from rota.order_line where order_key > %s order by order_key limit %s", [key, most]
    )
    return [each for (each,) in rows]


def first_jobs(keys: Collection[str]) -> Queries[list[First]]:
    return [First(*row) for row in (yield Query(FIRST_JOBS, [quoted(keys)]))]


def drop_lines(lasts: Mapping[str, int]) -> Queries[None]:
    yield Query(DROP_LINES, [quoted(lasts), array(lasts.values())])


def count_places(key: str, above: int, below: int) -> Queries[tuple[int, int, int]]:
    ((count, low, high),) = yield Query(COUNT_PLACES, {"key": key, "above": above, "below": below})
    return count, low, high


def dead_line_entries(most: int) -> Queries[list[tuple[LineEntry, int]]]:
    return [(LineEntry(*entry), last or 0) for *entry, last in (yield Query(DEAD_PLACES, [most]))]


def heads() -> Queries[list[Head]]:
    return [Head(*row) for row in (yield Query(HEADS))]
