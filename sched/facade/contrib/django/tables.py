"""Lets `manage.py migrate` create and upgrade Rota's tables.

Rota has migrations of its own, which run on a signal. Django would run a migration of this app only once, and so miss later releases.
"""

from __future__ import annotations

import sys
from contextlib import closing, suppress
from typing import Any

from django.core.management.base import CommandError
from django.db import connections, router
from rota.contrib.django import config
from rota.sched.base.errors import RotaError, UsageError
from rota.sched.store import open_store
from rota.sched.store.common.forbid_commit import causes

_OF_JOBS = {
    "postgresql": ("rota.job", "rota.run", "rota.dead", "rota.history", "rota.key", "rota.expected"),
    "sqlite": ("rota_job", "rota_run", "rota_key", "rota_expected"),
}
_NO_PRIVILEGE = "42501"


def migrate(*, using: str, verbosity: int = 1, stdout: Any = None, **_: Any) -> None:
    """Runs before Django's own migrations, so that those can submit jobs."""
    if not _has_tables(using):
        return
    try:
        with closing(open_store(config.store_url(using))) as store:
            version = store.migrate()
    except RotaError as error:
        if not any(getattr(getattr(each, "orig", each), "sqlstate", None) == _NO_PRIVILEGE for each in causes(error)):
            raise CommandError(f"Rota's tables were not migrated: {error}") from error
        sys.stderr.write(f"Rota's tables were not migrated: {error}. Run `rota migrate` as their owner.\n")
        return
    connection = connections[using]
    if connection.vendor == "sqlite" and config.is_for_tests(using) and not connection.is_in_memory_db():
        with connection.cursor() as cursor:  # `test --parallel` copies the file without its write-ahead log
            cursor.execute("pragma journal_mode = delete")
    if verbosity:
        (stdout or sys.stdout).write(f"Rota's tables are at version {version}.\n")


def flush(*, using: str, **details: Any) -> None:
    """Deletes the jobs of a TransactionTestCase. `flush` sends the same signal as `migrate`, but without a plan."""
    if "plan" not in details and config.is_for_tests(using) and _has_tables(using):
        with connections[using].cursor() as cursor:
            for table in _OF_JOBS[connections[using].vendor]:
                cursor.execute(f"delete from {table}")  # noqa: S608 - a constant


def _has_tables(using: str) -> bool:
    with suppress(UsageError):  # the system check reports it
        return using == config.store_alias() and bool(router.allow_migrate(using, "rota_contrib"))
    return False
