"""The broker: its interface, the messages, and `open_broker`, which finds the implementation for a URL."""

from typing import Any

from rota.sched.base.errors import UsageError
from rota.sched.base.extras import find_plugin
from rota.sched.base.urls import SCHEME_ALIASES, shown
from rota.sched.broker.choice import CHOICES, STORE
lazy from rota.sched.broker.postgres import StoreBroker
lazy from rota.sched.broker.protocol import Broker

ENTRY_POINTS = "rota.brokers"
"""The entry point group of brokers. An entry point is named after the URL's scheme, and takes the URL and the namespace."""


def open_broker(  # noqa: PLR0913 - the options of one broker
    url: str,
    namespace: str = "",
    *,
    store: str = "",
    lease: float = 15.0,
    connections: Any = None,
    in_order: bool = False,
) -> Broker:
    """Returns the broker for `url`, without connecting. Raises UsageError for an invalid URL or an unknown scheme.

    The keyword arguments only matter to the Postgres broker (`ROTA_BROKER=store`).

    store: the URL of the store.
    lease: the duration of a consumer's lease, in seconds.
    connections: a node's connections to the store (`NodeConnections`), which the broker then shares.
    in_order: consumers get the messages of a queue in the order of their publishes, which delays each by a poll.
    """
    if url == STORE:
        return StoreBroker(store, lease, connections, in_order=in_order)
    scheme = url.partition(":")[0] if isinstance(url, str) else ""
    kind = find_plugin(ENTRY_POINTS, scheme) or find_plugin(ENTRY_POINTS, SCHEME_ALIASES.get(scheme, scheme))
    if kind is not None:
        broker: Broker = kind(url, namespace)
        return broker
    raise UsageError(
        f"broker URL {shown(url)} cannot be used: the scheme is {scheme!r}, not amqp or amqps. Write {CHOICES}"
    )


def name_of(broker: Broker) -> str:
    """Returns the name that schedulers and workers compare to check that they all use the same broker.

    The name is the broker's optional attribute `name`, or else the name of its class.
    """
    return str(getattr(broker, "name", type(broker).__name__))
