"""A failed handler's end cancels and waits for its own work only. tests/integration/workers/test_ends_of_attempts.py has the rest."""

import asyncio
import logging.handlers
import multiprocessing
import queue
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextvars import Context
from multiprocessing.pool import ThreadPool
from types import SimpleNamespace

import anyio.to_thread
import pytest
from rota import App
from rota.sched.handlers.callables import is_of_app
from rota.sched.handlers.context import CURRENT
from rota.workers.attempts.tracebacks import traceback_of
from rota.workers.held_ends import report_of
from rota.workers.runtime import left_threads
from rota.workers.runtime.left_tasks import cancel_tasks, count_left, count_work
from rota.workers.runtime.left_threads import works_for
from rota.workers.runtime.started_threads import note_closing_generators

from tests.waiting import BOUND, until, until_async


class Run:
    def __init__(self):
        count_work()
        self._whole, self.variables = SimpleNamespace(over=False, run=SimpleNamespace(key="7")), Context()
        self.variables.run(CURRENT.set, self)

    def start(self, coroutine):
        return asyncio.create_task(coroutine, context=self.variables.copy())

    async def fails(self, coroutine):
        """Ends as a worker ends a failed handler. Returns whether the end has to wait."""

        async def handler():
            try:
                await coroutine
            except KeyError as error:
                count_left(error)
                cancel_tasks(self._whole)

        await self.start(handler())
        await asyncio.sleep(0.01)
        return works_for(self._whole, failed=True)


async def work():
    await asyncio.sleep(BOUND)


async def fail():
    raise KeyError


@pytest.mark.parametrize("whose", ["another run's", "its own, for which another run waits", "its own"])
async def test_a_gather_that_fails_cancels_no_task_of_a_neighbour(whose):
    run, other = Run(), Run()
    task = (other if whose == "another run's" else run).start(work())

    async def awaits():
        await task

    async def handler():
        await asyncio.gather(task, fail())

    neighbour = other.start(work() if whose == "its own" else awaits())
    assert (await run.fails(handler()), task.cancelled()) == ("waits" in whose, whose == "its own")
    neighbour.cancel()


async def test_a_task_in_a_variable_goes_on_and_a_thread_of_the_process_does_not_count():
    stop, tasks = threading.Event(), []
    (shared := threading.Thread(target=stop.wait, args=[BOUND], daemon=False)).start()

    async def handler(_thread):
        tasks.append(alert := asyncio.create_task(work()))
        raise KeyError(alert)

    assert await (run := Run()).fails(handler(shared))
    assert tasks[0].cancel()
    await asyncio.sleep(0.01)
    assert not works_for(run._whole, failed=True)
    stop.set()


async def test_anyio_takes_its_function_by_name():
    count_work()
    assert await anyio.to_thread.run_sync(func=int) == 0


async def test_a_thread_that_a_library_has_started_does_not_count():
    listener = logging.handlers.QueueListener(queue.Queue())

    async def handler():
        listener.start()
        threading.Event().wait(0.001)
        raise KeyError

    assert not await Run().fails(handler())
    listener.stop()


def test_an_installed_package_is_of_the_app_once_it_has_a_handler():
    def code(path):
        return compile("def pay(): ...", f"/venv/lib/python3.11/site-packages/{path}", "exec")

    assert not is_of_app(code("payroll_app/threads.py"))
    exec(code("payroll_app/tasks.py"), names := {"__name__": "payroll_app.tasks"})
    App("payroll").handler(names["pay"])
    assert [is_of_app(code(f"{package}/threads.py")) for package in ("payroll_app", "payroll_apps")] == [True, False]


def started(function, *args, **options):
    (thread := threading.Thread(target=function, args=args, **options)).start()
    return thread


def in_thread_pool(work):
    began = threading.Event()
    with ThreadPool(1) as pool:
        pool.apply_async(lambda: (began.set(), work()))
        began.wait()


@pytest.mark.parametrize(
    "leave",
    [
        lambda work: started(work, daemon=True),
        lambda work: started(started, work).join(),
        lambda work: started(ThreadPoolExecutor(1).submit, work).join(),
        in_thread_pool,
    ],
    ids=["a daemon", "a thread of a thread", "a call of a thread", "a ThreadPool"],
)
def test_the_threads_of_a_failed_handler_count_until_they_end(leave):
    run, stop = Run(), threading.Event()
    run.variables.run(leave, lambda: stop.wait(BOUND))
    assert (works_for(run._whole, failed=True), works_for(run._whole, failed=False)) == (True, False)
    stop.set()
    until(lambda: not works_for(run._whole, failed=True), "the end of the work")


