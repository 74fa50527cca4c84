"""The bootstep with which Celery's worker gets Rota's runs. This code runs in the worker's main process.

It starts a Rota worker in a child process, which begins runs and stores their outcomes (`Bridge` in
`rota.workers.hosted`). It passes each run to `feeder.py`. A bridge serves a fixed set of queues and tasks. If the set
changes, the bootstep starts a new bridge. The old one finishes its runs, but takes no more.
"""

import logging
import os
import select
import socket
import threading
import time
from collections.abc import Callable, Collection
from contextlib import suppress
from dataclasses import dataclass, replace
from subprocess import TimeoutExpired
from typing import Any

from celery import bootsteps
from celery.worker import state
from celery.worker.consumer import Consumer, Gossip, Mingle
from rota.contrib.celery import adoption, control
from rota.contrib.celery.feeder import Feeder
from rota.contrib.celery.transport import LOOK_SECONDS
from rota.sched.base.errors import Unreachable
from rota.sched.base.weights import parse_queues
from rota.sched.node.lifecycle import EXIT_SECONDS, Backoff
from rota.sched.node.settings import Settings
from rota.workers.hosted import host, pool_logs
from rota.workers.hosted.messages import Order, Spec

log = logging.getLogger("rota.celery")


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


control.install()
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
        self._native = self._launch.queues if self._launch else ()
        self.feeder = Feeder(consumer, self._settings.attempt_log, self._native, self._freed)
        self._bridges: dict[socket.socket, host.BridgeProcess] = {}
        self._woken, self._waker = socket.socketpair()
        self._waker.setblocking(False)
        self._hub: Any = None
        self._timer: Any = None
        self._serves: object = None
        """The queues, pool size and rate limits that the current bridge was started with.

        None if a new bridge is needed.
        """
        self._bridges_started = 0
        self._check_at, self._backoff, self._thread = 0.0, Backoff(1.0, 30.0), 0
        self._reader: threading.Thread | None = None
        """Reads from the bridges while Celery's loop does not run, as during a warm shutdown."""

    # The bootstep.

    def start(self) -> None:
        self._end_reader()
        self.feeder.transport, self._thread = self._consumer.connection.transport, threading.get_ident()
        self.feeder.transport.intake = self
        # When its consumer closes, Celery flushes the pool: it forgets each task that no process has acknowledged yet,
        # and expects a redelivery. But a process may already have the task, so Rota needs its outcome.
        self._pool.flush = None
        adoption.apply_schedules(self._celery)

    def attach(self, hub: Any) -> None:
        self._hub, self._timer = hub, hub.call_repeatedly(LOOK_SECONDS, self._tick)
        for each in (self._woken, *self._bridges):
            hub.add_reader(each, self._read, each)
        hub.call_soon(self._tick)

    def stop(self) -> None:
        """Stops taking runs. Tasks that are already in the pool continue without a time limit, but a bridge can still kill them."""
        self._stop_taking()
        self._reader = threading.Thread(target=self._read_alone, name="rota", daemon=True)
        self._reader.start()

    def _read_alone(self) -> None:
        while self._reader is not None:
            self.wait(LOOK_SECONDS)

    def _end_reader(self) -> None:
        reader, self._reader = self._reader, None
        if reader is not None:
            self._wake()
            reader.join()

    def _stop_taking(self) -> None:
        self._end_reader()
        if self._timer is not None:
            self._timer.cancel()
        self._retire()
        self.feeder.consumers.clear()
        self.feeder.transport, self._check_at = None, 0.0

    def drain(self) -> None:
        """Makes the bridges stop within ROTA_DRAIN_TIMEOUT, the time that their own handlers get to finish."""
        for bridge in list(self._bridges.values()):
            bridge.send("drain")

    def close(self) -> None:
        """Abandons the remaining tasks, and waits until the bridges have stored the last outcomes."""
        self._stop_taking()
        self.feeder.abandon()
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
        if self.feeder.transport is None:
            return
        if self.feeder.transport.look() and self._serves is not None:
            self._check_at = 0.0  # a remote control command may have changed a queue, a rate or the pool
        self.feeder.give_up_late(self._settings.lease - 2 * self._settings.beat)
        if (now := time.monotonic()) >= self._check_at:
            self._check_at = now + 1
            self._follow_changes()

    def _follow_changes(self) -> None:
        # Before Celery 5.7, the `num_processes` of a gevent pool counts its busy greenlets.
        size = self._pool.limit if self._pool.is_green else self._pool.num_processes
        room = self.feeder.room = self._consumer.controller.max_concurrency or size
        queues = {*self.feeder.consumers, *self._native}
        rates = [(name, self._celery.tasks[name].rate_limit) for name in self._consumer.strategies]
        if (queues, room, rates) != self._serves:
            self._retire()
            self._serves = queues, room, rates
            if queues and room:
                self._start_bridge(queues)
            else:
                log.warning(
                    "this worker takes no tasks, because %s", "its pool is empty" if queues else "it has no queue"
                )

    def _start_bridge(self, queues: Collection[str]) -> None:
        adoption.add_tasks(self._app, self._celery, report_to=self.feeder.consumers)
        weights, launch = parse_queues(self._settings.queues), self._launch
        words = tuple(f"{queue}:{weights[queue]}" if weights.get(queue) else queue for queue in queues)
        settings = replace(self._settings, queues=words, concurrency=min(self.feeder.room, 10_000))
        ahead = self.feeder.room > 1  # a task that is given back would lose its place in the queue
        more = (launch.loads, launch.prepare, launch.main) if launch else ()
        for old in self._bridges.values():
            old.send("replaced")
        bridge = host.BridgeProcess(Spec(settings, self._app.name, host.describe(self._app), ahead, *more))
        self._bridges[bridge.socket] = bridge
        self._bridges_started += 1
        if self._hub is not None:
            self._hub.add_reader(bridge.socket, self._read, bridge.socket)

    def _retire(self) -> None:
        self._serves = None
        started = self.feeder.give_back_waiting()
        for bridge in [each for each in self._bridges.values() if not each.retired]:
            bridge.retired = True
            bridge.send("retire", [each.number for each in started if each.bridge is bridge])

    def _read(self, ready: socket.socket) -> None:
        if ready is self._woken:
            ready.recv(4096)
        elif (received := (bridge := self._bridges[ready]).receive()) is None:
            self._clean_up(bridge)
        else:
            for kind, *values in received:
                getattr(self, f"_on_{kind}")(bridge, *values)
        self.feeder.deliver()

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
        self._backoff.reset()
        self.feeder.take(bridge, number, order)

    def _on_cancel(self, bridge: host.BridgeProcess, number: int) -> None:
        self.feeder.cancel(bridge, number)

    def _on_kill(self, bridge: host.BridgeProcess, number: int) -> None:
        self.feeder.kill(bridge, number)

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

    def _freed(self) -> None:
        if self._hub is not None and threading.get_ident() == self._thread:
            self._hub.call_soon(self.feeder.deliver)
        else:
            self._wake()

    def _wake(self) -> None:
        with suppress(OSError):  # the buffer is full, so the reader will wake anyway
            self._waker.send(b"!")
