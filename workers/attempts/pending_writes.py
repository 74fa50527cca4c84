"""Commits the writes and jobs that a run has recorded, together with the run's completion (docs/guides/writes.md).

`ctx.write` and `ctx.follow` only add to the run's `Pending`. `hand_over` is the one function that executes them. Group
commits, `ctx.transaction()`, Django's `atomic()`, isolated processes and the sandbox all call it, each with its own
connection.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any

from rota.sched.base.errors import UsageError
from rota.sched.base.sizes import HIGHEST_LIMIT
from rota.sched.store.common.steps import with_signals
from rota.sched.store.common.submit import all_or_none, submit_jobs
lazy from rota.sched.base.ids import RunKey
lazy from rota.sched.model.attempts import End, Standing
lazy from rota.sched.model.job import NewJob
lazy from rota.sched.model.job_graph import Known
lazy from rota.sched.store.protocol import Store
lazy from rota.sched.store.transaction import SyncOrAsync, Transaction
lazy from rota.sched.store.user_writes import Write

MOST_WRITES, MOST_BYTES = 1000, 1_000_000
"""The limits of one run's pending writes. A worker keeps those of hundreds of runs, and may execute each again."""


@dataclass(eq=False, slots=True)
class Pending:
    """The writes and jobs that a run has recorded, and that are not committed yet.

    size: the bytes of the writes and of the jobs' arguments.
    known: the job that each `Submission` has become, so that calls which name the same submission share its job.
    args: the bytes of the jobs' arguments alone. They have their own limit, which is high enough for any single job.
    """

    writes: list[Write] = field(default_factory=list)
    jobs: list[NewJob] = field(default_factory=list)
    size: int = 0
    known: Known = field(default_factory=dict)
    args: int = 0

    def __len__(self) -> int:
        return len(self.writes) + len(self.jobs)

    @property
    def extent(self) -> tuple[int, int, int, int]:
        return len(self.writes), len(self.jobs), self.size, self.args

    def up_to(self, extent: tuple[int, int, int, int]) -> Pending:
        """Returns a copy without what was added after `extent`."""
        writes, jobs, size, args = extent
        return Pending(self.writes[:writes], self.jobs[:jobs], size, self.known, args) or NOTHING

    def described(self, first_write: int, first_job: int) -> tuple[str, ...]:
        """Names the writes and the jobs from these positions on, for a message. It shows no values."""
        handlers = sorted({job.handler for job in self.jobs[first_job:]})
        writes, jobs = len(self.writes) - first_write, len(self.jobs) - first_job
        return (
            *[f"{writes} statement{'s' * (writes > 1)} of ctx.write"] * (writes > 0),
            *[f"{jobs} follow-up job{'s' * (jobs > 1)} ({', '.join(handlers[:5])})"] * (jobs > 0),
        )

    def add(self, more: Pending) -> Pending:
        """Adds all of `more`, or raises UsageError. Returns the sum."""
        args = self.args + more.args
        number = len(self.writes) + len(self.jobs) + len(more.writes) + len(more.jobs)
        check_limits(number, self.size + more.size - args, args)
        if self is NOTHING:
            return more
        self.writes += more.writes
        self.jobs += more.jobs
        self.size += more.size
        self.args = args
        self.known |= more.known
        return self


NOTHING = Pending()
"""The empty `Pending` that all attempts without writes or jobs share. `add` never changes it."""


def check_limits(number: int, size: int, args: int = 0) -> None:
    if number > MOST_WRITES:
        what = f"{number} writes, the limit is {MOST_WRITES}"
    elif size > MOST_BYTES:
        what = f"{size} bytes of writes, the limit is {MOST_BYTES}"
    elif args > HIGHEST_LIMIT:
        what = f"{args} bytes of arguments of new jobs, the limit is {HIGHEST_LIMIT}"
    else:
        return
    raise UsageError(f"the run would have {what}: write and submit in ctx.transaction(), which has no limit")


def hand_over(
    store: Store,
    runs: Sequence[tuple[End, Pending]],
    settle: Callable[[list[End]], Any],
    execute: Callable[[list[list[Write]]], Any],
    drive: Callable[[Transaction[Any]], Any],
) -> SyncOrAsync[dict[RunKey, Standing]]:
    """Stores the outcomes, writes and jobs of runs in the caller's transaction, which the caller then commits.

    Each run comes with an `End`, which reports its completion, a checkpoint or a step. Returns the runs whose end the
    store has rejected, for example because another worker has the run by now. Stores nothing for those runs.

    The order is: the ends of the runs, their writes, their jobs.
    Because the end comes first, a run's own job has released its `key` by then, and a new job can take the same key.

    The three functions use the caller's open transaction, and may return awaitables.

    settle: completes the runs, or stores their checkpoints or steps.
    execute: executes the writes, which it gets as one list for each run.
    drive: runs a transaction of the store inside the open one.
    """
    refused: dict[RunKey, Standing] = yield settle([end for end, _ in runs])
    if refused:
        runs = [(end, NOTHING if end.key in refused else pending) for end, pending in runs]
    if any(writes := [pending.writes for _, pending in runs]):
        yield execute(writes)
    if jobs := [(end.key, job) for end, pending in runs for job in pending.jobs]:
        submit = all_or_none(submit_jobs(store, [job for _, job in jobs], own_transaction=False))
        yield drive(with_signals(store, submit, jobs))
    return refused
