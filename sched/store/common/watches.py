"""Writes the watches of deadlines (`rota.sched.model.deadlines`). Every store uses this.

A store adds the watch of a new job itself. Nothing here runs a statement for a job without a deadline.
"""
# ruff: noqa: S608 - only the names of tables and columns are formatted into the SQL

import json
from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime
from itertools import batched
from typing import Any

from rota.sched.base.durations import rfc3339
from rota.sched.model.deadlines import Watch, new_watch
lazy from rota.sched.model.retry_and_policy import Policy
lazy from rota.sched.store.protocol import Store
lazy from rota.sched.store.transaction import Queries

_PORTION = 100
"""The most rows in one statement."""


def insert_rows(store: Store, table: str, rows: Iterable[Mapping[str, Any]]) -> Queries[None]:
    for some in batched(rows, _PORTION, strict=False):
        named = [{f"{name}_{n}": value for name, value in row.items()} for n, row in enumerate(some)]
        values = ", ".join(f"({', '.join(f':{name}' for name in row)})" for row in named)
        sql = f"insert into {store.prefix}{table} ({', '.join(some[0])}) values {values}"
        yield store.query(sql, **{name: value for row in named for name, value in row.items()})


def add_watches(store: Store, watches: Iterable[Watch | None]) -> Queries[None]:
    yield from insert_rows(store, "watch", (each._asdict() for each in watches if each))


def watch_runs(store: Store, job_id: str, policy: Any, ticks: Sequence[str], now: datetime) -> Queries[None]:
    """Watches the triggered or backfilled runs of a locked schedule. `policy` is the schedule's."""
    stored = json.dumps(policy)
    if any(watches := [new_watch(job_id, stored, tick, rfc3339(now), extra=True) for tick in ticks]):
        sql = f"delete from {store.prefix}watch where job_id = :job and extra in :ticks"
        yield store.query(sql, job=job_id, ticks=ticks)
        yield from add_watches(store, watches)


def watch_again(store: Store, job_id: str, old: Policy, new: Policy, tick: datetime, now: datetime) -> Queries[None]:  # noqa: PLR0913, PLR0917 - an edit
    """Has a locked job checked at once, after an edit. `tick` is its next tick.

    The update comes first, because it waits for a check that is about to delete the watch.
    """
    if old.deadline is None and new.deadline is None:
        return
    watch, job = f"{store.prefix}watch", {"job": job_id, "now": rfc3339(now)}
    values = {**job, "policy": json.dumps(new.to_json()), "low": rfc3339(min(tick, now))}
    yield store.query(
        f"update {watch} set policy = :policy, due_at = :now, low_at = case when low_at < :low then low_at else :low end "
        "where job_id = :job",
        **values,
    )
    if old.deadline != new.deadline:
        yield store.query(f"update {watch} set since = :now where job_id = :job and extra = ''", **job)
    yield store.query(
        f"insert into {watch} (job_id, extra, policy, due_at, since, low_at) "
        f"select :job, '', :policy, :now, :now, :low from {store.prefix}store "
        f"where not exists (select 1 from {watch} w where w.job_id = :job and w.extra = '')",
        **values,
    )


def check_soon(store: Store, moved: Mapping[str, datetime]) -> Queries[None]:
    """Has schedules checked no later than at the earlier ticks to which their calendar has moved them."""
    if moved:
        sql = f"update {store.prefix}watch set due_at = :at where job_id in :jobs and extra = '' and due_at > :at"
        yield store.query(sql, at=rfc3339(min(moved.values())), jobs=sorted(moved))
