"""Runs isolated handlers (`@app.handler(isolate="process")`) in separate processes, which can be killed.

This is the worker's side, and `isolated_child.py` is the other. A process loads the app once and then runs one attempt
after the other. If an attempt is cancelled or exceeds its timeout, the worker kills the process with all its child
processes, and replaces it. This module runs in the event loop.

Loading an app takes as long as hundreds of short attempts. So an attempt that finds no idle process takes whichever is free first,
a new one or a used one. Only a few processes start at a time, because more would slow each other down. That number doubles while
an attempt keeps waiting: the handlers may be long, or the app's import may wait for something other than a core.

A process that reaches `--max-runs` or `--max-memory` is recycled. It keeps taking attempts until its successor has
loaded the app. After that, it ends as soon as it is idle.

No process is a fork. Apps open connections and start threads on import, and each process needs its own.
"""

import asyncio
import json
import logging
import multiprocessing as mp
import os
import signal
import socket
import time
from collections.abc import Callable
from contextlib import ExitStack, closing, nullcontext, suppress
from dataclasses import dataclass
from multiprocessing import resource_tracker
from multiprocessing.connection import Connection
from typing import Any
lazy from multiprocessing.process import BaseProcess
lazy from traceback import FrameSummary

from rota.sched import watchdog
from rota.sched.base.durations import duration_text
from rota.sched.base.errors import RotaError
from rota.sched.base.stalls import AFTER
from rota.sched.node.lifecycle import STOP_SIGNALS, Backoff, until
from rota.workers.attempts.log_buffer import ReadLog
from rota.workers.attempts.tracebacks import STACK
from rota.workers.concurrency import sentry_scopes
from rota.workers.concurrency.programs import kill_session
from rota.workers.concurrency.time_limit import TimeLimit
from rota.workers.execution.crash_log import ANSWER_SECONDS, CrashLog
from rota.workers.execution.isolated_child import LENGTH, apply_report, live, order
from rota.workers.execution.printed_lines import Pipes, write_all
from rota.workers.processes.recycling import recycle_reason
lazy from rota.sched.model.attempts import End
lazy from rota.sched.node.settings import Settings
lazy from rota.workers.attempts.attempt import Attempt
lazy from rota.workers.processes.process_metrics import ProcessMetrics

log = logging.getLogger("rota.workers.isolated")

PROCESS_NAME = "handler"
IDLE_SECONDS = 60.0
"""The time after which an idle process ends."""
START_SECONDS = 60.0
"""The time limit for a process to load the app."""
DOUBLE_SECONDS = 2.0
"""The number of processes that may start at a time doubles whenever an attempt has waited this much longer."""
CLOSE_SECONDS = 3.0
"""The time that a stopping worker waits for processes that are still loading the app, before it kills them."""
_END_SECONDS = 5.0
"""The time limit for a process to end by itself, and for the kernel to end a killed one."""


class ProcessDied(RotaError):  # noqa: N818 - describes the event
    """The process of a handler died during an attempt. `exitcode` is the same as in multiprocessing, such as -9 for signal 9."""

    def __init__(self, exitcode: int | None) -> None:
        super().__init__(f"the process of the handler {_death(exitcode)}")
        self.exitcode = exitcode


class CannotStart(RotaError):  # noqa: N818 - as above
    """No process could be started for a handler, or it failed to load the app in time."""


