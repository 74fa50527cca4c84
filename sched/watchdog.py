"""Detects dead connections, so that no wait on the network lasts forever.

A proxy, a NAT or a failover can lose a connection without closing it. TCP keepalives may still succeed, but no answer
ever comes. This module calls such a connection *silent*.

A timeout cannot distinguish a silent connection from a long statement, but the server can. So each connection has a
`Watch`, which records how long it has waited without receiving anything. After ASK_SECONDS, the watchdog's thread asks
the server, on another connection, whether it is working on a request of the waiting one:

- If it is, the wait continues, and the thread asks again later.
- If the server says no twice in a row, the connection is silent.
- If the server does not answer for NO_ANSWER_SECONDS, or refuses the query for REFUSED_SECONDS, the connection also
  counts as silent.

The watchdog closes a silent connection, so its owner sees an ordinary lost connection and replaces it. The thread then
ends the connection's session on the server, which may still hold locks. Other connections may be affected as well, so
for ALERT_SECONDS the thread asks about every wait after only ALERT_ASK_SECONDS.

A connection that only listens for notifications expects no answer, so its silence would go unnoticed. It therefore
sends a ping every PING_SECONDS, or expects the server's heartbeats.

The thread exists only while a connection waits.
"""

from __future__ import annotations

import asyncio
import logging
import math
import os
import threading
import time
from collections import defaultdict
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Any, Protocol

from rota.sched.base.errors import Unreachable
from rota.sched.base.stalls import AFTER, SILENT, Stalls

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

log = logging.getLogger(__name__)

ASK_SECONDS = 3.0
"""The seconds that a connection waits before the watchdog first asks the server about it.

This is short enough for a scheduler or worker to replace its heartbeat connection before the default lease expires.
"""
ALERT_SECONDS, ALERT_ASK_SECONDS = 60.0, 0.5
"""For ALERT_SECONDS after a connection was found silent, ALERT_ASK_SECONDS applies in place of ASK_SECONDS."""
AGAIN_SECONDS = 1.0, 10.0
"""The shortest and the longest pause between two queries about a connection. The pause grows with the wait."""
ANSWER_SECONDS = 4.0
"""The time limit for the watchdog's query to the server."""
NO_ANSWER_SECONDS = 25.0
REFUSED_SECONDS = 600.0
PING_SECONDS = 5.0
_TICK_SECONDS = 0.25
_LINGER_TICKS = 8
"""The thread ends after this many rounds in which no connection was waiting."""


class Server(Protocol):
    """A server that can report what its sessions are doing. Only the watchdog's thread calls these methods."""

    def working(self, sessions: Sequence[Any]) -> Sequence[bool]:
        """Whether the server is working on a request of each session.

        Raises Unreachable if the query fails. The error's `late` is true if nothing answered at the server's address.
        """

    def end(self, session: Any) -> None:
        """Ends a session whose client has gone. Raises Unreachable."""


