"""The rights of AMQP users in the SQL store. The table is small, so it is read as a whole."""

from collections.abc import Iterable, Sequence
from types import SimpleNamespace
from typing import Any

import sqlalchemy as sa
from rota.sched.model.access import Right, Sender, covered, forbidden
from rota.sched.store.sql import tables as t
from rota.sched.store.transaction import Queries, Query, transaction
lazy from rota.sched.base.errors import Refused
lazy from rota.sched.store.sql.base import Base


@transaction()
def access(allow: Sequence[Right] = (), revoke: Sequence[Right] = ()) -> Queries[list[Right]]:
    known = yield from all_rights()
    new = [right for right in dict.fromkeys(allow) if right not in known]
    if new:
        yield Query(sa.insert(t.access), [t.right_row(right) for right in new])
    gone = [right for right in known if any(right.within(each) for each in revoke)]
    if gone:
        yield Query(sa.delete(t.access).where(t.access.c.id.in_([t.right_row(right)["id"] for right in gone])))
    return sorted([*new, *gone] if allow or revoke else known, key=str)


def all_rights() -> Queries[list[Right]]:
    a = t.access.c
    return [Right(*row) for row in (yield Query(sa.select(a.amqp_user, a.action, a.handler, a.queue, a.tenant)))]


def allowed(sender: Sender | None, job: Any) -> Queries[bool]:
    """Whether a sender has the rights that it needs on a job or run."""
    return sender is None or covered((yield from all_rights()), sender, job)


def unsubmittable(store: Base, jobs: Sequence[tuple[str, str, str, str | None]]) -> Queries[dict[int, Refused]]:
    refusals: dict[int, Refused] = {}
    for n, (user, handler, queue, tenant) in enumerate(jobs):
        job = SimpleNamespace(handler=handler, queue=queue, tenant=tenant, submitter=user)
        if not (yield from allowed(Sender(user, ["submit"]), job)):
            refusals[n] = forbidden(user, handler, queue, tenant)
        elif not (yield from store.has_queue(queue)):
            refusals[n] = yield from store.no_such_queue(queue)
    return refusals


def permitted(sender: Sender | None, job_id: str) -> Queries[bool]:
    rows: Iterable[Any] = yield Query(sa.select(t.job).where(t.job.c.id == job_id))
    runs: Iterable[Any] = yield Query(sa.select(t.run).where(t.run.c.job_id == job_id))
    rights = yield from all_rights()
    return any(covered(rights, sender, row) for row in (*rows, *runs))


def jobs_of_tenant(ids: Sequence[str], tenant: str) -> Queries[list[str]]:
    stored = sa.select(t.job.c.id, t.job.c.tenant).where(t.job.c.id.in_(ids))
    claimed = sa.select(t.run.c.job_id, t.run.c.tenant).where(t.run.c.job_id.in_(ids))
    return [job_id for job_id, its in (yield Query(sa.union(stored, claimed))) if its == tenant]
