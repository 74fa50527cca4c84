"""The threads that runs borrow from asyncio and asgiref."""

from __future__ import annotations

import asyncio
import sys
import threading
from contextlib import suppress
from importlib import import_module

import pytest
from asgiref.sync import sync_to_async
from rota.sched.base.imported import imported
from rota.sched.handlers.context import CURRENT
from rota.workers.concurrency import run_threads
from rota.workers.concurrency.run_threads import PER_RUN, RunThread, Threads

from tests.waiting import BOUND, until, until_async


@pytest.fixture
def gate():
    yield (event := threading.Event())
    event.set()
    until(lambda: not run_threads.stuck(0))


async def test_a_run_has_a_limited_number_of_threads_and_leaves_the_others_theirs(gate):
    asyncio.get_running_loop().set_default_executor(Threads())
    began = []

    async def run(calls, function):
        CURRENT.set(object())
        return await asyncio.gather(*(asyncio.to_thread(function) for _ in range(calls)))

    hangs = asyncio.create_task(run(PER_RUN + 3, lambda: (began.append(1), gate.wait(BOUND))[1]))
    await until_async(lambda: len(began) == PER_RUN)
    assert await asyncio.create_task(run(50, lambda: 7)) == [7] * 50
    assert (len(began), run_threads.stuck(0)) == (PER_RUN, 0)
    gate.set()
    assert await hangs == [True] * (PER_RUN + 3)


@pytest.mark.parametrize("in_thread", [asyncio.to_thread, lambda function: sync_to_async(function)()])
async def test_a_call_is_stuck_once_its_caller_has_given_up(gate, in_thread):
    asyncio.get_running_loop().set_default_executor(threads := Threads())
    began = threading.Event()
    with RunThread().for_asgiref():
        task = asyncio.create_task(in_thread(lambda: (began.set(), gate.wait(BOUND))))
        await until_async(began.is_set)
        task.cancel()
        with suppress(asyncio.CancelledError):
            await task
    await until_async(lambda: run_threads.stuck(0) == 1)
    assert run_threads.stuck(BOUND) == 0
    threads.shutdown()


async def test_each_run_has_one_thread_for_asgiref_and_a_late_task_still_gets_one():
    async def run():
        with RunThread().for_asgiref():
            threads = {await sync_to_async(threading.current_thread)() for _ in range(3)}
        return [*threads, await sync_to_async(threading.current_thread)()]

    threads = [thread for each in await asyncio.gather(run(), run()) for thread in each]
    assert len(set(threads)) == len(threads) == 4
    await until_async(lambda: not any(thread.is_alive() for thread in threads))


def test_a_library_that_another_thread_is_still_importing_is_used_only_once_it_is_whole(tmp_path, monkeypatch):
    (tmp_path / "slow_library.py").write_text("import time\ntime.sleep(0.2)\nWHOLE = True\n")
    monkeypatch.syspath_prepend(tmp_path)
    assert imported("slow_library") is None
    threading.Thread(target=import_module, args=["slow_library"]).start()
    until(lambda: "slow_library" in sys.modules)
    assert imported("slow_library").WHOLE
    del sys.modules["slow_library"]
