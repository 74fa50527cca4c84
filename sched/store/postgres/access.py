"""Access rights of AMQP users: the table `access`, and the SQL condition that checks a right on a job or run.

The condition is part of each statement that changes a row, so revoking a right takes effect with the next statement. To a
sender without the right, a row looks missing: the response is the same as for an unknown id.
"""

from collections.abc import Sequence
from typing import Any

from rota.sched.model.access import SHELL, Right, Sender, forbidden
from rota.sched.store.transaction import Queries, Query, transaction
lazy from rota.sched.base.errors import Refused
lazy from rota.sched.store.postgres.base import Base


def may(row: str, needs: str = "%(needs)s::text[]", user: str = "%(user)s::text") -> str:
    """SQL that is true if `user` has the rights `needs` on `row`, a job or run. A null user may do everything.

    Users may change and redrive what they submitted themselves, except for jobs of the shell handler. Everything else
    needs an entry in `access`.
    """
    return f"""({user} is null or not exists (
    select from unnest({needs}) need(action)
    where not (need.action <> 'submit' and {row}.handler <> '{SHELL}' and {row}.submitter is not distinct from {user})
      and not exists (
        select from rota.access a where a.amqp_user in ({user}, '*') and a.action = need.action
          and coalesce(a.handler = {row}.handler, {row}.handler <> '{SHELL}')
          and coalesce(a.queue = {row}.queue, true) and coalesce(a.tenant = coalesce({row}.tenant, ''), true))))"""


PLACES = (("job", "id"), ("run", "job_id"), ("dead", "job_id"), ("history", "job_id"))
PERMITTED = " union all ".join(
    f"(select 1 from rota.{table} x where x.{column} = %(id)s and {may('x')} limit 1)" for table, column in PLACES
)
_TENANT = " union all ".join(f"(select tenant from rota.{table} where {key} = one limit 1)" for table, key in PLACES)
OF_TENANT = f"select one::text from unnest(%(ids)s::uuid[]) j(one) where ({_TENANT} limit 1) = %(tenant)s"


_ALLOWED = may("x", "array['submit']", "x.submitter")
UNSUBMITTABLE = f"""
select x.n::int, {_ALLOWED}
from unnest(%(submitters)s::text[], %(handlers)s::text[], %(queues)s::text[], %(tenants)s::text[])
  with ordinality x(submitter, handler, queue, tenant, n)
where not (exists (select from rota.queue q where q.name = x.queue) and {_ALLOWED})
"""

_COLUMNS = "amqp_user, action, handler, queue, tenant"
_ENTRIES = (
    "unnest(%(users)s::text[], %(actions)s::text[], %(handlers)s::text[], %(queues)s::text[], %(tenants)s::text[])"
)
RIGHTS = f"select {_COLUMNS} from rota.access order by {_COLUMNS}"
ALLOW = f"insert into rota.access ({_COLUMNS}) select * from {_ENTRIES} on conflict do nothing returning {_COLUMNS}"
REVOKE = f"""
delete from rota.access using {_ENTRIES} x(u, a, h, q, t)
where amqp_user = u and action = a and coalesce(handler = h, h is null) and coalesce(queue = q, q is null)
  and coalesce(tenant = t, t is null)
returning {_COLUMNS}
"""


@transaction()
def access(allow: Sequence[Right] = (), revoke: Sequence[Right] = ()) -> Queries[list[Right]]:
    if not (allow or revoke):
        return [Right(*row) for row in (yield Query(RIGHTS))]
    changed = []
    for sql, rights in ((ALLOW, allow), (REVOKE, revoke)):
        if rights:
            names = ("users", "actions", "handlers", "queues", "tenants")
            columns = map(list, zip(*rights, strict=True))
            changed += yield Query(sql, dict(zip(names, columns, strict=True)))
    return sorted([Right(*row) for row in changed], key=str)


def unsubmittable(store: Base, jobs: Sequence[tuple[str, str, str, str | None]]) -> Queries[dict[int, Refused]]:
    users, handlers, queues, tenants = map(list, zip(*jobs, strict=True))
    params = {"submitters": users, "handlers": handlers, "queues": queues, "tenants": tenants}
    rows = yield Query(UNSUBMITTABLE, params)
    refusals = {}
    for n, allowed in rows:
        user, handler, queue, tenant = jobs[n - 1]
        refusals[n - 1] = (
            (yield from store.no_such_queue(queue)) if allowed else forbidden(user, handler, queue, tenant)
        )
    return refusals


def permitted(sender: Sender | None, job_id: str) -> Queries[bool]:
    return bool((yield Query(PERMITTED, {"id": job_id, **rights_of(sender)})))


def jobs_of_tenant(ids: Sequence[str], tenant: str) -> Queries[list[str]]:
    return [job_id for (job_id,) in (yield Query(OF_TENANT, {"ids": [*ids], "tenant": tenant}))]


def rights_of(sender: Sender | None) -> dict[str, Any]:
    """The parameters of `may`."""
    return {"user": sender and sender.user, "needs": list(sender.needs) if sender else []}
