"""Finding the run that blocks a worker's event loop, and handing back all runs."""

import asyncio
import json
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest
from rota.sched.handlers.context import CURRENT
from rota.sched.node.stats import Stats
from rota.workers.execution import blocked_loop
from rota.workers.execution.blocked_loop import WorkerHeartbeat, blocker
from rota.workers.execution.context import RunContext

from tests.unit.conftest import AnyStore, a_delivered_attempt


async def test_a_blocking_task_is_traced_to_the_attempt_that_started_it():
    async def block():
        with ThreadPoolExecutor(1) as thread:
            return thread.submit(blocker).result()

    assert await asyncio.gather(block()) == [None]
    attempt = a_delivered_attempt()
    attempt.handler.timeout = None
    CURRENT.set(RunContext(attempt, None, None))
    assert await asyncio.gather(block()) == [attempt]


def a_run(handler):
    attempt = a_delivered_attempt()
    attempt.handler = handler
    return attempt


@pytest.mark.parametrize("known", [True, False])
async def test_only_coroutines_that_may_have_blocked_the_loop_are_charged(monkeypatch, known):
    """If the cause is known, runs of its handler fail with LoopBlocked. Otherwise, all coroutines count a lost worker."""
    handlers = [
        SimpleNamespace(
            name=name, is_async=name in {"bad", "good"}, isolate=None, hosted=False, repeatable=name != "once"
        )
        for name in ("bad", "good", "sync", "once")
    ]
    cause, same, other, thread, once = (a_run(handlers[n]) for n in (0, 0, 1, 2, 3))
    once.execution.started = 1.0  # a hand-back would start it a second time
    written = []
    connection = SimpleNamespace(run=lambda txn: written.extend(txn[1][0]))
    store = AnyStore()
    store.connection = lambda _: connection
    running = dict(enumerate([cause, same, other, thread, once]))
    heartbeat = WorkerHeartbeat(store, 1, None, Stats(), beat=1.0, figures=None, running=running)
    monkeypatch.setattr(blocked_loop, "blocker", lambda: cause if known else None)
    heartbeat.hand_back(60.0)
    errors = {back.key: back.error and json.loads(back.error)["type"] for back in written}
    if known:
        assert errors == {
            cause.run.key: "LoopBlocked",
            same.run.key: "LoopBlocked",
            other.run.key: "WorkerStopped",
            thread.run.key: "WorkerStopped",
        }
    else:
        assert errors == {thread.run.key: "WorkerStopped"}
