"""Limits: how many runs may be active at once, how many may start per second, and when to pause. Pure.

A limit applies to the handlers that name it (`Limit`), to a queue (`queue:NAME`), or to a tenant (`tenant:NAME`). Users set the
limits of queues and tenants with `rota limits`, and can override those of handlers. `admission.py` decides which runs may start.
"""

from __future__ import annotations

import json
import re
from contextlib import suppress
from dataclasses import dataclass, field, replace
from datetime import timedelta
from typing import TYPE_CHECKING, Any

from rota.sched.base import storable
from rota.sched.base.arguments import MOST, check_count, check_filled, check_text, quoted
from rota.sched.base.durations import UNITS, duration_text, rfc3339, seconds
from rota.sched.base.errors import NotFound, UsageError
from rota.sched.base.ids import check_name
from rota.sched.model.policy import classes, given, positive

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence
    from datetime import datetime

    from rota.sched.model.policy import Duration, Errors

KEY_LIMIT = 60
"""Only the first characters of a key count, because the store has an index on keys."""
GATES_LIMIT = 640
"""The most characters of a run's limits that the SQL store can index. The longest names and keys fit, unless JSON escapes a key."""
NEVER = "9999-12-31T00:00:00.000000Z"
"""The end of a pause without an end."""
JOB = "job:"
"""The prefix of the limit of a single job, which has one run at a time. It comes from the overlap policy."""

_ESCAPED = re.compile(r'[\x00-\x1f"\\]')
_RATE = re.compile(r"([0-9]+(?:\.[0-9]+)?)/([smhd])", re.ASCII)


def per_second(rate: float | str | None, what: str) -> float | None:
    """Parses a rate such as "100/s", "10/m" or 2.5, which means per second. Raises UsageError if it is invalid."""
    if rate is None:
        return None
    found = _RATE.fullmatch(rate.replace(" ", "")) if isinstance(rate, str) else None
    number = float(found[1]) / UNITS[found[2]] if found else rate
    if isinstance(number, bool) or not isinstance(number, int | float) or not 1e-6 <= number <= MOST:
        raise UsageError(f"{what} is {quoted(rate)}: give text such as '100/s', '10/m' or '500/h'")
    return float(number)


@dataclass(frozen=True, slots=True)
class Each:
    """The part of a `Limit` that applies to each key.

    Args:
        running: the most runs of a key at a time.
        rate: the most starts of a key, such as "10/s".
    """

    running: int | None = None
    rate: float | str | None = None

    def __post_init__(self) -> None:
        _check_numbers(self, "Each")


@dataclass(frozen=True, slots=True)
class Breaker:
    """Pauses a `Limit` while the service behind its handlers is away.

        Limit("stripe", running=20, breaker=Breaker(on=(ConnectionError,), pause="30s"))

    The breaker opens when enough of the last attempts have failed with one of these errors. Then no run starts, and runs that wait
    for a worker go back to the store. After the pause, one run tries the service, then two, four and eight. If one of them fails,
    the next pause is twice as long.

    An error in `on` is the fault of the service, so it does not count as an attempt, up to 20 times for each run.

    Args:
        on: the exceptions that show that the service is away.
        failures: the part of the last attempts that must have failed, from 0 to 1.
        of: the number of attempts to look at.
        within: ignores attempts from before a gap of this length.
        pause: the length of the first pause.
        cap: the length of the longest pause.
    """

    on: Errors
    failures: float = 0.5
    of: int = 20
    within: Duration = 60.0
    pause: Duration = 30.0
    cap: Duration = 600.0

    def __post_init__(self) -> None:
        object.__setattr__(self, "on", classes(self.on, "Breaker on"))
        check_count(self.of, "Breaker of")
        if isinstance(self.failures, bool) or not isinstance(self.failures, int | float) or not 0 < self.failures <= 1:
            raise UsageError(f"Breaker failures is {quoted(self.failures)}: give a part such as 0.5")
        for name in ("within", "pause", "cap"):
            what = f"Breaker {name}"
            object.__setattr__(self, name, positive(seconds(getattr(self, name), what), what))