@pytest.mark.parametrize("arrives", [False, True])
def test_after_a_success_a_thread_counts_only_if_the_latest_wait_was_in_vain(arrives):
    run, stop, answer = Run(), threading.Event(), threading.Event()

    def handler():
        started(stop.wait, BOUND, daemon=True)
        answer.wait(0.001)
        if arrives:
            threading.Timer(0.05, answer.set).start()
            answer.wait(BOUND)

    run.variables.run(handler)
    assert works_for(run._whole, failed=False) is not (arrives and answer.is_set())
    stop.set()


def test_an_idle_consumer_holds_nothing_up_and_an_endless_thread_only_for_a_while(monkeypatch, caplog):
    run, stop, inbox = Run(), threading.Event(), queue.Queue()
    consumer = run.variables.run(started, inbox.get)
    until(lambda: not works_for(run._whole, failed=True), "the consumer to be idle")
    run.variables.run(consumer.join, 0.001)
    assert (works_for(run._whole, failed=True), caplog.text) == (False, "")
    monkeypatch.setattr(left_threads, "GUESS_SECONDS", 0.05)
    run.variables.run(started, stop.wait, BOUND, name="flusher")
    assert "flusher" in report_of(run._whole, "dead", failed=True)
    until(lambda: not works_for(run._whole, failed=True), "the end of the wait")
    assert caplog.text.count("run 7: its thread 'flusher' is still running") == 1
    inbox.put(stop.set())


def test_a_process_counts_if_its_join_has_timed_out():
    run, process = Run(), multiprocessing.get_context("spawn").Process(target=time.sleep, args=[BOUND])
    run.variables.run(process.start)
    assert (works_for(run._whole, failed=True), works_for(run._whole, failed=False)) == (True, False)
    run.variables.run(process.join, 0.01)
    assert works_for(run._whole, failed=False)
    process.kill()
    process.join()
    assert not works_for(run._whole, failed=False)


async def test_a_failed_handler_waits_for_no_idle_task_and_for_an_endless_one_only_a_while(monkeypatch, caplog):
    monkeypatch.setattr(left_threads, "GUESS_SECONDS", 0.05)
    run, tasks, inbox = Run(), [], asyncio.Queue()

    async def consume():
        await inbox.get()

    async def handler(function):
        tasks.append(asyncio.create_task(function()))
        await asyncio.sleep(0)
        raise KeyError

    assert not await Run().fails(handler(consume))
    assert await run.fails(handler(work))
    await until_async(lambda: not works_for(run._whole, failed=True))
    assert "run 7: its task 'work' is still running" in caplog.text
    assert all(task.cancel() for task in tasks)


@pytest.mark.parametrize("way", ["of a library's coroutine", "of a task that was left"])
async def test_a_failed_handler_waits_for_a_task(way):
    run, go, tasks = Run(), asyncio.Event(), []

    async def dispatch():
        await go.wait()
        tasks.append(asyncio.create_task(work()))

    async def handler():
        tasks.append(asyncio.create_task(asyncio.sleep(BOUND) if "library" in way else dispatch()))
        raise KeyError

    assert await run.fails(handler())
    go.set()
    await asyncio.sleep(0.01)
    assert works_for(run._whole, failed=True)
    tasks[-1].cancel()
    await until_async(lambda: not works_for(run._whole, failed=True))


async def test_the_clean_up_of_a_generator_that_a_handler_has_left_counts_after_a_success():
    run, saved = Run(), asyncio.Event()

    async def stream():
        try:
            yield
        finally:
            await saved.wait()

    async def rows():
        async for each in stream():
            yield each

    async def handler():
        async for _ in rows():
            break
        return works_for(run._whole, failed=False)  # the attempt may end before the loop has begun to close it

    note_closing_generators()
    assert await run.start(handler())
    for _ in range(10):
        assert works_for(run._whole, failed=False)
        await asyncio.sleep(0)
    saved.set()
    await until_async(lambda: not works_for(run._whole, failed=False))


def test_a_stored_traceback_does_not_show_the_wrappers_of_asyncio():
    count_work()
    with pytest.raises(TypeError) as raised:
        asyncio.wait([], no_such_option=1)

    assert "test_left_tasks.py" in traceback_of(raised.value)
    assert "runtime/left_" not in traceback_of(raised.value)
