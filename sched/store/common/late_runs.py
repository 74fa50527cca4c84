"""Finds late runs, and reports them. Every store uses these transactions, and a scheduler runs them (`sched/scheduler/late_alerts.py`).

`find_late` adds a row to the table `late` in the transaction that moves the watch on, and so does the check of `expect`.
`report` submits the alert in the transaction that marks this row. So each is reported once, whichever scheduler dies.
"""
# ruff: noqa: S608 - only the names of tables and columns are formatted into the SQL

import json
from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

from rota.sched.base.durations import rfc3339, shifted
from rota.sched.base.random_generator import CHANCE
from rota.sched.model.deadlines import UNCLAIMED, Late, Seen, Times, Verdict, Watch, alert_id, judge
from rota.sched.model.declared_schedules import stored_schedule
from rota.sched.model.on_late import Found
from rota.sched.store.common.calendars import read_calendars
from rota.sched.store.common.late_lists import plain
from rota.sched.store.common.submit import all_or_none, in_batches
from rota.sched.store.common.watches import insert_rows
from rota.sched.store.transaction import Queries, transaction
from rota.sched.store.values import Event
from rota.sched.store.views import Filter
lazy from rota.sched.model.job import NewJob
lazy from rota.sched.store.protocol import Store

BATCH = 500
"""The most watches that one transaction checks."""
REPORTS = 100
"""The most late runs that one transaction reports."""
COMMIT_SECONDS = 10.0
"""For this long after its deadline, a check waits for a locked run, whose success may be about to commit."""
AT_ONCE = "0001-01-01T00:00:00.000000Z"


class Report(NamedTuple):
    """A late run, with the name of its schedule, why it is late, and its `on_late` job if it has one."""

    found: Found
    name: str | None
    reason: str
    alert: NewJob | None


@transaction(use_indexes=True, reads=True)
def next_check(store: Store) -> Queries[str | None]:
    """When there is next something to find or to report. None if never."""
    p = store.prefix
    sql = f"select (select min(due_at) from {p}watch), (select 1 from {p}late where reported_at is null limit 1)"
    due, unreported = plain((yield store.query(sql))[0])
    return AT_ONCE if unreported else due


# Finding.


@transaction(use_indexes=True)
def find_late(store: Store) -> Queries[bool]:
    """Checks a batch of due watches. Returns whether more may be due."""
    now = rfc3339((yield from store.clock()))
    sql = (
        f"select {', '.join(Watch._fields)} from {store.prefix}watch where due_at <= :now order by due_at limit {BATCH}"
    )
    watches = [Watch(*plain(row)) for row in (yield store.query(sql + store.skipping_locked(), now=now))]
    if not watches:
        return False
    rows = yield from _seen(store, watches)
    times = yield from _times(store, {row.job_id for each in rows.values() for row in each if row.state == UNCLAIMED})
    verdicts = {each: judge(each, rows[each], times.get(each.job_id), now) for each in watches}
    verdicts = yield from _settled(store, verdicts, now)
    yield from _add_late(store, verdicts, now)
    yield from _move_on(store, verdicts)
    return len(watches) == BATCH and bool(verdicts)


def _seen(store: Store, watches: Sequence[Watch]) -> Queries[dict[Watch, list[Seen]]]:
    """Reads what has become of the ticks of watches. One statement reads all tables, because runs move between them."""
    p, more = store.prefix, "claimed_at, attempt, backfill, handler, queue, tenant"
    within = "job_id in :jobs and scheduled_for >= :low"
    parts = [f"select job_id, scheduled_for, state, reason, ended_at, {more} from {p}run where {within}"]
    if store.ends_apart:
        parts = [
            f"select job_id, scheduled_for, outcome, reason, ended_at, {more} from {p}history where {within} and ended_at >= :low",
            f"select job_id, scheduled_for, 'dead', null, died_at, {more} from {p}dead where {within}",
            f"select job_id, scheduled_for, state, null, null, {more} from {p}run where {within}",
        ]
    parts.append(
        f"select id, scheduled_for, '{UNCLAIMED}', null, null, null, 0, null, handler, queue, tenant from {p}job where id in :jobs"
    )
    lows: dict[str, str] = {}
    for each in watches:
        lows[each.job_id] = min(each.low_at, lows.get(each.job_id, each.low_at))
    by_hour, found = defaultdict[str, list[str]](list), defaultdict[str, list[Seen]](list)
    for job_id, low in lows.items():
        by_hour[low[:13]].append(job_id)
    for jobs in by_hour.values():
        for row in (yield store.query(" union all ".join(parts), jobs=jobs, low=min(lows[each] for each in jobs))):
            found[str(row[0])].append(Seen(*plain(row)))
    return {each: found[each.job_id] for each in watches}


