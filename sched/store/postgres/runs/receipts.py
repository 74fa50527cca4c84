"""Statements for the receipts of a run's submits and signals (`sched/store/common/run_receipts.py`)."""

from collections.abc import Mapping

from rota.sched.model.job import KEY_SECONDS
from rota.sched.store.postgres.fragments.arrays import text_array
from rota.sched.store.transaction import Queries, Query, first_value
lazy from rota.sched.base.ids import RunKey

OF_RUN = "run "
"""The scope of a receipt is this prefix and its run."""
READ = "select request from rota.key where scope = %s and key = %s"
KEEP = f"""
insert into rota.key as k (scope, key, job_id, request, until)
select %(scope)s, key, %(job)s::uuid, value, clock_timestamp() + interval '{KEY_SECONDS} s'
from unnest((select %(keys)s::text[]), (select %(values)s::text[])) x(key, value) order by key
on conflict (scope, key, tenant) do update set request = case when %(replace)s then excluded.request else k.request end
returning key, request
"""


def read_receipt(run: RunKey, key: str) -> Queries[str | None]:
    return first_value(READ, (f"{OF_RUN}{run}", key))


def keep_receipts(run: RunKey, values: Mapping[str, str], *, replace: bool) -> Queries[dict[str, str]]:
    arrays = {"keys": text_array([*values]), "values": text_array([*values.values()])}
    return dict((yield Query(KEEP, {"scope": f"{OF_RUN}{run}", "job": run.job_id, "replace": replace, **arrays})))
