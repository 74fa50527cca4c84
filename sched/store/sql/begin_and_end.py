"""Attempts in the SQL store, from their begin to their end. The rules are in `rota.sched.model.run`."""

from collections.abc import Collection, Iterable, Sequence
from operator import attrgetter

import sqlalchemy as sa
from rota.sched.base.durations import shifted
from rota.sched.base.ids import RunKey
from rota.sched.base.sizes import FEW, LEFT_OUT_JSON
from rota.sched.model.attempts import Begins, Dispatch, End, Standing
from rota.sched.model.limits.groups import gates_in
from rota.sched.model.limits.hours import has_hours, shut_out
from rota.sched.model.limits.rates_at_start import MOMENT, LatestStart, costs_of, pace, rates_of
from rota.sched.model.run import Run, pause_without_handler, unknown_to_worker, with_limits
from rota.sched.model.start_rules import CHECKED_AGAIN
from rota.sched.model.states import SUSPECT_LOSSES, is_idle, states_that
from rota.sched.model.urgent import PRIORITIES
from rota.sched.store.common.limits.hours import with_hours
from rota.sched.store.common.needs.graph import cancel_children
from rota.sched.store.sql import tables as t
from rota.sched.store.sql.by_primary_key import KEYS, Delete, in_portions
from rota.sched.store.sql.held import hold_paused
from rota.sched.store.sql.limits import limits_of
from rota.sched.store.sql.on_conflict import without_stopped
from rota.sched.store.sql.steps import fallen_asleep, keep_step
from rota.sched.store.transaction import Queries, Query, transaction
lazy from rota.sched.store.sql.base import Base


@transaction(reads=True)
def earlier_runs(  # noqa: PLR0913 - as the protocol says
    store: Base, queue: str, until: str | None, handlers: Collection[str], most: int, *, above: int = 0
) -> Queries[list[Dispatch]]:
    r, now = t.run.c, (yield from store.now())
    published = (r.state.in_(states_that(is_idle)), t.PUBLISHED, sa.func.coalesce(r.retry_at, now) <= now)
    wanted = (r.queue == queue, r.handler.in_(list(handlers)), r.losses < SUSPECT_LOSSES)
    runs = sa.select(r.dispatch, r.job_id, r.scheduled_for, r.queue, r.handler, r.tenant)
    runs = runs.where(*published, *wanted).limit(most)
    urgent = r.urgency.in_([each for each in PRIORITIES if each > above]), r.urgency.is_not(None)
    rows = yield Query(runs.where(*urgent).order_by(r.urgency.desc(), r.scheduled_for))
    if until and len(rows) < most:
        rows += yield Query(runs.where(t.MAY_OVERTAKE, r.scheduled_for <= until).order_by(r.scheduled_for))
    return [*dict.fromkeys(Dispatch(*row) for row in rows)][:most]


@transaction()
def begin(  # noqa: PLR0913 - as the protocol says
    store: Base,
    node: int,
    refs: Sequence[tuple[RunKey, int]],
    handlers: Collection[str] | None = None,
    unknown_after: float = 3600.0,
    *,
    suspects: bool = True,
) -> Queries[Begins]:
    yield from store.check_live(node)
    few = len(refs) <= FEW
    runs, locked = yield from store.free_runs_of([key for key, _ in refs], whole=few)
    large = {} if few else {key: runs.pop(key) for key, run in list(runs.items()) if run.args == LEFT_OUT_JSON}
    now = yield from store.now()
    replaced = yield from without_stopped(runs.values(), now)
    runs |= replaced
    ready, late, unknown = [], [], []
    for key, dispatch in refs:
        run = runs.get(key)
        if run is None or not run.live:
            continue
        if run.late(now):
            late.append(run.expired(now))
        elif handlers is not None and run.handler not in handlers and run.idle:
            unknown.append((run, dispatch))
        elif run.may_begin(dispatch, now):
            ready.append((yield from _with_checkpoint(run)))
    paused = yield from hold_paused([run for run in ready if any(getattr(run, name) for name in CHECKED_AGAIN)])
    runs |= paused
    apart = {run.key for run in ready if run.losses >= SUSPECT_LOSSES and not suspects and run.key not in paused}
    ready = [run for run in ready if run.key not in apart]
    paced, early = yield from _count_starts(store, [run for run in ready if run.key not in paused])
    ready = [run for run in ready if run.key not in paused and run.key not in early]
    back = [runs[key].withdrawn(now) for key, wait in early.items() if wait > MOMENT]
    fences = (yield from store.numbers(len(ready))) if ready else []
    begun = [run.begun(node, fence, now) for run, fence in zip(ready, fences, strict=True)]
    missing = yield from _lack([run for run, dispatch in unknown if run.dispatch == dispatch], now, unknown_after)
    yield from store.write([*begun, *late, *missing, *back, *replaced.values()])
    runs |= {run.key: run for run in (*begun, *late, *missing, *back)}
    taken = {run.key for run in begun}
    refused = yield from _standings([key for key, _ in refs if key not in taken], runs | locked | large, now)
    refused |= {key: refused[key]._replace(large=True) for key in large}
    refused |= {key: refused[key]._replace(locked=True) for key in locked}
    refused |= {key: refused[key]._replace(seconds=wait, early=True) for key, wait in early.items() if wait <= MOMENT}
    refused |= {key: refused[key]._replace(suspect=True) for key in apart}
    pause = pause_without_handler(unknown_after)
    for run, _ in unknown:
        if refused[run.key].state is not None:
            refused[run.key] = refused[run.key]._replace(seconds=max(pause, refused[run.key].seconds))
    deaths = [run.to_death() for run in missing if not run.live]
    again = [run.job_id for run in begun if run.errors or run.lineage or run.backfill]
    stepped, streamed = (yield from _with_rows(t.step, again)), (yield from _with_rows(t.stream, again))
    attempts = [
        run.to_begun()._replace(paced=run.key in paced, has_steps=run.key in stepped, has_stream=run.key in streamed)
        for run in begun
    ]
    return Begins(attempts, refused, len(late), deaths)


