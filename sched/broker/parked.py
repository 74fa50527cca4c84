"""Parks messages that Rota cannot use in the queue `rota.parked`, lists them, and replays them.

Rota parks a copy of the message, with the reason and the original queue in headers. The broker itself parks two kinds
of messages: delayed messages whose queue does not exist when their delay ends, and commands that it cannot route to
the schedulers. These have no such headers, but their exchange and routing key show where they came from.
"""

import asyncio
import hashlib
import logging
from collections.abc import AsyncGenerator, Callable, Mapping, Sequence
from contextlib import aclosing
from dataclasses import dataclass, fields, replace
from datetime import UTC, datetime
from typing import Any

from rota.sched.base.durations import rfc3339
from rota.sched.base.errors import Refused, Unreachable
from rota.sched.base.sizes import body_limit
from rota.sched.broker.messages import DIRECT_REPLY, Delivery, Got, Outgoing, Properties, Publish
from rota.sched.broker.protocol import BrokerConnection, Browsing, Consumer, Publisher
from rota.sched.broker.topology import (
    COMMAND_QUEUE,
    COMMANDS,
    DEAD,
    OLD_COMMAND_QUEUE,
    PARKED,
    SUBMIT,
    WORK_PREFIX,
    delayed_queue,
)

log = logging.getLogger(__name__)

ERROR_HEADER = "x-rota-error"
QUEUE_HEADER = "x-rota-queue"
"""The original queue of the message."""
TIME_HEADER = "x-rota-parked-at"
USER_HEADER = "x-rota-user"
"""The AMQP user who sent the original message. Empty if an untrusted user has named one.

The copy cannot keep the original's `user_id`, because RabbitMQ requires `user_id` to match the publisher's login.
"""
SIZE_HEADER = "x-rota-size"
"""The size of the original in bytes, if the copy was truncated."""
HIDDEN_HEADER = "x-rota-hidden"
"""Marks a copy that has `***` in place of its secrets."""

REMEDY = (
    "`rota parked list` shows them. `rota parked replay` sends them again once the cause is fixed, `rota parked drop` removes "
    "them. Runs whose queue did not exist are dispatched again anyway: start `rota worker --queue` for that queue"
)
"""The advice about parked messages."""


def park(
    publisher: Publisher, consumer: Consumer, delivery: Delivery, reason: str, hidden: bytes | None = None
) -> None:
    """Moves a delivery to `rota.parked`. Acknowledges it as soon as the broker has confirmed the copy.

    Without a confirm, the delivery returns to its queue after a second.

    hidden: the body without its secrets, if it has any.
    """
    # The reason may quote arguments, which do not belong in logs.
    log.error("parked a message from %s: `rota parked list` shows the reason", delivery.queue)

    def settle(outcome: Publish) -> None:
        if outcome is Publish.CONFIRMED:
            consumer.ack(delivery)
        else:  # the pause prevents a storm of redeliveries
            asyncio.get_running_loop().call_later(1.0, consumer.nack, delivery)

    publisher.publish(_copy(delivery, reason, publisher.login, hidden), settle)


def sender(properties: Properties, login: str) -> str | None:
    """Returns the AMQP user who sent a command, or "" if the message does not say.

    When a scheduler or `rota parked replay` republishes a command, it puts the original user in USER_HEADER. Only
    `login`, the AMQP user of these processes, is trusted to set that header. Returns None if another user has set it.
    """
    user = _text(properties.user_id) or ""
    original = (properties.headers or {}).get(USER_HEADER)
    if original is None:
        return user
    return _text(original) if user == login else None


def _again(exchange: str, key: str, body: bytes, old: Properties, headers: Mapping[str, str | int]) -> Outgoing:
    """Returns a copy of a message that has only the given headers.

    The old headers are dropped, because RabbitMQ 3.10 would mistake a republished `x-death` header for a dead-letter
    cycle.
    """
    same = ("type", "correlation_id", "reply_to", "app_id", "content_type")
    properties: dict[str, Any] = {name: getattr(old, name) for name in same}
    return Outgoing(exchange, key, body, old.message_id or "", headers=headers, **properties)


