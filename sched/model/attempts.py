"""The values that schedulers, workers and the store exchange about a run, from its dispatch to its result. Pure.

A worker begins a run by asking the store to start its next attempt. The store returns the fence of that attempt, and
rejects later writes that carry another fence.
"""

import json
from collections.abc import Sequence
from typing import Any, Literal, NamedTuple

from rota.sched.base.errors import ResultLost, RunFailed
lazy from rota.sched.base.ids import RunKey
lazy from rota.sched.model.states import State


class Dispatch(NamedTuple):
    """A run with its dispatch number, ready to be published. Times come from the store."""

    dispatch: int
    job_id: str
    scheduled_for: str
    queue: str
    handler: str
    tenant: str | None


class Begun(NamedTuple):
    """An attempt that the store has assigned to a worker. `args`, `policy` and `checkpoint` are JSON text.

    policy: the job's own policy, which overrides the handler's.
    losses: the number of workers that were lost while they executed this run.
    failures: the number of earlier errors of the run. A run keeps at most KEPT errors, so the number stops there.
    catchup: the run's scheduled time had long passed when a scheduler claimed it, or a later one was due as well.
    missed: the number of scheduled times that were skipped since the job's previous run. None if too many to count.
    blocked: an earlier attempt blocked the event loop of its worker (`workers/execution/blocked_loop.py`).
    limited: the run is subject to limits. It waits for a retry in the store instead of the broker, and does not count
        against its limits meanwhile.
    unknown_at: the run's age in seconds, as text, when a worker first deferred it because the handler did not know an
        argument. None if the previous attempt ended in any other way.
    returned: the run has failed, was snoozed or handed back, or comes from a backfill. `schedule_lag` and `queue_lag`
        then include that wait, so the metrics do not count them as a late start.
    paced: a rate limit has counted this begin as a start, so the worker has to call the handler at once.
    cut_off: the previous attempt has lost its worker, or that worker has stopped it.
    has_steps: an earlier attempt has stored a step or a wait.
    has_stream: an earlier attempt has emitted a value.
    together: the run's latest failure is marked with TOGETHER.
    """

    key: RunKey
    fence: int
    handler: str
    args: str
    tenant: str | None
    attempt: int
    losses: int
    failures: int
    schedule_lag: float
    queue_lag: float
    policy: str | None = None
    checkpoint: str | None = None
    catchup: bool = False
    missed: int | None = 0
    blocked: bool = False
    limited: bool = False
    unknown_at: str | None = None
    returned: bool = False
    paced: bool = False
    order_key: str | None = None
    cut_off: bool = False
    redrives: int = 0
    has_steps: bool = False
    has_stream: bool = False
    together: bool = False


class Standing(NamedTuple):
    """The current state of a run whose begin or end the store rejected.

    state: None if the run no longer exists.
    seconds: the time until it makes sense to try again: the rest of the retry delay, or of the owner's lease.
    locked: another transaction has locked the run, so the store has skipped the write. The worker tries again later.
    early: a rate limit lets the run begin only after `seconds`.
    suspect: the run could begin, but it has lost SUSPECT_LOSSES workers and may be crashing them. A worker runs such a
        run alone, and so has to allow it explicitly. This call of `begin` did not.
    large: the run has large arguments, so the worker has to begin it in a batch of only a few runs
        (`rota.sched.base.sizes.FEW`).
    """

    state: State | None
    dispatch: int | None = None
    handler: str = ""
    fence: int | None = None
    owner: int | None = None
    cancel_requested: bool = False
    seconds: float = 0.0
    locked: bool = False
    early: bool = False
    suspect: bool = False
    large: bool = False


class Begins(NamedTuple):
    """The result of `begin`.

    begun: the attempts that have begun.
    refused: the runs that did not begin, with their current state.
    expired: the number of runs that expired, because they did not start in time.
    deaths: the runs that died, because no worker has had their handler for too long.
    """

    begun: list[Begun]
    refused: dict[RunKey, Standing]
    expired: int = 0
    deaths: Sequence[Death] = ()


NO_RESULT = "null"
"""Stands for a result that a worker of 0.6 has never delivered. A result of None has no text at all."""

AFTER_COMMIT = "after_commit"
"""The key that marks an error which a handler has raised after a worker of 0.6 had committed its writes."""
ACTED_OUTSIDE = "acted_outside"
"""The key that marks the error of an attempt which has steps, and has had an effect outside them."""
TOGETHER = "together"
"""The key that marks a `RetryAfter` from a shared call. No item is at fault, so the next attempt may share a call again."""

EndKind = Literal[
    "succeeded",
    "dead",
    "cancelled",
    "retry",
    "snooze",
    "release",
    "checkpoint",
    "progress",
    "undo_loss",
    "step",
]


class Fault(NamedTuple):
    """Says that a service has caused an attempt's error, and not the run.

    seconds: how long the worker pauses the handler's limit. With 0, it reports the error to the limit's breaker instead.
    key: the fault applies only to the runs with this key in the limit, such as one customer id.
    again: the run has failed several times before, so the run may be the cause after all.
    """

    seconds: float
    key: str | None = None
    again: bool = False


