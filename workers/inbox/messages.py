"""Handles the messages of a worker's runs: queues them until a slot is free, and settles them with the broker.

The worker acknowledges a bundle when each of its runs has ended, or has a confirmed message of its own. If the broker
delivers a bundle again, the store decides about each run, as it does for any duplicate.

The delay ladder is the broker's set of delay queues. It delivers a message again after a given time.
"""

import asyncio
import logging
import math
import time
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import chain

from rota.sched.broker.messages import Outgoing, Publish
from rota.sched.broker.topology import JOBS, MAX_DELAY, delay_route, work_queue
from rota.sched.broker.work import encode
from rota.workers.inbox.weights import Strides
lazy from rota.sched.broker.protocol import Consumer, Publisher
lazy from rota.sched.node.stats import Stats
lazy from rota.workers.attempts.attempt import Attempt, DeliveredRun

log = logging.getLogger("rota.workers.pipeline")  # users configure this name

AWAIT_SECONDS = 1.0
"""With weights, the longest time that other queues wait for a queue that is next, but whose message is on its way."""


@dataclass(eq=False)
class Messages:
    """Acknowledges, returns and defers the deliveries of a worker. `inbox` has those that wait for a slot."""

    consumer: Consumer
    publisher: Publisher
    stats: Stats
    inbox: FairQueue

    def __post_init__(self) -> None:
        self.deferring: set[DeliveredRun] = set()
        """Runs whose new message is not confirmed yet."""
        self.failed = asyncio.Event()
        """Set when such a message may have failed because a queue or an exchange is missing."""

    def owns(self, delivered: DeliveredRun) -> bool:
        """Whether the delivery is still assigned to this worker. Otherwise the broker delivers the message again."""
        return delivered.delivery is None or delivered.delivery.epoch == self.consumer.epoch

    def ack(self, delivered: DeliveredRun) -> None:
        """Acknowledges a message, because its run has ended or has another message. A bundle waits for its last run."""
        delivery, delivered.delivery = delivered.delivery, None
        if delivery is None:
            return
        if delivered.bundle is not None:
            delivered.bundle.open -= 1
            if delivered.bundle.open:
                return
        self.consumer.ack(delivery)

    def reject(self, delivered: DeliveredRun) -> None:
        """Dead-letters the message of a dead run, unless other runs share it."""
        if delivered.bundle is not None:
            self.ack(delivered)
        elif delivered.delivery is not None:
            self.consumer.reject(delivered.delivery)
            delivered.delivery = None

    def give_back(self, runs: Sequence[DeliveredRun]) -> None:
        """Returns runs to their queues, where any worker finds them.

        If only some runs of a bundle return, each is published as a message of its own.
        """
        leaving = Counter(delivered.bundle for delivered in runs if delivered.delivery is not None)
        for delivered in runs:
            if delivered.delivery is None:  # `replace_old` has left only a delayed copy, which may take minutes
                self.defer(delivered, 1)
            elif delivered.bundle is None or leaving[delivered.bundle] == delivered.bundle.size:
                self.consumer.nack(delivered.delivery)  # the consumer ignores repetitions
            elif self.owns(delivered):
                self.defer(delivered, None)

    def defer(self, delivered: DeliveredRun, seconds: float | None) -> None:
        """Publishes a new message for a run, and acknowledges the old one after the broker's confirm.

        The message waits in the delay ladder for `seconds`. With None, it goes straight to its queue.
        """
        route = (
            (JOBS, work_queue(delivered.queue))
            if seconds is None
            else delay_route(min(seconds, MAX_DELAY), delivered.queue)
        )
        self.deferring.add(delivered)
        message = Outgoing(*route, encode(delivered.work), str(delivered.work.dispatch))
        self.publisher.publish(message, partial(self._deferred, delivered, seconds))

    def _deferred(self, delivered: DeliveredRun, seconds: float | None, outcome: Publish) -> None:
        if outcome is not Publish.CONFIRMED and self.owns(delivered):
            self.stats.republished(outcome.value)
            if outcome is not Publish.NACKED:
                self.failed.set()
            asyncio.get_running_loop().call_later(1.0, self.defer, delivered, seconds)
            return
        self.deferring.discard(delivered)
        if outcome is Publish.CONFIRMED:
            self.ack(delivered)

    # A worker gives up a message that is too old for the broker, or that another worker could run sooner.

    def replace_old(self, running: Iterable[Attempt], longest: float, *, in_order: bool = False) -> None:
        """Replaces the messages of long runs by copies in the delay ladder, because the broker limits the time without an ack.

        Messages that have waited for a slot for this time return to their queues. With `in_order`, they are replaced, too,
        and their runs keep their places in the inbox.

        longest: the longest time that a message may stay without an ack, in seconds.
        """
        before = time.monotonic() - 0.75 * longest  # the rest is enough until the next call
        if not in_order:
            self.give_back(self.inbox.drop(lambda delivered: delivered.arrived < before))
        for delivered in [*(attempt.delivered for attempt in running), *self.inbox]:
            if delivered.delivery is not None and delivered.arrived < before and self.owns(delivered):
                log.info("run %s has not ended yet: replacing its message by a copy in the delay ladder", delivered.key)
                delivered.arrived = time.monotonic()
                self.defer(delivered, longest)

    def return_waiting(self, queue: str | None = None, keep: int = 0) -> None:
        """Returns the waiting messages of a queue to the broker, except the first `keep`. Without a queue, returns all."""
        runs = self.inbox.shorten(queue, keep) if queue else self.inbox.drop(lambda _: True)
        if queue and not self._can_publish:  # a part of a bundle cannot leave now, but it can still run here
            self.inbox.put_back(delivered for delivered in runs if delivered.bundle)
            runs = [delivered for delivered in runs if not delivered.bundle]
        self.give_back(runs)

    def unpack(self, seconds: float) -> None:
        """Publishes bundled runs one by one if they have waited here for this long, so that other workers can share them."""
        before = time.monotonic() - seconds
        if self._can_publish:
            for delivered in self.inbox.drop(
                lambda delivered: delivered.bundle is not None and delivered.arrived <= before
            ):
                if self.owns(delivered):
                    self.defer(delivered, None)

    @property
    def _can_publish(self) -> bool:
        return self.publisher.up and not self.publisher.blocked


