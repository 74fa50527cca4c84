"""The code that runs in the process of isolated handlers. It loads the app once, and then runs one attempt after the other.

The process receives its orders from the worker over a socket, as pickles. It answers in JSON, with the length before each
message. It leads a separate session, so the worker can kill it together with all its child processes, and Ctrl-C in a terminal
reaches only the worker.
"""

import asyncio
import faulthandler
import json
import os
import pickle
import signal
import struct
import threading
import time
from collections.abc import Callable, Coroutine
from contextlib import AsyncExitStack
from contextvars import copy_context
from dataclasses import fields, replace
from functools import partial
from multiprocessing.connection import Connection, wait
from typing import Any
lazy import socket

from rota.sched import watchdog
from rota.sched.apps.load_app import load_app
from rota.sched.apps.several_apps import picker
from rota.sched.base.random_generator import CHANCE
from rota.sched.client import default
from rota.sched.handlers.hooks import enter
from rota.sched.node.lifecycle import STOP_SIGNALS, enable_own_loggers
from rota.sched.store import open_store
from rota.sched.store.transaction import run_now
from rota.workers.attempts.attempt import Attempt
from rota.workers.attempts.judge_attempt import judge
from rota.workers.attempts.parts import WriteState
from rota.workers.commits.connection_pools import IDLE_SECONDS, Pools
from rota.workers.commits.group_commit import end_alone
from rota.workers.commits.wait_for_leftovers import outlast
from rota.workers.concurrency import event_loop, sentry_scopes
from rota.workers.concurrency.forks import close_in_forks, separate_forks
from rota.workers.concurrency.left_work import left_by, watch_generators, watch_pools
from rota.workers.concurrency.run_threads import Threads
from rota.workers.execution import log_capture
from rota.workers.execution.call_handler import StartVariables
from rota.workers.execution.context import RunContext
from rota.workers.execution.crash_log import ASK, CrashLog
from rota.workers.execution.failure_log import frames_of, release
from rota.workers.execution.printed_lines import Streams
from rota.workers.processes.process_metrics import ProcessMetrics, of_app
from rota.workers.processes.recycling import resident_memory
from rota.workers.processes.worker_processes import begin_as_child
lazy from rota.sched.apps.app import App
lazy from rota.sched.model.attempts import End
lazy from rota.sched.node.settings import Settings

LENGTH = struct.Struct(">I")
"""The length of a JSON message in bytes, which precedes the message."""
REPORTED = ("commit", "lingered", "superseded", "progress", "renewed")
"""The fields that the worker gets as soon as they change, because the process may die at any time.

`commit` is a field of the attempt's `writes`. The worker does not get that of a step.
"""


def order(attempt: Attempt) -> bytes:
    """Serializes an attempt for the process of its handler, which looks up `handler` and creates `writes` itself.

    The broker's message and the context variables stay in the worker.
    """
    values = {f.name: getattr(attempt, f.name) for f in fields(attempt) if f.name not in {"handler", "writes"}}
    values["execution"] = replace(attempt.execution, variables=None)
    values["delivered"] = replace(attempt.delivered, delivery=None)
    return pickle.dumps((attempt.handler.name, values))


def live(
    settings: Settings,
    connection: socket.socket,
    prepare: Callable[[], None] | None,
    metrics: Connection | None,
    output: tuple[Connection, socket.socket],
) -> None:
    """The main function of the process. It calls `prepare` first, which sets up logging like in the worker.

    metrics: the pipe for the app's metrics. None if the worker serves no metrics.
    output: the shared file from which the worker reads this process's log and stack even after a crash (`CrashLog`),
        and the socket for the pipes of stdout and stderr.
    """
    os.setsid()
    begin_as_child()
    for number in STOP_SIGNALS:
        # Programs that a handler starts would inherit SIG_IGN, and then terminate() could not end them.
        signal.signal(number, _leave_to_worker)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, STOP_SIGNALS)  # the worker has blocked them for the start
    separate_forks()
    close_in_forks(connection)
    with output[0] as file:
        crash_log = CrashLog(settings.attempt_log, descriptor=os.dup(file.fileno()))
    streams = Streams(output[1], settings.attempt_log)
    faulthandler.enable()
    if prepare is not None:
        prepare()
    _Child(settings, connection, crash_log, streams).run(metrics)


def _leave_to_worker(*_: object) -> None:
    """Ignores a signal. A service manager may signal all processes, but only the worker reacts with a drain."""


class _Reporting:
    """Reports changes of the fields in REPORTED to the worker."""

    report: Callable[[str, Any], None] | None = None

    def __setattr__(self, name: str, value: Any) -> None:
        super().__setattr__(name, value)
        if name in REPORTED and self.report is not None:
            self.report(name, value)


class _ReportingWrites(_Reporting, WriteState): ...


class _ReportingAttempt(_Reporting, Attempt):
    writes: _ReportingWrites


def apply_report(attempt: Attempt, name: str, value: Any) -> None:
    """Sets a field in the worker's copy of an attempt, as the handler's process has reported it."""
    setattr(attempt.writes if name == "commit" else attempt, name, value)


