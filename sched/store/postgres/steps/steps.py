"""Statements for steps and signals (`sched/store/common/steps.py`).

The trigger `wake_for_signal` wakes a run at the commit of a signal.
"""

import json
from collections.abc import Mapping, Sequence
from typing import Any

from psycopg.types.json import Jsonb
from rota.sched.base.ids import RunKey
from rota.sched.model.children import ChildCall
from rota.sched.model.limits import JOB
from rota.sched.model.steps import EARLIER, KEPT_KEYS, SHOWN, SHOWN_BYTES, NewSignal, Step, Verdict
from rota.sched.store.postgres.fragments.arrays import text_array
from rota.sched.store.postgres.fragments.clauses import DURABLE
from rota.sched.store.postgres.fragments.columns import tick
from rota.sched.store.postgres.fragments.conditions import ASLEEP, SAME_RUN
from rota.sched.store.postgres.fragments.notify import RUNS, naming, naming_at_commit
from rota.sched.store.postgres.json_order import order_of, text_in_order
from rota.sched.store.protocol import MAX_PAUSE
from rota.sched.store.transaction import Queries, Query, first_value, transaction
from rota.sched.store.views import SIGNAL_COLUMNS, STEP_COLUMNS, Row
lazy from rota.sched.model.attempts import End

AT_ONCE = 5000
_OF_RUN = "job_id = %(id)s and scheduled_for = %(tick)s"
_AS_TEXT = {name: tick(name) for name in ("scheduled_for", "begun_at", "ended_at", "until", "sent_at")}
_AS_TEXT["call_id"] = "call_id::text"

# Stores finished steps. A step that is already stored returns no row. So if the response to a commit was lost, the
# worker does not repeat the `ctx.write` statements that committed with the step. A step also resets the run's expiry
# and its counts of attempts and lost workers, but usually these need no update.
KEEP_STEP = f"""
with mine as materialized (
  select x.* from unnest(%(ids)s::uuid[], %(ticks)s::timestamptz[], %(fences)s::bigint[], %(reasons)s::text[], %(results)s::text[],
    %(numbers)s::int[], %(outcome_numbers)s::int[], %(after_outcomes)s::int[], %(seconds)s::float8[], %(redispatch)s::boolean[])
    with ordinality x(id, tick, xfence, name, result, number, outcome_number, after_outcome, seconds, renews, n)
  join rota.run r on {SAME_RUN} and r.fence = x.xfence and r.state = 'running' order by x.n for no key update of r
),
kept as (
  insert into rota.step (job_id, scheduled_for, step_name, number, outcome_number, after_outcome, begun_at, ended_at, result)
  select id, tick, name, number, outcome_number, after_outcome, clock_timestamp() - make_interval(secs => seconds), clock_timestamp(), result from mine
  on conflict do nothing returning job_id, scheduled_for
),
renewed as (
  update rota.run r set attempt = 1, losses = 0, expires_at = null, due_at = case when x.renews then clock_timestamp() else r.due_at end
  from mine x where {SAME_RUN} and (r.attempt <> 1 or r.losses > 0 or r.expires_at is not null or x.renews)
)
select n, null from mine join kept on (job_id, scheduled_for) = (id, tick) where {DURABLE}
"""

_OPEN_SIGNAL = "g.job_id = {0} and g.taken_by is null and coalesce(g.scheduled_for = {1}, true)"
_CALL_IS_OVER = "s.call_id is not null and (select true from rota.need e where e.waiter = s.call_id and e.outcome is null limit 1) is null"
# Puts runs to sleep until the first of their waits ends. It follows the statement that has locked the runs, so it sees
# every signal that came too early to wake them. A sleeping run needs no room in its limits, so its limit group is
# cleared. The limit group stays if it also makes the run wait for other runs: those of its own job, or of a job that it
# has replaced.
FALL_ASLEEP = f"""
with x as materialized (
  select y.id, y.tick, y.waits, nullif(greatest(clock_timestamp(), (
    select min(case when exists (
      select from rota.signal g where {_OPEN_SIGNAL.format("y.id", "y.tick")} and g.signal_name = any(s.signals)
    ) or {_CALL_IS_OVER} then '-infinity' else least(s.until, case when s.waits_for is not null then timestamptz 'infinity' end,
      clock_timestamp() + make_interval(secs => nullif(y.most, 0))) end)
    from rota.step s where s.job_id = y.id and s.scheduled_for = y.tick and s.ended_at is null and y.waits ? s.step_name)), 'infinity') as at
  from unnest(%s::uuid[], %s::timestamptz[], %s::jsonb[], %s::float8[]) y(id, tick, waits, most)
),
dormant as (
  update rota.step s set signals = null from x
  where s.job_id = x.id and s.scheduled_for = x.tick and s.ended_at is null and s.signals is not null and not x.waits ? s.step_name
),
asleep as (
  update rota.run r set state = 'sleeping', waits_for = case when x.at is null then 'signal' else 'time' end,
    retry_at = x.at, ready_at = x.at, due_at = coalesce(x.at, r.due_at), expires_at = null, attempt = 0, losses = 0,
    limit_group = case when strpos(r.limit_group, '["{JOB}') > 0 then r.limit_group end
  from x where {SAME_RUN} and r.state = 'retrying' returning r.part, r.queue, x.at
)
select {naming(repr(RUNS), "(case when count(*) = 1 then min(part) end)", "queue", "min(at)")} from asleep
where at < clock_timestamp() + interval '{MAX_PAUSE} s' group by queue, at > clock_timestamp()
"""


