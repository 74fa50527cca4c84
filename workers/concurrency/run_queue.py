"""Lets the worker's event loop know when an async handler has finished reacting to an outcome.

The loop puts the callbacks of a handler's code into a queue of their run, which it finds in their context. Once that queue
is empty, all tasks of the run are blocked. So locks, queues and task groups need no code of Rota. A timer rings only when
the run's `TaskOrder` lets it. Until a handler's first call, the loop only notes its timers, tasks and futures.
"""

import asyncio
import sys
import time
from collections import deque
from collections.abc import Callable, Collection
from concurrent.futures import Executor, ThreadPoolExecutor
from contextvars import Context, ContextVar, copy_context
from functools import cache, cached_property
from typing import Any, Protocol
from weakref import WeakKeyDictionary

from rota.workers.concurrency.left_work import count, current_attempt

QUEUE: ContextVar[RunQueue | None] = ContextVar("queue", default=None)
"""Set in the code of an async handler, and unset in the functions of its steps."""
_AT_ONCE = 1000
"""A run calls about this many callbacks before other runs get the loop."""
_FEW = 32
"""Before its first call, a handler gets this many timers one at a time. It may have no steps, and has to stay fast."""
_MOST_ROUNDS = 1000
"""A handler whose queue fills again this often counts as having reacted. anyio repeats a cancel until it has had its effect."""


class Listener(Protocol):
    """What a queue needs of the run's `TaskOrder`."""

    def wake(self) -> None: ...
    def ring(self, timer: Timer) -> None: ...


class Callback:
    """Stands for a handle of asyncio."""

    def __init__(self, function: Callable[..., Any], args: tuple[Any, ...], context: Context | None) -> None:
        self.function: Callable[..., Any] | None = function
        self.args, self.context = args, copy_context() if context is None else context

    def cancel(self) -> None:
        self.function, self.args = None, ()

    def cancelled(self) -> bool:
        return self.function is None

    def run(self, loop: asyncio.AbstractEventLoop) -> None:
        try:
            if self.function:
                self.context.run(self.function, *self.args)
        except (Exception, asyncio.CancelledError) as error:  # noqa: BLE001 - as the loop does
            loop.call_exception_handler({"message": f"Exception in callback {self.function!r}", "exception": error})


class Timer(Callback):
    """A timer of a handler, such as that of `asyncio.sleep` or a timeout.

    key: its name in each attempt: the latest outcome number before it, its length, and a count.
    alarm: the loop's own timer, once the real time counts.
    is_stored: the store has its deadline.
    """

    alarm: asyncio.TimerHandle | None = None
    is_stored = False

    def __init__(self, queue: RunQueue, seconds: float, *callback: Any) -> None:
        super().__init__(*callback)
        self.queue, self.seconds, self.key = queue, seconds, queue.key_for(seconds)
        self.task, self._when = asyncio.current_task(queue.loop), queue.loop.time() + seconds

    def when(self) -> float:
        return self._when

    def cancel(self) -> None:
        super().cancel()
        self.stop()

    def stop(self) -> None:
        if self.queue.timers.get(self.key) is self:
            del self.queue.timers[self.key]
        if self.alarm:
            self.alarm.cancel()
        self.alarm = self.task = None

    def arm(self, seconds: float) -> None:
        if self.alarm:
            self.alarm.cancel()
        self._rings_at = time.monotonic() + seconds
        self.alarm = self.queue.loop.call_later(seconds, self.queue.ring, self, context=Context())

    @property
    def rest(self) -> float:
        return max(0.0, self._rings_at - time.monotonic()) if self.alarm else self.seconds

    @property
    def is_sleep(self) -> bool:
        return any(map(asyncio.isfuture, self.args))

    @property
    def is_of_anyio(self) -> bool:
        anyio = sys.modules.get("anyio")
        return anyio is not None and isinstance(getattr(self.function, "__self__", None), anyio.CancelScope)

    @property
    def may_be_delayed(self) -> bool:
        """Whether it is a sleep or a timeout. Any other timer may serve all runs, as that of a limiter does."""
        return (
            self.is_sleep or self.is_of_anyio or isinstance(getattr(self.function, "__self__", None), asyncio.Timeout)
        )


