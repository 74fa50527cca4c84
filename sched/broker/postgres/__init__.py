"""The broker in the Postgres store, for `ROTA_BROKER=store`. Each message is a row of `rota.broker_message`.

A publisher inserts rows. A consumer writes its id into the rows that it takes, and deletes them after the ack. Its row in
`rota.broker_consumer` is its lease: when that ends, the messages that it holds return to their queues.

Nothing outside Rota can publish or subscribe, so this broker has no commands and no events.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from rota.sched.base.errors import UsageError
from rota.sched.base.urls import shown
from rota.sched.broker.postgres.consumer import StoreConsumer
from rota.sched.broker.postgres.publisher import StorePublisher
from rota.sched.store import open_store
from rota.sched.store.postgres.store import PostgresStore

if TYPE_CHECKING:
    from collections.abc import Callable

    from rota.sched.broker.protocol import OnUp
    from rota.sched.store.member_links import MemberLinks
    from rota.sched.store.protocol import AsyncLink


class StoreBroker:
    """Raises UsageError unless `store` is the URL of a Postgres store. `lease` is that of its consumers, in seconds.

    With the `links` of a member, it shares that member's connections.
    """

    name = "the store"

    def __init__(self, store: str, lease: float, links: MemberLinks | None = None) -> None:
        opened = links.store if links else open_store(store) if store else None
        if not isinstance(opened, PostgresStore):
            raise UsageError(
                f"ROTA_BROKER=store keeps messages in Postgres, but the store is {shown(store) if store else 'not set'}: "
                "set ROTA_STORE to a postgresql:// URL, or ROTA_BROKER to the amqp:// URL of RabbitMQ"
            )
        self._store = opened
        self._lease = lease
        self._link: Callable[[str], AsyncLink] = links.link if links else opened.async_link

    def publisher(self, name: str, on_up: OnUp | None = None) -> StorePublisher:
        return StorePublisher(self._store, self._link(name.removeprefix("rota ")), name, on_up)

    def consumer(self, name: str, on_up: OnUp | None = None) -> StoreConsumer:
        return StoreConsumer(self._store, self._link(name.removeprefix("rota ")), name, on_up, self._lease)