def waking(runs: str) -> str:
    """SQL that wakes the sleeping ones among some runs. `runs` is a FROM clause with their `job_id` and `scheduled_for`."""
    return f"""
with woken as (
  update rota.run r set waits_for = 'time', retry_at = x.at, ready_at = x.at, due_at = x.at
  from (select job_id as id, scheduled_for as tick, (select clock_timestamp()) as at from {runs}) x
  where {SAME_RUN} and {ASLEEP} and (r.retry_at > x.at) is not false returning r.queue, x.at
)
select {naming_at_commit(RUNS, "queue", "min(at)")} from woken group by queue
"""


_OVER = f"s.ended_at is null and s.signals is not null and {_CALL_IS_OVER}"
WAKE_CALLERS = waking(
    f"unnest(%s::uuid[]) c(id), lateral (select * from rota.step s where s.call_id = c.id and {_OVER} offset 0) s"
)
CALLS_OF, CALLERS = (
    f"""select s.call_id::text, s.job_id::text, {tick("s.scheduled_for")}, coalesce(s.call_of, s.step_name), s.ended_at is null
    from unnest(%s::uuid[]) x(id) cross join lateral (
      select * from rota.step s where s.{column} = x.id and s.call_id is not null order by scheduled_for, number) s"""
    for column in ("job_id", "call_id")
)

STEPS = f"select {', '.join(_AS_TEXT.get(name, name) for name in Step._fields)} from rota.step where {_OF_RUN}"
NEWER_WORKERS = f"""
select stats from rota.member where kind = 'worker' and state = 'live' and id > (select owner from rota.run where {_OF_RUN})
  and started_at <= (select max(begun_at) from rota.step where {_OF_RUN})
"""
LOCK_ATTEMPT = f"""
select {tick("clock_timestamp()")} from (
  select from rota.run where {_OF_RUN} and fence = %(fence)s and state = 'running' for no key update offset 0) r
"""
WRITE_WAIT = f"""
with renewed as (
  update rota.run set attempt = 1, losses = 0, expires_at = null, due_at = case when %(renews)s then clock_timestamp() else due_at end
  where {_OF_RUN} and %(ended)s and (attempt <> 1 or losses > 0 or expires_at is not null or %(renews)s)
)
insert into rota.step (job_id, scheduled_for, {", ".join(Step._fields)})
values (%(id)s, %(tick)s, {", ".join(f"%({name})s" for name in Step._fields)})
on conflict (job_id, scheduled_for, step_name) do update
set {", ".join(f"{name} = excluded.{name}" for name in Step._fields[1:])}
"""
ADD_WAITS = f"""
insert into rota.step (job_id, scheduled_for, {", ".join(Step._fields)})
select %(id)s::uuid, %(tick)s::timestamptz, {", ".join(Step._fields)} from jsonb_populate_recordset(null::rota.step, %(rows)s)
"""
CLEAR_EXPIRY = f"update rota.run set expires_at = null where {_OF_RUN}"
_UNREAD = _OPEN_SIGNAL.format("%(id)s", "%(tick)s")
_SENT_TO = "g.job_id = %(id)s and coalesce(g.scheduled_for = %(tick)s, true)"
# Only the index `signal_next` has this order, so the planner takes it whatever its statistics say.
_OLDEST = f"""lateral (
  select signal_name, sent_at, key from rota.signal g where {_UNREAD} and signal_name = x.name
  order by taken_by, signal_name, sent_at, key limit {{}}) g"""