def _with_rows(table: sa.Table, ids: Sequence[str]) -> Queries[set[RunKey]]:
    """The runs of these jobs that have rows in a table."""
    keys = sa.select(table.c.job_id, table.c.scheduled_for).where(table.c.job_id.in_(ids)).distinct()
    return set(map(RunKey._make, (yield Query(keys)))) if ids else set()


def _count_starts(store: Base, runs: Sequence[Run]) -> Queries[tuple[Collection[RunKey], dict[RunKey, float]]]:
    """Records starts against rate limits, and checks the hours of limits.

    Returns the runs that have a rate or hours, and the seconds to wait for each run that is too early.
    """
    gates = {run.key: run.limit_group for run in sorted(runs, key=attrgetter("due_at")) if run.limit_group}
    limits = yield from store.named_limits({name for each in gates.values() for name, _ in gates_in(each)})
    timed = {key: each for key, each in gates.items() if has_hours(limits, each)}
    closed = shut_out((yield from with_hours(store, limits)), timed, (yield from store.clock())) if timed else {}
    gates = {key: each for key, each in gates.items() if key not in closed}
    if not (paced := {key: rates for key, each in gates.items() if (rates := rates_of(limits, each))}):
        return timed, closed
    yield from lock_starts(store, scopes := [*set().union(*paced.values())])
    latest = yield from latest_starts(store, scopes)
    costs = {run.key: costs_of(limits, gates[run.key], run.handler, run.args) for run in runs if run.key in paced}
    early, starts = pace(paced, latest, (yield from store.clock()).timestamp(), costs)
    if starts:
        yield from write_starts(starts)
    return ({*timed, *paced}, early | closed) if store.paces else (timed, closed)


def lock_starts(store: Base, scopes: Sequence[str]) -> Queries[None]:  # noqa: ARG001 - one lock serves all
    yield from store.numbers(0)


def write_starts(starts: Sequence[LatestStart]) -> Queries[None]:
    old = Delete(t.latest_start).where(t.latest_start.c.scope.in_(KEYS))
    yield from in_portions(old, [each.scope for each in starts])
    yield Query(sa.insert(t.latest_start), [each._asdict() for each in starts])


def keep_starts(seconds: float) -> Queries[None]:
    s = t.latest_start.c
    yield Query(sa.update(t.latest_start).where(s.matters < s.began + seconds).values(matters=s.began + seconds))


def latest_starts(store: Base, scopes: Collection[str]) -> Queries[dict[str, tuple[float, float]]]:
    s, now = t.latest_start.c, (yield from store.clock()).timestamp()
    starts = sa.select(s.scope, s.began, sa.func.coalesce(s.cost, 1.0)).where(s.scope.in_(KEYS), s.began < now + 1)
    return {scope: (began, cost) for scope, began, cost in (yield from in_portions(starts, scopes))}


