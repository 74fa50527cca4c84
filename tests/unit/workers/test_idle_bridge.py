"""A worker that takes no task says why. Rota's own reports to Celery do not count as work."""

import time
from types import SimpleNamespace

import pytest
from rota.sched.base.stalls import Stalls
from rota.sched.model.celery_tasks import FIND_CANCELS
from rota.workers.hosted.bridge import Bridge


@pytest.mark.parametrize(("handler", "works"), [("shop-mail", True), (FIND_CANCELS, False)])
def test_only_a_task_ends_the_idle_time(handler, works):
    bridge = SimpleNamespace(_active_at=0.0, _stats=SimpleNamespace(stalls=Stalls()))
    attempt = SimpleNamespace(started=time.monotonic(), run=SimpleNamespace(handler=handler))
    Bridge._note_work(bridge, SimpleNamespace(attempt=attempt))
    assert (bridge._active_at > 0) is works