@dataclass(eq=False)
class Isolated:
    """A pool of at most `settings.concurrency` processes, plus the successors of outgoing ones.

    prepare: is called first in each process, and has to be picklable.
    metrics: receives the app's metrics from the processes.
    """

    settings: Settings
    prepare: Callable[[], None] | None = None
    metrics: ProcessMetrics | None = None

    def __post_init__(self) -> None:
        self.waiting: set[Attempt] = set()
        """The attempts that wait because all processes are busy."""
        self._room = asyncio.Semaphore(self.settings.concurrency)
        self._idle: list[_Child] = []
        self._waiting: dict[asyncio.Future[_Child | BaseException], float] = {}
        """The attempts that wait for a process, oldest first, each with the monotonic time at which it began to wait."""
        self._starting: list[asyncio.Task[_Child]] = []
        self._outgoing: list[_Child] = []
        """The processes that wait for a successor, oldest first."""
        # The worker and its running handlers need one core, too.
        self._spare_cores = max(1, (os.process_cpu_count() or 1) - 1)
        self._backoff = Backoff(0.5, 30.0)
        self._ending: set[asyncio.Task[int | None]] = set()
        self._busy: set[_Child] = set()

    def stop(self) -> None:
        """Tells the processes that run an attempt to begin no further step, and to end after that attempt."""
        for child in self._busy:
            child.expect_no_more()

    async def run(self, attempt: Attempt) -> End:
        """Runs an attempt in a process and returns its end. The timeout starts when a process is ready.

        Raises TimeoutError, ProcessDied and CannotStart. If this raises or is cancelled while the handler is running, the process
        is already dead at that point, so the handler cannot continue unnoticed. An end that the process has sent before its death
        counts, despite a timeout or a cancel.
        """
        self.waiting.add(attempt)
        try:
            async with self._room:
                self.waiting.remove(attempt)
                while (end := await self._run_in(await self._take(), attempt)) is None:
                    pass
        finally:
            self.waiting.discard(attempt)
        if "failed" in end:
            raise CannotStart(end["failed"])
        sentry_scopes.adopt(end["sentry"])
        return attempt.end(*end["end"])

    async def _run_in(self, child: _Child, attempt: Attempt) -> dict[str, Any] | None:
        """Runs an attempt in the given process and returns its answer. None if the process died before the attempt began."""
        child.runs += 1
        self._recycle_if_due(child)  # the successor can load the app during the last run
        self._busy.add(child)
        try:
            try:
                async with TimeLimit(attempt.timeout) as child.limit:
                    end = await child.run(attempt)
            finally:
                self._busy.discard(child)
        except EOFError:
            exitcode = await self._end(child, 1.0)
            if child.used and not child.begun:
                return None
            raise child.with_stack(ProcessDied(exitcode)) from None
        except BaseException as error:
            try:
                if isinstance(error, TimeoutError):
                    await child.ask_for_stack()
            finally:
                await self._end(child)
            if child.answer is not None:  # it was on its way
                return child.answer
            if isinstance(error, TimeoutError):
                raise child.with_stack(TimeoutError(f"{attempt.timed_out()}: its process was killed")) from None
            raise
        child.release(failed="end" in end and attempt.end(*end["end"]).error is not None)
        child.used = True
        self._offer(child)
        self._recycle_if_due(child, end.get("memory", 0))
        return end

    def _recycle_if_due(self, child: _Child, memory: int = 0) -> None:
        if not (child.replaced or child in self._outgoing) and (
            why := recycle_reason(self.settings, child.runs, memory)
        ):
            log.info("replacing %s: it %s", child, why)
            self._outgoing.append(child)
            self._grow()

    async def close(self) -> None:
        """Ends all processes. Call this only when no attempt is running."""
        self._outgoing.clear()
        if self._starting:  # a process that has loaded the app can end by itself, and so run the end of the app's hooks
            await asyncio.wait(self._starting, timeout=CLOSE_SECONDS)
        while self._starting:
            self._starting[-1].cancel()
            await asyncio.wait(self._starting[-1:])
        while self._idle:
            self._retire(self._idle[-1])
        if self._ending:
            await asyncio.wait(self._ending)

    async def _take(self) -> _Child:
        """Returns the process that became idle last, or else waits for a process."""
        if self._idle:
            child = self._idle.pop()
            child.idle.cancel()
            return child
        found = await self._wait()
        if isinstance(found, BaseException):
            await asyncio.sleep(self._backoff.pause())  # keeps the slot, so that the next start has to wait
            raise found
        return found

    async def _wait(self) -> _Child | BaseException:
        """Waits in line for a process that is free, or for a start that fails."""
        offer: asyncio.Future[_Child | BaseException] = asyncio.get_running_loop().create_future()
        self._waiting[offer] = time.monotonic()
        try:
            while not offer.done():
                self._grow()
                await asyncio.wait([offer], timeout=DOUBLE_SECONDS)
        except asyncio.CancelledError:
            self._waiting.pop(offer, None)
            if offer.done():
                self._offer(offer.result())
            for start in self._starting[len(self._waiting) + len(self._outgoing) :]:
                if not start.cancelling():
                    start.cancel()
            raise
        return offer.result()

    def _grow(self) -> None:
        """Starts a process for each waiting attempt and each outgoing process, up to the limit of parallel starts."""
        now = time.monotonic()
        waited = now - next(iter(self._waiting.values()), now)
        allowed = self._spare_cores << int(waited / DOUBLE_SECONDS)
        while len(self._starting) < min(allowed, len(self._waiting) + len(self._outgoing)):
            self._starting.append(asyncio.create_task(self._start()))
            self._starting[-1].add_done_callback(self._started)

    def _started(self, start: asyncio.Task[_Child]) -> None:
        self._starting.remove(start)
        if not start.cancelled():
            if (error := start.exception()) is None:
                self._backoff.reset()
            if self._outgoing:
                self._replace(self._outgoing.pop(0), error or start.result())
            else:
                self._offer(error or start.result())
        self._grow()

    def _replace(self, outgoing: _Child, successor: _Child | BaseException) -> None:
        """Replaces an outgoing process. If the successor failed to start, the process's next attempt starts another."""
        if isinstance(successor, BaseException):
            log.warning("%s continues, because its replacement did not start: %s", outgoing, successor)
            return
        outgoing.replaced = True
        if outgoing in self._idle:
            self._retire(outgoing)
        self._offer(successor)

    def _offer(self, found: _Child | BaseException) -> None:
        """Passes a free process, or the error of a start, to the attempt that has waited longest."""
        if isinstance(found, _Child) and found.replaced:
            self._dismiss(found)
        elif self._waiting:
            offer = next(iter(self._waiting))
            del self._waiting[offer]
            offer.set_result(found)
        elif isinstance(found, _Child):
            found.used = True
            self._idle.append(found)
            found.idle = asyncio.get_running_loop().call_later(IDLE_SECONDS, self._retire, found)
        else:
            log.warning("a spare process for isolated handlers did not start: %s", found)

    async def _start(self) -> _Child:
        app = self.settings.app
        try:
            child = _Child(self.settings, self.prepare, self.metrics)
        except OSError as error:  # for example, the machine is out of memory
            raise CannotStart(f"no process for the handler: {error}") from error
        try:
            async with TimeLimit(START_SECONDS):
                why = await child.start()
        except TimeoutError:
            why = f"it did not load {app} within {duration_text(START_SECONDS)}"
        except EOFError:
            why = ""
        except BaseException:
            await self._end(child)
            raise
        if why is None:
            return child
        exitcode = await self._end(child, 1.0)
        raise CannotStart(f"no process for the handler: {why or f'while it loaded {app} it {_death(exitcode)}'}")

    def _retire(self, child: _Child) -> None:
        child.idle.cancel()
        self._idle.remove(child)
        self._dismiss(child)

    def _dismiss(self, child: _Child) -> None:
        child.leave()
        self._ended(child, _END_SECONDS)

    async def _end(self, child: _Child, seconds: float = 0.0) -> int | None:
        """Ends a process and waits for it. If the wait is cancelled, the process still ends."""
        return await asyncio.shield(self._ended(child, seconds))

    def _ended(self, child: _Child, seconds: float) -> asyncio.Task[int | None]:
        if child in self._outgoing:
            self._outgoing.remove(child)
        task = asyncio.create_task(child.end(seconds))
        self._ending.add(task)
        task.add_done_callback(self._ending.discard)
        return task


