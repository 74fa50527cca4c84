"""Finds the keys and the tenants for the console's lists. Neither has an index, because every submit would pay for it.

A key expires KEY_SECONDS after its submit, and the id of its job has about the time of that submit. So the index by expiry leads to
the few keys among which it is.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from rota.sched.model.job import KEY_SECONDS
from rota.sched.store.postgres.reading.latest_rows import latest, searched_since
from rota.sched.store.transaction import Query, Steps, transaction
from rota.sched.store.views import Filter

if TYPE_CHECKING:
    from collections.abc import Sequence

    from rota.sched.store.views import RowKind

READ = 5_000
"""The most keys that one search reads."""
BEFORE, AFTER = 1, 3
"""The search covers the keys that were stored from this many seconds before the time in an id, until this many after it."""
JOBS = 1_000
"""The search for tenants reads only this many jobs, because each can have a page of its own."""

KEYS = """
select k.job_id::text, k.key from unnest(%(starts)s::float8[], %(ends)s::float8[]) w(since, upto) cross join lateral (
  select job_id, scope, key from rota.key where until between to_timestamp(w.since) and to_timestamp(w.upto)
  order by until limit %(each)s) k
where k.scope = '' and k.job_id = any(%(ids)s::uuid[])
"""


class Hints:
    """The capability `ListHints`."""

    @transaction(reads=True)
    def tenants(self, kind: RowKind, most: int) -> Steps[list[str]]:
        values: dict[str, object] = {"queue": None, "most": most}
        if kind == "history":
            values["since"] = (yield from searched_since(None)) or "-infinity"
            rows = "rota.history where ended_at >= %(since)s"
        else:
            rows = latest(kind, Filter()) + (f" limit {JOBS}" if kind == "job" else "")
        found = f"select distinct tenant from (select tenant from {rows}) x where tenant is not null order by 1 limit %(most)s"
        return [tenant for (tenant,) in (yield Query(found, values))]

    @staticmethod
    def keys_of(ids: Sequence[str]) -> Steps[dict[str, str]]:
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
