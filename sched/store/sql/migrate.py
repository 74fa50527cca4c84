"""Brings the schema of an SQL store up to date, with the migrations in `sched/store/sql/migrations`.

A new store gets the tables of `tables.py` directly. Each sandbox, which users create for a test, is such a store, and
importing Alembic would slow it down.
"""

import threading
import uuid
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import sqlalchemy as sa
from rota.sched.base.durations import duration_text, rfc3339, shifted
from rota.sched.base.errors import Unreachable
from rota.sched.model.access import Right
from rota.sched.store.common.live_nodes import refuse_if_live
from rota.sched.store.common.migration_progress import reported
from rota.sched.store.sql import tables as t
from rota.sched.store.sql.base import CLOCKS
from rota.sched.store.transaction import Queries, Query
from sqlalchemy import exc
from sqlalchemy.schema import CreateIndex, CreateTable
lazy from alembic import command
lazy from alembic.config import Config
lazy from alembic.ddl.impl import DefaultImpl

LATEST = "0037"
"""The last migration in this package. `tables.py` describes its result."""

TRIES = 4
"""The most tries of a migration. It can collide with the migration of another host, if that host takes no lock."""

LOCK_SECONDS = 30
"""The longest wait for the migration of another host on MariaDB or MySQL. It is shorter than the driver's timeout."""

_MYSQL_LOCK = sa.text("select get_lock(left(concat('rota ', database()), 64), :seconds)")  # ends with the connection
_POSTGRES_LOCK = sa.text(f"select pg_advisory_xact_lock({int.from_bytes(b'rota')})")
_IN_MYSQL = "select 1 from information_schema.tables where table_schema = database() and table_name = :name"
_HAS_TABLE = {
    "sqlite": "select 1 from sqlite_master where name = :name",
    "mysql": _IN_MYSQL,
    "mariadb": _IN_MYSQL,
    "postgresql": "select 1 where to_regclass(:name) is not null",
}
_ALEMBIC = threading.Lock()
"""Alembic keeps the running migration in global variables."""


def upgrade(engine: sa.Engine) -> None:
    """Creates or upgrades the schema under a lock. Leaves the schema of a later release as it is."""
    for _ in range(TRIES - 1):
        with suppress(exc.OperationalError, exc.ProgrammingError, exc.IntegrityError):
            return _upgrade(engine)
    return _upgrade(engine)


def _upgrade(engine: sa.Engine) -> None:
    with engine.begin() as connection:
        _lock(connection)
        if _value(connection, t.store.c.id) is None:
            t.metadata.create_all(connection)
            for statement in _first_rows():
                connection.execute(statement)
        elif (_value(connection, t.migration.c.version_num) or "") < LATEST:
            refuse_if_live(_live(connection))
            run_migrations(connection)


def _live(connection: sa.Connection) -> list[Any]:
    """The nodes whose last heartbeat is recent enough for them to count as running."""
    m, clock = t.member.c, CLOCKS.get(connection.dialect.name)
    now = rfc3339(connection.scalar(sa.text(clock)).replace(tzinfo=UTC) if clock else datetime.now(UTC))
    rows = connection.execute(
        sa.select(m.kind, m.host, m.pid, m.version, m.beat_at, m.lease_s).where(m.state == "live")
    )
    return [row for row in rows if shifted(row.beat_at, row.lease_s) > now]


def _lock(connection: sa.Connection) -> None:
    """Waits for the migrations of other hosts. In SQLite, the transaction has already locked the file."""
    name = connection.dialect.name
    if name == "postgresql":
        connection.execute(_POSTGRES_LOCK)
    elif name in {"mysql", "mariadb"} and connection.scalar(_MYSQL_LOCK, {"seconds": LOCK_SECONDS}) == 0:
        raise Unreachable(
            f"another migration of this store has not ended in {duration_text(LOCK_SECONDS)}: "
            "look for it with `show processlist`, and run `rota migrate` again when it has ended"
        )


def _value(connection: sa.Connection, column: sa.Column[Any]) -> Any:
    """The value in a table of one row. None if the row or the table does not exist."""
    return connection.scalar(sa.select(column)) if sa.inspect(connection).has_table(column.table.name) else None


def missing_migrations(dialect: str) -> Queries[list[str]]:
    """The numbers of the migrations that the store lacks. Empty for a database whose catalog Rota cannot query."""
    if dialect not in _HAS_TABLE:
        return []
    done = ""
    if (yield Query(sa.text(_HAS_TABLE[dialect]), {"name": t.migration.name})):
        ((done,),) = yield Query(sa.select(sa.func.coalesce(sa.func.max(t.migration.c.version_num), "")))
    return _after(done)


def _after(done: str) -> list[str]:
    return [number for n in range(int(LATEST)) if (number := f"{n + 1:04}") > done]


def run_migrations(connection: sa.Connection) -> None:
    """Runs the migrations that the store has not had yet."""
    try:
        DefaultImpl.get_by_dialect(connection.dialect)
    except KeyError:  # Alembic knows fewer databases than SQLAlchemy. A subclass registers one, with standard SQL
        type("StandardImpl", (DefaultImpl,), {"__dialect__": connection.dialect.name})
    t.migration.create(connection, checkfirst=True)  # Alembic would give it the server's default collation
    config = Config(attributes={"connection": connection})
    config.set_main_option("script_location", str(Path(__file__).with_name("migrations")).replace("%", "%%"))
    config.set_main_option("path_separator", "os")
    with _ALEMBIC:
        for number in reported(_after(_value(connection, t.migration.c.version_num) or "")):
            command.upgrade(config, number)


def creation_sql(engine: sa.Engine) -> str:
    """The statements that `upgrade` would run on an empty database."""
    things: list[Any] = [CreateTable(table) for table in t.metadata.sorted_tables]
    things += [CreateIndex(index) for table in t.metadata.sorted_tables for index in table.indexes]
    texts = (each.compile(engine, compile_kwargs={"literal_binds": True}) for each in things + _first_rows())
    warning = "-- This script contains the id of one store. Run `rota migrate --sql` again for each other store.\n\n"
    return warning + "".join(f"{str(text).strip()};\n\n" for text in texts)


def _first_rows() -> list[sa.Insert]:
    """The rows of a new store.

    The counter comes first: its primary key stops a second host that migrates without the lock.
    """
    return [
        sa.insert(t.number).values(name="number", last=0),
        sa.insert(t.access).values(t.right_row(Right("*", "submit", tenant=""))),
        sa.insert(t.migration).values(version_num=LATEST),
        sa.insert(t.store).values(id=str(uuid.uuid4()), version=t.VERSION),
    ]
