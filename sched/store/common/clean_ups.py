"""Finds the clean-ups that have not ended (`sched/model/on_cancel.py`). Every store uses this."""

from collections.abc import Collection
from itertools import batched

from rota.sched.model.dead import PORTION
from rota.sched.model.on_cancel import OUTCOMES, clean_up_id
from rota.sched.store.views import Filter, RowKind
lazy from rota.sched.store.protocol import Store
lazy from rota.sched.store.transaction import Queries

_LIVE: dict[RowKind, str] = {"job": "id", "run": "job_id"}
"""The column of the job's id in each kind of row, in the order in which a job moves."""


def live_clean_ups(store: Store, ids: Collection[str]) -> Queries[dict[str, str]]:
    """For each of these jobs whose clean-up has neither ended nor died, the id of that clean-up.

    A run ends in the transaction that stores its clean-up. So check that the jobs have ended first, and call this afterwards.
    """
    found: dict[str, str] = {}
    for some in batched(sorted(ids), PORTION, strict=False):
        ended = yield from store.rows("history", Filter(jobs=[*some], limit=2 * PORTION))  # a schedule has many runs
        if owners := {clean_up_id(row): row["job_id"] for row in ended if row["outcome"] in OUTCOMES}:
            for kind, column in _LIVE.items():
                rows = yield from store.rows(kind, Filter(jobs=[*owners], limit=None))
                found |= {owners[row[column]]: row[column] for row in rows}
    return found
