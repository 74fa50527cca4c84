"""Remembers failures that repeat, so that a member can say why its work does not move."""

from __future__ import annotations

import time
from contextlib import contextmanager
from typing import TYPE_CHECKING, NamedTuple

from rota.sched.base.errors import RotaError

if TYPE_CHECKING:
    from collections.abc import Iterator

STALLS = ("broker_limit", "broker_blocked", "broker_refuses", "unroutable", "unconfirmed", "unsettled")
"""The codes in the status for a member that has its connections, but cannot pass on or settle messages."""
SILENT, CONNECTION_LIMIT = "silent_connection", "connection_limit"
"""The codes for a connection that gets no answer, and for a store that refuses further connections."""
AFTER = 2.0
"""Failures are a stall once they have gone on for this many seconds. Most end with the next try."""
GAP = 10.0
"""A stall has ended if nothing has failed for this many seconds, plus the time that the last try took."""


class _Series(NamedTuple):
    code: str
    cause: str
    since: float
    last: float
    until: float


class Stalls:
    """The current failures, by the place where they happen. One thread records them, and any may read them."""

    def __init__(self) -> None:
        self._series: dict[str, _Series] = {}

    def failed(self, place: str, code: str, cause: str, took: float = 0.0) -> bool:
        """Records a try that has failed after `took` seconds. `code` is that of the status. Returns whether it is the first in a row."""
        now, old = time.monotonic(), self._series.get(place)
        since = old.since if old and now - took < old.until else None
        self._series[place] = _Series(code, cause, now - took if since is None else since, now, now + took + GAP)
        return since is None

    @contextmanager
    def watch(self, place: str, code: str, what: str) -> Iterator[None]:
        """Records the outcome of a try. A success ends the stall."""
        began = time.monotonic()
        try:
            yield
        except RotaError as error:
            self.failed(place, code, f"{what}: {error}", time.monotonic() - began)
            raise
        self._series.pop(place, None)

    def current(self) -> dict[str, str]:
        """The cause of each stall, by its code."""
        now, found = time.monotonic(), self._series.copy().values()
        return {each.code: each.cause for each in found if each.last >= each.since + AFTER - 1e-6 and now < each.until}
