"""Retry policies of handlers, and the policies of single jobs. Pure: the random number is an argument."""

import json
import re
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, fields, replace
from datetime import date, datetime, timedelta
from typing import Any, Literal, Protocol

from rota.sched.base.arguments import check_count, quoted
from rota.sched.base.durations import instant, rfc3339, seconds, utc
from rota.sched.base.errors import UsageError
from rota.sched.base.ids import check_name
from rota.sched.base.tracing import checked

type Duration = float | str | timedelta
type Deadline = Duration | datetime

Errors = tuple[type[BaseException], ...]
NUMBERS = ("attempts", "base", "cap", "retry_for")
"""The fields of a Retry that can be written as JSON."""
OWN = ("retry", "timeout", "expires", "expect", "priority", "deadline", "on_late")
"""The fields of a Policy that are options of a submit."""
DEFAULTS = ("priority", "deadline")
"""The options of a handler that a submit writes into its job's policy, so that stores read only the policy."""
MOST_URGENT = 9
"""The highest priority. The lowest, 0, is the default."""
TIES = {
    "app": "app",
    "needs": "needs",
    "after": "predecessor",
    "dead": "reported_death",
    "dead_handler": "reported_handler",
}
"""The fields of a Policy that refer to an app or to other jobs, each with the column in which a store keeps it.

In requests, and in the rows that users see, these fields are part of the policy. `to_columns` and `from_columns`
convert between the two forms.
"""
_NOTES = (
    *TIES,
    "meta",
    "first_submit",
    "unread",
    "child",
    "clean_up",
    "after_cancel",
    "after_alert",
    "nominal_date",
    "implied",
)
_RETIRED = ("outcomes", "timers")
"""Fields that earlier releases have stored in the policies of runs. `from_json` skips them."""
_NOT_OPTIONS = frozenset(("trace", *_NOTES, *_RETIRED))


class Reacting(Protocol):
    """The part of a `Handler` that the option `on_late` uses."""

    def _as_reaction(self, option: Literal["on_late"]) -> dict[str, Any]: ...


class _DefaultCount(int):
    """A default of `Retry`. A job's policy leaves it out, so that the handler's number applies."""


class _DefaultSeconds(float):
    """The same for a duration."""


@dataclass(frozen=True, slots=True)
class Retry:
    """A retry policy: exponential backoff with jitter.

        @app.handler(retry=Retry(attempts=8, base=2, cap="1h", never=(ValueError,)))
        def greet(name: str) -> None: ...

    The delay after the n-th failure is drawn from the upper half of `min(cap, base * 2**(n-1))`. A run without further attempts
    is dead, and waits in the store until you redrive or discard it.

    Args:
        attempts: the most attempts that may fail. Each stored step or wait restarts this count and `retry_for`.
        base: the longest delay after the first failure, in seconds or as text such as "90s".
        cap: the longest delay after any failure.
        retry_for: a failure makes the run dead if its retry would be due more than this long after the run was due. A retry that
            waits for a worker can start later, which `expires` prevents. Default: no limit.
        on: the exceptions to retry. Any other error makes the run dead at once. Default: all.
        never: the exceptions that make the run dead at once, even if `on` includes them.

    A job's own `retry` overrides only the numbers that you give it. `on` and `never` always come from the handler. They do not apply to
    `RetryAfter` or `Unreachable`, and `Unreachable` uses up no attempt. A `Breaker` retries its errors even if `on`
    leaves them out.
    """

    attempts: int = _DefaultCount(5)
    base: float | str = _DefaultSeconds(2.0)
    cap: float | str = _DefaultSeconds(3600.0)
    retry_for: float | str | None = None
    on: Errors | type[BaseException] = (BaseException,)
    never: Errors | type[BaseException] = ()

    def __post_init__(self) -> None:
        check_count(self.attempts, "Retry attempts")
        base = self.base if isinstance(self.base, _DefaultSeconds) else seconds(self.base, "Retry base")
        cap = self.cap if isinstance(self.cap, _DefaultSeconds) else seconds(self.cap, "Retry cap")
        if cap < base:
            raise UsageError(f"Retry cap is {quoted(self.cap)}: it must not be below base {quoted(self.base)}")
        object.__setattr__(self, "base", base)
        object.__setattr__(self, "cap", cap)
        object.__setattr__(self, "retry_for", positive(self.retry_for, "Retry retry_for"))
        for name in ("on", "never"):
            object.__setattr__(self, name, classes(getattr(self, name), f"Retry {name}"))

    def delay(self, failures: int, random: float) -> float:
        """Returns the delay in seconds after the given number of failures. `random` is from [0, 1)."""
        assert isinstance(self.base, float)
        assert isinstance(self.cap, float)
        exponent = min(max(failures, 1) - 1, 64)  # a larger power overflows
        return min(self.cap, self.base * 2.0**exponent) * (0.5 + random / 2)

    def wants(self, error: BaseException) -> bool:
        return is_one_of(error, self.on, all) and not is_one_of(error, self.never, any)

    def over(self, age: float) -> bool:
        """Whether an attempt would start too late, `age` seconds after the run was due."""
        return isinstance(self.retry_for, float) and age > self.retry_for

    def numbers(self) -> dict[str, Any]:
        """Returns all fields except the exceptions, in a form for JSON."""
        return given({name: getattr(self, name) for name in NUMBERS})


