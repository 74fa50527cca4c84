"""The part of an erase that only Postgres needs (`sched/store/common/erase.py`)."""

import json
import re
from collections.abc import Sequence
from typing import Any

from rota.sched.store.postgres.fragments.arrays import quoted
from rota.sched.store.table_names import POSTGRES, Table
from rota.sched.store.transaction import Queries, Query, first_value

TABLES = """
select c.relname::text,
  array(select a.attname::text from pg_attribute a where a.attrelid = c.oid and a.attnum > 0 and not a.attisdropped order by a.attnum),
  array(select a.attname::text from pg_constraint k, unnest(k.conkey) with ordinality x(number, n), pg_attribute a
    where k.conrelid = c.oid and k.contype = 'p' and a.attrelid = c.oid and a.attnum = x.number order by x.n)
from pg_class c where c.relnamespace = 'rota'::regnamespace and c.relname::text = any(%s::text[])
"""
_WITHOUT_PRIMARY_KEY = {"history": ("job_id", "ended_at")}

# A submit that has locked a guard is about to use its key. DROP_GUARDS runs after the lock, so it sees the keys of earlier submits.
_GUARDS = "tenant = '' and job_id is null and (scope, key) in (select * from unnest(%s::text[], %s::text[]))"
LOCK_GUARDS = f"select scope, key from rota.key where {_GUARDS} for update skip locked"
DROP_GUARDS = f"""
delete from rota.key g where {_GUARDS} and not exists (select from rota.key k where k.scope = g.scope and k.key = g.key and k.tenant > '')
"""

# A work message has the tenant only for people (sched/broker/work.py). It has to stay, because it may bundle the runs of others.
UNNAME = """
with found as materialized (
  select id from rota.broker_message
  where position(%(single)s::text::bytea in body) > 0 or position(%(bundled)s::text::bytea in body) > 0 limit %(most)s
),
written as (
  update rota.broker_message
  set body = decode(replace(replace(encode(body, 'escape'), %(single)s::text, '"tenant":null'), %(bundled)s::text, ',null]'), 'escape')
  where id in (select id from rota.broker_message where id in (select id from found) for update skip locked)
)
select exists (select from found)
"""


def tables() -> Queries[dict[str, Table]]:
    """Leaves out the tables that users have created in the same schema."""
    rows = yield Query(TABLES, [[*POSTGRES]])
    return {name: Table(f"rota.{name}", columns, _WITHOUT_PRIMARY_KEY.get(name, key)) for name, columns, key in rows}


def query(sql: str, **params: Any) -> Query:
    """Sends a list of single values as the text of one array, whose type Postgres takes from the column."""
    values: list[Any] = []

    def bound(found: re.Match[str]) -> str:
        value = params[found["name"]]
        if not found["in"]:
            values.append(value)
            return "%s"
        if not isinstance(value[0], tuple):
            values.append(quoted([*map(str, value)]))
            return "= any(%s)"
        values.extend(each for key in value for each in key)
        row = f"({', '.join(['%s'] * len(value[0]))})"
        return f"in ({', '.join([row] * len(value))})"

    return Query(re.sub(r"(?P<in>in )?:(?P<name>\w+)", bound, sql), values)


def drop_guards(keys: Sequence[Sequence[Any]]) -> Queries[None]:
    if free := (yield Query(LOCK_GUARDS, [[each[0] for each in keys], [each[1] for each in keys]])):
        yield Query(DROP_GUARDS, [[*column] for column in zip(*free, strict=True)])


def unname_messages(tenant: str, most: int) -> Queries[bool]:
    name = json.dumps(tenant)
    return first_value(UNNAME, {"single": f'"tenant":{name}', "bundled": f",{name}]", "most": most})
