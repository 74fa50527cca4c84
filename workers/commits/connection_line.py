"""Lets runs wait for a connection while the database is at its connection limit.

Failing the attempt instead would call its handler from the start again and again.
"""

import asyncio
import math
import time
from collections import deque
from collections.abc import Callable
from typing import Any

from rota.sched.base.durations import rough_text
from rota.sched.base.errors import Unreachable
from rota.workers.concurrency.forks import running_loop
lazy from rota.sched.store.transaction import SyncOrAsync
lazy from rota.workers.attempts.attempt import Attempt

LONGEST_WAIT = 300.0
"""The longest wait for a connection. The run is then deferred without spending an attempt, and may reach another worker."""
ASK_SECONDS = 0.25
"""The pause after the server has refused a connection, before the first run in the line tries again."""
_LOOK_SECONDS = 0.005, 0.1
"""The pause before a waiting run checks again whether it may try: for the first run in the line, and at most."""


def may_wait(attempt: Attempt, since: float) -> bool:
    """Whether an attempt that has waited for a connection since this time may go on waiting.

    It waits for at most half of the time that was left until its timeout, because a timeout would spend the attempt.
    """
    started = attempt.execution.started or attempt.began
    left = math.inf if attempt.timeout is None else started + attempt.timeout - since
    return time.monotonic() - since < min(LONGEST_WAIT, left / 2) and not (attempt.cancelled or attempt.lost)


class Line:
    """The runs that wait for one kind of connection, first come, first served. Threads and tasks can share it.

    has_idle: returns whether this process has an idle connection, so that a try needs no new one from the server.
    """

    def __init__(self, has_idle: Callable[[], bool] = bool) -> None:
        self._has_idle = has_idle
        self._waiting: deque[object] = deque()
        self._ask_at = 0.0
        self._refusal = ""

    def call_in_line(self, attempt: Attempt, call: Callable[[], Any], *, awaited: bool) -> SyncOrAsync[Any]:
        """Returns the result of a call that needs a connection. Raises Unreachable if the attempt cannot wait any longer."""
        since, ticket, in_line = time.monotonic(), object(), False
        try:
            while True:
                if self._may_try(ticket) or _blocks_loop(awaited=awaited):
                    try:
                        return (yield call())
                    except Unreachable as error:
                        if not error.at_limit or _blocks_loop(awaited=awaited):
                            raise
                        self._refusal, self._ask_at = str(error), time.monotonic() + ASK_SECONDS
                if not may_wait(attempt, since):
                    raise Unreachable(
                        f"the run got no connection within {rough_text(time.monotonic() - since)}, because {self._refusal}"
                    )
                if not in_line:
                    self._waiting.append(ticket)
                    in_line = True
                pause = min(_LOOK_SECONDS[0] * (1 + list(self._waiting).index(ticket)), _LOOK_SECONDS[1])
                yield (asyncio.sleep if awaited else time.sleep)(pause)
        finally:
            if in_line:
                self._waiting.remove(ticket)

    def _may_try(self, ticket: object) -> bool:
        try:
            first = self._waiting[0]
        except IndexError:
            return True
        return first is ticket and (self._has_idle() or time.monotonic() >= self._ask_at)


def _blocks_loop(*, awaited: bool) -> bool:
    """Whether a wait would block an event loop, whose tasks could then never give their connections back."""
    return not awaited and running_loop() is not None