FIRST_SIGNALS = f"""
select signal_name, {tick("g.sent_at")} from unnest(%(names)s::text[], %(most)s::int[]) x(name, most), {_OLDEST.format("x.most")}
order by g.sent_at, key
"""
HAS_SIGNALS = f"select true from rota.signal g where {_SENT_TO} limit 1"
MOVE_SIGNALS = f"""
with copied as (
  insert into rota.signal (job_id, key, signal_name, value, sent_at, sent_by, taken_by)
  select %(to)s, key, signal_name, value, sent_at, sent_by, '{EARLIER}' from rota.signal g
  where {_SENT_TO} and taken_by is not null order by sent_at desc limit {KEPT_KEYS} on conflict do nothing
)
update rota.signal g set job_id = %(to)s, scheduled_for = null
where {_UNREAD} and not exists (select from rota.signal o where o.job_id = %(to)s and o.key = g.key)
"""
TAKE_SIGNAL = f"""
update rota.signal set taken_by = %(step_name)s where job_id = %(id)s and key = (
  select key from unnest(%(signals)s::text[]) x(name), {_OLDEST.format(1)}
  where (sent_at <= %(until)s) is not false order by sent_at, key limit 1)
returning signal_name, value::text, json_order
"""
REQUESTS_OF = f"""
select s.job_id::text, {tick("s.scheduled_for")}, s.step_name, {tick("s.begun_at")}, {tick("s.until")},
  s.ended_at is null and s.signals is not null, s.checkpoint, g.value::text
from unnest(%s::uuid[], %s::timestamptz[]) with ordinality x(id, tick, n)
join rota.step s on s.job_id = x.id and s.scheduled_for = x.tick and s.call_of is null and s.checkpoint is not null
left join rota.signal g on {_OPEN_SIGNAL.format("s.job_id", "s.scheduled_for")}
  and g.signal_name = s.step_name and (g.sent_at <= s.until) is not false and s.ended_at is null
order by x.n, s.number, g.sent_at, g.key
"""
_TAKEN = "job_id = %(id)s and coalesce(scheduled_for = %(tick)s, true) and taken_by = any(%(names)s)"
FORGET_STEPS = f"""
with gone as (delete from rota.step where {_OF_RUN} and step_name = any(%(names)s)),
back as (update rota.signal set taken_by = null where {_TAKEN} and (%(all)s or start is not null))
delete from rota.signal where {_TAKEN} and not %(all)s and start is null
"""


def _latest(table: str, names: str, large: str, where: str, order: str) -> str:
    size = f"octet_length({large}::text)"
    special = _AS_TEXT | {large: f"case when {size} <= {SHOWN_BYTES} then {large}::text end", "bytes": size}
    rows = f"select * from rota.{table} where job_id = %(id)s {where} order by ({order}) desc limit {SHOWN} offset %(skip)s"
    return f"select {', '.join(special.get(name, name) for name in names.split())} from ({rows}) x order by ({order})"


_OF_TICKS = "scheduled_for = any(%(ticks)s::timestamptz[])"
LATEST_STEPS = _latest(
    "step", STEP_COLUMNS, "result", f"and {_OF_TICKS}", "ended_at is null, scheduled_for, number, step_name"
)
LATEST_SIGNALS = _latest(
    "signal", f"{SIGNAL_COLUMNS} json_order", "value", f"and (scheduled_for is null or {_OF_TICKS})", "sent_at, key"
)

_KEPT = """coalesce((select true from rota.run r where r.job_id = k.job_id and {0} limit 1),
    (select true from rota.dead r where r.job_id = k.job_id and {0} limit 1),
    (select true from rota.history r where r.job_id = k.job_id and {0} limit 1), {1})"""
HAS_RUN = _KEPT.format("r.scheduled_for = k.scheduled_for", "false")
# If the run of an old step or signal still exists, the row is checked again after a day.
FORGET = [
    f"""
with old as materialized (
  select ctid as place, {kept} as kept from rota.{table} k
  where checked_at < (select clock_timestamp() - make_interval(secs => %(keep)s)) order by checked_at limit {AT_ONCE} for update of k skip locked
),
kept as (
  update rota.{table} set checked_at = clock_timestamp() - make_interval(secs => %(keep)s) + interval '1 day'
  where ctid = any(array(select place from old where kept))
),
gone as (delete from rota.{table} where ctid = any(array(select place from old where not kept)))
select count(*) from old
"""
    for table, kept in {
        "step": HAS_RUN,
        "signal": _KEPT.format(
            "coalesce(r.scheduled_for = k.scheduled_for, true)",
            "k.scheduled_for is null and (select true from rota.job j where j.id = k.job_id) is true",
        ),
    }.items()
]


def _run(key: RunKey) -> dict[str, str]:
    return {"id": key.job_id, "tick": key.scheduled_for}