def _times(store: Store, jobs: Collection[str]) -> Queries[dict[str, Times]]:
    """The times of the schedules among these jobs."""
    sql = f"select id, schedule, zone_data from {store.prefix}job where id in :jobs and schedule is not null"
    found = {}
    for job_id, stored, mark in (yield store.query(sql, jobs=sorted(jobs))) if jobs else ():
        try:
            found[str(job_id)] = stored_schedule(json.loads(stored) if isinstance(stored, str) else stored), mark
        except ValueError:
            found[str(job_id)] = None, mark
    calendars = yield from read_calendars(store, (each.own_calendar for each, _ in found.values() if each))
    for job_id, (schedule, mark) in found.items():
        if schedule and (name := schedule.own_calendar):
            found[job_id] = schedule.using(calendars[name]) if name in calendars else None, mark
    return {job_id: Times(*each) for job_id, each in found.items()}


def _settled(store: Store, verdicts: Mapping[Watch, Verdict], now: str) -> Queries[dict[Watch, Verdict]]:
    """Leaves out the runs that are cancelled or replaced but have not ended, and the watches whose run may just have succeeded."""
    late = [each for verdict in verdicts.values() for each in verdict.late]
    jobs = sorted({each.seen.job_id for each in late if each.seen.state in {"running", "dead"}})
    if not jobs:
        return dict(verdicts)
    replaced = yield from store.replacements(jobs)
    running = yield from store.rows("run", Filter(jobs=jobs, state="running", limit=None))
    cancelled = {(run["job_id"], run["scheduled_for"]) for run in running if run["cancel_reason"]}
    sql = f"select job_id, scheduled_for from {store.prefix}run where job_id in :jobs and state = 'running'"
    free = {(*plain(row),) for row in (yield store.query(sql + store.skipping_locked(shared=True), jobs=jobs))}

    def is_unsure(each: Late) -> bool:
        return (
            each.seen.state == "running" and each.seen[:2] not in free and shifted(each.deadline, COMMIT_SECONDS) > now
        )

    return {
        watch: Verdict([each for each in its if each.seen[:2] not in cancelled and watch.job_id not in replaced], new)
        for watch, (its, new) in verdicts.items()
        if not any(map(is_unsure, its))
    }


def _add_late(store: Store, verdicts: Mapping[Watch, Verdict], now: str) -> Queries[None]:
    """Stores late ticks. A deadline that had passed when its run was last reported is no news, as after an edit."""
    found = [(watch, each) for watch, verdict in verdicts.items() for each in verdict.late]
    if not found:
        return
    sql = f"select job_id, scheduled_for, reported_at from {store.prefix}late where job_id in :jobs and scheduled_for >= :low and not overdue"
    jobs, low = sorted({watch.job_id for watch, _ in found}), min(each.tick for _, each in found)
    told: dict[tuple[str, str], str] = {}
    for job_id, tick, at in map(plain, (yield store.query(sql, jobs=jobs, low=low))):
        told[job_id, tick] = max(at or now, told.get((job_id, tick), ""))
    rows = []
    for watch, (seen, tick, deadline, ticks) in found:
        if deadline > told.get((watch.job_id, tick), ""):
            told[watch.job_id, tick] = now
            own = (watch.job_id, tick, deadline, seen.handler, seen.queue, seen.tenant, ticks, False, watch.policy)
            row = Found(alert_id(watch.job_id, tick, deadline, overdue=False), *own)
            rows.append({**row._asdict(), "reported_at": now if ticks == 0 else None})
    yield from insert_rows(store, "late", rows)


