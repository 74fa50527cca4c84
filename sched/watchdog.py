"""The rule that ends every wait on the network: a connection that waits for a server which is not working for it is *silent*.

A proxy, a NAT or a failover can lose a connection without closing it. TCP keepalives may still succeed, and no answer ever comes.
A time limit cannot tell that from a long statement, but the server can. So each connection has a `Watch`, which notes since when it
has waited without receiving anything. After ASK_SECONDS, a thread asks the server on another connection whether it works for this one:

    yes            the wait goes on, and the thread asks again later
    no, twice      the connection is silent
    no answer      the same after NO_ANSWER_SECONDS. If the server refuses the question, after REFUSED_SECONDS

A silent connection is closed, so its owner sees a lost connection, and replaces it as it does after any other loss. The thread then
ends the session on the server, which may still hold locks. For ALERT_SECONDS, the process asks about all its other waits at once.

A connection that only listens has to wait for something, too. So it sends a ping every PING_SECONDS, or expects the server's heartbeats.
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
"""The wait before the first question. With the default lease, a member replaces the connection of its heartbeats in time."""
ALERT_SECONDS, ALERT_ASK_SECONDS = 60.0, 0.5
"""For how long a process is alert after it has found a silent connection, and the wait before the first question meanwhile."""
AGAIN_SECONDS = 1.0, 10.0
"""The shortest and the longest pause between two questions. It grows with the wait."""
ANSWER_SECONDS = 4.0
"""The time limit of a question."""
NO_ANSWER_SECONDS = 25.0
REFUSED_SECONDS = 600.0
PING_SECONDS = 5.0
_TICK_SECONDS = 0.25
_LINGER_TICKS = 8
"""The thread ends after this many ticks without a wait."""


class Server(Protocol):
    """A server that can say what its sessions do. Only the thread of the watchdog calls it."""

    def working(self, sessions: Sequence[Any]) -> Sequence[bool]:
        """Whether the server is working on a request of each session.

        Raises Unreachable if the server does not say. `late` is true if nothing answers at its address.
        """

    def end(self, session: Any) -> None:
        """Ends a session whose client has gone. Raises Unreachable."""


class Watch:
    """Notes the waits of one connection.

    name: describes the connection, as in "connection 'rota writes' to the store".
    server: None if the server sends heartbeats instead. `heartbeat` is then the longest time between two of them, in seconds.
    cut: closes the connection, and wakes the code that waits. Without it, that code has to look at `silent`, and call `give_up`.
    loop: the event loop that reads the connection. An answer may be waiting for it, so `cut` is called only after its next turn.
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
        """What `server` needs in order to find the session. None while no statement can take long."""
        self.wait: _Wait | None = None

    def waits(self) -> None:
        """Notes that the connection begins to wait, or still does."""
        if self.wait is None:
            self.wait = _Wait(time.monotonic())
            _watchdog.add(self)

    def heard(self) -> None:
        """Notes that data has moved, or that the wait has ended in another way."""
        if self.wait is not None:
            self.wait = None
            _watchdog.waiting.discard(self)

    @property
    def silent(self) -> str | None:
        """Why the connection counts as silent. None if it does not."""
        return wait.verdict if (wait := self.wait) else None

    def give_up(self) -> None:
        """Notes that the connection is being closed because it is silent."""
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
    """A time in which a connection has received nothing, and what the server has said about it."""

    ask_at = 0.0
    denied = False
    """Whether the server's last answer was that it does not work for the connection."""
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
        """The same for a question without an answer."""
        self.denied, self.ask_at = False, now + AGAIN_SECONDS[0]
        self.unanswered_since = min(self.unanswered_since, now) if error.late else math.inf
        self.unknown_since = min(self.unknown_since, now)
        over = now - self.unanswered_since >= NO_ANSWER_SECONDS or now - self.unknown_since >= REFUSED_SECONDS
        return f"the server cannot be asked about it: {error}" if over else None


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
                log.exception("cannot check the connections that wait")
            quiet = 0 if self.waiting else quiet + 1
            if quiet >= _LINGER_TICKS:
                with self._lock:
                    self._running = False  # first, because `add` reads it without the lock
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
            report(SILENT, f"{names[0]} gets no answer, and neither does a new one", AFTER)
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
    """Records a problem of this process's connections, as `Stalls.failed` does."""
    _watchdog.problems.failed(code, code, cause, took)
    if _watchdog.on_problem is not None and code in problems():
        _watchdog.on_problem(code, cause)


def problems() -> dict[str, str]:
    """The causes of the current problems, by their codes in the status. Each lasts long enough for a heartbeat to store it."""
    return _watchdog.problems.current()


def forget_problems() -> None:
    """Ends the current problems and the alert, as time would."""
    _watchdog.problems, _watchdog.alert_until = Stalls(), 0.0


def pass_on_problems(to: Callable[[str, str], None]) -> None:
    """Calls a function with the code and cause of each problem. A process that is no member tells its parent in this way."""
    _watchdog.on_problem = to


@contextmanager
def on_silence(event: asyncio.Event) -> Iterator[None]:
    """Sets an event whenever a connection of this process is found silent, so that a task can ping its own at once."""
    loop, callbacks = asyncio.get_running_loop(), _watchdog.on_silence

    def wake() -> None:
        with suppress(RuntimeError):  # the loop has closed
            loop.call_soon_threadsafe(event.set)

    callbacks.add(wake)
    try:
        yield
    finally:
        callbacks.discard(wake)
