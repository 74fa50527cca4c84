"""Statements for jobs that wait for other jobs (`sched/store/common/needs`).

A row of `rota.need` is an edge, which is open while its `outcome` is null. Its `place` is the member's position in the
waiter's `needs`.
"""

from collections.abc import Mapping, Sequence
from typing import Any

from rota.sched.model.needs import ADDED, MOST_MEMBERS, UNKNOWN, Branch, Edge, Failure, OpenEdge
from rota.sched.model.states import is_admitted
from rota.sched.store.postgres.ends import ticks_to_history
from rota.sched.store.postgres.fragments.arrays import array, quoted, text_array
from rota.sched.store.postgres.fragments.conditions import SAME_JOB, state_that
from rota.sched.store.postgres.fragments.notify import JOBS, NEEDS_NOTE, TURNS, naming_at_commit
from rota.sched.store.postgres.json_order import text_in_order
from rota.sched.store.transaction import Queries, Query
lazy from rota.sched.store.common.needs.waiters import EdgeKey

_AT_ONCE = 10_000
"""The most edges or ids in one statement."""
_IN_A_NOTE = 200
"""The most ids in one notification, which has less than 8,000 bytes."""

_IDS = "unnest(%(ids)s::uuid[]) x(id)"
_KEY = "e.waiter, e.place, e.member"
_AFTER = f"({_KEY}) > (%(waiter)s::uuid, %(place)s::int, %(member)s::uuid)"
_RUN = (
    "left join lateral (select state, retry_at, waits_for from rota.run r where r.job_id = e.member limit 1) r on true"
)
_NO_RUN = """(select case when j.paused then 'paused' else 'scheduled' end from rota.job j where j.id = e.member),
    (select 'dead' from rota.dead d where d.job_id = e.member limit 1)"""
_STATE = f"coalesce((select state from rota.run r where r.job_id = e.member limit 1), {_NO_RUN})"
"""The state of the member of edge `e`.

Null if it has ended. One statement reads all tables, because a job moves between them.
"""
_PAST = "from rota.history h where h.job_id = e.member order by h.ended_at desc limit 1"
_DEATH = "(select d.reason from rota.dead d where d.job_id = e.member limit 1)"
_STANDS = """(e.outcome is not null and (e.outcome <> 'dead' or (select true from rota.run w where w.job_id = e.waiter limit 1)
    and (select true from rota.run r where r.job_id = e.member limit 1) or (select j.needs is not null from rota.job j where j.id = e.member)))"""
_NOTED = f"case when {_STANDS} then e.outcome end"
"""The outcome that is recorded on edge `e`, if it is still valid. Otherwise null.

The outcome `dead` (failed for good) may be outdated by a redrive, so it is valid in only two cases. Either the waiter
and the redriven member are both live: the waiter then sees the death until the member ends again. Or the member itself
still waits, and was marked as dead because it needs a dead job.
"""

ADD = """
insert into rota.need (waiter, place, member, regardless, own, leaf, checked_at)
select *, case when place = 0 then clock_timestamp() end
from unnest(%s::uuid[], %s::int[], %s::uuid[], %s::boolean[], %s::boolean[], %s::boolean[])
  x(waiter, place, member, regardless, own, leaf)
on conflict do nothing
"""
TELL = f"select count(rota.notify_at_commit('{NEEDS_NOTE}' || ids)) from unnest(%s::text[]) x(ids)"

# Finds the ids that cannot be members, because they are unknown or name a schedule. An ended schedule has no row in
# `job`, so only its number of runs distinguishes it from a one-off job.
UNFIT = f"""
select id::text, case when runs = 0 then '{UNKNOWN}' else 'schedule' end from (
  select x.id, coalesce((select 1 + (j.schedule is not null)::int from rota.job j where j.id = x.id), (select count(*) from (
    select from rota.run r where r.job_id = x.id union all select from rota.dead d where d.job_id = x.id
    union all select from rota.history h where h.job_id = x.id limit 2) y)) as runs
  from {_IDS} offset 0) x
where runs <> 1
"""


def _of_each(where: str, rest: str) -> str:
    """SQL for the edges `e` of each id. The planner cannot turn this into a scan of a whole index."""
    return f"{_IDS} cross join lateral (select * from rota.need e where {where} {rest}) e"


