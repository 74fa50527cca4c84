"""The state that a worker keeps for each run that it has received, and for each attempt that it executes."""

import json
import time
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, Literal, NamedTuple

from rota.sched.base.durations import duration_text
from rota.sched.base.known_secrets import KnownSecrets
from rota.sched.base.sealing import SEAL
from rota.sched.base.storable import loads
from rota.sched.handlers.exceptions import NoRetry, UnknownArgument
from rota.sched.model.attempts import Begun, End, EndKind
from rota.sched.model.inheritance import Inheritance
from rota.sched.model.limits import Limit, StoredLimit
from rota.sched.model.retry_and_policy import NO_POLICY, Policy
from rota.sched.model.states import SUSPECT_LOSSES
from rota.workers.attempts.log_buffer import with_log
from rota.workers.attempts.parts import Execution, Output, StepFacts, WriteState
from rota.workers.attempts.pending_writes import NOTHING
lazy from rota.sched.base.ids import RunKey
lazy from rota.sched.broker.messages import Delivery
lazy from rota.sched.broker.work import WorkItem
lazy from rota.sched.handlers.handler import Handler

Ownership = Literal["owned", "dropped", "released"]
"""Whether the run still belongs to this worker.

dropped: this worker was declared dead, so other workers take its runs.
released: this worker has handed the run back, for example in a drain. It ignores how the handler ends.
"""

NOT_REPEATED = "and it may have done a part of its work, which must not be repeated without a redrive"


class Halt(NamedTuple):
    """The end of an attempt that a step or wait has decided. Nothing that the handler does afterwards changes it."""

    end: End
    error: BaseException | None = None


@dataclass(eq=False, slots=True)
class Bundle:
    """A message that carries `size` runs. `open` counts the runs that have neither ended nor got a message of their own."""

    size: int
    open: int


@dataclass(eq=False, slots=True)
class DeliveredRun:
    """A run as the broker has delivered it.

    `delivery` becomes None when the worker no longer needs the message: the run has ended, or has got a new message.
    """

    delivery: Delivery | None
    work: WorkItem
    key: RunKey
    queue: str
    arrived: float
    bundle: Bundle | None = None


