"""Serves all readers of streams in a process, with one thread and one connection for each store.

One query reads the streams of all waiting readers. It needs no notifications, so it works on each store and behind a pooler. A
stream is read less often while it is silent, so a run that sleeps for days costs little.
"""

import threading
import time
from collections import defaultdict, deque
from concurrent.futures import Future
from contextlib import closing
from contextvars import Context
from typing import Any, NamedTuple

from rota.sched.base.errors import Unreachable
from rota.sched.client import plans
from rota.sched.store.shared_connections import PerProcess
from rota.sched.store.transaction import run_now
lazy from rota.sched.client.plans import Plan
lazy from rota.sched.model.streams import Page, StreamPosition
lazy from rota.sched.store.protocol import Store, StoreConnection

SHORTEST, SHARE, LONGEST = 0.01, 0.02, 0.25
"""The pause before the next read of a stream is this share of its silence, but within these seconds."""
MOST_ITEMS, PAGE = 20_000, 2_000
"""The most items of one query, and of one page."""
MOST_POSITIONS = 1_000
IDLE_SECONDS = 10.0
"""The thread and its connection end after this time without a reader."""


class _Asked(NamedTuple):
    """A reader's request for a page. Unless it `waits`, an empty page is an answer, too."""

    future: Future[Page]
    position: StreamPosition
    waits: bool
    since: float


class Poller:
    """A reader that no longer waits has to cancel its future."""

    def __init__(self) -> None:
        self._lock, self._wake = threading.Lock(), threading.Event()
        self._plans: deque[tuple[Future[Any], Plan[Any]]] = deque()
        self._due: dict[_Asked, float] = {}
        self._thread: threading.Thread | None = None
        self._linger = IDLE_SECONDS

    def run[T](self, store: Store, plan: Plan[T]) -> Future[T]:
        self._plans.append((future := Future[T](), plan))
        self._start(store)
        return future

    def page(self, store: Store, position: StreamPosition, pause: float | None) -> Future[Page]:
        """The page as it is now. With a pause, the first page after it that has items, or whose run is over."""
        asked = _Asked(Future(), position, pause is not None, time.monotonic())
        with self._lock:
            self._due[asked] = asked.since + (pause or 0.0)
        self._start(store)
        return asked.future

    def close(self) -> None:
        """Ends the thread, unless a reader is waiting."""
        with self._lock:
            self._linger, waiting = 0.0, any(not each.future.cancelled() for each in self._due)
            thread = None if waiting or self._plans else self._thread
        self._wake.set()
        if thread:
            thread.join(1.0)

    def _start(self, store: Store) -> None:
        with self._lock:
            self._store, self._linger = store, IDLE_SECONDS
            if self._thread is None:
                self._thread = threading.Thread(target=self._serve, name="rota-streams", daemon=True)
                Context().run(self._thread.start)
        self._wake.set()

    def _serve(self) -> None:
        while True:
            with closing(self._store.connection("streams")) as connection:
                if self._serve_on(self._store, connection):
                    return

    def _serve_on(self, store: Store, connection: StoreConnection) -> bool:
        """Returns True once no reader is left. Returns False after an error, because a newer client may have a newer password."""
        busy_at = time.monotonic()
        while True:
            self._wake.clear()
            began = time.monotonic()
            while self._plans and time.monotonic() < began + SHORTEST:
                future, plan = self._plans.popleft()
                if future.set_running_or_notify_cancel():
                    try:
                        future.set_result(run_now(plans.relay(plan, connection.run)))
                    except Exception as error:  # noqa: BLE001 - the reader gets it
                        future.set_exception(error)
                        if isinstance(error, Unreachable):
                            return False
            if not self._read(store, connection):
                return False
            with self._lock:
                now = time.monotonic()
                busy_at = now if self._plans or self._due else busy_at
                if not (self._plans or self._due) and now >= busy_at + self._linger:
                    self._thread = None
                    return True
                pause = min(self._due.values(), default=busy_at + self._linger) - now
            self._wake.wait(0.0 if self._plans else pause)

    def _take_due(self) -> dict[StreamPosition, list[_Asked]]:
        """If any page is due, takes all that are due soon."""
        now, readers = time.monotonic(), defaultdict["StreamPosition", list[_Asked]](list)
        with self._lock:
            for asked, due in [*self._due.items()] if min(self._due.values(), default=now) <= now else ():
                if due <= now + _pause(now - asked.since) / 2 and len(readers) < MOST_POSITIONS:
                    del self._due[asked]
                    if not asked.future.cancelled():
                        readers[asked.position].append(asked)
        return readers

    def _read(self, store: Store, connection: StoreConnection) -> bool:
        readers = self._take_due()
        try:
            most = min(PAGE, MOST_ITEMS // max(1, len(readers)))
            pages = connection.run(store.stream_pages([*readers], most)) if readers else []
        except Exception as error:  # noqa: BLE001 - the readers get it
            for asked in (asked for each in readers.values() for asked in each):
                if asked.future.set_running_or_notify_cancel():
                    asked.future.set_exception(error)
            return False
        now = time.monotonic()
        for page, same in zip(pages, readers.values(), strict=True):
            for asked in same:
                if asked.waits and not (page.items or page.over):
                    with self._lock:
                        self._due[asked] = now + _pause(now - asked.since)
                elif asked.future.set_running_or_notify_cancel():
                    asked.future.set_result(page)
        return True


def _pause(silence: float) -> float:
    return min(max(SHORTEST, SHARE * silence), LONGEST)


_POLLERS = PerProcess(dict[str, Poller])


def poller_of(store: Store) -> Poller:
    pollers = _POLLERS.get()
    return pollers.get(store.masked_url) or pollers.setdefault(store.masked_url, Poller())
