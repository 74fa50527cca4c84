"""Limits: how many runs may be active at once, how many may start per second, and when to pause. Pure.

A limit applies to the handlers that name it (`Limit`), to a queue (`queue:NAME`), or to a tenant (`tenant:NAME`). Users
set the limits of queues and tenants with `rota limits`, and can override those of handlers. `admission.py` decides
which runs may start.

A limit can also have rules for each limit key. A published run uses a slot in each of its limits.
"""

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from typing import Any, cast

from rota.sched.base.arguments import MOST, check_count, check_filled, check_text, quoted
from rota.sched.base.durations import UNITS, duration_text
from rota.sched.base.errors import NotFound, UsageError
from rota.sched.base.ids import check_name
from rota.sched.model.limits.breaker import Breaker as Breaker
from rota.sched.model.limits.breaker import PauseLimit as PauseLimit
from rota.sched.model.limits.breaker import ReportOutcomes as ReportOutcomes
from rota.sched.model.limits.gates import ALL_QUEUES as ALL_QUEUES
from rota.sched.model.limits.gates import GATES_LIMIT as GATES_LIMIT
from rota.sched.model.limits.gates import HOURS, given_key
from rota.sched.model.limits.gates import JOB as JOB
from rota.sched.model.limits.gates import KEY_LIMIT as KEY_LIMIT
from rota.sched.model.limits.gates import StoredLimit as StoredLimit
from rota.sched.model.limits.gates import gates as gates
from rota.sched.model.limits.gates import only_alone as only_alone
from rota.sched.model.limits.gates import outside as outside
from rota.sched.model.names import similar
from rota.sched.model.retry_and_policy import given
lazy from rota.sched.model.limits.hours import calendars_of, check_that_it_opens, hours_texts
lazy from rota.sched.timing.hours import stored_hours
lazy from rota.sched.timing.schedule import Schedule

_RATE = re.compile(r"([0-9]+(?:\.[0-9]+)?)/([smhd])", re.ASCII)


class _Rate(float):
    """A rate per second. `amount` is the number in its text, such as 10 for "10/m"."""

    __slots__ = ("amount",)
    amount: float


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
    """The part of a `Limit` that applies to each limit key.

    Args:
        running: the most runs of a limit key at a time.
        rate: the most starts of a limit key, such as "10/s".
    """

    running: int | None = None
    rate: float | str | None = None

    def __post_init__(self) -> None:
        _check_numbers(self, "Each")


@dataclass(frozen=True, slots=True)
class Limit:
    """Limits the runs of one or more handlers. Runs beyond the limit wait in the store, in the state `held`.

        stripe = Limit("stripe", running=20, rate="100/s", key="customer_id", each=Each(running=2))

        @app.handler(queue="billing", limit=stripe)
        def refund(customer_id: int, cents: int) -> None: ...

    Args:
        name: the name of the limit. Handlers with the same limit share it.
        running: the most runs at a time. A run that waits for a retry does not count.
        rate: the most starts, such as "100/s". Runs beyond the rate are not dropped, but start later.
        key: the name of an argument. Its value is a run's limit key. The limit serves its limit keys round-robin. If a
            run has no argument "tenant", that name stands for its job's tenant.
        each: the limit of each limit key.
        breaker: pauses the limit while a service is down.
        cost: the name of an argument, such as "tokens". Each start uses that much of `rate`, and of the rate in `each`. A cost is a
            number from 0 up to the number in these rates. Rota refuses a job with any other value. If the cost is only an
            estimate, report the real use with `ctx.spend`.
        open: runs start only in the minutes that this `cron` names, such as `cron("* 9-17 * * *", tz="Europe/Paris")`. It may have
            `exclude`, and a `calendar`, with which it names only minutes of business days.
        closed: no run starts in the minutes that this `cron` names, even if `open` names them, too.

    `rota limits set` changes the hours without a deployment, and `running` and `rate` for the whole limit or for one limit key.
    """

    name: str
    running: int | None = None
    rate: float | str | None = None
    key: str | None = None
    each: Each | None = None
    breaker: Breaker | None = None
    cost: str | None = None
    open: Schedule | None = None
    closed: Schedule | None = None

    def __post_init__(self) -> None:
        check_name(self.name, "limit name")
        _check_numbers(self, f"limit {self.name}:")
        for name, kind in (("each", Each), ("breaker", Breaker)):
            value = getattr(self, name)
            if value is not None and not isinstance(value, kind):
                raise UsageError(f"limit {self.name}: {name} is {quoted(value)}: give {kind.__name__}(...)")
        if not calendars_of(hours := StoredLimit(self.name, code=_hours(self))):  # only a store knows its calendars
            check_that_it_opens(hours, datetime.now(UTC))
        if self.cost is not None:
            check_text(self.cost, f"limit {self.name}: cost", 100)
            if not (self.rate or (self.each and self.each.rate)):
                raise UsageError(f"limit {self.name} has a cost, but no rate: add one, such as rate='200000/m'")
        if self.key is not None:
            check_text(self.key, f"limit {self.name}: key", 100)
            check_filled(self.key, f"limit {self.name}: key")
        elif self.each is not None:
            raise UsageError(f"limit {self.name} has each, but no key: set key= to an argument's name, or 'tenant'")
        elif self.breaker is not None and self.breaker.per_key:
            raise UsageError(
                f"limit {self.name} has a breaker with per_key, but no key: set key= to an argument's name, or 'tenant'"
            )

    def rules(self) -> dict[str, Any]:
        """Returns the numbers for the store."""
        breaker = self.breaker and self.breaker.rules()
        each = self.each and given({"running": self.each.running, "rate": self.each.rate})
        rules = {"running": self.running, "rate": self.rate, "key": self.key, "each": each, "breaker": breaker}
        amounts = [rate.amount for rate in (self.rate, self.each and self.each.rate) if isinstance(rate, _Rate)]
        cost = None if self.cost is None else {"limit": self.name, "argument": self.cost, "most": min(amounts)}
        return given({**rules, "cost": cost, **_hours(self)})


