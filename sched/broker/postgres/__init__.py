"""The Postgres broker, for `ROTA_BROKER=store`. Each message is a row of `rota.broker_message` in the store.

A publisher inserts rows. A consumer takes a message by writing its own id into the row's `holder`, and deletes the row
after the ack. Each consumer has a lease in `rota.broker_consumer`. When the lease expires, the consumer's
unacknowledged messages return to their queues.

Programs outside Rota cannot publish or subscribe, so this broker supports neither AMQP commands nor events.
"""

from collections.abc import Callable

from rota.sched.base.errors import UsageError
from rota.sched.base.urls import shown
from rota.sched.broker.choice import STORE_NAME
from rota.sched.broker.postgres.consumer import StoreConsumer
from rota.sched.broker.postgres.publisher import StorePublisher
from rota.sched.store import open_store
from rota.sched.store.postgres.store import PostgresStore
lazy from rota.sched.broker.protocol import OnUp
lazy from rota.sched.store.node_connections import NodeConnections
lazy from rota.sched.store.protocol import AsyncStoreConnection


class StoreBroker:
    """A broker that keeps its messages in the store. Raises UsageError unless the store is Postgres.

    store: the URL of the store.
    lease: the duration of a consumer's lease, in seconds.
    connections: a node's connections to the store. If they are given, the broker shares them and ignores `store`.
    in_order: as in `open_broker`.
    """

    name = STORE_NAME

    def __init__(
        self, store: str, lease: float, connections: NodeConnections | None = None, *, in_order: bool = False
    ) -> None:
        opened = connections.store if connections else open_store(store) if store else None
        if not isinstance(opened, PostgresStore):
            raise UsageError(
                f"ROTA_BROKER=store keeps messages in Postgres, but the store is {shown(store) if store else 'not set'}: "
                "set ROTA_STORE to a postgresql:// URL, or ROTA_BROKER to the amqp:// URL of RabbitMQ"
            )
        self._store = opened
        self._lease, self._in_order = lease, in_order
        self._connection_for: Callable[[str], AsyncStoreConnection] = (
            connections.connection if connections else opened.async_connection
        )

    def publisher(self, name: str, on_up: OnUp | None = None) -> StorePublisher:
        return StorePublisher(self._store, self._connection_for(name.removeprefix("rota ")), name, on_up)

    def consumer(self, name: str, on_up: OnUp | None = None) -> StoreConsumer:
        consumer = StoreConsumer(
            self._store, self._connection_for(name.removeprefix("rota ")), name, on_up, self._lease
        )
        consumer.takes_copies = not self._in_order
        return consumer
