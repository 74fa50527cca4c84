"""The publisher of the Postgres broker. Messages that are published during one commit are batched into the next."""

import asyncio
import json
import logging
from collections.abc import Callable, Sequence
from dataclasses import fields
from functools import cache

from rota.sched.broker.messages import Outgoing, Publish, notify
from rota.sched.broker.postgres import statements as sql
from rota.sched.broker.postgres.connection import InStoreConnection
from rota.sched.broker.protocol import OnUp, Publisher
from rota.sched.broker.topology import CONTROL, EVENTS, check_exchange, destination
from rota.sched.store.transaction import ping
from rota.sched.store.values import ALWAYS_ON
lazy from rota.sched.store.postgres.store import PostgresStore
lazy from rota.sched.store.protocol import AsyncStoreConnection

log = logging.getLogger(__name__)

MOST = 2000
"""The most messages in one statement."""
LONGEST_COPY = 3000
"""The largest message, in bytes, that is also sent inside a NOTIFY, to save its consumer a poll (`statements.HAND`).

A notification has at most 8,000 bytes, and the hex encoding doubles the size of the body.
"""
_PROPERTIES = [each.name for each in fields(Outgoing) if each.name not in {"body", "mandatory"}]


class StorePublisher(InStoreConnection, Publisher):
    def __init__(self, store: PostgresStore, connection: AsyncStoreConnection, name: str, on_up: OnUp | None) -> None:
        super().__init__(store, connection, name, on_up)
        self._pending: list[tuple[Outgoing, Callable[[Publish], None]]] = []
        """The messages whose outcome has not been reported yet, each with its callback."""

    def publish(self, message: Outgoing, done: Callable[[Publish], None]) -> None:
        check_exchange(message)
        if self.up:
            self._pending.append((message, done))
            self._work.set()
        else:
            asyncio.get_running_loop().call_soon(notify, done, Publish.UNKNOWN)

    async def flush(self, wait: float) -> bool:
        end = asyncio.get_running_loop().time() + wait
        while self._pending and asyncio.get_running_loop().time() < end:  # noqa: ASYNC110 - only at the end of a process
            await asyncio.sleep(0.005)
        return not self._pending

    async def _open(self) -> None:
        await self._connection.run(ping())

    async def _serve(self) -> None:
        while self._pending or not self._closing:
            if not (batch := self._pending[:MOST]):
                self._work.clear()
                await self._work.wait()
                continue
            outcomes = await self._send([message for message, _ in batch])
            del self._pending[: len(batch)]
            for (_, done), outcome in zip(batch, outcomes, strict=True):
                notify(done, outcome)

    def _ended(self) -> None:
        interrupted, self._pending = self._pending, []
        for _, done in interrupted:
            notify(done, Publish.UNKNOWN)

    async def _send(self, messages: Sequence[Outgoing]) -> list[Publish]:
        routes = [(*destination(each.exchange, each.routing_key), each) for each in messages]
        queued = [(queue, delay, each) for queue, delay, each in routes if queue is not None]
        taken = await self._insert(queued) if queued else set()
        if told := [each for each in messages if each.exchange == CONTROL]:
            await self._connection.run(
                sql.run("tell", sql.TELL, notes=[f"{CONTROL} {each.body.hex()}" for each in told])
            )
            taken.update(told)
        for kind in {each.type for each in messages if each.exchange == EVENTS} - set(ALWAYS_ON):
            _drop_events(kind)
        return [Publish.CONFIRMED if each in taken or not each.mandatory else Publish.RETURNED for each in messages]

    async def _insert(self, queued: Sequence[tuple[str, int, Outgoing]]) -> set[Outgoing]:
        """Inserts messages, given with their queue and delay. Returns the messages that have reached a queue."""
        if len(queued) == 1 and await self._hand(*queued[0]):
            return {queued[0][2]}
        insert = sql.run(
            "publish",
            sql.PUBLISH,
            queues=[queue for queue, _, _ in queued],
            delays=[delay for _, delay, _ in queued],
            bodies=[message.body for _, _, message in queued],
            properties=[_properties(message) for _, _, message in queued],
        )
        [(places, _)] = await self._connection.run(insert)
        return {message for _, _, message in queued} - {queued[place][2] for place in places}

    async def _hand(self, queue: str, delay: int, message: Outgoing) -> bool:
        properties = _properties(message)
        if delay or self._store.deaf or len(message.body) + len(properties) > LONGEST_COPY:
            return False
        return bool(
            await self._connection.run(sql.run("hand", sql.HAND, queue=queue, body=message.body, properties=properties))
        )


def _properties(message: Outgoing) -> str:
    given = {name: value for name in _PROPERTIES if (value := getattr(message, name)) is not None}
    return json.dumps(given, default=dict)


@cache
def _drop_events(kind: str | None) -> None:
    log.warning("events need RabbitMQ, so with ROTA_BROKER=store, events of type %s are dropped", kind)
