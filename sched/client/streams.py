"""The iterators of `Client.stream`. They keep their position through an outage, a timeout and a cancel."""

import asyncio
import json
import time
from collections import deque
from collections.abc import Generator
from typing import Any, Self
lazy from concurrent.futures import Future

from rota.sched.base.arguments import check_flags, quoted
from rota.sched.base.durations import duration_text, seconds
from rota.sched.base.errors import NotMigrated, TimedOut, Unreachable, UsageError
from rota.sched.base.shell import argument
from rota.sched.client.stream_poller import LONGEST, SHORTEST, poller_of
from rota.sched.client.wait import Looks
from rota.sched.model.results import name_of
from rota.sched.model.streams import Page, StreamItem, StreamPosition
lazy from rota.sched.base.ids import RunKey
lazy from rota.sched.model.job import JobRef
lazy from rota.sched.model.retry_and_policy import Duration
lazy from rota.sched.store.protocol import Store
lazy from rota.sched.store.views import Row

OUTAGE_SECONDS = 1.0
"""The pause before a reader asks again after an outage."""


class _Reader:
    def __init__(
        self, store: Store, target: str | JobRef | RunKey, after: int | None, timeout: Duration | None, *, follow: bool
    ) -> None:
        check_flags(follow=follow)
        if after is not None and (type(after) is not int or not 0 <= after < 2**63):
            raise UsageError(f"after is {quoted(after)}: give the offset of the last item that you have got, or None")
        self._store, self._name, self._follows = store, name_of(target), follow
        self._timeout = None if timeout is None else seconds(timeout, "timeout")
        self._looks = Looks(store, self._name)
        self._start = self._after = after or 0
        self._old: int | None = None
        """The stream's last position at the first read. A reset up to it has deleted its values before this reader could see them."""
        self._items: deque[StreamItem] = deque()
        self._ended: Row | None = None
        self._is_done = False
        self._pause: float | None = None
        """The seconds before the next read. None while the store may have more, so that no timeout passes over a stored item."""
        self._outage: Unreachable | None = None

    def _fill(self) -> Generator[Future[Any]]:
        """Yields futures to wait for, until there is an item or none will come. The caller may give up at each of them."""
        poller, looks = poller_of(self._store), self._looks
        if looks.which is None:
            yield (found := poller.run(self._store, looks.ended()))
            found.result()
        while not (self._items or self._is_done):
            position = StreamPosition(looks.view.id, looks.tick, self._after)
            try:
                yield (asked := poller.page(self._store, position, self._pause))
                page, self._outage, self._pause = asked.result(), None, None
                self._old = page.last if self._old is None else self._old
                if page.items:
                    self._take(page, self._old)
                elif not page.over:
                    self._ended, self._is_done, self._pause = None, not self._follows, SHORTEST
                elif (
                    self._ended
                ):  # the page was read after the outcome, so it cannot belong to a redrive that has ended since
                    self._items.append(StreamItem(page.last + 1, "end", _ending(self._ended)))
                    self._is_done = True
                else:
                    yield (ended := poller.run(self._store, looks.ended()))
                    self._ended = ended.result()
                    self._pause = None if self._ended else LONGEST
                    self._is_done = not (self._ended or self._follows)
            except Unreachable as error:
                if isinstance(error, NotMigrated) or not self._follows:
                    raise
                self._outage, self._pause = error, OUTAGE_SECONDS

    def _take(self, page: Page, old: int) -> None:
        for offset, kind, value in json.loads(str(page.items)):
            self._after = offset
            if kind == "value" or offset > old:
                self._items.append(StreamItem(offset, kind, value))
            elif known := [each for each in value if each <= self._start]:
                self._items.append(StreamItem(offset, kind, known))
        has_all = self._follows and self._after >= page.last and not page.over
        self._ended, self._pause = None, SHORTEST if has_all else None

    def _left(self, began: float) -> float | None:
        return None if self._timeout is None or self._pause is None else began + self._timeout - time.monotonic()

    def _late(self) -> Exception:
        waited, self._pause = duration_text(self._timeout or 0), self._pause if self._outage else None
        why = f"`rota explain {argument(self._name)}` says what its run is doing"
        return self._outage or TimedOut(f"the stream of {self._name} has had no item for {waited}: {why}")


def _ending(row: Row) -> dict[str, Any]:
    return {"outcome": row.get("outcome", "dead"), "reason": row["reason"], "result": row.get("result")}


class Stream(_Reader):
    """The items of a run's stream."""

    def __iter__(self) -> Self:
        return self

    def close(self) -> None:
        """Does nothing, because the iterator holds nothing between its items. It is here for `contextlib.closing`."""

    def __next__(self) -> StreamItem:
        began = time.monotonic()
        for future in () if self._items else self._fill():
            try:
                future.exception(self._left(began))
            except TimeoutError:
                raise self._late() from None
            finally:
                future.cancel()
        if not self._items:
            raise StopIteration
        return self._items.popleft()


class AsyncStream(_Reader):
    """The items of a run's stream, for `async for`."""

    def __aiter__(self) -> Self:
        return self

    async def aclose(self) -> None:
        """As `Stream.close`."""

    async def __anext__(self) -> StreamItem:
        began = time.monotonic()
        for future in () if self._items else self._fill():
            waited = asyncio.wrap_future(future)
            try:
                await asyncio.wait([waited], timeout=self._left(began))
                if not waited.done():
                    raise self._late()
            finally:
                waited.cancel() or waited.exception()  # or asyncio would log an error as unread
        if not self._items:
            raise StopAsyncIteration
        return self._items.popleft()
