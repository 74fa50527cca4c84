"""Reads a job, or one of its ticks.

History has one row for a series of consecutive skipped ticks, stored under the first tick. This module also finds that
row for the other ticks of the series.
"""

import json
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from datetime import datetime, timedelta
from typing import Any

from rota.sched.base.durations import shifted
from rota.sched.base.errors import NotFound
from rota.sched.base.ids import key_or_run, split_run
from rota.sched.base.stored_words import SERIES, Skip
from rota.sched.model.declared_schedules import calendar_names, schedule_in
from rota.sched.model.needs import UNKNOWN
from rota.sched.model.on_cancel import OUTCOMES, clean_up_id
from rota.sched.store.common.children import family
from rota.sched.store.common.job_calendars import with_calendars
from rota.sched.store.common.late_lists import late_among
from rota.sched.store.common.order import place_in_line
from rota.sched.store.common.steps import shown
from rota.sched.store.transaction import Queries, transaction
from rota.sched.store.views import Filter, JobView, Row
from rota.sched.timing.edit import RULES
from rota.sched.timing.ticks import next_tick
lazy from rota.sched.client.plans import Plan, single
lazy from rota.sched.store.common.tenant_store import without_others
lazy from rota.sched.store.protocol import Store
lazy from rota.sched.timing.schedule import Schedule

_WITHIN = (600.0, 86_400.0, None)
"""The growing periods after a tick, in seconds, in which to search for its series.

This avoids reading a long history.
"""


def showing(store: Store, job: str, tick: str | None, past: int = 20, *, steps: bool = True) -> Plan[JobView]:
    """Returns a job, or one of its ticks, with up to `past` ended runs.

    Unlike `Store.show`, it also finds ticks that have no row: those within a skipped series, and those that are due but
    lie after the first tick that no scheduler has claimed yet.
    """
    try:
        view: JobView = yield store.show(job, tick, past)
    except NotFound:
        if tick is None:
            raise
        whole: JobView = yield store.show(job, None, 1)
        timed = yield from computable(store, whole.job)
        if row := (yield from _skipped(store, replace(whole, job=timed), tick)):
            return JobView(whole.id, None, history=[row])
        if timed and _is_to_come(timed, tick) and tick <= (yield store.status()).now:
            return JobView(whole.id, whole.job)
        raise
    if steps and any(row.get("order_key") for row in (view.job or {}, *view.runs, *view.dead, *view.history)):
        view = replace(view, order=(yield place_in_line(store, view.id)))
    if not steps:
        return view
    ticks = [run["scheduled_for"] for run in (*view.runs, *view.dead, *view.history)]
    view = yield from single(with_steps(store, replace(view, runs=[*map(_with_progress, view.runs)])))
    if runs := [(view.id, tick) for tick in (*ticks, *([view.job["scheduled_for"]] if view.job else ()))]:
        view = replace(view, late=(yield late_among(store, runs)))
    if store.tenant is not None:
        view = yield without_others(store, view)
    ids = [clean_up_id(run) for run in view.history if run["outcome"] in OUTCOMES]
    if ids:
        view = replace(view, clean_up=(yield _first_known(store, ids)))
    return view


def computable(store: Store, job: Row | None) -> Plan[Row | None]:
    """A job's row with the calendars that `schedule_in` needs. It reads the store only if there are any."""
    if job and calendar_names(job):
        (job,) = yield transaction(reads=True)(with_calendars)(store, [job])
    return job


@transaction(reads=True)
def with_steps(store: Store, view: JobView, skip: int = 0) -> Queries[JobView]:
    """Adds to a view its parents, and the steps and signals that precede the latest `skip` ones."""
    ticks = [run["scheduled_for"] for run in (*view.runs, *view.dead, *view.history)]
    stored, signals, earlier = yield from shown(store, view.id, ticks, skip).queries()
    stored, parents = yield from family(store, view.id, stored)
    return replace(view, steps=stored, signals=signals, parents=parents, earlier=earlier)


@transaction(reads=True)
def _first_known(store: Store, ids: Sequence[str]) -> Queries[str | None]:
    unfit = yield from store.unfit(ids)
    return next((job_id for job_id in ids if unfit.get(job_id) != UNKNOWN), None)


def _with_progress(run: Any) -> Any:
    """Gives a sleeping run the progress that its handler had reported when it fell asleep.

    Gives a run whose end waits for its code the error of that end, which its worker has reported as progress.
    """
    match run.get("progress"):
        case {"error": dict(error), **rest} if run["state"] == "running":
            return run | {"progress": rest, "errors": [*(run["errors"] or []), error | {"at": rest["at"]}]}
    match run["errors"]:
        case [*_, {"type": "Sleep", "progress": str(report), "at": at}] if run["state"] == "sleeping":
            return run | {"progress": json.loads(report) | {"at": at}}
    return run


def _skipped(store: Store, view: JobView, tick: str) -> Plan[Row | None]:
    """The row of history for a tick within a skipped series."""
    since = datetime.fromisoformat(tick)
    for seconds in _WITHIN:
        until = None if seconds is None else datetime.fromisoformat(shifted(tick, seconds))
        which = Filter(job=view.id, state="skipped", error=SERIES, since=since, until=until, limit=None)
        for row in (yield store.find("history", which)).rows:
            first, last = row["scheduled_for"], (skip := Skip.of(row["reason"])).last
            if last and first < tick <= last:
                if not _in_series(view.job, first, tick, last):
                    return None
                reason = f"{skip.policy}: {skip.said_from(first)}"
                return {**row, "scheduled_for": tick, "due_at": tick, "reason": reason}
        since = until or since
    return None


def _in_series(job: Row | None, first: str, tick: str, last: str) -> bool:
    """Whether a time within a series is one of its ticks. If the store no longer has that schedule, every time counts."""
    if job is None or not isinstance(job["schedule"], dict):
        return True
    fields = {name: job["schedule"].get(name) for name in RULES}
    for change in reversed(job["changes"]):
        if change["at"] >= last:
            fields |= {name: value for name, value in (change.get("from") or {}).items() if name in RULES}
    schedule = schedule_in(job, {name: value for name, value in fields.items() if value is not None})
    return schedule is None or not _is_tick(schedule, last, first) or _is_tick(schedule, tick, first)


def _is_to_come(job: Row, tick: str) -> bool:
    schedule, cursor = schedule_in(job), job["scheduled_for"]
    return bool(tick > cursor) and schedule is not None and _is_tick(schedule, tick, cursor)


def _is_tick(schedule: Schedule, tick: str, anchor: str) -> bool:
    at = datetime.fromisoformat(tick)
    return next_tick(schedule, at - timedelta.resolution, datetime.fromisoformat(anchor)) == at


# Parsing a target, which can be a job, a run (`JOB@TIME`), or a job key that looks like a run.


def naming(store: Store, target: str) -> Plan[tuple[str, str | None]]:
    """Splits a target into its job and tick. A key that looks like `JOB@TIME` stays whole if a job has that key."""
    if key_or_run(target):
        with suppress(NotFound):
            yield store.show(target, None, 1)
            return target, None
    return split_run(target)
