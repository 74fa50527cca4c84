"""Filters for dead runs, and the results of redriving or discarding them. Pure."""

from __future__ import annotations

from dataclasses import KW_ONLY, dataclass, field
from typing import TYPE_CHECKING

from rota.sched.base import deprecation
from rota.sched.base.arguments import MOST
from rota.sched.model.causes import cause_of as cause_of  # noqa: PLC0414 - stores import it from here
from rota.sched.model.filters import Selection, by_position

if TYPE_CHECKING:
    from collections.abc import Sequence
    from datetime import datetime

    from rota.sched.base.ids import RunKey
    from rota.sched.model.access import Sender

PORTION = 500
"""The most dead runs that one transaction reads."""

ALIVE = "alive again: `rota show` prints the new run, `rota discard` removes the dead one"
TOOK_EFFECT = (
    "its transaction has committed, and would do so again: submit a job for the rest, and `rota discard` this run"
)
SPARED = "redriven as often as max_redrives allows"
ELSEWHERE = "taken by another command: see `rota dead`"


def mentions(text: str, reason: str | None, errors: object) -> bool:
    """Whether a run's reason or a text in one of its errors contains a text. Case does not matter."""
    entries = [each for each in errors if isinstance(each, dict)] if isinstance(errors, list) else []
    values = (value for entry in entries for value in entry.values())
    return any(isinstance(each, str) and text.lower() in each.lower() for each in (reason, *values))


@by_position("keys queue handler tenant error cause since until max_redrives limit sender portion after ready_from")
@dataclass(frozen=True, slots=True)
class DeadFilter(Selection):
    """Selects dead runs: those in `keys`, or all runs that match every other field. The oldest death comes first."""

    keys: Sequence[RunKey] = ()
    """Named runs. The job of each can be a full id, a unique prefix, or the name of a schedule."""
    _: KW_ONLY
    max_redrives: int | None = None
    """Skips runs that were redriven at least this many times."""
    limit: int = MOST
    """The most runs to take."""
    sender: Sender | None = None
    """Skips runs that this AMQP user may not redrive."""
    portion: int = PORTION
    """The most runs that one transaction reads."""
    after: tuple[datetime, RunKey] | None = None
    """The last run of the previous batch."""
    ready_from: datetime | None = None
    """The earliest time at which to dispatch the first run. Only for a redrive with a rate."""


@dataclass(frozen=True, slots=True)
class Redrive:
    """The options of a redrive."""

    by: str
    """The name of the user, for the lineage of the runs."""
    args: str | None = None
    """New arguments for the runs, as JSON text."""
    per_second: float | None = None
    """The rate at which the runs are dispatched."""


@dataclass(slots=True)
class DeadResult:
    """The result of a redrive or discard, or of one batch of it."""

    runs: list[RunKey] = field(default_factory=list)
    """The runs that were redriven or discarded, the oldest death first."""
    left: dict[RunKey, str] = field(default_factory=dict)
    """The matching runs that stay dead, each with the reason."""
    misfits: set[str] = field(default_factory=set)
    """The reasons in `left` that say that a handler cannot take the new arguments."""
    more: bool = False
    """Whether more runs match beyond the limit."""
    read: int = 0
    """The number of dead runs in this batch."""
    total: int = 0
    """The number of dead runs in all batches. Only the first batch has it."""
    rest: DeadFilter | None = None
    """The filter for the next batch. None after the last one."""

    def __len__(self) -> int:
        return len(self.runs)

    # Deprecated fields. The last four are those of a batch, which `progress` receives.

    @property
    def refused(self) -> dict[RunKey, str]:
        deprecation.warn("DeadResult.refused", "use left")
        return {key: why for key, why in self.left.items() if why not in {SPARED, ELSEWHERE}}

    @property
    def spared(self) -> list[RunKey]:
        return self._left_for("spared", {SPARED})

    @property
    def elsewhere(self) -> list[RunKey]:
        return self._left_for("elsewhere", {ELSEWHERE})

    @property
    def alive(self) -> list[RunKey]:
        return self._left_for("alive", {ALIVE})

    @property
    def unfit(self) -> list[RunKey]:
        return self._left_for("unfit", self.misfits)

    @property
    def taken(self) -> list[RunKey]:
        deprecation.warn("DeadResult.taken", "use runs")
        return self.runs

    @property
    def looked(self) -> int:
        deprecation.warn("DeadResult.looked", "use read")
        return self.read

    def _left_for(self, old: str, reasons: set[str]) -> list[RunKey]:
        deprecation.warn(f"DeadResult.{old}", "use left")
        return [key for key, why in self.left.items() if why in reasons]
