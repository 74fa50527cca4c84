"""Rota in a Django project: `manage.py rota`, and Django transactions that submit jobs or complete a run.

    INSTALLED_APPS = [..., "rota.contrib.django"]
    ROTA = {"BROKER": "amqp://rota:secret@127.0.0.1/", "APP": "shop.jobs:app"}

The keys of `ROTA` are the names of the environment variables `ROTA_*` without that prefix, plus `DATABASE` and
`MODULES`.
"""

import sys

from rota.sched.node.container_init import step_aside

# As process 1 of a container, this program would miss SIGTERM while Django loads all models, which it does before it
# loads the command. So `step_aside` restarts it now, as the child of a small supervisor.
if sys.argv[1:2] == ["rota"]:
    step_aside()

from rota.contrib.django.config import setting
from rota.contrib.django.handler_transaction import atomic
from rota.contrib.django.submitting import submit, task_options

__all__ = ["atomic", "setting", "submit", "task_options"]