def _hours(limit: Limit | SetLimit) -> dict[str, Any]:
    hours = given({name: getattr(limit, name) for name in HOURS})
    return {name: stored_hours(value, f"limit {limit.name}: {name}") for name, value in hours.items()}


def _check_numbers(limit: Limit | Each, what: str) -> None:
    if limit.running is not None:
        check_count(limit.running, f"{what} running")
    if (number := per_second(limit.rate, f"{what} rate")) and not isinstance(limit.rate, _Rate):
        rate = _Rate(number)
        rate.amount = float(limit.rate.replace(" ", "").partition("/")[0]) if isinstance(limit.rate, str) else number
        object.__setattr__(limit, "rate", rate)


# Changes.


@dataclass(frozen=True, slots=True)
class EnforceLimits:
    """Applies new limits to runs that are already published.

    Apply this change in a separate transaction, after the limits are committed. It then also finds the runs that
    schedulers have published meanwhile under the old limits.
    """


@dataclass(frozen=True, slots=True)
class SetLimit:
    """Sets rules of a limit, or of one of its keys. A field that is None leaves that rule unchanged, unless `unset` names it."""

    name: str
    key: str | None = None
    running: int | None = None
    rate: float | str | None = None
    weight: int | None = None
    open: Schedule | None = None
    closed: Schedule | None = None
    unset: Iterable[str] = ()

    def __post_init__(self) -> None:
        check_limit_name(self.name)
        if isinstance(self.unset, str | bytes) or not isinstance(cast("object", self.unset), Iterable):
            raise UsageError(f"unset is {quoted(self.unset)}: give a list of rules, such as ['rate']")
        object.__setattr__(self, "unset", tuple(self.unset))
        for name in self.unset:
            if name not in ("running", "rate", "weight", *HOURS) or getattr(self, name) is not None:
                raise UsageError(
                    f"unset has {quoted(name)}: give running, rate, weight, open or closed, and do not set that rule, too"
                )
        for name in ("running", "weight"):
            if getattr(self, name) is not None:
                check_count(getattr(self, name), name)
        object.__setattr__(self, "rate", per_second(self.rate, "rate"))
        if self.key is not None:
            check_text(self.key, "key", MOST)
            if _hours(self):
                raise UsageError("hours apply to a whole limit: leave out the key, or set them for tenant:NAME")
        elif self.weight is not None:
            raise UsageError("weight sets the share of one limit key: give a key, too")
        if not (self.rules or self.unset):
            raise UsageError("nothing to set: give running, rate, open, closed, or a limit key with its weight")

    @property
    def rules(self) -> dict[str, Any]:
        return given({"running": self.running, "rate": self.rate, "weight": self.weight, **_hours(self)})

    def apply(self, old: StoredLimit, now: datetime) -> StoredLimit:  # noqa: ARG002 - as the others
        if self.key is None:
            return replace(old, own=self._over(old.own))
        if old.key is None:
            raise without_keys(old.name)
        keys = dict(old.own.get("keys", {}))
        key = given_key(self.key)
        keys[key] = self._over(keys.get(key, {}))
        return replace(old, own=given({**old.own, "keys": {name: own for name, own in keys.items() if own} or None}))

    def _over(self, rules: Mapping[str, Any]) -> dict[str, Any]:
        return {name: rule for name, rule in rules.items() if name not in self.unset} | self.rules


