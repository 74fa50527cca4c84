"""The consumer of the Postgres broker. It polls the store for messages, and polls at once when it is notified.

A consumer takes a message by writing its own id into the row's column `holder`. It keeps a `_Reader` for each queue.

A consumer announces in its row of `rota.broker_consumer` the queues for which its last poll did not fill its prefetch.
A publish notifies only consumers that have announced such room, so a backlog causes no notifications. A consumer
without room polls again as soon as it acknowledges a message.

A publish that runs at the same time as an announcement may still see the previous announcement, and notify no one. So a
consumer keeps polling after it has announced room, with growing pauses. Behind a connection pooler without a direct
URL, a consumer gets no notifications, so its pauses stay short.
"""

import asyncio
import json
import math
import time
import uuid
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from itertools import groupby
from operator import itemgetter
from typing import Any

from rota.sched.base.errors import Unreachable
from rota.sched.broker.messages import Delivery, Depth, notify
from rota.sched.broker.postgres import statements as sql
from rota.sched.broker.postgres.connection import STABLE, InStoreConnection, Stored
from rota.sched.broker.postgres.marks import Mark
from rota.sched.broker.topology import DEAD
from rota.sched.store.postgres.connections.listener import Subscription
from rota.sched.store.postgres.fragments.arrays import array
lazy from rota.sched.broker.protocol import OnMessage, OnUp
lazy from rota.sched.store.postgres.store import PostgresStore
lazy from rota.sched.store.protocol import AsyncStoreConnection

BEAT_SECONDS = 5.0
"""The longest time between two renewals of the lease.

After each periodic renewal, the consumer polls all its queues.
"""
FIRST_PAUSE, DEAF_PAUSE = 0.01, 0.1
"""The first pause between two polls, and the longest pause of a consumer that gets no notifications, in seconds.

Each pause is four times as long as the previous one.
"""
LINGER_SECONDS = 0.25
"""The longest delay of a write to the store, in seconds. The delay lets several writes share a statement.

This applies to acks, and to becoming the holder of a message that arrived as a copy.
"""
DUE_SECONDS = 0.05
"""Delayed messages that become due within this time of each other share a poll."""
SPARE = 8
"""A reader accepts copies, which are messages sent inside a notification, while it has room for this many messages.

It needs the margin because more copies may arrive before it can announce that it is full. See `statements.HAND`.
"""
COUNT_SHARE = 0.01
"""The share of its time that a consumer may spend counting messages.

Between counts, `depths` returns a cached result.
"""


@dataclass(eq=False)
class _Reader:
    """The consumer's state for one queue."""

    prefetch: int
    on_message: OnMessage
    priority: int = 0
    unacked: int = 0
    full: bool = False
    """Whether the last poll has filled the prefetch, so that more messages are probably waiting."""
    told: float = math.inf
    """The most messages to take in the next poll. Infinite means no limit.

    If a publish notifies several consumers, it gives each its share of the new messages, so that one does not take all.
    """
    mark: Mark = field(default_factory=Mark)

    @property
    def free(self) -> int:
        return self.prefetch - self.unacked

    @property
    def wanted(self) -> int:
        """The number of messages to take now."""
        return int(min(self.free, math.inf if self.full else self.told))