class RunQueue:
    """The callbacks, timers and tasks of one attempt of an async handler.

    order: set from the handler's first call until its end.
    counts: how many timers of each length the handler has set since its latest outcome.
    rung: the keys of the first timers that have rung before that.
    clock: the handler's time while it reacts, and otherwise 0. It stands still, so that a timeout has the same length each time.
    floor: the latest deadline of an anyio scope that has rung. anyio compares it with the clock.
    """

    order: Listener | None = None
    is_open = True
    clock = floor = 0.0
    _outcome_number = rounds = scheduled = 0

    def __init__(self, attempt: object) -> None:
        self.attempt, self.loop, self.main = attempt, asyncio.get_running_loop(), asyncio.current_task()
        self.timers: dict[str, Timer] = {}
        self.counts: dict[str, int] = {}
        self.unarmed: list[Timer] = []
        self.rung: list[str] = []
        QUEUE.set(self)

    @cached_property
    def callbacks(self) -> deque[Callback]:
        return deque()

    @cached_property
    def futures(self) -> WeakKeyDictionary[asyncio.Future[Any], bool]:
        """The futures that the handler's code has created, each with whether it stands for a thread."""
        return WeakKeyDictionary()

    @cached_property
    def tasks(self) -> WeakKeyDictionary[asyncio.Task[Any], tuple[object, BaseException | None]]:
        """Its tasks, each with the task that has created it, and the error that this one was handling."""
        return WeakKeyDictionary()

    def handled_error(self) -> BaseException | None:
        """The error of the `except` block that has started the current task."""
        task = asyncio.current_task(self.loop)
        return self.tasks.get(task, (None, None))[1] if task and task is not self.main else None

    def drain(self) -> bool:
        """Lets the handler react. Returns False if it has not finished yet."""
        callbacks, self.clock, left = self.callbacks, max(self.loop.time(), self.floor), _AT_ONCE
        try:
            while callbacks and left > 0:
                self.rounds, left = self.rounds + 1, left - len(callbacks)
                for _ in range(len(callbacks)):
                    if callbacks:  # `close` empties it
                        callbacks.popleft().run(self.loop)
        finally:
            self.clock = 0.0
        self.rounds *= bool(callbacks)
        return not callbacks or self.spins

    @property
    def spins(self) -> bool:
        return self.rounds > _MOST_ROUNDS

    def close(self) -> None:
        """Leaves all to the loop from now on. A task or timer that remains may serve other runs."""
        self.is_open, self.attempt, self.main = False, None, None
        if self.order:
            self.order = None
            self.arm_timers(())
            while self.callbacks:
                self.loop.call_soon(self.callbacks.popleft().run, self.loop, context=Context())

    # Timers.

    def set_outcome_number(self, outcome_number: int) -> None:
        self._outcome_number, self.counts = outcome_number, {}

    def key_for(self, seconds: float) -> str:
        length = f"{round(seconds, 3) * 1.007:.2g}"  # the factor moves round lengths away from the rounding's edges
        if len(self.counts) > 1000:
            self._outcome_number, self.counts = -abs(self._outcome_number) - 1, {}
        number = self.counts[length] = self.counts.get(length, 0) + 1
        return f" timer {self._outcome_number} {length} {number}"

    def add_timer(self, seconds: float, *callback: Any) -> Timer:
        timer = Timer(self, seconds, *callback)
        self.timers[timer.key] = timer
        if self.order:
            self.unarmed.append(timer)
            self.order.wake()
        else:
            timer.arm(seconds)
        return timer

    def arm_timers(self, delayed: Collection[str]) -> None:
        """Lets the real time of new timers begin, except for those whose keys are in `delayed`."""
        timers = [each for each in self.unarmed if self.timers.get(each.key) is each and not each.alarm]
        self.unarmed = [each for each in timers if each.key in delayed and each.may_be_delayed]
        for timer in timers:
            if not (timer.key in delayed and timer.may_be_delayed):
                timer.arm(timer.seconds)

    def ring(self, timer: Timer, scheduled: int = -1, rounds: int = 0) -> None:
        if self.timers.get(timer.key) is not timer:
            return
        has_rivals = (len(self.timers) > 1 or self.tasks) and len(self.timers) + len(self.rung) <= _FEW
        if self.order:
            self.order.ring(timer)
        elif self.is_open and has_rivals and scheduled != self.scheduled and rounds < 4 * _FEW:
            # As in a resume, the handler first finishes reacting: it has, once a loop iteration schedules nothing.
            self.loop.call_soon(self.ring, timer, self.scheduled, rounds + 1, context=Context())
        else:
            if self.is_open and len(self.rung) < _AT_ONCE:
                self.rung.append(timer.key)
            timer.stop()
            timer.run(self.loop)

    def fire(self, timer: Timer) -> None:
        if timer.is_of_anyio:  # a limiter that runs share must not see a clock that is ahead
            self.floor = max(self.floor, timer.when())
        timer.stop()
        self.callbacks.append(timer)

    # Work outside the steps.

    def has_threads(self) -> bool:
        return any(of_thread and not future.done() for future, of_thread in self.futures.items())

    def may_work(self, calling: Collection[object]) -> bool:
        """Whether a task may wait for anything but calls, timers and other tasks. A lock and a socket look the same here."""
        sleeps = [timer for timer in self.timers.values() if timer.is_sleep]
        timed = {id(each) for timer in sleeps for each in timer.args}
        if any(not (future.done() or id(future) in timed) for future in self.futures):
            return True
        parents = {task: parent for task, (parent, _) in self.tasks.items() if not task.done()}
        return bool({*parents, self.main} - {*calling, *parents.values(), *(timer.task for timer in sleeps)})


