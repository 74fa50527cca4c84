"""Reports failures of the services that handlers call to the store, which then pauses the handlers' limits.

The worker reports a `Fault` for each error that a limit's `Breaker` counts, and for each `RetryAfter` with `limit`.

A worker without faults reports nothing, because the store itself counts the runs that have ended without a report
(`rota.sched.model.limits.circuit`).
"""

import json
import logging
from collections import defaultdict, deque

from rota.sched.base.errors import RotaError, Unreachable
from rota.sched.model.limits import Limit, LimitChange, PauseLimit, ReportOutcomes
from rota.sched.model.request import REASON_LIMIT
lazy from rota.sched.model.attempts import End, Fault
lazy from rota.sched.store.protocol import AsyncStoreConnection, Store

log = logging.getLogger("rota.workers.pipeline")  # users configure this name

_Scope = tuple[str, str | None]
"""The name of a limit, and one of its keys or None for all."""


class BreakerReports:
    """Collects the outcomes of a worker's limited runs, and turns their faults into changes of limits."""

    def __init__(self, node: int) -> None:
        self._by = f"worker {node}"
        self._unsent: deque[LimitChange] = deque()
        self._outcomes: defaultdict[_Scope, str] = defaultdict(str)
        """The unreported outcomes, one digit for each attempt: 1 for an error that a breaker counts, and 0 otherwise."""
        self._errors: dict[_Scope, tuple[Fault, End]] = {}
        """The latest unreported error that a breaker counts."""
        self._pauses: dict[_Scope, tuple[Fault, End]] = {}
        """The unreported fault that asks for the longest pause. Of equal ones, the latest."""

    def record(self, limit: Limit | None, end: End) -> None:
        """Notes the end of an attempt. A run that was handed back says nothing about its service."""
        if limit is None:
            return
        scope = limit.name, (fault := end.fault) and fault.key
        if fault and fault.seconds:
            if scope not in self._pauses or fault.seconds >= self._pauses[scope][0].seconds:
                self._pauses[scope] = fault, end
        elif limit.breaker is None or end.kind == "release":
            return
        elif fault:
            self._outcomes[scope] += "1"
            self._errors[scope] = fault, end
        elif not limit.breaker.per_key:
            outcomes = self._outcomes[scope] + "0"
            self._outcomes[scope] = outcomes if scope in self._errors else outcomes[-limit.breaker.of :]

    def changes(self) -> list[LimitChange]:
        """Returns the changes of limits for the noted faults, and forgets the faults.

        Store the changes before the outcomes of the runs. An outcome frees room under the limit, so another run could
        start before the pause.
        """
        changes: list[LimitChange] = [
            ReportOutcomes(name, self._outcomes.pop((name, key)), self._by, _why(end), key, again=fault.again)
            for (name, key), (fault, end) in self._errors.items()
        ]
        changes += [
            PauseLimit(name, fault.seconds, self._by, _why(end), extend=True, key=key, recorded=False)
            for (name, key), (fault, end) in self._pauses.items()
        ]
        self._errors, self._pauses = {}, {}
        return changes

    async def send(self, store: Store, connection: AsyncStoreConnection) -> None:
        """Reports the noted faults. Raises Unreachable, and keeps the remaining faults for the next call."""
        self._unsent += self.changes()
        while self._unsent:
            try:
                await connection.run(store.limits(self._unsent[0]))
            except Unreachable:
                raise
            except RotaError as error:  # another version of the app may have removed the limit
                log.warning("cannot pause limit %s: %s", getattr(self._unsent[0], "name", ""), error)
            self._unsent.popleft()


def _why(fault: End) -> str:
    error = json.loads(fault.error or "{}")
    return f"{error.get('type')}: {error.get('message')}"[:REASON_LIMIT]
