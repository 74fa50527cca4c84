"""Detects dead connections, so that no wait on the network lasts forever.

A proxy, a NAT or a failover can lose a connection without closing it. TCP keepalives may still succeed, but the
connection stays silent: no answer ever comes.

A timeout cannot distinguish a silent connection from a long statement, but the server can. So each connection has a
`Watch`, which records how long it has waited. Bytes that move, or that wait unread in its socket, restart that time.
After ASK_SECONDS, the watchdog asks the connection's own server, on another connection, whether it is working on a
request of the waiting one:

- If it is, the wait continues, and the watchdog asks again later.
- If the server says no twice, and the request has had time to arrive, the connection is silent.
- A check that fails, or that reaches another server, proves nothing. The connection then counts as silent only after
  NO_ANSWER_SECONDS if its server seems to be gone, and otherwise after REFUSED_SECONDS.

The watchdog closes a silent connection, so its owner sees an ordinary lost connection and replaces it. The thread then
ends the connection's session on the server, which may still hold locks. Other connections may be affected as well, so
for ALERT_SECONDS the thread asks about every wait after only ALERT_ASK_SECONDS.

A connection that only listens for notifications expects no answer, so its silence would go unnoticed. It therefore
sends a ping every PING_SECONDS, or expects the server's heartbeats.

The thread exists only while a connection waits.
"""

import asyncio
import logging
import math
import os
import re
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Any, Protocol

from rota.sched.base.durations import rough_text
from rota.sched.base.errors import Unreachable
from rota.sched.base.sockets import Traffic, has_unread, traffic
from rota.sched.base.stalls import AFTER, SILENT, Stalls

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
"""The time limit for the watchdog's query. The login before it has the same limit as any other login."""
NO_ANSWER_SECONDS = 25.0
REFUSED_SECONDS = 600.0
SLOWEST_RATE, UNCOUNTED_BYTES = 8_000, 500_000
"""A request may still be on its way until it would have arrived at SLOWEST_RATE bytes a second.

A tunnel can hold a whole request, and no server shows that it has received a part. If the kernel does not count the
bytes, and `Watch.request` is unknown, the request counts as UNCOUNTED_BYTES.
"""
END_TRIES = 5
"""The most tries to end the session of a lost connection. A try may reach another server."""
NO_ANSWER = re.compile("timed out|timeout expired|No route to host|Network is unreachable")
"""The drivers' errors for an address at which nothing answers."""
PING_SECONDS = 5.0
_TICK_SECONDS = 0.25
_LINGER_TICKS = 8
"""The thread ends after this many rounds in which no connection was waiting."""


class Server(Protocol):
    """A server that can report what its sessions are doing. Only the watchdog calls these methods."""

    def working(self, sessions: Sequence[Any]) -> Sequence[bool | Unreachable]:
        """Whether the server is working on a request of each session, or why that is unknown. Raises Unreachable, too.

        The `late` of an error is true if the session's server seems to be gone: nothing answers at its address, or its
        successor does.
        """

    def end(self, session: Any) -> None:
        """Ends a session whose client has gone, if it is certainly that client's. Raises Unreachable."""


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

    socket: Any = None
    request: object = None
    """The current request, if the connection knows it. Its text shows its size."""
    timeout = 0.0
    """The longest timeout in the connection's URL, in seconds. No deadline of the watchdog is shorter."""
    _before: Traffic | None = None
    """The socket's traffic before the current request."""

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

    def sends(self) -> None:
        """Call this before sending. If the server has said nothing since the last call, the same request continues."""
        now = traffic(self.socket)
        if now is None or self._before is None or now.received != self._before.received:
            self._before = now

    def travel_seconds(self) -> float:
        """How long the current request may need to reach the server."""
        if self.socket is None:
            return 0.0
        now, before = traffic(self.socket), self._before
        if now and before:
            return min(REFUSED_SECONDS, (now.sent - before.sent) / SLOWEST_RATE)
        return (UNCOUNTED_BYTES if self.request is None else len(str(self.request))) / SLOWEST_RATE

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
    """One period in which a connection waits, with what the watchdog has learned since the last byte moved."""

    _moved: object = None

    def __init__(self, since: float) -> None:
        self._restart(since)

    def _restart(self, now: float) -> None:
        self.since, self.ask_at = now, 0.0
        self.denied = False
        """Whether the server's last answer was that it is not working on a request of this connection."""
        self.verdict: str | None = None
        self.failure: Unreachable | None = None
        self._unanswered_since = self._unknown_since = math.inf

    def follow(self, watch: Watch, now: float) -> None:
        """Restarts the wait if bytes have moved or are unread. A client's own heartbeats do not count as moving."""
        moved = traffic(watch.socket)
        before, self._moved = self._moved, moved if watch.server else moved and moved.received
        if before not in {None, self._moved} or has_unread(watch.socket):
            self._restart(now)

    def answered(self, now: float, *, working: bool) -> bool:
        """Records an answer of the server. Returns whether it proves that the connection is silent."""
        twice, self.denied = self.denied and not working, not working
        self._unanswered_since = self._unknown_since = math.inf
        self.ask_at = now + (min(AGAIN_SECONDS[1], (now - self.since) / 2) if working else AGAIN_SECONDS[0])
        return twice

    def unanswered(self, now: float, error: Unreachable) -> None:
        """Records a check that has proved nothing."""
        self.failure, self.ask_at = error, now + AGAIN_SECONDS[0]
        self._unanswered_since = min(self._unanswered_since, now) if error.late else math.inf
        self._unknown_since = min(self._unknown_since, now)

    def deadline(self, timeout: float) -> float:
        """When the connection counts as silent without proof."""
        gone = self._unanswered_since + max(NO_ANSWER_SECONDS, timeout)
        return min(gone, self._unknown_since + max(REFUSED_SECONDS, timeout))


