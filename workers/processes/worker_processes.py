"""Runs worker processes under one parent. Each has its own id and lease in the store, and none outlives the parent.

The parent serves the metrics and the health of all of them. It restarts a process that has ended or hangs at its start,
and recycles one that has reached `--max-runs` or `--max-memory`. The outgoing process keeps working until its successor
consumes the queues. Then it takes no more runs, and has unlimited time to finish its current ones (`retire`).
"""

import asyncio
import logging
import math
import multiprocessing as mp
import os
import signal
import sys
import threading
import time
from collections.abc import Callable, Mapping
from contextlib import nullcontext, suppress
from dataclasses import dataclass, field, replace
from functools import partial
lazy from multiprocessing.connection import Connection

from rota.sched.base.durations import rough_text
from rota.sched.base.errors import RotaError
from rota.sched.node import health_server
from rota.sched.node.lifecycle import EXIT_SECONDS, STOP_SIGNALS, Backoff, die_with_parent
from rota.workers.processes.locks import Locks
from rota.workers.processes.process_metrics import ProcessMetrics
lazy from rota.sched.node.settings import Settings

log = logging.getLogger("rota.workers.family")  # users configure this name

MOST_RETIRED = 3
"""The most retired processes for each of `--processes`. At this limit, recycling waits until one has ended."""
REPORT_SECONDS = 0.2
"""The time between two reports of a worker process."""
FIRST_START_SECONDS = 600.0
"""The time that a process has for its start while none has started yet. An app may load a large model."""
START_SECONDS = 60.0
"""A later process has this long, or three times as long as the latest start took, if that is more."""
_TEND_SECONDS = 0.1


@dataclass(frozen=True)
class State:
    """The state that a worker process reports."""

    started: bool = False
    """Whether it has joined, and has announced its handlers."""
    serving: bool = False
    """Whether it consumes all its queues."""
    recycle_reason: str | None = None
    """Why a new process should replace it."""
    finished: bool = False
    """Whether it has retired, and its last run has ended."""
    health: Mapping[str, str] = field(default_factory=lambda: {"/ready": "not ready: the worker is starting"})
    """Its problems, by the HTTP path of the health check that reports them: `/live` or `/ready`."""


@dataclass(frozen=True)
class ParentPipe:
    """A worker process's side of the pipes to its parent.

    control: carries states to the parent, and the order to retire from it.
    metrics: the pipe for `ProcessMetrics.report_to`. None if the worker serves no metrics.
    locks: shared with the parent's other processes.
    """

    control: Connection
    metrics: Connection | None
    locks: Locks = field(default_factory=Locks)

    def report(self, state: Callable[[], State], retire: Callable[[], object]) -> None:
        """Starts a thread that reports the state, also while the event loop is blocked. It calls `retire` on the parent's order."""

        def run() -> None:
            with suppress(EOFError, OSError, RuntimeError):  # the parent has ended, or the event loop has closed
                while True:
                    self.control.send(state())
                    if self.control.poll(REPORT_SECONDS):
                        self.control.recv_bytes()
                        retire()

        threading.Thread(target=run, name="state", daemon=True).start()


class _Process:
    """A worker process, as its parent sees it."""

    def __init__(
        self,
        settings: Settings,
        child: Callable[[Settings, ParentPipe], int],
        refuse: Connection,
        metrics: ProcessMetrics | None,
        locks: Locks,
    ) -> None:
        self._control, there = mp.Pipe()
        with there, metrics.add_child() if metrics else nullcontext() as reports:
            args = replace(settings, processes=1), child, list(sys.path), refuse, ParentPipe(there, reports, locks)
            self._process = mp.get_context("spawn").Process(target=_live, args=args)
            self._process.start()
        self.pid = self._process.pid
        self.began = time.monotonic()
        self.exitcode: int | None = None
        self.state = State()
        self._heard: float | None = None
        self._drain_timeout = settings.drain_timeout
        self._deadline = math.inf

    def poll(self) -> None:
        """Updates `exitcode` and `state`. Kills a retired process that outlives its last run by the drain timeout."""
        self.exitcode = self._process.exitcode
        with suppress(EOFError, OSError):
            while self._control.poll():
                self.state, self._heard = self._control.recv(), time.monotonic()
        if self.state.finished and self.exitcode is None:
            self._deadline = min(self._deadline, time.monotonic() + self._drain_timeout)
            if self._deadline < time.monotonic():
                log.warning("killing retired worker process %s: a thread or hook keeps it from exiting", self.pid)
                self._process.kill()

    def problems(self) -> Mapping[str, str]:
        """Returns the problems of the process, by the HTTP path of the health check that reports them."""
        silent = 0.0 if self._heard is None else time.monotonic() - self._heard
        if silent < health_server.BLOCKED_SECONDS:
            return self.state.health
        return dict.fromkeys(
            ("/live", "/ready"), f"process {self.pid} has not answered for {rough_text(silent)}: restart it"
        )

    def retire(self) -> None:
        """Orders the process to take no more runs, and to end after the last one."""
        with suppress(OSError):  # it has just ended
            self._control.send_bytes(b"retire")

    def terminate(self) -> None:
        self._process.terminate()

    def kill(self, *, wait: bool = True) -> None:
        """Kills the process if it still lives."""
        self._process.kill()
        if wait:
            self._process.join()
            self.poll()


