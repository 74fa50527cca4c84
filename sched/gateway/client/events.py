"""Receives events for `BrokerClient`. `gateway/events.py` publishes them."""

import asyncio
import json
import logging
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass
from datetime import datetime
from functools import partial
from typing import Any, Self

from rota.sched.base.arguments import check_text, quoted
from rota.sched.base.errors import NotFound, Refused, RotaError, Unreachable, UsageError
from rota.sched.broker.rabbitmq.client_connections import Denied, Dialer, Lost, Missing, Session
from rota.sched.broker.rabbitmq.namespace import Namespace
from rota.sched.broker.topology import EVENTS, OWN, Queue, event_keys, event_queue
from rota.sched.gateway import schemas
from rota.sched.node.lifecycle import Backoff
lazy from rota.sched.base.urls import BrokerAddress

log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class Event:
    """An event from `BrokerClient.events`.

    id: identifies the event. An event that arrives twice has the same id both times.
    type: what has happened, such as `run.dead`.
    subject: the run as JOB@TIME, the id of the job, or the name of the queue.
    time: when it has happened.
    data: the details, such as `job_id`, `queue`, `handler`, `tenant` and `reason`.
    """

    id: str
    type: str
    subject: str
    time: datetime
    data: dict[str, Any]


@dataclass(frozen=True, slots=True)
class EventFilter:
    """The events that a reader wants. Raises UsageError for an unknown type."""

    types: Sequence[str]
    queue: str | None
    handler: str | None

    def __post_init__(self) -> None:
        known = schemas.schema("event")["properties"]["type"]["enum"]
        for each in self.types:
            if each not in known:
                raise UsageError(f"event {quoted(each)}: use one of {', '.join(known)}")

    def has(self, event: Event) -> bool:
        """Whether an event passes the filter.

        RabbitMQ's routing is not enough: a durable queue can have more bindings, from an operator or earlier filters.
        """
        return (
            (not self.types or event.type in self.types)
            and self.queue in {None, event.data.get("queue")}
            and self.handler in {None, event.data.get("handler")}
        )


class Events:
    """A subscription to events, for one asyncio task.

    It has its own connection, so a slow reader does not delay the answers to commands.
    """

    def __init__(self, address: BrokerAddress, selection: EventFilter, name: str | None, timeout: float) -> None:
        self._address = address
        self._selection = selection
        self._keys = event_keys(selection.types, selection.queue, selection.handler)
        self._queue = _queue(name)
        self._timeout = timeout
        self._backoff = Backoff(0.05, 5.0)
        self._dialer: Dialer | None = None
        self._unsettled: Session | None = None
        """The session that delivered the reader's current event, until that event is acknowledged."""
        self._owner: object = None
        """The owner, which closes the subscription: `self` in `async with`, or else the latest `async for` loop."""

    async def __aenter__(self) -> Self:
        await self._begin()
        self._owner = self
        return self

    async def __aexit__(self, kind: type[BaseException] | None, *_: object) -> None:
        self._owner = None
        try:
            if kind is None:
                await self._settle()
        finally:
            await self.close()

    async def __aiter__(self) -> AsyncIterator[Event]:
        loop = object()
        try:
            if self._owner is not self:
                self._owner = loop
                if self._dialer is None or self._dialer.closed:
                    await self._begin()
            while (event := await anext(self, None)) is not None:
                yield event
        finally:
            if self._owner is loop:  # after a `break`, Python runs this later, when the next loop may have begun
                await self.close()

    async def __anext__(self) -> Event:
        dialer, connected = self._dialer or await self._begin(), True
        while not dialer.closed:
            await self._settle()
            try:
                session = await self._session(dialer)
                if not connected:
                    log.info("following events again")
                connected = True
                body = await session.receive()
            except (Lost, Unreachable) as error:
                if connected and not dialer.closed:
                    fate = "are missed" if self._queue is None else "wait in RabbitMQ"
                    log.warning(
                        "cannot receive events from %s: %s. Until it is back, events %s",
                        self._address.masked,
                        error,
                        fate,
                    )
                connected = False
                continue
            self._backoff.reset()
            self._unsettled = session
            if (event := _read(body)) is not None and self._selection.has(event):
                return event
        raise StopAsyncIteration

    async def close(self) -> None:
        """Ends the subscription. If it has a name, RabbitMQ will deliver the unacknowledged event again."""
        self._unsettled = None
        if self._dialer is not None:
            await self._dialer.close()

    async def _begin(self) -> Dialer:
        await self.close()
        subscribe = partial(Session.subscribe, queue=self._queue, exchange=EVENTS, keys=self._keys)
        dialer = self._dialer = Dialer(self._address, "rota events", subscribe, self._backoff.pause)
        away = f"the broker {self._address.masked} cannot be reached"
        late = Unreachable(f"{away}: it does not answer")
        try:
            async with asyncio.timeout(self._timeout):
                while not dialer.closed:
                    try:
                        await dialer.session()
                        break
                    except (Missing, Denied) as refusal:
                        if not isinstance(explained := self._explained(refusal), Unreachable):
                            raise explained from None
                        late = explained  # a scheduler that is just starting declares the exchange
                    except Lost as lost:
                        late = Unreachable(f"{away}: {lost}")
        except BaseException as error:
            await self.close()
            if isinstance(error, TimeoutError):
                raise late from None
            raise
        return dialer

    async def _session(self, dialer: Dialer) -> Session:
        try:
            return await dialer.session()
        except (Missing, Denied) as refusal:
            raise self._explained(refusal) from None

    def _explained(self, refusal: Missing | Denied) -> RotaError:
        address, exchange = self._address, Namespace(self._address.namespace).outward(EVENTS)
        if isinstance(refusal, Denied):
            return Refused(
                f"RabbitMQ refuses the subscription: {refusal}. Ask an operator to give user {address.user!r} the permissions to "
                f"follow events, or to bind a queue such as {address.user}.events to {exchange}, and then pass that queue as `name`"
            )
        if isinstance(self._queue, str):
            return NotFound(
                f"there is no queue {self._queue!r} in vhost {address.vhost!r}: ask an operator to create it and bind it to "
                f"{exchange}, or give a name without a dot"
            )
        return Unreachable(
            f"the exchange {exchange} is missing in {address.place}. Check the vhost and the namespace, or start a scheduler, "
            "which creates it"
        )

    async def _settle(self) -> None:
        session, self._unsettled = self._unsettled, None
        if session is not None:
            await session.acknowledge()


def _queue(name: str | None) -> Queue | str | None:
    """Returns the queue for a subscription's name: a `Queue` to declare, the name of an operator's queue, or None."""
    if name is None:
        return None
    check_text(name, "name", 200)
    if "." not in name:
        return event_queue(name)
    if name.startswith((OWN, "amq.")) or len(name.encode()) > 255:
        raise UsageError(f"name {quoted(name)} is reserved or too long: use a name such as 'alerts' or 'shop.events'")
    return name


def _read(body: bytes) -> Event | None:
    try:
        event = json.loads(body)
        time = datetime.fromisoformat(event["time"])
        return Event(event["id"], event["type"], event["subject"], time, dict(event["data"]))
    except ValueError, TypeError, KeyError:
        log.warning("dropped a message of %s bytes that is not a Rota event", len(body))
        return None