def _move_on(store: Store, verdicts: Mapping[Watch, Verdict]) -> Queries[None]:
    """Updates or deletes watches. Schedules with the same times share a statement."""
    alike = defaultdict[tuple[str, tuple[str, str, str | None] | None], list[str]](list)
    for old, (_, new) in verdicts.items():
        alike[old.extra, new and (new.due_at, new.low_at, new.judged_at)].append(old.job_id)
    table, which = f"{store.prefix}watch", "job_id in :jobs and extra = :extra"
    for (extra, times), jobs in alike.items():
        if times is None:
            yield store.query(f"delete from {table} where {which}", jobs=jobs, extra=extra)
        else:
            sql = f"update {table} set due_at = :due, low_at = :low, judged_at = :judged where {which}"
            yield store.query(sql, jobs=jobs, extra=extra, due=times[0], low=times[1], judged=times[2])


def add_overdue(store: Store, job_id: str, tick: str, overdue_at: str) -> Queries[None]:
    """Stores that a schedule has become overdue, so that it is reported as a late run is."""
    yield store.query(
        f"insert into {store.prefix}late ({', '.join(Found._fields)}) "
        f"select :id, id, scheduled_for, :at, handler, queue, tenant, 1, true, policy from {store.prefix}job where id = :job "
        f"and not exists (select 1 from {store.prefix}late l where l.id = :id)",
        id=alert_id(job_id, tick, overdue_at, overdue=True),
        at=overdue_at,
        job=job_id,
    )


# Reporting.


@transaction(use_indexes=True, reads=True)
def unreported(store: Store) -> Queries[list[Found]]:
    """A batch to report. Of many, it picks some at random, so that schedulers share the work."""
    sql = f"select {', '.join(Found._fields)} from {store.prefix}late where reported_at is null limit {5 * REPORTS}"
    rows = yield store.query(sql)
    return [Found(*plain(row)) for row in (CHANCE.sample(rows, REPORTS) if len(rows) > REPORTS else rows)]


@transaction(use_indexes=True, reads=True)
def schedule_names(store: Store, jobs: Sequence[str]) -> Queries[dict[str, str | None]]:
    p = store.prefix
    sql = f"select id, name from {p}job where id in :jobs union all select job_id, name from {p}ended_schedule where job_id in :jobs"
    return {str(job_id): name for job_id, name in (yield store.query(sql, jobs=jobs))}


@transaction(use_indexes=True)
def report(store: Store, reports: Sequence[Report]) -> Queries[list[Report]]:
    """Submits the alerts and adds the events of those late runs that no other scheduler has reported. Returns these."""
    late, now = f"{store.prefix}late", rfc3339((yield from store.clock()))
    sql = f"select id from {late} where id in :ids and reported_at is null{store.skipping_locked()}"
    mine = {str(each) for (each,) in (yield store.query(sql, ids=[each.found.id for each in reports]))}
    reports = [each for each in reports if each.found.id in mine]
    if not reports:
        return []
    cases = " ".join(f"when :id_{n} then :why_{n}" for n in range(len(reports)))
    yield store.query(
        f"update {late} set reported_at = :now, policy = null, reason = case id {cases} end where id in :ids",
        **{f"id_{n}": each.found.id for n, each in enumerate(reports)},
        **{f"why_{n}": each.reason[:2000] for n, each in enumerate(reports)},
        now=now,
        ids=sorted(mine),
    )
    for alerts in in_batches([each.alert for each in reports if each.alert]):
        yield from all_or_none(store.submit(alerts)).queries()
    if runs := [each for each in reports if not each.found.overdue]:  # the check of `expect` adds `job.overdue`
        events = map(_event, runs, (yield from store.numbers(len(runs))), strict=True)
        yield from insert_rows(store, "event", (each._asdict() | {"at": now} for each in events))
    return reports


def _event(each: Report, number: int) -> Event:
    run = each.found
    own = (run.job_id, run.scheduled_for, each.name, run.queue, run.handler, run.tenant)
    return Event(number, "run.late", "", *own, None, each.reason[:2000])
