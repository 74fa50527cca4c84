"""Pauses of limits: those that people and handlers ask for, and those of a breaker. Pure."""

from __future__ import annotations

from dataclasses import dataclass, replace
from datetime import timedelta
from typing import TYPE_CHECKING, Any

from rota.sched.base.arguments import check_count, check_flags, quoted
from rota.sched.base.durations import rfc3339, seconds
from rota.sched.base.errors import UsageError
from rota.sched.model.policy import classes, positive

if TYPE_CHECKING:
    from datetime import datetime

    from rota.sched.model.gates import StoredLimit
    from rota.sched.model.policy import Duration, Errors

NEVER = "9999-12-31T00:00:00.000000Z"
"""The end of a pause without an end."""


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
        per_key: each key of the limit has a breaker of its own, which pauses only that key.
    """

    on: Errors
    failures: float = 0.5
    of: int = 20
    within: Duration = 60.0
    pause: Duration = 30.0
    cap: Duration = 600.0
    per_key: bool = False

    def __post_init__(self) -> None:
        object.__setattr__(self, "on", classes(self.on, "Breaker on"))
        check_count(self.of, "Breaker of")
        check_flags(per_key=self.per_key)
        if isinstance(self.failures, bool) or not isinstance(self.failures, int | float) or not 0 < self.failures <= 1:
            raise UsageError(f"Breaker failures is {quoted(self.failures)}: give a part such as 0.5")
        for name in ("within", "pause", "cap"):
            what = f"Breaker {name}"
            object.__setattr__(self, name, positive(seconds(getattr(self, name), what), what))

    def rules(self) -> dict[str, Any]:
        """Returns the numbers for the store."""
        numbers = {name: getattr(self, name) for name in ("failures", "of", "within", "pause", "cap")}
        return {**numbers, "per_key": True} if self.per_key else numbers


@dataclass(frozen=True, slots=True)
class PauseLimit:
    """Pauses a limit for some seconds, or until it is resumed. 0 resumes it."""

    name: str
    seconds: float | None
    by: str
    reason: str | None = None
    extend: bool = False
    """Keep an earlier pause that ends later."""
    key: str | None = None
    """Pause or resume only this key."""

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
    key: str | None = None
    """The attempts belong to this key, which has a breaker of its own."""
    again: bool = False
    """The run of the latest error has failed several times before."""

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
