"""Tracks repeated failures, so that a scheduler or worker can report why it makes no progress.

An operation counts as stalled once it has kept failing for at least AFTER seconds.
"""

import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import NamedTuple

from rota.sched.base.errors import RotaError

STALLS = ("broker_limit", "broker_blocked", "broker_refuses", "unroutable", "unconfirmed", "unsettled")
"""The codes in `rota status` for a process that is connected, but cannot publish or acknowledge messages."""
SILENT, CONNECTION_LIMIT = "silent_connection", "connection_limit"
"""The codes for a connection that gets no answer, and for a store that refuses further connections."""
AFTER = 2.0
"""Failures count as a stall once they have continued for this many seconds. Most failures end with the next try."""
GAP = 10.0
"""A stall has ended if nothing has failed for this many seconds, plus the time that the last try took."""


class _Series(NamedTuple):
    code: str
    cause: str
    since: float
    last: float
    until: float


class Stalls:
    """The current series of failures of each operation. One thread records them, and any thread may read."""

    def __init__(self) -> None:
        self._series: dict[str, _Series] = {}

    def failed(self, operation: str, code: str, cause: str, took: float = 0.0) -> bool:
        """Records a try that has failed after `took` seconds. Returns whether this failure starts a new series.

        code: the code under which the status reports the stall.
        """
        now, old = time.monotonic(), self._series.get(operation)
        since = old.since if old and now - took < old.until else None
        self._series[operation] = _Series(code, cause, now - took if since is None else since, now, now + took + GAP)
        return since is None

    @contextmanager
    def watch(self, operation: str, code: str, what: str) -> Iterator[None]:
        """Records a RotaError from the block as a failure, and raises it again.

        If the block succeeds, the stall ends.
        """
        began = time.monotonic()
        try:
            yield
        except RotaError as error:
            self.failed(operation, code, f"{what}: {error}", time.monotonic() - began)
            raise
        self.ended(operation)

    def ended(self, operation: str) -> None:
        self._series.pop(operation, None)

    def current(self) -> dict[str, str]:
        """The cause of each stall, by its code."""
        now, found = time.monotonic(), self._series.copy().values()
        return {each.code: each.cause for each in found if each.last >= each.since + AFTER - 1e-6 and now < each.until}
