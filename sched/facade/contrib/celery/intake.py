"""Feeds Rota's runs to Celery's worker. This code runs in the worker's main process.

The intake starts a *bridge*: a Rota worker in a child process, which begins runs and stores their outcomes
(`rota.workers.hosted`). The intake delivers each run from the bridge to Celery as a message.

It delivers a task only when the pool has room, because Celery cannot give a task back. A task that waits too long for
room returns to its queue. A bridge serves a fixed set of queues and tasks. If the set changes, the intake starts a new
bridge and *retires* the old one, which finishes its runs but takes no more.
"""

from __future__ import annotations

import itertools
import logging
import os
import select
import socket
import threading
import time
from collections import deque
from contextlib import suppress
from dataclasses import dataclass, replace
from subprocess import TimeoutExpired
from typing import TYPE_CHECKING, Any

from celery import bootsteps
from celery.exceptions import TaskRevokedError
from celery.worker import state
from celery.worker.consumer import Consumer, Gossip, Mingle
from rota.contrib.celery import adoption, delivery, ends
from rota.contrib.celery.pooled import Taken, Ticket
from rota.contrib.celery.transport import LOOK_SECONDS
from rota.sched.base.errors import Unreachable
from rota.sched.base.weights import parse_queues
from rota.sched.handlers.exceptions import NoRetry
from rota.sched.member.lifecycle import EXIT_SECONDS, Backoff
from rota.sched.member.settings import Settings
from rota.sched.model.attempts import entry
from rota.workers.hosted import host, pool_logs
from rota.workers.hosted.line import Order, Spec

if TYPE_CHECKING:
    from collections.abc import Callable, Collection

log = logging.getLogger("rota.celery")

HOLD_SECONDS = 1.0
"""The longest time that a task waits for room in the pool."""
_numbers = itertools.count()


@dataclass
class Launch:
    """The options that `rota worker` and `rota dev` pass to Celery's worker, and the outcome that they read afterwards.

    queues: the queues of native Rota handlers, which are not Celery tasks, but which the worker also serves.
    loads: whether the bridge has to import the app, to run such handlers and the app's hooks.
    prepare: sets up the logging of the bridge's process.
    main: a coroutine function that the bridge runs instead of only its worker. `rota dev` adds a scheduler this way.
    error: the error with which a bridge has stopped the worker.
    value: the return value of `main`, if that has stopped the worker.
    """

    settings: Settings
    queues: Collection[str]
    loads: bool
    prepare: Callable[[], None]
    main: Callable[..., Any] | None
    intake: Intake | None = None
    error: Exception | None = None
    value: Any = None


def install() -> None:
    Consumer.Blueprint.default_steps.append(f"{__name__}:Step")


for _step in (Gossip, Mingle):
    _step.compatible_transports = {*_step.compatible_transports, "rota"}


class Step(bootsteps.StartStopStep):  # type: ignore[misc]  # Celery has no types
    requires = ("celery.worker.consumer.tasks:Tasks",)

    def include_if(self, consumer: Any) -> bool:
        return bool(consumer.conninfo.transport.driver_type == "rota")

    def create(self, consumer: Any) -> Intake:
        return Intake(consumer)

    def register_with_event_loop(self, _: Any, hub: Any) -> None:
        self.obj.attach(hub)

    def shutdown(self, _: Any) -> None:
        self.obj.close()


