"""`app.client` in a Django project: it uses the project's store, and its changes to jobs join Django's transaction."""

from __future__ import annotations

from functools import cache, wraps
from typing import TYPE_CHECKING, Any

from django.db import connections
from rota.contrib.django import borrowed, config, submitting
from rota.sched.client.client import Client
from rota.sched.client.default import Clients
from rota.sched.store import open_store

if TYPE_CHECKING:
    from collections.abc import Callable


def _joining(request: Callable[..., Any]) -> Any:
    """Gives a request the connection of Django while that is in a transaction, also in that of a TestCase."""

    @wraps(request)
    def run(client: Client, /, *args: Any, connection: object | None = None, **options: Any) -> Any:
        alias = None if connection is not None else submitting.alias_to_join()
        if alias is None or not (connections[alias].in_atomic_block or borrowed.in_transaction(connections[alias])):
            return request(client, *args, connection=connection, **options)
        with borrowed.driver(alias) as own:
            return request(client, *args, connection=own, **options)

    return run


class _JoiningClient(Client):
    submit, submit_many, update, cancel = (
        _joining(getattr(Client, name)) for name in ("submit", "submit_many", "update", "cancel")
    )


def of_project() -> Clients:
    """The default clients."""
    return _open(config.store_url(config.store_alias()))


@cache
def _open(url: str) -> Clients:
    return Clients.of(_JoiningClient(open_store(url)))