def _open(edges: str) -> str:
    return f"""
select e.waiter::text, e.place, e.member::text, e.regardless, coalesce(r.state, {_NO_RUN}),
  case when r.{state_that(is_admitted)} and r.waits_for is distinct from 'signal'
    then greatest(extract(epoch from r.retry_at - clock_timestamp())::float8, 0) end
from {edges} {_RUN}
"""


WITH_EDGES = f"select e.waiter::text from {_of_each('e.waiter = x.id', 'limit 1')}"
EDGES_TO = f"select e.waiter::text, e.place, e.member::text, e.regardless, e.own from {_of_each('e.member = x.id', 'offset 0')}"
_ITS_OWN = "e.waiter = x.id and e.own and coalesce(e.outcome, 'dead') = 'dead'"
OWN_MEMBERS = f"select e.member::text from {_of_each(_ITS_OWN, 'limit %(most)s')}"
WAITING_FOR = f"select distinct e.waiter::text from {_of_each('e.member = x.id', 'offset 0')} where e.outcome is null"
CANCELLED = f"""
select x.id::text from {_IDS} where (select true from rota.job j where j.id = x.id) is null
  and (select h.outcome from rota.history h where h.job_id = x.id limit 1) = 'cancelled'
"""
# A handler that adds members may do so in a transaction with an old snapshot. If one of these waiters was cancelled or
# paused since, the transaction would not see that. This statement then raises a serialization failure.
UNCHANGED = """
select from rota.job where id = any(%(ids)s::uuid[]) and current_setting('transaction_isolation') <> 'read committed' order by id for share
"""
PAUSED_WAITERS = f"""
select x.id::text, j.members_paused is true from {_IDS} cross join lateral (
  select members_paused from rota.job j where j.id = x.id and j.paused offset 0) j
"""
_ITS_OPEN = "e.waiter = x.id and e.outcome is null"
STILL_OPEN = f"select e.waiter::text from {_of_each(_ITS_OPEN, 'limit 1')}"
FIRST_OPEN = _open(_of_each(_ITS_OPEN, "order by e.place, e.member limit %(each)s"))
_ALL_OPEN = "select * from rota.need e where e.outcome is null"
OPEN_AFTER = _open(f"({_ALL_OPEN} and {_AFTER} order by {_KEY} limit %(most)s) e") + f"order by {_KEY}"
LAST_OPEN = _open(f"({_ALL_OPEN} order by e.waiter desc, e.place desc, e.member desc limit %(most)s) e")

_PARENT = (
    "rota.run where (job_id, scheduled_for) = (s.job_id, s.scheduled_for)",
    "rota.dead where (job_id, scheduled_for) = (s.job_id, s.scheduled_for)",
    "rota.job where id = s.job_id and schedule is null",
)
"""The places of the run that has stored step `s`. A redrive and a pause can make it a job again."""
LOCK = f"""
select x.id::text,
  coalesce((select true from rota.job j where j.id = x.id and j.needs is not null for update skip locked),
    {", ".join(f"(select true from {each} for no key update skip locked)" for each in _PARENT)}),
  coalesce((select j.needs is not null from rota.job j where j.id = x.id), {", ".join(f"(select true from {each})" for each in _PARENT)})
from {_IDS} left join lateral (select job_id, scheduled_for from rota.step where call_id = x.id limit 1) s on true
"""

_NOTE_X = """noted as (
  update rota.need e set outcome = x.outcome, reason = x.reason, result = x.result, result_order = x.result_order from x
  where e.ctid = x.at and e.outcome is null and x.outcome is not null and (e.regardless or x.outcome <> 'dead')
  returning e.waiter, e.place, e.member, e.regardless, e.outcome, e.reason
)
select n, waiter::text, member::text, outcome, reason
from (select count(*)::int as n from noted) total left join noted on outcome <> 'succeeded' and not regardless order by place
"""
_ROW = "select n.ctid from rota.need n where (n.waiter, n.place) = (e.waiter, e.place) and n.member between e.member and e.member"
"""Finds edge `e` by its primary key. With a join or with `=`, the planner can read all edges of the waiter, or of the member."""
NOTE = f"""
with x as materialized (
  select ({_ROW}) as at, h.result, h.result_order,
    coalesce(h.outcome, case coalesce({_STATE}, '') when '' then '{UNKNOWN}' when 'dead' then 'dead' end) as outcome,
    case when h.outcome is null then {_DEATH} else h.reason end as reason
  from unnest(%s::uuid[], %s::int[], %s::uuid[]) e(waiter, place, member)
  left join lateral (select outcome, reason, result, result_order {_PAST}) h on true
),
{_NOTE_X}"""

