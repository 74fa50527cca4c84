"""Submits with `on_conflict`: decides whether a new job takes over a key that another job has. Every store uses this.

The row of the key is locked first, and the job that has it is read afterwards, in a statement of its own. So of several submits at
the same time, each sees the job of the one before.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

from rota.sched.base.ids import IdRange
from rota.sched.model.edits import Cancel
from rota.sched.model.job import JobRef

if TYPE_CHECKING:
    from collections.abc import Sequence

    from rota.sched.model.edits import Cancelled
    from rota.sched.model.job import NewJob
    from rota.sched.store.transaction import Steps


class Keys(Protocol):
    """The statements that a store provides for `take_key`."""

    def lock_key(self, job: NewJob) -> Steps[str | None]:
        """Locks the key of a new job. Returns the id of the job that has it. None if the key is free."""

    def free_key(self, job: NewJob) -> Steps[None]:
        """Frees the locked key of a new job."""

    def has_future(self, job_id: str) -> Steps[bool]:
        """Whether a job has not ended: it is scheduled, or has a live run."""

    def jobs_between(self, span: IdRange) -> Steps[Sequence[str]]:
        """As in `Finding`."""

    def cancel(self, job_id: str, tick: str | None, change: Cancel) -> Steps[Cancelled]:
        """As in `Changing`."""


def take_key(store: Keys, job: NewJob, *, repeated: bool) -> Steps[JobRef | None]:
    """Frees the key for a new job. Returns a reference instead if the job must not be stored.

    repeated: an earlier try may have stored the job. Another submit may have replaced it since, and must not be undone.
    """
    if job.on_conflict == "refuse":
        return None
    if repeated and (yield from store.jobs_between(IdRange(job.id, job.id))):
        return JobRef(job.id, duplicate=False)
    known = yield from store.lock_key(job)
    if known is None:
        return None
    if known == job.id or (job.on_conflict == "keep" and (yield from store.has_future(known))):
        return JobRef(known, duplicate=True)
    if job.on_conflict == "replace":
        yield from store.cancel(known, None, Cancel(f"job {job.id}", "it has the same key, and replaces this one"))
    yield from store.free_key(job)
    return None
