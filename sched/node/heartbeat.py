"""Registers a scheduler or worker as a node of the cluster, and renews its lease with heartbeats.

Heartbeats come from a separate thread with its own connection, so no handler can delay them. Only the store decides
whether a node is dead. Between heartbeats, the node relies on `Lease`, its own view of the lease.

A heartbeat does not prove that the event loop still works. So the thread also pings the loop with each heartbeat.
"""

import asyncio
import logging
import os
import socket
import sys
import threading
import time
import traceback
from collections.abc import Callable, Mapping
from dataclasses import replace
from datetime import datetime
from typing import Any

from rota.sched.base.durations import duration_text, offset_text, rough_text
from rota.sched.base.errors import RotaError
from rota.sched.base.version import __version__
from rota.sched.model.declared_schedules import DECLARES
from rota.sched.model.states import DRAINING
from rota.sched.node.lifecycle import end_at_once
from rota.sched.store.values import NewNode, OtherBroker
from rota.sched.timing.zones import zone_source
lazy from rota.sched.model.states import NodeKind
lazy from rota.sched.node.stats import Stats
lazy from rota.sched.store.protocol import AsyncStoreConnection, Store

log = logging.getLogger(__name__)

STUCK_SECONDS = 5.0
"""An event loop that does not answer for this time counts as blocked. The node logs and reports it."""
STUCK_LEASES = 4
"""A process exits if its event loop is blocked for this many lease periods. Other workers then take over its runs."""


def now() -> float:
    """Returns the seconds of a clock that never jumps, and that continues while the host is suspended."""
    if not hasattr(time, "clock_gettime"):  # Windows, where only the test sandbox calls this
        return time.monotonic()
    return time.clock_gettime(getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC))


def clock_offset(store: float, before: float, after: float) -> float:
    """Returns a lower bound for how many seconds this host's clock is ahead of the store's. Negative if it is behind.

    The store's clock showed `store` at some moment between this host's `before` and `after`. The result is the offset
    closest to zero that fits, so a slow answer does not look like an offset.
    """
    return round(max(before - store, 0.0) + min(after - store, 0.0), 3)


class Watch:
    """Detects jumps of a clock, by comparing it with `now`."""

    def __init__(self) -> None:
        self._ahead: tuple[float, float] | None = None
        """The difference between the clock and `now`, as a lower and an upper bound."""

    def jump(self, at: float, before: float, after: float) -> float:
        """Returns the number of seconds by which the clock has jumped since the last reading. 0 for less than two seconds.

        The clock showed `at` at some moment between `before` and `after`.
        """
        low, high = at - after, at - before
        old_low, old_high = self._ahead or (low, high)
        self._ahead = low, high
        apart = max(low - old_high, old_low - high)
        return (low + high - old_low - old_high) / 2 if apart > 2 else 0.0


class Lease:
    """A node's local view of its lease. It expires before other nodes may take over the node's runs.

    Here, the lease starts when the node sends a renewal. In the store it starts when the renewal arrives, and so it
    expires later.
    """

    def __init__(self, seconds: float) -> None:
        self.seconds = seconds
        self._usable = 0.9 * seconds  # the rest allows for drift between the clocks of this host and the store
        self._until = 0.0

    def renewed(self, sent: float) -> None:
        """Records that the store has accepted a heartbeat or join. `sent` is the time of `now` when it was sent."""
        self._until = sent + self._usable

    @property
    def valid(self) -> bool:
        """Whether the lease is valid.

        If not, the node must not start runs or publish messages until the next heartbeat succeeds.
        """
        return self.left > 0

    @property
    def left(self) -> float:
        """The remaining time of the lease, in seconds."""
        return self._until - now()


async def join(
    store: Store, connection: AsyncStoreConnection, kind: NodeKind, seconds: float, broker: str | None = None
) -> tuple[int, Lease]:
    """Registers this process as a new node. Returns its id and its lease.

    Raises OtherBroker if live nodes use a different broker.
    """
    lease, sent = Lease(seconds), now()
    new = NewNode(kind, socket.gethostname(), os.getpid(), __version__, seconds, broker)
    try:
        node = await connection.run(store.join(new))
    except OtherBroker as error:
        if not error.wait:
            raise
        # Nodes with another broker have sent no recent heartbeat. That does not prove them dead, because the same
        # happens after an outage of the store. So wait for one lease, and try again.
        log.warning(
            "processes on another broker may be dead: waiting %s for their heartbeats", duration_text(error.wait)
        )
        await asyncio.sleep(error.wait)
        sent, node = now(), await connection.run(store.join(replace(new, waited=True)))
    lease.renewed(sent)
    return node, lease