@dataclass(frozen=True, slots=True)
class Policy:
    """The policy of a single job. It overrides the handler's policy, except for fields that are None.

    retry: some of the numbers of a `Retry`.
    timeout: the time limit of each attempt, in seconds.
    expires: the time after a run's due time within which each attempt has to start, in seconds.
    expect: the time within which a schedule has to succeed again, in seconds (`rota.sched.model.overdue`).
    priority: from 0 to MOST_URGENT. It is 0 only if that overrides a default.
    deadline: when a run has to have succeeded, in seconds from its tick. A job that runs once can have RFC 3339 text instead.
    on_late: the name of the handler that hears of a late run.
    implied: the names of the options that the submit has not given, but taken from the handler or from the submitting run.
    trace: the `traceparent` and `tracestate` of the submitting code (`rota.sched.base.tracing`).
    app: the app whose code declares the schedule (`rota.sched.client.apply`).
    after: a job that had the same key and was running when this job replaced it. No run of this job begins before that
        job has ended (`rota.sched.store.common.on_conflict`).
    meta: context from the submitting code, such as a request id (`rota.sched.model.inheritance`).
    dead: set for an `on_dead` job, and for the jobs that descend from it. It names the run whose death began the chain.
        To prevent endless loops, such a job's own death calls no handler's `on_dead`, unless the named run has since
        succeeded (`rota.sched.model.on_dead`).
    dead_handler: the handler of the run in `dead`. When a later run of this handler submits jobs, they get that later
        run as `dead`. For example, each `poll` submits the next, and `on_dead` restarts the chain. Once a restarted
        `poll` has succeeded, the next death in the chain calls `on_dead` again.
    needs: `success` if the job waits until all the jobs that it needs have succeeded, or `end` if any outcome will do.
        Only a job that is still waiting has this (`rota.sched.model.needs`).
    first_submit: with `max_delay`, the time of the first submit that this job has replaced (`rota.sched.store.common.debounce`).
    unread: a signal that the job before was started for, and has ended without taking. This job would do the same, so its
        run dies instead (`rota.sched.store.common.start_signals`).
    child: a `ctx.call` has submitted the job. Its parent acts on its result, which therefore must not change on the way.
    clean_up: the job calls an `on_cancel` handler (`rota.sched.model.on_cancel`).
    after_cancel: set for a clean-up, and for the jobs that descend from it. To prevent endless loops, they get no clean-up.
    after_alert: set for the job of an app's `on_dead`, and for the jobs that descend from it. To prevent endless loops, their
        deaths do not call the app's `on_dead` either, unless the run in `dead` has since succeeded.
    nominal_date: the local date of the tick before a calendar has moved it, as text. Only the runs of a schedule with a
        calendar have this, and never the job.
    """

    retry: Mapping[str, Any] | None = None
    timeout: float | None = None
    expires: float | None = None
    expect: float | None = None
    priority: int | None = None
    deadline: float | str | None = None
    on_late: str | None = None
    implied: list[str] | None = None
    trace: str | None = None
    app: str | None = None
    after: str | None = None
    meta: Mapping[str, Any] | None = None
    dead: str | None = None
    needs: str | None = None
    dead_handler: str | None = None
    first_submit: str | None = None
    unread: str | None = None
    child: bool | None = None
    clean_up: bool | None = None
    after_cancel: bool | None = None
    after_alert: bool | None = None
    nominal_date: str | None = None

    def __bool__(self) -> bool:
        return self is not NO_POLICY and self != NO_POLICY

    def to_json(self) -> dict[str, Any]:
        """Returns the fields that are set. The store keeps this form, and `from_json` reads it."""
        return {name: value for name in _FIELDS if (value := getattr(self, name)) is not None}

    @classmethod
    def from_json(cls, value: Mapping[str, Any] | None) -> Policy:
        """Creates a policy from the form that `to_json` returns. Raises UsageError if it is invalid."""
        value = {} if value is None else value
        if not isinstance(value, dict):
            raise UsageError(f"a job's policy is {quoted(value)}: give an object with {', '.join(OWN)}")
        own = {name: each for name, each in value.items() if name not in _NOT_OPTIONS}
        if unknown := set(own) - set(OWN):
            raise UsageError(f"a job's policy has no field {min(unknown)!r}: use {', '.join(OWN)}")
        return replace(policy(**own), trace=checked(value.get("trace")), **{name: value.get(name) for name in _NOTES})

    @property
    def requested(self) -> Policy:
        """The policy without its implied options, which a deploy may change between two equal requests."""
        if self.implied is None and self.priority != 0:
            return self
        implied: dict[str, Any] = dict.fromkeys(self.implied or ())
        return replace(self, **{"priority": self.priority or None, **implied, "implied": None})

    def with_defaults(self, defaults: Mapping[str, Any]) -> Policy:
        """Fills in those of DEFAULTS that the submit has not given. They override earlier defaults."""
        new, implied = dict[str, Any](), set(self.implied or ())
        for name in DEFAULTS:
            if defaults.get(name) is not None and (name in implied or getattr(self, name) is None):
                new[name] = defaults[name] or None
                implied = implied | {name} if new[name] else implied - {name}
        if self.priority == 0 and not defaults.get("priority"):
            new["priority"] = None
        return replace(self, **new, implied=sorted(implied) or None) if new else self

    def retrying(self, handlers: Retry) -> Retry:
        """Returns the retry policy that applies: the job's numbers, and the rest from the handler's policy."""
        if not self.retry:
            return handlers
        numbers = {**handlers.numbers(), **self.retry}
        numbers["base"] = min(numbers["base"], numbers["cap"])
        return Retry(**numbers, on=handlers.on, never=handlers.never)


