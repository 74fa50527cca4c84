"""The values that schedulers, workers and the store exchange about a run, from its dispatch to its result. Pure."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any, Literal, NamedTuple

from rota.sched.base.errors import ResultLost, RunFailed

if TYPE_CHECKING:
    from collections.abc import Sequence

    from rota.sched.base.ids import RunKey
    from rota.sched.model.states import State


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

    policy: the job's own policy.
    failures: the number of earlier errors of the run. Only the latest ones are kept, so it stops growing.
    catchup, missed: as in `rota.sched.timing.plan.NewRun`.
    blocked: an earlier attempt blocked the event loop of its worker (`workers/running/blocked_loop.py`).
    limited: the run has limits, so it waits for a retry in the store, without a slot.
    unknown_at: the run's age in seconds, as text, when a worker first deferred it for an unknown argument. None after any other end.
    returned: the run has failed, or was snoozed, handed back or backfilled. So its lags are no delay.
    paced: a rate has counted this begin as a start, so the handler has to start at once.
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


class Standing(NamedTuple):
    """The current state of a run whose begin or end the store rejected.

    state: None if the run no longer exists.
    seconds: the time until it makes sense to try again: the rest of the retry delay, or of the owner's lease.
    locked: another transaction has locked the run, so the store has skipped the write. The worker tries again later.
    early: the run may begin only after `seconds`, because of a rate.
    suspect: the run could begin, but it is a suspect, and the worker has asked for none.
    large: the run has large arguments, so it begins only in a batch of FEW runs.
    """

    state: State | None
    dispatch: int = 0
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
"""The result of a run that its handler's transaction has completed, until the handler returns. A result of None is no text at all."""

WORKS_ON = "its handler works on after its timeout or cancel"
"""The note in the progress of an attempt that has failed, but still counts for `overlap` and `running`."""
SPOILED = "after_commit"
"""The key in an error that came after the run's completion had committed."""

EndKind = Literal[
    "succeeded",
    "dead",
    "cancelled",
    "retry",
    "snooze",
    "release",
    "checkpoint",
    "progress",
    "completed",
    "pardon",
    "step",
]


class End(NamedTuple):
    """The end of an attempt, or an update from it, for the store. `result` and `error` are JSON text.

    succeeded, dead, cancelled: the run has ended.
    retry: the run starts again after `seconds`. The attempt counts.
    snooze: the run starts again after `seconds`. The attempt does not count.
    release: another worker can start the run at once. The attempt does not count.
    checkpoint: the attempt continues. `result` is for later attempts.
    progress: the attempt continues. `result` is for people.
    completed: a transaction of the handler has already ended the run, and this adds the result or error that came after it.
        It replaces NO_RESULT, and ends `goes_on`. If its own `result` is NO_RESULT, the handler has returned None. With `spoiled`, the run is dead.
    pardon: a sweep has taken the run from this attempt, whose worker only lacked a connection. That loss does not count.

    step: the attempt continues. The step with the name `reason` has this `result` and `number`, and took `seconds`. The run gets all
        its attempts again, and with `redispatch` also its `retry_for`. The store rejects a step that it already has.

    With `redispatch`, the run has no message left in the broker, so a scheduler has to publish one when the run is due.

    hold: the error is the fault of a service, not of the run. The handler's limit pauses for this many seconds, or with 0 its breaker
        decides. The store ignores this.
    waits: the store waits if another transaction has locked the run. Otherwise it may skip the end, so that it holds up no others.
    hold_key: `hold` applies only to this key of the limit.
    hold_again: the run has failed several times before, so `hold` may be its own fault.
    spoiled: the handler has failed after the completion. Its error has the key SPOILED, so nothing repeats the run.
    policy: the job's own policy, which a spoiled run needs, and history does not keep.
    goes_on: the handler has not ended with this success. It can still fail, so `wait` and the jobs that need it wait for its end.
    sleeps: after a snooze, the run sleeps until one of the waits with these names ends. They are a list in JSON text.
    """

    key: RunKey
    fence: int
    kind: EndKind
    reason: str | None = None
    result: str | None = None
    error: str | None = None
    seconds: float = 0.0
    redispatch: bool = False
    hold: float | None = None
    waits: bool = False
    hold_key: str | None = None
    hold_again: bool = False
    spoiled: bool = False
    policy: str | None = None
    goes_on: bool = False
    number: int = 0
    sleeps: str | None = None

    @property
    def dies(self) -> bool:
        """Whether the run is dead after this end."""
        return self.kind == "dead" or self.spoiled


class Death(NamedTuple):
    """A run that has just failed for good."""

    key: RunKey
    reason: str


# The errors of a run.

KEPT = 20
"""The most errors that a run keeps. Beyond that, each new error replaces the second oldest."""
LOG = "log"
"""The key of an attempt's log in its error. When an error with a log comes, only the first and the latest of the others keep theirs."""


def entry(attempt: int, kind: str, message: str, **more: str) -> str:
    """The entry for an interruption, as JSON text. Runs keep such entries among their errors."""
    return json.dumps({"attempt": attempt, "type": kind, "message": message, "interruption": True, **more})


def with_error(errors: str | None, error: str | None, now: str) -> str | None:
    """Adds an error or an interruption to the errors of a run. All are JSON text.

    An interruption replaces one of the same type just before it, so that they do not push out errors.
    """
    if error is None:
        return errors
    kept, new = json.loads(errors or "[]"), json.loads(error)
    if "interruption" in new and kept and kept[-1].get("type") == new["type"]:
        del kept[-1]
    if len(kept) >= KEPT:
        del kept[1]
    for each in kept[1:-1] if LOG in new else ():
        each.pop(LOG, None)
    return json.dumps([*kept, {**new, "at": now}], ensure_ascii=False)


# The result of a run, as `wait` and `ctx.members` return it.

NEVER_CAME = (
    "the result was not stored: its worker did not deliver it after the commit of ctx.transaction(). "
    "Call ctx.result(...) inside that block"
)


def is_spoiled(errors: object) -> bool:
    """Whether the decoded `errors` of a run have one that came after its completion."""
    return isinstance(errors, list) and any(isinstance(each, dict) and SPOILED in each for each in errors)


def result_of(run: str, outcome: str, reason: Any, result: Any, *, spoiled: bool = False) -> Any:
    """Returns the result of a run that has ended. Raises RunFailed or ResultLost if it has none."""
    if outcome == "succeeded":
        if not reason:
            return result
        lost = ResultLost(f"run {run} has succeeded, but {reason}")
        lost.run, lost.reason = run, reason
        raise lost
    remedy = (
        f"; `rota explain {run}` says whether a redrive can run it again" if outcome == "dead" and not spoiled else ""
    )
    error = RunFailed(f"run {run} did not succeed, its outcome is {outcome}: {reason}{remedy}")
    error.run, error.outcome, error.reason = run, outcome, reason
    raise error
