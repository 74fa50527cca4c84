"""Publishes events to the topic exchange `rota.events`, as CloudEvents 1.0 in JSON.

The store keeps each event from the commit of its change until the broker has confirmed the event. If a scheduler dies in between,
another one publishes the event again, with the same id.

To add an event, insert a row into the store's table of events, in the transaction of the change. Then add its type to
`schemas/event.json`, to `TRIGGERS` (sched/store/postgres/upkeep/events.py) or `ALWAYS_ON` (sched/store/values.py), and to the reference.
"""

import asyncio
import json
import logging

from rota.sched.base.errors import UsageError
from rota.sched.broker.messages import Outgoing, Publish
from rota.sched.broker.topology import EVENTS
lazy from rota.sched.broker.protocol import Publisher
lazy from rota.sched.store.protocol import AsyncStoreConnection, Store
lazy from rota.sched.store.values import Event

log = logging.getLogger(__name__)


async def publish_events(store: Store, connection: AsyncStoreConnection, publisher: Publisher, node: int) -> None:
    """Publishes the events that wait in the store, in order.

    One scheduler publishes all events. This does nothing unless the store has chosen the one with the id `node`.
    """
    published: list[int] = []
    while publisher.up and (events := await connection.run(store.next_events(node, published))):
        outcomes = await asyncio.gather(*(_publish(publisher, event) for event in events))
        published = [event.number for event, sent in zip(events, outcomes, strict=True) if sent is not Publish.UNKNOWN]
        if refused := outcomes.count(Publish.NACKED):  # no retry, which would duplicate them in the other queues
            log.warning("%s events were rejected by a full queue that is bound to %s", refused, EVENTS)


async def _publish(publisher: Publisher, event: Event) -> Publish:
    try:
        return await publisher.send(message(event))
    except UsageError as error:  # a row that was changed by hand
        log.warning("event %s cannot be published: %s", event.number, error)
        return Publish.RETURNED


def message(event: Event) -> Outgoing:
    """Returns the message of an event. An event that is published twice has the same id."""
    subject = event.job_id or event.queue
    if event.type.startswith("run."):
        subject = f"{event.job_id}@{event.scheduled_for}"
    # A submit that is repeated after a lost answer can store `job.submitted` twice. So that id leaves out the number.
    id_ = f"{subject}/{event.type}" if event.type == "job.submitted" else f"{subject}/{event.number}/{event.type}"
    fields = event._asdict()
    data = {name: fields[name] for name in event._fields[3:] if fields[name] is not None or name == "tenant"}
    body = {
        "specversion": "1.0",
        "id": id_,
        "source": "rota",
        "type": event.type,
        "subject": subject,
        "time": event.at,
        "datacontenttype": "application/json",
        "data": data,
    }
    return Outgoing(
        EVENTS,
        ".".join(each for each in (event.type, event.queue, event.handler) if each),
        json.dumps(body, ensure_ascii=False, separators=(",", ":")).encode(),
        id_,
        type=event.type,
        content_type="application/cloudevents+json",
        mandatory=False,
    )
