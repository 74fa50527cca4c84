"""The modules of `django.tasks`, from Django 6 or from the backport `django-tasks`."""

from __future__ import annotations

from importlib import import_module
from importlib.util import find_spec
from typing import Any

from django.conf import settings
from rota.sched.base import private_parts

_BACKPORT = "django_tasks" in settings.INSTALLED_APPS or find_spec("django.tasks") is None
_PACKAGE = "django_tasks" if _BACKPORT else "django.tasks"
if find_spec(_PACKAGE) is None:
    raise ImportError("Rota's backend for tasks needs Django 6, or the package django-tasks: install one of them")

private_parts.check(_PACKAGE)
backends: Any = import_module(_PACKAGE).task_backends
base: Any = import_module(f"{_PACKAGE}.base")
signals: Any = import_module(f"{_PACKAGE}.signals")
exceptions: Any = import_module(f"{_PACKAGE}.exceptions")
BaseTaskBackend: Any = import_module(f"{_PACKAGE}.backends.base").BaseTaskBackend
InvalidTask: Any = getattr(exceptions, "InvalidTask", None) or exceptions.InvalidTaskError
normalize_json: Any = import_module("django_tasks.utils" if _BACKPORT else "django.utils.json").normalize_json