@dataclass(frozen=True, slots=True)
class Limit:
    """Limits the runs of one or more handlers. Runs beyond the limit wait in the store, in the state `held`.

        stripe = Limit("stripe", running=20, rate="100/s", key="customer_id", each=Each(running=2))

        @app.handler(queue="billing", limit=stripe)
        def charge(customer_id: int, cents: int) -> None: ...

    Args:
        name: the name of the limit. Handlers with the same limit share it.
        running: the most runs at a time. A run that waits for a retry does not count.
        rate: the most starts, such as "100/s". Nothing is dropped, the runs start later.
        key: the name of an argument, or "tenant". Runs with different keys take turns.
        each: the limit of each key.
        breaker: pauses the limit while a service is away.

    `rota limits set` changes these numbers without a deployment.
    """

    name: str
    running: int | None = None
    rate: float | str | None = None
    key: str | None = None
    each: Each | None = None
    breaker: Breaker | None = None

    def __post_init__(self) -> None:
        check_name(self.name, "limit name")
        _check_numbers(self, f"limit {self.name}:")
        for name, kind in (("each", Each), ("breaker", Breaker)):
            value = getattr(self, name)
            if value is not None and not isinstance(value, kind):
                raise UsageError(f"limit {self.name}: {name} is {quoted(value)}: give {kind.__name__}(...)")
        if self.key is not None:
            check_text(self.key, f"limit {self.name}: key", 100)
            check_filled(self.key, f"limit {self.name}: key")
        elif self.each is not None:
            raise UsageError(f"limit {self.name} has each, but no key: give key= the name of an argument, or 'tenant'")

    def rules(self) -> dict[str, Any]:
        """Returns the numbers for the store."""
        breaker = self.breaker and {
            name: getattr(self.breaker, name) for name in ("failures", "of", "within", "pause", "cap")
        }
        each = self.each and given({"running": self.each.running, "rate": self.each.rate})
        return given({"running": self.running, "rate": self.rate, "key": self.key, "each": each, "breaker": breaker})


def _check_numbers(limit: Limit | Each, what: str) -> None:
    if limit.running is not None:
        check_count(limit.running, f"{what} running")
    object.__setattr__(limit, "rate", per_second(limit.rate, f"{what} rate"))


# Limits in the store.


@dataclass(frozen=True, slots=True)
class StoredLimit:
    """A limit in the store.

    name: its name, `queue:NAME` or `tenant:NAME`.
    handlers: the handlers that have it.
    code: the rules from the code, as `Limit.rules` returns them.
    own: the rules that users have set. They override those from the code. `keys` has the rules of single keys.
    state: its pause, and what `admission.py` notes.
    """

    name: str
    handlers: Sequence[str] = ()
    code: Mapping[str, Any] = field(default_factory=dict)
    own: Mapping[str, Any] = field(default_factory=dict)
    state: Mapping[str, Any] = field(default_factory=dict)

    @property
    def key(self) -> str | None:
        """The argument that is the key, or "tenant". Tenants take turns in a limited queue."""
        return "tenant" if self.name.startswith("queue:") else self.code.get("key")

    def rule(self, key: str | None = None) -> Mapping[str, Any]:
        """The rules for all runs, or for those of one key."""
        if key is None:
            return {**self.code, **self.own}
        return {**(self.code.get("each") or {}), **self.own.get("keys", {}).get(key, {})}

    def covers(self, queue: str, handler: str, tenant: str | None) -> bool:
        """Whether runs of this kind pass the limit."""
        return handler in self.handlers or self.name in {f"queue:{queue}", f"tenant:{tenant}"}

    def key_of(self, tenant: str | None, args: str) -> str:
        """The key of a run, from its tenant or its arguments (JSON text). `gates` of the Postgres store does the same in SQL."""
        text = tenant if self.key == "tenant" else None
        if self.key and self.key != "tenant":
            with suppress(ValueError, RecursionError, AttributeError):  # a row may hold anything
                value = storable.loads(args).get(self.key)
                text = None if value is None else storable.as_text(value)
        return (text or "")[:KEY_LIMIT]

    @property
    def useless(self) -> bool:
        """Whether nothing uses the limit any more."""
        return not (self.handlers or self.own or self.state.get("until"))


def gates(limits: Iterable[StoredLimit], run: Any, *, alone: bool) -> str | None:
    """The queue of a run, and the limits that it has to pass, each with its key, as JSON text. None if there are no limits.

    run: has the columns `job_id`, `queue`, `handler`, `tenant` and `args`.
    alone: the runs of its job must not overlap.
    """
    found = [
        [each.name, each.key_of(run.tenant, run.args)]
        for each in sorted(limits, key=lambda each: (":" in each.name, each.name))
        if each.covers(run.queue, run.handler, run.tenant)
    ]
    found += [[f"{JOB}{run.job_id}", ""]] if alone else []
    if not found:
        return None
    text = json.dumps([run.queue, *found], ensure_ascii=False)
    if len(text) <= GATES_LIMIT:
        return text
    return json.dumps([run.queue, *([name, _ESCAPED.sub("_", key)] for name, key in found)], ensure_ascii=False)


