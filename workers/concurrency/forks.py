"""Keeps the processes that a handler forks apart from their worker.

A fork is a copy of the worker, with its signal handlers, its event loop and its sockets. It must never act as that worker.
"""

import asyncio
import os
import signal
import sys
import threading
import traceback
from contextlib import suppress
from functools import cache
from typing import NoReturn
lazy import socket

from rota.sched.node.lifecycle import STOP_SIGNALS

depth = 0
"""The number of forks between the original process and this one. Code that has saved it can detect a fork.

Comparing `os.getpid()` instead would take a twentieth of a short run's time.
"""


def _count_fork() -> None:
    global depth  # noqa: PLW0603 - it describes the process
    depth += 1


if hasattr(os, "register_at_fork"):  # the sandbox also runs on Windows
    os.register_at_fork(after_in_child=_count_fork)


def free_in_forks() -> threading.Lock:
    """Returns a lock that is always free in a new fork. A fork would wait for ever for a lock that another thread held."""
    lock = threading.Lock()
    if hasattr(os, "register_at_fork"):
        os.register_at_fork(before=lock.acquire, after_in_parent=lock.release, after_in_child=lock.release)
    return lock


def close_in_forks(end: socket.socket) -> None:
    """Closes a socket in forked children. Each side notices the other's death only if no fork keeps the socket open."""

    def close() -> None:
        if end.fileno() >= 0:  # the fork of a fork no longer has it
            os.close(end.detach())

    os.register_at_fork(after_in_child=close)


@cache
def separate_forks() -> None:
    """Gives each fork of this process the signal handling of a new Python process, and keeps it out of the event loop.

    Otherwise a fork ignores `terminate()`, and passes the signal on to the worker through asyncio's wakeup socket.
    """
    worker, forking = os.getpid(), threading.local()

    def before() -> None:
        # A signal that arrives right after the fork has to wait until the fork has its own handlers.
        forking.mask = signal.pthread_sigmask(signal.SIG_BLOCK, STOP_SIGNALS)
        forking.in_worker = os.getpid() == worker
        forking.loop = running_loop()

    def after() -> None:
        signal.pthread_sigmask(signal.SIG_SETMASK, forking.mask)

    def in_fork() -> None:
        try:
            if forking.in_worker:
                signal.set_wakeup_fd(-1)
                signal.signal(signal.SIGTERM, signal.SIG_DFL)
                signal.signal(signal.SIGINT, signal.default_int_handler)
                if forking.loop is not None:
                    _end_on_return_to(forking.loop)
        finally:
            after()

    os.register_at_fork(before=before, after_in_parent=after, after_in_child=in_fork)


def running_loop() -> asyncio.AbstractEventLoop | None:
    """The event loop that runs in this thread, if any."""
    try:
        return asyncio.get_running_loop()
    except RuntimeError:
        return None


def _end_on_return_to(loop: asyncio.AbstractEventLoop) -> None:
    """Ends this fork if it gets back into the worker's event loop, where it would read from the worker's connections."""
    error = RuntimeError("a forked process cannot use the event loop of its worker: use multiprocessing")
    loop.call_soon(end_fork, error)
    if ready := getattr(loop, "_ready", None):
        ready.rotate()  # the callback has to come before those of the worker


def end_fork(error: BaseException | None) -> NoReturn:
    """Ends a fork that has left its handler, with the exit code that Python gives a program that ends in this way."""
    code = 0 if error is None else 1
    try:
        if isinstance(error, SystemExit) and isinstance(error.code, int | None):
            code = (error.code or 0) & 0xFF
        elif error is not None:
            traceback.print_exception(error)
        for stream in (sys.stdout, sys.stderr):
            with suppress(OSError, ValueError):
                stream.flush()
    finally:
        os._exit(code)
