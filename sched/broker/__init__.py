"""The broker: its interface, the messages, and `open_broker`, which finds the implementation for a URL."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from rota.sched.base.errors import UsageError
from rota.sched.base.extras import find_plugin
from rota.sched.base.urls import CELERY_SCHEMES, shown
from rota.sched.broker.choice import CHOICES, STORE

if TYPE_CHECKING:
    from rota.sched.broker.protocol import Broker

ENTRY_POINTS = "rota.brokers"
"""The entry point group of brokers. An entry point is named after the URL's scheme, and takes the URL and the namespace."""


def open_broker(url: str, namespace: str = "", *, store: str = "", lease: float = 15.0, links: Any = None) -> Broker:
    """The broker at `url`. Does not connect yet. Raises UsageError if the URL is invalid or has an unknown scheme.

    store, lease: the settings of these names, which only the broker in the store needs.
    links: the `MemberLinks` of a member, whose connections that broker shares.
    """
    if url == STORE:
        from rota.sched.broker.postgres import StoreBroker  # noqa: PLC0415 - loads the driver

        return StoreBroker(store, lease, links)
    scheme = url.partition(":")[0] if isinstance(url, str) else ""
    kind = find_plugin(ENTRY_POINTS, scheme) or find_plugin(ENTRY_POINTS, CELERY_SCHEMES.get(scheme, scheme))
    if kind is not None:
        broker: Broker = kind(url, namespace)
        return broker
    raise UsageError(
        f"broker URL {shown(url)} cannot be used: the scheme is {scheme!r}, not amqp or amqps. Write {CHOICES}"
    )


def name_of(broker: Broker) -> str:
    """The name by which members find out whether they use the same broker. A broker may have it as its attribute `name`."""
    return str(getattr(broker, "name", type(broker).__name__))