def only_alone(limits: str) -> bool:
    """Whether a run has no limits except that it must not overlap others of its job."""
    return all(name.startswith(JOB) for name, _ in json.loads(limits)[1:])


def outside(limits: Iterable[StoredLimit], run: Any, name: str | None) -> bool:
    """Whether a published run has to pass its limits again, because limit `name` has changed or another one is new."""
    return any(
        each.covers(run.queue, run.handler, run.tenant)
        and (each.name == name or f", [{json.dumps(each.name)}" not in (run.limits or ""))
        for each in limits
    )


# Changes.


@dataclass(frozen=True, slots=True)
class EnforceLimits:
    """Applies new limits to runs that were published before. Do this in a transaction of its own, after the limits are stored."""


@dataclass(frozen=True, slots=True)
class SetLimit:
    """Sets rules of a limit, or of one of its keys. None keeps a rule."""

    name: str
    key: str | None = None
    running: int | None = None
    rate: float | str | None = None
    weight: int | None = None

    def __post_init__(self) -> None:
        check_limit_name(self.name)
        for name in ("running", "weight"):
            if getattr(self, name) is not None:
                check_count(getattr(self, name), name)
        object.__setattr__(self, "rate", per_second(self.rate, "rate"))
        if self.key is not None:
            check_text(self.key, "key", KEY_LIMIT)
        elif self.weight is not None:
            raise UsageError("weight is for the turns of a key: give a key, too")
        if not self.rules:
            raise UsageError("nothing to set: give running, rate, or a key with its weight")

    @property
    def rules(self) -> dict[str, Any]:
        return given({"running": self.running, "rate": self.rate, "weight": self.weight})

    def apply(self, old: StoredLimit, now: datetime) -> StoredLimit:  # noqa: ARG002 - as the others
        if self.key is None:
            return replace(old, own={**old.own, **self.rules})
        if old.key is None:
            raise UsageError(f"limit {old.name} has no keys: leave out the key, or give the limit a key in the code")
        keys = dict(old.own.get("keys", {}))
        keys[self.key] = {**keys.get(self.key, {}), **self.rules}
        return replace(old, own={**old.own, "keys": keys})


@dataclass(frozen=True, slots=True)
class UnsetLimit:
    """Removes the rules that users have set for a limit, or for one of its keys. Those from the code apply again."""

    name: str
    key: str | None = None

    def apply(self, old: StoredLimit, now: datetime) -> StoredLimit:  # noqa: ARG002
        if self.key is None:
            return replace(old, own={})
        keys = {key: rules for key, rules in old.own.get("keys", {}).items() if key != self.key}
        return replace(
            old, own={**{k: v for k, v in old.own.items() if k != "keys"}, **({"keys": keys} if keys else {})}
        )


@dataclass(frozen=True, slots=True)
class PauseLimit:
    """Pauses a limit for some seconds, or until it is resumed. 0 resumes it."""

    name: str
    seconds: float | None
    by: str
    reason: str | None = None
    extend: bool = False
    """Keep an earlier pause that ends later."""

    def apply(self, old: StoredLimit, now: datetime) -> StoredLimit:
        if self.seconds == 0:
            return replace(old, state={})
        until = NEVER if self.seconds is None else rfc3339(now + timedelta(seconds=self.seconds))
        if self.extend and old.state.get("until", "") >= until:
            return old
        why = {"until": until, "by": self.by, "why": self.reason, "since": rfc3339(now)}
        return replace(old, state={**old.state, **why})


