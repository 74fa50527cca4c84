"""Keeps the transactions of handlers from taking the last server connection of a pooler.

Schedulers and workers need a server connection for their heartbeats, and to begin and end runs. Each use takes about a
millisecond, so one spare connection is enough for all of them.

Rota does not know the size of the pool. So a handler's transaction first begins, which takes a server connection. Then
a probe pings the server on another client connection. If the probe gets no server connection, the transaction rolls
back to free its own, and waits. This needs no coordination between processes.
"""

import asyncio
import concurrent.futures
import math
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future
from contextvars import Context

from rota.sched.base.durations import duration_text
from rota.sched.base.errors import RotaError, Unreachable
from rota.sched.base.random_generator import CHANCE
from rota.sched.store.common.forbid_commit import is_async, with_driver
from rota.sched.store.transaction import ping
lazy import sqlalchemy as sa
lazy from rota.sched.store.protocol import StoreConnection

WAIT_SECONDS = 30.0
"""The longest time that a transaction waits for a spare server connection."""
PROBE_SECONDS = 0.1
"""A probe has failed if it takes longer than this plus twice the time of the fastest probe."""
LOGIN_SECONDS = 5.0
"""The longest time that transactions wait for the login of the probes' connection. They hold no server connection meanwhile."""
PAUSES = 0.05, 1.0
"""The shortest and the longest pause after a failed probe."""
FUTILE = 6
"""After this many rollbacks without a successful probe, Rota assumes a pooler in session mode, where a rollback frees no connection."""
CROWDED_SECONDS = 10.0
"""For this long after a failed probe, the transactions of a process try to begin one at a time."""


class Headroom:
    """Admits the transactions of one process. The probes use `connection`, which opens at its first use."""

    def __init__(self, connection: StoreConnection) -> None:
        self._connection = connection
        self._thread = concurrent.futures.ThreadPoolExecutor(1, "headroom")
        self._lock = threading.Lock()
        self._probe: Future[bool] | None = None
        """The next probe, which has not started yet. All transactions that begin before it starts share its result."""
        self._login: tuple[Future[bool], float] | None = None
        """The probe that opens the connection, and until when transactions wait for it."""
        self._fastest = math.inf
        self._pause = PAUSES[0]
        self._closed_until = self._crowded_until = 0.0
        self._trying = False
        self._given_way = 0

    def enter(self, connection: sa.Connection, begin: Callable[[], object], give_back: Callable[[], object]) -> None:
        """Begins a transaction as soon as the pooler has a second connection to spare.

        Raises Unreachable after WAIT_SECONDS.
        """
        end = time.monotonic() + WAIT_SECONDS
        self._log_in(connection)
        while time.monotonic() < end:
            if not self._start_trying():
                _wait(connection, Future(), PAUSES[0])
                continue
            try:
                begin()
                if time.monotonic() >= self._closed_until and self._has_spare(connection):
                    return
                give_back()
            finally:
                self._trying = False
        raise Unreachable(
            f"the pooler had no server connection to spare for ctx.transaction() within {duration_text(WAIT_SECONDS)}, and Rota leaves the last "
            "one to its heartbeats: enlarge the pool (PgBouncer's default_pool_size), or lower ROTA_CONCURRENCY"
        )

    def close(self) -> None:
        """Closes the connection that the probes use. The next probe opens it again."""
        if self._fastest < math.inf:
            self._login = None
            self._thread.submit(self._connection.close).result()

    def _log_in(self, connection: sa.Connection) -> None:
        """Opens the connection in advance, because a login takes many round trips and would make the first probe fail."""
        with self._lock:
            probe, until = self._login = self._login or (
                self._start_probe(),
                time.monotonic() + LOGIN_SECONDS,
            )
        if not probe.done():
            _wait(connection, probe, until - time.monotonic())

    def _start_trying(self) -> bool:
        with self._lock:
            now = time.monotonic()
            if now < self._closed_until or (self._trying and now < self._crowded_until):
                return False
            self._trying = True
            return True

    def _has_spare(self, connection: sa.Connection) -> bool:
        with self._lock:
            probe = self._probe = self._probe or self._start_probe()
        if self._given_way >= FUTILE:
            return True
        _wait(connection, probe, PROBE_SECONDS + (2 * self._fastest if self._fastest < math.inf else 0))
        if probe.done() and probe.result():
            self._pause = PAUSES[0]
            return True
        now = time.monotonic()
        self._given_way += now >= self._closed_until
        self._closed_until = now + self._pause * CHANCE.uniform(0.5, 1.5)
        self._crowded_until, self._pause = now + CROWDED_SECONDS, min(PAUSES[1], 2 * self._pause)
        return False

    def _start_probe(self) -> Future[bool]:
        """A probe serves all transactions. In the context of the one that starts it, the end of that attempt would wait for it."""
        return Context().run(self._thread.submit, self._run_probe)

    def _run_probe(self) -> bool:
        with self._lock:
            self._probe = None
        began = time.monotonic()
        try:
            self._connection.run(ping())
        except RotaError:
            self._login = None
            return False
        self._given_way = 0
        self._fastest = min(self._fastest, time.monotonic() - began, 1.0)
        return True


def _wait(connection: sa.Connection, future: Future[bool], seconds: float) -> None:
    """Waits until the future is done, at most for `seconds`. On an asyncio connection, the event loop goes on meanwhile."""
    if is_async(connection):
        with_driver(connection, lambda _: _await(future, seconds))
    else:
        concurrent.futures.wait([future], seconds)


async def _await(future: Future[bool], seconds: float) -> None:
    await asyncio.wait([asyncio.wrap_future(future)], timeout=seconds)
