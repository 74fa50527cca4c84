"""The channel of Rota's transport. It turns the message of a task into a job.

All other messages, such as commands and events, go through short-lived queues in the store (`mailboxes.py`).
"""

from collections.abc import Callable
from contextlib import suppress
from functools import cached_property
from queue import Empty
from typing import Any, NoReturn
from weakref import WeakSet

from kombu import Message, serialization
from kombu.transport import base, virtual
from rota.contrib.celery import groups, mailboxes, sending, store_calls
from rota.contrib.celery.messages import in_protocol_2
from rota.contrib.celery.routes import has_tasks, is_broadcast, sending_app
from rota.sched.base.errors import RotaError, Unreachable, UsageError
from rota.sched.base.random_generator import CHANCE
from rota.sched.model.hosted_tasks import name_of
lazy from rota.contrib.celery import cancels

_ONLY_TASKS = (
    "Rota carries only Celery's tasks and short-lived messages: use a separate kombu Connection to another broker"
)
FAILED: WeakSet[Any] = WeakSet()
"""The connections of kombu whose last request has not reached the store."""


class _NoRedis(UsageError, AttributeError):  # noqa: N818 - never caught by name
    """Raised when code asks the channel for a Redis client.

    As an AttributeError, it also makes `hasattr` return False.
    """


class _Declared:
    """The result of `queue_declare`. Every sender declares its queue, so the messages are counted only on demand."""

    consumer_count = 0

    def __init__(self, queue: str, count: Callable[[str], int]) -> None:
        self.queue, self._count = queue, count

    @cached_property
    def message_count(self) -> int:
        return self._count(self.queue)

    def __getitem__(self, place: int) -> Any:
        return getattr(self, ("queue", "message_count", "consumer_count")[place])


