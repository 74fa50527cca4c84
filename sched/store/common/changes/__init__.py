"""Carries out users' changes to stored jobs and queues. Every store uses this, and provides the statements."""

from collections.abc import Collection
from contextlib import suppress
from dataclasses import replace
from itertools import batched
from typing import Any

from rota.sched.base.errors import Conflict, NotFound, Refused
from rota.sched.base.ids import RunKey, check_name, key_or_run
from rota.sched.model import edits
from rota.sched.model.dead import PORTION, DeadFilter
from rota.sched.model.edits import Cancel, Cancelled, Change, Pause, Paused, PauseResult, Resume, Trigger, Update
from rota.sched.model.limits import PauseLimit
from rota.sched.model.limits.held_runs import is_under_pause
from rota.sched.store.common.changes.cancel_many import target_of
from rota.sched.store.common.changes.locked_job import LockedJob, note_declared, warn_if_declared
from rota.sched.store.common.changes.statements import StoredJob
from rota.sched.store.common.find_job import find_job
from rota.sched.store.common.limits.held import pause_runs, take_back
from rota.sched.store.common.limits.pauses import pause_limit
from rota.sched.store.common.needs.graph import ANY_NUMBER, cancel_children, parts_of, pass_on_end
from rota.sched.store.views import Filter
lazy from rota.sched.store.protocol import Store
lazy from rota.sched.store.transaction import Queries

__all__ = ["LockedJob", "Paused", "StoredJob", "carry_out", "discard_if_blocking", "end_future", "note_declared"]


def carry_out(store: Store, target: str, change: Change[Any]) -> Queries[Any]:
    """Applies a change to the job, run or queue `target`."""
    if isinstance(change, Pause | Resume) and change.queue:
        yield from store.lock_limits()
        if not (yield from store.lock_pause(check_name(target, "queue"), queue=True)):
            raise (yield from store.no_such_queue(target))
        seconds = None if isinstance(change, Pause) else 0
        return (yield from pause_limit(store, PauseLimit(f"queue:{target}", seconds, change.by, change.reason)))
    is_key = change.sender is None and key_or_run(target) and (yield from _has_key(store, target))
    name, tick_of_run = (target, None) if is_key else edits.split_target(target, change)
    job_id = yield from find_job(store, name, change.sender)
    if isinstance(change, Cancel) and not change.future_only:
        return (yield from _cancel(store, job_id, tick_of_run, change))
    row = yield from store.lock_job(job_id, change.sender)
    if isinstance(change, Cancel):
        if row is None:
            return Cancelled(False, 0, 0, 0)
        warn_if_declared(row, change)
        return (yield from end_future(store, job_id, row, change.why))
    if row is None:
        return (yield from _change_claimed(store, job_id, change))
    return (yield from LockedJob.of(store, job_id, row).carry_out(change))


def _has_key(store: Store, text: str) -> Queries[bool]:
    with suppress(NotFound):
        return bool((yield from find_job(store, text)))
    return False


def end_future(store: Store, job_id: str, row: StoredJob, why: str) -> Queries[Cancelled]:
    """Ends a locked schedule, and leaves its live runs alone. Raises Refused for a one-off job.

    The job's pause ends with its row. So if that pause applies to any run, the runs take it over, until a user resumes them.
    """
    if row.schedule is None:
        raise Refused(f"job {job_id} runs once, and future_only ends a schedule: cancel this job without it")
    yield from note_declared(store, job_id, row, cancelled=True)
    found = (yield from store.lock_pause(job_id, queue=False)) if row.live and row.paused_by else None
    yield from store.end_schedule(job_id, why)
    if found:
        _, (_, by, at, reason) = found
        runs = yield from store.rows("run", Filter(job=job_id, limit=None))
        if by and at and any(is_under_pause(run, at) for run in runs):
            yield from pause_runs(store, job_id, Pause(by, reason))
    return Cancelled(True, 0, 0, 0, remaining=row.live)