class Watch:
    """Tracks how long one connection has been waiting for its server.

    name: describes the connection, as in "connection 'rota writes' to the store".
    server: the server to ask. None if the server sends heartbeats instead.
    heartbeat: without a `server`, the longest time between two heartbeats, in seconds.
    cut: closes the connection, and wakes the code that waits. Without `cut`, that code has to poll `silent`, and call
        `give_up`.
    loop: the event loop that reads the connection. An answer may have arrived that the loop has not read yet, so `cut`
        is called only after the loop has had time to read it.
    """

    def __init__(
        self,
        name: str,
        server: Server | None,
        cut: Callable[[], object] | None = None,
        loop: asyncio.AbstractEventLoop | None = None,
        heartbeat: float = 0.0,
    ) -> None:
        self.name, self.server, self.heartbeat = name, server, heartbeat
        self._cut, self._loop = cut, loop
        self.session: Any = None
        """Identifies the connection's session to `server`.

        None while the connection runs no statement that can be slow.
        """
        self.wait: _Wait | None = None

    def waits(self) -> None:
        """Records that the connection is waiting. If it was already waiting, the start of the wait stays the same."""
        if self.wait is None:
            self.wait = _Wait(time.monotonic())
            _watchdog.add(self)

    def heard(self) -> None:
        """Ends the wait, because data was received or sent, or because the connection no longer expects any."""
        if self.wait is not None:
            self.wait = None
            _watchdog.waiting.discard(self)

    @property
    def silent(self) -> str | None:
        """Why the connection counts as silent. None if it does not."""
        return wait.verdict if (wait := self.wait) else None

    def give_up(self) -> None:
        """Records and logs that the connection is being closed because it is silent."""
        if wait := self.wait:
            self.heard()
            _watchdog.found(self, wait)

    def condemn(self, wait: _Wait, why: str) -> None:
        wait.verdict = why
        if self._loop is None:
            self._cut_if_silent()
        else:
            with suppress(RuntimeError):  # the loop has closed
                self._loop.call_soon_threadsafe(self._loop.call_later, _TICK_SECONDS, self._cut_if_silent)

    def _cut_if_silent(self) -> None:
        if self._cut is not None and self.silent:
            self.give_up()
            self._cut()


class _Wait:
    """One period in which a connection has received nothing, with the server's answers about that connection."""

    ask_at = 0.0
    denied = False
    """Whether the server's last answer was that it is not working on a request of this connection."""
    unanswered_since = unknown_since = math.inf
    verdict: str | None = None

    def __init__(self, since: float) -> None:
        self.since = since

    def answered(self, now: float, *, working: bool) -> str | None:
        """Records an answer of the server. Returns why the connection is silent, if it is."""
        twice, self.denied = self.denied and not working, not working
        self.unanswered_since = self.unknown_since = math.inf
        self.ask_at = now + (min(AGAIN_SECONDS[1], (now - self.since) / 2) if working else AGAIN_SECONDS[0])
        return "the server is not working on its request" if twice else None

    def unanswered(self, now: float, error: Unreachable) -> str | None:
        """Records a query that the server has not answered. Returns why the connection is silent, if it is."""
        self.denied, self.ask_at = False, now + AGAIN_SECONDS[0]
        self.unanswered_since = min(self.unanswered_since, now) if error.late else math.inf
        self.unknown_since = min(self.unknown_since, now)
        over = now - self.unanswered_since >= NO_ANSWER_SECONDS or now - self.unknown_since >= REFUSED_SECONDS
        return f"the server could not be queried about it: {error}" if over else None


