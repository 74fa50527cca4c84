"""Helpers for the lifecycle of nodes: signal handling, backoff, and tasks that end together."""

import _thread
import asyncio
import ctypes
import logging
import math
import os
import signal
import sys
import threading
import time
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any, NoReturn
lazy import fcntl

from rota.sched.base.errors import StoreFault, Unreachable
from rota.sched.base.random_generator import CHANCE

log = logging.getLogger(__name__)


STOP_SIGNALS = (signal.SIGTERM, signal.SIGINT)
EXIT_SECONDS = 4.0
"""After a stop signal, a process exits at most this many seconds after its drain timeout, even if work still runs."""
LAST_ACTS: list[Callable[[int], None]] = []
"""`end_at_once` calls these with the exit code, just before the process ends."""
_LIFELINES: list[int] = []
"""The pipe of `die_with_parent`, if Rota has started this process."""


class Interrupted(KeyboardInterrupt):
    """A user has pressed Ctrl-C. The class distinguishes this from a KeyboardInterrupt that some code has raised."""


def interrupt(*_: object) -> NoReturn:
    """A handler for SIGINT."""
    raise Interrupted


def stop_on_signals(echo: float = 1.0, *, drain: float | None = None, code: Callable[[], int] = int) -> asyncio.Event:
    """Returns an event that SIGTERM and SIGINT set. A second signal ends the process as usual.

    echo: for this many seconds, a further SIGTERM counts as the same request. A signal to a process group arrives twice
        if a parent such as `timeout` or `uv run` passes it on. A process that Rota has started treats each further SIGTERM so,
        because its parent sends one, too, and kills it if it drains for too long.
    drain: if given, the process exits at most `drain` + EXIT_SECONDS seconds after the signal, with the exit code that
        `code` returns.
    """
    stop = asyncio.Event()
    loop = asyncio.get_running_loop()
    seen: set[signal.Signals] = set()

    def on_signal(number: signal.Signals) -> None:
        if number in seen:
            return
        seen.add(number)
        log.info("stopping: %s", number.name)
        stop.set()
        if number == signal.SIGINT:
            loop.remove_signal_handler(number)
            signal.signal(number, interrupt)
        elif echo < math.inf and not _LIFELINES:
            loop.call_later(echo, loop.remove_signal_handler, number)

    for number in STOP_SIGNALS:
        loop.add_signal_handler(number, on_signal, number)
        if drain is not None:
            # Python calls this handler even while the event loop is blocked. The loop still receives the signal.
            signal.signal(number, lambda *_: end_after(drain, code))
            signal.siginterrupt(number, False)
    return stop


def end_after(drain: float, code: Callable[[], int] = int) -> None:
    """Starts a thread that ends the process after `drain` + EXIT_SECONDS seconds.

    Takes no lock, so a signal handler may call it.
    """

    def wait() -> None:
        time.sleep(drain + EXIT_SECONDS)
        log.warning("exiting without waiting any longer for connections, threads and hooks")
        end_at_once(code())

    _thread.start_new_thread(wait, ())


def enable_own_loggers() -> None:
    """Enables the loggers of Rota. By default, `dictConfig` and `fileConfig` disable all loggers that exist before the call."""
    for name, logger in logging.root.manager.loggerDict.copy().items():
        if name.startswith("rota.") and isinstance(logger, logging.Logger):
            logger.disabled = False


class Backoff:
    """Exponential backoff with jitter. The pause doubles from `first` to `last` seconds, times a random factor from 0.5 to 1."""

    def __init__(self, first: float = 0.1, last: float = 5.0) -> None:
        self._first = self._next = first
        self._last = last

    def reset(self) -> None:
        """Starts again with the first pause. Call this after a success."""
        self._next = self._first

    def pause(self) -> float:
        pause, self._next = self._next, min(self._last, self._next * 2)
        return pause * CHANCE.uniform(0.5, 1)


def hide_environment() -> None:
    """Keeps other processes of the same user from reading this process's environment and memory, which hold passwords.

    Works only on Linux, and not against root. A newly executed program is readable again, so every process of a node
    calls this.
    """
    if sys.platform == "linux":
        ctypes.CDLL(None).prctl(4, 0)  # PR_SET_DUMPABLE


