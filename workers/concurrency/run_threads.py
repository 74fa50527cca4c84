"""The threads that runs borrow: those of `asyncio.to_thread`, and that of asgiref's `sync_to_async`.

asyncio and asgiref share a few threads among all tasks, and wait for them at exit. So a run that hangs would stall the
other runs, and Django's connection would pass from one run to another. With this module, each run has its own threads,
and the worker knows which threads hang.
"""

import math
import os
import sys
import threading
import time
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Iterator
from concurrent.futures import Executor, Future, ThreadPoolExecutor
from contextlib import contextmanager, suppress
from functools import partial
from queue import SimpleQueue
from typing import Any

from rota.sched.base.imported import imported
from rota.sched.handlers.context import CURRENT
from rota.workers.concurrency.left_work import count, current_attempt

PER_RUN = min(32, (os.cpu_count() or 1) + 4)
"""The most threads of one run at a time. asyncio has as many for a whole program."""
_MOST_IDLE = 32
_RUNNING: set[_Call] = set()
SERVING = threading.local()
"""Its attribute `thread` is the `RunThread` that the current thread serves, if any."""


class _Call(Future[Any]):
    """A function for a thread. `left` is the time at which its caller stopped waiting for it."""

    left = math.inf

    def __init__(self, function: Callable[[], Any]) -> None:
        super().__init__()
        self._function = function
        attempt = getattr(CURRENT.get(), "_attempt", None)
        self.step = attempt if hasattr(attempt, "whole") else None
        count(self, current_attempt())

    def cancel(self) -> bool:
        self.left = min(self.left, time.monotonic())
        return super().cancel()

    def run(self) -> None:
        if not self.set_running_or_notify_cancel():
            return
        _RUNNING.add(self)
        try:
            self.set_result(vars(self).pop("_function")())
        except BaseException as error:  # noqa: BLE001 - the caller gets it
            self.set_exception(error)
        finally:
            _RUNNING.discard(self)


def stuck(seconds: float) -> int:
    """The number of calls that are still running this long after their callers were cancelled."""
    before = time.monotonic() - seconds
    return sum(call.left < before for call in _RUNNING.copy())


def _start(serve: Callable[[], None]) -> None:
    threading.Thread(target=serve, name="handler's helper", daemon=True).start()


def _close_django() -> None:
    """Closes Django's connections of this thread. Django does that only in the threads of requests."""
    if worker := sys.modules.get("rota.contrib.django.worker"):
        with suppress(Exception):  # as below
            worker.close_in_helper()
    elif db := sys.modules.get("django.db"):
        with suppress(Exception):  # Django may be half imported, and a broken connection must not end the thread
            configured = sys.modules["django.conf"].settings.configured
            for connection in db.connections.all(initialized_only=True) if configured else ():
                del db.connections[connection.alias]
                connection.close()


def _run_and_close(call: _Call) -> None:
    call.run()
    _close_django()


class Threads(ThreadPoolExecutor):
    """The default executor of an event loop in which handlers run. asyncio requires it to be a ThreadPoolExecutor."""

    def __init__(self) -> None:
        super().__init__()
        self._lock = threading.Lock()
        self._busy: Counter[int] = Counter()
        self._waiting: defaultdict[int, deque[_Call]] = defaultdict(deque)
        """For each run, the number of its threads, and the calls that wait for one of them."""
        self._idle = 0
        self._orders: SimpleQueue[tuple[object, _Call]] = SimpleQueue()

    def submit(self, function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Future[Any]:
        run, call = CURRENT.get(), _Call(partial(function, *args, **kwargs))
        with self._lock:
            if self._busy[id(run)] >= PER_RUN:
                self._waiting[id(run)].append(call)
                return call
            if self._idle:
                self._idle -= 1
            else:
                _start(self._serve)
            self._busy[id(run)] += 1
        self._orders.put((run, call))
        return call

    def _serve(self) -> None:
        while self._work(*self._orders.get()):
            pass

    def _work(self, run: object, call: _Call) -> bool:
        """Runs a call, and those of the same run that wait. Returns whether the thread is still needed."""
        while True:
            _run_and_close(call)
            with self._lock:
                if not (waiting := self._waiting.get(id(run))):
                    self._waiting.pop(id(run), None)
                    if left := self._busy.pop(id(run)) - 1:
                        self._busy[id(run)] = left
                    self._idle += (needed := self._idle < _MOST_IDLE)
                    return needed
                call = waiting.popleft()

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:  # noqa: ARG002, FBT001, FBT002 - as inherited
        """Waits only for the calls whose callers have not given up on them."""
        while wait and any(call.left == math.inf for call in _RUNNING.copy()):
            time.sleep(0.01)


class RunThread(Executor):
    """The one thread that runs all `sync_to_async` calls of a run, one after the other.

    With `served`, the caller provides the thread, by calling `serve`. Otherwise the first call starts a thread.
    """

    reserved: object = None
    """A step that has left a transaction open in this thread. Other calls wait, or they would join that transaction."""

    def __init__(self, *, served: bool = False) -> None:
        self._lock, self._served, self._closed = threading.Lock(), served, False
        self._calls: SimpleQueue[_Call | None] = SimpleQueue()

    def submit(self, function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Future[Any]:
        call = _Call(partial(function, *args, **kwargs))
        with self._lock:
            if self._closed:  # a task has outlived its run
                _start(partial(_run_and_close, call))
                return call
            if not self._served:
                _start(self._help)
                self._served = True
            self._calls.put(call)
        return call

    def serve(self) -> None:
        """Runs the calls in the current thread, until `close`."""
        SERVING.thread, later = self, deque[_Call]()
        while (call := later.popleft() if later and self.reserved is None else self._calls.get()) is not None:
            if self.reserved in {None, call.step}:
                call.run()
            else:
                later.append(call)
        for call in later:
            call.run()
        SERVING.thread = None
        # Otherwise a later `async_to_sync` of this thread would use the worker's loop.
        if sync := imported("asgiref.sync"):
            vars(sync.SyncToAsync.threadlocal).clear()

    def free(self) -> None:
        """Ends the reservation, from any thread."""
        self.reserved = None
        self._calls.put(_Call(lambda: None))

    def _help(self) -> None:
        self.serve()
        _close_django()

    def close(self) -> None:
        with self._lock:
            self._closed = True
            self._calls.put(None)

    @contextmanager
    def for_asgiref(self) -> Iterator[None]:
        """Makes asgiref send the `sync_to_async` calls of the current context to this thread. Closes the thread at the end."""
        if sync := imported("asgiref.sync"):
            sync.SyncToAsync.thread_sensitive_context.set(own := sync.ThreadSensitiveContext())
            sync.SyncToAsync.context_to_thread_executor[own] = self
        try:
            yield
        finally:
            self.close()
