"""The tasks and producers of celery_app.py, which Rota stores and runs. The kind of pool is the same as there."""

from __future__ import annotations

import rota.contrib.celery
import rota.sched.store.postgres.store  # noqa: F401 - like the peers, import the driver before the clock starts
from celery_app import app, in_groups, in_threads, schedule, single
from rota_app import SETTLED as _SETTLED
from rota_app import WORKERS, prepare

__all__ = ["SETTLED", "WORKERS", "app", "enqueue", "in_groups", "in_threads", "prepare", "schedule", "single"]

app.conf.broker_transport = "rota.contrib.celery:Transport"
enqueue = in_groups
SETTLED = f"{_SETTLED} where handler like 'celery_app-%'"
