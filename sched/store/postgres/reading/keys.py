"""Finds the idempotency keys of listed jobs. The table of keys has no index by job, because every submit would pay for it.

A key expires KEY_SECONDS after its submit, and the id of its job has about the time of that submit. So the index by expiry leads to
the few keys among which it is.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from rota.sched.model.job import KEY_SECONDS
from rota.sched.store.transaction import Query, Steps

if TYPE_CHECKING:
    from collections.abc import Sequence

READ = 5_000
"""The most keys that one search reads."""
BEFORE, AFTER = 1, 3
"""The search covers the keys that were stored from this many seconds before the time in an id, until this many after it."""

KEYS = """
select k.job_id::text, k.key from unnest(%(starts)s::float8[], %(ends)s::float8[]) w(since, upto) cross join lateral (
  select job_id, scope, key from rota.key where until between to_timestamp(w.since) and to_timestamp(w.upto)
  order by until limit %(each)s) k
where k.scope = '' and k.job_id = any(%(ids)s::uuid[])
"""


class Keys:
    """The keys of listed jobs."""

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
