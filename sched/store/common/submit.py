"""All ways to submit meet in `submit_jobs`: clients, handlers, AMQP commands, files and `rota apply`."""

from __future__ import annotations

from typing import TYPE_CHECKING, TypeVar

from rota.sched.base.errors import Refused
from rota.sched.base.sizes import LARGE, divided, weight
from rota.sched.store.common.older_members import FEATURES, refuse_new_features
from rota.sched.store.transaction import Query, Steps, Transaction

if TYPE_CHECKING:
    from collections.abc import Sequence

    from rota.sched.model.job import JobRef, NewJob
    from rota.sched.store.protocol import Store

T = TypeVar("T")

BATCH = 1000
"""The most jobs that one transaction stores."""


def submit_jobs(
    store: Store, jobs: Sequence[NewJob], *, repeated: bool = False, own_transaction: bool = True
) -> Transaction[list[JobRef | Refused]]:
    """`Requests.submit` for any jobs. Only those that have members, or are added as members, pass the code of `needs`."""
    if any(job.needs or job.joins for job in jobs):
        from rota.sched.store.common.needs.submit import keeping_needs, with_members

        submit = with_members(keeping_needs(store), jobs, repeated=repeated, own_transaction=own_transaction)
    else:
        submit = store.submit(jobs, repeated=repeated, own_transaction=own_transaction)

    def checked() -> Steps[list[JobRef | Refused]]:
        yield from refuse_new_features(store, [each for job in jobs for each in job.family])
        return (yield from submit.steps())

    return submit.with_steps(checked) if FEATURES else submit


def in_batches(jobs: Sequence[NewJob]) -> list[Sequence[NewJob]]:
    """Divides jobs among transactions. Members count, but stay with their waiter."""
    if not any(job.needs or len(job.args) > LARGE for job in jobs):
        return [jobs[n : n + BATCH] for n in range(0, len(jobs), BATCH)]
    return divided(jobs, BATCH, lambda job: sum(weight(each.args) for each in job.family))


def all_or_none(*submits: Transaction[list[JobRef | Refused]]) -> Transaction[list[JobRef]]:
    """Returns a submit that stores either all jobs or none. If the store rejects a job, it raises the reason."""

    def steps() -> Steps[list[JobRef]]:
        refs = []
        for submit in submits:
            for answer in (yield from submit.steps()):
                if isinstance(answer, Refused):
                    raise answer
                refs.append(answer)
        return refs

    return submits[0].with_steps(steps)


def undone_if_refused(txn: Transaction[T]) -> Transaction[T]:
    """For a request within a handler's transaction, which goes on if the handler catches the refusal."""

    def steps() -> Steps[T]:
        yield Query("savepoint rota_jobs")
        try:
            value = yield from txn.steps()
        except Refused:
            yield Query("rollback to savepoint rota_jobs")
            yield Query("release savepoint rota_jobs")
            raise
        yield Query("release savepoint rota_jobs")
        return value

    return txn.with_steps(steps)
