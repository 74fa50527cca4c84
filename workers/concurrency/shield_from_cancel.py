"""Awaits work that a cancel must not cut off."""

import asyncio
from collections.abc import Awaitable, Callable


async def outlasting[T](work: Awaitable[T], abandon: Callable[[], bool] = lambda: False) -> T:
    """Awaits a request whose outcome has to be known. A cancel takes effect afterwards, unless `abandon` returns True."""
    future, cancel = asyncio.ensure_future(work), None
    while not future.done():
        try:
            await asyncio.wait([future])
        except asyncio.CancelledError as error:
            if abandon():
                future.cancel()
                raise
            cancel = error
    if cancel is not None:
        future.exception()
        raise cancel
    return future.result()
