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
    from rota.sched.broker.protocol import OnUp


class StoreBroker:
    """Raises UsageError unless `store` is the URL of a Postgres store. `lease` is that of its consumers, in seconds."""

    name = "the store"

    def __init__(self, store: str, lease: float) -> None:
        opened = open_store(store) if store else None
        if not isinstance(opened, PostgresStore):
            raise UsageError(
                f"ROTA_BROKER=store keeps messages in Postgres, but the store is {shown(store) if store else 'not set'}: "
                "set ROTA_STORE to a postgresql:// URL, or ROTA_BROKER to the amqp:// URL of RabbitMQ"
            )
        self._store = opened
        self._lease = lease

    def publisher(self, name: str, on_up: OnUp | None = None) -> StorePublisher:
        return StorePublisher(self._store, name, on_up)

    def consumer(self, name: str, on_up: OnUp | None = None) -> StoreConsumer:
        return StoreConsumer(self._store, name, on_up, self._lease)
