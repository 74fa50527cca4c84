"""Keeps a suspect apart from all other runs, so that the next crash can be blamed on the right run.

If a third worker dies during a suspect, the run is dead as "poison". A separate process is not enough, because a memory
limit can kill all processes of a container. So the store refuses to begin a suspect until the worker asks for it. The
processes of a worker handle one suspect at a time, in three phases:

    wait    no run begins, until the running ones have ended or have lasted for `PROVEN_SECONDS`
    alone   the suspect runs, and no other run begins for `ALONE_SECONDS`
    shared  other runs begin again, but no suspect, until its attempt has ended

The two times keep long runs from starving a suspect, and a long suspect from stopping the worker.
"""

import logging
import math
import time
from dataclasses import dataclass

from rota.workers.processes.locks import Lock, Locks
lazy from rota.sched.base.ids import RunKey
lazy from rota.workers.attempts.attempt import DeliveredRun
lazy from rota.workers.attempts.slots import Slots
lazy from rota.workers.inbox.messages import Messages

log = logging.getLogger("rota.workers.pipeline")  # users configure this name

PROVEN_SECONDS = 30.0
"""A suspect does not wait for a run that has lasted this long."""
ALONE_SECONDS = 60.0
"""The longest time that a running suspect keeps other runs from beginning."""
LOOK_SECONDS = 0.25
"""The time between two calls of `due`, while its answer can change through time alone or through another process."""


@dataclass(eq=False)
class Suspects:
    """Takes suspects through their phases in one process, and pauses its `slots` for them."""

    slots: Slots
    messages: Messages
    locks: Locks

    def __post_init__(self) -> None:
        self.current: RunKey | None = None
        """The suspect that this process handles."""
        self._waiting: DeliveredRun | None = None
        self._pause_ends = -math.inf
        """The time when the current phase ends at the latest."""
        self._paused = self._rested = -math.inf
        """When the latest pause began, and when other runs will have run for as long as that pause lasted.

        Until then, a busy process accepts no suspect, so that suspects cannot starve other runs.
        """
        self._first_refusal = self._last_refusal = -math.inf
        """The first and the latest time at which this process has deferred a suspect, since it last accepted one.

        The further apart they are, the longer it defers the next one.
        """

    @property
    def watchful(self) -> bool:
        """Whether the caller has to ask `due` every `LOOK_SECONDS`."""
        return self.current is not None or self.locks.shared

    def offer(self, delivered: DeliveredRun) -> None:
        """Accepts a suspect. If that is not possible now, its message comes again later, perhaps to another worker."""
        now = time.monotonic()
        if self.current is None and (now >= self._rested or not self.slots.running):
            if self.locks.take(Lock.SUSPECT) and self.locks.take(Lock.PAUSE):
                log.warning(
                    "run %s may have crashed two workers: pausing new runs on this worker, so that it runs alone",
                    delivered.key,
                )
                self.current, self._waiting, self._last_refusal = delivered.key, delivered, -math.inf
                self._pause_ends = now + 2 * PROVEN_SECONDS  # another process may hang
                return
            self.locks.release(Lock.SUSPECT)
        if now - self._last_refusal > ALONE_SECONDS:
            self._first_refusal = now
        self._last_refusal = now
        self.messages.defer(delivered, min(30.0, 1 + (now - self._first_refusal) // 10))

    def due(self) -> DeliveredRun | None:
        """Advances the phases. Returns the suspect once, when it should begin. Call this only while no run begins."""
        if not (self.watchful or self.slots.paused):
            return None
        now = time.monotonic()
        if self._waiting is not None:
            if not (self.slots.open and self.slots.lease.valid):
                self.finish()
            elif self._quiet(now) and (self.locks.take(Lock.BUSY) or now >= self._pause_ends):
                self._pause(now, paused=True)
                suspect, self._waiting, self._pause_ends = self._waiting, None, now + ALONE_SECONDS
                return suspect
        elif self.current is not None and all(key != self.current for key, _ in self.slots.running):
            self.finish()
        if self._waiting is not None or now < self._pause_ends:
            self._pause(now, paused=True)
        else:
            # For the process of the suspect, this also ends the pause of the others.
            free = self.locks.share(Lock.PAUSE) and self.locks.share(Lock.BUSY)
            self.locks.release(Lock.PAUSE)
            self._pause(now, paused=not free)
            if not free and self._quiet(now):
                self.locks.release(Lock.BUSY)
        return None

    def _quiet(self, now: float) -> bool:
        return all(now - attempt.began >= PROVEN_SECONDS for attempt in self.slots.running.values())

    def _pause(self, now: float, *, paused: bool) -> None:
        if paused and not self.slots.paused:
            self._paused = now
        elif self.slots.paused and not paused:
            self._rested = now + (now - self._paused)
            self.slots.stirred.set()
        self.slots.paused = paused

    def finish(self) -> None:
        """Lets other runs and suspects begin. Returns the message of a suspect that has not begun."""
        if self._waiting is not None:
            self.messages.give_back([self._waiting])
        self.current, self._waiting, self._pause_ends = None, None, -math.inf
        for lock in Lock:
            self.locks.release(lock)