# Records the outcomes of the ended members among a waiter's first open edges. It leaves the rare cases to NOTE: dead
# members, missing members, and members whose `ended_at` is in the future, because the clock was wrong.
NOTE_FIRST = f"""
with x as materialized (
  select e.at, h.outcome, h.reason, h.result, h.result_order from (
    select ctid as at, member from rota.need where waiter = %s and outcome is null order by place, member limit %s) e
  cross join lateral (
    select outcome, reason, result, result_order from rota.history h where h.job_id = e.member and h.ended_at <= now()
    order by h.ended_at desc limit 1) h
),
{_NOTE_X}"""

NOTE_BLOCKED = f"""
update rota.need set outcome = 'dead', reason = %s
where ctid = any(array(select ({_ROW}) from unnest(%s::uuid[], %s::int[], %s::uuid[]) e(waiter, place, member)))
"""

REOPEN = """
update rota.need e set outcome = null, reason = null
where e.waiter = any(%(ids)s::uuid[]) and e.outcome = 'dead' and (select true from rota.dead d where d.job_id = e.member limit 1) is null
returning e.waiter::text
"""

# Ends the wait of these waiters. Schedulers read jobs forward in time, and may be past the new due time by the commit.
# So the notification carries that time.
RELEASE = f"""
with due as (
  update rota.job j set needs = null, waits_for = case when j.order_key is not null then 'turn' end,
    next_run_at = case when j.order_key is null then greatest(j.scheduled_for, clock_timestamp()) end
  from {_IDS} where {SAME_JOB} returning j.next_run_at, j.queue, j.order_key
),
noted as (insert into rota.order_note (order_key) select order_key from due where order_key is not null returning due_at)
select {naming_at_commit(JOBS, "queue", "min(next_run_at)")} from due where order_key is null group by queue, next_run_at > clock_timestamp()
union all select {naming_at_commit(TURNS, "''", "min(due_at)")} from noted having count(*) > 0
"""

GIVE_UP = f"""
with gone as (delete from rota.job j using unnest(%s::uuid[], %s::text[]) x(id, why) where {SAME_JOB} returning j.*, x.why)
{ticks_to_history("gone j", "'cancelled'", "why", tick="scheduled_for", due="scheduled_for")}
"""

MEMBERS = f"""
select e.place, e.member::text, coalesce(e.state, h.outcome, e.outcome, '{UNKNOWN}'),
  coalesce(case when e.stands then e.reason end, h.reason, case when e.state = 'dead' then {_DEATH} end),
  case when %(results)s then coalesce(e.result, h.result)::text end,
  case when %(results)s then coalesce(e.result_order, h.result_order) end
from (
  select e.*, {_STANDS} as stands, coalesce({_NOTED}, {_STATE}) as state from rota.need e
  where e.waiter = %(waiter)s and {_AFTER} order by e.place, e.member limit %(most)s) e
left join lateral (select * from (select outcome, reason, result, result_order {_PAST}) h where e.state is null) h on true
order by e.place, e.member
"""

# Counts members by state. Ids begin with the time, so members that were submitted within 16 ms have neighbouring ids,
# and form a group here. One range scan of each table finds the states of a whole group, with a fraction of the buffers
# that a lookup for each member takes. The scan is used for 20 or more members, and gives up if the range has too many
# other jobs.
# The rows of `run` are not stored in the order of their ids. So the `or` in _ALIVE asks for a bitmap scan, which reads
# each page once.
_SCAN = f"""left join lateral (
  select * from (select jsonb_object_agg(id, state order by rank) as states, count(*) as found from ({{rows}} limit {MOST_MEMBERS}) x) y
  where {{wanted}} >= 20 and found < {MOST_MEMBERS} offset 0)"""
_ALIVE = """
select job_id as id, 'dead' as state, 1 as rank from rota.dead where job_id between g.low and g.high
union all select id, case when paused then 'paused' else 'scheduled' end, 2 from rota.job where id between g.low and g.high
union all select job_id, state, 3 from rota.run where job_id = g.low or job_id > g.low and job_id <= g.high
"""
_ENDED = (
    "select job_id as id, outcome as state, ended_at as rank from rota.history where job_id between g.low and g.high"
)
_COUNTED = f'place, member, member::text collate "C" as id, outcome, {_NOTED} as noted'
_GROUPS = """
select array_agg(place) as places, array_agg(member) as members, array_agg(outcome) as outcomes, array_agg(noted) as notes,
  count(*) - count(noted) as open,
  (min(id) filter (where noted is null))::uuid as low, (max(id) filter (where noted is null))::uuid as high
from ({}) e
group by left(id, 12)
"""


