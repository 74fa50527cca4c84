"""Makes Rota the broker of a Celery project. It needs the extra `celery`.

    app.conf.broker_transport = "rota.contrib.celery:Transport"

Celery's own worker runs the tasks (docs/guides/celery.md). Except for `checkup`, which serves `rota doctor`, the
modules fall into three groups. A process that only sends tasks imports only the first group.

    send      transport, channel, mailboxes, refusals, groups, routes, sending, cancels, store_calls, messages
    run       launch, intake, feeder, control, pooled and delivery (the worker's main process), tickets, running,
              commits and prints (its pool), ends, adoption
    schedule  beat, periodic_tasks
"""

import sys
from typing import Any

from rota.sched.base import extras
from rota.sched.base.garbage import uncollected

if not extras.installed("celery"):
    raise extras.missing("running Celery's tasks", "celery")

with uncollected():
    from celery import signals
    from rota.contrib.celery import refusals
    from rota.contrib.celery.transport import Transport

lazy from rota.sched.apps.app import App

__all__ = ["Transport", "adopt"]


def adopt(celery: Any) -> App:
    """Returns the app that runs the tasks of a Celery app. `rota worker proj.celery:app` calls this, and so can a test with a `Sandbox`.

    This imports the task modules. Raises UsageError if the Celery app uses something that Rota cannot run.
    """
    from rota.contrib.celery.adoption import with_schedules  # noqa: PLC0415 - a sender does not need it

    def launch(start: Any) -> tuple[int, Any]:
        from rota.contrib.celery.launch import run_worker  # noqa: PLC0415 - nor does a sandbox need this

        return run_worker(celery, app, start)

    app = with_schedules(celery)
    app.launch = launch
    return app


@signals.worker_init.connect  # type: ignore[untyped-decorator]
def _extend_worker(**_: Any) -> None:
    from rota.contrib.celery import intake  # noqa: F401, PLC0415 - its import adds the bootstep


refusals.install()
if "celery.worker.consumer" in sys.modules:  # a worker may load its transport after that signal
    sys.modules["celery.worker.consumer"].Consumer.Blueprint.default_steps.append("rota.contrib.celery.intake:Step")
