"""Recovery in the SQL store: it finds dead nodes, and the runs that have lost their worker or their message.

Schedulers sweep with each of their heartbeats.
"""

import json
from collections import Counter, defaultdict
from collections.abc import Sequence

import sqlalchemy as sa
from rota.sched.base.durations import seconds_between, shifted
from rota.sched.base.sizes import LEFT_OUT_JSON
from rota.sched.model.run import STEP_SECONDS, Node
from rota.sched.store.common.limits.declarations import settle_limits
from rota.sched.store.common.order import sweep_lines
from rota.sched.store.sql import tables as t
from rota.sched.store.sql.large_args import args_of
from rota.sched.store.sql.on_conflict import without_stopped
from rota.sched.store.transaction import Queries, Query, transaction
from rota.sched.store.values import Swept
lazy from rota.sched.base.ids import RunKey
lazy from rota.sched.store.sql.base import Base


@transaction()
def sweep(store: Base, lease: float, empty: Sequence[str], after: float) -> Queries[Swept]:
    ((swept, scanned),) = yield Query(sa.select(t.store.c.swept_at, t.store.c.scanned_at).with_for_update())
    now, m = (yield from store.now()), t.member.c
    gap = abs(seconds_between(swept, now)) if swept else lease + 1
    if gap > lease:
        yield Query(sa.update(t.member).where(m.state == "live").values(beat_at=now))
    dead = [] if gap > lease else (yield from _expired(now, lease, max(0.0, gap - lease / 2)))
    if swept and swept > shifted(now, STEP_SECONDS):  # the clock was set back: let housekeeping notice
        yield Query(sa.update(t.store).where(sa.func.coalesce(t.store.c.kept_at, "") < swept).values(kept_at=swept))
    if dead:
        yield Query(sa.update(t.member).where(m.id.in_(dead)).values(state="dead", ended_at=now))
    recent = yield Query(sa.select(m.id).where(m.state != "live", m.ended_at > shifted(scanned or now, -10)).limit(1))
    scan = scanned is None or bool(recent) or not shifted(now, -after / 4) < scanned <= now
    yield Query(sa.update(t.store).values(swept_at=now, **({"scanned_at": now} if scan else {})))
    yield from sweep_lines(store)
    if scan:
        yield from settle_limits(store)
    return (yield from _recover(store, dead, now, empty, after)) if scan else Swept()


def _expired(now: str, lease: float, stall: float) -> Queries[list[int]]:
    """Locks and returns the nodes whose lease has expired.

    Sweeps are normally less than half a lease apart. The rest of a longer gap is a `stall` of the store, and is added to
    the old heartbeats. It is stored, because another scheduler may sweep before the next heartbeat arrives.
    """
    m, dead, old = t.member.c, [], shifted(now, -lease / 2 if stall else -lease)
    late = sa.select(m.id, m.beat_at, m.lease_s).where(m.state == "live", m.beat_at < old)
    for node, beat_at, own in (yield Query(late.order_by(m.id).with_for_update(skip_locked=True))):
        if seconds_between(beat_at, now) - stall > max(own, lease):
            dead.append(node)
        elif stall:
            yield Query(sa.update(t.member).where(m.id == node).values(beat_at=shifted(beat_at, stall)))
    return dead


def _recover(store: Base, dead: list[int], now: str, empty: Sequence[str], after: float) -> Queries[Swept]:
    """Recovers the runs that have lost their worker or their message, and ends those that are too late to begin."""
    m, counts, moved, deaths = t.member.c, Counter[str](), [], []
    runs = yield from store.lock_free_runs(t.run.c.ended_at.is_(None), t.run.c.state != "sleeping", whole=False)
    rows = yield Query(sa.select(m.id, m.state, m.watermark))  # after the locks, so it has every run's worker
    nodes = {node: Node(state == "live", watermark) for node, state, watermark in rows}
    if gone := {run.owner for run in runs if run.state == "running" and not nodes.get(run.owner, Node()).live}:
        for node, stats in (yield Query(sa.select(m.id, m.stats).where(m.id.in_(gone)))):
            nodes[node] = nodes[node]._replace(figures=json.loads(stats))
    newest: defaultdict[str, str] = defaultdict(str)
    for run in runs:
        if run.state == "running":
            newest[run.queue] = max(newest[run.queue], run.reached)
    for run in runs:
        if (help_ := run.recovered(now, nodes, empty, newest, after)) is None:
            continue
        event, again = help_
        counts[event] += 1
        moved.append(again)
        if event == "poison":
            deaths.append(again.to_death())
    stopped = yield from without_stopped(moved, now)
    moved = [stopped.get(run.key, run) for run in moved]
    yield from store.write(run for run in moved if run.args != LEFT_OUT_JSON)
    for run in moved:
        if run.args == LEFT_OUT_JSON:
            yield from store.write([run._replace(args=(yield from args_of(run)))])
    return Swept.of(dead, counts, deaths)


@transaction()
def redispatch(store: Base, refs: Sequence[tuple[RunKey, int]]) -> Queries[int]:
    (runs, _), now = (yield from store.free_runs_of({key for key, _ in refs})), (yield from store.now())
    lost = [run for key, number in refs if (run := runs.get(key)) and run.idle and run.dispatch == number]
    yield from store.write(run.published_again("given up", now) for run in lost)
    return len(lost)
