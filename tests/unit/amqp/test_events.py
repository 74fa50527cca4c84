"""Events are CloudEvents, published in order and at least once."""

import json

import pytest
from rota.sched.base.errors import UsageError
from rota.sched.base.ids import new_job_id
from rota.sched.broker.messages import Publish
from rota.sched.gateway import events, schemas
from rota.sched.store.postgres.upkeep.events import TRIGGERS
from rota.sched.store.values import ALWAYS_ON, Event

from tests.unit.conftest import TICK

JOB = new_job_id()


def an_event(**more):
    fields = {**dict.fromkeys(Event._fields), "number": 7, "type": "run.dead", "at": TICK, "queue": "mail"}
    run = {"job_id": JOB, "scheduled_for": TICK, "handler": "send", "reason": "no", "attempts": 3}
    return Event(**{**fields, **run, **more})


def test_an_event_is_a_cloud_event_routed_by_queue_and_handler():
    message = events.message(an_event())
    body = json.loads(message.body)
    schemas.check("event", body)
    assert (message.exchange, message.routing_key, message.mandatory) == ("rota.events", "run.dead.mail.send", False)
    assert (body["type"], body["subject"], message.message_id) == ("run.dead", f"{JOB}@{TICK}", body["id"])
    assert body["data"] == {
        "job_id": JOB,
        "scheduled_for": TICK,
        "queue": "mail",
        "handler": "send",
        "tenant": None,
        "reason": "no",
        "attempts": 3,
    }


def test_the_schema_knows_every_event():
    types = schemas.schema("event")["properties"]["type"]["enum"]
    assert sorted(types) == sorted([*TRIGGERS, *ALWAYS_ON])


def test_an_event_of_a_queue_has_no_job():
    job = dict.fromkeys(("job_id", "scheduled_for", "handler", "attempts"))
    message = events.message(an_event(type="queue.paused", **job))
    assert (message.routing_key, json.loads(message.body)["subject"]) == ("queue.paused.mail", "mail")


def test_a_repeated_submit_has_the_same_id():
    ids = [events.message(an_event(type="job.submitted", number=number)).message_id for number in (7, 8)]
    assert ids[0] == ids[1] != events.message(an_event(type="job.submitted", job_id=new_job_id())).message_id


class Outbox:
    """A store with events, its connection, and a publisher with given outcomes."""

    up = True

    def __init__(self, events, outcomes):
        self.waiting = [an_event(number=n) for n in range(events)]
        self.outcomes = list(outcomes)
        self.published = []

    def next_events(self, _, published):
        self.waiting = [event for event in self.waiting if event.number not in published]
        return self.waiting[:2]

    async def run(self, result):
        return result

    async def send(self, message):
        self.published.append(int(message.message_id.split("/")[1]))
        outcome = self.outcomes.pop(0)
        if outcome is UsageError:
            raise UsageError("too large")
        return outcome


@pytest.mark.parametrize(
    ("outcomes", "published"),
    [
        ([Publish.CONFIRMED] * 3, [0, 1, 2]),
        ([Publish.CONFIRMED, Publish.UNKNOWN, Publish.CONFIRMED, Publish.CONFIRMED], [0, 1, 1, 2]),
        ([Publish.NACKED, UsageError, Publish.CONFIRMED], [0, 1, 2]),
    ],
)
async def test_an_event_stays_in_the_store_until_the_broker_has_confirmed_it(outcomes, published):
    box = Outbox(3, outcomes)
    await events.publish_events(box, box, box, 1)
    assert (box.published, box.waiting) == (published, [])


async def test_events_wait_while_the_broker_is_away():
    box = Outbox(3, [])
    box.up = False
    await events.publish_events(box, box, box, 1)
    assert len(box.waiting) == 3