_FIELDS = tuple(each.name for each in fields(Policy))
NO_POLICY = Policy()
"""The policy of a job that overrides nothing."""


def given(values: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the items whose value is not None. None stands for the default."""
    return {name: value for name, value in values.items() if value is not None}


def stored_field(policy: object, name: str) -> Any:
    """Returns a field of the policy in a row. None if the field is missing, or if the policy is not a JSON object."""
    return policy.get(name) if isinstance(policy, dict) else None


def with_nominal(policy: str | None, day: date | str | None) -> str | None:
    """Returns the policy of a run as JSON text, from that of its job and the nominal date of its tick."""
    if day is None:
        return policy
    return json.dumps({**json.loads(policy or "{}"), "nominal_date": str(day)}, ensure_ascii=False)


def to_columns(whole: Mapping[str, Any] | None) -> dict[str, Any]:
    """Splits the result of `Policy.to_json` into the columns of TIES and the column `policy`, which is JSON text."""
    rest = dict(whole or {})
    ties = {column: rest.pop(name, None) for name, column in TIES.items()}
    return {**ties, "policy": json.dumps(rest, ensure_ascii=False) if rest else None}


def from_columns(row: Any) -> str | None:
    """Returns the whole policy of a stored job or run, as JSON text."""
    ties = given({name: getattr(row, column, None) for name, column in TIES.items()})
    stored: str | None = row.policy
    with suppress(ValueError, TypeError):  # for an invalid policy, the code that parses it reports the error
        return json.dumps({**json.loads(stored or "{}"), **ties}, ensure_ascii=False) if ties else stored
    return stored


def policy(  # noqa: PLR0913 - OWN
    retry: Retry | Mapping[str, Any] | None = None,
    timeout: Duration | None = None,
    expires: Duration | None = None,
    expect: Duration | None = None,
    *,
    priority: int | None = None,
    deadline: Deadline | None = None,
    on_late: Reacting | str | None = None,
) -> Policy:
    """Creates a job's policy from the options of a submit. Raises UsageError for invalid values."""
    if (retry, timeout, expires, expect, priority, deadline, on_late) == (None,) * len(OWN):
        return NO_POLICY
    times = positive(timeout, "timeout"), positive(expires, "expires"), positive(expect, "expect")
    return Policy(_numbers(retry), *times, check_priority(priority), _deadline(deadline), _handler_name(on_late))


def check_priority(value: object) -> int | None:
    if value is None:
        return None
    if isinstance(value, bool) or not isinstance(value, int) or not 0 <= value <= MOST_URGENT:
        raise UsageError(f"priority is {quoted(value)}: give a whole number from 0 to {MOST_URGENT}, the most urgent")
    return int(value)


def is_instant(deadline: object) -> bool:
    """Whether a deadline is given as a time, and not as a duration."""
    return isinstance(deadline, date) or (isinstance(deadline, str) and bool(re.match(r"\s*\d{4}-\d", deadline)))


def _deadline(value: Any) -> float | str | None:
    if not is_instant(value):
        return positive(value, "deadline")
    return rfc3339(instant(value, "deadline") if isinstance(value, str) else utc(value, "deadline"))


def _handler_name(value: Any) -> str | None:
    if hasattr(value, "_as_reaction"):
        return str(value._as_reaction("on_late")["handler"])  # noqa: SLF001 - no part of the public interface
    if callable(value):
        raise UsageError(f"on_late is {quoted(value)}: give a handler, with @app.handler above it, or its name")
    return None if value is None else check_name(value, "on_late")


def _numbers(retry: object) -> dict[str, Any] | None:
    if retry is None:
        return None
    if isinstance(retry, Retry):
        if retry.never or retry.on != (BaseException,):
            raise UsageError(
                "a job's retry cannot have on or never, because exception classes are not stored: set them on the handler"
            )
        numbers = retry.numbers().items()
        return {name: n for name, n in numbers if not isinstance(n, _DefaultCount | _DefaultSeconds)} or None
    if not isinstance(retry, dict) or set(retry) - set(NUMBERS):
        raise UsageError(f"retry is {quoted(retry, 200)}: give Retry(...), or some of {', '.join(NUMBERS)}")
    checked = Retry(**{"base": 0, "cap": retry.get("base", 0), **retry}).numbers()
    return {name: checked[name] for name in given(retry)}


def positive(value: Duration | None, what: str) -> float | None:
    """Returns a positive duration in seconds, or None if `value` is None. Raises UsageError for anything else."""
    if value is None:
        return None
    found = seconds(value, what)
    if found == 0:
        raise UsageError(f"{what} is {quoted(value)}: give more than 0 seconds, or leave it out")
    return found


def classes(value: object, what: str) -> Errors:
    """Returns exception classes as a tuple. Raises UsageError for anything else."""
    found = value if isinstance(value, tuple) else (value,)
    if not all(isinstance(each, type) and issubclass(each, BaseException) for each in found):
        raise UsageError(f"{what} is {quoted(value)}: give an exception class, or several in a tuple")
    return found


def is_one_of(error: BaseException, kinds: Any, quantifier: Callable[[Iterable[bool]], bool] = any) -> bool:
    """`isinstance` that also looks at `any` or `all` exceptions of a task group's error."""
    if isinstance(error, kinds):
        return True
    exceptions = error.exceptions if isinstance(error, BaseExceptionGroup) else ()
    return bool(exceptions) and quantifier(is_one_of(each, kinds, quantifier) for each in exceptions)
