"""Statements of workers: begin runs, store how attempts ended, and compare the worker's runs with the store.

A run begins only with its current dispatch number, and the attempt's later writes have to show its fence. A worker
reports an outcome, a checkpoint, a step or progress as an `End`.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Sequence
from functools import partial
from operator import attrgetter
from typing import Any

from rota.sched.base.durations import duration_text
from rota.sched.base.errors import Superseded
from rota.sched.base.ids import RunKey
from rota.sched.base.sizes import FEW
from rota.sched.model.attempts import CUT_OFF, KEPT, TOGETHER, Begins, Begun, End, Standing
from rota.sched.model.limits import JOB
from rota.sched.model.limits.rates_at_start import MOMENT
from rota.sched.model.run import pause_without_handler, unknown_to_worker
from rota.sched.model.start_rules import CHECKED_AGAIN
from rota.sched.model.states import SUSPECT_LOSSES, is_idle
from rota.sched.store.common.needs.graph import cancel_children
from rota.sched.store.postgres.ends import to_dead, to_history
from rota.sched.store.postgres.fragments.arrays import array, quoted, quoted_or_null, sparse, text_array
from rota.sched.store.postgres.fragments.clauses import DURABLE, LIVE_NODE
from rota.sched.store.postgres.fragments.columns import (
    DEATH,
    EXPIRED,
    columns,
    deaths,
    is_large,
    tick,
    whole_policy,
    with_error,
)
from rota.sched.store.postgres.fragments.conditions import FREE, IDLE, PENDING, SAME_RUN, same_run
from rota.sched.store.postgres.fragments.gates import covers, only_alone
from rota.sched.store.postgres.fragments.notify import SLOT_NOTE, WAKE_CHANNEL
from rota.sched.store.postgres.jobs.on_conflict import IS_STOPPED, drop_stopped
from rota.sched.store.postgres.json_order import job_texts_in_order, order_of, text_in_order
from rota.sched.store.postgres.limits.held import IS_NOTED, IS_PAUSED, hold_paused
from rota.sched.store.postgres.limits.rates import NUMBERS, count_starts
from rota.sched.store.postgres.steps.steps import KEEP_STEP, fall_asleep
from rota.sched.store.transaction import Queries, Query, Transaction, transaction
lazy from rota.sched.store.postgres.base import Base

_KEY = f"r.job_id::text, {tick('r.scheduled_for')}"
_REFS = "unnest(%(ids)s::uuid[], %(ticks)s::timestamptz[], %(dispatches)s::bigint[])"

_COPY = """case when num_nonnulls(r.lineage, r.backfill, r.checkpoint) > 0 then (
  select array[c.value::text, c.json_order] from rota.run_checkpoint c where c.job_id = r.job_id and c.scheduled_for = r.scheduled_for) end"""
"""The copy of a run's checkpoint, with the order of its keys. It outlasts a redrive."""
_HAS = """case when num_nonnulls(r.errors, r.lineage, r.backfill) > 0
  then (select 1 from rota.{} s where s.job_id = r.job_id and s.scheduled_for = r.scheduled_for limit 1) end is not null"""
_FAILURES = "jsonb_path_query_array(r.errors, '$[*] ? (!exists(@.interruption))')"
_BEGUN = {
    "fence": "r.fence",
    "handler": "r.handler",
    "args": "r.args::text",
    "tenant": "r.tenant",
    "attempt": "r.attempt",
    "losses": "r.losses",
    "failures": f"""case when jsonb_array_length(r.errors) >= {KEPT} then {KEPT}
      else coalesce(jsonb_array_length({_FAILURES}), 0) end""",
    "schedule_lag": "date_part('epoch', r.claimed_at - r.due_at)",
    "queue_lag": "date_part('epoch', r.begun_at - r.claimed_at)",
    "policy": f"({whole_policy('r')})::text",
    "checkpoint": "r.checkpoint::text",
    "catchup": "r.catchup",
    "missed": "r.missed",
    "blocked": """coalesce(r.errors @> '[{"type": "LoopBlocked"}]', false)""",
    "limited": "r.limit_group is not null",
    "unknown_at": "r.errors -> -1 ->> 'unknown_at'",
    "returned": "r.errors is not null or r.backfill is not null",
    "paced": "%(counted)s",
    "order_key": "r.order_key",
    "cut_off": f"coalesce(r.errors -> -1 ->> 'type' in {CUT_OFF}, false)",
    "redrives": "case jsonb_typeof(r.lineage) when 'array' then jsonb_array_length(r.lineage) else 0 end",
    "has_steps": _HAS.format("step"),
    "has_stream": _HAS.format("stream"),
    "together": f"coalesce(({_FAILURES} -> -1) ? '{TOGETHER}', false)",
}
"""The SQL for each field of `Begun` after its key."""

