"""Backfills a schedule: adds runs for past ticks that it has missed.

A backfill works in batches, the oldest tick first. Every store that can backfill uses this module, and provides the
statements.

History has no unique key that would keep a tick from running twice. So each batch locks the schedule's row, as a
scheduler does when it creates runs, and then reads its live, dead and ended runs in one snapshot. A run that ends or
dies meanwhile appears exactly once in that snapshot. Only a redrive adds a run without the lock, and the snapshot
already has that run as dead. A dry run locks nothing.
"""

from collections.abc import Sequence
from datetime import datetime
from itertools import islice, takewhile

from rota.sched.base.durations import rfc3339, shifted
from rota.sched.base.errors import NotFound, Refused
from rota.sched.base.ids import RunKey
from rota.sched.model import backfill as rules
from rota.sched.model.backfill import PORTION, UNKNOWN, Backfill, Backfilled, Gap
from rota.sched.model.declared_schedules import schedule_in
from rota.sched.model.former_times import other_times, passed_ticks
from rota.sched.model.on_cancel import OUTCOMES
from rota.sched.model.states import STATES
from rota.sched.store.common.find_job import find_job
from rota.sched.store.common.job_calendars import with_calendars
from rota.sched.store.common.needs.graph import has_finished_work
from rota.sched.store.common.watches import watch_runs
from rota.sched.store.transaction import Queries, transaction
from rota.sched.store.views import Filter, Row
lazy from rota.sched.store.protocol import Store
lazy from rota.sched.timing.schedule import Schedule


@transaction()
def next_batch(store: Store, how: Backfill) -> Queries[tuple[Backfilled, Backfill | None]]:
    """Backfills the first ticks of a range. Returns the result, and the request for the rest."""
    job_id = yield from find_job(store, how.job)
    if not how.dry:
        yield from store.lock_job(job_id, None)
    job = next(iter((yield from store.rows("job", Filter(job=job_id)))), None)
    if job is None:
        raise NotFound(f"job {job_id} has no further ticks, so the store has no schedule to backfill: submit new jobs")
    (job,) = yield from with_calendars(store, [job])
    schedule = _schedule(job_id, job)
    cursor = datetime.fromisoformat(job["scheduled_for"])
    start, end = rules.instants(how, schedule.tz)
    found = list(islice(passed_ticks(schedule, job, start, end), PORTION + 1))
    schedule = found[0][1] if found else schedule  # a batch ends where the schedule's times have changed
    ticks = [tick for tick, _ in takewhile(lambda each: each[1] is schedule, found[:PORTION])]
    batch = Backfilled(job_id, len(ticks), paused=job["paused"])
    if cursor <= end and job["next_run_at"] <= rfc3339((yield from store.clock())):
        batch.unfired = job["scheduled_for"]
    if not ticks:
        return batch, None
    texts = [rfc3339(tick) for tick in ticks]
    moved = other_times(schedule, ticks, job["changes"])
    low, high = min([texts[0], *moved]), max([texts[-1], *moved])
    rows = yield from store.recorded(job_id, low, high, glance=how.dry and how.glance)
    rows = rules.at_present_ticks(rows, moved, job["scheduled_for"])
    keep, now = (yield from store.kept_seconds()), (yield from store.clock())
    kept_from = "" if keep is None else shifted(rfc3339(now), -keep)[:10]  # stores drop whole days
    batch.gaps, batch.left = rules.find_gaps(texts, rows, job["changes"], kept_from)
    if not how.continued and (unreal := rules.no_ticks(schedule, texts[0], batch.gaps, job)):
        batch.gaps, batch.ticks = [gap for gap in batch.gaps if gap not in unreal], batch.ticks - len(unreal)
    yield from _leave_out(store, job, batch, still_wanted=how.still_wanted)
    if how.spacing:  # the rate also counts the runs of an interrupted backfill
        how = rules.after(how, [row.at for row in rows if row.backfilled and row.state in STATES])
    fills = rules.fills(schedule, [gap for gap in batch.gaps if how.unknown or gap.reason != UNKNOWN], how, now)
    if fills and not how.dry:
        yield from store.add_fills(job_id, schedule, fills)
        yield from watch_runs(store, job_id, job["policy"], [fill.tick for fill in fills], now)
    batch.runs = [RunKey(job_id, fill.tick) for fill in fills]
    if len(found) == len(ticks):
        return batch, None
    rest = rules.after(how, [fill.due_at for fill in fills])
    due = not job["paused"] and job["next_run_at"] <= rfc3339((yield from store.clock()))
    return batch, rest._replace(job=job_id, start=rfc3339(found[len(ticks)][0]), end=end, tick_due=due, continued=True)


def _leave_out(store: Store, job: Row, batch: Backfilled, *, still_wanted: bool) -> Queries[None]:
    """Moves the gaps that must not run again to `batch.left`."""
    left = {gap: gap.reason for gap in batch.gaps if not still_wanted and rules.is_ruled_out(gap.reason, gap.detail)}
    left |= dict.fromkeys((yield from _cleaned_up(store, job, batch.gaps)), "cleaned_up")
    batch.gaps = [gap for gap in batch.gaps if gap not in left]
    batch.left.update(left.values())


def _cleaned_up(store: Store, job: Row, gaps: Sequence[Gap]) -> Queries[set[Gap]]:
    """The gaps whose steps the handler's own `on_cancel` may have undone. A new run of the tick would skip these steps."""
    ended, found = [gap for gap in gaps if gap.reason in OUTCOMES], set()
    known = (yield from store.known_handlers([job["handler"]])) if ended else {}
    if any("own_cancel" in each.options.get("on_dead", {}) for each in known.values()):
        for gap in ended:
            if (yield from has_finished_work(store, (yield from store.steps_of(RunKey(job["id"], gap.scheduled_for))))):
                found.add(gap)
    return found


def _schedule(job_id: str, job: Row) -> Schedule:
    if job["schedule"] is None:
        raise Refused(f"job {job_id} runs once, and only schedules have ticks to backfill: see `rota show {job_id}`")
    schedule = schedule_in(job)
    if schedule is None:
        raise Refused(f"the schedule of job {job_id} cannot be computed: correct it with `rota update {job_id}`")
    return schedule
