"""Undoes the losses counted against runs whose worker was declared dead only because it could not reach the store.

A sweep cannot distinguish such a worker from one that a handler has crashed. So it counts a loss for each of the
worker's runs, and the third loss makes a run dead as "poison". Only the worker knows the real cause, and it corrects
the counts once it has a connection again.
"""

from collections.abc import Sequence

from rota.sched.model.attempts import Begun, End, entry
from rota.sched.model.dead import DeadFilter, Redrive, cause_of
from rota.sched.model.states import LOSSES_LIMIT
lazy from rota.sched.store.protocol import AsyncStoreConnection, Store

_POISON = cause_of(f"poison: {LOSSES_LIMIT} workers were lost while they ran it")


async def undo_losses(store: Store, connection: AsyncStoreConnection, node: int, runs: Sequence[Begun]) -> None:
    """Undoes the loss that was counted against each run of `node`.

    Hands back the runs that no sweep has recovered yet, and redrives the runs that this loss has made dead.
    """
    why = f"worker {node} could not reach the store"
    releases = [
        End(run.key, run.fence, "release", error=entry(run.attempt, "WorkerCutOff", why), redispatch=True, waits=True)
        for run in runs
    ]
    taken = await connection.run(store.settle(releases))
    lost = [run for run in runs if run.key in taken]
    await connection.run(store.settle([End(run.key, run.fence, "undo_loss", waits=True) for run in lost]))
    if any(taken[run.key].state is None for run in lost):
        which: DeadFilter | None = DeadFilter(cause=_POISON, error=f"worker {node} was lost")
        while which is not None:
            which = (await connection.run(store.redrive(which, Redrive(f"worker {node}")))).rest
