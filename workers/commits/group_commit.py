"""One transaction that completes a group of runs, and executes their writes (rule 12 of docs/explanation/protocol.md).

It first stores each run's end, which the store accepts only with a valid fence. Only the writes of accepted runs are
executed. So a group can be repeated after any error, even if the answer to its commit was lost.

The functions here are synchronous. `committers.py` forms the groups of a worker.
"""

import time
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from functools import partial
from typing import NamedTuple

from rota.sched.base.errors import Unreachable
from rota.sched.store.common.forbid_commit import drop_if_changed
from rota.sched.store.transaction import run_now
from rota.sched.store.user_writes import Patience, Write, WriteFailed
from rota.workers.attempts.judge_attempt import judge
from rota.workers.attempts.pending_writes import hand_over
from rota.workers.commits.connection_line import may_wait
from rota.workers.commits.transaction import superseded
lazy import sqlalchemy as sa
lazy from rota.sched.base.ids import RunKey
lazy from rota.sched.model.attempts import End, Standing
lazy from rota.sched.store.protocol import Store
lazy from rota.workers.attempts.attempt import Attempt
lazy from rota.workers.commits.connection_pools import Pools

type Group = Sequence[tuple[Attempt, End]]

WAIT_SECONDS = 30.0
"""An attempt fails if its writes have waited this long for a lock or for the store, or if a statement takes this long."""
LOCK_SECONDS = 0.1, 2.0
"""The first and the longest wait for a lock, in seconds, for a run that commits alone.

Between two tries, other runs can use its connection.
"""


class Failure(NamedTuple):
    """Why a group has not committed, as far as the worker knows.

    suspect: the position of the run whose statement has failed, if that is known.
    contended: another transaction was in the way.
    away: the store was unreachable, and no statement of a run caused the error. The commit may have happened.
    """

    error: BaseException
    suspect: int | None = None
    contended: bool = False
    away: bool = False

    @property
    def at_limit(self) -> bool:
        """Whether the store has refused the connection because it has too many."""
        return isinstance(self.error, Unreachable) and self.error.at_limit

    def may_repeat(self, attempt: Attempt, since: float) -> bool:
        """Whether to try again for an attempt whose writes have waited since this time."""
        if self.at_limit:
            return may_wait(attempt, since)
        return (self.contended or self.away) and time.monotonic() - since < WAIT_SECONDS


def commit(pools: Pools, group: Group, patience: Patience) -> Mapping[RunKey, Standing] | Failure:
    """Commits a group. Returns the runs whose end the store has rejected, with their current state."""
    store, runs = pools.store, [(end, attempt.writes.pending) for attempt, end in group]
    try:
        with pools.write_engine.connect() as connection, ExitStack() as afterwards:
            afterwards.callback(drop_if_changed, connection)
            settle = partial(store.complete, connection, patience=patience)
            execute, drive = partial(_execute, store, connection), partial(store.drive, connection)
            connection.begin()
            with store.forbid_commit(connection):
                refused = run_now(hand_over(store, runs, settle, execute, drive))
            connection.commit()
    except WriteFailed as failed:
        return _failure(store, failed.__cause__ or failed)._replace(suspect=failed.position, away=False)
    except BaseException as error:  # noqa: BLE001 - SQLAlchemy calls functions of the user, which may raise anything
        return _failure(store, error)
    return refused


def _execute(store: Store, connection: sa.Connection, runs: list[list[Write]]) -> None:
    """Executes the writes of each run. The position of a WriteFailed is that of its run."""
    if len(runs) > 1 and (reset := store.between_runs(connection)):
        runs = [writes and writes + reset for writes in runs]
    try:
        store.execute_writes(connection, [write for writes in runs for write in writes])
    except WriteFailed as failed:
        if failed.position is not None:
            failed.position = [n for n, writes in enumerate(runs) for _ in writes][failed.position]
        raise


def _failure(store: Store, error: BaseException) -> Failure:
    if store.is_contention(error):
        return Failure(error, contended=True)
    try:
        with store.outages():
            raise error  # noqa: TRY301 - `outages` examines it
    except BaseException as examined:  # noqa: BLE001 - it is `error`, or the outage
        return Failure(examined, away=isinstance(examined, Unreachable))


def lock_seconds(waited: float) -> float:
    """Returns the seconds that a single run waits for a lock in its next try."""
    return min(max(LOCK_SECONDS[0], waited), LOCK_SECONDS[1])


def end_alone(pools: Pools, attempt: Attempt, end: End, random: float) -> End:
    """Commits the pending writes in a process that has only one run. Returns the end, which is stored if `attempt.completed`.

    `end` is what `judge` returned for the handler. If the writes fail, `attempt.error` has their error.
    """
    if end.kind != "succeeded" or not attempt.writes.pending:
        return end
    end, began, in_doubt = end._replace(waits=True), time.monotonic(), False
    while True:
        waited, attempt.writes.commit = time.monotonic() - began, "sent"
        outcome = commit(pools, [(attempt, end)], Patience(lock_seconds(waited), WAIT_SECONDS))
        if not isinstance(outcome, Failure):
            if not outcome or (in_doubt and outcome[end.key].state is None):
                attempt.writes.commit = "confirmed"
                return end
            outcome, in_doubt = Failure(superseded(attempt)), False
        in_doubt = in_doubt or (outcome.away and not outcome.at_limit)
        attempt.writes.commit = "sent" if in_doubt else "none"
        if not outcome.may_repeat(attempt, began):
            attempt.error = outcome.error
            return judge(attempt, None, outcome.error, random, time.monotonic() - attempt.began)
        time.sleep(lock_seconds(waited) / 4)
