"""The two values that ROTA_BROKER can have in production, and what only one of them offers."""

from __future__ import annotations

from rota.sched.base.errors import UsageError

STORE = "store"
"""The broker in the Postgres store. Any other broker has a URL."""
CHOICES = f"amqp://user:password@host:5672/vhost for RabbitMQ, or {STORE} to keep messages in Postgres"


def need_amqp(url: str, what: str) -> None:
    """Raises UsageError if the broker at `url` lacks AMQP. `what` names the plural that needs it."""
    if url == STORE:
        raise UsageError(
            f"{what} need RabbitMQ, but the broker is {STORE!r}, which has no AMQP: "
            "use Client, rota.submit in SQL or on_dead instead, or change ROTA_BROKER to an amqp:// URL"
        )