def _states(edges: str) -> str:
    return f"""
select state, count(*)::int, (array_agg(member order by place, member))[:%(named)s]::text[] from (
  select e.place, e.member,
    coalesce(e.noted, alive.states ->> e.member::text, ended.states ->> e.member::text,
      {_STATE}, (select outcome {_PAST}), e.outcome, '{UNKNOWN}') as state
  from ({_GROUPS.format(edges)}) g
  {_SCAN.format(rows=_ALIVE, wanted="g.open")} alive on true
  {_SCAN.format(rows=_ENDED, wanted="g.open - alive.found")} ended on true
  cross join lateral unnest(g.places, g.members, g.outcomes, g.notes) e(place, member, outcome, noted) offset 0) e
group by state
"""


STATES = _states(f"select {_COUNTED} from rota.need e where e.waiter = %(waiter)s offset 0")
# If a member has several edges, prefer one with its final outcome, and otherwise an open one.
STATES_OF_ALL = _states(f"""
select distinct on (member) {_COUNTED} from {_of_each("e.waiter = x.id", "offset 0")}
order by member, coalesce(outcome, 'dead') = 'dead', outcome nulls first, place
""")

BRANCHES = f"""
with recursive below(waiter, member, outcome, regardless) as (
  select null::uuid, %(waiter)s::uuid, null::text, false
  union
  select e.waiter, e.member, e.outcome, its.regardless from below b
  cross join lateral (
    select waiter, member, outcome from rota.need e where e.waiter = b.member and e.leaf is not true
      and (e.own or e.place = {ADDED} or coalesce(e.outcome, 'dead') = 'dead') offset 0) e
  cross join lateral (select regardless from rota.need n where n.waiter = e.member order by place, member limit 1) its
)
select waiter::text, member::text, outcome, regardless from below where waiter is not null
"""

UNCHECKED = """
select waiter::text from rota.need where checked_at < (select clock_timestamp() - make_interval(secs => %s))
order by checked_at limit %s for update skip locked
"""
CHECKED = "update rota.need set checked_at = clock_timestamp() where waiter = any(%(ids)s::uuid[]) and place = 0"
DROP = f"""
delete from rota.need where ctid = any(array(
  select e.ctid from {_IDS} cross join lateral (
    select ctid from rota.need e where e.waiter = x.id order by e.place desc, e.member desc limit %(most)s) e limit %(most)s))
"""


def _by_ids(statement: str, ids: Sequence[str], **more: Any) -> Queries[list[Any]]:
    rows = []
    for n in range(0, len(ids), _AT_ONCE):
        rows += yield Query(statement, {"ids": text_array(ids[n : n + _AT_ONCE]), **more})
    return rows


def _ids(statement: str, ids: Sequence[str]) -> Queries[set[str]]:
    return {job_id for (job_id,) in (yield from _by_ids(statement, ids))}


def _noted(rows: list[Any]) -> tuple[int, list[Failure]]:
    return rows[0][0], [Failure(*row[1:]) for row in rows if row[1]]


def _key_params(after: EdgeKey) -> dict[str, Any]:
    return dict(zip(("waiter", "place", "member"), after, strict=True))


def with_edges(waiters: Sequence[str]) -> Queries[set[str]]:
    return _ids(WITH_EDGES, waiters)


def unfit(ids: Sequence[str]) -> Queries[dict[str, str]]:
    return dict((yield from _by_ids(UNFIT, ids)))


def edges_to(members: Sequence[str]) -> Queries[list[Edge]]:
    return [Edge(*row) for row in (yield from _by_ids(EDGES_TO, members))]


def own_members(waiters: Sequence[str], most: int) -> Queries[list[str]]:
    return [member for (member,) in (yield from _by_ids(OWN_MEMBERS, waiters, most=most))]


def cancelled_among(ids: Sequence[str]) -> Queries[set[str]]:
    return _ids(CANCELLED, ids)


def note_members_paused(waiter: str) -> Queries[None]:
    yield Query("update rota.job set members_paused = true where id = %s", [waiter])


