"""The exceptions with which a handler decides how its run continues."""

from datetime import timedelta
from typing import Literal

from rota.sched.base import durations
from rota.sched.base.arguments import quoted
from rota.sched.base.durations import duration_text
from rota.sched.base.errors import Refused, RunFailed, TimedOut, UsageError


class NoRetry(Exception):  # noqa: N818 - a signal to the worker
    """Raise this in a handler if another attempt cannot succeed. The run is dead at once, even if it has attempts left.

        if customer is None:
            raise NoRetry(f"customer {customer_id} does not exist")

    Args:
        reason: the cause of death, as `rota dead` shows it.
    """

    def __init__(self, reason: str = "") -> None:
        super().__init__(reason)
        self.reason = reason


class FinalRefusal(Refused, NoRetry):
    """Rota refuses a call of the handler, and would refuse it in each further attempt."""


class NoSignal(NoRetry):
    """`ctx.wait_for` raises this if its timeout passes, and it has no `default`. Unless you catch it, the run is dead at once."""


class ChildFailed(RunFailed, NoRetry):
    """`ctx.call` raises this if a child has not succeeded. Unless you catch it, the run is dead at once.

    job_id: the id of the child.
    outcome: `dead`, `cancelled`, `expired` or `discarded`. `unknown` if its history was deleted before a scheduler had read it.
    reason: why the child has ended. If it has died of an error, the reason includes that error.
    """

    job_id: str
    reason: str | None  # type: ignore[assignment]


class CallTimedOut(ChildFailed, TimedOut):
    """`ctx.call` raises this ChildFailed if its timeout has passed. `outcome` is `timed_out`.

    Rota has then cancelled the child, unless it existed before the call, or another job waits for it.
    """

    code = "timed_out"


class Suspend(BaseException):
    """A wait or a step raises this to end an attempt, after which the run resumes. Do not catch it: the attempt ends anyway."""


class UnknownArgument(NoRetry):
    """A job has an argument or a value that its handler does not know. Newer code may have submitted it, so a worker defers the run."""


class Cancel(Exception):  # noqa: N818
    """Raise this in a handler if the work is no longer needed. The run ends as cancelled, which does not count as a failure.

    If `ctx.transaction()` has already completed the run, the run stays succeeded.

    Args:
        reason: the reason, as `rota runs --history` shows it.
    """

    def __init__(self, reason: str = "") -> None:
        super().__init__(reason)
        self.reason = reason


class _Delay(Exception):  # noqa: N818
    def __reduce__(self) -> tuple[object, ...]:
        """A pool of processes pickles errors. By default, that would pass the message to `__init__`."""
        return type(self).__new__, (type(self), *self.args), vars(self)


class Snooze(_Delay):
    """Raise this in a handler to run again later. This does not use up an attempt.

    Args:
        seconds: the delay, in seconds, as a timedelta, or as text such as "5m".
    """

    def __init__(self, seconds: float | str | timedelta) -> None:
        self.seconds = durations.seconds(seconds, "Snooze")
        super().__init__(f"snoozed for {duration_text(self.seconds)}")


class RetryAfter(_Delay):
    """Raise this in a handler that has failed and knows when to try again. The delay replaces the backoff.

        if response.status_code == 429:
            raise RetryAfter(float(response.headers["Retry-After"]))

    Without `limit`, the attempt counts. If it was the last one, or the delay would end after `retry_for`, the run is dead.

    Args:
        seconds: the delay, in seconds, as a timedelta, or as text such as "5m".
        limit: True also pauses the handler's `Limit` for this time, so that no other run bothers the service. "key" pauses only the
            runs that have the same limit key as this one. In both cases, the attempt does not count if this is among the run's first 20
            errors. Without a `Limit`, True has no effect.
    """

    def __init__(self, seconds: float | str | timedelta, *, limit: bool | Literal["key"] = False) -> None:
        self.seconds = durations.seconds(seconds, "RetryAfter")
        if not isinstance(limit, bool) and limit != "key":
            raise UsageError(
                f"limit is {quoted(limit)}: give True or False, or 'key' to pause only this run's limit key"
            )
        self.limit = limit
        super().__init__(f"asked to wait {duration_text(self.seconds)}")