def fall_asleep(ends: Sequence[End]) -> Queries[None]:
    """Puts runs to sleep. The same transaction must just have ended their attempts (RETURN in runs/begin_and_end.py)."""
    ids, ticks = zip(*(end.key for end in ends), strict=True)
    waits = [Jsonb(json.loads(str(end.sleeps))) for end in ends]
    yield Query(FALL_ASLEEP, [list(ids), list(ticks), waits, [float(end.seconds) for end in ends]])


def steps_of(key: RunKey, name: str | None = None) -> Queries[list[Step]]:
    rows = yield Query(STEPS if name is None else f"{STEPS} and step_name = %(name)s", {**_run(key), "name": name})
    return list(map(Step._make, rows))


def requests_of(runs: Sequence[RunKey]) -> Queries[list[tuple[Any, ...]]]:
    rows = yield Query(REQUESTS_OF, [text_array(each) for each in zip(*runs, strict=True)])
    return [(RunKey(job_id, at), *rest) for job_id, at, *rest in rows]


def newer_workers(key: RunKey) -> Queries[list[Mapping[str, Any]]]:
    return [stats for (stats,) in (yield Query(NEWER_WORKERS, _run(key)))]


def lock_attempt(key: RunKey, fence: int) -> Queries[str | None]:
    return first_value(LOCK_ATTEMPT, {**_run(key), "fence": fence})


def write_wait(key: RunKey, step: Step, *, renews: bool) -> Queries[None]:
    ended = step.ended_at is not None and not step.is_timer
    yield Query(WRITE_WAIT, {**_run(key), **step._asdict(), "ended": ended, "renews": renews})


def add_waits(key: RunKey, steps: Sequence[Step]) -> Queries[None]:
    yield Query(ADD_WAITS, {**_run(key), "rows": Jsonb([step._asdict() for step in steps])})


def calls_of(parents: Sequence[str]) -> Queries[list[ChildCall]]:
    return _calls(CALLS_OF, parents)


def callers(ids: Sequence[str]) -> Queries[list[ChildCall]]:
    return _calls(CALLERS, ids)


def _calls(statement: str, ids: Sequence[str]) -> Queries[list[ChildCall]]:
    rows = (yield Query(statement, [text_array(ids)])) if ids else []
    return [ChildCall(call_id, RunKey(job_id, at), *rest) for call_id, job_id, at, *rest in rows]


def wake_callers(ids: Sequence[str]) -> Queries[None]:
    yield Query(WAKE_CALLERS, [text_array(ids)])


def clear_expiry(key: RunKey) -> Queries[None]:
    yield Query(CLEAR_EXPIRY, _run(key))


def first_signals(key: RunKey, most: Mapping[str, int]) -> Queries[list[tuple[str, str]]]:
    return list((yield Query(FIRST_SIGNALS, {**_run(key), "names": [*most], "most": [*most.values()]})))


def has_signals(key: RunKey) -> Queries[bool]:
    return bool((yield Query(HAS_SIGNALS, _run(key))))


def move_signals(key: RunKey, successor: str) -> Queries[None]:
    yield Query(MOVE_SIGNALS, {**_run(key), "to": successor})


def take_signal(key: RunKey, wait: Step) -> Queries[tuple[str, str] | None]:
    rows = yield Query(TAKE_SIGNAL, {**_run(key), **wait._asdict()})
    return next(((name, str(text_in_order(value, order))) for name, value, order in rows), None)


def add_signal(job_id: str, tick: str | None, signal: NewSignal) -> Queries[Verdict]:
    add = "select rota.store_signal(%s::uuid, %s::timestamptz, %s, %s::jsonb, %s, %s, %s, %s, %s)"
    return first_value(add, [job_id, tick, *signal, order_of(signal.value)])


def latest_steps(job_id: str, ticks: Sequence[str], skip: int = 0) -> Queries[tuple[list[Row], list[Row]]]:
    which = {"id": job_id, "ticks": list(ticks), "skip": skip}
    steps = [dict(zip(STEP_COLUMNS.split(), row, strict=True)) for row in (yield Query(LATEST_STEPS, which))]
    signals = []
    for *row, order in (yield Query(LATEST_SIGNALS, which)):
        signal = dict(zip(SIGNAL_COLUMNS.split(), row, strict=True))
        signals.append(signal | {"value": text_in_order(signal["value"], order)})
    return steps, signals


def forget_steps(key: RunKey, names: Sequence[str], *, give_back: bool) -> Queries[None]:
    yield Query(FORGET_STEPS, {**_run(key), "names": list(names), "all": give_back})


@transaction(use_indexes=True)
def forget(keep: float) -> Queries[bool]:
    """Deletes a batch of the steps and signals whose history is gone. Returns whether more may be left."""
    more = False
    for statement in FORGET:
        more |= (yield Query(statement, {"keep": keep}))[0][0] == AT_ONCE
    return more
