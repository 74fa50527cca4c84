"""The transport of kombu that turns each message of a task into a job.

kombu calls it in the thread of the sender, so the job joins the sender's transaction in Django. It has no connection, and receives nothing.
"""

from __future__ import annotations

import logging
import re
from contextlib import suppress
from functools import cache
from typing import Any, NoReturn
from weakref import WeakSet

from kombu import serialization
from kombu.transport import virtual
from rota.contrib.celery import groups, sending
from rota.contrib.celery.messages import in_protocol_2, name_of
from rota.sched.base.chance import CHANCE
from rota.sched.base.errors import NotFound, Unreachable, UsageError
from rota.sched.base.version import __version__
from rota.sched.client import default

log = logging.getLogger("rota.celery")

_INSTEAD = {
    "ping": "`rota status`",
    "stats": "`rota status`",
    "active": "`rota runs --state running`",
    "reserved": "`rota runs --state waiting`",
    "scheduled": "`rota jobs`",
    "registered": "`rota handlers`",
    "query_task": "`rota show TASK_ID`",
    "rate_limit": "`rota limits set`",
    "cancel_consumer": "`rota pause --queue`",
    "add_consumer": "`rota resume --queue`",
    "shutdown": "SIGTERM",
}
"""What to use in place of a command of remote control."""
_LEFT_OUT = ("delivery_info", "delivery_mode", "expiration", "stamped_headers")
"""The properties that only a broker needs."""
_SAME_KEY = re.compile("submit it again with the same key.*")
_LOOK_FIRST = (
    "look for the task in `rota jobs` and `rota runs`. If you send it again, it may run twice, even with the same id"
)
_failed: WeakSet[Any] = WeakSet()
"""The connections of kombu whose last publish has not reached the store."""


class Channel(virtual.Channel):  # type: ignore[misc]  # kombu has no types
    _bound: list[Any] | None = None

    def basic_publish(self, message: dict[str, Any], exchange: str, routing_key: str, **_: Any) -> None:
        try:
            self._publish(message, exchange, routing_key)
        except Unreachable as error:
            _failed.add(self.connection.client)
            error.args = (_SAME_KEY.sub(_LOOK_FIRST, str(error)),)
            raise

    def _publish(self, message: dict[str, Any], exchange: str, routing_key: str) -> None:
        """Stores a task's job for each queue of its route, or carries out a revoke. Raises UsageError for anything else."""
        celery = sending.sending_app()
        if exchange.endswith(".pidbox"):
            _control(
                serialization.loads(message["body"], message["content-type"], message["content-encoding"], force=True)
            )
        elif exchange == celery.conf.event_exchange:
            _drop_events()
        elif (task := in_protocol_2(message)) is None:
            raise UsageError(
                f"Rota's transport takes only tasks, and this message to {exchange or routing_key!r} is none: "
                "use no rpc:// backend, and give other messages a kombu Connection of their own"
            )
        else:
            properties = message["properties"]
            # kombu keeps this dict if it repeats the publish.
            sent = properties.setdefault("sent", f"{CHANCE.getrandbits(48):x}")
            kept = {name: value for name, value in properties.items() if name not in _LEFT_OUT and _is_plain(value)}
            route = {"exchange": exchange, "routing_key": routing_key, "sent": sent}
            for queue in self._queues(celery, exchange, routing_key):
                groups.send(sending.Sent.of(celery, {**task, "properties": kept | route}, queue))

    def _queues(self, celery: Any, exchange: str, key: str) -> list[str]:
        if not exchange:
            return [key]
        if (queues := list(celery.amqp.queues.values())) != self._bound:
            for queue in queues:  # in a broker, workers would have bound them
                queue(self).declare()
            self._bound = queues
        kind = self.typeof(exchange)
        if kind.type == "fanout":
            raise UsageError(
                f"exchange {exchange!r} is a broadcast, but Rota runs each job on one worker: route the task to a queue"
            )
        table = self.get_table(exchange) if exchange in self.state.exchanges else []
        if not (queues := sorted(kind.lookup(table, exchange, key, None))):
            raise UsageError(f"no queue is bound to exchange {exchange!r} with the key {key!r}: add one to task_queues")
        return queues

    def basic_consume(self, queue: str, *_: Any, **__: Any) -> NoReturn:
        raise UsageError(
            f"Rota's transport delivers no messages, so nothing can consume {queue!r}. Start `rota worker MODULE:app` in place of "
            "`celery worker`, and use a result backend other than rpc://"
        )

    basic_get = basic_consume

    def queue_purge(self, queue: str, **_: Any) -> NoReturn:
        raise UsageError(f"Rota's transport does not purge queues: use `rota cancel --queue {name_of(queue)}`")

    def queue_declare(self, queue: str | None = None, passive: bool = False, **options: Any) -> Any:  # noqa: FBT001, FBT002 - as in kombu
        if passive:
            raise UsageError(
                f"Rota's transport does not know the length of {queue!r}: use `rota status`, or `Client.status`"
            )
        return super().queue_declare(queue, **options)


class Transport(virtual.Transport):  # type: ignore[misc]
    """Sends Celery's tasks to Rota: `broker_transport = "rota.contrib.celery:Transport"`. It ignores `broker_url`."""

    Channel = Channel
    driver_type = driver_name = "rota"
    connection_errors = (*virtual.Transport.connection_errors, Unreachable)
    recoverable_connection_errors = connection_errors
    """Without this, kombu repeats a publish only once, and ignores the `max_retries` of a `retry_policy`."""

    def establish_connection(self) -> Any:
        """After a failure, it asks the store. kombu waits for the intervals of a `retry_policy` only while it cannot connect."""
        if self.client in _failed:
            with suppress(NotFound):
                default.clients_of(None).blocking.get("key:any")
            _failed.discard(self.client)
        return super().establish_connection()

    @property
    def default_connection_params(self) -> dict[str, Any]:
        """With a default host, kombu would warn each project that has no `broker_url`."""
        return {}

    def driver_version(self) -> str:
        return __version__


def _is_plain(value: object) -> bool:
    return isinstance(value, str | int) and value != ""


def _control(command: dict[str, Any]) -> None:
    method, arguments = command["method"], command["arguments"]
    if method != "revoke":
        instead = f": use {_INSTEAD[method]}" if method in _INSTEAD else ", except revoke by id"
        raise UsageError(f"Rota's workers take no remote control, such as {method}{instead}")
    if "reply_to" in command:
        raise UsageError("Rota's workers send no replies: revoke without reply=True")
    ids = arguments["task_id"]
    for task_id in ids if isinstance(ids, list | tuple | set) else [ids]:
        sending.revoke(str(task_id), terminate=bool(arguments.get("terminate")))


@cache
def _drop_events() -> None:
    log.warning("Rota sends none of Celery's events, so Flower shows nothing: use `rota web` and `rota events`")
