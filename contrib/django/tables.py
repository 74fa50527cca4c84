"""Lets `manage.py migrate` create and upgrade Rota's tables.

Rota's own migrations run on Django's `pre_migrate` signal. A Django migration would run only once, and so would miss
the changes of later Rota releases.
"""

import sys
from contextlib import ExitStack, closing, suppress
from typing import Any

from django.core.management.base import CommandError
from django.db import connections, router
from rota.contrib.django import config
from rota.sched.base.errors import RotaError, UsageError
from rota.sched.store import open_store, table_names
from rota.sched.store.common.forbid_commit import causes
lazy from rota.sched.store.postgres import versions
lazy from rota.sched.store.sql import migrate as sql_migrate
lazy from sqlalchemy.exc import DBAPIError

_OF_TESTS = {"postgresql": ("rota.", table_names.POSTGRES_CONTENT), "sqlite": ("rota_", table_names.SQL_CONTENT)}
"""The prefix and the names of the tables that a test can fill."""
_NO_PRIVILEGE = "42501"


def migrate(*, using: str, verbosity: int = 1, stdout: Any = None, **_: Any) -> None:
    """Migrates Rota's tables. This runs before Django's own migrations, so that those can submit jobs."""
    if not _has_tables(using):
        return
    try:
        with closing(open_store(config.store_url(using))) as store:
            version, done = store.migrate(), store.keep_users_tables()
    except RotaError as error:
        if not _is_forbidden(error):
            raise CommandError(f"Rota's tables were not migrated: {error}") from error
        sys.stderr.write(f"Rota's tables were not migrated: {error}. Run `rota migrate` as their owner.\n")
        return
    connection = connections[using]
    if connection.vendor == "sqlite" and config.is_for_tests(using) and not connection.is_in_memory_db():
        with connection.cursor() as cursor:  # `test --parallel` copies the file without its write-ahead log
            cursor.execute("pragma journal_mode = delete")
    if done:
        with connection.cursor() as cursor:  # the role's setting only reaches new sessions
            cursor.execute("set search_path = public")
    lines = [f"Rota's tables are at version {version}.", *filter(None, [done])]
    if verbosity:
        (stdout or sys.stdout).write("".join(f"{line}\n" for line in lines))


def warn(*, using: str, plan: object = None, **_: Any) -> None:
    """Warns if Rota's schema is in the way. This runs after Django's migrations, so that its remedy includes their tables."""
    if plan is not None and _has_tables(using):  # a flush sends the same signal, without a plan
        with suppress(RotaError), closing(open_store(config.store_url(using))) as store:
            for warning in store.side_effects():
                sys.stderr.write(f"Warning: {warning.text}: {warning.remedy}.\n")


def outdated(using: str) -> str | None:
    """Says why Rota's tables in a database need a migration. None if they need none."""
    if not _has_tables(using):
        return None
    postgres = connections[using].vendor == "postgresql"
    query = versions.SCHEMA if postgres else "select coalesce(max(version_num), '') from rota_migration"
    with closing(open_store(config.store_url(using))) as store, ExitStack() as stack:
        stack.callback((engine := store.engine("migrate", 1)).dispose)
        try:
            with engine.connect() as connection:
                row = connection.exec_driver_sql(query).one()
        except DBAPIError as error:  # like `migrate`, ignore tables that this role may not access
            return None if _is_forbidden(error) else str(error.orig).partition("\n")[0]
    if row[0] < (latest := versions.LATEST if postgres else sql_migrate.LATEST):
        return f"they are at version {row[0]}, and not at {latest}"
    return "their SQL functions have changed" if postgres and versions.is_outdated(versions.Schema(*row)) else None


def _is_forbidden(error: BaseException) -> bool:
    return any(getattr(getattr(each, "orig", each), "sqlstate", None) == _NO_PRIVILEGE for each in causes(error))


def extend_flush(*, connection: Any, **_: Any) -> None:
    """Makes the flush after a TransactionTestCase empty Rota's tables, too.

    This wraps the flush, because Django sends no signal for it if the test sets `available_apps`.
    """
    alias, operations = connection.alias, connection.ops
    if "execute_sql_flush" in vars(operations) or alias not in connections or not config.is_for_tests(alias):
        return
    flush = operations.execute_sql_flush

    def flush_both(statements: list[str]) -> None:
        if _has_tables(alias):
            prefix, names = _OF_TESTS[connection.vendor]
            statements = [*statements, *(f"delete from {prefix}{name}" for name in names)]  # noqa: S608 - constants
            statements.append(f"update {prefix}queue set paused = false")  # noqa: S608 - as above
        flush(statements)

    operations.execute_sql_flush = flush_both


def _has_tables(using: str) -> bool:
    with suppress(UsageError):  # the system check reports it
        return using == config.store_alias() and bool(router.allow_migrate(using, "rota_contrib"))
    return False
