"""Statements that find their rows by primary key, and touch no others.

MariaDB and MySQL prefer to scan a small table. A scan that locks waits for each locked row on its way, such as the new job of a
user's open transaction.
"""

from collections.abc import Iterable, Sequence
from typing import Any

import sqlalchemy as sa
from rota.sched.store.transaction import Queries, Query
from sqlalchemy.dialects import mysql
from sqlalchemy.ext.compiler import compiles
lazy from sqlalchemy.sql.compiler import SQLCompiler

MOST_KEYS = 250
"""The most keys in one statement. SQLite limits the number of parameters, and MariaDB turns a long list into a join."""
KEYS: Any = sa.bindparam("keys", expanding=True)
_HINT = "FORCE INDEX (PRIMARY)"


def portions(keys: Iterable[Any]) -> list[list[Any]]:
    """Sorts keys, and splits them into lists of at most MOST_KEYS."""
    every = sorted(keys)
    return [every[n : n + MOST_KEYS] for n in range(0, len(every), MOST_KEYS)]


def locking[S: sa.Select[Any]](select: S, table: sa.Table, *, skip_locked: bool = False) -> S:
    """Adds FOR UPDATE to a select, and makes MariaDB and MySQL use the primary key."""
    return (
        select.with_hint(table, _HINT, "mysql")
        .with_hint(table, _HINT, "mariadb")
        .with_for_update(skip_locked=skip_locked)
    )


class Delete(sa.Delete):
    """A DELETE whose conditions name the primary key."""

    inherit_cache = True


@compiles(Delete, "mysql", "mariadb")
def _delete(element: Delete, compiler: SQLCompiler, **options: Any) -> str:
    """Makes a DELETE use the primary key, although DELETE takes no FORCE INDEX.

    With `sql_safe_updates`, MariaDB prefers any index to a scan. MySQL has an optimizer hint.
    """
    text: str = compiler.visit_delete(element, **options)  # type: ignore[no-untyped-call]
    if getattr(compiler.dialect, "is_mariadb", False):
        return f"SET STATEMENT sql_safe_updates = 1 FOR {text}"
    return f"DELETE /*+ INDEX({compiler.preparer.format_table(element.table)} PRIMARY) */{text.removeprefix('DELETE')}"


def insert_missing(table: sa.Table, rows: Sequence[dict[str, Any]]) -> Queries[None]:
    """Inserts the rows that do not exist, with empty values in the other columns. Only for MariaDB and MySQL.

    It locks both the new and the existing rows. Unlike a locking read, it locks no gap in the index (`gap_locks.py`).
    """
    empty = {c.name: None if c.nullable else c.type.python_type() for c in table.c if c.default is None}
    key = table.primary_key.columns[0]
    yield Query(mysql.insert(table).on_duplicate_key_update({key.name: key}), [empty | row for row in rows])


def in_portions(statement: sa.Executable, keys: Iterable[Any]) -> Queries[list[Any]]:
    """The rows of a statement that has the parameter KEYS."""
    rows = []
    for some in portions(keys):
        rows += yield Query(statement, {"keys": some})
    return rows


def delete_some(table: sa.Table, over: sa.ColumnElement[bool]) -> Queries[int]:
    """Deletes up to MOST_KEYS rows that match the condition `over`, and skips locked ones. Returns their number."""
    rows = yield Query(sa.select(*table.primary_key).where(over).limit(MOST_KEYS).with_for_update(skip_locked=True))
    yield from delete_keys(table, map(tuple, rows))
    return len(rows)


def delete_keys(table: sa.Table, keys: Iterable[tuple[Any, ...]]) -> Queries[None]:
    """Deletes rows by primary key.

    Without the extra condition on the first column, SQLite and MariaDB read the whole table.
    """
    for some in portions(keys):
        first = table.c[0].in_([key[0] for key in some])
        yield Query(Delete(table).where(first, sa.tuple_(*table.primary_key).in_(some)))
