"""Statements that find dead nodes, and recover the runs that are stuck.

Every scheduler sweeps with each heartbeat. A sweep declares silent nodes dead, returns the runs of dead workers to the
queue, publishes runs again if their message is lost, and ends runs that are too late to begin.

The statements of a sweep commit one by one. Each skips locked rows, and changes a run only if it still has the same
dispatch number or fence, or is still too late. Two schedulers can therefore sweep at the same time. If a scheduler dies
halfway, the next sweep does the rest.

The row `recovery` of `rota.duty` stores the time of the last sweep (`ran_at`), the time of the last scan of the runs
(`looked_at`), and the `claimed_at` from which the next scan reads runs (`low`).
"""

from collections import defaultdict
from collections.abc import Sequence

from rota.sched.model.run import DOUBTS, KILLED_IN_DRAIN, LOST_MESSAGES, STEP_SECONDS
from rota.sched.model.states import DRAINING, lose
from rota.sched.store.common.limits.declarations import unsettled
from rota.sched.store.common.order import sweep_lines
from rota.sched.store.postgres.ends import to_dead, to_history
from rota.sched.store.postgres.fragments.columns import DEATH, EXPIRED, deaths, tick, with_error
from rota.sched.store.postgres.fragments.conditions import ALIVE, IDLE, PENDING, SAME_RUN
from rota.sched.store.postgres.fragments.notify import WAKE_CHANNEL
from rota.sched.store.postgres.jobs.on_conflict import drop_stopped
from rota.sched.store.postgres.limits.limits import REQUEST_RENEWAL
from rota.sched.store.postgres.runs.overtaking import REACHED
from rota.sched.store.transaction import Queries, Query, Rows, transaction
from rota.sched.store.values import Swept
lazy from rota.sched.base.ids import RunKey
lazy from rota.sched.store.postgres.base import Base

PORTION = 5000
"""The most runs that one sweep moves."""

# Every run whose `claimed_at` is before this time has been committed, because the server limits Rota's statements and
# the pauses between them.
_SETTLED = "duty_row.at - interval '5 min'"

# This is one statement, so that no time passes between checking the last sweep and declaring nodes dead. FOR UPDATE
# conflicts with the lock that a node holds on its own row while it claims jobs or begins runs. Such a node is
# skipped, and the next sweep checks it.
TAKE_DUTY = f"""
with duty_row as materialized (
  select d.low, d.ran_at, now.at, abs(extract(epoch from now.at - d.ran_at)) > %(lease)s as paused,
    make_interval(secs => greatest(0, extract(epoch from now.at - d.ran_at) - %(lease)s / 2)) as stall,
    coalesce(abs(extract(epoch from now.at - d.looked_at)) >= %(after)s / 4, true) or exists (
      select from rota.member m where m.state <> 'live' and m.ended_at > d.looked_at - interval '10 s') as scan
  from rota.duty d cross join (select clock_timestamp() as at) now
  where d.name = 'recovery' for update of d skip locked
),
late as materialized (
  select m.id from duty_row join rota.member m on not duty_row.paused and m.state = 'live'
    and m.beat_at + duty_row.stall < duty_row.at - make_interval(secs => greatest(m.lease_s, %(lease)s))
  order by m.id for update of m skip locked
),
dead as (
  update rota.member m set state = 'dead', ended_at = duty_row.at from duty_row, late
  where m.id = late.id and m.beat_at < duty_row.at - make_interval(secs => %(lease)s) returning m.id
),
spared as (
  update rota.member m set beat_at = case when duty_row.paused then duty_row.at else m.beat_at + duty_row.stall end from duty_row
  where (duty_row.paused or duty_row.stall > '0') and m.state = 'live' and m.id not in (select id from late)
    and abs(extract(epoch from duty_row.at - m.beat_at)) > %(lease)s / 2
),
set_back as (
  update rota.duty d set ran_at = greatest(d.ran_at, duty_row.ran_at) from duty_row
  where d.name = 'retention' and duty_row.ran_at > duty_row.at + interval '{STEP_SECONDS} s'
),
took as (
  update rota.duty d set ran_at = duty_row.at, looked_at = case when duty_row.scan then duty_row.at else d.looked_at end,
    low = case when duty_row.scan then least({_SETTLED}, (
      select r.claimed_at from rota.run r
      where r.claimed_at >= case when duty_row.low <= {_SETTLED} then duty_row.low else '-infinity' end and r.claimed_at < {_SETTLED}
        and r.waits_for is null
      order by r.claimed_at limit 1)) else d.low end
  from duty_row where d.name = 'recovery'
)
select duty_row.scan, array(select id from dead order by id), exists (select from rota.order_line) from duty_row
"""
"""Returns whether to scan the runs, the newly dead nodes, and whether an order key is in use.

Returns no row if another scheduler is running this statement.

- If the last sweep was more than a lease ago, nodes may have been unable to send heartbeats. All nodes whose last
  heartbeat is old, or in the future, get a new lease.
- Sweeps are normally less than half a lease apart. The rest of a longer gap is a `stall` of the store, and is added to the old
  heartbeats. It is stored, because another scheduler may sweep before the next heartbeat arrives.
- If the last sweep is in the future, the clock was set back. That time is copied to the row `retention`, so that
  housekeeping notices the change.
- A scan of the runs is due after a node has ended, and every `after / 4` seconds.
- Each scan moves `low` up to the oldest `claimed_at` of a live run, so later scans skip the ended runs before it (ALIVE
  in fragments/conditions.py).
"""

