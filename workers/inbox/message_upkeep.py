"""Decides when a worker gives up a message: it is too old for the broker, or another worker could run it sooner."""

from __future__ import annotations

import logging
import time
from dataclasses import dataclass
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterable

    from rota.workers.attempts.attempt import Attempt
    from rota.workers.inbox.messages import FairQueue, Messages

log = logging.getLogger("rota.workers.pipeline")  # users configure this name


@dataclass(eq=False)
class MessageUpkeep:
    """Returns and replaces the messages of a pipeline.

    inbox: the runs that wait for a slot.
    running: a live view of the attempts that have begun.
    longest_hold: the longest time that a message may stay without an ack, in seconds.
    """

    inbox: FairQueue
    messages: Messages
    running: Iterable[Attempt]
    longest_hold: float

    def replace_old_messages(self) -> None:
        """Replaces the messages of long runs by copies in the delay ladder, because the broker limits the time without an ack.

        Messages that have waited for a slot for this time return to their queues.
        """
        longest = self.longest_hold
        before = time.monotonic() - 0.75 * longest  # the rest is enough until the next call
        self.messages.give_back(self.inbox.drop(lambda delivered: delivered.arrived < before))
        for delivered in [attempt.delivered for attempt in self.running]:
            if delivered.delivery is not None and delivered.arrived < before and self.messages.owns(delivered):
                log.info("run %s is still running: replacing its message by a copy in the delay ladder", delivered.key)
                delivered.arrived = time.monotonic()
                self.messages.defer(delivered, longest)

    def return_waiting(self, queue: str | None = None, keep: int = 0) -> None:
        """Returns the waiting messages of a queue to the broker, except the first `keep`. Without a queue, returns all."""
        runs = self.inbox.shorten(queue, keep) if queue else self.inbox.drop(lambda _: True)
        if queue and not self._can_publish:  # a part of a bundle cannot leave now, but it can still run here
            self.inbox.put_back(delivered for delivered in runs if delivered.bundle)
            runs = [delivered for delivered in runs if not delivered.bundle]
        self.messages.give_back(runs)

    def unpack(self, seconds: float) -> None:
        """Publishes bundled runs one by one if they have waited here for this long, so that other workers can share them."""
        before = time.monotonic() - seconds
        if self._can_publish:
            for delivered in self.inbox.drop(
                lambda delivered: delivered.bundle is not None and delivered.arrived <= before
            ):
                if self.messages.owns(delivered):
                    self.messages.defer(delivered, None)

    @property
    def _can_publish(self) -> bool:
        publisher = self.messages.publisher
        return publisher.up and not publisher.blocked
