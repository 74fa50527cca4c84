"""Finds the tenants and the job keys of jobs, for the console's lists.

No index finds the key of a job, because it would slow down every submit. But a key expires a fixed time after its submit
(KEY_SECONDS), and its job's id contains the approximate submit time. So the index by expiry narrows the search to a few rows.
"""

from collections.abc import Sequence

from rota.sched.model.job import KEY_SECONDS
from rota.sched.store.postgres.reading.walks import tenants_in
from rota.sched.store.transaction import Queries, Query, transaction
from rota.sched.store.views import RowKind

READ = 5_000
"""The most keys or schedules that one search reads."""
BEFORE, AFTER = 1, 3
"""The search covers the keys that were stored from this many seconds before the time in an id, until this many after it."""

KEYS = """
select k.job_id::text, k.key from unnest(%(starts)s::float8[], %(ends)s::float8[]) w(since, upto) cross join lateral (
  select job_id, scope, key from rota.key where until between to_timestamp(w.since) and to_timestamp(w.upto)
  order by until limit %(each)s) k
where k.scope = '' and k.job_id = any(%(ids)s::uuid[])
"""
_OF_SCHEDULES = f"""
select distinct tenant from (
  select tenant from rota.job where schedule is not null and not paused and waits_for is null limit {READ}) x
where tenant is not null order by tenant
"""
"""The tenants of some schedules. The index of tenants has all jobs, so it would read a tenant's other jobs, too."""


@transaction(reads=True, use_indexes=True)
def tenants(kind: RowKind, most: int) -> Queries[list[str]]:
    table = {"run": "rota.run", "dead": "rota.dead", "history": "rota.history"}.get(kind, "rota.job")
    found = _OF_SCHEDULES if kind == "schedule" else tenants_in(table)
    return [tenant for (tenant,) in (yield Query(f"{found} limit %s", [most]))]


def keys_of(ids: Sequence[str]) -> Queries[dict[str, str]]:
    spans: list[list[float]] = []
    for at in sorted(int(each[:13].replace("-", ""), 16) / 1000 + KEY_SECONDS for each in ids):
        if spans and at - BEFORE <= spans[-1][1]:
            spans[-1][1] = at + AFTER
        else:
            spans.append([at - BEFORE, at + AFTER])
    if not spans:
        return {}
    starts, ends = map(list, zip(*spans, strict=True))
    return dict((yield Query(KEYS, {"starts": starts, "ends": ends, "each": READ // len(spans), "ids": list(ids)})))
