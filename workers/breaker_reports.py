"""Reports the faults of services to the store, which then pauses their limits.

A fault is an error that a `Breaker` counts, or `RetryAfter(limit=True)`. `judge` marks it in the end of its attempt (`End.hold`).
"""

from __future__ import annotations

import json
import logging
from collections import defaultdict
from dataclasses import dataclass
from typing import TYPE_CHECKING

from rota.sched.base.errors import RotaError, Unreachable
from rota.sched.model.limits import PauseLimit, ReportOutcomes
from rota.sched.model.request import REASON_LIMIT

if TYPE_CHECKING:
    from rota.sched.model.attempts import End
    from rota.sched.model.limits import Limit, LimitChange
    from rota.sched.store.protocol import AsyncLink, Store

log = logging.getLogger("rota.workers.pipeline")  # users configure this name


@dataclass(eq=False)
class BreakerReports:
    """Collects the outcomes of a worker's limited runs, and sends them when one is a fault."""

    store: Store
    link: AsyncLink
    member: int

    def __post_init__(self) -> None:
        self._outcomes: defaultdict[str, str] = defaultdict(str)
        """The latest outcomes of each limit with a breaker, which the store does not know yet: 1 for a fault of the service."""
        self._faults: dict[str, End] = {}
        """The unreported fault of each limit that asks for the longest pause. Of equal ones, the latest."""

    def record(self, limit: Limit, end: End) -> None:
        """Notes the end of an attempt. A run that was handed back says nothing about its service."""
        if end.kind == "release":
            return
        name = limit.name
        if limit.breaker is not None:
            self._outcomes[name] = (self._outcomes[name] + "01"[end.hold is not None])[-limit.breaker.of :]
        if end.hold is not None and (name not in self._faults or end.hold >= (self._faults[name].hold or 0)):
            self._faults[name] = end

    async def send(self) -> None:
        """Reports the noted faults. Raises Unreachable, and keeps the remaining faults for the next call."""
        faults, self._faults = self._faults, {}
        while faults:
            name, end = next(iter(faults.items()))
            try:
                await self.link.run(self.store.limits(self._change(name, end)))
            except Unreachable:
                self._faults = {**faults, **self._faults}
                raise
            except RotaError as error:  # another version of the app may have removed the limit
                log.warning("cannot pause limit %s: %s", name, error)
            del faults[name]

    def _change(self, name: str, fault: End) -> LimitChange:
        error, who = json.loads(fault.error or "{}"), f"worker {self.member}"
        why = f"{error.get('type')}: {error.get('message')}"[:REASON_LIMIT]
        if fault.hold:
            return PauseLimit(name, fault.hold, who, why, extend=True)
        return ReportOutcomes(name, self._outcomes.pop(name, ""), who, why)
