"""Gives each run of a worker what Django gives a request. Each run has a thread, in which the ORM works, also for an async handler.

Languages, time zones and URL configurations need no reset, because they are context variables, and each run has its own.
"""

from __future__ import annotations

from contextlib import closing, contextmanager, suppress
from typing import TYPE_CHECKING, Any

from django import db
from django.conf import settings
from django.core.cache import close_caches
from django.db import connections
from django.urls import set_script_prefix
from rota.contrib.django.handler_transaction import Atomic

if TYPE_CHECKING:
    from collections.abc import Iterator

    from rota.sched.handlers.context import Context

_RESET = """reset session authorization; reset role; reset all; close all; unlisten *; discard temp;
select pg_advisory_unlock_all()"""


def after_start() -> Iterator[None]:
    """Closes the connections that the project has opened while it was imported."""
    for connection in connections.all(initialized_only=True):
        connection.close()
    yield


def as_request(_: Context) -> Iterator[None]:
    """Sets and closes what lives in context variables."""
    set_script_prefix(settings.FORCE_SCRIPT_NAME or "/")
    try:
        yield
    finally:
        close_caches()


@contextmanager
def own_connections() -> Iterator[None]:
    """Closes this thread's broken and old connections before and after a run. Those that stay open begin anew."""
    Atomic.in_worker = True
    db.close_old_connections()
    try:
        yield
    finally:
        for used in connections.all(initialized_only=True):
            _replace(used)


def _replace(used: Any) -> None:
    """Django's object for a connection has state, too: its log of queries, and the schema of django-tenants."""
    del connections[used.alias]
    with suppress(db.Error):
        if getattr(used, "pool", None) and _reset(used):
            with used.wrap_database_errors:
                used._configure_connection(used.connection)  # noqa: SLF001 - the pool has called it only once
            used.close()
        if used.in_atomic_block:
            used.close()
        used.close_if_unusable_or_obsolete()
        if used.connection is not None and not used.closed_in_transaction and _reset(used):
            _adopt(connections[used.alias], used)


def _reset(used: Any) -> bool:
    """Resets a session of Postgres. Returns False if there is no connection that could be kept."""
    if used.connection is None or used.in_atomic_block:
        return False
    try:
        if used.vendor == "postgresql":
            with used.wrap_database_errors, closing(used.connection.cursor()) as cursor:
                cursor.execute(_RESET)
    except db.Error:
        used.close()
        return False
    return True


def _adopt(fresh: Any, used: Any) -> None:
    """Lets Django set up an open connection as if it were new."""
    fresh.get_new_connection = lambda _: used.connection
    try:
        fresh.connect()
    finally:
        del fresh.get_new_connection
    fresh.close_at, fresh.health_check_done = used.close_at, False