_LAST_ERROR = "r.errors -> -1 ->> 'at'"
_RETURNED = f"""case when {_LAST_ERROR} ~ '^[0-9-]+T[0-9:.]+Z$' and ({_LAST_ERROR}) collate "C" <= {tick("clock_timestamp()")}
      then ({_LAST_ERROR})::timestamptz end"""
"""When a worker has handed a run back (`lost_messages.queued_at`)."""

_DRAINED = f"exists (select from rota.member d where d.id = r.owner and not (d.stats -> '{DRAINING}') ? r.handler)"
"""Whether a run's worker had begun to drain (`Node.has_drained`)."""

# The message of a run is `missing` if a worker should have received it long ago: its queue is empty, or a worker began a run
# that was published `after` seconds later (`sched/model/lost_messages.py`). Runs that a live scheduler may still be
# publishing are skipped. The wait doubles each time (rule 7 in docs/explanation/protocol.md). Otherwise sweeps could
# replace a slow message again and again, each time before it arrives.
#
# This statement only reads. If it also changed the runs, it could combine an old view of the nodes with a new version
# of a run, and take the run from its new owner.
LOST = f"""
with newest as materialized (
  select queue, max({REACHED}) as at from rota.run where state = 'running' and {ALIVE} group by queue
),
alive as materialized (
  select r.job_id, r.scheduled_for, r.dispatch, r.fence, r.losses, r.cancel_requested, case
    when r.state = 'running' then case when w.id is not null then null when {_DRAINED} then 'drained' else 'lost' end
    when r.expires_at <= t.at then 'expire'
    when r.ready_at is not null or not (r.{IDLE}) then null
    when r.dispatch < (select since from rota.broker_in_use) then 'moved'
    when s.state = 'live' and r.dispatch > s.watermark then null
    when r.state = 'waiting' and (s.id is null or r.dispatch > s.watermark) then 'adopt'
    when t.sent < t.at - t.wait and (r.queue = any(%(empty)s::text[]) or exists (
      select from newest n where n.queue = r.queue and n.at > t.sent + make_interval(secs => %(after)s))) then 'missing'
  end as why
  from rota.run r
  left join rota.member w on w.id = r.owner and w.state = 'live'
  left join rota.member s on s.id = r.scheduler
  cross join lateral (
    select clock_timestamp() as at, greatest(coalesce(r.dispatched_at, r.claimed_at), coalesce(r.retry_at, {_RETURNED})) as sent,
      make_interval(secs => %(after)s * (1 << least(r.audits, 10))) as wait) t
  where r.{ALIVE}
  union all
  select job_id, scheduled_for, dispatch, fence, losses, cancel_requested, 'expire' from rota.run
  where waits_for in ('limit', 'pause') and expires_at <= clock_timestamp()
)
select job_id::text, scheduled_for, dispatch, fence, why, losses, cancel_requested
from alive where why is not null order by alive.job_id, scheduled_for limit {PORTION}
"""

AGAIN = "update rota.duty set looked_at = null where name = 'recovery'"


def _locked(refs: str) -> str:
    """Selects the given runs as `x`, except those that another transaction has locked."""
    return f"""
with x as materialized (
  select r.job_id as id, r.scheduled_for as tick from rota.run r, unnest(%(ids)s::uuid[], %(ticks)s::timestamptz[]{refs}
  order by x.id, x.tick for update of r skip locked
)"""


_RUNNING = f", %(fences)s::bigint[]) x(id, tick, fence) where {SAME_RUN} and r.fence = x.fence and r.state = 'running'"
_WAITING = f""", %(dispatches)s::bigint[]) x(id, tick, dispatch)
  where {SAME_RUN} and r.dispatch = x.dispatch and r.{IDLE}"""
_LATE = f") x(id, tick) where {SAME_RUN} and r.expires_at <= (select clock_timestamp()) and r.{PENDING}"
_LIVES_ON = _locked(f"{_RUNNING} and not r.cancel_requested")


def _end(refs: str, outcome: str, reason: str) -> str:
    return f"""{_locked(refs)},
gone as (delete from rota.run r using x where {SAME_RUN} returning r.*),
past as ({to_history("gone", f"'{outcome}'", reason)})
select job_id::text, {tick("scheduled_for")} from gone
"""


CANCEL = _end(f"{_RUNNING} and r.cancel_requested", "cancelled", "coalesce(cancel_reason, 'cancelled') || %(how)s")
EXPIRE = _end(_LATE, "expired", EXPIRED)

_WORKER_LOST = """jsonb_build_object('attempt', r.attempt, 'type', 'WorkerLost',
  'message', concat('worker ', r.owner, ' was lost'), 'interruption', true)"""

