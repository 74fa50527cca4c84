"""Handlers and queues: workers announce them, and clients look them up by name.

Workers announce their handlers at the start and every ten minutes. So an app whose last announcement is older than half
an hour (LATELY) has no workers left.
"""

from collections.abc import Sequence
from datetime import timedelta

from psycopg.types.json import Jsonb
from rota.sched.base.ids import PARTITIONS
from rota.sched.model.names import LATELY, Announced, Clash, HandlerRow, clashes, latest, split_handler, unknown
from rota.sched.model.states import is_queued
from rota.sched.store.postgres.fragments.clauses import ADD_QUEUES
from rota.sched.store.postgres.fragments.conditions import state_that
from rota.sched.store.transaction import Queries, Query, transaction
lazy from rota.sched.base.errors import NotFound

ANNOUNCE = """
insert into rota.handler (name, app, queue, args_schema, options, declarations, seen_at)
select *, clock_timestamp() from unnest(%s::text[], %s::text[], %s::text[], %s::jsonb[], %s::jsonb[], %s::jsonb[])
on conflict (name, app) do update set queue = excluded.queue, args_schema = excluded.args_schema,
  options = excluded.options, declarations = excluded.declarations, seen_at = excluded.seen_at
"""


SERVE = """
insert into rota.served (queue, app, seen_at)
select queue, app, clock_timestamp() from unnest(%s::text[]) q(queue), unnest(%s::text[]) a(app) order by queue, app
on conflict (queue, app) do update set seen_at = excluded.seen_at
"""


def _recent(row: str) -> str:
    return f"(%(age)s::interval is null or {row}.seen_at > clock_timestamp() - %(age)s::interval)"


ANNOUNCED = f"""
select h.name, h.app, h.queue, h.args_schema, h.options, h.seen_at, case when row_number() over (partition by h.app) = 1 then
  array(select s.queue from rota.served s where s.app = h.app and {_recent("s")} order by s.queue) end, h.declarations
from rota.handler h where {_recent("h")} and (%(names)s::text[] is null or h.name = any(%(names)s::text[]))
order by h.seen_at desc, h.app
"""
"""Only one row of each app has the app's queues, or the answer would grow with handlers times queues."""


def write_handlers(handlers: Sequence[HandlerRow], queues: Sequence[str]) -> Queries[None]:
    handlers = sorted(handlers, key=lambda h: (h.name, h.app))
    yield Query(ADD_QUEUES, [sorted({*queues, *(h.queue for h in handlers)})])
    yield Query(
        ANNOUNCE,
        [
            [h.name for h in handlers],
            [h.app for h in handlers],
            [h.queue for h in handlers],
            [Jsonb(dict(h.schema)) for h in handlers],
            [Jsonb(dict(h.options)) for h in handlers],
            [Jsonb(h.declarations) for h in handlers],
        ],
    )
    yield Query(SERVE, [list(queues), sorted({h.app for h in handlers})])


def write_declarations_of(row: Announced) -> Queries[None]:
    yield Query(
        "update rota.handler set options = %s, declarations = %s where name = %s and app = %s",
        [Jsonb(dict(row.options)), Jsonb(row.declarations), row.name, row.app],
    )


def live_workers() -> Queries[list[int]]:
    return [node for (node,) in (yield Query("select id from rota.member where state = 'live' and kind = 'worker'"))]


def known_handlers(names: Sequence[str] | None) -> Queries[dict[str, HandlerRow]]:
    wanted = None if names is None else [split_handler(name)[1] for name in names]
    return latest((yield from announced(wanted)), names)


def no_such_queue(name: str) -> Queries[NotFound]:
    known = yield Query("select distinct queue from rota.served order by 1 limit 1000")
    return unknown("queue", name, [each for (each,) in known])


def clashes_now() -> Queries[list[Clash]]:
    return clashes((yield from announced(None, LATELY)))


def announced(names: Sequence[str] | None, age: timedelta | None = None) -> Queries[list[Announced]]:
    """The handlers with these short names, the latest announcement first. `age` leaves out older ones."""
    rows = [Announced(*row) for row in (yield Query(ANNOUNCED, {"names": names, "age": age}))]
    queues = {row.app: row.queues for row in rows if row.queues is not None}
    return [row._replace(queues=queues[row.app]) for row in rows]


# One statement, because a scheduler may move a due job from `job` to `run` between two statements.
LENGTH = f"""
select (select count(*) from rota.run where queue = %(queue)s and {state_that(is_queued)}) + (
  select count(*) from rota.job where part = any(array(select generate_series(0, {PARTITIONS - 1})::smallint))
    and queue = %(queue)s and schedule is null and not paused and next_run_at <= now())
"""


@transaction(single=True, again=True, reads=True)
def queue_length(queue: str) -> Queries[int]:
    return int((yield Query(LENGTH, {"queue": queue}))[0][0])
