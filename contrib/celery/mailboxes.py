"""Keeps Celery's short-lived queues in the store: those of commands, replies, events, broadcasts and `rpc://` results.

A mailbox expires unless its consumer renews its lease. A message is stored only if a mailbox exists for it.
"""

import os
import time
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any

from kombu.utils import json as kombu_json
from rota.contrib.celery.store_calls import quickly
from rota.sched.base.random_generator import CHANCE

LEASE_SECONDS, MESSAGE_SECONDS, RESULT_SECONDS = 60.0, 300.0, 86_400.0
"""A mailbox's shortest lease, the lifetime of a message, and the lifetime of an `rpc://` result and its mailbox."""


@dataclass
class _Box:
    name: str
    arguments: Mapping[str, Any]
    durable: bool
    bindings: list[tuple[str, str]] = field(default_factory=list)
    renew_at: float = 0.0
    pid: int = field(default_factory=os.getpid)

    def keep(self) -> None:
        asked = (self.arguments.get("x-message-ttl" if self.bindings else "x-expires") or 0) / 1000
        seconds = max(LEASE_SECONDS, asked or (0 if self.bindings else RESULT_SECONDS))
        if (now := time.monotonic()) >= self.renew_at:
            quickly(lambda store: store.keep_mailbox(self.name, self.bindings, seconds))
            self.renew_at = now + LEASE_SECONDS / 3


class Mailboxes(dict[str, _Box]):
    """The mailboxes that one connection has declared, by the names of their queues."""

    def declare(self, queue: str, arguments: Mapping[str, Any], *, durable: bool) -> None:
        """Creates or renews the mailbox of a queue.

        A mailbox for remote control gets a random suffix, so that a worker does not receive the commands for a dead
        worker of the same name.
        """
        own = f"{queue[-200:]}:{CHANCE.getrandbits(48):x}" if queue.endswith(".pidbox") else queue
        self.setdefault(queue, _Box(own, arguments, durable)).keep()

    def bind(self, queue: str, exchange: str, key: str) -> None:
        if (exchange, key) not in (box := self[queue]).bindings:
            box.bindings.append((exchange, key))
            box.renew_at = 0
            box.keep()

    def drop(self, queue: str) -> None:
        if (box := self.pop(queue)).pid == os.getpid():
            quickly(lambda store: store.drop_mailbox(box.name))

    def count(self, queue: str) -> int:
        return int(quickly(lambda store: store.count_messages(self[queue].name)))

    def take(self, queues: Iterable[str], most: int) -> list[tuple[str, Any]]:
        """Removes and returns the oldest messages of these queues, each with its queue. Also renews the leases."""
        names = {self[queue].name: queue for queue in queues if queue in self}
        for queue in names.values():
            self[queue].keep()
        messages = quickly(lambda store: store.take_messages(list(names), most)) if names else []
        return [(names[name], kombu_json.loads(body)) for name, body in messages]


def post(message: Mapping[str, Any], exchange: str, fits: Callable[[str], bool] | str) -> int:
    """Stores a message in each matching mailbox, and returns their number.

    fits: a test for the routing key of a binding or, without an exchange, the name of the mailbox.
    """
    body, seconds = kombu_json.dumps(message), MESSAGE_SECONDS if exchange else RESULT_SECONDS
    return int(quickly(lambda store: store.post(exchange, fits, body, seconds)))
