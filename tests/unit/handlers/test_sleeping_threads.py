"""A sync run sleeps only when none of its threads works."""

import threading
import time
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import suppress

import pytest
from rota import Context
from rota.sched.handlers.exceptions import Suspend
from rota.workers.steps.tasks import branches

from tests.unit.handlers import test_steps
from tests.unit.handlers.test_steps import outcomes

start = test_steps.start


@pytest.mark.parametrize("asker", ["the handler", "a pool", "a plain thread", "a queued call", "a woken thread"])
def test_a_thread_that_is_on_its_way_to_a_step_keeps_the_run_awake(start, asker):
    asked = []

    def ask(ctx):
        time.sleep(0.05)
        ctx.step("ask", asked.append, asker)

    def flow(ctx: Context):
        with ThreadPoolExecutor(2) as pool:
            answer = pool.submit(ctx.wait_for, "answer", timeout="1d", default="timed out")
            if asker == "a plain thread":
                (thread := threading.Thread(target=ask, args=[ctx])).start()
                thread.join()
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


@pytest.mark.parametrize("join", ["result", "wait", "exit", "event"])
def test_threads_that_only_wait_let_the_run_sleep(start, caplog, join):
    def flow(ctx: Context):
        with ThreadPoolExecutor(2) as pool:
            rests = [pool.submit(ctx.sleep, str(n), "1d") for n in range(3)]  # the third is queued
            if join == "result":
                rests[0].result()
            elif join == "wait":
                wait(rests)
            elif join == "event":
                ended = threading.Event()
                rests[0].add_done_callback(lambda _: ended.set())
                ended.wait()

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
