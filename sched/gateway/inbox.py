"""Processes the messages of a queue in batches. Schedulers use this for commands and dead letters.

While an inbox works on a batch, new messages collect for the next one. It acknowledges each message after the store's commit.

- If the store is unreachable, the inbox keeps the batch and retries. It returns the batch to the queue before the
  broker's ack timeout expires.
- If the broker's channel closes, the inbox drops the batch, because the broker delivers the messages again.
- If `ordered` is set, the inbox is the only consumer of its queue. It returns a batch by handing the whole queue over
  to another scheduler, so that no later message overtakes.
"""

import asyncio
import logging
import math
import time
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Iterable
from contextlib import suppress
from typing import Any, ClassVar

from rota.sched.base.errors import RotaError, Unreachable
from rota.sched.broker import parked
from rota.sched.broker.messages import Delivery, Outgoing, Publish
from rota.sched.broker.protocol import MOST_UNACKED, Consumer, Ordering, Publisher
from rota.sched.node.lifecycle import Backoff
lazy from rota.sched.store.protocol import AsyncStoreConnection, Store
lazy from rota.sched.store.transaction import Transaction

log = logging.getLogger(__name__)


BATCH = MOST_UNACKED // 2
"""The prefetch, and so the size limit of a batch.

Two inboxes share a connection, so each gets half of the unacknowledged deliveries that some providers allow on it.
"""
STOP_SECONDS = 10.0
"""The longest time that `stop` waits for the current batch."""
HAND_OVER_SECONDS = 15.0
"""An ordered inbox hands its queue over if it cannot reach the store for this long, because another scheduler may."""


class Void(RotaError):  # noqa: N818 - not an error
    """This process must stop working on a batch, because the broker has requeued its messages or should get them back."""


class Locked(RotaError):  # noqa: N818 - not an error
    """Another transaction has a lock that a request needs. Nothing was stored."""


class Inbox(ABC):
    """Consumes `queue` and passes one batch at a time to `flush`. Use it only in the event loop.

    longest_unacked: the longest time that a delivery stays unacknowledged while the store is unreachable, in seconds.
    """

    queue: ClassVar[str]
    ordered: ClassVar[bool] = False

    def __init__(
        self,
        store: Store,
        connection: AsyncStoreConnection,
        consumer: Consumer,
        publisher: Publisher,
        *,
        longest_unacked: float,
    ) -> None:
        self._store = store
        self._connection = connection
        self._consumer = consumer
        self._ordering = consumer if self.ordered and isinstance(consumer, Ordering) else None
        self._publisher = publisher
        self._longest_hold = longest_unacked
        self.received = 0
        """The number of deliveries that were part of a batch."""
        self._began = 0.0
        self._waiting: list[Delivery] = []
        self._arrived = asyncio.Event()
        self._busy = asyncio.Lock()
        """Locked while a batch is being processed."""
        self._side: set[asyncio.Task[None]] = set()

    @abstractmethod
    async def flush(self, batch: list[Delivery]) -> None:
        """Processes and settles a batch. If this raises, the batch returns to the queue."""

    async def start(self) -> None:
        """Starts to consume as soon as the consumer is up."""
        self._task = asyncio.create_task(self._run(), name=f"inbox {self.queue}")
        await (self._ordering.consume_alone if self._ordering else self._consumer.consume)(
            self.queue, BATCH, self._receive
        )

    async def stop(self) -> None:
        """Stops within STOP_SECONDS. Unsettled messages return to the queue when the consumer closes."""
        if not self._ordering:
            await self._consumer.cancel(self.queue)
        idle = asyncio.create_task(self._busy.acquire())  # also prevents new batches
        tasks: list[asyncio.Task[Any]] = [idle, *self._side]
        end = time.monotonic() + STOP_SECONDS
        await asyncio.wait(tasks, timeout=STOP_SECONDS)
        await self._publisher.flush(end - time.monotonic())  # for messages that are being parked
        tasks.append(self._task)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    def aside(self, work: Awaitable[None]) -> None:
        """Runs `work` in the background, while the next batches continue. Ignores Void."""

        async def quietly() -> None:
            with suppress(Void):
                await work

        task = asyncio.create_task(quietly())
        self._side.add(task)
        task.add_done_callback(self._side.discard)

    async def patiently[T](
        self, txn: Transaction[T], delivery: Delivery, again: Transaction[T] | None = None, *, lock_waits: bool = True
    ) -> T:
        """Runs a transaction, and retries it until the store answers.

        again: the transaction to use after a try with an unknown outcome.
        lock_waits: if false, raise Locked instead of waiting for a lock, unless an earlier try has an unknown outcome.

        Raises Void if the channel of `delivery` has closed meanwhile, or if its batch has been unacknowledged for too
        long. Raises all errors of the store except Unreachable.
        """
        backoff, repeated = Backoff(), False
        end = time.monotonic() + (HAND_OVER_SECONDS if self._ordering else math.inf)
        self._check_epoch(delivery)
        while True:
            try:
                chosen = again if repeated and again else txn
                return await self._connection.run(chosen if lock_waits else self._store.without_lock_waits(chosen))
            except Unreachable as error:
                if not (lock_waits or repeated) and self._store.is_contention(error):
                    raise Locked(str(error)) from error
                if not repeated:
                    log.warning("%s: keeping the batch until the store is back; %s", self.queue, error)
                repeated = True
            await self._pause(backoff, delivery)
            # Half of `longest_unacked`, because the deliveries may already have waited as long for the previous batch.
            if time.monotonic() > min(end, self._began + self._longest_hold / 2):
                raise Void("the store has been unreachable for too long")

    def park(self, delivery: Delivery, reason: str, hidden: bytes | None = None) -> None:
        parked.park(self._publisher, self._consumer, delivery, reason, hidden)

    def give_back(self, deliveries: Iterable[Delivery]) -> None:
        """Returns deliveries to the queue, except those that are already settled."""
        for delivery in deliveries:
            (self._ordering.hand_over if self._ordering else self._consumer.nack)(delivery)

    async def answer(self, message: Outgoing, delivery: Delivery) -> bool:
        """Publishes the answer to a delivery. Returns False if the sender's queue does not exist or rejects the answer."""
        backoff = Backoff()
        while (outcome := await self._publisher.send(message)) is Publish.UNKNOWN:
            await self._pause(backoff, delivery)
        return outcome is Publish.CONFIRMED

    async def _pause(self, backoff: Backoff, delivery: Delivery) -> None:
        await asyncio.sleep(backoff.pause())
        self._check_epoch(delivery)

    def _check_epoch(self, delivery: Delivery) -> None:
        if delivery.epoch != self._consumer.epoch:
            raise Void("the channel has closed, so the broker will deliver the messages again")

    def _receive(self, delivery: Delivery) -> None:
        self._waiting.append(delivery)
        self._arrived.set()

    async def _run(self) -> None:
        while True:
            await self._arrived.wait()
            async with self._busy:
                self._arrived.clear()
                batch, self._waiting = self._waiting, []
                await self._work([each for each in batch if each.epoch == self._consumer.epoch])

    async def _work(self, batch: list[Delivery]) -> None:
        self._began = time.monotonic()
        self.received += len(batch)
        try:
            await self.flush(batch)
        except Void as error:
            log.debug("%s: %s", self.queue, error)
        except Exception:
            log.exception("%s: a batch of %s failed and returns to the queue", self.queue, len(batch))
            await asyncio.sleep(1.0)  # prevents a storm of redeliveries
        else:
            return
        self.give_back(batch)
