"""Recognizes the limits of RabbitMQ and of its providers. Pure.

They have no reply codes of their own. A limit on connections has the code of a missing vhost, and a limit on queues or exchanges that of an
object with other arguments. Only the text differs.
"""

from __future__ import annotations

import re
from typing import NamedTuple

from rota.sched.base.errors import Unreachable


class Limit(NamedTuple):
    """A kind of limit. `pattern` matches the broker's text, and its group is the number if Rota can adapt to that."""

    name: str
    pattern: str
    remedy: str


QUEUES = Limit(
    "queue limit",
    r"queue limit .* is reached",
    "raise `max-queues` (see `rabbitmqctl list_vhost_limits`) or `cluster_queue_limit`, or delete queues that are not needed",
)
EXCHANGES = Limit(
    "exchange limit",
    r"exchange limit .* is reached",
    "raise `cluster_exchange_limit`, or delete exchanges that are not needed",
)
CONNECTIONS = Limit(
    "connection limit",
    r"connection limit .* is reached",
    "raise `max-connections` of the vhost or user, or `connection_max`, or stop other clients. Each member needs two connections",
)
CHANNELS = Limit(
    "channel limit",
    r"number of channels opened|NoFreeChannels",
    "raise `max-channels` of the user, `channel_max` or `channel_max_per_node`",
)
CONSUMERS = Limit(
    "limit of consumers for each channel",
    r"maximum \((\d+)\) of consumers per channel",
    "raise `consumer_max_per_channel`, or give each worker fewer queues",
)
UNACKED = Limit(
    "limit of unacknowledged messages",
    r"(?i)too many unacked messages\D*(\d+)?",
    "lower ROTA_PREFETCH or ROTA_CONCURRENCY, or ask the provider for a higher limit",
)


class LimitReached(Unreachable):
    """The broker refuses something because of a limit. A later try may succeed. `most` is the number, if `limit` has a group for it."""

    def __init__(self, limit: Limit, reason: object, most: int | None) -> None:
        super().__init__(f"the broker is at its {limit.name} ({reason}): {limit.remedy}")
        self.limit, self.most = limit, most


def reached(reason: object) -> LimitReached | None:
    """The error for a refusal of the broker, if a limit is its reason."""
    if isinstance(reason, LimitReached):
        return reason
    for limit in (QUEUES, EXCHANGES, CONNECTIONS, CHANNELS, CONSUMERS, UNACKED):
        if found := re.search(limit.pattern, str(reason)):
            return LimitReached(limit, reason, int(found[1]) if found.lastindex else None)
    return None
