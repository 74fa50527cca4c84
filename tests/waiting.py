"""The one way in which tests wait: they check a condition until it holds."""

from __future__ import annotations

import asyncio
import inspect
import mmap
import time
from contextlib import suppress
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path

BOUND = 120.0
"""Seconds after which a condition that a test waits for counts as hung. It is generous, because a busy machine is slow."""


def until(
    done: Callable[[], Any], event: str = "a condition", *, report: Callable[[], object] = str, bound: float = BOUND
) -> Any:
    """Calls `done` until it returns a true value, and returns that value.

    Raises TimeoutError after `bound` seconds. Its message names the `event`, and has what `report` returns, such as a log.
    """
    pauses = _pauses(event, report, bound)
    while not (found := done()):
        time.sleep(next(pauses))
    return found


def read_log(path: Path) -> str:
    """Reads a log that a process is writing. Linux shows one write page by page, so a read can end inside a record."""
    data = path.read_bytes()
    if data and len(data) % mmap.PAGESIZE == 0:
        with suppress(TimeoutError):  # the record happens to end there
            until(lambda: path.stat().st_size != len(data), bound=1)
            return read_log(path)
    return data.decode(errors="replace")


async def until_async(
    done: Callable[[], Any], event: str = "a condition", *, report: Callable[[], object] = str, bound: float = BOUND
) -> Any:
    """`until` for `async def` tests. `done` may return an awaitable."""
    pauses = _pauses(event, report, bound)
    while True:
        found = done()
        if found := await found if inspect.isawaitable(found) else found:
            return found
        await asyncio.sleep(next(pauses))


def _pauses(event: str, report: Callable[[], object], bound: float) -> Iterator[float]:
    """The pauses grow, so that a short wait ends at once and a long one leaves the processor to the awaited work.

    A check that takes long, because it connects or starts a process, is followed by a longer pause.
    """
    began = resumed = time.monotonic()
    while (now := time.monotonic()) - began < bound:
        yield (pause := min(0.001 + (now - began) / 5, max(0.15, min(3 * (now - resumed), 1.0))))
        resumed = now + pause
    raise TimeoutError(f"gave up after waiting {bound:g} s for {event}\n{report()}")
