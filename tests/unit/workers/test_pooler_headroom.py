"""The probes that keep a server connection of a pooler free. The connection here only takes time, or fails."""

import asyncio
import gc
import threading
import time
from contextvars import copy_context
from unittest.mock import Mock

from rota.sched.base.errors import Unreachable
from rota.sched.handlers.context import CURRENT
from rota.sched.store.postgres.connections import pooler_headroom
from rota.sched.store.postgres.connections.pooler_headroom import Headroom
from rota.workers.concurrency.left_work import watch_pools


def test_a_slow_login_does_not_count_as_a_full_pool(monkeypatch):
    monkeypatch.setattr(pooler_headroom, "is_async", lambda _: False)
    logins, events = [3 * pooler_headroom.PROBE_SECONDS], []

    def run(_):
        if logins:
            time.sleep(logins.pop())
            events.append("login")

    Headroom(Mock(run=run)).enter(None, lambda: events.append("begin"), lambda: events.append("rollback"))
    assert events == ["login", "begin"]


async def test_a_probe_that_fails_after_the_wait_for_it_logs_nothing(caplog):
    late = threading.Event()

    def run(_):
        late.wait()
        raise Unreachable("no answer")

    headroom = Headroom(Mock(run=run))
    probe = headroom._thread.submit(headroom._run_probe)
    await pooler_headroom._await(probe, 0.01)
    late.set()
    await asyncio.to_thread(headroom._thread.shutdown)
    del probe
    gc.collect()
    assert caplog.records == []


def test_the_end_of_an_attempt_does_not_wait_for_a_probe_that_it_has_started():
    """Behind a full pooler, the probe would get its connection only after that end."""
    watch_pools()
    attempt, free = Mock(execution=Mock(unfinished={})), threading.Event()
    headroom, variables = Headroom(Mock(run=lambda _: free.wait())), copy_context()
    variables.run(CURRENT.set, Mock(_whole=attempt))
    probe = variables.run(headroom._start_probe)
    left = [*attempt.execution.unfinished]
    free.set()
    assert (probe.result(), left) == (True, [])