_MAY_BEGIN = f"""{SAME_RUN} and r.dispatch = x.dispatch
    and (r.state = 'waiting' or (r.state = 'retrying' and r.retry_at <= clock_timestamp()))
    and (r.expires_at is null or r.expires_at > clock_timestamp())
    and (%(handlers)s::text[] is null or r.handler = any(%(handlers)s))
    and (num_nonnulls({columns(CHECKED_AGAIN, "r")}) = 0 or not ({IS_STOPPED} or {IS_NOTED} or {IS_PAUSED}))
    and {FREE}"""
_PACED = "(r.paced and r.limit_group is not null)"
_SUSPECT = f"(r.losses >= {SUSPECT_LOSSES} and not %(suspects)s)"
_LARGE = f"(not %(few)s and {is_large('r.args')})"

# Begins runs, except three kinds, which LEFT_OUT then finds:
# - suspects, whose workers have died several times, unless `suspects` is set;
# - runs with large arguments, unless the batch is small (`few`);
# - runs with a rate or hours, unless their starts were already checked and recorded (`counted`).
BEGIN = f"""
with {LIVE_NODE},
took as (
  update rota.run r set state = 'running', owner = me.id, fence = nextval('rota.number'), attempt = r.attempt + 1,
    begun_at = clock_timestamp(), retry_at = null, ready_at = null, unknown_since = null
  from me cross join {_REFS} with ordinality x(id, tick, dispatch, n)
  where {_MAY_BEGIN} and (%(counted)s or not {_PACED}) and not {_SUSPECT} and not {_LARGE}
  returning x.n, {", ".join(_BEGUN[name] for name in Begun._fields[1:])}, {_COPY}, r.json_order
)
select me.id, took.* from me left join took on true
"""
LEFT_OUT = f"""
select x.n, r.limit_group, r.handler, {_SUSPECT}, {_LARGE}, case when {_PACED} then {NUMBERS} end
from {_REFS} with ordinality x(id, tick, dispatch, n), rota.run r
where {_MAY_BEGIN} and ({_PACED} or {_SUSPECT} or {_LARGE}) order by r.due_at
"""

GIVE_BACK = f"""
update rota.run r set ready_at = clock_timestamp(), dispatch = null from {_REFS} with ordinality x(id, tick, dispatch, n)
where {SAME_RUN} and r.dispatch = x.dispatch and r.{IDLE} and {FREE} returning x.n, pg_notify('{WAKE_CHANNEL}', '')::text
"""

STANDINGS = f"""
select {_KEY}, r.state, r.dispatch, left(r.handler, 101), r.fence, r.owner, r.cancel_requested,
  coalesce(case r.state
    when 'retrying' then extract(epoch from r.retry_at - clock_timestamp())
    when 'running' then extract(epoch from m.beat_at - clock_timestamp()) + m.lease_s end, 0)::float8,
  coalesce(r.expires_at <= clock_timestamp() and r.{PENDING}, false)
from unnest(%(ids)s::uuid[], %(ticks)s::timestamptz[]) x(id, tick)
join rota.run r on {SAME_RUN}
left join rota.member m on m.id = r.owner
"""

