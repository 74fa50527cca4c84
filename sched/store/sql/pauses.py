"""Reads and writes the table `pause` of the SQL store (`sched/store/pauses.py`)."""

from collections.abc import Iterable, Mapping
from typing import Any

import sqlalchemy as sa
from rota.sched.store.pauses import COLUMNS, PauseKind, StoredPause, run_target
from rota.sched.store.sql import tables as t
from rota.sched.store.sql.by_primary_key import KEYS, Delete, in_portions, insert_missing, locking, portions
from rota.sched.store.sql.drivers import MYSQL
from rota.sched.store.transaction import Queries, Query
lazy from rota.sched.base.ids import RunKey
lazy from rota.sched.store.sql.base import Base

_p, _j, _r = t.pause.c, t.job.c, t.run.c
FIELDS = [_p[name] for name in COLUMNS]
"""The columns of a `StoredPause`."""
OF_RUN = sa.and_(
    _p.kind == "run", _r.job_id == sa.func.substr(_p.target, 1, 36), _r.scheduled_for == sa.func.substr(_p.target, 38)
)
"""Joins each pause of a run to that run."""
_READS = {
    kind: sa.select(_p.target, *FIELDS).where(_p.kind == kind, _p.target.in_(KEYS)) for kind in ("job", "run", "limit")
}
_ENDED = sa.or_(
    (_p.kind == "job") & ~sa.exists().where(_j.id == _p.target, _j.paused),
    (_p.kind == "run") & ~sa.exists().where(OF_RUN, _r.ended_at.is_(None)),
)


def paused_at(kind: PauseKind, target: Any) -> sa.ScalarSelect[Any]:
    """The time of a pause, for use in another statement."""
    return (
        sa.select(_p.paused_at).where(_p.kind == kind, _p.target == target).correlate_except(t.pause).scalar_subquery()
    )


def read_pauses(kind: PauseKind, targets: Iterable[str]) -> Queries[dict[str, StoredPause]]:
    return {target: StoredPause(*rest) for target, *rest in (yield from in_portions(_READS[kind], targets))}


def of_runs(runs: Iterable[RunKey]) -> Queries[dict[RunKey, StoredPause]]:
    """The pauses of those runs that have one of their own."""
    keys = {run_target(*key): key for key in runs}
    return {keys[target]: pause for target, pause in (yield from read_pauses("run", keys)).items()}


def lock_stored(kind: PauseKind, target: str) -> Queries[StoredPause]:
    """Reads the pause of a locked and paused row. With the lock, it also sees past the snapshot of a caller's transaction."""
    rows = yield Query(locking(_READS[kind], t.pause), {"keys": [target]})
    return next((StoredPause(*rest) for _, *rest in rows), StoredPause())


def write_pauses(store: Base, kind: PauseKind, pauses: Mapping[str, StoredPause | None]) -> Queries[None]:
    """Stores pauses by their targets. None deletes a pause, which should exist: MariaDB would lock the gap otherwise."""
    for target, pause in sorted(pauses.items()):
        if pause:
            key, values = {"kind": kind, "target": target}, dict(zip(COLUMNS, pause, strict=True))
            if store.dialect in MYSQL:
                yield from insert_missing(t.pause, [key])
                yield Query(sa.update(t.pause).filter_by(**key).values(values))
            else:
                yield from delete_pauses(kind, [target])
                yield Query(sa.insert(t.pause), [key | values])
    yield from delete_pauses(kind, (target for target, pause in pauses.items() if pause is None))


def delete_pauses(kind: PauseKind, targets: Iterable[str]) -> Queries[None]:
    for some in portions(targets):
        yield Query(Delete(t.pause).where(_p.kind == kind, _p.target.in_(some)))


def forget_ended() -> Queries[None]:
    """Deletes the pauses of jobs and runs that have ended."""
    for kind in ("job", "run"):
        ended = sa.select(_p.target).where(_p.kind == kind, _ENDED)
        if targets := [target for (target,) in (yield Query(ended))]:
            # A job with the same id may have been paused meanwhile, so this checks again under the lock.
            yield from in_portions(locking(_READS[kind], t.pause), targets)
            still = yield from in_portions(ended.where(_p.target.in_(KEYS)), targets)
            yield from delete_pauses(kind, (target for (target,) in still))