class _Child:
    """A process. It runs one attempt at a time."""

    idle: asyncio.TimerHandle
    limit: TimeLimit
    used = False
    """Whether the process has completed an attempt or has been idle, so that it may have died unnoticed."""
    begun = False
    """Whether the process has begun its current attempt."""
    answer: dict[str, Any] | None = None
    """The answer to its current attempt, even if the worker had stopped waiting for that."""
    runs = 0
    """The number of attempts that the process has been given."""
    replaced = False
    """Whether the process gets no further attempt, usually because a successor has loaded the app."""

    def __init__(self, settings: Settings, prepare: Callable[[], None] | None, metrics: ProcessMetrics | None) -> None:
        self._connection, there = socket.socketpair()
        with there, metrics.add_child() if metrics else nullcontext() as reports, ExitStack() as ours:
            ours.callback(self._connection.close)
            self._crash_log = ours.enter_context(closing(CrashLog(settings.attempt_log)))
            self._pipes = ours.enter_context(closing(Pipes(settings.attempt_log)))
            output = Connection(os.dup(self._crash_log.descriptor)), self._pipes.theirs
            self._process = mp.get_context("spawn").Process(
                target=live, args=(settings, there, prepare, reports, output), name=PROCESS_NAME
            )
            try:
                _start_shielded(self._process)
            finally:
                for each in output:
                    each.close()
            ours.pop_all()
        self._stack: list[FrameSummary] = []
        assert self._process.pid is not None
        self._pid = self._process.pid
        self._attempt: Attempt | None = None
        self._listening: asyncio.Task[None] | None = None
        self._answer: asyncio.Future[dict[str, Any]] = asyncio.get_running_loop().create_future()

    def __str__(self) -> str:
        return f"process {self._pid} of isolated handlers"

    async def start(self) -> str | None:
        """Waits until the process has loaded the app. Returns the error if that failed. Raises EOFError if the process ends."""
        reader, self._writer = await asyncio.open_connection(sock=self._connection)
        self._listening = asyncio.create_task(self._listen(reader))
        return (await self._answer).get("failed")

    async def run(self, attempt: Attempt) -> dict[str, Any]:
        """Runs an attempt and returns the answer of the process. Raises EOFError if the process has ended."""
        self.begun, self.answer = False, None
        if self._listening is None or self._listening.done() or self._over():
            raise EOFError
        self._answer = asyncio.get_running_loop().create_future()
        self._attempt, attempt.execution.log = attempt, None
        self._crash_log.clear()
        self._pipes.clear()
        self._writer.write(order(attempt))
        return await self._answer

    def release(self, *, failed: bool) -> None:
        """Detaches the process from its attempt. A failed attempt gets the log lines that the process has kept."""
        if failed and self._attempt is not None and self._crash_log.size:
            self._attempt.execution.log = ReadLog(self._crash_log.size, self._crash_log.lines() + self._pipes.lines())
        self._attempt = None

    async def ask_for_stack(self) -> None:
        if self.begun and not self._over():
            self._crash_log.ask(self._pid)
            await until(lambda: bool(self.answer or self._crash_log.stack()), ANSWER_SECONDS)

    def with_stack(self, error: Exception) -> Exception:
        """Attaches the last stack of the process, which has ended, to an error."""
        vars(error)[STACK] = self._stack
        return error

    async def _listen(self, reader: asyncio.StreamReader) -> None:
        """Receives the messages of the process until it ends."""
        try:
            while True:
                (size,) = LENGTH.unpack(await reader.readexactly(LENGTH.size))
                message = json.loads(await reader.readexactly(size))
                if "begun" in message:
                    self.begun = True
                elif "set" in message and self._attempt is not None:
                    apply_report(self._attempt, *message["set"])
                elif "handler ended" in message:  # the timeout no longer applies to the threads that it has left
                    self.limit.lift()
                elif "problem" in message:
                    code, cause = message["problem"]
                    watchdog.report(code, f"{cause} (in {self})", AFTER)
                else:
                    self.answer = message
                    if not self._answer.done():
                        self._answer.set_result(message)
        except EOFError, OSError:
            if not self._answer.done():
                self._answer.set_exception(EOFError())

    def expect_no_more(self) -> None:
        self.replaced = True
        with suppress(OSError):
            self._writer.write_eof()

    def leave(self) -> None:
        """Closes the connection, which makes the process end by itself."""
        self.expect_no_more()  # a fork of the worker may keep the socket open
        self._writer.close()

    async def end(self, seconds: float) -> int | None:
        """Waits up to `seconds` for the process to end, then kills its whole session. Also receives its last messages.

        Returns the exit code if the process ended by itself, otherwise None.
        """
        try:
            return await self._stop(seconds)
        finally:
            self._stack = self._crash_log.stack()
            self.release(failed=True)
            self._pipes.close()
            if self._crash_log.crashed():
                write_all(2, self._crash_log.dump().encode())
            self._crash_log.close()

    async def _stop(self, seconds: float) -> int | None:
        by_itself = await until(self._over, seconds)  # its own children can keep the pipes of a dead process open
        self._process.kill()  # the process may not lead its session yet
        with suppress(ChildProcessError):
            self._look()  # raises if the id may belong to another process by now
            with suppress(OSError):  # the group is gone; macOS answers EPERM if it has only zombies
                os.killpg(self._pid, signal.SIGKILL)
            await self._end_session()
        if not await until(lambda: self._process.exitcode is not None, _END_SECONDS):
            log.error("process %s of a handler was killed but has not exited", self._pid)
            return None
        if self._listening is not None:
            await asyncio.wait([self._listening], timeout=_END_SECONDS)
            self._listening.cancel()
            self._writer.close()
        else:
            self._connection.close()
        exitcode = self._process.exitcode if by_itself else None
        self._process.close()
        return exitcode

    async def _end_session(self) -> None:
        deadline = time.monotonic() + _END_SECONDS
        while living := await asyncio.to_thread(kill_session, self._pid):
            if time.monotonic() > deadline:
                log.error("processes %s of a handler were killed but have not exited", living)
                return
            await asyncio.sleep(0.005)

    def _over(self) -> bool:
        try:
            return self._look()
        except ChildProcessError:
            return True

    def _look(self) -> bool:
        """Whether the process has ended.

        Does not reap it, so that its id stays reserved. Raises ChildProcessError if it was reaped.
        """
        return os.waitid(os.P_PID, self._pid, os.WEXITED | os.WNOHANG | os.WNOWAIT) is not None


def _start_shielded(process: BaseProcess) -> None:
    """Starts a process with SIGTERM and SIGINT blocked.

    Until the process has its own session, signals for the worker's process group reach it too, and would kill it.
    """
    resource_tracker.ensure_running()  # `start` would do this, and it unblocks both signals
    before = signal.pthread_sigmask(signal.SIG_BLOCK, STOP_SIGNALS)
    try:
        process.start()
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)


def _death(exitcode: int | None) -> str:
    if exitcode is None:
        return "closed its connection to the worker, which killed it"
    if exitcode < 0:
        names = {number.value: number.name for number in signal.Signals}
        return f"died with signal {-exitcode} ({names.get(-exitcode, 'no name')})"
    return f"ended with exit code {exitcode}"
