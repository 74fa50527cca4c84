"""Brings the schema of a Postgres store up to date, in one transaction and under a lock.

The files in `migrations` change the tables, and each of them runs once. Then all files in `functions` run, which create or replace
the SQL functions and their triggers. They also run without a migration, if one of them has changed.
"""

import re
import time
from collections.abc import Collection, Iterator
from typing import Any

import sqlalchemy as sa
from psycopg import errors
from rota.sched.base.errors import Unreachable
from rota.sched.base.version import __version__
from rota.sched.store.common.live_nodes import refuse_if_live
from rota.sched.store.common.migration_progress import reported
from rota.sched.store.postgres import versions
from rota.sched.store.postgres.connections import engines
from rota.sched.store.postgres.connections.errors import translate
from rota.sched.store.postgres.connections.forbid_commit import begin_lent
from rota.sched.store.postgres.connections.hosts import Hosts
from rota.sched.store.postgres.connections.session import for_migration

TRIES = 30
"""A migration gives up after this many tries to lock its tables."""

PAUSE_SECONDS = 1.5
"""The time between two tries, in which schedulers and workers can do the work that the locks have delayed."""

_LOCK = f"select pg_advisory_xact_lock({int.from_bytes(b'rota')});\nset local lock_timeout = '500ms';\n"
"""Waits for the migrations of other hosts. The lock ends with the transaction, so it works behind PgBouncer.

The timeout is the longest wait for a table, because nodes queue up behind a waiting migration.
"""

_BEGINNING = """
-- IF NOT EXISTS would still need the right to create schemas.
do $$ begin if to_regnamespace('rota') is null then create schema rota; end if; end $$;
create table rota.migration (version_num varchar(32) not null constraint migration_pkc primary key);
insert into rota.migration values ('');
"""

_EXISTING = "select proname from pg_proc where pronamespace = to_regnamespace('rota')"
_RIGHTS = re.compile(r"^(grant|revoke) [^;]*;", re.MULTILINE)

_LIVE = """
select kind, host, pid, version from rota.member m
where state = 'live' and beat_at > clock_timestamp() - make_interval(secs => coalesce(to_jsonb(m) ->> 'lease_s', '15')::float8) order by id
"""
"""The nodes whose last heartbeat is recent enough for them to count as running.

It reads `lease_s` through JSON, because the earliest schemas lack that column.
"""


def upgrade(url: str) -> str:
    """Upgrades the schema in one transaction and under a lock. Returns its version, which may be that of the next release.

    Raises NotMigrated if the schema is too new, Refused if nodes have to stop first, and Unreachable if a table stays
    locked.
    """
    engine = engines.engine(Hosts(f"postgresql://{url.partition('://')[2]}"), "migrate", 1)
    for _ in range(TRIES):
        try:
            with engine.begin() as connection:
                return _upgrade(connection)
        except sa.exc.DBAPIError as error:
            if not isinstance(error.orig, (errors.LockNotAvailable, errors.DeadlockDetected)):
                raise translate(error.orig if isinstance(error.orig, Exception) else error) from None
        finally:
            engine.dispose()
        time.sleep(PAUSE_SECONDS)
    raise Unreachable(
        f"the migration could not lock its tables in {TRIES} tries, and has changed nothing: "
        "look for a long transaction, backup or vacuum in pg_stat_activity, and run `rota migrate` again when it has ended"
    )


def _upgrade(connection: sa.Connection) -> str:
    driver: Any = connection.connection.driver_connection
    if driver.prepare_threshold is None:  # behind a pooler
        begin_lent(connection, driver)
    connection.exec_driver_sql(for_migration(driver.info.server_version))
    connection.exec_driver_sql(_LOCK)
    schema = versions.Schema("")
    if connection.scalar(sa.text("select to_regclass('rota.migration')")):
        schema = versions.Schema(*connection.exec_driver_sql(versions.SCHEMA).one())
    if not versions.is_outdated(schema):  # it is newer if the deployment was rolled back to this release
        versions.require(schema)
        return schema.version
    if "" < schema.version < versions.LATEST:  # 0901 declares a node dead that joins after this check
        refuse_if_live(connection.execute(sa.text(_LIVE)).all())
    for script in migrations(schema.version, versions.LATEST):
        _run(connection, script)
    for script in functions(connection.scalars(sa.text(_EXISTING)).all()):
        _run(connection, script)
    return versions.LATEST


def _run(connection: sa.Connection, script: str) -> None:
    connection.exec_driver_sql(script, execution_options={"no_parameters": True})


def upgrade_sql() -> str:
    """The statements that `upgrade` would run on an empty database."""
    return "\n".join(["begin;\n", _LOCK, *migrations("", versions.LATEST), *functions(()), "commit;\n"])


def migrations(start: str, end: str) -> Iterator[str]:
    """The scripts that take the tables from one version to another. An empty database has the version ""."""
    if not start:
        yield _BEGINNING
    numbers = [number for number in versions.MIGRATIONS if start < number <= end]
    yield from (versions.MIGRATIONS[number].read_text("utf-8") for number in (reported(numbers) if start else numbers))
    yield f"update rota.migration set version_num = '{end}';\n"


def functions(existing: Collection[str]) -> Iterator[str]:
    """The scripts that create or replace all functions. The `existing` ones keep the rights that users have given or taken."""
    for name, path in versions.FUNCTIONS.items():
        script = path.read_text("utf-8")
        yield _RIGHTS.sub("", script) if name in existing else script
    yield f"update rota.migration set functions = '{versions.digest()}', release = '{__version__}';\n"