class End(NamedTuple):
    """A worker's report to the store: an attempt has ended, or has something to save.

    `result` and `error` are JSON text.

    The values of `kind`:

    succeeded, dead, cancelled: the run has ended.
    retry: the run starts again after `seconds`. The attempt counts.
    snooze: the run starts again after `seconds`. The attempt does not count.
    release: another worker can start the run at once. The attempt does not count.
    checkpoint: the attempt continues. `result` is a checkpoint for later attempts, also after a redrive.
    progress: the attempt continues. `result` is a progress report for people.
    undo_loss: a scheduler has counted this attempt's worker as lost, but the worker had only lost its connection. The
        store subtracts that loss, so that it does not help to mark the run as one that crashes workers.
    step: the attempt continues. The step named `reason` has this `result`, `number`, `outcome_number` and
        `after_outcome`, and took `seconds`. The store resets the run's count of attempts. With `redispatch`, it also
        restarts the run's time limit for retries (`retry_for`). It rejects a step that it already has.

    The other fields:

    redispatch: the run has no message left in the broker, so a scheduler has to publish one when the run is due.
    fault: for the worker only. The store ignores it.
    waits: the store waits if another transaction has locked the run. Otherwise the store may skip this report, so that
        it does not delay the rest of its batch.
    sleeps: for a snooze, the names of steps that wait, as a JSON list. The run sleeps until one of these waits ends,
        and no longer than `seconds` if that is not 0.
    """

    key: RunKey
    fence: int
    kind: EndKind
    reason: str | None = None
    result: str | None = None
    error: str | None = None
    seconds: float = 0.0
    redispatch: bool = False
    fault: Fault | None = None
    waits: bool = False
    number: int = 0
    sleeps: str | None = None
    outcome_number: int = 0
    after_outcome: int = 0

    @property
    def dies(self) -> bool:
        """Whether the run is dead after this end."""
        return self.kind == "dead"

    def as_cancelled(self) -> End:
        """The end to store instead, if the store has rejected a retry because a user has requested a cancel."""
        return End(self.key, self.fence, "cancelled", "cancelled while it ran", error=self.error)


class Death(NamedTuple):
    """A run that has just failed for good."""

    key: RunKey
    reason: str


# The errors of a run.

CUT_OFF = ("WorkerLost", "WorkerStopped", "WorkerCutOff")
"""The types of the errors of attempts that a worker has not finished."""
KEPT = 20
"""The most errors that a run keeps. Beyond that, each new one replaces the oldest, except for the first failure."""
LOG = "log"
"""The key of an attempt's log in its error.

Adding an error with a log drops all earlier logs, except for the first and the latest.
"""


def entry(attempt: int, kind: str, message: str, **more: str) -> str:
    """Returns the entry for an interruption, as JSON text. A run keeps such entries among its errors.

    An interruption is an event that is no failure of the handler, such as a lost worker or a lost message.
    """
    return json.dumps({"attempt": attempt, "type": kind, "message": message, "interruption": True, **more})


def with_error(errors: str | None, error: str | None, now: str) -> str | None:
    """Adds an error or an interruption to the errors of a run. All are JSON text.

    An interruption replaces the previous entry if that has the same type, so that interruptions do not push out errors.
    """
    if error is None:
        return errors
    kept, new = json.loads(errors or "[]"), json.loads(error)
    if "interruption" in new and kept and kept[-1].get("type") == new["type"]:
        del kept[-1]
    if len(kept) >= KEPT:
        del kept[0 if "interruption" in kept[0] else 1]
    for logged in [each for each in kept if LOG in each][1:-1] if LOG in new else ():
        del logged[LOG]
    return json.dumps([*kept, {**new, "at": now}], ensure_ascii=False)


# The result of a run, as `wait` and `ctx.members` return it.

NEVER_CAME = (
    "the result was not stored: its worker of Rota 0.6 did not deliver it after the commit of ctx.transaction()"
)


def has_failed_after_commit(errors: object) -> bool:
    """Whether the decoded `errors` of a run include one that was raised after its completion had committed."""
    return isinstance(errors, list) and any(isinstance(each, dict) and AFTER_COMMIT in each for each in errors)


def has_stopped(errors: object) -> bool:
    """Whether a run's latest attempt has ended because it did not meet a stored call."""
    return isinstance(errors, list) and any(isinstance(each, dict) and "stopped" in each for each in errors[-1:])


def has_acted_outside(errors: object) -> bool:
    """Whether the attempt of the last of a run's decoded `errors` has had an effect outside its steps."""
    return isinstance(errors, list) and any(isinstance(each, dict) and ACTED_OUTSIDE in each for each in errors[-1:])


def result_of(run: str, outcome: str, reason: Any, result: Any, *, failed_after_commit: bool = False) -> Any:
    """Returns the result of a run that has ended. Raises RunFailed or ResultLost if it has none."""
    if outcome == "succeeded":
        if not reason:
            return result
        lost = ResultLost(f"run {run} has succeeded, but {reason}")
        lost.run, lost.reason = run, reason
        raise lost
    redrivable = outcome == "dead" and not failed_after_commit
    remedy = f"; `rota explain {run}` says whether a redrive can run it again" if redrivable else ""
    error = RunFailed(f"run {run} did not succeed, its outcome is {outcome}: {reason}{remedy}")
    error.run, error.outcome, error.reason = run, outcome, reason
    raise error
