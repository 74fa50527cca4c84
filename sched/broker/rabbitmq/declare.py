"""Declares and inspects exchanges, queues and bindings, on temporary channels.

RabbitMQ closes a channel if a declaration differs from the existing object. So the declarer never uses the channels of other
code.

Every member declares the whole topology when it connects, about 230 objects. That restores anything that was deleted or unbound.
The declarer sends all declarations at once, and waits only for the last answer. If there is a difference, it declares the objects
one by one to find it.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any

from rota.sched.base.errors import Unreachable
from rota.sched.broker.messages import Depth
from rota.sched.broker.rabbitmq.channel import Calls, ChannelGone
from rota.sched.broker.topology import WORK_PREFIX, Binding, Exchange, Queue, Topology

if TYPE_CHECKING:
    from collections.abc import Iterator

    from rota.sched.broker.rabbitmq.connection import Wire

LIMIT_REMEDY = "raise `max-queues` (see `rabbitmqctl list_vhost_limits`), or delete queues that are not needed"


def at_queue_limit(reason: object) -> bool:
    """Whether RabbitMQ has refused a queue because of a limit. It uses the same code as for a queue with other arguments."""
    return re.search(r"queue limit .* is reached", str(reason)) is not None


def queue_limit_text(gone: ChannelGone) -> str:
    """Describes such a refusal, with its remedy."""
    return f"the vhost is at its queue limit ({gone}): {LIMIT_REMEDY}"


class Declarer:
    """Declares and inspects objects. Opens another channel after each rejection."""

    def __init__(self, wire: Wire) -> None:
        self._wire = wire
        self._calls: Calls | None = None

    def close(self) -> None:
        if self._calls is not None:
            self._calls.close()

    async def declare(self, topology: Topology) -> list[str]:
        """Declares a topology. Returns a sentence for each object that exists with other properties. Raises Unreachable."""
        requests = [request for thing in topology for request in _requests(thing)]
        calls = await self._open()
        try:
            for method, options in requests[:-1]:
                calls.cast(getattr(calls.raw, method), **options)
            await self._call(*requests[-1])
        except ChannelGone:
            return list(dict.fromkeys(filter(None, [await self._declare_one(thing) for thing in topology])))
        return []

    async def depth(self, queue: str) -> Depth | None:
        """Returns the depth of a queue. None if it does not exist. Raises Unreachable."""
        try:
            answer = await self._call("queue_declare", {"queue": queue, "passive": True})
        except ChannelGone as gone:
            if gone.reply_code == 404:
                return None
            raise Unreachable(f"the broker does not report the depth of queue {queue!r}: {gone}") from gone
        return Depth(answer.method.message_count, answer.method.consumer_count)

    async def remove(self, queue: str) -> bool:
        """Deletes a queue if it is empty and has no consumer. Returns whether the queue is gone. Raises Unreachable.

        Quorum queues do not support `if-empty`. So a message that arrives between the check and the deletion is lost, and the
        reconciler publishes its run again.
        """
        depth = await self.depth(queue)
        if depth == Depth(0, 0):
            await self._call("queue_delete", {"queue": queue})
        return depth in {None, Depth(0, 0)}

    async def _declare_one(self, thing: Exchange | Queue | Binding) -> str | None:
        """Stops at the first difference, so that an old binding stays if its successor fails."""
        for request in _requests(thing):
            if difference := await self._declare(*request):
                return difference
        return None

    async def _declare(self, method: str, options: dict[str, Any]) -> str | None:
        name = options.get("queue") or options.get("destination") or options["exchange"]
        try:
            await self._call(method, options)
        except ChannelGone as gone:
            if at_queue_limit(gone):
                if name.startswith(WORK_PREFIX):  # a scheduler goes on with the other queues
                    return queue_limit_text(gone)
                raise Unreachable(queue_limit_text(gone)) from gone
            if gone.reply_code not in {403, 404, 405, 406}:
                raise Unreachable(f"the broker ended the declaration of {name!r}: {gone}") from gone
            if gone.reply_code == 403 and method.endswith("_declare") and await self._exists(method, name):
                return None
            return f"{name} differs from what Rota declares: {gone}"
        return None

    async def _exists(self, method: str, name: str) -> bool:
        """Whether an object exists. A member without the permission to configure relies on other members to declare it."""
        try:
            await self._call(method, {method.removesuffix("_declare"): name, "passive": True})
        except ChannelGone:
            return False
        return True

    async def _call(self, method: str, options: dict[str, Any]) -> Any:
        calls = await self._open()
        return await calls.call(getattr(calls.raw, method), **options)

    async def _open(self) -> Calls:
        if self._calls is None or self._calls.lost.done():
            self._calls = await Calls.open(self._wire)
        return self._calls


def _requests(thing: Exchange | Queue | Binding) -> Iterator[tuple[str, dict[str, Any]]]:
    """Yields the names of pika's methods for an object, with their arguments."""
    match thing:
        case Exchange(name, kind, arguments):
            options = {"exchange": name, "exchange_type": kind, "durable": True, "arguments": dict(arguments)}
            yield "exchange_declare", options
        case Queue(name, arguments):
            yield "queue_declare", {"queue": name, "durable": True, "arguments": dict(arguments)}
        case Binding(source, target, key, to_exchange=True):
            yield "exchange_bind", {"destination": target, "source": source, "routing_key": key}
        case Binding(source, target, key):
            yield "queue_bind", {"queue": target, "exchange": source, "routing_key": key}
            if thing.replaces:  # RabbitMQ accepts this even if the queue does not exist
                yield "queue_unbind", {"queue": thing.replaces, "exchange": source, "routing_key": key}
