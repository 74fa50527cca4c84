"""The executor runs handlers in threads and tasks, and gives up those that do not end."""

import asyncio
import threading
import time
import traceback
from concurrent.futures import Future
from types import SimpleNamespace

import pytest
from rota.sched.handlers.context import CURRENT
from rota.workers.attempts import attempt as attempts_module
from rota.workers.attempts.parts import Execution
from rota.workers.concurrency.left_work import watch_pools
from rota.workers.concurrency.run_threads import Threads
from rota.workers.execution import executor as module
from rota.workers.execution.executor import Executor
from rota.workers.service import Worker

from tests.conftest import BOUND
from tests.waiting import until_async

THREADS = 4


class Attempt:
    """The attributes of an attempt that the executor uses."""

    cancelled = isolated = over = False
    ownership, began = "owned", None
    run = SimpleNamespace(key="run", attempt=1, paced=False)
    lingered, steps = 0.0, None
    timed_out = attempts_module.Attempt.timed_out

    def __init__(self, call, *, is_async=False, timeout=None):
        self.invoke = call
        self.handler = SimpleNamespace(is_async=is_async, items=None)
        self.timeout, self.in_loop, self.execution = timeout, is_async, Execution()


def handler_threads():
    return sum(thread.name == "handler" for thread in threading.enumerate())


async def begun(attempts):
    await until_async(lambda: all(attempt.execution.started is not None for attempt in attempts))


class Bench:
    """An executor, and the attempts that have ended. Each attempt is its own context."""

    async def __aenter__(self):
        self.ends = []
        self.executor = Executor(THREADS, lambda attempt: attempt, None, self.ends.extend)
        return self

    async def __aexit__(self, *_):
        self.executor.close()
        await until_async(lambda: not self.executor.busy)

    async def ended(self, number):
        await until_async(lambda: len(self.ends) >= number)


async def test_all_threads_run_handlers_at_the_same_time():
    async with Bench() as bench:
        together = threading.Barrier(THREADS, timeout=BOUND)
        bench.executor.submit([Attempt(together.wait) for _ in range(THREADS)])
        await bench.ended(THREADS)
        assert [error for _, _, error in bench.ends] == [None] * THREADS


@pytest.mark.parametrize("end", ["timeout", "cancel", "the handler gives up"])
async def test_an_attempt_works_until_the_thread_that_it_has_awaited_ends(end):
    watch_pools()
    asyncio.get_running_loop().set_default_executor(Threads())
    working, gate = threading.Event(), threading.Event()

    async def handler():
        CURRENT.set(SimpleNamespace(_whole=attempt))
        async with asyncio.timeout(0.2 if end == "the handler gives up" else None):
            await asyncio.to_thread(lambda: (working.set(), gate.wait(BOUND)))

    attempt = Attempt(handler, is_async=True, timeout=0.2 if end == "timeout" else None)
    async with Bench() as bench:
        bench.executor.submit([attempt])
        await until_async(working.is_set)
        if end == "cancel":
            bench.executor.abandon(attempt)
        await bench.ended(1)
        assert bench.executor.works(attempt)
        gate.set()
        await until_async(lambda: not bench.executor.works(attempt))


async def test_a_short_handler_does_not_wait_for_long_ones():
    async with Bench() as bench:
        gate = threading.Event()
        bench.executor.submit([Attempt(lambda: gate.wait(BOUND)) for _ in range(THREADS - 1)])
        for n in range(50):
            bench.executor.submit([Attempt(lambda: None)])
            await bench.ended(n + 1)
        gate.set()
        await bench.ended(50 + THREADS - 1)


async def test_each_of_many_attempts_ends_with_its_own_result_or_error():
    async with Bench() as bench:

        def raises():
            raise ValueError("no")

        bench.executor.submit([Attempt(raises if n % 2 else lambda: None) for n in range(2000)])
        await bench.ended(2000)
        assert sum(isinstance(error, ValueError) for _, _, error in bench.ends) == 1000


async def test_attempts_that_no_thread_has_started_can_be_taken_back():
    async with Bench() as bench:
        gate = threading.Event()
        first = [Attempt(lambda: gate.wait(BOUND)) for _ in range(THREADS)]
        bench.executor.submit(first)
        await begun(first)
        more = [Attempt(lambda: None) for _ in range(3)]
        bench.executor.submit(more)
        assert bench.executor.unstarted() == more
        gate.set()
        await bench.ended(THREADS)
        assert len(bench.ends) == THREADS


@pytest.fixture
def impatient(monkeypatch):
    """The executor gives up handlers as soon as their time is over."""
    monkeypatch.setattr(module, "PATIENCE", -1.0)


class Stubborn:
    """Handlers that ignore every cancel and end only when `gate` opens."""

    def __init__(self):
        self.gate = threading.Event()
        self.cancelled = False

    def attempt(self, kind):
        call = {"coroutine": self.swallow, "thread": lambda: self.gate.wait(BOUND)}[kind]
        return Attempt(call, is_async=kind == "coroutine", timeout=0.01)

    async def swallow(self):
        while not self.gate.is_set():
            try:
                await asyncio.sleep(0.001)
            except asyncio.CancelledError:
                self.cancelled = True


@pytest.mark.parametrize("kind", ["coroutine", "thread"])
async def test_a_handler_that_outlives_its_timeout_is_given_up_and_its_later_end_is_ignored(impatient, kind):
    """It stays `busy`, but is no longer `ending`: a drain does not wait for it."""
    async with Bench() as bench:
        stubborn = Stubborn()
        attempt = stubborn.attempt(kind)
        bench.executor.submit([attempt])
        await until_async(lambda: stubborn.cancelled if kind == "coroutine" else attempt.execution.started)
        bench.executor.give_up_overdue()
        bench.executor.give_up_overdue()
        ((given_up, _, error),) = bench.ends
        assert (given_up, type(error)) == (attempt, TimeoutError)
        assert bench.executor.stuck == {attempt}
        assert bench.executor.busy
        assert not bench.executor.ending
        stubborn.gate.set()
        await until_async(lambda: not bench.executor.stuck)
        assert len(bench.ends) == 1


