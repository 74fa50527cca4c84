"""Converts the priority of a Celery message to that of a job. Pure."""

from typing import Any

from rota.sched.base.arguments import quoted
from rota.sched.base.errors import UsageError
from rota.sched.model.retry_and_policy import MOST_URGENT


def counts_as_redis(celery: Any) -> bool:
    """Whether an app still has the settings of Redis, where 0 is both the default and the most urgent priority."""
    conf = celery.conf
    return str(conf.broker_url).startswith(("redis", "sentinel")) or "priority_steps" in (
        conf.broker_transport_options or ()
    )


def priority_of(celery: Any, priority: Any) -> int | None:
    """Counts as RabbitMQ does: higher numbers go first, and those above the maximum are equal to it.

    Raises UsageError if Celery has no such priority. Ignores those of Redis, because a job cannot be less urgent than the default.
    """
    if not priority or counts_as_redis(celery):
        return None
    try:
        number = int(priority)
    except TypeError, ValueError, OverflowError:
        number = -1
    if not 0 <= number <= 255:
        raise UsageError(f"priority is {quoted(priority)}: give a whole number from 0 to 255. Higher numbers go first")
    return min(number, MOST_URGENT) or None
