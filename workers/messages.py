"""Handles the messages of a worker's runs: queues them until a slot is free, and settles them with the broker.

A bundle is one message with several runs. The worker acknowledges it when each run has ended, or has a confirmed message of its
own. If the broker delivers a bundle again, the store decides about each run, as it does for any duplicate.
"""

from __future__ import annotations

import asyncio
from collections import Counter, defaultdict, deque
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING

from rota.sched.broker.messages import Outgoing, Publish
from rota.sched.broker.topology import JOBS, MAX_DELAY, delay_route, work_queue
from rota.sched.broker.work import encode

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    from rota.sched.broker.protocol import Consumer, Publisher
    from rota.sched.member.stats import Stats
    from rota.workers.attempt import Job


@dataclass(eq=False)
class Messages:
    """Acknowledges, returns and defers the deliveries of a worker."""

    consumer: Consumer
    publisher: Publisher
    stats: Stats

    def __post_init__(self) -> None:
        self.deferring: set[Job] = set()
        """Runs whose new message is not confirmed yet."""

    def holds(self, job: Job) -> bool:
        """Whether the delivery is still assigned to this worker. Otherwise the broker delivers the message again."""
        return job.delivery is None or job.delivery.epoch == self.consumer.epoch

    def ack(self, job: Job) -> None:
        """Acknowledges a message, because its run has ended or has another message. A bundle waits for its last run."""
        delivery, job.delivery = job.delivery, None
        if delivery is None:
            return
        if job.bundle is not None:
            job.bundle.open -= 1
            if job.bundle.open:
                return
        self.consumer.ack(delivery)

    def reject(self, job: Job) -> None:
        """Dead-letters the message of a dead run, unless other runs share it."""
        if job.bundle is not None:
            self.ack(job)
        elif job.delivery is not None:
            self.consumer.reject(job.delivery)
            job.delivery = None

    def give_back(self, jobs: Sequence[Job]) -> None:
        """Returns runs to their queues, where any worker finds them. A part of a bundle returns as single messages."""
        leaving = Counter(job.bundle for job in jobs if job.delivery is not None)
        for job in jobs:
            if job.delivery is None:  # its copy would stay in the delay ladder for minutes
                self.defer(job, 1)
            elif job.bundle is None or leaving[job.bundle] == job.bundle.size:
                self.consumer.nack(job.delivery)  # the consumer ignores repetitions
            elif self.holds(job):
                self.defer(job, None)

    def defer(self, job: Job, seconds: float | None) -> None:
        """Publishes a new message for a run, and acknowledges the old one after the broker's confirm.

        The message waits in the delay ladder for `seconds`. With None, it goes straight to its queue.
        """
        route = (JOBS, work_queue(job.queue)) if seconds is None else delay_route(min(seconds, MAX_DELAY), job.queue)
        self.deferring.add(job)
        message = Outgoing(*route, encode(job.work), str(job.work.dispatch))
        self.publisher.publish(message, partial(self._deferred, job, seconds))

    def _deferred(self, job: Job, seconds: float | None, outcome: Publish) -> None:
        if outcome is not Publish.CONFIRMED and self.holds(job):
            self.stats.republished(outcome.value)
            asyncio.get_running_loop().call_later(1.0, self.defer, job, seconds)
            return
        self.deferring.discard(job)
        if outcome is Publish.CONFIRMED:
            self.ack(job)


class FairQueue:
    """Deliveries that wait for a slot. They leave first in, first out within a queue, and round robin between queues."""

    def __init__(self) -> None:
        self._queues: defaultdict[str, deque[Job]] = defaultdict(deque)
        """The queue that was served longest ago comes first. Empty queues keep their place."""

    def __len__(self) -> int:
        return sum(map(len, self._queues.values()))

    def put(self, job: Job) -> None:
        self._queues[job.queue].append(job)

    def put_back(self, jobs: Iterable[Job]) -> None:
        """Returns deliveries from `take` to the front of their queues."""
        for job in reversed(list(jobs)):
            self._queues[job.queue].appendleft(job)

    def take(self, most: int) -> list[Job]:
        """Removes and returns up to `most` deliveries, taken from all queues as evenly as possible."""
        taken: list[Job] = []
        while (room := most - len(taken)) and (names := [name for name, jobs in self._queues.items() if jobs]):
            share = max(1, room // len(names))
            for name in names[:room]:
                jobs = self._queues[name] = self._queues.pop(name)
                taken += [jobs.popleft() for _ in range(min(share, len(jobs)))]
        return taken

    def drop(self, unwanted: Callable[[Job], bool]) -> list[Job]:
        """Removes and returns the unwanted deliveries."""
        dropped: list[Job] = []
        for name, jobs in self._queues.items():
            kept = self._queues[name] = deque()
            for job in jobs:
                (dropped if unwanted(job) else kept).append(job)
        return dropped

    def shorten(self, queue: str, keep: int) -> list[Job]:
        """Removes and returns the runs of all but the first `keep` messages of a queue."""
        messages = list(dict.fromkeys(job.bundle or id(job) for job in self._queues[queue]))
        surplus = set(messages[keep:])
        return self.drop(lambda job: (job.bundle or id(job)) in surplus) if surplus else []