@pytest.mark.parametrize(("kind", "function"), [("coroutine", "swallow"), ("thread", "hang")])
async def test_the_error_of_a_stuck_handler_shows_where_it_is(impatient, kind, function):
    async with Bench() as bench:
        stubborn, entered = Stubborn(), threading.Event()

        def hang():
            entered.set()
            stubborn.gate.wait(BOUND)

        attempt = stubborn.attempt(kind) if kind == "coroutine" else Attempt(hang, timeout=1.0)
        bench.executor.submit([attempt])
        await until_async(lambda: stubborn.cancelled if kind == "coroutine" else entered.is_set())
        bench.executor.give_up_overdue()
        stubborn.gate.set()
        assert function in [frame.name for frame in traceback.extract_tb(bench.ends[0][2].__traceback__)]


async def test_a_coroutine_whose_answer_has_come_in_time_succeeds_behind_a_blocked_loop(impatient):
    async with Bench() as bench:
        answer = Future()
        bench.executor.submit([attempt := Attempt(lambda: asyncio.wrap_future(answer), is_async=True, timeout=0.05)])
        await asyncio.sleep(0)
        assert attempt.execution.started
        answer.set_result("in time")
        time.sleep(0.2)  # noqa: ASYNC251 - another handler blocks the loop
        bench.executor.give_up_overdue()
        await bench.ended(1)
        assert bench.ends == [(attempt, "in time", None)]


async def test_a_coroutine_that_keeps_blocking_the_loop_still_times_out():
    async def blocks():
        while True:
            time.sleep(0.1)  # noqa: ASYNC251 - the mistake
            await asyncio.sleep(0)

    async with Bench() as bench:
        bench.executor.submit([Attempt(blocks, is_async=True, timeout=0.01)])
        await bench.ended(1)
        assert isinstance(bench.ends[0][2], TimeoutError)


async def test_a_coroutine_without_timeout_that_swallows_its_cancel_is_given_up_as_cancelled(impatient):
    async with Bench() as bench:
        stubborn = Stubborn()
        attempt = stubborn.attempt("coroutine")
        attempt.timeout = None
        bench.executor.submit([attempt])
        await begun([attempt])
        bench.executor.give_up_overdue()
        assert bench.ends == []
        assert bench.executor.ending
        bench.executor.abandon(attempt)
        bench.executor.give_up_overdue()
        ((_, _, error),) = bench.ends
        assert isinstance(error, asyncio.CancelledError)
        stubborn.gate.set()


async def test_a_new_thread_replaces_each_stuck_one(impatient):
    """Once the stuck threads end, the number of threads is back to normal."""
    async with Bench() as bench:
        stubborn = Stubborn()
        attempts = [stubborn.attempt("thread") for _ in range(THREADS)]
        bench.executor.submit(attempts)
        await begun(attempts)
        bench.executor.give_up_overdue()
        together = threading.Barrier(THREADS, timeout=BOUND)
        bench.executor.submit([Attempt(together.wait) for _ in range(THREADS)])
        await bench.ended(2 * THREADS)
        assert [error for _, _, error in bench.ends[THREADS:]] == [None] * THREADS
        stubborn.gate.set()
        await until_async(lambda: not bench.executor.stuck)
        await until_async(lambda: handler_threads() == THREADS)


async def test_a_worker_with_more_stuck_handlers_than_slots_stops():
    worker, stop = object.__new__(Worker), asyncio.Event()
    worker._settings, worker.code = SimpleNamespace(concurrency=2), 0
    executor = SimpleNamespace(stuck={Attempt(None), Attempt(None)}, give_up_overdue=lambda: None)
    await worker._give_up_overdue(SimpleNamespace(executor=executor), stop)
    assert (stop.is_set(), worker.code) == (False, 0)
    executor.stuck.add(Attempt(None))
    await worker._give_up_overdue(SimpleNamespace(executor=executor), stop)
    assert (stop.is_set(), worker.code) == (True, 1)


def test_a_thread_that_outlives_the_event_loop_ends_quietly(monkeypatch):
    errors, gate, before = [], threading.Event(), set(threading.enumerate())
    monkeypatch.setattr(threading, "excepthook", errors.append)

    async def work():
        executor = Executor(1, lambda attempt: attempt, None, lambda _: None)
        executor.submit([Attempt(lambda: gate.wait(BOUND))])
        executor.close()

    asyncio.run(work())
    (thread,) = [each for each in threading.enumerate() if each.name == "handler" and each not in before]
    gate.set()
    thread.join(BOUND)
    assert (thread.is_alive(), errors) == (False, [])


async def test_only_attempts_that_have_waited_too_long_for_a_thread_are_taken_back():
    async with Bench() as bench:
        bench.executor.isolated, gate = SimpleNamespace(waiting=set()), threading.Event()
        attempts = [Attempt(lambda: gate.wait(BOUND)) for _ in range(THREADS + 2)]
        for attempt in attempts:
            attempt.began = 2.0 if attempt is attempts[-1] else 0.0
        bench.executor.submit(attempts)
        await until_async(lambda: all(each.execution.started for each in attempts[:THREADS]))
        assert bench.executor.waiting_since(1.0) == [attempts[-2]]
        gate.set()
        await bench.ended(THREADS + 1)
        assert not attempts[-2].execution.started
