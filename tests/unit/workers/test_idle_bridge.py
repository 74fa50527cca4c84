"""A worker that takes no task says why. Rota's own reports to Celery do not count as work."""

import time
from datetime import timedelta
from types import SimpleNamespace

import pytest
from rota import App, every
from rota.sched.base.stalls import Stalls
from rota.testing import Sandbox
from rota.workers.hosted.bridge import Bridge
from rota.workers.hosted.reports import FIND_CANCELS


@pytest.mark.parametrize(("handler", "works"), [("shop-mail", True), (FIND_CANCELS, False)])
def test_only_a_task_ends_the_idle_time(handler, works):
    bridge = SimpleNamespace(_active_at=0.0, _stats=SimpleNamespace(stalls=Stalls()))
    attempt = SimpleNamespace(execution=SimpleNamespace(started=time.monotonic()), run=SimpleNamespace(handler=handler))
    Bridge._note_work(bridge, SimpleNamespace(attempt=attempt))
    assert (bridge._active_at > 0) is works


@pytest.mark.parametrize(("waits", "says"), [("task", "paused queue celery"), ("tick", "has been due")])
def test_a_schedule_that_has_run_does_not_hide_why_the_worker_is_idle(monkeypatch, caplog, waits, says):
    monkeypatch.setattr("rota.workers.hosted.bridge.LOOK_SECONDS", (0, 0))
    app = App("shop")
    tick = app.handler(lambda: None, name="tick", queue="celery")
    with Sandbox(app) as box:
        for number in range(12):
            box.client.submit(tick.call(), every("1m"), name=f"beat-{number}")
        box.advance("90s")
        if waits == "task":
            box.client.pause_queue("celery")
            box.now += timedelta(minutes=5)
            box.client.submit(tick.call())
        else:
            box.client.trigger("beat-0")
        Bridge._explain_first(SimpleNamespace(_store=box.client.store, _active_at=0.0), "celery")
    (line,) = (each for each in caplog.messages if each.startswith("this worker is idle"))
    assert says in line.partition("Of job")[2]


@pytest.mark.tier("rest")
@pytest.mark.parametrize(
    ("tick_is", "has_task"), [("paused", True), ("paused", False), ("too late", True), ("too late", False)]
)
def test_only_a_run_that_could_start_makes_an_idle_worker_a_stall(monkeypatch, tick_is, has_task):
    monkeypatch.setattr("rota.workers.hosted.bridge.LOOK_SECONDS", (0, 0))
    app = App("shop")
    tick = app.handler(lambda: None, name="tick", queue="celery")
    with Sandbox(app) as box:
        box.client.submit(tick.call(), every("1m"), name="beat", expires="4s" if tick_is == "too late" else None)
        for minute in range(13):
            box.now += timedelta(seconds=30)
            if minute == 1:
                task = box.client.submit(tick.call()) if has_task else None
            box._duties.claim()
            box.now += timedelta(seconds=30)
            box._duties.claim()
        if tick_is == "paused":
            box.client.pause("beat")
        else:
            box.now += timedelta(seconds=10)
        why = Bridge._explain_first(SimpleNamespace(_store=box.client.store, _active_at=0.0), "celery")
    assert task.id[:18] in why if task else why is None


def test_a_paused_schedule_does_not_hide_the_runs_of_another(monkeypatch):
    monkeypatch.setattr("rota.workers.hosted.bridge.LOOK_SECONDS", (0, 0))
    app = App("shop")
    tick = app.handler(lambda: None, name="tick", queue="celery")
    with Sandbox(app) as box:
        slow = box.client.submit(tick.call(), every("150s"))
        box.client.submit(tick.call(), every("1m"), name="fast")
        for _ in range(8):
            box.now += timedelta(seconds=30)
            box._duties.claim()
        box.client.pause("fast")
        why = Bridge._explain_first(SimpleNamespace(_store=box.client.store, _active_at=0.0), "celery")
    assert slow.id[:18] in why
