"""An asyncio lock with a time limit, for tasks that share a connection."""

import asyncio


class TimedLock:
    """Like `asyncio.Lock`, with a time limit that costs a timer only if the task has to wait."""

    def __init__(self) -> None:
        self._lock = asyncio.Lock()
        self.tasks = 0
        """The number of tasks that hold the lock or wait for it."""

    async def take(self, seconds: float) -> bool:
        """Returns False if the lock does not become free in time."""
        self.tasks += 1
        try:
            if self.tasks == 1:
                return await self._lock.acquire()
            async with asyncio.timeout(seconds):
                return await self._lock.acquire()
        except BaseException as error:
            self.tasks -= 1
            if isinstance(error, TimeoutError):
                return False
            raise

    def release(self) -> None:
        self.tasks -= 1
        self._lock.release()
