"""Declares and inspects exchanges, queues and bindings, on a channel of their own.

RabbitMQ closes a channel if a declaration differs from the existing object. So the declarer never uses the channels of
other code. It keeps its channel open between calls, because RabbitMQ closes the whole connection if a limit forbids
opening a new channel.

Every scheduler and worker declares the whole topology when it connects, about 230 objects. That restores anything that
was deleted or unbound. The declarer sends all declarations at once, and waits only for the last answer. If the broker
rejects one, the declarer repeats them one by one to find out which.
"""

import time
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

from rota.sched.base.errors import Unreachable
from rota.sched.broker.messages import Depth
from rota.sched.broker.rabbitmq.channel import Calls, ChannelGone
from rota.sched.broker.rabbitmq.limits import QUEUES, reached
from rota.sched.broker.topology import Binding, Exchange, Part, Queue, Topology, Unbinding
lazy from rota.sched.broker.rabbitmq.wire import Wire

SILENT_SECONDS = 0.2
"""A depth of zero messages and zero consumers counts as unknown if the answer took at least this long.

RabbitMQ reports these zeros when the leader of a quorum queue does not answer within 0.25 seconds.
"""
TRIES = 8
"""The most queries that `patient_depth` sends while the queue does not answer."""


class Declarer:
    """Declares and inspects objects. Opens another channel after each rejection."""

    def __init__(self, wire: Wire) -> None:
        self._wire = wire
        self._calls: Calls | None = None
        self.refused: dict[str, str] = {}
        """The exchanges and queues whose declaration a limit of the broker has refused, each with the reason."""

    def close(self) -> None:
        """Closes the channel. The next call opens another."""
        calls, self._calls = self._calls, None
        if calls is not None:
            calls.close()

    async def declare(self, topology: Topology) -> list[str]:
        """Declares a topology. Returns a sentence for each object that exists with other properties. Raises Unreachable."""
        requests = [request for thing in topology for request in _requests(thing)]
        calls = await self.channel()
        try:
            for method, options in requests[:-1]:
                calls.cast(getattr(calls.raw, method), **options)
            await self._call(*requests[-1])
        except ChannelGone:
            return list(dict.fromkeys(filter(None, [await self._declare_one(thing) for thing in topology])))
        for thing in topology:
            if isinstance(thing, Exchange | Queue):
                self.refused.pop(thing.name, None)
        return []

    async def depth(self, queue: str) -> Depth | None:
        """Returns the depth of a queue. None if it does not exist. Raises Unreachable."""
        began = time.monotonic()
        try:
            answer = await self._call("queue_declare", {"queue": queue, "passive": True})
        except ChannelGone as gone:
            if gone.reply_code == 404:  # a queue that has failed, or whose node is down, has the same code
                return None if " - no queue " in str(gone) else Depth(0, 0, known=False)
            raise Unreachable(f"the broker does not report the depth of queue {queue!r}: {gone}") from gone
        counts = answer.method.message_count, answer.method.consumer_count
        return Depth(*counts, known=any(counts) or time.monotonic() - began < SILENT_SECONDS)

    async def patient_depth(self, queue: str) -> Depth | None:
        """Like `depth`, but retries while the depth is unknown.

        The delay may have been in this process, not the queue.
        """
        for _ in range(TRIES):
            if (depth := await self.depth(queue)) is None or depth.known:
                break
        return depth

    async def remove(self, queue: str) -> bool:
        """Deletes a queue if it is empty and has no consumer. Returns whether the queue is gone. Raises Unreachable.

        Quorum queues do not support `if-empty`. So a message that arrives between the check and the deletion is lost. A
        scheduler later notices that the message's run has not started, and publishes it again.
        """
        if (depth := await self.patient_depth(queue)) is None:
            return True
        if unused := depth.known and depth == Depth(0, 0):
            await self._call("queue_delete", {"queue": queue})
        return unused

    async def lock(self, name: str) -> bool:
        """Takes a lock, which is an exclusive queue. Returns False if another connection has it. Raises Unreachable.

        If a limit or the user's rights forbid that queue, the caller goes on without it.
        """
        try:
            await self._call("queue_declare", {"queue": name, "exclusive": True})
        except ChannelGone as gone:
            return gone.reply_code != 405
        return True

    async def unlock(self, name: str) -> None:
        with suppress(ChannelGone):
            await self._call("queue_delete", {"queue": name})

    async def _declare_one(self, thing: Part) -> str | None:
        """Declares one object, and stops at the first request that fails."""
        for request in _requests(thing):
            if difference := await self._declare(*request):
                return difference
        return None

    async def _declare(self, method: str, options: dict[str, Any]) -> str | None:
        name = options.get("queue") or options.get("destination") or options["exchange"]
        try:
            await self._call(method, options)
        except ChannelGone as gone:
            if limit := reached(gone):
                self.refused[name] = str(limit)
                if limit.limit is QUEUES:  # not fatal: the process continues with its other queues
                    return str(limit)
                raise limit from gone
            if gone.reply_code not in {403, 404, 405, 406}:
                raise Unreachable(f"declaring {name!r} on the broker failed: {gone}") from gone
            if gone.reply_code == 403 and method.endswith("_declare") and await self.exists(method, name):
                return None
            return f"{name} differs from what Rota declares: {gone}"
        self.refused.pop(name, None)
        return None

    async def exists(self, method: str, name: str) -> bool:
        """Whether an object exists. A process without the permission to configure relies on others to declare it."""
        try:
            await self._call(method, {method.removesuffix("_declare"): name, "passive": True})
        except ChannelGone:
            return False
        return True

    async def _call(self, method: str, options: dict[str, Any]) -> Any:
        calls = await self.channel()
        return await calls.call(getattr(calls.raw, method), **options)

    async def channel(self) -> Calls:
        """Returns the channel. Raises Unreachable."""
        if self._calls is None or self._calls.lost.done():
            try:
                self._calls = await Calls.open(self._wire)
            except ChannelGone as gone:
                raise reached(gone) or Unreachable(f"cannot open a channel to the broker: {gone}") from gone
        return self._calls


def _requests(thing: Part) -> Iterator[tuple[str, dict[str, Any]]]:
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
        case Unbinding(source, target, key):
            yield "queue_unbind", {"queue": target, "exchange": source, "routing_key": key}