class Routing:
    """A mixin for the class of an event loop in which handlers run."""

    def call_soon(self: Any, callback: Any, *args: Any, context: Context | None = None) -> Any:
        queue = QUEUE.get() if context is None else context.get(QUEUE)
        if queue is None or queue.order is None or queue.loop is not self:
            if queue:
                queue.scheduled += 1
            return super().call_soon(callback, *args, context=context)  # type: ignore[misc]
        queue.callbacks.append(handle := Callback(callback, args, context))
        queue.order.wake()
        return handle

    def call_later(self: Any, delay: float, callback: Any, *args: Any, context: Context | None = None) -> Any:
        if queue := _queue_of(self, context):
            return queue.add_timer(delay, callback, args, context)
        return super().call_later(delay, callback, *args, context=context)  # type: ignore[misc]

    def call_at(self: Any, when: float, callback: Any, *args: Any, context: Context | None = None) -> Any:
        if queue := _queue_of(self, context):
            return queue.add_timer(when - self.time(), callback, args, context)
        return super().call_at(when, callback, *args, context=context)  # type: ignore[misc]

    def time(self: Any) -> Any:
        if (queue := QUEUE.get()) is None or queue.order is None:
            return super().time()  # type: ignore[misc]
        return queue.clock or max(super().time(), queue.floor)  # type: ignore[misc]

    def create_future(self: Any) -> Any:
        future = super().create_future()  # type: ignore[misc]
        if queue := _queue_of(self):
            queue.futures[future] = False
        return future

    def run_in_executor(self: Any, executor: Executor | None, *args: Any) -> Any:
        if executor is None or isinstance(executor, ThreadPoolExecutor):  # these count their calls
            future = super().run_in_executor(executor, *args)  # type: ignore[misc]
        else:
            count(call := executor.submit(*args), current_attempt())
            future = asyncio.wrap_future(call, loop=self)
        if queue := _queue_of(self):
            queue.futures[future] = True
        return future

    def create_task(self: Any, coro: Any, **options: Any) -> Any:
        task = super().create_task(coro, **options)  # type: ignore[misc]
        count(task, current_attempt(options.get("context")))
        if queue := _queue_of(self):
            error = sys.exception()
            queue.tasks[task] = asyncio.current_task(self), queue.handled_error() if error is None else error
        return task


def _queue_of(loop: object, context: Context | None = None) -> RunQueue | None:
    queue = QUEUE.get() if context is None else context.get(QUEUE)
    return queue if queue and queue.is_open and queue.loop is loop else None


@cache
def with_routing(kind: type) -> type:
    """The subclass of a loop's class in which handlers run."""
    return type(kind.__name__, (Routing, kind), {})
