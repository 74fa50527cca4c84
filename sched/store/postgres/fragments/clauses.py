"""Clauses that write or lock a row beside the work of their statement."""

from rota.sched.model.job import FORMER_SECONDS

REMEMBER = f"""insert into rota.former_name (name, tenant, job_id, until)
  select name, coalesce(tenant, ''), id, clock_timestamp() + interval '{FORMER_SECONDS} s' from gone where name is not null
  on conflict (name, tenant) do update set job_id = excluded.job_id, until = excluded.until"""
"""Stores the names of the jobs in the CTE `gone`, which were just deleted, so that people can still find them by name."""

KEEP_ENDED = """insert into rota.ended_schedule (job_id, name, tenant, queue, handler, schedule, ended_at)
  select id, name, tenant, queue, handler, schedule, clock_timestamp() from gone where schedule is not null on conflict do nothing"""
"""Stores the schedules among the jobs in the CTE `gone`, so that lists can still show them."""

LIVE_NODE = """me as materialized (
  select id from rota.member where id = %(node)s and state = 'live' for key share
)"""
"""Locks the node's own row, so that a node that was declared dead can neither claim jobs nor begin runs.

KEY SHARE allows heartbeats. It conflicts with the FOR UPDATE lock that a sweep takes before it declares a node dead.
"""

DURABLE = """(select (current_setting('synchronous_commit') <> 'off' or set_config('synchronous_commit', 'on', true) = 'on')
  and (current_setting('client_min_messages') <> 'error' or set_config('client_min_messages', 'warning', true) = 'warning'))"""
"""A condition that is always true. It turns `synchronous_commit` and warnings on if they are off.

A handler's `ctx.transaction()` stores the run's outcome under the user's settings, and that outcome has to survive a
crash of Postgres. Only a warning shows that a commit has not waited for its standby (connections/driver_connections.py).
"""


ADD_QUEUES = """
insert into rota.queue (name) select name from unnest(%s::text[]) x(name)
where not exists (select from rota.queue q where q.name = x.name) order by name on conflict do nothing
"""
