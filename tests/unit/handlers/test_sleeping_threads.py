"""A sync run sleeps only when none of its threads works."""

import asyncio
import queue
import threading
import time
from concurrent.futures import Future, ThreadPoolExecutor, as_completed, wait
from contextlib import suppress
from functools import partial

import pytest
from asgiref.sync import sync_to_async
from rota import Context
from rota.sched.handlers.exceptions import Suspend
from rota.workers.steps.tasks import branches

from tests.unit.handlers import test_steps
from tests.unit.handlers.test_steps import outcomes
from tests.waiting import BOUND, until

start = test_steps.start
WORK = {
    "a loop": lambda: asyncio.run(asyncio.sleep(0.2)),
    "a future": lambda: wait([Future()], 0.2),
    "a semaphore": lambda: threading.Semaphore(0).acquire(timeout=0.2),
    "a timer": int,
}


def poll(ended):
    while not ended:
        time.sleep(0.01)


@pytest.mark.parametrize(
    "asker",
    [
        "the handler",
        "a pool",
        "a plain thread",
        "a queued call",
        "a woken thread",
        "a timer",
        "a loop",
        "a semaphore",
        "a future",
    ],
)
def test_a_thread_that_is_on_its_way_to_a_step_keeps_the_run_awake(start, asker):
    asked = []

    def ask(ctx):
        WORK.get(asker, partial(time.sleep, 0.05))()
        ctx.step("ask", asked.append, asker)

    def flow(ctx: Context):
        with ThreadPoolExecutor(2) as pool:
            answer = pool.submit(ctx.wait_for, "answer", timeout="1d", default="timed out")
            if asker == "a plain thread":
                (thread := threading.Thread(target=ask, args=[ctx])).start()
                thread.join()
            elif asker == "a timer":
                (timer := threading.Timer(0.2, ask, [ctx])).start()
                answer.result()
                timer.join()  # only the resume gets here. Rota refuses a step that begins after the handler's end
            elif asker in {"a queued call", "a pool"}:
                wait([pool.submit(time.sleep, 0.05 * (asker == "a queued call")), pool.submit(ask, ctx)])
            else:
                for _ in range(20 * (asker == "a woken thread")):
                    with ThreadPoolExecutor(1) as other:
                        other.submit(time.sleep, 0.002).result()
                ask(ctx)
            return answer.result()

    box, job = start(flow)
    assert (outcomes(box), asked) == (["sleep"], [asker])
    box.client.signal(job, "answer", "yes")
    box.run_due()
    assert (box.client.wait(job, timeout=0), asked) == ("yes", [asker])


@pytest.mark.parametrize("join", ["result", "wait", "exit", "as_completed", "with a heartbeat"])
def test_threads_that_only_wait_let_the_run_sleep(start, caplog, join):
    def flow(ctx: Context):
        with ThreadPoolExecutor(2) as pool:
            rests = [pool.submit(ctx.sleep, str(n), "1d") for n in range(3)]  # the third is queued
            if join == "result":
                rests[0].result()
            elif join == "wait":
                wait(rests)
            elif join == "as_completed":
                next(as_completed(rests))
            elif join == "with a heartbeat":
                threading.Thread(target=(ended := threading.Event()).wait, args=[BOUND]).start()
                wait(rests)
                ended.set()

    box, _ = start(flow)
    assert (outcomes(box), "still works" in caplog.text) == (["sleep"], False)


def test_a_thread_that_may_be_blocked_delays_the_sleep_only_for_a_while(start, caplog, monkeypatch):
    lock = threading.Lock()

    def rest(ctx, name):
        with lock, suppress(Suspend):
            ctx.sleep(name, "1d")

    def flow(ctx: Context):
        with ThreadPoolExecutor(2) as pool:
            wait([pool.submit(rest, ctx, name) for name in "ab"])

    monkeypatch.setattr(branches, "PATIENCE", 0.1)
    box, _ = start(flow)
    assert (outcomes(box), caplog.text.count("still works outside the steps")) == (["sleep"], 1)


def test_a_thread_leaves_most_of_the_timeout_to_the_steps_after_a_sleep(start):
    def flow(ctx: Context):
        threading.Thread(target=poll, args=[ended := []]).start()
        try:
            for n in range(100):
                ctx.sleep(str(n), 0.15)
        finally:
            ended.append(True)

    box, job = start(flow, timeout=4)
    assert (outcomes(box), len(box.client.get(job).steps) < 5) == (["sleep"], True)


def test_a_signal_reaches_a_handler_that_gives_its_waiting_thread_a_timeout(start):
    def flow(ctx: Context):
        answers = queue.Queue()
        threading.Thread(target=lambda: answers.put(ctx.wait_for("go"))).start()
        until(lambda: ctx.app.client.get(ctx.job_id).steps)
        ctx.app.client.signal(ctx.job_id, "go", "yes")
        return answers.get(timeout=BOUND)

    box, job = start(flow)
    assert (outcomes(box), box.client.wait(job, timeout=0)) == (["succeeded"], "yes")


@pytest.mark.parametrize("decorated", [False, True])
def test_a_wait_in_a_thread_of_an_async_handler_lets_the_run_sleep(start, caplog, decorated):
    async def flow(ctx: Context):
        await sync_to_async(ctx.sleep)("rest", "1d")

    def wrapped(ctx: Context):
        return flow(ctx)

    box, _ = start(wrapped if decorated else flow)
    assert (outcomes(box), "still works" in caplog.text) == (["sleep"], False)


def test_the_steps_before_and_after_a_sleep_do_not_share_a_timeout_because_of_a_thread(start):
    attempts = []

    def flow(ctx: Context):
        threading.Thread(target=poll, args=[ended := []]).start()
        try:
            for n in range(2):
                ctx.step(f"batch {n}", lambda: time.sleep(0.35) or attempts.append(ctx.fence))
                ctx.sleep(f"rest {n}", 0.01)
        finally:
            ended.append(True)

    box, job = start(flow, timeout=3)
    box.advance("1m")
    assert (box.client.get(job).state, len(set(attempts))) == ("succeeded", 2)


def test_a_run_that_has_used_much_of_its_timeout_waits_for_its_thread_in_a_new_attempt(start):
    asked = []

    def flow(ctx: Context):
        ctx.step("long", time.sleep, 1.1)
        with ThreadPoolExecutor(1) as pool:
            pool.submit(ctx.wait_for, "answer")
            time.sleep(0.1)
            ctx.step("ask", asked.append, True)

    box, _ = start(flow, timeout=10)
    box.advance("1m")
    assert asked == [True]


@pytest.mark.parametrize("before", [0, 1.5])
def test_a_loop_that_polls_a_future_between_sleeps_ends_after_its_thread(start, before):
    def work(ctx):
        time.sleep(before)
        ctx.step("upload", time.sleep, 0.1)

    def flow(ctx: Context):
        with ThreadPoolExecutor(1) as pool:
            future, ticks = pool.submit(work, ctx), 0
            while not future.done():
                ctx.sleep(f"tick {(ticks := ticks + 1)}", "1h")
        ctx.sleep("end", "1h")
        return ticks

    box, job = start(flow)
    box.advance("3h")
    assert box.client.wait(job, timeout=0) == 1
