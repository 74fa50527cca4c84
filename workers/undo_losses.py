"""A worker that was declared dead because it could not reach the store clears its runs of blame.

A sweep cannot tell such a worker from one that a handler has crashed, so it counts a loss for each run, and the third loss is poison.
Only the worker knows better, once it has a connection again.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from rota.sched.model.attempts import End, entry
from rota.sched.model.dead import DeadFilter, Redrive, cause_of
from rota.sched.model.states import LOSSES_LIMIT

if TYPE_CHECKING:
    from collections.abc import Sequence

    from rota.sched.model.attempts import Begun
    from rota.sched.store.protocol import AsyncLink, Store

_POISON = cause_of(f"poison: {LOSSES_LIMIT} workers were lost while they ran it")


async def pardon(store: Store, link: AsyncLink, member: int, runs: Sequence[Begun]) -> None:
    """Takes back the losses of the runs that `member` had. Hands back those that no sweep has taken yet."""
    why = f"worker {member} could not reach the store"
    releases = [
        End(run.key, run.fence, "release", error=entry(run.attempt, "WorkerCutOff", why), redispatch=True, waits=True)
        for run in runs
    ]
    taken = await link.run(store.settle(releases))
    lost = [run for run in runs if run.key in taken]
    await link.run(store.settle([End(run.key, run.fence, "pardon", waits=True) for run in lost]))
    if any(taken[run.key].state is None for run in lost):
        which: DeadFilter | None = DeadFilter(cause=_POISON, error=f"worker {member} was lost")
        while which is not None:
            which = (await link.run(store.redrive(which, Redrive(f"worker {member}")))).rest
