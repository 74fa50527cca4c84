"""The tasks and producers of celery_app.py, with Rota as their broker. The workers are the same as there."""

import rota.contrib.celery
import rota.sched.store.postgres.store  # noqa: F401 - like the peers, import the driver before the clock starts
from celery_app import WORKERS as _WORKERS
from celery_app import app, in_groups, in_threads, schedule, single
from rota_app import SETTLED as _SETTLED
from rota_app import WORKERS as _NODES
from rota_app import prepare

__all__ = ["SETTLED", "WORKERS", "app", "enqueue", "in_groups", "in_threads", "prepare", "schedule", "single"]

app.conf.broker_transport = "rota.contrib.celery:Transport"
enqueue = in_groups
WORKERS = [
    *(words for words in _NODES if "scheduler" in words),
    *([word.replace("celery_app", __name__) for word in words] for words in _WORKERS),
]
SETTLED = f"{_SETTLED} where handler like 'celery_app-%'"
