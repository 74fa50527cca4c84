"""Rota in a Django project: jobs and completions as part of Django's transactions, and `manage.py rota`.

    INSTALLED_APPS = [..., "rota.contrib.django"]
    ROTA = {"BROKER": "amqp://rota:secret@127.0.0.1/", "APP": "shop.jobs:app"}

The keys of `ROTA` are the names of the environment variables `ROTA_*` without that prefix, plus `DATABASE` and
`MODULES`.
"""

import sys

from rota.sched.member.process_one import step_aside

# A supervisor takes over process 1 now, because Django loads the command only after all models.
if sys.argv[1:2] == ["rota"]:
    step_aside()

from rota.contrib.django.config import setting
from rota.contrib.django.handler_transaction import atomic
from rota.contrib.django.submitting import submit, task_options

__all__ = ["atomic", "setting", "submit", "task_options"]
