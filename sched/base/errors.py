"""The exceptions that Rota raises. All are subclasses of RotaError.

- UsageError: an invalid value, expression or option (exit code 2)
- Refused: a valid request that cannot be carried out (exit code 1)
    - NotFound: the job, run, queue or handler does not exist
    - Conflict: the job key or name belongs to another request, or the job has changed since it was read
    - Superseded: another attempt has taken over the run, so this write was rejected
- RunFailed: the run that a client waited for did not succeed (exit code 1)
- ResultLost: the run that a client waited for has succeeded, but its result was not kept (exit code 1)
- TimedOut: the run that a client waited for has not ended in time (exit code 1)
- StoreFault: the store rejected a statement for an unexpected reason (exit code 1)
- Unreachable: the store or the broker did not answer, or is not set up (exit code 3)
    - NotMigrated: the store's schema is missing, or does not fit this version of Rota

Handlers raise NoRetry, Cancel, Snooze and RetryAfter themselves. Those are signals, not errors (`rota.sched.handlers.exceptions`). Every
message says what is wrong, with which value, and what to do about it.
"""


class RotaError(Exception):
    """The base class of Rota's errors. `NoRetry`, `NoSignal`, `RetryAfter`, `Snooze`, `Cancel` and `Suspend` are not among them.

    code: a stable word that programs can compare, such as "not_found".
    exit_code: the exit code of a command that fails with this error.
    """

    exit_code = 1
    code = "error"


class UsageError(RotaError):
    """A value, expression or option is invalid. The request cannot succeed until it is corrected."""

    exit_code = 2
    code = "invalid"


class Refused(RotaError):
    """A valid request could not be carried out. The subclasses name the most common reasons."""

    code = "refused"


class NotFound(Refused):
    """The job, run, queue or handler does not exist."""

    code = "not_found"


class Conflict(Refused):
    """The job key or name already belongs to another request, or someone has changed the job since you read its version."""

    code = "conflict"


class Superseded(Refused):
    """The run was taken from this attempt, for example because its worker was declared dead. Nothing was written."""

    code = "superseded"


class RunFailed(RotaError):
    """The run that `Client.wait` waited for did not succeed.

    run: the run, as JOB@TIME.
    outcome: `dead`, `cancelled`, `expired`, `skipped` or `discarded`.
    reason: why it ended, as `rota show` prints it. If it has died of an error, the reason includes that error.
    """

    code = "run_failed"
    run: str
    outcome: str
    reason: str | None


class ResultLost(RotaError):
    """A run has succeeded, but its result is gone: its tenant was erased, or a worker of Rota 0.6 or earlier has not stored it.

    The work is done, so do not submit the job again.

    run: the run, as JOB@TIME.
    reason: why the result was not kept.
    """

    code = "result_lost"
    run: str
    reason: str


class TimedOut(RotaError, TimeoutError):
    """The run that `Client.wait` waited for has not ended in time, or one that `Client.erase` waited for. The run continues."""

    code = "timed_out"


class StoreFault(RotaError):
    """The store rejected a statement for a reason that Rota does not expect. Nothing was written, and a retry would fail too."""

    code = "store_fault"


class Unreachable(RotaError):
    """The store or the broker cannot be reached.

    late: the answer did not come in time. An immediate retry would probably wait just as long.
    unknown: the request was sent, and may have been carried out in whole or in part, or still may be.
    at_limit: the server has refused a connection because it has too many. Nothing was sent.
    remedy: how to repeat a request whose outcome is unknown. The message ends with it. Empty if there is no such advice.
    """

    exit_code = 3
    code = "unreachable"
    late = False
    unknown = False
    at_limit = False
    remedy = ""


class NotMigrated(Unreachable):
    """The store's schema does not fit this version of Rota. Run `rota migrate`, or upgrade Rota if the schema is newer."""

    code = "not_migrated"
    schema: str | None = None