class _Watchdog:
    """The watches of a process, and their thread."""

    def __init__(self) -> None:
        self.waiting: set[Watch] = set()
        self.problems = Stalls()
        self.on_problem: Callable[[str, str], None] | None = None
        self.on_silence: set[Callable[[], object]] = set()
        self._orphans: list[tuple[Server, Any]] = []
        self.alert_until = 0.0
        self._lock = threading.Lock()
        self._running = False

    def add(self, watch: Watch) -> None:
        self.waiting.add(watch)
        if not self._running:
            self._start()

    def found(self, watch: Watch, wait: _Wait) -> None:
        now = time.monotonic()
        cause = f"{watch.name} was silent for {now - wait.since:.0f} s, and {wait.verdict}"
        log.warning("%s: replacing it", cause)
        report(SILENT, cause, AFTER)
        self.alert_until = now + ALERT_SECONDS
        for callback in self.on_silence.copy():
            callback()
        if wait.denied and watch.server is not None and watch.session is not None:
            self._orphans.append((watch.server, watch.session))
            self._start()

    def _start(self) -> None:
        with self._lock, suppress(RuntimeError):  # no thread can start while Python exits
            if not self._running:
                threading.Thread(target=self._run, name="rota-watchdog", daemon=True).start()
                self._running = True

    def _run(self) -> None:
        quiet = 0
        while True:
            time.sleep(_TICK_SECONDS)
            try:
                self._look()
            except Exception:
                log.exception("cannot check the connections that are waiting for an answer")
            quiet = 0 if self.waiting else quiet + 1
            if quiet >= _LINGER_TICKS:
                with self._lock:
                    self._running = False  # cleared before the check, because `add` reads it without the lock
                    if not (self.waiting or self._orphans):
                        return
                    self._running = True

    def _look(self) -> None:
        now, due = time.monotonic(), defaultdict[Server, list[tuple[Watch, _Wait]]](list)
        patience = ALERT_ASK_SECONDS if now < self.alert_until else ASK_SECONDS
        for watch in self.waiting.copy():
            if (wait := watch.wait) is None or wait.verdict or now < wait.ask_at:
                continue
            if watch.server is None:
                if now - wait.since > watch.heartbeat + patience + AGAIN_SECONDS[0]:
                    watch.condemn(wait, "the server's heartbeats are missing")
            elif now - wait.since > patience:
                due[watch.server].append((watch, wait))
        for server, waits in due.items():
            _ask(server, waits)
        while self._orphans:
            server, session = self._orphans.pop()
            try:
                server.end(session)
            except Unreachable as error:
                log.warning("cannot end the session of a lost connection, which may still hold locks: %s", error)


def _ask(server: Server, waits: list[tuple[Watch, _Wait]]) -> None:
    try:
        answers = server.working([watch.session for watch, _ in waits])
    except Unreachable as error:
        verdicts = [wait.unanswered(time.monotonic(), error) for _, wait in waits]
        if error.late and (names := [watch.name for watch, wait in waits if watch.wait is wait]):
            report(SILENT, f"{names[0]} gets no answer, and neither does a new connection", AFTER)
    else:
        verdicts = [
            wait.answered(time.monotonic(), working=each) for (_, wait), each in zip(waits, answers, strict=True)
        ]
    for (watch, wait), why in zip(waits, verdicts, strict=True):
        if why:
            watch.condemn(wait, why)


_watchdog = _Watchdog()


def _reset() -> None:
    """Forgets all waits and problems. A forked process does so, because the connections belong to its parent."""
    global _watchdog  # noqa: PLW0603 - one for each process
    _watchdog = _Watchdog()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_reset)


def report(code: str, cause: str, took: float = 0.0) -> None:
    """Records a failure of this process's connections, after a try that `took` this many seconds.

    `problems` lists the failure under `code` once such failures have continued for AFTER seconds.
    """
    _watchdog.problems.failed(code, code, cause, took)
    if _watchdog.on_problem is not None and code in problems():
        _watchdog.on_problem(code, cause)


def problems() -> dict[str, str]:
    """The causes of the current problems, by their codes in the status. Each lasts long enough for a heartbeat to store it."""
    return _watchdog.problems.current()


def forget_problems() -> None:
    """Clears the current problems, and ends the period of faster checks (ALERT_SECONDS).

    Otherwise both expire by themselves.
    """
    _watchdog.problems, _watchdog.alert_until = Stalls(), 0.0


def pass_on_problems(to: Callable[[str, str], None]) -> None:
    """Registers a function that is called with the code and cause of each problem.

    A child process that sends no heartbeats of its own uses this to report problems to its parent.
    """
    _watchdog.on_problem = to


@contextmanager
def on_silence(event: asyncio.Event) -> Iterator[None]:
    """Within the block, sets `event` whenever any connection of this process is found silent.

    A task can then ping its own connection at once.
    """
    loop, callbacks = asyncio.get_running_loop(), _watchdog.on_silence

    def wake() -> None:
        with suppress(RuntimeError):  # the loop has closed
            loop.call_soon_threadsafe(event.set)

    callbacks.add(wake)
    try:
        yield
    finally:
        callbacks.discard(wake)
