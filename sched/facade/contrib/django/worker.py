"""Loads apps in the processes of a worker: `rota.contrib.django.worker:shop.jobs:app` is the app `shop.jobs:app` with Django set up.

`rota.contrib.django.worker:app` is the app of the project, as the setting `ROTA` names it, together with those of its installed apps.

`manage.py rota worker` uses this module. Each process of a worker imports it, also those of isolated handlers.
"""

from __future__ import annotations

from functools import cache
from typing import TYPE_CHECKING

import django
from django.apps import apps
from rota.contrib.django import project, runs
from rota.sched.handlers.hooks import Hook

if TYPE_CHECKING:
    from rota.sched.apps.app import App

if not apps.ready:  # a second setup would undo what the project has added to its logging since the first
    django.setup()


@cache
def __getattr__(reference: str) -> App:
    """Loads an app, and gives its runs what Django gives a request."""
    if ":" not in reference and reference != "app":
        raise AttributeError(reference)
    app = project.load(None if reference == "app" else reference)
    for each in app.apps:
        each.run_hooks.insert(0, Hook(runs.as_request, "around_run", "ctx"))  # outermost, as other hooks may use caches
        for handler in each.handlers.values():
            handler.thread_hook = runs.own_connections
    runs.prepare_connections()
    return app
