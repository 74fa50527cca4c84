"""Sets up the sessions of MariaDB and MySQL, and leaves those that cannot write."""

from contextlib import closing
from typing import Any

import sqlalchemy as sa
from rota.sched.base.errors import UsageError
from rota.sched.store.sql.errors import is_read_only

_SETTINGS = {
    "sql_safe_updates": "0",
    "sql_select_limit": f"{2**64 - 1}",
    "sql_big_selects": "1",
    "completion_type": "NO_CHAIN",
}


def use_own_settings(engine: sa.Engine) -> None:
    """Overrides the defaults of a server or user that would cut, refuse or chain Rota's statements in MariaDB and MySQL.

    It sets only those that differ, because a proxy may stop sharing a session after a SET. It refuses TiDB.
    """

    @sa.event.listens_for(engine, "connect", insert=True)
    def set_up(connection: Any, _record: object) -> None:
        with closing(connection.cursor()) as cursor:
            cursor.execute("select version() limit 1")
            (version,) = cursor.fetchone()
            if "TiDB" in version:
                raise UsageError(
                    f"the store is TiDB ({version}), whose SKIP LOCKED takes no lock, so jobs would run twice: "
                    "use Postgres, MariaDB or MySQL"
                )
            limit = "max_statement_time" if "MariaDB" in version else "max_execution_time"
            wanted = {**_SETTINGS, limit: "0"}
            cursor.execute(f"select {', '.join(f'@@{name}' for name in wanted)} limit 1")
            found = dict(zip(wanted, cursor.fetchone(), strict=True))
            if changes := [f"{name} = {value}" for name, value in wanted.items() if str(found[name] or 0) != value]:
                cursor.execute(f"set {', '.join(changes)}")


def leave_read_only(engine: sa.Engine) -> None:
    """Treats a connection that cannot write as lost. After a failover, only a new connection reaches the new primary."""

    @sa.event.listens_for(engine, "handle_error")
    def leave(context: Any) -> None:
        if is_read_only(context.sqlalchemy_exception):
            context.is_disconnect = True