@dataclass(eq=False, slots=True)
class Attempt:
    """A run that the store has assigned to this worker, until its end is stored. Times come from the monotonic clock.

    Four parts have the rest of its state (`parts.py`). An isolated process works on a copy, and reports some changes to
    the worker (`REPORTED` in `execution/isolated_child.py`).

    These fields are set before the handler starts, and then stay the same:

    began: when the store assigned the run.
    policy: the job's own options, which override those of the handler.
    unknown_after: a worker whose handler does not accept the run's arguments leaves the run to newer workers. After
        this many seconds of that, the run is dead.
    is_trial: `rota check` resumes the run up to its last stored call, without any effect (`execution/trial_resume.py`).
    crashes: a sandbox loses the worker before the outcome is stored.
    secrets: hides the secret arguments in logs and errors, while the attempt exists.

    The pipeline sets `ownership` and these:

    cancelled: a user has requested a cancel. A host also sets it, in its own copy of the attempt.
    end_sent: the worker has tried to store the end before, perhaps with success. `Committers` also sets it.
    error: the exception that made the run dead. It is logged once the store has recorded the death. `judge` and
        `end_alone` set it if the result or the writes cannot be stored.

    `ctx.progress` sets this, and so does the worker while the end waits for a lock or for code that is still running:

    progress: JSON text. The pipeline clears it once the store has it.

    `commits/transaction.py` sets these:

    superseded: the store has rejected a write of the handler, because the run no longer belongs to this attempt.
    lingered: when Rota has failed the attempt, because it had not returned in time after its block. 0 if it has not.

    `workers/steps` sets these, and changes `run` through `renewed`:

    steps: the attempt's `Steps`, from the first step or wait until `handler_ended`.
    halt: set once the attempt has to end, for a sleep, a step's retry, a hand-over, or because Rota has refused a step.
    """

    delivered: DeliveredRun
    run: Begun
    handler: Handler[..., Any]
    began: float
    policy: Policy = NO_POLICY
    unknown_after: float = 3600.0
    is_trial: bool = False
    crashes: bool = False
    secrets: KnownSecrets | None = None

    ownership: Ownership = "owned"
    cancelled: bool = False
    end_sent: bool = False
    error: BaseException | None = None

    progress: str | None = None

    superseded: bool = False
    lingered: float = 0.0

    steps: Any = None
    halt: Halt | None = None

    execution: Execution = field(default_factory=Execution)
    writes: WriteState = field(default_factory=WriteState)
    output: Output = field(default_factory=Output)
    step_facts: StepFacts = field(default_factory=StepFacts)

    step = None
    """Always None here. Inside a step, `ctx` uses a `StepAttempt`, which has the step's name (`steps/step_functions.py`)."""

    def __post_init__(self) -> None:
        self.writes.checkpoint = self.run.checkpoint
        if SEAL in self.run.args:
            self.secrets = KnownSecrets(self.run.args)
        if self.run.policy is not None:
            with suppress(UnknownArgument):  # `arguments` raises it again
                self.policy = self._read_policy(self.run.policy)

    @staticmethod
    def _read_policy(text: str) -> Policy:
        try:
            return Policy.from_json(json.loads(text))
        except Exception as error:  # noqa: BLE001 - a row can contain anything
            why = f"this worker cannot read the job's policy, which a newer Rota may have stored ({error})"
            raise UnknownArgument(why) from None

    def arguments(self) -> dict[str, Any]:
        """Returns the arguments by name. Raises NoRetry if the run cannot start with them, and UnknownArgument if the run needs a newer worker."""
        if self.policy is NO_POLICY and self.run.policy is not None:
            self._read_policy(self.run.policy)
        if self.policy.unread and not self.run.returned:
            raise NoRetry(
                f"the job before it with the same job key was started for signal {self.policy.unread!r}, but has ended without taking any: "
                "let the handler wait for that signal, and then redrive this run, which has the signal now. Or discard it"
            )
        if self.run.losses and not (self.handler.repeatable or self.handler.hosted):
            raise NoRetry(f"its worker was lost, {NOT_REPEATED}")
        try:
            args = loads(self.run.args)
        except (ValueError, RecursionError) as error:
            raise NoRetry(f"the stored args cannot be read: {error}") from None
        if not isinstance(args, dict):
            raise NoRetry(f"the stored args are {self.run.args:.100}, not a JSON object")
        return args

    @property
    def isolated(self) -> bool:
        """Whether the attempt runs in a separate process.

        The handler can ask for that with `isolate`, or be a hosted task. As a precaution, Rota also isolates
        a run that has blocked the event loop of an earlier worker, and a run that would be dead after one more lost
        worker.
        """
        return (
            bool(self.handler.isolate) or self.handler.hosted or self.run.blocked or self.run.losses >= SUSPECT_LOSSES
        )

    def _renew(self, at: float) -> None:
        self.run = self.run._replace(attempt=1, failures=0, schedule_lag=0.0, queue_lag=self.began - at)

    renewed = property(fset=_renew)
    """Set this to the time at which a step was stored.

    A stored step gives the run fresh retries: its count of attempts and its time for retries (`retry_for`) restart.
    """

    @property
    def in_loop(self) -> bool:
        """Whether the attempt needs no thread."""
        return (self.handler.is_async and self.handler.thread_hook is None) or self.handler.items is not None

    def handler_ended(self, error: BaseException | None) -> BaseException | None:
        """Notes the handler's end. Returns the error that counts, which a halt may have replaced."""
        if self.execution.phase == "active":
            self.execution.phase = "returned" if error is None else "raised"
        if self.steps is not None:
            self.step_facts.failed_step, self.steps = self.steps.end(error), None
        return error if self.halt is None else self.halt.error

    @property
    def asleep(self) -> bool:
        """Whether the attempt ends because its run goes to sleep."""
        return self.halt is not None and self.halt.end.sleeps is not None

    @property
    def only_sleeps(self) -> bool:
        """Whether it goes to sleep without a failed or cancelled step. Its tasks then only wait for the resume."""
        return self.asleep and not (self.cancelled or self.step_facts.had_failed_step)

    def drop(self) -> None:
        if self.ownership == "owned":
            self.ownership = "dropped"

    @property
    def over(self) -> bool:
        """Whether the handler has ended, or was given up."""
        return self.execution.phase != "active"

    @property
    def completed(self) -> bool:
        """Whether the handler's process has stored the run's outcome, together with its writes."""
        return self.writes.commit == "confirmed"

    @property
    def lost(self) -> bool:
        """Whether the worker knows that this attempt may no longer write for its run."""
        return (self.execution.phase == "given_up" or self.ownership != "owned") and not self.completed

    @property
    def plain(self) -> bool:
        """Whether the attempt has nothing to store or report besides its end."""
        writes, output = self.writes, self.output
        used = writes.in_doubt or writes.block or self.superseded or output.result or self.halt or output.stream
        untouched = not used and writes.commit != "confirmed" and self.ownership == "owned"
        return untouched and writes.pending is NOTHING and self.handler.limit is None

    @property
    def inheritance(self) -> Inheritance | None:
        """The tenant and policy values that jobs inherit when this attempt submits them. None if there are none."""
        tenant, policy, app = self.run.tenant, self.policy, self.handler.app
        if tenant is None and policy is NO_POLICY:
            return None
        dead = str(self.run.key) if policy.dead_handler == self.run.handler else policy.dead
        tenant = tenant if app and app.inherit_tenant else None
        inherited = Inheritance(
            tenant, policy.meta, dead, policy.dead_handler, policy.after_cancel, policy.after_alert, policy.priority
        )
        return inherited if any(inherited) else None

    def key_in(self, limit: Limit) -> str:
        """The run's limit key in a limit."""
        own = self.handler.limit
        default = self.handler.default_key if own and own.key == limit.key else None
        stored = StoredLimit(limit.name, code={"keyed": {"": {"key": limit.key, "default": default}}})
        return stored.key_of(self.run.tenant, self.run.args)

    @property
    def timeout(self) -> float | None:
        """The time limit in seconds, from the job or else from the handler."""
        return self.handler.timeout if self.policy.timeout is None else self.policy.timeout

    @property
    def is_last(self) -> bool:
        """Whether this attempt uses up the attempts of the run, or its time for retries has passed."""
        policy = self.policy.retrying(self.handler.retry)
        age = self.run.schedule_lag + self.run.queue_lag + time.monotonic() - self.began
        return self.run.attempt >= policy.attempts or policy.over(age)

    def timed_out(self) -> TimeoutError:
        return TimeoutError(
            f"attempt {self.run.attempt} did not end within its timeout of {duration_text(self.timeout or 0)}"
        )

    def end(self, kind: EndKind, *values: Any, **fields: Any) -> End:
        return End(self.run.key, self.run.fence, kind, *values, **fields)

    def logged(self, end: End) -> End:
        """Returns the end with the attempt's log in its error, if it has both."""
        return end._replace(error=with_log(end.error, self.execution.log)) if end.error and self.execution.log else end
