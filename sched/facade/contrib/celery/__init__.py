"""Makes Rota the broker of a Celery project. It needs the extra `celery`.

    app.conf.broker_transport = "rota.contrib.celery:Transport"

Celery's own worker runs the tasks (docs/guides/celery.md). Except for `checkup`, which serves `rota doctor`, the
modules fall into three groups. A process that only sends tasks imports only the first group.

    send      transport, mailboxes, groups, sending, messages
    run       intake, pooled and delivery (the worker's main process), running and commits (its pool), ends,
              adoption, launch
    schedule  beat, periodic_tasks
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from rota.sched.base import extras
from rota.sched.base.garbage import uncollected

if not extras.installed("celery"):
    raise extras.missing("running Celery's tasks", "celery")

with uncollected():
    from rota.contrib.celery.transport import Transport

if TYPE_CHECKING:
    from rota.sched.apps.app import App

__all__ = ["Transport", "adopt"]


def adopt(celery: Any) -> App:
    """Returns the app that runs the tasks of a Celery app. `rota worker proj.celery:app` calls this, and so can a test with a `Sandbox`.

    This imports the task modules. Raises UsageError if the Celery app uses something that Rota cannot run.
    """
    from rota.contrib.celery.adoption import with_schedules  # noqa: PLC0415 - a sender does not need it

    return with_schedules(celery)
