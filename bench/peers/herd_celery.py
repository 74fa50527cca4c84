"""Celery beat, with the workers and settings of celery_app.py.

Before each task that it sends, beat compares all its entries with a copy. So each of two beats has half of the schedules.
They keep them in memory, which is faster than the default file.
"""

import sys

import schedules
from celery.beat import Service
from celery.schedules import crontab
from celery.signals import beat_init, worker_ready
from celery_app import WORKERS as _WORKERS
from celery_app import app, noop, prepare
from tally import ARGS

__all__ = ["WORKERS", "app", "prepare"]

WORKERS = [
    *([word.replace("celery_app", "herd_celery") for word in words] for words in _WORKERS),
    *(["python", "herd_celery.py", share] for share in schedules.SHARES),
]


@worker_ready.connect
def _worker_is_ready(**_: object) -> None:
    schedules.loaded()


@beat_init.connect
def _beat_is_ready(sender: Service, **_: object) -> None:
    sender.scheduler.tick()  # the first one sorts the entries
    schedules.loaded()


if __name__ == "__main__":
    schedules.loading()
    app.conf.beat_schedule = {
        name: {"task": noop.name, "kwargs": ARGS, "schedule": crontab(schedules.DUE.minute, schedules.DUE.hour)}
        for name in schedules.names(sys.argv[1])
    }
    app.start(["beat", "--scheduler", "celery.beat.Scheduler", "--loglevel", "ERROR"])