class _Starts:
    """Kills processes that hang before they have joined. Each kill doubles the limit, so a start that is only slow succeeds in the end."""

    def __init__(self) -> None:
        self._limit = FIRST_START_SECONDS
        self._deadlines: dict[_Process, float] = {}

    def watch(self, process: _Process) -> _Process:
        self._deadlines[process] = process.began + self._limit
        return process

    def tend(self) -> None:
        now = time.monotonic()
        for process, deadline in [*self._deadlines.items()]:
            age = now - process.began
            if process.state.started:
                self._limit = max(START_SECONDS, 3 * age)
            elif process.exitcode is None:
                if now < deadline:
                    continue
                log.error(
                    "killing worker process %s, which has not started within %s: it waits for the import of the app, "
                    "an around_worker hook, the store or the broker",
                    process.pid,
                    rough_text(age),
                )
                self._limit = max(self._limit, 2 * age)
                process.kill(wait=False)
            del self._deadlines[process]


class _Supervised:
    """One of the `--processes` positions. It restarts its process, after a pause that grows while processes end early.

    healthy: a process that has lived for this many seconds did not end early.
    """

    def __init__(self, spawn: Callable[[], _Process], healthy: float) -> None:
        self._spawn = spawn
        self._healthy = healthy
        self._backoff = Backoff(0.5, 30.0)
        self.process = spawn()
        self.due: float | None = None
        """The time at which the next process starts. None while the process lives."""
        self.successor: _Process | None = None
        """The process that is starting in order to replace `process`."""
        self._successor_due = 0.0
        self._crowded = False
        """Whether the parent has logged that recycling has to wait, because there are too many retired processes."""
        self.retired: list[_Process] = []

    def living(self) -> list[_Process]:
        """Returns the processes that were alive at their last `poll`."""
        return [each for each in (self.process, self.successor, *self.retired) if each and each.exitcode is None]

    def tend(self) -> None:
        """Notices the ends of processes, and starts the next one when it is due."""
        for each in self.living():
            each.poll()
        for each in self.retired:
            if each.exitcode:
                log.error("retired worker process %s ended with exit code %s", each.pid, each.exitcode)
        self.retired = [each for each in self.retired if each.exitcode is None]
        if self.process.exitcode is not None:
            self._replace_ended()
        elif self.successor is not None:
            self._hand_over(self.successor)
        elif self.process.state.recycle_reason and self._successor_due <= time.monotonic():
            self._start_successor()

    def _replace_ended(self) -> None:
        now, process = time.monotonic(), self.process
        if self.due is None:
            log.error("worker process %s ended with exit code %s; starting another", process.pid, process.exitcode)
            if now - process.began >= self._healthy:
                self._backoff.reset()
            if self.successor is None:
                self.due = now + self._backoff.pause()
            else:
                self.process, self.successor = self.successor, None
        elif self.due <= now:
            self.process, self.due = self._spawn(), None

    def _start_successor(self) -> None:
        pid, why, crowded = self.process.pid, self.process.state.recycle_reason, len(self.retired) >= MOST_RETIRED
        if not crowded:
            log.info("replacing worker process %s: it %s", pid, why)
            try:
                self.successor = self._spawn()
            except OSError as error:  # for example, the machine is out of memory
                self._try_later(f"cannot start: {error}")
        elif not self._crowded:
            log.warning(
                "worker process %s %s, but it continues until one of %s retired processes has finished its runs; "
                "raise the limit, or give long runs their own queue and worker",
                pid,
                why,
                len(self.retired),
            )
        self._crowded = crowded

    def _hand_over(self, successor: _Process) -> None:
        if successor.exitcode is not None:
            self._try_later(f"ended with exit code {successor.exitcode}")
        elif successor.state.serving:
            self.process.retire()
            self.retired.append(self.process)
            self.process, self.successor = successor, None
            self._backoff.reset()

    def _try_later(self, why: str) -> None:
        log.error("worker process %s continues, because its successor %s", self.process.pid, why)
        self.successor, self._successor_due = None, time.monotonic() + self._backoff.pause()


def run_children(settings: Settings, child: Callable[[Settings, ParentPipe], int]) -> int:
    """Runs `settings.processes` workers, and restarts or recycles them as needed. Returns the exit code.

    child: the function that each process calls. It has to be picklable.

    The exit code is 0 after all workers have drained. If one of the first workers cannot start, for example because the store is
    not migrated, all workers end, and its exit code is returned.
    """
    # A signal handler can interrupt any line, even while that line holds a lock. So the handler must not take a lock,
    # which `Event.set` would do.
    signals: list[int] = []
    for number in STOP_SIGNALS:
        signal.signal(number, lambda received, _: signals.append(received))
    return WorkerProcesses(settings, child, ports=settings.processes).supervise(lambda: bool(signals))