_WORKER_STOPPED = f"""jsonb_build_object('attempt', r.attempt, 'type', 'WorkerStopped',
  'message', concat('worker ', r.owner, ' {KILLED_IN_DRAIN}'), 'interruption', true)"""
_WORKER_GONE = f"(case when {_DRAINED} then {_WORKER_STOPPED} else {_WORKER_LOST} end)"

# Returns the runs of lost workers to their queues. A run with limits has to wait for room in them again, so its old
# message must not begin it any more.
REQUEUE = f"""{_LIVES_ON}
update rota.run r set state = 'waiting', owner = null, fence = null, losses = losses + (not {_DRAINED})::int, attempt = attempt - 1,
  dispatch = case when r.limit_group is null then r.dispatch end,
  errors = {with_error("r.errors", _WORKER_GONE)}, ready_at = clock_timestamp() from x where {SAME_RUN} returning 1
"""

_POISON = "'poison: ' || losses + 1 || ' workers were lost while they ran it'"
POISON = f"""{_LIVES_ON},
gone as (delete from rota.run r using x where {SAME_RUN} returning r.*),
died as (
  {to_dead("gone r", _POISON, attempt="attempt - 1", losses="losses + 1", errors=with_error("r.errors", _WORKER_LOST))} returning *
)
select {DEATH} from died
"""

# Sets `ready_at`, so that a scheduler publishes these runs again. A retry keeps its time. Skips runs with another
# dispatch number, which have another message, and running runs, which need none.
# The old message becomes invalid in two cases: if the run has limits, because it has to wait for room in them again,
# and if the message is in a former broker, because the store may return to that broker.
_MESSAGE_LOST = "jsonb_build_object('attempt', r.attempt + 1, 'type', 'MessageLost', 'message', %(lost_message)s::text, 'interruption', true)"
READY = f"""{_locked(_WAITING)}
update rota.run r set ready_at = least(r.ready_at, greatest(clock_timestamp(), r.retry_at)),
  dispatch = case when r.limit_group is null and not %(moved)s then r.dispatch end,
  errors = {with_error("r.errors", _MESSAGE_LOST)}, audits = least(r.audits + %(doubts)s, {DOUBTS}) from x where {SAME_RUN} returning 1
"""

_MOVES = {
    "lose": REQUEUE,
    "cancel": CANCEL,
    "poison": POISON,
    "expire": EXPIRE,
    "adopt": READY,
    "missing": READY,
    "moved": READY,
}


@transaction(use_indexes=True, single=True, again=True)
def sweep(store: Base, lease: float, empty: Sequence[str], after: float) -> Queries[Swept]:
    """Runs one sweep. If there is nothing to do, a sweep is a single statement."""
    duty = yield Query(TAKE_DUTY, {"lease": lease, "after": after})
    scan, dead, any_line = duty[0] if duty else (False, [], False)
    if any_line:
        yield from sweep_lines(store)
    if not (scan or dead):
        return Swept()
    found = yield Query(LOST, {"empty": list(empty), "after": after})
    moves: dict[str, Rows] = defaultdict(list)
    for *ref, why, losses, cancel_requested in found:
        fate = lose(losses, cancel_requested=cancel_requested, drained=why == "drained")
        moves[fate if why in {"lost", "drained"} else why].append(tuple(ref))
    done: dict[str, Rows] = defaultdict(list)
    for event, refs in moves.items():
        done[event] = yield Query(_MOVES[event], _named(refs, event))
    yield from drop_stopped([job_id for job_id, *_ in moves.get("lose", ())])
    if len(found) == PORTION or sum(map(len, done.values())) < len(found):
        yield Query(AGAIN)  # the next sweep takes the rest
    if limits := (yield from unsettled(store)):  # updating limits needs a transaction block, so `fire` does it
        yield Query(REQUEST_RENEWAL)
    if dead or limits or any(done.values()):  # other schedulers have new partitions, or runs to publish
        yield Query(f"notify {WAKE_CHANNEL}")
    died = deaths(done["poison"])
    return Swept.of(dead, {event: len(rows) for event, rows in done.items()}, died)


@transaction(use_indexes=True)
def redispatch(refs: Sequence[tuple[RunKey, int]]) -> Queries[int]:
    return len((yield Query(READY, _named([(*key, dispatch, None) for key, dispatch in refs], "given up"))))


def _named(refs: Rows, event: str) -> dict[str, object]:
    """Returns the parameters of a statement in `_MOVES`. `refs` are rows of job, tick, dispatch number and fence.

    `doubts` is added to the run's column `audits`, which counts how often its message has seemed `missing`. Each count
    doubles the time that LOST waits for the next message.
    """
    ids, ticks, dispatches, fences = ([row[n] for row in refs] for n in range(4))
    return {
        "ids": ids,
        "ticks": ticks,
        "dispatches": dispatches,
        "fences": fences,
        "how": " (its worker was lost meanwhile)",
        "moved": event == "moved",
        "doubts": int(event == "missing"),
        "lost_message": LOST_MESSAGES.get(event),
    }
