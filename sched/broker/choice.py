"""The two production choices for ROTA_BROKER, RabbitMQ and the store, and a check for features that need RabbitMQ."""

from rota.sched.base.errors import UsageError

STORE = "store"
"""The value of ROTA_BROKER that keeps messages in the Postgres store. Every other broker is given as a URL."""
STORE_NAME = "the store"
"""The name by which nodes report that broker."""
CHOICES = f"amqp://user:password@host:5672/vhost for RabbitMQ, or {STORE} to keep messages in Postgres"


def need_amqp(url: str, what: str) -> None:
    """Raises UsageError if the broker at `url` lacks AMQP. `what` names the feature that needs AMQP, as a plural."""
    if url == STORE:
        raise UsageError(
            f"{what} need RabbitMQ, but the broker is {STORE!r}, which has no AMQP: "
            "use Client, rota.submit in SQL or on_dead instead, or change ROTA_BROKER to an amqp:// URL"
        )
