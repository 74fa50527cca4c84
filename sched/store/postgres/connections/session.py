"""Settings of Rota's own connections: time limits, value formats and the planner's choices.

A role or database can have its own settings (`alter role ... set`), and Rota's statements must not depend on them. Rota
therefore sets everything it needs once per connection. Behind a pooler in transaction mode, each transaction may run in another
session, so each transaction sets everything again.

Rota respects two settings of the role or database. Administrators use `default_transaction_read_only` to stop all
writes, and Rota waits until it is off. `synchronous_commit` keeps its value unless that is `off`. Rota then turns it
on, because a crash of Postgres would lose acknowledged jobs.
"""

from functools import cache
from typing import Any

from psycopg import sql
from rota.sched.store.postgres.connections.loaders import tolerate
lazy import psycopg
lazy from rota.sched.store.transaction import Transaction

STATEMENT_SECONDS = 30
"""The server cancels a statement after this time. The client waits a little longer, and then drops the connection."""

IDLE_SECONDS = 10
"""The server ends a transaction that has been idle for this long, and releases its locks. This happens to frozen processes."""

FORGOTTEN_SECONDS = 30
"""The server ends an idle session of a scheduler or worker after this time.

Those processes ping or close their idle connections much sooner, so a session that is idle for this long has lost its
client behind a proxy. If Postgres is at its connection limit, only the server can make room for a replacement.
"""

_SETTINGS = {
    "statement_timeout": f"{STATEMENT_SECONDS}s",
    "idle_in_transaction_session_timeout": f"{IDLE_SECONDS}s",
    "idle_session_timeout": "0",
    "lock_timeout": "0",
    # Compiling a statement takes longer than running any of Rota's: 50 ms for the first on a connection, and 10 ms for each
    # further one.
    "jit": "off",
    "datestyle": "ISO",
    "intervalstyle": "postgres",
    "timezone": "UTC",
    "extra_float_digits": "1",
    "array_nulls": "on",
    "standard_conforming_strings": "on",
    "client_min_messages": "warning",  # only a warning shows that a commit has not waited for its standby (waits.py)
}
_SINCE_17 = {"transaction_timeout": "0"}
_ISOLATION = "read committed"
# The planner options that are off for a transaction with `use_indexes`. With fresh statistics of a nearly empty table,
# the planner would otherwise scan the whole table.
_CHOICES = ("enable_seqscan", "enable_hashjoin", "enable_mergejoin", "enable_bitmapscan")


class Session:
    """The settings of one connection, which `Hosts.examine` must already have examined."""

    def __init__(
        self, connection: psycopg.Connection[Any] | psycopg.AsyncConnection[Any], purpose: str = "client"
    ) -> None:
        tolerate(connection)
        self.pooled = connection.prepare_threshold is None
        self._settings = {**_SETTINGS, **(_SINCE_17 if connection.info.server_version >= 170000 else {})}
        if not (self.pooled or purpose in {"client", "wait"}):
            self._settings["idle_session_timeout"] = f"{FORGOTTEN_SECONDS}s"
        self._chosen = _choices(use_indexes=False, generic=False)
        self._role = getattr(connection, "local_role", str)()

    def setup(self) -> sql.SQL | None:
        """Statements to run once on a new connection."""
        if self.pooled:
            return None
        return sql.SQL(_all_settings(self._settings | {"default_transaction_isolation": _ISOLATION}))

    def begin(self, txn: Transaction[Any]) -> sql.SQL:
        """The statements that begin a transaction."""
        choices = self._changes(txn)
        if self.pooled:
            settings = _all_settings(self._settings | choices, local=True)
            return sql.SQL("; ".join(filter(None, (f"begin isolation level {_ISOLATION}", self._role, settings))))
        return sql.SQL(f"begin; {_set(choices, local=True)}" if choices else "begin")

    def autocommit(self, txn: Transaction[Any]) -> bool:
        """Whether the transaction runs without a transaction block. Behind a pooler it cannot, because its settings need one."""
        return txn.single and not self.pooled

    def planner_choices(self, txn: Transaction[Any]) -> sql.SQL | None:
        """The statement to run before a transaction in autocommit mode, if the planner's choices have to change."""
        if not (changes := self._changes(txn)):
            return None
        self._chosen = _choices(use_indexes=txn.use_indexes, generic=txn.generic)
        return sql.SQL(_set(changes))

    def _changes(self, txn: Transaction[Any]) -> dict[str, str]:
        wanted = _choices(use_indexes=txn.use_indexes, generic=txn.generic and not self.pooled)
        return {} if wanted is self._chosen else dict(wanted.items() - self._chosen.items())


def for_migration(server_version: int) -> str:
    """The first statements of a migration's transaction, which may take any time."""
    settings = {**_SETTINGS, **(_SINCE_17 if server_version >= 170000 else {})}
    settings |= dict.fromkeys(("statement_timeout", "idle_in_transaction_session_timeout"), "0")
    return f"set transaction isolation level {_ISOLATION}; {_all_settings(settings, local=True)}"


@cache
def _choices(*, use_indexes: bool, generic: bool) -> dict[str, str]:
    # For a small batch, a custom plan looks cheaper than the generic one. Postgres would plan each call, which takes longer than the call.
    plans = {"plan_cache_mode": "force_generic_plan" if generic else "auto"}
    return dict.fromkeys(_CHOICES, "off" if use_indexes else "on") | plans


def _all_settings(settings: dict[str, str], *, local: bool = False) -> str:
    durable = (
        f"select set_config('synchronous_commit', 'on', {local}) where current_setting('synchronous_commit') = 'off'"
    )
    return f"{_set(settings, local=local)}; {durable}"


def _set(settings: dict[str, str], *, local: bool = False) -> str:
    how = "set local" if local else "set"
    return "; ".join(f"{how} {name} = '{value}'" for name, value in settings.items())