def _copy(delivery: Delivery, reason: str, login: str, hidden: bytes | None) -> Outgoing:
    old, text = delivery.properties, reason.encode("utf-8", "backslashreplace").decode()
    headers: dict[str, str | int] = {
        ERROR_HEADER: text if len(text) <= 500 else text[:499] + "…",
        QUEUE_HEADER: (delivery.queue == DEAD and _died_in(old.headers)) or delivery.queue,
        TIME_HEADER: rfc3339(datetime.now(UTC)),
    }
    if (user := sender(old, login)) != "":
        headers[USER_HEADER] = user or ""
    if len(delivery.body) > (kept := body_limit()):  # Rota would refuse a longer body anyway
        headers[SIZE_HEADER] = len(delivery.body)
    if hidden is not None:
        headers[HIDDEN_HEADER] = 1
    return _again(PARKED, "", (hidden or delivery.body)[:kept], old, headers)


def newest_death(headers: Mapping[str, Any] | None) -> Mapping[str, Any]:
    """Returns the newest entry of `x-death`, which describes the last dead-lettering of a message. Empty if there was none."""
    deaths = (headers or {}).get("x-death")
    newest = deaths[0] if isinstance(deaths, list) and deaths else None
    return newest if isinstance(newest, dict) else {}


def _died_in(headers: Mapping[str, Any] | None) -> str:
    """Returns the queue from which a message was last dead-lettered. Empty if there was none.

    The name of a work queue loses its namespace: `rota.shop.q.mail` becomes `rota.q.mail`.
    """
    queue = str(newest_death(headers).get("queue", ""))
    _, work, name = queue.rpartition(".q.")
    return WORK_PREFIX + name if work else queue


def traced(exchange: str, routing_key: str, headers: Mapping[str, Any] | None) -> tuple[str, str]:
    """Returns the original or intended queue of a parked message, or "" if it is unknown, and the reason why it was parked.

    Trusts Rota's headers only on messages from the exchange `rota.parked`, to which no one else publishes.
    """
    if exchange == SUBMIT and routing_key in COMMANDS:
        return COMMAND_QUEUE, f"it was sent while the queue {COMMAND_QUEUE} was missing or not bound"
    if exchange == SUBMIT:
        return COMMAND_QUEUE, f"it has the unknown routing key {routing_key!r}: use one of {', '.join(COMMANDS)}"
    if (queue := delayed_queue(routing_key)) is not None:
        reason = "which did not exist or, while the broker was starting, was not bound yet"
        return WORK_PREFIX + queue, f"it left the delay ladder for queue {queue}, {reason}"
    if died := newest_death(headers):
        return _died_in(headers), f"RabbitMQ removed it from {died.get('queue')}: {died.get('reason')}"
    ours = (headers or {}) if exchange == PARKED else {}
    reason = _text(ours.get(ERROR_HEADER)) or "no reason is recorded: see the schedulers' logs"
    origin = _text(ours.get(QUEUE_HEADER)) or ""
    return COMMAND_QUEUE if origin == OLD_COMMAND_QUEUE else origin, reason


@dataclass(frozen=True, slots=True)
class Parked:
    """A message in `rota.parked`. `id` is the message id, or a hash of the body if the message has no id."""

    id: str
    type: str | None
    queue: str
    parked_at: str | None
    size: int
    reason: str
    got: Got

    @property
    def text(self) -> str:
        """The body as text. Bytes that are not UTF-8 are escaped."""
        return self.got.body.decode(errors="backslashreplace")

    def to_json(self) -> dict[str, Any]:
        """Returns all fields except the message itself."""
        return {f.name: getattr(self, f.name) for f in fields(self) if f.name != "got"}


async def parked(connection: BrokerConnection) -> AsyncGenerator[tuple[Parked, Callable[[], None]]]:
    """Yields each parked message, oldest first, with a function that removes it (see `Browsing.first`)."""
    if not isinstance(connection, Browsing):
        raise Refused("this broker cannot list its messages: set ROTA_BROKER as for the schedulers")
    if not (depth := await connection.passive(PARKED)):
        return
    if not depth.known:
        raise Unreachable(f"the queue {PARKED} does not answer: see `rabbitmqctl list_unresponsive_queues`")
    left = depth.messages  # there may be more, if RabbitMQ is still putting back those of the previous reader
    async with aclosing(connection.first(PARKED, None)) as messages:
        async for got, remove in messages:
            left -= 1
            yield _read(got), remove
    if left > 0:
        raise Refused(
            f"another program is reading {PARKED}, and has hidden {left} of its messages: run the command again"
        )


