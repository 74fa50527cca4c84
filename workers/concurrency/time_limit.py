"""A timeout that does not count the time in which other code has blocked the event loop."""

import asyncio
from collections.abc import Callable
from typing import Any, Self

LATE_SECONDS = 0.05
"""A timer that rings later than this shows that the loop was blocked."""
CATCH_UP_SECONDS, CATCH_UPS = 0.25, 3
"""The time that the loop then gets, and how often. The timed code itself may block the loop, so this has to end."""


class TimeLimit:
    """Like `asyncio.timeout`, but a loop that was blocked first delivers the answers that have arrived meanwhile.

    on_expiry: is called when the block is cancelled.
    """

    def __init__(self, seconds: float | None, on_expiry: Callable[[], object] | None = None) -> None:
        self._seconds, self._on_expiry = seconds, on_expiry
        self._timeout = asyncio.timeout(None)
        self._timer: asyncio.TimerHandle | None = None
        self.expired = self._timeout.expired

    async def __aenter__(self) -> Self:
        await self._timeout.__aenter__()
        if self._seconds is not None:
            self._ring_in(self._seconds, CATCH_UPS)
        return self

    async def __aexit__(self, *raised: Any) -> None:  # noqa: PYI036 - `object` would not fit the call below
        self.lift()
        await self._timeout.__aexit__(*raised)

    def lift(self) -> None:
        """Lets the block take any time, unless the limit has expired."""
        if self._timer is not None:
            self._timer.cancel()

    def _ring_in(self, seconds: float, catch_ups: int) -> None:
        loop = asyncio.get_running_loop()
        self._timer = loop.call_later(seconds, self._ring, loop.time() + seconds, catch_ups)

    def _ring(self, due: float, catch_ups: int) -> None:
        if catch_ups and asyncio.get_running_loop().time() - due > LATE_SECONDS:
            self._ring_in(CATCH_UP_SECONDS, catch_ups - 1)
            return
        self._timeout.reschedule(due)
        if self._on_expiry is not None:
            self._on_expiry()