class FairQueue:
    """Deliveries that wait for a slot. They leave first in, first out within a queue, and round robin between queues."""

    def __init__(self) -> None:
        self._queues: defaultdict[str, deque[DeliveredRun]] = defaultdict(deque)
        """The queue that was served longest ago comes first. Empty queues keep their place."""

    def __len__(self) -> int:
        return sum(map(len, self._queues.values()))

    def __iter__(self) -> Iterator[DeliveredRun]:
        return chain.from_iterable(self._queues.values())

    def put(self, delivered: DeliveredRun) -> None:
        self._queues[delivered.queue].append(delivered)

    def extend(self, queue: str, runs: Iterable[DeliveredRun]) -> None:
        self._queues[queue].extend(runs)

    def put_back(self, runs: Iterable[DeliveredRun]) -> None:
        """Returns deliveries from `take` to the front of their queues."""
        for delivered in reversed(list(runs)):
            self._queues[delivered.queue].appendleft(delivered)

    def take(self, most: int) -> list[DeliveredRun]:
        """Removes and returns up to `most` deliveries, taken from all queues as evenly as possible."""
        taken: list[DeliveredRun] = []
        while (room := most - len(taken)) and (names := [name for name, runs in self._queues.items() if runs]):
            share = max(1, room // len(names))
            for name in names[:room]:
                runs = self._queues[name] = self._queues.pop(name)
                taken += [runs.popleft() for _ in range(min(share, len(runs)))]
        return taken

    def drop(self, unwanted: Callable[[DeliveredRun], bool], queue: str | None = None) -> list[DeliveredRun]:
        """Removes and returns the unwanted deliveries of a queue, or of all queues."""
        dropped: list[DeliveredRun] = []
        for name in [queue] if queue else self._queues:
            runs = self._queues[name]
            kept = self._queues[name] = deque()
            for delivered in runs:
                (dropped if unwanted(delivered) else kept).append(delivered)
        return dropped

    def shorten(self, queue: str, keep: int) -> list[DeliveredRun]:
        """Removes and returns the runs of all but the first `keep` messages of a queue."""
        messages = list(dict.fromkeys(delivered.bundle or id(delivered) for delivered in self._queues[queue]))
        surplus = set(messages[keep:])
        return self.drop(lambda delivered: (delivered.bundle or id(delivered)) in surplus, queue) if surplus else []


class WeightedQueue(FairQueue):
    """Deliveries that wait for a slot, and leave by the weights of their queues (`weights.py`)."""

    def __init__(self, weights: Mapping[str, int]) -> None:
        super().__init__()
        self.strides = Strides(weights)
        self.backlogs: set[str] = set()
        """The queues that have further messages in the broker. `Prefetch` sets them."""
        self.delivering: set[str] = set()
        """The queues that have delivered messages since `Prefetch` last chose the queues to check for a backlog."""
        self._awaited: dict[str, float] = {}
        """For each queue that is next but has no message here yet, the time until which the others wait for it."""

    def extend(self, queue: str, runs: Iterable[DeliveredRun]) -> None:
        super().extend(queue, runs)
        self.delivering.add(queue)
        self._awaited.pop(queue, None)

    def take(self, most: int) -> list[DeliveredRun]:
        """Removes and returns up to `most` deliveries.

        Stops early if the weights give the next start to a queue whose next message is still in the broker.
        """
        now = time.monotonic()
        expected = {queue for queue in self.backlogs if now < self._awaited.get(queue, math.inf)}
        picks, awaited = self.strides.deal(most, {queue: len(runs) for queue, runs in self._queues.items()}, expected)
        if awaited is not None:
            self._awaited.setdefault(awaited, now + AWAIT_SECONDS)
        return [self._queues[queue].popleft() for queue in picks]