@dataclass(frozen=True, slots=True)
class UnsetLimit:
    """Removes the rules that users have set for a limit, or for one of its keys.

    The rules from the code apply again.
    """

    name: str
    key: str | None = None

    def __post_init__(self) -> None:
        check_text(self.name, "limit name", 1_000)
        if self.key is not None:
            check_text(self.key, "key", MOST)

    def apply(self, old: StoredLimit, now: datetime) -> StoredLimit:  # noqa: ARG002
        if self.key is None:
            return replace(old, own={})
        names = {given_key(self.key), self.key}  # version 0.2.0 stored a key as it was given
        keys = {key: rules for key, rules in old.own.get("keys", {}).items() if key not in names}
        if old.key is None and keys == old.own.get("keys", {}):  # the limit may have had keys before a deploy
            raise UsageError(
                f"limit {old.name} has no keys, and nothing is set for key {self.key!r}: see `rota limits list`"
            )
        return replace(old, own=given({**old.own, "keys": keys or None}))


def without_keys(name: str) -> UsageError:
    return UsageError(f"limit {name} has no keys: leave out the key, or give the limit a key in the code")


LimitChange = SetLimit | UnsetLimit | PauseLimit | ReportOutcomes | EnforceLimits


def changed(known: Mapping[str, StoredLimit], change: SetLimit | UnsetLimit | PauseLimit, now: datetime) -> StoredLimit:
    """Returns a limit after a change. Raises NotFound for an unknown limit, unless the change can create it."""
    if (old := known.get(change.name)) is None and change.name != ALL_QUEUES:
        check_limit_name(change.name)  # only now, because an earlier release may have stored an invalid name
    if old is None and (change.name.partition(":")[1] == "" or isinstance(change, UnsetLimit)):
        names = sorted(name for name in known if not name.startswith("key:"))  # these rows are pauses of single keys
        listed = f"known: {similar(change.name, names)}" if names else "there are no limits yet"
        raise NotFound(
            f"limit {change.name!r} is unknown ({listed}): a worker announces the limits of its handlers; "
            "queue:NAME and tenant:NAME limit a queue or tenant"
        )
    return change.apply(old or StoredLimit(change.name), now)


def check_limit_name(name: str) -> str:
    """Checks the name of a limit: NAME, queue:NAME or tenant:NAME."""
    kind, mark, rest = name.partition(":") if isinstance(name, str) else ("", "", "")
    if name == ALL_QUEUES:
        raise UsageError(f"limit {name} only stands for the pause of all queues: use `rota pause --all`")
    if mark and kind not in {"queue", "tenant"}:
        raise UsageError(f"limit {quoted(name)}: give the name of a limit, queue:NAME or tenant:NAME")
    check_name(rest if mark else name, kind if mark else "limit name")
    return name


def rules_text(limit: StoredLimit) -> str:
    """Describes the rules of a limit for people."""
    rule, each = limit.rule(), limit.code.get("each") or {}
    parts = [_numbers(rule, limit.unit), *hours_texts(limit)]
    if limit.name == ALL_QUEUES:
        parts.append("all queues" + (f" except {', '.join(spared)}" if (spared := rule.get("spared")) else ""))
    if limit.key:
        parts.append(f"by {limit.key}" + (f" (each {text})" if (text := _numbers(each, limit.unit)) else ""))
    for key, own in sorted(limit.own.get("keys", {}).items()):
        named = f"{'keys that begin with ' if len(key) == KEY_LIMIT else ''}{key_text(key)}"
        parts.append(f"{named}: {_numbers(own, limit.unit)}")
    if breaker := rule.get("breaker"):
        parts.append(
            f"breaker pauses {'a key ' if breaker.get('per_key') else ''}for {duration_text(breaker['pause'])}"
        )
    if "except" in limit.code and not limit.handlers:
        parts.append("no handler has this limit")
    return ", ".join(filter(None, parts))


def key_text(key: str) -> str:
    """Formats a key for people. The empty key, which runs without a key have, appears as users type it."""
    return key or "''"


def _numbers(rule: Mapping[str, Any], unit: str | None) -> str:
    texts = {"running": "{} running", "rate": "{}", "weight": "weight {}"}
    values = {**rule, "rate": rule.get("rate") and rate_text(rule["rate"], unit)}
    return ", ".join(text.format(values[name]) for name, text in texts.items() if values.get(name))


def rate_text(rate: float, of: str | None = None) -> str:
    """Formats a rate: 2.0 is `2/s`, and 0.5 is `30/m`, or `30 tokens/m` if it is a rate `of` tokens."""
    starts = {unit: rate * UNITS[unit] for unit in "smh"}
    unit = next((unit for unit, n in starts.items() if n > 0.9 and abs(n - round(n)) < 1e-6), "d")
    return f"{rate * UNITS[unit]:{'.12g' if of else 'g'}}{f' {of}' if of else ''}/{unit}"
