"""Statements that find the job which a user names (`sched/store/common/find_job.py`)."""

from collections.abc import Sequence

from rota.sched.store.postgres.access import PLACES
from rota.sched.store.transaction import Queries, Query, first_value, transaction
lazy from rota.sched.base.ids import IdRange


def _ends(table: str, column: str) -> str:
    """The first three ids of a range and its last id, which are enough to show whether one job or several match."""
    within = f"select {column} as id from rota.{table} where {column} between %(low)s and %(high)s order by {column}"
    return f"({within} limit 3) union all ({within} desc limit 1)"


def _with_key(condition: str) -> str:
    return f"""
with held as (
  select job_id, tenant from rota.key where scope = %(scope)s and key = %(key)s {condition} and job_id is not null
    and (until > clock_timestamp() or rota.key_lives(job_id, until)))
select job_id::text, tenant from held
union all select job_id::text, tenant from rota.former_name
where name = %(key)s {condition} and until > clock_timestamp() and not exists (select from held)
"""


WITH_KEY, WITH_KEY_OF_TENANT = _with_key(""), _with_key("and tenant = %(tenant)s")
NAMED = "select id::text, coalesce(tenant, '') from rota.job where name = %(name)s"
NAMED_OF_TENANT = f"{NAMED} and coalesce(tenant, '') = %(tenant)s"

FIND = f"select distinct id::text from ({' union all '.join(_ends(*place) for place in PLACES)}) x order by 1 limit 5"

_TENANTS = (f"(select tenant from rota.{table} where {column} = %(id)s limit 1)" for table, column in PLACES)
TENANT = f"{' union all '.join(_TENANTS)} limit 1"


def tenant_of(job_id: str) -> Queries[str | None]:
    return first_value(TENANT, {"id": job_id})


def jobs_named(name: str, tenant: str | None = None) -> Queries[dict[str, str]]:
    return dict((yield Query(NAMED if tenant is None else NAMED_OF_TENANT, {"name": name, "tenant": tenant})))


def jobs_with_key(key: str, scope: str = "", tenant: str | None = None) -> Queries[dict[str, str]]:
    values = {"key": key, "scope": scope, "tenant": tenant}
    return dict((yield Query(WITH_KEY if tenant is None else WITH_KEY_OF_TENANT, values)))


def jobs_between(span: IdRange) -> Queries[list[str]]:
    return [job_id for (job_id,) in (yield Query(FIND, span._asdict()))]


@transaction(single=True, again=True, reads=True)
def used_keys(keys: Sequence[str]) -> Queries[list[str]]:
    used = yield Query(
        "select key from rota.key where scope = '' and key = any(%s) and job_id is not null", [list(keys)]
    )
    return [key for key in keys if (key,) in used]
