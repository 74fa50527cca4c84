"""Events: triggers store them in `rota.event`, in the transaction of the change that they report, and a scheduler publishes them.

The trigger of an event is named after its type, and exists only while an operator has switched that type on. So an
event that is off costs nothing, and the statements that change jobs and runs need not know about events. Three rare
events are always on: `run.dead` has its trigger from a migration, and the schedulers' checks insert `job.overdue` and `run.late`
without a trigger.
"""

from collections.abc import Mapping, Sequence

from rota.sched.store import values
from rota.sched.store.postgres.fragments.arrays import array
from rota.sched.store.postgres.fragments.columns import tick
from rota.sched.store.transaction import Queries, Query, transaction
from rota.sched.store.values import ALWAYS_ON, Event, EventView

BATCH = 500
"""The most events that a scheduler publishes at a time."""

_PAUSED, _RESUMED = "new.paused and not old.paused", "old.paused and not new.paused"
TRIGGERS = {
    "job.submitted": ("insert", "job", "new.changes is null"),
    "job.updated": ("update", "job", "new.version <> old.version"),
    "job.paused": ("update", "job", _PAUSED),
    "job.resumed": ("update", "job", _RESUMED),
    "job.cancelled": ("insert", "history", "new.outcome = 'cancelled' and new.claimed_at is null"),
    "run.started": ("update", "run", "new.state = 'running' and old.state <> 'running'"),
    # Some attempts end without failing: the handler snoozes, or the worker hands the run back or is lost. These lower
    # `attempt`, which is how the condition excludes them.
    "run.failed": ("update", "run", "old.state = 'running' and new.state = 'retrying' and new.attempt = old.attempt"),
    "run.succeeded": ("insert", "history", "new.outcome = 'succeeded'"),
    "run.cancelled": ("insert", "history", "new.outcome = 'cancelled' and new.claimed_at is not null"),
    "run.skipped": ("insert", "history", "new.outcome = 'skipped'"),
    "run.expired": ("insert", "history", "new.outcome = 'expired'"),
    "run.redriven": ("insert", "run", "new.lineage is not null"),
    "run.discarded": ("insert", "history", "new.outcome = 'discarded'"),
    "queue.paused": ("update", "queue", _PAUSED),
    "queue.resumed": ("update", "queue", _RESUMED),
}
"""The events that can be switched on, each with its operation, its table and the condition of its trigger."""

# A trigger needs a lock that conflicts with all writes to its table. While this waits for the lock, writes wait behind it, so it
# gives up soon and lets them pass before the next try.
SWITCH = """
do $switch$ begin
  set local lock_timeout = '300ms';
  for n in 1..20 loop
    begin
      {};
      return;
    exception when lock_not_available then
      perform pg_sleep(0.5);
    end;
  end loop;
  raise exception 'other transactions have used rota.{} for 15 s: try again when they have ended';
end $switch$
"""
ON = """
select t.tgname::text from pg_trigger t join pg_class c on c.oid = t.tgrelid
where c.relnamespace = 'rota'::regnamespace and not t.tgisinternal
"""
WAITING = "select count(*)::int, extract(epoch from clock_timestamp() - min(at))::float8 from rota.event"

# Only the live scheduler with the lowest id publishes events and notices. Schedulers that cannot use the broker are passed over.
PUBLISHES = """%(node)s = (
  select min(id) from rota.member
  where kind = 'scheduler' and state = 'live' and not coalesce(stats -> 'degraded' ?| array['broker', 'broker_blocked'], false))"""
NEXT = f"""
select number, type, {tick("at")}, job_id::text, {tick("scheduled_for")}, name, queue, handler, tenant, attempts, reason
from rota.event where {PUBLISHES} order by number limit {BATCH}
"""
PUBLISHED = "delete from rota.event where number = any(%s::bigint[])"

DROP = """
with gone as (
  delete from rota.event where number <= (select number from rota.event order by number desc offset %s limit 1) returning 1
)
select count(*)::int from gone
"""


@transaction(single=True)
def events(switch: Mapping[str, bool] | None = None) -> Queries[EventView]:
    view = yield from event_view()
    if not switch:
        return view
    for name, wanted in switch.items():
        change, table, condition = TRIGGERS[name]
        if wanted and view.types[name] == "off":
            how = f"for each row when ({condition}) execute function rota.add_{table}_event('{name}')"
            yield Query(SWITCH.format(f'create trigger "{name}" after {change} on rota.{table} {how}', table))
        elif not wanted and view.types[name] == "on":
            yield Query(SWITCH.format(f'drop trigger "{name}" on rota.{table}', table))
    return (yield from event_view())


@transaction(single=True, again=True)
def next_events(node: int, published: Sequence[int] = ()) -> Queries[list[Event]]:
    if published:
        yield Query(PUBLISHED, [array(published)])
    return [Event(*row) for row in (yield Query(NEXT, {"node": node}))]


def numbers(count: int) -> Queries[list[int]]:
    return [
        number for (number,) in (yield Query("select nextval('rota.number') from generate_series(1, %s::int)", [count]))
    ]


def event_view() -> Queries[EventView]:
    """The state of each type, and how many events wait."""
    on = {name for (name,) in (yield Query(ON))}
    (waiting,) = yield Query(WAITING)
    states = {name: "on" if name in on else "off" for name in TRIGGERS}
    return EventView({**dict.fromkeys(ALWAYS_ON, "always"), **states}, *waiting)


@transaction()
def drop_excess() -> Queries[list[str]]:
    """Deletes the oldest events if too many wait. Returns lines for the log."""
    ((dropped,),) = yield Query(DROP, [values.MOST_EVENTS])
    return values.dropped_events(dropped)
