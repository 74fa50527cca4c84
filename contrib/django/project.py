"""Finds the app of a Django project, and the handlers and tasks of its installed apps."""

import logging
import sys
from contextlib import suppress
from types import ModuleType

from django.conf import settings
from django.utils.module_loading import import_string
from rota.contrib.django import config
from rota.contrib.django.installed_modules import import_modules
from rota.sched.apps.app import App
from rota.sched.apps.load_app import load_app
from rota.sched.apps.several_apps import clash, together
from rota.sched.base.errors import UsageError
from rota.sched.handlers.handler import Handler
lazy from rota.contrib.django import task_handlers

log = logging.getLogger("rota.django")

_FOR_TASKS = App("django")
"""The app that runs `django.tasks` in a project without ROTA["APP"]."""


def load(reference: str | None = None) -> App:
    """Returns the app that a worker serves, after importing the modules of all installed Django apps.

    The app in ROTA["APP"] also gets a handler for each task of `django.tasks`. Without `reference`, the result combines
    that app with the Rota apps found in the modules of ROTA["MODULES"].
    """
    own = config.values().get("APP")
    app = load_app(named) if (named := reference or own) else _FOR_TASKS
    modules = add_tasks(app) if reference is None or not own or reference == own else import_modules()
    apps = [app] if app.handlers or app is not _FOR_TASKS else []
    for other in _apps_in(modules) if reference is None else ():
        if other not in apps and other.load().handlers:
            if why := next(filter(None, (clash(each, other) for each in apps)), None):
                log.warning("this worker does not serve app %s, because %s", other.name, why)
            else:
                apps.append(other)
    if not apps:
        raise UsageError(
            'this project has no handlers: set ROTA["APP"], for example to "shop.jobs:app", or use Rota\'s backend in TASKS'
        )
    return together(apps)


def _apps_in(modules: list[ModuleType]) -> list[App]:
    """Returns the Rota apps that the modules contain, directly or through a handler.

    Skips an app that has its own store, because it needs a separate worker.
    """
    values = [value for module in modules for value in list(vars(module).values())]
    # `isinstance` would evaluate Django's lazy objects.
    found = [value.app if issubclass(type(value), Handler) else value for value in values]
    return [app for app in found if issubclass(type(app), App) and app.store is None]


def add_tasks(app: App) -> list[ModuleType]:
    """Imports and returns the modules of the installed apps, and gives the app a handler for each task of `django.tasks`."""
    modules = import_modules()
    if _uses_backend():
        task_handlers.register(app, modules)
    return modules


def _uses_backend() -> bool:
    """Whether an entry of TASKS uses Rota's backend. Imports each backend to find out."""
    for each in getattr(settings, "TASKS", {}).values():
        with suppress(ImportError):  # Django reports it when code uses that backend
            import_string(each.get("BACKEND", ""))
    return "rota.contrib.django.backend" in sys.modules
