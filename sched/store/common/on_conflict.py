"""Submits with `on_conflict`: decides whether a new job takes over the job key of another job.

Every store uses this module. Each key has a row, which names the job that has the key. A submit first locks that row.
It then reads the job that has the key, in a separate statement. So each of several concurrent submits sees the job of
the previous one.

A replaced job may be running, or dead. The submit does not write to its run, because a caller's open transaction would
then block the end of the running attempt. Instead, it stores two facts in separate tables:

- The job is replaced. The store begins no further attempt of it, and cancels its run as soon as the current attempt is
  over.
- The job still runs under the key (`key_runner`). Each new job of the key waits until that job has ended
  (`Policy.after`).

If members or children of the replaced job are running, the new job and its members wait for all of these (`barrier_of`).
They also wait for the clean-ups of all these jobs (`limits/admission.py`).

With `on_conflict="keep"`, a dead job loses its key to the next job. A redrive gives the key back (`redrive.py`).
"""

from dataclasses import replace

from rota.sched.base.errors import Refused
from rota.sched.base.ids import IdRange
from rota.sched.model.edits import Cancel
from rota.sched.model.job import JobRef, NewJob, replacing
from rota.sched.model.limits.gates import barrier_of
from rota.sched.store.common.changes import discard_if_blocking
from rota.sched.store.common.clean_ups import live_clean_ups
from rota.sched.store.common.debounce import with_deadline
from rota.sched.store.common.needs.graph import parts_of, pass_on_end
lazy from rota.sched.store.protocol import Store
lazy from rota.sched.store.transaction import Queries


def take_over(store: Store, job: NewJob, *, repeated: bool) -> Queries[JobRef | NewJob]:
    """Frees the key for a new job, and returns the job to store. Returns a reference instead if it must not be stored.

    repeated: an earlier try may have stored the job. Another submit may have replaced it since, and must not be undone.
    """
    if job.on_conflict == "refuse":
        return job
    if job.max_delay is not None:
        if isinstance(timed := (yield from with_deadline(store, job, repeated=repeated)), JobRef):
            return timed
        job = timed
    former = yield from _free(store, job, repeated=repeated)
    if isinstance(former, JobRef):
        return former
    if former is not None and (yield from store.is_there(former)):
        # `_free` has already cancelled the job. Cancel again, because a concurrent pause can turn a run that waits for
        # a limit back into a job, which the first cancel may have missed.
        yield from store.cancel(former, None, Cancel(*replacing(job.id)))
        yield from store.note_replaced(former, job.id)
        if (yield from store.has_future(former)):
            yield from store.note_runner(job, former)
        else:
            yield from discard_if_blocking(store, former, None, Cancel(*replacing(job.id)).why)
    before = yield from store.runner(job)
    waits = before is not None and (yield from store.has_future(before))
    if former is not None and (yield from _needs_barrier(store, former, job.id, before)):
        return job._replace(policy=replace(job.policy, after=barrier_of(job.id)))
    return job._replace(policy=replace(job.policy, after=before)) if waits else job


def _needs_barrier(store: Store, former: str, replacement: str, runner: str | None) -> Queries[bool]:
    """Whether a replacement also has to wait for running members or children, or for clean-ups.

    These belong to the replaced job, or to one that it had replaced itself. If so, this notes all jobs that still run or
    clean up under the new replacement, where its barrier finds them.
    """
    jobs = {*(yield from store.replaced_by([former, replacement])), former, runner or former}
    live = set()
    for job_id in sorted(jobs):
        if (yield from store.has_future(job_id)):
            live.add(job_id)
    cleaning = yield from live_clean_ups(store, jobs - live)
    if not (cleaning or live - {runner}):
        return False
    for job_id in sorted({*live, *cleaning}):
        yield from store.note_replaced(job_id, replacement)
    return True


def _keeps_events(store: Store, known: str, job: NewJob) -> Queries[bool]:
    """Whether a replacement has to leave a dead job to its redrive. Raises Refused for a live job that it must not cancel.

    Only its handler knows whether it has finished with the start signals that it has taken, so no other job may get them.
    """
    if not ((yield from store.has_taken_signals(known)) and (yield from store.is_there(known))):
        return False
    if (yield from store.replacements([known])):  # it is handing over to its successor
        return False
    if (yield from store.has_future(known)):
        raise Refused(
            f"job {known} has job key {job.key!r}, and has taken signals of submits, which a replacement would lose: give this "
            f"submit a signal, too, or run `rota cancel {known}` first"
        )
    return True


def _replace(store: Store, known: str, replacement: str) -> Queries[None]:
    """Cancels a job, and the jobs that were submitted only as its `needs`. No retry or redrive brings these back."""
    parts = yield from parts_of(store, known)
    change = Cancel(*replacing(replacement))
    # The signals of a job that has ended follow its key, unless they were cancelled with it (`start_signals.py`).
    inherits = (yield from store.unread_signals(known)) and (yield from store.is_there(known))
    yield from store.cancel(known, None, change)
    if inherits:
        yield from store.pass_signals(known, replacement)
    for part in parts:
        done = yield from store.cancel(part, None, change)
        if not (done.job or done.runs) and (yield from store.is_there(part)):
            yield from store.note_replaced(part, replacement)
            yield from discard_if_blocking(store, part, None, change.why)
    for part in sorted((yield from live_clean_ups(store, parts))):
        yield from store.note_replaced(part, replacement)
    yield from pass_on_end(store, [known])


def _free(store: Store, job: NewJob, *, repeated: bool) -> Queries[JobRef | str | None]:
    """Frees the key, and returns the id of the job that is replaced, if any. Returns a reference if the key stays taken."""
    if repeated and (yield from store.jobs_between(IdRange(job.id, job.id))):
        return JobRef(job.id, duplicate=False)
    known = yield from store.lock_key(job)
    if known is None:
        return None
    if known == job.id or (job.on_conflict == "keep" and (yield from store.has_future(known))):
        return JobRef(known, duplicate=True)
    if replaces := job.on_conflict == "replace" and not (yield from _keeps_events(store, known, job)):
        yield from _replace(store, known, job.id)
    else:
        yield from store.note_former(job, known)
    yield from store.free_key(job)
    return known if replaces else None
