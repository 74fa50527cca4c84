"""Records in the SQL store the latest attempt of a run whose hosted task has really started."""

from collections.abc import Sequence

import sqlalchemy as sa
from rota.sched.model.states import STATES
from rota.sched.store.sql import tables as t
from rota.sched.store.sql.by_primary_key import MOST_KEYS, delete_keys, delete_some
from rota.sched.store.transaction import Queries, Query, transaction
lazy from rota.sched.base.ids import RunKey

_s = t.run_start.c


@transaction()
def note_starts(starts: Sequence[tuple[RunKey, int]]) -> Queries[None]:
    if latest := dict(starts):
        yield from delete_keys(t.run_start, latest)
        yield Query(sa.insert(t.run_start), [{**key._asdict(), "attempt": latest[key]} for key in sorted(latest)])


@transaction(reads=True)
def has_started(key: RunKey, attempt: int) -> Queries[bool]:
    return bool((yield Query(sa.select(_s.attempt).where(t.of_run(t.run_start, key), _s.attempt == attempt))))


@transaction()
def forget() -> Queries[bool]:
    """Deletes a batch of the records of ended runs. Returns whether more may be left."""
    r = t.run.c
    live = sa.exists().where(r.job_id == _s.job_id, r.scheduled_for == _s.scheduled_for, r.state.in_(STATES))
    return (yield from delete_some(t.run_start, ~live)) == MOST_KEYS
