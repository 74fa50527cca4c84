"""Guesses whether the threads of a sync handler only wait, as `branches.py` does for tasks.

A run may sleep only then, because a thread that works may be on its way to a step that ends the wait. A thread is idle
if it waits for the run's other threads. Anything else counts as work, because another run may free a lock or a connection.
Only a plain thread may also wait for an event or a queue, since it may be meant to run until the handler stops it.
"""

from __future__ import annotations

import math
import sys
import threading
from collections import Counter
from concurrent.futures import Future
from itertools import islice
from traceback import walk_stack
from typing import TYPE_CHECKING, Any

from rota.workers.runtime.left_threads import is_own_or_done, threads_of
from rota.workers.steps.tasks import branches

if TYPE_CHECKING:
    from collections.abc import Collection
    from types import FrameType

_SHARE = 0.1
"""The first part of an attempt's timeout, in which it may wait for its threads."""
_OF_PYTHON = {"threading", "queue", Future.__module__}
_FOR_FUTURES = {"Future.result", "Future.exception", "wait", "as_completed"}
_FOR_ORDERS = {"Event.wait", "Queue.get"}


def patient_until(attempt: Any, since: float) -> float:
    """The end of a wait for an attempt's threads. It leaves most of the timeout to the steps that follow."""
    return min(
        since + branches.PATIENCE, float(attempt.started or attempt.began) + _SHARE * float(attempt.timeout or math.inf)
    )


def thread_works(attempt: Any, own: int, parked: Collection[int]) -> bool:
    """Whether a thread works for an attempt outside its parked calls.

    own: the thread that has called the handler.
    parked: the threads that are in parked calls.
    """
    if (threads := _threads(attempt, own)) is None:
        return True
    if not (others := threads.keys() - parked):
        return False
    frames = sys._current_frames()  # noqa: SLF001 - documented
    # Two passes over the same frames, because a thread can give work to another one, and then become idle.
    return not all(
        all(_is_idle(frames.get(each), attempt, threads, plain=threads[each]) for each in others)
        and _threads(attempt, own) == threads
        for _ in range(2)
    )


def _threads(attempt: Any, own: int) -> dict[int, bool] | None:
    """The threads of an attempt, and whether each is a plain one.

    None if a call is about to begin, or works in another process or event loop.
    """
    works = threads_of(attempt)
    calls: list[Any] = [vars(work).get("rota_call") for work in works if isinstance(work, Future)]
    if None in calls:
        return None
    places = [(call, call.thread) for call in calls]
    running = Counter(call.pool for call, thread in places if thread)
    if any(running[call.pool] < call.room for call, thread in places if not thread):
        return None
    plain = {
        work.ident or 0: not isinstance(work, threading.Timer) for work in works if isinstance(work, threading.Thread)
    }
    return {thread: False for _, thread in places if thread} | plain | {own: False}


def _is_idle(frame: FrameType | None, attempt: Any, threads: Collection[int], *, plain: bool) -> bool:
    if frame is None or frame.f_globals is not vars(threading):
        return False
    frames = (each for each, _ in islice(walk_stack(frame), 6) if each.f_globals.get("__name__") in _OF_PYTHON)
    awaited, places = frame.f_locals.get("self"), {each.f_code.co_qualname: each for each in frames}
    if not isinstance(awaited, threading.Condition):
        return "Thread.join" in places and getattr(awaited, "ident", None) in threads
    is_woken = frame.f_locals.get("waiter") not in tuple(vars(awaited).get("_waiters", ()))
    if is_woken or "Thread.start" in places:
        return False
    for name in places.keys() & _FOR_FUTURES:
        futures = tuple(places[name].f_locals.get("fs") or [places[name].f_locals.get("self")])
        return all(is_own_or_done(each, attempt) for each in futures)
    return plain and bool(places.keys() & _FOR_ORDERS)
