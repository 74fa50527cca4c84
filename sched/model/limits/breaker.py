"""Breakers, and the changes that pause a limit. `circuit.py` has their rules. Pure."""

from dataclasses import dataclass, replace
from datetime import datetime
from typing import Any

from rota.sched.base.arguments import check_count, check_flags, check_text, quoted
from rota.sched.base.durations import seconds
from rota.sched.base.errors import UsageError
from rota.sched.model.limits.circuit import Circuit, circuit_of
from rota.sched.model.limits.gates import ALL_QUEUES, SWEPT, StoredLimit, given_key
from rota.sched.model.retry_and_policy import Duration, Errors, classes, positive

__all__ = ["Breaker", "PauseLimit", "ReportOutcomes"]


@dataclass(frozen=True, slots=True)
class Breaker:
    """Pauses a `Limit` while the service behind its handlers is down.

        Limit("stripe", running=20, breaker=Breaker(on=(ConnectionError,), pause="30s"))

    The breaker opens when enough of the last attempts of all workers have failed with one of these errors. Then no run starts, and
    runs that wait for a worker go back to the store. After the pause, one run tries the service, then two, four and eight. If
    their failures open the breaker again, the next pause is twice as long, up to `cap`.

    An error in `on` is the fault of the service, so it does not count as an attempt if it is among the run's first 20 errors. The
    run is then retried in spite of `retry_for`. But `NoRetry` and the handler's `never` still make it dead.

    Args:
        on: the exceptions that show that the service is down.
        failures: the fraction of the last attempts that must have failed, above 0 and up to 1.
        of: the number of latest attempts to consider.
        within: the breaker forgets earlier attempts after this long without any attempt. After a pause, such a quiet
            period also closes the breaker.
        pause: the length of the first pause.
        cap: the length of the longest pause.
        per_key: each limit key has a breaker of its own, which pauses only its runs.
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
            raise UsageError(f"Breaker failures is {quoted(self.failures)}: give a fraction such as 0.5")
        for name in ("within", "pause", "cap"):
            what = f"Breaker {name}"
            object.__setattr__(self, name, positive(seconds(getattr(self, name), what), what))

    def rules(self) -> dict[str, Any]:
        """Returns the numbers for the store."""
        numbers = {name: getattr(self, name) for name in ("failures", "of", "within", "pause", "cap")}
        return {**numbers, "per_key": True} if self.per_key else numbers


@dataclass(frozen=True, slots=True)
class PauseLimit:
    """Pauses a limit for some seconds, or with None until it is resumed. 0 seconds resumes it."""

    name: str
    seconds: float | None
    by: str
    reason: str | None = None
    extend: bool = False
    """Keep an earlier pause that ends later."""
    key: str | None = None
    """Pause or resume only this key."""
    spared: tuple[str, ...] = ()
    """The queues that a pause of ALL_QUEUES leaves out."""
    recorded: bool = True
    """False if Rota itself pauses the limit. The record of pauses has those of whole limits that users have asked for."""

    def __post_init__(self) -> None:
        check_text(self.name, "limit name", 1_000)
        if self.key is not None:
            check_text(self.key, "key", 1_000_000)
            object.__setattr__(self, "key", given_key(self.key))

    def carry_out(self, circuit: Circuit, active: int | None = None) -> None:  # noqa: ARG002 - as a report
        if self.seconds == 0:
            circuit.close()
        else:
            circuit.pause(self.seconds, self.by, self.reason or None, extend=self.extend)

    def apply(self, old: StoredLimit, now: datetime) -> StoredLimit:
        """Pauses or resumes the whole limit. A resume also ends the pauses of its limit keys."""
        circuit = circuit_of(old, None, dict(old.state), now)
        self.carry_out(circuit)
        new = replace(old, state=circuit.state)
        if self.name == ALL_QUEUES:
            new = replace(new, code={"spared": sorted({*self.spared})})
        if self.seconds == 0:
            return replace(new, state={name: value for name, value in new.state.items() if name != SWEPT})
        return new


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

    def carry_out(self, circuit: Circuit, active: int | None = None) -> None:
        circuit.report(self.outcomes, self.by, self.error, active=active, again=self.again)
