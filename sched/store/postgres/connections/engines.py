"""SQLAlchemy's engines, for the transactions of handlers and for migrations. Their connections come from `Hosts`."""

from typing import Any

import sqlalchemy as sa
from psycopg import errors
from rota.sched.store.postgres.connections.driver_connections import AsyncConnection, Connection
from rota.sched.store.transaction import SyncOrAsync, run_awaited, run_now
from sqlalchemy.ext.asyncio import AsyncEngine, create_async_engine
lazy from rota.sched.store.postgres.connections.hosts import Hosts


def engine(hosts: Hosts, purpose: str, size: int) -> sa.Engine:
    """A pool of `size` connections."""
    made = sa.create_engine(_url(hosts), **_pool(size))
    _equip(made, hosts, purpose)
    return made


def async_engine(hosts: Hosts, purpose: str, size: int) -> AsyncEngine:
    """The asyncio twin of `engine`."""
    made = create_async_engine(_url(hosts), **_pool(size))
    _equip(made.sync_engine, hosts, purpose)
    return made


def _url(hosts: Hosts) -> sa.URL:
    """Returns the URL that a handler sees as `engine.url`.

    Several hosts go into the query, the only place where SQLAlchemy reads them.
    """
    query = {name: str(value) for name, value in hosts.given.items()}
    user, password, database = (query.pop(name, None) for name in ("user", "password", "dbname"))
    host = port = None
    if hosts.several:
        query |= {name: ",".join(place.get(name, "") for place in hosts.places) for name in ("host", "port")}
    elif "host" in query:
        host, port = query.pop("host"), int(query.pop("port", "") or 0) or None
    return sa.URL.create("postgresql+psycopg", user, password, host, port, database, query)


def _pool(size: int) -> dict[str, Any]:
    # With LIFO, a few busy server processes do the work. That is faster than many that alternate.
    return {"pool_size": size, "max_overflow": 0, "pool_timeout": 30, "pool_use_lifo": True}


def _equip(made: sa.Engine, hosts: Hosts, purpose: str) -> None:
    def examined(kind: type[Connection | AsyncConnection], adapters: Any) -> SyncOrAsync[Any]:
        connection = yield from hosts.connect(kind, purpose, context=adapters)
        try:
            yield from hosts.examine(connection)
        except BaseException:
            connection.pgconn.finish()
            raise
        return connection

    def connect(dialect: Any, _record: object, _args: object, options: dict[str, Any]) -> Any:
        adapters = options.get("context")
        if not dialect.is_async:
            return run_now(examined(Connection, adapters))
        return dialect.connect(async_creator_fn=lambda: run_awaited(examined(AsyncConnection, adapters)))

    sa.event.listen(made, "do_connect", connect)
    sa.event.listen(made, "handle_error", _discard_read_only)
    if hosts.several:
        sa.event.listen(made, "checkout", _discard_left)


def _discard_read_only(context: sa.ExceptionContext) -> None:
    """Discards a read-only connection, and all older ones, instead of returning it to the pool."""
    if isinstance(context.original_exception, errors.ReadOnlySqlTransaction):
        context.is_disconnect = True


def _discard_left(connection: Any, _record: object, _proxy: object) -> None:
    """Makes the pool replace a connection to a former primary."""
    if getattr(connection, "driver_connection", connection).left:
        raise sa.exc.DisconnectionError
