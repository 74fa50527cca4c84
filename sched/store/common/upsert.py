"""Upserts schedules: submits of a named schedule with `on_conflict="replace"`. Every store uses this.

An upsert of a stored schedule is an update of its whole definition, so it treats due ticks as each update does.

A job's handler and tenant never change, because they decide who may change the job. So, as in `rota apply`, another
handler ends the job. A new job takes over its next tick, its pause and the rest of its `max_runs`. Another tenant has
its own schedule under that name.

A schedule that can end, by `end`, `max_runs` or its rule, has the memory of a declared one (`schedule_jobs.py`), so it stays ended.
"""

from collections.abc import Callable, Iterable
from dataclasses import replace

from rota.sched.base.errors import Conflict, Refused
from rota.sched.base.ids import IdRange
from rota.sched.model.access import Sender
from rota.sched.model.declared_schedules import (
    SUBMITTED,
    Memory,
    difference,
    memories,
    memories_text,
    next_run,
    owner,
    update_to,
    with_stored_ticks,
)
from rota.sched.model.edits import Cancel, Pause, next_ticks
from rota.sched.model.job import JobRef, NewJob, name_taken, replacing
from rota.sched.store.common.changes.locked_job import LockedJob
from rota.sched.store.common.receipts import lock_receipt, write_receipt
from rota.sched.store.common.schedule_jobs import after_end, continue_at, end_locked, memory_of, retimed, schedule_of
lazy from rota.sched.store.common.changes import StoredJob
lazy from rota.sched.store.protocol import Store
lazy from rota.sched.store.transaction import Queries

type Add = Callable[[list[NewJob]], Queries[list[JobRef | Refused]]]


def upsert(store: Store, job: NewJob, named: Iterable[str], add: Add, *, repeated: bool) -> Queries[JobRef | NewJob]:
    """Changes the schedule that has the job's name, and returns a reference to it. Returns the job to store if there is none.

    named: the ids of the jobs that have had the name in the job's tenant a moment ago.
    add: stores jobs whose names are free.
    repeated: an earlier try may have stored the job. Another request may have changed it since, and must not be undone.
    """
    if repeated and (yield from store.jobs_between(IdRange(job.id, job.id))):
        return JobRef(job.id, duplicate=False)
    command = job.submitter and f"Upsert {job.id}"
    if receipt := (yield from lock_receipt(store, command)):
        return JobRef(*receipt)
    for job_id in named:
        if (row := (yield from store.lock_job(job_id, None))) is None:
            continue
        if job.submitter is not None and not (yield from store.lock_job(job_id, Sender(job.submitter, ["change"]))):
            raise name_taken(job)
        if app := owner(row.policy):
            raise Conflict(f"schedule {job.name!r} comes from app {app}: change it in that code, or use another name")
        ref = yield from _change(store, job_id, row, job, add)
        yield from _remember(store, job, ref.id)
        yield from write_receipt(store, command, ref.id, ref.duplicate)
        return ref
    if not _can_end(job):
        return job
    if isinstance(taken := (yield from _begin(store, job, add)), JobRef):
        yield from write_receipt(store, command, taken.id, taken.duplicate)
    return taken


def _can_end(job: NewJob) -> bool:
    schedule = schedule_of(job)
    bounded_rule = any(part in (schedule.rrule or "") for part in ("COUNT=", "UNTIL="))
    return schedule.max_runs is not None or schedule.end is not None or bounded_rule


def _begin(store: Store, job: NewJob, add: Add) -> Queries[JobRef | NewJob]:
    """Stores a schedule whose name has no job, unless it has ended. Returns the job if another submit was faster."""
    name, schedule = str(job.name), schedule_of(job)
    memory = yield from after_end(store, job, (yield from _memories(store, job)), SUBMITTED)
    if memory.was_cancelled and memory.request != job.request:
        memory = Memory()  # another plan under the same name
    schedule = memory.continued(schedule)
    if memory.job is not None and next_run(schedule, memory.runs, (yield from store.clock())) is None:
        if memory.request in {"", job.request}:
            return JobRef(memory.job, duplicate=True)
        used_up = schedule.max_runs is not None and memory.runs >= schedule.max_runs
        remedy = f"raise max_runs above its {memory.runs} runs" if used_up else "give a later end"
        remedy = "give the rule a later start or end" if schedule.rrule and not used_up else remedy
        raise Conflict(f"schedule {name!r} has ended, so this change would never run: {remedy}, or use another name")
    if (yield from add([job._replace(when=schedule)])) != [JobRef(job.id, duplicate=False)]:
        return job
    if memory.runs:
        yield from continue_at(store, job, job.id, memory.runs, None)
    yield from _remember(store, job, job.id)
    return JobRef(job.id, duplicate=False)


def _memories(store: Store, job: NewJob) -> Queries[dict[str, Memory]]:
    """The memories of a name in the job's tenant, and those of apps."""
    name = str(job.name)
    known = memories((yield from store.declarations([name])).get(name))
    if job.tenant is None:
        return known
    # The migration could not move a memory whose job had left history. Its request includes the tenant.
    known = {app: each for app, each in known.items() if app != SUBMITTED or each.request == job.request}
    return known | memories((yield from store.declarations([name], job.tenant)).get(name))


def _remember(store: Store, job: NewJob, job_id: str) -> Queries[None]:
    """Writes the memory of a schedule that can end, whose job has just got the definition of `job`."""
    if _can_end(job) and (row := (yield from store.lock_job(job_id, None))):
        name, memory = str(job.name), (yield from memory_of(store, Memory(request=job.request), job_id, row))
        known = memories((yield from store.declarations([name], job.tenant)).get(name))
        old = known.get(SUBMITTED, Memory())
        if any(getattr(old, each) != getattr(memory, each) for each in ("job", "request", "finally_runs", "anchor")):
            yield from store.write_declarations({name: memories_text({**known, SUBMITTED: memory})}, job.tenant)


def _change(store: Store, job_id: str, row: StoredJob, job: NewJob, add: Add) -> Queries[JobRef]:
    job, by = with_stored_ticks(job, row._asdict()), job.submitter or "a submit"
    if difference(row._asdict(), job) is None:
        return JobRef(job_id, duplicate=True)
    if row.handler == job.handler:
        update = replace(update_to(job, by), id=job.id)  # a repeated try has no second effect
        edited = yield from LockedJob.of(store, job_id, row).carry_out(update)
        return JobRef(job_id, duplicate=False, next_ticks=edited.next_ticks)
    before = yield from retimed(store, job_id, row, job, by)
    yield from end_locked(store, job_id, before.row, Cancel(*replacing(job.id)))
    (ref,) = yield from add([job])
    if isinstance(ref, Refused):
        raise ref
    row = yield from continue_at(store, job, job.id, before.timing.runs, before)
    if before.row.paused_by is not None:
        yield from store.change(job.id, Pause(before.row.paused_by, before.row.paused_reason)).queries()
    return JobRef(ref.id, duplicate=False, next_ticks=next_ticks(before.old.when, row.scheduled_for, row.runs_left))