class Heartbeat(threading.Thread):
    """Sends a heartbeat every `beat` seconds, until it is stopped or the store reports that the node is dead.

    If the node is dead, the thread sets the event `lost`, in the event loop that created the thread. If that loop is
    blocked, the node reports the problem `stuck_loop`. After STUCK_LEASES lease periods the process exits with code
    1, because its runs cannot continue and it would not even react to signals.
    """

    def __init__(  # noqa: PLR0913 - each argument is a separate collaborator
        self,
        store: Store,
        node: int,
        lease: Lease,
        stats: Stats,
        *,
        beat: float,
        figures: Callable[[], tuple[Mapping[str, Any], int | None]],
    ) -> None:
        """`figures` returns the node's metrics and its watermark, and is called in the heartbeat thread.

        Only schedulers have a watermark: the number up to which the broker has confirmed all their messages. If a
        scheduler dies, the others publish its messages above that number again.
        """
        super().__init__(name=f"heartbeat-{node}", daemon=True)
        self._store = store
        self._node = node
        self._lease = lease
        self._stats = stats
        stats.set("zones", zone_source().iana)
        self._beat = beat
        self._figures = figures
        self._loop = asyncio.get_running_loop()
        self.lost = asyncio.Event()
        self._ending = False
        self._woken = threading.Event()
        self._connection = store.connection("heartbeat")
        self._store_clock, self._host_clock = Watch(), Watch()
        self._bare = False
        """Whether the next heartbeat leaves out the metrics, as it does after a failed one.

        The store may be able to write the smaller row even if its disk is full.
        """
        self._in_time = False
        """Whether a heartbeat was sent while the lease was valid, and no heartbeat has renewed the lease since.

        `cut_off` uses this to distinguish an unreachable store from a process that was suspended.
        """
        self._answered = True
        """Whether the event loop has answered the last ping."""
        self._silent = 0.0
        """The time for which the event loop has not answered, in seconds.

        This adds up the planned pauses between heartbeats instead of reading a clock. So if the whole process is
        suspended, its event loop does not count as blocked.
        """

    def run(self) -> None:
        pause = self._beat / 10  # send the first heartbeat early: the status reads a worker's queues from it
        while self._rest(pause):
            try:
                self._ping_loop(pause)
                if not self.beat():
                    log.warning("process %s was declared dead", self._node)
                    self._stats.superseded("heartbeat")
                    self._loop.call_soon_threadsafe(self.lost.set)
                    break
                pause = self._beat
            except RotaError as error:
                log.warning("heartbeat of process %s failed: %s", self._node, error)
                self._bare = True
                pause = min(1.0, self._beat)
            except Exception:
                log.exception("heartbeat of process %s failed", self._node)
                pause = min(1.0, self._beat)
        # /ready fails until the process has joined again. It keeps naming a stall that has cost the node its id.
        self._stats.set("degraded", ["lease", *self._stats.stalls.current()])
        self._connection.close()

    def _rest(self, seconds: float) -> bool:
        """Waits until the next heartbeat is due. Returns False if the thread has to end."""
        if not self._ending and self._woken.wait(seconds):
            self._woken.clear()
        return not self._ending

    def hurry(self) -> None:
        """Sends the next heartbeat at once."""
        self._woken.set()

    def beat(self) -> bool:
        """Sends one heartbeat. Returns False if the node is dead."""
        figures, watermark = self._figures()
        self._stats.blocked = self._silent
        if self._silent >= STUCK_SECONDS:
            figures = {**figures, "degraded": [*figures.get("degraded", ()), "stuck_loop"]}
        if self._bare:
            figures, self._bare = {name: figures[name] for name in (DRAINING, DECLARES) if name in figures}, False
        sent, self._in_time = now(), self._in_time or self._lease.valid
        at = self._connection.run(self._store.beat(self._node, figures, watermark))
        if at is None:
            return False
        self._lease.renewed(sent)
        self._in_time = self.cut_off  # the answer may have taken longer than a lease
        self._stats.stored(figures, at[:10])
        self._watch_clocks(at, sent)
        return True

    @property
    def cut_off(self) -> bool:
        """Whether the lease has expired although heartbeats were sent in time, so the store was out of reach."""
        return self._in_time and not self._lease.valid

    def _watch_clocks(self, at: str, sent: float) -> None:
        """Logs jumps of the store's clock and of this host's clock, and reports their difference with the next heartbeat.

        `at` is the store's answer to the heartbeat sent at `sent`.
        """
        received, host, store = now(), time.time(), datetime.fromisoformat(at).timestamp()
        self._stats.set("clock_s", clock_offset(store, host - (now() - sent), time.time()))
        jumps = {
            "the store": self._store_clock.jump(store, sent, received),
            "this host": self._host_clock.jump(host, received, now()),
        }
        for place, jump in jumps.items():
            if jump:
                log.warning(
                    "the clock of %s jumped by %s; schedules follow the clock of the store", place, offset_text(jump)
                )

    def _ping_loop(self, waited: float) -> None:
        """Pings the event loop if it has answered the last ping. Otherwise adds `waited` to the time it is blocked."""
        if self._answered:
            self._answered, self._silent = False, 0.0
            self._loop.call_soon_threadsafe(self._answer_ping)
            return
        before, self._silent = self._silent, self._silent + waited
        if before < STUCK_SECONDS <= self._silent:
            log.error("the event loop of process %s is blocked by %s:\n%s", self._node, self.blocked_by(), stack())
        if self._silent > STUCK_LEASES * self._lease.seconds:
            log.critical(
                "the event loop of process %s has been blocked for %s: exiting", self._node, rough_text(self._silent)
            )
            try:
                self.hand_back(self._silent)
            except Exception:
                log.exception("process %s could not hand back its runs", self._node)
            end_at_once(1)

    def blocked_by(self) -> str:
        """Names the code that blocks the event loop, for the log. A subclass can be more specific."""
        return "the code below"

    def hand_back(self, seconds: float) -> None:
        """Called just before the process exits, after the event loop was blocked for `seconds`.

        Workers return their runs here.
        """

    def _answer_ping(self) -> None:
        self._answered = True

    def stop(self) -> None:
        """Ends the thread. Waits for a heartbeat that is under way."""
        self._ending = True
        self._woken.set()
        self.join(timeout=45)


def stack() -> str:
    """Returns the stack of the main thread, in which the event loop runs."""
    frame = sys._current_frames().get(threading.main_thread().ident or 0)  # noqa: SLF001 - there is no other way
    return "".join(traceback.format_stack(frame)).rstrip()
