"""Runs several worker processes under one parent. Each is a member of its own, and none outlives the parent."""

from __future__ import annotations

import fcntl
import logging
import multiprocessing as mp
import os
import signal
import sys
import threading
import time
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from rota.sched.base.errors import RotaError
from rota.sched.member.lifecycle import STOP_SIGNALS, Backoff

if TYPE_CHECKING:
    from collections.abc import Callable
    from multiprocessing.connection import Connection
    from multiprocessing.context import SpawnProcess
    from multiprocessing.process import BaseProcess

    from rota.sched.member.settings import Settings

log = logging.getLogger("rota.workers.family")  # users configure this name


class _Place:
    """The place of one worker. It replaces a process that has ended, after a pause that grows while the processes end early.

    healthy: a process that has lived for this many seconds did not end early.
    """

    def __init__(self, spawn: Callable[[], SpawnProcess], healthy: float) -> None:
        self._spawn = spawn
        self._healthy = healthy
        self._backoff = Backoff(0.5, 30.0)
        self._start()

    def _start(self) -> None:
        self.process = self._spawn()
        self._began = time.monotonic()
        self.due: float | None = None
        """The time at which the next process starts. None while the process lives."""

    def tend(self) -> None:
        """Notices the end of the process, and starts the next one when it is due."""
        now, process = time.monotonic(), self.process
        if self.due is None and process.exitcode is not None:
            log.error("worker process %s ended with exit code %s; starting another", process.pid, process.exitcode)
            if now - self._began >= self._healthy:
                self._backoff.reset()
            self.due = now + self._backoff.pause()
        elif self.due is not None and self.due <= now:
            self._start()


def run_children(settings: Settings, child: Callable[[Settings], int]) -> int:
    """Runs `settings.processes` workers, and replaces workers that end unexpectedly. Returns the exit code.

    child: the function that each process calls. It has to be picklable.

    The exit code is 0 after all workers have drained. If one of the first workers cannot start, for example because the store is
    not migrated, all workers end, and its exit code is returned.
    """
    # A signal handler can interrupt any line, also one that has a lock. So it must not take one, as `Event.set` does.
    signals: list[int] = []
    for number in STOP_SIGNALS:
        signal.signal(number, lambda received, _: signals.append(received))
    refusals, refuse = mp.Pipe(duplex=False)  # an exit code would not do: a handler can exit with any
    places = [_Place(partial(_spawn, settings, child, refuse), settings.lease) for _ in range(settings.processes)]
    first = {place.process.pid for place in places}
    refused = 0
    while not (refused or signals):
        if refusals.poll(0.2):
            pid, code = refusals.recv()
            refused = code if pid in first else 0
        elif not signals:
            for place in places:
                place.tend()
    children = [place.process for place in places if place.due is None]
    _drain(children, settings.drain_timeout)
    # SIGTERM kills a worker only before it has joined or after it has left.
    return refused or max((abs(p.exitcode or 0) for p in children if p.exitcode != -signal.SIGTERM), default=0)


def _drain(children: list[SpawnProcess], seconds: float) -> None:
    """Sends SIGTERM to all processes, and kills those that take longer than `seconds`."""
    for process in children:
        if process.pid is not None and process.exitcode is None:
            os.kill(process.pid, signal.SIGTERM)
    deadline = time.monotonic() + seconds
    for process in children:
        process.join(max(0.1, deadline - time.monotonic()))
        if process.exitcode is None:
            process.kill()
            process.join()


def _spawn(settings: Settings, child: Callable[[Settings], int], refuse: Connection) -> SpawnProcess:
    one = replace(settings, processes=1)
    process = mp.get_context("spawn").Process(target=_live, args=(one, child, list(sys.path), refuse))
    process.start()
    return process


def _live(settings: Settings, child: Callable[[Settings], int], path: list[str], refuse: Connection) -> None:
    sys.path[:] = path
    begin_as_child()
    try:
        status = child(settings)
    except RotaError as error:
        log.error("this worker cannot start: %s", error)  # noqa: TRY400 - the message contains the remedy
        status = error.exit_code
        refuse.send((os.getpid(), status))
    sys.exit(status)


def kill_session(leader: int) -> list[int]:
    """Kills all processes of a session. Returns the processes that were still alive.

    It finds them in /proc. On systems without /proc, it kills nothing.
    """
    living = []
    for path in Path("/proc").glob("[0-9]*/stat"):
        with suppress(OSError):  # the process has just ended
            state, _, _, session = path.read_text(errors="replace").rpartition(")")[2].split()[:4]
            if int(session) == leader and state not in "ZX":
                living.append(int(path.parent.name))
                os.kill(living[-1], signal.SIGKILL)
    return living


def begin_as_child() -> None:
    """Prepares a process that Rota has started for handlers."""
    die_with_parent()
    mp.set_start_method(None, force=True)  # it has inherited Rota's "spawn", but the choice is the app's


def die_with_parent() -> None:
    """Makes this process die with its parent, together with its process group if it leads one."""
    parent = mp.parent_process()
    if parent is None:
        return
    leads = os.getpgrp() == os.getpid()
    threading.Thread(target=_die_with, args=(parent, leads), name="parent", daemon=True).start()
    if sys.platform == "linux":
        # The kernel kills this process when the parent's end of the pipe closes. The thread is not enough: C code can block it.
        fcntl.fcntl(parent.sentinel, fcntl.F_SETOWN, -os.getpid() if leads else os.getpid())
        fcntl.fcntl(parent.sentinel, fcntl.F_SETSIG, signal.SIGKILL)
        flags = fcntl.fcntl(parent.sentinel, fcntl.F_GETFL)
        fcntl.fcntl(parent.sentinel, fcntl.F_SETFL, flags | os.O_ASYNC)


def _die_with(parent: BaseProcess, leads: bool) -> None:  # noqa: FBT001 - a thread's argument
    parent.join()
    if leads:
        os.killpg(0, signal.SIGKILL)
    os._exit(1)
