"""The receipts of a run's submits and signals in the SQL store (`sched/store/common/run_receipts.py`).

The column `request` has `@` and the run's tick before the value, so that housekeeping can find the run.
"""

from collections.abc import Mapping

import sqlalchemy as sa
from rota.sched.base.durations import shifted
from rota.sched.model.job import KEY_SECONDS
from rota.sched.store.sql import tables as t
from rota.sched.store.sql.by_primary_key import KEYS, Delete, in_portions, insert_missing, locking, portions
from rota.sched.store.sql.drivers import MYSQL
from rota.sched.store.transaction import Queries, Query
lazy from rota.sched.base.ids import RunKey
lazy from rota.sched.store.sql.base import Base

_k = t.key.c
_READ = sa.select(_k.id, _k.request).where(_k.id.in_(KEYS), _k.request != "")
_VALUE = 36


def tick_of(request: str) -> str | None:
    """The tick of a receipt's run. None for any other row of the table."""
    return request[1:-_VALUE] if request.startswith("@") else None


def read_receipt(run: RunKey, key: str) -> Queries[str | None]:
    rows = yield Query(_READ, {"keys": [t.key_id(key, f"run {run}")]})
    return rows[0].request[-_VALUE:].lstrip() if rows else None


def keep_receipts(store: Base, run: RunKey, values: Mapping[str, str], *, replace: bool) -> Queries[dict[str, str]]:
    keys = {t.key_id(key, f"run {run}"): key for key in values}
    if store.dialect in MYSQL:
        yield from insert_missing(t.key, [{"id": each} for each in sorted(keys)])
    rows = [] if replace else (yield from in_portions(locking(_READ, t.key), keys))
    known = {keys.pop(row.id): row.request[-_VALUE:].lstrip() for row in rows}
    common = {"job_id": run.job_id, "until": shifted((yield from store.now()), KEY_SECONDS)}
    for some in portions(keys):
        yield Query(Delete(t.key).where(_k.id.in_(some)))
        new = [{"id": each, "request": f"@{run.scheduled_for}{values[keys[each]]:>{_VALUE}}"} for each in some]
        yield Query(sa.insert(t.key), [common | row for row in new])
    return {**values, **known}
