"""Wakes the callers of `Client.wait` when their runs end.

This only reduces latency, because the callers also poll their runs at growing intervals.

One thread and one connection serve all callers of a client. For each job, the connection listens on a channel, and
holds a shared advisory lock, which shows that someone waits. When a run ends, the trigger `awaited` notifies that
channel only if it finds the lock taken, because a NOTIFY takes a database-wide lock at commit. A flag in the run's row
cannot replace the advisory lock: setting it would make a handler's REPEATABLE READ transaction fail. Besides, a client
needs no privilege to take the lock.
"""

import logging
import selectors
import socket
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from itertools import islice

import psycopg
from psycopg import sql
from rota.sched import watchdog
from rota.sched.base.errors import RotaError, UsageError
from rota.sched.store.features import Watcher
from rota.sched.store.protocol import PATIENCE
from rota.sched.store.transaction import run_now
lazy from rota.sched.store.postgres.connections.direct import ListenConnection

log = logging.getLogger(__name__)

MOST_JOBS = 64
"""The most jobs that a client watches at a time, because each uses an entry in the server's lock table.

Further jobs are watched as earlier ones end.
"""
IDLE_SECONDS = 10.0
"""The thread and its connection end after this time without a caller."""
DEAF_SECONDS = 3600.0
"""The time until the next try, after a pooler or a wrong direct URL has made LISTEN useless."""
_WATCH = sql.SQL("listen {}; select pg_try_advisory_lock_shared(1919906913, uuid_hash({}))")
_FORGET = sql.SQL("unlisten {}; select pg_advisory_unlock_shared(1919906913, uuid_hash({}))")
_CHANNEL = "rota_"


class EndWatcher(Watcher):
    """Watches the jobs of one client in one process."""

    def __init__(self, new_connection: Callable[[], ListenConnection]) -> None:
        self._new_connection = new_connection
        self._lock = threading.Lock()
        self._callers: dict[str, list[Callable[[], None]]] = {}
        self._thread: tuple[threading.Thread, socket.socket] | None = None
        """The thread, and a socket that wakes it."""
        self._linger = IDLE_SECONDS
        self._again_at = 0.0
        """No new thread starts before this time, because the last thread found LISTEN useless."""

    @contextmanager
    def watching(self, job_id: str, hear: Callable[[], None]) -> Iterator[None]:
        """Calls `hear` in another thread when a run of the job ends.

        Also calls it when listening starts or restarts, because the run may have ended before then.
        """
        with self._lock:
            if job_id in self._callers:  # the others may have heard of the end already
                hear()
            self._callers.setdefault(job_id, []).append(hear)
            self._linger = IDLE_SECONDS
            if self._thread is None and time.monotonic() >= self._again_at:
                ours, its = socket.socketpair()
                ours.setblocking(False)
                self._thread = threading.Thread(target=self._run, args=[its], name="rota-wait", daemon=True), ours
                self._thread[0].start()
            self._poke()
        try:
            yield
        finally:
            with self._lock:
                self._callers[job_id].remove(hear)
                if not self._callers[job_id]:
                    del self._callers[job_id]
                self._poke()

    def close(self) -> None:
        """Ends the thread as soon as no caller is left."""
        with self._lock:
            self._linger, thread = 0.0, None if self._callers else self._thread
            self._poke()
        if thread:
            thread[0].join(1.0)

    def _poke(self) -> None:
        if self._thread:
            with suppress(OSError):  # the buffer is full, so the thread will wake anyway
                self._thread[1].send(b".")

    def _run(self, pokes: socket.socket) -> None:
        with pokes:
            while True:
                pause = 0.0
                try:
                    if not self._listen(pokes):
                        pause = DEAF_SECONDS
                except UsageError as error:
                    log.warning("`wait` polls for the ends of runs, because %s", error)
                    pause = DEAF_SECONDS
                except (psycopg.Error, OSError, RotaError) as error:
                    log.debug("cannot listen for the ends of runs: %s", error)
                    time.sleep(1.0)
                with self._lock:
                    if pause or not self._callers:
                        assert self._thread is not None
                        self._thread[1].close()
                        self._thread, self._again_at = None, time.monotonic() + pause
                        return

    def _listen(self, pokes: socket.socket) -> bool:
        """Serves the callers on one connection. Returns False at once if no connection would get notifications."""
        connection = self._new_connection()
        try:
            if driver := run_now(connection.driver_connection()):
                self._serve(driver, pokes)
            return driver is not None
        finally:
            run_now(connection.close())

    def _serve(self, driver: psycopg.Connection[object], pokes: socket.socket) -> None:
        """Listens for the jobs that callers wait for. Returns after a while without callers, when it watches no job."""
        watched, heard = set[str](), list[str]()
        busy_at = sent_at = time.monotonic()
        driver.add_notify_handler(lambda note: heard.append(note.channel))
        with selectors.DefaultSelector() as selector:
            selector.register(pokes, selectors.EVENT_READ)
            selector.register(driver.fileno(), selectors.EVENT_READ)
            while True:
                with self._lock:
                    wanted = set(islice(self._callers, MOST_JOBS))
                if wanted != watched or (wanted and time.monotonic() >= sent_at + watchdog.PING_SECONDS):
                    sent_at = time.monotonic()  # without changes, the empty statement is a ping
                    driver.deadline = sent_at + PATIENCE  # type: ignore[attr-defined]
                    changes = [*_each(_FORGET, watched - wanted), *_each(_WATCH, wanted - watched)]
                    driver.execute(sql.SQL("; ").join(changes), prepare=False)
                busy_at = time.monotonic() if wanted or watched else busy_at
                while note := driver.pgconn.notifies():
                    heard.append(note.relname.decode())
                self._tell({*(wanted - watched), *(channel.removeprefix(_CHANNEL) for channel in heard)})
                watched, heard[:] = wanted, []
                if not wanted and time.monotonic() >= busy_at + self._linger:
                    return
                for ready, _ in selector.select(watchdog.PING_SECONDS if wanted else self._linger):
                    pokes.recv(4096) if ready.fileobj is pokes else driver.pgconn.consume_input()

    def _tell(self, jobs: Iterable[str]) -> None:
        with self._lock:
            for job_id in jobs:
                for hear in self._callers.get(job_id, ()):
                    hear()


def _each(statement: sql.SQL, jobs: Iterable[str]) -> list[sql.Composed]:
    return [statement.format(sql.Identifier(_CHANNEL + job_id), job_id) for job_id in jobs]
