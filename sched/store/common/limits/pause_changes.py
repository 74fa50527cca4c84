"""Records who has paused and resumed queues and limits, and why. A pause itself forgets that when it ends."""
# ruff: noqa: S608 - only the names of tables and columns are formatted into the SQL

from datetime import datetime
from typing import NamedTuple

from rota.sched.base.durations import rfc3339
from rota.sched.base.ids import new_job_id
from rota.sched.store.transaction import Queries, transaction
lazy from rota.sched.model.limits import PauseLimit
lazy from rota.sched.store.protocol import Store

KEPT = 200
"""The record has the latest changes, of all limits together."""
_LATEST_FIRST = "order by changed_at desc, id desc"


class PauseChange(NamedTuple):
    """target: the name of a limit, `queue:NAME` or `tenant:NAME`.

    did: "paused" or "resumed".
    """

    target: str
    did: str
    changed_by: str
    changed_at: str
    reason: str | None


_COLUMNS = ", ".join(PauseChange._fields)


def record(store: Store, change: PauseLimit, now: datetime) -> Queries[None]:
    """Call this after `lock_limits`."""
    table, (kind, _, name) = f"{store.prefix}pause_change", change.name.partition(":")
    did = "resumed" if change.seconds == 0 else "paused"
    row = PauseChange(change.name, did, change.by, rfc3339(now), change.reason or None)._asdict()
    row |= {"id": new_job_id(), "tenant": name if kind == "tenant" else None}
    yield store.query(f"insert into {table} ({', '.join(row)}) values (:{', :'.join(row)})", **row)
    if old := (yield store.query(f"select id from {table} {_LATEST_FIRST} limit {KEPT} offset {KEPT}")):
        yield store.query(f"delete from {table} where id in :ids", ids=[each for (each,) in old])


@transaction(reads=True)
def pause_changes(store: Store) -> Queries[list[PauseChange]]:
    """The record, the latest change first."""
    rows = yield store.query(f"select {_COLUMNS} from {store.prefix}pause_change {_LATEST_FIRST} limit {KEPT}")
    return [PauseChange(*row) for row in rows]
