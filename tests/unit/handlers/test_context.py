"""The parts of a handler's context that need no store."""

import time
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

import pytest
from rota.sched.apps.app import App
from rota.sched.node.heartbeat import Lease, now
from rota.workers.execution import context as module
from rota.workers.execution.context import RunContext

from tests.unit.conftest import a_delivered_attempt

app = App("tests")


@app.handler(timeout=60)
def work() -> None: ...


@pytest.mark.parametrize(
    ("step", "passed", "cancelled"), [(3600, 0, False), (-3600, 0, False), (0, 61, True), (-3600, 61, True)]
)
def test_a_step_of_the_hosts_clock_cancels_nothing(monkeypatch, step, passed, cancelled):
    """`cancelled` uses the monotonic clock. Otherwise, a step of an hour would cost each run with a timeout an attempt."""
    attempt = a_delivered_attempt()
    attempt.handler = work
    lease = Lease(15)
    lease.renewed(now())
    ctx = RunContext(attempt, None, lease)
    assert ctx.deadline > datetime.now(UTC)

    class Stepped(datetime):
        @classmethod
        def now(cls, tz=None):
            return datetime.now(tz) + timedelta(seconds=step + passed)

    monkeypatch.setattr(module, "datetime", Stepped)
    monkeypatch.setattr(module, "time", SimpleNamespace(monotonic=lambda: time.monotonic() + passed))
    assert ctx.cancelled == cancelled
