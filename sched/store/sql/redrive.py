"""Redrives and discards in the SQL store (`sched/store/common/redrive.py`)."""

import json
import re
from collections.abc import Sequence
from datetime import datetime
from typing import Any

import sqlalchemy as sa
from rota.sched.base import storable
from rota.sched.base.durations import rfc3339, shifted
from rota.sched.model.access import covered
from rota.sched.model.attempts import has_acted_outside
from rota.sched.model.dead import DeadFilter, DeadResult, DeadRow, Redrive, has_cause, mentions
from rota.sched.model.filters import Selection, escaped, has_args
from rota.sched.model.job import INHERITED
from rota.sched.model.names import split_handler
from rota.sched.model.on_dead import jobs_for
from rota.sched.model.run import Run, expiry
from rota.sched.model.text_search import in_args, in_names
from rota.sched.store.common import redrive as dead
from rota.sched.store.pauses import run_target
from rota.sched.store.sql import pauses
from rota.sched.store.sql import tables as t
from rota.sched.store.sql.access import all_rights
from rota.sched.store.sql.by_primary_key import KEYS, in_portions
from rota.sched.store.sql.handlers import served
from rota.sched.store.sql.large_args import args_of, brief, check_packet
from rota.sched.store.sql.steps import awaiting, may_await, steps_of
from rota.sched.store.sql.submit import insert_jobs, job_row
from rota.sched.store.transaction import Queries, Query, transaction
lazy from rota.sched.base.ids import RunKey
lazy from rota.sched.store.sql.base import Base

_RESPELLED = re.compile(r"[\[{]|-?\d+\.\d+$")
"""Matches the text of a list, an object or a float. The stored JSON may spell such a value in another way."""


def react(store: Base, dead: Sequence[Run]) -> Queries[None]:
    rows = yield from store.announced(None)
    for run in dead:
        job_id, named, tick = (run.reported_death or "").partition("@")
        before = sa.select(t.run.c.state).where(t.run.c.job_id == job_id, t.run.c.scheduled_for == tick)
        recovered = bool(named) and not (yield Query(before.where(t.run.c.state != "succeeded")))
        if jobs := jobs_for(run, rows, recovered=recovered):
            yield from insert_jobs(store, [job_row(job, str(run.ended_at)) for job in jobs])


@transaction()
def redrive(store: Base, which: DeadFilter, how: Redrive) -> Queries[DeadResult]:
    now = yield from store.now()
    start = max(now, rfc3339(which.ready_from) if which.ready_from else now)
    spacing = 1 / how.per_second if how.per_second else 0.0

    def write(keys: Sequence[RunKey]) -> Queries[dict[RunKey, datetime]]:
        again = []
        for n, run in enumerate((yield from _locked(store, keys))):
            steps = (yield from steps_of(run.key)) if expiry(now, run.policy) else []
            again.append(run.redriven(how.by, how.args_after(run.args), now, shifted(start, n * spacing), steps))
        yield from check_packet(store.dialect, (run.args for run in again))
        yield from store.write(again)
        paused = yield from pauses.of_runs(run.key for run in again)
        yield from pauses.delete_pauses("run", (run_target(*key) for key in paused))
        return {run.key: datetime.fromisoformat(run.due_at) for run in again}

    return (yield from dead.redrive(store, which, how, write))


@transaction()
def discard(store: Base, which: DeadFilter, why: str) -> Queries[DeadResult]:
    now = yield from store.now()

    def write(keys: Sequence[RunKey]) -> Queries[dict[RunKey, datetime]]:
        gone = [run.discarded(why, now) for run in (yield from _locked(store, keys))]
        yield from store.write(gone)
        return {run.key: datetime.fromisoformat(now) for run in gone}

    return (yield from dead.discard(store, which, write))


def _locked(store: Base, keys: Sequence[RunKey], *, whole: bool = True) -> Queries[list[Run]]:
    """Locks these runs, and returns those that are still dead, in the order of `keys`."""
    runs = yield from store.runs_of(keys, whole=whole)
    return [runs[key] for key in keys if key in runs and runs[key].state == "dead"]


# The statements for `dead.redrive` and `dead.discard`.


def count_dead(store: Base, which: DeadFilter) -> Queries[tuple[datetime, int]]:
    columns = [t.run.c[name] for name in INHERITED]  # rights depend on them
    return (yield from store.clock()), len((yield from _matching(which, columns)))


def next_dead(which: DeadFilter) -> Queries[list[DeadRow]]:
    rows = yield from _matching(which, t.RUN, which.portion)
    return (yield from _dead_rows([Run(*row) for row in rows], which))


def named_dead(store: Base, keys: Sequence[RunKey], which: DeadFilter) -> Queries[list[DeadRow]]:
    runs, rights = (yield from _locked(store, keys, whole=False)), (yield from all_rights())
    mine = [run for run in runs if covered(rights, which.sender, run)]
    rows = yield from _dead_rows(mine, which)
    return sorted(rows, key=lambda row: (row.died_at, row.job_id, row.scheduled_for))


def place_of(store: Base, key: RunKey) -> Queries[str | None]:
    run = (yield from store.runs_of([key])).get(key)
    return None if run is None else run.state