EXPIRE = f"""
with gone as (
  delete from rota.run r using unnest(%(ids)s::uuid[], %(ticks)s::timestamptz[]) x(id, tick)
  where {SAME_RUN} and r.{PENDING} and r.expires_at <= clock_timestamp() and {FREE} returning r.*
)
{to_history("gone", "'expired'", EXPIRED)} returning 1
"""

# Handles runs whose handler the worker lacks. The first such worker stores the time in `unknown_since`, and the run
# fails for good `after` seconds later. That period restarts when any worker announces the handler. Meanwhile, a run
# with limits gives up its slot and its message, like a retry.
UNKNOWN = f"""
with x as materialized (
  select r.job_id as id, r.scheduled_for as tick,
    case when not {only_alone("r.limit_group")}
      then greatest(clock_timestamp() + make_interval(secs => %(pause)s), r.retry_at) end as again,
    r.unknown_since is not null and greatest(r.unknown_since, (select max(h.seen_at) from rota.handler h where h.name = r.handler))
      < clock_timestamp() - make_interval(secs => %(after)s) as dies
  from {_REFS} m(id, tick, dispatch)
  join rota.run r on {same_run("m")} and r.dispatch = m.dispatch
  where r.{IDLE}
  for update of r skip locked
),
marked as (
  update rota.run r set unknown_since = coalesce(r.unknown_since, clock_timestamp()),
    state = case when x.again is null then r.state else 'retrying' end, dispatch = case when x.again is null then r.dispatch end,
    retry_at = coalesce(x.again, r.retry_at), ready_at = coalesce(x.again, r.ready_at)
  from x where {SAME_RUN} and not x.dies and (r.unknown_since is null or x.again is not null)
),
gone as (
  delete from rota.run r using x where {SAME_RUN} and x.dies
  returning r.*, 'unknown handler: no worker of queue ' || r.queue || ' has had handler ' || left(r.handler, 101) || ' for '
    || %(after_text)s as reason
),
died as ({to_dead("gone", "reason")})
select {DEATH}, null from gone
union all select id::text, {tick("tick")}, null, pg_notify('{WAKE_CHANNEL}', '{SLOT_NOTE}')::text from x where again is not null and not dies
"""
"""Returns the runs that have died, with the reason, and those that have given up their message, without one."""

# The statements for ends. Each is fenced: it changes only runs that are running under the given fences. It returns
# their positions in the batch, and the limit groups of the runs that have given up their slot. `free` is the condition
# that skips locked runs, or nothing.


def _finish(free: str) -> str:
    reason = "case when outcome = 'cancelled' then coalesce(cancel_reason, reason) else reason end"
    errors = with_error("errors", "error")
    return f"""
with gone as (
  delete from rota.run r
  using unnest(%(ids)s::uuid[], %(ticks)s::timestamptz[], %(fences)s::bigint[], %(kinds)s::text[],
    %(reasons)s::text[], %(results)s::jsonb[], %(errors)s::jsonb[], %(orders)s::text[])
    with ordinality x(id, tick, xfence, outcome, reason, result, error, result_order, n)
  where {free}{SAME_RUN} and r.fence = x.xfence and r.state = 'running'
  returning r.*, x.outcome, x.reason, x.result, x.error, x.result_order, x.n
),
past as ({to_history("gone where outcome <> 'dead'", "outcome", reason, errors=errors, result="result", result_order="result_order")}),
died as ({to_dead("gone where outcome = 'dead'", "coalesce(reason, 'failed')", errors=errors)})
select n, limit_group from gone where {DURABLE}
"""