class _Child:
    def __init__(self, settings: Settings, connection: socket.socket, crash_log: CrashLog, streams: Streams) -> None:
        self._settings, self._crash_log, self._streams = settings, crash_log, streams
        self._awaited: Coroutine[Any, Any, Any] | None = None
        self._attempt: Attempt | None = None
        self._connection = connection
        self._orders = connection.makefile("rb")
        self._sending = threading.Lock()
        self._store = open_store(settings.store)
        default.use_store(settings.store)
        self._pools = Pools(self._store, 1)
        self._pools.stopping = lambda: bool(wait([connection], 0))  # the worker has closed its side (`Isolated.stop`)
        self._metrics = ProcessMetrics(of_app)
        self._loop = event_loop.runner()
        """Runs async handlers and the hooks of the worker."""

    def run(self, metrics: Connection | None) -> None:
        """Runs attempts until the worker closes the connection."""
        stack = AsyncExitStack()
        stack.callback(self._metrics.report)
        stack.push_async_callback(self._pools.close)
        with self._loop:
            self._loop.get_loop().set_default_executor(Threads())
            try:
                app = load_app(self._settings.app)
                variables = copy_context()
                event_loop.run_in(self._loop, enter(stack, app.worker_hooks), variables)
            except BaseException as error:  # noqa: BLE001 - a module and a hook may raise anything
                self._send({"failed": f"{type(error).__name__}: {error}"})
                return
            enable_own_loggers()
            watch_pools()
            watchdog.pass_on_problems(lambda code, cause: self._send({"problem": [code, cause]}))
            if metrics is not None:
                self._metrics.report_to(metrics)
            signal.signal(ASK, self._write_awaited)
            self._crash_log.write_stacks()
            log_capture.keep(self._settings.attempt_log, printed=False)
            self._send({"ready": True})
            self._serve(app, StartVariables(variables, lambda _, coroutine: self._await(coroutine)))
            event_loop.run_in(self._loop, stack.aclose(), variables)

    def _serve(self, app: App, start_variables: StartVariables) -> None:
        while True:
            if not wait([self._connection], IDLE_SECONDS):
                event_loop.run_in(self._loop, self._pools.close())
            try:
                name, fields = pickle.load(self._orders)  # noqa: S301 - written by `order`, in the worker
            except EOFError:
                return
            if name in app.handlers:
                self._send({"begun": True})
                handler = picker(app)(app.handlers[name], fields["delivered"].queue)
                attempt = _ReportingAttempt(handler=handler, writes=_ReportingWrites(), **fields)
                end, facts = self._execute(attempt, start_variables)
                memory = resident_memory() if self._settings.max_memory else 0
                self._send({"end": end[2:], "sentry": facts, "memory": memory})
                self._metrics.report_if_cheap()  # the next attempt may get this process killed
            else:
                self._send({"failed": f"{self._settings.app} no longer has a handler {name!r}: restart the worker"})

    def _execute(self, attempt: _ReportingAttempt, start_variables: StartVariables) -> tuple[End, object]:
        """Runs an attempt. Returns its outcome, and Sentry's context of the run if the run is dead.

        This process decides whether an error leads to a retry, because many exceptions cannot be pickled for the
        worker.
        """
        attempt.report = attempt.writes.report = lambda name, value: self._send({"set": [name, value]})
        attempt.execution.variables, attempt.execution.log = start_variables.copy(), self._crash_log.buffer()
        self._streams.begin()
        try:
            value, error = attempt.execution.variables.run(self._call, attempt), None
        except BaseException as raised:  # noqa: BLE001 - as any handler's
            value, error = None, raised
        self._streams.end(attempt.execution.log)
        error = attempt.handler_ended(error)
        jitter = CHANCE.random()
        end = judge(attempt, value, error, jitter, time.monotonic() - attempt.began)
        wait_for_rest = partial(self._outlast, attempt, end)
        if attempt.handler.is_async:  # what it has left needs the loop
            event_loop.run_in(self._loop, asyncio.to_thread(wait_for_rest))
        else:
            wait_for_rest()
        if attempt.output.stream:
            attempt.output.stream.close(end).result()
        end = end_alone(self._pools, attempt, end, jitter)
        attempt.report = attempt.writes.report = None  # a thread that the handler left behind may still use the context
        release(error)
        facts = attempt.execution.variables.copy().run(sentry_scopes.exported) if end.dies else None
        attempt.output.result = attempt.execution.variables = None
        return end, facts

    def _outlast(self, attempt: Attempt, end: End) -> None:
        if left_by(attempt):
            self._send({"handler ended": True})
            failed = attempt.execution.phase != "returned"
            run_now(outlast(attempt, self._pools, failed=failed, error=attempt.logged(end).error))

    def _call(self, attempt: Attempt) -> Any:
        self._attempt = attempt
        try:
            # It has no lease: a worker that is declared dead kills this process.
            value = RunContext(attempt, self._pools).invoke()
            return self._await(value) if attempt.in_loop else value
        finally:
            self._attempt = None

    def _await(self, coroutine: Coroutine[Any, Any, Any]) -> Any:
        self._awaited = coroutine
        self._loop.get_loop().call_soon(watch_generators)  # each run of the loop sets asyncio's hooks again
        return event_loop.run_in(self._loop, coroutine)

    def _write_awaited(self, *_: object) -> None:
        """Writes the stack of the handler's coroutine if it is suspended. `faulthandler` sees only the stacks of threads."""
        if getattr(self._awaited, "cr_suspended", False):
            self._crash_log.write(frames_of(self._awaited, self._attempt))

    def _send(self, message: dict[str, Any]) -> None:
        body = json.dumps(message).encode()
        with self._sending:
            self._connection.sendall(LENGTH.pack(len(body)) + body)
