"""Statements that find the job which a user names (`sched/store/common/find_job.py`)."""

from rota.sched.store.postgres.jobs.access import PLACES
from rota.sched.store.transaction import Query, Steps, first_value
lazy from rota.sched.base.ids import IdRange


def _ends(table: str, column: str) -> str:
    """The first three ids of a range and its last id, which are enough to show whether one job or several match."""
    within = f"select {column} as id from rota.{table} where {column} between %(low)s and %(high)s order by {column}"
    return f"({within} limit 3) union all ({within} desc limit 1)"


WITH_KEY = """
select job_id::text, 1 as rank from rota.key
where scope = %(scope)s and key = %(key)s and (until > clock_timestamp() or rota.key_lives(job_id, until))
union all select job_id::text, 2 from rota.former_name where name = %(key)s and until > clock_timestamp()
order by rank limit 1
"""

FIND = f"select distinct id::text from ({' union all '.join(_ends(*place) for place in PLACES)}) x order by 1 limit 5"

_TENANTS = (f"(select tenant from rota.{table} where {column} = %(id)s limit 1)" for table, column in PLACES)
TENANT = f"{' union all '.join(_TENANTS)} limit 1"


def tenant_of(job_id: str) -> Steps[str | None]:
    return first_value(TENANT, {"id": job_id})


def jobs_named(name: str) -> Steps[list[str]]:
    return [job_id for (job_id,) in (yield Query("select id::text from rota.job where name = %s", [name]))]


def jobs_with_key(key: str, scope: str = "") -> Steps[list[str]]:
    return [job_id for job_id, _ in (yield Query(WITH_KEY, {"key": key, "scope": scope}))]


def jobs_between(span: IdRange) -> Steps[list[str]]:
    return [job_id for (job_id,) in (yield Query(FIND, span._asdict()))]