# Ends attempts after which the run continues: a retry, a snooze or a release. If the worker asks for a new message
# (`redispatch`), a limit applies, or the queue is paused, the run's message becomes invalid, and a scheduler publishes a
# new one at `ready_at`.
def _return(free: str) -> str:
    return f"""
update rota.run r set dispatch = case when not x.again then r.dispatch end,
  state = case x.kind when 'release' then 'waiting' else 'retrying' end, owner = null, fence = null,
  attempt = r.attempt - case x.kind when 'retry' then 0 else 1 end,
  errors = {with_error("r.errors", "x.error")},
  retry_at = case when x.kind <> 'release' then clock_timestamp() + make_interval(secs => x.seconds) end,
  ready_at = case when x.again then clock_timestamp() + make_interval(secs => x.seconds) end
from (
  select y.*, y.redispatch or (
    select r.queue = any(array(select name from rota.queue where paused)) or exists (select from rota.limits l where {covers("r")})
    from rota.run r where {same_run("y")}) is true as again
  from unnest(%(ids)s::uuid[], %(ticks)s::timestamptz[], %(fences)s::bigint[], %(kinds)s::text[], %(errors)s::jsonb[],
    %(seconds)s::float8[], %(redispatch)s::boolean[]) with ordinality y(id, tick, xfence, kind, error, seconds, redispatch, n)) x
where {free}{SAME_RUN} and r.fence = x.xfence and r.state = 'running'
  and not r.cancel_requested
returning x.n, r.limit_group
"""


def _keep(free: str) -> str:
    """Stores checkpoints, each with a copy that outlasts the run's row. A new one shows progress, so it resets the lost workers."""
    return f"""
with kept as (
  update rota.run r set checkpoint = x.value, losses = case when r.checkpoint = x.value then r.losses else 0 end
  from {_REPORTS} where {free}{SAME_RUN} and r.fence = x.xfence and r.state = 'running' and {DURABLE} returning x.*
),
copied as (
  insert into rota.run_checkpoint (job_id, scheduled_for, value, json_order) select id, tick, value, json_order from kept
  on conflict (job_id, scheduled_for) do update set value = excluded.value, json_order = excluded.json_order
)
select n, null from kept
"""


_REPORTS = """unnest(%(ids)s::uuid[], %(ticks)s::timestamptz[], %(fences)s::bigint[], %(results)s::jsonb[], %(orders)s::text[])
  with ordinality x(id, tick, xfence, value, json_order, n)"""
REPORT = f"""
with valid as (select x.* from {_REPORTS} join rota.run r on {SAME_RUN} and r.fence = x.xfence and r.state = 'running'),
kept as (
  insert into rota.run_progress (fence, job_id, report)
  select distinct on (xfence) xfence, id, value || jsonb_build_object('at', {tick("clock_timestamp()")}) from valid
  on conflict (fence) do update set report = excluded.report
)
select n, null from valid
"""
HOLDS = "select 1 from rota.run where job_id = %s and scheduled_for = %s and fence = %s and state = 'running'"

FINISH, RETURN, KEEP = (statement(f"{FREE} and ") for statement in (_finish, _return, _keep))
_WAITING = {FINISH: _finish(""), RETURN: _return(""), KEEP: _keep(""), REPORT: REPORT, KEEP_STEP: KEEP_STEP}
"""The same statements without the condition `FREE`, which skips locked runs, for ends that have to wait for the lock.

They are separate texts, because with a parameter each `ctx.transaction()` would pay for the planning of `FREE`.
"""

COMPLETE = f"""
with gone as (
  delete from rota.run where job_id = %s and scheduled_for = %s and fence = %s and state = 'running' returning *
),
past as ({to_history("gone", "'succeeded'", "null", result="%s::jsonb", result_order="%s")})
select 1, limit_group from gone where {DURABLE}
"""
"""FINISH for the single run of a `ctx.transaction()`.

That transaction has the user's planner settings, under which Postgres would plan FINISH again for each call.
"""

UNDO_LOSS = f"""
update rota.run r set losses = r.losses - 1
from unnest(%(ids)s::uuid[], %(ticks)s::timestamptz[], %(fences)s::bigint[]) x(id, tick, xfence)
where {SAME_RUN} and r.losses > 0 and r.fence is distinct from x.xfence
"""

