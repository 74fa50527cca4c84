"""Loads apps in a worker's processes, with Django set up.

`rota.contrib.django.worker:shop.jobs:app` is the app `shop.jobs:app`. `rota.contrib.django.worker:app` is the app that
the setting `ROTA` names, combined with the Rota apps of the installed Django apps.

`manage.py rota worker` uses this module. Each process of a worker imports it, including those of isolated handlers.
"""

import math
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from functools import cache, partial
from typing import Any

import django
from django import db
from django.apps import apps
from django.conf import settings
from django.core.cache import close_caches
from django.db import connections
from django.urls import set_script_prefix
from rota.contrib.django import project
from rota.contrib.django.handler_transaction import Atomic
from rota.sched.handlers.hooks import Hook
lazy from rota.sched.apps.app import App
lazy from rota.sched.handlers.context import Context

if not apps.ready:  # a second setup would undo what the project has added to its logging since the first
    django.setup()


@cache
def __getattr__(reference: str) -> App:
    """Loads an app, and adds hooks that set up and clean up around each run, as Django does around a request."""
    if ":" not in reference and reference != "app":
        raise AttributeError(reference)
    app = project.load(None if reference == "app" else reference)
    for each in app.apps:
        each.run_hooks.insert(0, Hook(as_request, "around_run", "ctx"))  # outermost, as other hooks may use caches
        for handler in each.handlers.values():
            # A `hosted` handler runs in another framework's worker, which closes the connections of its tasks itself.
            handler.thread_hook = handler.thread_hook if handler.hosted else own_connections
    prepare_connections()
    return app


# The setup and cleanup around a run. Each run has a thread in which the ORM works, even if the handler is async.
# Languages, time zones and URL configurations need no reset, because they are context variables, and each run has its own.

_RESET = """reset session authorization; reset role; reset all; close all; unlisten *; discard temp;
select pg_advisory_unlock_all()"""


def prepare_connections() -> None:
    """Closes the connections opened during the project's import, and makes Django's pools reset returned sessions."""
    for connection in connections.all(initialized_only=True):
        if not connection.in_atomic_block:
            connection.close()
    for alias, database in connections.settings.items():
        if pool := database["OPTIONS"].get("pool"):
            wrapper: Any = connections[alias]
            wrapper.close_pool()
            options = pool if isinstance(pool, dict) else {}
            database["OPTIONS"]["pool"] = {**options, "reset": partial(_reset_pooled, wrapper, options.get("reset"))}


def _reset_pooled(wrapper: Any, users: Callable[[Any], None] | None, connection: Any) -> None:
    """Resets the session of a connection that returns to the pool.

    Then calls the project's own reset function, `users`.
    """
    connection.autocommit = True
    connection.execute(_RESET)
    wrapper._configure_connection(connection)  # noqa: SLF001 - the pool calls it only for a new connection
    if users:
        users(connection)


def as_request(_: Context) -> Iterator[None]:
    """Sets the script prefix before a run and closes the caches after it, as Django does for a request."""
    set_script_prefix(settings.FORCE_SCRIPT_NAME or "/")
    try:
        yield
    finally:
        close_caches()


@contextmanager
def own_connections() -> Iterator[None]:
    """Closes this thread's broken and expired connections before and after a run.

    Resets the connections that stay open.
    """
    Atomic.in_worker = True
    db.close_old_connections()
    try:
        yield
    finally:
        for used in connections.all(initialized_only=True):
            _replace(used)


def close_in_helper() -> None:
    """Closes the connections of a helper thread that a run has used only temporarily."""
    for used in connections.all(initialized_only=True):
        used.close_at = -math.inf
        _replace(used)


def _replace(used: Any) -> None:
    """Replaces Django's wrapper of a connection, and keeps the underlying connection if possible.

    The wrapper has state, too, such as its query log and the schema of django-tenants.
    """
    del connections[used.alias]
    try:
        with used.wrap_database_errors:
            if used.connection is not None and used.autocommit and not used.in_atomic_block and _keep(used):
                return
    except db.Error:
        connections[used.alias].connection = None
    with suppress(db.Error):
        used.close()


def _keep(used: Any) -> bool:
    """Resets a connection's session, and moves the connection to a new wrapper for this thread's next run.

    Returns False if the connection should be closed instead.
    """
    used.close_if_unusable_or_obsolete()
    if used.connection is None or used.settings_dict["OPTIONS"].get("pool"):
        return False
    if used.vendor == "postgresql":
        with closing(used.connection.cursor()) as cursor:
            cursor.execute(_RESET)
    _adopt(connections[used.alias], used)
    return True


def _adopt(fresh: Any, used: Any) -> None:
    """Lets Django set up an open connection as if it were new."""
    fresh.get_new_connection = lambda _: used.connection
    try:
        fresh.connect()
    finally:
        del fresh.get_new_connection
    fresh.close_at, fresh.health_check_done = used.close_at, False
