"""Statements with which nodes join, send heartbeats and leave. sweep_dead_nodes.py finds the dead ones."""

from collections.abc import Mapping
from typing import Any

from psycopg.types.json import Jsonb
from rota.sched.base.durations import duration_text
from rota.sched.store.common.limits.declarations import settle_limits, unsettled
from rota.sched.store.postgres import versions
from rota.sched.store.postgres.fragments.columns import tick
from rota.sched.store.postgres.fragments.notify import WAKE_CHANNEL
from rota.sched.store.transaction import Queries, Query, transaction
from rota.sched.store.values import NewNode, OtherBroker
lazy from rota.sched.store.postgres.base import Base

_DAY = "to_char(clock_timestamp() at time zone 'utc', 'YYYY-MM-DD')"
_WITH_DAY = f"jsonb_build_object('day', {_DAY}) || %s"
BEAT = f"""
update rota.member set beat_at = clock_timestamp(), stats = {_WITH_DAY}, trends = %s,
  watermark = greatest(watermark, coalesce(%s, watermark))
where id = %s and state = 'live' returning {tick("clock_timestamp()")}
"""

OTHERS = """
select concat(kind, ' ', id, ' on ', host), lease_s, beat_at < clock_timestamp() - make_interval(secs => lease_s)
from rota.member where state = 'live' order by id for update
"""

# Deletes the Postgres broker's messages, because sweeps publish their runs again. The messages in `rota.parked`, whose
# own queue was missing, stay: they have no run from which to restore them.
CHANGE_BROKER = """
with dead as (update rota.member set state = 'dead', ended_at = clock_timestamp() where state = 'live'),
copies as (delete from rota.broker_message where queue <> 'rota.parked'),
scan as (update rota.duty set looked_at = null where name = 'recovery')
update rota.broker_in_use set name = %s, since = nextval('rota.number')
"""


@transaction(single=True, again=True, use_indexes=True)
def figures() -> Queries[list[Mapping[str, Any]]]:
    return [stats for (stats,) in (yield Query("select stats from rota.member where state = 'live'"))]


def live_nodes() -> Queries[list[Any]]:
    return (yield Query("select kind, host, pid, version from rota.member where state = 'live' order by id"))


@transaction()
def join(new: NewNode) -> Queries[int]:
    """Adds a node, and notifies the schedulers, which then divide the partitions again. Raises OtherBroker."""
    if new.broker is not None:
        yield from _use_broker(new, new.broker)
    rows = yield Query(
        "insert into rota.member (kind, host, pid, version, lease_s) values (%s, %s, %s, %s, %s) returning id",
        [new.kind, new.host, new.pid, new.version, new.lease],
    )
    yield Query(f"notify {WAKE_CHANNEL}")
    return int(rows[0][0])


def _use_broker(new: NewNode, broker: str) -> Queries[None]:
    """Changes the store's broker if necessary. Sweeps then publish the waiting runs of the former broker again."""
    ((former,),) = yield Query("select name from rota.broker_in_use for update")
    if broker.startswith(former):  # before the first node, the name has no details
        yield Query("update rota.broker_in_use set name = %s where name <> %s", [broker, broker])
        return
    others = yield Query(OTHERS)
    alive = [name for name, _, silent in others if not silent]
    if alive or (others and not new.waited):
        error = OtherBroker(
            f"this {new.kind} keeps its messages in {broker}, but {(alive or others[0])[0]} uses {former}, so they "
            "could not exchange messages. Give all schedulers and workers the same ROTA_BROKER and ROTA_NAMESPACE. To change the "
            "broker, stop them all first. A process that was killed counts as live until its "
            f"lease of {duration_text(lease := max(row[1] for row in others))} has ended"
        )
        error.wait = 0.0 if alive else lease
        raise error
    yield Query(CHANGE_BROKER, [broker])


@transaction(single=True, again=True)
def beat(node: int, stats: Mapping[str, Any], watermark: int | None = None) -> Queries[str | None]:
    rows = yield Query(BEAT, [*_figures(stats), watermark, node])
    return rows[0][0] if rows else None


@transaction()
def leave(
    store: Base, node: int, stats: Mapping[str, Any] | None = None, watermark: int | None = None
) -> Queries[None]:
    """Ends a membership.

    If the node is a scheduler, the others take over its partitions at once. If it is a worker, the limits in its code
    stop counting, unless other workers declare them.

    This waits for any open transaction in which the node claims jobs or begins runs, so none of those commits later.
    """
    kinds = yield Query("select kind from rota.member where id = %s for update", [node])
    yield Query(
        "update rota.member set state = 'left', ended_at = clock_timestamp(), wakes_at = null, "
        f"stats = coalesce({_WITH_DAY}, stats), trends = coalesce(%s, trends), watermark = greatest(watermark, %s) "
        "where id = %s and state = 'live'",
        [*((None, None) if stats is None else _figures(stats)), watermark, node],
    )
    if kinds and kinds[0][0] == "worker" and (yield from unsettled(store, left=True)):
        yield from settle_limits(store, left=True)
    yield Query(f"notify {WAKE_CHANNEL}")


@transaction()
def identity() -> Queries[str]:
    for row in (yield Query(versions.SCHEMA)):
        versions.require(versions.Schema(*row))
    rows = yield Query("select id::text from rota.store")
    return str(rows[0][0])


def _figures(stats: Mapping[str, Any]) -> tuple[Jsonb, Jsonb | None]:
    """The columns `stats` and `trends`."""
    rest = dict(stats)
    trends = rest.pop("trends", None)
    return Jsonb(rest), Jsonb(trends) if trends else None