_STATEMENTS = {
    **dict.fromkeys(("succeeded", "dead", "cancelled"), FINISH),
    **dict.fromkeys(("retry", "snooze", "release"), RETURN),
    "checkpoint": KEEP,
    "step": KEEP_STEP,
    "progress": REPORT,
    "undo_loss": UNDO_LOSS,
}
"""The statement for each kind of end.

`undo_loss` reports that a worker which was declared dead had not crashed, so its loss does not count against the run.
"""

OWNED = f"""
select {_KEY}, r.fence, r.attempt, r.cancel_requested
from rota.run r, unnest(%(ids)s::uuid[], %(ticks)s::timestamptz[]) x(id, tick)
where {SAME_RUN} and r.owner = %(node)s and r.state = 'running'
"""


@transaction(use_indexes=True, generic=True, single=True)
def begin(  # noqa: PLR0913 - as the protocol says
    store: Base,
    node: int,
    refs: Sequence[tuple[RunKey, int]],
    handlers: Collection[str] | None = None,
    unknown_after: float = 3600.0,
    *,
    suspects: bool = True,
) -> Queries[Begins]:
    refs = sorted(refs)
    params = {"node": node, "handlers": None if handlers is None else quoted(handlers), "suspects": suspects}
    params["few"] = len(refs) <= FEW
    begun = yield from _begin(refs, params, counted=False)
    if len(begun) == len(refs):
        return Begins(begun, {})
    refs, early = _without(refs, {run.key for run in begun}), {}
    paced = []
    for n, gates, handler, suspect, large, numbers in (yield Query(LEFT_OUT, params | _refs(refs))):
        if suspect or large:
            early[refs[n - 1][0]] = Standing("waiting", refs[n - 1][1], handler, suspect=suspect, large=not suspect)
        else:
            paced.append((n, gates, handler, numbers))
    if paced:
        waits = yield from count_starts(store, {row[0]: row[1:] for row in paced})
        for n, _, handler, _ in (row for row in paced if row[0] in waits):
            key, dispatch = refs[n - 1]
            early[key] = Standing("waiting", dispatch, handler, seconds=waits[n], early=True)
        if back := [refs[n - 1] for n, seconds in waits.items() if seconds > MOMENT]:
            for n, _ in (yield Query(GIVE_BACK, _refs(back))):
                early[back[n - 1][0]] = Standing("waiting", None, early[back[n - 1][0]].handler)
        begun += yield from _begin(sorted(refs[n - 1] for n, *_ in paced if n not in waits), params, counted=True)
    refs = _without(refs, {*early, *(run.key for run in begun)})
    begins = (yield from _refuse(begun, refs, handlers, unknown_after)) if refs else Begins(begun, {})
    return begins._replace(refused={**begins.refused, **early})


def _begin(refs: Sequence[tuple[RunKey, int]], params: dict[str, Any], *, counted: bool) -> Queries[list[Begun]]:
    rows = yield Query(BEGIN, {**params, **_refs(refs), "counted": counted})
    if not rows:
        raise Superseded(f"worker {params['node']} was declared dead and cannot begin runs")
    begun = []
    for row in rows:
        if row[1] is not None:
            run = Begun._make((refs[row[1] - 1][0], *row[2:-2]))
            if kept := row[-2]:
                run = run._replace(checkpoint=text_in_order(run.checkpoint or kept[0], kept[1]))
            if order := row[-1]:
                args, policy = job_texts_in_order(run.args, run.policy, order)
                run = run._replace(args=args, policy=policy)
            begun.append(run)
    return begun


def _without(refs: Iterable[tuple[RunKey, int]], keys: Collection[RunKey]) -> list[tuple[RunKey, int]]:
    return [ref for ref in refs if ref[0] not in keys]


def settle(store: Base, ends: Sequence[End]) -> Transaction[dict[RunKey, Standing]]:
    """Stores ends.

    Uses a transaction block only if a run goes to sleep or is cancelled, because that takes several statements under one lock.
    """
    single = not any(end.sleeps or end.kind == "cancelled" for end in ends)
    return Transaction("settle", partial(_settle_any, store, ends), use_indexes=True, generic=True, single=single)


