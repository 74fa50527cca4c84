"""The Celery app. Only `broker_transport` was added for Rota."""

import os

from celery import Celery
from celery.schedules import crontab

app = Celery("invoices", include=["invoices.tasks"])
app.conf.update(
    broker_transport="rota.contrib.celery:Transport",
    result_backend=os.environ.get("RESULT_BACKEND", "db+sqlite:///results.db"),
    task_routes={"invoices.tasks.send": {"queue": "mail"}},
    task_queues={"celery": {}, "mail": {}},
    timezone="Europe/Berlin",
    beat_schedule={
        "monthly": {
            "task": "invoices.tasks.bill",
            "schedule": crontab(minute=0, hour=6, day_of_month=1),
            "args": [["acme", "globex"]],
        },
    },
)
