"""The recipients of notices (`sched/gateway/notices.py`). The trigger `notify` stores the ends of their jobs."""

import json
from collections.abc import Sequence

from rota.sched.store.postgres.fragments.arrays import array
from rota.sched.store.postgres.upkeep.events import PUBLISHES
from rota.sched.store.transaction import Queries, Query, transaction
from rota.sched.store.values import Recipient

_COLUMNS = ", ".join(Recipient._fields)
KEEP = f"""
insert into rota.recipient ({_COLUMNS}, due_at)
select {_COLUMNS}, clock_timestamp() + make_interval(secs => pause_s) from json_populate_recordset(null::rota.recipient, %s::json)
on conflict (id) do update set notified = excluded.notified, pause_s = excluded.pause_s, due_at = excluded.due_at
"""
FORGET = "delete from rota.recipient where id = any(%s::uuid[])"
DUE = f"""
with ended as (delete from rota.job_end where {PUBLISHES} returning job_id),
woken as (
  update rota.recipient set due_at = 'epoch', pause_s = 0 where job_id = any(array(select job_id from ended)) returning *
),
due as (select * from rota.recipient where due_at <= now() and {PUBLISHES} order by due_at limit %(most)s)
select id::text, job_id::text, {", ".join(Recipient._fields[2:])}
from (select * from woken union all select * from due where id not in (select id from woken)) x order by due_at limit %(most)s
"""


@transaction()
def keep_recipients(kept: Sequence[Recipient], forgotten: Sequence[str] = ()) -> Queries[None]:
    if kept:
        yield Query(KEEP, [json.dumps([each._asdict() for each in kept])])
    if forgotten:
        yield Query(FORGET, [array(forgotten)])


@transaction(single=True, again=True)
def due_recipients(node: int, most: int) -> Queries[list[Recipient]]:
    return [Recipient(*row) for row in (yield Query(DUE, {"node": node, "most": most}))]