def _settle_any(store: Base, ends: Sequence[End]) -> Queries[dict[RunKey, Standing]]:
    if len(ends) == 1 and (end := ends[0]).waits and end.kind == "succeeded" and end.error is None:
        rows = yield Query(COMPLETE, (*end.key, end.fence, end.result, order_of(end.result)))
        yield from _notify(rows)
        return {} if rows else (yield from _standings([end.key]))[0]
    dropped: list[RunKey] = []
    refused = yield from _settle(ends, dropped)
    cancelled = {key.job_id for key in dropped} | {end.key.job_id for end in ends if end.kind == "cancelled"}
    yield from cancel_children(store, cancelled)
    return refused


def holds(key: RunKey, fence: int) -> Queries[bool]:
    return bool((yield Query(HOLDS, (*key, fence))))


@transaction(use_indexes=True, generic=True, single=True, again=True)
def compare(
    node: int,
    executing: Collection[tuple[RunKey, int]],
    doubtful: Collection[RunKey] = (),
    progress: Sequence[End] = (),
) -> Queries[set[tuple[RunKey, int]]]:
    keys = sorted({*doubtful, *(key for key, _ in executing)})
    rows = yield Query(OWNED, {"node": node, **_keys(keys)})
    owned = {(RunKey(job_id, at), fence): rest for job_id, at, fence, *rest in rows}
    yield from _settle([*(unknown_to_worker(*run, *owned[run]) for run in owned if run not in executing), *progress])
    return {run for run, (_, cancel) in owned.items() if cancel and run in executing}


def _refuse(
    begun: list[Begun], refs: list[tuple[RunKey, int]], handlers: Collection[str] | None, unknown_after: float
) -> Queries[Begins]:
    """Finds the current state of runs that did not begin, and ends those that never will."""
    refused, late = yield from _standings([key for key, _ in refs])
    expired = (yield Query(EXPIRE, _keys(late))) if late else []
    refused |= dict.fromkeys(late, Standing(None))
    idle = [key.job_id for key, run in refused.items() if is_idle(run.state)]
    refused |= {key: Standing(None) for key in (yield from drop_stopped(idle)) if key in refused}
    due = [
        key
        for key, number in refs
        if (run := refused[key]).dispatch == number and is_idle(run.state) and run.seconds <= 0
    ]
    refused |= dict.fromkeys((yield from hold_paused(due)), Standing("held"))
    refused |= {
        key: refused[key]._replace(locked=True) for key, dispatch in refs if _could_begin(refused[key], dispatch)
    }
    unknown = [ref for ref in refs if handlers is not None and _is_unknown(refused[ref[0]], handlers)]
    pause = pause_without_handler(unknown_after)
    rows = (
        (
            yield Query(
                UNKNOWN,
                {**_refs(unknown), "after": unknown_after, "after_text": duration_text(unknown_after), "pause": pause},
            )
        )
        if unknown
        else []
    )
    died = deaths(row[:3] for row in rows if row[2])
    deferred = [RunKey(job_id, at) for job_id, at, reason, _ in rows if not reason]
    refused |= {key: refused[key]._replace(state="retrying", dispatch=None, locked=False) for key in deferred}
    refused |= {key: refused[key]._replace(seconds=max(pause, refused[key].seconds)) for key, _ in unknown}
    refused |= {death.key: Standing(None) for death in died}
    return Begins(begun, refused, len(expired), died)


def _could_begin(run: Standing, dispatch: int) -> bool:
    return run.state == "waiting" and run.dispatch == dispatch


def _could_end(run: Standing, end: End) -> bool:
    stopped = run.cancel_requested and _STATEMENTS.get(end.kind) is RETURN
    return run.state == "running" and run.fence == end.fence and not stopped and end.kind != "step"


def _is_unknown(run: Standing, handlers: Collection[str]) -> bool:
    return is_idle(run.state) and run.handler not in handlers


