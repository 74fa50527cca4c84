"""Reads the runs that were late (`late_runs.py`), and deletes their old rows. Every store uses this."""
# ruff: noqa: S608 - only the names of tables and columns are formatted into the SQL

from collections.abc import Sequence
from datetime import datetime
from typing import Any

from rota.sched.base.durations import rfc3339, shifted
from rota.sched.store.transaction import Queries, transaction
lazy from rota.sched.store.protocol import Store
lazy from rota.sched.store.views import Row

BATCH = 500
"""The most rows that one transaction deletes."""
LISTED, SEARCHED, SHOWN_SECONDS = 100, 1000, 3600.0
"""The status lists LISTED of the latest SEARCHED late runs. One that has ended stays for SHOWN_SECONDS after its report."""

_SHOWN = ("job_id", "scheduled_for", "deadline_at", "reported_at", "handler", "queue", "tenant", "ticks", "reason")


def plain(row: Sequence[Any]) -> list[Any]:
    """A row with its times and ids as text, which Postgres does not return."""
    return [
        rfc3339(each) if isinstance(each, datetime) else each if isinstance(each, int | None) else str(each)
        for each in row
    ]


def _is_open(store: Store) -> str:
    """SQL for whether the late tick `l` has yet to become a run, is alive, or is dead."""
    p, same = store.prefix, "r.job_id = l.job_id and r.scheduled_for = l.scheduled_for"
    places = [f"{p}run r where {same} and (r.ended_at is null or r.state = 'dead')"]
    places = [f"{p}{table} r where {same}" for table in ("run", "dead")] if store.ends_apart else places
    places.append(f"{p}job j where j.id = l.job_id and j.scheduled_for <= l.scheduled_for")
    return f"({' or '.join(f'(select 1 from {each}) is not null' for each in places)})"


def _shown(row: Sequence[Any]) -> Row:
    return dict(zip((name.replace("deadline_at", "deadline") for name in _SHOWN), plain(row), strict=False))


def late_now(store: Store, now: str) -> Queries[list[Row]]:
    """The field `late` of the status."""
    latest = f"select * from {store.prefix}late where reported_at is not null and not overdue order by reported_at desc limit {SEARCHED}"
    rows = yield store.query(
        f"select * from (select {', '.join(_SHOWN)}, {_is_open(store)} as is_open from ({latest}) l) x "
        f"where coalesce(ticks, 1) > 0 and (is_open or reported_at > :since) order by is_open desc, reported_at desc, job_id limit {LISTED}",
        since=shifted(now, -SHOWN_SECONDS),
    )
    return [_shown(row) | {"ended": not row[-1]} for row in rows]


@transaction(use_indexes=True, reads=True)
def late_among(store: Store, runs: Sequence[tuple[str, str]]) -> Queries[list[Row]]:
    """The reports of these runs, which are pairs of a job and a tick. The latest comes last."""
    if not (runs := [run for run in runs if run[1]]):  # a row that was written by hand can lack a valid tick
        return []
    jobs, ticks = zip(*runs, strict=True)
    rows = yield store.query(
        f"select {', '.join(_SHOWN)} from {store.prefix}late where job_id in :jobs and scheduled_for between :first and :last "
        "and not overdue order by deadline_at",
        jobs=sorted({*jobs}),
        first=min(ticks),
        last=max(ticks),
    )
    wanted = {*runs}
    return [row for row in map(_shown, rows) if (row["job_id"], row["scheduled_for"]) in wanted]


@transaction(use_indexes=True)
def forget_late(store: Store, keep: float) -> Queries[bool]:
    """Deletes a batch of the rows that are older than history. Returns whether more may be left.

    A tenant's row stays as long as its alert, which an erase finds through it.
    """
    p, before = store.prefix, shifted(rfc3339((yield from store.clock())), -keep - 86_400)
    places = [f"{p}job a where a.id = l.id"]
    places += [f"{p}{table} a where a.job_id = l.id" for table in ("run", *("dead", "history") * store.ends_apart)]
    no_alert = " and ".join(f"(select 1 from {each} limit 1) is null" for each in places)
    sql = f"select id from {p}late l where reported_at < :before and not {_is_open(store)} and (tenant is null or {no_alert}) limit {BATCH}"
    if ids := [str(each) for (each,) in (yield store.query(sql, before=before))]:
        yield store.query(f"delete from {p}late where id in :ids", ids=ids)
    return len(ids) == BATCH
