"""Finds the app of a Django project, and the handlers and tasks of its installed apps."""

from __future__ import annotations

import sys
from contextlib import suppress

from django.conf import settings
from django.utils.module_loading import import_string
from rota.contrib.django import config
from rota.contrib.django.installed_modules import import_modules
from rota.sched.base.errors import UsageError
from rota.sched.handlers.app import App
from rota.sched.handlers.load_app import load_app

_FOR_TASKS = App("django")
"""The app of a project that names none."""


def load(reference: str | None = None) -> App:
    """Returns an app, by default that of ROTA["APP"], with the handlers of all installed apps. That one also runs the tasks."""
    own = config.values().get("APP")
    app = load_app(named) if (named := reference or own) else _FOR_TASKS
    if reference is None or not own or reference == own:
        add_tasks(app)
    else:
        import_modules()
    if app is _FOR_TASKS and not app.handlers:
        raise UsageError(
            'this project has no handlers: set ROTA["APP"], for example to "shop.jobs:app", or use Rota\'s backend in TASKS'
        )
    return app


def add_tasks(app: App) -> None:
    """Imports the modules of the installed apps, and gives the app a handler for each task of `django.tasks`."""
    modules = import_modules()
    if _uses_backend():
        from rota.contrib.django import task_handlers  # noqa: PLC0415 - it needs Django 6 or django-tasks

        task_handlers.register(app, modules)


def _uses_backend() -> bool:
    """Whether Django has imported Rota's backend for one of the aliases in TASKS."""
    for each in getattr(settings, "TASKS", {}).values():
        with suppress(ImportError):  # Django reports it when code uses that backend
            import_string(each.get("BACKEND", ""))
    return "rota.contrib.django.backend" in sys.modules
