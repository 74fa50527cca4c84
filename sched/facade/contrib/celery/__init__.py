"""Runs the tasks of a Celery project on Rota, without changing them. It needs the extra `celery`.

    app.conf.broker_transport = "rota.contrib.celery:Transport"

`rota worker proj.celery:app` then takes the place of Celery's worker, and `rota scheduler` that of beat.
"""

from rota.sched.base import extras

if not extras.installed("celery"):
    raise extras.missing("running Celery's tasks", "celery")

from rota.contrib.celery.adopt import adopt
from rota.contrib.celery.transport import Transport

__all__ = ["Transport", "adopt"]