def _matching(which: DeadFilter, columns: Sequence[Any], limit: int | None = None) -> Queries[list[Any]]:
    """The dead runs that a filter selects, by time of death."""
    r, sender = t.run.c, which.sender
    order = (r.ended_at, r.job_id, r.scheduled_for)
    where = [r.state == "dead", *(yield from chosen(r, r.ended_at, which))]
    if which.after is not None:
        died_at, key = which.after
        where.append(sa.tuple_(*order) > (rfc3339(died_at), *key))
    select = sa.select(*brief(columns)).where(*where).order_by(*order)
    rows, rights = (yield Query(select if sender else select.limit(limit))), (yield from all_rights())
    return [row for row in rows if covered(rights, sender, row)][:limit]


def chosen(columns: Any, at: Any, which: Selection) -> Queries[list[Any]]:
    """SQL conditions for a filter, with `at` as the time column.

    They can select too many rows, so `passing` checks each row again.

    A handler APP.NAME selects the handler NAME in the queues that the app serves.
    """
    where = [columns.queue == which.queue] if which.queue is not None else []
    if which.tenant is not None:
        where.append((columns.tenant if which.job is None else unindexed(columns.tenant)) == which.tenant)
    where += [columns.order_key == which.order_key] if which.order_key is not None else []
    if which.backfilled is not None:
        where.append(columns.backfill.is_not(None) if which.backfilled else columns.backfill.is_(None))
    where += [may_await(columns, which.awaits)] if which.awaits is not None else []
    if which.job is not None:
        where.append(columns["job_id" if "job_id" in columns else "id"] == which.job)
    for key, value in (which.args or {}).items():
        literal = (key,) if _RESPELLED.match(value) else (key, value)
        where += [columns.args.contains(escaped(word), autoescape=True) for word in literal]
    where += [at >= rfc3339(which.since)] if which.since else []
    where += [at <= rfc3339(which.until)] if which.until else []
    app, name = split_handler(which.handler) if which.handler is not None else (None, None)
    where += [columns.handler == name] if name is not None else []
    return where if app is None else [*where, columns.queue.in_((yield from served())[app])]


def unindexed(column: Any) -> Any:
    """A text column as an expression that no index serves. SQLite has no statistics to choose the better of two indexes."""
    return sa.func.coalesce(column, "")


def passing(rows: Sequence[Any], which: Selection, *, job: bool = False, now: str = "") -> Queries[list[Any]]:
    """The rows that `passes` and `awaiting` accept. Live runs need `now`.

    It reads large arguments one row at a time, and only for a filter that needs them.
    """
    found = []
    for row in rows if which.awaits is None else (yield from awaiting(rows, which.awaits, now)):
        if passes(row, which, (yield from args_of(row, job=job)) if which.args else ""):
            found.append(row)  # noqa: PERF401 - a comprehension cannot yield
    return found if which.search is None else (yield from _with_text(found, which.search, job=job))


def _with_text(rows: Sequence[Any], text: str, *, job: bool) -> Queries[list[Any]]:
    """The rows that match the filter `search`."""
    names: dict[str, str] = {}
    for key, name in () if job else ((t.job.c.id, t.job.c.name), (t.ended_schedule.c.job_id, t.ended_schedule.c.name)):
        names.update((yield from in_portions(sa.select(key, name).where(key.in_(KEYS)), {row.job_id for row in rows})))
    found = []
    for row in rows:
        named = in_names(text, row.name if job else names.get(row.job_id), row.handler, row.tenant)
        if named or in_args(text, storable.loads((yield from args_of(row, job=job)))):
            found.append(row)
    return found


def passes(row: Any, which: Selection, args: str) -> bool:
    """Whether a row matches the filters that Python checks, because databases differ in case folding and JSON.

    MariaDB also takes two names as equal if they differ only in spaces at their end.
    """
    return (
        which.queue in {None, row.queue}
        and which.tenant in {None, row.tenant}
        and (which.order_key is None or which.order_key == row.order_key)
        and (which.handler is None or split_handler(which.handler)[1] == row.handler)
        and (which.error is None or mentions(which.error, row.reason or "", json.loads(row.errors or "[]")))
        and (which.cause is None or has_cause(str(row.reason), which.cause))
        and (not which.args or has_args(storable.loads(args), which.args))
    )


def _dead_rows(runs: Sequence[Run], which: DeadFilter) -> Queries[list[DeadRow]]:
    matching = {run.key for run in (yield from passing(runs, which))}
    c = t.run_checkpoint.c
    keys = sa.select(c.job_id, c.scheduled_for).where(c.job_id.in_(KEYS))
    saved = {tuple(row) for row in (yield from in_portions(keys, {run.job_id for run in runs}))}
    return [_dead_row(run, matches=run.key in matching)._replace(has_checkpoint=run.key in saved) for run in runs]


def _dead_row(run: Run, *, matches: bool) -> DeadRow:
    redrives = len(json.loads(run.lineage or "[]"))
    died_at = datetime.fromisoformat(str(run.ended_at))
    row = DeadRow(*run.key, died_at, run.handler, matches, redrives, False, run.failed_after_commit, run.args)
    return row._replace(order_key=run.order_key, acted_outside=has_acted_outside(json.loads(run.errors or "[]")))
