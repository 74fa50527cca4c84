"""Finds out whether a block has neither written nor locked anything, so that it can end at its `with`.

The database has to confirm that, because a `select` can call a function that writes. The text of a statement can only
show the opposite.
"""

import re
from collections.abc import Callable
from typing import Any

_BUSY = re.compile(r"^\s*insert\b|\b(pg_)?notify\b", re.IGNORECASE)
"""An insert saves the question to the database. Postgres shows no trace of a NOTIFY before the commit."""
_LOCKS = re.compile(
    r"\bfor\s+(no\s+)?(key\s+)?(update|share)\b|^\s*lock\b|\block\s+in\s+share\b|\bget_lock\b|_advisory_",
    re.IGNORECASE,
)
"""Statements that lock, for a database that cannot list the locks of a block."""

_POSTGRES = """select 1 where case when pg_catalog.pg_current_xact_id_if_assigned() is not null then true else exists (
    select from pg_catalog.pg_locks where pid = pg_catalog.pg_backend_pid() and locktype <> 'virtualxid' and (
        mode not in ('AccessShareLock', 'RowShareLock', 'RowExclusiveLock', 'SIReadLock')
        or mode <> 'AccessShareLock' and relation in (select ftrelid from pg_catalog.pg_foreign_table))) end"""
"""A transaction gets its id when it first changes or locks a row, unless that row is in a foreign table."""
_MYSQL = "show session status where variable_name rlike '^Com_(insert|update|delete|replace|load|call)' and value > 0"
"""These counters include the statements of stored functions. The reset after each block clears them."""
_COUNTERS = {
    "postgresql": "select sum(n_tup_ins + n_tup_upd + n_tup_del) from pg_catalog.pg_stat_xact_all_tables",
    "mysql": _MYSQL,
    "mariadb": _MYSQL,
    "sqlite": "select total_changes(), schema_version from pragma_schema_version",
}


class Traces:
    """The traces that one block leaves in its database.

    busy: the block is known to have written or locked, so the database gets no question.
    """

    busy = False
    _query: str | None = None

    def begin(self, dialect: str, rows: Callable[[str], list[Any]], *, nested: bool = False) -> None:
        """Comes before the block's first statement.

        rows: executes a query on the block's connection.
        nested: the connection may have written before, as in the transaction of a test.
        """
        self._rows = rows
        self._query = _POSTGRES if dialect == "postgresql" and not nested else _COUNTERS.get(dialect)
        self._before = rows(self._query) if self._query and (nested or dialect == "sqlite") else []

    def note(self, sql: str) -> None:
        """Gets each statement that is sent on the block's connection."""
        if not self.busy and self._query:
            self.busy = bool(_BUSY.search(sql) or (self._query is not _POSTGRES and _LOCKS.search(sql)))

    def is_idle(self) -> bool:
        return not self.busy and self._query is not None and self._rows(self._query) == self._before