@dataclass(frozen=True, slots=True)
class ReportOutcomes:
    """A worker reports how its latest attempts ended: 1 for an error that the breaker counts, 0 for anything else."""

    name: str
    outcomes: str
    by: str
    error: str

    def apply(self, old: StoredLimit, now: datetime) -> StoredLimit:
        """Opens the breaker if enough attempts have failed, or if one fails while it is half open."""
        breaker, state = old.rule().get("breaker"), dict(old.state)
        if not breaker or state.get("until", "") > rfc3339(now):
            return old  # these attempts began before the pause
        fresh = state.get("heard", "") > rfc3339(now - timedelta(seconds=breaker["within"]))
        last = (f"{state.get('last', '') if fresh else ''}{self.outcomes}")[-breaker["of"] :]
        enough = len(last) == breaker["of"] and last.count("1") >= breaker["failures"] * breaker["of"]
        if not (enough or ("opened" in state and "1" in self.outcomes)):
            return replace(old, state={**state, "last": last, "heard": rfc3339(now)})
        opened = state.get("opened", 0) + 1
        pause = min(breaker["cap"], breaker["pause"] * 2 ** min(opened - 1, 30))
        why = f"its breaker is open: {self.error}"
        return replace(
            old,
            state={
                "opened": opened,
                "until": rfc3339(now + timedelta(seconds=pause)),
                "by": self.by,
                "why": why,
                "since": rfc3339(now),
            },
        )


LimitChange = SetLimit | UnsetLimit | PauseLimit | ReportOutcomes | EnforceLimits


def changed(
    known: Mapping[str, StoredLimit], change: SetLimit | UnsetLimit | PauseLimit | ReportOutcomes, now: datetime
) -> StoredLimit:
    """Returns a limit after a change. Raises NotFound for an unknown limit, unless the change can create it."""
    old = known.get(change.name)
    if old is None and isinstance(change, ReportOutcomes):
        return StoredLimit(change.name)  # the limit was removed meanwhile
    if old is None and (change.name.partition(":")[1] == "" or isinstance(change, UnsetLimit)):
        listed = f"known: {', '.join(sorted(known))}" if known else "there are no limits yet"
        raise NotFound(
            f"limit {change.name!r} is unknown ({listed}): a worker announces the limits of its handlers; "
            "queue:NAME and tenant:NAME limit a queue or tenant"
        )
    return change.apply(old or StoredLimit(change.name), now)


def announced(known: Mapping[str, StoredLimit], handlers: Mapping[str, Mapping[str, Any]]) -> dict[str, StoredLimit]:
    """Returns the limits that change when a worker announces its handlers. `handlers` maps each to its options."""
    found = dict(known)
    for handler, options in handlers.items():
        mine = dict(options.get("limit") or {})
        name = mine.pop("name", None)
        for other in [each for each in found.values() if handler in each.handlers and each.name != name]:
            found[other.name] = replace(other, handlers=[each for each in other.handlers if each != handler])
        if name is not None:
            old = found.get(name, StoredLimit(name))
            found[name] = replace(old, handlers=sorted({*old.handlers, handler}), code=mine)
    return {name: limit for name, limit in found.items() if limit != known.get(name)}


def check_limit_name(name: str) -> str:
    """Checks the name of a limit: NAME, queue:NAME or tenant:NAME."""
    kind, mark, rest = name.partition(":") if isinstance(name, str) else ("", "", "")
    if mark and kind not in {"queue", "tenant"}:
        raise UsageError(f"limit {quoted(name)}: give the name of a limit, queue:NAME or tenant:NAME")
    check_name(rest if mark else name, kind if mark else "limit name")
    return name


def rules_text(limit: StoredLimit) -> str:
    """Describes the rules of a limit for people."""
    rule, each = limit.rule(), limit.rule("")
    parts = [_numbers(rule)]
    if limit.key:
        parts.append(f"by {limit.key}" + (f" (each {text})" if (text := _numbers(each)) else ""))
    parts += [f"{key}: {_numbers(own)}" for key, own in sorted(limit.own.get("keys", {}).items())]
    if breaker := rule.get("breaker"):
        parts.append(f"breaker pauses for {duration_text(breaker['pause'])}")
    return ", ".join(filter(None, parts))


def _numbers(rule: Mapping[str, Any]) -> str:
    texts = {"running": "{} running", "rate": "{}", "weight": "weight {}"}
    values = {**rule, "rate": rule.get("rate") and rate_text(rule["rate"])}
    return ", ".join(text.format(values[name]) for name, text in texts.items() if values.get(name))


def rate_text(rate: float) -> str:
    """Formats a rate: 2.0 is `2/s`, and 0.5 is `30/m`."""
    whole = (
        unit
        for unit in "smh"
        if rate * UNITS[unit] > 0.9 and abs(rate * UNITS[unit] - round(rate * UNITS[unit])) < 1e-6
    )
    unit = next(whole, "d")
    return f"{rate * UNITS[unit]:g}/{unit}"