def _settle(ends: Iterable[End], dropped: list[RunKey] | None = None) -> Queries[dict[RunKey, Standing]]:
    """dropped: receives the runs that have ended instead of going on, because they were cancelled or replaced meanwhile."""
    dropped = [] if dropped is None else dropped
    batches: defaultdict[str, list[End]] = defaultdict(list)
    for end in sorted(ends, key=attrgetter("key")):  # the order in which rows are locked
        batches[_STATEMENTS[end.kind]].append(end)
    if undone := batches.pop(UNDO_LOSS, None):
        yield Query(UNDO_LOSS, _ends(undone))
    missing: dict[RunKey, End] = {}
    # FINISH comes last. Each statement commits on its own, and a deadlock repeats them all. A repeated FINISH would no
    # longer find the runs that it had ended, and would report their ends as refused.
    for statement in sorted(batches, key=lambda each: each is FINISH):
        batch = batches[statement]
        rows = yield Query(_WAITING[statement] if any(end.waits for end in batch) else statement, _ends(batch))
        if len(rows) < len(batch):
            stored = {batch[n - 1].key for n, _ in rows}
            missing |= {end.key: end for end in batch if end.key not in stored}
        if statement is RETURN:
            if sleepers := [batch[n - 1] for n, _ in rows if batch[n - 1].sleeps]:
                yield from fall_asleep(sleepers)
            dropped += yield from drop_stopped([batch[n - 1].key.job_id for n, _ in rows])
        yield from _notify(rows)
    refused = (yield from _standings(sorted(missing)))[0] if missing else {}
    return {key: run._replace(locked=_could_end(run, missing[key])) for key, run in refused.items()}


def _notify(rows: Iterable[tuple[int, str | None]]) -> Queries[None]:
    """Notifies the schedulers if runs with limits have given up their slots."""
    limit_groups = "".join(each or "" for _, each in rows)
    if JOB in limit_groups:  # a schedule may be waiting for the end of this run
        yield Query(f"notify {WAKE_CHANNEL}")
    elif limit_groups:
        yield Query(f"notify {WAKE_CHANNEL}, '{SLOT_NOTE}'")


def _standings(keys: list[RunKey]) -> Queries[tuple[dict[RunKey, Standing], list[RunKey]]]:
    """The current state of runs, and the runs that are too late to begin."""
    rows = yield Query(STANDINGS, _keys(keys))
    found = {RunKey(job_id, at): Standing(*run) for job_id, at, *run, _ in rows}
    late = [RunKey(job_id, at) for job_id, at, *_, too_late in rows if too_late]
    return {key: found.get(key, Standing(None)) for key in keys}, late


def _keys(keys: Collection[RunKey]) -> dict[str, Any]:
    ids, ticks = zip(*keys, strict=True) if keys else ((), ())
    return {"ids": text_array(ids), "ticks": text_array(ticks)}


def _refs(refs: Sequence[tuple[RunKey, int]]) -> dict[str, Any]:
    return {**_keys([key for key, _ in refs]), "dispatches": array([dispatch for _, dispatch in refs])}


def _ends(ends: Sequence[End]) -> dict[str, Any]:
    keys, fences, kinds, reasons, results, errors, seconds, redispatch, *rest = zip(*ends, strict=True)
    *_, numbers, _, outcome_numbers, after_outcomes = rest
    timed = {
        "seconds": seconds,
        "redispatch": redispatch,
        "numbers": numbers,
        "outcome_numbers": outcome_numbers,
        "after_outcomes": after_outcomes,
    }
    return {
        **_keys(keys),
        "fences": array(fences),
        "kinds": text_array(kinds),
        "reasons": quoted_or_null(reasons),
        "results": quoted_or_null(results),
        "orders": sparse([*map(order_of, results)]) if any(results) and kinds[0] not in {"step", "progress"} else None,
        "errors": sparse(errors),
    } | (
        {name: array(each) for name, each in timed.items()} if _STATEMENTS.get(kinds[0]) in (RETURN, KEEP_STEP) else {}
    )
