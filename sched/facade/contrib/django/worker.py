"""Loads apps in the processes of a worker: `rota.contrib.django.worker:shop.jobs:app` is the app `shop.jobs:app` with Django set up.

`rota.contrib.django.worker:app` is the app of the project, as the setting `ROTA` names it.

`manage.py rota worker` uses this module. Each process of a worker imports it, also those of isolated handlers.
"""

from __future__ import annotations

import asyncio
from functools import cache
from typing import TYPE_CHECKING

import django
from asgiref.sync import SyncToAsync
from django.apps import apps
from django.db import close_old_connections
from rota.contrib.django import project
from rota.contrib.django.handler_transaction import Atomic
from rota.sched.handlers.hooks import Hook

if TYPE_CHECKING:
    from collections.abc import Iterator

    from rota.sched.handlers.app import App
    from rota.sched.handlers.context import Context

if not apps.ready:  # a second setup would undo what the project has added to its logging since the first
    django.setup()


@cache
def __getattr__(reference: str) -> App:
    """Loads an app, and closes old connections around its runs."""
    if ":" not in reference and reference != "app":
        raise AttributeError(reference)
    app = project.load(None if reference == "app" else reference)
    hook = Hook(fresh_connections, "around_run", "ctx", in_each_thread=True)
    app.run_hooks.insert(0, hook)  # outermost, as other hooks may use the database
    return app


def fresh_connections(_: Context) -> Iterator[None]:
    """Closes broken and old connections before and after each run, as Django does for each request."""
    Atomic.in_worker = True
    _close()
    try:
        yield
    finally:
        _close()


def _close() -> None:
    """Closes the old connections of this thread. Async handlers use those of asgiref's thread, which works in order."""
    try:
        loop = asyncio.get_running_loop()
    except RuntimeError:
        close_old_connections()
    else:
        loop.run_in_executor(SyncToAsync.single_thread_executor, close_old_connections)