def paused_waiters(ids: Sequence[str]) -> Queries[dict[str, bool]]:
    yield from _by_ids(UNCHANGED, ids)
    return dict((yield from _by_ids(PAUSED_WAITERS, ids)))


def lock_edges() -> Queries[None]:
    yield Query(
        "insert into rota.duty (name) values ('edges') on conflict (name) do update set ran_at = clock_timestamp()"
    )


def add_edges(edges: Sequence[Edge]) -> Queries[None]:
    for n in range(0, len(edges), _AT_ONCE):
        yield Query(ADD, [array(column) for column in zip(*edges[n : n + _AT_ONCE], strict=True)])
    if ids := list({edge.waiter for edge in edges}):
        yield Query(TELL, [quoted(" ".join(ids[n : n + _IN_A_NOTE]) for n in range(0, len(ids), _IN_A_NOTE))])


def waiting_for(members: Sequence[str]) -> Queries[list[str]]:
    return list((yield from _ids(WAITING_FOR, members)))


def first_open(waiters: Sequence[str], each: int) -> Queries[list[OpenEdge]]:
    return [OpenEdge(*row) for row in (yield from _by_ids(FIRST_OPEN, waiters, each=each))]


def open_after(after: EdgeKey | None, most: int) -> Queries[list[OpenEdge]]:
    query = Query(OPEN_AFTER, {**_key_params(after), "most": most}) if after else Query(LAST_OPEN, {"most": most})
    return [OpenEdge(*row) for row in (yield query)]


def lock_waiters(ids: Sequence[str]) -> Queries[dict[str, bool]]:
    return {job_id: bool(mine) for job_id, mine, waits in (yield from _by_ids(LOCK, ids)) if mine or not waits}


def note_ends(edges: Sequence[OpenEdge]) -> Queries[tuple[int, list[Failure]]]:
    if not edges:
        return 0, []
    rows = yield Query(NOTE, [array(column) for column in zip(*sorted(edge[:3] for edge in edges), strict=True)])
    return _noted(rows)


def note_blocked(edges: Sequence[OpenEdge], reason: str) -> Queries[None]:
    yield Query(NOTE_BLOCKED, [reason, *(array(column) for column in zip(*(edge[:3] for edge in edges), strict=True))])


def note_first(waiter: str, most: int) -> Queries[tuple[int, list[Failure]]]:
    return _noted((yield Query(NOTE_FIRST, [waiter, most])))


def still_open(waiters: Sequence[str]) -> Queries[set[str]]:
    return _ids(STILL_OPEN, waiters)


def reopen(waiters: Sequence[str]) -> Queries[set[str]]:
    return _ids(REOPEN, waiters)


def release(waiters: Sequence[str]) -> Queries[None]:
    yield from _by_ids(RELEASE, waiters)


def give_up(reasons: Mapping[str, str]) -> Queries[None]:
    yield Query(GIVE_UP, [text_array(reasons), quoted(reasons.values())])


def member_rows(after: EdgeKey, most: int, *, results: bool) -> Queries[list[Any]]:
    rows = yield Query(MEMBERS, {**_key_params(after), "most": most, "results": results})
    return [(*row, text_in_order(result, order)) for *row, result, order in rows]


def member_states(waiter: str, named: int) -> Queries[dict[str, tuple[int, list[str]]]]:
    return {state: (n, ids) for state, n, ids in (yield Query(STATES, {"waiter": waiter, "named": named}))}


def states_of_all(waiters: Sequence[str], named: int) -> Queries[dict[str, tuple[int, list[str]]]]:
    rows = yield Query(STATES_OF_ALL, {"ids": text_array(waiters), "named": named})
    return {state: (n, ids) for state, n, ids in rows}


def branches(waiter: str) -> Queries[list[Branch]]:
    return [Branch(*row) for row in (yield Query(BRANCHES, {"waiter": waiter}))]


def await_end(job_id: str) -> Queries[None]:
    yield Query("select from rota.run where job_id = %s for share", [job_id])


def unchecked(seconds: float, most: int) -> Queries[list[str]]:
    return [job_id for (job_id,) in (yield Query(UNCHECKED, [seconds, most]))]


def checked(waiters: Sequence[str]) -> Queries[None]:
    yield from _by_ids(CHECKED, waiters)


def drop_edges(waiters: Sequence[str], most: int) -> Queries[None]:
    yield from _by_ids(DROP, waiters, most=most)