class Intake:
    def __init__(self, consumer: Any) -> None:
        self._consumer, self._celery, self._pool = consumer, consumer.app, consumer.pool
        self._launch: Launch | None = getattr(self._celery, "rota_launch", None)
        self._app = adoption.app_of(self._celery)  # before the pool forks
        if self._launch is None:
            self._settings = Settings.from_env(os.environ | adoption.django_variables()).need("store", "broker")
        else:
            self._settings, self._launch.intake = self._launch.settings, self
        pool_logs.prepare(self._settings.attempt_log)
        consumer.disable_rate_limits = True  # Rota enforces each `rate_limit` itself, across all workers
        self._apply, self._pool.apply_async = self._pool.apply_async, self._apply_async
        self.consumers: dict[str, tuple[Any, Callable[[Any], None]]] = {}
        """The channel and the callback of each queue."""
        self._bridges: dict[socket.socket, host.BridgeProcess] = {}
        self._buffered: deque[Taken] = deque()
        self._given: dict[str, Taken] = {}
        """The attempts that Celery has, by their delivery tags."""
        self._woken, self._waker = socket.socketpair()
        self._waker.setblocking(False)
        self._transport: Any = None
        self._hub: Any = None
        self._timer: Any = None
        self._serves: object = None
        """The queues, pool size and rate limits that the current bridge was started with.

        None if a new bridge is needed.
        """
        self._bridges_started = 0
        self._room, self._check_at, self._backoff, self._thread = 0, 0.0, Backoff(1.0, 30.0), 0

    # The bootstep.

    def start(self) -> None:
        self._transport, self._thread = self._consumer.connection.transport, threading.get_ident()
        self._transport.intake = self
        adoption.apply_schedules(self._celery, everything=self._launch is not None)

    def attach(self, hub: Any) -> None:
        self._hub, self._timer = hub, hub.call_repeatedly(LOOK_SECONDS, self._tick)
        for each in (self._woken, *self._bridges):
            hub.add_reader(each, self._read, each)
        hub.call_soon(self._tick)

    def stop(self) -> None:
        """Stops taking runs. Tasks that are already in the pool continue without a time limit."""
        if self._timer is not None:
            self._timer.cancel()
        self._retire()
        self.consumers.clear()
        self._transport, self._check_at = None, 0.0

    def drain(self) -> None:
        """Makes the bridges stop within ROTA_DRAIN_TIMEOUT, the time that their own handlers get to finish."""
        for bridge in list(self._bridges.values()):
            bridge.send("drain")

    def abandon(self) -> None:
        for taken in list(self._given.values()):
            taken.abandon("its worker was stopped")

    def close(self) -> None:
        """Abandons the remaining tasks, and waits until the bridges have stored the last outcomes."""
        self.stop()
        self.abandon()
        self._hub, deadline = None, time.monotonic() + self._settings.drain_timeout + EXIT_SECONDS
        for each in self._bridges:
            with suppress(OSError):
                each.shutdown(socket.SHUT_WR)
        while self._bridges and time.monotonic() < deadline:
            self.wait(LOOK_SECONDS)

    def wait(self, seconds: float) -> None:
        """Polls the bridges once, for a worker that has no event loop."""
        self._tick()
        for each in select.select([self._woken, *self._bridges], [], [], seconds)[0]:
            self._read(each)

    # Bridges.

    def _tick(self) -> None:
        if self._transport is None:
            return
        if self._transport.look() and self._serves is not None:
            self._check_at = 0.0  # a remote control command may have changed a queue, a rate or the pool
        now, settings = time.monotonic(), self._settings
        for taken in [each for each in self._buffered if each.since < now - HOLD_SECONDS]:
            self._buffered.remove(taken)
            self._give_back(taken)
        for taken in list(self._given.values()):
            if taken.bridge.died and taken.bridge.died + settings.lease - 2 * settings.beat < now:
                taken.abandon("the process that renewed its lease has died")
        if now >= self._check_at:
            self._check_at = now + 1
            self._follow_changes()

    def _follow_changes(self) -> None:
        self._room = self._consumer.controller.max_concurrency or self._pool.num_processes
        queues = {*self.consumers, *(self._launch.queues if self._launch else ())}
        rates = [(name, self._celery.tasks[name].rate_limit) for name in self._consumer.strategies]
        if (queues, self._room, rates) != self._serves:
            self._retire()
            self._serves = queues, self._room, rates
            if queues and self._room:
                self._start_bridge(queues)

    def _start_bridge(self, queues: Collection[str]) -> None:
        adoption.add_tasks(self._app, self._celery, report_to=self.consumers)
        weights, launch = parse_queues(self._settings.queues), self._launch
        words = tuple(f"{queue}:{weights[queue]}" if weights.get(queue) else queue for queue in queues)
        settings = replace(self._settings, queues=words, concurrency=min(self._room, 10_000))
        # The solo pool cannot give back a waiting task while it runs another.
        solo = self._pool.__module__.endswith(".solo")
        more = (launch.loads, launch.prepare, launch.main) if launch else ()
        for old in self._bridges.values():
            old.send("replaced")
        bridge = host.BridgeProcess(Spec(settings, self._app.name, host.describe(self._app), not solo, *more))
        self._bridges[bridge.socket] = bridge
        self._bridges_started += 1
        if self._hub is not None:
            self._hub.add_reader(bridge.socket, self._read, bridge.socket)

    def _retire(self) -> None:
        self._serves = None
        while self._buffered:
            self._give_back(self._buffered.pop())
        for taken in [each for each in list(self._given.values()) if each.pool is None]:
            self._give_back(taken)
        for bridge in [each for each in self._bridges.values() if not each.retired]:
            bridge.retired = True
            bridge.send("retire", [each.number for each in list(self._given.values()) if each.bridge is bridge])

    def _read(self, ready: socket.socket) -> None:
        if ready is self._woken:
            ready.recv(4096)
        elif (received := (bridge := self._bridges[ready]).receive()) is None:
            self._clean_up(bridge)
        else:
            for kind, *values in received:
                getattr(self, f"_on_{kind}")(bridge, *values)
        self._deliver()

    def _clean_up(self, bridge: host.BridgeProcess) -> None:
        """Cleans up after a bridge whose process has ended.

        Unless the bridge was retired, a new one starts after a pause.
        """
        if self._hub is not None:
            self._hub.remove(bridge.socket)
        del self._bridges[bridge.socket]
        bridge.socket.close()
        with suppress(TimeoutExpired):
            bridge.process.wait(1)
        if bridge.process.returncode:
            bridge.store_ends()
        if not bridge.retired:
            self._retire()
            self._check_at = time.monotonic() + self._backoff.pause()
            if bridge.process.returncode:
                log.warning("this worker's Rota subprocess ended with exit code %s", bridge.process.returncode)

    def _on_run(self, bridge: host.BridgeProcess, number: int, order: Order) -> None:
        if not bridge.retired:
            self._backoff.reset()
            ticket = Ticket(order, self._celery, self._settings.attempt_log)
            taken = Taken(bridge, number, f"rota:{next(_numbers)}", ticket, self._ended)
            self._prepare(taken)  # build the message now, so that no pool process has to wait for it later
            self._buffered.appendleft(taken) if order.run.paced else self._buffered.append(taken)

    def _on_cancel(self, bridge: host.BridgeProcess, number: int) -> None:
        if self._transport is not None:
            # Read Celery's commands first: a revoke may name the signal to send.
            self._transport.look(after=time.monotonic())
        if taken := self._find(bridge, number):
            taken.cancel() if taken.pool else self._give_back(taken)

    def _on_kill(self, bridge: host.BridgeProcess, number: int) -> None:
        if taken := self._find(bridge, number):
            taken.abandon("its worker has lost its lease") if taken.pool else self._give_back(taken)

    def _on_log(self, _: object, name: str, level: int, text: str) -> None:
        logging.getLogger(name).log(level, "%s", text)

    def _on_recycle(self, _: object) -> None:
        self._serves = None

    def _on_failed(self, _: object, error: Exception) -> None:
        """Handles the failure of a bridge.

        The worker stops, unless a server is unreachable. In that case it keeps trying, as Celery does, except that
        `rota worker` stops if its very first bridge fails.
        """
        if self._launch is None or (isinstance(error, Unreachable) and self._bridges_started > 1):
            log.error("Rota cannot serve this worker: %s", error)
            if isinstance(error, Unreachable):
                return
        else:
            self._launch.error = error
        state.should_stop = 1

    def _on_leave(self, _: object, value: Any) -> None:
        assert self._launch is not None
        self._launch.value, state.should_stop = value, 0

    def _find(self, bridge: host.BridgeProcess, number: int) -> Taken | None:
        everyone = (*self._buffered, *self._given.copy().values())
        return next((each for each in everyone if each.bridge is bridge and each.number == number), None)

    # Tasks.

    def _deliver(self) -> None:
        while self._buffered and len(self._given) < self._room:
            if (taken := self._buffered.popleft()).over:
                continue
            self._given[taken.tag] = taken
            if taken.message is None:  # a handler that reports to Celery, and not a Celery task
                if not self._pool.num_processes:  # Celery's autoscaler does not count it
                    self._pool.grow()
                taken.enter(self._pool, self._apply)
                continue
            if taken.message.headers["stamped_headers"]:  # a command to revoke by these headers may be unread
                self._transport.look(after=taken.since)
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
        return next(iter(self.consumers.values()), None) if self._launch and queue in self._launch.queues else None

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
            taken.end(ends.discarded(taken.ticket.attempt))
        else:
            taken.end(host.end_of(taken.ticket.attempt, None, NoRetry("Celery's worker has rejected it: see its log")))

    def _give_back(self, taken: Taken) -> None:
        note = entry(taken.ticket.order.run.attempt, "WorkerBusy", "its worker had no room for it")
        taken.end(taken.ticket.attempt.end("release", error=note))

    def _ended(self, taken: Taken) -> None:
        self._given.pop(taken.tag, None)
        if self._hub is not None and threading.get_ident() == self._thread:
            self._hub.call_soon(self._deliver)
        else:
            with suppress(OSError):  # the buffer is full, so the main thread will wake anyway
                self._waker.send(b"!")
