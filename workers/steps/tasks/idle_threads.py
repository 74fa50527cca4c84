"""Guesses whether the threads of a sync handler only wait, as `branches.py` does for tasks.

A run may sleep only then, because a thread that works may be on its way to a step that ends the wait. A thread is idle
if it waits for a future, an event, a queue or another thread of the run. Anything else counts as work, even a plain lock.
"""

from __future__ import annotations

import sys
import threading
from collections import Counter
from concurrent.futures import Future
from itertools import islice
from traceback import walk_stack
from typing import TYPE_CHECKING, Any

from rota.workers.runtime.left_threads import threads_of

if TYPE_CHECKING:
    from collections.abc import Collection
    from types import FrameType


def thread_works(attempt: Any, own: int, parked: Collection[int]) -> bool:
    """Whether a thread works for an attempt outside its parked calls.

    own: the thread that has called the handler.
    parked: the threads that are in parked calls.
    """
    if (threads := _threads(attempt, own)) is None:
        return True
    if not (others := threads.difference(parked)):
        return False
    frames = sys._current_frames()  # noqa: SLF001 - documented
    # Two passes over the same frames, because a thread can give work to another one, and then become idle.
    return not all(
        all(_is_idle(frames.get(each), threads) for each in others) and _threads(attempt, own) == threads
        for _ in range(2)
    )


def _threads(attempt: Any, own: int) -> set[int] | None:
    """The threads of an attempt. None if a call is about to begin, or works in another process or event loop."""
    works = threads_of(attempt)
    calls: list[Any] = [vars(work).get("rota_call") for work in works if isinstance(work, Future)]
    if None in calls:
        return None
    places = [(call, call.thread) for call in calls]
    running = Counter(call.pool for call, thread in places if thread)
    if any(running[call.pool] < call.room for call, thread in places if not thread):
        return None
    plain = {work.ident or 0 for work in works if isinstance(work, threading.Thread)}
    return {thread for _, thread in places if thread} | plain | (set() if attempt.handler.is_async else {own})


def _is_idle(frame: FrameType | None, threads: Collection[int]) -> bool:
    if frame is None:
        return False
    names = [each.f_code.co_qualname for each, _ in islice(walk_stack(frame), 5)]
    if frame.f_code.co_name == "select" and names[1:2] == ["BaseEventLoop._run_once"]:  # it may await a thread's call
        return True
    if frame.f_globals is not vars(threading) or "Thread.start" in names:
        return False
    awaited = frame.f_locals.get("self")
    if isinstance(awaited, threading.Condition):  # one that is notified may not have woken yet
        return frame.f_locals.get("waiter") in tuple(vars(awaited).get("_waiters", ()))
    return frame.f_code.co_name in {"join", "_wait_for_tstate_lock"} and getattr(awaited, "ident", None) in threads