def _cancel(store: Store, job_id: str, tick: str | None, change: Cancel) -> Queries[Cancelled]:
    """Cancels a job or one of its runs, with the members and children that exist only for them.

    If the store finds neither the job nor a run of it, this tries once more. A concurrent pause or update can turn a
    run that waits for a limit back into a job, after the store has searched the jobs and before it searches the runs.
    """
    with suppress(ValueError, TypeError, RecursionError):  # a row that someone has damaged can still be cancelled
        if tick is None and (row := (yield from store.lock_job(job_id, None))):
            warn_if_declared(row, change)
            yield from note_declared(store, job_id, row, cancelled=True)
    done = yield from store.cancel(job_id, tick, change)
    if done.nothing and tick is None:
        done = yield from store.cancel(job_id, tick, change)
    if done.nothing and (yield from discard_if_blocking(store, job_id, tick, change.why)):
        return replace(done, runs=1)
    if not done.nothing:
        done = replace(done, children=(yield from cancel_children(store, [job_id], running=change.running)))
        if change.own_members and (yield from store.own_members([job_id], 1)):
            done = replace(done, members=(yield from _cancel_members(store, job_id, change, done.children)))
    if done.job or done.runs:
        yield from pass_on_end(store, [job_id])
    return done


def _cancel_members(store: Store, waiter: str, change: Cancel, children: Collection[str]) -> Queries[tuple[str, ...]]:
    """Cancels the parts of a cancelled job, except for `children`, and returns their ids. Dead ones stay dead."""
    own, cancelled = Cancel(f"job {waiter}", "the job that needs it was cancelled", running=change.running), list[str]()
    parts = sorted({*(yield from parts_of(store, waiter, ANY_NUMBER))} - {*children})
    for some in batched(parts, PORTION, strict=False):
        runs = yield from store.rows("run", Filter(jobs=[*some], limit=None))
        idle = yield from store.lock_idle([*((job, None) for job in some), *map(target_of, runs)])
        yield from store.end_idle([*idle], own.why)
        cancelled += (ended := {job for job, _ in idle})
        for part in sorted({*some} - ended):
            done = yield from store.cancel(part, None, own)
            if done.nothing:  # as in `_cancel`
                done = yield from store.cancel(part, None, own)
            if not done.nothing or (yield from discard_if_blocking(store, part, None, own.why)):
                cancelled.append(part)
    return tuple(sorted(cancelled))


def discard_if_blocking(store: Store, job_id: str, tick: str | None, why: str) -> Queries[bool]:
    """Discards a dead job if it blocks the later jobs of its order key, which run one after the other.

    So cancelling that job lets the next one start. Returns whether the job was discarded.
    """
    if not any(entry.died for entry in (yield from store.line_entries_of([job_id]))):
        return False
    runs = [
        RunKey(job_id, run["scheduled_for"]) for run in (yield from store.rows("dead", Filter(job=job_id, tick=tick)))
    ]
    return bool(runs and (yield from store.discard(DeadFilter(keys=runs), why).queries()).runs)


def _change_claimed(store: Store, job_id: str, change: Change[Any]) -> Queries[Any]:
    """Changes a job that has no row in the table `job` any more, because a scheduler has turned it into a run.

    `find_job` has already checked the sender's rights.
    """
    taken = not isinstance(change, Resume) and (yield from take_back(store, job_id))
    if taken and isinstance(change, Update) and change.version is not None:
        raise Conflict(
            f"job {job_id} is held by a limit, so it has no version to compare with {change.version}: leave the version out"
        )
    row = yield from store.lock_job(job_id, change.sender)  # another change may have turned the run into a job
    if row is not None:
        result = yield from LockedJob.of(store, job_id, row).carry_out(change)
        if taken:  # it is a job again, with a due time in the past that claims may already have read beyond
            yield from store.wake(job_id, at_once=True)
        return result
    if isinstance(change, Pause | Resume) and (state := (yield from pause_runs(store, job_id, change))):
        return state
    if isinstance(change, Resume | Trigger) and (yield from store.rows("run", Filter(job=job_id, limit=1))):
        if isinstance(change, Resume):
            return PauseResult(job_id, paused=False, changed=False)
        raise NotFound(
            f"job {job_id} has no further ticks, so it can have no extra run: if its run is retrying, "
            "`rota retry` starts it now. Otherwise see `rota explain`"
        )
    raise NotFound(
        f"job {job_id} has no future run to change: its run is already queued, has begun or has ended; see `rota show`"
    )
