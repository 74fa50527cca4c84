"""Reads the large arguments of single rows.

To stay small, lists of jobs and runs have the placeholder LEFT_OUT instead of large arguments.
"""

from datetime import datetime

from rota.sched.base.sizes import LEFT_OUT
from rota.sched.store.views import Filter, Row, RowKind
lazy from rota.sched.store.protocol import Store
lazy from rota.sched.store.transaction import Queries


def is_brief(row: object) -> bool:
    """Whether a list has left out the arguments of this row."""
    return type(row) is dict and row.get("args") == LEFT_OUT


def whole(store: Store, kind: RowKind, row: Row) -> Queries[Row | None]:
    """Returns a row of a list with its full arguments.

    None if the row is no longer of this `kind`, for example because its run has ended.
    """
    if not is_brief(row):
        return row
    if "id" in row:
        which = Filter(job=row["id"], limit=1)
    else:
        end = datetime.fromisoformat(row["ended_at"]) if "ended_at" in row else None  # a tick can end several times
        which = Filter(job=row["job_id"], tick=row["scheduled_for"], since=end, until=end, limit=1)
    found = yield from store.rows(kind, which)
    if not found and (row.get("paused") or row.get("queue_paused")):  # the row may stand for a run
        found = yield from store.rows("run", which)
    return row | {"args": found[0]["args"]} if found else None


def first_whole(store: Store, kind: RowKind, which: Filter) -> Queries[list[Row]]:
    """Lists rows, and reads the full arguments of the first row only."""
    rows: list[Row] = yield from store.rows(kind, which)
    for n, row in enumerate(rows):
        if first := (yield from whole(store, kind, row)):
            return [first, *rows[n + 1 :]]
    return []
