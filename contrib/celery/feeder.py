"""Delivers the runs of Rota to Celery's worker as messages. This code runs in the worker's main process.

It delivers a task only when the pool has room, because Celery cannot give a task back. A task that waits too long for
room returns to its queue.
"""

import itertools
import os
import time
from collections import deque
from collections.abc import Callable, Collection
from typing import Any

from celery.exceptions import TaskRevokedError
from celery.worker import state
from rota.contrib.celery import delivery, report_outcomes
from rota.contrib.celery.execute_in_pool import Ticket
from rota.contrib.celery.pooled import Taken
from rota.sched.handlers.exceptions import NoRetry
from rota.sched.model.attempts import entry
from rota.workers.hosted import host
lazy from rota.workers.hosted.messages import Order

BUFFER_SECONDS = 1.0
"""The longest time that a task waits for room in the pool."""
_numbers = itertools.count()


class Feeder:
    """The attempts that a worker has got from its bridges.

    native: the queues of Rota's own handlers.
    freed: is called, in any thread, when an attempt has left the pool.
    """

    transport: Any = None
    room = 0
    """The size of the pool."""

    def __init__(self, consumer: Any, log_size: int, native: Collection[str], freed: Callable[[], None]) -> None:
        self._celery, self._pool = consumer.app, consumer.pool
        self._log_size, self._native, self._freed = log_size, native, freed
        self._apply, self._pool.apply_async = self._pool.apply_async, self._apply_async
        self.consumers: dict[str, tuple[Any, Callable[[Any], None]]] = {}
        """The channel and the callback of each queue."""
        self.buffered: deque[Taken] = deque()
        self._given: dict[str, Taken] = {}
        """The attempts that Celery has, by their delivery tags."""

    def give_back_waiting(self) -> list[Taken]:
        """Returns to their queues the tasks that have not reached the pool. Returns the others."""
        while self.buffered:
            self._give_back(self.buffered.pop())
        for taken in [each for each in list(self._given.values()) if each.pool is None]:
            self._give_back(taken)
        return list(self._given.values())

    def give_up_late(self, grace: float) -> None:
        """Gives back the tasks that have waited too long. Abandons those whose bridge died `grace` seconds ago."""
        now = time.monotonic()
        for taken in [each for each in self.buffered if each.since < now - BUFFER_SECONDS]:
            self.buffered.remove(taken)
            self._give_back(taken)
        for taken in list(self._given.values()):
            if taken.bridge.died and taken.bridge.died + grace < now:
                taken.abandon("the process that renewed its lease has died")

    @property
    def runs_threads(self) -> bool:
        """Whether a task is running in a thread of this process, which nothing can kill."""
        return any(taken.pid == os.getpid() for taken in list(self._given.values()))

    def abandon(self) -> None:
        for taken in list(self._given.values()):
            taken.abandon("its worker was stopped")

    def take(self, bridge: host.BridgeProcess, number: int, order: Order) -> None:
        if not bridge.retired:
            ticket = Ticket(order, self._celery, self._log_size)
            taken = Taken(bridge, number, f"rota:{next(_numbers)}", ticket, self._ended)
            self._prepare(taken)  # build the message now, so that no pool process has to wait for it later
            self.buffered.appendleft(taken) if order.run.paced else self.buffered.append(taken)

    def cancel(self, bridge: host.BridgeProcess, number: int) -> None:
        if self.transport is not None:
            # Read Celery's commands first: a revoke may name the signal to send.
            self.transport.look(after=time.monotonic())
        if taken := self._find(bridge, number):
            taken.cancel() if taken.pool else self._give_back(taken)

    def kill(self, bridge: host.BridgeProcess, number: int) -> None:
        if taken := self._find(bridge, number):
            taken.abandon("its worker has lost its lease") if taken.pool else self._give_back(taken)

    def _find(self, bridge: host.BridgeProcess, number: int) -> Taken | None:
        everyone = (*self.buffered, *self._given.copy().values())
        return next((each for each in everyone if each.bridge is bridge and each.number == number), None)

    def deliver(self) -> None:
        while self.buffered and len(self._given) < self.room:
            if (taken := self.buffered.popleft()).over:
                continue
            self._given[taken.tag] = taken
            if taken.message is None:  # a handler that reports to Celery, and not a Celery task
                if not (self._pool.is_green or self._pool.num_processes):  # Celery's autoscaler does not count it
                    self._pool.grow()
                taken.enter(self._pool, self._apply)
                continue
            if taken.message.headers["stamped_headers"]:  # a command to revoke by these headers may be unread
                self.transport.look(after=taken.since)
            taken.receive(taken.message)

    def _prepare(self, taken: Taken) -> None:
        """Builds the message for a task.

        Ends the attempt if that fails, or if this worker no longer consumes the queue.
        """
        order, attempt = taken.ticket.order, taken.ticket.attempt
        if (task := getattr(attempt.handler, "task", None)) is None:
            return
        if (consumer := self.consumers.get(order.queue) or self._any_consumer(order.queue)) is None:
            self._give_back(taken)
            return
        channel, taken.receive = consumer
        try:
            around = {"channel": channel, "delivery_tag": taken.tag}
            taken.message = delivery.message_of(task, attempt, started=order.started, **around)
        except Exception as error:  # noqa: BLE001 - a serializer may raise anything
            taken.end(host.end_of(attempt, None, error))

    def _any_consumer(self, queue: str) -> tuple[Any, Callable[[Any], None]] | None:
        """Returns any consumer for a task in a queue of native Rota handlers, which Celery does not consume."""
        return next(iter(self.consumers.values()), None) if queue in self._native else None

    def _apply_async(self, function: Any, args: Any = None, kwargs: Any = None, **options: Any) -> Any:
        """Replaces the pool's `apply_async`, to track the tasks that are runs of Rota.

        Broadcasts, and functions that the project itself submits to the pool, pass through unchanged.
        """
        request = getattr(options.get("callback"), "__self__", None) or state.requests.get(
            options.get("correlation_id")
        )
        if not str(tag := getattr(getattr(request, "message", None), "delivery_tag", "")).startswith("rota:"):
            return self._apply(function, args, kwargs, **options)
        if (taken := self._given.get(tag)) is None:  # the run has returned to its queue meanwhile
            state.task_ready(request)
            raise TaskRevokedError(request.id)
        taken.request = request
        return taken.enter(self._pool, self._apply, (function, *args), **options)

    def settled(self, tag: str, how: str) -> None:
        """Handles Celery's ack or reject of a message.

        This ends the attempt only if the task has not reached the pool.
        """
        if (taken := self._given.get(tag)) is None or taken.pool is not None:
            return
        if how == "requeue":
            self._give_back(taken)
        elif how == "ack":
            taken.end(report_outcomes.discarded(taken.ticket.attempt))
        else:
            taken.end(host.end_of(taken.ticket.attempt, None, NoRetry("Celery's worker has rejected it: see its log")))

    def _give_back(self, taken: Taken) -> None:
        note = entry(taken.ticket.order.run.attempt, "WorkerBusy", "its worker had no room for it")
        taken.end(taken.ticket.attempt.end("release", error=note))

    def _ended(self, taken: Taken) -> None:
        self._given.pop(taken.tag, None)
        self._freed()
