"""The calls and tasks for which an attempt's end waits. tests/integration/workers/test_ends_of_attempts.py has the rest."""

import asyncio
import threading
from concurrent.futures import Executor, Future, ThreadPoolExecutor
from contextvars import Context
from types import SimpleNamespace

import pytest
from rota.sched.handlers.context import CURRENT
from rota.workers.attempts.parts import Execution
from rota.workers.attempts.tracebacks import traceback_of
from rota.workers.concurrency import event_loop, left_work
from rota.workers.concurrency.left_work import left_by, watch_generators, watch_pools
from rota.workers.deferred_ends import report_of

from tests.waiting import BOUND, until, until_async


class Run:
    def __init__(self, phase="returned", **state):
        watch_pools()
        usual = {"over": False, "asleep": False, "only_sleeps": False}
        self._whole = self.attempt = SimpleNamespace(
            run=SimpleNamespace(key="7"), execution=Execution(phase), **usual | state
        )
        self.variables = Context()
        self.variables.run(CURRENT.set, self)

    def start(self, coroutine):
        return asyncio.create_task(coroutine, context=self.variables.copy())


def in_own_loop(coroutine):
    with asyncio.Runner(loop_factory=event_loop.new_loop) as runner:
        runner.run(coroutine)


async def work():
    await asyncio.sleep(BOUND)


@pytest.mark.parametrize("phase", ["returned", "raised"])
@pytest.mark.parametrize("nested", [False, True])
def test_a_call_in_a_pool_counts_until_it_ends_however_long_that_takes(phase, nested):
    run, stop = Run(phase=phase, waits_since=-1e9), threading.Event()
    with ThreadPoolExecutor(2) as pool:
        if nested:
            call = run.variables.run(pool.submit, pool.submit, stop.wait, BOUND).result()
        else:
            call = run.variables.run(pool.submit, stop.wait, BOUND)
        assert left_by(run.attempt) == [call]
        stop.set()
    until(lambda: not run.attempt.execution.unfinished, "the call to be forgotten")


def test_a_plain_thread_does_not_count():
    run, stop = Run(phase="raised"), threading.Event()
    run.variables.run(threading.Thread(target=stop.wait, args=[BOUND]).start)
    assert not left_by(run.attempt)
    stop.set()


def test_a_call_that_the_loop_gives_to_any_executor_counts_after_its_cancel():
    run, call = Run(), Future()

    class Other(Executor):
        def submit(self, *_):
            call.set_running_or_notify_cancel()
            return call

    async def main():
        run.variables.run(asyncio.get_running_loop().run_in_executor, Other(), int).cancel()
        await asyncio.sleep(0)
        assert left_by(run.attempt) == [call]

    in_own_loop(main())


def test_a_task_counts_for_the_run_whose_variables_it_has_and_so_do_its_own_tasks():
    run, other, tasks = Run(), Run(), []

    async def dispatch():
        tasks.append(asyncio.create_task(work()))
        tasks.append(asyncio.create_task(work(), context=Context()))
        assert left_by(run.attempt) == tasks[:1], "a task does not wait for itself"

    async def main():
        await run.start(dispatch())
        assert (left_by(run.attempt), left_by(other.attempt)) == (tasks[:1], [])
        assert "in its task 'work'" in report_of(run.attempt, "dead")
        tasks[0].cancel()
        await until_async(lambda: not run.attempt.execution.unfinished)

    in_own_loop(main())


@pytest.mark.parametrize(("phase", "limit"), [("returned", "AFTER_SUCCESS"), ("raised", "AFTER_FAILURE")])
def test_an_endless_task_counts_only_for_a_while_and_goes_on(monkeypatch, caplog, phase, limit):
    async def main():
        task = (run := Run(phase=phase)).start(work())
        assert left_by(run.attempt) == [task]
        monkeypatch.setattr(left_work, limit, 0.0)
        assert (left_by(run.attempt), left_by(run.attempt)) == ([], [])
        assert caplog.text.count("run 7: its task 'work' is still running") == 1
        assert not task.cancelling()

    in_own_loop(main())


@pytest.mark.parametrize("only_sleeps", [False, True])
def test_a_run_that_goes_to_sleep_waits_for_its_tasks_only_after_a_failed_step(only_sleeps):
    async def main():
        task = (run := Run(phase="raised", asleep=True, only_sleeps=only_sleeps)).start(work())
        assert left_by(run.attempt) == ([] if only_sleeps else [task])

    in_own_loop(main())


def test_the_clean_up_of_a_generator_that_a_handler_has_left_counts_without_a_gap():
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
        return left_by(run.attempt)  # the attempt may end before the loop has begun to close it

    async def main():
        watch_generators()
        assert await run.start(handler())
        for _ in range(10):
            assert left_by(run.attempt)
            await asyncio.sleep(0)
        saved.set()
        await until_async(lambda: not run.attempt.execution.unfinished)

    in_own_loop(main())


def test_a_stored_traceback_does_not_show_the_replacement_of_submit():
    watch_pools()
    (pool := ThreadPoolExecutor(1)).shutdown()
    with pytest.raises(RuntimeError) as raised:
        pool.submit(int)

    shown = traceback_of(raised.value)
    assert ("test_left_work.py" in shown, "concurrency/left_" in shown, "replacements.py" in shown) == (
        True,
        False,
        False,
    )
