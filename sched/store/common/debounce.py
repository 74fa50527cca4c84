"""Gives a series of submits with `on_conflict="replace"` a deadline (`max_delay`). Every store uses this.

Each job of the series has the time of its first submit (`Policy.first_submit`). The series ends when a job begins. Once
the deadline has passed, a submit gives its arguments to the job that waits, instead of replacing that job. Otherwise
each new job would go to the end of its queue, and none would begin while submits come faster than jobs start.
"""

from dataclasses import replace
from datetime import datetime, timedelta
from typing import Any, NamedTuple

from rota.sched.base.durations import rfc3339
from rota.sched.base.ids import IdRange
from rota.sched.model.job import JobRef, NewJob
from rota.sched.model.retry_and_policy import Policy, stored_field, to_columns
from rota.sched.store.common.start_signals import receipt
from rota.sched.store.common.watches import watch_again
from rota.sched.timing.schedule import Once
lazy from rota.sched.store.protocol import Store
lazy from rota.sched.store.transaction import Queries


class Unbegun(NamedTuple):
    """A job that has not begun, or its run. `tick` is None if it has no run yet. `since` is its submit, or its due time."""

    tick: str | None
    since: str
    policy: Any
    handler: str
    queue: str
    tenant: str | None
    paused: bool = False


def with_deadline(store: Store, job: NewJob, *, repeated: bool) -> Queries[NewJob | JobRef]:
    """Returns the job with its real time. Returns the job that waits instead, if that has taken over its arguments."""
    assert job.max_delay is not None
    assert isinstance(job.when, Once)
    former, own = (yield from store.lock_key(job)), receipt(job, f"max_delay of {job.id}")
    if repeated and (known := (yield from store.read_key(own))):
        return JobRef(known[0], duplicate=False)
    if repeated and (yield from store.jobs_between(IdRange(job.id, job.id))):
        return JobRef(job.id, duplicate=False)
    waiting, now = former and (yield from _unbegun(store, former)), (yield from store.clock())
    first = (stored_field(waiting.policy, "first_submit") or waiting.since) if waiting else rfc3339(now)
    deadline = datetime.fromisoformat(first) + timedelta(seconds=job.max_delay)
    due = job.when.at or now + timedelta(seconds=job.when.after or 0)
    job = job._replace(
        policy=replace(job.policy, first_submit=first), when=Once(at=deadline) if deadline < due else job.when
    )
    alike = waiting and waiting[3:] == (job.handler, job.queue, job.tenant, False)
    if not (former and waiting and alike and deadline <= now) or stored_field(waiting.policy, "expires"):
        return job
    if (yield from store.edges_to([former])):
        return job  # its parent or waiter would otherwise get the result for other arguments
    yield from store.rewrite(former, waiting.tick, job.args, to_columns(job.policy.to_json())["policy"])
    old, tick = Policy(deadline=stored_field(waiting.policy, "deadline")), waiting.tick or waiting.since
    yield from watch_again(store, former, old, job.policy, datetime.fromisoformat(tick), now)
    yield from store.reserve_keys([own])
    yield from store.write_key(own._replace(id=former))
    return JobRef(former, duplicate=False)


def _unbegun(store: Store, job_id: str) -> Queries[Unbegun | None]:
    if (row := (yield from store.lock_job(job_id, None))) is None:
        run: Unbegun | None = yield from store.lock_unbegun(job_id)
        return run
    if row.schedule:
        return None
    policy = row.policy or {}
    # A job that is due only later, or that waits for others, has to be replaced as usual.
    stands = row.paused or row.next_run_at is None or row.next_run_at > row.now
    return Unbegun(None, rfc3339(row.created_at), policy, row.handler, row.queue, row.tenant, stands)
