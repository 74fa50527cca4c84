"""A failed handler's end cancels and waits for its own work only. tests/integration/workers/test_ends_of_attempts.py has the rest."""

import asyncio
import logging.handlers
import queue
import threading
from contextvars import Context
from types import SimpleNamespace

import anyio.to_thread
import pytest
from rota import App
from rota.sched.handlers.callables import is_of_app
from rota.sched.handlers.context import CURRENT
from rota.workers.runtime.left_tasks import cancel_tasks, count_left, count_work
from rota.workers.runtime.left_threads import works_for

from tests.waiting import BOUND


class Run:
    def __init__(self):
        count_work()
        self._whole, self.variables = SimpleNamespace(over=False, began=id(self)), Context()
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
