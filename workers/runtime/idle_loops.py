"""Keeps the event loop of a sandbox for the next one.

A worker has one loop for its whole life. So apps keep engines and clients in their modules, which work only in the loop of their first use.
"""

from __future__ import annotations

import asyncio
import atexit
from collections import defaultdict

from rota.workers.runtime import forks
from rota.workers.runtime.run_threads import Threads

_IDLE: defaultdict[int, list[asyncio.Runner]] = defaultdict(list)
"""By the depth of forks, because a fork shares the sockets of its parent's loops."""


def take() -> asyncio.Runner:
    """The loop that was used last, or a new one if each is in use."""
    return _IDLE[forks.depth].pop() if _IDLE[forks.depth] else asyncio.Runner(loop_factory=_new_loop)


def give_back(runner: asyncio.Runner) -> None:
    if runner not in _IDLE[forks.depth]:
        _IDLE[forks.depth].append(runner)


def _new_loop() -> asyncio.AbstractEventLoop:
    loop = asyncio.new_event_loop()
    loop.set_default_executor(Threads())
    return loop


@atexit.register
def _close() -> None:
    """`Runner.close` would start a thread, which Python refuses at its exit."""
    for loop in (runner.get_loop() for runner in _IDLE[forks.depth]):
        if tasks := [task for task in asyncio.all_tasks(loop) if task.cancel()]:
            loop.run_until_complete(asyncio.wait(tasks, timeout=1))
        loop.close()
