"""The RabbitMQ adapter, for RabbitMQ 3.10 to 4.3.

A process has two connections, a `Publisher` and a `Consumer`. A plain `RabbitConnection` can only declare and inspect.
"""

from rota.sched.base.urls import parse_broker
from rota.sched.broker.rabbitmq.checkup import Checkup
from rota.sched.broker.rabbitmq.consumer import Consumer
from rota.sched.broker.rabbitmq.publisher import Publisher
lazy from rota.sched.broker.protocol import OnUp

__all__ = ["Consumer", "Publisher", "RabbitMQ"]


class RabbitMQ(Checkup):
    """A vhost of RabbitMQ, or a namespace in it. Raises UsageError if the URL is invalid."""

    def __init__(self, url: str, namespace: str = "") -> None:
        self.address = parse_broker(url, namespace)
        # The name leaves out the host, because one cluster can have many host names.
        self.name = f"RabbitMQ (vhost {self.address.vhost!r}{f', namespace {namespace}' if namespace else ''})"
        self._url = url
        self._namespace = namespace

    def publisher(self, name: str, on_up: OnUp | None = None) -> Publisher:
        return Publisher(self._url, name, namespace=self._namespace, on_up=on_up)

    def consumer(self, name: str, on_up: OnUp | None = None) -> Consumer:
        return Consumer(self._url, name, namespace=self._namespace, on_up=on_up)
