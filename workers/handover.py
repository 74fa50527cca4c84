"""What a run hands over, and the one function that commits it (docs/guides/writes.md has the rule).

A group of runs, `ctx.transaction()`, Django's `atomic()`, an isolated process and the sandbox differ only in their connection.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Protocol

from rota.sched.base.errors import UsageError
from rota.sched.client.plans import all_or_none
from rota.sched.store.common.submit_needs import submit_jobs

if TYPE_CHECKING:
    from collections.abc import Sequence

    from rota.sched.base.ids import RunKey
    from rota.sched.model.attempts import End, Standing
    from rota.sched.model.family import Known
    from rota.sched.model.job import NewJob
    from rota.sched.store.protocol import Store
    from rota.sched.store.transaction import Transaction, Work
    from rota.sched.store.user_writes import Write

MOST_WRITES, MOST_BYTES = 1000, 1_000_000
"""The limits of what one run has pending. A worker keeps the writes of hundreds of runs, and each may be executed several times."""


@dataclass(eq=False, slots=True)
class Pending:
    """What a run has recorded, and no commit has taken yet.

    size: in bytes. `job_size` is the part of the jobs.
    known: the job of each `Submission` among them, so that all calls of a run form one graph.
    """

    writes: list[Write] = field(default_factory=list)
    jobs: list[NewJob] = field(default_factory=list)
    size: int = 0
    job_size: int = 0
    known: Known = field(default_factory=dict)

    def __len__(self) -> int:
        return len(self.writes) + len(self.jobs)

    def add(self, more: Pending) -> Pending:
        """Adds all of `more`, or raises UsageError. Returns the sum."""
        check_limits(len(self) + len(more), self.size + more.size)
        if self is NOTHING:
            return more
        self.writes += more.writes
        self.jobs += more.jobs
        self.size += more.size
        self.job_size += more.job_size
        self.known |= more.known
        return self

    def only_jobs(self) -> Pending:
        """A copy without the writes."""
        return Pending([], [*self.jobs], self.job_size, self.job_size, {**self.known}) if self.jobs else NOTHING


NOTHING = Pending()
"""All attempts without writes share this."""


def check_limits(number: int, size: int) -> None:
    if number > MOST_WRITES or size > MOST_BYTES:
        what = f"{number} writes, the limit is {MOST_WRITES}"
        what = what if number > MOST_WRITES else f"{size} bytes of writes, the limit is {MOST_BYTES}"
        raise UsageError(f"the run would have {what}: write and submit in ctx.transaction(), which has no limit")


class Via(Protocol):
    """A connection with an open transaction. On an asyncio connection, each method returns an awaitable."""

    def settle(self, ends: Sequence[End]) -> Any:
        """Completes runs, or stores their checkpoints, under their fences. Returns those that the store has rejected."""

    def execute(self, runs: Sequence[tuple[End, Pending]]) -> Any:
        """Executes the writes of these runs, in order."""

    def drive(self, txn: Transaction[Any]) -> Any:
        """Runs statements of the store."""


def hand_over(store: Store, via: Via, runs: Sequence[tuple[End, Pending]]) -> Work[dict[RunKey, Standing]]:
    """The statements before a commit. Returns the runs whose fence was not valid, of which nothing is stored.

    Jobs come last, and only with a completion. So a job can pass its own key to its successor.
    """
    refused: dict[RunKey, Standing] = yield via.settle([end for end, _ in runs])
    accepted = [(end, pending) for end, pending in runs if end.key not in refused]
    if any(pending.writes for _, pending in accepted):
        yield via.execute(accepted)
    if jobs := [job for end, pending in accepted if end.kind == "succeeded" for job in pending.jobs]:
        yield via.drive(all_or_none(submit_jobs(store, jobs, own_transaction=False)))
    return refused
