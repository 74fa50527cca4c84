"""`app.client` in a Django project: it uses the project's store, and its changes to jobs join Django's transaction."""

from collections.abc import Callable
from contextlib import closing
from functools import cache, wraps
from typing import Any

from asgiref.sync import sync_to_async
from django.db import connections
from rota.contrib.django import borrowed, config, submitting
from rota.sched.client import plans
from rota.sched.client.client import Client
from rota.sched.client.default import Clients
from rota.sched.store import open_store
from rota.sched.store.shared_connections import SharedConnection, ThreadedConnection
lazy from rota.sched.store.protocol import Store
lazy from rota.sched.store.transaction import Transaction


def _joining(request: Callable[..., Any]) -> Any:
    """Wraps a client method so that it runs in Django's open transaction, if there is one.

    A TestCase's transaction counts.
    """

    @wraps(request)
    def run(client: _JoiningClient, /, *args: Any, connection: object | None = None, **options: Any) -> Any:
        chosen = plans.joining(client.store, connection) is not None
        alias = None if chosen else submitting.alias_to_join(client.alias)
        if alias is None or not (connections[alias].in_atomic_block or borrowed.in_transaction(connections[alias])):
            return request(client, *args, connection=connection, **options)
        with borrowed.driver(alias) as own:
            return request(client, *args, connection=own, **options)

    return run


class _JoiningClient(Client):
    alias: str | None
    submit, submit_many, update, cancel, signal = (
        _joining(getattr(Client, name)) for name in ("submit", "submit_many", "update", "cancel", "signal")
    )


class _InTests(SharedConnection):
    """Runs a client's requests on Django's connection during tests.

    A TestCase then rolls them back, and no open connection prevents dropping the test database.
    """

    def __init__(self, store: Store, alias: str) -> None:
        super().__init__(store, "client")
        self._store, self._alias = store, alias

    def run[T](self, txn: Transaction[T]) -> T:
        if not borrowed.in_event_loop():
            database = connections[self._alias]
            in_test_case = any(getattr(block, "_from_testcase", False) for block in database.atomic_blocks)
            if in_test_case or not borrowed.in_transaction(database):
                with borrowed.driver(self._alias, writes=not txn.reads) as connection:
                    return self._store.run_on(connection, txn)
        with closing(self):
            return super().run(txn)


class InOrmThread(ThreadedConnection):
    """Runs the requests of an async client in the thread of the ORM's async methods."""

    async def run[T](self, txn: Transaction[T]) -> T:
        return await sync_to_async(self._connection.run)(txn)


def of_store(own: str | None) -> Clients:
    """Returns the default clients, sync and async, of an app that names this store, or none."""
    alias = config.store_alias() if own is None else config.alias_of_own(own)
    for_tests = alias is not None and config.is_for_tests(alias)
    return _open(config.store_url(alias) if own is None or for_tests else own, alias, for_tests=for_tests)


@cache
def _open(url: str, alias: str | None, *, for_tests: bool) -> Clients:
    (client := _JoiningClient(open_store(url))).alias = alias
    clients = Clients.of(client)
    if alias and for_tests:
        connection = _InTests(client.store, alias)
        clients.blocking._connection, clients.awaited._connection = connection, InOrmThread(connection)  # noqa: SLF001 - its own clients
        clients.blocking._commits = clients.awaited._commits = None  # noqa: SLF001 - each thread has its own transaction
    return clients