class Channel(virtual.Channel):  # type: ignore[misc]  # kombu has no types
    _bound: list[Any] | None = None

    @property
    def client(self) -> NoReturn:
        remedy = 'set broker_url to "rota://" if the code reads that setting, or else give it its own Redis client'
        raise _NoRedis(f"this code calls Redis through Celery's broker, which is Rota now: {remedy}")

    # Sending.

    def basic_publish(self, message: dict[str, Any], exchange: str, routing_key: str, **_: Any) -> None:
        try:
            with store_calls.without_waiting_for_rights():
                self._publish(message, exchange, routing_key)
        except Unreachable:
            FAILED.add(self.connection.client)
            raise

    def _publish(self, message: dict[str, Any], exchange: str, key: str) -> None:
        celery = sending_app()
        if exchange.endswith(".pidbox"):
            self._command(message, exchange, key)
        elif exchange == celery.conf.event_exchange:
            self.connection.tolerantly("is dropping Celery's events", lambda: self._post(message, exchange, key))
        elif (task := in_protocol_2(message)) is None:
            # An rpc:// result need not have a listener.
            posted = sending.despite_outage(lambda: self._post(message, exchange, key))
            if not (posted or "correlation_id" in message["properties"]):
                raise UsageError(f"nothing listens to {exchange or key!r}, and this is not a task. {_ONLY_TASKS}")
        elif (queues := self._queues(celery, exchange, key)) is None:
            self._post(message, exchange, key)
        else:
            properties = message["properties"]
            if "sent" not in properties:  # kombu keeps this dict if it repeats the publish
                properties |= {"sent": f"{CHANCE.getrandbits(48):x}", **sending.origin(task["headers"]["id"])}
            kept = {name: value for name, value in properties.items() if name != "delivery_info"}
            kept |= {"exchange": exchange, "routing_key": key}
            for queue in queues:
                groups.send(sending.Sent.of(celery, {**task, "properties": kept}, queue))

    def _queues(self, celery: Any, exchange: str, key: str) -> list[str] | None:
        """Returns the queues to which a task is routed, or None for a broadcast."""
        if not exchange:
            return [key]
        if (queues := list(celery.amqp.queues.values())) != self._bound:
            for queue in queues:  # with a real broker, the workers would have declared these bindings
                (queue.exchange if is_broadcast(queue) else queue)(self).declare()
            self._bound = queues
        if (kind := self.typeof(exchange)).type == "fanout":
            return None
        table = self.get_table(exchange) if exchange in self.state.exchanges else []
        if not (queues := sorted(kind.lookup(table, exchange, key, None))):
            raise UsageError(
                f"no queue is bound to exchange {exchange!r} with the routing key {key!r}: add one to task_queues"
            )
        return queues

    def _command(self, message: dict[str, Any], exchange: str, key: str) -> None:
        """Posts a remote control command or its reply.

        A revoke also cancels the task's jobs, even if the database role may not post to the workers. The command is
        posted first, so that a worker receives it before the cancel.
        """
        body = serialization.loads(message["body"], message["content-type"], message["content-encoding"], force=True)
        if exchange.startswith("reply.") or body.get("method") != "revoke":
            self._post(message, exchange, key)
            return
        self.connection.tolerantly("cannot notify the workers of a revoke", lambda: self._post(message, exchange, key))
        ids = body["arguments"]["task_id"]
        for task_id in ids if isinstance(ids, list | tuple | set) else [ids]:
            cancels.revoke(str(task_id), terminate=bool(body["arguments"].get("terminate")))

    def _post(self, message: dict[str, Any], exchange: str, key: str) -> int:
        posted, kind = {**message, "properties": {**message["properties"]}}, self.typeof(exchange)
        self._inplace_augment_message(posted, exchange, key)

        def fits(bound: str) -> bool:
            return bool(kind.lookup([kind.prepare_bind("any", exchange, bound, None)], exchange, key, None))

        return mailboxes.post(posted, exchange, fits if exchange else key)

    def _put(self, queue: str, message: dict[str, Any], **_: Any) -> None:
        mailboxes.post(message, "", queue)

    # Queues.

    def prepare_queue_arguments(self, arguments: Any, **options: Any) -> Any:
        return base.to_rabbitmq_queue_arguments(arguments, **options)

    def queue_declare(self, queue: str | None = None, passive: bool = False, **options: Any) -> _Declared:  # noqa: FBT001, FBT002 - as in kombu
        queue, arguments = queue or f"amq.gen-{CHANCE.getrandbits(64):x}", options.get("arguments") or {}
        transient = options.get("auto_delete") or options.get("exclusive") or "x-expires" in arguments
        if transient and not (passive or has_tasks(queue)):
            self.connection.boxes.declare(queue, arguments, durable=bool(options.get("durable")))
        return _Declared(queue, self._size)

    def queue_bind(self, queue: str, exchange: str = "", routing_key: str = "", **options: Any) -> None:
        if queue in self.connection.boxes:
            self.connection.boxes.bind(queue, exchange, routing_key or "")
        else:
            super().queue_bind(queue, exchange, routing_key, **options)

    def queue_delete(self, queue: str, *args: Any, **options: Any) -> None:
        if queue in self.connection.boxes:
            self.connection.boxes.drop(queue)
        else:
            super().queue_delete(queue, *args, **options)

    def _size(self, queue: str) -> int:
        if self.connection and queue in self.connection.boxes:
            return int(self.connection.boxes.count(queue))
        return int(store_calls.patiently(lambda store: store.queue_length(name_of(queue))))

    def _purge(self, queue: str) -> int:
        boxes = self.connection.boxes
        return len(boxes.take([queue], 100_000)) if queue in boxes else cancels.purge(name_of(queue))

    # Receiving.

    def _get(self, queue: str, timeout: float | None = None) -> Any:  # noqa: ARG002 - as in kombu
        if queue not in self.connection.boxes:
            raise UsageError(f"Rota cannot hand out single messages of queue {queue!r}. {_ONLY_TASKS}")
        for _, message in self.connection.boxes.take([queue], 1):
            return message
        raise Empty

    def basic_consume(self, queue: str, no_ack: bool, callback: Any, consumer_tag: str, **options: Any) -> None:  # noqa: FBT001 - as above
        if queue not in self.connection.boxes:
            if self.connection.intake is None or not has_tasks(queue):
                raise UsageError(f"Rota cannot deliver the messages of queue {queue!r}. {_ONLY_TASKS}")
            self.connection.intake.feeder.consumers[name_of(queue)] = self, callback
        super().basic_consume(queue, no_ack, callback, consumer_tag, **options)

    def basic_cancel(self, consumer_tag: str) -> None:
        queue, transport = self._tag_to_queue.get(consumer_tag), self.connection
        super().basic_cancel(consumer_tag)
        if queue and (box := transport.boxes.get(queue)):
            if box.bindings and not box.durable:
                with suppress(RotaError):  # otherwise the mailbox expires with its lease
                    transport.boxes.drop(queue)
        elif queue and transport.intake:
            transport.intake.feeder.consumers.pop(name_of(queue), None)

    def message_to_python(self, message: Any) -> Any:
        return message if isinstance(message, Message) else super().message_to_python(message)

    def basic_ack(self, delivery_tag: str, multiple: bool = False) -> None:  # noqa: FBT001, FBT002 - as above
        if not self._of_job(delivery_tag, "ack"):
            super().basic_ack(delivery_tag, multiple)

    def basic_reject(self, delivery_tag: str, requeue: bool = False) -> None:  # noqa: FBT001, FBT002 - as above
        if not self._of_job(delivery_tag, "requeue" if requeue else "reject"):
            super().basic_reject(delivery_tag, requeue)

    def _of_job(self, tag: str, how: str) -> bool:
        if (ours := tag.startswith("rota:")) and self.connection:
            self.connection.intake.feeder.settled(tag, how)
        return ours
