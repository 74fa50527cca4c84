"""Ends and begins the jobs of a named schedule, for `rota apply` and for upserts.

A name can have several jobs in its life, because a cancel ends a job, and so does a change of its handler. `max_runs`
counts the runs of them all. A `Memory` for each name keeps that count, and outlasts jobs and history.
"""

from typing import Any

from rota.sched.base.durations import rfc3339
from rota.sched.base.ids import new_job_id
from rota.sched.model.declared_schedules import Memory, memories
from rota.sched.model.edits import Cancel, Update
from rota.sched.model.retry_and_policy import Policy
from rota.sched.store.common.calendars import stored_bound
from rota.sched.store.common.changes import end_future
from rota.sched.store.common.changes.locked_job import CHANGES, LockedJob
from rota.sched.store.common.watches import watch_again
from rota.sched.store.views import Filter
from rota.sched.timing.edit import Switch
from rota.sched.timing.schedule import Schedule
lazy from rota.sched.model.job import NewJob
lazy from rota.sched.store.common.changes import StoredJob
lazy from rota.sched.store.protocol import Store
lazy from rota.sched.store.transaction import Queries


def schedule_of(job: NewJob) -> Schedule:
    assert isinstance(job.when, Schedule)
    return job.when


def end_locked(store: Store, job_id: str, row: StoredJob, cancel: Cancel) -> Queries[None]:
    """Ends a locked schedule, and lets its live runs finish. Cancels those of a paused one: no user could resume them."""
    if row.paused_by is None:
        yield from end_future(store, job_id, row, cancel.why)
    else:
        yield from store.change(job_id, cancel).queries()


def retimed(store: Store, job_id: str, row: StoredJob, job: NewJob, by: str) -> Queries[LockedJob]:
    """Gives a locked job the times of the one that is about to replace it, so that the rule for edits applies.

    Returns the job as it is then. Raises Exhausted if it would have no further tick.
    """
    as_new = row._replace(tenant=job.tenant)  # the new times may have a calendar of the new tenant
    yield from LockedJob.of(store, job_id, as_new).carry_out(Update(by, when=job.when, from_code=True))
    changed = yield from store.lock_job(job_id, None)
    assert changed is not None
    return (yield from LockedJob.of(store, job_id, changed).bound())


def continue_at(store: Store, job: NewJob, job_id: str, runs: int, before: LockedJob | None) -> Queries[StoredJob]:
    """Lets a new job count on from `runs`, and go on at the next tick of the job `before`, if it replaces one."""
    row, schedule = (yield from store.lock_job(job_id, None)), schedule_of(job)
    assert row is not None
    row = row._replace(runs=runs, runs_left=schedule.max_runs and schedule.max_runs - runs)
    if before is not None:  # schedulers read forward in time, and would miss a due time in the past
        timing = before.timing
        assert isinstance(before.old.when, Schedule)
        schedule = before.old.when  # the same times, with their calendar and their anchor
        row = row._replace(schedule=schedule.to_json())
        row = row._replace(
            scheduled_for=timing.cursor, next_run_at=max(timing.due, row.now), zone_data=before.row.zone_data
        )
        switch = Switch(timing.local(schedule, timing.cursor), timing.ran(schedule)).to_json()
        entry = {"id": new_job_id(), "did": "continued", "by": "Rota", "reason": f"it replaces job {before.id}"}
        yield from store.note(job_id, {**entry, "at": rfc3339(row.now), "from": {}, "switch": switch}, CHANGES)
    kept = ("queue", "schedule", "policy", "version", "scheduled_for", "next_run_at", "zone_data", "runs", "runs_left")
    columns: dict[str, Any] = {name: getattr(row, name) for name in kept}
    yield from store.redefine(job_id, {**columns, "args": job.args, "request": job.request})
    yield from watch_again(store, job_id, job.policy, Policy.from_json(row.policy), row.scheduled_for, row.now)
    yield from store.wake(job_id, at_once=True)
    return row


def memory_of(store: Store, memory: Memory, job_id: str, row: StoredJob) -> Queries[Memory]:
    return memory.of_job(job_id, (yield from stored_bound(store, row.schedule)), row.scheduled_for, row.runs_so_far)


def after_end(store: Store, job: NewJob, known: dict[str, Memory], app: str) -> Queries[Memory]:
    """The memory of a schedule whose job is gone. `known` has the stored memories of its name, by app.

    The job may have been stored or cancelled without a change of the memory, as by an earlier release. The number of
    runs is then estimated from the job's history, or from `max_runs`.
    """
    name, memory = str(job.name), known.get(app)
    if memory is None:
        former = (yield from store.former_jobs([name], job.tenant)).get(name)
        upserts = (
            memories((yield from store.declarations([name], job.tenant)).get(name)) if former and job.tenant else {}
        )
        if former is None or any(each.job == former for each in (*known.values(), *upserts.values())):
            return Memory()
        memory = Memory(former, finally_runs=schedule_of(job).max_runs or 0)
    if memory.job is None or memory.runs == memory.finally_runs:
        return memory
    last = yield from store.rows("history", Filter(job=memory.job, state="cancelled", limit=None))
    if any(row["claimed_at"] is None for row in last):  # the tick that ends a cancelled job was never claimed
        runs = min(memory.finally_runs, memory.runs + (yield from _runs_of(store, memory.job)))
        return memory._replace(runs=runs, finally_runs=runs, was_cancelled=True)
    return memory._replace(runs=memory.finally_runs)


def _runs_of(store: Store, job_id: str) -> Queries[int]:
    """The number of runs of a job that the store still has."""
    which = Filter(job=job_id, limit=None)
    runs = [*(yield from store.rows("run", which)), *(yield from store.rows("dead", which))]
    return len(runs) + sum(row["claimed_at"] is not None for row in (yield from store.rows("history", which)))
