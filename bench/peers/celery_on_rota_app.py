"""The tasks and producers of celery_app.py, which Rota stores and runs. The pool is one of threads, as it is there."""

from __future__ import annotations

import rota.sched.store.postgres.store  # noqa: F401 - like the peers, import the driver before the clock starts
from celery_app import app, enqueue, schedule, single
from rota_app import SETTLED as _SETTLED
from rota_app import WORKERS, prepare

__all__ = ["SETTLED", "WORKERS", "app", "enqueue", "prepare", "schedule", "single"]

app.conf.update(broker_transport="rota.contrib.celery:Transport", worker_pool="threads")
SETTLED = f"{_SETTLED} where handler like 'celery_app-%'"
