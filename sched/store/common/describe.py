"""Adds to the rows of a list what people need to read it. The cost depends on the list, and not on the size of the store."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from rota.sched.model.held import is_paused
from rota.sched.store.common.admission import add_causes
from rota.sched.store.views import Filter

if TYPE_CHECKING:
    from collections.abc import Sequence

    from rota.sched.store.transaction import Steps
    from rota.sched.store.views import Row


def describe(store: Any, rows: Sequence[Row]) -> Steps[list[Row]]:
    """Returns jobs or runs with `label`, the name or key of their job if it is known. Held runs also get `waits`, without `ahead`."""
    ids = sorted({row.get("job_id") or row["id"] for row in rows if not row.get("name")})
    of_runs = sorted({row["job_id"] for row in rows if "job_id" in row})
    jobs = (yield from store.rows("job", Filter(jobs=of_runs, limit=len(of_runs)))) if of_runs else []
    labels = {job["id"]: job["name"] for job in jobs if job["name"]}
    labels |= yield from store.keys_of([each for each in ids if each not in labels])
    found = [{**row, "label": row.get("name") or labels.get(row.get("job_id") or row["id"])} for row in rows]
    yield from add_causes(store, [run for run in found if run.get("state") == "held" and not is_paused(run)])
    return found