class StoreConsumer(InStoreConnection):
    """Consumes queues in the store.

    The consumer has one id and one lease for each `epoch`. Any error of the store ends the epoch, and its deliveries
    can no longer be acknowledged. The consumer then ends its old lease, which returns the unacknowledged messages to
    their queues, and joins again with a new id.
    """

    takes_copies = True
    """A copy (see SPARE) can overtake the messages that wait for a poll."""

    def __init__(
        self, store: PostgresStore, connection: AsyncStoreConnection, name: str, on_up: OnUp | None, lease: float
    ) -> None:
        super().__init__(store, connection, name, on_up)
        self.epoch = 0
        self._lease = lease
        self._me = ""
        self._readers: dict[str, _Reader] = {}
        self._subscribers: list[tuple[str, OnMessage]] = []
        self._listener: asyncio.Task[None] | None = None
        self._hearing = False
        self._tag = 0
        self._open_deliveries: dict[int, tuple[int, _Reader]] = {}
        """The id of the message and the reader, by the delivery's tag."""
        self._acks: list[int] = []
        self._copies: set[int] = set()
        """The ids of unsettled messages that arrived as copies, and whose `holder` this consumer has yet to set."""
        self._returns: list[tuple[int, str, str]] = []
        """The id, next queue and properties of each message that was nacked or rejected."""
        self._announced: tuple[list[str], dict[str, int], list[str]] = [], {}, []
        self._left: set[str] = set()
        """Queues for which this consumer may have been notified without having room.

        `_pass_on` notifies another consumer.
        """
        self._waiting: list[asyncio.Future[None]] = []
        self._beat_at = self._poll_at = 0.0
        self._send_at = math.inf
        self._pause = FIRST_PAUSE
        self._depths: tuple[float, Sequence[str], list[Depth | None]] = 0.0, (), []

    # The methods of `protocol.Consumer`.

    @property
    def unacked(self) -> int:
        return len(self._open_deliveries)

    async def consume(self, queue: str, prefetch: int, on_message: OnMessage) -> None:
        self._readers[queue] = _Reader(prefetch, on_message)
        await self._next_round()

    async def resize(self, queue: str, prefetch: int, *, priority: int = 0) -> None:
        if old := self._readers.get(queue):  # the new reader does not count the deliveries of the old one
            self._readers[queue] = replace(old, prefetch=prefetch, priority=priority, unacked=0, told=math.inf)
            await self._next_round()

    async def subscribe(self, exchange: str, on_message: OnMessage) -> None:
        self._subscribers.append((exchange, on_message))

    async def cancel(self, queue: str | None = None) -> None:
        self._readers = {name: reader for name, reader in self._readers.items() if queue not in {None, name}}
        self._work.set()

    async def check(self) -> None:
        """Nothing to check: each renewal of the lease shows whether the store still knows this consumer."""

    async def depths(self, queues: Sequence[str]) -> list[Depth | None]:
        """Caches the counts, because each count reads every waiting message.

        A worker with weighted queues calls this method ten times a second.
        """
        if (began := time.monotonic()) >= self._depths[0] or queues != self._depths[1]:
            depths = await super().depths(queues)
            self._depths = began + min(1.0, (time.monotonic() - began) / COUNT_SHARE), queues, depths
        return self._depths[2]

    def ack(self, delivery: Delivery) -> bool:
        if (id_ := self._settle(delivery)) is not None:
            self._acks.append(id_)
            self._linger()
        return id_ is not None

    def _linger(self) -> None:
        if self._send_at == math.inf:
            self._send_at = time.monotonic() + LINGER_SECONDS
            self._work.set()

    def _count(self, reader: _Reader, messages: int) -> None:
        """Adds to a reader's unacknowledged messages. Wakes `_serve`, which reads all queues, only if the reader is short of room."""
        reader.unacked += messages
        if reader.full or reader.free <= SPARE:
            self._work.set()

    def nack(self, delivery: Delivery) -> bool:
        return self._move(delivery, delivery.queue, {})

    def reject(self, delivery: Delivery) -> bool:
        died = {"x-death": [{"queue": delivery.queue, "reason": "rejected"}]}
        return self._move(delivery, DEAD, {"headers": {**(delivery.properties.headers or {}), **died}})

    def _move(self, delivery: Delivery, queue: str, changes: dict[str, Any]) -> bool:
        stored: Any = delivery.properties
        if (id_ := self._settle(delivery)) is not None:
            self._returns.append((id_, queue, json.dumps(json.loads(stored.text) | changes)))
            self._work.set()
        return id_ is not None

    def _settle(self, delivery: Delivery) -> int | None:
        """Marks a delivery as settled, and returns its message id.

        None if it was settled before, or its epoch has ended.
        """
        if (found := self._open_deliveries.pop(delivery.tag, None)) is None:
            return None
        self._count(found[1], -1)
        self._copies.discard(found[0])
        return found[0]

    async def _next_round(self) -> None:
        """Waits at most STABLE seconds until `_serve` has announced the current readers, if the connection is up."""
        if self.up:
            self._waiting.append(done := asyncio.get_running_loop().create_future())
            self._work.set()
            await asyncio.wait([done], timeout=STABLE)

    # The life of one epoch: opening, serving and ending.

    async def _open(self) -> None:
        if self._me:
            await self._connection.run(sql.end([self._me], self._me))
        self._me = str(uuid.uuid4())
        await self._connection.run(sql.run("join", sql.JOIN, again=False, me=self._me, lease=self._lease))
        self.epoch += 1
        self._listener = asyncio.create_task(self._listen(tried := asyncio.Event()))
        with suppress(TimeoutError):  # a direct URL that does not answer must not cost the lease
            await asyncio.wait_for(tried.wait(), min(BEAT_SECONDS, self._lease / 3))
        self._beat_at = 0.0

    def _ended(self) -> None:
        self.epoch += 1
        self._open_deliveries, self._acks, self._copies, self._returns = {}, [], set(), []
        for name, old in self._readers.items():
            self._readers[name] = _Reader(old.prefetch, old.on_message, old.priority)
        if self._listener is not None:
            self._listener.cancel()

    async def close(self) -> None:
        self._readers = {}
        await super().close()
        if self._listener is not None:
            await asyncio.wait([self._listener])

    async def _serve(self) -> None:
        while not self._closing:
            self._work.clear()
            waiting, self._waiting = self._waiting, []
            await self._announce()
            await self._exchange()
            await self._announce()
            await self._pass_on()
            for done in waiting:
                done.set_result(None)
            with suppress(TimeoutError):
                wakes_at = min(self._beat_at, self._poll_at, self._send_at)
                async with asyncio.timeout(wakes_at - time.monotonic()):
                    await self._work.wait()
        self._send_at = 0.0
        await self._announce()
        await self._exchange()
        await self._pass_on()
        await self._connection.run(sql.end([self._me], self._me))

    async def _announce(self) -> None:
        """Renews the lease and announces the readers, if a renewal is due or the readers have changed.

        Also removes other consumers whose leases have expired.
        """
        room = {name: reader.priority for name, reader in self._readers.items() if not reader.full}
        spare = [name for name, priority in room.items() if priority >= 0 and self._readers[name].free >= SPARE]
        spare = spare if self.takes_copies else []
        now, state, before = time.monotonic(), (list(self._readers), room, spare), self._announced
        if now < self._beat_at and state == before:
            return
        me, lease = self._me, self._lease
        renew = sql.run(
            "announce", sql.ANNOUNCE, me=me, lease=lease, queues=state[0], room=json.dumps(room), spare=spare
        )
        [(known, ended, _)] = await self._connection.run(renew)
        if not known:
            raise Unreachable("the lease of this consumer has ended, so its messages have returned to their queues")
        if now >= self._beat_at:
            self._beat_at, self._poll_at = now + min(BEAT_SECONDS, lease / 3), 0.0
        self._announced = state
        if room.items() - before[1].items():
            self._poll_soon()
        self._left |= {name for name, priority in before[1].items() if room.get(name, -math.inf) < priority}
        if ended:
            await self._connection.run(sql.end(ended, me))

    async def _pass_on(self) -> None:
        if self._left:
            queues, self._left = list(self._left), set()
            await self._connection.run(sql.run("pass_on", sql.PASS_ON, queues=queues))

    def _poll_soon(self) -> None:
        self._pause = FIRST_PAUSE
        self._poll_at = min(self._poll_at, time.monotonic() + FIRST_PAUSE)

    async def _exchange(self) -> None:
        """Sends acks, nacks and rejects to the store, and polls for the readers that may have messages waiting."""
        if self._returns:
            (ids, queues, properties), self._returns = map(list, zip(*self._returns, strict=True)), []
            await self._connection.run(
                sql.run("give_back", sql.GIVE_BACK, me=self._me, ids=ids, queues=queues, properties=properties)
            )
        if (now := time.monotonic()) >= self._poll_at:
            self._pause = min(4 * self._pause, BEAT_SECONDS if self._hearing else DEAF_PAUSE)
            self._poll_at = now + self._pause
            for reader in self._readers.values():
                reader.told = math.inf
        wanted = {name: (reader, most) for name, reader in self._readers.items() if (most := reader.wanted)}
        if wanted or now >= self._send_at:
            await self._take(wanted)

    async def _take(self, wanted: dict[str, tuple[_Reader, int]]) -> None:
        polls, shared = [], set()
        for name, (reader, most) in wanted.items():
            if most < reader.free:
                shared.add(name)
            polls.append({"name": name, "most": most, "priority": reader.priority, "low": str(reader.mark.start())})
            reader.told = 0
        acks, copies = array(self._acks), array(self._copies)
        self._acks, self._copies, self._send_at = [], set(), math.inf
        rows = await self._connection.run(
            sql.run("take", sql.TAKE, again=False, me=self._me, acks=acks, copies=copies, queues=json.dumps(polls))
        )
        for name, group in groupby(rows if wanted else (), itemgetter(0)):
            (reader, most), found = wanted[name], list(group)
            _, first, following, clock, *_ = found[0]
            reader.mark.advance(first, clock)
            taken = [row[4:] for row in found if row[4] is not None]
            reader.full = not reader.free or (len(taken) == most and name not in shared)
            if following is not None:
                self._poll_at = min(self._poll_at, time.monotonic() + max(DUE_SECONDS, following - clock))
            if taken and (name in shared or not self._hearing):
                self._poll_soon()
            if reader.full and reader.wanted:  # an ack has arrived meanwhile
                self._work.set()
            for message in taken:
                self._deliver(name, reader, message)

    def _deliver(self, queue: str, reader: _Reader | None, message: tuple[int, bytes, str, bool]) -> None:
        id_, body, properties, redelivered = message
        # Requeue the message if copies from notifications have filled the prefetch, or if the reader was cancelled.
        if reader is None or not reader.free or queue not in self._readers:
            self._copies.discard(id_)
            self._returns.append((id_, queue, properties))
            self._work.set()
            return
        self._tag += 1
        self._count(reader, 1)
        reader.full |= not reader.free
        self._open_deliveries[self._tag] = id_, reader
        stored: Any = Stored(properties)
        notify(reader.on_message, Delivery(self._tag, self.epoch, queue, body, stored, redelivered))

    # Notifications.

    async def _listen(self, tried: asyncio.Event) -> None:
        def hearing(now: bool) -> None:  # noqa: FBT001 - `Subscription` passes it by position
            self._hearing, self._poll_at = now, 0.0
            self._work.set()
            tried.set()

        channels = [f"{sql.CHANNEL}{self._me}", sql.BROADCAST]
        await self._store.listener.listen(Subscription(channels, self._hear, hearing, sql.listening(self._me)))

    def _take_copy(self, id_: int, queue: str, body: bytes, properties: str) -> None:
        self._copies.add(id_)
        self._linger()
        self._deliver(queue, self._readers.get(queue), (id_, body, properties, False))

    def _hear(self, note: str) -> None:
        match note.split(" ", 4):
            case ["copy", id_, queue, body, properties]:
                self._take_copy(int(id_), queue, bytes.fromhex(body), properties)
                return
            case [exchange, body]:
                stored: Any = Stored("{}")
                for on_message in [each for name, each in self._subscribers if name == exchange]:
                    notify(on_message, Delivery(0, 0, exchange, bytes.fromhex(body), stored, redelivered=False))
            case [at, share, queue] if (reader := self._readers.get(queue)) and reader.free:
                reader.mark.lower(float(at))
                reader.told += int(share) or math.inf
            case [_, _, queue]:
                self._left.add(queue)
        self._work.set()