def other_reader(queue: str) -> Refused:
    return Refused(f"another program is reading {queue}: run the command again when that has ended")


def oldest_first(messages: Sequence[Got]) -> list[Got]:
    """Sorts messages by the time at which they were parked. Those without that time keep their places."""
    timed = iter(sorted(filter(_parked_at, messages), key=lambda got: str(_parked_at(got))))
    return [next(timed) if _parked_at(got) else got for got in messages]


def _parked_at(got: Got) -> str | None:
    headers = got.properties.headers or {}
    died_at = newest_death(headers).get("time")
    return _text(headers.get(TIME_HEADER)) or (rfc3339(died_at) if isinstance(died_at, datetime) else None)


def _read(got: Got) -> Parked:
    properties, headers = got.properties, got.properties.headers or {}
    size = headers.get(SIZE_HEADER)
    queue, reason = traced(got.exchange, got.routing_key, headers)
    return Parked(
        id=_text(properties.message_id) or hashlib.sha256(got.body).hexdigest()[:16],
        type=_text(properties.type),
        queue=queue,
        parked_at=_parked_at(got),
        size=size if isinstance(size, int) else len(got.body),
        reason=reason,
        got=got,
    )


def _text(value: object) -> str | None:
    """Returns a property as text. pika returns bytes if it is not UTF-8."""
    if isinstance(value, bytes):
        return value.decode(errors="backslashreplace")
    return value if isinstance(value, str) else None


async def replay(publisher: Publisher, message: Parked) -> None:
    """Publishes a parked message to its original queue, and waits for the confirm. Does not remove the parked copy.

    Raises Refused if this is not possible, and Unreachable if the outcome is unknown.
    """
    got, queue = message.got, message.queue
    if HIDDEN_HEADER in (got.properties.headers or {}):
        raise Refused("Rota has removed its plain secrets: the sender has to encrypt them, and publish it again")
    if message.size > len(got.body):
        raise Refused(
            f"only the first {len(got.body)} of its {message.size} bytes were kept: the sender has to publish it again"
        )
    if queue != COMMAND_QUEUE and not queue.startswith(WORK_PREFIX):
        raise Refused(f"it came from {queue or 'an unknown queue'}, which Rota does not consume: drop it")
    copy = _again("", queue, got.body, got.properties, {})
    if queue == COMMAND_QUEUE:
        headers = (got.properties.headers or {}) if got.exchange == PARKED else {}
        if headers.get(USER_HEADER) == "":  # without its sender, it would have other rights and other keys
            raise Refused("another AMQP user than the schedulers' has replayed it: its sender has to publish it again")
        if user := _text(headers.get(USER_HEADER) or got.properties.user_id):
            copy.headers, copy.user_id = {USER_HEADER: user}, publisher.login
    if (copy.reply_to or "").startswith(DIRECT_REPLY):  # the client is no longer waiting
        copy.reply_to = None
    outcome = await publisher.send(copy)
    if outcome is Publish.UNKNOWN:
        raise Unreachable("the connection to the broker ended before the confirm: run the same command again")
    if outcome is not Publish.CONFIRMED:
        remedy = f"start a worker for {queue} first" if outcome is Publish.RETURNED else "try again later"
        raise Refused(f"the broker {outcome.value} it: {remedy}")


async def move_old_commands(publisher: Publisher) -> None:
    """Migrates a vhost from before version 0.1.0: moves its waiting commands to today's queue, and deletes the old one."""
    if not isinstance(publisher, Browsing) or await publisher.passive(OLD_COMMAND_QUEUE) is None:
        return
    await publisher.declare()  # from now on, today's queue gets each command, too
    for _ in range(10):
        async with aclosing(publisher.first(OLD_COMMAND_QUEUE, None)) as messages:
            async for got, remove in messages:
                await replay(publisher, replace(_read(got), queue=COMMAND_QUEUE))
                remove()
        if await publisher.remove([OLD_COMMAND_QUEUE]):
            return
    raise Refused(f"the old queue {OLD_COMMAND_QUEUE} is still in use: its commands have moved, so delete it yourself")