class _Watchdog:
    """The watches of a process, and their thread."""

    def __init__(self) -> None:
        self.waiting: set[Watch] = set()
        self.problems = Stalls()
        self.on_problem: Callable[[str, str], None] | None = None
        self.on_silence: set[Callable[[], object]] = set()
        self._orphans: list[tuple[Server, Any, int]] = []
        self._calls: dict[Server, threading.Thread] = {}
        self.alert_until = 0.0
        self._lock = threading.Lock()
        self._running = False

    def add(self, watch: Watch) -> None:
        self.waiting.add(watch)
        if not self._running:
            self._start()

    def found(self, watch: Watch, wait: _Wait) -> None:
        now = time.monotonic()
        cause = f"{watch.name} was silent for {rough_text(now - wait.since)}, and {wait.verdict}"
        log.warning("%s: replacing it", cause)
        report(SILENT, cause, AFTER)
        self.alert_until = now + ALERT_SECONDS
        for callback in self.on_silence.copy():
            callback()
        if wait.denied and watch.server is not None and watch.session is not None:
            self._orphans.append((watch.server, watch.session, END_TRIES))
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
            if (wait := watch.wait) is None:
                continue
            wait.follow(watch, now)
            if wait.verdict:
                continue
            if watch.server is None:
                if now - wait.since > watch.heartbeat + patience + AGAIN_SECONDS[0]:
                    watch.condemn(wait, "the server's heartbeats are missing")
            elif now >= wait.deadline(watch.timeout):
                watch.condemn(wait, f"its server could not be queried about it: {wait.failure}")
            elif now >= wait.ask_at and now - wait.since > patience:
                due[watch.server].append((watch, wait))
        for server, waits in due.items():
            self._call(_ask, server, waits)
        self._end_orphans()

    def _end_orphans(self) -> None:
        for orphan in self._orphans.copy():
            if self._call(self._end, *orphan):
                self._orphans.remove(orphan)

    def _end(self, server: Server, session: Any, tries: int) -> None:
        try:
            server.end(session)
        except Unreachable as error:
            if tries == 1 or error.late:
                log.warning("cannot end the session of a lost connection, which may still hold locks: %s", error)
            else:
                self._orphans.append((server, session, tries - 1))
                self._start()

    def _call(self, function: Callable[..., None], server: Server, *about: Any) -> bool:
        """Uses a server, unless an earlier call still does. A slow call goes on aside, so that other checks need not wait."""
        self._calls = {each: thread for each, thread in self._calls.items() if thread.is_alive()}
        if server in self._calls:
            return False
        thread = threading.Thread(target=function, args=(server, *about), name="rota-check", daemon=True)
        with suppress(RuntimeError):  # no thread can start while Python exits
            thread.start()
            self._calls[server] = thread
            thread.join(ANSWER_SECONDS)
        return True


def _ask(server: Server, waits: list[tuple[Watch, _Wait]]) -> None:
    asked = time.monotonic()
    try:
        answers = server.working([watch.session for watch, _ in waits])
    except Unreachable as error:
        answers = [error] * len(waits)
    for (watch, wait), answer in zip(waits, answers, strict=True):
        if watch.wait is not wait or wait.since > asked:
            continue
        if isinstance(answer, Unreachable):
            wait.unanswered(time.monotonic(), answer)
            if answer.late:
                report(SILENT, f"{watch.name} gets no answer, and its server seems to be gone: {answer}", AFTER)
        elif wait.answered(time.monotonic(), working=answer or asked - wait.since < watch.travel_seconds()):
            watch.condemn(wait, "the server is not working on its request")


def unproven(why: str, *, gone: bool = False) -> Unreachable:
    """The result of a check that proves nothing. `gone`: the server seems to be gone."""
    error = Unreachable(why)
    error.late = gone
    return error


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