def _lack(runs: Iterable[Run], now: str, after: float) -> Queries[list[Run]]:
    """Records on these runs that a worker has received them, but does not have their handlers. Returns the new runs.

    A run dies once its handler has been missing for `after` seconds.
    """
    runs, h = list(runs), t.handler.c
    if not runs:
        return []
    latest = sa.select(h.name, sa.func.max(h.seen_at)).where(h.name.in_({run.handler for run in runs})).group_by(h.name)
    seen: dict[str, str] = dict((yield Query(latest)))
    return [run.without_handler(seen.get(run.handler), now, after) for run in runs]


@transaction()
def settle(store: Base, ends: Sequence[End]) -> Queries[dict[RunKey, Standing]]:
    keys, refused = {end.key for end in ends}, []
    if any(end.waits for end in ends):
        runs, locked = (yield from store.runs_of(keys)), dict[RunKey, Run]()
    else:
        runs, locked = yield from store.free_runs_of(keys)
    again = {"retry", "snooze", "release"}
    if any(end.kind in again for end in ends):
        limits = yield from limits_of(store, runs.values())
        ends = [with_limits(end, run, limits(run)) if (run := runs.get(end.key)) else end for end in ends]
        paused = {name for (name,) in (yield Query(sa.select(t.queue.c.queue).where(t.queue.c.paused)))}
        stopped = {key for key, run in runs.items() if run.queue in paused}
        ends = [end._replace(redispatch=True) if end.kind in again and end.key in stopped else end for end in ends]
    now, before = (yield from store.now()), dict(runs)
    for end in ends:
        after = runs[end.key].settled(end, now) if end.key in runs else None
        if after is not None and (end.kind != "step" or (yield from keep_step(end, now))):
            runs[end.key] = (yield from fallen_asleep(after, end, now)) if end.sleeps else after
            if end.kind == "checkpoint":
                yield from _keep_checkpoint(end.key, str(end.result))
        elif end.kind != "undo_loss":
            refused.append(end.key)
    runs |= yield from without_stopped(runs.values(), now)
    yield from store.write(run for key, run in runs.items() if run != before[key])
    yield from cancel_children(store, {run.job_id for run in runs.values() if run.state == "cancelled"})
    standings = yield from _standings([*refused, *locked], runs | locked, now)
    return standings | {key: standings[key]._replace(locked=True) for key in locked}


@transaction()
def compare(
    store: Base,
    node: int,
    executing: Collection[tuple[RunKey, int]],
    doubtful: Collection[RunKey] = (),
    progress: Sequence[End] = (),
) -> Queries[set[tuple[RunKey, int]]]:
    free, locked = yield from store.free_runs_of({*doubtful, *(key for key, _ in executing)})
    runs = free | locked
    owned = {(key, run.fence or 0): run for key, run in runs.items() if run.state == "running" and run.owner == node}
    lost = {ref: run for ref, run in owned.items() if ref not in executing}
    back = [unknown_to_worker(*ref, run.attempt, run.cancel_requested) for ref, run in lost.items()]
    yield from settle(store, [*back, *progress]).queries()
    return {ref for ref, run in owned.items() if run.cancel_requested and ref in executing}


def _standings(keys: Collection[RunKey], runs: dict[RunKey, Run], now: str) -> Queries[dict[RunKey, Standing]]:
    """The current state of runs that the store has refused to begin, or whose outcome it has refused to store."""
    owners = {runs[key].owner for key in keys if key in runs and runs[key].state == "running"}
    m = t.member.c
    rows = (yield Query(sa.select(m.id, m.beat_at, m.lease_s).where(m.id.in_(owners)))) if owners else []
    leases = {node: shifted(beat_at, lease) for node, beat_at, lease in rows}
    return {
        key: runs[key].standing(now, leases.get(runs[key].owner)) if key in runs else Standing(None) for key in keys
    }


def _keep_checkpoint(key: RunKey, text: str) -> Queries[None]:
    """Stores a copy of a locked run's checkpoint, for a redrive or a backfill."""
    if (yield Query(sa.select(t.run_checkpoint.c.job_id).where(t.of_run(t.run_checkpoint, key)))):
        yield Query(sa.update(t.run_checkpoint).where(t.of_run(t.run_checkpoint, key)).values(value=text))
    else:
        yield Query(sa.insert(t.run_checkpoint), [{**key._asdict(), "value": text}])


def _with_checkpoint(run: Run) -> Queries[Run]:
    """Gives a redriven or backfilled run the checkpoint that was last stored for its job and scheduled time.

    A run that has a checkpoint of its own keeps it.
    """
    if run.checkpoint is not None or not (run.lineage or run.backfill):
        return run
    rows = yield Query(sa.select(t.run_checkpoint.c.value).where(t.of_run(t.run_checkpoint, run.key)))
    return run._replace(checkpoint=rows[0][0]) if rows else run