class WorkerProcesses:
    """The parent's side of `run_children`. `rota run` uses it like a `Worker`.

    ports: the number of ports to open. Probes and Prometheus may expect one for each process of `rota worker`. Only the first
        has metrics, so that a sum over all ports counts nothing twice.
    """

    def __init__(self, settings: Settings, child: Callable[[Settings, ParentPipe], int], ports: int = 1) -> None:
        self._settings, self._child = settings, child
        self._supervised: list[_Supervised] = []
        self._refusal: RotaError | None = None
        self.code = 0
        """The exit code."""
        self.metrics: ProcessMetrics | None = None
        if settings.metrics:
            metrics = self.metrics = ProcessMetrics(patience=3.0)  # longer than a worker waits for its own children
            for number in range(ports):
                health_server.open_port(
                    settings.metrics,
                    None if number else metrics,
                    lambda: metrics.health() | _problems(self._supervised),
                )

    @property
    def started(self) -> bool:
        """Whether a process has joined, and has announced its handlers."""
        return any(one.process.state.started for one in self._supervised)

    async def run(self, stop: asyncio.Event) -> None:
        """Runs the processes until `stop` is set. Raises the error with which one of the first has ended."""
        self.code = await asyncio.to_thread(self.supervise, stop.is_set)
        if self._refusal is not None:
            raise self._refusal

    def supervise(self, stopping: Callable[[], bool]) -> int:
        """Runs the processes until `stopping` returns True, and drains them. Returns the exit code."""
        settings, supervised = self._settings, self._supervised
        refusals, refuse = mp.Pipe(duplex=False)  # an exit code would not do: a handler can exit with any
        spawn = partial(_Process, settings, self._child, refuse, self.metrics, Locks.for_children())
        starts = _Starts()
        supervised.extend(_Supervised(lambda: starts.watch(spawn()), settings.lease) for _ in range(settings.processes))
        first = {one.process.pid for one in supervised}
        while not (self._refusal or stopping()):
            if refusals.poll(_TEND_SECONDS):
                pid, error = refusals.recv()
                self._refusal = error if pid in first else None
            elif not stopping():
                for one in supervised:
                    one.tend()
                starts.tend()
        children = [each for one in supervised for each in one.living()]
        _drain(children, settings.drain_timeout + EXIT_SECONDS + 0.5)  # by then, each has closed its connections
        # Two kinds of exit are no failure. SIGTERM kills a worker only before it has joined or after it has left, when
        # it has no runs. And Ctrl-C can end a successor with any exit code while it starts.
        starting = [one.successor for one in supervised]
        codes = [each.exitcode or 0 for each in children if each not in starting and each.exitcode != -signal.SIGTERM]
        return self._refusal.exit_code if self._refusal else max(map(abs, codes), default=0)


def _problems(supervised: list[_Supervised]) -> dict[str, str]:
    """Combines the health of the processes. The worker is live only if all are, and ready if any process that takes runs is."""
    found = {}
    for each in [each for one in supervised for each in one.living()]:
        if why := each.problems().get("/live"):
            found["/live"] = why
    unready = [one.process.problems().get("/ready") for one in supervised if one.process.exitcode is None]
    if all(unready):
        found["/ready"] = next(filter(None, unready), "not ready: no worker process is running")
    return found


def _drain(children: list[_Process], seconds: float) -> None:
    """Sends SIGTERM to all processes, and kills those that take longer than `seconds`."""
    for process in children:
        process.terminate()
    deadline = time.monotonic() + max(0.1, seconds)
    while time.monotonic() < deadline and any(process.exitcode is None for process in children):
        time.sleep(0.02)
        for process in children:
            process.poll()
    for process in children:
        if process.exitcode is None:
            log.error("killing worker process %s, which has not ended in time", process.pid)
        process.kill()


def _live(
    settings: Settings,
    child: Callable[[Settings, ParentPipe], int],
    path: list[str],
    refuse: Connection,
    parent: ParentPipe,
) -> None:
    sys.path[:] = path
    begin_as_child()
    try:
        status = child(settings, parent)
    except RotaError as error:
        log.error("this worker cannot start: %s", error)  # noqa: TRY400 - the message contains the remedy
        status = error.exit_code
        refuse.send((os.getpid(), error))
    sys.exit(status)


def begin_as_child() -> None:
    """Makes a process that Rota has started die with its parent. If the process leads a process group, the group dies too."""
    mp.set_start_method(None, force=True)  # it has inherited Rota's "spawn", but the choice is the app's
    if (parent := mp.parent_process()) is not None:
        die_with_parent(parent.sentinel)
