"""Lets another thread wake a client's request that is sleeping."""

import asyncio
import threading
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial


class Alarm:
    """Wakes a sleeping plan. If the plan is not sleeping when the alarm rings, its next sleep returns at once."""

    def __init__(self) -> None:
        self._rung = threading.Event()
        self._wake: Callable[[], object] = lambda: None

    def ring(self) -> None:
        self._rung.set()
        with suppress(RuntimeError):  # the loop is closed
            self._wake()

    def sleep(self, seconds: float) -> None:
        self._rung.wait(seconds)
        self._rung.clear()

    async def asleep(self, seconds: float) -> None:
        woken = asyncio.Event()
        self._wake = partial(asyncio.get_running_loop().call_soon_threadsafe, woken.set)
        if not self._rung.is_set():
            with suppress(TimeoutError):
                async with asyncio.timeout(seconds):
                    await woken.wait()
        self._rung.clear()


@dataclass(frozen=True, slots=True)
class Nap:
    """A plan yields this to sleep for `seconds`, or until the alarm rings."""

    seconds: float
    alarm: Alarm