def end_at_once(code: int) -> NoReturn:
    """Ends the process at once, even if threads or coroutines are stuck. Flushes logs and output first."""
    logging.shutdown()
    sys.stdout.flush()
    sys.stderr.flush()
    for act in LAST_ACTS:
        act(code)
    os._exit(code)


def die_with_parent(lifeline: int) -> None:
    """Kills this process once its parent's end of a pipe has closed. If the process leads a process group, the group dies too."""
    target = -os.getpid() if os.getpgrp() == os.getpid() else os.getpid()

    def watch() -> None:
        os.read(lifeline, 1)
        os.kill(target, signal.SIGKILL)

    _LIFELINES.append(lifeline)
    threading.Thread(target=watch, name="parent", daemon=True).start()
    if sys.platform == "linux":
        # The kernel kills this process when the pipe closes. The thread is not enough: C code can block it.
        fcntl.fcntl(lifeline, fcntl.F_SETOWN, target)
        fcntl.fcntl(lifeline, fcntl.F_SETSIG, signal.SIGKILL)
        fcntl.fcntl(lifeline, fcntl.F_SETFL, fcntl.fcntl(lifeline, fcntl.F_GETFL) | os.O_ASYNC)


async def until(done: Callable[[], bool], seconds: float, pause: float = 0.005) -> bool:
    """Polls a condition until it is true, but for at most `seconds`. Returns whether it is."""
    deadline = time.monotonic() + seconds
    while not done():
        if time.monotonic() > deadline:
            return False
        await asyncio.sleep(pause)
    return True


CANCEL_AGAIN_SECONDS = 6.0
"""A library can swallow a cancel. psycopg may take 5 s to cancel a statement."""


async def until_first(*parts: Coroutine[Any, Any, object]) -> None:
    """Runs coroutines until the first one ends, and cancels the others. Raises the exception of the first, if there is one."""
    tasks = [asyncio.ensure_future(part) for part in parts]
    try:
        done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    finally:
        ended = asyncio.gather(*tasks, return_exceptions=True)
        while not ended.done():
            for task in tasks:
                task.cancel()
            await asyncio.wait([ended], timeout=CANCEL_AGAIN_SECONDS)
    for task in done:
        task.result()


async def until_all_end(stop: asyncio.Event, *parts: Coroutine[Any, Any, object]) -> None:
    """Runs coroutines that end when `stop` is set, and sets it when the first has ended. Then raises the first exception."""
    tasks = [asyncio.ensure_future(part) for part in parts]
    first, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    stop.set()
    await asyncio.gather(*tasks, return_exceptions=True)
    for task in [*first, *tasks]:
        task.result()


async def set_within(event: asyncio.Event, seconds: float) -> bool:
    """Waits for an event, and returns whether it was set in time."""
    try:
        async with asyncio.timeout(seconds):
            return await event.wait()
    except TimeoutError:
        return False


async def every(seconds: float, action: Callable[[], Awaitable[None]]) -> None:
    """Calls `action` forever, with a pause between calls."""
    while True:
        await action()
        await asyncio.sleep(seconds)


async def rejoining(serve: Callable[[], Awaitable[None]], stop: asyncio.Event, lease: float) -> None:
    """Calls `serve`, which joins the cluster and works as a node, again and again until `stop` is set.

    The pause between two calls grows, and is reset when a call has lasted longer than `lease` seconds.
    """
    backoff = Backoff()
    while not stop.is_set():
        began = time.monotonic()
        await serve()
        if time.monotonic() - began > lease:
            backoff.reset()
        if not stop.is_set():
            await asyncio.sleep(backoff.pause())


async def tolerant[T](logger: logging.Logger, what: str, action: Awaitable[T]) -> T | None:
    """Awaits one action of a recurring task, and returns its result.

    If the store or the broker is unreachable, or the store rejects a statement, logs a warning and returns None. The
    caller tries again in its next round.
    """
    try:
        return await action
    except (Unreachable, StoreFault) as error:
        logger.warning("%s: %s", what, error)
        return None
